//! Lets a task that has replaced another one wait until that one's attempt has ended, while its node answers.
//!
//! The leader asks the node for the replaced task. After the answer, which proves that the node has seen its
//! assignment, the first status that lacks the task shows its end. A task that an operator has requeued waits for its
//! own last attempt in the same way.

use crate::MonotonicTime;
use crate::ids::{NodeId, TaskId};
use crate::messages::ToLeader;
use crate::scheduler::nodes::Workers;
use crate::scheduler::queue::{Place, Turn};
use crate::scheduler::{Scheduler, Step};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct Replacements(BTreeMap<(TaskId, NodeId), Wait>);

#[derive(Debug)]
struct Wait {
    successor: TaskId,
    stage: Stage,
    until: MonotonicTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Unasked,
    Asked,
    Answered,
    Ended,
}

impl Replacements {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// An earlier successor was replaced itself, so only the last one waits.
    pub(crate) fn wait(
        &mut self,
        successor: TaskId,
        replaced: (TaskId, NodeId),
        until: MonotonicTime,
    ) {
        let wait =
            self.0.entry(replaced).or_insert(Wait { successor, stage: Stage::Unasked, until });
        wait.successor = successor;
    }

    pub(crate) fn on_message(&mut self, from: NodeId, message: &ToLeader) {
        for ((task, _), wait) in self.0.iter_mut().filter(|((_, node), _)| *node == from) {
            wait.stage = match (wait.stage, message) {
                (_, ToLeader::Inventory { .. }) => Stage::Unasked,
                (Stage::Asked, ToLeader::Kept(tasks) | ToLeader::Released(tasks))
                    if tasks.contains(task) =>
                {
                    Stage::Answered
                }
                (Stage::Answered, ToLeader::Status(status)) if !status.running.contains(task) => {
                    Stage::Ended
                }
                (stage, _) => stage,
            };
        }
    }

    /// Asks the nodes, and returns the successors that may start.
    pub(crate) fn check(&mut self, step: &mut Step, workers: &Workers) -> Vec<TaskId> {
        let mut free = Vec::new();
        self.0.retain(|&(task, node), wait| {
            let worker = workers
                .get(&node)
                .filter(|worker| !worker.lost && !worker.is_silent && step.now < wait.until);
            if wait.stage == Stage::Unasked && worker.is_some_and(|worker| worker.open) {
                step.out.stop_attempt(node, task);
                wait.stage = Stage::Asked;
            }
            let waits = worker.is_some() && wait.stage != Stage::Ended;
            free.extend((!waits).then_some(wait.successor));
            waits
        });
        free
    }
}

impl Scheduler {
    /// Queues the tasks whose predecessors have ended.
    pub(crate) fn enqueue_replacements(&mut self, step: &mut Step) {
        if self.extensions.replacements.is_empty() {
            return;
        }
        for task in self.extensions.replacements.check(step, &self.workers) {
            if let (Some(Place::Replacing(_)), Some(live)) =
                (self.pending.place(task), step.task(task))
            {
                self.pending.remove(task);
                self.enqueue_now(live, Turn::Last);
            }
        }
    }
}
