//! What the leader does after an entry is committed. The log has already decided; this code only follows.

use super::explain::diagnoses::other_call;
use super::nodes::workers::WorkerState;
use super::queue::lines::Turn;
use super::queue::pending_tasks::Place;
use super::{Scheduler, Step};
use crate::ids::{FencingToken, NodeId, TaskId};
use crate::messages::{
    Assignment, Change, Diagnosis, Effect, Finished, RequeueReason, ToClient, ToWorker,
};
use crate::outbox::Outbox;
use crate::proto::DiagnosisKind;
use crate::record::{Record, RecordKind};
use crate::state::ClusterState;
use crate::state::active::{ActiveTask, Holder, spec_bytes};
use crate::state::command::{AssignCause, Command, Member, ReleaseCause, TaskSpec};
use crate::values::ValueChange;
use std::sync::Arc;
use std::time::Duration;

/// Longest wait of a requeued task for the end of its last attempt. A process on a hung mount may not die.
const KILL_WAIT: Duration = Duration::from_secs(5);

impl Scheduler {
    pub(super) fn on_change(&mut self, step: &mut Step, change: Change) {
        self.follow_starts(step, &change);
        match change {
            Change::Submitted { spec } => self.on_accepted(step, &spec),
            Change::Joined { session, task, asked, existing, bytes, difference } => {
                self.proposals.end_submission(session, bytes);
                if existing != task {
                    self.withdraw(task);
                }
                if let Some(difference) = difference {
                    step.out.tell_client(session, other_call(asked, difference));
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
                self.on_assigned(step, spec, to, from, token, attempt, cause);
            }
            Change::Requeued { spec, from, token, attempt, delay, reason } => {
                self.on_requeued(step, &spec, from, token, delay, reason);
                step.out
                    .effects
                    .extend(requeue_record(&spec, from, attempt, reason).map(Effect::Record));
            }
            // The task is on its way to a node already.
            Change::Unblocked { task } if self.pending.proposed_to(task).is_some() => {
                if let Some(live) = step.state.live().get(&task) {
                    self.deadlines.track(step.now, &self.log_clock, live);
                }
            }
            // It is queued when its last attempt has ended.
            Change::Unblocked { task }
                if matches!(self.pending.place(task), Some(Place::Replacing(_))) => {}
            Change::Unblocked { task } => {
                self.pending.remove(task);
                if let Some(live) =
                    step.state.live().get(&task).filter(|live| live.holder.is_none())
                {
                    self.deadlines.track(step.now, &self.log_clock, live);
                    self.enqueue_when_ready(step.now, live, Turn::Last);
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
                self.on_finished(step, &finished, session, from, token);
                step.out.effects.extend(failure_record(step.state, &finished).map(Effect::Record));
                self.end_loser(finished.task, loser, step.out);
            }
            Change::Narrowed { spec, from, token, attempt, reason } => {
                self.on_narrowed(step, &spec, from, token, reason);
                if reason == RequeueReason::Requeued {
                    step.out.tell_worker(from, ToWorker::Abandon(vec![(spec.id, token)]));
                }
                step.out
                    .effects
                    .extend(requeue_record(&spec, from, attempt, reason).map(Effect::Record));
            }
            Change::LateCompletion { task, node, token: _ } => {
                self.to_workers.settle_outdated(node, task);
                let record = Record::new(RecordKind::LateCompletion).subject(node).task(task, 0);
                step.out.push(Effect::Record(record));
            }
            Change::Repeated { task, node } => self.to_workers.settle_outdated(node, task),
            Change::AssignmentVoid { task, to } => {
                self.unburden(to, task);
                self.copies.void(task, to);
                self.requeue_proposed(step.state, task, to);
                self.release_abandoned(step, task);
            }
            Change::Value(ValueChange::Stored { stamp, .. }) => self.end_upload(stamp),
            Change::Value(
                ValueChange::Listing(_) | ValueChange::Released(..) | ValueChange::Replaced,
            ) => {}
            Change::PlaceFreed { key } => self.pending.touch_limit(&key),
            Change::LimitChanged { before, after, changes } => {
                self.pending.touch_limit(&after.key);
                // Two scripts that disagree would fill the history.
                if changes.is_power_of_two() {
                    let detail = format!("{}: {after}; before: {before}", after.key);
                    let record = Record::new(RecordKind::LimitChanged).value(changes.into());
                    step.out.push(Effect::Record(record.detail(detail)));
                }
            }
            Change::Registered { function } => self.functions.on_registered(function.hash),
            Change::Forgotten { functions } => self.functions.on_forgotten(&functions),
            Change::Paused { name, paused: true } => self.on_paused(step.state, &name),
            Change::Paused { name, paused: false } => self.on_resumed(&name),
            Change::Admitted { member } => {
                self.limits.outdate();
                self.on_admitted(step, member);
            }
            Change::Removed { member } => {
                self.limits.outdate();
                self.on_removed(member.id, step.out);
                self.workers.remember(member);
            }
        }
    }

    /// Keeps track of the attempts whose starts a rate limit waits for.
    fn follow_starts(&mut self, step: &Step, change: &Change) {
        match change {
            Change::Assigned { spec, to, from, .. } if spec.limit.is_some() => {
                from.iter().for_each(|from| self.pending.note_returned(spec.id, *from));
                self.pending.note_unstarted(step.state, spec, *to);
            }
            Change::Requeued { spec, from, .. } | Change::Narrowed { spec, from, .. } => {
                self.pending.note_begun(step.now, spec.id, *from);
            }
            Change::Finished { finished, from, loser, .. } => {
                for node in from.iter().copied().chain(loser.map(|loser| loser.node)) {
                    self.pending.note_begun(step.now, finished.task, node);
                }
            }
            _ => {}
        }
    }

    fn on_removed(&mut self, node: NodeId, out: &mut Outbox) {
        // Take back assignments that entered the log after the node was given up and before it was removed.
        if let Some(mut worker) = self.workers.remove(&node) {
            self.steals.forget_revocations(&mut worker);
            self.idle_workers.forget(node);
            self.failing_nodes.forget_node(node);
            for (task, token) in worker.holds.tokens() {
                self.take_from_stranger(task, token, out);
            }
        }
        self.reach.on_session_changed();
        out.push(Effect::CloseSession { node });
    }

    fn on_accepted(&mut self, step: &mut Step, spec: &TaskSpec) {
        let (session, task) = (spec.session, spec.id);
        self.scan.accepted += 1;
        self.proposals.end_submission(session, spec_bytes(spec));
        self.pending.remove(task);
        if let Some(live) = step.state.live().get(&task) {
            self.deadlines.track(step.now, &self.log_clock, live);
            // If the task has a node, the change that says so follows.
            if live.holder.is_none() {
                self.enqueue_when_ready(step.now, live, Turn::Last);
            }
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

    fn on_admitted(&mut self, step: &mut Step, member: Member) {
        let known = self.workers.get(&member.id).filter(|worker| worker.open);
        if let Some(known) = known
            && known.member == (Member { position: known.member.position, ..member.clone() })
        {
            return self.on_moved(member, step.out);
        }
        let record = Record::new(RecordKind::MemberJoined)
            .subject(member.id)
            .name(&member.name)
            .detail(&member.name);
        step.out.push(Effect::Record(record));
        let mut worker = WorkerState::new(member.clone(), step.now);
        if let Some(mut known) = self.workers.remove(&member.id) {
            self.steals.forget_revocations(&mut known);
            (worker.holds, worker.speed) = (known.holds, known.speed);
        }
        self.seat(worker);
        step.out.open_session(member);
    }

    /// Updates the position of a member, if it has changed. Everything else about it is the same.
    fn on_moved(&mut self, member: Member, out: &mut Outbox) {
        let Some(worker) = self.workers.get_mut(&member.id) else { return };
        if worker.member.position == member.position {
            return;
        }
        let (node, position) = (member.id, member.position);
        worker.member = member;
        let record = Record::new(RecordKind::MemberMoved)
            .subject(node)
            .detail(format!("({}, {})", position.x, position.y));
        out.push(Effect::Record(record));
        self.reach.on_moved();
    }

    #[allow(clippy::too_many_arguments, reason = "one per field of the change")]
    fn on_assigned(
        &mut self,
        step: &mut Step,
        spec: Arc<TaskSpec>,
        to: NodeId,
        from: Option<NodeId>,
        token: FencingToken,
        attempt: u32,
        cause: AssignCause,
    ) {
        let task = spec.id;
        self.durations.note_committed(step.now, task);
        self.pending.note_started(&spec);
        self.pending.remove(task);
        if let Some(from) = from {
            self.take_from(from, task, None);
        }
        if let (AssignCause::Stolen, Some(victim)) = (cause, from) {
            self.steals.note_logged(step.now, task);
            let victim = self.workers.name_of(victim);
            let record = Record::new(RecordKind::Stolen)
                .subject(to)
                .task(task, attempt)
                .name(&victim)
                .detail(victim);
            step.out.push(Effect::Record(record));
        }
        if cause == AssignCause::Copied {
            self.copies.note(task, to);
            let holder = step.state.live().get(&task).and_then(|live| live.holder);
            let beside =
                holder.map_or_else(String::new, |holder| self.workers.name_of(holder.node));
            let record = Record::new(RecordKind::Copied)
                .subject(to)
                .task(task, attempt)
                .name(&beside)
                .detail(beside);
            step.out.push(Effect::Record(record));
        } else {
            self.last_starts.watch((step.now, &self.log_clock), &self.workers, &spec, to);
        }
        self.idle_workers.forget(to);
        let charge = self.cost_of(&spec);
        let Some(worker) = self.workers.get_mut(&to) else { return };
        worker.holds.hold(step.now, task, token, charge);
        worker.assignments += u64::from(cause != AssignCause::Stolen);
        if self.cancellations.is_proposed(task) {
            // The node never hears of this attempt, not even after its next inventory.
            worker.holds.leave(task);
            return;
        }
        if worker.holds.slots() <= worker.slots() {
            // A slot is free for the task on that node.
            worker.holds.begin(step.now, task);
        }
        let (is_open, live) = (worker.open, step.state.live().get(&task).map(|live| &**live));
        if let Some(live) = live.filter(|live| live.token() == token) {
            self.watch_attempt(step.now, live);
        }
        // If the session is not open, the node's inventory will lack the task, and it is sent then.
        if is_open {
            let end_by_ms = self.end_by(live);
            let assignment = Assignment { spec, token, attempt, end_by_ms };
            self.to_workers.assign(to, assignment);
        }
    }

    /// An attempt ended without an outcome. If the node reported it, the report is settled.
    fn take_ended(
        &mut self,
        from: NodeId,
        task: TaskId,
        token: FencingToken,
        reason: RequeueReason,
    ) {
        self.take_from(from, task, Some(token));
        if !matches!(reason, RequeueReason::HandedBack | RequeueReason::NodeLost) {
            self.to_workers.settle(from, task);
        }
    }

    /// One of two attempts ended without an outcome. The other one may get a new copy.
    fn on_narrowed(
        &mut self,
        step: &Step,
        spec: &TaskSpec,
        from: NodeId,
        token: FencingToken,
        reason: RequeueReason,
    ) {
        self.take_ended(from, spec.id, token, reason);
        self.copies.forget(spec.id);
        if let Some(live) = step.state.live().get(&spec.id) {
            self.watch_attempt(step.now, live);
        }
    }

    /// Takes back the attempt that finished second, or kills it.
    fn end_loser(&mut self, task: TaskId, loser: Option<Holder>, out: &mut Outbox) {
        self.copies.forget(task);
        if let Some(Holder { node, token, .. }) = loser {
            self.take_from(node, task, Some(token));
            out.tell_worker(node, ToWorker::Revoke(vec![task]));
            out.tell_worker(node, ToWorker::Kill(vec![task]));
        }
    }

    /// Queues a task again if its node gave it back and no thief gets it.
    fn release_abandoned(&self, step: &mut Step, task: TaskId) {
        let Some(holder) = step.state.live().get(&task).and_then(|live| live.holder) else {
            return;
        };
        let held = self.workers.get(&holder.node).and_then(|worker| worker.holds.get(task));
        if held.is_some_and(|held| held.leaving && held.token == holder.token) {
            let (replaces, cause) = (holder.token, ReleaseCause::HandedBack);
            step.out.propose([Command::Release { task, replaces, cause }]);
        }
    }

    /// The deadline by the wall clock, for user code; 0: none.
    pub(super) fn end_by(&self, live: Option<&ActiveTask>) -> u64 {
        let by = live.and_then(ActiveTask::end_by_ms);
        by.map_or(0, |by| self.log_clock.on_the_wall(by))
    }

    #[allow(clippy::too_many_arguments, reason = "one per field of the change")]
    fn on_requeued(
        &mut self,
        step: &Step,
        spec: &TaskSpec,
        from: NodeId,
        token: FencingToken,
        delay: Duration,
        reason: RequeueReason,
    ) {
        self.take_ended(from, spec.id, token, reason);
        self.pending.remove(spec.id);
        self.pending.note_ended(spec.id);
        self.copies.forget(spec.id);
        let Some(live) = step.state.live().get(&spec.id) else { return };
        self.deadlines.track(step.now, &self.log_clock, live);
        if reason == RequeueReason::Suspended {
            self.enqueue_when_ready(step.now, live, Turn::Last);
        } else if reason == RequeueReason::Requeued {
            self.replacements.wait(spec.id, (spec.id, from), step.now.after(KILL_WAIT));
            self.pending.wait_for_replaced(spec.id, from);
        } else if reason == RequeueReason::HandedBack {
            self.enqueue(live, Turn::Accepted(live.number));
        } else if delay.is_zero() {
            self.enqueue(live, Turn::Last);
        } else {
            self.pending.delay(live, step.now.after(delay));
        }
    }
}

fn failure_record(state: &ClusterState, finished: &Finished) -> Option<Record> {
    let error = finished.outcome.error()?;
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
    Some(record)
}

fn requeue_record(
    spec: &TaskSpec,
    from: NodeId,
    attempt: u32,
    reason: RequeueReason,
) -> Option<Record> {
    let (kind, detail) = match reason {
        RequeueReason::Failed => (RecordKind::Retried, "raised"),
        RequeueReason::TimedOut => (RecordKind::Retried, "timed out"),
        RequeueReason::Crashed => (RecordKind::Retried, "its runner died"),
        RequeueReason::HandedBack => (RecordKind::Reassigned, "handed back"),
        RequeueReason::Stopped => (RecordKind::Reassigned, "its node stopped"),
        RequeueReason::NodeLost => (RecordKind::Reassigned, "its node was lost"),
        RequeueReason::NotLoaded => (RecordKind::Reassigned, "its function could not be loaded"),
        RequeueReason::Requeued => (RecordKind::Reassigned, "it was requeued"),
        RequeueReason::Suspended => return None,
    };
    Some(Record::new(kind).subject(from).task(spec.id, attempt).detail(detail))
}
