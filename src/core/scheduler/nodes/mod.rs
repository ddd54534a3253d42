//! The leader's view of the nodes: what they hold, whether they answer, and where tasks fail.

mod avoidance;
pub mod failing_nodes;
mod forecast;
mod holdings;
mod leases;
mod load_records;
mod members;
mod sessions;
mod task_cost;
mod time_left;
mod versions;
mod voters;
mod worker_outbox;
pub(crate) mod workers;

pub(super) use failing_nodes::{Ban, FailingNodes};
pub(super) use forecast::{Expected, Forecast, InUse};
pub(super) use holdings::Held;
pub(super) use leases::Leases;
pub(super) use task_cost::{Footprint, TaskCost};
pub(super) use time_left::check_timeout;
pub(super) use versions::Refusals;
pub(super) use voters::Voters;
pub(super) use worker_outbox::WorkerOutbox;
pub(super) use workers::{IDLE_STATUSES_PER_LEASE, WorkerState, Workers};
