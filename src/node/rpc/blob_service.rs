//! Serves `blob.proto`.

use super::blob_calls::{blob_in, collect, pieces};
use crate::core::ids::{BlobRef, ClusterId};
use crate::error::Error;
use crate::node::blobs::carrier;
use crate::node::blobs::region::Region;
use crate::node::proto as pb;
use crate::node::proto::blob_service_server::BlobService;
use crate::node::shared::Shared;
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Code, Request, Response, Status, Streaming};

/// Concurrent uploads from clients and workers that are copied to other voters. Each may be in memory as a whole.
const SPREAD_AT_ONCE: usize = 4;
/// Concurrent uploads from other voters. The limit is separate: otherwise two voters that copy to each other could
/// deadlock.
const KEPT_AT_ONCE: usize = 4;
/// Concurrent downloads.
const GIVEN_AT_ONCE: usize = 16;

#[derive(Clone)]
pub struct Blobs {
    shared: Arc<Shared>,
    spreading: Arc<Semaphore>,
    keeping: Arc<Semaphore>,
    giving: Arc<Semaphore>,
}

impl Blobs {
    pub fn new(shared: Arc<Shared>) -> Self {
        let room = |at_once| Arc::new(Semaphore::new(at_once));
        let (spreading, keeping) = (room(SPREAD_AT_ONCE), room(KEPT_AT_ONCE));
        Blobs { shared, spreading, keeping, giving: room(GIVEN_AT_ONCE) }
    }

    /// Reads the blob reference and checks that the caller belongs to `cluster`, which is empty for clients.
    fn check(&self, cluster: &[u8], blob: Option<&pb::Blob>) -> Result<BlobRef, Status> {
        let ours = self.shared.standing().cluster;
        if !cluster.is_empty() && ClusterId::from_bytes(cluster) != ours {
            return Err(Status::failed_precondition("cluster_id: another cluster"));
        }
        let blob = blob_in(blob.ok_or_else(|| Status::invalid_argument("blob: missing"))?)?;
        let limit = self.shared.config.limits.blob_bytes;
        if blob.size > limit {
            let text = format!("{} bytes, the limit is {limit} (limits.blob_bytes)", blob.size);
            let limit = Bytes::copy_from_slice(&limit.to_be_bytes());
            return Err(Status::with_details(Code::OutOfRange, text, limit));
        }
        Ok(blob)
    }

    /// Checks an upload and waits for its turn.
    async fn admit(&self, head: &pb::PutHead) -> Result<(BlobRef, OwnedSemaphorePermit), Status> {
        let blob = self.check(&head.cluster_id, head.blob.as_ref())?;
        if head.cluster_id.is_empty() {
            self.shared.blobs.check_room(blob).map_err(|error| refusal(&error))?;
        }
        Ok((blob, take(if head.spread { &self.spreading } else { &self.keeping }).await?))
    }

    /// Returns the number of voters that hold the blob now.
    async fn store(
        &self,
        head: &pb::PutHead,
        blob: BlobRef,
        content: Bytes,
    ) -> Result<u32, Status> {
        let holders = match head.spread {
            true => carrier::spread(&self.shared, blob, content, head.hold_s).await,
            false => carrier::keep(&self.shared, blob, content, head.hold_s).await.map(|()| 1),
        };
        holders.map_err(|error| refusal(&error))
    }

    /// Like [`Blobs::store`], for a blob that is here already or in shared memory. `None`: the content must be sent.
    async fn take_offer(&self, head: &pb::PutHead) -> Result<Option<u32>, Status> {
        let (blob, _room) = self.admit(head).await?;
        if let Some(holders) = carrier::renew(&self.shared, blob, head.hold_s, head.spread).await {
            return Ok(Some(holders));
        }
        let here = self.shared.blobs.get(blob.id).await.map_err(|error| refusal(&error))?;
        match here.or_else(|| Some(Region::open(&head.place, blob)?.content())) {
            Some(content) => self.store(head, blob, content).await.map(Some),
            None => Ok(None),
        }
    }

