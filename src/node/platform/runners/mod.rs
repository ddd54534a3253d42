//! Runner processes: their channel to the node, their signals and their state. Windows has none.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod os;

use super::System;
pub(super) use os::group_of;
pub use os::{
    Channel, Home, NodeWatch, descriptor, own_output, signal_thread, take_channel, wait_readable,
};
pub(crate) use os::{describe, has_unread, send, signal, spawn, wait_for_any, wait_unreaped};

/// The reading ends of a runner's stdout and stderr. Reads never block.
pub(crate) type Pipes = [std::fs::File; 2];

/// False if all tasks must run in threads of the node's process.
pub fn are_available() -> bool {
    System::current() != System::Windows
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// Asks a runner to end its attempt; `hustings._runner` handles it.
    Cancel,
    Stop,
    Kill,
    /// Kills the process group that the process leads, if there is one.
    KillGroup,
}
