//! Stealing: tasks that wait on one node move to an idle one.
//!
//! `pending_steals.rs` has the exchange of messages, and `stealing.rs` chooses the victim and the tasks.
//! `idle_workers.rs` remembers the requests that got nothing, and `stalls.rs` takes tasks back when no node is idle.

mod idle_workers;
pub mod pending_steals;
mod stalls;
mod stealing;

pub(super) use idle_workers::IdleWorkers;
pub(super) use pending_steals::PendingSteals;
pub(super) use stealing::waiting_us;