    async fn answer(&self, request: pb::ShareRequest) -> Result<pb::ShareResponse, Status> {
        let mut response = pb::ShareResponse::default();
        match request.request.ok_or_else(|| Status::invalid_argument("request: missing"))? {
            pb::share_request::Request::Offer(head) => {
                response.holders = self.take_offer(&head).await?.unwrap_or(0);
            }
            pb::share_request::Request::Find(find) => {
                let id = self.check(&find.cluster_id, find.blob.as_ref())?.id;
                let region = Region::find_open(id).filter(|_| self.shared.blobs.holds(id));
                response.place = region.map(|region| region.place()).unwrap_or_default();
            }
        }
        Ok(response)
    }
}

async fn take(room: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Status> {
    let taken = room.clone().acquire_owned().await;
    taken.map_err(|_| Status::unavailable("this node is stopping"))
}

#[tonic::async_trait]
impl BlobService for Blobs {
    async fn put(
        &self,
        request: Request<Streaming<pb::PutRequest>>,
    ) -> Result<Response<pb::PutResponse>, Status> {
        let mut requests = request.into_inner();
        let first = requests.message().await?.unwrap_or_default();
        let head = first.head.ok_or_else(|| Status::invalid_argument("head: missing"))?;
        let holders = if head.offer {
            let taken = self.take_offer(&head).await?;
            taken.ok_or_else(|| Status::failed_precondition("it is not here: send its content"))?
        } else {
            let (blob, _room) = self.admit(&head).await?;
            let rest = requests.map(|request| request.map(|request| request.piece));
            let all = stream::iter([Ok(first.piece)]).chain(rest);
            self.store(&head, blob, collect(blob, Box::pin(all)).await?).await?
        };
        Ok(Response::new(pb::PutResponse { holders }))
    }

    type ShareStream = Pin<Box<dyn Stream<Item = Result<pb::ShareResponse, Status>> + Send>>;

    async fn share(
        &self,
        request: Request<Streaming<pb::ShareRequest>>,
    ) -> Result<Response<Self::ShareStream>, Status> {
        let blobs = self.clone();
        let responses = request.into_inner().then(move |request| {
            let blobs = blobs.clone();
            async move { blobs.answer(request?).await }
        });
        Ok(Response::new(Box::pin(responses)))
    }

    type GetStream = Pin<Box<dyn Stream<Item = Result<pb::GetResponse, Status>> + Send>>;

    async fn get(
        &self,
        request: Request<pb::GetRequest>,
    ) -> Result<Response<Self::GetStream>, Status> {
        let request = request.into_inner();
        let blob = self.check(&request.cluster_id, request.blob.as_ref())?;
        let room = take(&self.giving).await?;
        let mut content = self.shared.blobs.get(blob.id).await.map_err(|error| refusal(&error))?;
        if content.is_none() && request.cluster_id.is_empty() {
            // A task on this node can ask no other node itself.
            content = carrier::fetch_once(&self.shared, blob).await.ok();
        }
        let Some(content) = content else {
            return Err(Status::not_found(format!("{} does not hold it", self.shared.me.name)));
        };
        let region = Region::find_open(blob.id);
        let place = region.as_ref().map(|region| region.place()).unwrap_or_default();
        let first = pb::GetResponse { place, piece: Bytes::new() };
        let content = if request.near && region.is_some() { Bytes::new() } else { content };
        let rest = pieces(content).map(|piece| pb::GetResponse { piece, place: String::new() });
        let answers = std::iter::once(first).chain(rest).map(move |answer| {
            let _held = (&room, &region);
            Ok(answer)
        });
        Ok(Response::new(Box::pin(stream::iter(answers))))
    }
}

fn refusal(error: &Error) -> Status {
    let text = error.to_string();
    match error {
        Error::QueueFull { .. } => Status::resource_exhausted(text),
        Error::PayloadTooLarge { limit, .. } => {
            let limit = Bytes::copy_from_slice(&(*limit as u64).to_be_bytes());
            Status::with_details(Code::OutOfRange, text, limit)
        }
        Error::NoQuorum { .. } => Status::unavailable(text),
        _ => Status::internal(text),
    }
}
