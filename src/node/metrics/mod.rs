//! The Prometheus metrics of one node. All values are collected at each scrape and not registered globally, so that
//! several nodes in one process stay separate.
//!
//! ```text
//!   task loop (task counters, load, queue) ─┐
//!   history (elections) ────────────────────┼──▶ families ──▶ exposition ──▶ http
//!   raft (term, lease, round trips) ────────┘
//! ```

mod elections;
mod exposition;
mod families;
pub(crate) mod tasks;

pub(crate) use exposition::CONTENT_TYPE;

use crate::clock::Clock;
use crate::driver::Request;
use crate::membership::Handles;
use crate::platform::lock;
use crate::spans::SpanQueue;
use elections::{ElectionTally, NonVoterMetrics};
use hustings_core::MonotonicTime;
use hustings_core::error::Result;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tasks::SharedTally;

/// Time between reads of the history; short enough that no record is dropped unread.
const READ_EVERY: Duration = Duration::from_secs(1);

/// The metrics that are not counted in the task loop.
pub(crate) struct Metrics {
    node: Arc<Handles>,
    tally: SharedTally,
    spans: Option<Arc<SpanQueue>>,
    counted: Mutex<Counted>,
}

struct Counted {
    elections: ElectionTally,
    non_voter: NonVoterMetrics,
    read_at: MonotonicTime,
}

impl Metrics {
    /// Starts to count; needs [`Metrics::keep_up`].
    pub(crate) fn new(
        node: Arc<Handles>,
        tally: SharedTally,
        spans: Option<Arc<SpanQueue>>,
    ) -> Arc<Self> {
        let counted = Counted {
            elections: ElectionTally::new(Clock::wall_us()),
            non_voter: NonVoterMetrics::default(),
            read_at: node.clock.now(),
        };
        Arc::new(Metrics { node, tally, spans, counted: Mutex::new(counted) })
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
        let mut seen = self.node.driver.ask(Request::Figures).await?;
        if let (Some(consensus), Some(leader)) = (&self.node.consensus, &mut seen.leader_metrics) {
            let voters = consensus.view().voters;
            leader.gone += voters.keys().filter(|voter| !leader.known.contains(voter)).count();
        }
        Ok(families::write(self, &seen, &self.read_on()))
    }

    fn read_on(&self) -> MutexGuard<'_, Counted> {
        let mut counted = lock(&self.counted);
        counted.elections.read_on(&self.node.history);
        let now = self.node.clock.now();
        let since_s = now.since(counted.read_at).as_secs_f64();
        counted.read_at = now;
        let leader = self.node.leader.hint().map(|leader| leader.node);
        let connected = self.node.leader.is_connected();
        counted.non_voter.note(leader, connected, since_s);
        counted
    }
}
