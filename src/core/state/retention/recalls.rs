//! Decides which large results a client must download now, although it has deferred that.
//!
//! Such a result stays undelivered, so nothing evicts it. A *recall* tells the client to download it. That happens
//! when a delivered result would go: at the end of its time, or when the unread results exceed their half of the store.

use super::{Done, Retention};
use crate::ids::TaskId;
use crate::state::command::Rules;
use crate::values::table::{Use, ValueTable};
use std::collections::BTreeSet;

/// Maximum number of deferred results, since the leader examines all of them regularly.
const MAX_DEFERRED: usize = 65_536;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Recalls {
    pub tasks: BTreeSet<TaskId>,
    /// Bytes of the values that are stored only for the other deferred results.
    pub deferred_bytes: u64,
}

impl Retention {
    /// `expires_by_time`: a reservation does not extend an outcome that has reached its client.
    pub(crate) fn recalls(
        &self,
        deferred: impl Iterator<Item = TaskId>,
        now_ms: u64,
        rules: &Rules,
        expires_by_time: bool,
        blobs: &ValueTable,
    ) -> Recalls {
        let (mut recalls, mut staying) = (Recalls::default(), Vec::new());
        let is_in_time = |done: &Done| {
            let ttl_ms = match done.keep_ms {
                0 if self.reservations.holds(done) && !expires_by_time => rules.unread_ttl_ms,
                0 => rules.outcome_ttl_ms,
                keep_ms => keep_ms,
            };
            now_ms <= done.finished_ms.saturating_add(ttl_ms)
        };
        for task in deferred {
            let done = self.get(task).filter(|done| done.undelivered && is_in_time(done));
            match done.and_then(|done| Some((done.finished_ms, task, done.blob()?.0))) {
                Some(result) => staying.push(result),
                None => recalls.tasks.extend([task]),
            }
        }
        staying.sort_unstable_by_key(|(finished_ms, task, _)| (*finished_ms, *task));
        let room = (rules.blobs_bytes / 2).saturating_sub(blobs.bytes_for(Use::Unread));
        let mut counted = BTreeSet::new();
        for (rank, (_, task, blob)) in staying.into_iter().rev().enumerate() {
            // The value of an unfinished task stays in any case.
            let is_free = counted.contains(&blob.id)
                || blobs.get(blob.id).is_some_and(|value| value.used_for() == Use::Work);
            let bytes = if is_free { 0 } else { blob.size };
            if rank < MAX_DEFERRED && recalls.deferred_bytes + bytes <= room {
                recalls.deferred_bytes += bytes;
                counted.insert(blob.id);
            } else {
                recalls.tasks.insert(task);
            }
        }
        recalls
    }
}
