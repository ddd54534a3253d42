//! The part of a journal that only workflows have.
//!
//! A call of a workflow ends only when its attempt asks for that. So the order of the entries is the order in which the
//! function saw them, and no signal goes to a wait that the function has given up.
//!
//! A *handler* is an `except` or `finally` block. A *repeated* call is one that a resumed run makes again.

use super::Journal;
use crate::ids::TaskId;
use crate::state::active::Holder;
use crate::state::journal_command::{Entry, EntryState, Key, Signal};
use crate::state::renewal::derived_id;
use crate::task::{Codec, Payload, Progress};
use crate::values::table::ValueTable;
use std::collections::{BTreeMap, BTreeSet};

/// The `position` of a call that replays pass over. Its key stays taken, since it may be the id of a child.
const ABANDONED: u64 = 2;
/// The `position` of the copy of a failed call that a resumed run makes again. Its value is the key that the call had,
/// so that a step keeps its idempotency key if a patch moves it.
pub const REPEATED: u64 = 3;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Workflow {
    /// The task that made the first call. The keys of all calls derive from it.
    pub run: TaskId,
    /// The calls whose end wakes the workflow.
    pub(super) awaited: Vec<Key>,
    /// The steps that the latest attempt runs.
    pub(super) running: Vec<Key>,
    /// For each name, the order of the latest wait that took such a signal.
    pub(super) taken: BTreeMap<String, u32>,
    pub progress: Option<Progress>,
    /// How the latest replay differed from the journal; empty: it did not.
    pub difference: String,
    /// Replays that differed since a node joined last.
    pub(super) pauses: u32,
    /// The calls that are made again if the failed workflow is resumed.
    pub(super) repeated: Vec<Key>,
    /// It made calls after the failure that ended it.
    pub(super) has_compensated: bool,
    /// The calls of handlers after the failure. Empty if not even force can resume the workflow.
    pub(super) handler_calls: Vec<Key>,
    /// The feature level at which the run began; 0: below level 16.
    pub level: u32,
    /// When it was cancelled; 0: it was not.
    pub(super) cancelled_ms: u64,
    /// The cancelled attempt whose `running` steps may still finish.
    pub(super) finishing: Option<Holder>,
}

impl Journal {
    pub fn workflow(&self) -> Option<&Workflow> {
        self.workflow.as_deref()
    }

    pub fn next_order(&self) -> u32 {
        self.next_order
    }

    /// How the replay of a paused workflow differs.
    pub fn difference(&self) -> Option<&str> {
        self.workflow().map(|workflow| workflow.difference.as_str()).filter(|text| !text.is_empty())
    }

    /// True if its calls after its failure prevent a resume.
    pub(in crate::state) fn has_compensated(&self, is_forced: bool) -> bool {
        self.workflow()
            .is_some_and(|it| it.has_compensated && (!is_forced || it.handler_calls.is_empty()))
    }

    pub(in crate::state) fn repeats(&self, key: Key) -> bool {
        self.workflow().is_some_and(|workflow| workflow.repeated.contains(&key))
    }

    pub(in crate::state) fn repeated_children(&self) -> impl Iterator<Item = TaskId> {
        let repeated = self.workflow().into_iter().flat_map(|workflow| &workflow.repeated);
        repeated.filter_map(|key| self.child(*key))
    }

    /// True if no call is recorded, so that the rules of the run are still open.
    pub fn is_unused(&self) -> bool {
        self.workflow.is_none()
            && self.entry_count() == 0
            && self.children.values().all(|child| child.round < self.restart_round)
    }

    /// The task that a call became. `None`: it must be submitted, for the first time or after a failure.
    pub fn child(&self, key: Key) -> Option<TaskId> {
        self.children.get(&key).filter(|child| child.round == self.round).map(|child| child.task)
    }

