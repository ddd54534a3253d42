//! The journal of a task: what its attempts have done and must not do again. `docs/rules/workflows.md` has the
//! rules, for workflows and for other tasks.
//!
//! ```text
//!   attempt ── Store, Blame ──▶ journal ◀── Signal ── client
//!           ── Submit ────────▶    └─ children ──▶ their outcomes, shared by all journals (table.rs)
//! ```
//!
//! A journal has the id of the task that began it. It belongs to one task at a time: that task, then its failure
//! record, then the task that runs it again; or the cleanup of a cancelled task.
//!
//! The runner decides which entry a call gets, because only it sees functions and arguments. This module decides what
//! is kept, what ends next, when a task wakes, and whether a child runs again. The first attempt fixes the rules in the
//! journal, since only a runner knows the function behind a name.
//!
//! - *entry*: the record of one call, which is a step, a sleep or a wait. Its *key* identifies the call.
//! - *step*: a function call whose result is stored. A *replay* runs the task again, and reads those results.
//! - *signal*: a value that a client sends to a task. A *wait* takes one, and is *open* until it ends.
//! - *suspended*: the task waits without an attempt.
//! - *workflow*: a task whose replay must match its journal. It is *paused* while the replay differs.
//! - *blame*: the entries and children whose exceptions have ended an attempt.
//! - *owner*: the task that the journal belongs to now.
//! - *round*: in `Journal` and `Child`, the number of failures so far. The *next round* of a workflow is instead the
//!   task that it submits to continue its loop.
//! - *cleanup*: the task that replays a cancelled one, so that its `finally` blocks run.

mod children;
mod cleanup;
mod due;
mod entries;
mod index;
mod lifecycle;
mod records;
mod rounds;
mod signal_ids;
pub mod table;
#[cfg(test)]
mod tests;
pub mod workflow;
mod workflow_lifecycle;

pub(super) use children::Replay;
pub(super) use signal_ids::OwnSignalIds;

use crate::ids::{BlobRef, FencingToken, TaskId};
use crate::state::journal_command::{Blame, Entry, EntryState, Key, Signal};
use crate::values::table::{Use, ValueTable};
pub(super) use cleanup::{LastAttempt, cleanup_id};
use entries::Entries;
use rounds::Predecessors;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use workflow::Workflow;

/// Steps, sleeps and waits of one task.
pub const MAX_STEPS: u32 = 10_000;
/// Recorded calls of one workflow, its children included.
pub const MAX_CALLS: usize = 100_000;
/// Signals that one task receives.
pub const MAX_SIGNALS: usize = 10_000;
/// Bytes that a child, and the id of a signal, count for.
const CHILD_BYTES: u64 = 96;
const SIGNAL_ID_BYTES: u64 = 32;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Journal {
    owner: TaskId,
    /// When the owner failed; `None`: it is unfinished.
    failed_ms: Option<u64>,
    entries: Entries,
    /// The open sleeps and waits with their ends, oldest first. Derived from `entries`. Empty for a workflow.
    open: Vec<(u64, Key)>,
    /// Signals that no wait has taken, oldest first.
    signals: VecDeque<Signal>,
    signal_ids: BTreeSet<Key>,
    /// Those that their senders have chosen, also of earlier rounds.
    own_signal_ids: OwnSignalIds,
    children: BTreeMap<Key, Child>,
    /// Failed children that do not run again.
    caught: BTreeSet<TaskId>,
    next_order: u32,
    /// `next_order` when the task was suspended last.
    suspended_order: u32,
    /// True once the task has begun a sleep or wait. Its code is then written to be replayed.
    has_waited: bool,
    /// True if a sleep or wait has ended since the attempt was assigned. The attempt may not know it.
    has_news: bool,
    /// Counts the failed attempts. A failed child runs again in a later round.
    round: u32,
    /// Children of earlier rounds run again even if they succeeded.
    restart_round: u32,
    blame: Option<Box<(FencingToken, Blame)>>,
    /// Bytes of the entries and signals, and of their large values. Both are derived.
    inline_bytes: u64,
    blob_bytes: u64,
    workflow: Option<Box<Workflow>>,
    /// See [`crate::task::Parent::is_by_value`]. It holds for all children or for none.
    children_by_value: bool,
    /// Its digests do not depend on the version of Python or of a library. A run keeps the digests that it began with.
    stable_digests: bool,
    predecessors: Option<Box<Predecessors>>,
}

