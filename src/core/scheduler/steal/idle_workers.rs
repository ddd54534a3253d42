//! Remembers idle nodes that asked for work when there was none. Once a node within their reach has work to give, they
//! get some at once and need not ask again.
//!
//! When a node gets more work, only a few of the idle nodes around it are tried. So the cost for each task is bounded,
//! however many nodes are idle.
//!
//! A node is *hesitant* if there was work for it, but the steal was not worth its cost. Nodes are tried in *turns*.

use super::stealing::{StealRefusal, WorkRequest};
use crate::MonotonicTime;
use crate::ids::NodeId;
use crate::scheduler::assign::Cell;
use crate::scheduler::{Scheduler, Step};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

/// How long a request for work is valid. Idle nodes repeat their request sooner.
const VALID_FOR: Duration = Duration::from_secs(5);
/// Idle nodes that are tried for one node with more work.
const TRIES: usize = 4;
/// Idle nodes that are examined in each cell of the plane.
const LOOKS: usize = 16;
/// Nodes whose CPU is less idle than this are tried after the others, because other programs slow their tasks down.
const IDLE_CPU: f64 = 0.7;
/// When to try idle nodes again that got nothing because a steal was not worth its cost. A running task may take longer
/// than expected, and then the steal is worth it.
const TRY_AGAIN: Duration = Duration::from_millis(4);

#[derive(Clone, Copy, Debug)]
struct Remembered {
    request: WorkRequest,
    until: MonotonicTime,
    cell: Cell,
    turn: u64,
}

/// All valid requests, at most one from each node.
#[derive(Debug, Default)]
pub(crate) struct IdleWorkers {
    by_node: BTreeMap<NodeId, Remembered>,
    /// The idle nodes by position. Those that were tried longest ago come first.
    by_cell: BTreeMap<Cell, BTreeSet<(u64, NodeId)>>,
    turns: u64,
    /// A subset of `by_node`.
    hesitant: BTreeSet<NodeId>,
    /// The last of the `hesitant` nodes that was tried again.
    tried: NodeId,
    try_at: Option<MonotonicTime>,
    /// For a custom policy: the failed attempts of each thief since it last got a task.
    refusals: BTreeMap<NodeId, u32>,
}

impl IdleWorkers {
    fn note(&mut self, request: WorkRequest, cell: Cell, until: MonotonicTime) {
        self.remove_request(request.thief);
        self.turns += 1;
        self.by_node.insert(request.thief, Remembered { request, until, cell, turn: self.turns });
        self.by_cell.entry(cell).or_default().insert((self.turns, request.thief));
        debug_assert!(self.hesitant.len() <= self.by_node.len());
    }

    /// The node has got a task, or is gone.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.withdraw(node);
        self.refusals.remove(&node);
    }

    fn withdraw(&mut self, node: NodeId) {
        self.remove_request(node);
        self.hesitant.remove(&node);
    }

    pub(super) fn refusals(&self, node: NodeId) -> u32 {
        self.refusals.get(&node).copied().unwrap_or(0)
    }

    pub(super) fn count_refusal(&mut self, node: NodeId) {
        self.refusals.insert(node, self.refusals(node).saturating_add(1));
    }

    /// Notes why `node` got nothing. Its request stays if the reason may pass.
    pub(super) fn note_refusal(&mut self, now: MonotonicTime, node: NodeId, why: StealRefusal) {
        if !why.may_pass() {
            self.withdraw(node);
        } else if why == StealRefusal::NoProfit && self.of(now, node).is_some() {
            self.hesitant.insert(node);
            self.try_at.get_or_insert(now.after(TRY_AGAIN));
        }
    }

    /// When to try some of the `hesitant` nodes again.
    pub(crate) fn next(&self) -> Option<MonotonicTime> {
        self.try_at
    }

    /// The next `hesitant` nodes to try again, in turn.
    fn next_hesitant(&mut self, now: MonotonicTime) -> Vec<NodeId> {
        if self.try_at.is_none_or(|at| at > now) {
            return Vec::new();
        }
        let after = (Bound::Excluded(self.tried), Bound::Unbounded);
        let rest = self.hesitant.range(after).chain(self.hesitant.range(..=self.tried));
        let next: Vec<NodeId> = rest.take(TRIES).copied().collect();
        self.tried = next.last().copied().unwrap_or(self.tried);
        self.hesitant.retain(|node| !next.contains(node));
        self.try_at = (!self.hesitant.is_empty()).then(|| now.after(TRY_AGAIN));
        next
    }

    fn remove_request(&mut self, node: NodeId) {
        let Some(Remembered { cell, turn, .. }) = self.by_node.remove(&node) else { return };
        if let Some(there) = self.by_cell.get_mut(&cell) {
            there.remove(&(turn, node));
            if there.is_empty() {
                self.by_cell.remove(&cell);
            }
        }
    }

    /// The request of `node`, if it is still valid.
    fn of(&self, now: MonotonicTime, node: NodeId) -> Option<WorkRequest> {
        self.by_node.get(&node).filter(|it| it.until > now).map(|it| it.request)
    }

    /// The first node in `cell`, if its request has expired.
    fn outdated(&self, now: MonotonicTime, cell: Cell) -> Option<NodeId> {
        let (_, node) = self.by_cell.get(&cell)?.first()?;
        self.of(now, *node).is_none().then_some(*node)
    }

    /// The next nodes in `cells` for which `may` is true. They move to the end of the order.
    fn next_around(
        &mut self,
        now: MonotonicTime,
        cells: &[Cell],
        may: impl Fn(NodeId) -> bool,
    ) -> Vec<WorkRequest> {
        for cell in cells {
            while let Some(node) = self.outdated(now, *cell) {
                self.withdraw(node);
            }
        }
        let here = cells.iter().filter_map(|cell| self.by_cell.get(cell));
        let looks = here.flat_map(|there| there.iter().take(LOOKS));
        let looks = looks.filter(|(_, node)| may(*node));
        let mut next =
            Vec::from_iter(looks.filter_map(|(_, node)| self.by_node.get(node).copied()));
        next.sort_unstable_by_key(|it| (it.request.cpu_available < IDLE_CPU, it.turn));
        next.truncate(TRIES);
        next.iter().for_each(|it| self.note(it.request, it.cell, it.until));
        next.into_iter().map(|it| it.request).collect()
    }
}

