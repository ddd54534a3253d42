//! Takes tasks from the queue, in its order, and chooses a node for each in three steps: filter, prefer, apply the
//! policy.
//!
//! The choice is only a proposal. The node gets the task once the log has committed it; see `moves.rs`.
//!
//! The *head* is the first task of the queue. If it finds no node, its group of similar tasks is *parked*: skipped
//! until some node changes. A *probe* is a task that tests a node on which its function kept failing.

use super::candidates::Candidates;
use super::durations::Kind;
use super::placement::Policy;
use super::preference::Preference;
use super::size_classes::SizeClass;
use crate::MonotonicTime;
use crate::config::Placement;
use crate::ids::NodeId;
use crate::registry::Code;
use crate::scheduler::custom::{CustomPlacement, TaskView, WorkerView};
use crate::scheduler::hooks::Hooks;
use crate::scheduler::nodes::{Footprint, TaskCost};
use crate::scheduler::queue::{Head, Parked};
use crate::scheduler::{Scheduler, Step};
use crate::state::active::ActiveTask;
use crate::state::command::{Member, TaskSpec};
use std::collections::BTreeSet;
use std::sync::Arc;

/// See [`Scheduler::stays_with_leader`].
const SHORT_US: u64 = 1_000;

/// Different demands that may find no node in one step. The rest waits for the next step.
const MAX_FAILURES: usize = 256;

/// All that decides whether a task finds a place. If a task finds none, others with its demand will not in that step.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Demand {
    footprint: Footprint,
    /// The registries that can run the task; `None`: all can.
    registries: Option<Vec<usize>>,
    avoided: Vec<NodeId>,
    keeps_order: bool,
    /// These two are set only if they decide whether a reservation lets the task pass.
    kind: Option<Kind>,
    is_child: bool,
}

impl Scheduler {
    /// Reserves a node for a new submission, if no queued task could use it. Then one entry of the log both accepts and
    /// assigns the task.
    pub(crate) fn place_at_once(&mut self, step: &Step, spec: &TaskSpec) -> Option<NodeId> {
        self.refresh_nodes(step.now);
        if self.must_queue(spec) {
            return None;
        }
        let is_next = self.pending.has_nothing_to_place()
            && !self.proposals.has_unplaced()
            && !self.scan.is_running();
        if is_next && self.proposals.may_assign() {
            let cost = self.cost_of(spec);
            let avoided = self.avoided(step.now, (spec, None), &cost);
            match self.choose(step, spec, &cost, &avoided) {
                Ok(node) => {
                    self.reserve_chosen(step.now, spec, None, node, cost);
                    return Some(node);
                }
                Err(Parked::NoOffer) => return None,
                Err(Parked::NoPlace) => {}
            }
        }
        self.proposals.note_unplaced();
        None
    }

    /// Assigns queued tasks until no node has room.
    pub(crate) fn place_waiting(&mut self, step: &mut Step) {
        // Most steps have nothing to place, and even an empty set costs time to drop.
        let (mut unplaced, mut handled) = (None::<BTreeSet<Demand>>, 0);
        self.refresh_nodes(step.now);
        self.refresh_queue(step);
        self.pending.update_accounts(step.now);
        self.review_reservations(step);
        self.has_more_to_place = false;
        while self.proposals.may_assign()
            && unplaced.as_ref().is_none_or(|it| it.len() < MAX_FAILURES)
        {
            let order = (self.policy().order, &self.durations);
            let Some((head, mut cost)) = self.pending.head(step.now, order) else { break };
            if handled == self.options.slice {
                self.has_more_to_place = true;
                break;
            }
            let Some(live) = step.task(head.task).filter(|live| live.holder.is_none()) else {
                // The log has decided about the task in the meantime; the change will arrive.
                self.pending.drop_head(head);
                handled += 1;
                continue;
            };
            // The cost is that of the group, whose amounts differ.
            cost.needs.clone_from(&live.spec.needs);
            // Ancestors that end lower the depth of all below them. Each finds that out when its turn comes.
            if self.set_aside(step.now, head, live)
                || (cost.is_child
                    && self.pending.demote(head, live, step.state.depth_of(&live.spec), &cost))
            {
                handled += 1;
            } else if cost.size_class.as_ref().is_some_and(|class| class.is_outdated(&self.pools)) {
                cost.size_class = SizeClass::of(&cost, &self.pools).map(Arc::new);
                self.pending.push_again(head, live, live.spec.depth(), cost);
                handled += 1;
            } else if let Some(node) =
                self.place(step, (head, live), cost, unplaced.get_or_insert_default())
            {
                step.out.propose([self.assignment(live, node)]);
                handled += 1;
            }
            self.refresh_queue(step);
        }
    }

