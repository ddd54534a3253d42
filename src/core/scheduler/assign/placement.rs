//! Chooses the node for a queued task: five policies behind one trait. Their cost does not depend on the number of
//! nodes.
//!
//! `window` and `lpt` assign late: a task stays with the leader until a node has a place for it. `random` and `p2c`
//! push tasks to the nodes at once, and idle nodes steal from the queues there. Policies only see nodes that meet the
//! needs of the task.

use super::durations::Durations;
use super::pools::{Pool, Pools, draw};
use crate::config::{Limits, Placement};
use crate::ids::NodeId;
use crate::rng::SeededRng;
use crate::scheduler::nodes::holdings::TaskCost;
use crate::scheduler::nodes::workers::{WorkerState, Workers};
use crate::task::shares::Share;
use crate::values::uploads::HEADROOM;

/// Random nodes that a push policy tries before it takes the node that is first in order.
const DRAWS: usize = 8;
/// Nodes that are examined in each pool for a task with needs, or if some nodes are far.
const LOOKS: usize = 64;
/// A node may hold this much work in advance while the leader's queue is long, so that it can report many ends at once.
const WIDE_WINDOW_US: u64 = 30_000;
/// The queue is long if it has this many times as many tasks for each slot as the node.
const LONG_QUEUE: u64 = 4;

/// The nodes that a policy can choose from for one task.
pub(crate) struct Candidates<'a> {
    workers: &'a Workers,
    durations: &'a Durations,
    charge: &'a TaskCost,
    /// Nodes that meet the needs of the task.
    pools: Vec<&'a Pool>,
    avoided: &'a [NodeId],
    /// Nodes that stop before this time are excluded, in milliseconds since 1970.
    until_ms: u64,
    node_queue: u64,
    /// Bytes of large results that a window may have for each slot.
    result_bytes: u64,
    /// Some nodes are far, so the first in order may have no place while a later one has.
    is_spread: bool,
    /// Tasks in the leader's queue for each slot of the cluster.
    queued_per_slot: u64,
}

/// A placement policy. It only sees nodes that are eligible, in reach, and meet the needs of the task.
#[derive(Clone, Copy)]
pub(crate) struct Policy {
    placement: Placement,
    /// True if tasks that are expected to take longest go first.
    pub longest_first: bool,
}

/// The policy for the configured name. `unreached`: some node is out of the leader's reach.
pub(crate) fn policy(placement: Placement, unreached: bool) -> Policy {
    let longest_first = matches!(placement, Placement::Auto | Placement::Lpt);
    match placement {
        // Nodes out of the leader's reach only get work by stealing. A window would leave nothing to steal.
        Placement::Auto if unreached => Policy { placement: Placement::P2c, longest_first },
        placement => Policy { placement, longest_first },
    }
}

impl Policy {
    /// The node that runs the task; `None`: the task stays in the queue.
    pub(crate) fn choose(self, from: &Candidates<'_>, rng: &mut SeededRng) -> Option<NodeId> {
        match self.placement {
            Placement::Auto | Placement::Lpt | Placement::Window => from.with_a_place(),
            Placement::Random => from.drawn(rng),
            // The power of two choices (Mitzenmacher, IEEE TPDS 12(10), 2001).
            Placement::P2c => {
                let (one, other) = (from.drawn(rng)?, from.drawn(rng)?);
                Some(if from.finish_us(other) < from.finish_us(one) { other } else { one })
            }
        }
    }

    /// True if `worker`, which meets the needs of the task, could be chosen now.
    pub(crate) fn takes(self, from: &Candidates<'_>, worker: &WorkerState) -> bool {
        from.fits(worker)
            && if self.assigns_late() { from.has_place(worker) } else { from.has_room(worker) }
    }

    /// True if tasks stay with the leader until a window has room.
    pub(crate) fn assigns_late(self) -> bool {
        !matches!(self.placement, Placement::Random | Placement::P2c)
    }
}

impl<'a> Candidates<'a> {
    pub(crate) fn new(
        workers: &'a Workers,
        pools: &'a Pools,
        durations: &'a Durations,
        charge: &'a TaskCost,
        limits: &Limits,
        queued: usize,
    ) -> Self {
        let slots = pools.slots().max(1);
        let (is_spread, pools) = (pools.has_far(), pools.meeting(charge));
        Candidates {
            workers,
            durations,
            charge,
            pools,
            avoided: &[],
            until_ms: 0,
            node_queue: limits.node_queue,
            result_bytes: (limits.blobs_bytes / HEADROOM).div_ceil(slots),
            is_spread,
            queued_per_slot: queued as u64 / slots,
        }
    }

    /// Excludes these nodes.
    pub(crate) fn but(self, avoided: &'a [NodeId]) -> Self {
        Candidates { avoided, ..self }
    }

    /// Excludes nodes that stop before this time.
    pub(crate) fn lasting_until(self, until_ms: u64) -> Self {
        Candidates { until_ms, ..self }
    }

    /// The first `looks` nodes of a pool that have enough time left.
    fn first_of(&self, pool: &'a Pool, looks: usize) -> impl Iterator<Item = &'a WorkerState> {
        let all = pool
            .by_want()
            .filter(|node| !self.avoided.contains(node))
            .filter_map(|node| self.workers.get(&node));
        all.filter(|worker| worker.member.lasts_until(self.until_ms)).take(looks)
    }

    /// The first [`LOOKS`] nodes of each pool.
    pub(crate) fn first(&self) -> impl Iterator<Item = &'a WorkerState> {
        self.pools.iter().flat_map(|pool| self.first_of(pool, LOOKS))
    }

