//! Implements openraft's network on top of `RaftTransport`.

use super::heartbeats::{HeartbeatSender, Heartbeats};
use super::matched::Matched;
use super::state_machine::Progress;
use crate::clock::Clock;
use crate::net::raft_transport::{AppendReplies, Lane, RaftTransport, Target};
use crate::platform::lock;
use crate::storage::leader_id::NOBODY;
use crate::storage::log_store::LogStore;
use crate::storage::raft_messages::{FromProto, ToProto, append_answer, transfer_answer, vote_in};
use crate::storage::raft_types::{Snapshot, TypeConfig, Vote, Voter};
use crate::storage::snapshots::SnapshotData;
use futures::future::OptionFuture;
use futures::{Stream, StreamExt, future, stream};
use hustings_core::MonotonicTime;
use hustings_core::election::Elector;
use hustings_core::election::addresses::Addresses;
use hustings_core::election::answers::Answers;
use hustings_core::ids::{NodeId, Term};
use hustings_core::proto as pb;
use hustings_core::round_trips::{LONGEST_EXCHANGE, Limit};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{LogIdOptionExt, OptionalSend, RaftNetworkFactory};
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// Time before an unreachable peer is tried again.
const BACKOFF: Duration = Duration::from_millis(20);

type Reply<T> = Result<T, RPCError<TypeConfig>>;

/// The start of the snapshot that each member is getting now.
#[derive(Default)]
pub(crate) struct SnapshotsSent(Mutex<BTreeMap<NodeId, Weak<MonotonicTime>>>);

impl SnapshotsSent {
    /// The transfer counts as running until the result is dropped.
    fn begin(&self, to: NodeId, now: MonotonicTime) -> Arc<MonotonicTime> {
        let (mut all, running) = (lock(&self.0), Arc::new(now));
        all.retain(|_, other| other.strong_count() > 0);
        all.insert(to, Arc::downgrade(&running));
        running
    }

    pub(super) fn running_since(&self, to: NodeId) -> Option<MonotonicTime> {
        lock(&self.0).get(&to)?.upgrade().map(|since| *since)
    }
}

/// Creates a [`Link`] for each member, and holds what the links share.
pub(crate) struct Network {
    /// Connections to the other members.
    pub peers: Arc<dyn RaftTransport>,
    pub clock: Clock,
    pub addresses: Mutex<Addresses>,
    /// Knows the round trips to the other voters.
    pub elector: Arc<Mutex<Elector>>,
    /// Notified when a voter has a new score to report.
    pub news: Notify,
    pub log: LogStore,
    pub progress: Arc<Progress>,
    /// How far the other voters' logs match this one.
    pub(crate) matched: Matched,
    pub(crate) answers: Mutex<Answers>,
    pub(crate) heartbeats: Heartbeats,
    pub(crate) snapshots_sent: SnapshotsSent,
}

impl Network {
    fn link(self: &Arc<Self>, target: u64, node: &Voter, lane: Lane) -> Link {
        let Voter { name, address } = node.clone();
        let target = Target { node: NodeId(target), name, address };
        let heartbeats =
            (lane == Lane::Heartbeat).then(|| HeartbeatSender::new(self.clone(), target.clone()));
        Link { network: self.clone(), target, heartbeats, backoff: self.clock.stretch(BACKOFF) }
    }

    /// The member at its present address. openraft keeps a link when the address changes.
    pub(super) fn locate(&self, target: &Target) -> Target {
        let address = lock(&self.addresses).of(target.node).unwrap_or(&target.address).to_owned();
        Target { node: target.node, name: target.name.clone(), address }
    }
}

impl RaftNetworkFactory<TypeConfig> for Arc<Network> {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &Voter) -> Link {
        self.link(target, node, Lane::Replication)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Voter) -> Link {
        self.link(target, node, Lane::Heartbeat)
    }
}

/// The connection to one member.
pub struct Link {
    network: Arc<Network>,
    target: Target,
    /// `None`: the link carries entries.
    heartbeats: Option<Arc<HeartbeatSender>>,
    backoff: Duration,
}

impl Link {
    fn locate(&mut self) -> Target {
        self.target = self.network.locate(&self.target);
        self.target.clone()
    }

