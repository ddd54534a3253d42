//! Tasks that wait for other tasks, whose values become their arguments. A waiting task keeps its own copy of each
//! value, so an outcome can be forgotten in the meantime. An input has *come* once its task has succeeded. An
//! *order-only* input passes no value.

use super::ClusterState;
use super::active::ActiveTask;
use super::command::{Codec, Failure, Outcome, Payload, TaskSpec};
use super::journal::Replay;
use super::retention::End;
use crate::ids::TaskId;
use crate::messages::Change;
use crate::state::replay_rules::ReplayRule;
use crate::task::Input;
use crate::values::table::Use;
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;

/// Start of the traceback of a task that failed because its input failed.
pub const BECAUSE: &str = "It waited for task ";

impl ActiveTask {
    /// Unfinished tasks whose values are missing.
    pub(crate) fn waits_for(&self) -> impl Iterator<Item = TaskId> + '_ {
        self.missing().map(|(_, task)| task)
    }

    /// The same, each with its position among the inputs.
    pub(super) fn missing(&self) -> impl Iterator<Item = (usize, TaskId)> + '_ {
        let inputs = self.spec.inputs.iter().enumerate().inspect(|_| crate::work::count(1));
        inputs.filter(|(_, input)| !input.has_come).map(|(at, input)| (at, input.task))
    }

    pub fn is_blocked(&self) -> bool {
        self.missing_inputs > 0 || self.awaits_object
    }
}

impl ClusterState {
    /// The unfinished tasks that wait for `task`.
    pub(crate) fn dependents(&self, task: TaskId) -> impl Iterator<Item = TaskId> {
        let mut last = None;
        let all = self.inputs_from(task).map(|(dependent, _)| dependent);
        all.filter(move |dependent| last.replace(*dependent) != Some(*dependent))
    }

    /// The same, once for each position at which they take its value.
    fn inputs_from(&self, task: TaskId) -> impl Iterator<Item = (TaskId, usize)> {
        let all = self.awaited_by.range((task, TaskId(0), 0)..);
        all.map_while(move |(&(input, dependent, at), ())| {
            (input == task).then_some((dependent, at))
        })
    }

    /// The first input whose task is unknown or no longer has a value.
    pub(super) fn lost_input(&self, spec: &TaskSpec) -> Option<TaskId> {
        let is_lost = |input: &&Input| {
            let Some(task) = self.stands_for(spec, input.task) else { return true };
            let is_over = || self.done(task).is_some();
            let is_known = || input.is_order_only() && self.knows(task);
            !(self.live.contains_key(&task) || is_over() || is_known())
        };
        spec.inputs.iter().filter(|input| !input.has_come).find(is_lost).map(|input| input.task)
    }

    /// The task that an input of `spec` means: the one that it joined, or its latest run. `None`: its parent is about
    /// to submit it again.
    fn stands_for(&self, spec: &TaskSpec, input: TaskId) -> Option<TaskId> {
        match self.replay_sibling(spec, input) {
            Some(Replay::Known(task)) => Some(task),
            Some(Replay::Again { .. } | Replay::Refused(_)) => None,
            None if self.has_journals() => Some(self.latest_run(self.joined_task(input))),
            None => Some(self.joined_task(input)),
        }
    }

    /// The task that a submission joined by its key; else the submission itself.
    pub fn joined_task(&self, task: TaskId) -> TaskId {
        self.retention.alias(task).map_or(task, |alias| alias.of)
    }

    /// The outcome of a finished input. If only its end matters, the real one may be dropped already.
    fn outcome_of_input(&self, input: TaskId) -> Outcome {
        if let Some(done) = self.done_or_failed(input) {
            return done.finished.outcome.clone();
        }
        match self.end_of(input) {
            None | Some(End::Succeeded) => no_value(),
            Some(End::Cancelled) => Outcome::Cancelled,
            Some(End::Failed) => {
                let text = format!("task {input} failed; its outcome is not kept any more");
                Outcome::Failure(Failure::final_error("TaskError", text).into())
            }
        }
    }

