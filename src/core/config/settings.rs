//! The table of numeric settings: name, description, bounds and access.

use super::Config;
use crate::feature::LATEST_LEVEL;
use std::time::Duration;

/// A numeric setting.
pub struct Setting {
    /// `section.name_unit`, as in Python and TOML.
    pub name: &'static str,
    /// Description for `hustings config show`.
    pub doc: &'static str,
    pub min: f64,
    pub max: f64,
    pub get: fn(&Config) -> f64,
    /// Does not check the bounds.
    pub set: fn(&mut Config, f64),
}

macro_rules! setting {
    ($name:literal, $doc:literal, $min:expr, $max:expr, seconds $($field:ident).+) => {
        Setting { name: $name, doc: $doc, min: $min, max: $max,
               get: |c| c.$($field).+.as_secs_f64(),
               set: |c, v| c.$($field).+ = Duration::from_secs_f64(v) }
    };
    ($name:literal, $doc:literal, $min:expr, $max:expr, ratio $($field:ident).+) => {
        Setting { name: $name, doc: $doc, min: $min, max: $max,
               get: |c| c.$($field).+, set: |c, v| c.$($field).+ = v }
    };
    ($name:literal, $doc:literal, $min:expr, $max:expr, count $($field:ident).+) => {
        Setting { name: $name, doc: $doc, min: $min, max: $max,
               get: |c| c.$($field).+ as f64, set: |c, v| c.$($field).+ = v as _ }
    };
    ($name:literal, $doc:literal, flag $($field:ident).+) => {
        Setting { name: $name, doc: $doc, min: 0.0, max: 1.0,
               get: |c| f64::from(u8::from(c.$($field).+)), set: |c, v| c.$($field).+ = v != 0.0 }
    };
}

const DAY: f64 = 86_400.0;
const GIB: f64 = (1u64 << 30) as f64;

