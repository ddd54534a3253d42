//! Measures commits and round trips between voters for metrics: once per entry and heartbeat, not per task.

use super::Consensus;
use crate::histogram::{Histogram, SHORT_SECONDS};
use crate::platform::lock;
use hustings_core::MonotonicTime;
use std::sync::Mutex;

/// Measurements since this node started.
/// Each count changes in one step, so the values are valid even after a panic.
pub(super) struct Times {
    round_trips: Mutex<Histogram>,
    commits: Mutex<Histogram>,
}

impl Default for Times {
    fn default() -> Self {
        let empty = || Mutex::new(Histogram::new(SHORT_SECONDS));
        Times { round_trips: empty(), commits: empty() }
    }
}

impl Consensus {
    /// The present time of this node's clock.
    pub fn now(&self) -> MonotonicTime {
        self.clock.now()
    }

    /// Records that an entry proposed at `begun` is committed.
    pub(crate) fn note_commit(&self, begun: MonotonicTime) {
        lock(&self.times.commits).observe(self.now().since(begun).as_secs_f64());
    }

    /// Records the answer of a voter to a message sent at `begun`.
    pub(super) fn note_round_trip(&self, begun: MonotonicTime) {
        lock(&self.times.round_trips).observe(self.now().since(begun).as_secs_f64());
    }

    /// Times from a proposal to its commit.
    pub(crate) fn commit_times(&self) -> Histogram {
        lock(&self.times.commits).clone()
    }

    /// Times from a heartbeat to its answer.
    pub fn round_trips(&self) -> Histogram {
        lock(&self.times.round_trips).clone()
    }
}
