//! G20: what a journal has is not done again. A step keeps its result, a child that succeeded never runs again,
//! no sleep ends early, a suspension is no failure, and a cancelled task is cleaned up once at most.
//! The running step of a cancelled workflow is recorded before its cleanup begins.

use super::LogEntry;
use hustings_core::ids::TaskId;
use hustings_core::messages::Change;
use hustings_core::state::command::{Outcome, Payload};
use hustings_core::state::journal_command::Key;
use hustings_core::task::Retry;
use std::collections::{BTreeMap, BTreeSet};

/// What attempts were told about their journals, and the children in the log. Each parent has one child.
#[derive(Default)]
pub(crate) struct Journals {
    results: BTreeMap<(TaskId, Key), Payload>,
    /// The earliest end of each task's sleep, by the clock of the log.
    sleeps: BTreeMap<TaskId, u64>,
    parents: BTreeMap<TaskId, TaskId>,
    /// Parents whose child has ended, and whether it succeeded.
    child_ends: BTreeMap<TaskId, bool>,
    cleaned_up: BTreeSet<TaskId>,
    log_ms: u64,
}

impl Journals {
    /// An attempt finds this result of a step, or none.
    pub(crate) fn step(
        &mut self,
        task: TaskId,
        key: Key,
        found: Option<&Payload>,
    ) -> Option<String> {
        let known = match found {
            Some(found) => self.results.entry((task, key)).or_insert_with(|| found.clone()),
            None => self.results.get(&(task, key))?,
        };
        (Some(known) != found).then(|| format!("a step of {task} had {known:?}, and has {found:?}"))
    }

    /// An attempt asks to sleep until this time.
    pub(crate) fn begin_sleep(&mut self, task: TaskId, until_ms: u64) {
        let earliest = self.sleeps.entry(task).or_insert(until_ms);
        *earliest = until_ms.min(*earliest);
    }

    /// An attempt finds that its sleep is over.
    pub(crate) fn end_sleep(&self, task: TaskId) -> Option<String> {
        let early_ms = self.sleeps.get(&task)?.saturating_sub(self.log_ms);
        (early_ms > 0).then(|| format!("the sleep of {task} ends {early_ms} ms early"))
    }

    /// A cancelled attempt has sent the result of its step so often to a leader with a majority.
    pub(crate) fn finish_step(task: TaskId, sent: u32) -> Option<String> {
        (sent == 20).then(|| {
            format!("the step that {task} finished after its cancellation is not recorded")
        })
    }

    pub(crate) fn has_child_ended(&self, parent: TaskId) -> bool {
        self.child_ends.contains_key(&parent)
    }

    /// Reads the next entry of the log.
    pub(crate) fn read(&mut self, entry: &LogEntry<'_>) -> Vec<String> {
        self.log_ms = self.log_ms.max(entry.batch.at_ms);
        entry.changes.iter().filter_map(|change| self.read_change(change)).collect()
    }

    fn read_change(&mut self, change: &Change) -> Option<String> {
        if let Change::Submitted { spec } = change {
            if let Some(cancelled) = spec.lineage().cancelled {
                let is_second = !self.cleaned_up.insert(cancelled);
                return is_second.then(|| format!("{cancelled} is cleaned up twice"));
            }
            let parent = spec.parent.as_ref().filter(|_| !spec.workflow)?.task;
            self.parents.insert(spec.id, parent);
            let had_succeeded = self.child_ends.remove(&parent)?;
            return had_succeeded.then(|| format!("the child of {parent} runs again: {}", spec.id));
        }
        let Change::Finished { finished, .. } = change else { return None };
        if let Some(parent) = self.parents.remove(&finished.task) {
            self.child_ends.insert(parent, matches!(finished.outcome, Outcome::Value(_)));
        }
        matches!(&finished.outcome, Outcome::Failure(failure) if failure.retry == Retry::Suspended)
            .then(|| format!("{} has failed by its suspension", finished.task))
    }
}
