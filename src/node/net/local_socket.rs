//! The local socket on which a node serves its own tasks, as the runners see it.
//!
//! On this socket, a runner reports when a task waits for other tasks. The connection starts with `S`. For each
//! wait, the runner sends `p`; the node answers `y`, or `n` and the maximum number of waiting tasks. After the wait,
//! the runner sends `r`; the node answers `y` once there is a free slot.
//!
//! On a connection that starts with `J`, each `StepsRequest` gets a `StepsResponse`, and each follows its length in
//! four bytes. After any error the node closes the connection, and the runner repeats the request by gRPC.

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
/// First byte of a connection for requests to journals.
pub(crate) const JOURNAL: u8 = b'J';

/// A message on such a connection.
pub(crate) fn with_length(message: &impl prost::Message) -> Vec<u8> {
    let mut frame = (message.encoded_len() as u32).to_be_bytes().to_vec();
    frame.append(&mut message.encode_to_vec());
    frame
}
