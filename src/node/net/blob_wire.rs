//! Converts between the messages of `blob.proto` and the types of [`crate::net::value_transport`].

use crate::content::collector::{CollectError, Collector, PIECE};
use crate::net::describe;
use crate::net::value_transport::{Put, StoreRequest, TransferError};
use crate::proto as pb;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use hustings_core::ids::{BlobRef, TaskId};
use hustings_core::task::id_bytes;
use hustings_core::values::uploads::{Denial, Purpose};
use hustings_core::values::{Lease, Stamp};
use std::time::Duration;
use tonic::{Code, Status};

/// Longest wait for the next piece.
const NEXT_PIECE: Duration = Duration::from_secs(30);
/// Longest time for which a client may have a blob cached, in seconds.
const MAX_HOLD_S: u32 = 86_400;
/// Details of `NOT_FOUND` that make it final.
const UNLISTED: &[u8] = b"unlisted";
const LOST: &[u8] = b"lost";
/// Details of `UNAVAILABLE`.
const STORE_DOWN: &[u8] = b"store";
const NO_MEMORY: &[u8] = b"memory";

/// Reads a blob reference from a message.
pub(crate) fn blob_in(blob: &pb::Blob) -> Result<BlobRef, Status> {
    BlobRef::from_proto(blob).map_err(Status::invalid_argument)
}

pub(crate) fn head_out(cluster_id: Bytes, blob: BlobRef, put: Put) -> pb::PutHead {
    let head = pb::PutHead { cluster_id, blob: Some(blob.to_proto()), ..Default::default() };
    match put {
        Put::Copy(stamp) => pb::PutHead { stamp: Some(stamp.to_proto()), ..head },
        Put::Upload(purpose, Lease { claim_ms, cache_ms }) => {
            let (hold_s, is_argument) = ((cache_ms / 1_000) as u32, purpose == Purpose::Argument);
            let task_id = match purpose {
                Purpose::Result(Some(task)) => id_bytes(task.to_bytes()),
                Purpose::Result(None) | Purpose::Argument => Bytes::new(),
            };
            let (is_result, claim) = (!is_argument, claim_ms > 0);
            pb::PutHead { spread: true, hold_s, claim, is_argument, is_result, task_id, ..head }
        }
    }
}

pub(crate) fn put_in(head: &pb::PutHead) -> Put {
    let is_client = head.cluster_id.is_empty();
    if !head.spread && !is_client {
        return Put::Copy(Stamp::from_proto(head.stamp));
    }
    let purpose = match head.is_argument || (is_client && !head.is_result) {
        true => Purpose::Argument,
        false => Purpose::Result(TaskId::from_bytes(&head.task_id)),
    };
    let cache_ms = u64::from(head.hold_s.min(MAX_HOLD_S)) * 1_000;
    let lease = match purpose {
        Purpose::Argument if cache_ms == 0 => Lease::ONCE,
        Purpose::Argument if !head.claim => Lease { claim_ms: 0, cache_ms },
        _ => Lease { cache_ms, ..Lease::PATIENT },
    };
    Put::Upload(purpose, lease)
}

pub(crate) fn store_request_out(
    cluster: Bytes,
    blob: BlobRef,
    request: StoreRequest,
) -> pb::UseStoreRequest {
    let (step, put) = match request {
        StoreRequest::Locate => (pb::StoreUse::Locate, Put::Copy(Stamp::default())),
        StoreRequest::Begin(purpose, lease) => (pb::StoreUse::Begin, Put::Upload(purpose, lease)),
        StoreRequest::Continue(stamp) => (pb::StoreUse::Continue, Put::Copy(stamp)),
        StoreRequest::Finish(stamp) => (pb::StoreUse::Finish, Put::Copy(stamp)),
        StoreRequest::Abort(stamp) => (pb::StoreUse::Abort, Put::Copy(stamp)),
    };
    pb::UseStoreRequest { head: Some(head_out(cluster, blob, put)), step: step.into() }
}

pub(crate) fn store_request_in(
    step: pb::StoreUse,
    head: &pb::PutHead,
) -> Result<StoreRequest, Status> {
    Ok(match (step, put_in(head)) {
        (pb::StoreUse::Locate, _) => StoreRequest::Locate,
        (pb::StoreUse::Begin, Put::Upload(purpose, lease)) => StoreRequest::Begin(purpose, lease),
        (pb::StoreUse::Continue, _) => StoreRequest::Continue(Stamp::from_proto(head.stamp)),
        (pb::StoreUse::Finish, _) => StoreRequest::Finish(Stamp::from_proto(head.stamp)),
        (pb::StoreUse::Abort, _) => StoreRequest::Abort(Stamp::from_proto(head.stamp)),
        _ => return Err(Status::invalid_argument("step: missing, or not for this head")),
    })
}

