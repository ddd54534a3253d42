//! One connection, with or without TLS: identifies the other end, limits the wait for its first data, and explains
//! connection errors.

use super::access::Caller;
use super::progress::{Progress, Receipts, Silence, Traffic, Writer};
use super::tunnel::Pipe;
use crate::platform::forks::ClosedOnFork;
use crate::platform::sockets::LocalStream;
use crate::tls::verify::{End, explain};
use crate::tls::{Identity, Role};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Sleep;
use tokio_rustls::TlsStream;
use tonic::transport::server::Connected;

/// Prefix of all errors about a connection that one end did not trust.
pub(crate) const DISTRUSTED: &str = "not trusted: ";
/// Why a caller without TLS is refused by a node with TLS.
pub(super) const NEEDS_TLS: &str =
    "the node speaks TLS only; give tls=DIR (--tls DIR, HUSTINGS_TLS)";
/// Length in bytes of the HTTP/2 preface, which every client sends first.
const PREFACE: usize = 24;
/// The first byte of a TLS alert and of a TLS handshake.
const TLS_ALERT: u8 = 0x15;
const TLS_HANDSHAKE: u8 = 0x16;

/// The error for a connection that one end did not trust.
pub(crate) fn distrusted(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, format!("{DISTRUSTED}{why}"))
}

/// Finds the reason in the text of such an error. tonic keeps only the text of an error, not its kind.
pub(crate) fn distrust_in(text: &str) -> Option<&str> {
    text.split_once(DISTRUSTED).map(|(_, why)| why)
}

/// The stream below a connection.
pub enum Wire {
    /// TCP without encryption.
    Plain(TcpStream),
    /// TLS.
    Secret(Box<TlsStream<TcpStream>>),
    /// The local socket of a node and its tasks.
    Local(LocalStream),
    /// A tunnel without TLS inside.
    Tunnel(Pipe),
    /// A tunnel with TLS inside.
    SecretTunnel(Box<TlsStream<Pipe>>),
}

/// Evaluates `$call` with the stream of any kind of wire.
macro_rules! on_wire {
    ($wire:expr, $stream:ident => $call:expr) => {
        match $wire {
            Wire::Plain($stream) => $call,
            Wire::Secret($stream) => $call,
            Wire::Local($stream) => $call,
            Wire::Tunnel($stream) => $call,
            Wire::SecretTunnel($stream) => $call,
        }
    };
}

impl From<Pipe> for Wire {
    fn from(pipe: Pipe) -> Self {
        Wire::Tunnel(pipe)
    }
}

impl From<TlsStream<Pipe>> for Wire {
    fn from(stream: TlsStream<Pipe>) -> Self {
        Wire::SecretTunnel(Box::new(stream))
    }
}

impl From<TcpStream> for Wire {
    fn from(tcp: TcpStream) -> Self {
        Wire::Plain(tcp)
    }
}

impl From<TlsStream<TcpStream>> for Wire {
    fn from(stream: TlsStream<TcpStream>) -> Self {
        Wire::Secret(Box::new(stream))
    }
}

impl Wire {
    fn writer(&mut self) -> Writer<'_> {
        on_wire!(self, wire => Pin::new(wire))
    }

    fn close_on_fork(&self) -> Option<ClosedOnFork> {
        match self {
            Wire::Plain(tcp) => Some(ClosedOnFork::new(tcp)),
            Wire::Secret(tls) => Some(ClosedOnFork::new(tls.get_ref().0)),
            Wire::Local(_) | Wire::Tunnel(_) | Wire::SecretTunnel(_) => None,
        }
    }
}

pub struct Socket {
    /// Before `wire`, so that it is dropped first.
    _unshared: Option<ClosedOnFork>,
    wire: Wire,
    caller: Caller,
    /// Set until the other end has sent its first data.
    first: Option<First>,
    /// Data that was read too early and is returned first.
    ahead: Vec<u8>,
    /// When the connection is closed.
    end: Option<Pin<Box<Sleep>>>,
    /// Set if the connection carries HTTP/2.
    traffic: Option<Traffic>,
    /// Counts this connection against the limit.
    _place: Option<OwnedSemaphorePermit>,
    /// See [`Socket::counted`].
    _count: Option<Arc<()>>,
}

/// The first data that the other end must send.
struct First {
    end: End,
    bytes: usize,
    late: Option<Pin<Box<Sleep>>>,
}

impl Socket {
    /// A connection that this node opened.
    pub fn dialled(wire: Wire) -> Self {
        let first = Some(First { end: End::Caller, bytes: 0, late: None });
        Socket {
            _unshared: wire.close_on_fork(),
            wire,
            caller: Caller::Local,
            first,
            ahead: Vec::new(),
            end: None,
            traffic: None,
            _place: None,
            _count: None,
        }
    }

    /// A connection that this node accepted. The caller must send its first data within `patience`.
    pub fn accepted(
        wire: Wire,
        caller: Caller,
        patience: Duration,
        place: OwnedSemaphorePermit,
    ) -> Self {
        let late = Some(Box::pin(tokio::time::sleep(patience)));
        let first = Some(First { end: End::Called, bytes: 0, late });
        Socket { caller, first, _place: Some(place), ..Socket::dialled(wire) }
    }

