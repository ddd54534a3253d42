//! The network in memory, in place of gRPC. Messages take virtual time, and are lost, delayed or blocked as the table
//! of faults says.
//!
//! A lost call has no answer before its timeout. A disconnected stream is silent until the link works again or the
//! keep-alive ends it. A lost message on a stream arrives late, because TCP repeats it. The streams of a dead process
//! end at once if the link works; those of a paused process stay open.

use crate::bugs::{self, Bug};
use crate::invariants::{Fact, PaperFact};
use crate::messages::{Content, Fate, Slip, poll_word};
use crate::world::{Instance, World};
use bytes::Bytes;
use futures::future::{self, BoxFuture};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use hustings_core::election::boundary::{PreVoteRequest, PreVoteResponse};
use hustings_core::election::pace::OwnDelays;
use hustings_core::election::stalls::{Failure, LinkTest};
use hustings_core::error::Error;
use hustings_core::ids::{NodeId, Term};
use hustings_core::proto::{self as pb, Message};
use hustings_core::round_trips::LONGEST_EXCHANGE;
use hustings_node::net::faults::Passage;
use hustings_node::net::raft_transport::{
    AppendReplies, Dialled, Heartbeat, HeartbeatReply, Lane, PeerError, RaftTransport, Reply,
    Target,
};
use hustings_node::net::wire_raft::heartbeat_request;
use hustings_node::raft::Consensus;
use std::future::{Future, pending};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use tokio::sync::oneshot;

/// When a silent connection is closed.
pub(super) const KEEP_ALIVE: Duration = Duration::from_millis(2_000);
/// When TCP first repeats a lost segment.
pub(super) const RETRANSMISSION: Duration = Duration::from_millis(200);
/// Messages of one stream that may be in transit.
pub(super) const IN_FLIGHT: usize = 256;

/// Interval at which an entry for a voter that lags is tried again.
const LAG_CHECK: Duration = Duration::from_millis(10);

/// Kinds of messages in the trace.
const VOTE: u8 = 1;
const POLL: u8 = 2;
const APPEND: u8 = 3;
const APPENDED: u8 = 4;
const SNAPSHOT: u8 = 5;
const TRANSFER: u8 = 6;
const TABLE: u8 = 7;

/// One node's end of all links.
#[derive(Clone)]
pub(crate) struct Wire {
    pub(super) world: Arc<World>,
    pub(super) me: NodeId,
    instance: Arc<Instance>,
}

/// A request and how it is recorded.
struct Request<T> {
    kind: u8,
    body: Vec<u8>,
    content: Content,
    /// The answer as a word.
    word: fn(&T) -> &'static str,
}

pub(super) enum Sent {
    Arrived,
    /// Lost although the link works.
    Lost,
    Cut,
    /// The sender or the receiver has died.
    Dead,
}

impl Sent {
    /// Completes the record of the message with its fate.
    pub(super) fn record(self, slip: Slip) -> Self {
        slip.end(if matches!(self, Sent::Arrived) { Fate::Arrived } else { Fate::Lost });
        self
    }

    /// The result for a caller. A lost message has none.
    async fn arrival(self, to: &Target) -> Result<(), PeerError> {
        match self {
            Sent::Arrived => Ok(()),
            Sent::Dead => Err(unreachable(to, "connection reset")),
            Sent::Lost | Sent::Cut => pending().await,
        }
    }
}

impl Wire {
    /// The links of `me` for one `instance` of it.
    pub(crate) fn new(world: Arc<World>, me: NodeId, instance: Arc<Instance>) -> Self {
        Wire { world, me, instance }
    }

    /// Delivers one message between `from` and `towards`.
    pub(super) async fn carry(&self, to: &Instance, from: NodeId, towards: NodeId) -> Sent {
        let world = &self.world;
        // This node has opened the connection, whichever way the message goes.
        let called = if from == self.me { towards } else { from };
        if world.table.fault(from, towards).cut || world.is_obstructed(called, Failure::Calls) {
            return Sent::Cut;
        }
        let Passage::After(extra) = world.table.passage(from, towards) else { return Sent::Lost };
        world.clock.sleep(world.draw_way(from, towards) + extra).await;
        if !self.instance.awake().await || !to.awake().await {
            return Sent::Dead;
        }
        if world.table.fault(from, towards).cut { Sent::Cut } else { Sent::Arrived }
    }

