//! Creates the spans of traced tasks on the leader, from the changes of the log and the reports of nodes.
//!
//! Times come from the log's clock, in milliseconds, except for the run time of an attempt, which its node measures.
//! Some attempts have no report: their node died, their copy was faster, or another node led when they ended. For
//! these, only the assignment is known. Their span then includes the waiting time on the node, and has the attribute
//! `hustings.approximate`.

use super::{Span, SpanKind, SpanQueue, Value, place_of, within_run};
use crate::driver::Observer;
use crate::outcome_kinds::{OUTCOMES, ended};
use hustings_core::ids::{FencingToken, NodeId, TaskId};
use hustings_core::messages::{
    Assignment, Change, Ended, Event, Finished, RequeueReason, ToLeader,
};
use hustings_core::state::ClusterState;
use hustings_core::state::active::{ActiveTask, Holder};
use hustings_core::state::command::{AssignCause, Outcome, Report, TaskSpec};
use hustings_core::state::history::StepKind;
use hustings_core::task::Retry;
use hustings_core::trace::TraceContext;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of unfinished traced tasks to follow. Further ones have no spans.
pub(crate) const MAX_OPEN: usize = 65_536;
/// Waiting tasks of the previous leader that are looked at in one step.
const INHERITED_PER_EVENT: usize = 2_048;
/// Maximum length of a function's or an error's name in a span, in characters.
const MAX_WORDS: usize = 256;

/// The leader's data about traced tasks.
pub(crate) struct Collector {
    queue: Arc<SpanQueue>,
    open: BTreeMap<TaskId, Open>,
    /// The first waiting task of the previous leader that was not looked at yet.
    next_inherited: Option<TaskId>,
}

/// An unfinished traced task.
struct Open {
    spec: Arc<TaskSpec>,
    caller: TraceContext,
    /// When the client created the task.
    made_ms: u64,
    /// Since when the task waits for a node.
    waits_ms: u64,
    attempts: Vec<Attempt>,
}

/// One attempt of a traced task.
#[derive(Clone, Copy)]
struct Attempt {
    holder: Holder,
    cause: AssignCause,
    since_ms: u64,
    /// True if its span was created.
    is_told: bool,
}

impl Observer for Collector {
    fn see(&mut self, leads: bool, log_ms: u64, state: &ClusterState, event: &Event) {
        match event {
            Event::LeadershipGained { .. } => self.take_over(state),
            Event::LeadershipLost => self.open.clear(),
            Event::TimerFired if leads => self.inherit_slice(state),
            Event::Applied { changes, .. } if leads => {
                changes.iter().for_each(|change| self.on_change(log_ms, state, change));
            }
            Event::FromWorker { message: ToLeader::Reports(reports), .. } if leads => {
                reports.iter().for_each(|report| self.on_report(log_ms, state, report));
            }
            _ => {}
        }
    }

    fn before_run(&self, assignment: Assignment) -> Assignment {
        within_run(assignment)
    }
}

impl Collector {
    /// A collector that puts its spans into `queue`.
    pub(crate) fn new(queue: Arc<SpanQueue>) -> Self {
        Collector { queue, open: BTreeMap::new(), next_inherited: None }
    }

    /// Continues the work of the previous leader.
    fn take_over(&mut self, state: &ClusterState) {
        self.open.clear();
        state.assigned().for_each(|live| self.inherit(live));
        self.next_inherited = Some(TaskId(0));
        self.inherit_slice(state);
    }

    /// Goes on through the tasks of the previous leader.
    fn inherit_slice(&mut self, state: &ClusterState) {
        let Some(first) = self.next_inherited else { return };
        let mut rest = state.live().range(first..);
        rest.by_ref()
            .take(INHERITED_PER_EVENT)
            .filter(|(_, live)| live.holder.is_none())
            .for_each(|(_, live)| self.inherit(live));
        self.next_inherited = rest.next().map(|(task, _)| *task);
    }

