//! The client side of blob transfers: in pieces, on a separate connection, checked against the id.

use super::blob_connection::BlobConnection;
use super::blob_wire::{self, collect, error_in, pieces};
use super::dialling::{Dialler, FRAME};
use super::fault_injector::FaultInjector;
use crate::content::region::Region;
use crate::net::value_transport::{
    Peer, Put, Receipt, StoreAnswer, StoreRequest, Transfer, TransferError, ValueTransport,
};
use crate::proto as pb;
use crate::proto::share_request::Request;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use hustings_core::ids::{BlobRef, LogIndex, NodeId};
use hustings_core::values::external::Object;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

/// From this size in bytes, a blob is offered before it is sent.
const OFFERED: u64 = 1 << 20;
/// Connection timeout for a nearby node.
const CONNECT: Duration = Duration::from_secs(1);
/// A transfer fails if no piece moves for this long, plus the time for its bytes at [`SLOWEST`]: the other node may
/// have to read, write or pass on the whole blob before it answers. A slow link alone never fails a transfer.
const SILENCE: Duration = Duration::from_secs(10);
const SLOWEST: u64 = 256 << 10;
/// A frozen node is noticed sooner, because it does not answer pings.
const PING_EVERY: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of a call without content.
const QUESTION: Duration = Duration::from_secs(2);
const WINDOW: u32 = 4 << 20;

/// The node at an address, and the cluster of the caller; empty for a client.
#[derive(Clone, Copy)]
pub(crate) struct BlobPeer<'a> {
    pub dialler: &'a Dialler,
    pub address: &'a str,
    pub cluster: &'a Bytes,
    /// The node that is meant; 0: any at the address.
    pub node: NodeId,
}

