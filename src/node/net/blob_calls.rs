//! The client side of blob transfers: in pieces, on a separate connection, checked against the id.

use super::blob_connection::BlobConnection;
use super::blob_wire::{self, collect, error_in, pieces};
use super::dialling::{self, Dialler, FRAME};
use super::fault_injector::FaultInjector;
use super::progress::Silence;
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
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tonic::{Code, Status};

/// From this size in bytes, a blob is offered before it is sent.
const OFFERED: u64 = 1 << 20;
/// Connection timeout for a nearby node.
const CONNECT: Duration = Duration::from_secs(1);
/// A transfer fails if nothing moves for this long, plus the time for its bytes at [`SLOWEST`]: the other node may have
/// to read, write or pass on the whole blob before it answers. A slow link alone never fails a transfer.
const STALL: Duration = Duration::from_secs(10);
const SLOWEST: u64 = 256 << 10;
/// A frozen node is noticed sooner, because it does not answer pings.
const SILENCE: Silence =
    Silence { ping_after: Duration::from_secs(2), timeout: Duration::from_secs(10) };
/// A transfer that fails after it has moved for this long is reported.
const LONG: Duration = Duration::from_secs(2);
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
        let put = async move |connection: &mut BlobConnection| {
            let rest = pieces(content).map(|piece| pb::PutRequest { head: None, piece });
            let first = pb::PutRequest { head: Some(head), piece: Bytes::new() };
            connection.service.put(stream::iter(std::iter::once(first).chain(rest))).await
        };
        Ok(self.transfer(patience(blob), put).await?.into_inner())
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
            match connection.service.put(stream::iter([offer])).await {
                Ok(receipt) => Ok(Some(receipt.into_inner())),
                // No error, so that the content takes the same connection.
                Err(status) if status.code() == Code::FailedPrecondition => Ok(None),
                Err(status) => Err(status),
            }
        };
        self.transfer(patience(blob), put).await
    }

    /// Fetches the content of `blob` from the node, or from its memory if that is on this machine.
    pub(crate) async fn get(self, blob: BlobRef) -> Transfer<Bytes> {
        let near = self.dialler.is_near(self.address);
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
            let rest = answers.map(|answer| answer.map(|answer| answer.piece));
            collect(blob, Box::pin(stream::iter([Ok(first.piece)]).chain(rest))).await
        };
        self.transfer(patience(blob), get).await
    }

    pub(crate) async fn use_store(self, blob: BlobRef, request: StoreRequest) -> StoreAnswer {
        let request = blob_wire::store_request_out(self.cluster.clone(), blob, request);
        let call = async move |to: &mut BlobConnection| to.service.use_store(request).await;
        let answer = self.transfer(STALL, call).await?.into_inner();
        answer.object.map(Object::from_proto).transpose().map_err(TransferError::Unavailable)
    }

    /// Tells the leader that these blobs need not be cached any more.
    pub(crate) async fn uncache(self, blobs: &[BlobRef]) -> Transfer<()> {
        let blobs = blobs.iter().map(|blob| blob.to_proto()).collect();
        let request = pb::UncacheRequest { blobs, cluster_id: self.cluster.clone() };
        let call =
            async move |connection: &mut BlobConnection| connection.service.uncache(request).await;
        self.transfer(QUESTION, call).await.map(drop)
    }

    async fn is_complete(self, index: LogIndex) -> Transfer<bool> {
        let request = pb::CheckCopiesRequest {
            cluster_id: self.cluster.clone(),
            index,
            to_node: self.node.0,
        };
        let call = async move |to: &mut BlobConnection| to.service.check_copies(request).await;
        Ok(self.transfer(QUESTION, call).await?.into_inner().is_complete)
    }

    /// Makes a call, over an idle connection if there is one. It fails if nothing moves for `patience`.
    async fn transfer<T>(
        self,
        patience: Duration,
        call: impl AsyncFnOnce(&mut BlobConnection) -> Result<T, Status>,
    ) -> Transfer<T> {
        let BlobPeer { dialler, address, .. } = self;
        let mut connection = match dialler.spare.take(address) {
            Some(connection) => connection,
            None => self.dial().await.map_err(|s| error_in(address, &s))?,
        };
        let (progress, most) = (connection.progress.clone(), patience + dialler.paths.way(address));
        let begun = tokio::time::Instant::now();
        let answer = match progress.limit(most, call(&mut connection)).await {
            Some(answer) => answer.map_err(|status| error_in(address, &status)),
            None => Err(TransferError::Unavailable(format!("{address}: silent for {most:.1?}"))),
        };
        match &answer {
            Err(TransferError::Unavailable(problem)) if progress.after(begun + LONG).is_some() => {
                let ran = begun.elapsed();
                tracing::warn!(
                    "the transfer of a large value broke off after {ran:.0?}, and begins anew: {problem}"
                );
            }
            Err(TransferError::Unavailable(_) | TransferError::NoMemory(_)) => {}
            _ => dialler.spare.keep(address, connection),
        }
        answer
    }

    async fn dial(self) -> Result<BlobConnection, Status> {
        let endpoint = dialling::endpoint(self.address)
            .map_err(|error| Status::invalid_argument(error.to_string()))?
            .connect_timeout(CONNECT + self.dialler.paths.way(self.address))
            .initial_stream_window_size(WINDOW)
            .initial_connection_window_size(WINDOW)
            .max_frame_size(FRAME);
        let progress = self.dialler.blobs.part();
        let channel = self.dialler.watched(endpoint, SILENCE, false).marking(progress.clone());
        let channel =
            channel.connect().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut connection = BlobConnection::new(channel);
        connection.progress = progress;
        Ok(connection)
    }
}

fn patience(blob: BlobRef) -> Duration {
    STALL + Duration::from_secs(blob.size / SLOWEST)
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
    /// The way to make a call to `peer`, unless an injected fault loses the call.
    async fn reach<'a>(&'a self, Peer { id, address }: &'a Peer) -> Transfer<BlobPeer<'a>> {
        match self.cluster.get() {
            Some(cluster) if self.injector.speak(*id).await => {
                Ok(BlobPeer { dialler: &self.dialler, address, cluster, node: *id })
            }
            _ => Err(TransferError::Unavailable(format!("{address} does not answer"))),
        }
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
        let (this, to) = (self.clone(), to.clone());
        async move { this.reach(&to).await?.put(blob, content, put).await }.boxed()
    }

    fn get(&self, from: &Peer, blob: BlobRef) -> BoxFuture<'static, Transfer<Bytes>> {
        let (this, from) = (self.clone(), from.clone());
        async move { this.reach(&from).await?.get(blob).await }.boxed()
    }

    fn use_store(
        &self,
        leader: &Peer,
        blob: BlobRef,
        request: StoreRequest,
    ) -> BoxFuture<'static, StoreAnswer> {
        let (this, leader) = (self.clone(), leader.clone());
        async move { this.reach(&leader).await?.use_store(blob, request).await }.boxed()
    }

    fn is_complete(&self, voter: &Peer, index: LogIndex) -> BoxFuture<'static, Option<bool>> {
        let (this, voter) = (self.clone(), voter.clone());
        async move { this.reach(&voter).await.ok()?.is_complete(index).await.ok() }.boxed()
    }
}