/// A call that submitted a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Child {
    /// The task that the call became or joined.
    task: TaskId,
    fingerprint: u64,
    /// The round in which the call was made last.
    round: u32,
    /// See [`crate::task::Parent::step_failures`].
    step_failures: u32,
}

impl Journal {
    pub(super) fn owner(&self) -> TaskId {
        self.owner
    }

    pub fn get(&self, key: Key) -> Option<&Entry> {
        self.entries.get(key).map(|entry| &**entry)
    }

    /// The entries in the order of their keys.
    pub fn entries_from(&self, key: Key) -> impl Iterator<Item = &Entry> {
        self.entries.iter_from(key).map(|entry| &**entry)
    }

    /// Number of entries and children. An attempt that leaves it as it was has saved nothing for the next one.
    pub fn recorded_calls(&self) -> usize {
        self.entry_count() + self.child_tasks().count()
    }

    pub fn entry_count(&self) -> usize {
        self.entries.len()
    }

    /// The sleeps and waits that have not ended, oldest first; of a workflow, the calls that it waits for.
    pub fn open(&self) -> impl Iterator<Item = &Entry> {
        let awaited = self.workflow().into_iter().flat_map(|workflow| &workflow.awaited);
        self.open.iter().map(|(_, key)| key).chain(awaited).filter_map(|key| self.get(*key))
    }

    /// The signals that no wait has taken, oldest first.
    pub fn unread_signals(&self) -> &VecDeque<Signal> {
        &self.signals
    }

    pub fn has_signal(&self, id: Key) -> bool {
        self.signal_ids.contains(&id)
            || self.predecessors.as_ref().is_some_and(|former| former.signal_ids.contains(&id))
            || self.own_signal_ids.contains(id)
    }

    pub fn signal_count(&self) -> usize {
        self.signal_ids.len()
    }

    pub(super) fn has_caught(&self, child: TaskId) -> bool {
        self.caught.contains(&child)
    }

    /// The large values of its entries and signals.
    pub fn blobs(&self) -> impl Iterator<Item = BlobRef> {
        let signals = self.signals.iter().filter_map(|signal| signal.value.blob);
        self.entries.iter().filter_map(|entry| entry.blob()).chain(signals)
    }

    /// Bytes without large values.
    fn bytes(&self) -> u64 {
        self.inline_bytes
            + self.children.len() as u64 * CHILD_BYTES
            + (self.signal_ids.len() + self.own_signal_ids.count()) as u64 * SIGNAL_ID_BYTES
    }

    fn kind_of_use(&self) -> Use {
        if self.failed_ms.is_some() { Use::Spare } else { Use::Work }
    }

    fn hold(&mut self, size: usize, blob: Option<BlobRef>, blobs: &mut ValueTable) {
        self.inline_bytes += size as u64;
        if let Some(blob) = blob {
            self.blob_bytes += blob.size;
            blobs.hold(blob, self.kind_of_use());
        }
    }

    fn release(&mut self, size: usize, blob: Option<BlobRef>, blobs: &mut ValueTable) {
        self.inline_bytes -= size as u64;
        if let Some(blob) = blob {
            self.blob_bytes -= blob.size;
            blobs.release(blob, self.kind_of_use());
        }
    }

