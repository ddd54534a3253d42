//! G2: scores do not affect votes: a candidate with an older log gets none, and a leader always has a majority.

use super::{Fact, Promise};
use hustings_core::ids::{NodeId, Term};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// All votes, and all groups of voters so far.
pub(crate) struct ScoreIsAdvice {
    groups: BTreeSet<Vec<BTreeSet<NodeId>>>,
    votes: BTreeMap<(Term, NodeId), BTreeSet<NodeId>>,
}

impl ScoreIsAdvice {
    /// `voters` is the first group.
    pub(crate) fn new(voters: BTreeSet<NodeId>) -> Self {
        ScoreIsAdvice { groups: BTreeSet::from([vec![voters]]), votes: BTreeMap::new() }
    }

    /// True if `votes` are a majority of any group that was ever in the log. A candidate may not know the newest one.
    fn suffice(&self, votes: &BTreeSet<NodeId>) -> bool {
        let majority =
            |voters: &BTreeSet<NodeId>| voters.intersection(votes).count() > voters.len() / 2;
        self.groups.iter().any(|sets| sets.iter().all(majority))
    }
}

impl Promise for ScoreIsAdvice {
    fn look(&mut self, _: Duration, fact: &Fact) -> Option<String> {
        match fact {
            Fact::Grouped { voters, .. } | Fact::Appended(voters) => {
                self.groups.insert(voters.clone());
                None
            }
            Fact::Voted { voter, term, candidate, logs } => {
                self.votes.entry((*term, *candidate)).or_default().insert(*voter);
                let (theirs, mine) = (*logs)?;
                let older = theirs < mine;
                older.then(|| {
                    format!("{voter} with its log at {mine:?} votes for {candidate} at {theirs:?}")
                })
            }
            Fact::Led { node, term } => {
                let mut votes = self.votes.get(&(*term, *node)).cloned().unwrap_or_default();
                votes.insert(*node);
                let few = !self.suffice(&votes);
                few.then(|| format!("{node} leads term {term} with {} votes", votes.len()))
            }
            _ => None,
        }
    }
}