    /// Starts to wait for the inputs of a new task. Inputs that are already finished are taken at once.
    pub(super) fn await_inputs(&mut self, task: TaskId, out: &mut Vec<Change>) {
        let Some(live) = self.live.get(&task) else { return };
        let mut over = Vec::new();
        let meant = |(at, asked)| (at, asked, self.stands_for(&live.spec, asked).unwrap_or(asked));
        for (at, asked, parent) in live.missing().map(meant).collect::<Vec<_>>() {
            if self.live.contains_key(&parent) {
                self.awaited_by.insert((parent, task, at), ());
            } else {
                over.push((at, parent, self.outcome_of_input(parent)));
            }
            if parent != asked
                && let Some(live) = self.live.get_mut(&task)
            {
                Arc::make_mut(&mut live.spec).inputs[at].task = parent;
            }
        }
        self.end_holds_for(task, out);
        if self.follows(ReplayRule::LateInputs) {
            // A task that fails with one input keeps the values of the others for its retry.
            over.sort_by_key(|(.., outcome)| !matches!(outcome, Outcome::Value(_)));
        }
        for (at, parent, outcome) in over {
            if let Some(end) = self.give_input((task, at), parent, &outcome, out) {
                return self.finish(task, end, out);
            }
        }
    }

    /// Passes the outcome of `parent` to a task that waits for it. Returns an outcome if the waiting task ends with it.
    fn give_input(
        &mut self,
        (task, at): (TaskId, usize),
        parent: TaskId,
        outcome: &Outcome,
        out: &mut Vec<Change>,
    ) -> Option<Outcome> {
        let Outcome::Value(payload) = outcome else { return Some(inherited(parent, outcome)) };
        let live = self.live.get_mut(&task)?;
        let input = Arc::make_mut(&mut live.spec).inputs.get_mut(at)?;
        input.has_come = true;
        let large = payload.blob.filter(|_| !input.is_order_only());
        if !input.is_order_only() {
            input.value = Some(payload.as_input());
            self.live_bytes += payload.body.len() as u64;
        }
        large.into_iter().for_each(|blob| self.blobs.hold(blob, Use::Work));
        live.missing_inputs -= 1;
        if !live.is_blocked() {
            self.index.blocked -= 1;
            return self.unblock(task, false, out);
        }
        if large.is_some() {
            out.push(Change::HoldsInput { task });
        }
        None
    }

    /// A task has all its inputs. Returns its outcome if that is cached. `is_checked`: as for `consult_cache`.
    pub(super) fn unblock(
        &mut self,
        task: TaskId,
        is_checked: bool,
        out: &mut Vec<Change>,
    ) -> Option<Outcome> {
        let cached = self.consult_cache(task, is_checked, out);
        let live = self.live.get_mut(&task)?;
        if cached.is_none() && !live.is_blocked() {
            live.ready_ms = live.ready_ms.max(self.clock_ms);
            out.push(Change::Unblocked { task });
        }
        cached
    }

    /// Passes the outcome of a finished task to all tasks that wait for it. Tasks that end with it are added to
    /// `ending`. The next round of its key takes that over, and runs even after a failure.
    pub(super) fn end_inputs(
        &mut self,
        spec: &TaskSpec,
        outcome: &Outcome,
        ending: &mut VecDeque<(TaskId, Outcome)>,
        out: &mut Vec<Change>,
    ) {
        let (task, key) = (spec.id, spec.dedup_key.as_deref());
        for equal in self.release_equal_calls(spec, outcome, ending) {
            ending.extend(self.unblock(equal, false, out).map(|end| (equal, end)));
        }
        for (child, at) in self.inputs_from(task).collect::<Vec<_>>() {
            self.awaited_by.remove(&(task, child, at));
            let own = self.live.get(&child).and_then(|live| live.spec.dedup_key.as_ref());
            let taken = key.filter(|key| own.is_some_and(|own| own.key == key.key));
            if let Some(key) = taken.filter(|_| spec.is_cleanup() || !outcome.is_cut_short()) {
                self.keys.insert(key.key.as_str().into(), child);
                ending.extend(
                    self.give_input((child, at), task, &no_value(), out).map(|end| (child, end)),
                );
            } else if let Some(end) = self.give_input((child, at), task, outcome, out) {
                ending.push_back((child, end));
            }
        }
    }

