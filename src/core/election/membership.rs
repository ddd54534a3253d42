//! Checks whether a change of the voters is safe, and recognises candidates that are no voters. The node performs the
//! change. A *seat* is the position of one voter in the group, known by its name and address.
//!
//! A change commits only if a majority of the old voters and a majority of the new ones store it. A change that the
//! reachable voters could not commit, or after which they would have no majority, is refused before it enters the log.

use crate::ids::{LogId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// Most voters of a group. More make every commit slower and add hardly any safety.
pub const MAX_VOTERS: usize = 7;

/// Name and address of a voter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterInfo {
    /// Unique; shown to people.
    pub name: String,
    pub address: String,
}

/// The voters as the leader sees them.
#[derive(Clone, Debug, Default)]
pub struct Group {
    pub leader: NodeId,
    pub voters: BTreeMap<NodeId, VoterInfo>,
    /// Voters that answered within the last second, including the leader.
    pub reachable: BTreeSet<NodeId>,
    pub max_voters: usize,
}

/// A change that is allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// All voters after the change.
    pub voters: BTreeSet<NodeId>,
    /// True if the leader is removed: it must hand over first.
    pub hand_over: bool,
    /// A hint about a change that works but is probably not intended.
    pub warning: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("{name} is the last voter; add another voter first, or end the cluster")]
    LastVoter { name: String },
    /// The remaining voters would have no reachable majority.
    #[error(
        "{reachable} of the {voters} voters there would be are reachable, need {}; bring voters back or remove \
         unreachable ones first", voters / 2 + 1
    )]
    NoMajorityAfter {
        /// Reachable voters after the change.
        reachable: usize,
        /// All voters after the change.
        voters: usize,
    },
    /// The current voters have no reachable majority.
    #[error("{reachable} of {voters} voters reachable, need {} to change the group", voters / 2 + 1)]
    NoMajorityNow { reachable: usize, voters: usize },
    /// The group would have too many voters.
    #[error(
        "{name} would be voter {voters} of at most {most}; let it join as a worker, or remove a voter first"
    )]
    TooMany {
        name: String,
        /// Voters after the change.
        voters: usize,
        most: usize,
    },
}

impl Group {
    /// Plans to add `node` as a voter. It replaces the voter with the same name, because a living node's name is never
    /// given to a second node; or else the one with the same address, because two processes cannot share one. `None`:
    /// it is a voter already.
    pub fn plan_seat(&self, node: NodeId, seat: &VoterInfo) -> Result<Option<Plan>, Refusal> {
        if self.voters.contains_key(&node) {
            return Ok(None);
        }
        let by_name = self.voters.iter().find(|(_, known)| known.name == seat.name);
        let by_address = || self.voters.iter().find(|(_, known)| known.address == seat.address);
        let old = by_name.or_else(by_address).map(|(old, _)| *old);
        let mut voters: BTreeSet<NodeId> = self.voters.keys().copied().collect();
        if let Some(old) = old {
            voters.remove(&old);
        }
        voters.insert(node);
        if voters.len() > self.max_voters {
            let (name, voters) = (seat.name.clone(), voters.len());
            return Err(Refusal::TooMany { name, voters, most: self.max_voters });
        }
        // A new voter is caught up before it counts, so it will be reachable.
        let mut reachable = self.reachable.clone();
        reachable.insert(node);
        self.plan(voters, &reachable).map(Some)
    }

    /// Plans to remove `node` from the voters. `None`: it is no voter.
    pub fn plan_unseat(&self, node: NodeId) -> Result<Option<Plan>, Refusal> {
        let Some(seat) = self.voters.get(&node) else { return Ok(None) };
        let voters: BTreeSet<NodeId> =
            self.voters.keys().copied().filter(|voter| *voter != node).collect();
        if voters.is_empty() {
            return Err(Refusal::LastVoter { name: seat.name.clone() });
        }
        self.plan(voters, &self.reachable).map(Some)
    }

    fn plan(
        &self,
        voters: BTreeSet<NodeId>,
        reachable: &BTreeSet<NodeId>,
    ) -> Result<Plan, Refusal> {
        let now = self.voters.keys().filter(|voter| self.reachable.contains(voter)).count();
        if now < self.voters.len() / 2 + 1 {
            return Err(Refusal::NoMajorityNow { reachable: now, voters: self.voters.len() });
        }
        let after = voters.intersection(reachable).count();
        if after < voters.len() / 2 + 1 {
            return Err(Refusal::NoMajorityAfter { reachable: after, voters: voters.len() });
        }
        let warning = voters.len().is_multiple_of(2).then(|| {
            let (even, odd) = (voters.len(), voters.len() - 1);
            format!("{even} voters are even: they survive no more failures than {odd} would")
        });
        Ok(Plan { hand_over: !voters.contains(&self.leader), voters, warning })
    }
}

