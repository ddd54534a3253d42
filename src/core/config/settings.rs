//! Declares each setting once: `field: type = default, [least, most], "description";`.
//!
//! `make fix` writes the fields of `python/hustings/config.py` from these rows. A field without bounds is not numeric,
//! or cannot be set by users.

use super::declaration::{Number, Setting, name, settings};
use super::{Distances, OutOfReach, Placement};
use crate::state::levels::{LATEST_LEVEL, OLDEST_LEVEL};
use std::sync::Arc;
use std::time::Duration;

type SharedDistances = Arc<Distances>;

const DAY: f64 = 86_400.0;
const GIB: f64 = (1u64 << 30) as f64;
const NOT_SIMULATED: bool = false;

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

const fn s(count: u64) -> Duration {
    Duration::from_secs(count)
}

settings! {
    /// All settings. `Config::default()` is the `lan` profile.
    Config "" |config| config => {
        /// Failure detection, elections and handovers.
        pub election: ElectionConfig = ElectionConfig::default();
        /// Weights of the score that decides which voter should lead.
        pub score: ScoreWeights = ScoreWeights::default();
        /// Which nodes may steal tasks from which.
        pub steal: StealPolicy = StealPolicy::default();
        pub placement: Placement = Placement::Auto;
        /// Greatest distance at which the leader may assign tasks; infinite by default.
        pub assign_reach: f64 = f64::INFINITY, [0.001, f64::INFINITY],
            "how far the leader may assign";
        /// The policy for a task that only nodes beyond `assign_reach` could run.
        pub(crate) out_of_reach: OutOfReach = OutOfReach::Wait;
        /// If true, idempotent tasks that take too long get a copy on another node.
        pub(crate) speculate: bool = true, [0.0, 1.0],
            "attempts of idempotent tasks that take too long get a copy elsewhere; the first to end counts";
        /// If false, the tasks of all clients wait in one queue.
        pub fair_shares: bool = true, [0.0, 1.0],
            "within a priority, clients with waiting tasks get equal shares of the slots' time";
        /// Distances between nodes by name. They take precedence over the positions.
        pub(crate) distances: SharedDistances = Arc::default();
        /// See [`StoreUrl`](crate::values::external::StoreUrl); empty: the voters keep large values.
        pub external_store: String = String::new();
        /// Limits on queues, sizes and times.
        pub limits: Limits = Limits::default();
    }

    /// Timers of elections and conditions of handovers.
    ElectionConfig "election." |config| config.election => {
        pub heartbeat: Duration = ms(20), [0.001, 10.0], "leader's heartbeat to its voters";
        /// Shortest silence that makes a leader suspect.
        pub suspicion_min: Duration = ms(120), [0.004, 60.0],
            "least silence that raises suspicion";
        /// Longest silence that is tolerated, even after irregular heartbeats.
        pub suspicion_max: Duration = s(1), [0.004, 600.0], "most silence that is tolerated";
        /// How long a candidate waits before it polls, for each better-ranked voter.
        pub(crate) rank_delay: Duration = ms(8), [0.001, 10.0],
            "wait per rank before a candidate polls";
        /// How long a voter may refuse a candidate because it knows a better one.
        pub(crate) poll_patience: Duration = ms(40), [0.0, 10.0],
            "how long a poll may be told to wait for a better candidate";
        /// How long a voter refuses other candidates after it heard the leader, and how long a leader without a quorum
        /// still dispatches tasks.
        pub lease: Duration = ms(600), [0.01, 600.0], "Raft's voter lease";
        /// How long a script's leadership lasts without an answer of a majority; see [`crate::leadership`].
        pub leadership_lease: Duration = ms(800), [0.2, 600.0],
            "how long a script's leadership lasts without an answer of a majority";
        /// Interval at which a node measures its load.
        pub score_period: Duration = ms(250), [0.05, 60.0], "how often a node measures itself";
        pub score_tau: Duration = s(8), [0.0, 3600.0],
            "time constant of the score's moving average";
        /// A handover needs a voter whose score is better by at least this much.
        pub(crate) handover_margin: f64 = 0.25, [0.0, f64::INFINITY],
            "how much better a voter must be; above 1 for the classic score only";
        /// A leader hands over only if its score is below this value for `handover_dwell`.
        pub(crate) handover_floor: f64 = 0.65, [0.0, f64::INFINITY],
            "the leader yields only below this score; above 1 for the classic score only";
        pub(crate) handover_dwell: Duration = s(5), [0.0, 3600.0], "how long it must stay so";
        /// Shortest time between two handovers. Doubles with each recent handover.
        pub(crate) handover_cooldown: Duration = s(60), [0.0, DAY],
            "least time between two handovers, doubling";
        pub(crate) handover_doublings: u32 = 4, [0.0, 16.0],
            "how often the cool-down doubles at most";
        /// Raft as in its paper: a voter campaigns after a random silence between `suspicion_min` and `suspicion_max`.
        /// Scores do not decide who leads.
        pub plain: bool = false, [0.0, 1.0],
            "Raft as in its paper: a random timeout between the two of suspicion; \
             no ranks, no poll, no handover by score";
        /// Most voters of a group. Only a simulation changes it.
        pub max_voters: usize = crate::election::membership::MAX_VOTERS;
    }

    /// Weights of the score. They are normalised to a sum of 1, except in the classic formula.
    ScoreWeights "score." |config| config.score => {
        pub cpu: f64 = 0.5, [0.0, 1e6], "weight of available CPU";
        pub memory: f64 = 0.3, [0.0, 1e6], "weight of available memory";
        pub uptime: f64 = 0.2, [0.0, 1e6], "weight of uptime";
        /// Size of the random part. The classic formula adds it to each sample; otherwise it only orders close scores.
        pub jitter: f64 = 0.01, [0.0, 1e6],
            "size of the random part of the score; above 1 for the classic score only";
        /// Seeds the order of close scores. Real nodes need none, because their ids are random.
        pub seed: u64 = 0;
        pub(crate) classic: bool = false, [0.0, 1.0], "use the classic, unbounded formula";
    }

    StealPolicy "steal." |config| config.steal => {
        pub reach: f64 = 2.0, [0.001, f64::INFINITY], "greatest distance between victim and thief";
        /// Shortest time between two requests of an idle node for work.
        pub cooldown: Duration = ms(0), [0.0, 3600.0],
            "least time between two requests of one thief";
        /// Smallest idle share of the CPU of a node that steals. The load of its own tasks counts as idle. At 0 a busy
        /// node may steal too, but comes after idle ones.
        pub(crate) cpu_floor: f64 = 0.0, [0.0, 1.0],
            "how idle a thief's CPU must be; 0: busy nodes steal too, after idle ones";
        pub batch: u32 = 64, [1.0, 1024.0], "most tasks moved by one steal";
        pub per_task: u32 = 5, [0.0, 1000.0], "most steals of one task";
        /// A steal must save at least this many times its own cost; 0: no such condition.
        pub(crate) profit: f64 = 2.0, [0.0, 1e6],
            "how many times its cost a steal must spare its tasks; 0: always worth it";
        /// Steal from a random node within reach, instead of the one with most work.
        pub(crate) random_victim: bool = false, [0.0, 1.0],
            "a random victim within reach, not the one with the most work";
    }

    Limits "limits." |config| config.limits => {
        pub queued_tasks: u64 = 1_000_000, [1.0, 1e8], "unfinished tasks in the cluster";
        pub queued_bytes: u64 = 1 << 30, [1024.0, 1024.0 * GIB], "bytes of unfinished tasks";
        /// Largest arguments or result in the log. Larger ones are stored as blobs.
        pub payload_bytes: u64 = 64 << 10, [16.0, 2_097_152.0],
            "arguments or result of one task that travel in the log";
        pub blob_bytes: u64 = 4 << 30, [1024.0, 1024.0 * GIB] NOT_SIMULATED,
            "arguments or result of one task that travel beside the log";
        pub blobs_bytes: u64 = 16 << 30, [1024.0, 1e6 * GIB] NOT_SIMULATED,
            "bytes of all those that a voter or the external store holds";
        /// Largest pickled function. One that is too large for the log is stored as a blob.
        pub function_bytes: u64 = 256 << 20, [16.0, GIB] NOT_SIMULATED,
            "one function's pickled body";
        /// Functions that a node registers. Also the number of unused functions of clients that are kept.
        pub functions: u64 = 10_000, [1.0, 1e6] NOT_SIMULATED,
            "functions a node registers; clients' functions kept while no task names them";
        pub message_bytes: u64 = 4 << 20, [65_536.0, 67_108_864.0], "one gRPC message";
        /// Number of kept outcomes. If there are more, those that clients have received go first.
        pub outcomes: u64 = 1_000_000, [1.0, 1e8],
            "outcomes kept; where there are more, those that were read go first";
        /// Bytes of the kept outcomes, large results included.
        pub outcome_bytes: u64 = 4 << 30, [1024.0, 1024.0 * GIB], "their bytes";
        pub outcome_ttl: Duration = s(15 * 60), [1.0, 30.0 * DAY], "how long an outcome is kept";
        /// See [`Limits::expires_by_time`].
        pub fixed_ttl: bool = false, [0.0, 1.0] NOT_SIMULATED,
            "that time holds for each outcome that has reached its client; implied by giving the time";
        /// Something else than a lock ensures that only one process uses the data directory.
        pub shared_data_dir: bool = false, [0.0, 1.0] NOT_SIMULATED,
            "the data directory may be on a network file system, or on one without locks";
        pub unread_ttl: Duration = s(7 * 24 * 3600), [1.0, 3650.0 * DAY] NOT_SIMULATED,
            "how long an unread outcome is kept";
        /// Bytes of large results that their clients cannot use any more; 0: they are kept like others.
        pub dropped_bytes: u64 = 0, [0.0, 1024.0 * GIB] NOT_SIMULATED,
            "large results that were used and whose futures are gone; 0: 128 MiB in Cluster.local, else no bound";
        pub cache_bytes: u64 = 8 << 30, [1024.0, 1024.0 * GIB] NOT_SIMULATED,
            "results of cached calls; those unused for longest go first";
        pub shared_cores: u32 = 0, [0.0, 4096.0],
            "cores of the one machine that all nodes share, set by Cluster.local; 0: none";
        pub id_memory: Duration = s(24 * 3600), [1.0, 365.0 * DAY],
            "how long an id that contains its time is accepted and remembered";
        pub remembered_ids: u64 = 2_000_000, [1.0, 1e9], "finished tasks' ids remembered at most";
        /// Number of failed tasks that are kept, so that people can find the cause and run them again; 0: none. By
        /// default only their bytes bound them.
        pub failures: u64 = 1_000_000_000, [0.0, 1e9],
            "failed tasks kept to be looked into and run again; 0: none";
        /// Bytes of the failed tasks: messages, tracebacks and output.
        pub failure_bytes: u64 = 256 << 20, [1024.0, 64.0 * GIB],
            "their messages, tracebacks and output";
        pub failure_ttl: Duration = s(7 * 24 * 3600), [1.0, 365.0 * DAY],
            "how long failed tasks are kept";
        /// Bytes of the arguments of failed tasks. They make room for unfinished tasks.
        pub argument_bytes: u64 = 256 << 20, [0.0, 64.0 * GIB],
            "arguments of failed tasks; they yield to new work";
        pub journal_bytes: u64 = 4 << 30, [1024.0, 1024.0 * GIB] NOT_SIMULATED,
            "outcomes of children that journals keep, and journals of failed tasks";
        pub cleanup_grace: Duration = s(10 * 60), [0.1, 365.0 * DAY] NOT_SIMULATED,
            "how long the cleanup of a cancelled task may take";
        /// Time from the start of this node to its planned stop; zero: none is planned.
        pub lifetime: Duration = Duration::ZERO, [0.0, 3650.0 * DAY] NOT_SIMULATED,
            "how long this node will run; it gets no task whose timeout ends later; 0: no end";
        pub longest_timeout: Duration = Duration::ZERO, [0.0, 3650.0 * DAY],
            "tasks with a longer timeout are refused; 0: no bound";
        /// Rows of history that each node keeps.
        pub events: u64 = 100_000, [100.0, 1e7] NOT_SIMULATED, "records each node keeps";
        pub node_queue: u64 = 1_024, [1.0, 1e6], "assigned tasks per node";
        pub waiting_parents: usize = 250, [1.0, 1e5] NOT_SIMULATED,
            "tasks of one node that may wait at once for tasks which they submitted; each holds a process";
        /// A runner with several calls is killed when its event loop has been blocked for this long.
        pub blocked_loop: Duration = s(10), [2.0, 1e6] NOT_SIMULATED,
            "how long a call may block a shared runner, or go on after its end, before the runner is killed";
        pub crash_budget: u32 = 3, [1.0, 1000.0], "runner or node deaths one task may cause";
        /// Idle runner processes that a node keeps ready, limited by its slots.
        pub ready_runners: usize = 1, [0.0, 4096.0] NOT_SIMULATED,
            "processes a node keeps ready beyond those at work; 0: the first task waits for one";
        pub max_tasks_per_runner: u64 = 0, [0.0, 1e9] NOT_SIMULATED,
            "tasks after which a process that runs them is replaced; 0: never";
        pub runner_memory: u64 = 0, [0.0, 1024.0 * GIB] NOT_SIMULATED,
            "bytes of memory that a process may take for its task; 0: any";
        /// Silence after which the tasks of a node are assigned to others.
        pub worker_lease: Duration = s(3), [0.05, 3600.0],
            "silence after which a worker's tasks are reassigned";
        /// An attempt on a silent node is waited for as long as it has been there, but at most for this time.
        pub worker_patience: Duration = s(300), [0.0, DAY],
            "longest wait for a long attempt on a silent worker; the lease, if only that is set";
        pub disk_timeout: Duration = s(5), [0.1, 3600.0],
            "a disk hangs if one operation takes longer";
        pub members: u64 = 1_000, [1.0, 1e5], "members of a cluster";
        /// Share of all slots that copies of slow tasks may use. One copy is always allowed.
        pub copies_ratio: f64 = 0.05, [0.0, 1.0],
            "share of all slots that copies of stragglers take at once; one is always allowed";
        pub sessions: u64 = 10_000, [1.0, 1e6] NOT_SIMULATED,
            "client sessions a node serves at once";
        /// Bytes kept of what one attempt prints and logs. The last ones are kept.
        pub task_output_bytes: u64 = 4 << 10, [0.0, 32_768.0] NOT_SIMULATED,
            "the last an attempt printed and logged, kept with its outcome; 0: nothing";
        /// Items of one generator that a node holds until they are read.
        pub stream_items: u64 = 64, [1.0, 65_536.0] NOT_SIMULATED,
            "items of one generator held until they are read";
        /// Bytes of these items; a larger one travels in pieces. At most half of `message_bytes` is used.
        pub stream_bytes: u64 = 1 << 20, [1024.0, 16_777_216.0] NOT_SIMULATED,
            "their bytes; a larger item travels in pieces";
        pub stream_idle: Duration = s(30), [5.0, DAY] NOT_SIMULATED,
            "how long a generator waits for a sign of its reader";
        /// The highest feature level that this node reports. The cluster does not rise above it while the node is a
        /// member.
        pub feature_level: u32 = LATEST_LEVEL, [OLDEST_LEVEL as f64, LATEST_LEVEL as f64],
            "highest feature level this node admits to know; while it is a member, the cluster stays there";
        /// Log entries after which a snapshot is taken and the log is purged, once they have at least half the size of
        /// the snapshot.
        pub log_entries: u64 = 20_000, [100.0, 1e7], "log entries after which a snapshot is taken";
        /// Bytes of log entries after which a snapshot is taken and the log is purged. A voter needs about twice this
        /// in memory and on disk, plus the size of the state.
        pub log_bytes: u64 = 64 << 20, [65_536.0, 64.0 * GIB],
            "bytes of log entries after which a snapshot is taken";
    }
}
