//! The scheduling decisions of the leader: which node runs which task, and who may steal. Rebuilt from the log after
//! each election.

mod bids;
mod cancellation;
mod changes;
mod deadlines;
pub mod durations;
pub mod explanation;
mod functions;
pub mod holdings;
mod intake;
mod leader;
mod leases;
pub mod limited;
pub mod placement;
mod placing;
pub mod pools;
pub mod queue;
pub mod reach;
mod row;
pub mod schedules;
mod sessions;
mod speculation;
pub mod stealing;
mod survey;
pub mod thefts;
pub mod unable;
mod values;
pub mod workers;

pub use leader::Leader;

#[cfg(test)]
mod life_tests;
