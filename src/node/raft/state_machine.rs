//! Applies committed entries to the replicated state in log order, and tells the task loop what changed.

use super::replica::Replica;
use crate::platform::background::{aside, let_go};
use crate::platform::lock;
use crate::storage::log_store::{LogStore, size_of_entry};
use crate::storage::raft_types::{
    Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig, batch_of, position,
};
use crate::storage::snapshots::{SnapshotData, Snapshots};
use crate::storage::spill::Spill;
use futures::{Stream, TryStreamExt};
use hustings_core::error::{Error, Result};
use hustings_core::ids::{LogIndex, Term};
use hustings_core::messages::Change;
use hustings_core::state::ClusterState;
use hustings_core::state::command::{Batch, Command};
use hustings_core::state::outline::LogOutline;
use hustings_core::task::Interner;
use hustings_core::values::ValueChange;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use std::cell::Cell;
use std::io::{self, Read};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedSender;

/// Bytes of entries that are applied before other async tasks get a turn.
const YIELD_AFTER_BYTES: u64 = 256 << 10;

/// The state that all voters agree on.
pub type State = ClusterState;

/// How far the log is applied; shared with the election loop.
#[derive(Debug, Default)]
pub struct Progress {
    applied: Mutex<(Term, LogIndex)>,
    /// Of the applied entries.
    outline: Mutex<LogOutline>,
    /// Notified when the term of the last applied entry changes.
    pub(crate) new_term: Notify,
    grown_entries: AtomicU64,
    grown_bytes: AtomicU64,
    snapshot_bytes: AtomicU64,
    /// Notified when entries were applied: the log may be too long.
    pub(crate) applied_more: Notify,
    /// Notified when a snapshot is stored: the entries that it covers may be purged.
    pub kept: Notify,
}

impl Progress {
    /// (term, index) of the last applied entry.
    pub fn applied(&self) -> (Term, LogIndex) {
        *lock(&self.applied)
    }

    /// The outline of the applied entries, and of the entries after them in `log`.
    pub(super) fn outline(&self, log: &LogStore) -> LogOutline {
        let mut outline = lock(&self.outline).clone();
        log.extend_outline(&mut outline);
        outline
    }

    /// Entries applied since the last snapshot was taken, and their bytes.
    pub fn grown(&self) -> (u64, u64) {
        (self.grown_entries.load(Ordering::Relaxed), self.grown_bytes.load(Ordering::Relaxed))
    }

    /// [`State::snapshot_bytes`] of the last snapshot.
    pub(super) fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes.load(Ordering::Relaxed)
    }

    fn grow(&self, bytes: u64) {
        self.grown_entries.fetch_add(1, Ordering::Relaxed);
        self.grown_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.applied_more.notify_one();
    }

    fn restart_growth(&self, snapshot: &State) {
        self.snapshot_bytes.store(snapshot.snapshot_bytes(), Ordering::Relaxed);
        self.grown_entries.store(0, Ordering::Relaxed);
        self.grown_bytes.store(0, Ordering::Relaxed);
    }

    fn advance(&self, to: (Term, LogIndex)) {
        let mut applied = lock(&self.applied);
        let new_term = applied.0 != to.0;
        *applied = to;
        if new_term {
            self.new_term.notify_one();
        }
    }
}

/// openraft's access to the state; clones share it.
#[derive(Clone)]
pub struct StateMachine {
    state: Replica,
    covered: Arc<Mutex<SnapshotMeta>>,
    interner: Arc<Mutex<Interner>>,
    snapshots: Snapshots,
    progress: Arc<Progress>,
    applied: UnboundedSender<(LogIndex, Vec<Change>)>,
}

impl StateMachine {
    /// A state machine that starts from the last of `snapshots`. The limit of proposals in flight bounds `applied`.
    pub fn new(
        applied: UnboundedSender<(LogIndex, Vec<Change>)>,
        snapshots: Snapshots,
    ) -> Result<Self> {
        let machine = StateMachine {
            state: Replica::default(),
            covered: Arc::default(),
            interner: Arc::default(),
            snapshots,
            progress: Arc::default(),
            applied,
        };
        if let Some((meta, data)) = machine.snapshots.last() {
            let state = data.decode_now(|encoded| decode_state(encoded, &machine.snapshots.spill));
            let problem = |error: io::Error| Error::Consensus { problem: error.to_string() };
            machine.restore(&meta, state.map_err(problem)?);
        }
        Ok(machine)
    }

    /// A state machine whose changes are ignored.
    #[cfg(test)]
    pub(crate) fn detached() -> Self {
        let applied = tokio::sync::mpsc::unbounded_channel().0;
        StateMachine::new(applied, Snapshots::default()).unwrap()
    }

    pub fn state(&self) -> Replica {
        self.state.clone()
    }

