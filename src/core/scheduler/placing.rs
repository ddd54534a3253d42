//! Assigns queued tasks to nodes, and keeps the queue and the leader's data about each node up to date.

use super::holdings::TaskCost;
use super::placement::{Candidates, policy};
use super::queue::{Parked, Queue, Spot};
use super::{NEVER, Place, Scheduler};
use crate::MonotonicTime;
use crate::config::Placement;
use crate::ids::{FencingToken, NodeId, TaskId};
use crate::outbox::Outbox;
use crate::registry::Code;
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::command::{AssignCause, Command, Member, TaskSpec};
use crate::state::journal::entry::NEVER_MS;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Kinds of tasks that may fail to find a node in one step. The rest waits for the next step.
const MAX_FAILURES: usize = 256;

impl Scheduler {
    /// What a task costs the node that holds it.
    pub(super) fn cost_of(&mut self, spec: &TaskSpec) -> TaskCost {
        if spec.needs.is_some() {
            self.pools.tell_apart();
        }
        let kind = self.durations.kind_of(spec);
        // Tasks of one kind usually run the same function.
        let code = self.codes.entry(kind).or_default();
        if !code.is_of(spec) {
            *code = Arc::new(Code::of(spec));
        }
        TaskCost::of(spec, kind, code.clone())
    }

    pub(super) fn enqueue(&mut self, task: TaskId, live: &ActiveTask) {
        if self.pauses.hold(&live.spec.function.name, task) {
            self.places.insert(task, Place::Paused);
            return;
        }
        let charge = self.cost_of(&live.spec);
        // A task with large inputs goes before others of its priority, because its end makes room in the store.
        let rank =
            (live.spec.priority, live.spec.depth() + u32::from(live.spec.has_large_inputs()));
        if let Some(limit) = &live.spec.limit {
            let lot = self.limited.push(task, rank, live.ready_ms, charge, &limit.key);
            self.places.insert(task, Place::Limited(lot));
            return;
        }
        let length = self.durations.length(charge.kind);
        let spot = self.queue.push(task, rank, live.ready_ms, charge, length);
        self.places.insert(task, Place::Queued(spot));
    }

    /// Queues a task, or delays it until it may start.
    pub(super) fn enqueue_when_ready(
        &mut self,
        now: MonotonicTime,
        task: TaskId,
        live: &ActiveTask,
    ) {
        if live.is_blocked() {
            return;
        }
        let due = match live.ready_ms {
            NEVER_MS => NEVER,
            ready_ms => self.log_clock.moment(now, ready_ms),
        };
        if due <= now {
            return self.enqueue(task, live);
        }
        self.delayed.insert((due, task));
        self.places.insert(task, Place::Delayed(due));
    }

    pub(super) fn leave_queue(&mut self, task: TaskId) {
        match self.places.remove(&task) {
            Some(Place::Queued(spot)) => self.queue.remove(spot),
            Some(Place::Delayed(due)) => {
                self.delayed.remove(&(due, task));
            }
            Some(Place::Limited(lot)) => self.limited.remove(lot),
            Some(Place::Paused) => self.pauses.forget(task),
            Some(Place::Proposed(_, Some(lane))) => self.limited.give_back(lane),
            Some(Place::Proposed(_, None)) | None => {}
        }
    }

    /// A task that was proposed for `node` will not go there.
    pub(super) fn unburden(&mut self, node: NodeId, task: TaskId) {
        if let Some(worker) = self.workers.get_mut(&node) {
            worker.holds.give_up_on(task);
        }
    }

    /// Frees the slot reserved for a submission that did not become a task.
    pub(super) fn withdraw(&mut self, task: TaskId) {
        if let Some(&Place::Proposed(node, _)) = self.places.get(&task) {
            self.leave_queue(task);
            self.unburden(node, task);
        }
    }

    /// The assignment proposed for `node` is void. The task returns to the queue, if it still exists.
    pub(super) fn requeue_proposed(&mut self, state: &ClusterState, task: TaskId, node: NodeId) {
        if matches!(self.places.get(&task), Some(Place::Proposed(to, _)) if *to == node) {
            self.leave_queue(task);
            let waits = state.live().get(&task).filter(|live| live.holder.is_none());
            if let Some(live) = waits {
                self.enqueue(task, live);
            }
        }
    }

    /// Reserves a node for a new submission, if no queued task could use it.
    pub(super) fn place_at_once(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        spec: &TaskSpec,
    ) -> Option<NodeId> {
        self.follow_nodes();
        let is_next = self.queue.is_hopeless() && self.limited.heads.is_hopeless();
        let must_queue = spec.limit.is_some()
            || self.values.holds_back(spec)
            || self.pauses.has(&spec.function.name);
        if self.place_at.is_some() || !is_next || must_queue {
            return None;
        }
        let charge = self.cost_of(spec);
        let node = self.choose(now, state, &charge, spec, false).ok()?;
        self.reserve(node, spec.id, charge, None);
        Some(node)
    }

