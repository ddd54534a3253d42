//! Gives a node that joins its seat among the voters.

use super::view::ClusterView;
use crate::net::raft_transport::Target;
use hustings_core::state::command::Member;

/// On the leader: makes a node a voter if it asked for that, or if it is a founder with a new id. A voter that
/// restarted with its id keeps its seat, and its address is updated.
pub(crate) fn seat_voter(view: &ClusterView, member: Member) {
    let Some(consensus) = view.consensus.clone() else { return };
    let seat = consensus.voters().get(&member.id).map(|voter| voter.address.clone());
    if seat.as_ref() == Some(&member.address) {
        return;
    }
    let peers = view.peers.clone();
    tokio::spawn(async move {
        // One change at a time. After a failure, the node's next Join asks for the change again.
        let _ = match seat {
            None => consensus.seat(member).await.map(drop),
            Some(seat) => {
                // openraft keeps its connection to the old address, so it is redirected.
                let target = Target { node: member.id, address: seat };
                peers.redirect(target, member.address.clone());
                consensus.move_voter(member).await
            }
        };
    });
}
