//! The rules by which stored logs are replayed.
//!
//! Each log begins at feature level 1. Leaders raise it to [`OLDEST_LEVEL`](super::levels::OLDEST_LEVEL) with their
//! first entry, but a stored log may have any entries before that one. They must be applied as the release that wrote
//! them did. A conversion at the start cannot replace that: below level 8 a token is a position in the log, which later
//! entries name, and voters take their snapshots at different entries, so their converted states would differ.

use super::ClusterState;

/// A behaviour of `apply` that entries below its level lack.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReplayRule {
    /// Failed tasks are kept with their arguments.
    FailedTasks,
    /// The log lists large values and counts their references.
    ListedValues,
    /// Journals with keys, sleeps and signals.
    Journal,
    /// The tokens of attempts follow the clock of the log.
    ClockTokens,
    /// Cached calls, and further digests of a call.
    Cache,
    /// Journals with strict rules, and children that are identified by value.
    Workflows,
    /// The loss of a worker can spend a retry.
    Requeueing,
    /// Failed tasks are evicted from the function that has most.
    FairEviction,
    /// A failed task keeps the values of inputs that succeed after it.
    LateInputs,
    /// Digests that do not depend on the version of Python or of a library.
    StableDigests,
    /// The calls of a workflow have their times.
    CallTimes,
    /// A workflow can be resumed after the calls of its handlers.
    ForcedResumes,
    /// A run records its feature level.
    RunLevels,
    /// A task that is retried keeps its last error.
    LastErrors,
    /// Large values in an external store.
    ExternalStore,
    /// A finished task keeps its client and the key of its limit.
    Clients,
    /// The number that an attempt sees omits assignments that never began.
    UnstartedAttempts,
    /// A step keeps its identity through retries and resumes.
    Deploys,
    /// Failed tasks keep their large arguments while the store has room.
    LargeArguments,
    /// A hit of the cache waits until its object is found in the external store.
    StoreUpkeep,
    /// An id without a time is forgotten only to make room.
    LastingIds,
    /// A result records that any client has read it.
    Readers,
    /// Large results that take most of the room for outcomes are evicted before small ones.
    LargeResultsFirst,
}

impl ReplayRule {
    /// The feature level from which the rule holds. The numbers are stored, so they never change.
    pub(super) const fn level(self) -> u32 {
        use ReplayRule::*;
        match self {
            FailedTasks => 2,
            ListedValues => 3,
            Journal => 4,
            ClockTokens => 8,
            Cache => 9,
            Workflows => 10,
            Requeueing | FairEviction => 12,
            LateInputs => 13,
            StableDigests => 14,
            CallTimes => 15,
            ForcedResumes | RunLevels | LastErrors => 16,
            ExternalStore => 18,
            Clients | UnstartedAttempts | Deploys | LargeArguments | StoreUpkeep => 19,
            LastingIds | Readers | LargeResultsFirst => 20,
        }
    }
}

impl ClusterState {
    pub(super) fn follows(&self, rule: ReplayRule) -> bool {
        self.level() >= rule.level()
    }
}
