//! The gRPC services of a node: for clients, for other nodes, for large values, for tunnels, and for enrolment.

mod backup;
pub(crate) mod blob;
pub mod cache;
pub mod client;
pub(crate) mod client_streams;
pub mod decoders;
pub mod enrolment;
pub(crate) mod failed;
pub(crate) mod fault_service;
pub(crate) mod forward;
pub mod journal;
mod pausing;
pub(crate) mod peer;
pub(crate) mod relay;
mod requeue;
pub(crate) mod runner_socket;
pub mod schedules;
pub mod server;
pub mod status;
mod stream_service;

use crate::raft::Consensus;
use hustings_core::error::Error;
use std::sync::Arc;
use tonic::Status;

/// The status for an error after which the caller should try again, here or elsewhere.
fn unavailable(error: Error) -> Status {
    Status::unavailable(error.to_string())
}

/// Raft on a node that is asked to act as the leader.
fn leading(consensus: &Option<Arc<Consensus>>) -> Result<&Arc<Consensus>, Status> {
    consensus.as_ref().ok_or_else(|| Status::unavailable("this node cannot lead"))
}
