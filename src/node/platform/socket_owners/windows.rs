//! Searches the TCP tables of Windows, which name the process of each socket.

use super::{Addresses, User};
use std::io;
use std::net::{IpAddr, SocketAddr};
use windows_sys::Win32::Foundation::{ERROR_INSUFFICIENT_BUFFER, NO_ERROR};
use windows_sys::Win32::NetworkManagement::IpHelper::{
    GetExtendedTcpTable, MIB_TCP_STATE_LISTEN, MIB_TCP6ROW_OWNER_PID, MIB_TCPROW_OWNER_PID,
    TCP_TABLE_OWNER_PID_ALL,
};
use windows_sys::Win32::Networking::WinSock::{ADDRESS_FAMILY, AF_INET, AF_INET6};

pub(super) fn owner(wanted: Addresses) -> io::Result<Option<User>> {
    let address = |ip: IpAddr, port: u32| SocketAddr::new(ip, u16::from_be(port as u16));
    // SAFETY: each table is read with its own type of row.
    let (v4, v6) = unsafe {
        (rows::<MIB_TCPROW_OWNER_PID>(AF_INET)?, rows::<MIB_TCP6ROW_OWNER_PID>(AF_INET6))
    };
    let v4 = v4.into_iter().map(|row| {
        // The remote port of a listener is undefined.
        let port = if row.dwState == MIB_TCP_STATE_LISTEN as u32 { 0 } else { row.dwRemotePort };
        let local = address(row.dwLocalAddr.to_ne_bytes().into(), row.dwLocalPort);
        let remote = address(row.dwRemoteAddr.to_ne_bytes().into(), port);
        (Addresses::new(local, remote), row.dwOwningPid)
    });
    // A system without IPv6 has no such table.
    let v6 = v6.into_iter().flatten().map(|row| {
        let local = address(row.ucLocalAddr.into(), row.dwLocalPort);
        let remote = address(row.ucRemoteAddr.into(), row.dwRemotePort);
        (Addresses::new(local, remote), row.dwOwningPid)
    });
    // A closed socket has the process 0.
    let found = v4.chain(v6).find(|(addresses, pid)| *addresses == wanted && *pid != 0);
    Ok(found.and_then(|(_, pid)| User::of_process(pid)))
}

/// # Safety
///
/// `Row` must be the type of the rows for `family`.
unsafe fn rows<Row: Copy>(family: ADDRESS_FAMILY) -> io::Result<Vec<Row>> {
    // The number of rows, and then the rows.
    let mut table = vec![0_u32; 4_096];
    loop {
        let mut size = size_of_val(&table[..]) as u32;
        let (buffer, class) = (table.as_mut_ptr().cast(), TCP_TABLE_OWNER_PID_ALL);
        // SAFETY: the buffer has `size` bytes.
        match unsafe { GetExtendedTcpTable(buffer, &mut size, 0, family.into(), class, 0) } {
            NO_ERROR => break,
            // Twice the size, since the table may grow until the next call.
            ERROR_INSUFFICIENT_BUFFER => table.resize(size as usize / 2, 0),
            code => return Err(io::Error::from_raw_os_error(code as i32)),
        }
    }
    // SAFETY: the call wrote that many rows, which are aligned like `u32`.
    Ok(unsafe { std::slice::from_raw_parts(table[1..].as_ptr().cast(), table[0] as usize) }
        .to_vec())
}
