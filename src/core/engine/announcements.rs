//! Decides when the leader tells all workers the members, and that it still leads.

use crate::MonotonicTime;
use crate::ids::NodeId;
use crate::messages::{Effect, ToWorker};
use crate::outbox::Outbox;
use crate::state::ClusterState;
use crate::state::command::Member;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of members that a node is told of. In larger clusters, non-voters know all voters and some others.
const MEMBERS_TOLD: usize = 64;
/// Pause between two broadcasts of changed members, for each pair of node and member. Sending takes about a tenth of
/// that.
const TELL_MEMBER: Duration = Duration::from_micros(5);

#[derive(Debug, Default)]
pub(super) struct Announcements {
    pub(super) members_changed: bool,
    /// Earliest time at which all members are told of the next change.
    next_members: MonotonicTime,
    next_heartbeat: MonotonicTime,
}

impl Announcements {
    /// When the next change of members must be sent.
    pub(super) fn next_deadline(&self) -> Option<MonotonicTime> {
        self.members_changed.then_some(self.next_members)
    }

    /// True if [`Announcements::tell_members`] has something to send.
    pub(super) fn are_members_due(&self, now: MonotonicTime, out: &Outbox) -> bool {
        !out.opened.is_empty() || self.next_deadline().is_some_and(|due| due <= now)
    }

    /// Tells new members the member list at once, and all others when it changed. In a large cluster changes are sent
    /// rarely, since the cost grows with the square of the number of nodes.
    pub(super) fn tell_members(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        voters: &BTreeSet<NodeId>,
        out: &mut Outbox,
    ) {
        let (opened, members) = (std::mem::take(&mut out.opened), members_to_tell(state, voters));
        let pairs = state.members().len() * members.len();
        let message = ToWorker::Members(Arc::new(members));
        if self.next_deadline().is_some_and(|due| due <= now) {
            self.members_changed = false;
            self.next_members = now.after(TELL_MEMBER * pairs as u32);
            out.push(Effect::Broadcast(message));
        } else {
            opened.into_iter().for_each(|node| out.tell_worker(node, message.clone()));
        }
    }

    pub(super) fn send_heartbeat(&mut self, now: MonotonicTime, every: Duration, out: &mut Outbox) {
        if self.next_heartbeat <= now {
            self.next_heartbeat = now.after(every);
            out.push(Effect::Broadcast(ToWorker::Heartbeat));
        }
    }
}

/// All voters, and other members up to [`MEMBERS_TOLD`].
fn members_to_tell(state: &ClusterState, voters: &BTreeSet<NodeId>) -> Vec<Member> {
    let mut room = MEMBERS_TOLD.saturating_sub(voters.len());
    let told = state.members().values().filter_map(|member| {
        let voter = voters.contains(&member.id);
        let has_room = voter || room > 0;
        room -= usize::from(!voter && has_room);
        has_room.then(|| Member { voter, ..member.clone() })
    });
    told.collect()
}
