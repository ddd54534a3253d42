//! The local socket on which a node serves its own tasks, as the runners see it.
//!
//! On this socket, a runner reports when a task waits for other tasks. The connection starts with `S`. For each
//! wait, the runner sends `p`; the node answers `y`, or `n` and the maximum number of waiting tasks. After the wait,
//! the runner sends `r`; the node answers `y` once there is a free slot.

/// Environment variable with the name of the socket, for runners.
pub const SOCKET_VARIABLE: &str = "HUSTINGS_TASK_DOOR";
/// Environment variable with the node's address, for display.
pub(crate) const NODE_VARIABLE: &str = "HUSTINGS_TASK_NODE";
/// First byte of a connection that reports waits.
pub const WAITS: u8 = b'S';
/// A task starts to wait for other tasks.
pub const PAUSE: u8 = b'p';
/// A task wants to continue.
pub const RESUME: u8 = b'r';
/// The node agrees.
pub const YES: u8 = b'y';
