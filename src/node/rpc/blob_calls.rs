//! The client side of blob transfers: in pieces, on a separate connection, with a checksum.

use super::blob_connection::BlobConnection;
use super::dialling::{Dialler, FRAME};
use crate::core::ids::BlobRef;
use crate::node::blobs::Naming;
use crate::node::blobs::region::Region;
use crate::node::proto as pb;
use crate::node::proto::share_request::Request;
use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt, stream};
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

/// Size of one piece in bytes.
pub const PIECE: usize = 256 << 10;
/// From this size in bytes, a blob is offered before it is sent.
const OFFERED: u64 = 1 << 20;
/// Maximum memory in bytes to reserve for a blob before its content comes.
const RESERVED: u64 = 16 << 20;
/// Connection timeout for a nearby node.
const CONNECT: Duration = Duration::from_secs(1);
/// Base timeout of a transfer; the time for its bytes at [`SLOWEST`] is added.
const LEAST: Duration = Duration::from_secs(5);
/// Lowest accepted transfer rate in bytes per second.
const SLOWEST: u64 = 4 << 20;
const WINDOW: u32 = 4 << 20;

/// Why a call failed.
pub type CallError = Status;

/// The timeout for transferring `blob`.
pub fn patience(blob: BlobRef) -> Duration {
    LEAST + Duration::from_millis(blob.size * 1_000 / SLOWEST)
}

/// Reads a blob reference from a message.
pub fn blob_in(blob: &pb::Blob) -> Result<BlobRef, Status> {
    BlobRef::from_proto(blob).map_err(Status::invalid_argument)
}

/// Splits `content` into pieces without copying.
pub fn pieces(content: Bytes) -> impl Iterator<Item = Bytes> + Send {
    let count = content.len().div_ceil(PIECE);
    (0..count).map(move |i| content.slice(i * PIECE..((i + 1) * PIECE).min(content.len())))
}

/// Joins the pieces and checks that they are `blob`.
pub async fn collect(
    blob: BlobRef,
    mut pieces: impl Stream<Item = Result<Bytes, Status>> + Unpin,
) -> Result<Bytes, Status> {
    let mut content = BytesMut::with_capacity(blob.size.min(RESERVED) as usize);
    let mut naming = Naming::default();
    while let Some(piece) = pieces.next().await {
        let piece = piece?;
        if (content.len() + piece.len()) as u64 > blob.size {
            let text = format!("blob: more than the {} bytes that were announced", blob.size);
            return Err(Status::data_loss(text));
        }
        content.extend_from_slice(&piece);
        naming.add(&piece);
        // Many pieces may have come already; other tasks of the node go on between them.
        tokio::task::yield_now().await;
    }
    let (content, name) = (content.freeze(), naming.name());
    if name != blob {
        let text = format!(
            "blob: {} bytes with hash {} came, {} bytes with {} were announced",
            name.size, name.id, blob.size, blob.id
        );
        return Err(Status::data_loss(text));
    }
    Ok(content)
}

/// True if the voter has no room for more blobs now.
pub fn is_full(status: &Status) -> bool {
    status.code() == Code::ResourceExhausted
}

/// True if the voter did not answer, or cannot serve now.
pub fn is_silent(status: &Status) -> bool {
    matches!(status.code(), Code::DeadlineExceeded | Code::Unavailable)
}

/// Stores `content` on the voter at `address` for at least `hold_s` seconds. With `spread`, a majority has it when this
/// returns. It is offered first if it is very large, since the voter may have it already, or if the voter can read it
/// from shared memory.
pub async fn put(
    dialler: &Dialler,
    address: &str,
    cluster: Bytes,
    blob: BlobRef,
    content: Bytes,
    (spread, hold_s): (bool, u32),
) -> Result<u32, Status> {
    let how = (spread, hold_s);
    let is_shared = || dialler.is_near(address) && Region::find_open(blob.id).is_some();
    if (blob.size >= OFFERED || is_shared())
        && let Some(holders) = offer(dialler, address, cluster.clone(), blob, how).await?
    {
        return Ok(holders);
    }
    let head = pb::PutHead { spread, hold_s, ..head_of(cluster, blob) };
    let first = pb::PutRequest { head: Some(head), piece: Bytes::new() };
    let rest = pieces(content).map(|piece| pb::PutRequest { head: None, piece });
    let messages = stream::iter(std::iter::once(first).chain(rest));
    let put = async move |connection: &mut BlobConnection| connection.service.put(messages).await;
    transfer(dialler, address, blob, put).await.map(|answer| answer.into_inner().holders)
}

