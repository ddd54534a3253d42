//! The tasks that one node holds or will soon get, and how much work they are.

use super::task_cost::TaskCost;
use crate::MonotonicTime;
use crate::ids::{FencingToken, TaskId};
use crate::scheduler::assign::{Durations, Kind, remaining_us};
use crate::scheduler::queue::{Account, Charge};
use crate::scheduler::sorted_vec_map::SortedVecMap;
use crate::state::needs::Taken;
use crate::task::shares::Shares;
use std::collections::BTreeSet;
use std::time::Duration;

/// Kinds that are counted separately on one node. All others count as one.
const KINDS: usize = 16;
/// Oldest tasks of a node that are checked for running ones.
const LOOKS: usize = 64;

#[derive(Clone, Debug, PartialEq)]
pub struct Held {
    /// Fencing token.
    pub token: FencingToken,
    pub(crate) cost: TaskCost,
    /// When the node got the attempt.
    pub since: MonotonicTime,
    /// When the attempt started, as far as the leader knows.
    pub started: Option<MonotonicTime>,
    /// The node gave the attempt back, but the log does not say so yet. It is not sent to this node again.
    pub leaving: bool,
    /// The attempt waits for tasks that it submitted, so its slots are free.
    pub paused: bool,
    /// Correction of the estimated work, from the time that the attempt has already run.
    age_us: i64,
}

/// All attempts of one node, with their sums.
#[derive(Clone, Debug, Default)]
pub struct Holdings {
    assigned: SortedVecMap<TaskId, Held>,
    by_age: SortedVecMap<(FencingToken, TaskId), ()>,
    /// Attempts that are not known to run and were not given back.
    waiting: SortedVecMap<(FencingToken, TaskId), ()>,
    /// Assignments that are proposed but not committed.
    incoming: SortedVecMap<TaskId, TaskCost>,
    /// Attempts that ended on the node, while the log does not say so yet. They take no slot and no resources.
    ended: SortedVecMap<TaskId, FencingToken>,
    slots: u64,
    kinds: Vec<(Kind, u64)>,
    /// The calls that share slots, which `slots` and `kinds` do not count, and the kind of the last one.
    shares: Shares,
    shared_kind: Kind,
    taken: Taken,
    leaving: usize,
    paused: usize,
    age_us: i64,
    charges: Charges,
}

/// The changes that the accounts of the clients do not have yet.
#[derive(Clone, Debug, Default)]
struct Charges(Vec<(Account, Charge)>);

impl Charges {
    fn of(&mut self, cost: &TaskCost) -> &mut Charge {
        if self.0.last().is_none_or(|(account, _)| *account != cost.account) {
            self.0.push((cost.account, Charge::default()));
        }
        let last = self.0.len() - 1;
        &mut self.0[last].1
    }

    /// Applies a change that may let an attempt run or stop.
    fn follow(&mut self, held: &mut Held, change: impl FnOnce(&mut Held)) {
        let runs = |held: &Held| i64::from(held.started.is_some() && !held.paused);
        let before = runs(held);
        change(held);
        if runs(held) != before {
            self.of(&held.cost).running += (runs(held) - before) * held.cost.weight();
        }
    }
}

impl Holdings {
    /// An assignment to this node was proposed.
    pub fn expect(&mut self, task: TaskId, cost: TaskCost) {
        self.stop_expecting(task);
        self.add(&cost);
        self.incoming.insert(task, cost);
    }

    /// A proposed assignment will not be committed.
    pub(crate) fn stop_expecting(&mut self, task: TaskId) {
        if let Some(cost) = self.incoming.remove(task) {
            self.subtract(&cost);
        }
    }

    /// The assignment is committed.
    pub fn hold(&mut self, now: MonotonicTime, task: TaskId, token: FencingToken, cost: TaskCost) {
        self.stop_expecting(task);
        self.let_go(task);
        self.add(&cost);
        self.by_age.insert((token, task), ());
        self.waiting.insert((token, task), ());
        let held = Held {
            token,
            cost,
            since: now,
            started: None,
            leaving: false,
            paused: false,
            age_us: 0,
        };
        self.assigned.insert(task, held);
    }