    fn inherit(&mut self, live: &ActiveTask) {
        if is_traced(&live.spec)
            && !self.open.contains_key(&live.spec.id)
            && let Some(open) = self.follow(&live.spec, live.story.submitted_ms)
        {
            open.waits_ms = live.story.steps.last().map_or(open.waits_ms, |step| step.at_ms);
            open.attempts =
                live.holder.into_iter().chain(live.copy).map(|h| known(live, h)).collect();
        }
    }

    fn follow(&mut self, spec: &Arc<TaskSpec>, accepted_ms: u64) -> Option<&mut Open> {
        let caller = **spec.trace.as_ref()?;
        if self.open.len() >= MAX_OPEN {
            self.queue.drop_one();
            return None;
        }
        // The client's clock may be ahead, or the task's id may contain no time.
        let made_ms = spec.id.time_ms().map_or(accepted_ms, |made| made.min(accepted_ms));
        let (spec, waits_ms, attempts) = (spec.clone(), accepted_ms, Vec::new());
        let open = Open { spec, caller, made_ms, waits_ms, attempts };
        Some(self.open.entry(open.spec.id).or_insert(open))
    }

    fn on_change(&mut self, log_ms: u64, state: &ClusterState, change: &Change) {
        let accepted_ms =
            |task: TaskId| state.live().get(&task).map_or(log_ms, |live| live.story.submitted_ms);
        match change {
            Change::Submitted { spec } if is_traced(spec) => {
                if let Some(open) = self.follow(spec, accepted_ms(spec.id)) {
                    let span = open.span(SpanKind::Submit, FencingToken(0), (open.made_ms, log_ms));
                    self.queue.push(span);
                }
            }
            Change::Assigned { spec, to, from, token, attempt, cause } if is_traced(spec) => {
                if self.next_inherited.is_some() && !self.open.contains_key(&spec.id) {
                    self.follow(spec, accepted_ms(spec.id));
                }
                let holder = Holder { node: *to, token: *token, attempt: *attempt };
                self.on_assigned(log_ms, state, spec.id, holder, (*cause, *from));
            }
            Change::Requeued { spec, token, reason, .. } if is_traced(spec) => {
                self.on_ended(log_ms, state, spec.id, *token, *reason);
                if let Some(open) = self.open.get_mut(&spec.id) {
                    open.waits_ms = log_ms;
                }
            }
            Change::Narrowed { spec, token, reason, .. } if is_traced(spec) => {
                self.on_ended(log_ms, state, spec.id, *token, *reason);
            }
            Change::Finished { finished, token, loser, .. } => {
                self.on_finished(log_ms, state, finished, *token, *loser);
            }
            _ => {}
        }
    }

    fn on_assigned(
        &mut self,
        log_ms: u64,
        state: &ClusterState,
        task: TaskId,
        holder: Holder,
        (cause, from): (AssignCause, Option<NodeId>),
    ) {
        let Some(open) = self.open.get_mut(&task) else { return };
        let start_ms = match cause {
            AssignCause::Placed => open.waits_ms,
            // A stolen task waited on the node that it was taken from.
            AssignCause::Stolen => {
                let victim = open.attempts.iter().find(|a| Some(a.holder.node) == from);
                victim.map_or(log_ms, |victim| victim.since_ms)
            }
            AssignCause::Copied => log_ms,
        };
        if cause == AssignCause::Stolen {
            open.attempts.retain(|attempt| Some(attempt.holder.node) != from);
        }
        let mut span = open.span(SpanKind::Assign, holder.token, (start_ms, log_ms));
        let attempt = Attempt { holder, cause, since_ms: log_ms, is_told: false };
        span.attributes.extend(attempt.attributes(state));
        open.attempts.push(attempt);
        self.queue.push(span);
    }

