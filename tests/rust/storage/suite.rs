//! Runs openraft's own test suite for log storage on a real folder.

use super::Scratch;
use hustings_node::raft::state_machine::StateMachine;
use hustings_node::storage::Storage;
use hustings_node::storage::Stores;
use hustings_node::storage::log_store::LogStore;
use hustings_node::storage::raft_types::TypeConfig;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use std::sync::Arc;

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, (Arc<Storage>, Scratch)> for Builder {
    async fn build(
        &self,
    ) -> Result<((Arc<Storage>, Scratch), LogStore, StateMachine), StorageError<TypeConfig>> {
        let scratch = Scratch::new();
        let (storage, Stores { log, snapshots }) = Storage::open(scratch.disk("data")).unwrap();
        let applied = tokio::sync::mpsc::unbounded_channel().0;
        let machine = StateMachine::new(applied, snapshots).unwrap();
        Ok(((storage, scratch), log, machine))
    }
}

#[tokio::test]
async fn the_librarys_own_suite_passes_on_disk() {
    Suite::test_all(Builder).await.unwrap();
}
