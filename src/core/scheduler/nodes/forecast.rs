//! Expects when the attempts of a node will end, and when a wide task will fit there.

use super::{TaskCost, WorkerState};
use crate::MonotonicTime;
use crate::ids::TaskId;
use crate::scheduler::assign::{Durations, remaining_us};
use crate::state::command::Member;
use crate::state::needs::{Needs, Taken, offered};
use crate::task::shares::Shares;
use std::cmp::Reverse;

/// An attempt that a node holds or will soon get.
pub(crate) struct Expected<'a> {
    pub task: TaskId,
    pub cost: &'a TaskCost,
    /// In microseconds from now.
    pub ends_us: u64,
    pub started: Option<MonotonicTime>,
    /// False if it waits in the node's queue.
    pub has_slot: bool,
    /// It waits for other tasks, and keeps only its resources.
    pub is_paused: bool,
}

/// The slots and resources that some attempts take.
#[derive(Debug, Default)]
pub(crate) struct InUse {
    whole_slots: u64,
    shares: Shares,
    taken: Taken,
}

impl InUse {
    fn add(&mut self, attempt: &Expected<'_>) {
        attempt.cost.needs.iter().for_each(|needs| self.taken.take(needs));
        match attempt.cost.share {
            _ if attempt.is_paused => {}
            Some(share) => self.shares.add(share),
            None => self.whole_slots += attempt.cost.slots(),
        }
    }

    fn slots(&self) -> u64 {
        self.whole_slots + self.shares.slots()
    }

    /// True if a task with this `cost` takes nothing here that a task with the needs `wide` would lack.
    pub(crate) fn has_spare(&self, node: &Member, wide: &Needs, cost: &TaskCost) -> bool {
        let resources = cost.needs.iter().flat_map(|needs| &needs.resources);
        self.leaves_slots(node, wide, cost.slots()) && { resources }.all(|(name, amount)| {
            let in_all = |wanted: &u64| self.taken.of(name) + amount + wanted;
            wide.resources.get(name).is_none_or(|wanted| in_all(wanted) <= offered(node, name))
        })
    }

    /// A task with one slot waits for it on its node, like any other.
    fn leaves_slots(&self, node: &Member, wide: &Needs, more: u64) -> bool {
        wide.slots <= 1 || self.slots() + more + u64::from(wide.slots) <= u64::from(node.slots)
    }
}

/// The attempts of a node, the one that ends last first.
pub(crate) struct Forecast<'a> {
    node: &'a Member,
    pub attempts: Vec<Expected<'a>>,
}

impl<'a> Forecast<'a> {
    /// Without `now`, all running attempts count as if they had just started.
    pub(crate) fn of(
        worker: &'a WorkerState,
        durations: &Durations,
        now: Option<MonotonicTime>,
    ) -> Self {
        let (mut attempts, mut in_use, mut first_end_us) = (Vec::new(), InUse::default(), None);
        for (task, cost, held) in worker.holds.in_order() {
            let own_us = worker.time_us(durations.expected_us(cost.kind));
            let started = held.and_then(|held| held.started);
            let age = now.zip(started).map(|(now, started)| now.since(started));
            let ends_us = remaining_us(own_us, age.unwrap_or_default()).max(1);
            let is_paused = held.is_some_and(|held| held.paused);
            let mut attempt = Expected { task, cost, ends_us, started, has_slot: true, is_paused };
            in_use.add(&attempt);
            attempt.has_slot = started.is_some() || in_use.slots() <= worker.slots();
            if attempt.has_slot {
                first_end_us = Some(first_end_us.map_or(ends_us, |first| ends_us.min(first)));
            } else {
                attempt.ends_us = ends_us.saturating_add(first_end_us.unwrap_or(0));
            }
            attempts.push(attempt);
        }
        attempts.sort_by_key(|attempt| Reverse(attempt.ends_us));
        Forecast { node: &worker.member, attempts }
    }

    /// When a task with these needs fits, in microseconds from now, if only the `counted` attempts were there.
    pub(crate) fn ready_us(&self, wide: &Needs, counted: impl Fn(&Expected<'_>) -> bool) -> u64 {
        let mut in_use = InUse::default();
        let last = self.attempts.iter().filter(|attempt| counted(attempt)).find(|attempt| {
            in_use.add(attempt);
            !(in_use.leaves_slots(self.node, wide, 0) && wide.fits(self.node, &in_use.taken))
        });
        last.map_or(0, |attempt| attempt.ends_us)
    }

    pub(crate) fn in_use_after(&self, us: u64) -> InUse {
        let mut in_use = InUse::default();
        self.attempts.iter().take_while(|it| it.ends_us > us).for_each(|it| in_use.add(it));
        in_use
    }
}
