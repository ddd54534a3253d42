//! Accepts connections: limits their number, identifies the caller by TLS or by its user, and closes silent ones.

use super::access::Caller;
use super::allowed_users::{AllowedUsers, Stranger};
use super::socket::{Socket, Wire};
use crate::platform::forks::ClosedOnFork;
use crate::platform::spawn;
use crate::tls::Identity;
use crate::tls::verify::{End, explain};
use futures::stream::{self, BoxStream, StreamExt};
use rustls::ServerConfig;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_rustls::{TlsAcceptor, TlsStream};
use tokio_stream::wrappers::ReceiverStream;

/// Pause after a failed accept. Without free file descriptors the next accept fails too, and retrying at once would use
/// a whole core.
pub(crate) const ACCEPT_AGAIN: Duration = Duration::from_millis(50);
/// Maximum number of accepted connections that wait to be served.
const WAITING: usize = 64;
/// A refused caller may still send this much before the connection is closed, so that it receives the reason.
const LINGER: Duration = Duration::from_secs(1);
const LINGER_BYTES: u64 = 64 << 10;

/// Returns the TLS configuration for a new connection.
pub type TlsSource = Arc<dyn Fn() -> Arc<ServerConfig> + Send + Sync>;

/// A new connection.
pub(crate) struct Arrival<S> {
    pub stream: S,
    /// Where it comes from, for the log.
    pub from: String,
    pub stranger: Option<Stranger>,
}

/// The limits of one listener.
#[derive(Clone, Copy, Debug)]
pub struct Acceptor {
    /// Maximum number of connections.
    pub connections: usize,
    /// Maximum number of connections in their TLS handshake.
    pub handshakes: usize,
    /// Longest time for the handshake, and again for the first message.
    pub patience: Duration,
}

impl Acceptor {
    /// The limits of a node's listener.
    pub const NODE: Acceptor =
        Acceptor { connections: 16_384, handshakes: 256, patience: Duration::from_secs(5) };

    /// Returns the accepted connections. Listening ends when the stream is dropped. `users` counts only without TLS.
    pub fn open(
        self,
        listener: TcpListener,
        secrecy: Option<TlsSource>,
        users: AllowedUsers,
    ) -> ReceiverStream<io::Result<Socket>> {
        let users = if secrecy.is_some() { AllowedUsers::Any } else { users };
        self.admit(arrivals(listener, users), secrecy)
    }

    /// The same for connections of any kind.
    pub(crate) fn admit<S>(
        self,
        incoming: BoxStream<'static, Arrival<S>>,
        secrecy: Option<TlsSource>,
    ) -> ReceiverStream<io::Result<Socket>>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        Wire: From<S> + From<TlsStream<S>>,
    {
        let (sender, sockets) = mpsc::channel(WAITING);
        spawn(async move {
            tokio::select! {
                biased;
                () = sender.closed() => {}
                () = self.accept(incoming, secrecy, &sender) => {}
            }
        });
        ReceiverStream::new(sockets)
    }

    async fn accept<S>(
        self,
        mut incoming: BoxStream<'static, Arrival<S>>,
        secrecy: Option<TlsSource>,
        sender: &mpsc::Sender<io::Result<Socket>>,
    ) where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        Wire: From<S> + From<TlsStream<S>>,
    {
        let places = Arc::new(Semaphore::new(self.connections));
        let shaking = Arc::new(Semaphore::new(self.handshakes));
        while let Some(Arrival { stream, from, stranger }) = incoming.next().await {
            let Ok(place) = places.clone().try_acquire_owned() else {
                let most = self.connections;
                tracing::warn!(%from, most, "closed a connection: there are too many");
                continue;
            };
            if let Some(stranger) = stranger {
                let sender = sender.clone();
                spawn(async move {
                    let caller = Caller::Stranger(stranger.refusal("node").await.into());
                    let socket = Socket::accepted(stream.into(), caller, self.patience, place);
                    let _ = sender.send(Ok(socket)).await;
                });
                continue;
            }
            let Some(secrecy) = &secrecy else {
                let socket = Socket::accepted(stream.into(), Caller::Local, self.patience, place);
                if sender.send(Ok(socket)).await.is_err() {
                    return;
                }
                continue;
            };
            let Ok(hand) = shaking.clone().try_acquire_owned() else {
                let most = self.handshakes;
                tracing::warn!(%from, most, "closed a connection: too many handshakes");
                continue;
            };
            let (config, sender) = (secrecy(), sender.clone());
            spawn(async move {
                let shaken = self.shake_hands(stream, from, config, place);
                if let Ok(Some(socket)) = tokio::time::timeout(self.patience, shaken).await {
                    drop(hand);
                    let _ = sender.send(Ok(socket)).await;
                }
            });
        }
    }

    async fn shake_hands<S>(
        self,
        stream: S,
        from: String,
        config: Arc<ServerConfig>,
        place: OwnedSemaphorePermit,
    ) -> Option<Socket>
    where
        S: AsyncRead + AsyncWrite + Unpin,
        Wire: From<TlsStream<S>>,
    {
        match TlsAcceptor::from(config).accept(stream).into_fallible().await {
            Ok(stream) => {
                let shown = stream.get_ref().1.peer_certificates();
                let them = shown.and_then(|chain| Identity::of(chain.first()?)).map(Arc::new);
                let caller = them.clone().map_or(Caller::Nobody, Caller::Known);
                let socket =
                    Socket::accepted(TlsStream::from(stream).into(), caller, self.patience, place);
                Some(match them {
                    Some(them) => socket.with(&them),
                    None => socket,
                })
            }
            Err((error, stream)) => {
                let told = error.get_ref().and_then(|e| e.downcast_ref::<rustls::Error>());
                match told {
                    Some(told) => {
                        let why = explain(told, End::Called);
                        tracing::warn!(%from, "refused a connection: {why}");
                        linger(stream).await;
                    }
                    // Port scans and health checks end like this.
                    None => tracing::debug!(%from, "a connection ended in its handshake: {error}"),
                }
                None
            }
        }
    }
}

/// The connections of `listener`, without end.
pub(crate) fn arrivals(
    listener: TcpListener,
    users: AllowedUsers,
) -> BoxStream<'static, Arrival<TcpStream>> {
    let next = |(unshared, listener, users): (ClosedOnFork, TcpListener, AllowedUsers)| async {
        loop {
            let Ok((stream, from)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_AGAIN).await;
                continue;
            };
            // The connection was reset, or no file descriptor is free. An allowed caller connects again.
            let Ok(stranger) = users.find_stranger(&stream) else { continue };
            let _ = stream.set_nodelay(true);
            let arrival = Arrival { stream, from: from.to_string(), stranger };
            return Some((arrival, (unshared, listener, users)));
        }
    };
    stream::unfold((ClosedOnFork::new(&listener), listener, users), next).boxed()
}

/// Reads the rest of the caller's data so that it receives the reason for the refusal. Closing a socket with unread
/// data would reset the connection.
async fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let _ = stream.shutdown().await;
    let rest =
        async { tokio::io::copy(&mut stream.take(LINGER_BYTES), &mut tokio::io::sink()).await };
    let _ = tokio::time::timeout(LINGER, rest).await;
}
