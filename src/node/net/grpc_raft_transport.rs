//! Sends Raft messages over gRPC. Each peer has one channel for heartbeats and one for entries, and each call has a
//! timeout. A snapshot has a channel of its own.

use super::dialling::{self, Dialler};
use super::padding;
use super::progress::Progress;
use super::wire_raft;
use crate::net::incarnations::{Incarnation, Incarnations};
use crate::net::raft_transport::{
    AppendReplies, Dialled, Heartbeat, HeartbeatReply, Lane, PeerError, RaftTransport, Reply,
    Target,
};
use crate::platform::lock;
use crate::proto;
use crate::proto::peer_service_client::PeerServiceClient;
use bytes::Bytes;
use futures::future::{self, BoxFuture};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use hustings_core::election::boundary::{PreVoteRequest, PreVoteResponse};
use hustings_core::election::pace::OwnDelays;
use hustings_core::election::stalls::LinkTest;
use hustings_core::ids::{ClusterId, NodeId, Term};
use hustings_core::round_trips::LONGEST_EXCHANGE;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

/// HTTP/2 window of one stream in bytes.
const STREAM_WINDOW: u32 = 4 << 20;
/// Maximum number of channels. Beyond it, the first one in the map is closed; it reopens when it is needed.
const MAX_CHANNELS: usize = 256;
/// Longest time without progress of a snapshot. After its last byte, the receiver has to install it.
const SNAPSHOT_STALL: Duration = Duration::from_mins(1);

type Peer = PeerServiceClient<Channel>;

/// Calls the `PeerService` of other nodes.
#[derive(Default)]
pub struct GrpcRaftTransport {
    me: NodeId,
    message_bytes: usize,
    dialler: Dialler,
    cluster: OnceLock<ClusterId>,
    life: OnceLock<Incarnation>,
    lives: Mutex<Incarnations>,
    channels: Mutex<BTreeMap<(Target, Lane), (Channel, Progress)>>,
}

impl GrpcRaftTransport {
    /// `message_bytes` is the maximum size of a message.
    pub fn new(me: NodeId, message_bytes: usize, dialler: Dialler) -> Self {
        GrpcRaftTransport { me, message_bytes, dialler, ..Default::default() }
    }

    /// Adds the cluster's id to all envelopes. Only the first call has an effect.
    pub fn set_cluster(&self, cluster: ClusterId) {
        let _ = self.cluster.set(cluster);
    }

    /// Adds this node's incarnation to all envelopes.
    pub(crate) fn set_life(&self, life: Incarnation) {
        let _ = self.life.set(life);
    }

    /// The known incarnations of other nodes.
    pub fn lives(&self) -> MutexGuard<'_, Incarnations> {
        lock(&self.lives)
    }

    /// Closes the connections to all nodes for which `kept` returns false.
    pub fn retain(&self, kept: impl Fn(NodeId) -> bool) {
        lock(&self.channels).retain(|(target, _), _| kept(target.node));
    }

    fn envelope(&self, to: &Target) -> proto::Envelope {
        let life = self.life.get().copied().unwrap_or_default();
        let meant = self.lives().of(to.node);
        proto::Envelope {
            incarnation: life.incarnation,
            life: life.number,
            to_incarnation: meant.incarnation,
            to_life: meant.number,
            ..wire_raft::envelope(self.cluster.get().copied(), self.me, to.node)
        }
    }

    fn client(&self, to: &Target, lane: Lane) -> Result<Peer, PeerError> {
        let mut channels = lock(&self.channels);
        let key = (to.clone(), lane);
        let channel = match channels.get(&key) {
            Some((channel, _)) => channel.clone(),
            None => {
                if channels.len() >= MAX_CHANNELS {
                    channels.pop_first();
                }
                let progress = self.dialler.paths.progress(&to.address).part();
                let watched = self.dialler.to_voter(&to.name).between_nodes(endpoint(to)?);
                let channel = watched.marking(progress.clone()).lazily();
                channels.insert(key, (channel.clone(), progress));
                channel
            }
        };
        Ok(self.client_on(channel))
    }

    fn client_on(&self, channel: Channel) -> Peer {
        PeerServiceClient::new(channel)
            .max_decoding_message_size(self.message_bytes)
            .max_encoding_message_size(self.message_bytes)
    }

    /// Sends one request and waits at most `ttl` for the answer.
    fn unary<M, A, T, F>(
        &self,
        to: &Target,
        message: M,
        ttl: Duration,
        call: impl FnOnce(Peer, Request<M>) -> F + Send + 'static,
        read: impl FnOnce(A) -> Option<T> + Send + 'static,
    ) -> Reply<T>
    where
        M: Send + 'static,
        A: Send + 'static,
        T: Send + 'static,
        F: Future<Output = Result<tonic::Response<A>, Status>> + Send + 'static,
    {
        let (to, client) = (to.clone(), self.client(to, Lane::Heartbeat));
        async move {
            let mut request = Request::new(message);
            request.set_timeout(ttl);
            match tokio::time::timeout(ttl, call(client?, request)).await {
                Ok(Ok(answer)) => told(&to, read(answer.into_inner())),
                Ok(Err(status)) => Err(failure(&to, &status)),
                Err(_) => Err(unreachable(&to, &format!("no answer within {ttl:?}"))),
            }
        }
        .boxed()
    }
}

