//! The answers of the task loop to questions about its state.

mod figures;
mod status;
mod tasks;

pub(super) use figures::figures;
pub use figures::{Figures, LeaderMetrics};
pub use status::{LoopStatus, WorkerView};
pub(super) use status::{status, worker};
pub use tasks::TaskQuery;
pub(super) use tasks::tasks;