    fn receiver(&self, to: &Target) -> Result<(Arc<Consensus>, Arc<Instance>), PeerError> {
        match self.world.voter(&self.world.name_at(&to.address)) {
            Some(voter) if voter.instance.has_ended() => Err(unreachable(to, "connection refused")),
            Some(voter) if voter.id == to.node => Ok((voter.consensus, voter.instance)),
            _ => Err(PeerError::Refused {
                address: to.address.clone(),
                reason: format!("it is another node, not {}", to.node),
            }),
        }
    }

    /// Sends a request and waits for the answer, for at most `ttl`.
    fn call<T, F>(
        &self,
        to: &Target,
        ttl: Duration,
        request: Request<T>,
        ask: impl FnOnce(Arc<Consensus>) -> F + Send + 'static,
    ) -> Reply<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let (wire, to) = (self.clone(), to.clone());
        let within = wire.world.clock.stretch(ttl);
        let late = unreachable(&to, "no answer in time");
        let asking = async move {
            let slip = wire.world.sends(request.content, wire.me, to.node);
            let instance = match wire.receiver(&to) {
                Ok((_, instance)) => instance,
                Err(error) => {
                    slip.end(Fate::Unreachable);
                    return Err(error);
                }
            };
            wire.carry(&instance, wire.me, to.node).await.record(slip).arrival(&to).await?;
            let (consensus, _) = wire.receiver(&to)?;
            wire.world.trace(request.kind, wire.me, to.node, &request.body);
            let answer = ask(consensus).await.map_err(|e| refused(&to, &e))?;
            let content = request.content.answer((request.word)(&answer));
            let slip = wire.world.sends(content, to.node, wire.me);
            wire.carry(&instance, to.node, wire.me).await.record(slip).arrival(&to).await?;
            Ok(answer)
        };
        async move { tokio::time::timeout(within, asking).await.unwrap_or(Err(late)) }.boxed()
    }

    /// Delivers a message on a stream: in order, possibly late. Fails if the stream ends.
    /// Each attempt to send the message is recorded with its `content`, if it has one.
    pub(super) async fn pass(
        &self,
        to: &Instance,
        from: NodeId,
        towards: NodeId,
        content: Option<Content>,
    ) -> Result<(), Error> {
        let broken = |problem: &str| Error::Consensus { problem: problem.to_owned() };
        let (mut unheard, mut again) = (Duration::ZERO, RETRANSMISSION);
        loop {
            let slip = content.map_or_else(Slip::default, |c| self.world.sends(c, from, towards));
            match self.carry(to, from, towards).await.record(slip) {
                Sent::Arrived => return Ok(()),
                Sent::Dead => return Err(broken("connection reset")),
                Sent::Lost => self.world.clock.sleep(RETRANSMISSION).await,
                Sent::Cut if unheard >= KEEP_ALIVE => return Err(broken("keep-alive timed out")),
                Sent::Cut => {
                    // Like TCP, wait twice as long each time.
                    self.world.clock.sleep(again).await;
                    (unheard, again) = (unheard + again, again * 2);
                }
            }
        }
    }
}

fn unreachable(to: &Target, reason: &str) -> PeerError {
    PeerError::Unreachable { address: to.address.clone(), reason: reason.to_owned() }
}

/// How the answer to an append of `term` is recorded.
fn append_answer(answer: &pb::AppendResult, term: Term) -> Content {
    match (answer.higher_vote, answer.conflict) {
        (Some(vote), _) => Content::new("newer term", vote.term),
        (None, Some(_)) => Content::new("conflict", term),
        (None, None) => Content::new("appended", term),
    }
}

fn refused(to: &Target, error: &Error) -> PeerError {
    PeerError::Refused { address: to.address.clone(), reason: error.to_string() }
}

