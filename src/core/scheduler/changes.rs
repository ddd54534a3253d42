//! What the leader does after an entry is committed. The log has already decided; this code only follows.

use super::queue::Place;
use super::{Scheduler, Step};
use crate::ids::{NodeId, TaskId};
use crate::messages::{Assignment, Change, Diagnosis, Finished, RequeueReason, ToClient, ToWorker};
use crate::outbox::Outbox;
use crate::proto::DiagnosisKind;
use crate::record::{Record, RecordKind};
use crate::state::active::{ActiveTask, Holder, spec_bytes};
use crate::state::command::{AssignCause, Command, TaskSpec};
use crate::values::ValueChange;

impl Scheduler {
    pub(super) fn on_change(&mut self, step: &mut Step, change: Change) {
        self.pending.limited.follow_starts(step, &change);
        match change {
            Change::Submitted { spec } => self.on_accepted(step, &spec),
            Change::Joined { session, task, asked, existing, bytes } => {
                self.proposals.end_submission(session, bytes);
                if existing != task {
                    self.withdraw(task);
                }
                self.on_joined(step, session, asked, existing);
            }
            Change::Refused { session, task, asked, bytes, refusal } => {
                self.proposals.end_submission(session, bytes);
                if !step.state.knows(task) {
                    self.withdraw(task);
                }
                step.out.tell_client(session, ToClient::Rejected { task: asked, refusal });
            }
            Change::Assigned { spec, to, from, token, attempt, cause } => {
                let assignment = Assignment { spec, token, attempt, end_by_ms: 0 };
                self.on_assigned(step, assignment, (from, to), cause);
            }
            Change::Requeued { spec, from, token, attempt, delay, reason } => {
                self.requeue(step, spec.id, (from, token), (reason, delay));
                record_requeue(step.out, spec.id, (from, attempt), reason);
            }
            // The task is on its way to a node already.
            Change::Unblocked { task } if self.pending.proposed_to(task).is_some() => {
                if let Some(live) = step.task(task) {
                    self.deadlines.track(step.now, &self.log_clock, live);
                }
            }
            // It is queued when its last attempt has ended.
            Change::Unblocked { task }
                if matches!(self.pending.place(task), Some(Place::Replacing(_))) => {}
            Change::Unblocked { task } => {
                self.pending.remove(task);
                if let Some(live) = step.task(task).filter(|live| live.holder.is_none()) {
                    self.track(step.now, live);
                }
            }
            Change::Progressed { task, progress } => self.on_progress(step, task, progress),
            Change::MustStop { task, node } => {
                step.out.tell_worker(node, ToWorker::Kill(vec![task]))
            }
            Change::ComputedAgain { task, session, parts: text } => {
                let kind = DiagnosisKind::ComputedAgain;
                step.out.tell_client(session, ToClient::Diagnosis(Diagnosis { task, kind, text }));
            }
            Change::HoldsInput { task } => self.prefer_inputs_of(step.state, task),
            Change::Finished { finished, session, from, token, loser } => {
                self.finish(step, &finished, from.map(|node| (node, token)));
                self.deliver(step, &finished, session);
                record_failure(step, &finished);
                // The attempt that finished second is taken back, or killed.
                if let Some(Holder { node, token, .. }) = loser {
                    self.take_from(node, finished.task, Some(token));
                    step.out.stop_attempt(node, finished.task);
                }
            }
            Change::Narrowed { spec, from, token, attempt, reason } => {
                // One of two attempts ended without an outcome. The other one may get a new copy.
                self.end_attempt(spec.id, (from, token), reason);
                self.watch_attempt(step, spec.id);
                if reason == RequeueReason::Requeued {
                    step.out.tell_worker(from, ToWorker::Abandon(vec![(spec.id, token)]));
                }
                record_requeue(step.out, spec.id, (from, attempt), reason);
            }
            Change::LateCompletion { task, node } => {
                self.to_workers.settle_outdated(node, task);
                let record = Record::new(RecordKind::LateCompletion).subject(node).task(task, 0);
                step.out.record(record);
            }
            Change::Repeated { task, node } => self.to_workers.settle_outdated(node, task),
            Change::AssignmentVoid { task, to } => {
                self.release_reservation(step, task, to);
                self.release_abandoned(step, task);
            }
            Change::Value(ValueChange::Stored { stamp, .. }) => self.uploads().end(stamp),
            Change::Value(
                ValueChange::Listing(_)
                | ValueChange::Released(..)
                | ValueChange::CheckWanted
                | ValueChange::Replaced,
            ) => {}
            Change::PlaceFreed { key } => self.pending.limited.touch(&key),
            Change::LimitChanged { before, after, changes } => {
                self.pending.limited.touch(&after.key);
                // Two scripts that disagree would fill the history.
                if changes.is_power_of_two() {
                    let detail = format!("{}: {after}; before: {before}", after.key);
                    let record = Record::new(RecordKind::LimitChanged).value(changes.into());
                    step.out.record(record.detail(detail));
                }
            }
            Change::Registered { function } => self.functions.on_registered(function.hash),
            Change::Forgotten { functions } => {
                self.functions.on_forgotten(&functions);
                self.failing_nodes.forget_functions(&functions);
            }
            Change::Paused { name, paused: true } => self.on_paused(step.state, &name),
            Change::Paused { name, paused: false } => self.on_resumed(&name),
            Change::Admitted { member } => self.on_admitted(step, member),
            Change::Removed { member } => self.on_removed(step, member),
        }
    }

