//! The leader's lease: a leader may dispatch tasks only while a quorum has recently answered it.
//!
//! The lease is advice for dispatching and for people. It does not exclude a second leader: a process can freeze
//! between the check and the action, and two leases may overlap. The log refuses late commands.

use crate::MonotonicTime;
use crate::ids::{NodeId, Term};
use std::collections::BTreeMap;
use std::time::Duration;

/// A voter that was heard longer ago does not count as reachable.
pub(crate) const REACHABLE_FOR: Duration = Duration::from_secs(1);
/// Voters that are remembered. A Raft group has fewer.
const MAX_CONTACTS: usize = 64;

/// True if a leader may dispatch tasks: a quorum answered messages sent at `last_quorum_ack` or later, and that is
/// within the lease. A single voter is its own quorum.
pub fn may_dispatch(
    now: MonotonicTime,
    last_quorum_ack: Option<MonotonicTime>,
    lease: Duration,
    voters: usize,
) -> bool {
    voters == 1 || (voters > 1 && last_quorum_ack.is_some_and(|at| now < at.after(lease)))
}

/// True if a leader may send heartbeats. A leader without a quorum is silent for two leases, then speaks for two
/// leases, and so on. Otherwise, voters that hear only this leader would keep the others from electing a new one.
pub fn may_speak(now: MonotonicTime, last_quorum_ack: MonotonicTime, lease: Duration) -> bool {
    let unheard = now.since(last_quorum_ack);
    let turn = (unheard.saturating_sub(lease)).as_micros() / (lease * 2).as_micros().max(1);
    unheard < lease || turn % 2 == 1
}

/// Why nobody leads, for people.
pub fn why_no_leader(reachable: usize, voters: usize) -> String {
    let need = voters / 2 + 1;
    if reachable < need {
        return format!("{reachable} of {voters} voters reachable, need {need}");
    }
    format!(
        "too few voters have confirmed a leader, need {need}: some have just stopped or are \
         overloaded, or an election is under way"
    )
}

/// What a leader last said about its quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Told {
    pub term: Term,
    /// True if it held its lease.
    pub leased: bool,
    /// Voters that answered it within the last second, including itself.
    pub reachable: u32,
}

/// What a follower knows about the reachability of the other voters.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contacts {
    told: Option<Told>,
    heard: BTreeMap<NodeId, MonotonicTime>,
}

impl Contacts {
    /// Ignores messages of older terms.
    pub(crate) fn on_told(&mut self, told: Told) {
        if self.told.is_none_or(|before| before.term <= told.term) {
            self.told = Some(told);
        }
    }

    /// `node` answered a question of this node.
    pub(crate) fn on_answer(&mut self, now: MonotonicTime, node: NodeId) {
        if self.heard.len() < MAX_CONTACTS || self.heard.contains_key(&node) {
            self.heard.insert(node, now);
        }
    }

    pub(crate) fn forget(&mut self, node: NodeId) {
        self.heard.remove(&node);
    }

    /// False if the leader of `term` has said that it lost its quorum.
    pub(crate) fn is_leased(&self, term: Term) -> bool {
        self.told.is_none_or(|told| told.term != term || told.leased)
    }

    /// How many voters are reachable, including this node. If this node hears the leader of term `heard`, that leader's
    /// count is used, or 2 if it has sent none. Otherwise the voters count that recently answered this node's polls.
    pub(crate) fn reachable(
        &self,
        now: MonotonicTime,
        me: NodeId,
        heard: Option<Term>,
        voters: &[NodeId],
        fresh: Duration,
    ) -> usize {
        if let Some(term) = heard {
            let told = self.told.filter(|told| told.term == term);
            return told.map_or(2, |told| told.reachable as usize).min(voters.len());
        }
        let fresh = fresh.max(REACHABLE_FOR);
        let there = |node: &&NodeId| {
            **node == me || self.heard.get(node).is_some_and(|at| now.since(*at) <= fresh)
        };
        voters.iter().filter(there).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);
    const ME: NodeId = NodeId(1);

    fn at(ms: u64) -> MonotonicTime {
        MonotonicTime(1_000_000).after(Duration::from_millis(ms))
    }

    #[test]
    fn a_leader_may_dispatch_while_its_quorum_answered_within_the_lease() {
        for (acked, now, voters, expected) in [
            (Some(0), 999, 3, true),
            (Some(0), 1_000, 3, false),
            (None, 0, 3, false),
            (None, 0, 1, true),
            (Some(0), 5_000, 1, true),
            // This node is not in the group.
            (Some(0), 0, 0, false),
        ] {
            let acked = acked.map(at);
            assert_eq!(
                may_dispatch(at(now), acked, S, voters),
                expected,
                "{acked:?} {now} {voters}"
            );
        }
    }

    #[test]
    fn a_leader_whom_no_quorum_answers_is_silent_and_speaks_in_turns() {
        for (ms, speaks) in [(0, true), (999, true), (1_000, false), (2_999, false), (3_000, true)]
        {
            assert_eq!(may_speak(at(ms), at(0), S), speaks, "after {ms} ms");
        }
        assert!(may_speak(at(4_999), at(0), S) && !may_speak(at(5_000), at(0), S));
    }

    #[test]
    fn a_leader_that_lost_its_quorum_is_not_called_one() {
        let mut contacts = Contacts::default();
        assert!(contacts.is_leased(3));
        contacts.on_told(Told { term: 3, leased: false, reachable: 2 });
        assert!(!contacts.is_leased(3) && contacts.is_leased(4));
        contacts.on_told(Told { term: 2, leased: true, reachable: 5 });
        assert!(!contacts.is_leased(3));
        contacts.on_told(Told { term: 3, leased: true, reachable: 3 });
        assert!(contacts.is_leased(3));
    }

    #[test]
    fn followers_count_with_their_leader_and_the_leaderless_for_themselves() {
        let voters: Vec<NodeId> = (1..=5).map(NodeId).collect();
        let mut contacts = Contacts::default();
        let count = |c: &Contacts, ms, heard| c.reachable(at(ms), ME, heard, &voters, S);
        assert_eq!(count(&contacts, 0, Some(3)), 2);
        assert_eq!(count(&contacts, 0, None), 1);
        contacts.on_told(Told { term: 3, leased: true, reachable: 4 });
        assert_eq!(count(&contacts, 0, Some(3)), 4);
        assert_eq!(count(&contacts, 0, Some(4)), 2);
        contacts.on_answer(at(0), NodeId(2));
        contacts.on_answer(at(500), NodeId(9));
        assert_eq!(count(&contacts, 1_000, None), 2);
        assert_eq!(count(&contacts, 1_001, None), 1);
    }
}
