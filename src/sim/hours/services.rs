//! The workload of a web service, and its promises (G27 and G28).
//!
//! - Calls that share a runner take no more slots than a node has, and only one that kills its runner is quarantined.
//! - A call for which a node cannot start a runner loses nothing of its crash budget.
//! - The events of an account get their places in the order of their acceptance.
//! - A call does not start while the one that it replaced runs on a node that answers.

use super::actions::Input;
use super::machines::SLOTS;
use super::{Broken, HoursSim};
use crate::driver::id_of;
use bytes::Bytes;
use hustings_core::ids::{FencingToken, TaskId};
use hustings_core::messages::{Assignment, Change, RequeueReason};
use hustings_core::task::shares::{Share, Shares};
use hustings_core::task::{
    Codec, DedupKey, Failure, Limit, OnDuplicate, Outcome, Payload, Report, Retry, TaskSpec,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const CALL: &[u8] = b"call";
/// A call that kills its runner.
const POISON: &[u8] = b"poison";
const EVENT: &[u8] = b"event";
const LATEST: &[u8] = b"latest";
const CONCURRENCY: u32 = 16;
/// The machine that cannot start runners for calls. Only clusters with five voters have it.
const WITHOUT_RUNNERS: usize = 6;
const WAIT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Services {
    /// Harmless calls, as long as no node was lost under them.
    harmless: BTreeSet<TaskId>,
    /// The last attempt of each unfinished call that got no runner.
    unstarted: BTreeMap<TaskId, FencingToken>,
    /// Events that have not had a node yet.
    events: VecDeque<TaskId>,
    /// The part of a slot that each unfinished call took at its last start.
    shares: BTreeMap<TaskId, Share>,
    /// The last attempt of a call that replaces others, with its machine and the number of faults before it.
    latest: Option<((TaskId, FencingToken), usize, u64)>,
}

impl Services {
    /// Reads the changes of the next entry.
    pub(super) fn read(&mut self, changes: &[Change]) -> Vec<(Broken, String)> {
        let mut flaws = Vec::new();
        for change in changes {
            match change {
                Change::Submitted { spec } if spec.payload == CALL => {
                    self.harmless.insert(spec.id);
                }
                Change::Submitted { spec } if spec.payload.starts_with(EVENT) => {
                    self.events.push_back(spec.id)
                }
                Change::Requeued { spec, reason: RequeueReason::NodeLost, .. } => {
                    self.harmless.remove(&spec.id);
                }
                Change::Requeued { spec, token, reason: RequeueReason::Crashed, .. }
                    if self.unstarted.get(&spec.id) == Some(token) =>
                {
                    flaws.push((
                        Broken::Lost,
                        format!("{} has a crash, but had no runner", spec.id),
                    ));
                }
                Change::Assigned { spec, .. } if self.events.contains(&spec.id) => {
                    if self.events.front() != Some(&spec.id) {
                        flaws.push((
                            Broken::OverLimit,
                            format!("{} passes an earlier task of its limit", spec.id),
                        ));
                    }
                    self.events.retain(|task| *task != spec.id);
                }
                Change::Finished { finished, .. } => {
                    self.shares.remove(&finished.task);
                    self.unstarted.remove(&finished.task);
                    if self.harmless.remove(&finished.task)
                        && matches!(finished.outcome, Outcome::Lost(_))
                    {
                        flaws.push((
                            Broken::Lost,
                            format!("{} is quarantined for another call's crash", finished.task),
                        ));
                    }
                }
                _ => {}
            }
        }
        flaws
    }
}

impl HoursSim {
    /// Adds the tasks of some requests to those that the client submits.
    pub(super) fn order_requests(&mut self) {
        let key =
            Box::new(DedupKey { key: "latest".to_owned(), on_duplicate: OnDuplicate::Replace });
        self.add_task(|task| TaskSpec { payload: LATEST.into(), dedup_key: Some(key), ..task });
        if !self.once_in(5) {
            return;
        }
        for _ in 0..self.rng.below(3 * CONCURRENCY as usize) {
            let payload = if self.once_in(30) { POISON } else { CALL }.into();
            self.add_task(|task| TaskSpec { payload, concurrency: CONCURRENCY, ..task });
        }
        for _ in 0..5 {
            let limit =
                Some(Arc::new(Limit { key: "account".into(), concurrent: 1, per_second: 0 }));
            let (payload, concurrency) =
                (EVENT.repeat(1 << self.rng.below(8)).into(), self.rng.below(3) as u32);
            self.add_task(|task| TaskSpec { payload, limit, concurrency, ..task });
        }
    }

    /// Begins an attempt of such a task. Returns false for any other.
    pub(super) fn begin_request(
        &mut self,
        machine: usize,
        Assignment { spec, token, .. }: &Assignment,
    ) -> bool {
        let (attempt, mut took) = ((spec.id, *token), self.about(WAIT));
        if machine == WITHOUT_RUNNERS && [CALL, POISON].contains(&&*spec.payload) {
            self.services.unstarted.insert(spec.id, *token);
            let failure = Failure::final_error("TaskLostError", "no runner".to_owned());
            let report = Report::NotLoaded(Failure { retry: Retry::AfterBackoff, ..failure });
            self.end_in(machine, took, attempt, report);
            return true;
        }
        if spec.payload == LATEST {
            took *= 100;
            self.check_replaced(machine, attempt);
        } else if let Some(share) = spec.share() {
            self.services.shares.insert(spec.id, share);
            self.check_slots(machine);
        } else {
            return false;
        }
        if spec.payload == POISON {
            self.tell(machine, took / 10, Input::RunnerDies(attempt));
        } else {
            let nothing = Payload::inline(Codec::Json, Bytes::new());
            self.end_in(machine, took, attempt, Report::Value(nothing));
        }
        true
    }

    /// The runner of this attempt dies with as many calls of its group as it can hold.
    pub(super) fn kill_runner(&mut self, machine: usize, cause: (TaskId, FencingToken)) {
        let (node, shares) = (self.node(machine), &self.services.shares);
        let Some(share) = shares.get(&cause.0).filter(|_| node.attempts().any(|it| it == cause))
        else {
            return;
        };
        let others = node.attempts().filter(|it| *it != cause && shares.get(&it.0) == Some(share));
        let calls: Vec<_> = [cause]
            .into_iter()
            .chain(others)
            .take((Share::WHOLE / share.weight) as usize)
            .collect();
        let report = match calls.len() as u32 {
            1 => Report::Crashed("simulated".to_owned()),
            count => Report::CrashedTogether("simulated".to_owned(), count),
        };
        for attempt in calls {
            self.cluster.end_attempt(id_of(machine), attempt, report.clone());
        }
    }

    fn check_slots(&mut self, machine: usize) {
        let (mut shares, mut whole) = (Shares::default(), 0);
        for spec in self.node(machine).attempts().filter_map(|attempt| self.live_spec(attempt)) {
            match spec.share() {
                Some(share) => shares.add(share),
                None => whole += 1,
            }
        }
        self.run.most_sharing = self.run.most_sharing.max(shares.calls());
        if whole + shares.slots() > u64::from(SLOTS) {
            self.find(
                Broken::OverLimit,
                format!("{whole} tasks and {shares:?} run in {SLOTS} slots"),
            );
        }
    }

    fn check_replaced(&mut self, machine: usize, attempt: (TaskId, FencingToken)) {
        let faults = self.run.faults.values().sum();
        let is_calm = self.leader().is_some_and(|leader| self.are_linked(leader, machine))
            && self.live_spec(attempt).is_some();
        let before = std::mem::replace(
            &mut self.services.latest,
            is_calm.then_some((attempt, machine, faults)),
        );
        if let Some((earlier, at, _)) = before.filter(|(.., then)| is_calm && *then == faults)
            // A repair can move the majority to the other side of an earlier partition.
            && self.are_linked(at, machine)
            && self.node(at).attempts().any(|it| it == earlier)
        {
            self.find(
                Broken::OverLimit,
                format!("{} starts beside {}, which it has replaced", attempt.0, earlier.0),
            );
        }
    }
}
