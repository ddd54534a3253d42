//! Sorted sets of nodes: by how much they want work, and by how much work they can give away. Each change of a node
//! updates its entry, so that no step for a single task looks at all nodes. The *rank* of a node is its key in the
//! first order. Its *surplus*, the waiting work that others may steal, is its key in the second.

use super::durations::Durations;
use super::reach::{Cell, Reach};
use crate::ids::NodeId;
use crate::registry::{Code, Registry};
use crate::rng::SeededRng;
use crate::scheduler::nodes::{TaskCost, WorkerState, Workers};
use crate::scheduler::sorted_vec_map::SortedVecMap;
use crate::scheduler::steal::waiting_us;
use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Sort key of nodes that may get work. The lowest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// The largest share in use of any resource, in thousandths.
    scarce: u64,
    tier: Tier,
    /// How long one more task would wait there.
    wait_us: u64,
    /// Grows as the node gets slower.
    slowness: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Tier {
    IdleSlot,
    NoTaskWaits,
    TasksWait,
    Stalled,
}

/// What a node offers. Nodes with equal offers suit the same tasks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Offer {
    slots: u32,
    registry: Option<Arc<Registry>>,
    labels: BTreeMap<String, String>,
    resources: BTreeMap<String, u64>,
}

/// Most different registries before nodes are grouped by their offers.
const REGISTRIES: usize = 8;

impl Rank {
    /// The key without resources, to compare all nodes by their waiting time.
    fn plain(self) -> Self {
        Rank { scarce: 0, ..self }
    }
}

impl Offer {
    fn of(worker: &WorkerState) -> Self {
        let member = &worker.member;
        Offer {
            slots: member.slots.max(1),
            registry: worker.registry.clone(),
            labels: member.labels.clone(),
            resources: member.resources.clone(),
        }
    }

    fn is_of(&self, worker: &WorkerState) -> bool {
        let member = &worker.member;
        self.slots == member.slots.max(1)
            && self.registry == worker.registry
            && are_equal(&self.labels, &member.labels)
            && are_equal(&self.resources, &member.resources)
    }

    /// True if an idle node with this offer could run the task.
    fn meets(&self, cost: &TaskCost) -> bool {
        let has = |name: &String, amount: &u64| {
            self.resources.get(name).is_some_and(|offered| offered >= amount)
        };
        let met = cost.needs.as_ref().is_none_or(|needs| {
            needs.slots <= self.slots
                && needs.labels.iter().all(|(name, value)| self.labels.get(name) == Some(value))
                && needs.resources.iter().all(|(name, amount)| has(name, amount))
        });
        met && knows(&self.registry, &cost.code)
    }
}

/// Most nodes have no labels and no resources, and `==` builds two iterators even then.
fn are_equal<T: PartialEq>(one: &BTreeMap<String, T>, other: &BTreeMap<String, T>) -> bool {
    (one.is_empty() && other.is_empty()) || one == other
}

fn knows(registry: &Option<Arc<Registry>>, code: &Code) -> bool {
    registry.as_ref().is_none_or(|registry| registry.runs(code))
}

/// The entries of one node in the sorted sets.
#[derive(Clone, Debug, PartialEq)]
struct IndexEntry {
    eligible: Option<(Arc<Offer>, Rank)>,
    /// True if the node takes more work, however much waits there.
    has_room: bool,
    /// True if the node could get work, but is out of the leader's reach.
    unreached: bool,
    /// See [`WorkerState::is_far`].
    is_far: bool,
    /// The work that other nodes may steal, in microseconds.
    surplus: Option<(Cell, u64)>,
}

/// Nodes that may get work.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    order: BTreeSet<(Rank, NodeId)>,
    /// Nodes whose queue is not full, unsorted, for random draws.
    roomy: Vec<NodeId>,
    /// The index of each of them in `roomy`.
    places: BTreeMap<NodeId, usize>,
}

impl Pool {
    /// Nodes in the order of their [`Rank`].
    pub(crate) fn by_rank(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.order.iter().map(|(_, node)| *node)
    }

