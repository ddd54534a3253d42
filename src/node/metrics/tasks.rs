//! Counts tasks on the leader by function name, from the changes of the log and the reports of nodes.
//!
//! Each event is counted once in the cluster, by the leader at that time, so the total is the sum over all nodes. Nodes
//! count only if metrics are enabled.

use crate::driver::Observer;
use crate::histogram::{BYTES, Histogram, SECONDS};
use crate::outcome_kinds::{OUTCOMES, ended};
use crate::platform::lock;
use hustings_core::messages::{Change, Ended, Event, RequeueReason, ToLeader};
use hustings_core::state::ClusterState;
use hustings_core::state::command::AssignCause;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// Maximum number of functions with their own counters. Further ones are counted together as [`OTHERS`].
pub(crate) const MAX_NAMES: usize = 200;
/// The name for functions beyond [`MAX_NAMES`].
pub(crate) const OTHERS: &str = "(others)";
/// Why an attempt was started.
pub(crate) const REASONS: [&str; 9] = [
    "first",
    "failed",
    "timed_out",
    "crashed",
    "handed_back",
    "node_lost",
    "stolen",
    "copied",
    "not_loaded",
];
/// Where duplicates appear: a submission with an existing id or key, a report that was sent again, and a report of an
/// outdated attempt.
pub(crate) const PLACES: [&str; 3] = ["submission", "report", "late_report"];

/// Counters of one function.
#[derive(Clone, Debug)]
pub(crate) struct OfFunction {
    pub name: String,
    /// Number of accepted tasks.
    pub submitted: u64,
    /// Ended tasks by [`OUTCOMES`].
    pub(crate) completed: [u64; OUTCOMES.len()],
    /// Run times of attempts in seconds.
    pub(crate) durations: Histogram,
}

#[derive(Clone, Debug)]
pub(crate) struct TaskTally {
    by_name: BTreeMap<String, usize>,
    functions: Vec<OfFunction>,
    /// Index of the last used function; the next task usually has the same one.
    last: usize,
    /// By [`REASONS`].
    pub attempts: [u64; REASONS.len()],
    /// By [`PLACES`].
    pub duplicates: [u64; PLACES.len()],
    /// Time from acceptance to the first start, in seconds.
    pub waits: Histogram,
    /// Sizes of arguments in bytes.
    pub(crate) payloads: Histogram,
}

/// The counters, shared by the task loop and the scrapes.
pub(crate) type SharedTally = Arc<Mutex<TaskTally>>;

impl Observer for SharedTally {
    fn see(&mut self, leads: bool, log_ms: u64, state: &ClusterState, event: &Event) {
        if leads {
            lock(self).see(log_ms, state, event);
        }
    }
}

impl Default for TaskTally {
    fn default() -> Self {
        TaskTally {
            by_name: BTreeMap::new(),
            functions: vec![of_function(OTHERS)],
            last: 0,
            attempts: [0; REASONS.len()],
            duplicates: [0; PLACES.len()],
            waits: Histogram::new(SECONDS),
            payloads: Histogram::new(BYTES),
        }
    }
}

fn of_function(name: &str) -> OfFunction {
    OfFunction {
        name: name.to_owned(),
        submitted: 0,
        completed: [0; OUTCOMES.len()],
        durations: Histogram::new(SECONDS),
    }
}

impl TaskTally {
    /// The functions with their own counters, and [`OTHERS`] if it is used.
    pub(crate) fn functions(&self) -> impl Iterator<Item = &OfFunction> {
        let others = self.by_name.len() >= MAX_NAMES;
        self.functions.iter().skip(usize::from(!others))
    }

    /// Counts an event before the leader handles it. `log_ms` is the time of the log's clock.
    pub(crate) fn see(&mut self, log_ms: u64, state: &ClusterState, event: &Event) {
        match event {
            Event::Applied { changes, .. } => {
                changes.iter().for_each(|change| self.on_change(state, change));
            }
            Event::FromWorker { message: ToLeader::Reports(reports), .. } => {
                reports.iter().for_each(|report| self.on_report(log_ms, state, report));
            }
            _ => {}
        }
    }

    fn on_change(&mut self, state: &ClusterState, change: &Change) {
        match change {
            Change::Submitted { spec } => {
                self.of(&spec.function.name).submitted += 1;
                let bytes = spec.argument_bytes();
                self.payloads.observe(bytes as f64);
            }
            Change::Assigned { spec, attempt, cause, .. } => match cause {
                AssignCause::Placed if *attempt == 1 && !spec.lineage().has_suspended => {
                    self.attempts[0] += 1
                }
                // The reason was counted when the task was put back into the queue.
                AssignCause::Placed => {}
                AssignCause::Stolen => self.attempts[6] += 1,
                AssignCause::Copied => self.attempts[7] += 1,
            },
            Change::Requeued { reason, .. } => {
                again(*reason).into_iter().for_each(|reason| self.attempts[reason] += 1);
            }
            Change::Finished { finished, .. } => {
                let done = state.retention().get(finished.task);
                let function: &str = done.map_or(OTHERS, |done| &done.function);
                self.of(function).completed[ended(&finished.outcome)] += 1;
            }
            Change::Joined { .. } => self.duplicates[0] += 1,
            Change::Repeated { .. } => self.duplicates[1] += 1,
            Change::LateCompletion { .. } => self.duplicates[2] += 1,
            _ => {}
        }
    }

