//! Performs steals: the leader asks the victim for tasks, waits for its answer, and assigns them to the thief. Also
//! counts the results. A thief is *served* while a steal for it is in progress. The *cost* of a steal is the time from
//! the revocation to the commit.

use super::stealing::{Steal, StealRefusal, WorkRequest};
use crate::MonotonicTime;
use crate::ids::{NodeId, TaskId};
use crate::scheduler::nodes::WorkerState;
use crate::scheduler::{Scheduler, Step};
use crate::state::command::{AssignCause, Command};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use strum::VariantArray;

/// How long a thief gets no second steal while its victim has not answered.
const SERVED: Duration = Duration::from_secs(1);
/// Assumed cost of a steal before one was measured.
const FIRST_COST_US: f64 = 5_000.0;
/// Upper bound of the cost, so that one slow steal does not prevent all others.
const MAX_COST_US: f64 = 50_000.0;
/// Lower bound of the cost, for messages and a log entry.
const MIN_COST_US: f64 = 1_000.0;
/// Weight of the newest steal in the average cost. The first ones weigh more if they are cheaper than assumed.
const COST_WEIGHT: f64 = 0.1;

/// Steals in progress, and counters since this node became leader.
#[derive(Clone, Debug, Default)]
pub struct PendingSteals {
    /// Thieves with a steal in progress, and when it expires.
    served: BTreeMap<NodeId, MonotonicTime>,
    /// When each task was asked back for a thief.
    begun: BTreeMap<TaskId, MonotonicTime>,
    /// `None` until a steal was measured.
    cost_us: Option<f64>,
    /// Number of measured steals.
    seen: u32,
    asked: u64,
    granted: u64,
    refused: BTreeMap<StealRefusal, u64>,
}

impl PendingSteals {
    /// How often idle nodes asked for work.
    pub fn asked(&self) -> u64 {
        self.asked
    }

    /// Number of stolen tasks.
    pub fn granted(&self) -> u64 {
        self.granted
    }

    /// Refusals by reason. Up to `declined` they count requests, from `started` on single tasks.
    pub fn refused(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        let count = |why: &StealRefusal| self.refused.get(why).copied().unwrap_or(0);
        // Real nodes have no custom policy.
        let is_shown = move |why: &&_| **why != StealRefusal::Declined || count(why) > 0;
        StealRefusal::VARIANTS.iter().filter(is_shown).map(move |why| (why.into_str(), count(why)))
    }

    fn refuse(&mut self, why: StealRefusal) {
        *self.refused.entry(why).or_default() += 1;
    }

    /// Expected time from the request to the assignment of a steal, in microseconds.
    pub(super) fn expected_cost_us(&self) -> u64 {
        self.cost_us.unwrap_or(FIRST_COST_US) as u64
    }

    /// True if a steal for this thief is in progress.
    pub(super) fn is_served(&self, now: MonotonicTime, thief: NodeId) -> bool {
        self.served.get(&thief).is_some_and(|until| *until > now)
    }

    /// Forgets all tasks that were asked back from a node, because it will not answer.
    pub(crate) fn forget_revocations(&mut self, worker: &mut WorkerState) {
        for (task, thief) in std::mem::take(&mut worker.revoking) {
            self.end(task, thief);
        }
    }

    /// The steal of a task has ended, with or without success.
    pub(crate) fn end(&mut self, task: TaskId, thief: Option<NodeId>) {
        self.begun.remove(&task);
        if let Some(thief) = thief {
            self.served.remove(&thief);
        }
    }

    /// A steal was committed. Updates the average cost.
    pub(crate) fn note_logged(&mut self, now: MonotonicTime, task: TaskId) {
        if let Some(begun) = self.begun.remove(&task) {
            let took_us = now.since(begun).as_micros() as f64;
            let took_us = took_us.clamp(MIN_COST_US, MAX_COST_US);
            let cost_us = self.cost_us.get_or_insert(FIRST_COST_US);
            self.seen = self.seen.saturating_add(1);
            // A lower cost is learnt quickly, so that idle nodes do not wait for long. A higher one is learnt slowly,
            // so that one slow steal has little effect.
            let quick = COST_WEIGHT.max(1.0 / f64::from(self.seen));
            let weight = if took_us < *cost_us { quick } else { COST_WEIGHT };
            *cost_us += weight * (took_us - *cost_us);
        }
    }
}

