//! The voters as the leader sees them: whether all have joined, and how much they can store.

use super::workers::Workers;
use crate::MonotonicTime;
use crate::ids::NodeId;
use crate::scheduler::Scheduler;
use crate::state::ClusterState;
use crate::state::command::Member;
use crate::values::capacity::Capacity;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(crate) struct Voters {
    ids: BTreeSet<NodeId>,
    /// Until then a voter that has not joined yet may still register functions.
    awaited_until: MonotonicTime,
    /// All had joined an earlier leader, so the log has the names of their functions.
    were_known: bool,
}

impl Voters {
    pub(crate) fn new(
        ids: BTreeSet<NodeId>,
        awaited_until: MonotonicTime,
        state: &ClusterState,
    ) -> Self {
        let has_joined = |id: &NodeId| {
            state.members().contains_key(id) || state.departed().any(|gone| gone.id == id.0)
        };
        Voters { were_known: ids.iter().all(has_joined), ids, awaited_until }
    }

    pub(crate) fn set(&mut self, ids: BTreeSet<NodeId>) {
        self.ids = ids;
    }

    pub(crate) fn ids(&self) -> &BTreeSet<NodeId> {
        &self.ids
    }

    /// True while the leader waits for a voter to become a member for the first time.
    pub(crate) fn are_joining(&self, now: MonotonicTime, state: &ClusterState) -> bool {
        !self.were_known && now < self.awaited_until && !self.are_members(state)
    }

    fn are_members(&self, state: &ClusterState) -> bool {
        self.ids.iter().all(|voter| state.members().contains_key(voter))
    }

    /// True if the voters whose disks have room are no majority.
    pub(crate) fn is_majority_full(&self, workers: &Workers) -> bool {
        let room = |voter: &NodeId| workers.get(voter)?.status.values.room;
        let full = self.ids.iter().filter_map(room).filter(|room| room.is_full).count();
        full > 0 && full * 2 >= self.ids.len()
    }

    /// The capacity of the smallest voter. A minority with full disks does not count: it only stops itself.
    pub(crate) fn capacity(&self, state: &ClusterState, workers: &Workers) -> Capacity {
        let votes = |member: &&Member| member.voter || self.ids.contains(&member.id);
        let room = |member: &Member| workers.get(&member.id)?.status.values.room;
        let spares_full = !self.is_majority_full(workers);
        let capacities = state.members().values().filter(votes).map(|member| {
            let storage = match room(member) {
                Some(room) if room.is_full && spares_full => 0,
                Some(room) => room.storage,
                None => member.capacity.storage,
            };
            Capacity { storage, ..member.capacity }
        });
        let present = capacities.fold(Capacity::default(), Capacity::min);
        // A voter that is away may have the least memory.
        let Some(logged) = state.rules().filter(|_| !self.are_members(state)) else {
            return present;
        };
        let Capacity { memory, storage } = logged.capacity;
        present.min(Capacity { memory, storage: if storage == memory { storage } else { 0 } })
    }
}

impl Scheduler {
    /// True while the leader waits for the session of a voter. It waits for the first session without a limit, since
    /// a slow start may delay even its own.
    pub(crate) fn are_voters_connecting(&self, now: MonotonicTime, state: &ClusterState) -> bool {
        let is_here =
            |id| self.workers.get(id).is_some_and(|worker| worker.open) || state.is_expelled(*id);
        (now < self.voters.awaited_until && !self.voters.ids.iter().all(is_here))
            || !self.workers.values().any(|worker| worker.open)
    }

    /// True while a voter may register its functions for the first time.
    pub(crate) fn are_voters_new(&self, now: MonotonicTime, state: &ClusterState) -> bool {
        !self.voters.were_known && self.are_voters_connecting(now, state)
    }
}