    /// Sends `requests` and returns the answers.
    async fn open(
        &mut self,
        requests: BoxStream<'static, pb::AppendEntries>,
    ) -> Reply<AppendReplies> {
        let target = self.locate();
        let answers = self.network.peers.append(&target, Lane::Replication, requests).await;
        if answers.is_err() {
            // openraft waits for the backoff only before it sends a request. If the stream never opened, no request was
            // sent, and a dead peer would be dialled in a busy loop without this pause.
            tokio::time::sleep(self.backoff).await;
        }
        answers.map_err(unreachable)
    }
}

/// Records the answers to one stream of appends.
struct AppendStream {
    network: Arc<Network>,
    target: NodeId,
    term: Term,
    /// When the requests without an answer were sent. Each gets one answer, in order.
    sent: Mutex<VecDeque<MonotonicTime>>,
}

impl AppendStream {
    fn note(&self, result: AppendResult<TypeConfig>) -> Reply<AppendResult<TypeConfig>> {
        let Some(sent) = lock(&self.sent).pop_front() else { return Ok(result) };
        let mut answers = lock(&self.network.answers);
        let matching = match &result {
            Ok(matching) => matching.index(),
            Err(AppendError::HigherVote(_)) => return Ok(result),
            // The voter has lost entries. It finds that itself at the next heartbeat; openraft would panic.
            Err(AppendError::Conflict { log_id: at, .. })
                if answers.has_confirmed(self.target, self.term, at.index()) =>
            {
                return Err(unreachable(io::Error::other("the voter has lost confirmed entries")));
            }
            Err(AppendError::Conflict { .. }) => None,
        };
        answers.on_answer(self.target, (self.term, sent), matching);
        Ok(result)
    }
}

/// Leaves out requests that only say how far the log is committed, which would double the messages of a quiet cluster.
/// The next entry says it too, or the next heartbeat. openraft needs no answer to them: one to a later entry counts for
/// all before. The first request of a stream may be such a one, and openraft waits for its answer.
fn worth_sending(
    later: impl Stream<Item = AppendEntriesRequest<TypeConfig>>,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> {
    later.filter(|request| future::ready(!request.entries.is_empty()))
}

/// openraft copies the vote of a voter that answers with a higher term. By the paper, only the term is taken over.
fn without_vote(term: Term) -> Vote {
    Vote::new(term, NOBODY)
}

// openraft waits for the backoff after `Unreachable`, but not after `Network`.
fn unreachable<E: std::error::Error + 'static>(error: E) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&error))
}

impl NetBackoff<TypeConfig> for Link {
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(self.backoff)))
    }
}

impl NetStreamAppend<TypeConfig> for Link {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Reply<BoxStream<'s, Reply<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let mut input = input;
            let Some(first) = input.next().await else { return Ok(stream::empty().boxed()) };
            let Network { log, matched, .. } = &*self.network;
            if let Some(last) = matched.answer(self.target.node, &first, log) {
                return Ok(stream::once(future::ready(Ok(Ok(Some(last))))).boxed());
            }
            let (network, term) = (self.network.clone(), first.vote.leader_id().term);
            let stream = Arc::new(AppendStream {
                network,
                target: self.target.node,
                term,
                sent: Mutex::default(),
            });
            let (sending, mut needs_outline) = (stream.clone(), self.heartbeats.is_none());
            let requests = stream::once(future::ready(first)).chain(worth_sending(input));
            let requests = requests.map(move |request| {
                lock(&sending.sent).push_back(sending.network.clock.now());
                let mut message = request.to_proto();
                if needs_outline {
                    let outline = sending.network.progress.outline(&sending.network.log);
                    (message.outline, needs_outline) =
                        (outline.to_proto(), !outline.is_complete_for(term));
                }
                message
            });
            let mut requests = requests.boxed();
            let answers = match &self.heartbeats {
                Some(sender) => {
                    let asked = requests.next().await.map(|it| sender.ask(it));
                    stream::iter(OptionFuture::from(asked).await).boxed()
                }
                None => self.open(requests).await?,
            };
            let results = answers.map(move |answer| {
                let mut answer = answer.map_err(unreachable)?;
                if answer.has_news {
                    stream.network.news.notify_one();
                }
                if let Some(vote) = answer.higher_vote.as_mut().filter(|vote| !vote.granted) {
                    *vote = without_vote(vote.term).to_proto();
                }
                stream.note(append_answer(&answer))
            });
            Ok(Box::pin(results) as BoxStream<'s, _>)
        })
    }
}

