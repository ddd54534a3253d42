//! Opens one socket to an address: directly if that works, otherwise through a tunnel.
//!
//! Every connection starts here. `routes` chooses the node of a tunnel, and `callbacks` reaches a worker without an
//! inbound port. TLS and gRPC run inside the socket, so no service knows the difference.

use super::acceptor::Acceptor;
use super::address::{self, relayed_node};
use super::dialling::{Dialler, UNACKNOWLEDGED};
use super::progress::{Progress, Silence};
use super::routes::Route;
use super::socket::{Socket, Wire, distrusted, in_words};
use super::tunnel::{self, Pipe};
use crate::clock::{Clock, START};
use crate::net::describe;
use crate::platform::refusals;
use crate::platform::sockets;
use crate::proto as pb;
use crate::tls::Identity;
use crate::tls::verify::Expected;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, TlsStream};
use tonic::Code;
use tonic::codegen::{Service, StdError};
use tonic::transport::Uri;

/// Longest wait for any answer from an address.
const REACHED: Duration = Duration::from_secs(3);
/// If an address does not answer within this time, a second connection attempt starts in parallel. The kernel would
/// wait a second before it sends again, which is too long after a partition ends. The same holds for the next relay.
const CALLED_AGAIN: Duration = Duration::from_millis(200);
/// If an address that was never reached does not answer within this time, a tunnel is opened in parallel.
const HEAD_START: Duration = Duration::from_millis(20);
/// Longest time to open a tunnel.
const TUNNEL: Duration = Duration::from_secs(10);
/// Round trips that it takes to open a tunnel, for an estimate of one.
const TRIPS_TO_OPEN: u32 = 4;

/// Opens the sockets of a channel.
#[derive(Clone)]
pub(super) struct Connector {
    pub tcp: HttpConnector,
    pub dialler: Dialler,
    pub silence: Option<Silence>,
    /// A connection is closed if its data is not acknowledged.
    pub needs_acks: bool,
    /// What its transfers mark; by default the progress of the address.
    pub progress: Option<Progress>,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Socket>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Self::Response, StdError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        self.tcp.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (mut this, paths) = (self.clone(), &self.dialler.paths);
        let place = uri.authority().map_or_else(String::new, ToString::to_string);
        let way = paths.measured_way(&place);
        let progress = self.progress.clone().unwrap_or_else(|| paths.progress(&place));
        if self.needs_acks {
            sockets::limit_unacknowledged(&mut this.tcp, UNACKNOWLEDGED + way.unwrap_or_default());
        }
        let silence =
            self.silence.map(|it| Silence { timeout: it.timeout + way.unwrap_or_default(), ..it });
        async move { Ok(TokioIo::new(this.connect(uri, &place).await?.watched(progress, silence))) }
            .boxed()
    }
}

impl Connector {
    async fn connect(&self, uri: Uri, place: &str) -> Result<Socket, StdError> {
        if let Some(door) = &self.dialler.door {
            return Ok(Socket::dialled(Wire::Local(sockets::dial_async(door)?)));
        }
        if relayed_node(place).is_some() {
            return self.by_tunnel(place).await;
        }
        let route = self.dialler.routes().of(place);
        let reached = reach(self.tcp.clone(), uri);
        match route {
            _ if self.dialler.is_direct => self.directly(place, reached.await).await,
            Route::Direct => self.directly(place, reached.await).await,
            Route::Misleading => match self.by_tunnel(place).await {
                Ok(socket) => Ok(socket),
                // No member may have the address any more.
                Err(_) => self.directly(place, reached.await).await,
            },
            Route::Unknown => {
                let tunnelled = async {
                    tokio::time::sleep(HEAD_START).await;
                    self.by_tunnel(place).await
                };
                let reached = tokio::select! {
                    biased;
                    reached = reached => reached,
                    Ok(socket) = tunnelled => return Ok(socket),
                };
                match self.directly(place, reached).await {
                    Ok(socket) => Ok(socket),
                    Err(error) => self.by_tunnel(place).await.map_err(|_| error),
                }
            }
        }
    }

    async fn directly(
        &self,
        place: &str,
        reached: Result<(TcpStream, Duration), StdError>,
    ) -> Result<Socket, StdError> {
        let (stream, trip) = reached?;
        if self.dialler.secrecy.is_none() {
            within_patience(self.dialler.users.check_listener(&stream)).await??;
        }
        let socket = self.secure(place, (stream, trip)).await?;
        self.dialler.routes().reach(place);
        Ok(socket)
    }

