//! Limits the log's length and size: takes a snapshot when the log is long, then purges the entries that it covers.

use super::Consensus;
use crate::platform::background::{can_give_back, give_back};
use crate::storage::raft_types::position;
use hustings_core::config::Limits;
use hustings_core::ids::{LogIndex, NodeId};
use std::sync::Arc;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// After this time without new entries, freed memory is returned to the system. That briefly blocks other allocations.
const QUIET: Duration = Duration::from_secs(1);
/// A snapshot leaves 1/8 of the bound in the log, for voters that lag a little.
const KEPT_SHARE: u64 = 8;
/// Each node lowers its bounds by a different amount, at most 1/4.
const STAGGERED_SHARE: u64 = 4;
/// A long but small log is snapshotted only once it has at least 1/2 of the last snapshot's bytes.
const WORTH_SHARE: u64 = 2;
/// A snapshot in memory shares the outcomes of the state, and keeps those alive that the state has dropped since. It is
/// replaced when there are this many.
const MAX_STALE_OUTCOMES: u64 = 50_000;

impl Consensus {
    /// Runs until the node stops.
    pub(super) async fn bound_log(self: Arc<Self>) {
        let (mut freed, mut dropped) = (false, 0);
        loop {
            tokio::select! {
                biased;
                () = self.progress.kept.notified() => {
                    dropped = self.state.lock().dropped_outcomes();
                    self.purge().await;
                    freed = can_give_back();
                }
                () = self.progress.applied_more.notified() => {}
                () = tokio::time::sleep(QUIET), if freed => {
                    give_back();
                    freed = false;
                }
            }
            if self.is_long() || self.is_stale(dropped) {
                // openraft ignores the trigger while it thinks that a snapshot is in progress, even shortly after the
                // end. So nothing waits for an answer here; the next applied entries trigger again. An error means that
                // Raft has stopped.
                let _ = self.raft.trigger().snapshot().await;
            }
        }
    }

    /// True if the log needs a snapshot. The bounds grow with the last snapshot on disk: writing a large one often
    /// would cost more than the log it saves. Each node lowers its bounds by a different amount for each snapshot,
    /// since otherwise all nodes would take their snapshots at the same entry and none would work meanwhile.
    fn is_long(&self) -> bool {
        let (limits, (entries, bytes)) = (&self.config.limits, self.progress.grown());
        if entries.saturating_mul(2) < limits.log_entries
            && bytes.saturating_mul(2) < limits.log_bytes
        {
            return false; // Fast path: usually this is the only check for an entry.
        }
        let covered = self.stores.snapshots.last().and_then(|(meta, _)| meta.last_log_id);
        let index = position(covered.as_ref()).1;
        let size = self.stores.snapshots.written();
        is_due(limits, (entries, bytes), size, |most| stagger(self.me, index, most))
    }

    /// True if the snapshot keeps many outcomes in memory. The state had `dropped` so many when it was taken.
    fn is_stale(&self, dropped: u64) -> bool {
        // Each outcome took more than a byte of the log; this spares most entries the lock.
        self.progress.grown().1 > MAX_STALE_OUTCOMES
            && self.stores.snapshots.written() == 0
            && self.state.lock().dropped_outcomes() > dropped + MAX_STALE_OUTCOMES
    }

    async fn purge(&self) {
        let covered = self.stores.snapshots.last().and_then(|(meta, _)| meta.last_log_id);
        let point = self.stores.log.purge_point(self.config.limits.log_bytes / KEPT_SHARE);
        if let (Some(covered), Some(point)) = (covered, point) {
            let _ = self.raft.trigger().purge_log(point.min(position(Some(&covered)).1)).await;
        }
    }
}

/// True if a log that grew by this many entries and bytes since a snapshot that wrote `size` bytes needs the next one.
/// `draw` returns by how much this node lowers a bound.
fn is_due(
    limits: &Limits,
    (entries, bytes): (u64, u64),
    size: u64,
    draw: impl Fn(u64) -> u64,
) -> bool {
    let reached = |grown: u64, whole: u64| grown >= whole - draw(whole / STAGGERED_SHARE);
    reached(bytes, limits.log_bytes.max(size))
        || (reached(entries, limits.log_entries) && bytes >= size / WORTH_SHARE)
}

/// A number from 0 to `most` that differs between nodes and between snapshots. `covered` is the index of the last
/// snapshot.
fn stagger(me: NodeId, covered: LogIndex, most: u64) -> u64 {
    let drawn = xxh3_64_with_seed(&covered.to_le_bytes(), me.0);
    ((u128::from(drawn) * u128::from(most)) >> 64) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn both_bounds_hold_are_staggered_and_grow_with_the_state() {
        let limits = Limits { log_entries: 100, log_bytes: 4_000, ..Limits::default() };
        let due = |entries, bytes, size| is_due(&limits, (entries, bytes), size, |_| 0);
        assert!(!due(99, 3_999, 0));
        assert!(due(100, 10, 0) && due(1, 4_000, 0));
        // Many entries that say little beside a large state; and a state that is larger than the bound.
        assert!(!due(100, 499, 1_000) && due(100, 500, 1_000));
        assert!(!due(1, 4_000, 9_000) && due(1, 9_000, 9_000));
        let early = |entries, bytes| is_due(&limits, (entries, bytes), 0, |most| most);
        assert!(!early(74, 2_999) && early(75, 10) && early(1, 3_000));
    }

    #[test]
    fn nodes_take_their_snapshots_at_times_of_their_own() {
        let mut drawn = BTreeSet::new();
        for node in 1..=7 {
            for covered in [0, 1_000, 2_000] {
                let share = stagger(NodeId(node), covered, 16 << 20);
                assert!(share < 16 << 20);
                drawn.insert(share >> 16);
            }
        }
        assert!(drawn.len() > 15, "{drawn:?}");
        assert_eq!(stagger(NodeId(1), 7, 0), 0);
    }
}
