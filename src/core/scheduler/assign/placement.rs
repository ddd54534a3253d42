//! The placement policies. Each is a function that chooses among the candidates, and a row in [`Policy::of`].
//!
//! `window` and `lpt` assign late: a task stays with the leader until a node has a place for it. `random` and `p2c`
//! push tasks to the nodes at once, and idle nodes steal from the queues there.

use super::candidates::Candidates;
use crate::config::Placement;
use crate::ids::NodeId;
use crate::rng::SeededRng;
use crate::scheduler::nodes::WorkerState;
use crate::scheduler::queue::Order;

/// A placement policy. It only sees nodes that are eligible, in reach, and meet the needs of the task.
#[derive(Clone, Copy)]
pub(crate) struct Policy {
    /// The node that runs the task; `None`: the task stays in the queue.
    pub choose: fn(&Candidates<'_>, &mut SeededRng) -> Option<NodeId>,
    /// True if tasks stay with the leader until a window has room. [`Policy::is_open`] and `steal/stalls.rs` read it.
    pub assigns_late: bool,
    pub order: Order,
}

impl Policy {
    pub(super) const WINDOW: Policy = Policy {
        choose: |from, _| from.with_a_place(),
        assigns_late: true,
        order: Order::Accepted,
    };
    pub(super) const RANDOM: Policy =
        Policy { choose: |from, rng| from.drawn(rng), assigns_late: false, order: Order::Accepted };
    const P2C: Policy =
        Policy { choose: better_of_two, assigns_late: false, order: Order::Accepted };

    /// The policy for the configured name. `has_unreached`: some node is out of the leader's reach.
    pub(crate) fn of(placement: Placement, has_unreached: bool) -> Policy {
        match placement {
            // Nodes out of the leader's reach only get work by stealing. A window would leave nothing to steal.
            Placement::Auto if has_unreached => {
                Policy { order: Order::LongestOfBatch, ..Policy::P2C }
            }
            Placement::Auto => Policy { order: Order::LongestOfBatch, ..Policy::WINDOW },
            Placement::Lpt => Policy { order: Order::Longest, ..Policy::WINDOW },
            Placement::Window => Policy::WINDOW,
            Placement::Random => Policy::RANDOM,
            Placement::P2c => Policy::P2C,
        }
    }

    /// True if `worker`, which meets the needs of the task, could be chosen now. For explanations.
    pub(crate) fn takes(self, from: &Candidates<'_>, worker: &WorkerState) -> bool {
        from.fits(worker) && self.is_open(from, worker)
    }

    /// True if the policy would give `worker` one more task.
    pub(super) fn is_open(self, from: &Candidates<'_>, worker: &WorkerState) -> bool {
        if self.assigns_late { from.has_place(worker) } else { from.has_room(worker) }
    }
}

/// The power of two choices (Mitzenmacher, IEEE TPDS 12(10), 2001).
fn better_of_two(from: &Candidates<'_>, rng: &mut SeededRng) -> Option<NodeId> {
    let (one, other) = (from.drawn(rng)?, from.drawn(rng)?);
    Some(if from.finish_us(other) < from.finish_us(one) { other } else { one })
}

#[cfg(test)]
#[path = "placement_tests.rs"]
mod tests;