impl Scheduler {
    /// Remembers a request for work, unless thieves must wait between two requests.
    pub(super) fn note_request(&mut self, now: MonotonicTime, request: WorkRequest) {
        if self.options.config.steal.cooldown.is_zero()
            && let Some(worker) = self.workers.get(&request.thief)
        {
            let cell = self.reach.cell(worker.member.position);
            self.idle_workers.note(request, cell, now.after(VALID_FOR));
        }
    }

    /// Steals for idle nodes from nodes that have more work to give than before.
    pub(crate) fn offer_work(&mut self, step: &Step) {
        if self.pools.has_new_victims() {
            self.offer_from_new_victims(step);
        }
        for thief in self.idle_workers.next_hesitant(step.now) {
            self.retry_steal(step, thief);
        }
    }

    fn offer_from_new_victims(&mut self, step: &Step) {
        for victim in self.pools.take_new_victims() {
            if self.idle_workers.by_node.is_empty() {
                break;
            }
            let Some(worker) = self.workers.get(&victim) else { continue };
            let cells = self.reach.cells_around(self.reach.cell(worker.member.position));
            let (workers, reach, steals) = (&self.workers, &self.reach, &self.steals);
            let may = |thief: NodeId| {
                let near = workers.get(&thief).map(|thief| &thief.member);
                let near = near.is_some_and(|thief| reach.may_steal(&worker.member, thief));
                near && !steals.is_served(step.now, thief)
            };
            for request in self.idle_workers.next_around(step.now, &cells, may) {
                let thief = request.thief;
                let found = match self.options.policies.steal {
                    Some(_) => self.plan_steal(step, request),
                    None => self.choose_steal_from(step, victim, request),
                };
                match found {
                    Ok(steal) => self.begin_steal(step.now, thief, steal),
                    Err(StealRefusal::NoProfit) => {
                        self.idle_workers.note_refusal(step.now, thief, StealRefusal::NoProfit);
                    }
                    Err(_) => {}
                }
            }
        }
    }

    /// Tries to find other work for a thief whose steal failed.
    pub(super) fn retry_steal(&mut self, step: &Step, thief: NodeId) {
        let Some(request) = self.idle_workers.of(step.now, thief) else { return };
        if self.steals.is_served(step.now, thief) {
            return;
        }
        self.refresh_nodes(step.now);
        match self.plan_steal(step, request) {
            Ok(steal) => self.begin_steal(step.now, thief, steal),
            Err(why) => self.idle_workers.note_refusal(step.now, thief, why),
        }
    }
}

