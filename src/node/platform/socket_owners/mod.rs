//! Asks the kernel which user owns a TCP socket of this machine. No system needs privileges for that.

#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(all(unix, not(target_os = "linux")), path = "macos.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod os;

use super::users::User;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use tokio::net::TcpStream;

/// The addresses of a socket. IPv4 addresses are never mapped to IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Addresses {
    local: SocketAddr,
    /// `0.0.0.0:0` for a listener.
    remote: SocketAddr,
}

impl Addresses {
    fn new(local: SocketAddr, remote: SocketAddr) -> Self {
        let unmapped = |it: SocketAddr| SocketAddr::new(it.ip().to_canonical(), it.port());
        Addresses { local: unmapped(local), remote: unmapped(remote) }
    }
}

/// The owner of the other end of `stream`. `None` if no process of this machine holds that end: it is not accepted yet,
/// or closed already.
pub(crate) fn of_peer(stream: &TcpStream) -> io::Result<Option<User>> {
    os::owner(Addresses::new(stream.peer_addr()?, stream.local_addr()?))
}

/// Checks that the kernel knows the owner of a socket of this process. Sandboxes and emulators may not.
pub(crate) fn check_support() -> io::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let addresses = Addresses::new(listener.local_addr()?, (Ipv4Addr::UNSPECIFIED, 0).into());
    match os::owner(addresses)? {
        Some(owner) if User::current().as_ref() == Some(&owner) => Ok(()),
        _ => Err(io::Error::other("it does not list a socket of this process")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn both_ends_know_the_owner_of_the_other() {
        check_support().unwrap();
        // grpcio and Java reach IPv4 addresses from IPv6 sockets.
        for (listen, dial) in
            [("127.0.0.1", "127.0.0.1"), ("127.0.0.2", "::ffff:127.0.0.2"), ("::1", "::1")]
        {
            let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
            if dial.contains(':') && !has_ipv6 {
                continue;
            }
            let listener = TcpListener::bind((listen, 0)).await.unwrap();
            let port = listener.local_addr().unwrap().port();
            let mut caller = TcpStream::connect((dial, port)).await.unwrap();
            let (called, _) = listener.accept().await.unwrap();
            assert_eq!(of_peer(&caller).unwrap(), User::current(), "{dial}");
            assert_eq!(of_peer(&called).unwrap(), User::current(), "{dial}");
            caller.shutdown().await.unwrap();
            assert_eq!(of_peer(&called).unwrap(), User::current(), "it still reads, at {dial}");
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn an_end_that_no_process_holds_has_no_owner() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let caller = TcpStream::connect(address).await.unwrap();
        assert_eq!(of_peer(&caller).unwrap(), None, "not accepted yet");
        drop(caller);
        let (called, _) = listener.accept().await.unwrap();
        assert_eq!(of_peer(&called).unwrap(), None, "closed before it was accepted");
        let never_connected = Addresses::new(address, ([127, 0, 0, 1], 9).into());
        assert_eq!(os::owner(never_connected).unwrap(), None, "only a listener has that port");
    }
}