    /// The nodes whose queue is not full, by their ids.
    pub(super) fn all_roomy(&self) -> impl Iterator<Item = &NodeId> {
        self.places.keys()
    }

    fn insert(&mut self, node: NodeId, rank: Rank, has_room: bool) {
        self.order.insert((rank, node));
        self.note_room(node, has_room);
    }

    fn remove(&mut self, node: NodeId, rank: Rank) {
        self.order.remove(&(rank, node));
        self.note_room(node, false);
    }

    fn move_to(&mut self, node: NodeId, from: Rank, to: Rank) {
        if from != to {
            self.order.remove(&(from, node));
            self.order.insert((to, node));
        }
    }

    fn note_room(&mut self, node: NodeId, has_room: bool) {
        if has_room {
            self.places.entry(node).or_insert_with(|| {
                self.roomy.push(node);
                self.roomy.len() - 1
            });
        } else if let Some(at) = self.places.remove(&node) {
            self.roomy.swap_remove(at);
            if let Some(moved) = self.roomy.get(at) {
                self.places.insert(*moved, at);
            }
        }
        debug_assert_eq!(self.places.len(), self.roomy.len());
    }
}

#[derive(Debug, Default)]
pub(crate) struct Pools {
    entries: SortedVecMap<NodeId, Box<IndexEntry>>,
    all: Pool,
    /// True once a task has needs or nodes have different registries. Only then are nodes grouped by their offers.
    apart: bool,
    by_offer: BTreeMap<Arc<Offer>, Pool>,
    /// The different registries, with the number of nodes that have each.
    registries: BTreeMap<Option<Arc<Registry>>, usize>,
    unreached: usize,
    slots: u64,
    /// Number of far nodes.
    far: usize,
    surplus: BTreeMap<Cell, BTreeSet<(Reverse<u64>, NodeId)>>,
    victim_count: usize,
    /// Increases with every change of the offers.
    offers_version: u64,
    /// Nodes that have more work to give away than before.
    new_victims: BTreeSet<NodeId>,
}

impl Pools {
    pub(crate) fn follow(
        &mut self,
        workers: &mut Workers,
        durations: &Durations,
        reach: &Reach,
        node_queue: u64,
    ) {
        while let Some(node) = workers.pop_changed() {
            let old = self.entries.get(node);
            let known = old.and_then(|entry| entry.eligible.as_ref()).map(|(offer, _)| offer);
            let new = workers
                .get(&node)
                .map(|worker| entry_of(worker, known, durations, reach, node_queue));
            if old.map(|entry| &**entry) == new.as_ref() {
                continue;
            }
            let had = old.and_then(|entry| entry.surplus).map(|(_, work_us)| work_us);
            match new {
                Some(entry) => {
                    let has = entry.surplus.map(|(_, work_us)| work_us);
                    match has > had {
                        true => self.new_victims.insert(node),
                        false => has.is_none() && self.new_victims.remove(&node),
                    };
                    self.replace(node, entry);
                }
                None => self.remove(node),
            }
        }
        if self.registries.len() > 1 {
            self.tell_apart();
        }
    }

    /// Groups nodes by their offers from now on.
    pub(super) fn tell_apart(&mut self) {
        if std::mem::replace(&mut self.apart, true) {
            return;
        }
        self.offers_version += 1;
        for (node, entry) in self.entries.iter() {
            if let Some((offer, rank)) = &entry.eligible {
                let pool = self.by_offer.entry(offer.clone()).or_default();
                pool.insert(node, *rank, entry.has_room);
            }
        }
    }

    pub(crate) fn all(&self) -> &Pool {
        &self.all
    }

    /// Pools whose nodes could run the task when idle.
    pub(super) fn meeting(&self, cost: &TaskCost) -> Vec<&Pool> {
        if cost.needs.is_none() && self.who_runs(&cost.code).is_none() {
            return vec![&self.all];
        }
        self.by_offer.iter().filter(|(offer, _)| offer.meets(cost)).map(|(_, pool)| pool).collect()
    }

