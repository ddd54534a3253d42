//! The machines of the scenarios on a [`TestCluster`]: their numbers, and how they become members.

use hustings_core::ids::NodeId;
use hustings_core::state::command::Member;
use hustings_core::state::levels::LATEST_LEVEL;
use hustings_core::testing::TestCluster;

/// Events number their machines from 0.
pub(crate) fn id_of(machine: usize) -> NodeId {
    NodeId(machine as u64 + 1)
}

pub(crate) fn machine_of(node: NodeId) -> usize {
    (node.0 as usize).wrapping_sub(1)
}

/// A machine as a member, named by `prefix` and its id.
pub(crate) fn member(machine: usize, prefix: char, slots: u32) -> Member {
    let name = format!("{prefix}{}", machine + 1);
    let (id, address) = (id_of(machine), format!("{name}:1"));
    Member { id, address, name, slots, level: LATEST_LEVEL, ..Member::default() }
}

/// A node asks to join until the log has it as it is since its last start, also if a leader speaks to it already.
pub(crate) fn has_joined(cluster: &TestCluster, machine: usize) -> bool {
    let node = cluster.node(id_of(machine));
    let known = cluster.state().members().get(&node.member.id);
    node.is_connected() && known.is_some_and(|known| known.incarnation == node.member.incarnation)
}
