//! The leader looks for the objects of cached results before their calls end with them.

use super::Values;
use crate::external::{ExternalStore, REQUESTS_AT_ONCE};
use crate::net::value_transport::{Transfer, TransferError};
use futures::future::join_all;
use hustings_core::ids::{BlobRef, TaskId};
use hustings_core::values::ValueCommand;
use std::time::Duration;

/// Time between two rounds that no entry of the log has caused: after an election, or after a failure.
const ROUND: Duration = Duration::from_millis(500);
const TASKS_PER_ROUND: usize = 256;

impl Values {
    pub(super) async fn check_hits(&self) {
        loop {
            tokio::select! {
                biased;
                () = self.check_wanted.notified() => {}
                () = self.clock.sleep(ROUND) => {}
            }
            let Some((store, _)) = self.target_as_leader() else { continue };
            let awaited: Vec<(TaskId, Option<BlobRef>)> =
                self.local.with(|_, state| state.awaited_objects().take(TASKS_PER_ROUND).collect());
            awaited.iter().for_each(|(task, _)| self.held_up.begin(*task, self.clock.now()));
            let mut checked = Vec::new();
            for some in awaited.chunks(REQUESTS_AT_ONCE) {
                let looks = Vec::from_iter(some.iter().map(|it| self.look_for(store, it.1)));
                for (&(task, _), found) in some.iter().zip(join_all(looks).await) {
                    match found {
                        Ok(()) => {
                            self.held_up.end(task);
                            checked.push(task);
                        }
                        Err(TransferError::StoreDown(cause)) => {
                            self.held_up.note(task, self.clock.now(), cause);
                        }
                        // The task goes on when the log lists the value as lost.
                        Err(_) => {}
                    }
                }
            }
            if !checked.is_empty() {
                self.propose(ValueCommand::Checked(checked));
            }
        }
    }

    async fn look_for(&self, store: &ExternalStore, blob: Option<BlobRef>) -> Transfer<()> {
        let Some((blob, object)) = blob.and_then(|it| Some((it, self.object_of(it)?))) else {
            return Ok(());
        };
        store.check(object.cluster).await?;
        if !store.has(blob, object).await? {
            // The read declares the loss.
            self.read_listed_object(blob).await?;
        }
        Ok(())
    }
}
