//! Serves `blob.proto`.

use super::Reply;
use crate::content::region::Region;
use crate::membership::Handles;
use crate::net::blob_calls::BlobPeer;
use crate::net::blob_wire::{blob_in, collect, error_out, pieces, put_in, store_request_in};
use crate::net::socket::Connection;
use crate::net::value_transport::{Receipt, Transfer, TransferError};
use crate::proto as pb;
use crate::proto::blob_service_server::BlobService;
use bytes::Bytes;
use futures::{StreamExt, stream};
use hustings_core::ids::{BlobRef, ClusterId};
use hustings_core::values::ValueCommand;
use hustings_core::values::uploads::Denial;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};

/// MiB of blobs that are in memory only to be passed on, for uploads and for downloads each. A larger blob is alone.
const PASSING_MIB: u32 = 128;
/// Blobs in one `Uncache` command.
const UNCACHED_PER_COMMAND: usize = 4_096;

#[derive(Clone)]
pub struct Blobs {
    pub(crate) node: Arc<Handles>,
    pub room: Room,
}

/// The memory for blobs that are passed on. Each listener has its own.
#[derive(Clone)]
pub struct Room {
    receiving: Arc<Semaphore>,
    giving: Arc<Semaphore>,
}

impl Default for Room {
    fn default() -> Self {
        let room = || Arc::new(Semaphore::new(PASSING_MIB as usize));
        Room { receiving: room(), giving: room() }
    }
}

impl Blobs {
    /// Checks that the caller belongs to `cluster`, which is empty for clients.
    fn check_cluster(&self, cluster: &[u8]) -> Result<(), Status> {
        let ours = self.node.view.cluster();
        match cluster.is_empty() || ClusterId::from_bytes(cluster) == ours {
            true => Ok(()),
            false => Err(Status::failed_precondition("cluster_id: another cluster")),
        }
    }

    /// A voter that answered for another one, whose earlier address it has, would be counted twice.
    fn check_node(&self, meant: u64) -> Result<(), Status> {
        match meant == 0 || meant == self.node.me.id.0 {
            true => Ok(()),
            false => Err(Status::unavailable("to_node: another node has this address now")),
        }
    }

    fn check(
        &self,
        cluster: &[u8],
        meant: u64,
        blob: Option<&pb::Blob>,
    ) -> Result<BlobRef, Status> {
        self.check_cluster(cluster)?;
        self.check_node(meant)?;
        blob_in(blob.ok_or_else(|| Status::invalid_argument("blob: missing"))?)
    }

    async fn store(
        &self,
        head: &pb::PutHead,
        blob: BlobRef,
        receive: impl Future<Output = Transfer<Option<Bytes>>> + Send,
    ) -> Transfer<Receipt> {
        let limit = self.node.config.limits.blob_bytes;
        if blob.size > limit {
            return Err(TransferError::Denied(Denial::TooLarge {
                limit,
                setting: "limits.blob_bytes",
            }));
        }
        // The leader bounds its own uploads, and with them the copies.
        let is_forwarded = head.cluster_id.is_empty() && !self.node.leader.leads();
        let _room = if is_forwarded { take(&self.room.receiving, blob).await } else { None };
        self.node.values.put(blob, (put_in(head), head.cluster_id.is_empty()), receive).await
    }

    /// Takes a blob that is here already or in shared memory. `None`: the content must be sent.
    async fn take_offer(&self, head: &pb::PutHead) -> Result<Option<Receipt>, Status> {
        let blob = self.check(&head.cluster_id, head.to_node, head.blob.as_ref())?;
        let open = async { Ok(Region::open(&head.place, blob).map(|region| region.content())) };
        match self.store(head, blob, open).await {
            Err(TransferError::NeedsContent) => Ok(None),
            stored => stored.map(Some).map_err(|error| error_out(blob, error)),
        }
    }

    async fn answer(&self, request: pb::ShareRequest) -> Result<pb::ShareResponse, Status> {
        let mut response = pb::ShareResponse::default();
        match request.request.ok_or_else(|| Status::invalid_argument("request: missing"))? {
            pb::share_request::Request::Offer(head) => {
                if let Some(Receipt { holders, is_listed }) = self.take_offer(&head).await? {
                    (response.holders, response.is_listed) = (holders, is_listed);
                }
            }
            pb::share_request::Request::Find(find) => {
                let blob = self.check(&find.cluster_id, find.to_node, find.blob.as_ref())?;
                let region = self.node.values.peek(blob).and_then(|_| Region::find_open(blob.id));
                response.place = region.map(|region| region.place()).unwrap_or_default();
            }
        }
        Ok(response)
    }
}

/// Waits until `blob` fits into `room`.
async fn take(room: &Arc<Semaphore>, blob: BlobRef) -> Option<OwnedSemaphorePermit> {
    let mib = blob.size.div_ceil(1 << 20).min(PASSING_MIB.into());
    room.clone().acquire_many_owned(mib as u32).await.ok()
}