    pub fn progress(&self) -> Arc<Progress> {
        self.progress.clone()
    }

    fn restore(&self, meta: &SnapshotMeta, mut state: State) {
        self.progress.restart_growth(&state);
        let last = position(meta.last_log_id.as_ref());
        *lock(&self.progress.outline) = std::mem::take(&mut state.outline).ending_at(last);
        let replaced = std::mem::replace(&mut *self.state.lock(), state);
        let_go(replaced);
        *lock(&self.covered) = meta.clone();
        self.progress.advance(last);
    }

    /// Applies one entry. An error stops this node, since its state would lack the entry from then on.
    fn apply_entry(&self, entry: Entry) -> io::Result<LogIndex> {
        let id = entry.log_id;
        self.progress.grow(size_of_entry(&entry));
        lock(&self.progress.outline).push(position(Some(&id)), batch_of(&entry));
        let changes = match entry.payload {
            EntryPayload::Blank => Vec::new(),
            EntryPayload::Normal(encoded) => {
                let unreadable = |text| {
                    io::Error::other(format!("entry {} cannot be applied: {text}", id.index()))
                };
                let state_bytes = self.state.lock().payload_bytes();
                let keep = |content: &[u8]| self.snapshots.spill.keep(content, state_bytes);
                encoded.check_level().map_err(unreadable)?;
                let mut batch = Batch::decode_into(encoded.bytes, &keep).map_err(unreadable)?;
                let mut interner = lock(&self.interner);
                for command in &mut batch.commands {
                    if let Command::Submit { spec, .. } = command {
                        interner.intern(spec);
                    }
                }
                let mut state = self.state.lock();
                match state.may_take_long(&batch) {
                    true => aside(|| state.apply(id.index(), &batch)),
                    false => state.apply(id.index(), &batch),
                }
            }
            EntryPayload::Membership(membership) => {
                lock(&self.covered).last_membership = StoredMembership::new(Some(id), membership);
                Vec::new()
            }
        };
        lock(&self.covered).last_log_id = Some(id);
        // The send fails while the node stops; the entry is applied anyway.
        let _ = self.applied.send((id.index(), changes));
        self.progress.advance(position(Some(&id)));
        Ok(id.index())
    }
}

fn decode_state(encoded: &mut dyn Read, spill: &Spill) -> Result<State, String> {
    let bytes = Cell::new(0);
    let keep =
        |content: &[u8]| spill.keep(content, bytes.replace(bytes.get() + content.len() as u64));
    State::decode_into(encoded, &keep)
}

/// A snapshot to be written: the state and the last entry that it covers, taken at the same time.
pub struct SnapshotBuilder {
    machine: StateMachine,
    meta: SnapshotMeta,
    state: State,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        // Writing may take long; entries are applied meanwhile.
        let (meta, state) = (self.meta.clone(), std::mem::take(&mut self.state));
        let snapshot = match self.machine.snapshots.keep_state(meta.clone(), state).await {
            // An error would stop the node, while openraft ignores a snapshot that covers nothing.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                return Ok(Snapshot { meta: Default::default(), snapshot: SnapshotData::empty() });
            }
            kept => kept?,
        };
        self.machine.progress.kept.notify_one();
        Ok(Snapshot { meta, snapshot })
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let covered = lock(&self.covered);
        Ok((covered.last_log_id, covered.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut commands_bytes = 0;
        while let Some((entry, responder)) = entries.try_next().await? {
            // A voter that catches up has all entries at hand, and would answer no heartbeat until the last.
            commands_bytes += size_of_entry(&entry);
            if commands_bytes > YIELD_AFTER_BYTES {
                commands_bytes = 0;
                tokio::task::yield_now().await;
            }
            let index = self.apply_entry(entry)?;
            if let Some(responder) = responder {
                responder.send(index);
            }
        }
        Ok(())
    }

    /// Without room for a snapshot, the log keeps its entries.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let size = self.state.lock().snapshot_bytes();
        match force || self.snapshots.has_room_for(size).await {
            true => Some(self.get_snapshot_builder().await),
            false => None,
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        // openraft applies nothing until this returns, so `covered` and `state` match.
        let mut state = aside(|| self.state.lock().clone());
        state.outline = lock(&self.progress.outline).clone();
        self.progress.restart_growth(&state);
        let meta = lock(&self.covered).clone();
        SnapshotBuilder { machine: self.clone(), meta, state }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: SnapshotData,
    ) -> Result<(), io::Error> {
        let spill = self.snapshots.spill.clone();
        let state = data.decode(move |encoded| decode_state(encoded, &spill)).await?;
        self.snapshots.keep(meta.clone(), data).await?;
        let index = position(meta.last_log_id.as_ref()).1;
        self.restore(meta, state);
        let _ = self.applied.send((index, vec![Change::Value(ValueChange::Replaced)]));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.snapshots.last().map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}
