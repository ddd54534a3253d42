//! Stealing: tasks that wait on one node move to an idle one.

pub(crate) mod idle_workers;
pub mod pending_steals;
pub(crate) mod stalls;
pub(crate) mod stealing;