#[tonic::async_trait]
impl BlobService for Blobs {
    async fn put(&self, request: Request<Streaming<pb::PutRequest>>) -> Reply<pb::PutResponse> {
        let connection = request.extensions().get::<Connection>();
        let receipts = connection.map(|it| it.receipts.clone()).unwrap_or_default();
        let mut requests = request.into_inner();
        let first = requests.message().await?.unwrap_or_default();
        let head = first.head.ok_or_else(|| Status::invalid_argument("head: missing"))?;
        let blob = self.check(&head.cluster_id, head.to_node, head.blob.as_ref())?;
        let receipt = if head.offer {
            receipts
                .during(&self.node.dialler.blobs, self.take_offer(&head))
                .await?
                .ok_or_else(|| error_out(blob, TransferError::NeedsContent))?
        } else {
            let rest = requests.map(|request| request.map(|request| request.piece));
            let all = Box::pin(stream::iter([Ok(first.piece)]).chain(rest));
            let mut broken = None;
            let receive = async {
                let content = collect(blob, all).await.map_err(|status| broken = Some(status));
                content.map(Some).map_err(|()| TransferError::NeedsContent)
            };
            let stored =
                receipts.during(&self.node.dialler.blobs, self.store(&head, blob, receive)).await;
            stored.map_err(|error| broken.unwrap_or_else(|| error_out(blob, error)))?
        };
        Ok(Response::new(receipt))
    }

    type ShareStream = BoxStream<pb::ShareResponse>;

    async fn share(
        &self,
        request: Request<Streaming<pb::ShareRequest>>,
    ) -> Reply<BoxStream<pb::ShareResponse>> {
        let blobs = self.clone();
        let responses = request.into_inner().then(move |request| {
            let blobs = blobs.clone();
            async move { blobs.answer(request?).await }
        });
        Ok(Response::new(Box::pin(responses)))
    }

    type GetStream = BoxStream<pb::GetResponse>;

    async fn get(&self, request: Request<pb::GetRequest>) -> Reply<BoxStream<pb::GetResponse>> {
        let request = request.into_inner();
        let blob = self.check(&request.cluster_id, request.to_node, request.blob.as_ref())?;
        let values = &self.node.values;
        let is_read = values.peek(blob).is_none()
            && (values.local.holds(blob) || values.object_of(blob).is_some());
        let room = if is_read { take(&self.room.giving, blob).await } else { None };
        let content = match request.cluster_id.is_empty() {
            // A task on this node can ask no other node itself.
            true if !values.local.holds(blob) => values.fetch(blob).await,
            _ => values.get(blob).await,
        };
        let content = content.map_err(|error| error_out(blob, error))?;
        let region = Region::find_open(blob.id);
        let place = region.as_ref().map(|region| region.place()).unwrap_or_default();
        let first = pb::GetResponse { place, piece: Bytes::new() };
        let is_mapped = request.near && region.is_some();
        let rest = pieces(if is_mapped { Bytes::new() } else { content });
        let rest = rest.map(|piece| pb::GetResponse { piece, place: String::new() });
        let answers = stream::iter(std::iter::once(first).chain(rest));
        // The stream stays open until the caller has opened the region and drops it.
        let end = stream::pending().take(usize::from(is_mapped));
        let answers = answers.chain(end).map(move |answer| {
            let _held = (&room, &region);
            Ok(answer)
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn uncache(&self, request: Request<pb::UncacheRequest>) -> Reply<pb::UncacheResponse> {
        let blobs = request.get_ref().blobs.iter().map(blob_in).collect::<Result<Vec<_>, _>>()?;
        self.check_cluster(&request.get_ref().cluster_id)?;
        let propose =
            |some: &[BlobRef]| self.node.values.propose(ValueCommand::Uncache(some.to_vec()));
        if !blobs.chunks(UNCACHED_PER_COMMAND).all(propose) {
            let leader = self.node.leader.other();
            let leader = leader.filter(|_| request.get_ref().cluster_id.is_empty());
            let leader = leader.ok_or_else(|| Status::unavailable("this node knows no leader"))?;
            let (dialler, cluster) = (&self.node.dialler, &self.node.view.cluster_bytes());
            let passed = BlobPeer { dialler, address: &leader.address, cluster, node: leader.node }
                .uncache(&blobs)
                .await;
            passed.map_err(|_| Status::unavailable("the leader does not answer"))?;
        }
        Ok(Response::new(pb::UncacheResponse {}))
    }

    async fn use_store(
        &self,
        request: Request<pb::UseStoreRequest>,
    ) -> Reply<pb::UseStoreResponse> {
        let (step, head) =
            (request.get_ref().step(), request.into_inner().head.unwrap_or_default());
        let blob = self.check(&head.cluster_id, head.to_node, head.blob.as_ref())?;
        let request = store_request_in(step, &head)?;
        let asked = self.node.values.use_store(blob, request, head.cluster_id.is_empty());
        let object = asked.await.map_err(|error| error_out(blob, error))?;
        Ok(Response::new(pb::UseStoreResponse { object: object.map(|it| it.to_proto()) }))
    }

    async fn check_copies(
        &self,
        request: Request<pb::CheckCopiesRequest>,
    ) -> Reply<pb::CheckCopiesResponse> {
        let pb::CheckCopiesRequest { cluster_id, index, to_node } = request.into_inner();
        self.check_node(to_node)?;
        self.check_cluster(&cluster_id)?;
        let is_complete = self.node.values.local.with(|copies, _| copies.is_complete(index));
        Ok(Response::new(pb::CheckCopiesResponse { is_complete }))
    }
}
