//! Binds listeners, and refuses addresses that would be unsafe or unreachable.

use hustings_core::error::{Error, Result};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use tokio::net::{TcpListener, TcpSocket};

/// Binds `listen`. Addresses other than loopback need TLS. Wildcard addresses also need an advertised address;
/// `advertise` is the option that the error names.
pub(crate) async fn bind(
    listen: &str,
    secret: bool,
    advertised: bool,
    advertise: Option<&str>,
) -> Result<TcpListener> {
    let address = resolve(listen)?;
    if !secret && !address.ip().is_loopback() {
        return Err(Error::InsecureBind { address: listen.to_owned() });
    }
    if address.ip().is_unspecified() && !advertised {
        let or_there = advertise.map(|field| format!(" or as {field}")).unwrap_or_default();
        let problem = format!(
            "it is every address; give the one under which the others reach this node, here{or_there}"
        );
        return Err(Error::InvalidAddress { value: listen.to_owned(), problem });
    }
    listen_at(address)
        .await
        .map_err(|e| Error::Bind { address: listen.to_owned(), reason: e.to_string() })
}

/// `[::]` means every address, so on a system without IPv6 it is `0.0.0.0`.
pub(crate) async fn listen_at(mut address: SocketAddr) -> io::Result<TcpListener> {
    if address.is_ipv6() && address.ip().is_unspecified() && TcpSocket::new_v6().is_err() {
        address.set_ip(Ipv4Addr::UNSPECIFIED.into());
    }
    TcpListener::bind(address).await
}

/// Resolves `host:port`.
pub(crate) fn resolve(listen: &str) -> Result<SocketAddr> {
    let refuse = |problem: &str| Error::InvalidAddress {
        value: listen.to_owned(),
        problem: problem.to_owned(),
    };
    if listen.contains("://") {
        return Err(refuse("it must not carry a scheme"));
    }
    let Some((host, port)) = listen.rsplit_once(':') else {
        return Err(refuse("the port is missing"));
    };
    if host.contains(':') && !host.starts_with('[') {
        return Err(refuse("IPv6 needs brackets"));
    }
    if port.parse::<u16>().is_err() {
        return Err(refuse("the port must be a number from 0 to 65535"));
    }
    listen
        .to_socket_addrs()
        .map_err(|e| refuse(&e.to_string()))?
        .next()
        .ok_or_else(|| refuse("it has no address"))
}