impl Scheduler {
    pub(crate) fn on_work_asked(&mut self, step: &Step, request: WorkRequest) {
        let thief = request.thief;
        // This renews no lease: it has a connection of its own, and may come from a node that gets no assignments.
        self.refresh_nodes(step.now);
        self.steals.asked += 1;
        self.note_request(step.now, request);
        if self.steals.is_served(step.now, thief) {
            return self.steals.refuse(StealRefusal::NotIdle);
        }
        match self.plan_steal(step, request) {
            Ok(steal) => self.begin_steal(step.now, thief, steal),
            Err(why) => {
                self.steals.refuse(why);
                self.idle_workers.note_refusal(step.now, thief, why);
            }
        }
    }

    pub(super) fn plan_steal(
        &mut self,
        step: &Step,
        request: WorkRequest,
    ) -> Result<Steal, StealRefusal> {
        if let Some(custom) = &self.options.policies.steal {
            let found = self.choose_custom_steal(step, &**custom, request);
            if found.as_ref().is_err_and(|why| why.may_pass()) {
                self.idle_workers.count_refusal(request.thief);
            }
            return found;
        }
        let mut rng = self.rng.clone();
        let found = self.choose_steal(step, request, &mut rng);
        self.rng = rng;
        found
    }

    /// Asks the victim for the tasks of a steal.
    pub(super) fn begin_steal(&mut self, now: MonotonicTime, thief: NodeId, steal: Steal) {
        debug_assert!(steal.victim != thief && !steal.tasks.is_empty());
        let Some(victim) = self.workers.get_mut(&steal.victim) else { return };
        victim.revoking.extend(steal.tasks.iter().map(|task| (*task, Some(thief))));
        self.steals.served.insert(thief, now.after(SERVED));
        self.steals.begun.extend(steal.tasks.iter().map(|task| (*task, now)));
        self.to_workers.revoke(steal.victim, steal.tasks);
    }

    pub(crate) fn on_released(&mut self, step: &mut Step, node: NodeId, tasks: Vec<TaskId>) {
        let Some(worker) = self.workers.get_mut(&node) else { return };
        worker.heard = step.now;
        let mut returned = Vec::with_capacity(tasks.len());
        for task in tasks {
            let thief = worker.revoking.remove(&task).flatten();
            if let Some(thief) = thief {
                self.steals.served.remove(&thief);
            }
            // If the task is no longer assigned to this node, its answer changes nothing.
            if let Some(held) = worker.holds.leave(task) {
                returned.push((task, held.token, held.cost.clone(), thief));
            } else {
                self.steals.begun.remove(&task);
            }
        }
        let mut commands = Vec::with_capacity(returned.len());
        for (task, replaces, cost, thief) in returned {
            let live = step.task(task);
            if let Some(cancel) = live.and_then(|live| self.cancellations.on_given_back(live)) {
                commands.push(cancel);
                continue;
            }
            let ready = thief.filter(|thief| {
                live.is_some() && self.workers.get(thief).is_some_and(|worker| worker.eligible())
            });
            commands.push(match ready {
                Some(to) => {
                    self.reserve(to, task, cost);
                    self.steals.granted += 1;
                    Command::Assign { task, to, cause: AssignCause::Stolen, replaces }
                }
                None => {
                    if thief.is_some() {
                        self.steals.end(task, thief);
                        self.steals.refuse(StealRefusal::ThiefGone);
                    }
                    Command::release_unstarted(task, replaces)
                }
            });
        }
        step.out.propose(commands);
    }

    /// The node had started or finished these tasks, so it is not asked for them again.
    pub(crate) fn on_kept(&mut self, step: &Step, node: NodeId, tasks: &[TaskId]) {
        let Some(worker) = self.workers.get_mut(&node) else { return };
        worker.heard = step.now;
        let mut thieves = BTreeSet::new();
        for task in tasks {
            if worker.holds.get(*task).is_some() && !worker.status.running.contains(task) {
                worker.status.running.push(*task);
            }
            if let Some(thief) = worker.revoking.remove(task) {
                if thief.is_some() {
                    self.steals.refuse(StealRefusal::Started);
                }
                self.steals.end(*task, thief);
                thieves.extend(thief);
            }
        }
        for thief in thieves {
            self.idle_workers.count_refusal(thief);
            self.retry_steal(step, thief);
        }
    }
}
