//! Remembers which tasks wait for the external store on this node, so that the leader can tell their clients.

use crate::platform::lock;
use hustings_core::MonotonicTime;
use hustings_core::ids::TaskId;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// A task is reported once its requests have failed for this long. A single failure may precede a long transfer.
const LASTING: Duration = Duration::from_secs(2);
/// A task without a failure for this long has left the node.
const FORGOTTEN: Duration = Duration::from_secs(60);
/// Tasks in one status.
const MAX_REPORTED: usize = 128;

#[derive(Default)]
pub(super) struct HeldUp(Mutex<BTreeMap<TaskId, Failures>>);

struct Failures {
    first: MonotonicTime,
    last: MonotonicTime,
    cause: String,
}

impl HeldUp {
    pub(super) fn note(&self, task: TaskId, now: MonotonicTime, cause: String) {
        let mut all = lock(&self.0);
        let first = all.get(&task).map_or(now, |earlier| earlier.first);
        all.insert(task, Failures { first, last: now, cause });
    }

    pub(super) fn end(&self, task: TaskId) {
        lock(&self.0).remove(&task);
    }

    /// The tasks, and the latest cause.
    pub(super) fn report(&self, now: MonotonicTime) -> (Vec<TaskId>, String) {
        let mut all = lock(&self.0);
        all.retain(|_, it| now.since(it.last) < FORGOTTEN);
        let lasting = || all.iter().filter(|(_, it)| it.last.since(it.first) >= LASTING);
        let latest = lasting().max_by_key(|(_, it)| it.last).map(|(_, it)| it.cause.clone());
        (lasting().map(|(task, _)| *task).take(MAX_REPORTED).collect(), latest.unwrap_or_default())
    }
}
