//! How attempts end, and what follows for their task: another attempt or the final outcome. A failure costs a retry. A
//! *death* of the runner or node costs *crash budget*; a task without any left is *quarantined*, which ends it as lost.
//! A report is *stale* if its attempt is not live. A task is *cut short* if it is cancelled or runs out of time.

use super::active::{ActiveTask, FailedOn, Holder};
use super::command::{Command, ExpireCause, Failure, Outcome, ReleaseCause, Report, TaskSpec};
use super::failures::FailedTask;
use super::history::{Step, StepKind};
use super::journal::{Journal, LastAttempt};
use super::retention::KeepRules;
use super::{ClusterState, output};
use crate::ids::{FencingToken, NodeId, TaskId};
use crate::messages::{Change, Finished, RequeueReason};
use crate::state::replay_rules::ReplayRule;
use crate::task::{Lineage, Marks, Retry};
use crate::values::table::Use;
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Longest text about one death, in characters.
const MAX_DEATH: usize = 200;
/// Deaths remembered for one task: the last ones.
const MAX_DEATHS: usize = 16;

impl Command {
    /// The command for an attempt that its node has given back without starting it.
    pub(crate) fn release_unstarted(task: TaskId, replaces: FencingToken) -> Command {
        Command::Release { task, replaces, cause: ReleaseCause::Unstarted }
    }

    /// Queues a task again that the log still assigns to a node that is no longer a member.
    pub(crate) fn release_lost(task: TaskId, replaces: FencingToken) -> Command {
        Command::Release { task, replaces, cause: ReleaseCause::NodeLost { started: false } }
    }
}

impl ClusterState {
    pub(super) fn release(
        &mut self,
        task: TaskId,
        replaces: FencingToken,
        cause: ReleaseCause,
        out: &mut Vec<Change>,
    ) {
        if matches!(cause, ReleaseCause::Unstarted | ReleaseCause::NotLoaded)
            && self.follows(ReplayRule::UnstartedAttempts)
            && let Some(live) = self.live.get_mut(&task)
        {
            live.omit(replaces);
        }
        let live = self.live.get(&task).filter(|live| live.attempt_of(replaces).is_some());
        let Some(live) = live else { return };
        let reason = match cause {
            ReleaseCause::HandedBack | ReleaseCause::Unstarted => RequeueReason::HandedBack,
            ReleaseCause::NotLoaded => RequeueReason::NotLoaded,
            ReleaseCause::Requeued => {
                // It has run, so its `queue_timeout` is over.
                self.live.get_mut(&task).into_iter().for_each(|live| live.reported = replaces);
                RequeueReason::Requeued
            }
            ReleaseCause::NodeLost { started } => {
                self.counters.reassigned += u64::from(live.copy.is_none());
                let calls = live.spec.share().map_or(1, |_| live.spec.group_size());
                // The thread may have killed the node before anybody heard that the attempt had started.
                self.leave_threads(task);
                if started && calls > 1 {
                    self.reduce_group(task, calls);
                } else if started {
                    self.note_death(task, replaces, "the node was lost");
                    self.spend_retry_on_loss(task, replaces);
                }
                RequeueReason::NodeLost
            }
        };
        self.requeue_or_quarantine(task, replaces, reason, out);
    }

