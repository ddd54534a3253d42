//! Opens connections to other nodes, with or without TLS, and detects dead ones.
//!
//! A dead host does not acknowledge data. The kernel checks this with a timeout, [`UNACKNOWLEDGED`], which costs
//! nothing on idle connections. HTTP/2 pings would wake both ends, so they are used only for connections without
//! traffic.
//!
//! Each new connection measures the round trip to its address, since the kernel there answers at once. The timeouts for
//! TLS and the first message depend on it.

use super::socket::{Socket, Wire, distrusted};
use super::spare_channels::SpareChannels;
use crate::clock::{Clock, START};
use crate::net::local_socket;
use crate::tls::Tls;
use crate::tls::verify::{End, explain};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use hustings_core::round_trips::{Limit, RoundTrips};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tonic::codegen::{Service, StdError};
use tonic::transport::{Channel, Endpoint, Uri};

/// A connection is closed if its data stays unacknowledged for this long.
const UNACKNOWLEDGED: Duration = Duration::from_secs(2);
/// Longest wait for any answer from an address.
const REACHED: Duration = Duration::from_secs(3);
/// If an address does not answer within this time, a second connection attempt starts in parallel. The kernel would
/// wait a second before it sends again, which is too long after a partition ends.
const CALLED_AGAIN: Duration = Duration::from_millis(200);
/// Time between probes of an idle connection, and the timeout for the answer.
const PROBE_EVERY: Duration = Duration::from_secs(5);
const PROBE_TTL: Duration = Duration::from_secs(2);
/// Maximum size of an HTTP/2 frame in bytes. Each costs a system call at both ends, and delays what comes after it.
pub(crate) const FRAME: u32 = 64 << 10;

/// Opens all outgoing connections of a node.
#[derive(Clone, Debug, Default)]
pub struct Dialler {
    secrecy: Option<TlsSource>,
    /// Round trips by `host:port`.
    trips: Arc<Mutex<RoundTrips<String>>>,
    /// Connections for blobs that are idle now.
    pub(super) spare: Arc<SpareChannels>,
    /// Set in tasks: all connections go through the node that runs the task; see [`crate::services::runner_socket`].
    door: Option<Arc<str>>,
}

/// The source of the TLS configuration of a new connection.
#[derive(Clone, Debug)]
enum TlsSource {
    /// Certificate files; changed files apply to new connections.
    Files(Arc<Tls>),
    /// A fixed configuration.
    Fixed(Arc<ClientConfig>),
}

impl TlsSource {
    fn config(&self) -> Arc<ClientConfig> {
        match self {
            TlsSource::Files(tls) => tls.current().client.clone(),
            TlsSource::Fixed(config) => config.clone(),
        }
    }
}

impl Dialler {
    /// Uses TLS if `tls` is given.
    pub fn new(tls: Option<Arc<Tls>>) -> Self {
        Dialler { secrecy: tls.map(TlsSource::Files), ..Dialler::default() }
    }

    /// Always uses this TLS configuration.
    pub fn fixed(config: Arc<ClientConfig>) -> Self {
        Dialler { secrecy: Some(TlsSource::Fixed(config)), ..Dialler::default() }
    }

    /// For use inside a task. `door` is the name of the node's socket.
    pub(crate) fn of_task(door: &str) -> Self {
        Dialler { door: Some(door.into()), ..Dialler::default() }
    }

    /// The additional time that a call to `address` (`host:port`) needs because of its distance.
    pub fn way(&self, address: &str) -> Duration {
        let trip = self.round_trip(address);
        trip.map_or_else(|| Limit::CALL.of_stranger(), |trip| Limit::CALL.of(trip))
    }

    /// True if the node at `address` (`host:port`) runs on this machine, as far as its address tells.
    pub(crate) fn is_near(&self, address: &str) -> bool {
        let parsed = address.parse::<SocketAddr>();
        self.door.is_some() || parsed.is_ok_and(|address| address.ip().is_loopback())
    }

    /// The round trip to `address` (`host:port`), measured by its connections.
    pub fn round_trip(&self, address: &str) -> Option<Duration> {
        self.trips.lock().unwrap_or_else(PoisonError::into_inner).to(address)
    }

    /// A channel that connects on first use.
    pub fn lazily(&self, endpoint: &Endpoint) -> Channel {
        endpoint.connect_with_connector_lazy(self.connector())
    }

    /// A channel that is already connected.
    pub async fn connect(&self, endpoint: &Endpoint) -> Result<Channel, tonic::transport::Error> {
        endpoint.connect_with_connector(self.connector()).await
    }

