//! Keeps slots and resources free for a wide task, which smaller ones would pass for ever.
//!
//! A task is *wide* if it needs several slots, or more of a resource than is free. When it is its turn and it fits
//! nowhere, it reserves the node that should have room first. A node has one reservation for its slots and one for each
//! resource, and tasks with equal needs share one.
//!
//! Other tasks of its priority or below get that node only if they are expected to end in time, or take nothing that it
//! needs (EASY backfilling; Lifka, JSSPP 1995). That time comes from the attempts that ran when the reservation was
//! made. So a task that passes and takes longer than expected lets no further one pass. The reservation also moves only
//! while one of those runs. The task therefore waits for at most two attempts in a row.
//!
//! A parent that pauses has left its slot, and counts as a later task from then on; see `parents.rs`.
//!
//! A stream of higher priority may never leave room. So while such an attempt is in the way, the reservation is
//! *outranked* and excludes no task.

use super::candidates::Candidates;
use super::durations::Durations;
use crate::MonotonicTime;
use crate::ids::{NodeId, TaskId};
use crate::scheduler::hooks::Hooks;
use crate::scheduler::nodes::{Expected, Forecast, InUse, TaskCost, WorkerState};
use crate::scheduler::{Scheduler, Step};
use crate::state::command::TaskSpec;
use crate::state::needs::{Needs, offered};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How often a reservation looks for a better node.
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// A move gives up the room that has become free, so the other node must be ready this many times sooner.
const MOVE_GAIN: u64 = 2;
/// A task that has passed may never end, or wait for one that is kept out. So a reservation that only such tasks delay
/// is made anew: after this time, and not before it has lasted `RENEWAL_GROWTH` times as long as without them.
const MIN_RENEWAL: Duration = Duration::from_mins(1);
const RENEWAL_GROWTH: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct Reservation {
    pub task: TaskId,
    pub node: NodeId,
    pub needs: Arc<Needs>,
    urgency: u8,
    since: MonotonicTime,
    /// When it was made or renewed, and the attempts of its node that ran then.
    made: MonotonicTime,
    earlier: BTreeSet<TaskId>,
    /// When those have left enough room, in microseconds from the last update.
    in_time_us: u64,
    /// The slots and resources in use at that time.
    in_use: InUse,
    /// When the task is expected to start, in microseconds from the last update.
    pub ready_us: u64,
    /// A parent has a resource that the task needs, and returns it only after its children have run.
    lets_children_pass: bool,
    /// Attempts of a higher priority alone leave too little room.
    pub is_outranked: bool,
    renew_at: Option<MonotonicTime>,
    look_at: MonotonicTime,
}

impl Reservation {
    fn new(now: MonotonicTime, task: TaskId, needs: Arc<Needs>, urgency: u8) -> Self {
        let look_at = now.after(LOOK_AGAIN);
        Reservation { task, needs, urgency, since: now, made: now, look_at, ..Self::default() }
    }

    fn update(&mut self, now: MonotonicTime, worker: &WorkerState, durations: &Durations) {
        let forecast = Forecast::of(worker, durations, Some(now));
        let was_outranked = self.is_outranked;
        self.is_outranked =
            forecast.ready_us(&self.needs, |it| it.cost.account.urgency < self.urgency) > 0;
        let is_renewed =
            was_outranked || self.is_outranked || self.renew_at.is_some_and(|at| at <= now);
        if is_renewed {
            self.made = now;
        }
        if is_renewed || self.node != worker.member.id {
            let ran = |it: &&Expected<'_>| it.has_slot && it.started.unwrap_or(now) <= self.made;
            self.earlier = forecast.attempts.iter().filter(ran).map(|it| it.task).collect();
            (self.node, self.renew_at) = (worker.member.id, None);
        }
        self.lets_children_pass = false;
        for parent in forecast.attempts.iter().filter(|attempt| attempt.is_paused) {
            if parent.cost.needs.as_ref().is_some_and(|it| have_common_resource(it, &self.needs)) {
                self.lets_children_pass = true;
            } else {
                self.earlier.remove(&parent.task);
            }
        }
        self.in_time_us = forecast.ready_us(&self.needs, |it| self.earlier.contains(&it.task));
        self.in_use = forecast.in_use_after(self.in_time_us);
        self.ready_us = forecast.ready_us(&self.needs, |_| true);
        if self.in_time_us == 0 && self.renew_at.is_none() {
            let more = now.since(self.since) * (RENEWAL_GROWTH - 1);
            self.renew_at = Some(now.after(more.max(MIN_RENEWAL)));
        }
    }

