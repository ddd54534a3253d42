//! Finds the journals that an event concerns. All of it is derived from the journals of unfinished tasks.

use super::Journal;
use crate::ids::TaskId;
use crate::sorted::set_membership;
use std::collections::BTreeSet;

/// Pairs of a task and a journal.
type Pairs = BTreeSet<(TaskId, TaskId)>;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Index {
    pub(super) paused: BTreeSet<TaskId>,
    /// The journals of cancelled workflows whose steps may still finish.
    pub(super) finishing: BTreeSet<TaskId>,
    /// The tasks that clean up after a cancelled workflow.
    pub(super) cleanups: BTreeSet<TaskId>,
    awaited: Pairs,
    predecessors: Pairs,
}

impl Index {
    /// Adds a journal, or removes it.
    pub(super) fn set(&mut self, id: TaskId, journal: &Journal, is_listed: bool) {
        let former = journal.predecessors.iter().flat_map(|former| &former.tasks);
        set(&mut self.predecessors, former.map(|task| (*task, id)), is_listed);
        let Some(workflow) = journal.workflow() else { return };
        let children = workflow.awaited.iter().filter_map(|key| journal.child(*key));
        set(&mut self.awaited, children.map(|task| (task, id)), is_listed);
        set(&mut self.cleanups, (workflow.cancelled_ms > 0).then_some(journal.owner), is_listed);
        set(&mut self.paused, journal.difference().map(|_| id), is_listed);
        set(&mut self.finishing, workflow.finishing.map(|_| id), is_listed);
    }

    pub(super) fn waiting_for(&self, child: TaskId) -> impl Iterator<Item = TaskId> {
        journals_of(&self.awaited, child)
    }

    pub(super) fn successors_of(&self, task: TaskId) -> impl Iterator<Item = TaskId> {
        journals_of(&self.predecessors, task)
    }
}

fn journals_of(pairs: &Pairs, task: TaskId) -> impl Iterator<Item = TaskId> {
    pairs.range((task, TaskId(0))..=(task, TaskId(u128::MAX))).map(|(_, id)| *id)
}

fn set<T: Ord>(listed: &mut BTreeSet<T>, items: impl IntoIterator<Item = T>, is_listed: bool) {
    for item in items {
        set_membership(listed, item, is_listed);
    }
}
