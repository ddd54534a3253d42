//! Places the calls that share a slot.

use crate::ids::NodeId;
use crate::scheduler::assign::Candidates;
use crate::scheduler::nodes::WorkerState;
use crate::task::shares::Share;

/// The node for a call that shares its slot, under every policy: one whose runner has room, else one with an idle
/// slot. Else the group waits on a node like one task; for a further slot there only if other clients would take it.
/// `has_passed`: earlier tasks have found no place.
pub(crate) fn node_for_share(
    from: &Candidates<'_>,
    share: Share,
    has_passed: bool,
) -> Option<NodeId> {
    let rank = |worker: &WorkerState| {
        let (shares, busy, slots) = (worker.holds.shares(), worker.holds.slots(), worker.slots());
        match shares.has_room(share) {
            true if busy <= slots => Some(0),
            // With a steady stream of calls, the node would never have a place for those tasks.
            true => (!has_passed).then_some(2),
            false if busy < slots => Some(1),
            false => (!shares.has_group(share) || from.is_contended)
                .then_some(3)
                .filter(|_| from.has_place(worker)),
        }
    };
    let ranked = from
        .first()
        .filter(|worker| from.fits(worker))
        .filter_map(|worker| Some((rank(worker)?, worker)));
    ranked.min_by_key(|(rank, _)| *rank).map(|(_, worker)| worker.member.id)
}
