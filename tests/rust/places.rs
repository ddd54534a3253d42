//! Addresses for nodes that tests stop and start again.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, Ordering};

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

/// A free address of loopback that no other test is given for a while.
pub fn free_place() -> String {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let next = || OURS.1 + NEXT.fetch_add(1, Ordering::Relaxed) % BLOCK;
    let free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    let port = (0..BLOCK).map(|_| next()).find(free).expect("a free port of loopback");
    format!("127.0.0.1:{port}")
}