fn endpoint(to: &Target) -> Result<Endpoint, PeerError> {
    let endpoint = dialling::endpoint(&to.address);
    Ok(dialling::tune(endpoint.map_err(|e| unreachable(to, &e.to_string()))?, STREAM_WINDOW))
}

fn unreachable(to: &Target, reason: &str) -> PeerError {
    PeerError::Unreachable { address: to.address.clone(), reason: reason.to_owned() }
}

/// Returns an error if the answer is empty.
fn told<T>(to: &Target, answer: Option<T>) -> Result<T, PeerError> {
    answer.ok_or_else(|| PeerError::Refused {
        address: to.address.clone(),
        reason: "its answer says nothing; does it run another version?".into(),
    })
}

fn failure(to: &Target, status: &Status) -> PeerError {
    let (address, reason) = (to.address.clone(), status.message().to_owned());
    match status.code() {
        Code::FailedPrecondition | Code::InvalidArgument | Code::Internal => {
            PeerError::Refused { address, reason }
        }
        _ => PeerError::Unreachable { address, reason },
    }
}

/// Wraps a boxed stream in a named type; the compiler cannot prove otherwise that it is `Send` across an await.
struct Requests<T>(BoxStream<'static, T>);

impl<T> Stream for Requests<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl RaftTransport for GrpcRaftTransport {
    fn request_vote(
        &self,
        to: &Target,
        request: proto::VoteRequest,
        ttl: Duration,
    ) -> Reply<proto::VoteResponse> {
        let (envelope, vote) = (Some(self.envelope(to)), Some(request));
        let message = proto::RequestVoteRequest { envelope, vote };
        let call = |mut client: Peer, request| async move { client.request_vote(request).await };
        self.unary(to, message, ttl, call, |answer: proto::RequestVoteResponse| answer.vote)
    }

    fn poll(
        &self,
        to: &Target,
        question: PreVoteRequest,
        ttl: Duration,
    ) -> Reply<(Term, PreVoteResponse)> {
        let message = wire_raft::poll_request(self.envelope(to), &question);
        let call = |mut client: Peer, request| async move { client.poll(request).await };
        self.unary(to, message, ttl, call, |answer| Some(wire_raft::poll_answer(&answer)))
    }

    fn append(
        &self,
        to: &Target,
        lane: Lane,
        requests: BoxStream<'static, proto::AppendEntries>,
    ) -> Reply<AppendReplies> {
        let (to, client) = (to.clone(), self.client(to, lane));
        let (mut envelope, mut heartbeat) = (Some(self.envelope(&to)), lane == Lane::Heartbeat);
        let requests = requests.map(move |append| {
            let heartbeat = std::mem::take(&mut heartbeat);
            proto::AppendRequest { envelope: envelope.take(), heartbeat, append: Some(append) }
        });
        // hyper goes on reading requests when the answers are dropped, and would send heartbeats that were given up.
        let (open, closed) = oneshot::channel::<()>();
        let requests = Requests(match lane {
            Lane::Heartbeat => requests.take_until(closed).boxed(),
            Lane::Replication => requests.boxed(),
        });
        async move {
            let answers = client?.append(requests).await.map_err(|s| failure(&to, &s))?;
            let replies = answers.into_inner().map(move |answer| {
                let _open = &open;
                told(&to, answer.map_err(|status| failure(&to, &status))?.result)
            });
            Ok(replies.boxed())
        }
        .boxed()
    }

    fn install_snapshot(
        &self,
        to: &Target,
        head: proto::SnapshotHead,
        pieces: BoxStream<'static, Bytes>,
    ) -> Reply<proto::Vote> {
        let head = proto::InstallSnapshotRequest {
            envelope: Some(self.envelope(to)),
            head: Some(head),
            data: Bytes::new(),
        };
        let progress = Progress::default();
        let moved = progress.clone();
        let pieces = pieces.map(move |data| {
            moved.mark();
            proto::InstallSnapshotRequest { data, ..Default::default() }
        });
        let stream = Requests(futures::stream::once(future::ready(head)).chain(pieces).boxed());
        let channel = endpoint(to)
            .map(|it| self.dialler.to_voter(&to.name).for_transfer(it, progress.clone()));
        let (to, client) = (to.clone(), channel.map(|channel| self.client_on(channel)));
        async move {
            let mut client = client?;
            match progress.limit(SNAPSHOT_STALL, client.install_snapshot(stream)).await {
                Some(Ok(answer)) => told(&to, answer.into_inner().vote),
                Some(Err(status)) => Err(failure(&to, &status)),
                None => Err(unreachable(
                    &to,
                    &format!("the snapshot stood still for {SNAPSHOT_STALL:?}"),
                )),
            }
        }
        .boxed()
    }

    fn transfer_leader(
        &self,
        to: &Target,
        transfer: proto::LeaderTransfer,
        ttl: Duration,
    ) -> Reply<proto::LeaderTransferResult> {
        let (envelope, transfer) = (Some(self.envelope(to)), Some(transfer));
        let message = proto::TransferLeaderRequest { envelope, transfer };
        let call = |mut client: Peer, request| async move { client.transfer_leader(request).await };
        self.unary(to, message, ttl, call, |answer: proto::TransferLeaderResponse| answer.result)
    }

    fn heartbeat(&self, to: &Target, heartbeat: Heartbeat, ttl: Duration) -> Reply<HeartbeatReply> {
        let message = wire_raft::heartbeat_request(self.envelope(to), &heartbeat);
        let call = |mut client: Peer, request| async move { client.heartbeat(request).await };
        self.unary(to, message, ttl, call, |answer| Some(wire_raft::heartbeat_reply(&answer)))
    }

    fn probe(&self, to: &Target) -> Reply<OwnDelays> {
        let message =
            proto::ProbeRequest { envelope: Some(self.envelope(to)), ..Default::default() };
        let (paths, address) = (self.dialler.paths.clone(), to.address.clone());
        let call = move |mut client: Peer, request| async move {
            let probe = async move { client.probe(request).await };
            paths.measure(&address, Box::pin(probe)).await
        };
        self.unary(to, message, LONGEST_EXCHANGE, call, |answer| {
            Some(wire_raft::probe_answer(answer))
        })
    }

    /// Opens a tether on both lanes, so that a new leader finds its replication channel connected.
    fn tether(&self, to: &Target) -> Reply<()> {
        let tie = |lane| {
            let request = proto::TetherRequest { envelope: Some(self.envelope(to)) };
            let (to, client) = (to.clone(), self.client(to, lane));
            async move {
                let answer = client?.tether(request).await.map_err(|s| failure(&to, &s))?;
                let mut stream = answer.into_inner();
                // A tether carries no messages; an error counts as its end.
                while let Ok(Some(_)) = stream.message().await {}
                Ok(())
            }
            .boxed()
        };
        let (heartbeat, replication) = (tie(Lane::Heartbeat), tie(Lane::Replication));
        async move { future::select(heartbeat, replication).await.factor_first().0 }.boxed()
    }

    fn dial(&self, to: &Target, ttl: Duration) -> BoxFuture<'static, Dialled> {
        let address = to.address.clone();
        async move {
            match tokio::time::timeout(ttl, crate::platform::refusals::connect(&address)).await {
                Ok(Ok(_)) => Dialled::Accepted,
                Ok(Err(e)) if e.kind() == ErrorKind::ConnectionRefused => Dialled::Refused,
                Ok(Err(_)) | Err(_) => Dialled::Silent,
            }
        }
        .boxed()
    }

    fn test_link(&self, to: &Target, test: LinkTest, ttl: Duration) -> BoxFuture<'static, bool> {
        let padding = Bytes::from_static(match test {
            LinkTest::Call => padding::ORDINARY,
            LinkTest::LargeCall => padding::JUMBO,
        });
        let Ok(endpoint) = endpoint(to) else { return future::ready(false).boxed() };
        let channel = self.dialler.to_voter(&to.name).between_nodes(endpoint).lazily();
        let mut client = self.client_on(channel);
        let request = proto::ProbeRequest { envelope: Some(self.envelope(to)), padding };
        async move {
            let answer = tokio::time::timeout(ttl, client.probe(request)).await;
            answer.is_ok_and(|answer| answer.is_ok())
        }
        .boxed()
    }

    fn has_entries_moved(&self, to: &Target, since: Instant) -> bool {
        let channels = lock(&self.channels);
        let entries = channels.get(&(to.clone(), Lane::Replication));
        entries.is_some_and(|(_, progress)| progress.after(since).is_some())
    }
}
