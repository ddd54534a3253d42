//! The invariant of fairness: other tasks pass the oldest waiting task of a client only for a bounded time.
//!
//! A client waits for its turn at most until each other one has had a task, and every eighth turn takes its oldest
//! task. If that is wide, it waits for the tasks on its node, and then for those that have passed it. So the bound is
//! [`TASKS_PER_CLIENT`] times the longest attempt for each client, whatever the backlog.

use hustings_core::MonotonicTime;
use hustings_core::ids::TaskId;
use std::collections::BTreeMap;
use std::time::Duration;

const TASKS_PER_CLIENT: u32 = 10;

/// A mistake that a simulation can contain on purpose, so that tests can prove that the invariant detects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// The leader takes all clients for one.
    SharesIgnored,
    /// Tasks with one slot do not respect reservations, since the leader takes them for more urgent.
    ReservationsIgnored,
}

/// The waiting tasks of one client.
#[derive(Debug, Default)]
struct Line {
    /// By their numbers among all that were queued.
    tasks: BTreeMap<u64, TaskId>,
    /// Since when the first of them is the first.
    since: MonotonicTime,
}

#[derive(Debug, Default)]
pub(super) struct Overtaking {
    lines: Vec<Line>,
    numbers: BTreeMap<TaskId, u64>,
    queued: u64,
    /// Without shares, only tasks that came later count as passing.
    has_shares: bool,
    /// The time of the last assignment, and the highest number so far.
    last: (MonotonicTime, u64),
    longest_attempt: Duration,
    /// The task that was passed for the longest time.
    worst: (Duration, TaskId),
}

impl Overtaking {
    pub(super) fn new(clients: usize, has_shares: bool) -> Self {
        let lines = (0..clients).map(|_| Line::default()).collect();
        Overtaking { lines, has_shares, ..Overtaking::default() }
    }

    pub(super) fn see_queued(&mut self, now: MonotonicTime, client: usize, task: TaskId) {
        let line = &mut self.lines[client];
        if line.tasks.is_empty() {
            line.since = now;
        }
        self.queued += 1;
        line.tasks.insert(self.queued, task);
        self.numbers.insert(task, self.queued);
    }

    /// The task leaves the queue. Returns for how long it was the oldest of its client.
    pub(super) fn see_taken(
        &mut self,
        now: MonotonicTime,
        client: usize,
        task: TaskId,
    ) -> Duration {
        let Some(number) = self.numbers.remove(&task) else { return Duration::ZERO };
        let (last, highest) = self.last;
        self.last = (now, highest.max(number));
        let line = &mut self.lines[client];
        line.tasks.remove(&number);
        if line.tasks.keys().next().is_some_and(|first| *first < number) {
            return Duration::ZERO;
        }
        let since = std::mem::replace(&mut line.since, now);
        if self.has_shares || highest > number {
            self.worst = self.worst.max((last.since(since), task));
        }
        now.since(since)
    }

    pub(super) fn see_attempt(&mut self, takes: Duration) {
        self.longest_attempt = self.longest_attempt.max(takes);
    }

    /// A leader or a machine has died, with what it knew of shares and reservations.
    pub(super) fn see_death(&mut self, now: MonotonicTime) {
        self.lines.iter_mut().for_each(|line| line.since = now);
    }

    /// The violation, if there is one. `delay` is the longest time from the end of a task to the start of the next.
    pub(super) fn judge(&self, delay: Duration) -> Option<String> {
        let bound = (self.longest_attempt + delay) * TASKS_PER_CLIENT * self.lines.len() as u32;
        let (passed, task) = self.worst;
        (passed > bound)
            .then(|| format!("task {} was passed for {passed:?}; at most {bound:?}", task.0))
    }
}
