//! The versions of code that nodes run side by side in a rolling deploy.
//!
//! A call that one version refuses waits for a node with another one, and fails only when each has refused it. So does
//! a workflow whose replay differs, but that one never fails. The log has no refusals: a new leader tries all again.
//!
//! The child of a workflow also waits while no member has the code that submitted it, since its failure would make the
//! workflow compensate for a rollback.

use super::{TaskCost, WorkerState};
use crate::MonotonicTime;
use crate::ids::{NodeId, TaskId};
use crate::messages::Ended;
use crate::registry::Code;
use crate::scheduler::{Scheduler, Step};
use crate::task::{Report, Retry, TaskSpec};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Versions that a signal records.
const MAX_VERSIONS: usize = 16;
/// How long a signal waits for the registry of a member that a new leader has not heard.
const REGISTRY_WAIT: Duration = Duration::from_secs(1);

/// The refusals of the tasks that have not run since.
#[derive(Debug, Default)]
pub(crate) struct Refusals(BTreeMap<TaskId, Refused>);

#[derive(Debug)]
pub(crate) struct Refused {
    versions: Vec<u64>,
    /// The version of the workflow that has made the call, unless that is among them.
    submitter: Option<u64>,
    /// The last node, and its error.
    pub(crate) node: NodeId,
    pub(crate) error: String,
}

impl Refusals {
    pub(crate) fn of(&self, task: TaskId) -> Option<&Refused> {
        self.0.get(&task)
    }

    /// True if the code of this node has refused the task.
    pub(crate) fn has(&self, task: TaskId, worker: &WorkerState) -> bool {
        self.of(task).zip(worker.code_version()).is_some_and(|(it, own)| it.versions.contains(&own))
    }

    pub(crate) fn forget(&mut self, task: TaskId) {
        self.0.remove(&task);
    }

    fn add(&mut self, task: TaskId, (node, version): (NodeId, u64), submitter: u64, error: String) {
        let mut versions = self.0.remove(&task).map(|it| it.versions).unwrap_or_default();
        versions.extend(Some(version).filter(|version| !versions.contains(version)));
        let submitter = Some(submitter).filter(|it| *it != 0 && !versions.contains(it));
        self.0.insert(task, Refused { versions, submitter, node, error });
    }
}

impl WorkerState {
    /// `None` until its registry has come.
    fn code_version(&self) -> Option<u64> {
        self.registry.as_ref().map(|registry| registry.project().code_version)
    }
}

impl Scheduler {
    /// The nodes whose code has refused the task. Empty if no other code is left, so that the task can fail.
    pub(crate) fn refusing_nodes(&self, spec: &TaskSpec, cost: &TaskCost) -> Vec<NodeId> {
        if self.refusals.of(spec.id).is_none() || !self.has_untried_version(spec, cost) {
            return Vec::new();
        }
        let refusing = self.workers.values().filter(|worker| self.refusals.has(spec.id, worker));
        refusing.map(|worker| worker.member.id).collect()
    }

    fn has_untried_version(&self, spec: &TaskSpec, cost: &TaskCost) -> bool {
        let is_gone = |version| self.workers.values().all(|it| it.code_version() != Some(version));
        self.refusals.of(spec.id).and_then(|refused| refused.submitter).is_some_and(is_gone)
            || self.workers.values().any(|it| it.could_run(cost) && !self.refusals.has(spec.id, it))
    }

    /// Notes whether the code of `node` has taken a task. Returns true if the attempt must not count, since it was
    /// refused and other code is left.
    pub(super) fn judge_version(&mut self, step: &Step, node: NodeId, ended: &mut Ended) -> bool {
        let task = ended.task;
        let Report::Failure(failure) = &mut ended.report else { return false };
        let is_refusal = std::mem::take(&mut failure.is_refusal);
        let Some(live) = step.task(task).filter(|live| live.attempt_of(ended.token).is_some())
        else {
            return false;
        };
        let is_paused =
            failure.retry == Retry::Suspended && step.state.is_paused_workflow(&live.spec);
        let version = self.workers.get(&node).and_then(WorkerState::code_version);
        let Some(version) = version.filter(|_| is_refusal || is_paused) else {
            self.refusals.forget(task);
            return false;
        };
        let parent = live.spec.parent.as_ref().filter(|_| is_refusal);
        let submitter = parent.map_or(0, |parent| parent.code_version);
        self.refusals.add(task, (node, version), submitter, failure.in_short());
        let cost = self.cost_of(&live.spec);
        if self.has_untried_version(&live.spec, &cost) {
            return is_refusal;
        }
        self.refusals.forget(task);
        if is_paused {
            // Its next replay may get further on another version, so they take turns.
            self.refusals.add(task, (node, version), 0, String::new());
        }
        false
    }

    /// The versions under which a signal for this task is accepted now. `None`: some are about to be known.
    pub fn code_versions(&self, now: MonotonicTime, spec: &TaskSpec) -> Option<Box<[u64]>> {
        let cost = TaskCost::of(spec, Default::default(), Code::of(spec).into());
        let mut versions = BTreeSet::new();
        for worker in self.workers.values().filter(|worker| worker.could_run(&cost)) {
            if worker.registry.is_none() && now.since(worker.heard) < REGISTRY_WAIT {
                return None;
            }
            versions.extend(worker.code_version().filter(|version| *version != 0));
        }
        Some(versions.into_iter().take(MAX_VERSIONS).collect())
    }

    /// The distinct signatures that members have registered for a function.
    pub fn signatures(&self, function: &str) -> BTreeSet<&str> {
        let registries = self.workers.values().filter_map(|worker| worker.registry.as_deref());
        let all = registries.filter_map(|registry| registry.project().signatures.get(function));
        all.map(String::as_str).filter(|signature| !signature.is_empty()).collect()
    }
}
