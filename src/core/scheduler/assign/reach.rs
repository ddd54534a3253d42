//! Distances between nodes, and which nodes the leader may assign tasks to: directly or through a chain of members.
//!
//! Each link of such a chain is a *hop*, and a member that forwards tasks is a *relay*. A *cell* is a square of the
//! plane whose side is the reach, so all nodes in reach are in neighbouring cells.
//!
//! Distance only limits tasks. Raft messages go to every voter.

use crate::config::{Config, Distances, OutOfReach};
use crate::ids::NodeId;
use crate::load::Position;
use crate::scheduler::nodes::Workers;
use crate::state::command::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A square of the plane. Without a limit of the reach, there is only one.
pub(crate) type Cell = (i64, i64);

/// The configured distances and limits.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reach {
    assign: f64,
    steal: f64,
    relays: bool,
    /// The hops must be computed again, because a node joined, moved or left.
    is_outdated: bool,
    distances: Arc<Distances>,
}

impl Reach {
    pub(crate) fn new(config: &Config) -> Self {
        Reach {
            assign: config.assign_reach,
            steal: config.steal.reach,
            relays: config.out_of_reach == OutOfReach::Relay,
            is_outdated: true,
            distances: config.distances.clone(),
        }
    }

    pub(crate) fn on_moved(&mut self) {
        self.is_outdated = true;
    }

    /// A session has opened or ended, which matters where nodes forward tasks.
    pub(crate) fn on_session_changed(&mut self) {
        self.is_outdated |= self.relays;
    }

    /// True once after each change of the hops.
    pub(super) fn take_outdated(&mut self) -> bool {
        std::mem::take(&mut self.is_outdated)
    }

    /// The distance given by name, or else the one between the positions.
    pub(crate) fn distance(&self, from: &Member, to: &Member) -> f64 {
        if from.id == to.id {
            return 0.0;
        }
        let given = self.is_by_name().then(|| self.distances.between(&from.name, &to.name));
        given.flatten().unwrap_or_else(|| from.position.distance(&to.position))
    }

    /// True if `from` may assign tasks to `to`.
    pub(crate) fn may_assign(&self, from: &Member, to: &Member) -> bool {
        within(self.distance(from, to), self.assign)
    }

    /// True if `thief` may steal from `victim`.
    pub(crate) fn may_steal(&self, victim: &Member, thief: &Member) -> bool {
        within(self.distance(victim, thief), self.steal)
    }

    /// True if members forward tasks to nodes that are out of the leader's reach.
    pub(crate) fn relays(&self) -> bool {
        self.relays
    }

    /// True if some distances are given by name.
    pub(crate) fn is_by_name(&self) -> bool {
        !self.distances.is_empty()
    }

    /// The cell for steals.
    pub(crate) fn cell(&self, position: Position) -> Cell {
        if self.is_bounded() { cell(position, self.steal) } else { (0, 0) }
    }

    /// Cells that contain every node within the reach of a thief in `cell`.
    pub(crate) fn cells_around(&self, cell: Cell) -> Vec<Cell> {
        if self.is_bounded() { around(cell).collect() } else { vec![(0, 0)] }
    }

    /// True if the positions alone decide, and the reach is limited.
    fn is_bounded(&self) -> bool {
        self.steal.is_finite() && self.distances.is_empty()
    }

    /// Number of steps from `leader` to each member, each step within the reach for assignments. Without relays at most
    /// one step is allowed; with relays all members on the way must answer. Members that are missing from the result
    /// are out of reach.
    pub(crate) fn hops(&self, leader: &Member, workers: &Workers) -> BTreeMap<NodeId, u32> {
        let mut hops = BTreeMap::from([(leader.id, 1)]);
        if !self.relays || self.assign.is_infinite() {
            let near = workers.values().filter(|worker| self.may_assign(leader, &worker.member));
            hops.extend(near.map(|worker| (worker.member.id, 1)));
            return hops;
        }
        let ground = SpatialIndex::new(self, workers);
        let mut ring = vec![leader.clone()];
        for steps in 1.. {
            let mut next = Vec::new();
            for from in &ring {
                for node in ground.near(from) {
                    let Some(worker) = workers.get(&node).filter(|worker| worker.answers()) else {
                        continue;
                    };
                    if !hops.contains_key(&node) && self.may_assign(from, &worker.member) {
                        hops.insert(node, steps);
                        next.push(worker.member.clone());
                    }
                }
            }
            if next.is_empty() {
                break;
            }
            ring = next;
        }
        hops
    }
}

/// An infinite distance is never within reach.
fn within(distance: f64, reach: f64) -> bool {
    distance.is_finite() && distance <= reach
}

fn cell(position: Position, side: f64) -> Cell {
    // The conversion saturates for large positions, so such nodes share a cell at the edge.
    ((position.x / side).floor() as i64, (position.y / side).floor() as i64)
}

/// A cell and its eight neighbours.
fn around((x, y): Cell) -> impl Iterator<Item = Cell> {
    let near = |at: i64| [at.saturating_sub(1), at, at.saturating_add(1)];
    near(x).into_iter().flat_map(move |x| near(y).map(|y| (x, y)))
}

/// An index of the members that may be one step apart, to avoid comparing all pairs.
struct SpatialIndex {
    side: f64,
    cells: BTreeMap<Cell, Vec<NodeId>>,
    /// Members whose distance is given by name, in both directions.
    named: BTreeMap<String, BTreeSet<NodeId>>,
}

