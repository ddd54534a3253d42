//! The leader's view of the nodes: what they hold, whether they answer, and where tasks fail.

pub(crate) mod avoidance;
pub mod failing_nodes;
pub(crate) mod holdings;
pub(crate) mod leases;
pub(crate) mod load_records;
pub(crate) mod sessions;
pub(crate) mod time_left;
pub(crate) mod voters;
pub(crate) mod worker_outbox;
pub(crate) mod workers;
