//! G1: each term has at most one leader, and each voter votes at most once in it.

use super::{Fact, Promise};
use hustings_core::ids::{NodeId, Term};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct ElectionSafety {
    leaders: BTreeMap<Term, NodeId>,
    votes: BTreeMap<(Term, NodeId), NodeId>,
}

impl Promise for ElectionSafety {
    fn look(&mut self, _: Duration, fact: &Fact) -> Option<String> {
        match *fact {
            Fact::Led { node, term } => {
                let first = *self.leaders.entry(term).or_insert(node);
                (first != node).then(|| format!("term {term} has two leaders: {first} and {node}"))
            }
            Fact::Voted { voter, term, candidate, .. } => {
                let first = *self.votes.entry((term, voter)).or_insert(candidate);
                let twice = first != candidate;
                twice.then(|| format!("{voter} votes twice in term {term}: {first}, {candidate}"))
            }
            _ => None,
        }
    }
}
