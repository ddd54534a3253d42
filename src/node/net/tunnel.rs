//! Carries the bytes of a connection in a call of `relay.proto`. Each end of the call has a [`Pipe`].

use super::dialling::{self, Dialler, FRAME};
use super::progress::Silence;
use crate::platform::spawn;
use crate::proto as pb;
use crate::proto::relay_service_client::RelayServiceClient;
use bytes::{Bytes, BytesMut};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

/// One end of a connection in memory. Dropping it ends the connection.
pub(crate) type Pipe = DuplexStream;
pub(crate) type Answers = ReceiverStream<Result<pb::TunnelResponse, Status>>;

/// Bytes that a pipe holds in each direction.
const BUFFER: usize = 256 << 10;
/// Messages that wait to be sent.
const WAITING: usize = 4;
/// HTTP/2 window in bytes.
const WINDOW: u32 = 2 << 20;
/// Pings keep the entry in a NAT alive, and detect a frozen relay.
const SILENCE: Silence =
    Silence { ping_after: Duration::from_secs(5), timeout: Duration::from_secs(20) };

pub(crate) fn pipes() -> (Pipe, Pipe) {
    tokio::io::duplex(BUFFER)
}

/// A client with a connection of its own, so that no tunnel waits behind another.
pub(crate) fn relay_at(
    dialler: &Dialler,
    address: &str,
) -> Result<RelayServiceClient<Channel>, Status> {
    let endpoint = dialling::endpoint(address)
        .map_err(|error| Status::invalid_argument(error.to_string()))?
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        .max_frame_size(FRAME);
    Ok(RelayServiceClient::new(dialler.watched(endpoint, SILENCE, true).lazily()))
}

/// Opens a tunnel at the node at `address`. `head` says where it leads; if it names a connection, that is accepted.
pub(crate) async fn open(
    dialler: &Dialler,
    address: &str,
    head: pb::TunnelRequest,
) -> Result<Pipe, Status> {
    let mut relay = relay_at(dialler, address)?;
    let (sender, requests) = mpsc::channel(WAITING);
    let (accepts, requests) = (head.connection != 0, ReceiverStream::new(requests));
    // The channel is new and has room.
    let _ = sender.try_send(head);
    let answers = if accepts { relay.accept(requests).await } else { relay.tunnel(requests).await };
    let answers = answers?.into_inner();
    let (mine, far) = pipes();
    let (reader, writer) = tokio::io::split(far);
    spawn(send(reader, sender, |data| pb::TunnelRequest { data, ..Default::default() }));
    spawn(receive(answers, writer, |answer| answer.data));
    Ok(mine)
}

/// Serves a tunnel: its requests go into `pipe`, and what comes out is the answers.
pub(crate) fn serve(requests: Streaming<pb::TunnelRequest>, pipe: Pipe) -> Answers {
    let (sender, answers) = mpsc::channel(WAITING);
    let (reader, writer) = tokio::io::split(pipe);
    spawn(send(reader, sender, |data| Ok(pb::TunnelResponse { data })));
    spawn(receive(requests, writer, |request| request.data));
    ReceiverStream::new(answers)
}

async fn send<M>(mut from: ReadHalf<Pipe>, to: mpsc::Sender<M>, message: fn(Bytes) -> M) {
    let mut buffer = BytesMut::new();
    loop {
        buffer.reserve(FRAME as usize);
        let read = tokio::select! {
            biased;
            () = to.closed() => return,
            read = from.read_buf(&mut buffer) => read,
        };
        if !read.is_ok_and(|bytes| bytes > 0)
            || to.send(message(buffer.split().freeze())).await.is_err()
        {
            return;
        }
    }
}

async fn receive<M>(mut from: Streaming<M>, mut to: WriteHalf<Pipe>, data: fn(M) -> Bytes) {
    while let Ok(Some(message)) = from.message().await {
        if to.write_all(&data(message)).await.is_err() {
            return;
        }
    }
    // The owner of the other end sees the end of the connection, however it came.
    let _ = to.shutdown().await;
}
