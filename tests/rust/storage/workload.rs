//! Makes random changes to a log, with a model of the expected states and of what was confirmed.

use hustings_core::error::Result;
use hustings_core::ids::TaskId;
use hustings_core::rng::SeededRng;
use hustings_core::state::ClusterState;
use hustings_core::state::command::{Batch, Command};
use hustings_node::storage::Storage;
use hustings_node::storage::Stores;
use hustings_node::storage::log_store::LogStore;
use hustings_node::storage::raft_types::{Entry, LogId, SnapshotMeta, TypeConfig, Vote};
use hustings_node::storage::snapshots::Snapshots;
use hustings_sim::disk::SimulatedDisk;
use openraft::RaftLogReader;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use std::sync::Arc;

/// The relevant contents of a log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    pub entries: Vec<Entry>,
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
}

/// Opens the disk as a node does.
pub fn open(disk: &SimulatedDisk) -> Result<(Arc<Storage>, Stores)> {
    Storage::open(Arc::new(disk.clone()))
}

/// Reads the contents of `log`.
pub async fn state(log: &mut LogStore) -> State {
    State {
        entries: log.try_get_log_entries(..).await.unwrap(),
        vote: log.read_vote().await.unwrap(),
        purged: log.get_log_state().await.unwrap().last_purged_log_id,
    }
}

pub fn log_id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term, index)
}

pub fn entry(term: u64, index: u64, commands: usize) -> Entry {
    let command = |i| Command::Cancel { task: TaskId(u128::from(index) << 64 | i as u128) };
    let commands = (0..commands).map(command).collect();
    Entry::new_normal(log_id(term, index), (&Batch { at_ms: index, commands }).into())
}

type Flushed =
    <<TypeConfig as openraft::RaftTypeConfig>::AsyncRuntime as openraft_rt::AsyncRuntime>::Oneshot;
type Receiver = <Flushed as openraft_rt::Oneshot>::Receiver<std::io::Result<()>>;

/// A series of random changes.
pub struct Workload {
    log: LogStore,
    snapshots: Snapshots,
    chance: SeededRng,
    term: u64,
    /// The state after each change. The first is the state before any.
    pub states: Vec<State>,
    /// Index of the last state that is known to be durable.
    pub confirmed: usize,
    waiting: Vec<(usize, Receiver)>,
    /// True if a change was confirmed after an error.
    pub confirmed_after_error: bool,
    failed: bool,
}

impl Workload {
    pub async fn on(stores: Stores, seed: u64) -> Self {
        let Stores { mut log, snapshots } = stores;
        let states = vec![state(&mut log).await];
        Workload {
            log,
            snapshots,
            chance: SeededRng::seeded(seed),
            term: 1,
            states,
            confirmed: 0,
            waiting: Vec::new(),
            confirmed_after_error: false,
            failed: false,
        }
    }

    /// Performs `count` changes, or fewer if the disk fails. Returns when all are answered.
    pub async fn run(&mut self, count: usize) {
        for _ in 0..count {
            let performed = self.step().await;
            // Receive confirmations from before the error.
            self.collect().await;
            self.failed |= performed.is_err();
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        self.collect().await;
    }

    fn now(&self) -> &State {
        &self.states[self.states.len() - 1]
    }

    fn next_index(&self) -> u64 {
        let purged = self.now().purged.map_or(0, |id| id.index() + 1);
        self.now().entries.last().map_or(purged, |entry| entry.log_id.index() + 1)
    }

    async fn step(&mut self) -> std::io::Result<()> {
        let mut after = self.now().clone();
        let next = self.next_index();
        match self.chance.below(8) {
            0 => {
                self.term += 1;
                let vote = Vote::new(self.term, 1);
                after.vote = Some(vote);
                self.states.push(after);
                self.log.save_vote(&vote).await?;
                self.confirm(self.states.len() - 1);
            }
            1 if after.entries.len() > 2 => {
                after.entries.truncate(after.entries.len() - 1 - self.chance.below(2));
                let last = after.entries.last().map(|entry| entry.log_id);
                self.states.push(after);
                self.log.truncate_after(last).await?;
                self.confirm(self.states.len() - 1);
            }
            2 if after.entries.len() > 3 => {
                let gone = 1 + self.chance.below(after.entries.len() - 1);
                self.purge(gone).await?;
            }
            _ => {
                let count = 1 + self.chance.below(3) as u64;
                let size = self.chance.below(40);
                let entries: Vec<Entry> =
                    (next..next + count).map(|index| entry(self.term, index, size)).collect();
                after.entries.extend(entries.clone());
                self.states.push(after);
                let (flushed, receiver) = TypeConfig::oneshot();
                self.waiting.push((self.states.len() - 1, receiver));
                let committed = self.now().purged;
                self.log.save_committed(committed).await?;
                self.log.append(entries, IOFlushed::signal(flushed)).await?;
                // Sometimes several changes share one transaction.
                if self.chance.below(2) == 0 {
                    tokio::time::sleep(std::time::Duration::from_millis(2)).await;
                }
            }
        }
        Ok(())
    }

    /// Takes a snapshot of the first `gone` entries, and purges them.
    async fn purge(&mut self, gone: usize) -> std::io::Result<()> {
        let mut after = self.now().clone();
        let purged = after.entries.drain(..gone).next_back().unwrap().log_id;
        let meta = SnapshotMeta { last_log_id: Some(purged), ..SnapshotMeta::default() };
        let mut covered = ClusterState::default();
        covered.apply(1, &Batch { at_ms: purged.index(), commands: Vec::new() });
        self.snapshots.keep_state(meta, covered).await?;
        after.purged = Some(purged);
        self.states.push(after);
        self.log.purge(purged).await
    }

    /// Purges all but the last `kept` entries, and compacts the file.
    pub async fn shrink(&mut self, kept: usize) {
        let purged = self.purge(self.now().entries.len() - kept).await;
        assert!(purged.is_err() || self.log.shrink(1));
        self.run(0).await;
    }

    async fn collect(&mut self) {
        for (state, mut receiver) in std::mem::take(&mut self.waiting) {
            match receiver.try_recv() {
                Ok(Ok(())) => self.confirm(state),
                Ok(Err(_)) => self.failed = true,
                Err(_) => self.waiting.push((state, receiver)),
            }
        }
    }

    fn confirm(&mut self, state: usize) {
        self.confirmed = self.confirmed.max(state);
        self.confirmed_after_error |= self.failed;
    }

    /// Panics unless `found` is the last confirmed state or a later one.
    pub fn check(&self, found: &State, about: &str) {
        let place = self.states.iter().skip(self.confirmed).position(|state| state == found);
        assert!(
            place.is_some(),
            "{about}: confirmed {} of {}, found {found:#?}",
            self.confirmed,
            self.states.len() - 1
        );
    }
}