    /// A node reports the end of an attempt. The log will contain it too, but not the run time.
    fn on_report(&mut self, log_ms: u64, state: &ClusterState, report: &Ended) {
        let Some(open) = self.open.get_mut(&report.task) else { return };
        let found = open.attempts.iter_mut().find(|a| a.holder.token == report.token && !a.is_told);
        let Some(attempt) = found else { return };
        attempt.is_told = true;
        if report.took.is_zero() {
            return; // The attempt did not run.
        }
        let attempt = *attempt;
        let (outcome, kind) = match &report.report {
            Report::Value(_) => ("succeeded", None),
            Report::Failure(failure) if failure.retry == Retry::Suspended => ("suspended", None),
            Report::Failure(failure) => ("failed", Some(failure.type_name.as_str())),
            Report::NotLoaded(failure) => ("not_loaded", Some(failure.type_name.as_str())),
            Report::Crashed(_) | Report::CrashedTogether(..) => ("crashed", Some("crashed")),
            Report::TimedOut(_) => ("timed_out", Some("timed_out")),
            Report::Stopped => ("stopped", None),
        };
        let mut span = open.span(SpanKind::Run, report.token, (log_ms, log_ms));
        span.start_us = span.end_us.saturating_sub(report.took.as_micros() as u64);
        span.attributes.extend(attempt.attributes(state));
        span.conclude(outcome, kind);
        self.queue.push(span);
    }

    /// An attempt ended, but the task goes on.
    fn on_ended(
        &mut self,
        log_ms: u64,
        state: &ClusterState,
        task: TaskId,
        token: FencingToken,
        reason: RequeueReason,
    ) {
        let outcome = match reason {
            RequeueReason::Failed => Some("failed"),
            RequeueReason::TimedOut => Some("timed_out"),
            RequeueReason::Crashed => Some("crashed"),
            RequeueReason::NodeLost => Some("node_lost"),
            RequeueReason::NotLoaded => Some("not_loaded"),
            RequeueReason::Stopped | RequeueReason::Requeued => Some("stopped"),
            RequeueReason::Suspended => Some("suspended"),
            // The attempt never began.
            RequeueReason::HandedBack => None,
        };
        let Some(open) = self.open.get_mut(&task) else { return };
        if let Some(outcome) = outcome {
            open.tell_unreported(&self.queue, log_ms, state, token, (outcome, Some(outcome)));
        }
        open.attempts.retain(|attempt| attempt.holder.token != token);
    }

    fn on_finished(
        &mut self,
        log_ms: u64,
        state: &ClusterState,
        finished: &Finished,
        token: FencingToken,
        loser: Option<Holder>,
    ) {
        let Some(mut open) = self.open.remove(&finished.task) else { return };
        let outcome = OUTCOMES[ended(&finished.outcome)];
        let kind = match &finished.outcome {
            Outcome::Value(_) | Outcome::Cancelled => None,
            Outcome::Failure(failure) => Some(failure.type_name.as_str()),
            _ => Some(outcome),
        };
        // An interrupted attempt may never have begun; one that ended by itself has.
        use Outcome::{Cancelled, NeverStarted, PastDeadline};
        if !matches!(finished.outcome, Cancelled | NeverStarted(_) | PastDeadline(_)) {
            open.tell_unreported(&self.queue, log_ms, state, token, (outcome, kind));
        }
        if let Some(loser) = loser {
            open.tell_unreported(&self.queue, log_ms, state, loser.token, ("superseded", None));
        }
        let mut span = open.span(SpanKind::Task, FencingToken(0), (open.made_ms, log_ms));
        span.attributes.push(("hustings.attempts", u64::from(finished.attempts).into()));
        span.conclude(outcome, kind);
        self.queue.push(span);
    }
}

fn is_traced(spec: &TaskSpec) -> bool {
    spec.trace.as_ref().is_some_and(|trace| trace.is_sampled())
}

