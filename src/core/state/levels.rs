//! Feature levels: nodes of two releases can run side by side, because nothing new enters the log before every member
//! knows it.
//!
//! Each member says its highest level when it joins. Once all members know a higher level than the current one, the
//! leader writes that level to the log. Nodes that know less can then no longer join.

use super::ClusterState;
use super::command::Member;
use crate::feature::{FIRST_LEVEL, Feature};
use crate::ids::NodeId;
use std::collections::BTreeSet;

impl Member {
    pub fn knows(&self) -> u32 {
        self.level.max(1)
    }
}

impl ClusterState {
    /// The feature level of the cluster.
    pub fn level(&self) -> u32 {
        FIRST_LEVEL + self.raised
    }

    pub fn supports(&self, feature: Feature) -> bool {
        feature.exists_at(self.level())
    }

    /// The level that the cluster can rise to. `None` while a voter is away: it may come back with an older version.
    pub(crate) fn next_level(&self, voters: &BTreeSet<NodeId>) -> Option<u32> {
        let all_here = voters.iter().all(|voter| self.members.contains_key(voter));
        let known = self.members.values().map(Member::knows).min()?;
        (all_here && known > self.level()).then_some(known)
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
    use crate::state::command::{Batch, Command};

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
        assert_eq!(state(vec![admit(A, 3)]).next_level(&voters), None, "a voter is away");
        assert_eq!(state(vec![admit(A, 3), admit(B, 0)]).next_level(&voters), None);
        let mut both = state(vec![admit(A, 3), admit(B, 2)]);
        assert_eq!((both.level(), both.next_level(&voters)), (1, Some(2)));
        both.apply(2, &Batch { at_ms: 2, commands: vec![Command::Raise { level: 2 }] });
        assert_eq!((both.level(), both.next_level(&voters)), (2, None));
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
