//! Watches the time limits of tasks. The leader proposes to end a task, and the log decides.

use super::LogClock;
use super::pending_tasks::PendingTasks;
use super::worker_outbox::WorkerOutbox;
use super::workers::Workers;
use crate::MonotonicTime;
use crate::ids::TaskId;
use crate::outbox::Outbox;
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::command::{Command, ExpireCause};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// When to check again a task that is on its way to a node or was asked back from it.
pub(super) const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// Tasks with a time limit, by the time of the next check.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    order: BTreeSet<(MonotonicTime, TaskId)>,
    watched: BTreeMap<TaskId, MonotonicTime>,
}

impl Deadlines {
    pub(super) fn next(&self) -> Option<MonotonicTime> {
        self.order.first().map(|(due, _)| *due)
    }

    pub(super) fn watch(&mut self, task: TaskId, due: MonotonicTime) {
        self.forget(task);
        self.order.insert((due, task));
        self.watched.insert(task, due);
    }

    pub(super) fn forget(&mut self, task: TaskId) {
        if let Some(due) = self.watched.remove(&task) {
            self.order.remove(&(due, task));
        }
    }

    pub(super) fn pop(&mut self, now: MonotonicTime) -> Option<TaskId> {
        let &(_, task) = self.order.first().filter(|(due, _)| *due <= now)?;
        self.forget(task);
        Some(task)
    }
}

/// The `queue_timeout` and `deadline` of the tasks.
#[derive(Debug, Default)]
pub(super) struct TimeLimits(Deadlines);

impl TimeLimits {
    pub(super) fn next(&self) -> Option<MonotonicTime> {
        self.0.next()
    }

    pub(super) fn forget(&mut self, task: TaskId) {
        self.0.forget(task);
    }

    /// Schedules a check for the first time limit of a task.
    pub(super) fn track(&mut self, now: MonotonicTime, log_clock: &LogClock, live: &ActiveTask) {
        let by = [live.start_by_ms(), live.end_by_ms()].into_iter().flatten().min();
        if let Some(by_ms) = by {
            self.0.watch(live.spec.id, log_clock.moment(now, by_ms));
        }
    }

    pub(super) fn check(
        &mut self,
        (now, log_clock): (MonotonicTime, &LogClock),
        state: &ClusterState,
        pending: &mut PendingTasks,
        workers: &mut Workers,
        to_workers: &mut WorkerOutbox,
        out: &mut Outbox,
    ) {
        let mut commands = Vec::new();
        while let Some(task) = self.0.pop(now) {
            let Some(live) = state.live().get(&task) else { continue };
            let over = |by: Option<u64>| by.is_some_and(|by| by <= log_clock.log_ms(now));
            let (ends, starts) = (over(live.end_by_ms()), over(live.start_by_ms()));
            if ends {
                commands.push(Command::Expire { task, cause: ExpireCause::Deadline });
            } else if starts && live.holder.is_none() && pending.proposed_to(task).is_none() {
                pending.remove(task);
                commands.push(Command::Expire { task, cause: ExpireCause::NeverStarted });
            } else if starts && !is_running(workers, task, live) {
                to_workers.ask_back(workers, state, task);
                self.0.watch(task, now.after(LOOK_AGAIN));
            } else if let Some(by_ms) = live.end_by_ms() {
                self.0.watch(task, log_clock.moment(now, by_ms));
            }
        }
        if !commands.is_empty() {
            out.propose(commands);
        }
    }
}

fn is_running(workers: &Workers, task: TaskId, live: &ActiveTask) -> bool {
    let worker = live.holder.and_then(|holder| workers.get(&holder.node));
    worker.is_some_and(|worker| worker.status.running.contains(&task))
}
