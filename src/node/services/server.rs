//! Serves gRPC on the listeners of a node.

use super::blob::{Blobs, Room};
use super::client::Client;
use super::peer::Peer;
use super::relay::Relay;
use crate::net::acceptor::{Acceptor, Arrival, TlsSource};
use crate::net::access::{Entrance, Gatekeeper};
use crate::net::allowed_users::AllowedUsers;
use crate::net::dialling::FRAME;
use crate::net::progress::{NO_PING_TIMEOUT, Progress, Silence};
use crate::net::socket::Socket;
use crate::net::tunnel::Pipe;
use crate::proto::blob_service_server::BlobServiceServer;
use crate::proto::client_service_server::ClientServiceServer;
use crate::proto::peer_service_server::PeerServiceServer;
use crate::proto::relay_service_server::RelayServiceServer;
use crate::tls::Tls;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;
use tonic_health::ServingStatus;
use tower_layer::layer_fn;

/// HTTP/2 window of one stream in bytes.
const WINDOW: u32 = 2 << 20;
/// Maximum number of open streams on one connection.
const STREAMS_PER_CONNECTION: u32 = 1_024;
/// Maximum size of a call's headers in bytes.
const HEADER_BYTES: u32 = 16 << 10;
const SILENCE: Silence =
    Silence { ping_after: Duration::from_secs(10), timeout: Duration::from_secs(20) };
/// A connection is closed if its caller resets more than this many streams before they are handled.
const HASTY_RESETS: usize = 64;
/// A connection is closed after more than this many streams were reset because of the caller's errors.
const FAULTY_RESETS: usize = 1_024;

/// The services of a node. All its listeners share them.
#[derive(Clone)]
pub struct Services {
    pub client: Arc<Client>,
    pub peer: Arc<Peer>,
    pub relay: Arc<Relay>,
    pub blobs: Blobs,
}

/// Serves the callers that `entrance` allows, until the future is dropped.
pub async fn serve(
    services: Services,
    listener: TcpListener,
    tls: Option<Arc<Tls>>,
    users: AllowedUsers,
    entrance: Entrance,
) {
    serve_all(services, Acceptor::NODE.open(listener, secrecy(tls), users), entrance).await;
}

/// Serves the connections that come through tunnels. Most nodes get none, so the server starts with the first.
pub(crate) async fn serve_tunnels(
    services: Services,
    mut pipes: mpsc::Receiver<Pipe>,
    tls: Option<Arc<Tls>>,
) {
    let Some(first) = pipes.recv().await else { return };
    let pipes = stream::iter([first]).chain(ReceiverStream::new(pipes));
    // Only an allowed user can open a tunnel.
    let arrival = |stream| Arrival { stream, from: "a tunnel".to_owned(), stranger: None };
    let incoming = pipes.map(arrival).boxed();
    serve_all(services, Acceptor::NODE.admit(incoming, secrecy(tls)), Entrance::Common).await;
}

fn secrecy(tls: Option<Arc<Tls>>) -> Option<TlsSource> {
    tls.map(|tls| Arc::new(move || tls.current().server.clone()) as TlsSource)
}

/// Serves incoming connections until the future is dropped.
pub(crate) fn serve_all(
    services: Services,
    incoming: ReceiverStream<io::Result<Socket>>,
    entrance: Entrance,
) -> BoxFuture<'static, ()> {
    // Boxed, so that the server is compiled once and not for each caller.
    Box::pin(run(services, incoming, entrance))
}

async fn run(services: Services, incoming: ReceiverStream<io::Result<Socket>>, entrance: Entrance) {
    let count = Arc::downgrade(&services.client.streams.callers.connections);
    let count = move || count.upgrade().unwrap_or_default();
    let lifecycle = services.client.node.lifecycle.clone();
    let bytes = services.client.node.config.limits.message_bytes as usize;
    let peer_bytes = crate::net::peer_message_bytes(&services.client.node.config.limits);
    let peer = PeerServiceServer::from_arc(services.peer)
        .max_decoding_message_size(peer_bytes)
        .max_encoding_message_size(peer_bytes);
    let client = ClientServiceServer::from_arc(services.client)
        .max_decoding_message_size(bytes)
        .max_encoding_message_size(bytes);
    let (reporter, health) = tonic_health::server::health_reporter();
    reporter.set_serving::<ClientServiceServer<Client>>().await;
    reporter.set_serving::<PeerServiceServer<Peer>>().await;
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(crate::proto::DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let server = Server::builder()
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(2 * WINDOW)
        .max_frame_size(FRAME)
        .max_concurrent_streams(STREAMS_PER_CONNECTION)
        .http2_max_header_list_size(HEADER_BYTES)
        .http2_keepalive_interval(Some(SILENCE.ping_after))
        .http2_keepalive_timeout(Some(NO_PING_TIMEOUT))
        .http2_max_pending_accept_reset_streams(Some(HASTY_RESETS))
        .http2_max_local_error_reset_streams(Some(FAULTY_RESETS))
        .layer(layer_fn(move |inner| Gatekeeper { inner, entrance: entrance.clone() }))
        .add_service(health)
        .add_optional_service(reflection().build_v1().ok())
        // Python's client of reflection speaks only this version.
        .add_optional_service(reflection().build_v1alpha().ok())
        .add_service(peer)
        .add_service(client)
        .add_service(RelayServiceServer::from_arc(services.relay))
        .add_service(BlobServiceServer::new(Blobs { room: Room::default(), ..services.blobs }))
        .serve_with_incoming(incoming.map_ok(move |socket| {
            socket.counted(count()).watched(Progress::default(), Some(SILENCE))
        }));
    let report_stop = async {
        lifecycle.stopping.wait().await;
        reporter.set_service_status("", ServingStatus::NotServing).await;
        reporter.set_not_serving::<ClientServiceServer<Client>>().await;
        reporter.set_not_serving::<PeerServiceServer<Peer>>().await;
        std::future::pending().await
    };
    // The server ends only with the node; it retries after accept errors.
    tokio::select! { biased;
        _ = server => {}
        () = report_stop => {}
    }
}