/// Restores an attempt that an earlier leader assigned, from the task's history.
fn known(live: &ActiveTask, holder: Holder) -> Attempt {
    let cause_of = |kind| match kind {
        StepKind::Assigned => Some(AssignCause::Placed),
        StepKind::Stolen => Some(AssignCause::Stolen),
        StepKind::Copied => Some(AssignCause::Copied),
        _ => None,
    };
    let step = live.story.steps.iter().rev().find_map(|step| {
        cause_of(step.kind).filter(|_| step.attempt == holder.attempt).map(|c| (c, step.at_ms))
    });
    let (cause, since_ms) = step.unwrap_or((AssignCause::Placed, live.story.submitted_ms));
    Attempt { holder, cause, since_ms, is_told: false }
}

impl Open {
    fn span(&self, kind: SpanKind, token: FencingToken, (start_ms, end_ms): (u64, u64)) -> Span {
        let place = |kind, token| place_of(&self.caller, self.spec.id, kind, token);
        let parent = match kind {
            SpanKind::Task => self.caller.span,
            _ => place(SpanKind::Task, FencingToken(0)).span,
        };
        let mut span = Span {
            kind,
            at: place(kind, token),
            parent,
            start_us: start_ms.min(end_ms) * 1_000,
            end_us: end_ms * 1_000,
            attributes: vec![
                ("messaging.system", "hustings".into()),
                ("messaging.destination.name", cut(&self.spec.function.name).into()),
                ("messaging.message.id", self.spec.id.to_string().into()),
            ],
            error: None,
        };
        let operation = match kind {
            SpanKind::Submit => ("submit", "send"),
            SpanKind::Run => ("run", "process"),
            SpanKind::Task | SpanKind::Assign => return span,
        };
        let bytes = self.spec.argument_bytes();
        span.attributes.extend([
            ("messaging.operation.name", operation.0.into()),
            ("messaging.operation.type", operation.1.into()),
            ("messaging.message.body.size", Value::Number(bytes)),
        ]);
        span
    }

    /// Creates the span of an attempt without a report, if it has none yet.
    fn tell_unreported(
        &mut self,
        queue: &SpanQueue,
        log_ms: u64,
        state: &ClusterState,
        token: FencingToken,
        (outcome, kind): (&'static str, Option<&str>),
    ) {
        let found = self.attempts.iter_mut().find(|a| a.holder.token == token && !a.is_told);
        let Some(attempt) = found else { return };
        attempt.is_told = true;
        let attempt = *attempt;
        let mut span = self.span(SpanKind::Run, token, (attempt.since_ms, log_ms));
        span.attributes.extend(attempt.attributes(state));
        span.attributes.push(("hustings.approximate", "since its assignment".into()));
        span.conclude(outcome, kind);
        queue.push(span);
    }
}

impl Attempt {
    fn attributes(&self, state: &ClusterState) -> [(&'static str, Value); 3] {
        let Holder { node, attempt, .. } = self.holder;
        let member = state.members().get(&node);
        let name = member.map_or_else(|| node.to_string(), |member| member.name.clone());
        let cause = match self.cause {
            AssignCause::Placed => "placed",
            AssignCause::Stolen => "stolen",
            AssignCause::Copied => "copied",
        };
        [
            ("hustings.node", name.into()),
            ("hustings.attempt", u64::from(attempt).into()),
            ("hustings.cause", cause.into()),
        ]
    }
}

impl Span {
    /// Sets the result. `kind` is the type of the error, if there was one. The message of an exception is left out,
    /// since it may contain secrets.
    fn conclude(&mut self, outcome: &'static str, kind: Option<&str>) {
        self.attributes.push(("hustings.outcome", outcome.into()));
        if let Some(kind) = kind {
            self.attributes.push(("error.type", cut(kind).into()));
            self.error = Some(if kind == outcome {
                kind.into()
            } else {
                format!("{outcome}: {}", cut(kind))
            });
        }
    }
}

fn cut(words: &str) -> String {
    words.chars().take(MAX_WORDS).collect()
}

#[cfg(test)]
#[path = "collector_tests.rs"]
mod tests;