impl RaftTransport for Wire {
    fn request_vote(
        &self,
        to: &Target,
        request: pb::VoteRequest,
        ttl: Duration,
    ) -> Reply<pb::VoteResponse> {
        let (world, voter) = (self.world.clone(), to.node);
        let pb::Vote { term, node, .. } = request.vote.unwrap_or_default();
        self.world.note(Fact::Voted { voter: self.me, term, candidate: self.me, logs: None });
        let (asked, me) = (request, self.me);
        let others = || {
            self.world
                .voter_of(me)
                .map_or(0, |voter| voter.consensus.voters().len().saturating_sub(1))
        };
        if self.world.is_plain {
            self.world.note_for_paper(PaperFact::Asks { candidate: me, term, others: others() });
        }
        let sent = Request {
            kind: VOTE,
            body: request.encode_to_vec(),
            content: Content::new("vote", term),
            word: |answer: &pb::VoteResponse| if answer.granted { "granted" } else { "refused" },
        };
        let answer = self.call(to, ttl, sent, move |consensus| async move {
            let candidate = NodeId(node);
            let theirs = request.last_log.map_or((0, 0), |id| (id.term, id.index));
            let logs = (theirs, consensus.view().last_log);
            if let Some(answer) = bugs::grant_wrongly(&world, voter, candidate, &request, logs) {
                world.note(Fact::Voted { voter, term, candidate, logs: Some(logs) });
                return Ok(answer);
            }
            let answer = match bugs::refuse_unseen(world.bug, consensus.view().term, logs) {
                Some(answer) => answer,
                None => consensus.on_request_vote(request).await?,
            };
            if answer.granted {
                world.note(Fact::Voted { voter, term, candidate, logs: Some(logs) });
            }
            world.note_for_paper(PaperFact::VoteAnswered { voter, request, answer });
            Ok(answer)
        });
        let (world, begun) = (self.world.clone(), self.world.elapsed());
        let answer = answer.inspect(move |answer| {
            if answer.is_ok() {
                let took = world.elapsed() - begun;
                world.note(Fact::Exchanged { node: me, peer: voter, is_vote: true, took });
            }
            let heard = |answer| PaperFact::VoteHeard { candidate: me, term, answer };
            world.note_for_paper(answer.as_ref().ok().copied().map(heard));
        });
        bugs::count_the_silent(self.world.bug, asked, answer.boxed())
    }

    fn poll(
        &self,
        to: &Target,
        question: PreVoteRequest,
        ttl: Duration,
    ) -> Reply<(Term, PreVoteResponse)> {
        let bug = self.world.bug;
        let sent = Request {
            kind: POLL,
            body: format!("{question:?}").into_bytes(),
            content: Content::new("poll", question.term),
            word: |(_, answer): &(Term, PreVoteResponse)| poll_word(answer),
        };
        self.call(to, ttl, sent, move |consensus| async move {
            let (term, answer) = consensus.on_poll(&question)?;
            Ok((term, bugs::agree_wrongly(bug, answer)))
        })
    }

    fn append(
        &self,
        to: &Target,
        lane: Lane,
        requests: BoxStream<'static, pb::AppendEntries>,
    ) -> Reply<AppendReplies> {
        let (wire, to) = (self.clone(), to.clone());
        async move {
            let (consensus, instance) = wire.receiver(&to)?;
            // Whoever drops the answers resets the stream, and nobody reads further requests.
            let (open, closed) = oneshot::channel::<()>();
            let requests = requests.take_until(closed).boxed();
            let term = Arc::<AtomicU64>::default();
            let requests = wire.inbound(&to, &instance, (lane, term.clone()), requests);
            let answers = wire.outbound(&to, &instance, term, consensus.on_append(lane, requests));
            let keep_open = move |answer| {
                let _open = &open;
                answer
            };
            Ok(answers.map(keep_open).boxed())
        }
        .boxed()
    }

    fn install_snapshot(
        &self,
        to: &Target,
        head: pb::SnapshotHead,
        pieces: BoxStream<'static, Bytes>,
    ) -> Reply<pb::Vote> {
        let (wire, to) = (self.clone(), to.clone());
        let content = Content::new("snapshot", head.vote.map_or(0, |vote| vote.term));
        async move {
            let (consensus, instance) = wire.receiver(&to)?;
            let broken = |error: Error| unreachable(&to, &error.to_string());
            wire.pass(&instance, wire.me, to.node, Some(content)).await.map_err(broken)?;
            wire.world.trace(SNAPSHOT, wire.me, to.node, &head.encode_to_vec());
            let vote = consensus.on_install_snapshot(head, pieces.map(Ok).boxed()).await;
            let vote = vote.map_err(|error| refused(&to, &error))?;
            let answer = Some(content.answer("received"));
            wire.pass(&instance, to.node, wire.me, answer).await.map_err(broken)?;
            Ok(vote)
        }
        .boxed()
    }

