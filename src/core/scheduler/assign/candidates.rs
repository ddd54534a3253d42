//! Filters the nodes for one task, and answers a policy's questions about them. No question of a built-in policy
//! costs more in a larger cluster.
//!
//! A task *avoids* some nodes, such as those on which it has failed. A *push* policy assigns without waiting for a
//! place. Slots are *contended* while several clients or a wide task wait for them.

use super::durations::Durations;
use super::pools::{Pool, Pools, draw};
use super::reservations::Reservations;
use crate::ids::NodeId;
use crate::rng::SeededRng;
use crate::scheduler::nodes::{TaskCost, WorkerState, Workers};
use crate::state::needs::Needs;

/// Random nodes that a push policy tries before it takes the node that is first in order.
const DRAWS: usize = 8;
/// Nodes that are examined in each pool for a task with needs, or if some nodes are far.
const LOOKS: usize = 64;
/// A node may hold this much work in advance while the leader's queue is long, so that it can report many ends at once.
const WIDE_WINDOW_US: u64 = 30_000;
/// The queue is long if it has this many times as many tasks for each slot as the node.
const LONG_QUEUE: u64 = 4;
/// While tasks compete, one waits on a node only behind tasks that take less than so many times the delay of an
/// assignment. A slot is then idle for less than a twentieth of its time.
const DELAYS_PER_WAIT: u64 = 20;

/// The nodes that a policy can choose from for one task.
pub(crate) struct Candidates<'a> {
    pub workers: &'a Workers,
    durations: &'a Durations,
    pub cost: &'a TaskCost,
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
    reservations: Option<&'a Reservations>,
    /// Clients or a wide task compete for the slots, so the next task is best chosen when one is free.
    pub is_contended: bool,
}

impl<'a> Candidates<'a> {
    /// `node_queue` bounds the tasks of each node, `window_bytes` the results of all. `queued` wait at the leader.
    pub(crate) fn new(
        workers: &'a Workers,
        pools: &'a Pools,
        durations: &'a Durations,
        cost: &'a TaskCost,
        (node_queue, window_bytes): (u64, u64),
        queued: usize,
    ) -> Self {
        let slots = pools.slots().max(1);
        let (is_spread, pools) = (pools.has_far(), pools.meeting(cost));
        Candidates {
            workers,
            durations,
            cost,
            pools,
            avoided: &[],
            until_ms: 0,
            node_queue,
            result_bytes: window_bytes.div_ceil(slots),
            is_spread,
            queued_per_slot: queued as u64 / slots,
            reservations: None,
            is_contended: false,
        }
    }

    /// Respects these reservations, and the shares of the clients if `several_wait`.
    pub(super) fn beside(self, reservations: &'a Reservations, several_wait: bool) -> Self {
        let reservations = Some(reservations).filter(|all| !all.is_empty());
        Candidates { reservations, is_contended: several_wait || reservations.is_some(), ..self }
    }

    /// Excludes these nodes, and those that stop before this time.
    pub(super) fn but(self, avoided: &'a [NodeId], until_ms: u64) -> Self {
        Candidates { avoided, until_ms, ..self }
    }

    /// The first `looks` nodes of a pool that have enough time left.
    fn first_of(&self, pool: &'a Pool, looks: usize) -> impl Iterator<Item = &'a WorkerState> {
        let all = pool
            .by_rank()
            .filter(|node| !self.avoided.contains(node))
            .filter_map(|node| self.workers.get(&node));
        all.filter(|worker| worker.member.lasts_until(self.until_ms)).take(looks)
    }

    /// The first [`LOOKS`] nodes of each pool.
    pub(crate) fn first(&self) -> impl Iterator<Item = &'a WorkerState> {
        self.pools.iter().flat_map(|pool| self.first_of(pool, LOOKS))
    }

    /// True if some nodes of the pools may not fit.
    fn is_selective(&self) -> bool {
        self.cost.needs.is_some() || !self.avoided.is_empty() || self.reservations.is_some()
    }

    /// True if no node could run the task even when idle.
    pub(crate) fn is_empty(&self) -> bool {
        self.pools.is_empty()
    }