    /// Adds or replaces an entry.
    fn put(&mut self, entry: Entry, blobs: &mut ValueTable) {
        self.hold(entry.size(), entry.blob(), blobs);
        if let Some(replaced) = self.entries.get(entry.key).cloned() {
            self.forget(&replaced, blobs);
        }
        if let Some(until_ms) = entry.state.until_ms().filter(|_| self.workflow.is_none()) {
            // Most journals have one open wait at a time, and `push` would allocate for four.
            self.open.reserve_exact(usize::from(self.open.is_empty()));
            self.open.push((until_ms, entry.key));
        }
        self.entries.insert(entry);
        debug_assert!(self.open.len() <= self.entries.len());
        debug_assert!(self.open.is_empty() || self.workflow.is_none());
    }

    /// Like `put`, as the latest entry. Older releases know no order, so numbered steps have none.
    fn put_last(&mut self, entry: Entry, blobs: &mut ValueTable) {
        let order = if entry.key.is_number() { 0 } else { self.next_order };
        self.next_order += u32::from(!entry.key.is_number());
        self.put(Entry { order, ..entry }, blobs);
    }

    fn remove(&mut self, key: Key, blobs: &mut ValueTable) {
        if let Some(entry) = self.entries.remove(key) {
            self.forget(&entry, blobs);
        }
    }

    fn forget(&mut self, entry: &Entry, blobs: &mut ValueTable) {
        if entry.state.until_ms().is_some() {
            self.open.retain(|(_, open)| *open != entry.key);
        }
        self.release(entry.size(), entry.blob(), blobs);
    }

    /// Stores an entry of an attempt. Of two results for one call, the first counts.
    fn store(&mut self, entry: &Entry, now_ms: u64, blobs: &mut ValueTable) {
        match self.entries.get(entry.key).cloned() {
            Some(known) if entry.state == EntryState::Cancelled => {
                self.withdraw(&known, entry.cancelled_ms, blobs);
            }
            Some(known) if known.state != EntryState::Cancelled => {}
            _ => {
                self.has_waited |= entry.state.until_ms().is_some();
                self.put_last(entry.clone(), blobs);
                if matches!(entry.state, EntryState::Waiting { .. }) {
                    self.deliver(&entry.name, blobs);
                }
            }
        }
        self.elapse(now_ms, blobs);
    }

    /// Marks a call as cancelled by its task. A step keeps its result; a signal goes to the next wait.
    fn withdraw(&mut self, known: &Entry, cancelled_ms: u64, blobs: &mut ValueTable) {
        if let EntryState::Signalled(value) = &known.state {
            let signal = Signal::new(known.key, &known.name, value.clone());
            self.hold(signal.size(), value.blob, blobs);
            self.signals.push_front(signal);
        }
        let state = if known.state.is_step() { known.state.clone() } else { EntryState::Cancelled };
        self.put(Entry { state, cancelled_ms, ..known.clone() }, blobs);
        self.deliver(&known.name, blobs);
    }

    fn receive(&mut self, signal: &Signal, now_ms: u64, blobs: &mut ValueTable) {
        if !self.has_signal(signal.id) {
            self.signal_ids.insert(signal.id);
            self.own_signal_ids.extend(signal.has_own_id.then_some(signal.id));
            self.elapse(now_ms, blobs);
            self.hold(signal.size(), signal.value.blob, blobs);
            self.signals.push_back(signal.clone());
            if self.workflow.is_none() {
                self.deliver(&signal.name, blobs);
            }
        }
    }

    /// Gives the oldest signal of this name to the oldest wait for it.
    fn deliver(&mut self, name: &str, blobs: &mut ValueTable) {
        let Some(at) = self.signals.iter().position(|signal| signal.name == name) else { return };
        let waits =
            |open: &&Entry| matches!(open.state, EntryState::Waiting { .. }) && open.name == name;
        let Some(wait) = self.open().find(waits).cloned() else { return };
        let Some(signal) = self.signals.remove(at) else { return };
        self.end_wait(wait, EntryState::Signalled(signal.value.clone()), blobs);
        self.release(signal.size(), signal.value.blob, blobs);
    }