    /// The node gave the attempt back. It will not get it again with the same token.
    pub fn leave(&mut self, task: TaskId) -> Option<&Held> {
        let held = self.assigned.get_mut(task)?;
        self.leaving += usize::from(!std::mem::replace(&mut held.leaving, true));
        self.waiting.remove((held.token, task));
        Some(held)
    }

    /// Number of attempts that were given back, but that the log still assigns to this node.
    pub fn leaving(&self) -> usize {
        self.leaving
    }

    /// The node reported that this attempt ended, so others may take its place.
    pub fn end(
        &mut self,
        now: MonotonicTime,
        task: TaskId,
        (token, took): (FencingToken, Duration),
    ) {
        let Some(held) = self.assigned.get(task).filter(|held| held.token == token) else { return };
        let known = held.started.map_or(Duration::ZERO, |started| now.since(started));
        let unknown = took.min(now.since(held.since)).saturating_sub(known);
        self.charges.of(&held.cost).used += held.cost.slot_time(unknown.as_micros() as u64);
        self.let_go(task);
        self.ended.insert(task, token);
    }

    /// The log no longer assigns the task to this node.
    pub fn let_go(&mut self, task: TaskId) -> Option<Held> {
        self.ended.remove(task);
        let mut held = self.assigned.remove(task)?;
        self.charges.follow(&mut held, |held| held.started = None);
        self.by_age.remove((held.token, task));
        self.waiting.remove((held.token, task));
        self.age_us -= held.age_us;
        self.leaving -= usize::from(held.leaving);
        if held.paused {
            self.paused -= 1;
            self.give_back(&held.cost);
        } else {
            self.subtract(&held.cost);
        }
        Some(held)
    }

    pub(crate) fn take_charges(&mut self) -> impl Iterator<Item = (Account, Charge)> {
        self.charges.0.drain(..)
    }

    /// The node is gone, so its tasks take no slots.
    pub(super) fn clear(&mut self) {
        let incoming = self.incoming.iter().map(|(task, _)| task);
        for task in self.assigned.iter().map(|(task, _)| task).chain(incoming).collect::<Vec<_>>() {
            self.let_go(task);
            self.stop_expecting(task);
        }
    }

    /// The attempt that the log assigns to this node, also if it has ended.
    pub fn token(&self, task: TaskId) -> Option<FencingToken> {
        let held = self.assigned.get(task).map(|held| held.token);
        held.or_else(|| self.ended.get(task).copied())
    }

    /// All attempts that the log assigns to this node, also those that have ended.
    pub fn tokens(&self) -> impl Iterator<Item = (TaskId, FencingToken)> {
        let ended = self.ended.iter().map(|(task, token)| (task, *token));
        self.assigned.iter().map(|(task, held)| (task, held.token)).chain(ended)
    }

    pub fn get(&self, task: TaskId) -> Option<&Held> {
        self.assigned.get(task)
    }

    /// Attempts that have not ended, by task id.
    pub fn iter(&self) -> impl Iterator<Item = (TaskId, &Held)> {
        self.assigned.iter()
    }

    /// Assigned attempts, newest first.
    pub(crate) fn newest_first(&self) -> impl Iterator<Item = (TaskId, &Held)> {
        self.by_age.iter().rev().filter_map(|(by, _)| self.with(by))
    }

    /// Assigned and proposed attempts in the order in which the node gets them. Proposed ones have no [`Held`].
    pub(crate) fn in_order(&self) -> impl Iterator<Item = (TaskId, &TaskCost, Option<&Held>)> {
        let assigned = self.by_age.iter().filter_map(|(by, _)| self.with(by));
        let incoming = self.incoming.iter().map(|(task, cost)| (task, cost, None));
        assigned.map(|(task, held)| (task, &held.cost, Some(held))).chain(incoming)
    }

    /// The oldest attempts, among which are the running ones.
    fn oldest(&self) -> impl Iterator<Item = (TaskId, &Held)> {
        self.by_age.iter().take(LOOKS).filter_map(|(by, _)| self.with(by))
    }

    /// True if it runs an attempt that was assigned after `time`, in a place that suits a task with this `cost`.
    pub(crate) fn runs_one_assigned_after(&self, time: MonotonicTime, cost: &TaskCost) -> bool {
        let had_place = |held: &Held| held.cost.takes_whole_slots() || !cost.takes_whole_slots();
        self.oldest()
            .any(|(_, held)| held.started.is_some() && held.since > time && had_place(held))
    }

