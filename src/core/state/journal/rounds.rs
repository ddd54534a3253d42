//! Passes the signals of a workflow on to its next round. The *predecessors* of a journal are the earlier rounds and
//! runs whose ids still receive signals for it.

use super::Journal;
use super::cleanup::cleanup_id;
use crate::ids::TaskId;
use crate::messages::Change;
use crate::state::ClusterState;
use crate::state::journal_command::{EntryState, Key};
use crate::task::{Outcome, TaskSpec};
use std::collections::BTreeSet;

/// Ids of earlier rounds under which signals arrive: that of the first, and the latest ones.
const MAX_PREDECESSORS: usize = 16;

/// The tasks whose signals a journal gets.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Predecessors {
    pub(super) tasks: Vec<TaskId>,
    /// The signals of the last one, which their senders may repeat after a change of leader.
    pub(super) signal_ids: BTreeSet<Key>,
}

impl Predecessors {
    pub(super) fn add(&mut self, task: TaskId) {
        if !self.tasks.contains(&task) {
            self.tasks.push(task);
        }
        if self.tasks.len() > MAX_PREDECESSORS {
            self.tasks.remove(1);
        }
    }
}

impl ClusterState {
    /// The task that gets a signal for `task`: itself, its latest round, or its cleanup while that waits for one.
    pub fn receiver_of(&self, task: TaskId, name: &str) -> TaskId {
        if self.live.contains_key(&task) {
            return task;
        }
        let waits = |journal: &Journal| {
            let mut open =
                journal.open().filter(|entry| matches!(entry.state, EntryState::Waiting { .. }));
            journal.workflow.is_some() && open.any(|entry| entry.name == name)
        };
        let later =
            self.journals.index.successors_of(task).next().and_then(|id| self.journals.get(id));
        let live = self.live.get(&later.map_or_else(|| cleanup_id(task), Journal::owner));
        let live = live.filter(|live| {
            !live.spec.is_cleanup() || self.journal_of(&live.spec).is_some_and(waits)
        });
        live.map_or(task, |live| live.spec.id)
    }

    /// The task that takes over the key of a workflow that has ended, or else its only child of the same function.
    fn next_round_of(&self, spec: &TaskSpec, has_succeeded: bool) -> Option<&TaskSpec> {
        let journal = self.journal_of(spec).filter(|journal| journal.workflow.is_some())?;
        let spec_of = |task| self.live.get(&task).map(|live| &*live.spec);
        if let Some(key) = &spec.dedup_key {
            let has_key =
                |next: &&TaskSpec| next.dedup_key.as_ref().is_some_and(|own| own.key == key.key);
            return self.dependents(spec.id).filter_map(spec_of).find(has_key);
        }
        let mut alike = journal
            .child_tasks()
            .filter_map(spec_of)
            .filter(|child| child.function.name == spec.function.name);
        alike.next().filter(|_| alike.next().is_none() && has_succeeded)
    }

    /// True if a workflow that succeeds now leaves signals that nothing takes.
    pub(in crate::state) fn drops_signals(&self, task: TaskId) -> bool {
        self.live.get(&task).is_some_and(|live| {
            self.journal_of(&live.spec).is_some_and(|journal| !journal.signals.is_empty())
                && self.next_round_of(&live.spec, true).is_none()
        })
    }

    pub(super) fn pass_on_signals(
        &mut self,
        spec: &TaskSpec,
        outcome: &Outcome,
        out: &mut Vec<Change>,
    ) {
        if outcome.is_cut_short() || spec.is_cleanup() {
            return;
        }
        let Some(next) = self.next_round_of(spec, matches!(outcome, Outcome::Value(_))) else {
            return;
        };
        let (id, task) = (next.journal(), next.id);
        let take = |journal: &mut Journal| {
            let mut former = journal.predecessors.take().unwrap_or_default();
            former.add(spec.id);
            former.signal_ids.clone_from(&journal.signal_ids);
            (std::mem::take(&mut journal.signals), former, journal.own_signal_ids.clone())
        };
        let Some((signals, former, mut own_ids)) = self.journals.change(spec.journal(), take)
        else {
            return;
        };
        let blobs = &mut self.blobs;
        self.journals.begin(id, task);
        self.journals.change(id, |journal| {
            for signal in signals.iter().rev() {
                journal.hold(signal.size(), signal.value.blob, blobs);
                journal.signals.push_front(signal.clone());
            }
            journal.signals.make_contiguous().sort_by_key(|signal| signal.at_ms);
            journal.predecessors = Some(former);
            own_ids.extend(journal.own_signal_ids.iter().copied());
            journal.own_signal_ids = own_ids;
        });
        self.journals.change(spec.journal(), |journal| {
            signals
                .iter()
                .for_each(|signal| journal.release(signal.size(), signal.value.blob, blobs));
        });
        self.wake_if_due(id, out);
    }
}
