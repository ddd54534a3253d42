//! Keeps the tasks of paused functions out of the queue. The log refuses to assign them in any case.

use super::{Place, Scheduler};
use crate::ids::TaskId;
use crate::state::ClusterState;
use std::collections::{BTreeMap, BTreeSet};

/// For each paused function, its tasks that would be queued otherwise.
#[derive(Debug, Default)]
pub(super) struct Pauses(BTreeMap<String, BTreeSet<TaskId>>);

impl Pauses {
    pub(super) fn of(state: &ClusterState) -> Self {
        Pauses(state.paused().iter().map(|name| (name.clone(), BTreeSet::new())).collect())
    }

    pub(super) fn has(&self, function: &str) -> bool {
        self.0.contains_key(function)
    }

    /// Keeps the task and returns true if its function is paused.
    pub(super) fn hold(&mut self, function: &str, task: TaskId) -> bool {
        self.0.get_mut(function).map(|tasks| tasks.insert(task)).is_some()
    }

    pub(super) fn forget(&mut self, task: TaskId) {
        for tasks in self.0.values_mut() {
            tasks.remove(&task);
        }
    }
}

impl Scheduler {
    /// Number of tasks that wait because this function is paused.
    pub fn paused_tasks(&self, function: &str) -> usize {
        self.pauses.0.get(function).map_or(0, BTreeSet::len)
    }

    /// Takes the function's tasks out of the queue, and asks the nodes for those that have not started.
    pub(super) fn on_paused(&mut self, state: &ClusterState, function: &str) {
        self.pauses.0.entry(function.to_owned()).or_default();
        for (task, live) in state.live().iter() {
            if live.spec.function.name != function {
                continue;
            }
            if let Some(Place::Queued(_) | Place::Limited(_)) = self.places.get(task) {
                self.leave_queue(*task);
                self.enqueue(*task, live);
            } else if live.copy.is_none() {
                self.ask_back(state, *task);
            }
        }
    }

    /// Queues the function's tasks again, in the order in which they became ready.
    pub(super) fn on_resumed(&mut self, state: &ClusterState, function: &str) {
        let held = self.pauses.0.remove(function).unwrap_or_default();
        let mut waiting: Vec<_> = held.iter().filter_map(|task| state.live().get(task)).collect();
        waiting.sort_by_key(|live| live.ready_ms);
        for live in waiting {
            self.enqueue(live.spec.id, live);
        }
    }
}