    /// Reserves a node for the first task of the queue. If there is none, its group is parked, so that others go first.
    fn place(
        &mut self,
        step: &Step,
        (head, live): (Head, &ActiveTask),
        cost: TaskCost,
        unplaced: &mut BTreeSet<Demand>,
    ) -> Option<NodeId> {
        let (spec, keeps_order) = (&*live.spec, self.keeps_order(&live.spec));
        let may_pass = !self.reservations.is_empty() && !cost.in_order;
        let demand = Demand {
            footprint: cost.footprint(),
            registries: self.pools.who_runs(&cost.code),
            avoided: self.avoided(step.now, (spec, Some(live)), &cost),
            keeps_order,
            kind: may_pass.then_some(cost.kind),
            is_child: may_pass && cost.is_child,
        };
        if unplaced.contains(&demand) || self.must_wait(spec) {
            self.pending.park(head, Parked::NoPlace);
            return None;
        }
        let why = match self.choose(step, spec, &cost, &demand.avoided) {
            Ok(node) => {
                self.reserve_chosen(step.now, spec, Some(head), node, cost);
                if self.update_reservations(step.now, spec, node) {
                    // Earlier tasks may have waited for that reservation.
                    unplaced.clear();
                    self.pending.unpark(false);
                }
                return Some(node);
            }
            Err(why) => why,
        };
        self.reserve_if_wide(step.now, spec, &cost, &demand.avoided);
        // Later tasks pass such a task only if no member could run it, even one that is away for a moment.
        let blocks = keeps_order && self.workers.values().any(|worker| worker.could_run(&cost));
        self.pending.park(head, if blocks { Parked::NoPlace } else { why });
        // After `NoOffer` the other groups are still tried, so that each is marked as well.
        if blocks || (why == Parked::NoPlace && cost.avoids.is_none()) {
            unplaced.insert(demand);
        }
        None
    }

    /// The node for a task, or why there is none.
    fn choose(
        &mut self,
        step: &Step,
        spec: &TaskSpec,
        cost: &TaskCost,
        avoided: &[NodeId],
    ) -> Result<NodeId, Parked> {
        // 1. Filter: the nodes that may get the task.
        let candidates = self.filter(step.now, spec, cost, avoided);
        // 2. Prefer: most tasks have no preference among them.
        let preference = match self.due_probe(spec, &candidates) {
            Some(node) => Preference::Only(Some(node)),
            None => self.prefer(step.state, spec, &candidates),
        };
        // 3. Apply the policy.
        let policy = if self.keeps_order(spec) { Policy::WINDOW } else { self.policy() };
        let mut rng = self.rng.clone();
        let chosen = match (&self.options.policies.placement, preference) {
            (Some(custom), Preference::None) => self.ask_custom(&**custom, spec, &candidates),
            (None, Preference::None) if self.stays_with_leader(step, &candidates) => Some(self.me),
            (_, preference) => preference.choose(policy, &candidates, &mut rng),
        };
        let why_not = if candidates.is_empty() { Parked::NoOffer } else { Parked::NoPlace };
        self.rng = rng;
        chosen.ok_or(why_not)
    }

