//! Opens connections to other nodes, with or without TLS, and detects dead ones.
//!
//! A dead host does not acknowledge data. The kernel checks this with a timeout, [`UNACKNOWLEDGED`], which costs
//! nothing on idle connections. HTTP/2 pings would wake both ends, so they are used only for connections without
//! traffic.
//!
//! Both limits grow with the measured time of calls to the address; see `paths`.

use super::allowed_users::AllowedUsers;
use super::callbacks::Callbacks;
use super::connector::Connector;
use super::paths::Paths;
use super::progress::{NO_PING_TIMEOUT, Progress, Silence};
use super::routes::Routes;
use super::spare_channels::SpareChannels;
use crate::platform::lock;
use crate::tls::Tls;
use crate::tls::verify::Expected;
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::ClientConfig;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};

/// A connection is closed if its data stays unacknowledged for this long.
pub(super) const UNACKNOWLEDGED: Duration = Duration::from_secs(2);
/// The limit for connections between nodes.
const SILENCE: Silence =
    Silence { ping_after: Duration::from_secs(5), timeout: Duration::from_secs(2) };
/// Maximum size of an HTTP/2 frame in bytes. Each costs a system call at both ends, and delays what comes after it.
pub(crate) const FRAME: u32 = 64 << 10;

/// Opens all outgoing connections of a node.
#[derive(Clone, Debug, Default)]
pub struct Dialler {
    pub(super) secrecy: Option<TlsSource>,
    /// Without TLS: the users whose listeners may answer.
    pub(super) users: AllowedUsers,
    pub(crate) paths: Paths,
    /// Stands for all transfers of blobs that this node has begun.
    pub(crate) blobs: Progress,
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

    /// Without TLS, connects to the listeners of these users.
    pub(crate) fn allowing(self, users: AllowedUsers) -> Self {
        Dialler { users, ..self }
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
        self.tls().map_or(Ok(()), |tls| tls.check_expiry())
    }

    /// The certificate files of this process, if it uses any.
    pub(crate) fn tls(&self) -> Option<&Arc<Tls>> {
        match &self.secrecy {
            Some(TlsSource::Files(tls)) => Some(tls),
            Some(TlsSource::Fixed(_)) | None => None,
        }
    }

    pub(crate) fn routes(&self) -> MutexGuard<'_, Routes> {
        lock(&self.routes)
    }

    /// True if the node at `address` (`host:port`) runs on this machine, as far as its address tells.
    pub(crate) fn is_near(&self, address: &str) -> bool {
        let parsed = address.parse::<SocketAddr>();
        self.door.is_some() || parsed.is_ok_and(|address| address.ip().is_loopback())
    }

    /// A channel that connects on first use.
    pub fn lazily(&self, endpoint: &Endpoint) -> Channel {
        endpoint.connect_with_connector_lazy(self.connector())
    }

    /// A channel that is already connected.
    pub async fn connect(&self, endpoint: &Endpoint) -> Result<Channel, tonic::transport::Error> {
        endpoint.connect_with_connector(self.connector()).await
    }

    /// Prepares a channel to a node. It is closed if it is silent, or its data is not acknowledged.
    pub(crate) fn between_nodes(&self, endpoint: Endpoint) -> Watched {
        self.watched(endpoint, SILENCE, true)
    }

    /// A channel of its own for a long transfer. A slow proxy may leave its data unacknowledged for a while.
    pub(crate) fn for_transfer(&self, endpoint: Endpoint, progress: Progress) -> Channel {
        self.watched(endpoint, SILENCE, false).marking(progress).lazily()
    }

    /// Prepares a channel that is closed after `silence`, and if it `needs_acks` also after [`UNACKNOWLEDGED`].
    pub(crate) fn watched(
        &self,
        endpoint: Endpoint,
        silence: Silence,
        needs_acks: bool,
    ) -> Watched {
        let endpoint = endpoint
            .http2_keep_alive_interval(silence.ping_after)
            .keep_alive_timeout(NO_PING_TIMEOUT)
            .keep_alive_while_idle(true);
        Watched(endpoint, Connector { silence: Some(silence), needs_acks, ..self.connector() })
    }

    fn connector(&self) -> Connector {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        Connector { tcp, dialler: self.clone(), silence: None, needs_acks: false, progress: None }
    }
}

/// A channel whose connections are watched, before it is opened.
pub(crate) struct Watched(Endpoint, Connector);

impl Watched {
    /// For a transfer with a connection of its own, which other traffic must not keep alive.
    pub(crate) fn marking(self, progress: Progress) -> Self {
        Watched(self.0, Connector { progress: Some(progress), ..self.1 })
    }

    pub(crate) fn lazily(self) -> Channel {
        self.0.connect_with_connector_lazy(self.1)
    }

    pub(crate) async fn connect(self) -> Result<Channel, tonic::transport::Error> {
        self.0.connect_with_connector(self.1).await
    }
}

/// The endpoint at `address` (`host:port`).
pub(crate) fn endpoint(address: &str) -> Result<Endpoint, tonic::transport::Error> {
    Endpoint::from_shared(format!("http://{address}"))
}

/// Sets the window of one stream to `stream` bytes, and that of the connection to twice as much.
pub(crate) fn tune(endpoint: Endpoint, stream: u32) -> Endpoint {
    endpoint
        .initial_stream_window_size(stream)
        .initial_connection_window_size(2 * stream)
        .max_frame_size(FRAME)
}
