//! The changes of a task's place. Each has one function here, which updates all indexes.
//!
//! ```text
//!            enqueue              reserve                   hold              finish
//!  accepted ─────────▶ queued ────────────────▶ proposed ─────────▶ on a node ───────▶ finished
//!                        ▲ ◀─── release_reservation ─┘                   │
//!                        └────────────────────── requeue ────────────────┘
//! ```
//!
//! Only a reservation is the leader's own decision. All other moves follow the log. A steal is a
//! reservation on the thief, and then `take_from` the victim and `hold` on the thief.

use super::assign::SizeClass;
use super::nodes::TaskCost;
use super::queue::{Head, NEVER, Turn, first_limit_ms};
use super::{Scheduler, Step};
use crate::MonotonicTime;
use crate::ids::{FencingToken, NodeId, TaskId};
use crate::messages::{Finished, RequeueReason};
use crate::state::active::ActiveTask;
use crate::state::command::{Outcome, TaskSpec};
use crate::state::journal_command::NEVER_MS;
use std::time::Duration;

/// Longest wait of a requeued task for the end of its last attempt. A process on a hung mount may not die.
const KILL_WAIT: Duration = Duration::from_secs(5);

impl Scheduler {
    /// Watches the time limits of a task, and queues it unless it has a node.
    pub(super) fn track(&mut self, now: MonotonicTime, live: &ActiveTask) {
        self.deadlines.track(now, &self.log_clock, live);
        if live.holder.is_none() {
            self.enqueue_when_ready(now, live, Turn::Last);
        }
    }

    /// Queues a task, or delays it until it may start.
    pub(super) fn enqueue_when_ready(&mut self, now: MonotonicTime, live: &ActiveTask, turn: Turn) {
        if live.is_blocked() {
            return;
        }
        let due = match live.ready_ms {
            NEVER_MS => NEVER,
            ready_ms => self.log_clock.moment(now, ready_ms),
        };
        if due <= now {
            return self.enqueue(live, turn);
        }
        self.pending.delay(live, due);
    }

    /// Queues the tasks whose delay is over.
    pub(super) fn enqueue_due(&mut self, step: &Step) {
        for _ in 0..self.options.slice {
            let Some(task) = self.pending.pop_due(step.now) else { break };
            if let Some(live) = step.task(task) {
                self.enqueue(live, Turn::Last);
            }
        }
    }

    pub(super) fn enqueue(&mut self, live: &ActiveTask, turn: Turn) {
        match live.replaced.as_deref().filter(|_| live.attempt == 0) {
            Some(replaced) => self.await_end(live.spec.id, *replaced, NEVER),
            None => self.enqueue_now(live, turn),
        }
    }

    /// Keeps a task out of the queue until the attempt that it replaces has ended on its node.
    fn await_end(&mut self, task: TaskId, replaced: (TaskId, NodeId), until: MonotonicTime) {
        self.extensions.replacements.wait(task, replaced, until);
        self.pending.wait_for_replaced(task, replaced.1);
    }

    pub(super) fn enqueue_now(&mut self, live: &ActiveTask, turn: Turn) {
        if live.is_held {
            return self.pending.delay(live, NEVER);
        }
        if !self.scan.holds_back(live)
            && !self.pending.keep_if_paused(&live.spec.function.name, live.spec.id)
        {
            let mut cost = self.cost_of(&live.spec);
            let has_other = |_: &_| {
                self.workers.values().any(|worker| {
                    worker.could_run(&cost)
                        && live.failed_on().all(|step| step.node != worker.member.id)
                })
            };
            // A retry keeps its place. At the end of a long queue, it could not show that its node is sick.
            cost.avoids = live
                .failed_on()
                .next_back()
                .map(|step| step.node)
                .filter(|_| live.story.skipped == 0)
                .filter(has_other)
                .or_else(|| self.refusals.of(live.spec.id).map(|refused| refused.node));
            let turn = if cost.avoids.is_some() || cost.in_order { Turn::First } else { turn };
            let number = turn.number(live, self.scan.accepted);
            cost.avoids = cost.avoids.or_else(|| self.too_small(&live.spec, &cost).next());
            cost.size_class = SizeClass::of(&cost, &self.pools).map(Into::into);
            self.pending.push(live, (live.spec.depth(), number), cost);
        }
    }

    /// Takes a task out of the queue that is overdue or paused. Among many, its slice may not have come yet.
    pub(super) fn set_aside(&mut self, now: MonotonicTime, head: Head, live: &ActiveTask) -> bool {
        let function = &live.spec.function.name;
        if first_limit_ms(live).is_some_and(|by_ms| by_ms <= self.log_clock.log_ms(now)) {
            self.pending.drop_head(head);
            self.deadlines.track(now, &self.log_clock, live);
            true
        } else if self.pending.paused(function).is_some() {
            self.pending.drop_head(head);
            self.pending.keep_if_paused(function, head.task)
        } else {
            false
        }
    }

    /// The leader has chosen `node` for the `head` of the queue, or for a new submission.
    pub(super) fn reserve_chosen(
        &mut self,
        now: MonotonicTime,
        spec: &TaskSpec,
        head: Option<Head>,
        node: NodeId,
        mut cost: TaskCost,
    ) {
        cost.deposit_us = self.durations.deposit_us(cost.kind);
        self.failing_nodes.on_chosen(now, &spec.function, node);
        match head {
            Some(head) => {
                let expected = cost.slot_time(self.durations.expected_us(cost.kind));
                self.pending.propose_head(now, head, node, (cost.deposit(), expected));
                self.durations.note_proposed(now, spec.id);
            }
            None => self.pending.propose_new(spec.id, node),
        }
        self.reserve(node, spec.id, cost);
        self.update_pools(now);
    }

