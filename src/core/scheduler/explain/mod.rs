//! Tells people and launchers what the scheduler waits for. Nothing here changes a task.

pub mod conditions;
mod deadlocks;
pub mod demand;
mod diagnoses;
pub mod explanation;
mod rivals;
mod survey;
pub mod suspension;

pub(super) use deadlocks::WaitGraph;
pub(super) use diagnoses::Diagnoses;
