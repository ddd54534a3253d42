//! Keeps a task away from the nodes on which it has failed, that are banned from its function, whose code is gone, or
//! that cannot hold its inputs.
//!
//! A node that fails at once is always free, so a retry must wait for the others while they are busy. They may be busy
//! for ever, so that wait is bounded: the more often the node has failed in a row, the longer it is.
//!
//! The log has the nodes on which a task has failed, but not which nodes are sick.

use super::failing_nodes::LONGEST;
use super::task_cost::TaskCost;
use super::workers::WorkerState;
use crate::MonotonicTime;
use crate::ids::NodeId;
use crate::messages::Ended;
use crate::outbox::Outbox;
use crate::record::{Record, RecordKind};
use crate::scheduler::{Scheduler, Step};
use crate::state::active::ActiveTask;
use crate::task::{FunctionRef, Report, Retry, TaskSpec};
use crate::values::capacity::SMALL_INPUT_BYTES;
use std::collections::BTreeMap;

/// How long a retry waits for other nodes after one failure of its function on a node, and at most.
const FIRST_PATIENCE_MS: u64 = 10_000;
const LONGEST_PATIENCE_MS: u64 = 3_600_000;
/// The same bound for a task with a limit, whose key waits with it.
const LONGEST_LIMITED_PATIENCE_MS: u64 = 60_000;

impl Scheduler {
    /// The nodes that must not get this task now. `live` is `None` for a new submission.
    pub(crate) fn avoided(
        &self,
        now: MonotonicTime,
        (spec, live): (&TaskSpec, Option<&ActiveTask>),
        cost: &TaskCost,
    ) -> Vec<NodeId> {
        let has_failed = live.is_some_and(|live| live.failed_on().next().is_some());
        let mut avoided = self.refusing_nodes(spec, cost);
        avoided.extend(self.too_small(spec, cost));
        if self.failing_nodes.is_empty() && !has_failed {
            return avoided;
        }
        let bans = || self.failing_nodes.bans_of(&spec.function);
        avoided.extend(bans().filter(|(_, ban)| !ban.is_sick && !ban.is_lifted).map(|it| it.0));
        let sick =
            bans().filter(|(node, ban)| ban.is_sick && !self.may_probe(now, (spec, live), *node));
        let sick: Vec<_> = sick.map(|(node, _)| node).collect();
        let failed_on = live.map(|live| self.recently_failed_on(now, live)).unwrap_or_default();
        // A retry holds up its limit, so it does not wait for busy nodes where only some inputs fail.
        let (healthy, suspected): (Vec<_>, Vec<_>) = failed_on.into_iter().partition(|node| {
            spec.limit.is_some() && self.failing_nodes.fails_only_some(&spec.function, *node)
        });
        // Each group is avoided only if a node is left.
        let without_code = Vec::from_iter(self.failing_nodes.without_code().iter().copied());
        let groups = [(without_code, true), (sick, true), (suspected, true), (healthy, false)];
        for (group, may_wait) in groups.into_iter().filter(|(group, _)| !group.is_empty()) {
            let is_left = |worker: &&WorkerState| {
                !avoided.contains(&worker.member.id)
                    && !group.contains(&worker.member.id)
                    && (may_wait || worker.holds.slots() + cost.slots() <= worker.slots())
            };
            if self
                .workers
                .values()
                .filter(is_left)
                .any(|worker| self.will_take(now, worker, spec, cost))
            {
                avoided.extend(group);
            }
        }
        avoided
    }