    /// Counts a task on `node` while its assignment is on its way into the log.
    pub(super) fn reserve(&mut self, node: NodeId, task: TaskId, cost: TaskCost) {
        if cost.slots() > 1 {
            self.held_parents.watch(node);
        }
        if let Some(worker) = self.workers.get_mut(&node) {
            worker.holds.expect(task, cost);
        }
    }

    /// An assignment that was proposed for `node` is void. A task that came from the queue returns there, if it still
    /// waits.
    pub(super) fn release_reservation(&mut self, step: &Step, task: TaskId, node: NodeId) {
        let waits = |live: &&ActiveTask| live.holder.is_none() && !live.is_blocked();
        if self.unreserve(task, node)
            && let Some(live) = step.task(task).filter(waits)
        {
            self.enqueue(live, Turn::First);
        }
    }

    /// Frees the slot reserved for a submission that did not become a task.
    pub(super) fn withdraw(&mut self, task: TaskId) {
        if let Some(node) = self.pending.proposed_to(task) {
            self.unreserve(task, node);
        }
    }

    /// Returns true if the task has no place now. That of a steal or a copy is still on its first node.
    fn unreserve(&mut self, task: TaskId, node: NodeId) -> bool {
        if let Some(worker) = self.workers.get_mut(&node) {
            worker.holds.stop_expecting(task);
        }
        self.extensions.copies.void(task, node);
        let was_proposed = self.pending.proposed_to(task) == Some(node);
        if was_proposed {
            self.pending.remove(task);
        }
        was_proposed
    }

    /// The log assigns an attempt to `node`.
    pub(super) fn hold(
        &mut self,
        now: MonotonicTime,
        spec: &TaskSpec,
        (node, token): (NodeId, FencingToken),
        is_copy: bool,
    ) {
        self.pending.limited.note_started(spec);
        self.pending.remove(spec.id);
        self.idle_workers.forget(node);
        if is_copy {
            self.extensions.copies.note(spec.id, node);
        } else {
            self.watch_last_start(now, spec, node);
        }
        let mut cost = self.cost_of(spec);
        cost.deposit_us = self.durations.deposit_us(cost.kind);
        if let Some(worker) = self.workers.get_mut(&node) {
            worker.holds.hold(now, spec.id, token, cost);
        }
    }

    /// The log no longer assigns `task` to `node`. With a `token`, only that attempt is removed.
    pub(super) fn take_from(&mut self, node: NodeId, task: TaskId, token: Option<FencingToken>) {
        let Some(worker) = self.workers.get_mut(&node) else { return };
        let held = worker.holds.token(task);
        if held.is_some() && token.is_some() && held != token {
            return;
        }
        worker.let_go(task);
        if let Some(thief) = worker.revoking.remove(&task) {
            self.steals.end(task, thief);
        }
    }

    /// An attempt ended without an outcome. If the node reported it, the report is settled.
    pub(super) fn end_attempt(
        &mut self,
        task: TaskId,
        (node, token): (NodeId, FencingToken),
        reason: RequeueReason,
    ) {
        self.take_from(node, task, Some(token));
        self.extensions.copies.forget(task);
        if !matches!(reason, RequeueReason::HandedBack | RequeueReason::NodeLost) {
            self.to_workers.settle(node, task);
        }
    }

    /// The only attempt of a task ended without an outcome. It may start again after `delay`.
    pub(super) fn requeue(
        &mut self,
        step: &Step,
        task: TaskId,
        from: (NodeId, FencingToken),
        (reason, delay): (RequeueReason, Duration),
    ) {
        self.end_attempt(task, from, reason);
        self.pending.remove(task);
        self.pending.limited.note_ended(task);
        let Some(live) = step.task(task) else { return };
        self.deadlines.track(step.now, &self.log_clock, live);
        match reason {
            RequeueReason::Suspended => self.enqueue_when_ready(step.now, live, Turn::Last),
            RequeueReason::Requeued => {
                self.await_end(task, (task, from.0), step.now.after(KILL_WAIT))
            }
            RequeueReason::HandedBack | RequeueReason::NodeLost | RequeueReason::Stopped => {
                self.enqueue(live, Turn::First)
            }
            _ if delay.is_zero() => self.enqueue(live, Turn::Last),
            _ => self.pending.delay(live, step.now.after(delay)),
        }
    }

    /// The task has an outcome. `from` is its attempt, if it had one.
    pub(super) fn finish(
        &mut self,
        step: &mut Step,
        finished: &Finished,
        from: Option<(NodeId, FencingToken)>,
    ) {
        let task = finished.task;
        self.pending.on_finished(task);
        self.pending.limited.note_ended(task);
        self.deadlines.forget(task);
        self.last_starts.forget(task);
        self.refusals.forget(task);
        self.steals.end(task, None);
        self.cancellations.end(task, matches!(finished.outcome, Outcome::Cancelled), step.out);
        self.extensions.schedules.on_finished(task);
        self.extensions.copies.forget(task);
        let Some((node, token)) = from else { return };
        self.take_from(node, task, Some(token));
        if !finished.outcome.is_cut_short() {
            self.to_workers.settle(node, task);
        } else if step.state.finishing(task, token).is_none() {
            self.to_workers.withdraw(node, task);
            step.out.stop_attempt(node, task);
        }
    }
}