    /// Stops waiting for inputs, because the task itself is over.
    pub(super) fn leave_inputs(&mut self, live: &ActiveTask) {
        for (at, input) in live.missing() {
            self.awaited_by.remove(&(input, live.spec.id, at));
        }
    }
}

/// The outcome for a task that waits only for the end of another.
fn no_value() -> Outcome {
    Outcome::Value(Payload::inline(Codec::Json, Bytes::new()))
}

/// The outcome of a task whose input `parent` ended without a value.
fn inherited(parent: TaskId, outcome: &Outcome) -> Outcome {
    let late = |how: String| {
        let message = format!("task {parent}, which it waited for, {how}");
        let failure = Failure::final_error("TaskTimeoutError", message);
        Outcome::Failure(Box::new(Failure { retry: Default::default(), ..failure }))
    };
    let seconds = |ms: &u64| *ms as f64 / 1_000.0;
    match outcome {
        Outcome::Failure(failure) if !failure.traceback.starts_with(BECAUSE) => {
            let traceback = format!("{BECAUSE}{parent}, which failed:\n{}", failure.traceback);
            Outcome::Failure(Box::new(Failure { traceback, ..(**failure).clone() }))
        }
        Outcome::Lost(reason) if !reason.contains(BECAUSE) => {
            Outcome::Lost(format!("{BECAUSE}{parent}, which was lost: {reason}"))
        }
        Outcome::TimedOut(ms) => late(format!("ran longer than its timeout of {} s", seconds(ms))),
        Outcome::NeverStarted(ms) => late(format!("never started in {} s", seconds(ms))),
        Outcome::PastDeadline(ms) => late(format!("had no outcome after {} s", seconds(ms))),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::FencingToken;
    use crate::messages::Refusal;
    use crate::state::cluster_state::tests::{A, B, Log, failure, spec, value};
    use crate::state::command::{AssignCause, Command, Rules};

    fn after(id: u128, parents: &[u128], is_order_only: bool) -> Arc<TaskSpec> {
        let input = |(at, parent): (usize, &u128)| Input {
            position: if is_order_only { 0 } else { at as u32 + 1 },
            ..Input::of(TaskId(*parent))
        };
        let inputs = parents.iter().enumerate().map(input).collect();
        Arc::new(TaskSpec { inputs, ..(*spec(id, 0)).clone() })
    }

    fn values(log: &Log, id: u128) -> Vec<Option<Bytes>> {
        let inputs = log.state.live()[&TaskId(id)].spec.inputs.iter();
        inputs.map(|input| input.value.as_ref().map(|value| value.body.clone())).collect()
    }

    #[test]
    fn a_task_waits_until_all_values_are_there_and_keeps_them() {
        let mut log = Log::new();
        log.submit(&spec(1, 0), Some(A));
        log.submit(&spec(2, 0), Some(B));
        log.submit(&after(3, &[2, 1, 2], false), None);
        assert!(log.state.live()[&TaskId(3)].is_blocked());
        let changes = log.complete(1, log.token(1), A, value("10"));
        assert!(!changes.contains(&Change::Unblocked { task: TaskId(3) }));
        log.now_ms += 5;
        let changes = log.complete(2, log.token(2), B, value("20"));
        assert!(changes.contains(&Change::Unblocked { task: TaskId(3) }));
        assert_eq!(values(&log, 3), ["20", "10", "20"].map(|body| Some(body.into())));
        log.submit(&after(4, &[1], false), None);
        assert_eq!(values(&log, 4), [Some("10".into())], "it was there already");
        assert!(!log.state.live()[&TaskId(4)].is_blocked());
        log.submit(&after(5, &[1], true), None);
        assert_eq!(values(&log, 5), [None], "it only comes after");
        assert!(!log.state.live()[&TaskId(5)].is_blocked());
    }

    #[test]
    fn a_failed_task_keeps_the_values_of_inputs_that_succeed_later_if_they_fit() {
        for (level, failure_bytes, is_kept) in
            [(13, 1 << 20, true), (12, 1 << 20, false), (13, 20_000, false)]
        {
            let mut log = Log::new();
            let rules = Rules {
                failures: 10,
                failure_bytes,
                argument_bytes: 1 << 20,
                queued_bytes: 1 << 30,
                failure_ttl_ms: u64::MAX,
                ..*log.state.rules().unwrap()
            };
            log.state.raised = level - 1;
            log.state.retention.remembers_ends = true;
            log.say(Command::Adopt(rules));
            log.submit(&spec(1, 0), Some(A));
            log.submit(&spec(2, 0), Some(B));
            log.submit(&after(3, &[1, 2, 2], false), None);
            log.complete(1, log.token(1), A, failure());
            log.complete(2, log.token(2), B, value("x".repeat(10_000).leak()));
            let failed = log.state.failures.get(TaskId(3)).unwrap();
            let kept = Vec::from_iter(failed.spec.inputs.iter().map(|input| input.value.is_some()));
            assert_eq!(kept, [false, is_kept, is_kept]);
        }
    }

    #[test]
    fn a_failure_ends_all_that_follow_and_a_cancellation_cancels_them() {
        for cancel in [false, true] {
            let mut log = Log::new();
            log.submit(&spec(1, 0), Some(A));
            for id in 2..2_000 {
                log.state.apply(
                    log.state.applied() + 1,
                    &crate::state::command::Batch {
                        at_ms: log.now_ms,
                        commands: vec![Command::Submit {
                            spec: after(id, &[id - 1], false),
                            to: None,
                        }],
                    },
                );
            }
            let changes = match cancel {
                true => log.say(Command::Cancel { task: TaskId(1) }),
                false => log.complete(1, log.token(1), A, failure()),
            };
            assert_eq!(changes.len(), 1_999);
            assert!(log.state.live().is_empty() && log.state.awaited_by.is_empty());
            let last = log.state.outcome(TaskId(1_999)).map(|done| done.outcome.clone());
            match last {
                Some(Outcome::Cancelled) => assert!(cancel),
                Some(Outcome::Failure(told)) => {
                    assert!(told.traceback.starts_with(&format!("{BECAUSE}{}", TaskId(1))));
                }
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn a_failure_counts_for_later_tasks_although_its_outcome_is_gone() {
        let mut log = Log::new();
        let rules = Rules {
            failures: 10,
            failure_bytes: 1 << 20,
            failure_ttl_ms: u64::MAX,
            ..*log.state.rules().unwrap()
        };
        log.state.raised = 1;
        log.say(Command::Adopt(rules));
        log.submit(&spec(1, 0), Some(A));
        log.complete(1, log.token(1), A, failure());
        log.now_ms += 2 * rules.outcome_ttl_ms;
        log.submit(&spec(2, 0), Some(A));
        assert!(log.state.outcome(TaskId(1)).is_none(), "the outcome is gone");
        log.submit(&after(3, &[1], true), None);
        let end = log.state.outcome(TaskId(3)).map(|done| done.outcome.clone());
        std::assert_matches!(end, Some(Outcome::Failure(_)));
    }

    #[test]
    fn what_nobody_knows_is_not_waited_for() {
        let mut log = Log::new();
        let changes = log.submit(&after(3, &[9], false), None);
        let [Change::Refused { refusal, .. }] = &changes[..] else { panic!("{changes:?}") };
        assert_eq!(refusal, &Refusal::UnknownInput { task: TaskId(9) });
        log.submit(&spec(1, 0), Some(A));
        log.submit(&after(2, &[1], false), None);
        log.say(Command::Cancel { task: TaskId(2) });
        assert!(log.state.awaited_by.is_empty());
        let (task, cause) = (TaskId(1), AssignCause::Stolen);
        log.say(Command::Assign { task, to: B, cause, replaces: log.token(1) });
        assert_ne!(log.token(1), FencingToken(0));
    }
}
