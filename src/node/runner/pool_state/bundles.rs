//! Keeps versions of code apart: a runner serves the tasks of one bundle, or only tasks without one.
//!
//! A bundle adds large values to each task; the leader removes it from tasks of registered functions. Since a
//! runner keeps its bundle for life, it fetches it once, and short tasks can still go in batches.

use super::PoolState;
use crate::runner::slot::Job;
use bytes::Bytes;
use hustings_core::MonotonicTime;
use hustings_core::ids::BlobRef;
use hustings_core::task::Bundle;

/// Idle runners with other code that stay when the waiting attempts need new ones. With them, a few scripts can take
/// turns on a node without a start for each task.
const KEPT_FOR_OTHER_CODE: usize = 4;

impl PoolState {
    /// The content of a part of a bundle that a runner uses.
    pub(in crate::runner) fn bundle(&self, blob: BlobRef) -> Option<Bytes> {
        let bundles = self.runners.values().filter_map(|slot| slot.bundle.as_deref());
        let mut used = bundles.flat_map(Bundle::parts);
        used.find(|part| part.blob == blob).map(|part| part.content.clone())
    }

    /// True if runners are idle, but all of them have other code than the attempt.
    pub(super) fn needs_new_runner(&self, job: &Job) -> bool {
        if !self.has_bundles || job.in_thread || self.idle.is_empty() {
            return false;
        }
        !self.idle.iter().filter_map(|id| self.runners.get(id)).any(|slot| slot.has_code_of(job))
    }

    /// Returns how many runners must be started besides the usual number, because the idle ones have other code than
    /// the next attempts. Replaces the least recently used ones if there would be too many.
    pub(super) fn extra_for_code(&mut self, now: MonotonicTime) -> usize {
        if !self.has_bundles {
            return 0;
        }
        let next = self.waiting.iter().take(self.slots.saturating_sub(self.busy));
        let needed = next.filter(|job| self.needs_new_runner(job)).count();
        if needed == 0 {
            return 0;
        }
        let room = (self.slots + KEPT_FOR_OTHER_CODE).saturating_sub(self.busy + needed);
        let excess = self.idle.len().saturating_sub(room);
        for id in self.idle.drain(..excess).collect::<Vec<_>>() {
            self.retire(now, id);
        }
        self.idle.len()
    }
}