pub(crate) fn error_out(blob: BlobRef, error: TransferError) -> Status {
    let not_found =
        |text, details| Status::with_details(Code::NotFound, text, Bytes::from_static(details));
    match error {
        TransferError::Denied(Denial::TooLarge { limit, setting }) => {
            let text = format!("{} bytes, the limit is {limit} ({setting})", blob.size);
            Status::with_details(
                Code::OutOfRange,
                text,
                Bytes::copy_from_slice(&limit.to_be_bytes()),
            )
        }
        TransferError::Denied(Denial::Full(text)) => Status::resource_exhausted(text),
        TransferError::Denied(Denial::Busy) => {
            Status::aborted("other transfers take the room (limits.blobs_bytes); send it again")
        }
        TransferError::NeedsContent => {
            Status::failed_precondition("it is not here: send its content")
        }
        TransferError::NotHere => Status::not_found("this node does not hold it"),
        TransferError::Unlisted => not_found("the cluster does not keep it any more", UNLISTED),
        TransferError::Lost => not_found("it was lost with all voters that had it", LOST),
        // The caller may have the memory, and can ask another node.
        TransferError::Unavailable(text) | TransferError::NoMemory(text) => {
            Status::unavailable(text)
        }
        TransferError::StoreDown(text) => {
            Status::with_details(Code::Unavailable, text, Bytes::from_static(STORE_DOWN))
        }
    }
}

/// Reads the error that the node at `address` answered with.
pub(crate) fn error_in(address: &str, status: &Status) -> TransferError {
    match (status.code(), status.details()) {
        (Code::OutOfRange, details) if details.len() == size_of::<u64>() => {
            let limit = details.try_into().map_or(0, u64::from_be_bytes);
            let is_store = status.message().contains("limits.blobs_bytes");
            let setting = if is_store { "limits.blobs_bytes" } else { "limits.blob_bytes" };
            TransferError::Denied(Denial::TooLarge { limit, setting })
        }
        (Code::ResourceExhausted, _) if status.message().contains("limits.") => {
            TransferError::Denied(Denial::Full(status.message().to_owned()))
        }
        (Code::Aborted, _) => TransferError::Denied(Denial::Busy),
        (Code::Unavailable, STORE_DOWN) => TransferError::StoreDown(status.message().to_owned()),
        (Code::Unavailable, NO_MEMORY) => TransferError::NoMemory(status.message().to_owned()),
        (Code::NotFound, UNLISTED) => TransferError::Unlisted,
        (Code::NotFound, LOST) => TransferError::Lost,
        (Code::NotFound, _) => TransferError::NotHere,
        _ => TransferError::Unavailable(format!("{address}: {}", describe(status))),
    }
}

/// Splits `content` into pieces without copying.
pub(crate) fn pieces(content: Bytes) -> impl Iterator<Item = Bytes> + Send {
    let count = content.len().div_ceil(PIECE);
    (0..count).map(move |i| content.slice(i * PIECE..((i + 1) * PIECE).min(content.len())))
}

/// Joins the pieces and checks that they are `blob`.
pub(crate) async fn collect(
    blob: BlobRef,
    mut pieces: impl Stream<Item = Result<Bytes, Status>> + Unpin,
) -> Result<Bytes, Status> {
    let refuse = |error: CollectError| match error {
        CollectError::Damaged(_) => Status::data_loss(format!("blob: {error}")),
        CollectError::NoMemory(..) => Status::with_details(
            Code::Unavailable,
            error.to_string(),
            Bytes::from_static(NO_MEMORY),
        ),
    };
    let silent = |_| Status::unavailable(format!("no piece of the blob came for {NEXT_PIECE:?}"));
    let mut collector = Collector::new(blob);
    while let Some(piece) = tokio::time::timeout(NEXT_PIECE, pieces.next()).await.map_err(silent)? {
        collector.add(&piece?).map_err(refuse)?;
        // Many pieces may have come already; other tasks of the node go on between them.
        tokio::task::yield_now().await;
    }
    collector.finish().map_err(refuse)
}
