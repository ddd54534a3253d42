//! Drives the engine of the core: the task loop waits for inputs, lets the engine decide, and performs its effects.
//!
//! ```text
//!   services ──DriverHandle──▶ task_loop ──▶ committer (log), sessions (clients), worker_links, upstream, attempts
//! ```

mod attempts;
pub mod committer;
mod failures;
mod handle;
pub mod intake;
mod journal_writes;
pub mod leadership;
pub(crate) mod listing;
pub(crate) mod own_worker;
mod requests;
pub mod sessions;
mod short_steps;
mod task_loop;
pub mod upstream;
mod values;
pub(crate) mod views;
mod worker_links;

pub use handle::{DriverHandle, Input};
pub use requests::{Cancellation, Request};
pub use task_loop::{Host, Observer, TaskLoop, TaskLoopOptions};
pub use views::{describe, explanation_out};