    /// For each offer, how many such tasks an idle node holds at once.
    pub(super) fn at_once_by_offer(&self, cost: &TaskCost) -> impl Iterator<Item = u64> {
        self.by_offer.keys().map(|offer| {
            let resources = cost.needs.iter().flat_map(|needs| &needs.resources);
            let counts = resources
                .filter_map(|(name, amount)| offer.resources.get(name)?.checked_div(*amount));
            let by_slots = u64::from(offer.slots) / cost.slots() * cost.per_slot();
            if offer.meets(cost) { counts.fold(by_slots, u64::min) } else { 0 }
        })
    }

    /// Positions of the registries that can run this code; `None`: all can.
    pub(super) fn who_runs(&self, code: &Code) -> Option<Vec<usize>> {
        if self.registries.len() <= REGISTRIES && self.registries.keys().all(|r| knows(r, code)) {
            return None;
        }
        let able = self.registries.keys().enumerate().filter(|(_, registry)| knows(registry, code));
        Some(able.map(|(at, _)| at).collect())
    }

    /// True if some node could get work, but is out of the leader's reach.
    pub(super) fn has_unreached(&self) -> bool {
        self.unreached > 0
    }

    /// True if some node is far from the leader.
    pub(super) fn has_far(&self) -> bool {
        self.far > 0
    }

    /// Slots of all nodes that may get work.
    pub(crate) fn slots(&self) -> u64 {
        self.slots
    }

    /// Changes whenever a kind of offer appears or disappears.
    pub(super) fn offers_version(&self) -> u64 {
        self.offers_version
    }

    pub(crate) fn has_new_victims(&self) -> bool {
        !self.new_victims.is_empty()
    }

    /// Nodes that have more work to give away than at the last call.
    pub(crate) fn take_new_victims(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.new_victims)
    }

    /// Number of nodes with work to give away.
    pub(crate) fn victim_count(&self) -> usize {
        self.victim_count
    }

    /// Nodes in `cells` with work to give away: at most `most` from each cell, the one with most work first.
    pub(crate) fn victims_around<'a>(
        &'a self,
        cells: &'a [Cell],
        most: usize,
    ) -> impl Iterator<Item = (u64, NodeId)> + 'a {
        let here = cells.iter().filter_map(|cell| self.surplus.get(cell));
        here.flat_map(move |surplus| surplus.iter().take(most))
            .map(|(Reverse(work_us), node)| (*work_us, *node))
    }

    /// Replaces the entries of `node`. Unchanged ones are not touched.
    fn replace(&mut self, node: NodeId, entry: IndexEntry) {
        let Some(old) = self.entries.get(node) else { return self.insert(node, entry) };
        let (from, to, offer) = match (&old.eligible, &entry.eligible) {
            (Some((was, from)), Some((is, to))) if was == is && old.is_far == entry.is_far => {
                (from, to, is)
            }
            _ => {
                self.remove(node);
                return self.insert(node, entry);
            }
        };
        let turns = old.has_room != entry.has_room;
        self.all.move_to(node, from.plain(), to.plain());
        if turns {
            self.all.note_room(node, entry.has_room);
        }
        if let Some(pool) = self.by_offer.get_mut(offer) {
            pool.move_to(node, *from, *to);
            if turns {
                pool.note_room(node, entry.has_room);
            }
        }
        let surplus = old.surplus;
        if surplus != entry.surplus {
            self.unlist(node, surplus);
            self.list(node, entry.surplus);
        }
        if let Some(old) = self.entries.get_mut(node) {
            **old = entry;
        }
    }

    fn insert(&mut self, node: NodeId, entry: IndexEntry) {
        debug_assert!(
            entry.eligible.is_none() || !entry.unreached,
            "pools have only nodes in reach"
        );
        debug_assert!(self.apart || self.by_offer.is_empty());
        if let Some((offer, rank)) = &entry.eligible {
            self.slots += u64::from(offer.slots);
            let alike = self.registries.entry(offer.registry.clone()).or_default();
            *alike += 1;
            self.offers_version += u64::from(*alike == 1);
            self.all.insert(node, rank.plain(), entry.has_room);
            if self.apart {
                self.offers_version += u64::from(!self.by_offer.contains_key(offer));
                self.by_offer.entry(offer.clone()).or_default().insert(node, *rank, entry.has_room);
            }
        }
        self.unreached += usize::from(entry.unreached);
        self.far += usize::from(entry.is_far);
        self.list(node, entry.surplus);
        self.entries.insert(node, Box::new(entry));
    }

    fn remove(&mut self, node: NodeId) {
        let Some(entry) = self.entries.remove(node) else { return };
        if let Some((offer, rank)) = &entry.eligible {
            self.slots -= u64::from(offer.slots);
            if let Some(alike) = self.registries.get_mut(&offer.registry) {
                *alike -= 1;
                if *alike == 0 {
                    self.registries.remove(&offer.registry);
                    self.offers_version += 1;
                }
            }
            self.all.remove(node, rank.plain());
            if let Some(pool) = self.by_offer.get_mut(offer) {
                pool.remove(node, *rank);
                if pool.order.is_empty() {
                    self.by_offer.remove(offer);
                    self.offers_version += 1;
                }
            }
        }
        self.unreached -= usize::from(entry.unreached);
        self.far -= usize::from(entry.is_far);
        self.unlist(node, entry.surplus);
    }

    fn list(&mut self, node: NodeId, surplus: Option<(Cell, u64)>) {
        if let Some((cell, work_us)) = surplus {
            self.surplus.entry(cell).or_default().insert((Reverse(work_us), node));
            self.victim_count += 1;
        }
    }

    fn unlist(&mut self, node: NodeId, surplus: Option<(Cell, u64)>) {
        if let Some((cell, work_us)) = surplus
            && let Some(there) = self.surplus.get_mut(&cell)
        {
            self.victim_count -= usize::from(there.remove(&(Reverse(work_us), node)));
            if there.is_empty() {
                self.surplus.remove(&cell);
            }
        }
    }
}