/// True if a candidate must be ignored: it is no voter by this node's log, and its own log is no newer, so it cannot
/// contain a later change that made it a voter.
pub fn is_stranger(candidate: NodeId, its_log: LogId, voters: &[NodeId], my_log: LogId) -> bool {
    !voters.is_empty() && !voters.contains(&candidate) && its_log <= my_log
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seat(n: u64) -> VoterInfo {
        VoterInfo { name: format!("n{n}"), address: format!("h:{n}") }
    }

    fn ids(of: &[u64]) -> BTreeSet<NodeId> {
        of.iter().copied().map(NodeId).collect()
    }

    /// Voters 1 to `voters`; voter 1 leads.
    fn group(voters: u64, reachable: &[u64]) -> Group {
        let voters = (1..=voters).map(|n| (NodeId(n), seat(n))).collect();
        Group { leader: NodeId(1), voters, reachable: ids(reachable), max_voters: MAX_VOTERS }
    }

    fn check_unseat(voters: u64, reachable: &[u64], node: u64, expected: Result<&[u64], &str>) {
        let plan = group(voters, reachable).plan_unseat(NodeId(node));
        match (plan, expected) {
            (Ok(Some(plan)), Ok(left)) => assert_eq!(plan.voters, ids(left)),
            (Err(refusal), Err(words)) => {
                assert!(refusal.to_string().contains(words), "{refusal}");
            }
            (plan, expected) => panic!("{voters} {reachable:?} - {node}: {plan:?}, {expected:?}"),
        }
    }

    #[test]
    fn the_last_voter_and_the_reachable_majority_stay() {
        check_unseat(1, &[1], 1, Err("last voter"));
        check_unseat(2, &[1, 2], 2, Ok(&[1]));
        // The dead voter may be removed, a living one may not.
        check_unseat(3, &[1, 2], 3, Ok(&[1, 2]));
        check_unseat(3, &[1, 2], 2, Err("1 of the 2 voters there would be"));
        check_unseat(5, &[1, 2, 3], 3, Err("2 of the 4 voters there would be"));
        check_unseat(5, &[1, 2, 3], 5, Ok(&[1, 2, 3, 4]));
        // Without a majority no change can be decided.
        check_unseat(3, &[1], 3, Err("1 of 3 voters reachable, need 2"));
    }

    #[test]
    fn a_leader_that_is_removed_hands_over_first_and_even_groups_are_warned_about() {
        let group = group(5, &[1, 2, 3, 4, 5]);
        let plan = group.plan_unseat(NodeId(1)).unwrap().unwrap();
        assert!(plan.hand_over && plan.warning.unwrap().contains("4 voters are even"));
        let other = group.plan_unseat(NodeId(2)).unwrap().unwrap();
        assert!(!other.hand_over);
        assert_eq!(group.plan_unseat(NodeId(9)), Ok(None));
    }

    #[test]
    fn a_newcomer_takes_the_seat_of_whom_it_succeeds() {
        let group = group(3, &[1, 2]);
        let new = NodeId(9);
        let voters = |s: &VoterInfo| group.plan_seat(new, s).unwrap().unwrap().voters;
        assert_eq!(voters(&seat(9)), ids(&[1, 2, 3, 9]));
        assert_eq!(voters(&VoterInfo { address: "h:3".into(), ..seat(9) }), ids(&[1, 2, 9]));
        assert_eq!(voters(&VoterInfo { address: "h:2".into(), ..seat(9) }), ids(&[1, 3, 9]));
        // The new node has another address, because its old port was taken, but the same name.
        assert_eq!(voters(&VoterInfo { name: "n3".into(), ..seat(9) }), ids(&[1, 2, 9]));
        // It has the earlier address of a voter that has moved.
        assert_eq!(voters(&VoterInfo { name: "n3".into(), ..seat(2) }), ids(&[1, 2, 9]));
        assert_eq!(group.plan_seat(NodeId(2), &seat(2)), Ok(None));
    }

    #[test]
    fn no_more_than_seven_vote_and_none_is_added_without_a_majority() {
        let full = group(7, &[1, 2, 3, 4, 5, 6, 7]);
        let refusal = full.plan_seat(NodeId(9), &seat(9)).unwrap_err();
        assert!(refusal.to_string().contains("voter 8 of at most 7"), "{refusal}");
        assert!(full.plan_seat(NodeId(9), &VoterInfo { address: "h:7".into(), ..seat(9) }).is_ok());
        let lost = group(5, &[1, 2]);
        let refusal = lost.plan_seat(NodeId(9), &seat(9)).unwrap_err();
        assert_eq!(refusal, Refusal::NoMajorityNow { reachable: 2, voters: 5 });
    }

    #[test]
    fn a_stranger_is_one_that_cannot_know_better() {
        let voters = [NodeId(1), NodeId(2)];
        for (candidate, log, expected) in [
            (1, (3, 10), false),
            (9, (3, 10), true),
            (9, (2, 99), true),
            // An entry that is missing here may have made it a voter.
            (9, (3, 11), false),
        ] {
            assert_eq!(is_stranger(NodeId(candidate), log, &voters, (3, 10)), expected);
        }
        assert!(!is_stranger(NodeId(9), (0, 0), &[], (0, 0)), "it knows no group yet");
    }
}
