//! Forwards a client's calls to the leader if this node does not lead.

use super::client_streams::StreamPermit;
use super::{Answers, Reply};
use crate::membership::Handles;
use crate::net::access::FORWARDED;
use crate::net::delayed_stream::DelayedStream;
use crate::net::dialling::{self, tune};
use crate::net::succession::{self, LeaderHint};
use crate::net::{describe, is_closed_for_resets};
use crate::platform::lock;
use crate::proto::client_service_client::ClientServiceClient;
use futures::{Stream, StreamExt};
use hustings_core::ids::NodeId;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status, Streaming};

/// How long a call waits for a leader.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long a call waits until this node leads the term that the client expects, or until there is a later leader.
const EXPECTED: Duration = Duration::from_millis(400);
/// One year; longer than any stream.
const FOR_EVER: Duration = Duration::from_hours(365 * 24);
/// How long a call waits for the answer of a leader that was replaced, as after a handover.
const LAST_ANSWER: Duration = Duration::from_secs(1);
/// Connection timeout for a nearby leader.
const CONNECT: Duration = Duration::from_millis(500);
/// HTTP/2 window of one call on the shared connection, in bytes.
const WINDOW: u32 = 2 << 20;

/// A connection to the leader.
#[derive(Clone)]
pub(crate) struct Way {
    node: NodeId,
    term: u64,
    channel: Channel,
}

/// The node that forwarded a call; 0 if the call came from the client itself. Node 0 has no faults.
pub(crate) fn origin(metadata: &MetadataMap) -> NodeId {
    let text = metadata.get(FORWARDED).and_then(|value| value.to_str().ok());
    NodeId(text.and_then(|text| u64::from_str_radix(text, 16).ok()).unwrap_or(0))
}

pub(crate) struct Forwarder {
    pub node: Arc<Handles>,
    /// The connection that frequent calls share, with the leader's address.
    pub(crate) kept: Mutex<Option<(String, Way)>>,
}

impl Forwarder {
    /// The way to the leader; `None` if this node leads and serves the call. Waits for a leader if there is none.
    pub(crate) async fn route(&self, metadata: &MetadataMap) -> Result<Option<Way>, Status> {
        let Some(leader) = self.other_leader(metadata).await? else { return Ok(None) };
        let channel = self.node.dialler.lazily(&self.endpoint(&leader.address)?);
        Ok(Some(Way { node: leader.node, term: leader.term, channel }))
    }

    /// Like [`Forwarder::route`], for short and frequent calls. They share one connection to each leader.
    pub(crate) async fn route_frequent(
        &self,
        metadata: &MetadataMap,
    ) -> Result<Option<Way>, Status> {
        let Some(leader) = self.other_leader(metadata).await? else { return Ok(None) };
        let mut kept = lock(&self.kept);
        if let Some((address, way)) = &*kept
            && (address, way.node, way.term) == (&leader.address, leader.node, leader.term)
        {
            return Ok(Some(way.clone()));
        }
        let channel =
            self.node.dialler.between_nodes(tune(self.endpoint(&leader.address)?, WINDOW)).lazily();
        let way = Way { node: leader.node, term: leader.term, channel };
        *kept = Some((leader.address, way.clone()));
        Ok(Some(way))
    }

    /// `None`: this node leads.
    async fn other_leader(&self, metadata: &MetadataMap) -> Result<Option<LeaderHint>, Status> {
        self.node.injector.hear(origin(metadata)).await;
        if let Some(term) = succession::expected_in(metadata) {
            self.node.leader.wait_newer_leader(term.saturating_sub(1), EXPECTED).await;
        }
        if self.node.leader.leads() {
            return Ok(None);
        }
        let name = &self.node.me.name;
        if metadata.contains_key(FORWARDED) {
            return Err(Status::unavailable(format!("{name} does not lead (any more)")));
        }
        let Some(leader) = self.node.leader.wait_leader(PATIENCE).await else {
            let text = format!("{name} knows no leader; a majority of the voters may be down");
            return Err(Status::unavailable(text));
        };
        Ok((leader.node != self.node.me.id).then_some(leader))
    }

