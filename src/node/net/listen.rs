//! Binds listeners, and refuses addresses that would be unsafe or unreachable.

use super::address::host;
use hustings_core::error::{Error, Result};
use rustls::pki_types::DnsName;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use tokio::net::{TcpListener, TcpSocket};

/// A listener, and the `host:port` by which it can be bound again.
pub(crate) struct Bound {
    pub listener: TcpListener,
    pub address: String,
}

/// Binds `listen`. Addresses other than loopback need TLS. Wildcard addresses also need an advertised address;
/// `advertise` is the option that the error names.
pub(crate) async fn bind(
    listen: &str,
    secret: bool,
    advertised: bool,
    advertise: Option<&str>,
) -> Result<Bound> {
    let mut address = resolve(listen)?;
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
    // Debian resolves the machine's own name to 127.0.1.1. Which address other machines get for it is unknown here.
    let own_name = Some(host(listen))
        .filter(|host| secret && address.ip().is_loopback() && is_machine_name(host));
    if own_name.is_some() {
        address.set_ip(Ipv6Addr::UNSPECIFIED.into());
    }
    let failed = |e: io::Error| Error::Bind { address: listen.to_owned(), reason: e.to_string() };
    let listener = listen_at(address).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    let address =
        own_name.map_or_else(|| bound.to_string(), |name| format!("{name}:{}", bound.port()));
    Ok(Bound { listener, address })
}

/// False for an IP address, and for `localhost` with its variants such as `localhost.localdomain` and `ip6-loopback`.
fn is_machine_name(host: &str) -> bool {
    let host = host.to_ascii_lowercase();
    DnsName::try_from(&*host).is_ok() && !host.contains("localhost") && !host.contains("loopback")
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
        // `localhost` must be the default address, or two clusters could run at one port.
        .min_by_key(|address| address.ip() == Ipv6Addr::LOCALHOST)
        .ok_or_else(|| refuse("it has no address"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn localhost_is_the_default_address() {
        assert_eq!(resolve("localhost:7400").unwrap().to_string(), "127.0.0.1:7400");
    }

    #[test]
    fn addresses_and_names_of_loopback_are_no_names_of_the_machine() {
        let loopback = ["LocalHost", "localhost.localdomain", "app.localhost", "ip6-loopback"];
        for host in loopback.into_iter().chain(["127.0.1.1", "127.1", "2130706433", "::1"]) {
            assert!(!is_machine_name(host), "{host}");
        }
        assert!(["lab1", "Lab-1.example.org", "pc_7"].into_iter().all(is_machine_name));
    }
}
