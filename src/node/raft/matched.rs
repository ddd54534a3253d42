//! Remembers how far the voters' logs match the log of a new leader, as known from their votes.
//!
//! openraft finds the matching point by binary search: eight entries and one round trip at a time, so eleven round
//! trips for 20,000 entries, and nothing can be committed meanwhile. But a voter sends the id of its last entry with
//! its vote. If the leader has the same entry, both logs are the same up to it (Raft's log matching property). So this
//! module answers openraft's appends before that point without asking the voter. The first entry after it is sent as
//! usual, and only its answer commits anything.
//!
//! openraft takes every answer as a sign that the voter still follows this leader, which is not true for these answers.
//! They must not confirm a read, so they end before the first read of a term.

use crate::platform::lock;
use crate::storage::log_store::LogStore;
use crate::storage::raft_types::{LogId, TypeConfig};
use hustings_core::ids::{NodeId, Term};
use openraft::raft::{AppendEntriesRequest, VoteResponse};
use std::collections::BTreeMap;
use std::sync::Mutex;

/// Maximum number of voters to remember; more than a group has.
const MAX_VOTERS: usize = 64;

/// The last log entry of each voter when it voted for this node.
/// Plain values are valid even after a panic.
#[derive(Debug, Default)]
pub(crate) struct Matched(Mutex<Told>);

#[derive(Debug, Default)]
struct Told {
    held: BTreeMap<NodeId, (Term, LogId)>,
    /// Up to this term, every answer must come from the voter itself.
    closed: Term,
}

impl Matched {
    /// Stores the last log entry from a voter's answer, if it granted its vote.
    pub(crate) fn on_vote(&self, voter: NodeId, response: &VoteResponse<TypeConfig>) {
        let Some(held) = response.last_log_id.filter(|_| response.vote_granted) else { return };
        let mut told = lock(&self.0);
        if told.held.len() >= MAX_VOTERS {
            told.held.clear();
        }
        told.held.insert(voter, (response.vote.leader_id().term, held));
    }

    /// Ends the answers from memory for `term`. Called before a quorum confirms anything.
    pub(crate) fn close(&self, term: Term) {
        let mut told = lock(&self.0);
        told.closed = told.closed.max(term);
    }

    /// The answer of `voter` to `request`, if its vote proves that it has all these entries. `log` is the leader's.
    pub(crate) fn answer(
        &self,
        voter: NodeId,
        request: &AppendEntriesRequest<TypeConfig>,
        log: &LogStore,
    ) -> Option<LogId> {
        let last = request.entries.last()?.log_id;
        let told = lock(&self.0);
        let (term, held) = *told.held.get(&voter)?;
        let leads = term == request.vote.leader_id().term && term > told.closed;
        (leads && last.index() <= held.index() && log.holds(&held)).then_some(last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::leader_id::LeaderId;
    use crate::storage::raft_types::{Entry, Vote};
    use openraft::entry::RaftEntry;
    use openraft::vote::RaftLeaderId;

    const VOTER: NodeId = NodeId(2);

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId::new(term, 1).to_committed(), index)
    }

    fn entries(term: u64, indexes: std::ops::Range<u64>) -> Vec<Entry> {
        indexes.map(|index| Entry::new_blank(id(term, index))).collect()
    }

    /// Checks the answer to the entries `sent` of term 3, for a voter that voted in term 4 and whose last entry was
    /// `held`.
    fn check(held: LogId, sent: std::ops::Range<u64>, leads: Term, expected: Option<u64>) {
        let log = LogStore::default();
        log.fill(entries(3, 1..100));
        let matched = Matched::default();
        let granted = VoteResponse::new(Vote::new(4, 1), Some(held), true);
        matched.on_vote(VOTER, &granted);
        let request = AppendEntriesRequest {
            vote: Vote::new(leads, 1),
            prev_log_id: None,
            entries: entries(3, sent.clone()),
            leader_commit: None,
        };
        let answer = matched.answer(VOTER, &request, &log).map(|id| id.index());
        assert_eq!(answer, expected, "{held:?} {sent:?}");
        assert_eq!(matched.answer(NodeId(3), &request, &log), None);
        matched.close(4);
        assert_eq!(matched.answer(VOTER, &request, &log), None, "a read was asked for");
    }

    #[test]
    fn what_a_voter_held_when_it_voted_need_not_be_asked() {
        check(id(3, 90), 40..48, 4, Some(47));
        check(id(3, 90), 83..91, 4, Some(90));
        check(id(3, 90), 84..92, 4, None);
        check(id(3, 90), 0..0, 4, None);
    }

    #[test]
    fn another_log_and_another_term_are_asked_for() {
        check(id(2, 90), 40..48, 4, None);
        check(id(3, 120), 40..48, 4, None);
        check(id(3, 90), 40..48, 5, None);
    }
}
