//! Measures which part of the slots' time each client has had while all were busy.

use hustings_core::MonotonicTime;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Usage {
    /// For each client, the start, the duration and the slots of its attempts.
    attempts: Vec<Vec<(MonotonicTime, Duration, u32)>>,
}

impl Usage {
    pub(super) fn new(clients: usize) -> Self {
        Usage { attempts: vec![Vec::new(); clients] }
    }

    pub(super) fn add(&mut self, client: usize, attempt: (MonotonicTime, Duration, u32)) {
        // A single client has all.
        if self.attempts.len() > 1 {
            self.attempts[client].push(attempt);
        }
    }

    /// The parts of the time between `from` and the moment at which some client has started its last attempt.
    pub(super) fn shares(&self, from: MonotonicTime) -> Vec<f64> {
        let last_start = |all: &Vec<(MonotonicTime, _, _)>| all.iter().map(|it| it.0).max();
        let Some(until) = self.attempts.iter().map(last_start).min().flatten() else {
            return vec![1.0 / self.attempts.len() as f64; self.attempts.len()];
        };
        let within = |&(start, took, slots): &(MonotonicTime, Duration, u32)| {
            start.after(took).min(until).since(start.max(from)).as_secs_f64() * f64::from(slots)
        };
        let used =
            Vec::from_iter(self.attempts.iter().map(|all| all.iter().map(within).sum::<f64>()));
        let total: f64 = used.iter().sum();
        used.iter().map(|used| used / total).collect()
    }
}
