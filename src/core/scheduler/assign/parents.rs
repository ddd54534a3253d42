//! Keeps parents that have waited for their children from taking the slots that are reserved for a wide task.
//!
//! A parent resumes without asking the leader, and may do so again and again. So the leader tells the node to *hold*
//! them: from when only such attempts are in the way, until the wide task has started.

use crate::ids::NodeId;
use crate::messages::ToWorker;
use crate::scheduler::nodes::WorkerState;
use crate::scheduler::{Scheduler, Step};
use std::collections::BTreeMap;

/// The nodes that a wide task waits for, each with the last [`ToWorker::HoldParents`] of its session.
#[derive(Debug, Default)]
pub(crate) struct HeldParents(BTreeMap<NodeId, u8>);

impl HeldParents {
    pub(crate) fn watch(&mut self, node: NodeId) {
        self.0.entry(node).or_default();
    }

    /// A node holds no parents at the start of a session.
    pub(crate) fn on_session_opened(&mut self, node: NodeId) {
        self.0.insert(node, 0);
    }
}

impl Scheduler {
    pub(crate) fn hold_parents(&mut self, step: &mut Step) {
        let Scheduler { reservations, held_parents, workers, .. } = self;
        reservations.iter().for_each(|reservation| held_parents.watch(reservation.node));
        held_parents.0.retain(|node, told| {
            let Some(worker) = workers.get(node) else { return false };
            let reserving = reservations.of(*node).filter_map(|it| it.holds_parents());
            let urgency = reserving.chain(unstarted_wide(worker)).min();
            // Priorities are 9 less the urgency.
            let below = urgency.map_or(0, |urgency| 10 - urgency);
            if below != *told && (*told > 0 || worker.has_waiting_parents()) {
                *told = below;
                step.out.tell_worker(*node, ToWorker::HoldParents { below });
            }
            urgency.is_some()
        });
    }
}

/// The urgencies of the wide tasks that are on their way to the node, or in its queue.
fn unstarted_wide(worker: &WorkerState) -> impl Iterator<Item = u8> {
    let unstarted = worker.holds.in_order().filter(|(_, cost, held)| {
        cost.slots() > 1 && held.is_none_or(|held| held.started.is_none() && !held.leaving)
    });
    unstarted.map(|(_, cost, _)| cost.account.urgency)
}