    /// The first node in order that has a place for this task.
    pub(super) fn with_a_place(&self) -> Option<NodeId> {
        let looks =
            if self.is_selective() || self.is_spread || self.is_contended { LOOKS } else { 1 };
        let first = |pool: &&'a Pool| {
            let mut fitting = self.first_of(pool, looks);
            fitting.find(|worker| self.fits(worker) && self.has_place(worker))
        };
        let found = self.pools.iter().filter_map(first);
        found.min_by_key(|worker| (worker.wait_us(self.durations), worker.member.id)).map(id)
    }

    /// Nodes with enough idle slots, in order. Only a bounded number is examined.
    pub(crate) fn idle(&self) -> impl Iterator<Item = &WorkerState> + '_ {
        self.first().filter(|worker| self.is_idle(worker))
    }

    pub(crate) fn is_idle(&self, worker: &WorkerState) -> bool {
        worker.holds.slots() + self.cost.slots() <= worker.slots() && self.fits(worker)
    }

    /// True if at most one task for each slot waits on the node, and it may get another.
    pub(super) fn has_short_queue(&self, worker: &WorkerState) -> bool {
        worker.holds.slots() <= 2 * worker.slots()
            && !worker.is_stalled
            && self.has_room(worker)
            && self.fits(worker)
    }

    /// A random node whose queue is not full.
    pub(crate) fn drawn(&self, rng: &mut SeededRng) -> Option<NodeId> {
        for _ in 0..DRAWS {
            let node = draw(&self.pools, rng)?;
            let is_any = !self.is_selective() && self.until_ms == 0;
            if is_any || self.workers.get(&node).is_some_and(|worker| self.fits(worker)) {
                return Some(node);
            }
        }
        let room = |worker: &&WorkerState| self.fits(worker) && self.has_room(worker);
        self.first().find(room).map(id)
    }

    /// All nodes that [`Candidates::drawn`] could return, by their ids.
    pub(super) fn all(&self) -> Vec<&'a WorkerState> {
        let roomy = self.pools.iter().flat_map(|pool| pool.all_roomy());
        let workers = roomy.filter_map(|node| self.workers.get(node));
        let mut all = Vec::from_iter(workers.filter(|worker| self.fits(worker)));
        all.sort_by_key(|worker| id(worker));
        all
    }

    /// When the node would finish the task, in microseconds from now.
    pub(super) fn finish_us(&self, node: NodeId) -> u64 {
        let Some(worker) = self.workers.get(&node) else { return u64::MAX };
        let own = worker.time_us(self.durations.expected_us(self.cost.kind));
        worker.wait_us(self.durations).saturating_add(own)
    }

    /// True if the node has the required resources free, and no reservation keeps the task out. Several slots must be
    /// free too, since smaller tasks would pass in the node's queue.
    pub(crate) fn fits(&self, worker: &WorkerState) -> bool {
        let is_free = |needs: &Needs| {
            needs.fits(&worker.member, worker.holds.taken())
                && (needs.slots <= 1 || worker.holds.slots() + self.cost.slots() <= worker.slots())
        };
        self.cost.needs.as_deref().is_none_or(is_free)
            && self.allows(worker)
            && self.reservations.is_none_or(|all| all.admit(worker, self.cost, self.durations))
    }

    /// True if the node has enough time left, and is not avoided.
    pub(super) fn allows(&self, worker: &WorkerState) -> bool {
        worker.member.lasts_until(self.until_ms) && !self.avoided.contains(&worker.member.id)
    }

    pub(crate) fn has_room(&self, worker: &WorkerState) -> bool {
        (worker.assigned_count() as u64) < self.node_queue
    }

    /// True if no task waits on the node yet, or if its work in advance is below the bounds on time and on bytes of
    /// results. The new task does not count: otherwise short or small tasks would pass a long or large one for ever.
    pub(crate) fn has_place(&self, worker: &WorkerState) -> bool {
        let (busy, slots) = (worker.holds.slots(), worker.slots());
        if worker.is_stalled && busy >= slots {
            return false;
        }
        if busy >= slots && self.is_contended && !self.frees_slot_soon(worker) {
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
        // Short tasks beside the long ones of another client need a window too, or their slots would mostly be idle.
        let is_short = worker.backlog_us(self.durations) < window_us
            || (self.is_contended && worker.holds.has_waiting_below(window_us, self.durations));
        // Tasks in windows run before those that would use up their results, so the store must have room for them all.
        self.has_room(worker)
            && is_short
            && worker.holds.result_bytes(self.durations) < self.result_bytes.saturating_mul(slots)
    }

    fn frees_slot_soon(&self, worker: &WorkerState) -> bool {
        let delay_us = worker.status.round_trip.as_micros() as u64 + self.durations.entry_us();
        let shortest_us = worker.time_us(worker.holds.shortest_us(self.durations));
        shortest_us < (DELAYS_PER_WAIT * delay_us).max(WIDE_WINDOW_US)
            || worker.frees_slots_on_demand()
    }
}

fn id(worker: &WorkerState) -> NodeId {
    worker.member.id
}