fn entry_of(
    worker: &WorkerState,
    known: Option<&Arc<Offer>>,
    durations: &Durations,
    reach: &Reach,
    node_queue: u64,
) -> IndexEntry {
    let reached = worker.hops.is_some();
    let eligible = (worker.eligible() && reached).then(|| {
        let member = &worker.member;
        let offer = match known.filter(|offer| offer.is_of(worker)) {
            Some(offer) => offer.clone(),
            None => Arc::new(Offer::of(worker)),
        };
        let rank = Rank {
            scarce: worker.holds.taken().dominant_share(member),
            tier: tier(worker),
            wait_us: worker.wait_us(durations),
            slowness: (1_000.0 / worker.speed.ratio()) as u32,
        };
        (offer, rank)
    });
    let surplus = (worker.answers() && worker.queued() > 0).then(|| {
        let waiting_us = worker.time_us(waiting_us(worker, durations) / worker.slots());
        (reach.cell(worker.member.position), waiting_us)
    });
    IndexEntry {
        eligible,
        has_room: (worker.assigned_count() as u64) < node_queue,
        unreached: worker.eligible() && !reached,
        is_far: worker.is_far(),
        surplus,
    }
}

fn tier(worker: &WorkerState) -> Tier {
    match worker.holds.slots().cmp(&worker.slots()) {
        Ordering::Less => Tier::IdleSlot,
        _ if worker.is_stalled => Tier::Stalled,
        Ordering::Equal => Tier::NoTaskWaits,
        Ordering::Greater => Tier::TasksWait,
    }
}

