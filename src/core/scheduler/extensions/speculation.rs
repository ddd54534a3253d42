//! Starts copies of attempts that take too long. Only tasks marked `idempotent` are copied, only to idle slots, and
//! only a limited number at once. The first outcome counts.
//!
//! ```text
//!   assigned, running ──due: twice what 95 in 100 take──▶ still there? idle slot elsewhere? room? ──▶ Assign (copy)
//! ```
//!
//! Dean and Ghemawat call them backup tasks (MapReduce, OSDI 2004, section 3.6).

use crate::MonotonicTime;
use crate::ids::{FencingToken, NodeId, TaskId};
use crate::scheduler::nodes::{IDLE_STATUSES_PER_LEASE, TaskCost, WorkerState};
use crate::scheduler::queue::Deadlines;
use crate::scheduler::{Scheduler, Step};
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::command::{AssignCause, Command};
use std::collections::BTreeMap;
use std::time::Duration;

/// Shorter attempts are not copied: a copy costs two log entries and a slot.
const FLOOR: Duration = Duration::from_millis(250);
/// When to check an attempt again if no node is idle, or if too little is known about its kind.
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// A node that was silent for longer gets no copy, unless it is idle and its status is not due. Its silence may be the
/// reason for a slow task.
const SILENT: Duration = Duration::from_secs(1);

/// Attempts that may take too long, and their copies.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    due: Deadlines,
    /// Copies that are proposed or running, with their nodes.
    out: BTreeMap<TaskId, NodeId>,
    /// No more copies are allowed now. No attempt is checked before this time.
    paused: Option<MonotonicTime>,
}

impl Copies {
    pub(crate) fn next(&self) -> Option<MonotonicTime> {
        self.due.next().map(|due| self.paused.map_or(due, |paused| due.max(paused)))
    }

    /// The task has an outcome or is queued again.
    pub(crate) fn forget(&mut self, task: TaskId) {
        self.due.forget(task);
        if self.out.remove(&task).is_some() {
            self.paused = None;
        }
    }

    /// The copy for `to` will not start.
    pub(crate) fn void(&mut self, task: TaskId, to: NodeId) {
        if self.out.get(&task) == Some(&to) {
            self.out.remove(&task);
        }
    }

    /// The copy is committed.
    pub(crate) fn note(&mut self, task: TaskId, to: NodeId) {
        self.due.forget(task);
        self.out.insert(task, to);
    }
}

enum Verdict {
    /// The attempt is over, has a copy already, or is not known to run.
    Nothing,
    Later(MonotonicTime),
    /// No task can be copied now.
    Full,
    Copy {
        to: NodeId,
        beside: FencingToken,
        cost: TaskCost,
    },
}

impl Scheduler {
    /// Plans a check for the time when a new or running attempt should have ended.
    pub(crate) fn watch_attempt(&mut self, step: &Step, task: TaskId) {
        if self.options.config.speculate
            && let Some(live) = step.task(task)
            && live.spec.idempotent
            && live.copy.is_none()
        {
            let kind = self.durations.known_kind(&live.spec);
            let limit = self.durations.straggles(kind).map_or(LOOK_AGAIN, |limit| limit.max(FLOOR));
            self.extensions.copies.due.watch(task, step.now.after(limit));
        }
    }

    /// Copies attempts that take too long to idle nodes. Called after queued tasks were assigned.
    pub(crate) fn copy_stragglers(&mut self, step: &mut Step) {
        if !self.proposals.may_assign()
            || self.extensions.copies.paused.is_some_and(|until| until > step.now)
        {
            return;
        }
        self.extensions.copies.paused = None;
        while let Some(task) = self.extensions.copies.due.pop(step.now) {
            match self.judge(step.now, step.state, task) {
                Verdict::Nothing => {}
                Verdict::Later(due) => self.extensions.copies.due.watch(task, due),
                Verdict::Full => {
                    self.extensions.copies.due.watch(task, step.now);
                    self.extensions.copies.paused = Some(step.now.after(LOOK_AGAIN));
                    break;
                }
                Verdict::Copy { to, beside, cost } => {
                    self.reserve(to, task, cost);
                    self.extensions.copies.note(task, to);
                    let cause = AssignCause::Copied;
                    step.out.propose([Command::Assign { task, to, cause, replaces: beside }]);
                    self.refresh_nodes(step.now);
                }
            }
        }
    }

