//! Passes loads to the user's score function and takes its results. The function runs in a thread of the user's
//! process, so the node never waits for it.

use crate::platform::lock;
use hustings_core::load::Load;
use std::sync::Mutex;

/// The last load, and the last score that the function has returned.
#[derive(Debug, Default)]
pub struct OwnScore {
    load: Mutex<Option<Load>>,
    score: Mutex<Option<f64>>,
}

impl OwnScore {
    /// `None` before the first measurement.
    pub fn load(&self) -> Option<Load> {
        *lock(&self.load)
    }

    pub fn set(&self, score: f64) {
        *lock(&self.score) = Some(score);
    }

    /// Offers a new load, and returns the last score.
    pub(crate) fn exchange(&self, load: Load) -> Option<f64> {
        *lock(&self.load) = Some(load);
        *lock(&self.score)
    }
}
