//! Tells people and launchers what the scheduler waits for. Nothing here changes a task.

pub(crate) mod deadlocks;
pub mod demand;
pub(crate) mod diagnoses;
pub mod explanation;
pub(crate) mod survey;
pub mod suspension;
