//! All journals, and the outcomes of their children.
//!
//! The entries of an unfinished task are never dropped. Outcomes of children and the journals of failed tasks are kept
//! within `limits.journal_bytes`. The largest go first, so that one task with large values cannot evict those of
//! all others. That a child has succeeded is remembered without its value.
//!
//! What may be dropped in this way is *kept*. Its *weight* is its size and its rank in the order of eviction.

use super::Journal;
use super::index::Index;
use crate::ids::{BlobRef, TaskId};
use crate::shared_map::SharedMap;
use crate::state::command::Rules;
use crate::state::retention::{Done, End};
use crate::values::table::{Use, ValueTable};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Memory for an outcome besides its payload, in bytes.
const OUTCOME_BYTES: u64 = 500;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Journals {
    pub(super) by_id: SharedMap<TaskId, Arc<Journal>>,
    pub(super) children: SharedMap<TaskId, Arc<ChildTask>>,
    /// Bytes of the journals of unfinished tasks, without large values. This field and those below are derived.
    live_bytes: u64,
    /// Droppable outcomes and journals in the order of eviction; the subset with large values; their total bytes.
    kept: SharedMap<Rank, ()>,
    large: BTreeSet<Rank>,
    kept_bytes: u64,
    kept_blob_bytes: u64,
    pub(super) index: Index,
}

/// A task that journals refer to.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ChildTask {
    /// Number of calls in journals that refer to it. Derived.
    pub(super) references: u32,
    /// `None` while it is unfinished.
    pub(super) end: Option<End>,
    /// `None` once its outcome is dropped.
    pub(super) done: Option<Arc<Done>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::state) enum Kept {
    Journal(TaskId),
    Outcome(TaskId),
}

/// Sorts by the leading zeros of the size, then by age.
type Rank = (u32, u64, Kept);

/// Something that may be dropped.
struct Weight {
    rank: Rank,
    bytes: u64,
    blob_bytes: u64,
}

impl Weight {
    fn new(kept: Kept, at_ms: u64, inline_bytes: u64, blob_bytes: u64) -> Self {
        let bytes = inline_bytes + blob_bytes;
        Weight { rank: (bytes.leading_zeros(), at_ms, kept), bytes, blob_bytes }
    }

    fn of_journal(id: TaskId, journal: &Journal) -> Option<Self> {
        let bytes = journal.bytes() + OUTCOME_BYTES;
        Some(Weight::new(Kept::Journal(id), journal.failed_ms?, bytes, journal.blob_bytes))
    }

    fn of_outcome(done: &Done) -> Self {
        let bytes = done.finished.size() as u64 + OUTCOME_BYTES;
        let blob_bytes = blob_of(done).map_or(0, |blob| blob.size);
        Weight::new(Kept::Outcome(done.finished.task), done.finished_ms, bytes, blob_bytes)
    }
}

fn blob_of(done: &Done) -> Option<BlobRef> {
    done.blob().map(|(blob, _)| blob)
}

impl Journals {
    pub fn get(&self, id: TaskId) -> Option<&Journal> {
        self.by_id.get(&id).map(|journal| &**journal)
    }

    pub fn all(&self) -> &SharedMap<TaskId, Arc<Journal>> {
        &self.by_id
    }

