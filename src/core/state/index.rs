//! Indexes of the unfinished tasks, with which a new leader assigns before reading the whole backlog. Every voter
//! derives the indexes from the log. The *backlog* is the set of all unfinished tasks.

use super::ClusterState;
use super::active::ActiveTask;
use crate::ids::TaskId;
use crate::shared_map::SharedMap;
use crate::task::rank::{priority_of, rank_of};

/// Sorts tasks in the order in which they should start: by priority, depth and acceptance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StartOrder {
    rank: u64,
    /// The id in halves, which need no padding.
    task: (u64, u64),
}

impl StartOrder {
    pub(crate) fn of(live: &ActiveTask) -> Self {
        let (spec, id) = (&live.spec, live.spec.id.0);
        let rank = rank_of(spec.priority, spec.depth()).saturating_add(live.number);
        StartOrder { rank, task: ((id >> 64) as u64, id as u64) }
    }

    pub(crate) fn task(self) -> TaskId {
        TaskId(u128::from(self.task.0) << 64 | u128::from(self.task.1))
    }

    pub(crate) fn priority(self) -> usize {
        priority_of(self.rank)
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct TaskIndex {
    by_start: SharedMap<StartOrder, ()>,
    pub(super) assigned: SharedMap<TaskId, ()>,
    /// Number of tasks that wait for others.
    pub(super) blocked: usize,
    pub(super) held: usize,
}

impl TaskIndex {
    pub(super) fn insert(&mut self, live: &ActiveTask) {
        self.by_start.insert(StartOrder::of(live), ());
        self.blocked += usize::from(live.is_blocked());
        self.held += usize::from(live.is_held);
        if live.holder.is_some() {
            self.assigned.insert(live.spec.id, ());
        }
    }

    pub(super) fn remove(&mut self, live: &ActiveTask) {
        self.by_start.remove(&StartOrder::of(live));
        self.blocked -= usize::from(live.is_blocked());
        self.held -= usize::from(live.is_held);
        if live.holder.is_some() {
            self.assigned.remove(&live.spec.id);
        }
    }
}

impl ClusterState {
    /// The unfinished tasks from `first` on.
    pub(crate) fn in_start_order(&self, first: StartOrder) -> impl Iterator<Item = StartOrder> {
        self.index.by_start.range(first..).map(|(order, ())| *order)
    }

    /// The tasks that have a node.
    pub fn assigned(&self) -> impl Iterator<Item = &ActiveTask> {
        self.index.assigned.keys().filter_map(|task| Some(&**self.live.get(task)?))
    }

    pub fn assigned_ids(&self) -> &SharedMap<TaskId, ()> {
        &self.index.assigned
    }

    /// Number of tasks that wait for others.
    pub fn blocked(&self) -> usize {
        self.index.blocked
    }
}
