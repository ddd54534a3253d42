//! Searches the table that `netstat` reads on macOS. Each socket has several records there, and each record begins with
//! its length and its kind.

use super::{Addresses, User};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ptr::null_mut;

/// The kind of `xinpcb_n`, and offsets in it.
const XSO_INPCB: u32 = 0x10;
const REMOTE_PORT: usize = 16;
const LOCAL_PORT: usize = 18;
const IP_VERSIONS: usize = 44;
const REMOTE_IP: usize = 48;
const LOCAL_IP: usize = 64;
const INP_IPV4: u8 = 1;
/// The kind of `xsocket_n`, which follows it, and an offset in that.
const XSO_SOCKET: u32 = 0x01;
const UID: usize = 64;

pub(super) fn owner(addresses: Addresses) -> io::Result<Option<User>> {
    let table = read_table()?;
    // The first record is the header of the table.
    let mut rest = records(&table).skip(1).skip_while(|it| addresses_in(it) != Some(addresses));
    let socket = rest.nth(1).filter(|record| word(record, 4) == Some(XSO_SOCKET));
    Ok(socket.and_then(|record| word(record, UID)).map(User::with_uid))
}

fn read_table() -> io::Result<Vec<u8>> {
    let (name, mut length) = (c"net.inet.tcp.pcblist_n".as_ptr(), 0);
    // SAFETY: without a buffer, the call only stores the length.
    if unsafe { libc::sysctlbyname(name, null_mut(), &mut length, null_mut(), 0) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // The table may grow between the two calls.
    length *= 2;
    let mut table = vec![0; length];
    let buffer = table.as_mut_ptr().cast();
    // SAFETY: the buffer has `length` bytes.
    if unsafe { libc::sysctlbyname(name, buffer, &mut length, null_mut(), 0) } != 0 {
        return Err(io::Error::last_os_error());
    }
    table.truncate(length);
    Ok(table)
}

fn records(mut table: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = word(table, 0).filter(|length| *length > 0)? as usize;
        table.split_off(..length.next_multiple_of(8))
    })
}

fn addresses_in(record: &[u8]) -> Option<Addresses> {
    word(record, 4).filter(|kind| *kind == XSO_INPCB)?;
    let is_ipv4 = record.get(IP_VERSIONS)? & INP_IPV4 != 0;
    let address = |ip: usize, port: usize| {
        let ip = match is_ipv4 {
            true => IpAddr::from(bytes::<4>(record, ip + 12)?),
            false => IpAddr::from(bytes::<16>(record, ip)?),
        };
        Some(SocketAddr::new(ip, u16::from_be_bytes(bytes(record, port)?)))
    };
    Some(Addresses::new(address(LOCAL_IP, LOCAL_PORT)?, address(REMOTE_IP, REMOTE_PORT)?))
}

fn word(record: &[u8], at: usize) -> Option<u32> {
    bytes(record, at).map(u32::from_ne_bytes)
}

fn bytes<const N: usize>(record: &[u8], at: usize) -> Option<[u8; N]> {
    record.get(at..)?.first_chunk().copied()
}