    /// Assigns queued tasks until no node has room.
    pub(super) fn place_waiting(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        out: &mut Outbox,
    ) {
        let mut commands = Vec::new();
        // If one task finds no place, others with the same needs will not either.
        let mut failed = BTreeSet::new();
        self.follow_nodes();
        self.limited.follow(now, &self.log_clock, state);
        while self.place_at.is_none() && failed.len() < MAX_FAILURES {
            let Some((spot, task, charge, is_limited)) = self.next_waiting() else { break };
            let waits = state.live().get(&task).filter(|live| live.holder.is_none());
            let Some(live) = waits else {
                // The log has decided about the task in the meantime; the change will arrive.
                self.leave_queue(task);
                self.queue_of(is_limited).remove(spot);
                continue;
            };
            let function = &live.spec.function;
            let able = self.pools.who_runs(&charge.code);
            let failing = self.load_failures.of(function).map(|_| function.clone());
            let like = (charge.needs.clone(), able, failing, is_limited, charge.timeout_class);
            if failed.contains(&like) || self.values.holds_back(&live.spec) {
                self.queue_of(is_limited).park(spot, Parked::NoPlace);
                continue;
            }
            match self.choose(now, state, &charge, &live.spec, is_limited) {
                Ok(to) => {
                    let lane = match self.places.get(&task) {
                        Some(&Place::Limited(lot)) => self.limited.take(lot),
                        _ => None,
                    };
                    self.queue_of(is_limited).take(spot);
                    self.limited.is_next = !is_limited;
                    self.durations.note_proposed(now, task);
                    self.reserve(to, task, charge, lane);
                    if is_limited {
                        self.limited.follow(now, &self.log_clock, state);
                    }
                    let cause = AssignCause::Placed;
                    commands.push(Command::Assign { task, to, cause, replaces: FencingToken(0) });
                }
                Err(why) => {
                    self.queue_of(is_limited).park(spot, why);
                    // After `NoOffer` the other lines are still tried, so that each is marked as well.
                    if why == Parked::NoPlace {
                        failed.insert(like);
                    }
                }
            }
        }
        if !commands.is_empty() {
            out.propose(commands);
        }
    }

    /// The next task for a node, and whether it has a limit. Tasks with and without one take turns.
    fn next_waiting(&self) -> Option<(Spot, TaskId, TaskCost, bool)> {
        let plain = self.queue.first(self.policy().longest_first());
        let limited = self.limited.heads.first(false).filter(|(head, ..)| {
            plain.as_ref().is_none_or(|(first, ..)| match head.class().cmp(&first.class()) {
                Ordering::Equal => self.limited.is_next,
                order => order == Ordering::Less,
            })
        });
        let is_limited = limited.is_some();
        let (spot, task, charge) = limited.or(plain)?;
        Some((spot, task, charge.clone(), is_limited))
    }

    fn queue_of(&mut self, is_limited: bool) -> &mut Queue {
        if is_limited { &mut self.limited.heads } else { &mut self.queue }
    }

    /// Looks again for nodes for tasks that found none: all of them, or only those without a free place.
    pub(super) fn unpark(&mut self, all: bool) {
        self.queue.unpark(all);
        self.limited.heads.unpark(all);
    }

    fn policy(&self) -> &'static dyn super::placement::Policy {
        policy(self.config.placement, self.pools.has_unreached())
    }

    fn choose(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        charge: &TaskCost,
        spec: &TaskSpec,
        is_limited: bool,
    ) -> Result<NodeId, Parked> {
        // In the queue of a node a task would keep a place of its limit from others.
        let policy = if is_limited { policy(Placement::Lpt, false) } else { self.policy() };
        let (pools, durations) = (&self.pools, &self.durations);
        let cap = self.config.limits.node_queue;
        let candidates =
            Candidates::new(&self.workers, pools, durations, charge, cap, self.queue.len())
                .but(self.load_failures.of(&spec.function))
                .lasting_until(self.needed_until(now, spec));
        match policy.choose(&candidates, &mut self.chance) {
            Some(node)
                if spec.has_large_arguments() && self.config.placement != Placement::Random =>
            {
                // An idle node that has more of the values on its machine saves their transfer.
                let local_bytes = self.local_bytes(state, spec);
                let chosen = self.workers.get(&node).map_or(0, &local_bytes);
                let better = candidates.idle().filter(|worker| local_bytes(worker) > chosen);
                Ok(better.max_by_key(|worker| local_bytes(worker)).map_or(node, |w| w.member.id))
            }
            Some(node) => Ok(node),
            None if candidates.is_empty() => Err(Parked::NoOffer),
            None => Err(Parked::NoPlace),
        }
    }

    fn reserve(&mut self, node: NodeId, task: TaskId, charge: TaskCost, lane: Option<u32>) {
        if let Some(worker) = self.workers.get_mut(&node) {
            worker.holds.expect(task, charge);
        }
        self.places.insert(task, Place::Proposed(node, lane));
        self.derive();
    }

    /// Updates the pools from the nodes.
    fn derive(&mut self) {
        let cap = self.config.limits.node_queue;
        self.pools.follow(&mut self.workers, &self.durations, &self.reach, cap);
    }

    /// Updates the pools, and the queue for tasks that may find a node now.
    pub(super) fn follow_nodes(&mut self) {
        self.look_around();
        if !self.workers.has_changed() {
            return;
        }
        let offers = self.pools.offers_version();
        self.derive();
        self.unpark(offers != self.pools.offers_version());
    }

    /// Computes again which nodes are in reach, if a node joined, moved or left.
    fn look_around(&mut self) {
        if !std::mem::take(&mut self.moved) {
            return;
        }
        // A leader that is not a member yet is at the origin.
        let nowhere = || Member { id: self.me, ..Member::default() };
        let me = self.workers.get(&self.me).map_or_else(nowhere, |worker| worker.member.clone());
        let hops = self.reach.hops(&me, &self.workers);
        self.workers.set_hops(|worker| hops.get(&worker.member.id).copied());
    }
}