impl NetVote<TypeConfig> for Link {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Reply<VoteResponse<TypeConfig>> {
        let (target, Network { peers, clock, elector, .. }) = (self.locate(), &*self.network);
        let begun = clock.now();
        // A late vote still counts, unless a later election has begun.
        let answer = peers.request_vote(&target, request.to_proto(), LONGEST_EXCHANGE).await;
        let now = clock.now();
        match &answer {
            Ok(_) => lock(elector).on_vote_answered(now, target.node, now.since(begun)),
            Err(_) => lock(elector).on_unanswered(target.node),
        }
        let mut response = VoteResponse::<TypeConfig>::from_proto(answer.map_err(unreachable)?)
            .map_err(unreachable)?;
        let term = response.vote.leader_id().term;
        if term > request.vote.leader_id().term {
            response.vote = without_vote(term);
            // openraft ignores the answer if this node has won or has campaigned again meanwhile.
            if lock(&self.network.elector).on_term_heard(term) {
                self.network.news.notify_one();
            }
        }
        self.network.matched.on_vote(self.target.node, &response);
        Ok(response)
    }
}

impl NetSnapshot<TypeConfig> for Link {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let failed = |error: &dyn std::error::Error| {
            StreamingError::Network(NetworkError::from_string(error.to_string()))
        };
        let head = pb::SnapshotHead {
            vote: Some(vote.to_proto()),
            meta: Some(snapshot.meta.to_proto()),
            size: snapshot.snapshot.size(),
            checksum: snapshot.snapshot.checksum(),
            outline: self.network.progress.outline(&self.network.log).to_proto(),
        };
        let (sent, covered) = (self.network.clock.now(), snapshot.meta.last_log_id.index());
        let pieces = snapshot.snapshot.pieces();
        let (target, peers) = (self.locate(), &self.network.peers);
        let _running = self.network.snapshots_sent.begin(target.node, sent);
        let call = peers.install_snapshot(&target, head, pieces);
        let answer = tokio::select! {
            biased;
            closed = pin!(cancel) => return Err(closed.into()),
            answer = call => vote_in(answer.map_err(|e| failed(&e))?),
        };
        if answer == vote {
            let asked = (vote.leader_id().term, sent);
            lock(&self.network.answers).on_answer(target.node, asked, covered);
        }
        Ok(SnapshotResponse::new(answer))
    }
}

impl NetTransferLeader<TypeConfig> for Link {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Reply<TransferLeaderResponse<TypeConfig>> {
        let (target, peers, transfer) = (self.locate(), &self.network.peers, request.to_proto());
        let ttl = lock(&self.network.elector).limit(Limit::ANSWER, target.node);
        let answer = peers.transfer_leader(&target, transfer, ttl).await;
        Ok(transfer_answer(&request, answer.map_err(unreachable)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::leader_id::LeaderId;
    use crate::storage::raft_types::{Entry, LogId};
    use futures::FutureExt;
    use openraft::entry::RaftEntry;
    use openraft::vote::RaftLeaderId;

    #[test]
    fn a_message_that_only_tells_of_commits_is_not_sent() {
        let request = |entries: &[u64]| {
            let id = |index| LogId::new(LeaderId::new(1, 1).to_committed(), index);
            AppendEntriesRequest {
                vote: Vote::new(1, 1),
                prev_log_id: None,
                entries: entries.iter().map(|index| Entry::new_blank(id(*index))).collect(),
                leader_commit: None,
            }
        };
        let requests = [request(&[1, 2]), request(&[]), request(&[]), request(&[3])];
        let sent = worth_sending(stream::iter(requests)).map(|request| request.entries.len());
        assert_eq!(sent.collect::<Vec<_>>().now_or_never(), Some(vec![2, 1]));
    }
}
