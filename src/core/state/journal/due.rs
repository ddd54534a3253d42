//! Decides which of the calls that a workflow waits for end next, and when. An *awaited* call is *due* once it can end.
//!
//! A call ends only when its attempt asks, and coroutines see one end at a time. So the journal has the order in which
//! the function saw them, and no signal goes to a wait that was given up.

use super::Journal;
use super::cleanup::cleanup_id;
use super::table::Journals;
use crate::ids::TaskId;
use crate::state::journal_command::{Entry, EntryState, Key, NEVER_MS, WorkflowChange};
use crate::state::retention::End;
use std::collections::BTreeMap;

/// Calls that one request ends.
const MAX_ENDED: usize = 1_024;

/// The end of a call. Ends sort by their time, then by the order of their signals, then by that of their calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Due {
    at_ms: u64,
    /// The index of the signal that the call takes.
    pub(super) signal: Option<usize>,
    order: u32,
    pub key: Key,
}

impl Journals {
    /// The awaited calls that end now, in their order.
    pub fn due(&self, journal: &Journal, change: &WorkflowChange, now_ms: u64) -> Vec<Due> {
        let Some(workflow) = journal.workflow() else { return Vec::new() };
        let counts = |due: &Due| match change.before_cancel {
            true => {
                let end = journal.child(due.key).and_then(|task| self.end_of(task));
                due.at_ms <= workflow.cancelled_ms && end != Some(End::Cancelled)
            }
            false => due.at_ms <= now_ms,
        };
        // The running step may belong to a coroutine that took a signal, and that takes an older one than this next.
        let overtakes = |due: &Due| {
            let mut older = journal.signals.iter().take(due.signal.unwrap_or(0));
            change.is_busy
                && older.any(|signal| workflow.taken.get(&signal.name) > Some(&due.order))
        };
        let ends = self.ends(journal, &change.awaited).filter(|due| counts(due) && !overtakes(due));
        let mut ends: Vec<Due> = ends.collect();
        ends.sort_unstable();
        ends.dedup();
        // After each end the function may wait for other signals, so nothing later than a signal ends with it.
        let signal_ms = journal.signals.front().map_or(NEVER_MS, |signal| signal.at_ms);
        ends.truncate(ends.partition_point(|due| due.at_ms < signal_ms).clamp(1, MAX_ENDED));
        ends
    }

    /// True until the cleanup of a cancelled workflow has ended. Only then may its parent compensate.
    pub fn is_cleaning_up(&self, task: TaskId) -> bool {
        self.index.cleanups.contains(&cleanup_id(task))
    }

    /// When a suspended workflow has something to do.
    pub(super) fn wake_ms(&self, journal: &Journal) -> u64 {
        let awaited = journal.workflow().map_or(&[][..], |workflow| &workflow.awaited);
        self.ends(journal, awaited).map(|due| due.at_ms).min().unwrap_or(0)
    }

    fn ends(&self, journal: &Journal, awaited: &[Key]) -> impl Iterator<Item = Due> {
        let mut oldest = BTreeMap::new();
        let mut signals = journal.signals.iter().enumerate();
        let mut oldest_of = move |name: &str| {
            while !oldest.contains_key(name) {
                let (at, signal) = signals.next()?;
                oldest.entry(signal.name.as_str()).or_insert((signal.at_ms, Some(at)));
            }
            oldest.get(name).copied()
        };
        awaited.iter().filter_map(move |&key| {
            let Entry { state, name, order, .. } = journal.get(key)?;
            let (at_ms, signal) = match *state {
                EntryState::Sleeping { until_ms } => (until_ms, None),
                EntryState::Waiting { until_ms } => oldest_of(name)
                    .filter(|(at_ms, _)| *at_ms <= until_ms)
                    .unwrap_or((until_ms, None)),
                EntryState::Child => {
                    let ended = journal
                        .child(key)
                        .filter(|task| self.end_of(*task).is_some() && !self.is_cleaning_up(*task));
                    let end_ms = |task| self.done(task).map_or(0, |done| done.finished_ms);
                    (ended.map_or(NEVER_MS, end_ms), None)
                }
                _ => return None,
            };
            Some(Due { at_ms, signal, order: *order, key })
        })
    }
}
