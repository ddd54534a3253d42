//! Runs a node: sockets, clocks, runner processes and openraft. The core decides, this crate performs the effects.
//!
//! ```text
//!            ┌──────────── one tokio runtime per node ───────────┐
//!  clients ─▶│ services/ ─Input─▶ driver/ ─effects─▶ links       │─▶ other nodes
//!  peers   ─▶│ (gRPC)             (engine)           sessions    │─▶ clients
//!            │     └─▶ raft/ (openraft + elector)    executor ───│─▶ runners
//!            └───────────────────────────────────────────────────┘
//! ```
//!
//! Modules import each other in one direction; `ARCHITECTURE.md` has the order.
//!
//! Elections have their own state machine and loop, because a heartbeat must never wait behind a batch of tasks. Each
//! node has its own runtime, also where many share a process, so that killing one closes its sockets as a dying process
//! would.
// The layouts of nested async blocks exceed the default.
#![recursion_limit = "256"]

pub mod blobs;
pub mod client;
pub mod clock;
mod conditions;
pub mod content;
pub mod dashboard;
pub mod disk_watch;
pub mod driver;
pub mod external;
pub(crate) mod histogram;
mod listeners;
pub mod load;
pub mod log;
mod loop_watch;
pub mod membership;
pub(crate) mod metrics;
pub mod net;
mod node;
mod options;
mod outcome_kinds;
mod peer_watch;
pub mod platform;
pub mod proto;
pub mod raft;
pub mod registry;
pub mod runner;
pub mod services;
pub mod shutdown;
pub(crate) mod spans;
mod startup;
pub mod storage;
pub mod tls;
mod upkeep;

pub use membership::Entry;
pub use node::Node;
pub use options::{ClientListener, NodeOptions};
pub use services::enrolment::Enrolment;

/// False if this crate was compiled without optimisation, as for the demo. Such a build is no measure of speed.
pub const OPTIMISED: bool = !matches!(env!("HUSTINGS_OPT_LEVEL").as_bytes(), b"0");
