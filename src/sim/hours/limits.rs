//! No more attempts of a key are live, and no more start within a second, than its limit allows. The limit of a task is
//! what its client said, not what the log says. While a function is paused, none of its tasks starts.

use crate::invariants::LogEntry;
use hustings_core::ids::TaskId;
use hustings_core::messages::Change;
use hustings_core::state::command::AssignCause;
use hustings_core::task::Limit;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Attempts of one key.
#[derive(Default)]
struct Key {
    live: BTreeMap<TaskId, u32>,
    /// Starts within the last second, by the clock of the log.
    starts: VecDeque<u64>,
}

#[derive(Default)]
pub(crate) struct Limits {
    log_ms: u64,
    /// The only function is paused.
    is_paused: bool,
    expected: BTreeMap<TaskId, Arc<Limit>>,
    keys: BTreeMap<Arc<str>, Key>,
}

impl Limits {
    /// A client is about to submit a task with this limit.
    pub(crate) fn expect(&mut self, task: TaskId, limit: &Arc<Limit>) {
        self.expected.insert(task, limit.clone());
    }

    /// Reads the next entry of the log.
    pub(crate) fn read(&mut self, entry: &LogEntry<'_>) -> Vec<String> {
        self.log_ms = self.log_ms.max(entry.batch.at_ms);
        let mut flaws = Vec::new();
        for change in entry.changes {
            match change {
                Change::Paused { paused, .. } => self.is_paused = *paused,
                Change::Assigned { spec, .. } if self.is_paused => {
                    flaws.push(format!("{} is assigned while its function is paused", spec.id));
                }
                // A stolen task takes its place along.
                Change::Assigned { from: Some(_), cause: AssignCause::Stolen, .. } => {}
                Change::Assigned { spec, .. } => flaws.extend(self.start(spec.id)),
                Change::Requeued { spec, .. } | Change::Narrowed { spec, .. } => {
                    self.end(spec.id, false);
                }
                Change::Finished { finished, .. } => self.end(finished.task, true),
                _ => {}
            }
        }
        flaws
    }

    fn start(&mut self, task: TaskId) -> Option<String> {
        let limit = self.expected.get(&task)?;
        let key = self.keys.entry(limit.key.clone()).or_default();
        *key.live.entry(task).or_default() += 1;
        while key.starts.front().is_some_and(|start| start + 1_000 <= self.log_ms) {
            key.starts.pop_front();
        }
        key.starts.push_back(self.log_ms);
        let (live, starts) = (key.live.values().sum::<u32>(), key.starts.len() as u64);
        let Limit { concurrent, per_second, .. } = **limit;
        let too_many = concurrent > 0 && live > concurrent;
        let too_fast = per_second > 0 && starts > per_second.div_ceil(1_000);
        (too_many || too_fast).then(|| {
            format!("{task} starts: {live} live, {starts} started within a second, {limit:?}")
        })
    }

    fn end(&mut self, task: TaskId, is_over: bool) {
        let Some(limit) = self.expected.get(&task) else { return };
        let Some(key) = self.keys.get_mut(&limit.key) else { return };
        match key.live.get_mut(&task) {
            Some(live) if *live > 1 && !is_over => *live -= 1,
            _ => drop(key.live.remove(&task)),
        }
    }
}