impl SpatialIndex {
    fn new(reach: &Reach, workers: &Workers) -> Self {
        let mut cells: BTreeMap<Cell, Vec<NodeId>> = BTreeMap::new();
        let mut ids = BTreeMap::new();
        for worker in workers.values() {
            let at = cell(worker.member.position, reach.assign);
            cells.entry(at).or_default().push(worker.member.id);
            ids.insert(worker.member.name.as_str(), worker.member.id);
        }
        let mut named: BTreeMap<String, BTreeSet<NodeId>> = BTreeMap::new();
        for (from, to, _) in reach.distances.iter() {
            if let (Some(a), Some(b)) = (ids.get(from), ids.get(to)) {
                named.entry(from.to_owned()).or_default().insert(*b);
                named.entry(to.to_owned()).or_default().insert(*a);
            }
        }
        SpatialIndex { side: reach.assign, cells, named }
    }

    fn near(&self, from: &Member) -> Vec<NodeId> {
        let by_position =
            around(cell(from.position, self.side)).filter_map(|it| self.cells.get(&it));
        let by_name = self.named.get(&from.name).into_iter().flatten();
        by_position.flatten().chain(by_name).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MonotonicTime;
    use crate::scheduler::nodes::WorkerState;

    fn member(id: u64, x: f64, y: f64) -> Member {
        let position = Position { x, y };
        Member { id: NodeId(id), name: format!("n{id}"), position, ..Member::default() }
    }

    fn workers(members: &[Member]) -> Workers {
        let mut workers = Workers::default();
        for member in members {
            let mut worker = WorkerState::new(member.clone(), MonotonicTime(0));
            worker.open = true;
            workers.insert(worker);
        }
        workers
    }

    fn reach(assign: f64, relay: bool, distances: &str) -> Reach {
        let mut config = Config { assign_reach: assign, ..Config::default() };
        config.out_of_reach = if relay { OutOfReach::Relay } else { OutOfReach::Wait };
        config.distances = Arc::new(Distances::parse(distances).unwrap());
        Reach::new(&config)
    }

    #[test]
    fn positions_count_in_one_dimension_and_in_two_unless_a_distance_is_given() {
        let (a, b, c) = (member(1, 0.0, 0.0), member(2, 3.0, 4.0), member(3, 7.0, 0.0));
        let check = |distances: &str, from: &Member, to: &Member, expected: f64| {
            let got = reach(1.0, false, distances).distance(from, to);
            assert_eq!(got, expected, "{distances:?}");
        };
        check("", &a, &b, 5.0);
        check("", &a, &c, 7.0);
        check("n1\tn3\t2", &a, &c, 2.0);
        check("n1\tn3\t2", &c, &a, 2.0);
        check("n1\tn3\tinf", &a, &c, f64::INFINITY);
        check("n1\tn3\tinf", &a, &b, 5.0);
        check("n1\tn1x\t9", &a, &a, 0.0);
    }

    #[test]
    fn an_infinite_distance_is_never_in_reach() {
        let (a, b) = (member(1, 0.0, 0.0), member(2, 1.0, 0.0));
        assert!(reach(f64::INFINITY, false, "").may_assign(&a, &b));
        assert!(!reach(f64::INFINITY, false, "n1\tn2\tinf").may_assign(&a, &b));
    }

    #[test]
    fn without_relays_the_leader_reaches_one_step_far() {
        let members = [member(1, 0.0, 0.0), member(2, 2.0, 0.0), member(3, 4.0, 0.0)];
        let hops = reach(2.0, false, "").hops(&members[0], &workers(&members));
        assert_eq!(hops, BTreeMap::from([(NodeId(1), 1), (NodeId(2), 1)]));
    }

    #[test]
    fn a_relay_goes_along_members_that_answer_and_no_further() {
        let line: Vec<Member> = (1..=6).map(|id| member(id, 2.0 * id as f64, 0.0)).collect();
        let mut nodes = workers(&line);
        let relay = reach(2.0, true, "");
        let steps = |nodes: &Workers| relay.hops(&line[0], nodes).into_values().collect::<Vec<_>>();
        assert_eq!(steps(&nodes), [1, 1, 2, 3, 4, 5]);
        nodes.get_mut(&NodeId(4)).unwrap().open = false;
        assert_eq!(steps(&nodes), [1, 1, 2], "the chain is broken at the fourth");
        let bridged = reach(2.0, true, "n3\tn5\t1");
        let hops = bridged.hops(&line[0], &nodes);
        assert_eq!(hops.get(&NodeId(6)), Some(&4), "a given distance bridges it: {hops:?}");
    }

    #[test]
    fn whoever_is_in_reach_of_a_thief_is_in_a_cell_around_it() {
        let reach = Reach::new(&Config::default());
        for (x, y) in [(-2.0, 0.0), (1.4, 1.4), (2.0, 0.0), (0.0, -2.0), (-1.4, 1.4)] {
            for base in [-7.3, 0.0, 0.1, 1.99, 5e11] {
                let thief = Position { x: base, y: base };
                let victim = Position { x: base + x, y: base + y };
                let around = reach.cells_around(reach.cell(thief));
                assert!(around.contains(&reach.cell(victim)), "{thief:?} {victim:?}");
            }
        }
    }
}