    /// A connection with a worker ends when the certificate that it showed expires. Otherwise a worker whose token was
    /// revoked could stay for ever.
    pub(super) fn with(self, them: &Identity) -> Self {
        let end =
            (them.role == Role::Worker).then(|| Box::pin(tokio::time::sleep(them.terms.left())));
        Socket { end, ..self }
    }

    /// For a connection that carries HTTP/2: its transfers mark `progress`, and `silence` closes it.
    pub(crate) fn watched(self, progress: Progress, silence: Option<Silence>) -> Self {
        Socket { traffic: Some(Traffic::new(progress, silence)), ..self }
    }

    /// Holds `count` while it is open, so that the references tell the number of connections.
    pub(crate) fn counted(self, count: Arc<()>) -> Self {
        Socket { _count: Some(count), ..self }
    }

    fn write_with(
        &mut self,
        context: &mut Context<'_>,
        write: impl FnOnce(Writer<'_>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        match &mut self.traffic {
            Some(traffic) => traffic.poll_write(self.wire.writer(), context, write),
            None => write(self.wire.writer(), context),
        }
    }

    /// Returns a first byte that was read already to the connection.
    pub fn after(self, first: u8) -> Self {
        Socket { ahead: vec![first], ..self }
    }

    /// Waits for the server's first data; an HTTP/2 server sends it at once. With TLS 1.3, a refused client learns of
    /// the refusal only now. If it came later, tonic would lose the reason.
    pub(crate) async fn await_word(&mut self) -> io::Result<()> {
        let mut bytes = [0; 16];
        let read = self.read(&mut bytes).await?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.ahead = bytes.into_iter().take(read).collect();
        Ok(())
    }

    /// Checks the first data from the other end and its time limit.
    fn look(&mut self, context: &mut Context<'_>, news: &[u8]) -> io::Result<()> {
        let Some(first) = &mut self.first else { return Ok(()) };
        if first.bytes == 0 && !news.is_empty() && matches!(self.wire, Wire::Plain(_)) {
            match (first.end, news[0]) {
                (End::Caller, TLS_ALERT | TLS_HANDSHAKE) => return Err(distrusted(NEEDS_TLS)),
                (End::Called, TLS_HANDSHAKE) => {
                    tracing::warn!(
                        "refused a connection: the caller speaks TLS, this node was started without --tls"
                    );
                    return Err(distrusted("this node was started without TLS"));
                }
                _ => {}
            }
        }
        first.bytes += news.len();
        if first.end == End::Called && first.bytes < PREFACE {
            if let Some(late) = &mut first.late
                && late.as_mut().poll(context).is_ready()
            {
                tracing::warn!("closed a connection whose caller said nothing");
                return Err(io::ErrorKind::TimedOut.into());
            }
            return Ok(());
        }
        // There is no limit for a client that waits for a server; its call has a timeout.
        if first.bytes > 0 {
            self.first = None;
        }
        Ok(())
    }
}

/// Explains a TLS error to the user.
pub(super) fn in_words(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(told) => distrusted(&explain(told, End::Caller)),
        None => error,
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.ahead.is_empty() {
            let now = self.ahead.len().min(into.remaining());
            into.put_slice(&self.ahead[..now]);
            self.ahead.drain(..now);
            return Poll::Ready(Ok(()));
        }
        if self.end.as_mut().is_some_and(|end| end.as_mut().poll(context).is_ready()) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let before = into.filled().len();
        let polled = on_wire!(&mut self.wire, wire => Pin::new(wire).poll_read(context, into));
        if let Socket { traffic: Some(traffic), wire, .. } = &mut *self {
            if polled.is_ready() {
                traffic.on_read(&into.filled()[before..], wire.writer(), context);
            } else if let Poll::Ready(silent) = traffic.poll_idle(wire.writer(), context) {
                return Poll::Ready(Err(silent));
            }
        }
        if self.first.is_none() {
            return polled;
        }
        match polled {
            Poll::Pending => {
                self.look(context, &[])?;
                Poll::Pending
            }
            Poll::Ready(Ok(())) => {
                let news = into.filled().get(before..).unwrap_or_default();
                Poll::Ready(self.look(context, news))
            }
            // With TLS 1.3, a refused client learns of the refusal after the handshake, on its first read.
            Poll::Ready(Err(error)) => Poll::Ready(Err(in_words(error))),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.write_with(context, |wire, context| wire.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.write_with(context, |wire, context| wire.poll_write_vectored(context, pieces))
    }

    fn is_write_vectored(&self) -> bool {
        on_wire!(&self.wire, wire => wire.is_write_vectored())
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.traffic.iter_mut().for_each(Traffic::on_flushed);
        self.wire.writer().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.wire.writer().poll_shutdown(context)
    }
}

/// What a service knows of the connection of a call.
#[derive(Clone)]
pub struct Connection {
    pub caller: Caller,
    pub receipts: Receipts,
}

impl Connected for Socket {
    type ConnectInfo = Connection;

    fn connect_info(&self) -> Connection {
        let receipts = self.traffic.as_ref().map(|it| it.receipts.clone()).unwrap_or_default();
        Connection { caller: self.caller.clone(), receipts }
    }
}
