//! Assignment: which node gets a queued task.

pub(crate) mod durations;
pub(crate) mod placement;
pub(crate) mod placing;
pub(crate) mod pools;
pub(crate) mod reach;