    pub(super) fn complete(
        &mut self,
        task: TaskId,
        (token, node): (FencingToken, NodeId),
        report: &Report,
        output: &Bytes,
        out: &mut Vec<Change>,
    ) {
        let keeps_errors = self.follows(ReplayRule::LastErrors);
        let (is_listing, counts_polls) = (self.lists_uploads(), self.has_journals());
        let Some(live) = self.live.get_mut(&task) else {
            let repeated = self.retention.get(task).is_some_and(|done| done.reported == token);
            self.end_finishing(task, token, out);
            return out.push(self.stale(repeated, task, node));
        };
        if live.attempt_of(token).is_none() {
            let repeated = live.reported == token;
            return out.push(self.stale(repeated, task, node));
        }
        live.reported = token;
        let (_, attempt) = whose(live, token);
        let joined = match live.output.is_empty() && attempt == 1 {
            // Not copied, since the output may be kept on disk.
            true => output.clone(),
            false => output::append(&live.output, attempt, output),
        };
        let bytes = self.live_bytes + joined.len() as u64;
        self.live_bytes = bytes.saturating_sub(live.output.len() as u64);
        live.output = joined;
        match report {
            Report::Failure(failure) | Report::NotLoaded(failure) if keeps_errors => {
                live.last_error = failure.reason_for_retry()
            }
            Report::TimedOut(ms) if keeps_errors => {
                live.last_error = Outcome::TimedOut(*ms).error().unwrap_or_default()
            }
            _ => {}
        }
        match report {
            // The value was unlisted while its report was delayed. The task runs again, and that costs no retry.
            Report::Value(value)
                if value.blob.is_some_and(|blob| is_listing && !self.blobs.has(blob)) =>
            {
                self.requeue(task, token, RequeueReason::Stopped, Retry::default(), out);
            }
            Report::Value(payload) => {
                let is_workflow = live.spec.workflow;
                if live.copy.is_some() {
                    self.decide(task, token);
                }
                if payload.marks.has(Marks::TIMED_OUT) {
                    self.note(task, token, RequeueReason::TimedOut);
                }
                if payload.marks.has(Marks::BY_POSITION) && self.follows(ReplayRule::Workflows) {
                    self.note_step(task, token, StepKind::MatchedByPosition);
                }
                if is_workflow && self.drops_signals(task) {
                    self.note_step(task, token, StepKind::SignalsDropped);
                }
                self.finish(task, Outcome::Value(payload.clone()), out);
            }
            Report::Failure(failure) if failure.retry == Retry::Suspended => {
                live.other_failure =
                    failure.is_of_step().then_some(FailedOn { node, at_ms: self.clock_ms });
                self.requeue(task, token, RequeueReason::Suspended, Retry::default(), out);
            }
            Report::Failure(failure) | Report::NotLoaded(failure) => {
                live.failures += 1;
                live.polls += u32::from(counts_polls && matches!(failure.retry, Retry::In(_)));
                let is_final = live.failures > live.spec.retries || failure.retry == Retry::Never;
                self.fail_journal(task, token);
                if is_final {
                    self.decide(task, token);
                    let told = Failure { retry: Retry::default(), ..failure.clone() };
                    self.finish(task, Outcome::Failure(told.into()), out);
                } else {
                    self.requeue(task, token, RequeueReason::Failed, failure.retry, out);
                }
            }
            Report::TimedOut(after_ms) => {
                live.failures += 1;
                let retry = live.spec.retry_after_timeout();
                let is_final = live.failures > live.spec.retries || retry == Retry::Never;
                self.fail_journal(task, token);
                if is_final {
                    self.decide(task, token);
                    self.finish(task, Outcome::TimedOut(*after_ms), out);
                } else {
                    self.requeue(task, token, RequeueReason::TimedOut, retry, out);
                }
            }
            Report::Crashed(detail) => {
                self.note_death(task, token, detail);
                self.requeue_or_quarantine(task, token, RequeueReason::Crashed, out);
            }
            Report::CrashedTogether(_, calls) => {
                self.reduce_group(task, *calls);
                self.requeue(task, token, RequeueReason::Crashed, Retry::default(), out);
            }
            Report::Stopped => {
                self.requeue(task, token, RequeueReason::Stopped, Retry::default(), out);
            }
        }
    }

    /// Makes `token` the main attempt. If it was the copy, the two attempts change places.
    fn decide(&mut self, task: TaskId, token: FencingToken) {
        let Some(live) = self.live.get_mut(&task) else { return };
        if live.copy.is_some_and(|copy| copy.token == token) {
            (live.holder, live.copy) = (live.copy, live.holder);
            self.counters.copies_first += 1;
        }
    }

    fn stale(&mut self, repeated: bool, task: TaskId, node: NodeId) -> Change {
        if repeated {
            return Change::Repeated { task, node };
        }
        self.counters.late_completions += 1;
        Change::LateCompletion { task, node }
    }

    /// Ends a task whose time limit has passed by the clock of the log. On `Change::Finished` the leader stops an
    /// attempt that still runs.
    pub(super) fn expire(&mut self, task: TaskId, cause: ExpireCause, out: &mut Vec<Change>) {
        let Some(live) = self.live.get(&task) else { return };
        let (timing, now_ms) = (live.spec.timing, self.clock_ms);
        let over = |by: Option<u64>| by.is_some_and(|by| by <= now_ms);
        match cause {
            ExpireCause::NeverStarted if live.holder.is_none() && over(live.start_by_ms()) => {
                self.finish(task, Outcome::NeverStarted(timing.queue_timeout_ms), out);
            }
            ExpireCause::Deadline if over(live.end_by_ms()) => {
                self.keep_last_error(task);
                self.finish(task, Outcome::PastDeadline(timing.deadline_ms), out);
            }
            ExpireCause::NeverStarted | ExpireCause::Deadline => {}
        }
    }