    /// Ends the sleeps and waits whose time is over, the earliest first.
    fn elapse(&mut self, now_ms: u64, blobs: &mut ValueTable) {
        let is_due = |(until_ms, _): &&(u64, Key)| *until_ms <= now_ms;
        let mut due: Vec<(u64, Key)> = self.open.iter().filter(is_due).copied().collect();
        due.sort_by_key(|(until_ms, _)| *until_ms);
        for (_, key) in due {
            if let Some(wait) = self.get(key).cloned() {
                self.end_wait(wait, EntryState::Elapsed, blobs);
            }
        }
    }

    fn end_wait(&mut self, wait: Entry, state: EntryState, blobs: &mut ValueTable) {
        self.has_news = true;
        self.put_last(Entry { state, ..wait }, blobs);
    }

    /// When a suspended task has something to do; `NEVER_MS`: only after a signal.
    fn wake_ms(&self) -> u64 {
        let first = self.open.iter().map(|(until_ms, _)| *until_ms).min();
        first.filter(|_| !self.has_news).unwrap_or(0)
    }

    /// Removes the exceptions that ended a failed attempt, so that their calls run again.
    fn end_round(&mut self, token: FencingToken, blobs: &mut ValueTable) {
        if self.workflow.is_some() {
            return;
        }
        self.round += 1;
        let Some((_, blame)) = self.blame.take_if(|blame| blame.0 == token).map(|blame| *blame)
        else {
            return;
        };
        for key in blame.entries {
            match self.entries.get(key).cloned() {
                Some(known) if known.cancelled_ms > 0 && known.state.is_step() => {
                    self.put(Entry { cancelled_ms: 0, ..(*known).clone() }, blobs);
                }
                Some(known) if known.cancelled_ms == 0 && is_success(&known.state) => {}
                _ => self.remove(key, blobs),
            }
        }
        self.caught.extend(blame.caught_children);
        for child in &blame.blamed_children {
            self.caught.remove(child);
        }
    }

    /// Marks where a replay finds the task cancelled: at the waits that it was not seen to get past.
    fn cancel_waits(&mut self, is_suspended: bool, blobs: &mut ValueTable) {
        let unseen = if is_suspended { self.suspended_order } else { u32::MAX };
        let is_unseen = |entry: &&Arc<Entry>| {
            !entry.state.is_step() && (entry.state.until_ms().is_some() || entry.order >= unseen)
        };
        for wait in self.entries.iter().filter(is_unseen).cloned().collect::<Vec<_>>() {
            self.put(Entry { state: EntryState::Cancelled, ..(*wait).clone() }, blobs);
        }
    }

    /// Forgets all but the children, for a task that begins again.
    fn restart(&mut self, blobs: &mut ValueTable) {
        self.blobs().for_each(|blob| blobs.release(blob, self.kind_of_use()));
        let (children, round) = (std::mem::take(&mut self.children), self.round);
        let Journal { owner, failed_ms, children_by_value, stable_digests, .. } = *self;
        *self = Journal {
            owner,
            failed_ms,
            children,
            children_by_value,
            stable_digests,
            round,
            restart_round: round,
            ..Self::default()
        };
    }

    /// Passes the journal to a task, or to its failure record.
    fn pass_to(&mut self, owner: TaskId, failed_ms: Option<u64>, blobs: &mut ValueTable) {
        let before = self.kind_of_use();
        (self.owner, self.failed_ms, self.blame) = (owner, failed_ms, None);
        for blob in self.blobs() {
            blobs.hold(blob, self.kind_of_use());
            blobs.release(blob, before);
        }
    }
}

fn is_success(state: &EntryState) -> bool {
    matches!(state, EntryState::Returned(_) | EntryState::Signalled(_))
}