    /// A channel to a node that connects on first use. It is closed if its data is not acknowledged.
    pub(crate) fn between_nodes(&self, endpoint: &Endpoint) -> Channel {
        endpoint.connect_with_connector_lazy(self.watchful())
    }

    /// Like [`Dialler::between_nodes`], but already connected.
    pub(crate) async fn connect_nodes(
        &self,
        endpoint: &Endpoint,
    ) -> Result<Channel, tonic::transport::Error> {
        endpoint.connect_with_connector(self.watchful()).await
    }

    fn connector(&self) -> Connector {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let (secrecy, trips, door) = (self.secrecy.clone(), self.trips.clone(), self.door.clone());
        Connector { tcp, secrecy, trips, door }
    }

    fn watchful(&self) -> Connector {
        #[cfg_attr(not(target_os = "linux"), allow(unused_mut))]
        let mut connector = self.connector();
        #[cfg(target_os = "linux")]
        connector.tcp.set_tcp_user_timeout(Some(UNACKNOWLEDGED));
        connector
    }
}

/// Sets the window of one stream to `stream` bytes, that of the connection to twice as much, and probes idle
/// connections.
pub(crate) fn tune(endpoint: Endpoint, stream: u32) -> Endpoint {
    endpoint
        .initial_stream_window_size(stream)
        .initial_connection_window_size(2 * stream)
        .max_frame_size(FRAME)
        .http2_keep_alive_interval(PROBE_EVERY)
        .keep_alive_timeout(PROBE_TTL)
        .keep_alive_while_idle(true)
}

/// Opens the sockets of a channel.
struct Connector {
    tcp: HttpConnector,
    secrecy: Option<TlsSource>,
    trips: Arc<Mutex<RoundTrips<String>>>,
    door: Option<Arc<str>>,
}

fn dial_node(door: &str) -> io::Result<Socket> {
    let stream = local_socket::dial(door)?;
    stream.set_nonblocking(true)?;
    Ok(Socket::dialled(Wire::Local(UnixStream::from_std(stream)?)))
}

/// Connects to `uri` and measures the round trip.
async fn reach(mut tcp: HttpConnector, uri: Uri) -> Result<(TcpStream, Duration), StdError> {
    let clock = Clock::start();
    let mut calls = FuturesUnordered::new();
    while clock.now().since(START) < REACHED {
        let (call, begun) = (tcp.call(uri.clone()), clock.now());
        calls.push(async move { (call.await, begun) });
        let answered = tokio::time::timeout(CALLED_AGAIN, calls.next());
        if let Ok(Some((answered, begun))) = answered.await {
            return Ok((answered?.into_inner(), clock.now().since(begun)));
        }
    }
    Err(io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {REACHED:?}")).into())
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Socket>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Self::Response, StdError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        self.tcp.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        if let Some(door) = self.door.clone() {
            return async move { Ok(TokioIo::new(dial_node(&door)?)) }.boxed();
        }
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let place = uri.authority().map_or_else(String::new, ToString::to_string);
        let (reached, secrecy) = (reach(self.tcp.clone(), uri), self.secrecy.clone());
        let trips = self.trips.clone();
        async move {
            let (tcp, trip) = reached.await?;
            trips.lock().unwrap_or_else(PoisonError::into_inner).take(place, trip);
            let Some(secrecy) = secrecy else {
                return Ok(TokioIo::new(Socket::dialled(tcp.into())));
            };
            let most = Limit::FIRST_WORD.of(trip);
            match tokio::time::timeout(most, shake_hands(tcp, host, secrecy)).await {
                Ok(socket) => Ok(TokioIo::new(socket?)),
                Err(_) => {
                    let problem = format!("connected, but no word within {most:?}");
                    Err(io::Error::new(io::ErrorKind::TimedOut, problem).into())
                }
            }
        }
        .boxed()
    }
}

/// Sets up TLS and waits for the first message of the node.
async fn shake_hands(tcp: TcpStream, host: String, secrecy: TlsSource) -> Result<Socket, StdError> {
    let name = ServerName::try_from(host)?;
    let connector = TlsConnector::from(secrecy.config());
    let stream = connector.connect(name, tcp).await.map_err(|error| {
        let told = error.get_ref().and_then(|e| e.downcast_ref::<rustls::Error>());
        match told {
            Some(told) => distrusted(&explain(told, End::Caller)),
            None => error,
        }
    })?;
    let stream = tokio_rustls::TlsStream::from(stream);
    let mut socket = Socket::dialled(stream.into());
    socket.await_word().await?;
    Ok(socket)
}
