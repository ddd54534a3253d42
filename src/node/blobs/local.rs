//! The copies that a voter keeps, in memory or in its data directory. [`Copies`] decides; this reads and writes.

use crate::clock::Clock;
use crate::platform::lock;
use crate::raft::Replica;
use crate::storage::{BlobRead, Space, Storage};
use bytes::Bytes;
use hustings_core::error::Result;
use hustings_core::ids::{BlobId, BlobRef, LogIndex};
use hustings_core::messages::Change;
use hustings_core::state::ClusterState;
use hustings_core::state::command::Member;
use hustings_core::values::copies::Copies;
use hustings_core::values::external::Object;
use hustings_core::values::{Stamp, ValueChange, ValueStatus};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::{Notify, OwnedMutexGuard};

/// Where the bytes are.
#[derive(Clone, Debug)]
pub enum Medium {
    Memory(Arc<Mutex<BTreeMap<BlobId, Bytes>>>),
    Disk(Arc<Storage>),
}

impl Default for Medium {
    fn default() -> Self {
        Medium::Memory(Arc::default())
    }
}

impl Medium {
    /// The copies that are there, unchecked.
    pub fn list(&self) -> Result<Vec<BlobRef>> {
        let blob =
            |(id, content): (&BlobId, &Bytes)| BlobRef { id: *id, size: content.len() as u64 };
        match self {
            Medium::Disk(storage) => storage.blobs(),
            Medium::Memory(all) => Ok(lock(all).iter().map(blob).collect()),
        }
    }
}

pub struct LocalCopies {
    pub(super) node: String,
    clock: Clock,
    /// Locked before `copies` where both are needed.
    state: Replica,
    copies: Mutex<Copies>,
    medium: Medium,
    /// One writer for each value at a time: two would write the same file, and a removal must not meet a write.
    writers: Mutex<BTreeMap<BlobId, Weak<tokio::sync::Mutex<()>>>>,
    /// Number of copies of each value that are being received.
    incoming: Mutex<BTreeMap<BlobId, usize>>,
    /// For each value, the number of backups that have yet to read it. Locked last.
    pinned: Mutex<BTreeMap<BlobId, usize>>,
    /// Notified when there may be something to fetch or to drop.
    pub(super) changed: Notify,
}

/// Marks a copy as being received, so that it is not fetched as well.
pub struct Incoming<'a>(&'a LocalCopies, BlobId);

/// Values that are not dropped until they are released, even if the log unlists them.
pub(crate) struct Pins<'a>(&'a LocalCopies, VecDeque<(BlobRef, Option<Object>)>);

impl LocalCopies {
    /// Finds the copies that `medium` has. `node` is the name for the log.
    pub fn open(node: &str, clock: Clock, state: Replica, medium: Medium) -> Result<Self> {
        let mut copies = Copies::found(medium.list()?);
        {
            let (state, all) = (state.lock(), std::iter::once(ValueChange::Replaced));
            copies.on_applied(clock.now(), state.blobs(), state.applied(), all);
        }
        let (node, copies) = (node.to_owned(), Mutex::new(copies));
        let (writers, incoming, pinned, changed) = Default::default();
        Ok(LocalCopies { node, clock, state, copies, medium, writers, incoming, pinned, changed })
    }

    /// Calls `decide` with the decisions about copies and the present state.
    pub fn with<T>(&self, decide: impl FnOnce(&mut Copies, &ClusterState) -> T) -> T {
        let state = self.state.lock();
        decide(&mut lock(&self.copies), &state)
    }

    /// Follows an applied entry.
    pub(crate) fn on_applied(&self, index: LogIndex, changes: &[Change]) {
        // The changes of values come last.
        let count = changes.iter().rev().take_while(|c| matches!(c, Change::Value(_))).count();
        let of_values = changes[changes.len() - count..].iter().filter_map(|change| match change {
            Change::Value(change) => Some(*change),
            _ => None,
        });
        let now = self.clock.now();
        self.with(|copies, state| copies.on_applied(now, state.blobs(), index, of_values));
        if count > 0 {
            self.changed.notify_one();
        }
    }

    /// Notes whether the log has this start of the node as a member.
    pub(crate) fn see_membership(&self, me: &Member, is_voter: bool) {
        self.with(|copies, state| {
            if state.members().get(&me.id).is_some_and(|known| known.incarnation == me.incarnation)
            {
                copies.on_admitted(state.applied(), is_voter);
            }
        });
    }

    pub fn status(&self) -> ValueStatus {
        let room = self.space().map(Space::room);
        ValueStatus { room, ..self.with(|copies, state| copies.status(state.blobs())) }
    }

    /// The space of the data directory, if there is one.
    pub(crate) fn space(&self) -> Option<Space> {
        let Medium::Disk(storage) = &self.medium else { return None };
        storage.space()
    }

    /// A copy of the present state, and all values that it lists and that are not lost.
    pub(crate) fn pin_state(&self) -> (ClusterState, Pins<'_>) {
        let state = self.state.lock();
        let stored = state.blobs().iter().filter(|(_, value)| !value.is_lost);
        let blobs: VecDeque<_> = stored.map(|(blob, value)| (blob, value.object)).collect();
        let mut pinned = lock(&self.pinned);
        blobs.iter().for_each(|(blob, _)| *pinned.entry(blob.id).or_default() += 1);
        (state.clone(), Pins(self, blobs))
    }

    pub(super) fn is_pinned(&self, id: BlobId) -> bool {
        lock(&self.pinned).contains_key(&id)
    }