    fn transfer_leader(
        &self,
        to: &Target,
        transfer: pb::LeaderTransfer,
        ttl: Duration,
    ) -> Reply<pb::LeaderTransferResult> {
        // All voters are told, and only the successor is to act.
        let kind = if NodeId(transfer.to_node) == to.node { "transfer" } else { "transfer notice" };
        let sent = Request {
            kind: TRANSFER,
            body: transfer.encode_to_vec(),
            content: Content::new(kind, transfer.from.map_or(0, |vote| vote.term)),
            word: |_: &pb::LeaderTransferResult| "received",
        };
        self.call(to, ttl, sent, move |consensus| async move {
            consensus.on_transfer_leader(transfer).await
        })
    }

    fn heartbeat(&self, to: &Target, heartbeat: Heartbeat, ttl: Duration) -> Reply<HeartbeatReply> {
        let sent = Request {
            kind: TABLE,
            body: heartbeat_request(pb::Envelope::default(), &heartbeat).encode_to_vec(),
            content: Content::new("ranking", heartbeat.term),
            word: |_: &HeartbeatReply| "score",
        };
        let (term, bug) = (heartbeat.term, self.world.bug);
        let answer = move |consensus: Arc<Consensus>| async move {
            Ok(bugs::hide_stalls(bug, consensus.on_heartbeat(heartbeat)))
        };
        bugs::answer_for_the_silent(self.world.bug, term, self.call(to, ttl, sent, answer))
    }

    fn probe(&self, to: &Target) -> Reply<OwnDelays> {
        let (wire, to) = (self.clone(), to.clone());
        let (within, late) =
            (self.world.clock.stretch(LONGEST_EXCHANGE), unreachable(&to, "no answer in time"));
        let probing = async move {
            let begun = wire.world.elapsed();
            let receiver = wire.receiver(&to);
            if receiver.is_err() || wire.world.bug == Some(Bug::ConnectsMeasured) {
                wire.dial(&to, LONGEST_EXCHANGE).await;
                return receiver.map(|_| OwnDelays::default());
            }
            let (consensus, instance) = receiver?;
            let broken = |error: Error| unreachable(&to, &error.to_string());
            wire.pass(&instance, wire.me, to.node, None).await.map_err(broken)?;
            let delays = consensus.on_probe();
            wire.pass(&instance, to.node, wire.me, None).await.map_err(broken)?;
            let took = wire.world.elapsed() - begun + delays.disk;
            wire.world.note(Fact::Exchanged { node: wire.me, peer: to.node, is_vote: false, took });
            Ok(delays)
        };
        async move { tokio::time::timeout(within, probing).await.unwrap_or(Err(late)) }.boxed()
    }

    fn tether(&self, to: &Target) -> Reply<()> {
        let (wire, to) = (self.clone(), to.clone());
        async move {
            let (_, instance) = wire.receiver(&to)?;
            instance.over().await;
            // The last packet of a dead process is delivered like any other.
            let slip = wire.world.sends(Content::new("closed", 0), to.node, wire.me);
            match wire.carry(&Instance::default(), to.node, wire.me).await.record(slip) {
                Sent::Arrived => Ok(()),
                Sent::Lost | Sent::Cut | Sent::Dead => pending().await,
            }
        }
        .boxed()
    }

    fn dial(&self, to: &Target, ttl: Duration) -> BoxFuture<'static, Dialled> {
        if self.world.slowness.is_proxied {
            return future::ready(Dialled::Accepted).boxed();
        }
        let (wire, to) = (self.clone(), to.clone());
        let within = self.world.clock.stretch(ttl);
        let dialling = async move {
            // The kernel accepts connections even for a paused process.
            for (from, towards) in [(wire.me, to.node), (to.node, wire.me)] {
                match wire.carry(&Instance::default(), from, towards).await {
                    Sent::Arrived => {}
                    Sent::Lost | Sent::Cut | Sent::Dead => return pending().await,
                }
            }
            match wire.world.voter(&wire.world.name_at(&to.address)) {
                Some(voter) if !voter.instance.has_ended() => Dialled::Accepted,
                _ => Dialled::Refused,
            }
        };
        async move { tokio::time::timeout(within, dialling).await.unwrap_or(Dialled::Silent) }
            .boxed()
    }

    fn test_link(&self, to: &Target, _: LinkTest, ttl: Duration) -> BoxFuture<'static, bool> {
        let answers = |(_, instance): (_, Arc<Instance>)| instance.is_running();
        let takes = self.world.test_link(self.me, to.node);
        let takes = takes.filter(|takes| *takes < ttl && self.receiver(to).is_ok_and(answers));
        let world = self.world.clone();
        async move {
            world.clock.sleep(takes.unwrap_or(ttl)).await;
            takes.is_some()
        }
        .boxed()
    }

    /// A simulated message arrives whole or not at all.
    fn has_entries_moved(&self, _: &Target, _: tokio::time::Instant) -> bool {
        false
    }
}

