//! The Prometheus metrics of one node. All values are collected at each scrape and not registered globally, so that
//! several nodes in one process stay separate.
//!
//! ```text
//!   task loop (task counters, load, queue) ─┐
//!   history (elections) ────────────────────┼──▶ gather ──▶ families ──▶ exposition ──▶ http
//!   raft (term, lease, round trips) ────────┘
//! ```

mod elections;
mod exposition;
mod families;
mod gather;
pub(crate) mod tasks;

pub(crate) use exposition::CONTENT_TYPE;
pub(crate) use gather::Sources;

use crate::clock::Clock;
use crate::platform::lock;
use elections::{ElectionTally, NonVoterMetrics};
use hustings_core::MonotonicTime;
use hustings_core::error::Result;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Time between reads of the history; short enough that no record is dropped unread.
const READ_EVERY: Duration = Duration::from_secs(1);

/// The metrics that are not counted in the task loop.
pub(crate) struct Metrics {
    sources: Sources,
    clock: Clock,
    counted: Mutex<Counted>,
}

struct Counted {
    elections: ElectionTally,
    non_voter: NonVoterMetrics,
    read_at: MonotonicTime,
}

impl Metrics {
    /// Starts to count; needs [`Metrics::keep_up`].
    pub(crate) fn new(sources: Sources, clock: Clock) -> Arc<Self> {
        let counted = Counted {
            elections: ElectionTally::new(Clock::wall_us()),
            non_voter: NonVoterMetrics::default(),
            read_at: clock.now(),
        };
        Arc::new(Metrics { sources, clock, counted: Mutex::new(counted) })
    }

    /// Reads the history regularly, as long as the node runs.
    pub(crate) async fn keep_up(self: Arc<Self>) {
        loop {
            drop(self.read_on());
            tokio::time::sleep(READ_EVERY).await;
        }
    }

    /// All metrics as text.
    pub(crate) async fn scrape(&self) -> Result<String> {
        let gathered = self.sources.gather().await?;
        let counted = self.read_on();
        let votes = self.sources.view.consensus.is_some();
        let now_us = Clock::wall_us();
        Ok(families::write(
            &gathered,
            &counted.elections,
            (!votes).then_some(&counted.non_voter),
            now_us,
        ))
    }

    fn read_on(&self) -> MutexGuard<'_, Counted> {
        let mut counted = lock(&self.counted);
        counted.elections.read_on(&self.sources.history);
        let now = self.clock.now();
        let since_s = now.since(counted.read_at).as_secs_f64();
        counted.read_at = now;
        let leader = self.sources.leader.hint().map(|leader| leader.node);
        let connected = self.sources.leader.is_connected();
        counted.non_voter.note(leader, connected, since_s);
        counted
    }
}