impl StealRefusal {
    /// True if the reason may no longer hold once another node has more work.
    pub(super) fn may_pass(self) -> bool {
        matches!(
            self,
            StealRefusal::NoVictim
                | StealRefusal::OutOfReach
                | StealRefusal::NeedsUnmet
                | StealRefusal::StolenTooOften
                | StealRefusal::NoProfit
                | StealRefusal::Declined
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> MonotonicTime {
        MonotonicTime(ms * 1_000)
    }

    fn request(thief: u64, free_slots: u32, cpu_available: f64) -> WorkRequest {
        WorkRequest { thief: NodeId(thief), free_slots, cpu_available }
    }

    #[test]
    fn those_around_are_tried_in_turn_and_nobody_else() {
        let mut idle_workers = IdleWorkers::default();
        for node in 1..=6 {
            idle_workers.note(request(node, 1, 1.0), (0, 0), at(0).after(VALID_FOR));
        }
        idle_workers.note(request(9, 1, 1.0), (5, 5), at(0).after(VALID_FOR));
        let mut next = || -> Vec<u64> {
            let next = idle_workers.next_around(at(1), &[(0, 0), (0, 1)], |_| true);
            next.into_iter().map(|request| request.thief.0).collect()
        };
        assert_eq!(next(), [1, 2, 3, 4]);
        assert_eq!(next(), [5, 6, 1, 2]);
        idle_workers.forget(NodeId(3));
        let next: Vec<_> = idle_workers
            .next_around(at(1), &[(0, 0)], |node| node.0 != 5)
            .into_iter()
            .map(|request| request.thief.0)
            .collect();
        assert_eq!(next, [4, 6, 1, 2]);
    }

    #[test]
    fn those_with_a_busy_cpu_are_tried_after_the_others() {
        let mut idle_workers = IdleWorkers::default();
        for (node, cpu_available) in [(1, 0.1), (2, 0.69), (3, 0.7), (4, 1.0)] {
            idle_workers.note(request(node, 1, cpu_available), (0, 0), at(0).after(VALID_FOR));
        }
        let next = idle_workers.next_around(at(1), &[(0, 0)], |_| true);
        let next: Vec<_> = next.into_iter().map(|request| request.thief.0).collect();
        assert_eq!(next, [3, 4, 1, 2]);
    }

    #[test]
    fn those_who_hesitate_are_tried_in_turn_and_again_only_if_they_still_do() {
        let mut idle_workers = IdleWorkers::default();
        let hesitate = |idle_workers: &mut IdleWorkers, now, nodes: &[u64]| {
            let all = nodes.iter().map(|node| NodeId(*node));
            all.for_each(|node| idle_workers.note_refusal(now, node, StealRefusal::NoProfit));
        };
        (1..=6).for_each(|node| {
            idle_workers.note(request(node, 1, 1.0), (0, 0), at(0).after(VALID_FOR))
        });
        hesitate(&mut idle_workers, at(0), &[1, 2, 3, 4, 5, 6, 7]);
        assert_eq!(idle_workers.next(), Some(at(4)));
        let next = |idle_workers: &mut IdleWorkers, now| -> Vec<u64> {
            idle_workers.next_hesitant(now).into_iter().map(|node| node.0).collect()
        };
        assert!(next(&mut idle_workers, at(3)).is_empty());
        assert_eq!(next(&mut idle_workers, at(4)), [1, 2, 3, 4]);
        hesitate(&mut idle_workers, at(4), &[2]);
        idle_workers.forget(NodeId(6));
        assert_eq!(next(&mut idle_workers, at(8)), [5, 2], "the seventh never called");
        assert_eq!((idle_workers.next(), next(&mut idle_workers, at(99)).len()), (None, 0));
        idle_workers.note_refusal(at(99), NodeId(5), StealRefusal::CpuFloor);
        assert!(idle_workers.of(at(99), NodeId(5)).is_none());
    }

    #[test]
    fn a_call_holds_for_a_while_and_the_newest_counts() {
        let mut idle_workers = IdleWorkers::default();
        idle_workers.note(request(1, 1, 1.0), (0, 0), at(0).after(VALID_FOR));
        idle_workers.note(request(1, 2, 1.0), (1, 0), at(100).after(VALID_FOR));
        assert!(idle_workers.next_around(at(101), &[(0, 0)], |_| true).is_empty());
        assert_eq!(
            idle_workers.of(at(5_099), NodeId(1)).map(|request| request.free_slots),
            Some(2)
        );
        assert!(idle_workers.of(at(5_100), NodeId(1)).is_none());
        assert!(idle_workers.next_around(at(5_100), &[(1, 0)], |_| true).is_empty());
        assert!(idle_workers.by_cell.is_empty() && idle_workers.by_node.is_empty());
    }
}