impl BlobPeer<'_> {
    /// Sends a blob. It is offered first if it is very large, since the node may have it already, or if the node can
    /// read it from shared memory. Without `content` it is only offered.
    pub(crate) async fn put(
        self,
        blob: BlobRef,
        content: Option<Bytes>,
        put: Put,
    ) -> Transfer<Receipt> {
        let head = blob_wire::head_out(self.cluster.clone(), blob, put);
        let head = pb::PutHead { to_node: self.node.0, ..head };
        let region = Region::find_open(blob.id);
        let is_shared = region.is_some() && self.dialler.is_near(self.address);
        if content.is_none() || blob.size >= OFFERED || is_shared {
            let place = region.as_ref().map(|region| region.place()).unwrap_or_default();
            let offer = pb::PutHead { offer: true, place, ..head.clone() };
            if let Some(receipt) = self.offer(blob, offer).await? {
                return Ok(receipt);
            }
        }
        let content = content.ok_or(TransferError::NeedsContent)?;
        let moved = Arc::<AtomicU64>::default();
        let counter = moved.clone();
        let rest = pieces(content).map(move |piece| {
            counter.fetch_add(1, Ordering::Relaxed);
            pb::PutRequest { head: None, piece }
        });
        let first = pb::PutRequest { head: Some(head), piece: Bytes::new() };
        let messages = stream::iter(std::iter::once(first).chain(rest));
        let put =
            async move |connection: &mut BlobConnection| connection.service.put(messages).await;
        let pb::PutResponse { holders, is_listed } =
            self.transfer(patience(blob), &moved, put).await?.into_inner();
        Ok(Receipt { holders, is_listed })
    }

    /// `None`: the content must be sent.
    async fn offer(self, blob: BlobRef, head: pb::PutHead) -> Transfer<Option<Receipt>> {
        let near = self.dialler.is_near(self.address);
        let put = async move |connection: &mut BlobConnection| {
            if near && let Some(answer) = connection.share(Request::Offer(head.clone())).await {
                let pb::ShareResponse { holders, is_listed, .. } = answer;
                return Ok((holders > 0).then_some(Receipt { holders, is_listed }));
            }
            let offer = pb::PutRequest { head: Some(head), piece: Bytes::new() };
            match connection.service.put(stream::iter([offer])).await.map(|a| a.into_inner()) {
                Ok(pb::PutResponse { holders, is_listed }) => {
                    Ok(Some(Receipt { holders, is_listed }))
                }
                // No error, so that the content takes the same connection. An older node reads an offer as a blob
                // without content and refuses it.
                Err(status)
                    if matches!(status.code(), Code::FailedPrecondition | Code::DataLoss) =>
                {
                    Ok(None)
                }
                Err(status) => Err(status),
            }
        };
        self.transfer(patience(blob), &AtomicU64::default(), put).await
    }

    /// Fetches the content of `blob` from the node, or from its memory if that is on this machine.
    pub(crate) async fn get(self, blob: BlobRef) -> Transfer<Bytes> {
        let (near, moved) = (self.dialler.is_near(self.address), AtomicU64::default());
        let (cluster_id, to_node) = (self.cluster.clone(), self.node.0);
        let request = pb::GetRequest { cluster_id, blob: Some(blob.to_proto()), near, to_node };
        let get = async |connection: &mut BlobConnection| {
            if near
                && let Some(answer) = connection.share(Request::Find(request.clone())).await
                && let Some(region) = Region::open(&answer.place, blob)
            {
                return Ok(region.content());
            }
            let service = &mut connection.service;
            let mut answers = service.get(request.clone()).await?.into_inner();
            let mut first = answers.message().await?.unwrap_or_default();
            if let Some(region) = Region::open(&first.place, blob) {
                return Ok(region.content());
            }
            if near && !first.place.is_empty() {
                // This process may not read that memory, so the content must be sent.
                let request = pb::GetRequest { near: false, ..request.clone() };
                answers = service.get(request).await?.into_inner();
                first = answers.message().await?.unwrap_or_default();
            }
            let rest = answers.map(|answer| {
                moved.fetch_add(1, Ordering::Relaxed);
                answer.map(|answer| answer.piece)
            });
            collect(blob, Box::pin(stream::iter([Ok(first.piece)]).chain(rest))).await
        };
        self.transfer(patience(blob), &moved, get).await
    }

    pub(crate) async fn use_store(self, blob: BlobRef, request: StoreRequest) -> StoreAnswer {
        let request = blob_wire::store_request_out(self.cluster.clone(), blob, request);
        let call = async move |to: &mut BlobConnection| to.service.use_store(request).await;
        let answer = self.transfer(SILENCE, &AtomicU64::default(), call).await?.into_inner();
        answer.object.map(Object::from_proto).transpose().map_err(TransferError::Unavailable)
    }

    /// Tells the leader that these blobs need not be cached any more.
    pub(crate) async fn uncache(self, blobs: &[BlobRef]) -> Transfer<()> {
        let blobs = blobs.iter().map(|blob| blob.to_proto()).collect();
        let request = pb::UncacheRequest { blobs, cluster_id: self.cluster.clone() };
        let call =
            async move |connection: &mut BlobConnection| connection.service.uncache(request).await;
        self.transfer(QUESTION, &AtomicU64::default(), call).await.map(drop)
    }

    async fn is_complete(self, index: LogIndex) -> Transfer<bool> {
        let request = pb::CheckCopiesRequest {
            cluster_id: self.cluster.clone(),
            index,
            to_node: self.node.0,
        };
        let call = async move |to: &mut BlobConnection| to.service.check_copies(request).await;
        Ok(self.transfer(QUESTION, &AtomicU64::default(), call).await?.into_inner().is_complete)
    }

    /// Makes a call, over an idle connection if there is one. It fails if `moved` stays the same for `patience`.
    async fn transfer<T>(
        self,
        patience: Duration,
        moved: &AtomicU64,
        call: impl AsyncFnOnce(&mut BlobConnection) -> Result<T, Status>,
    ) -> Transfer<T> {
        let BlobPeer { dialler, address, .. } = self;
        let mut connection = match dialler.spare.take(address) {
            Some(connection) => connection,
            None => BlobConnection::new(self.dial().await.map_err(|s| error_in(address, &s))?),
        };
        let stalled = async {
            loop {
                let seen = moved.load(Ordering::Relaxed);
                tokio::time::sleep(patience).await;
                if moved.load(Ordering::Relaxed) == seen {
                    return;
                }
            }
        };
        let answer = tokio::select! {
            biased;
            answer = call(&mut connection) => answer.map_err(|status| error_in(address, &status)),
            () = stalled => {
                Err(TransferError::Unavailable(format!("{address}: silent for {patience:?}")))
            }
        };
        if !matches!(answer, Err(TransferError::Unavailable(_))) {
            dialler.spare.keep(address, connection);
        }
        answer
    }

    async fn dial(self) -> Result<Channel, Status> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address))
            .map_err(|error| Status::invalid_argument(error.to_string()))?
            .connect_timeout(CONNECT + self.dialler.way(self.address))
            .http2_keep_alive_interval(PING_EVERY)
            .keep_alive_timeout(PING_TIMEOUT)
            .initial_stream_window_size(WINDOW)
            .initial_connection_window_size(WINDOW)
            .max_frame_size(FRAME);
        let channel = self.dialler.connect(&endpoint).await;
        channel.map_err(|error| Status::unavailable(error.to_string()))
    }
}