    fn endpoint(&self, address: &str) -> Result<Endpoint, Status> {
        let endpoint = dialling::endpoint(address).map_err(|e| Status::internal(e.to_string()))?;
        Ok(endpoint.connect_timeout(CONNECT + self.node.dialler.paths.way(address)))
    }

    /// Connects to the member with this client address. `None` if it is this node or no known member.
    pub(crate) async fn way_to(&self, address: &str) -> Option<Way> {
        if address.is_empty() || address == self.node.me.address_for_clients() {
            return None;
        }
        let member =
            self.node.member_at(address).await.filter(|member| member.id != self.node.me.id)?;
        let endpoint = self.endpoint(&member.address).ok()?;
        let channel = self.node.dialler.to_member(Some(&member.name)).lazily(&endpoint);
        Some(Way { node: member.id, term: 0, channel })
    }

    /// A client for the leader, with this node's message limits.
    fn client(&self, channel: Channel) -> ClientServiceClient<Channel> {
        let bytes = self.node.config.limits.message_bytes as usize;
        ClientServiceClient::new(channel)
            .max_decoding_message_size(bytes)
            .max_encoding_message_size(bytes)
    }

    /// Marks a request as forwarded by this node.
    fn mark<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Ok(me) = MetadataValue::try_from(self.node.me.id.to_string()) {
            request.metadata_mut().insert(FORWARDED, me);
        }
        request
    }

    /// Forwards one request.
    pub(crate) async fn ask<M, T, F>(
        &self,
        way: Way,
        message: M,
        call: impl FnOnce(ClientServiceClient<Channel>, Request<M>) -> F,
    ) -> Reply<T>
    where
        F: Future<Output = Reply<T>>,
    {
        if !self.node.injector.speak(way.node).await {
            return Err(unreachable(&way).await);
        }
        // A frozen leader never answers, and the client sees only that this node is well. Term 0: the way leads to
        // another node than the leader.
        let replaced = async {
            self.node.leader.wait_newer_leader(way.term, FOR_EVER).await;
            tokio::time::sleep(LAST_ANSWER).await;
        };
        tokio::select! { biased;
            answer = call(self.client(way.channel), self.mark(message)) => match answer {
                // The client could not tell it from the leader's own refusal.
                Err(status) if is_closed_for_resets(&status) => {
                    Err(Status::unavailable(describe(&status)))
                }
                answer => answer,
            },
            () = replaced, if way.term > 0 => Err(Status::unavailable("the leader was replaced")),
        }
    }

    /// Forwards a stream in both directions until one end closes, and counts it until it is dropped. Errors of the
    /// leader become `Unavailable`, so that the client tries again.
    pub(crate) async fn stream<S: Stream + Unpin, T: Send + 'static, F>(
        &self,
        way: Way,
        requests: S,
        permit: StreamPermit,
        call: impl FnOnce(ClientServiceClient<Channel>, Request<DelayedStream<S>>) -> F,
    ) -> Reply<Answers<T>>
    where
        F: Future<Output = Reply<Streaming<T>>>,
    {
        if self.node.injector.is_cut(way.node) {
            return Err(unreachable(&way).await);
        }
        let (term, requests) = (way.term, self.node.injector.spoken(way.node, requests));
        let answers = call(self.client(way.channel), self.mark(requests)).await?.into_inner();
        // A frozen leader does not end its stream, so this also ends the stream when there is a newer leader.
        let leader = self.node.leader.clone();
        let replaced = Box::pin(async move { leader.wait_newer_leader(term, FOR_EVER).await });
        let moved = |status: Status| match status.code() {
            tonic::Code::InvalidArgument | tonic::Code::ResourceExhausted => status,
            _ => Status::unavailable(format!("the leader's stream broke: {}", status.message())),
        };
        let answers = answers.map(move |answer| {
            let _held = &permit;
            answer.map_err(moved)
        });
        // If the leader closes the stream normally, the client must look for the next leader as well.
        let end = futures::stream::once(async { Err(succession::moved(None)) });
        Ok(Response::new(Box::pin(answers.take_until(replaced).chain(end))))
    }
}

async fn unreachable(way: &Way) -> Status {
    tokio::time::sleep(CONNECT).await;
    Status::unavailable(format!("the leader, {}, does not answer", way.node))
}
