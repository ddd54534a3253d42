//! The local socket between a node and its tasks, which knows the process at the other end, and options of TCP.
//!
//! Linux has abstract Unix sockets, of which nothing is left when a process dies. Elsewhere it is a port on loopback.
//! Its name, `PORT/SECRET`, is only in the environment of tasks. A caller first sends the secret and its process id.

use super::random::random_u64;
use hyper_util::client::legacy::connect::HttpConnector;
use socket2::Socket;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;
use subtle::ConstantTimeEq;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
#[cfg(target_os = "linux")]
use {std::os::linux::net::SocketAddrExt, std::os::unix::net as unix};

/// Number of hexadecimal digits of a secret.
const SECRET_LENGTH: usize = 32;

pub trait Duplex: AsyncRead + AsyncWrite + Send + Sync + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Duplex for T {}

pub type LocalStream = Box<dyn Duplex>;

pub(crate) enum LocalListener {
    #[cfg(target_os = "linux")]
    Abstract(tokio::net::UnixListener),
    Loopback(tokio::net::TcpListener, String),
}

/// An accepted connection whose caller is not known yet.
pub(crate) enum Unidentified {
    #[cfg(target_os = "linux")]
    Abstract(tokio::net::UnixStream),
    Loopback(tokio::net::TcpStream, String),
}

impl LocalListener {
    /// Listens under a random name, and returns that name for [`dial`].
    pub(crate) fn open() -> io::Result<(Self, String)> {
        let secret = format!("{:016x}{:016x}", random_u64(), random_u64());
        #[cfg(target_os = "linux")]
        if super::system::is_linux() {
            let name = format!("hustings-tasks-{secret}");
            let listener =
                unix::UnixListener::bind_addr(&unix::SocketAddr::from_abstract_name(&name)?)?;
            listener.set_nonblocking(true)?;
            return Ok((LocalListener::Abstract(listener.try_into()?), name));
        }
        LocalListener::on_loopback(secret)
    }

    fn on_loopback(secret: String) -> io::Result<(Self, String)> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let name = format!("{}/{secret}", listener.local_addr()?.port());
        Ok((LocalListener::Loopback(listener.try_into()?, secret), name))
    }

    pub(crate) async fn accept(&self) -> io::Result<Unidentified> {
        Ok(match self {
            #[cfg(target_os = "linux")]
            LocalListener::Abstract(listener) => Unidentified::Abstract(listener.accept().await?.0),
            LocalListener::Loopback(listener, secret) => {
                Unidentified::Loopback(listener.accept().await?.0, secret.clone())
            }
        })
    }
}

impl Unidentified {
    /// The connection and the process at its other end. May wait for the caller to send something.
    pub(crate) async fn identify(self) -> Option<(LocalStream, u32)> {
        match self {
            #[cfg(target_os = "linux")]
            Unidentified::Abstract(stream) => {
                let process = stream.peer_cred().ok()?.pid()?.unsigned_abs();
                Some((Box::new(stream), process))
            }
            Unidentified::Loopback(mut stream, secret) => {
                let mut shown = [0; SECRET_LENGTH];
                stream.set_nodelay(true).ok()?;
                stream.read_exact(&mut shown).await.ok()?;
                let process = stream.read_u32().await.ok()?;
                bool::from(shown.ct_eq(secret.as_bytes())).then_some((Box::new(stream), process))
            }
        }
    }
}

/// A connection to a local socket whose reads and writes block.
pub type BlockingStream = Socket;

/// Reads from a stream that has this `timeout`. Linux wakes a thread in `read` also when the other side takes what it
/// has sent, but not one in `poll`.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub(crate) fn read_answer(
    mut stream: &BlockingStream,
    into: &mut [u8],
    timeout: Duration,
) -> io::Result<usize> {
    #[cfg(target_os = "linux")]
    {
        use rustix::event::{PollFd, PollFlags, poll};
        if poll(&mut [PollFd::new(stream, PollFlags::IN)], timeout.try_into().ok().as_ref())? == 0 {
            return Err(io::ErrorKind::TimedOut.into());
        }
    }
    stream.read(into)
}

pub fn dial(name: &str) -> io::Result<BlockingStream> {
    #[cfg(target_os = "linux")]
    if !name.contains('/') {
        return Ok(dial_abstract(name)?.into());
    }
    Ok(dial_loopback(name)?.into())
}

/// Like [`dial`], for async code. Connecting does not wait for the node.
pub(crate) fn dial_async(name: &str) -> io::Result<LocalStream> {
    let socket = dial(name)?;
    socket.set_nonblocking(true)?;
    #[cfg(target_os = "linux")]
    if !name.contains('/') {
        return Ok(Box::new(tokio::net::UnixStream::from_std(socket.into())?));
    }
    Ok(Box::new(tokio::net::TcpStream::from_std(socket.into())?))
}

#[cfg(target_os = "linux")]
fn dial_abstract(name: &str) -> io::Result<unix::UnixStream> {
    unix::UnixStream::connect_addr(&unix::SocketAddr::from_abstract_name(name)?)
}

fn dial_loopback(name: &str) -> io::Result<TcpStream> {
    let parsed = name.split_once('/').and_then(|(port, secret)| Some((port.parse().ok()?, secret)));
    let (port, secret): (u16, _) = parsed.ok_or(io::ErrorKind::InvalidInput)?;
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_nodelay(true)?;
    stream.write_all(&[secret.as_bytes(), &std::process::id().to_be_bytes()].concat())?;
    Ok(stream)
}

/// Closes connections whose data stays unacknowledged for `limit`. Only Linux can; elsewhere the probes of HTTP/2 find
/// a dead host later.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub(crate) fn limit_unacknowledged(connector: &mut HttpConnector, limit: Duration) {
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(super::system::is_linux().then_some(limit));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn on_loopback_only_a_caller_with_the_secret_is_identified() {
        let (listener, name) = LocalListener::on_loopback("a".repeat(SECRET_LENGTH)).unwrap();
        for (name, process) in [(name.replace('a', "b"), None), (name, Some(std::process::id()))] {
            let _caller = dial(&name).unwrap();
            let found = listener.accept().await.unwrap().identify().await;
            assert_eq!(found.map(|(_, process)| process), process);
        }
    }
}
