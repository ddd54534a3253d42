//! Puts tasks with similar amounts of resources into one *size class*, and so into one group of the queue.
//!
//! Each group is tried whenever a node changes, and a script may compute the memory of each task from its input. So two
//! amounts count as different only if other nodes offer them, or if a node holds clearly more tasks of one at once.

use super::pools::Pools;
use crate::scheduler::nodes::TaskCost;

/// What the present nodes make of the amounts that a task needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SizeClass {
    offers_version: u64,
    /// For each offer, whether it meets the needs.
    is_met: Vec<bool>,
    /// The most such tasks that one node holds at once, rounded down to two binary digits.
    at_once: u64,
}

impl SizeClass {
    /// `None` if the task needs no resource.
    pub(crate) fn of(cost: &TaskCost, pools: &Pools) -> Option<Self> {
        cost.needs.as_ref().filter(|needs| !needs.resources.is_empty())?;
        let counts = Vec::from_iter(pools.at_once_by_offer(cost));
        let most = counts.iter().copied().max().unwrap_or(0);
        let cut = most.max(2).ilog2() - 1;
        Some(SizeClass {
            offers_version: pools.offers_version(),
            is_met: counts.into_iter().map(|count| count > 0).collect(),
            at_once: most >> cut << cut,
        })
    }

    /// True if the offers have changed, so that tasks of this class may differ in where they can run.
    pub(super) fn is_outdated(&self, pools: &Pools) -> bool {
        self.offers_version != pools.offers_version()
    }
}
