//! The replicated state of all tasks: the commands of the log, and the code that applies them.

mod acceptance;
pub mod command;
mod endings;
pub mod failures;
pub mod inputs;
mod levels;
pub mod limits;
pub mod live;
pub mod messages;
pub mod needs;
pub mod output;
pub mod renewal;
pub mod retention;
pub mod schedules;
mod snapshot;
pub mod state;
pub mod steps;
pub mod story;
pub mod values;

#[cfg(test)]
mod copy_tests;
#[cfg(test)]
mod life_tests;
