//! Assigns queued tasks to nodes, and keeps the queue and the leader's data about each node up to date.

use super::placement::{Candidates, policy};
use crate::MonotonicTime;
use crate::config::Placement;
use crate::ids::{NodeId, TaskId};
use crate::registry::Code;
use crate::scheduler::extensions::values::local_bytes;
use crate::scheduler::nodes::holdings::TaskCost;
use crate::scheduler::queue::deadlines::first_limit_ms;
use crate::scheduler::queue::lines::{Parked, Turn};
use crate::scheduler::queue::pending_tasks::{Head, NEVER, Place};
use crate::scheduler::{Scheduler, Step};
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::command::{Member, OnDuplicate, TaskSpec};
use crate::state::journal::entry::NEVER_MS;
use crate::task::mapped_function;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::iter::once;
use std::sync::Arc;

/// Kinds of tasks that may fail to find a node in one step. The rest waits for the next step.
const MAX_FAILURES: usize = 256;

impl Scheduler {
    /// What a task costs the node that holds it.
    pub(crate) fn cost_of(&mut self, spec: &TaskSpec) -> TaskCost {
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

    pub(crate) fn enqueue(&mut self, live: &ActiveTask, turn: Turn) {
        let task = live.spec.id;
        match live.replaced.as_deref().filter(|_| live.attempt == 0) {
            Some(replaced) => {
                self.replacements.wait(task, *replaced, NEVER);
                self.pending.wait_for_replaced(task, replaced.1);
            }
            None => self.enqueue_now(live, turn),
        }
    }

    /// Queues the tasks whose predecessors have ended.
    pub(crate) fn enqueue_successors(&mut self, step: &mut Step) {
        for task in self.replacements.check(step, &self.workers) {
            if let (Some(Place::Replacing(_)), Some(live)) =
                (self.pending.place(task), step.state.live().get(&task))
            {
                self.pending.remove(task);
                self.enqueue_now(live, Turn::Last);
            }
        }
    }

    fn enqueue_now(&mut self, live: &ActiveTask, turn: Turn) {
        if live.is_held {
            return self.pending.delay(live, NEVER);
        }
        if !self.scan.holds_back(live) && !self.pending.hold(&live.spec.function.name, live.spec.id)
        {
            let mut charge = self.cost_of(&live.spec);
            let has_other = |_: &_| {
                self.workers.values().any(|worker| {
                    worker.could_run(&charge)
                        && live.failed_on().all(|step| step.node != worker.member.id)
                })
            };
            // A retry keeps its place. At the end of a long queue, it could not show that its node is sick.
            charge.avoids = live
                .failed_on()
                .next_back()
                .map(|step| step.node)
                .filter(|_| live.story.skipped == 0)
                .filter(has_other);
            let turn = if charge.avoids.is_some() && live.attempt > 0 {
                Turn::Accepted(live.number)
            } else {
                turn
            };
            self.pending.push(live, turn, charge, &self.durations);
        }
    }

    /// A task holds large inputs while it waits for others. The tasks that compute those go first, one input after the
    /// other, so that few results wait in the store.
    pub(crate) fn prefer_inputs_of(&mut self, state: &ClusterState, consumer: TaskId) {
        let mut stack = vec![consumer];
        while let Some(task) = stack.pop() {
            let is_new = |_: &_| self.pending.prefer(task);
            let Some(live) = state.live().get(&task).filter(is_new) else { continue };
            let missing = live.spec.inputs.iter().rev().filter(|input| !input.has_come);
            stack.extend(missing.map(|input| input.task));
            if let Some(Place::Queued(_) | Place::Limited(_)) = self.pending.place(task) {
                self.pending.remove(task);
                self.enqueue(live, Turn::Last);
            }
        }
    }

    /// Takes the function's tasks out of the queue, and asks the nodes for those that have not started.
    pub(crate) fn on_paused(&mut self, state: &ClusterState, function: &str) {
        self.pending.pause(function);
        self.scan.restart();
        for live in state.assigned() {
            let name = live.spec.function.name.as_str();
            if [name, mapped_function(name)].contains(&function) && live.copy.is_none() {
                self.to_workers.ask_back(&mut self.workers, state, live.spec.id);
            }
        }
    }

    pub(crate) fn on_resumed(&mut self, function: &str) {
        self.pending.resume(function);
        self.scan.restart();
    }

    /// Queues a task, or delays it until it may start.
    pub(crate) fn enqueue_when_ready(&mut self, now: MonotonicTime, live: &ActiveTask, turn: Turn) {
        if live.is_blocked() {
            return;
        }
        let due = match live.ready_ms {
            NEVER_MS => NEVER,
            ready_ms => self.log_clock.moment(now, ready_ms),
        };
        if due <= now {
            return self.enqueue(live, turn);
        }
        self.pending.delay(live, due);
    }

    /// A task that was proposed for `node` will not go there.
    pub(crate) fn unburden(&mut self, node: NodeId, task: TaskId) {
        if let Some(worker) = self.workers.get_mut(&node) {
            worker.holds.give_up_on(task);
        }
    }

    /// Frees the slot reserved for a submission that did not become a task.
    pub(crate) fn withdraw(&mut self, task: TaskId) {
        if let Some(node) = self.pending.proposed_to(task) {
            self.pending.remove(task);
            self.unburden(node, task);
        }
    }

    /// The assignment proposed for `node` is void. The task returns to the queue, if it still exists.
    pub(crate) fn requeue_proposed(&mut self, state: &ClusterState, task: TaskId, node: NodeId) {
        if self.pending.proposed_to(task) == Some(node) {
            self.pending.remove(task);
            let waits = state.live().get(&task).filter(|live| live.holder.is_none());
            if let Some(live) = waits.filter(|live| !live.is_blocked()) {
                self.enqueue(live, Turn::Last);
            }
        }
    }

    /// Reserves a node for a new submission, if no queued task could use it.
    pub(crate) fn place_at_once(&mut self, step: &Step, spec: &TaskSpec) -> Option<NodeId> {
        self.follow_nodes();
        let is_next = self.pending.is_hopeless() && !self.scan.is_running();
        let must_queue = spec.limit.is_some()
            || spec.dedup_key.as_ref().is_some_and(|key| key.on_duplicate == OnDuplicate::Replace)
            || spec.given_id.as_ref().is_some_and(|given| given.renews.is_some())
            || self.values.holds_back(spec)
            || self.pending.paused(&spec.function.name).is_some();
        if !self.proposals.may_assign() || !is_next || must_queue {
            return None;
        }
        let charge = self.cost_of(spec);
        let avoided = self.avoided(step.now, (spec, None), &charge);
        let node = self.choose(step, (&charge, &avoided), spec, false).ok()?;
        self.failing_nodes.on_chosen(step.now, &spec.function, node);
        self.pending.propose_new(spec.id, node);
        self.reserve(node, spec.id, charge);
        Some(node)
    }

    /// Assigns queued tasks until no node has room.
    pub(crate) fn place_waiting(&mut self, step: &mut Step) {
        let mut commands = Vec::new();
        // If one task finds no place, others with the same needs will not either.
        let mut failed = BTreeSet::new();
        self.follow_nodes();
        self.pending.follow_limits(step.now, &self.log_clock, step.state);
        let mut skipped = 0;
        self.has_more_to_place = false;
        while self.proposals.may_assign() && failed.len() < MAX_FAILURES {
            let Some((head, charge)) = self.pending.head(self.policy().longest_first) else {
                break;
            };
            if commands.len() + skipped == self.slice {
                self.has_more_to_place = true;
                break;
            }
            let Head { task, is_limited, .. } = head;
            let waits = step.state.live().get(&task).filter(|live| live.holder.is_none());
            let Some(live) = waits else {
                // The log has decided about the task in the meantime; the change will arrive.
                self.pending.drop_head(head);
                skipped += 1;
                continue;
            };
            if self.set_aside(step.now, head, live) {
                self.pending.follow_limits(step.now, &self.log_clock, step.state);
                skipped += 1;
                continue;
            }
            let able = self.pools.who_runs(&charge.code);
            let avoided = self.avoided(step.now, (&live.spec, Some(live)), &charge);
            let like = (
                charge.needs.clone(),
                able,
                avoided.clone(),
                is_limited,
                charge.timeout_class,
                charge.share,
            );
            if failed.contains(&like) || self.values.holds_back(&live.spec) {
                self.pending.park(head, Parked::NoPlace);
                continue;
            }
            match self.choose(step, (&charge, &avoided), &live.spec, is_limited) {
                Ok(to) => {
                    self.failing_nodes.on_chosen(step.now, &live.spec.function, to);
                    self.pending.propose_head(head, to);
                    self.durations.note_proposed(step.now, task);
                    self.reserve(to, task, charge);
                    if is_limited {
                        self.pending.follow_limits(step.now, &self.log_clock, step.state);
                    }
                    commands.push(self.assignment(live, to));
                }
                // Later tasks of its limit pass it only if no member could run it, even one that is away for a moment.
                Err(_)
                    if is_limited
                        && self.workers.values().any(|worker| worker.could_run(&charge)) =>
                {
                    self.pending.park(head, Parked::NoPlace);
                    failed.insert(like);
                }
                Err(why) => {
                    self.pending.park(head, why);
                    if is_limited {
                        self.pending.follow_limits(step.now, &self.log_clock, step.state);
                    }
                    // After `NoOffer` the other lines are still tried, so that each is marked as well.
                    if why == Parked::NoPlace && charge.avoids.is_none() {
                        failed.insert(like);
                    }
                }
            }
        }
        step.out.propose(commands);
    }

    /// Takes a task out of the queue that is overdue or paused. Among many, its slice may not have come yet.
    fn set_aside(&mut self, now: MonotonicTime, head: Head, live: &ActiveTask) -> bool {
        let function = &live.spec.function.name;
        if first_limit_ms(live).is_some_and(|by_ms| by_ms <= self.log_clock.log_ms(now)) {
            self.pending.drop_head(head);
            self.deadlines.track(now, &self.log_clock, live);
            true
        } else if self.pending.paused(function).is_some() {
            self.pending.drop_head(head);
            self.pending.hold(function, head.task)
        } else {
            false
        }
    }

    pub(crate) fn policy(&self) -> super::placement::Policy {
        policy(self.config.placement, self.pools.has_unreached())
    }

    /// The nodes that meet the needs of a task.
    pub(crate) fn candidates<'a>(&'a self, charge: &'a TaskCost) -> Candidates<'a> {
        let (limits, queued) = (self.limits.get(), self.pending.queue().len());
        Candidates::new(&self.workers, &self.pools, &self.durations, charge, limits, queued)
    }

    fn choose(
        &mut self,
        step: &Step,
        (charge, avoided): (&TaskCost, &[NodeId]),
        spec: &TaskSpec,
        is_limited: bool,
    ) -> Result<NodeId, Parked> {
        // In the queue of a node a task would keep a place of its limit from others.
        let policy = if is_limited { policy(Placement::Lpt, false) } else { self.policy() };
        // `self.candidates` would borrow the generator of random numbers too.
        let (limits, queued) = (self.limits.get(), self.pending.queue().len());
        let candidates =
            Candidates::new(&self.workers, &self.pools, &self.durations, charge, limits, queued)
                .but(avoided)
                .lasting_until(self.needed_until(step.now, spec));
        // The policy might never choose the node whose probe is due.
        for (node, _) in self
            .failing_nodes
            .bans_of(&spec.function)
            .filter(|(node, ban)| ban.is_sick && ban.is_lifted && !avoided.contains(node))
        {
            if candidates.idle().any(|worker| worker.member.id == node) {
                return Ok(node);
            }
        }
        if let Some(share) = charge.share.filter(|_| !step.state.is_paused_workflow(spec)) {
            let why = if candidates.is_empty() { Parked::NoOffer } else { Parked::NoPlace };
            return candidates.for_share(share, self.pending.has_passed()).ok_or(why);
        }
        match policy.choose(&candidates, &mut self.chance) {
            // The policy would choose the same node again, while another may have the code that fits.
            Some(node) if step.state.is_paused_workflow(spec) => {
                let idle: Vec<NodeId> = candidates.idle().map(|worker| worker.member.id).collect();
                Ok(idle.get(self.chance.below(idle.len().max(1))).copied().unwrap_or(node))
            }
            Some(node)
                if spec.has_large_arguments() && self.config.placement != Placement::Random =>
            {
                // A node that has more of the values on its machine saves their transfer. A task that must wait anyway
                // waits there. Without a store, that would queue all tasks with large values on the voters.
                let Some(chosen) = self.workers.get(&node) else { return Ok(node) };
                let may_wait =
                    step.state.uses_store() && !is_limited && !candidates.is_idle(chosen);
                let able = candidates.first().filter(|worker| {
                    candidates.is_idle(worker) || (may_wait && candidates.has_short_queue(worker))
                });
                let local_bytes = local_bytes(step.state, &self.workers, &self.voters, spec);
                let best = once(chosen).chain(able).min_by_key(|w| Reverse(local_bytes(w)));
                Ok(best.map_or(node, |worker| worker.member.id))
            }
            Some(node) => Ok(node),
            None if candidates.is_empty() => Err(Parked::NoOffer),
            None => Err(Parked::NoPlace),
        }
    }

    fn reserve(&mut self, node: NodeId, task: TaskId, charge: TaskCost) {
        if let Some(worker) = self.workers.get_mut(&node) {
            worker.holds.expect(task, charge);
        }
        self.derive();
    }

    /// Updates the pools from the nodes.
    fn derive(&mut self) {
        let cap = self.config.limits.node_queue;
        self.pools.follow(&mut self.workers, &self.durations, &self.reach, cap);
    }

    /// Updates the pools, and the queue for tasks that may find a node now.
    pub(crate) fn follow_nodes(&mut self) {
        self.look_around();
        if !self.workers.has_changed() {
            return;
        }
        let offers = self.pools.offers_version();
        self.derive();
        self.pending.unpark(offers != self.pools.offers_version());
    }

    /// Computes again which nodes are in reach, if a node joined, moved or left.
    fn look_around(&mut self) {
        if !self.reach.take_outdated() {
            return;
        }
        // A leader that is not a member yet is at the origin.
        let nowhere = || Member { id: self.me, ..Member::default() };
        let me = self.workers.get(&self.me).map_or_else(nowhere, |worker| worker.member.clone());
        let hops = self.reach.hops(&me, &self.workers);
        self.workers.set_hops(|worker| hops.get(&worker.member.id).copied());
    }
}