    /// True if some nodes of the pools may not fit.
    fn is_picky(&self) -> bool {
        self.charge.needs.is_some() || !self.avoided.is_empty()
    }

    /// True if no node could run the task even when idle.
    pub(crate) fn is_empty(&self) -> bool {
        self.pools.is_empty()
    }

    /// The first node in order that has a place for this task.
    fn with_a_place(&self) -> Option<NodeId> {
        let looks = if self.is_picky() || self.is_spread { LOOKS } else { 1 };
        let first = |pool: &&'a Pool| {
            let mut fitting = self.first_of(pool, looks);
            fitting.find(|worker| self.fits(worker) && self.has_place(worker))
        };
        let found = self.pools.iter().filter_map(first);
        found.min_by_key(|worker| (worker.wait_us(self.durations), worker.member.id)).map(id)
    }

    /// The node for a call that shares its slot, under every policy: one whose runner has room, else one with an idle
    /// slot. Else the group waits on a node like one task. `has_passed`: earlier tasks have found no place.
    pub(crate) fn for_share(&self, share: Share, has_passed: bool) -> Option<NodeId> {
        let rank = |worker: &WorkerState| {
            let (shares, busy, slots) =
                (worker.holds.shares(), worker.holds.slots(), worker.slots());
            match shares.has_room(share) {
                true if busy <= slots => Some(0),
                // With a steady stream of calls, the node would never have a place for those tasks.
                true => (!has_passed).then_some(2),
                false if busy < slots => Some(1),
                false => (!shares.has_group(share) && self.has_place(worker)).then_some(3),
            }
        };
        let ranked = self
            .first()
            .filter(|worker| self.fits(worker))
            .filter_map(|worker| Some((rank(worker)?, worker)));
        ranked.min_by_key(|(rank, _)| *rank).map(|(_, worker)| id(worker))
    }

    /// Nodes with enough idle slots, in order. Only a bounded number is examined.
    pub(crate) fn idle(&self) -> impl Iterator<Item = &WorkerState> + '_ {
        self.first().filter(|worker| self.is_idle(worker))
    }

    pub(crate) fn is_idle(&self, worker: &WorkerState) -> bool {
        worker.holds.slots() + self.charge.slots() <= worker.slots() && self.fits(worker)
    }

    /// True if at most one task for each slot waits on the node, and it may get another.
    pub(super) fn has_short_queue(&self, worker: &WorkerState) -> bool {
        worker.holds.slots() <= 2 * worker.slots()
            && !worker.is_stalled
            && self.has_room(worker)
            && self.fits(worker)
    }

    /// A random node whose queue is not full.
    fn drawn(&self, chance: &mut SeededRng) -> Option<NodeId> {
        for _ in 0..DRAWS {
            let node = draw(&self.pools, chance)?;
            let is_any = !self.is_picky() && self.until_ms == 0;
            if is_any || self.workers.get(&node).is_some_and(|worker| self.fits(worker)) {
                return Some(node);
            }
        }
        let room = |worker: &&WorkerState| self.fits(worker) && self.has_room(worker);
        self.first().find(room).map(id)
    }

    /// When the node would finish the task, in microseconds from now.
    fn finish_us(&self, node: NodeId) -> u64 {
        let Some(worker) = self.workers.get(&node) else { return u64::MAX };
        let own = worker.time_us(self.durations.expected_us(self.charge.kind));
        worker.wait_us(self.durations).saturating_add(own)
    }

    /// True if the node has the required resources and time, and is not avoided.
    fn fits(&self, worker: &WorkerState) -> bool {
        let needs = self.charge.needs.as_ref();

        needs.is_none_or(|needs| needs.fits(&worker.member, worker.holds.taken()))
            && worker.member.lasts_until(self.until_ms)
            && !self.avoided.contains(&worker.member.id)
    }

    fn has_room(&self, worker: &WorkerState) -> bool {
        (worker.assigned_count() as u64) < self.node_queue
    }

    /// True if no task waits on the node yet, or if its work in advance is below the bounds on time and on bytes of
    /// results. The new task does not count: otherwise short or small tasks would pass a long or large one for ever.
    fn has_place(&self, worker: &WorkerState) -> bool {
        let (busy, slots) = (worker.holds.slots(), worker.slots());
        if worker.is_stalled && busy >= slots {
            return false;
        }
        if busy <= slots {
            return self.has_room(worker);
        }
        // The next task comes after an entry, which takes a while on a slow disk.
        let mut window_us = worker.window_us() + self.durations.entry_us();
        if self.queued_per_slot * slots >= LONG_QUEUE * busy {
            window_us = window_us.max(WIDE_WINDOW_US);
        }
        // Tasks in windows run before those that would use up their results, so the store must have room for them all.
        self.has_room(worker)
            && worker.backlog_us(self.durations) < window_us
            && worker.holds.result_bytes(self.durations) < self.result_bytes.saturating_mul(slots)
    }
}

fn id(worker: &WorkerState) -> NodeId {
    worker.member.id
}

#[cfg(test)]
#[path = "placement_tests.rs"]
mod tests;
