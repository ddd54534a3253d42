//! Faults of a link that heartbeats do not show: a firewall, and the loss of large packets. Both check G35: a leader
//! with such a fault is replaced if the other voters are well.

use crate::invariants::Fact;
use crate::script::Director;
use crate::sickness::is_replaceable;
use crate::world::{SimVoter, World};
use hustings_core::election::stalls::Failure;
use hustings_core::ids::NodeId;
use hustings_core::proto::{self as pb, Message};
use hustings_core::record::{Cause, Record};
use hustings_node::platform::{lock, spawn};
use std::sync::Arc;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// A stalled leader must be replaced within so many times `election.suspicion_max_s`.
const REPLACED_WITHIN: u32 = 5;
/// The simulated entries are small. With this bound, all but the blank entry of a new leader count as large.
const LARGE_BYTES: usize = 24;

impl Director {
    /// Gives the node `name` this fault until its links are repaired.
    pub(super) fn obstruct(&self, name: &str, failure: Failure) {
        let world = self.world();
        let Some((id, ..)) = world.process_of(name) else { return };
        lock(&world.obstructed).push((id, failure));
        let cause = match failure {
            Failure::Calls => Cause::FIREWALL,
            Failure::Entries => Cause::NARROW,
        };
        world.record_fault(id, id, Record::fault(cause), 0.0);
        let limit = self.nodes.config.election.suspicion_max * REPLACED_WITHIN;
        if let Some(voter) = world.voter(name).filter(|_| !world.is_plain) {
            spawn(expect_successor(world.clone(), voter, failure, limit));
        }
    }
}

impl World {
    pub(crate) fn is_obstructed(&self, node: NodeId, failure: Failure) -> bool {
        lock(&self.obstructed).contains(&(node, failure))
    }

    /// True if `sender` loses the packets of this request. That fault shows only now, and excuses an election.
    pub(crate) fn loses_as_large(&self, sender: NodeId, request: &pb::AppendEntries) -> bool {
        let is_lost = self.is_obstructed(sender, Failure::Entries)
            && request.entries.iter().any(|entry| entry.encoded_len() > LARGE_BYTES);
        if is_lost {
            self.note(Fact::Disturbed);
        }
        is_lost
    }

    /// The time that a test takes, or `None` if it fails. It draws no random number, since tests run all the time, and
    /// TCP repeats what is lost by chance.
    pub(crate) fn test_link(&self, from: NodeId, to: NodeId) -> Option<Duration> {
        let (there, back) = (self.table.fault(from, to), self.table.fault(to, from));
        let is_too_large = self.is_obstructed(from, Failure::Entries);
        let fails = there.cut || back.cut || self.is_obstructed(to, Failure::Calls) || is_too_large;
        (!fails).then(|| self.longest_trip(from, to) + there.delay + back.delay)
    }
}

async fn expect_successor(world: Arc<World>, voter: SimVoter, failure: Failure, limit: Duration) {
    let mut stayed = Duration::ZERO;
    while world.is_obstructed(voter.id, failure) && !voter.instance.has_ended() {
        world.clock.sleep(LOOK_EVERY).await;
        let view = voter.consensus.view();
        let is_stalled = failure == Failure::Calls || view.applied < view.last_log;
        let could_give_way = view.ready
            && is_stalled
            && voter.instance.is_running()
            && is_replaceable(&world, &voter);
        stayed = if could_give_way { stayed + LOOK_EVERY } else { Duration::ZERO };
        if stayed > limit {
            return world.broken("G35", format!("{} leads {stayed:?} without serving", voter.id));
        }
    }
}