fn patience(blob: BlobRef) -> Duration {
    SILENCE + Duration::from_secs(blob.size / SLOWEST)
}

/// Moves values between nodes over gRPC.
#[derive(Clone)]
pub(crate) struct GrpcValueTransport {
    pub dialler: Dialler,
    pub(crate) injector: FaultInjector,
    /// The id of the cluster, once it is known.
    pub cluster: Arc<OnceLock<Bytes>>,
}

impl GrpcValueTransport {
    /// Makes a call to `peer`, unless an injected fault loses it.
    fn call<T, F>(
        &self,
        peer: &Peer,
        call: impl FnOnce(Dialler, Peer, Bytes) -> F + Send + 'static,
    ) -> BoxFuture<'static, Transfer<T>>
    where
        F: Future<Output = Transfer<T>> + Send,
    {
        let (GrpcValueTransport { dialler, injector, cluster }, peer) =
            (self.clone(), peer.clone());
        async move {
            match cluster.get() {
                Some(cluster) if injector.speak(peer.id).await => {
                    call(dialler, peer, cluster.clone()).await
                }
                _ => Err(TransferError::Unavailable(format!("{} does not answer", peer.address))),
            }
        }
        .boxed()
    }
}

impl ValueTransport for GrpcValueTransport {
    fn put(
        &self,
        to: &Peer,
        blob: BlobRef,
        content: Option<Bytes>,
        put: Put,
    ) -> BoxFuture<'static, Transfer<Receipt>> {
        self.call(to, move |dialler, Peer { id, address }, cluster| async move {
            BlobPeer { dialler: &dialler, address: &address, cluster: &cluster, node: id }
                .put(blob, content, put)
                .await
        })
    }

    fn get(&self, from: &Peer, blob: BlobRef) -> BoxFuture<'static, Transfer<Bytes>> {
        self.call(from, move |dialler, Peer { id, address }, cluster| async move {
            BlobPeer { dialler: &dialler, address: &address, cluster: &cluster, node: id }
                .get(blob)
                .await
        })
    }

    fn use_store(
        &self,
        leader: &Peer,
        blob: BlobRef,
        request: StoreRequest,
    ) -> BoxFuture<'static, StoreAnswer> {
        self.call(leader, move |dialler, Peer { id, address }, cluster| async move {
            BlobPeer { dialler: &dialler, address: &address, cluster: &cluster, node: id }
                .use_store(blob, request)
                .await
        })
    }

    fn is_complete(&self, voter: &Peer, index: LogIndex) -> BoxFuture<'static, Option<bool>> {
        let asked = self.call(voter, move |dialler, Peer { id, address }, cluster| async move {
            BlobPeer { dialler: &dialler, address: &address, cluster: &cluster, node: id }
                .is_complete(index)
                .await
        });
        asked.map(Result::ok).boxed()
    }
}
