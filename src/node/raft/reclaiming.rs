//! Frees the space that a backlog has taken. The bounds of `compaction` only see the log grow, so with few new entries
//! the last large snapshot and the log's file would stay for months.
//!
//! ```text
//!   the state has shrunk ──▶ a snapshot ──▶ `compaction` purges the log ──▶ the log's file is compacted
//! ```

use super::Consensus;
use crate::storage::Stores;
use std::sync::Arc;
use std::time::Duration;

/// Time between checks.
const PERIOD: Duration = Duration::from_secs(5);
/// A node is calm if its log has grown by fewer bytes since the last check.
const CALM_BYTES: u64 = 1 << 20;
/// Fewer bytes are not worth reclaiming.
const MIN_BYTES: u64 = 16 << 20;
/// A busy node soon uses the space again. It reclaims only this many times `limits.log_bytes`, or more.
const BUSY_LOGS: u64 = 4;
/// A snapshot must free this many times the bytes that it writes.
const MIN_GAIN: u64 = 2;

impl Consensus {
    /// Runs until the node stops.
    pub(super) async fn reclaim_space(self: Arc<Self>) {
        let mut before = 0;
        loop {
            tokio::time::sleep(PERIOD).await;
            let grown = self.progress.grown().1;
            // Each snapshot restarts the count.
            let added = grown.checked_sub(before).unwrap_or(u64::MAX);
            before = grown;
            let least = least_bytes(added, self.config.limits.log_bytes);
            let needed = self.state.lock().snapshot_bytes();
            if is_wasteful(self.progress.snapshot_bytes() + grown, needed, least) {
                // An error means that Raft has stopped.
                let _ = self.raft.trigger().snapshot().await;
            } else if !self.shrink_log(least).await {
                continue;
            }
            self.stores.snapshots.spill.discard_free_slots();
        }
    }

    /// Compaction copies the entries that are left.
    async fn shrink_log(&self, least: u64) -> bool {
        let Stores { log, snapshots } = &self.stores;
        snapshots.has_room_for(log.bytes()).await && log.shrink(least)
    }
}

/// The least number of bytes that is reclaimed, if the log has grown by `added` bytes since the last check.
fn least_bytes(added: u64, log_bytes: u64) -> u64 {
    if added < CALM_BYTES { MIN_BYTES } else { MIN_BYTES.max(log_bytes.saturating_mul(BUSY_LOGS)) }
}

/// True if a snapshot of `needed` bytes should replace the `stored` bytes of the last one and of the entries since.
fn is_wasteful(stored: u64, needed: u64, least: u64) -> bool {
    stored.saturating_sub(needed) >= least.max(needed.saturating_mul(MIN_GAIN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_taken_only_if_it_frees_much_more_than_it_writes() {
        let is_due = |stored_mib: u64, needed_mib: u64, added| {
            is_wasteful(stored_mib << 20, needed_mib << 20, least_bytes(added, 64 << 20))
        };
        assert!(is_due(17, 1, 0) && !is_due(16, 1, 0));
        assert!(is_due(300, 100, 0) && !is_due(299, 100, 0));
        assert!(!is_due(0, 100, 0), "the state has grown");
        assert!(is_due(257, 1, CALM_BYTES) && !is_due(256, 1, CALM_BYTES));
    }
}
