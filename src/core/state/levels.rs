//! Feature levels: nodes of two releases can run side by side, because nothing new enters the log before every member
//! knows it.
//!
//! Each member says its highest level when it joins. Once all members know a higher level than the current one, the
//! leader writes that level to the log. Nodes that know less can then no longer join.
//!
//! A cluster serves only from [`OLDEST_LEVEL`] on. A new log, or one that an earlier release has written, is raised to
//! that level before anything else is proposed.

use super::ClusterState;
use super::command::{Command, Member};
use crate::ids::NodeId;
use std::collections::BTreeSet;

/// The level at which each log begins.
const FIRST_LEVEL: u32 = 1;
/// The lowest level at which a cluster serves, and that a node must know to join.
pub const OLDEST_LEVEL: u32 = 19;
/// The highest level that this version knows.
pub const LATEST_LEVEL: u32 = 20;

impl Member {
    pub fn knows(&self) -> u32 {
        self.level.max(FIRST_LEVEL)
    }
}

impl ClusterState {
    /// The feature level of the cluster.
    pub fn level(&self) -> u32 {
        FIRST_LEVEL + self.raised
    }

    /// The commands that raise the log to [`OLDEST_LEVEL`]. Members that know less would void the raise, so they are
    /// removed first, also voters that are down. Each joins again when it starts with this version.
    pub(crate) fn raise_to_oldest_level(&self) -> impl Iterator<Item = Command> {
        let outdated = self.members.values().filter(|member| member.knows() < OLDEST_LEVEL);
        let removals = outdated.map(|member| Command::Remove { node: member.id });
        removals.chain([Command::Raise { level: OLDEST_LEVEL }])
    }

    /// The level that the cluster can rise to. `None` while a voter is away: it may come back with an older version.
    pub(crate) fn next_level(&self, voters: &BTreeSet<NodeId>) -> Option<u32> {
        let all_here = voters.iter().all(|voter| self.members.contains_key(voter));
        let known = self.members.values().map(Member::knows).min()?;
        (all_here && known > self.level().max(OLDEST_LEVEL)).then_some(known)
    }

    /// Ignored if a member that knows less joined before the command was applied.
    pub(super) fn raise(&mut self, level: u32) {
        if self.members.values().all(|member| member.knows() >= level) {
            self.raised = self.raised.max(level.saturating_sub(1));
            self.retention.remembers_ends = self.has_journals();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::command::Batch;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn admit(id: NodeId, level: u32) -> Command {
        Command::Admit(Member { id, level, ..Member::default() })
    }

    fn state(commands: Vec<Command>) -> ClusterState {
        let mut state = ClusterState::default();
        state.apply(1, &Batch { at_ms: 1, commands });
        state
    }

    #[test]
    fn the_level_rises_once_every_member_and_voter_knows_more() {
        let voters = BTreeSet::from([A, B]);
        assert_eq!(state(vec![admit(A, 21)]).next_level(&voters), None, "a voter is away");
        assert_eq!(state(vec![admit(A, 21), admit(B, 19)]).next_level(&voters), None);
        let mut both = state(vec![admit(A, 21), admit(B, 20)]);
        assert_eq!((both.level(), both.next_level(&voters)), (1, Some(20)));
        both.apply(2, &Batch { at_ms: 2, commands: vec![Command::Raise { level: 20 }] });
        assert_eq!((both.level(), both.next_level(&voters)), (20, None));
    }

    #[test]
    fn it_never_falls_and_passes_nobody() {
        let mut state = state(vec![admit(A, 3), admit(B, 2)]);
        for (level, expected) in [(3, 1), (2, 2), (1, 2)] {
            let index = state.applied() + 1;
            state.apply(index, &Batch { at_ms: 2, commands: vec![Command::Raise { level }] });
            assert_eq!(state.level(), expected, "after {level}");
        }
        state.apply(9, &Batch { at_ms: 3, commands: vec![admit(B, 1)] });
        assert_eq!(state.members()[&B].knows(), 2, "who knows less is not admitted");
    }
}