    async fn by_tunnel(&self, place: &str) -> Result<Socket, StdError> {
        let clock = Clock::start();
        let called_back = match relayed_node(place) {
            Some(node) => self.dialler.callbacks.connect(node).await,
            None => None,
        };
        let pipe = match called_back {
            Some(pipe) => pipe,
            None => tokio::time::timeout(TUNNEL, self.ask_relays(place)).await??,
        };
        self.secure(place, (pipe, clock.now().since(START) / TRIPS_TO_OPEN)).await
    }

    /// Asks one relay after the other, without waiting long for any.
    async fn ask_relays(&self, place: &str) -> io::Result<Pipe> {
        let dialler = &self.dialler.to_member(None).directly();
        let mut relays = dialler.routes().relays.clone().into_iter();
        let mut calls = FuturesUnordered::new();
        let mut problem = "no node relays to it".to_owned();
        loop {
            calls.extend(relays.next().map(|relay| async move {
                let head = pb::TunnelRequest { address: place.to_owned(), ..Default::default() };
                (tunnel::open(dialler, &relay, head).await, relay)
            }));
            match tokio::time::timeout(CALLED_AGAIN, calls.next()).await {
                Ok(Some((Ok(pipe), relay))) => {
                    dialler.routes().prefer(&relay);
                    return Ok(pipe);
                }
                Ok(Some((Err(status), relay))) => {
                    problem = format!("through {relay}: {}", describe(&status));
                    if status.code() == Code::FailedPrecondition {
                        break;
                    }
                }
                Ok(None) => break,
                Err(_) => {}
            }
        }
        Err(io::Error::new(io::ErrorKind::NotConnected, problem))
    }

    /// Notes the round trip of a new connection, and sets up TLS if it is used.
    async fn secure<S>(
        &self,
        place: &str,
        (stream, trip): (S, Duration),
    ) -> Result<Socket, StdError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
        Wire: From<S> + From<TlsStream<S>>,
    {
        self.dialler.paths.on_connected(place, trip);
        let Some(secrecy) = &self.dialler.secrecy else {
            return Ok(Socket::dialled(stream.into()));
        };
        let Expected { name, may_be_worker } = self.dialler.expected.clone();
        let name = name.or_else(|| self.dialler.routes().name_at(place));
        let (connector, expected) = (secrecy.config().into(), Expected { name, may_be_worker });
        let shaken = shake_hands(stream, address::host(place), connector, expected);
        let clock = Clock::start();
        let socket = within_patience(shaken).await??;
        self.dialler.paths.on_handshake(place, clock.now().since(START));
        Ok(socket)
    }
}

/// Limits the set-up of a new connection to the time that the other end waits.
async fn within_patience<F: Future>(set_up: F) -> io::Result<F::Output> {
    let most = Acceptor::NODE.patience;
    tokio::time::timeout(most, set_up).await.map_err(|_| {
        io::Error::new(io::ErrorKind::TimedOut, format!("connected, but no word within {most:?}"))
    })
}

/// Connects to `uri` and measures the round trip.
async fn reach(mut tcp: HttpConnector, uri: Uri) -> Result<(TcpStream, Duration), StdError> {
    let clock = Clock::start();
    if let Some(place) = uri.authority().filter(|place| refusals::are_late_from(place.host())) {
        let stream = tokio::time::timeout(REACHED, refusals::connect(place.as_str())).await??;
        return Ok((stream, clock.now().since(START)));
    }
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

/// Sets up TLS and waits for the first message of the node. `host` is only for proxies that route by it.
async fn shake_hands<S>(
    stream: S,
    host: &str,
    connector: TlsConnector,
    expected: Expected,
) -> Result<Socket, StdError>
where
    S: AsyncRead + AsyncWrite + Unpin,
    Wire: From<TlsStream<S>>,
{
    let name = ServerName::try_from(host.to_owned())?;
    let stream = connector.connect(name, stream).await.map_err(in_words)?;
    let shown = stream.get_ref().1.peer_certificates();
    let them = shown.and_then(|chain| Identity::of(chain.first()?));
    let them = them.ok_or_else(|| distrusted("the node's certificate has no name"))?;
    // For the caller, the node that it means does not listen there.
    expected.check(&them).map_err(|why| io::Error::new(io::ErrorKind::ConnectionRefused, why))?;
    let mut socket = Socket::dialled(TlsStream::from(stream).into()).with(&them);
    socket.await_word().await?;
    Ok(socket)
}
