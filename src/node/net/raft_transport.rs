//! The interface for Raft messages to other voters. gRPC and the simulated network implement it.

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use hustings_core::election::boundary::{PreVoteRequest, PreVoteResponse};
use hustings_core::election::formulas::Formula;
use hustings_core::election::handover::PastHandovers;
use hustings_core::election::lease::Told;
use hustings_core::election::pace::OwnDelays;
use hustings_core::election::ranking::RankEntry;
use hustings_core::election::stalls::{LinkTest, StallReport};
use hustings_core::ids::{LogIndex, NodeId, Term};
use hustings_core::load::Load;
use hustings_core::proto as pb;
use std::time::Duration;
use tokio::time::Instant;

/// The voter to call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    pub node: NodeId,
    /// The name that its certificate must have.
    pub name: String,
    /// `host:port`.
    pub address: String,
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// No answer, or not in time.
    #[error("{address} cannot be reached: {reason}")]
    Unreachable { address: String, reason: String },
    /// The voter refused the call.
    #[error("{address} refused: {reason}")]
    Refused { address: String, reason: String },
}

/// The result of a connection attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialled {
    /// The port accepts: the process exists, though it may be frozen.
    Accepted,
    /// ECONNREFUSED: no process listens on the port.
    Refused,
    /// No answer in time: a partition or a dead host. This proves nothing.
    Silent,
}

/// The channel for a stream of appends. Entries have their own, so that they do not delay heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Small and urgent messages.
    Heartbeat,
    /// Log entries.
    Replication,
}

/// The leader's ranking of the voters.
#[derive(Clone, Debug, PartialEq)]
pub struct Heartbeat {
    pub term: Term,
    /// Best first.
    pub table: Vec<RankEntry>,
    /// The state of the leader's quorum.
    pub told: Told,
    /// Voters of the table whose loads are synthetic.
    pub synthetic: Vec<NodeId>,
    /// See [`hustings_core::election::stalls`].
    pub wants_trials: bool,
}

/// A voter's answer to the leader.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HeartbeatReply {
    /// The highest term that the voter knows.
    pub term: Term,
    /// The smoothed score.
    pub score: f64,
    /// The last measurement.
    pub load: Load,
    /// (term, index) of the last entry in the voter's log.
    pub last_log: (Term, LogIndex),
    pub handovers: PastHandovers,
    pub formula: Formula,
    /// The voter has no measurement yet.
    pub is_unmeasured: bool,
    pub stalls: StallReport,
}

/// The future result of a call.
pub type Reply<T> = BoxFuture<'static, Result<T, PeerError>>;

/// Answers to a stream of appends, in order.
pub type AppendReplies = BoxStream<'static, Result<pb::AppendResult, PeerError>>;

/// Sends Raft messages to other voters. A `ttl` or its stream limits the duration of each call.
pub trait RaftTransport: Send + Sync + 'static {
    fn request_vote(
        &self,
        to: &Target,
        request: pb::VoteRequest,
        ttl: Duration,
    ) -> Reply<pb::VoteResponse>;
    /// Asks whether the voter also suspects the leader. The answer includes its term.
    fn poll(
        &self,
        to: &Target,
        question: PreVoteRequest,
        ttl: Duration,
    ) -> Reply<(Term, PreVoteResponse)>;
    /// Opens a pipelined stream of AppendEntries. Answers arrive in the order of the requests.
    fn append(
        &self,
        to: &Target,
        lane: Lane,
        requests: BoxStream<'static, pb::AppendEntries>,
    ) -> Reply<AppendReplies>;
    /// Sends a snapshot: its head, then the encoded state in pieces. Returns the receiver's vote. It fails only for
    /// lack of progress.
    fn install_snapshot(
        &self,
        to: &Target,
        head: pb::SnapshotHead,
        pieces: BoxStream<'static, Bytes>,
    ) -> Reply<pb::Vote>;
    fn transfer_leader(
        &self,
        to: &Target,
        transfer: pb::LeaderTransfer,
        ttl: Duration,
    ) -> Reply<pb::LeaderTransferResult>;
    /// Sends the leader's ranking and receives the voter's score.
    fn heartbeat(&self, to: &Target, heartbeat: Heartbeat, ttl: Duration) -> Reply<HeartbeatReply>;
    /// Asks the voter for its own delays. The call lasts as long as its connection, up to `LONGEST_EXCHANGE`, so that
    /// a late answer is measured too.
    fn probe(&self, to: &Target) -> Reply<OwnDelays>;
    /// Opens a stream that carries no messages. Returns `Ok` when it ends, `Err` if it could not be opened.
    fn tether(&self, to: &Target) -> Reply<()>;
    /// Opens a connection and closes it at once.
    fn dial(&self, to: &Target, ttl: Duration) -> BoxFuture<'static, Dialled>;
    /// True if the test, on a new connection, is answered within `ttl`.
    fn test_link(&self, to: &Target, test: LinkTest, ttl: Duration) -> BoxFuture<'static, bool>;
    /// True if bytes of entries have arrived at the voter after `since`, also of an entry that is not whole yet.
    fn has_entries_moved(&self, to: &Target, since: Instant) -> bool;
}
