//! Watches the time limits of tasks. The leader proposes to end a task, and the log decides.

use crate::MonotonicTime;
use crate::ids::TaskId;
use crate::scheduler::nodes::Workers;
use crate::scheduler::{LogClock, Scheduler, Step};
use crate::shared_map::SharedMap;
use crate::state::active::ActiveTask;
use crate::state::command::{Command, ExpireCause};
use std::time::Duration;

/// When to check again a task that is on its way to a node or was asked back from it.
pub(crate) const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// Tasks with a time limit, by the time of the next check.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    order: SharedMap<(MonotonicTime, TaskId), ()>,
    watched: SharedMap<TaskId, MonotonicTime>,
}

impl Deadlines {
    pub(crate) fn next(&self) -> Option<MonotonicTime> {
        self.order.first_key().map(|(due, _)| *due)
    }

    pub(crate) fn watch(&mut self, task: TaskId, due: MonotonicTime) {
        self.forget(task);
        self.order.insert((due, task), ());
        self.watched.insert(task, due);
    }

    pub(crate) fn forget(&mut self, task: TaskId) {
        if let Some(due) = self.watched.remove(&task) {
            self.order.remove(&(due, task));
        }
    }

    pub(crate) fn pop(&mut self, now: MonotonicTime) -> Option<TaskId> {
        let &(_, task) = self.order.first_key().filter(|(due, _)| *due <= now)?;
        self.forget(task);
        Some(task)
    }
}

/// The `queue_timeout` and `deadline` of the tasks.
#[derive(Debug, Default)]
pub(crate) struct TimeLimits {
    checks: Deadlines,
    /// Tasks whose end is proposed. They are at most a slice, so that other commands do not wait behind a million.
    proposed: usize,
}

impl TimeLimits {
    pub(crate) fn next(&self, slice: usize) -> Option<MonotonicTime> {
        self.checks.next().filter(|_| self.proposed < slice)
    }

    pub(crate) fn on_committed(&mut self, commands: &[Command]) {
        if self.proposed > 0 {
            let ended = commands.iter().filter(|command| matches!(command, Command::Expire { .. }));
            self.proposed = self.proposed.saturating_sub(ended.count());
        }
    }

    pub(crate) fn forget(&mut self, task: TaskId) {
        self.checks.forget(task);
    }

    /// Schedules a check for the first time limit of a task.
    pub(crate) fn track(&mut self, now: MonotonicTime, log_clock: &LogClock, live: &ActiveTask) {
        if let Some(by_ms) = first_limit_ms(live) {
            self.checks.watch(live.spec.id, log_clock.moment(now, by_ms));
        }
    }
}

impl Scheduler {
    pub(crate) fn check_deadlines(&mut self, step: &mut Step) {
        let Scheduler { deadlines, log_clock, pending, workers, to_workers, options, .. } = self;
        let (now, state) = (step.now, step.state);
        let mut commands = Vec::new();
        for _ in deadlines.proposed..options.slice {
            let Some(task) = deadlines.checks.pop(now) else { break };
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
                deadlines.checks.watch(task, now.after(LOOK_AGAIN));
            } else if let Some(by_ms) = live.end_by_ms() {
                deadlines.checks.watch(task, log_clock.moment(now, by_ms));
            }
        }
        deadlines.proposed += commands.len();
        step.out.propose(commands);
    }
}

/// The earliest time limit of a task, by the clock of the log.
pub(crate) fn first_limit_ms(live: &ActiveTask) -> Option<u64> {
    live.start_by_ms().into_iter().chain(live.end_by_ms()).min()
}

fn is_running(workers: &Workers, task: TaskId, live: &ActiveTask) -> bool {
    let worker = live.holder.and_then(|holder| workers.get(&holder.node));
    worker.is_some_and(|worker| worker.status.running.contains(&task))
}