    fn with(&self, (_, task): (FencingToken, TaskId)) -> Option<(TaskId, &Held)> {
        self.assigned.get(task).map(|held| (task, held))
    }

    pub fn len(&self) -> usize {
        self.assigned.len()
    }

    #[cfg(test)]
    pub(crate) fn coming(&self) -> usize {
        self.incoming.len()
    }

    /// True if nothing is assigned or proposed.
    pub fn is_empty(&self) -> bool {
        self.assigned.is_empty() && self.incoming.is_empty() && self.ended.is_empty()
    }

    /// Number of attempts, assigned and proposed, without those that wait for their own tasks. Calls that
    /// share a slot count as one.
    pub fn count(&self) -> usize {
        self.assigned.len() + self.incoming.len() - self.paused - self.shares.calls()
            + self.shares.slots() as usize
    }

    /// Number of attempts that wait for tasks that they submitted.
    pub fn paused(&self) -> usize {
        self.paused
    }

    /// Updates which attempts wait for their own tasks. Their slots are free, their resources are not.
    pub(super) fn note_paused(&mut self, now: &[TaskId]) {
        if now.is_empty() && self.paused == 0 {
            return;
        }
        let now: BTreeSet<TaskId> = now.iter().copied().collect();
        let changed = self.assigned.iter().filter(|(task, held)| held.paused != now.contains(task));
        let changed: Vec<TaskId> = changed.map(|(task, _)| task).collect();
        for task in changed {
            let Some(held) = self.assigned.get_mut(task) else { continue };
            self.charges.follow(held, |held| held.paused = !held.paused);
            self.age_us -= std::mem::take(&mut held.age_us);
            let (paused, cost) = (held.paused, held.cost.clone());
            if paused {
                self.paused += 1;
                self.subtract_work(&cost);
            } else {
                self.paused -= 1;
                self.add_work(&cost);
            }
        }
    }

    /// The slots that the attempts take. More than the node has if some wait there.
    pub fn slots(&self) -> u64 {
        self.slots + self.shares.slots()
    }

    pub(crate) fn shares(&self) -> &Shares {
        &self.shares
    }

    pub fn taken(&self) -> &Taken {
        &self.taken
    }

    /// Remaining work of all attempts, in microseconds of a node of usual speed.
    pub(crate) fn work_us(&self, durations: &Durations) -> u64 {
        let whole =
            |(kind, count): &(Kind, u64)| durations.expected_us(*kind).saturating_mul(*count);
        let shared = match self.shares.slots() {
            0 => 0,
            slots => whole(&(self.shared_kind, slots)),
        };
        let whole = self.kinds.iter().map(whole).fold(shared, u64::saturating_add);
        whole.saturating_add_signed(self.age_us)
    }

    /// The shortest expected duration among the attempts that do not share a slot.
    pub(crate) fn shortest_us(&self, durations: &Durations) -> u64 {
        let kinds = self.kinds.iter().filter(|(_, count)| *count > 0);
        kinds.map(|(kind, _)| durations.expected_us(*kind)).min().unwrap_or(0)
    }

    /// True if the attempts that are not known to run are expected to take less than `bound_us` together.
    pub(crate) fn has_waiting_below(&self, bound_us: u64, durations: &Durations) -> bool {
        let waiting = self.waiting.iter().filter_map(|(by, _)| self.with(by));
        let costs =
            waiting.map(|(_, held)| &held.cost).chain(self.incoming.iter().map(|(_, it)| it));
        let mut sum_us = 0;
        costs.enumerate().all(|(count, cost)| {
            sum_us += durations.expected_us(cost.kind);
            sum_us < bound_us && count < LOOKS
        })
    }

    /// Expected bytes of the large results of all attempts that do not share a slot.
    pub(crate) fn result_bytes(&self, durations: &Durations) -> u64 {
        let bytes =
            |(kind, count): &(Kind, u64)| durations.result_bytes(*kind).saturating_mul(*count);
        self.kinds.iter().map(bytes).fold(0, u64::saturating_add)
    }