    /// Stores the next state of a call. A result never changes.
    pub(super) fn record(&mut self, entry: &Entry, at_ms: u64, blobs: &mut ValueTable) {
        let entry = match self.get(entry.key) {
            Some(known) if known.state.value().is_some() => known.clone(),
            known => {
                let began_ms = known.map_or(at_ms, |known| known.began_ms);
                Entry { began_ms, changed_ms: at_ms, ..entry.clone() }
            }
        };
        let Some(workflow) = &mut self.workflow else { return };
        workflow.running.retain(|key| *key != entry.key);
        if entry.state == EntryState::Running {
            workflow.running.push(entry.key);
        }
        self.put_last(entry, blobs);
    }

    /// Ends a call that is due, with the signal at this index if it is a wait that takes one.
    pub(super) fn end_call(
        &mut self,
        key: Key,
        signal: Option<usize>,
        at_ms: u64,
        blobs: &mut ValueTable,
    ) {
        let Some(entry) = self.get(key).cloned() else { return };
        let entry = Entry { changed_ms: at_ms, ..entry };
        let Some(signal) = signal.and_then(|at| self.signals.remove(at)) else {
            return self.put_last(Entry { state: EntryState::Elapsed, ..entry }, blobs);
        };
        if let Some(workflow) = &mut self.workflow {
            workflow.taken.insert(signal.name.clone(), self.next_order);
        }
        let state = EntryState::Signalled(signal.value.clone());
        self.put_last(Entry { state, code_versions: signal.code_versions.clone(), ..entry }, blobs);
        self.release(signal.size(), signal.value.blob, blobs);
    }

    /// Gives back the signal of a wait, once. The entry keeps it, so that a replay takes the same path.
    pub(super) fn return_signal(&mut self, key: Key, blobs: &mut ValueTable) {
        let Some(entry) = self.get(key).filter(|entry| entry.cancelled_ms == 0).cloned() else {
            return;
        };
        let EntryState::Signalled(value) = &entry.state else { return };
        let code_versions = entry.code_versions.clone();
        let signal = Signal { code_versions, ..Signal::new(key, &entry.name, value.clone()) };
        self.hold(signal.size(), value.blob, blobs);
        self.signals.push_front(signal);
        self.put(Entry { cancelled_ms: 1, ..entry }, blobs);
    }

    /// Prepares a failed workflow for its next run, whose round has begun.
    pub(super) fn resume(
        &mut self,
        failed_children: &BTreeSet<TaskId>,
        keeps_copies: bool,
        blobs: &mut ValueTable,
    ) {
        let Some(workflow) = &mut self.workflow else { return };
        let mut repeated: BTreeSet<Key> =
            std::mem::take(&mut workflow.repeated).into_iter().collect();
        repeated.retain(|key| {
            self.children.get(key).is_none_or(|child| failed_children.contains(&child.task))
        });
        let run = workflow.run;
        workflow.has_compensated = false;
        for key in std::mem::take(&mut workflow.handler_calls) {
            if let Some(entry) = self.get(key).cloned() {
                self.put(Entry { position: ABANDONED, ..entry }, blobs);
            }
        }
        for (key, child) in &mut self.children {
            let was_submitted = child.round + 1 == self.round && self.entries.get(*key).is_some();
            child.round += u32::from(was_submitted && !repeated.contains(key));
        }
        for key in repeated {
            match self.get(key).cloned() {
                // It keeps its place, because later calls were made before it failed.
                Some(entry) if self.children.contains_key(&key) => {
                    self.put(Entry { state: EntryState::Child, ..entry }, blobs);
                }
                entry => {
                    self.remove(key, blobs);
                    if let Some(entry) = entry.filter(|it| keeps_copies && it.position == 0) {
                        self.put(entry.into_repeated(self.round), blobs);
                    }
                }
            }
        }
        self.predecessors.get_or_insert_default().add(run);
    }
}

impl Entry {
    fn into_repeated(self, round: u32) -> Entry {
        let former = self.key.to_bytes();
        let key = Key(derived_id(TaskId(self.key.0), round.into()).0);
        let state = EntryState::Returned(Payload::inline(Codec::Safe, former));
        Entry { key, position: REPEATED, state, ..self }
    }
}