    fn judge(&self, now: MonotonicTime, state: &ClusterState, task: TaskId) -> Verdict {
        let live = state.live().get(&task).filter(|live| live.copy.is_none());
        let Some((live, holder)) = live.and_then(|live| Some((live, live.holder?))) else {
            return Verdict::Nothing;
        };
        let Some(worker) = self.workers.get(&holder.node) else { return Verdict::Nothing };
        let held = worker.holds.get(task).filter(|held| held.token == holder.token);
        let Some(held) = held.filter(|_| !self.extensions.copies.out.contains_key(&task)) else {
            return Verdict::Nothing;
        };
        // If a node is silent, the leader does not know what runs there.
        let silent = self.is_silent(now, worker);
        let Some(began) = held.started.or(silent.then_some(held.since)) else {
            return Verdict::Later(now.after(SILENT.max(now.since(held.since))));
        };
        let Some(limit) = self.durations.straggles(held.cost.kind) else {
            return Verdict::Later(now.after(LOOK_AGAIN.max(now.since(began))));
        };
        let due = began.after(limit.max(FLOOR));
        if due > now {
            return Verdict::Later(due);
        }
        let idle = |worker: &WorkerState| worker.holds.slots() < worker.slots();
        let first = self.pools.all().by_rank().next().and_then(|node| self.workers.get(&node));
        if self.extensions.copies.out.len() >= self.copies_allowed() || !first.is_some_and(idle) {
            return Verdict::Full;
        }
        if let Some(limit) = &live.spec.limit
            && !self.pending.limited.may_copy(state, &limit.key, (now, &self.log_clock))
        {
            return Verdict::Later(now.after(LOOK_AGAIN));
        }
        match self.place_for_copy(now, live, &held.cost, (worker, began)) {
            Some(to) => Verdict::Copy { to, beside: holder.token, cost: held.cost.clone() },
            None => Verdict::Later(now.after(LOOK_AGAIN)),
        }
    }

    fn is_silent(&self, now: MonotonicTime, worker: &WorkerState) -> bool {
        let limit = match worker.holds.is_empty() {
            true => SILENT.max(self.options.config.limits.worker_lease / IDLE_STATUSES_PER_LEASE),
            false => SILENT,
        };
        worker.member.id != self.me && now.since(worker.heard) > limit
    }

    /// A share of all slots, but at least one.
    fn copies_allowed(&self) -> usize {
        let share = self.pools.slots() as f64 * self.options.config.limits.copies_ratio;
        (share as usize).max(1)
    }

    /// An idle node that would finish before the running attempt. That attempt is expected to take as long again as it
    /// has run.
    fn place_for_copy(
        &self,
        now: MonotonicTime,
        live: &ActiveTask,
        cost: &TaskCost,
        (holder, began): (&WorkerState, MonotonicTime),
    ) -> Option<NodeId> {
        let mut avoided = self.avoided(now, (&live.spec, Some(live)), cost);
        avoided.extend(
            self.failing_nodes
                .bans_of(&live.spec.function)
                .filter(|(_, ban)| ban.is_sick)
                .map(|(node, _)| node),
        );
        let from = self.filter(now, &live.spec, cost, &avoided);
        let expected_us = self.durations.expected_us(cost.kind);
        let age_us = now.since(began).as_micros() as u64;
        let would_help = |worker: &&WorkerState| {
            let elsewhere = worker.member.id != holder.member.id;
            let here = worker.holds.get(live.spec.id).is_some();
            elsewhere
                && !here
                && !self.is_silent(now, worker)
                && worker.time_us(expected_us) < age_us
        };
        from.idle().find(would_help).map(|worker| worker.member.id)
    }
}
