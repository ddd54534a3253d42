//! Connects so that a closed port is reported at once.
//!
//! Windows answers a refusal by sending its request again, for two seconds. That would make a crash look like a freeze.

use std::io;
use tokio::net::{TcpSocket, TcpStream};

/// True if an ordinary connection to this host would learn of a refusal late, although no request can be lost.
pub(crate) fn are_late_from(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    cfg!(windows) && (host == "localhost" || address.is_ok_and(|address| address.is_loopback()))
}

pub(crate) async fn connect(address: &str) -> io::Result<TcpStream> {
    let mut problem = io::ErrorKind::InvalidInput.into();
    for target in tokio::net::lookup_host(address).await? {
        let socket = if target.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
        let attempt = async {
            let socket = socket?;
            #[cfg(windows)]
            send_once(&socket);
            socket.set_nodelay(true)?;
            socket.connect(target).await
        };
        match attempt.await {
            Ok(stream) => return Ok(stream),
            Err(error) => problem = error,
        }
    }
    Err(problem)
}

/// The values are those of `mstcpip.h`. Where the call fails, refusals stay late.
#[cfg(windows)]
fn send_once(socket: &TcpSocket) {
    use std::os::windows::io::AsRawSocket;
    use std::ptr::null_mut;
    use windows_sys::Win32::Networking::WinSock::{
        SIO_TCP_INITIAL_RTO, TCP_INITIAL_RTO_PARAMETERS, WSAIoctl,
    };

    const UNSPECIFIED_RTT: u16 = u16::MAX;
    const NO_SYN_RETRANSMISSIONS: u8 = u8::MAX - 1;
    let given = TCP_INITIAL_RTO_PARAMETERS {
        Rtt: UNSPECIFIED_RTT,
        MaxSynRetransmissions: NO_SYN_RETRANSMISSIONS,
    };
    let (socket, size, mut returned) = (socket.as_raw_socket() as _, size_of_val(&given) as u32, 0);
    let (given, returned) = ((&raw const given).cast(), &raw mut returned);
    // SAFETY: the socket is open, and both pointers are valid until this synchronous call returns.
    unsafe {
        WSAIoctl(
            socket,
            SIO_TCP_INITIAL_RTO,
            given,
            size,
            null_mut(),
            0,
            returned,
            null_mut(),
            None,
        );
    }
}
