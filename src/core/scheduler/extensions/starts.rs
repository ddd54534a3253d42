//! Makes a rate limit count real starts. The log spaces assignments, but attempts that wait on their nodes for a slot
//! or an import would then start together.
//!
//! So an attempt takes one of the starts of a second from its assignment until a second after the leader has heard of
//! its start. Below one start a second, there is one, and it is taken for as long as the rate says.

use crate::MonotonicTime;
use crate::ids::{NodeId, TaskId};
use crate::state::needs::THOUSANDTHS;
use crate::task::Limit;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct Starts {
    unstarted: BTreeMap<(NodeId, TaskId), Arc<Limit>>,
    keys: BTreeMap<Arc<str>, Taken>,
    /// When each recent start stops counting.
    expiry: BTreeMap<(MonotonicTime, NodeId, TaskId), Arc<str>>,
}

#[derive(Debug, Default)]
struct Taken {
    unstarted: usize,
    /// The oldest first.
    recent: VecDeque<MonotonicTime>,
}

impl Starts {
    pub(crate) fn expect(&mut self, task: TaskId, node: NodeId, limit: &Arc<Limit>) {
        if self.unstarted.insert((node, task), limit.clone()).is_none() {
            self.keys.entry(limit.key.clone()).or_default().unstarted += 1;
        }
    }

    pub(crate) fn waits_for(&self, node: NodeId) -> bool {
        self.unstarted.range((node, TaskId(0))..=(node, TaskId(u128::MAX))).next().is_some()
    }

    /// The attempt has `started` by this time, or never will. Returns its key if it was waited for.
    pub(crate) fn end_wait(
        &mut self,
        started: Option<MonotonicTime>,
        task: TaskId,
        node: NodeId,
    ) -> Option<Arc<str>> {
        let limit = self.unstarted.remove(&(node, task))?;
        self.expiry.extend(
            started.map(|at| ((at.after(window(&limit).1), node, task), limit.key.clone())),
        );
        self.change(&limit.key, |taken| {
            taken.unstarted -= 1;
            taken.recent.extend(started);
        });
        Some(limit.key.clone())
    }

    /// When another attempt may be assigned besides the `coming` ones; `None`: not before one has started.
    pub(crate) fn next(&self, limit: &Limit, coming: u32) -> Option<MonotonicTime> {
        let taken = self.keys.get(&limit.key).filter(|_| limit.per_second > 0);
        let Some(taken) = taken else { return Some(MonotonicTime(0)) };
        let (starts, length) = window(limit);
        let spare = starts.checked_sub(taken.unstarted + coming as usize + 1)?;
        Some(taken.recent.iter().nth_back(spare).map_or(MonotonicTime(0), |at| at.after(length)))
    }

    pub(crate) fn expire(&mut self, now: MonotonicTime) {
        while let Some(first) = self.expiry.first_entry().filter(|first| first.key().0 <= now) {
            let key = first.remove();
            self.change(&key, |taken| _ = taken.recent.pop_front());
        }
    }

    fn change(&mut self, key: &str, change: impl FnOnce(&mut Taken)) {
        let Some(taken) = self.keys.get_mut(key) else { return };
        change(taken);
        if taken.unstarted == 0 && taken.recent.is_empty() {
            self.keys.remove(key);
        }
    }
}

/// The rate as a whole number of starts, and the time for them.
fn window(limit: &Limit) -> (usize, Duration) {
    let starts = limit.per_second.div_ceil(THOUSANDTHS);
    (
        starts as usize,
        Duration::from_micros(starts * THOUSANDTHS * 1_000_000 / limit.per_second.max(1)),
    )
}