    fn admits(&self, worker: &WorkerState, cost: &TaskCost, durations: &Durations) -> bool {
        let has_slot = worker.holds.slots() < worker.slots();
        let starts_us = if has_slot { 0 } else { worker.backlog_us(durations) };
        let ends_us = starts_us.saturating_add(worker.time_us(durations.expected_us(cost.kind)));
        cost.account.urgency < self.urgency
            || self.is_outranked
            || cost.needs.as_ref() == Some(&self.needs)
            || (cost.is_child && self.lets_children_pass)
            || ends_us < self.in_time_us
            || self.in_use.has_spare(&worker.member, &self.needs, cost)
    }

    /// The urgency of the task, if no parent may resume.
    pub(super) fn holds_parents(&self) -> Option<u8> {
        let is_open = self.in_time_us > 0 || self.is_outranked || self.lets_children_pass;
        (self.needs.slots > 1 && !is_open).then_some(self.urgency)
    }

    fn competes_with(&self, needs: &Needs) -> bool {
        (self.needs.slots > 1 && needs.slots > 1) || have_common_resource(&self.needs, needs)
    }
}

fn may_be_wide(needs: &Needs) -> bool {
    needs.slots > 1 || !needs.resources.is_empty()
}

fn have_common_resource(one: &Needs, other: &Needs) -> bool {
    one.resources.keys().any(|name| other.resources.contains_key(name))
}

#[derive(Debug, Default)]
pub(crate) struct Reservations {
    by_node: BTreeMap<NodeId, Vec<Reservation>>,
}

impl Reservations {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_node.is_empty()
    }

    pub(crate) fn has_node(&self, node: NodeId) -> bool {
        self.by_node.contains_key(&node)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Reservation> {
        self.by_node.values().flatten()
    }

    pub(super) fn of(&self, node: NodeId) -> impl Iterator<Item = &Reservation> {
        self.by_node.get(&node).into_iter().flatten()
    }

    /// True if the reservations on the node let a task with this cost pass.
    pub(super) fn admit(
        &self,
        worker: &WorkerState,
        cost: &TaskCost,
        durations: &Durations,
    ) -> bool {
        self.of(worker.member.id).all(|reservation| reservation.admits(worker, cost, durations))
    }

    fn add(&mut self, reservation: Reservation) {
        debug_assert!(may_be_wide(&reservation.needs));
        self.by_node.entry(reservation.node).or_default().push(reservation);
    }

    /// Returns one of the removed reservations.
    fn remove(&mut self, is_such: impl Fn(&Reservation) -> bool) -> Option<Reservation> {
        let mut removed = None;
        self.by_node.retain(|_, here| {
            removed = here.extract_if(.., |it| is_such(it)).last().or(removed.take());
            !here.is_empty()
        });
        removed
    }
}

impl Scheduler {
    /// A task whose turn it is has found no node. It makes a reservation if later tasks could take what it needs.
    pub(super) fn reserve_if_wide(
        &mut self,
        now: MonotonicTime,
        spec: &TaskSpec,
        cost: &TaskCost,
        avoided: &[NodeId],
    ) {
        let Some(needs) = cost.needs.as_ref().filter(|needs| may_be_wide(needs)) else { return };
        let (urgency, from) = (cost.account.urgency, self.filter(now, spec, cost, avoided));
        let is_usable = |node| self.workers.get(&node).is_some_and(|it| may_reserve(&from, it));
        let is_own = |it: &&Reservation| it.needs == *needs && it.urgency <= urgency;
        if self.reservations.iter().filter(is_own).any(|it| is_usable(it.node)) {
            return;
        }
        // It is not its turn while earlier tasks wait, unless they have left a place open.
        let is_first = !self.pending.has_passed();
        let is_open = |worker| self.policy().is_open(&from, worker);
        if !from.first().any(|worker| (is_first || is_open(worker)) && has_only_part(worker, needs))
        {
            return;
        }
        let mut new = Reservation::new(now, spec.id, needs.clone(), urgency);
        let Some((_, worker)) = self.soonest(&from, &new, Some(now)) else { return };
        new.update(now, worker, &self.durations);
        self.reservations.remove(|it| it.node == new.node && it.competes_with(needs));
        self.reservations.add(new);
    }

