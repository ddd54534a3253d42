//! A term and the vote in it. Unlike openraft's own type, it can say that there is no vote yet, as the Raft paper does.
//!
//! So a voter that hears no leader can take over the term of a candidate that it refuses.

use hustings_core::ids::Term;
use openraft::vote::RaftLeaderId;
use openraft::vote::leader_id_std::CommittedLeaderId;
use std::cmp::Ordering;
use std::fmt;

/// Stands for the paper's `votedFor = null`. No node has this id. Earlier releases read it as a vote that was given.
pub(crate) const NOBODY: u64 = 0;

/// openraft lets a vote replace only one that is not greater. So a term has one vote, and fencing tokens rely on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderId {
    pub term: Term,
    pub voted_for: u64,
}

impl PartialOrd for LeaderId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        let order = |id: &LeaderId| (id.term, id.voted_for != NOBODY);
        let are_rivals = order(self) == order(other) && self != other;
        (!are_rivals).then(|| order(self).cmp(&order(other)))
    }
}

impl PartialEq<CommittedLeaderId<Term>> for LeaderId {
    fn eq(&self, _: &CommittedLeaderId<Term>) -> bool {
        false
    }
}

impl PartialOrd<CommittedLeaderId<Term>> for LeaderId {
    /// The elected leader of a term is greater than any vote in it.
    fn partial_cmp(&self, elected: &CommittedLeaderId<Term>) -> Option<Ordering> {
        Some(if self.term > elected.term { Ordering::Greater } else { Ordering::Less })
    }
}

impl fmt::Display for LeaderId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "term {} for {:x}", self.term, self.voted_for)
    }
}

impl RaftLeaderId for LeaderId {
    type Term = Term;
    type NodeId = u64;
    type Committed = CommittedLeaderId<Term>;

    fn new(term: Term, voted_for: u64) -> Self {
        LeaderId { term, voted_for }
    }

    fn term(&self) -> Term {
        self.term
    }

    fn node_id(&self) -> &u64 {
        &self.voted_for
    }

    fn to_committed(&self) -> Self::Committed {
        CommittedLeaderId::new(self.term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vote_replaces_no_vote_and_never_another_of_its_term() {
        let id = LeaderId::new;
        assert!(id(3, 7) > id(3, NOBODY) && id(4, NOBODY) > id(3, 7));
        assert_eq!(id(3, 7).partial_cmp(&id(3, 8)), None);
        assert_eq!(id(3, 7).partial_cmp(&id(3, 7)), Some(Ordering::Equal));
        assert_eq!(id(3, NOBODY).partial_cmp(&id(3, NOBODY)), Some(Ordering::Equal));
    }
}
