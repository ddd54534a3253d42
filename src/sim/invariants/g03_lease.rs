//! G3: a leader dispatches tasks only while a majority has answered it within the lease. The lease may be as long
//! as the slowest of its recent exchanges justifies.

use super::{Fact, Promise};
use hustings_core::ids::NodeId;
use hustings_core::round_trips::{Limit, SAMPLES};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// When each voter last answered each leader.
pub(crate) struct Lease {
    /// The lease of a leader whose exchanges are quick.
    lease: Duration,
    groups: Vec<BTreeSet<NodeId>>,
    answered: BTreeMap<(NodeId, NodeId), Duration>,
    /// The last times by node, then by peer and kind.
    exchanges: BTreeMap<NodeId, BTreeMap<(NodeId, bool), VecDeque<Duration>>>,
}

impl Lease {
    /// `voters` is the first group.
    pub(crate) fn new(lease: Duration, voters: BTreeSet<NodeId>) -> Self {
        Lease { lease, groups: vec![voters], answered: BTreeMap::new(), exchanges: BTreeMap::new() }
    }

    fn longest_lease(&self, leader: NodeId) -> Duration {
        let longest = |is_own: bool| {
            let all = self.exchanges.get(&leader).into_iter().flatten();
            let times = all
                .filter(|((peer, _), _)| (*peer == leader) == is_own)
                .flat_map(|(_, times)| times);
            times.copied().max().unwrap_or_default()
        };
        Limit::LEASE.at_least(self.lease).of(longest(true) + longest(false))
    }

    fn holds(
        &self,
        (at, lease): (Duration, Duration),
        leader: NodeId,
        voters: &BTreeSet<NodeId>,
    ) -> bool {
        let fresh = |voter: &&NodeId| {
            let answered = self.answered.get(&(leader, **voter));
            **voter == leader || answered.is_some_and(|then| at.saturating_sub(*then) <= lease)
        };
        voters.iter().filter(fresh).count() > voters.len() / 2
    }
}

impl Promise for Lease {
    fn look(&mut self, at: Duration, fact: &Fact) -> Option<String> {
        match fact {
            Fact::Answered { leader, voter } => {
                self.answered.insert((*leader, *voter), at);
                None
            }
            Fact::Exchanged { node, peer, is_vote, took } => {
                let times =
                    self.exchanges.entry(*node).or_default().entry((*peer, *is_vote)).or_default();
                times.push_front(*took);
                times.truncate(if *is_vote || node == peer { 1 } else { SAMPLES });
                None
            }
            Fact::Grouped { voters, .. } | Fact::Appended(voters) => {
                self.groups.extend(voters.iter().cloned());
                self.groups.dedup();
                None
            }
            Fact::Dispatched { node, term } => {
                let lease = self.longest_lease(*node);
                let held =
                    self.groups.iter().rev().any(|voters| self.holds((at, lease), *node, voters));
                (!held).then(|| {
                    format!("{node} dispatches in term {term}; no majority answered for {lease:?}")
                })
            }
            _ => None,
        }
    }
}
