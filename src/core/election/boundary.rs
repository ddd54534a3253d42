//! The outputs of the election: the election loop calls [`Elector`](super::Elector) and performs the returned
//! [`ElectionEffect`]s in order.

use crate::ids::{LogId, NodeId, Term};
use crate::record::Record;
use std::time::Duration;

#[derive(Clone, Debug, PartialEq)]
pub enum ElectionEffect {
    /// Ask every other voter whether it suspects the leader too. In the first tries the suspect itself is left out,
    /// because the poll would wait for its answer.
    Poll(PreVoteRequest, Option<NodeId>),
    /// A quorum suspects the leader: start a Raft election now.
    Campaign,
    /// Hand leadership to a live, caught-up voter.
    TransferLeader {
        to: NodeId,
    },
    /// Another voter is much better: end the script's leadership, wait for its callbacks, and hand over.
    PlanHandover,
    /// A handover failed and no other voter can take over: become leader again in a newer term.
    Reclaim,
    /// Become a follower of this term, without a vote in it.
    AdoptTerm(Term),
    Record(Record),
}

/// A candidate's question to the voters. It plays the part of Raft's pre-vote.
#[derive(Clone, Debug, PartialEq)]
pub struct PreVoteRequest {
    pub candidate: NodeId,
    /// The leader that the candidate suspects.
    pub suspect: NodeId,
    /// Term of the candidate.
    pub term: Term,
    /// Last log entry of the candidate.
    pub last_log: LogId,
    /// Score of the candidate in the leader's last table.
    pub score: f64,
    /// Rank of the candidate in that table; 0 is the best.
    pub rank: u32,
    /// Earlier polls failed too often: the voter must ignore preference.
    pub insistent: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum PreVoteResponse {
    /// The voter suspects the leader too and could vote for the candidate.
    Agree,
    /// The voter does not agree now.
    Refuse {
        reason: PollRefusal,
        /// How long the candidate waits before it asks again.
        retry_after: Duration,
    },
}

/// Why a voter does not agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PollRefusal {
    /// The voter still hears the leader.
    LeaderAlive,
    /// The candidate's log is older than the voter's.
    StaleLog,
    /// The voter knows a clearly better live candidate. This reason is valid only for a short time.
    BetterCandidate,
    /// The voter is the leader.
    ILead,
    /// The voter has just granted a real vote, or is writing one.
    JustVoted,
}