    /// Like [`Holdings::work_us`], but counts the time since the node's last status.
    pub(super) fn work_by(&self, now: MonotonicTime, durations: &Durations, speed: f64) -> u64 {
        let since = |held: &Held| {
            held.started.filter(|_| !held.paused).map_or(0, |started| {
                aged_us(now.since(started), held, durations, speed) - held.age_us
            })
        };
        let aged: i64 = self.oldest().map(|(_, held)| since(held)).sum();
        self.work_us(durations).saturating_add_signed(aged)
    }

    /// A running attempt has ended, so the oldest waiting one starts.
    pub(super) fn begin_next(&mut self, now: MonotonicTime) -> Option<TaskId> {
        let ((_, next), ()) = self.waiting.iter().next()?;
        self.begin(now, next);
        Some(next)
    }

    /// Notes that an attempt has probably started.
    pub fn begin(&mut self, now: MonotonicTime, task: TaskId) {
        if let Some(held) = self.assigned.get_mut(task) {
            self.charges.follow(held, |held| held.started = held.started.or(Some(now)));
            self.waiting.remove((held.token, task));
        }
    }

    /// Updates the running attempts from the node's status, and corrects their estimated work by their age. Returns
    /// attempts that were not known to run.
    pub(crate) fn note_running(
        &mut self,
        now: MonotonicTime,
        running: &[TaskId],
        durations: &Durations,
        speed: f64,
    ) -> Vec<TaskId> {
        let mut begun = Vec::new();
        for task in running {
            let Some(held) = self.assigned.get_mut(*task) else { continue };
            if held.started.is_none() {
                begun.push(*task);
                self.waiting.remove((held.token, *task));
                self.charges.follow(held, |held| held.started = Some(now));
            }
            let age = now.since(held.started.unwrap_or(now));
            if held.paused {
                continue;
            }
            let age_us = aged_us(age, held, durations, speed);
            self.age_us += age_us - held.age_us;
            held.age_us = age_us;
        }
        begun
    }

    fn add(&mut self, cost: &TaskCost) {
        if let Some(needs) = &cost.needs {
            self.taken.take(needs);
        }
        self.add_work(cost);
    }

    fn subtract(&mut self, cost: &TaskCost) {
        self.give_back(cost);
        self.subtract_work(cost);
    }

    fn give_back(&mut self, cost: &TaskCost) {
        if let Some(needs) = &cost.needs {
            self.taken.give_back(needs);
        }
    }

    fn add_work(&mut self, cost: &TaskCost) {
        self.charges.of(cost).deposit += cost.deposit();
        if let Some(share) = cost.share {
            self.shared_kind = cost.kind;
            return self.shares.add(share);
        }
        self.slots += cost.slots();
        match self.kinds.iter().position(|(kind, _)| *kind == cost.kind) {
            Some(at) => self.kinds[at].1 += 1,
            None if self.kinds.len() < KINDS => self.kinds.push((cost.kind, 1)),
            None => self.count_other(1),
        }
    }

    fn subtract_work(&mut self, cost: &TaskCost) {
        self.charges.of(cost).deposit -= cost.deposit();
        if let Some(share) = cost.share {
            return self.shares.remove(share);
        }
        self.slots = self.slots.saturating_sub(cost.slots());
        match self.kinds.iter().position(|(kind, _)| *kind == cost.kind) {
            Some(at) if self.kinds[at].1 > 1 => self.kinds[at].1 -= 1,
            // The entry becomes free for another kind.
            Some(at) if self.kinds[at].0 != Kind::default() => {
                self.kinds.swap_remove(at);
            }
            _ => self.count_other(-1),
        }
    }

    fn count_other(&mut self, by: i64) {
        match self.kinds.iter_mut().find(|(kind, _)| *kind == Kind::default()) {
            Some((_, count)) => *count = count.saturating_add_signed(by),
            None if by > 0 => self.kinds.push((Kind::default(), 1)),
            None => {}
        }
    }
}

/// Difference between the remaining time of a running attempt and the usual duration of its kind.
fn aged_us(age: Duration, held: &Held, durations: &Durations, speed: f64) -> i64 {
    let expected = durations.expected_us(held.cost.kind);
    let worked = Duration::from_secs_f64(age.as_secs_f64() * speed);
    (remaining_us(expected, worked) as i64 - expected as i64) / held.cost.per_slot() as i64
}