impl Wire {
    /// The requests that `to` reads from this node's stream. `sent_in` receives the term of the stream.
    fn inbound(
        &self,
        to: &Target,
        instance: &Arc<Instance>,
        (lane, sent_in): (Lane, Arc<AtomicU64>),
        requests: BoxStream<'static, pb::AppendEntries>,
    ) -> BoxStream<'static, Result<pb::AppendEntries, Error>> {
        let (wire, node, instance) = (self.clone(), to.node, instance.clone());
        let (mine, world) = (self.instance.clone(), self.world.clone());
        let last = self.clone();
        let ended = stream::once(async move {
            // If the sender's process died, the stream breaks. If the library only closed the stream, it ends normally.
            if !mine.has_ended() {
                return None;
            }
            match last.carry(&Instance::default(), last.me, node).await {
                Sent::Lost | Sent::Cut => pending().await,
                Sent::Arrived | Sent::Dead => {
                    Some(Err(Error::Consensus { problem: "connection reset".to_owned() }))
                }
            }
        });
        let ended = ended.filter_map(future::ready);
        requests
            .map(move |request| {
                let (wire, instance) = (wire.clone(), instance.clone());
                async move {
                    let term = request.vote.map_or(0, |vote| vote.term);
                    let kind = match (lane, request.entries.is_empty()) {
                        (Lane::Heartbeat, true) => "heartbeat",
                        (_, false) => "entries",
                        (Lane::Replication, true) => "commit",
                    };
                    let content = Some(Content::new(kind, term));
                    let lags = || wire.world.lags().contains(&(wire.me, node));
                    while !request.entries.is_empty() && lags() && !wire.instance.has_ended() {
                        wire.world.clock.sleep(LAG_CHECK).await;
                    }
                    if wire.world.loses_as_large(wire.me, &request) {
                        wire.world.sends(Content::new(kind, term), wire.me, node).end(Fate::Lost);
                        wire.world.clock.sleep(KEEP_ALIVE).await;
                        return Err(Error::Consensus { problem: "no acknowledgement".to_owned() });
                    }
                    wire.pass(&instance, wire.me, node, content).await?;
                    wire.world.trace(APPEND, wire.me, node, &request.encode_to_vec());
                    Ok(request)
                }
            })
            .buffered(IN_FLIGHT)
            // Only now is it read: a message that has arrived waits for those before it.
            .inspect_ok(move |request: &pb::AppendEntries| {
                let term = request.vote.map_or(0, |vote| vote.term);
                world.note_for_paper(PaperFact::Appends { voter: node, term });
                sent_in.store(term, SeqCst);
            })
            .chain(ended)
            .boxed()
    }

    /// What this node reads from the answers of `to`.
    fn outbound(
        &self,
        to: &Target,
        instance: &Arc<Instance>,
        sent_in: Arc<AtomicU64>,
        answers: BoxStream<'static, hustings_core::error::Result<pb::AppendResult>>,
    ) -> AppendReplies {
        let (wire, to, instance) = (self.clone(), to.clone(), instance.clone());
        answers
            .map(move |answer| {
                let (wire, to, instance) = (wire.clone(), to.clone(), instance.clone());
                let (voter, term) = (to.node, sent_in.load(SeqCst));
                if let Ok(answer) = &answer {
                    let refused_in = answer.higher_vote.map(|vote| vote.term);
                    wire.world.note_for_paper(PaperFact::AppendAnswered {
                        voter,
                        term,
                        refused_in,
                    });
                }
                async move {
                    wire.world.waits(to.node);
                    let content = answer.as_ref().ok().map(|answer| append_answer(answer, term));
                    let sent = wire.pass(&instance, to.node, wire.me, content).await;
                    sent.map_err(|e| unreachable(&to, &e.to_string()))?;
                    let answer = answer.map_err(|e| refused(&to, &e))?;
                    let at = wire.world.elapsed();
                    wire.world.trace_at(at, APPENDED, to.node, wire.me, &answer.encode_to_vec());
                    if answer.higher_vote.is_none() {
                        wire.world.note_at(at, Fact::Answered { leader: wire.me, voter: to.node });
                    }
                    Ok(answer)
                }
            })
            .buffered(IN_FLIGHT)
            .boxed()
    }
}