    pub fn holds(&self, blob: BlobRef) -> bool {
        lock(&self.copies).holds(blob)
    }

    pub(crate) fn is_in_memory(&self) -> bool {
        matches!(self.medium, Medium::Memory(_))
    }

    pub fn expect(&self, id: BlobId) -> Incoming<'_> {
        *lock(&self.incoming).entry(id).or_default() += 1;
        Incoming(self, id)
    }

    pub(super) fn is_incoming(&self, id: BlobId) -> bool {
        lock(&self.incoming).contains_key(&id)
    }

    /// Keeps a held copy for an upload. Returns false if there is none.
    pub(super) fn promise(&self, blob: BlobRef, stamp: Stamp) -> bool {
        self.with(|copies, state| copies.promise(state.blobs(), blob, stamp))
    }

    /// Stores a copy whose content was checked; durably if there is a data directory.
    pub(super) async fn write(
        &self,
        blob: BlobRef,
        content: Bytes,
        stamp: Option<Stamp>,
    ) -> Result<()> {
        let _writer = self.writer(blob.id).await;
        if !self.holds(blob) {
            match &self.medium {
                Medium::Disk(storage) => storage.write_blob(blob.id, content).await?,
                Medium::Memory(all) => drop(lock(all).insert(blob.id, content)),
            }
        }
        let now = self.clock.now();
        self.with(|copies, state| copies.on_written(now, state.blobs(), blob, stamp));
        Ok(())
    }

    /// The content of a copy in memory.
    pub(super) fn peek(&self, blob: BlobRef) -> Option<Bytes> {
        let Medium::Memory(all) = &self.medium else { return None };
        lock(all).get(&blob.id).filter(|content| content.len() as u64 == blob.size).cloned()
    }

    /// The content of a copy; empty unless it is `wanted`. `None`: there is none, or it is damaged and will be
    /// fetched again.
    pub(super) async fn read(&self, blob: BlobRef, wanted: bool) -> Result<Option<Bytes>> {
        let Medium::Disk(storage) = &self.medium else { return Ok(self.peek(blob)) };
        let _writer = self.writer(blob.id).await;
        if !self.holds(blob) {
            return Ok(None);
        }
        match storage.read_blob(blob, wanted).await? {
            BlobRead::Intact(content) => Ok(Some(content)),
            BlobRead::Damaged { path, problem } => {
                let node = &self.node;
                tracing::warn!(%node, "{path} is damaged: {problem}; it is fetched again");
                storage.remove_blobs(vec![blob.id]).await;
                let now = self.clock.now();
                self.with(|copies, state| copies.on_damaged(now, state.blobs(), blob.id));
                self.changed.notify_one();
                Ok(None)
            }
        }
    }

    /// Drops the copies that nothing needs, and returns their ids.
    pub(super) async fn drop_garbage(&self) -> Vec<BlobId> {
        let found = self.with(|copies, state| copies.garbage(state.blobs()));
        let (mut dropped, mut writers) = (Vec::new(), Vec::new());
        for id in found {
            // A value that is being written or read waits for the next round.
            let Ok(writer) = self.writer_lock(id).try_lock_owned() else { continue };
            if self
                .with(|copies, state| !self.is_pinned(id) && copies.take_garbage(state.blobs(), id))
            {
                dropped.push(id);
                writers.push(writer);
            }
        }
        match &self.medium {
            Medium::Disk(storage) => storage.remove_blobs(dropped.clone()).await,
            Medium::Memory(all) => {
                let contents: Vec<_> =
                    dropped.iter().filter_map(|id| lock(all).remove(id)).collect();
                if !contents.is_empty() {
                    // Freeing gigabytes takes longer than a heartbeat may wait.
                    crate::platform::background::let_go(contents);
                }
            }
        }
        drop(writers);
        lock(&self.writers).retain(|_, writer| writer.strong_count() > 0);
        dropped
    }

    pub(super) fn clear(&self) {
        if let Medium::Memory(all) = &self.medium {
            *lock(&self.copies) = Copies::default();
            lock(all).clear();
        }
    }

    async fn writer(&self, id: BlobId) -> OwnedMutexGuard<()> {
        self.writer_lock(id).lock_owned().await
    }

    fn writer_lock(&self, id: BlobId) -> Arc<tokio::sync::Mutex<()>> {
        let mut writers = lock(&self.writers);
        let writer = writers.get(&id).and_then(Weak::upgrade).unwrap_or_default();
        writers.insert(id, Arc::downgrade(&writer));
        writer
    }
}

impl Pins<'_> {
    pub(crate) fn len(&self) -> usize {
        self.1.len()
    }

    pub(crate) fn first(&self) -> Option<(BlobRef, Option<Object>)> {
        self.1.front().copied()
    }

    pub(crate) fn release_first(&mut self) {
        self.1.pop_front().into_iter().for_each(|(blob, _)| count_down(&self.0.pinned, blob.id));
    }
}

impl Drop for Pins<'_> {
    fn drop(&mut self) {
        self.1.iter().for_each(|(blob, _)| count_down(&self.0.pinned, blob.id));
    }
}

impl Drop for Incoming<'_> {
    fn drop(&mut self) {
        count_down(&self.0.incoming, self.1);
    }
}

fn count_down(counts: &Mutex<BTreeMap<BlobId, usize>>, id: BlobId) {
    let mut counts = lock(counts);
    match counts.get_mut(&id) {
        Some(count) if *count > 1 => *count -= 1,
        _ => drop(counts.remove(&id)),
    }
}