fn head_of(cluster: Bytes, blob: BlobRef) -> pb::PutHead {
    pb::PutHead { cluster_id: cluster, blob: Some(blob.to_proto()), ..Default::default() }
}

/// Offers a blob to the voter at `address` without its content. `None`: the content must be sent.
pub async fn offer(
    dialler: &Dialler,
    address: &str,
    cluster: Bytes,
    blob: BlobRef,
    (spread, hold_s): (bool, u32),
) -> Result<Option<u32>, Status> {
    let region = Region::find_open(blob.id);
    let place = region.as_ref().map(|region| region.place()).unwrap_or_default();
    let head = pb::PutHead { spread, hold_s, offer: true, place, ..head_of(cluster, blob) };
    let near = dialler.is_near(address);
    let put = async move |connection: &mut BlobConnection| {
        if near && let Some(answer) = connection.share(Request::Offer(head.clone())).await {
            return Ok((answer.holders > 0).then_some(answer.holders));
        }
        let offer = pb::PutRequest { head: Some(head), piece: Bytes::new() };
        match connection.service.put(stream::iter([offer])).await {
            Ok(answer) => Ok(Some(answer.into_inner().holders)),
            // No error, so that the content takes the same connection. An older node reads an offer as a blob without
            // content and refuses it.
            Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::DataLoss) => {
                Ok(None)
            }
            Err(status) => Err(status),
        }
    };
    transfer(dialler, address, blob, put).await
}

/// Fetches the content of `blob` from the node at `address`, or from its memory if that is on this machine.
pub async fn get(
    dialler: &Dialler,
    address: &str,
    cluster: Bytes,
    blob: BlobRef,
) -> Result<Bytes, Status> {
    let near = dialler.is_near(address);
    let request = pb::GetRequest { cluster_id: cluster, blob: Some(blob.to_proto()), near };
    let get = async move |connection: &mut BlobConnection| {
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
            let request = pb::GetRequest { near: false, ..request };
            answers = service.get(request).await?.into_inner();
            first = answers.message().await?.unwrap_or_default();
        }
        let rest = answers.map(|answer| answer.map(|answer| answer.piece));
        collect(blob, Box::pin(stream::iter([Ok(first.piece)]).chain(rest))).await
    };
    transfer(dialler, address, blob, get).await
}

/// Calls the node at `address`, over an idle connection if there is one.
async fn transfer<T>(
    dialler: &Dialler,
    address: &str,
    blob: BlobRef,
    call: impl AsyncFnOnce(&mut BlobConnection) -> Result<T, Status>,
) -> Result<T, Status> {
    let mut connection = match dialler.spare.take(address) {
        Some(connection) => connection,
        None => BlobConnection::new(dial(dialler, address).await?),
    };
    let most = patience(blob);
    let answer = tokio::time::timeout(most, call(&mut connection)).await;
    let answer = answer.unwrap_or_else(|_| {
        let text = format!("a blob of {} bytes was not transferred within {most:?}", blob.size);
        Err(Status::deadline_exceeded(text))
    })?;
    dialler.spare.keep(address, connection);
    Ok(answer)
}

async fn dial(dialler: &Dialler, address: &str) -> Result<Channel, Status> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| Status::invalid_argument(error.to_string()))?
        .connect_timeout(CONNECT + dialler.way(address))
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        .max_frame_size(FRAME);
    let channel = dialler.connect(&endpoint).await;
    channel.map_err(|error| Status::unavailable(error.to_string()))
}
