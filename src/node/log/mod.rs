//! A node's event history and log lines.

pub(crate) mod assignments;
pub(crate) mod conditions;
pub(crate) mod failures;
pub mod filter;
pub mod history;
pub mod lines;
pub mod names;
pub(crate) mod retention;
pub mod subscriber;
