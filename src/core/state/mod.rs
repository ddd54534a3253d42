//! The replicated state of all tasks: the commands of the log, and the code that applies them.

mod acceptance;
pub mod active;
pub mod cache;
pub(crate) mod cluster_state;
pub mod command;
pub mod depth;
mod endings;
pub mod evictions;
pub mod failures;
mod family;
pub mod history;
pub(crate) mod index;
pub mod inputs;
pub mod journal;
pub mod levels;
pub mod limits;
pub mod messages;
pub mod needs;
pub mod notes;
pub mod outline;
pub mod output;
pub mod renewal;
mod replay_rules;
pub mod requests;
pub mod retention;
pub mod retries;
pub mod rivals;
pub mod schedules;
mod snapshot;
mod usage;
pub mod values;

pub use cluster_state::{ClusterState, MAX_SNAPSHOT_BYTES};

#[cfg(test)]
mod copy_tests;
#[cfg(test)]
mod life_tests;
