//! The gRPC services of a node: for clients, for other nodes, for large values, and for enrolment.

pub mod blob;
pub mod client;
mod client_streams;
pub mod decoders;
pub mod enrolment;
pub mod failed;
pub mod fault_service;
pub mod forward;
pub mod peer;
pub mod runner_socket;
pub mod schedules;
pub mod server;
pub mod status;
pub mod steps;
mod stream_service;