    /// A short task that is alone in the cluster would spend more time on its way to another node than running.
    fn stays_with_leader(&self, step: &Step, from: &Candidates<'_>) -> bool {
        step.state.live().is_empty()
            && matches!(self.options.config.placement, Placement::Auto)
            && self.durations.known_us(from.cost.kind).is_some_and(|us| us < SHORT_US)
            && from.idle().any(|it| it.member.id == self.me && it.wait_us(&self.durations) == 0)
    }

    fn ask_custom(
        &self,
        custom: &dyn CustomPlacement,
        spec: &TaskSpec,
        from: &Candidates<'_>,
    ) -> Option<NodeId> {
        let view = |worker| WorkerView::of(worker, &self.durations);
        let nodes = Vec::from_iter(from.all().into_iter().map(view));
        if nodes.is_empty() {
            return None;
        }
        let task = TaskView {
            id: spec.id,
            slots: from.cost.slots(),
            expected_us: self.durations.expected_us(from.cost.kind),
            may_wait: self.workers.values().any(|worker| worker.assigned_count() > 0),
        };
        Some(nodes.get(custom.choose(&task, &nodes)?)?.member.id)
    }

    /// The nodes that meet the needs of a task.
    pub(crate) fn candidates<'a>(&'a self, cost: &'a TaskCost) -> Candidates<'a> {
        let bounds = (self.limits.get().node_queue, self.window_bytes());
        let queued = self.pending.queue().len();
        Candidates::new(&self.workers, &self.pools, &self.durations, cost, bounds, queued)
            .beside(&self.reservations, self.pending.accounts.is_contended())
    }

    /// The candidates that are not avoided, and will not stop before the task's timeout is over.
    pub(crate) fn filter<'a>(
        &'a self,
        now: MonotonicTime,
        spec: &TaskSpec,
        cost: &'a TaskCost,
        avoided: &'a [NodeId],
    ) -> Candidates<'a> {
        self.candidates(cost).but(avoided, self.needed_until(now, spec))
    }

    /// An idle node on which the function kept failing, and that may try again. The policy might never choose it.
    fn due_probe(&self, spec: &TaskSpec, candidates: &Candidates<'_>) -> Option<NodeId> {
        let due = self
            .failing_nodes
            .bans_of(&spec.function)
            .filter(|(_, ban)| ban.is_sick && ban.is_lifted);
        due.map(|(node, _)| node)
            .find(|node| candidates.idle().any(|worker| worker.member.id == *node))
    }

    pub(crate) fn policy(&self) -> Policy {
        match self.options.policies.placement {
            // It differs from `random` only in its choice.
            Some(_) => Policy::RANDOM,
            None => Policy::of(self.options.config.placement, self.pools.has_unreached()),
        }
    }

    /// The cost of a task for the node that holds it.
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
        let mut cost = TaskCost::of(spec, kind, code.clone());
        if !self.options.config.fair_shares {
            cost.account.client = 0;
        }
        cost
    }

    /// Updates the pools, and the queue for tasks that may find a node now.
    pub(crate) fn refresh_nodes(&mut self, now: MonotonicTime) {
        self.update_reach();
        if !self.workers.has_changed() {
            return;
        }
        let offers = self.pools.offers_version();
        self.update_pools(now);
        self.pending.unpark(offers != self.pools.offers_version());
    }

    /// Updates the pools and the accounts of the clients from the nodes.
    pub(crate) fn update_pools(&mut self, now: MonotonicTime) {
        self.workers
            .take_charges(|account, charge| self.pending.accounts.charge(now, account, charge));
        let cap = self.options.config.limits.node_queue;
        self.pools.follow(&mut self.workers, &self.durations, &self.reach, cap);
    }

    /// Computes again which nodes are in reach, if a node joined, moved or left.
    fn update_reach(&mut self) {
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