    fn on_report(&mut self, log_ms: u64, state: &ClusterState, report: &Ended) {
        let Some(live) = state.live().get(&report.task) else { return };
        let Some(attempt) = live.attempt_of(report.token) else { return };
        if report.took.is_zero() {
            return; // The attempt did not run.
        }
        self.of(&live.spec.function.name).durations.observe(report.took.as_secs_f64());
        if live.run_number(attempt.attempt) == 1 && !live.spec.lineage().has_suspended {
            let ready_ms = live.story.submitted_ms.saturating_add(live.spec.timing.delay_ms);
            let since_s = log_ms.saturating_sub(ready_ms) as f64 / 1_000.0;
            self.waits.observe((since_s - report.took.as_secs_f64()).max(0.0));
        }
    }

    fn of(&mut self, name: &str) -> &mut OfFunction {
        if self.functions[self.last].name != name {
            self.last = self.index_of(name);
        }
        &mut self.functions[self.last]
    }

    fn index_of(&mut self, name: &str) -> usize {
        if let Some(index) = self.by_name.get(name) {
            return *index;
        }
        if self.by_name.len() >= MAX_NAMES {
            return 0;
        }
        let index = self.functions.len();
        self.functions.push(of_function(name));
        self.by_name.insert(name.to_owned(), index);
        index
    }
}

/// `None`: the same attempt goes on.
fn again(reason: RequeueReason) -> Option<usize> {
    Some(match reason {
        RequeueReason::Suspended => return None,
        RequeueReason::Failed => 1,
        RequeueReason::TimedOut => 2,
        RequeueReason::Crashed => 3,
        RequeueReason::HandedBack | RequeueReason::Requeued | RequeueReason::Stopped => 4,
        RequeueReason::NodeLost => 5,
        RequeueReason::NotLoaded => 8,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use hustings_core::ids::{FencingToken, FunctionHash, NodeId, SessionId, TaskId};
    use hustings_core::state::command::{FunctionRef, TaskSpec};
    use std::sync::Arc;
    use std::time::Duration;

    fn submitted(name: &str, bytes: usize) -> Change {
        let function = FunctionRef::new(name.to_owned(), FunctionHash(1));
        let spec = TaskSpec::new(TaskId(1), SessionId(1), function);
        Change::Submitted { spec: Arc::new(TaskSpec { payload: vec![0; bytes].into(), ..spec }) }
    }

    fn counted(tally: &TaskTally) -> Vec<(&str, u64)> {
        tally.functions().map(|of| (of.name.as_str(), of.submitted)).collect()
    }

    #[test]
    fn tasks_are_counted_by_the_name_of_their_function_up_to_a_bound() {
        let (mut tally, state) = (TaskTally::default(), ClusterState::default());
        for name in ["a", "b", "a"] {
            tally.on_change(&state, &submitted(name, 100));
        }
        assert_eq!(counted(&tally), [("a", 2), ("b", 1)]);
        assert_eq!((tally.payloads.count(), tally.payloads.sum()), (3, 300.0));
        for n in 0..MAX_NAMES {
            tally.on_change(&state, &submitted(&format!("f{n}"), 0));
        }
        assert_eq!(counted(&tally).len(), MAX_NAMES + 1);
        assert_eq!(counted(&tally)[0], (OTHERS, 2));
    }

    #[test]
    fn each_attempt_has_one_reason() {
        let (mut tally, state) = (TaskTally::default(), ClusterState::default());
        let Change::Submitted { spec } = submitted("f", 0) else { unreachable!() };
        let assigned = |attempt, cause| Change::Assigned {
            spec: spec.clone(),
            to: NodeId(1),
            from: None,
            token: FencingToken(1),
            attempt,
            cause,
        };
        let requeued = Change::Requeued {
            spec: spec.clone(),
            from: NodeId(1),
            token: FencingToken(1),
            attempt: 1,
            delay: Duration::ZERO,
            reason: RequeueReason::NodeLost,
        };
        let changes = [
            assigned(1, AssignCause::Placed),
            requeued,
            assigned(2, AssignCause::Placed),
            assigned(3, AssignCause::Stolen),
            assigned(4, AssignCause::Copied),
        ];
        changes.iter().for_each(|change| tally.on_change(&state, change));
        let found: Vec<(&str, u64)> = REASONS.into_iter().zip(tally.attempts).collect();
        let expected = [("first", 1), ("node_lost", 1), ("stolen", 1), ("copied", 1)];
        assert!(expected.iter().all(|pair| found.contains(pair)), "{found:?}");
        assert_eq!(tally.attempts.iter().sum::<u64>(), 4);
    }
}
