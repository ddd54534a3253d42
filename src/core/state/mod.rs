//! The replicated state of all tasks: the commands of the log, and the code that applies them.
//!
//! The files of this folder use these terms:
//!
//! - *entry*: one batch of commands in Raft's log. The *clock of the log* is the latest time in any entry.
//! - *rules*: the limits that `apply` uses, which the log itself carries.
//! - *spec*: a task as its client describes it. A *fingerprint* is a hash of its call, which shows whether two
//!   submissions of one id are equal.
//! - *live*, or *unfinished*: accepted, and without an *outcome*, which is the one final result of a task.
//! - *attempt*: one assignment of a task to a node, its *holder*. Its *token* is greater than those of earlier
//!   attempts.
//! - *copy*: a second attempt that runs beside a slow one.
//! - *void*: a committed assignment that does not fit the state, and so has no effect.
//! - *input*: a task whose outcome another task, its *dependent*, waits for. The dependent is *blocked* until then.
//! - *parent*: the task that has submitted another task, its *child*.
//! - *key*: a name that at most one unfinished task holds. A submission may *join* that task, and then shares its
//!   outcome. Limits, the cache and journals have keys of their own.
//! - *run*: one of the tasks that perform the same call in turn, each after the failure of the one before. Each run has
//!   its own id and outcome. A *chain* is the sequence of these runs.
//! - *blob*, or *large value*: a payload that is stored outside the log, which only lists it.
//! - *session*: one client, from its start until it closes.
//!
//! `journal/mod.rs` defines the terms of journals, such as *workflow*, *round* and *cleanup*.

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
pub mod journal_command;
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
mod lifecycle_tests;
