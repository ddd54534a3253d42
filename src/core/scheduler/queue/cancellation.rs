//! Cancels tasks. Only its node knows whether a task has started, so the leader first asks for the task back, as
//! a steal does. The client gets its answer once the log has decided, so that it holds under the next leader too.

use crate::MonotonicTime;
use crate::ids::TaskId;
use crate::messages::Effect;
use crate::outbox::Outbox;
use crate::scheduler::nodes::Workers;
use crate::scheduler::{Scheduler, Step};
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::command::Command;
use std::collections::BTreeMap;
use std::time::Duration;

/// Longest wait for a silent node that is not given up. Its task may have started, so it is not cancelled then.
const NODE_WAIT: Duration = Duration::from_secs(5);

/// Requests to cancel tasks that have no answer yet.
#[derive(Debug, Default)]
pub(crate) struct Cancellations {
    requests: BTreeMap<u64, Request>,
    /// The requests that wait for each task.
    tasks: BTreeMap<TaskId, Vec<u64>>,
    /// Tasks that may have started, each with the time until which the leader waits for its node. For every other task
    /// in `tasks`, the cancellation is proposed.
    undecided: BTreeMap<TaskId, MonotonicTime>,
}

#[derive(Debug)]
struct Request {
    /// Number of tasks that the answer waits for.
    open: usize,
    cancelled: Vec<TaskId>,
}

enum Start {
    NotStarted,
    Started,
    Unknown,
}

impl Cancellations {
    pub(crate) fn next(&self) -> Option<MonotonicTime> {
        self.undecided.values().min().copied()
    }

    /// True if the cancellation of the task is on its way into the log. No node may get the task any more.
    pub(crate) fn is_proposed(&self, task: TaskId) -> bool {
        self.tasks.contains_key(&task) && !self.undecided.contains_key(&task)
    }

    /// The command that cancels the task, if a request waits for this decision.
    fn decide(&mut self, task: TaskId) -> Option<Command> {
        self.undecided.remove(&task).map(|_| Command::Cancel { task })
    }

    /// Its node has given the task back, so it has not started, unless a copy has.
    pub(crate) fn on_given_back(&mut self, live: &ActiveTask) -> Option<Command> {
        if live.copy.is_some() { None } else { self.decide(live.spec.id) }
    }

    /// The task has an outcome, or goes on. Answers the requests that wait for no other task.
    pub(crate) fn end(&mut self, task: TaskId, is_cancelled: bool, out: &mut Outbox) {
        let Some(requests) = self.tasks.remove(&task) else { return };
        self.undecided.remove(&task);
        for request in requests {
            let Some(waiting) = self.requests.get_mut(&request) else { continue };
            waiting.open -= 1;
            waiting.cancelled.extend(is_cancelled.then_some(task));
            if waiting.open == 0 {
                let cancelled = std::mem::take(&mut waiting.cancelled);
                self.requests.remove(&request);
                out.push(Effect::AnswerCancel { request, cancelled });
            }
        }
    }
}

impl Scheduler {
    pub(crate) fn on_cancel(
        &mut self,
        step: &mut Step,
        request: u64,
        mut tasks: Vec<TaskId>,
        kill: bool,
    ) {
        tasks.retain(|task| step.state.live().contains_key(task));
        if tasks.is_empty() {
            return step.out.push(Effect::AnswerCancel { request, cancelled: Vec::new() });
        }
        let cancellations = &mut self.cancellations;
        cancellations
            .requests
            .insert(request, Request { open: tasks.len(), cancelled: Vec::new() });
        let mut commands = Vec::new();
        for task in tasks {
            let requests = cancellations.tasks.entry(task).or_default();
            if requests.is_empty() {
                cancellations.undecided.insert(task, step.now.after(NODE_WAIT));
            }
            requests.push(request);
            if kill {
                commands.extend(cancellations.decide(task));
            }
        }
        step.out.propose(commands);
    }

    /// Cancels the tasks that have not started, spares those that have, and asks the nodes about the rest.
    pub(crate) fn check_cancellations(&mut self, step: &mut Step) {
        let Scheduler { cancellations, workers, to_workers, .. } = self;
        if cancellations.undecided.is_empty() {
            return;
        }
        let mut commands = Vec::new();
        for (task, until) in cancellations.undecided.clone() {
            match start_of(workers, step.state, task) {
                Start::NotStarted => commands.extend(cancellations.decide(task)),
                Start::Unknown if step.now < until => {
                    to_workers.ask_back(workers, step.state, task)
                }
                Start::Started | Start::Unknown => cancellations.end(task, false, step.out),
            }
        }
        step.out.propose(commands);
    }
}

/// The state may be some entries ahead of this leader's view. Then the start is unknown until the changes arrive.
fn start_of(workers: &Workers, state: &ClusterState, task: TaskId) -> Start {
    let Some(live) = state.live().get(&task) else { return Start::Unknown };
    let Some(holder) = live.holder else { return Start::NotStarted };
    let Some(worker) = workers.get(&holder.node) else { return Start::Unknown };
    let held = worker.holds.get(task).filter(|held| held.token == holder.token);
    if live.copy.is_some() || worker.status.running.contains(&task) {
        Start::Started
    } else if held.is_some_and(|held| held.leaving) {
        Start::NotStarted
    } else {
        Start::Unknown
    }
}
