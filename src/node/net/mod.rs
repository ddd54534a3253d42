//! Connections between nodes and from clients: dialling, listening, access rules, injected faults, and the encoding of
//! messages. `RaftTransport`, `WorkerTransport` and `ValueTransport` are implemented with gRPC and by the simulation.

pub mod acceptor;
pub mod access;
pub(crate) mod address;
pub mod allowed_users;
pub(crate) mod beats;
pub(crate) mod blob_calls;
pub mod blob_connection;
pub(crate) mod blob_wire;
pub(crate) mod callbacks;
mod connector;
pub(crate) mod delayed_stream;
pub mod dialling;
pub mod enrolling;
pub(crate) mod fault_injector;
pub mod faults;
pub(crate) mod faulty_raft_transport;
pub mod grpc_raft_transport;
pub(crate) mod incarnations;
pub(crate) mod leader_changes;
pub(crate) mod listen;
pub mod local_socket;
pub(crate) mod padding;
mod paths;
pub(crate) mod progress;
pub mod raft_transport;
pub(crate) mod routes;
pub(crate) mod socket;
mod spare_channels;
pub(crate) mod succession;
pub mod task_filter;
pub(crate) mod tunnel;
pub mod value_transport;
pub mod wire;
pub mod wire_raft;
pub mod worker_transport;

use hustings_core::config::Limits;
use std::error::Error;

/// Smallest limit for messages between nodes. A log entry of 1 MiB must fit, even if `limits.message_bytes` is lower.
const MIN_PEER_MESSAGE: usize = 8 << 20;

/// The maximum size of a message between nodes.
pub(crate) fn peer_message_bytes(limits: &Limits) -> usize {
    (limits.message_bytes as usize).max(MIN_PEER_MESSAGE)
}

/// An error and its causes, the innermost last.
fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&it| it.source())
}

/// The innermost cause of an error, such as "Connection refused"; it is the one that helps the user.
pub fn describe(error: &(dyn Error + 'static)) -> String {
    let inner = causes(error).last().unwrap_or(error);
    match error.downcast_ref::<tonic::Status>() {
        Some(status) if std::ptr::addr_eq(inner, error) => status.message().to_string(),
        _ => inner.to_string(),
    }
}

/// True if the other end closed the connection for too many cancelled calls. A node that was frozen or slow to start
/// finds all those at once that have timed out meanwhile. Unlike a service's refusal, such a status has a source.
pub(crate) fn is_closed_for_resets(status: &tonic::Status) -> bool {
    status.code() == tonic::Code::ResourceExhausted && status.source().is_some()
}
