//! Looks up one socket by `sock_diag(7)`. The time does not grow with the number of sockets, unlike that of
//! `/proc/net/tcp`.

use super::{Addresses, User};
use socket2::{Domain, Socket, Type};
use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCP_SYN_SENT: u8 = 2;
const NOBODY: u32 = 65_534;
/// Size of `nlmsghdr`, and of a request: that header and `inet_diag_req_v2`.
const HEADER: usize = 16;
const REQUEST: u32 = 72;
/// Size of `inet_diag_msg`, and offsets in it.
const ANSWER: usize = 72;
const STATE: usize = 1;
const REMOTE_PORT: usize = 6;
const UID: usize = 64;
const INODE: usize = 68;

pub(super) fn owner(addresses: Addresses) -> io::Result<Option<User>> {
    let protocol = Some(libc::NETLINK_SOCK_DIAG.into());
    let mut kernel = Socket::new(Domain::from(libc::AF_NETLINK), Type::DGRAM, protocol)?;
    kernel.send(&request(addresses))?;
    // The kernel answers during `send`, so this does not wait. The attributes after the answer are cut off.
    let mut message = [0; HEADER + ANSWER];
    let _length = kernel.read(&mut message)?;
    let (header, answer) = message.split_at(HEADER);
    let word = |at: usize| [answer[at], answer[at + 1], answer[at + 2], answer[at + 3]];
    if header[4..6] != SOCK_DIAG_BY_FAMILY.to_ne_bytes() {
        return match -i32::from_ne_bytes(word(0)) {
            libc::ENOENT => Ok(None),
            code => Err(io::Error::from_raw_os_error(code)),
        };
    }
    // If the socket is gone, the kernel answers with a listener at its port, or with a new socket that is connecting.
    let is_same = answer[REMOTE_PORT..][..2] == addresses.remote.port().to_be_bytes()
        && answer[STATE] != TCP_SYN_SENT;
    // A socket that no process holds has no inode, and shows the uid of root.
    let is_held = word(INODE) != [0; 4];
    let uid = u32::from_ne_bytes(word(UID));
    Ok((is_same && is_held && !stands_for_many(uid)).then(|| User::with_uid(uid)))
}

/// A user namespace shows all users that it does not map as `nobody`.
fn stands_for_many(uid: u32) -> bool {
    let maps_all = |map: String| map.split_whitespace().eq(["0", "0", "4294967295"]);
    uid == NOBODY && !std::fs::read_to_string("/proc/self/uid_map").is_ok_and(maps_all)
}

fn request(Addresses { local, remote }: Addresses) -> Vec<u8> {
    let family = if local.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let ip = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let (sequence_and_sender, all_states, any_interface, any_cookie) =
        ([0; 8], [0xff; 4], [0; 4], [0xff; 8]);
    [
        &REQUEST.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &sequence_and_sender,
        &[family as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &all_states,
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &ip(local),
        &ip(remote),
        &any_interface,
        &any_cookie,
    ]
    .concat()
}
