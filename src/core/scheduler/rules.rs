//! Fits the limits to the voters, and writes those that `apply` needs to the log.
//!
//! The limits follow the free space of the smallest voter, down and up. The log's limits evict, so they fall only once
//! all that is stored fits below them. Until then nothing is evicted for the lower limits, and work that needs more
//! room is refused or waits.

use super::{Scheduler, Step};
use crate::config::{Config, Limits};
use crate::state::command::{Command, Rules};
use crate::values::capacity::Capacity;
use crate::values::external::STORE_BYTES;

#[derive(Debug, Default)]
pub(crate) struct FittedLimits {
    configured: Limits,
    limits: Limits,
    has_store: bool,
    /// The rules that this leader found in the log or proposed last.
    adopted: Option<Rules>,
    is_overfull: bool,
    is_outdated: bool,
}

impl FittedLimits {
    pub(super) fn new(config: &Config, adopted: Option<Rules>) -> Self {
        let (configured, limits) = (config.limits.clone(), config.limits.clone());
        let has_store = !config.external_store.is_empty();
        FittedLimits {
            configured,
            limits,
            has_store,
            adopted,
            is_overfull: false,
            is_outdated: true,
        }
    }

    pub(super) fn get(&self) -> &Limits {
        &self.limits
    }

    /// Members, voters or their room have changed, so the feature level or the limits may change.
    pub(super) fn outdate(&mut self) {
        self.is_outdated = true;
    }

    /// True while more is stored than the fallen limits allow.
    pub(super) fn is_overfull(&self) -> bool {
        self.is_overfull
    }

    /// The bytes by which the results that wait in the memory of their nodes are bounded.
    pub(super) fn for_waiting_results(&self) -> u64 {
        let most = if self.has_store { Limits::default().blobs_bytes } else { u64::MAX };
        self.limits.blobs_bytes.min(most)
    }

    fn fit(&self, capacity: Capacity, is_external: bool) -> Limits {
        let mut limits = capacity.fit(&self.configured);
        if is_external && self.configured.blobs_bytes == Limits::default().blobs_bytes {
            limits.blobs_bytes = STORE_BYTES;
        }
        limits
    }

    /// The limits for this capacity.
    fn rules(&self, capacity: Capacity, is_external: bool) -> Rules {
        let limits = self.fit(capacity, is_external);
        Rules {
            crash_budget: limits.crash_budget,
            outcomes: limits.outcomes,
            outcome_bytes: limits.outcome_bytes,
            outcome_ttl_ms: limits.outcome_ttl.as_millis() as u64,
            id_memory_ms: limits.id_memory.as_millis() as u64,
            remembered_ids: limits.remembered_ids,
            failures: limits.failures,
            failure_bytes: limits.failure_bytes,
            failure_ttl_ms: limits.failure_ttl.as_millis() as u64,
            argument_bytes: limits.argument_bytes,
            queued_bytes: limits.queued_bytes,
            blobs_bytes: limits.blobs_bytes,
            capacity,
            journal_bytes: limits.journal_bytes,
            cleanup_grace_ms: limits.cleanup_grace.as_millis() as u64,
            cache_bytes: limits.cache_bytes,
            dropped_bytes: if limits.expires_by_time() { 0 } else { limits.dropped_bytes },
            unread_ttl_ms: limits.unread_ttl.as_millis() as u64,
            is_external,
            keeps_large_arguments: limits.argument_bytes == Limits::default().argument_bytes,
        }
    }
}

impl Scheduler {
    /// Fits the limits to the voters and proposes them, after raising the feature level to `raise`, if it is given.
    pub(super) fn adopt_limits(&mut self, step: &mut Step, raise: Option<u32>) {
        let (state, fitted) = (step.state, &mut self.limits);
        let capacity = self.voters.capacity(state, &self.workers);
        let is_external = fitted.has_store;
        fitted.limits = fitted.fit(capacity, is_external);
        let mut rules = fitted.rules(capacity, is_external);
        let logged = state.rules().map_or(0, |rules| rules.capacity.storage);
        let falls = logged > capacity.storage || (state.uses_store() && !is_external);
        fitted.is_overfull = falls && state.exceeds(&rules);
        if fitted.is_overfull {
            rules = fitted
                .rules(Capacity { storage: logged, ..capacity }, is_external || state.uses_store());
        }
        // Unchanged limits are not written again, because the first tasks would wait for that entry.
        if fitted.adopted.replace(rules) != Some(rules) || raise.is_some() {
            let raise = raise.map(|level| Command::Raise { level });
            step.out.propose(raise.into_iter().chain([Command::Adopt(rules)]));
        }
    }

    pub(super) fn refit_limits(&mut self, step: &mut Step) {
        if std::mem::take(&mut self.limits.is_outdated) {
            self.adopt_limits(step, step.state.next_level(self.voters.ids()));
        }
    }
}
