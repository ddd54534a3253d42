//! Opens connections to other nodes, with or without TLS, and detects dead ones.
//!
//! A dead host does not acknowledge data. The kernel checks this with a timeout, [`UNACKNOWLEDGED`], which costs
//! nothing on idle connections. HTTP/2 pings would wake both ends, so they are used only for connections without
//! traffic.
//!
//! Each new connection measures the round trip to its address, since the kernel there answers at once. The timeouts for
//! TLS and the first message depend on it.

use super::callbacks::Callbacks;
use super::connector::Connector;
use super::routes::Routes;
use super::spare_channels::SpareChannels;
use crate::platform::lock;
use crate::tls::Tls;
use crate::tls::verify::Expected;
use hustings_core::round_trips::{Limit, RoundTrips};
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::ClientConfig;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};

/// A connection is closed if its data stays unacknowledged for this long.
const UNACKNOWLEDGED: Duration = Duration::from_secs(2);
/// Time between probes of an idle connection, and the timeout for the answer.
const PROBE_EVERY: Duration = Duration::from_secs(5);
const PROBE_TTL: Duration = Duration::from_secs(2);
/// Maximum size of an HTTP/2 frame in bytes. Each costs a system call at both ends, and delays what comes after it.
pub(crate) const FRAME: u32 = 64 << 10;

/// Opens all outgoing connections of a node.
#[derive(Clone, Debug, Default)]
pub struct Dialler {
    pub(super) secrecy: Option<TlsSource>,
    /// Round trips by `host:port`.
    pub(super) trips: Arc<Mutex<RoundTrips<String>>>,
    /// Connections for blobs that are idle now.
    pub(super) spare: Arc<SpareChannels>,
    /// Set in tasks: all connections go through the node that runs the task; see [`crate::services::runner_socket`].
    pub(super) door: Option<Arc<str>>,
    /// With TLS: the node that must answer. By default any that may vote.
    pub(super) expected: Expected,
    routes: Arc<Mutex<Routes>>,
    /// True if no tunnel is to be used.
    pub(super) is_direct: bool,
    /// Workers without an inbound port that listen at this node.
    pub(crate) callbacks: Arc<Callbacks>,
}

/// The source of the TLS configuration of a new connection.
#[derive(Clone, Debug)]
pub(super) enum TlsSource {
    /// Certificate files; changed files apply to new connections.
    Files(Arc<Tls>),
    /// A fixed configuration.
    Fixed(Arc<ClientConfig>),
}

impl TlsSource {
    pub(super) fn config(&self) -> Arc<ClientConfig> {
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

    /// For connections to the voter with this name.
    pub(crate) fn to_voter(&self, name: &str) -> Self {
        Dialler {
            expected: Expected { name: Some(name.into()), may_be_worker: false },
            ..self.clone()
        }
    }

    /// For connections to the member with this name, or to any node.
    pub(crate) fn to_member(&self, name: Option<&str>) -> Self {
        Dialler {
            expected: Expected { name: name.map(Into::into), may_be_worker: true },
            ..self.clone()
        }
    }

    /// For connections that use no tunnel.
    pub(crate) fn directly(self) -> Self {
        Dialler { is_direct: true, ..self }
    }

    /// Returns an error if this process's certificate has expired: no new connection would be accepted.
    pub(crate) fn check_expiry(&self) -> hustings_core::error::Result<()> {
        match &self.secrecy {
            Some(TlsSource::Files(tls)) => tls.check_expiry(),
            Some(TlsSource::Fixed(_)) | None => Ok(()),
        }
    }

    pub(crate) fn routes(&self) -> MutexGuard<'_, Routes> {
        lock(&self.routes)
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
        lock(&self.trips).to(address)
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
        Connector { tcp, dialler: self.clone() }
    }

    fn watchful(&self) -> Connector {
        let mut connector = self.connector();
        crate::platform::sockets::limit_unacknowledged(&mut connector.tcp, UNACKNOWLEDGED);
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
