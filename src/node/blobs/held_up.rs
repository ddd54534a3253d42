//! Remembers which tasks wait for the external store on this node, so that the leader can tell their clients.

use crate::platform::lock;
use hustings_core::MonotonicTime;
use hustings_core::ids::TaskId;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// A task is reported once its requests have failed for this long, or once it has waited so long for a store that
/// fails. A single failure may precede a long transfer.
const LASTING: Duration = Duration::from_secs(2);
/// A task without a request for this long has left the node.
const FORGOTTEN: Duration = Duration::from_mins(1);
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

    /// The task begins a transfer, which a silent store lets fail only much later.
    pub(super) fn begin(&self, task: TaskId, now: MonotonicTime) {
        lock(&self.0).entry(task).or_insert(Failures {
            first: now,
            last: now,
            cause: String::new(),
        });
    }

    pub(super) fn end(&self, task: TaskId) {
        lock(&self.0).remove(&task);
    }

    /// The tasks, and the latest cause. `problem` is that of the node's own store, if any.
    pub(super) fn report(&self, now: MonotonicTime, problem: &str) -> (Vec<TaskId>, String) {
        let mut all = lock(&self.0);
        all.retain(|_, it| now.since(it.last) < FORGOTTEN);
        let until = |it: &Failures| if problem.is_empty() { it.last } else { now };
        let lasting = || all.iter().filter(|(_, it)| until(it).since(it.first) >= LASTING);
        let latest = lasting().max_by_key(|(_, it)| it.last);
        let cause = latest.map(|(_, it)| if it.cause.is_empty() { problem } else { &it.cause });
        let tasks = lasting().map(|(task, _)| *task).take(MAX_REPORTED).collect();
        (tasks, cause.unwrap_or_default().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_transfer_is_reported_only_while_the_store_fails() {
        let (held_up, task, start) = (HeldUp::default(), TaskId(1), MonotonicTime(0));
        held_up.begin(task, start);
        assert_eq!(held_up.report(start, "silent"), Default::default());
        assert_eq!(held_up.report(start.after(LASTING), ""), Default::default());
        assert_eq!(held_up.report(start.after(LASTING), "silent"), (vec![task], "silent".into()));
        held_up.end(task);
        assert_eq!(held_up.report(start.after(LASTING), "silent"), Default::default());
    }
}