    /// The other node that has room first, and when. On it, only reservations of lower priority may compete.
    fn soonest<'a>(
        &self,
        from: &Candidates<'a>,
        wanted: &Reservation,
        now: Option<MonotonicTime>,
    ) -> Option<(u64, &'a WorkerState)> {
        let is_rival =
            |it: &&Reservation| it.urgency <= wanted.urgency && it.competes_with(&wanted.needs);
        let rivals = Vec::from_iter(self.reservations.iter().filter(is_rival).map(|it| it.node));
        let is_free = |worker: &&WorkerState| {
            let node = worker.member.id;
            node != wanted.node && !rivals.contains(&node)
        };
        let ready_us =
            |worker| Forecast::of(worker, &self.durations, now).ready_us(&wanted.needs, |_| true);
        from.first().filter(is_free).map(|it| (ready_us(it), it)).min_by_key(|(us, _)| *us)
    }

    /// A task has got `node`. Returns true if that ends or outranks a reservation.
    pub(super) fn update_reservations(
        &mut self,
        now: MonotonicTime,
        spec: &TaskSpec,
        node: NodeId,
    ) -> bool {
        if self.reservations.is_empty() {
            return false;
        }
        let is_used = |it: &Reservation| {
            it.task == spec.id || (it.node == node && spec.needs.as_ref() == Some(&it.needs))
        };
        let mut has_opened = spec.needs.is_some() && self.reservations.remove(is_used).is_some();
        if let Some(worker) = self.workers.get(&node) {
            for reservation in self.reservations.by_node.get_mut(&node).into_iter().flatten() {
                let was_outranked = reservation.is_outranked;
                reservation.update(now, worker, &self.durations);
                has_opened |= reservation.is_outranked && !was_outranked;
            }
        }
        has_opened
    }

    /// Updates the reservations, moves them, and ends those that their task cannot use any more.
    pub(super) fn review_reservations(&mut self, step: &Step) {
        if self.reservations.is_empty() {
            return;
        }
        for node in Vec::from_iter(self.reservations.by_node.keys().copied()) {
            for reservation in self.reservations.by_node.remove(&node).unwrap_or_default() {
                let kept = self.reviewed(step, reservation);
                if kept.as_ref().is_none_or(|kept| kept.node != node) {
                    self.pending.unpark(false);
                }
                kept.into_iter().for_each(|kept| self.reservations.add(kept));
            }
        }
    }

    fn reviewed(&mut self, step: &Step, mut reservation: Reservation) -> Option<Reservation> {
        let (now, task) = (step.now, reservation.task);
        let waits = self.pending.first_before(task).is_some();
        let live = step.task(task).filter(|live| waits && !self.must_wait(&live.spec))?;
        let cost = self.cost_of(&live.spec);
        let avoided = self.avoided(now, (&live.spec, Some(live)), &cost);
        let from = self.filter(now, &live.spec, &cost, &avoided);
        let worker = self.workers.get(&reservation.node).filter(|it| may_reserve(&from, it))?;
        reservation.update(now, worker, &self.durations);
        if reservation.look_at <= now && reservation.in_time_us > 0 {
            reservation.look_at = now.after(LOOK_AGAIN);
            let is_better =
                |(us, _): &(u64, _)| us.saturating_mul(MOVE_GAIN) < reservation.ready_us;
            if let Some((_, worker)) = self.soonest(&from, &reservation, None).filter(is_better) {
                reservation.update(now, worker, &self.durations);
            }
        }
        Some(reservation)
    }
}

fn may_reserve(from: &Candidates<'_>, worker: &WorkerState) -> bool {
    worker.eligible() && worker.hops.is_some() && worker.could_run(from.cost) && from.allows(worker)
}

/// True if the node lacks something that the task needs, while a smaller task could take another part of it.
fn has_only_part(worker: &WorkerState, needs: &Needs) -> bool {
    let (node, taken) = (&worker.member, worker.holds.taken());
    let is_left = |name: &String| taken.of(name) < offered(node, name);
    needs.slots > 1 || (!needs.fits(node, taken) && needs.resources.keys().any(is_left))
}
