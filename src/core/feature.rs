//! What a cluster can do at which feature level. The numbers are stored, so they never change.
//!
//! A command, field or option that older releases would ignore or misread gets a feature with the next level. No node
//! writes it to the log before all members know that level.

/// The level of a new cluster, and of the first release.
pub const FIRST_LEVEL: u32 = 1;
/// The highest level that this version knows.
pub const LATEST_LEVEL: u32 = Feature::Clients.level();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    Schedules,
    /// Steps that are matched by their order.
    Steps,
    /// Inputs, parents, and options such as `limit=`, `keep=` and `retry_on=`.
    TaskOptions,
    /// Reports that decide about their retry, or say that their node stopped.
    RetryReports,
    /// Failed tasks are kept with their arguments.
    FailedTasks,
    SharedParts,
    /// The log lists large values and counts their references.
    ListedValues,
    /// More than 256 shared parts in one task.
    ManyParts,
    /// Journals with keys, sleeps and signals.
    Journal,
    /// Large globals of a script travel as shared parts.
    SharedGlobals,
    Pausing,
    /// Code that travels with its tasks.
    Bundles,
    /// The leader notes in the log which workers it orders.
    NodeRequests,
    Leadership,
    /// The tokens of attempts follow the clock of the log.
    ClockTokens,
    /// Cached calls, marks on results, and further digests of a call.
    Cache,
    /// Outcomes that stay for their client, or go early.
    Reservations,
    /// Journals with strict rules, and children that are identified by value.
    Workflows,
    /// Calls that share a slot and a runner.
    SharedRunners,
    /// An operator can end an attempt without cost, and the loss of a worker can spend a retry.
    Requeueing,
    /// Failed tasks are evicted from the function that has most.
    FairEviction,
    /// The cache is cleared in slices.
    CacheSlices,
    /// A failed task keeps the values of inputs that succeed after it.
    LateInputs,
    /// Digests that do not depend on the version of Python or of a library.
    StableDigests,
    /// A task records the options that its call has set to zero.
    ExplicitFields,
    /// The calls of a workflow have their times.
    CallTimes,
    /// A node logs the failures that the leader sends it.
    LoggedFailures,
    /// A workflow can be resumed after the calls of its handlers, and a retry can take the current options.
    ForcedResumes,
    /// A run records its feature level. Such runs build JSON signals, and the enums of exceptions.
    RunLevels,
    /// A task that is retried keeps its last error.
    LastErrors,
    /// The cache keeps the parts of keys, and what results were computed from.
    CacheRecords,
    /// Cached calls of an earlier run can be held.
    HeldCalls,
    /// A task is assigned in the entry that ends the tasks which it waits for.
    Successors,
    /// Large values in an external store.
    ExternalStore,
    /// Runners know the chunks of `map(chunksize="auto")`.
    TimedChunks,
    /// A task names its client, and may keep its order.
    Clients,
    /// The number that an attempt sees omits assignments that never began.
    UnstartedAttempts,
    /// Signals record their code and keep their ids, and a step keeps its identity through retries and resumes.
    Deploys,
    /// A task keeps the text that its id was derived from.
    TextIds,
    /// Data files travel beside the archive of a bundle.
    BundleData,
    /// Failed tasks keep their large arguments while the store has room.
    LargeArguments,
    /// Cached results make room in a full external store, and a hit waits until its object is found.
    StoreUpkeep,
}

impl Feature {
    /// The level that introduced the feature.
    pub const fn level(self) -> u32 {
        use Feature::*;
        match self {
            Schedules | Steps | TaskOptions | RetryReports | FailedTasks | SharedParts => 2,
            ListedValues | ManyParts => 3,
            Journal | SharedGlobals => 4,
            Pausing => 5,
            Bundles | NodeRequests => 6,
            Leadership => 7,
            ClockTokens => 8,
            Cache | Reservations => 9,
            Workflows => 10,
            SharedRunners => 11,
            Requeueing | FairEviction | CacheSlices => 12,
            LateInputs => 13,
            StableDigests | ExplicitFields => 14,
            CallTimes | LoggedFailures => 15,
            ForcedResumes | RunLevels | LastErrors => 16,
            CacheRecords | HeldCalls => 17,
            Successors | ExternalStore | TimedChunks => 18,
            Clients | UnstartedAttempts | Deploys | TextIds | BundleData | LargeArguments
            | StoreUpkeep => 19,
        }
    }

    /// True if a cluster or a node at `level` has the feature.
    pub const fn exists_at(self, level: u32) -> bool {
        level >= self.level()
    }
}
