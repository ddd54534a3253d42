//! Communication between nodes and with clients. `RaftTransport` and `WorkerTransport` are implemented with gRPC and by
//! the simulated network.

pub mod access;
pub mod admission;
mod beats;
pub mod blob_calls;
pub mod blob_connection;
pub mod blob_service;
pub mod blob_wire;
pub mod client_service;
mod client_streams;
pub mod decoders;
pub mod delayed_stream;
pub mod dialling;
pub mod doorway;
pub mod enrolling;
pub mod enrolment_service;
pub mod envelope;
pub mod failed;
pub mod fault_injector;
pub mod fault_service;
pub mod faulty_raft_transport;
pub mod forward;
pub mod grpc_raft_transport;
pub mod incarnations;
pub mod intake;
pub mod own_worker;
pub mod peer_service;
pub mod raft_transport;
pub mod schedules;
pub mod server;
pub mod sessions;
pub mod socket;
mod spare_channels;
pub mod status;
pub mod steps;
mod stream_service;
pub mod succession;
pub mod task_door;
pub mod upstream;
pub mod wire;
pub mod wire_raft;
pub mod worker_links;
pub mod worker_transport;

/// Smallest limit for messages between nodes. A log entry of 1 MiB must fit, even if `limits.message_bytes` is lower.
const MIN_PEER_MESSAGE: usize = 8 << 20;

/// The maximum size of a message between nodes.
pub fn peer_message_bytes(limits: &crate::config::Limits) -> usize {
    (limits.message_bytes as usize).max(MIN_PEER_MESSAGE)
}
