//! Fits the limits to the voters, and writes those that `apply` needs to the log.
//!
//! The limits follow the free space of the smallest voter, down and up. The log's limits evict, so they fall only once
//! all that is stored fits below them. Until then nothing is evicted for the lower limits, and work that needs more
//! room is refused or waits.

use super::Scheduler;
use crate::feature::Feature;
use crate::ids::NodeId;
use crate::outbox::Outbox;
use crate::state::ClusterState;
use crate::state::command::{Command, Member, Rules};
use crate::state::journal;
use crate::values::capacity::Capacity;

impl Scheduler {
    /// Fits the limits to the voters and proposes them, after raising the feature level to `raise`, if it is given.
    pub(super) fn adopt_rules(
        &mut self,
        state: &ClusterState,
        raise: Option<u32>,
        out: &mut Outbox,
    ) {
        let (capacity, level) = (self.capacity(state), raise.unwrap_or(state.level()));
        self.limits = capacity.fit(&self.config.limits);
        let mut rules = self.rules(level, capacity);
        let logged = state.rules().map_or(0, |rules| rules.capacity.storage);
        self.is_overfull = logged > capacity.storage && state.exceeds(&rules);
        if self.is_overfull {
            rules = self.rules(level, Capacity { storage: logged, ..capacity });
        }
        // Unchanged limits are not written again, because the first tasks would wait for that entry.
        if self.adopted.replace(rules) != Some(rules) || raise.is_some() {
            let raise = raise.map(|level| Command::Raise { level });
            out.propose(raise.into_iter().chain([Command::Adopt(rules)]));
        }
    }

    /// True while more is stored than the fallen limits allow.
    pub fn is_overfull(&self) -> bool {
        self.is_overfull
    }

    /// True if the voters whose disks have room are no majority.
    pub(super) fn is_majority_full(&self) -> bool {
        let room = |voter: &NodeId| self.workers.get(voter)?.status.values.room;
        let full = self.voters.iter().filter_map(room).filter(|room| room.is_full).count();
        full > 0 && full * 2 >= self.voters.len()
    }

    /// The capacity of the smallest voter. A minority with full disks does not count: it only stops itself.
    fn capacity(&self, state: &ClusterState) -> Capacity {
        let votes = |member: &&Member| member.voter || self.voters.contains(&member.id);
        let room = |member: &Member| self.workers.get(&member.id)?.status.values.room;
        let spares_full = !self.is_majority_full();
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
        let Some(logged) = state.rules().filter(|_| !self.has_all_voters(state)) else {
            return present;
        };
        let Capacity { memory, storage } = logged.capacity;
        present.min(Capacity { memory, storage: if storage == memory { storage } else { 0 } })
    }

    /// The limits for this feature level and capacity.
    fn rules(&self, level: u32, capacity: Capacity) -> Rules {
        let limits = capacity.fit(&self.config.limits);
        let lists_uploads = Feature::ListedValues.exists_at(level);
        let with_failures = |bound| if Feature::FailedTasks.exists_at(level) { bound } else { 0 };
        let with_journal = |bound| if Feature::Journal.exists_at(level) { bound } else { 0 };
        Rules {
            crash_budget: limits.crash_budget,
            outcomes: limits.outcomes,
            outcome_bytes: limits.outcome_bytes,
            outcome_ttl_ms: limits.outcome_ttl.as_millis() as u64,
            id_memory_ms: limits.id_memory.as_millis() as u64,
            remembered_ids: limits.remembered_ids,
            failures: with_failures(limits.failures),
            failure_bytes: with_failures(limits.failure_bytes),
            failure_ttl_ms: with_failures(limits.failure_ttl.as_millis() as u64),
            argument_bytes: with_failures(limits.argument_bytes),
            queued_bytes: with_failures(limits.queued_bytes),
            blobs_bytes: if lists_uploads { limits.blobs_bytes } else { 0 },
            capacity: if lists_uploads { capacity } else { Capacity::default() },
            journal_bytes: with_journal(limits.journal_bytes),
            cleanup_grace_ms: with_journal(limits.cleanup_grace.as_millis() as u64),
        }
    }
}