    /// True if there is no journal, and nothing is kept for one.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty() && self.children.is_empty() && self.kept_bytes + self.live_bytes == 0
    }

    /// Bytes of the journals of unfinished tasks, without large values.
    pub fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    /// True if a journal refers to this task.
    pub(crate) fn has_child(&self, task: TaskId) -> bool {
        self.children.contains_key(&task)
    }

    /// How a child ended, also if its outcome is dropped.
    pub(crate) fn end_of(&self, task: TaskId) -> Option<End> {
        self.children.get(&task)?.end
    }

    pub fn done(&self, task: TaskId) -> Option<&Arc<Done>> {
        self.children.get(&task)?.done.as_ref()
    }

    /// Every reference to a large value.
    pub(crate) fn references(&self) -> impl Iterator<Item = (BlobRef, Use)> {
        let journals = self.by_id.values();
        let own = journals.flat_map(|j| j.blobs().map(|blob| (blob, j.kind_of_use())));
        let results = self.children.values().filter_map(|child| blob_of(child.done.as_ref()?));
        own.chain(results.map(|blob| (blob, Use::Spare)))
    }

    fn add_weight(&mut self, weight: &Weight) {
        self.kept_bytes += weight.bytes;
        self.kept_blob_bytes += weight.blob_bytes;
        self.kept.insert(weight.rank, ());
        if weight.blob_bytes > 0 {
            self.large.insert(weight.rank);
        }
    }

    fn remove_weight(&mut self, weight: &Weight) {
        self.kept_bytes -= weight.bytes;
        self.kept_blob_bytes -= weight.blob_bytes;
        self.kept.remove(&weight.rank);
        self.large.remove(&weight.rank);
        debug_assert!(self.kept_blob_bytes <= self.kept_bytes);
    }

    fn count(&mut self, id: TaskId) {
        let Some(journal) = self.by_id.get(&id) else { return };
        match Weight::of_journal(id, journal) {
            Some(weight) => self.add_weight(&weight),
            None => {
                self.live_bytes += journal.bytes();
                self.index.set(id, journal, true);
            }
        }
    }

    fn discount(&mut self, id: TaskId) {
        let Some(journal) = self.by_id.get(&id) else { return };
        match Weight::of_journal(id, journal) {
            Some(weight) => self.remove_weight(&weight),
            None => {
                self.live_bytes -= journal.bytes();
                self.index.set(id, journal, false);
            }
        }
    }

    /// Begins a journal for an unfinished task, unless there is one.
    pub(super) fn begin(&mut self, id: TaskId, owner: TaskId) {
        if !self.by_id.contains_key(&id) {
            self.by_id.insert(id, Arc::new(Journal { owner, ..Journal::default() }));
        }
    }

    /// Adds a journal of a snapshot. Its children came before.
    pub(super) fn restore(&mut self, id: TaskId, journal: Journal) {
        for child in journal.children.values() {
            if let Some(child) = self.children.get_mut(&child.task) {
                child.references += 1;
            }
        }
        self.by_id.insert(id, Arc::new(journal));
        self.count(id);
    }

    pub(super) fn restore_child(&mut self, task: TaskId, child: ChildTask) {
        if let Some(done) = &child.done {
            self.add_weight(&Weight::of_outcome(done));
        }
        self.children.insert(task, Arc::new(child));
    }

    /// Changes a journal, if there is one.
    pub(super) fn change<T>(
        &mut self,
        id: TaskId,
        change: impl FnOnce(&mut Journal) -> T,
    ) -> Option<T> {
        self.discount(id);
        let result = change(self.by_id.get_mut(&id)?);
        self.count(id);
        Some(result)
    }

    pub(super) fn remove(&mut self, id: TaskId, blobs: &mut ValueTable) {
        self.discount(id);
        let Some(journal) = self.by_id.remove(&id) else { return };
        journal.blobs().for_each(|blob| blobs.release(blob, journal.kind_of_use()));
        journal.children.values().for_each(|child| self.release_child(child.task, blobs));
    }

    /// Adds a reference to a task. `done` is its outcome, if it has one.
    pub(super) fn hold_child(
        &mut self,
        task: TaskId,
        done: Option<Arc<Done>>,
        blobs: &mut ValueTable,
    ) {
        if let Some(child) = self.children.get_mut(&task) {
            child.references += 1;
            return;
        }
        self.children.insert(task, Arc::new(ChildTask { references: 1, ..ChildTask::default() }));
        if let Some(done) = done {
            self.end_child(done, blobs);
        }
    }

    pub(super) fn release_child(&mut self, task: TaskId, blobs: &mut ValueTable) {
        let Some(child) = self.children.get_mut(&task) else { return };
        child.references -= 1;
        if child.references == 0 {
            self.drop_outcome(task, blobs);
            self.children.remove(&task);
        }
    }

    /// Keeps the outcome of a task, if a journal refers to it.
    pub(super) fn end_child(&mut self, done: Arc<Done>, blobs: &mut ValueTable) {
        let child = self.children.get_mut(&done.finished.task);
        let Some(child) = child.filter(|child| child.end.is_none()) else { return };
        let weight = Weight::of_outcome(&done);
        blob_of(&done).into_iter().for_each(|blob| blobs.hold(blob, Use::Spare));
        (child.end, child.done) = (Some(End::of(&done.finished.outcome)), Some(done));
        self.add_weight(&weight);
    }

    pub(super) fn drop_outcome(&mut self, task: TaskId, blobs: &mut ValueTable) {
        if let Some(done) = self.children.get_mut(&task).and_then(|child| child.done.take()) {
            blob_of(&done).into_iter().for_each(|blob| blobs.release(blob, Use::Spare));
            self.remove_weight(&Weight::of_outcome(&done));
        }
    }

    /// The bytes that count for `limits.journal_bytes`.
    pub(in crate::state) fn kept_bytes(&self, rules: &Rules) -> u64 {
        self.kept_bytes - self.kept_blob_bytes + rules.counted(self.kept_blob_bytes)
    }

    /// The next outcome or journal to drop, while they exceed their limit.
    pub(in crate::state) fn excess(&self, rules: &Rules) -> Option<Kept> {
        let (&(.., first), ()) = self.kept.first_key_value()?;
        // The rules of this feature level follow the entry that raises it.
        (rules.journal_bytes > 0 && self.kept_bytes(rules) > rules.journal_bytes).then_some(first)
    }

    /// What frees a large value if it is dropped.
    pub(super) fn spare(&self, blobs: &ValueTable) -> Option<Kept> {
        let is_spare = |blob: BlobRef| blobs.is_spare(blob.id);
        self.large.iter().map(|(.., kept)| *kept).find(|kept| match *kept {
            Kept::Journal(id) => self.get(id).is_some_and(|journal| journal.blobs().any(is_spare)),
            Kept::Outcome(task) => self.done(task).and_then(|d| blob_of(d)).is_some_and(is_spare),
        })
    }
}