    /// The outcome of a deadline has no text, so the output says why the task was still retried.
    fn keep_last_error(&mut self, task: TaskId) {
        if let Some(live) = self.live.get_mut(&task).filter(|it| !it.last_error.is_empty()) {
            let line = format!("its last error was {}\n", live.last_error);
            self.live_bytes += line.len() as u64;
            live.output = [&live.output, line.as_bytes()].concat().into();
        }
    }

    /// Notes that a runner or node died under the task.
    fn note_death(&mut self, task: TaskId, token: FencingToken, detail: &str) {
        let Some(live) = self.live.get_mut(&task) else { return };
        live.crashes += 1;
        let (node, attempt) = whose(live, token);
        let name = self.members.get(&node).map_or_else(|| node.to_string(), |m| m.name.clone());
        let detail: String = detail.chars().take(MAX_DEATH).collect();
        let excess = (live.deaths.len() + 1).saturating_sub(MAX_DEATHS);
        live.deaths.drain(..excess);
        live.deaths.push(format!("attempt {attempt} on {name}: {detail}"));
        self.leave_threads(task);
    }

    /// A lost machine is rarely the task's fault, so the loss that would quarantine it costs a retry while it has one.
    /// Not so for a voter: a task that does kill its machines must not take the majority.
    fn spend_retry_on_loss(&mut self, task: TaskId, token: FencingToken) {
        let Some(rules) = self.rules.filter(|_| self.follows(ReplayRule::Requeueing)) else {
            return;
        };
        let Some(live) = self.live.get_mut(&task) else { return };
        let is_worker = self.members.get(&whose(live, token).0).is_some_and(|member| !member.voter);
        if is_worker && live.crashes >= rules.crash_budget && live.failures < live.spec.retries {
            live.crashes -= 1;
            live.failures += 1;
        }
    }

    /// Another call may have caused the death, so it costs no crash budget. In the end the task runs alone.
    fn reduce_group(&mut self, task: TaskId, calls: u32) {
        if let Some(live) = self.live.get_mut(&task) {
            Arc::make_mut(&mut live.spec).reduce_group(calls);
        }
    }

    /// From now on the task runs only in runner processes. A task that kills its process must not kill another node.
    fn leave_threads(&mut self, task: TaskId) {
        if let Some(live) = self.live.get_mut(&task).filter(|live| live.spec.in_thread) {
            live.spec = Arc::new(TaskSpec { in_thread: false, ..(*live.spec).clone() });
        }
    }

    /// Queues another attempt, or ends the task as lost if its crash budget is used up.
    fn requeue_or_quarantine(
        &mut self,
        task: TaskId,
        token: FencingToken,
        reason: RequeueReason,
        out: &mut Vec<Change>,
    ) {
        let Some(live) = self.live.get(&task) else { return };
        let budget = self.rules.map_or(u32::MAX, |rules| rules.crash_budget);
        if live.crashes < budget {
            return self.requeue(task, token, reason, Retry::default(), out);
        }
        let more = match live.deaths.len() > live.crashes as usize {
            true => ", and further losses of workers have cost retries",
            false => "",
        };
        let text = format!(
            "quarantined: its runner or node died {} times, its crash budget (limits.crash_budget){more}: {}",
            live.crashes,
            live.deaths.join("; ")
        );
        self.note(task, token, reason);
        self.decide(task, token);
        self.finish(task, Outcome::Lost(text), out);
    }

