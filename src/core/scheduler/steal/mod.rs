//! Stealing: tasks that wait on one node, the *victim*, move to a node with a free slot, the *thief*. The leader
//! *revokes* the tasks, or *asks them back*. The victim answers that it has *released* each one, or has *kept* it
//! because it has started. A *refusal* is the reason why a thief gets nothing. `assign/mod.rs` defines the other terms.
//!
//! `pending_steals.rs` has the exchange of messages, and `stealing.rs` chooses the victim and the tasks.
//! `idle_workers.rs` remembers the requests that got nothing, and `stalls.rs` takes tasks back when no node is idle.

mod idle_workers;
pub mod pending_steals;
mod stalls;
mod stealing;

pub(super) use idle_workers::IdleWorkers;
pub(super) use pending_steals::PendingSteals;
pub(super) use stealing::{WorkRequest, waiting_us};