pub const SETTINGS: &[Setting] = &[
    setting!("election.heartbeat_s", "leader's heartbeat to its voters", 0.001, 10.0, seconds election.heartbeat),
    setting!("election.suspicion_min_s", "least silence that raises suspicion", 0.004, 60.0, seconds election.suspicion_min),
    setting!("election.suspicion_max_s", "most silence that is tolerated", 0.004, 600.0, seconds election.suspicion_max),
    setting!("election.rank_delay_s", "wait per rank before a candidate polls", 0.001, 10.0, seconds election.rank_delay),
    setting!("election.poll_patience_s", "how long a poll may be told to wait for a better candidate", 0.0, 10.0, seconds election.poll_patience),
    setting!("election.lease_s", "Raft's voter lease", 0.01, 600.0, seconds election.lease),
    setting!("election.leadership_lease_s", "how long a script's leadership lasts without an answer of a majority", 0.2, 600.0, seconds election.leadership_lease),
    setting!("election.score_period_s", "how often a node measures itself", 0.05, 60.0, seconds election.score_period),
    setting!("election.score_tau_s", "time constant of the score's moving average", 0.0, 3600.0, seconds election.score_tau),
    setting!("election.handover_margin", "how much better a voter must be; above 1 for the classic score only", 0.0, f64::INFINITY, ratio election.handover_margin),
    setting!("election.handover_floor", "the leader yields only below this score; above 1 for the classic score only", 0.0, f64::INFINITY, ratio election.handover_floor),
    setting!("election.handover_dwell_s", "how long it must stay so", 0.0, 3600.0, seconds election.handover_dwell),
    setting!("election.handover_cooldown_s", "least time between two handovers, doubling", 0.0, DAY, seconds election.handover_cooldown),
    setting!("election.handover_doublings", "how often the cool-down doubles at most", 0.0, 16.0, count election.handover_doublings),
    setting!("election.plain", "Raft as in its paper: a random timeout between the two of suspicion; no ranks, no poll, no handover by score", flag election.plain),
    setting!("score.cpu", "weight of available CPU", 0.0, 1e6, ratio score.cpu),
    setting!("score.memory", "weight of available memory", 0.0, 1e6, ratio score.memory),
    setting!("score.uptime", "weight of uptime", 0.0, 1e6, ratio score.uptime),
    setting!("score.jitter", "size of the random part of the score; above 1 for the classic score only", 0.0, 1e6, ratio score.jitter),
    setting!("score.classic", "use the classic, unbounded formula", flag score.classic),
    setting!("steal.reach", "greatest distance between victim and thief", 0.001, f64::INFINITY, ratio steal.reach),
    setting!("steal.cooldown_s", "least time between two requests of one thief", 0.0, 3600.0, seconds steal.cooldown),
    setting!("steal.cpu_floor", "how idle a thief's CPU must be; 0: busy nodes steal too, after idle ones", 0.0, 1.0, ratio steal.cpu_floor),
    setting!("steal.batch", "most tasks moved by one steal", 1.0, 1024.0, count steal.batch),
    setting!("steal.per_task", "most steals of one task", 0.0, 1000.0, count steal.per_task),
    setting!("steal.profit", "how many times its cost a steal must spare its tasks; 0: always worth it", 0.0, 1e6, ratio steal.profit),
    setting!("steal.random_victim", "a random victim within reach, not the one with the most work", flag steal.random_victim),
    setting!("assign_reach", "how far the leader may assign", 0.001, f64::INFINITY, ratio assign_reach),
    setting!("speculate", "attempts of idempotent tasks that take too long get a copy elsewhere; the first to end counts", flag speculate),
    setting!("limits.queued_tasks", "unfinished tasks in the cluster", 1.0, 1e8, count limits.queued_tasks),
    setting!("limits.queued_bytes", "bytes of unfinished tasks", 1024.0, 1024.0 * GIB, count limits.queued_bytes),
    setting!("limits.payload_bytes", "arguments or result of one task that travel in the log", 16.0, 2_097_152.0, count limits.payload_bytes),
    setting!("limits.blob_bytes", "arguments or result of one task that travel beside the log", 1024.0, 1024.0 * GIB, count limits.blob_bytes),
    setting!("limits.blobs_bytes", "bytes of all those a voter holds", 1024.0, 1024.0 * GIB, count limits.blobs_bytes),
    setting!("limits.function_bytes", "one function's pickled body", 16.0, GIB, count limits.function_bytes),
    setting!("limits.functions", "functions a node registers; clients' functions kept while no task names them", 1.0, 1e6, count limits.functions),
    setting!("limits.message_bytes", "one gRPC message", 65_536.0, 67_108_864.0, count limits.message_bytes),
    setting!("limits.outcomes", "outcomes kept; where there are more, those that were read go first", 1.0, 1e8, count limits.outcomes),
    setting!("limits.outcome_bytes", "their bytes", 1024.0, 1024.0 * GIB, count limits.outcome_bytes),
    setting!("limits.outcome_ttl_s", "how long an outcome is kept", 1.0, 30.0 * DAY, seconds limits.outcome_ttl),
    setting!("limits.fixed_ttl", "that time holds for each outcome that has reached its client; implied by giving the time", flag limits.fixed_ttl),
    setting!("limits.unread_ttl_s", "how long an unread outcome is kept for a client that has not closed", 1.0, 3650.0 * DAY, seconds limits.unread_ttl),
    setting!("limits.dropped_bytes", "large results that were used and whose futures are gone; 0: 128 MiB in Cluster.local, else no bound", 0.0, 1024.0 * GIB, count limits.dropped_bytes),
    setting!("limits.cache_bytes", "results of cached calls; those unused for longest go first", 1024.0, 1024.0 * GIB, count limits.cache_bytes),
    setting!("limits.shared_cores", "cores of the one machine that all nodes share, set by Cluster.local; 0: none", 0.0, 4096.0, count limits.shared_cores),
    setting!("limits.id_memory_s", "how old a task's id may be to be accepted, and how long it is remembered", 1.0, 365.0 * DAY, seconds limits.id_memory),
    setting!("limits.remembered_ids", "finished tasks' ids remembered at most", 1.0, 1e9, count limits.remembered_ids),
    setting!("limits.failures", "failed tasks kept to be looked into and run again; 0: none", 0.0, 1e6, count limits.failures),
    setting!("limits.failure_bytes", "their messages, tracebacks and output", 1024.0, 64.0 * GIB, count limits.failure_bytes),
    setting!("limits.failure_ttl_s", "how long failed tasks are kept", 1.0, 365.0 * DAY, seconds limits.failure_ttl),
    setting!("limits.argument_bytes", "arguments of failed tasks; they yield to new work", 0.0, 64.0 * GIB, count limits.argument_bytes),
    setting!("limits.journal_bytes", "outcomes of children that journals keep, and journals of failed tasks", 1024.0, 1024.0 * GIB, count limits.journal_bytes),
    setting!("limits.cleanup_grace_s", "how long the cleanup of a cancelled task may take", 0.1, 365.0 * DAY, seconds limits.cleanup_grace),
    setting!("limits.lifetime_s", "how long this node will run; it gets no task whose timeout ends later; 0: no end", 0.0, 3650.0 * DAY, seconds limits.lifetime),
    setting!("limits.longest_timeout_s", "tasks with a longer timeout are refused; 0: no bound", 0.0, 3650.0 * DAY, seconds limits.longest_timeout),
    setting!("limits.shared_data_dir", "the data directory may be on a network file system, or on one without locks", flag limits.shared_data_dir),
    setting!("limits.events", "records each node keeps", 100.0, 1e7, count limits.events),
    setting!("limits.node_queue", "assigned tasks per node", 1.0, 1e6, count limits.node_queue),
    setting!("limits.waiting_parents", "tasks of one node that may wait at once for tasks which they submitted; each holds a process", 1.0, 1e5, count limits.waiting_parents),
    setting!("limits.blocked_loop_s", "how long a call may block a shared runner, or go on after its end, before the runner is killed", 2.0, 1e6, seconds limits.blocked_loop),
    setting!("limits.crash_budget", "runner or node deaths one task may cause", 1.0, 1000.0, count limits.crash_budget),
    setting!("limits.ready_runners", "processes a node keeps ready beyond those at work; 0: the first task waits for one", 0.0, 4096.0, count limits.ready_runners),
    setting!("limits.max_tasks_per_runner", "tasks after which a process that runs them is replaced; 0: never", 0.0, 1e9, count limits.max_tasks_per_runner),
    setting!("limits.runner_memory", "bytes of memory that a process may take for its task; 0: any", 0.0, 1024.0 * GIB, count limits.runner_memory),
    setting!("limits.worker_lease_s", "silence after which a worker's tasks are reassigned", 0.05, 3600.0, seconds limits.worker_lease),
    setting!("limits.worker_patience_s", "longest wait for a long attempt on a silent worker; the lease, if only that is set", 0.0, DAY, seconds limits.worker_patience),
    setting!("limits.disk_timeout_s", "a disk hangs if one operation takes longer", 0.1, 3600.0, seconds limits.disk_timeout),
    setting!("limits.members", "members of a cluster", 1.0, 1e5, count limits.members),
    setting!("limits.copies_ratio", "share of all slots that copies of stragglers take at once; one is always allowed", 0.0, 1.0, ratio limits.copies_ratio),
    setting!("limits.log_entries", "log entries after which a snapshot is taken", 100.0, 1e7, count limits.log_entries),
    setting!("limits.log_bytes", "bytes of log entries after which a snapshot is taken", 65_536.0, 64.0 * GIB, count limits.log_bytes),
    setting!("limits.sessions", "client sessions a node serves at once", 1.0, 1e6, count limits.sessions),
    setting!("limits.task_output_bytes", "the last an attempt printed and logged, kept with its outcome; 0: nothing", 0.0, 32_768.0, count limits.task_output_bytes),
    setting!("limits.stream_items", "items of one generator held until they are read", 1.0, 65_536.0, count limits.stream_items),
    setting!("limits.stream_bytes", "their bytes; a larger item travels in pieces", 1024.0, 16_777_216.0, count limits.stream_bytes),
    setting!("limits.feature_level", "highest feature level this node admits to know; while it is a member, the cluster stays there", 1.0, LATEST_LEVEL as f64, count limits.feature_level),
    setting!("limits.stream_idle_s", "how long a generator waits for a sign of its reader", 5.0, DAY, seconds limits.stream_idle),
];