    /// The nodes that lack the memory for the task's large values. None if all do, so that the task can fail.
    pub(crate) fn too_small(
        &self,
        spec: &TaskSpec,
        cost: &TaskCost,
    ) -> impl Iterator<Item = NodeId> + use<'_> {
        let bytes = if spec.blobs().next().is_some() { spec.blob_bytes() } else { 0 };
        let holds = move |worker: &WorkerState| bytes <= worker.member.capacity.input_bytes();
        let takes = |it: &WorkerState| it.could_run(cost) && it.member.slots > 0 && holds(it);
        let has_other = bytes > SMALL_INPUT_BYTES && self.workers.values().any(takes);
        let workers = has_other.then(|| self.workers.values()).into_iter().flatten();
        workers.filter(move |worker| !holds(worker)).map(|worker| worker.member.id)
    }

    pub(crate) fn lift_bans(&mut self, step: &Step) {
        if self.failing_nodes.try_again(step.now) {
            self.pending.unpark(false);
        }
    }

    /// True if the node takes such a task once it has room. Its session may be about to open.
    fn will_take(
        &self,
        now: MonotonicTime,
        worker: &WorkerState,
        spec: &TaskSpec,
        cost: &TaskCost,
    ) -> bool {
        worker.could_run(cost)
            && !worker.is_silent
            && !worker.status.draining
            && worker.hops.is_some()
            && worker.member.lasts_until(self.needed_until(now, spec))
    }

    /// True if this task may find out whether a sick node works again. It must have an attempt to spare, unless no
    /// such task has come for long.
    fn may_probe(
        &self,
        now: MonotonicTime,
        (spec, live): (&TaskSpec, Option<&ActiveTask>),
        node: NodeId,
    ) -> bool {
        let is_untried = live.is_none_or(|live| live.failed_on().next().is_none());
        self.failing_nodes.ban_of(&spec.function, node).is_some_and(|ban| {
            ban.is_sick
                && ban.is_lifted
                && ((is_untried && spec.retries > 0) || now.since(ban.until) >= LONGEST)
        })
    }

    fn patience_ms(&self, spec: &TaskSpec, node: NodeId) -> u64 {
        let longest =
            if spec.limit.is_some() { LONGEST_LIMITED_PATIENCE_MS } else { LONGEST_PATIENCE_MS };
        let doublings =
            self.failing_nodes.failures_in_a_row(&spec.function, node).saturating_sub(1);
        (FIRST_PATIENCE_MS << doublings.min(u32::BITS)).min(longest)
    }

    /// The nodes on which the task has failed, as long as it waits for others.
    fn recently_failed_on(&self, now: MonotonicTime, live: &ActiveTask) -> Vec<NodeId> {
        let (since_ms, now_ms) = (live.retry_due_ms(), self.log_ms(now));
        // Half of the time until its deadline is left for the attempt.
        let most_ms = live.end_by_ms().map_or(u64::MAX, |by_ms| by_ms.saturating_sub(since_ms) / 2);
        let waits = |node: &NodeId| {
            now_ms.saturating_sub(since_ms) < self.patience_ms(&live.spec, *node).min(most_ms)
        };
        live.failed_on().map(|step| step.node).filter(waits).collect()
    }

    /// Counts the end of an attempt for or against its node. Returns the node's failures in a row with this function.
    pub(super) fn judge_node(&mut self, step: &mut Step, node: NodeId, ended: &Ended) -> u32 {
        let error = match &ended.report {
            Report::Value(_) if !self.failing_nodes.is_empty() => None,
            Report::Failure(failure)
                if failure.retry == Retry::AfterBackoff || failure.is_of_step() =>
            {
                Some(failure.in_short())
            }

            Report::TimedOut(_) => Some("it timed out".to_owned()),
            Report::Crashed(text) => Some(text.clone()),
            _ => return 0,
        };
        let live = step.task(ended.task).filter(|live| live.attempt_of(ended.token).is_some());
        let Some(live) = live else { return 0 };
        let (function, times) = (&*live.spec.function, (step.now, self.log_ms(step.now)));
        if let Some(error) = error {
            let assigned_ms = live.story.steps.last().map_or(0, |step| step.at_ms);
            let is_first = live.failed_on().all(|step| step.node != node);
            if self.failing_nodes.on_failed(times, (function, node), assigned_ms, is_first, &error)
            {
                self.record_health(function, node, step.out);
            }
            return self.failing_nodes.failures_in_a_row(function, node);
        }
        if self.failing_nodes.on_succeeded(times.1, function, node) {
            self.record_health(function, node, step.out);
        }
        let failed: BTreeMap<_, _> = live.failed_on().map(|step| (step.node, step.at_ms)).collect();
        for (other, failed_ms) in failed {
            if self.failing_nodes.on_succeeded_elsewhere(times, (function, other), failed_ms, node)
            {
                self.record_health(function, other, step.out);
            }
        }
        0
    }

    fn record_health(&self, function: &FunctionRef, node: NodeId, out: &mut Outbox) {
        let (name, place) = (&function.name, self.workers.name_of(node));
        let (kind, detail) = match self.failing_nodes.ban_of(function, node) {
            Some(ban) => (
                RecordKind::NodeAvoided,
                format!("{name} fails on {place} and succeeds elsewhere: {}", ban.error),
            ),
            None => (RecordKind::NodeRecovered, format!("{name} succeeds on {place} again")),
        };
        out.record(Record::new(kind).subject(node).name(name).detail(detail));
    }
}
