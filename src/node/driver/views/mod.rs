//! The answers of the task loop to questions about its state.

mod conditions;
mod description;
mod figures;
mod status;
mod tasks;
mod unfinished;

pub use description::describe;
pub(crate) use figures::Figures;
pub(crate) use figures::LeaderMetrics;
pub(super) use figures::figures;
pub(crate) use status::{LoopStatus, WorkerView};
pub(super) use status::{status, worker};
pub(crate) use tasks::Listed;
pub use tasks::explanation_out;
pub(crate) use tasks::key_of;
pub(super) use tasks::tasks;
