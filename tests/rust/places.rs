//! Addresses for nodes that tests stop and start again.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, Ordering};
use tokio::net::TcpSocket;

/// Ports that no system, by default, gives to a program that asks for any port. So none is lost while its node is down.
const FIRST: u16 = 10_000;
const BLOCKS: u16 = 20;
const BLOCK: u16 = 500;

/// The ports of this process. The socket marks them as taken for test processes that run at the same time;
/// `tests/support/processes.py` does the same.
static OURS: LazyLock<(UdpSocket, u16)> = LazyLock::new(|| {
    let first = |block| FIRST + (std::process::id() as u16 % BLOCKS + block) % BLOCKS * BLOCK;
    let held = |port| Some((UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?, port));
    (0..BLOCKS).map(first).find_map(held).expect("more test processes than blocks of ports")
});

/// The probe does not listen. A process that another test starts has a copy of it for a moment, and a copy that listens
/// would keep the node from binding the port.
fn is_free(port: u16) -> bool {
    let probe = TcpSocket::new_v4().unwrap();
    probe.set_reuseaddr(cfg!(unix)).unwrap();
    probe.bind((Ipv4Addr::LOCALHOST, port).into()).is_ok()
}

/// A free address of loopback that no other test is given for a while.
pub fn free_place() -> String {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let next = || OURS.1 + NEXT.fetch_add(1, Ordering::Relaxed) % BLOCK;
    let port =
        (0..BLOCK).map(|_| next()).find(|port| is_free(*port)).expect("a free port of loopback");
    format!("127.0.0.1:{port}")
}