    /// Queues another attempt. If a second attempt still runs, that one goes on alone instead.
    fn requeue(
        &mut self,
        task: TaskId,
        token: FencingToken,
        reason: RequeueReason,
        retry: Retry,
        out: &mut Vec<Change>,
    ) {
        self.note(task, token, reason);
        let now_ms = self.clock_ms;
        let Some(live) = self.live.get_mut(&task) else { return };
        if let Some(Holder { node: from, token, attempt }) = live.drop_one(token) {
            let spec = live.spec.clone();
            self.end_attempts(&spec, 1, out);
            return out.push(Change::Narrowed { spec, from, token, attempt, reason });
        }
        let Some(holder) = live.holder.take() else { return };
        self.index.assigned.remove(&task);
        let spec = live.spec.clone();
        let wake_ms =
            if reason == RequeueReason::Suspended { self.suspend_journal(&spec) } else { 0 };
        let Some(live) = self.live.get_mut(&task) else { return };
        let delay_ms = match reason {
            RequeueReason::Failed | RequeueReason::TimedOut => {
                self.counters.retries += 1;
                if let Retry::In(ms) = retry { ms } else { backoff_ms(live) }
            }
            RequeueReason::Crashed => {
                self.counters.retries += 1;
                0
            }
            RequeueReason::Suspended => {
                live.suspend();
                wake_ms.saturating_sub(now_ms)
            }
            RequeueReason::HandedBack
            | RequeueReason::NodeLost
            | RequeueReason::NotLoaded
            | RequeueReason::Requeued
            | RequeueReason::Stopped => 0,
        };
        live.ready_ms = now_ms.saturating_add(delay_ms);
        live.check_invariants();
        let spec = live.spec.clone();
        self.end_attempts(&spec, 1, out);
        out.push(Change::Requeued {
            spec,
            from: holder.node,
            token: holder.token,
            attempt: holder.attempt,
            delay: Duration::from_millis(delay_ms),
            reason,
        });
    }

    fn note(&mut self, task: TaskId, token: FencingToken, reason: RequeueReason) {
        let is_paused =
            || self.live.get(&task).is_some_and(|live| self.is_paused_workflow(&live.spec));
        let kind = match reason {
            RequeueReason::Failed => StepKind::Failed,
            RequeueReason::TimedOut => StepKind::TimedOut,
            RequeueReason::Crashed => StepKind::Crashed,
            RequeueReason::HandedBack | RequeueReason::Stopped => StepKind::HandedBack,
            RequeueReason::NodeLost => StepKind::NodeLost,
            RequeueReason::Requeued => StepKind::Requeued,
            RequeueReason::NotLoaded => StepKind::NotLoaded,
            RequeueReason::Suspended if is_paused() => StepKind::Paused,
            RequeueReason::Suspended => StepKind::Suspended,
        };
        self.note_step(task, token, kind);
    }

    fn note_step(&mut self, task: TaskId, token: FencingToken, kind: StepKind) {
        let Some(live) = self.live.get_mut(&task) else { return };
        let (node, attempt) = whose(live, token);
        live.story.note(Step { at_ms: self.clock_ms, node, attempt, kind });
    }

    /// Gives the task its final outcome. Tasks that wait for it continue, or end with it. If the task was cancelled or
    /// ran out of time, the tasks that it submitted are cancelled too.
    pub(super) fn finish(&mut self, task: TaskId, outcome: Outcome, out: &mut Vec<Change>) {
        let mut ending = VecDeque::new();
        let mut next = Some((task, outcome));
        while let Some((task, outcome)) = next {
            if outcome.is_cut_short()
                && let Some(live) = self.live.get(&task)
            {
                let left = self.take_cancelled_with(&live.spec.clone());
                ending.extend(left.into_iter().map(|child| (child, Outcome::Cancelled)));
            }
            let awaited = self.dependents(task).next().and_then(|_| self.live.get(&task));
            let told = awaited.map(|live| (live.spec.clone(), outcome.clone()));
            self.finish_one(task, outcome, out);
            if let Some((spec, outcome)) = told {
                self.end_inputs(&spec, &outcome, &mut ending, out);
            }
            next = ending.pop_front();
        }
    }

