//! Nodes that return at other addresses, and how voters tell each other.

use crate::bugs::Bug;
use crate::network::{Sent, Wire};
use crate::nodes::member;
use crate::script::Director;
use crate::world::World;
use hustings_core::record::{Cause, Record};
use hustings_node::platform::{lock, spawn};
use std::sync::Arc;
use std::time::Duration;

/// Interval at which a voter that has moved calls the others.
const ROUND: Duration = Duration::from_millis(100);
/// A node starts at its name behind this prefix.
const PREFIX: &str = "sim:";

impl World {
    pub(crate) fn address_of(&self, name: &str) -> String {
        lock(&self.moves).get(name).cloned().unwrap_or_else(|| format!("{PREFIX}{name}"))
    }

    /// The name of the node at `address`; empty if there is none.
    pub(crate) fn name_at(&self, address: &str) -> Arc<str> {
        let moves = lock(&self.moves);
        let moved = moves.iter().find(|(_, there)| *there == address).map(|(name, _)| name.clone());
        let first = address.strip_prefix(PREFIX).filter(|name| !moves.contains_key(*name));
        moved.unwrap_or_else(|| first.unwrap_or_default().into())
    }
}

impl Director {
    /// Ends a node and gives it another address: that of another dead node, which gets this one's, or else a new one.
    pub(super) async fn move_node(&self, name: &Arc<str>) {
        self.nodes.kill(name).await;
        let world = self.world();
        let is_dead = |other: &Arc<str>| {
            world.process_of(other).is_some_and(|(_, instance, _)| instance.has_ended())
        };
        let other = world.names().into_iter().find(|other| other != name && is_dead(other));
        let new = format!("moved:{}", world.number());
        let new = other.as_ref().map_or(new, |other| world.address_of(other));
        let old = world.address_of(name);
        lock(&world.moves)
            .extend(other.map(|other| (other, old)).into_iter().chain([(name.clone(), new)]));
        if let Some((id, ..)) = world.process_of(name) {
            world.record_fault(id, id, Record::fault(Cause::MOVED), 0.0);
        }
    }
}

/// Simulates `Meet` and `Join`. While a voter has no leader, or its seat has another address, the voter exchanges
/// addresses with the voters at the addresses that its operator gave, and asks the leader to move its seat.
pub(super) async fn announce(world: Arc<World>, name: Arc<str>) {
    let Some(voter) = world.voter(&name) else { return };
    let (me, wire) = (
        member(&world, voter.id, &name),
        Wire::new(world.clone(), voter.id, voter.instance.clone()),
    );
    while voter.instance.awake().await && world.bug != Some(Bug::AddressNotLearned) {
        let view = voter.consensus.view();
        let is_lost = view.leader.is_none() || (view.leader == Some(me.id) && !view.ready);
        if is_lost || voter.consensus.seat_address(me.id).is_some_and(|seat| seat != me.address) {
            for (other_name, other) in world.living() {
                let (wire, voter, me) = (wire.clone(), voter.clone(), me.clone());
                let there = world.address_of(&other_name);
                spawn(async move {
                    if !matches!(wire.carry(&other.instance, me.id, other.id).await, Sent::Arrived)
                    {
                        return;
                    }
                    other.consensus.hear_address(me.id, &me.address);
                    if matches!(wire.carry(&other.instance, other.id, me.id).await, Sent::Arrived) {
                        voter.consensus.hear_address(other.id, &there);
                    }
                    if other.consensus.view().ready && other.consensus.seat_address(me.id).is_some()
                    {
                        // If the request is refused or lost, it is repeated in the next round.
                        let _ = other.consensus.seat_or_move(me).await;
                    }
                });
            }
        }
        world.clock.sleep(ROUND).await;
    }
}
