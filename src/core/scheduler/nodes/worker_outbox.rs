//! Collects the messages of one step to the workers, so that each gets one message of a kind.

use super::workers::Workers;
use crate::ids::{NodeId, TaskId};
use crate::messages::{Assignment, ToWorker};
use crate::outbox::Outbox;
use crate::state::ClusterState;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct WorkerOutbox {
    dispatch: BTreeMap<NodeId, Vec<Assignment>>,
    asked_back: BTreeMap<NodeId, Vec<TaskId>>,
    settle: BTreeMap<NodeId, Vec<TaskId>>,
    outdated: BTreeSet<(NodeId, TaskId)>,
}

impl WorkerOutbox {
    pub(crate) fn assign(&mut self, node: NodeId, assignment: Assignment) {
        self.dispatch.entry(node).or_default().push(assignment);
    }

    /// Drops an assignment of this step, which would otherwise arrive after the order to kill it.
    pub(crate) fn withdraw(&mut self, node: NodeId, task: TaskId) {
        if let Some(assignments) = self.dispatch.get_mut(&node) {
            assignments.retain(|assignment| assignment.spec.id != task);
        }
    }

    /// Asks `node` for the tasks of a steal.
    pub(crate) fn revoke(&mut self, node: NodeId, tasks: Vec<TaskId>) {
        self.asked_back.entry(node).or_default().extend(tasks);
    }

    /// Asks its node to give back the task, for no thief. Only the node knows whether the task has started.
    pub(crate) fn ask_back(&mut self, workers: &mut Workers, state: &ClusterState, task: TaskId) {
        let Some(holder) = state.live().get(&task).and_then(|live| live.holder) else { return };
        let Some(worker) = workers.get_mut(&holder.node).filter(|worker| worker.open) else {
            return;
        };
        let is_there = worker.holds.get(task).is_some_and(|held| held.token == holder.token);
        if is_there && !worker.revoking.contains_key(&task) {
            worker.revoking.insert(task, None);
            self.asked_back.entry(holder.node).or_default().push(task);
        }
    }

    /// Tells `node` that it need not repeat its report.
    pub(crate) fn settle(&mut self, node: NodeId, task: TaskId) {
        self.settle.entry(node).or_default().push(task);
    }

    /// Settles the report of an earlier attempt once the log has no later one on `node`. `Settle` names no attempt, so
    /// the node would also drop the later report, and a new leader would start that attempt again.
    pub(crate) fn settle_outdated(&mut self, node: NodeId, task: TaskId) {
        self.outdated.insert((node, task));
    }

    pub(crate) fn flush(&mut self, state: &ClusterState, out: &mut Outbox) {
        if !self.outdated.is_empty() {
            let is_free = |(node, task): &(NodeId, TaskId)| {
                let live = state.live().get(task).into_iter();
                live.flat_map(|live| live.holder.iter().chain(&live.copy))
                    .all(|at| at.node != *node)
            };
            for (node, task) in self.outdated.extract_if(.., is_free) {
                self.settle.entry(node).or_default().push(task);
            }
        }
        while let Some((node, assignments)) = self.dispatch.pop_first() {
            out.tell_worker(node, ToWorker::Assign(assignments));
        }
        // After the assignments, because a task may be assigned and asked back in the same step.
        while let Some((node, tasks)) = self.asked_back.pop_first() {
            out.tell_worker(node, ToWorker::Revoke(tasks));
        }
        while let Some((node, tasks)) = self.settle.pop_first() {
            out.tell_worker(node, ToWorker::Settle(tasks));
        }
    }
}
