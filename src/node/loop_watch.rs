//! Watches the task loop of a voter. Heartbeats do not wait for that loop, so a leader would keep its term although it
//! serves nobody. While the loop is stuck, the node ranks last and hands leadership over.

use crate::clock::Clock;
use crate::driver::{DriverHandle, Request};
use crate::raft::Consensus;
use hustings_core::election::handover::HandoverReason;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Checks without an answer after which the loop is stuck. Checks are counted instead of time, so that a pause of the
/// process is not charged to the loop.
const CHECKS: u32 = 10;

/// Runs until it is dropped.
pub(crate) async fn run(consensus: Arc<Consensus>, driver: DriverHandle, clock: Clock) {
    loop {
        clock.sleep(CHECK_EVERY).await;
        let mut answered = pin!(async {
            if driver.ask(Request::LogTime).await.is_err() {
                // A loop that has ended will never answer.
                std::future::pending::<()>().await;
            }
        });
        let mut checks = 0;
        while tokio::time::timeout(clock.stretch(CHECK_EVERY), &mut answered).await.is_err() {
            checks += 1;
            if checks == CHECKS {
                tracing::warn!("the task loop has not answered for {:?}", CHECK_EVERY * CHECKS);
                consensus.set_stuck(true);
            }
            // Voters that are all stuck would pass leadership around.
            if checks >= CHECKS
                && consensus.may_dispatch()
                && let Some(to) = consensus.successor().filter(|to| to.score > 0.0)
            {
                // After a failure, the next check tries again.
                let _ = consensus.transfer_leader(Some(to.node), HandoverReason::StuckLoop).await;
            }
        }
        consensus.set_stuck(false);
    }
}
