//! Finds the tasks that keep the store of large values full although they cannot end before it has room.
//!
//! A task is *stuck* if its result waits for room, if it may not start while results wait, or if it waits for what
//! stuck tasks have: their results, their places in a limit, their resources, or their position in the queue. Each
//! search builds on the stuck tasks of the one before, so it follows children and limits one step further.

use super::values::waiting_results;
use crate::ids::TaskId;
use crate::scheduler::View;
use crate::scheduler::explain::WaitGraph;
use crate::scheduler::queue::PendingTasks;
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::command::TaskSpec;
use crate::state::journal_command::{EntryState, NEVER_MS};
use crate::state::values::distinct_bytes;
use crate::values::table::Use;
use crate::values::uploads::admits_result;
use std::collections::BTreeSet;

/// Tasks that one check looks at. The next check goes on with the rest.
const SEARCHED: usize = 1 << 15;

/// The stuck task with the most values, and the bytes of all stuck tasks.
type Finding = (TaskId, u64);

#[derive(Debug, Default)]
pub(crate) struct FullStore {
    search: Search,
    /// The stuck tasks of the last complete search.
    stuck: BTreeSet<TaskId>,
    finding: Option<Finding>,
}

#[derive(Debug, Default)]
struct Search {
    next: TaskId,
    stuck: BTreeSet<TaskId>,
    /// The stuck tasks that hold values or are inputs of other tasks.
    relevant: Vec<TaskId>,
}

impl FullStore {
    /// The task that must fail, because otherwise no waiting result can ever get room within `limit`.
    pub(crate) fn deadlock(
        &mut self,
        view: View<'_>,
        pending: &PendingTasks,
        holds_back: impl Fn(&TaskSpec) -> bool,
        limit: u64,
    ) -> Option<Finding> {
        let View { state, workers, .. } = view;
        let admits_none = |taken: u64| {
            let admits = |(task, size)| {
                admits_result(taken.saturating_sub(state.freed_by(task)), size, limit)
            };
            !waiting_results(workers).any(admits)
        };
        if waiting_results(workers).next().is_none()
            || !admits_none(state.blobs().bytes_for(Use::Work))
        {
            *self = FullStore::default();
            return None;
        }
        let Search { stuck, mut relevant, .. } = self.search(view, pending, holds_back)?;
        relevant.extend(waiting_results(workers).map(|(task, _)| task));
        let relevant = with_dependents(state, relevant);
        let tasks = || relevant.iter().filter_map(|task| state.live().get(task));
        let held = tasks().flat_map(|live| state.blobs_of(live)).chain(state.standing_blobs());
        let bytes = distinct_bytes(held.filter(|blob| state.blobs().has(*blob)));
        let largest = tasks().max_by_key(|live| distinct_bytes(state.blobs_of(live)));
        let found = largest.filter(|_| admits_none(bytes)).map(|live| (live.spec.id, bytes));
        self.stuck = stuck;
        self.stuck.extend(relevant);
        // The statuses of the nodes and the last search may be outdated, so the same deadlock must be found twice.
        let before = std::mem::replace(&mut self.finding, found);
        found.filter(|_| before == found)
    }

    /// Examines the next tasks. Returns the search when it has seen all.
    fn search(
        &mut self,
        View { state, workers, .. }: View<'_>,
        pending: &PendingTasks,
        holds_back: impl Fn(&TaskSpec) -> bool,
    ) -> Option<Search> {
        let FullStore { search, stuck, .. } = self;
        let waiting_parents = BTreeSet::from_iter(WaitGraph::new(state, workers).paused());
        let mut holders = WaitGraph::among(state, workers, |_, task| stuck.contains(&task));
        let (mut rest, mut blobs) = (state.live().range(search.next..), BTreeSet::new());
        for (task, live) in rest.by_ref().take(SEARCHED) {
            let first = pending.first_before(*task).and_then(|first| state.live().get(&first));
            let cannot_start = live.holder.is_none()
                && ([live].into_iter().chain(first))
                    .any(|live| holds_back(&live.spec) || holders.keeps_out(live));
            let waits_for_stuck = || {
                let children = state.unfinished_children(&live.spec);
                !children.is_empty() && children.iter().all(|child| stuck.contains(child))
            };
            let is_waiting = waiting_parents.contains(task) || wakes_only_by_child(state, live);
            if cannot_start || (is_waiting && waits_for_stuck()) {
                let before = blobs.len();
                blobs.extend(state.blobs_of(live));
                let is_relevant = blobs.len() > before || state.dependents(*task).next().is_some();
                search.relevant.extend(is_relevant.then_some(*task));
                search.stuck.insert(*task);
            }
        }
        let Some((next, _)) = rest.next() else { return Some(std::mem::take(search)) };
        search.next = *next;
        None
    }
}

/// True for a suspended workflow that waits neither for a time nor for a signal.
fn wakes_only_by_child(state: &ClusterState, live: &ActiveTask) -> bool {
    let mut open = state.journal_of(&live.spec).into_iter().flat_map(|journal| journal.open());
    live.is_suspended
        && live.ready_ms == NEVER_MS
        && !open.any(|entry| matches!(entry.state, EntryState::Waiting { .. }))
}

fn with_dependents(state: &ClusterState, mut next: Vec<TaskId>) -> BTreeSet<TaskId> {
    let mut all = BTreeSet::new();
    while let Some(task) = next.pop() {
        if all.insert(task) {
            next.extend(state.dependents(task));
        }
    }
    all
}
