//! Chooses the failed task to *evict*, which means to drop before its time because a limit is reached, and counts the
//! evicted ones. The *place* of a task is its position in the order by age.

use crate::ids::TaskId;
use crate::proto as pb;
use crate::shared_map::SharedMap;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Functions whose evicted tasks are counted apart. The others share the empty name.
const MAX_FUNCTIONS: usize = 1_000;

/// Failed tasks of one function that were evicted or lost their arguments early, and had not been run again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Evicted {
    pub tasks: u64,
    /// When the last of them failed, by the clock of the log.
    pub last_failed_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Kept {
    by_age: SharedMap<(u64, TaskId), ()>,
    bytes: u64,
}

/// The order in which failed tasks, or their arguments, are evicted.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct EvictionOrder {
    /// By the names of functions.
    kept: BTreeMap<Arc<str>, Kept>,
    /// The kept tasks that were run again, by age.
    retried: SharedMap<(u64, TaskId), ()>,
}

impl EvictionOrder {
    pub(super) fn insert(&mut self, function: &Arc<str>, place: (u64, TaskId), bytes: u64) {
        let kept = self.kept.entry(function.clone()).or_default();
        kept.by_age.insert(place, ());
        kept.bytes += bytes;
    }

    pub(super) fn note_retry(&mut self, place: (u64, TaskId)) {
        self.retried.insert(place, ());
    }

    pub(super) fn remove(&mut self, function: &str, place: (u64, TaskId), bytes: u64) {
        let Some(kept) = self.kept.get_mut(function) else { return };
        self.retried.remove(&place);
        kept.by_age.remove(&place);
        kept.bytes -= bytes;
        if kept.by_age.is_empty() {
            self.kept.remove(function);
        }
    }

    /// A task that was run again, since no work is lost with it. Else the oldest one of the function that has most
    /// tasks, or most bytes.
    pub(super) fn next(&self, by_count: bool) -> Option<TaskId> {
        if let Some((_, task)) = self.retried.first_key() {
            return Some(*task);
        }
        let share = |kept: &Kept| if by_count { kept.by_age.len() as u64 } else { kept.bytes };
        let oldest = self
            .kept
            .values()
            .filter_map(|kept| Some((Reverse(share(kept)), *kept.by_age.first_key()?)));
        oldest.min().map(|(_, (_, task))| task)
    }
}

/// By the names of functions.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Evictions {
    pub(super) evicted: BTreeMap<String, Evicted>,
}

impl Evictions {
    pub(super) fn count(&mut self, function: &str, failed_ms: u64) {
        let has_room = self.evicted.len() < MAX_FUNCTIONS || self.evicted.contains_key(function);
        let evicted =
            self.evicted.entry(if has_room { function } else { "" }.to_owned()).or_default();
        evicted.tasks += 1;
        evicted.last_failed_ms = evicted.last_failed_ms.max(failed_ms);
    }

    /// Forgets the counts whose tasks all failed before this time. They would have expired by now.
    pub(super) fn expire(&mut self, before_ms: u64) {
        self.evicted.retain(|_, evicted| evicted.last_failed_ms >= before_ms);
    }

    pub(super) fn to_proto(&self) -> Vec<pb::EvictedFailures> {
        let one = |(name, &Evicted { tasks, last_failed_ms }): (&String, _)| pb::EvictedFailures {
            function_name: name.clone(),
            tasks,
            last_failed_ms,
        };
        self.evicted.iter().map(one).collect()
    }

    pub(super) fn take(&mut self, all: Vec<pb::EvictedFailures>) {
        for pb::EvictedFailures { function_name, tasks, last_failed_ms } in all {
            self.evicted.insert(function_name, Evicted { tasks, last_failed_ms });
        }
    }
}