    fn finish_one(&mut self, task: TaskId, outcome: Outcome, out: &mut Vec<Change>) {
        let Some(live) = self.live.remove(&task) else { return };
        let mut live = Arc::unwrap_or_clone(live);
        self.index.remove(&live);
        self.leave_inputs(&live);
        self.leave_cache(&live.spec, &outcome);
        self.leave_family(&live.spec);
        self.live_bytes = self.live_bytes.saturating_sub(live.bytes());
        if let Some(dedup_key) = &live.spec.dedup_key
            && self.keys.get(&*dedup_key.key) == Some(&task)
        {
            self.keys.remove(&*dedup_key.key);
        }
        match &outcome {
            Outcome::Value(_) => self.counters.succeeded += 1,
            Outcome::Failure(_) | Outcome::TimedOut(_) => self.counters.failed += 1,
            Outcome::Cancelled => self.counters.cancelled += 1,
            Outcome::NeverStarted(_) | Outcome::PastDeadline(_) => self.counters.expired += 1,
            Outcome::Lost(_) => self.counters.lost += 1,
        }
        let keeps = self.rules.is_some_and(|rules| rules.failures > 0);
        let failed = keeps && !matches!(outcome, Outcome::Value(_) | Outcome::Cancelled);
        let (spec, function) = (live.spec.clone(), live.spec.function.hash);
        let (session, token, loser) = (live.spec.session, live.token(), live.copy);
        let from = live.holder.map(|holder| holder.node);
        let node = from.unwrap_or_default();
        let (attempts, output) = (live.attempt, std::mem::take(&mut live.output));
        let last_attempt = LastAttempt { holder: live.holder, has_suspended: live.is_suspended };
        self.leave_limit(&spec, live.attempts(), out);
        let finished = Arc::new(Finished { task, outcome, attempts, node, output });
        let rules = KeepRules {
            awaits_delivery: self.lists_uploads(),
            keeps_limit: self.follows(ReplayRule::Clients),
        };
        let signal_ids = self.journal_of(&spec).map(Journal::kept_signal_ids).unwrap_or_default();
        self.retention.keep(
            finished.clone(),
            live,
            signal_ids,
            self.clock_ms,
            rules,
            &mut self.blobs,
        );
        if failed {
            self.keep_failed(task, spec.clone());
        } else if self.failures.lacks_inputs()
            && self.follows(ReplayRule::LateInputs)
            && let (Outcome::Value(value), Some(rules)) = (&finished.outcome, &self.rules)
        {
            self.failures.keep_input((&spec, value), rules, &mut self.blobs);
        }
        self.close_journal(&spec, last_attempt, out);
        spec.blobs().for_each(|blob| self.blobs.release(blob, Use::Work));
        self.leave_function(function);
        out.push(Change::Finished { finished, session, from, token, loser });
    }

    fn keep_failed(&mut self, task: TaskId, spec: Arc<TaskSpec>) {
        let Some(done) = self.retention.done().get(&task).cloned() else { return };
        let node = self.members.get(&done.finished.node);
        let node_name = node.map(|member| member.name.clone()).unwrap_or_default();
        let has_arguments = !spec.drop_arguments;
        let spec = if has_arguments { spec } else { Arc::new(spec.without_arguments()) };
        let function_bytes = self.bytes_of(spec.function.hash);
        let known = spec.limit.as_ref().and_then(|limit| self.limited_keys.get(&limit.key));
        let limit = known.map(|known| known.limit.clone());
        let is_resumable = has_arguments && self.has_journals();
        let failed = FailedTask {
            done,
            spec,
            has_arguments,
            node_name,
            retried_as: None,
            is_resumable,
            was_seen: false,
        };
        self.failures.keep(failed, function_bytes, &mut self.blobs);
        limit.iter().for_each(|limit| self.failures.note_limit(limit));
    }
}

impl ActiveTask {
    /// The commands that end its attempts without cost, so that it starts again.
    pub fn requeue(&self) -> impl Iterator<Item = Command> + use<> {
        let (task, cause) = (self.spec.id, ReleaseCause::Requeued);
        self.copy.into_iter().chain(self.holder).map(move |holder| Command::Release {
            task,
            replaces: holder.token,
            cause,
        })
    }

    /// The task has got as far as a wait, so it begins a new crash budget: it may run for months.
    fn suspend(&mut self) {
        (self.is_suspended, self.crashes, self.deaths) = (true, 0, Vec::new());
        if self.spec.reduced_concurrency > 0 {
            Arc::make_mut(&mut self.spec).reduced_concurrency = 0;
        }
        let lineage = self.spec.lineage();
        if !lineage.has_suspended {
            let lineage = Lineage { has_suspended: true, ..lineage };
            Arc::make_mut(&mut self.spec).lineage = Some(Box::new(lineage));
        }
    }
}

fn whose(live: &ActiveTask, token: FencingToken) -> (NodeId, u32) {
    live.attempt_of(token).map_or((NodeId::default(), live.attempt), |h| (h.node, h.attempt))
}

/// The wait before the next attempt, varied by up to 25 %, so that tasks that failed together do not retry together.
/// The variation is a hash of the task id, because every node must compute the same wait.
fn backoff_ms(live: &ActiveTask) -> u64 {
    let whole = live.spec.retry_backoff_ms(live.failures.saturating_sub(live.polls));
    let seed = u64::from(live.failures);
    let chance = xxhash_rust::xxh3::xxh3_64_with_seed(&live.spec.id.to_bytes(), seed) % 1_024;
    whole * 3 / 4 + whole * chance / 2_048
}