/// A random node whose queue is not full, from all `pools`.
pub(crate) fn draw(pools: &[&Pool], rng: &mut SeededRng) -> Option<NodeId> {
    let total = pools.iter().map(|pool| pool.roomy.len()).sum();
    let at = if total == 0 { return None } else { rng.below(total) };
    pools.iter().flat_map(|pool| &pool.roomy).nth(at).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MonotonicTime;
    use crate::config::Config;
    use crate::ids::{FencingToken, TaskId};
    use crate::load::Position;
    use crate::state::command::Member;

    /// Computes the contents of [`Pools`] from all nodes, and compares.
    fn check(pools: &Pools, workers: &Workers, durations: &Durations) {
        let mut wanting: Vec<&WorkerState> =
            workers.values().filter(|worker| worker.eligible() && worker.hops.is_some()).collect();
        wanting.sort_by_key(|worker| (tier(worker), worker.wait_us(durations), worker.member.id));
        let wanting: Vec<NodeId> = wanting.iter().map(|worker| worker.member.id).collect();
        assert_eq!(pools.all().by_rank().collect::<Vec<_>>(), wanting);
        let mut roomy: Vec<NodeId> = pools.all().roomy.clone();
        roomy.sort_unstable();
        let room = |node: &&NodeId| workers[*node].assigned_count() < 5;
        let mut expected: Vec<NodeId> = wanting.iter().filter(room).copied().collect();
        expected.sort_unstable();
        assert_eq!(roomy, expected);
        let surplus =
            workers.values().filter(|worker| worker.answers() && worker.queued() > 0).count();
        assert_eq!(pools.victim_count(), surplus);
        assert_eq!(pools.has_far(), workers.values().any(WorkerState::is_far));
        let unreached = workers.values().any(|worker| worker.eligible() && worker.hops.is_none());
        assert_eq!(pools.has_unreached(), unreached);
        let mut apart: Vec<NodeId> = pools.by_offer.values().flat_map(Pool::by_rank).collect();
        apart.sort_unstable();
        let mut eligible = wanting;
        eligible.sort_unstable();
        assert_eq!(apart, if pools.apart { eligible } else { Vec::new() });
        let room = pools.by_offer.values().map(|pool| pool.roomy.len()).sum::<usize>();
        assert_eq!(room, if pools.apart { roomy.len() } else { 0 });
    }

    #[test]
    fn after_any_change_the_orders_are_those_of_a_fresh_look() {
        let (durations, reach) = (Durations::default(), Reach::new(&Config::default()));
        let (mut pools, mut workers) = (Pools::default(), Workers::default());
        let mut rng = SeededRng::seeded(5);
        for round in 0..5_000u128 {
            if round == 1_000 {
                pools.tell_apart();
            }
            let id = NodeId(rng.below(12) as u64 + 1);
            let task = TaskId(rng.below(9) as u128 + 1);
            match (rng.below(10), workers.get_mut(&id)) {
                (0, _) => {
                    let position = Position { x: id.0 as f64, y: 0.0 };
                    let slots = 1 + (id.0 % 3) as u32;
                    let member = Member { id, slots, position, ..Member::default() };
                    let mut worker = WorkerState::new(member, MonotonicTime(0));
                    (worker.open, worker.hops) = (true, Some(1));
                    workers.insert(worker);
                }
                (1, _) => drop(workers.remove(&id)),
                (2, Some(worker)) => worker.open = !worker.open,
                (3, Some(worker)) => worker.status.draining = !worker.status.draining,
                (4, Some(worker)) => worker.hops = worker.hops.xor(Some(1)),
                (5, Some(worker)) => worker.holds.expect(task, TaskCost::default()),
                (6, Some(worker)) => {
                    worker.holds.hold(
                        MonotonicTime(0),
                        task,
                        FencingToken(round as u64),
                        TaskCost::default(),
                    );
                }
                (7, Some(worker)) => drop(worker.holds.let_go(task)),
                (8, Some(worker)) => worker.holds.stop_expecting(task),
                (9, Some(worker)) => worker.status.runners = rng.below(3) as u32,
                _ => {}
            }
            pools.follow(&mut workers, &durations, &reach, 5);
            check(&pools, &workers, &durations);
        }
    }
}