    fn on_accepted(&mut self, step: &mut Step, spec: &TaskSpec) {
        let (session, task) = (spec.session, spec.id);
        self.scan.accepted += 1;
        self.proposals.end_submission(session, spec_bytes(spec));
        self.pending.remove(task);
        // If the task has a node, the change that says so follows.
        if let Some(live) = step.task(task) {
            self.track(step.now, live);
        }
        if spec.has_large_inputs() {
            self.prefer_inputs_of(step.state, task);
        }
        let answer = match spec.asked_as() {
            asked if asked == task => ToClient::Accepted(vec![task]),
            asked => ToClient::Joined { task: asked, existing: task },
        };
        step.out.tell_client(session, answer);
    }

    /// The log has assigned a task. Only now is it sent to its node.
    fn on_assigned(
        &mut self,
        step: &mut Step,
        assignment: Assignment,
        (from, to): (Option<NodeId>, NodeId),
        cause: AssignCause,
    ) {
        let (task, token, now) = (assignment.spec.id, assignment.token, step.now);
        let live = step.task(task);
        self.durations.note_committed(now, task);
        if let Some(from) = from {
            self.take_from(from, task, None);
        }
        let record = |kind, other: String| {
            Record::new(kind).subject(to).task(task, assignment.attempt).name(&other).detail(other)
        };
        if let (AssignCause::Stolen, Some(victim)) = (cause, from) {
            self.steals.note_logged(now, task);
            step.out.record(record(RecordKind::Stolen, self.workers.name_of(victim)));
        } else if cause == AssignCause::Copied {
            let beside = live.and_then(|live| Some(self.workers.name_of(live.holder?.node)));
            step.out.record(record(RecordKind::Copied, beside.unwrap_or_default()));
        }
        self.hold(now, &assignment.spec, (to, token), cause == AssignCause::Copied);
        let Some(worker) = self.workers.get_mut(&to) else { return };
        worker.assignments += u64::from(cause != AssignCause::Stolen);
        if self.cancellations.is_proposed(task) {
            // The node never hears of this attempt, not even after its next inventory.
            worker.holds.leave(task);
            return;
        }
        if worker.holds.slots() <= worker.slots() {
            // A slot is free for the task on that node.
            worker.holds.begin(now, task);
        }
        // If the session is not open, the node's inventory will lack the task, and it is sent then.
        if worker.open {
            let attempt = assignment.attempt;
            let attempt = live.map_or(attempt, |live| live.run_number(attempt));
            let end_by_ms = self.end_by(live);
            self.to_workers.assign(to, Assignment { attempt, end_by_ms, ..assignment });
        }
        if live.is_some_and(|live| live.token() == token) {
            self.watch_attempt(step, task);
        }
    }

    /// Queues a task again if its node gave it back and no thief gets it.
    fn release_abandoned(&self, step: &mut Step, task: TaskId) {
        let Some(holder) = step.task(task).and_then(|live| live.holder) else { return };
        let held = self.workers.get(&holder.node).and_then(|worker| worker.holds.get(task));
        if held.is_some_and(|held| held.leaving && held.token == holder.token) {
            step.out.propose([Command::release_unstarted(task, holder.token)]);
        }
    }

    /// The deadline by the wall clock, for user code; 0: none.
    pub(super) fn end_by(&self, live: Option<&ActiveTask>) -> u64 {
        let by = live.and_then(ActiveTask::end_by_ms);
        by.map_or(0, |by| self.log_clock.on_the_wall(by))
    }
}

fn record_failure(step: &mut Step, finished: &Finished) {
    let (state, Some(error)) = (step.state, finished.outcome.error()) else { return };
    let function = state.retention().get(finished.task).map_or("", |done| &*done.function);
    let failed = state.failures().get(finished.task);
    let key = failed.and_then(|failed| failed.spec.dedup_key.as_ref());
    let key = key.map_or_else(String::new, |dedup_key| format!(" key={}", dedup_key.key));
    let node = state.members().get(&finished.node);
    let place = node.map_or_else(String::new, |member| format!(" on {}", member.name));
    let record = Record::new(RecordKind::TaskFailed)
        .subject(finished.node)
        .task(finished.task, finished.attempts)
        .name(function)
        .detail(format!("{function}{key}{place}: {error}"));
    step.out.record(record);
}

fn record_requeue(
    out: &mut Outbox,
    task: TaskId,
    (from, attempt): (NodeId, u32),
    reason: RequeueReason,
) {
    let (kind, detail) = match reason {
        RequeueReason::Failed => (RecordKind::Retried, "raised"),
        RequeueReason::TimedOut => (RecordKind::Retried, "timed out"),
        RequeueReason::Crashed => (RecordKind::Retried, "its runner died"),
        RequeueReason::HandedBack => (RecordKind::Reassigned, "handed back"),
        RequeueReason::Stopped => (RecordKind::Reassigned, "its node stopped"),
        RequeueReason::NodeLost => (RecordKind::Reassigned, "its node was lost"),
        RequeueReason::NotLoaded => (RecordKind::Reassigned, "its function could not be loaded"),
        RequeueReason::Requeued => (RecordKind::Reassigned, "it was requeued"),
        RequeueReason::Suspended => return,
    };
    out.record(Record::new(kind).subject(from).task(task, attempt).detail(detail));
}
