//! Defines all metrics: name, type, description and value.

use super::elections;
use super::exposition::{Exposition, Kind};
use super::tasks::{PLACES, REASONS, TaskTally};
use super::{Counted, Metrics};
use crate::clock::Clock;
use crate::driver::views::{Figures, LeaderMetrics};
use crate::log::lines::LOGBOOK;
use crate::membership::Handles;
use crate::outcome_kinds::OUTCOMES;
use crate::platform::lock;
use hustings_core::election::slowness::Delay;
use hustings_core::scheduler::extensions::schedules::ScheduleRow;

/// The text of one scrape.
pub(super) fn write(metrics: &Metrics, seen: &Figures, counted: &Counted) -> String {
    let mut text = Exposition::default();
    // A copy, so that the task loop does not wait while the text is written.
    let tally = lock(&metrics.tally).clone();
    node(&mut text, &metrics.node);
    problems(&mut text, seen);
    leadership(&mut text, &metrics.node, counted);
    fitness(&mut text, seen);
    tasks(&mut text, &tally);
    runners(&mut text, seen);
    values(&mut text, seen);
    disk(&mut text, &metrics.node);
    leader_metrics(&mut text, seen.leader_metrics.as_ref());
    if let Some(counts) = metrics.spans.as_ref().map(|queue| queue.counts()) {
        let help = "Spans of traced tasks: sent to a collector, without room, not taken by it.";
        text.family("spans_total", Kind::Counter, help);
        text.counts(
            "fate",
            &["sent", "dropped", "failed"],
            &[counts.sent, counts.dropped, counts.failed],
        );
    }
    let help = "Lines of the log that found no room since this process started.";
    text.single("log_dropped_total", Kind::Counter, help, LOGBOOK.dropped_in_all() as f64);
    text.into_text()
}

fn node(text: &mut Exposition, Handles { view, tls, .. }: &Handles) {
    let cluster = view.cluster().map(|id| id.to_string()).unwrap_or_default();
    let certificate = tls.as_ref().map(|tls| tls.current());
    let labels = [
        ("node", view.me.name.as_str()),
        ("id", &view.me.id.to_string()),
        ("cluster", &cluster),
        ("version", env!("CARGO_PKG_VERSION")),
        ("seat", if view.member().voter { "voter" } else { "worker" }),
    ];
    text.family("node_info", Kind::Gauge, "Who this node is; always 1.").sample(&labels, 1.0);
    let help = "When this node's certificate expires, in seconds since 1970; with TLS only.";
    let value = certificate.as_ref().map(|certificate| certificate.expires_s as f64);
    text.single("certificate_expiry_timestamp_seconds", Kind::Gauge, help, value);
    let help = "The time for which this node's certificate was issued; with TLS only.";
    let value =
        certificate.as_ref().map(|certificate| certificate.me.terms.lifetime().as_secs_f64());
    text.single("certificate_lifetime_seconds", Kind::Gauge, help, value);
}

fn problems(text: &mut Exposition, seen: &Figures) {
    let help = "1 for what will soon end or reach its limit (warning), or has (critical).";
    text.family("problem", Kind::Gauge, help);
    for it in &seen.conditions {
        let labels = [
            ("kind", it.kind.as_str()),
            ("subject", &it.subject),
            ("member", &it.node_name),
            ("level", if it.is_severe { "critical" } else { "warning" }),
        ];
        text.sample(&labels, 1.0);
    }
}

fn leadership(text: &mut Exposition, node: &Handles, counted: &Counted) {
    let Counted { elections, non_voter, .. } = counted;
    let consensus = node.consensus.as_ref();
    let raft = consensus.map(|consensus| consensus.view());
    let heard = node.leader.hint().map_or(0, |leader| leader.term);
    let term = raft.as_ref().map_or(heard, |raft| raft.term);
    let help = "Whether this node leads and has its quorum's lease.";
    text.single("is_leader", Kind::Gauge, help, f64::from(node.leader.leads()));
    text.single("term", Kind::Gauge, "The highest term this node knows.", term as f64);
    if let Some((consensus, raft)) = consensus.zip(raft) {
        text.single("voters", Kind::Gauge, "Voters of the cluster.", raft.voters.len() as f64);
        let help = "Voters within this node's reach, itself included.";
        text.single("voters_reachable", Kind::Gauge, help, consensus.reachable_voters() as f64);
    }
    let (changes, leaderless_s) = match consensus {
        Some(_) => (elections.leader_changes, elections.leaderless_s(Clock::wall_us())),
        None => (non_voter.leader_changes, non_voter.leaderless_s),
    };
    let help = "How often this node saw another leader than before.";
    text.single("leader_changes_total", Kind::Counter, help, changes as f64);
    let help = "Seconds in which this node knew no leader.";
    text.single("leaderless_seconds_total", Kind::Counter, help, leaderless_s);
    let help =
        "Elections this node began, by how they ended; called_off: its poll found no majority.";
    text.family("elections_total", Kind::Counter, help);
    text.counts("outcome", &elections::OUTCOMES, &elections.ended);
    let help = "From this node's suspicion to the next leader.";
    text.family("election_duration_seconds", Kind::Histogram, help)
        .histogram(&[], &elections.durations);
    if let Some(consensus) = consensus {
        let (trips, commits, delays) =
            (consensus.round_trips(), consensus.commit_times(), consensus.delays());
        let help = "From a leader's table of scores to a voter's answer; counted by the leader.";
        text.family("heartbeat_rtt_seconds", Kind::Histogram, help).histogram(&[], &trips);
        let help = "From an entry's proposal to its commit; counted by the leader.";
        text.family("commit_seconds", Kind::Histogram, help).histogram(&[], &commits);
        let mut family = |name, help, value: fn(&Delay) -> f64| {
            text.family(name, Kind::Gauge, help);
            for (voter, delay) in &delays {
                text.sample(&[("voter", voter), ("part", delay.part.into_str())], value(delay));
            }
        };
        let help = "Time of a voter's disk, its processor, or this node's link to it.";
        family("voter_delay_seconds", help, |delay| delay.time.as_secs_f64());
        family("voter_is_slow", "Whether that part counts as slow.", |delay| {
            f64::from(delay.is_slow)
        });
    }
}

fn fitness(text: &mut Exposition, seen: &Figures) {
    let help = "This node's smoothed score; higher leads sooner.";
    text.single("node_score", Kind::Gauge, help, seen.score);
    let help = "Idle share of the processor this node may use.";
    text.single("cpu_available_ratio", Kind::Gauge, help, seen.load.cpu_available);
    let help = "Available memory: 1 at a quarter free, 0 at 3 percent.";
    text.single("memory_available_ratio", Kind::Gauge, help, seen.load.memory_available);
}

fn tasks(text: &mut Exposition, tally: &TaskTally) {
    let help = "Tasks accepted, by function; counted by who leads.";
    text.family("tasks_submitted_total", Kind::Counter, help);
    for function in tally.functions() {
        text.sample(&[("task", &function.name)], function.submitted as f64);
    }
    let help = "Tasks with their outcome, by function; counted by who leads.";
    text.family("tasks_completed_total", Kind::Counter, help);
    for function in tally.functions() {
        for (outcome, count) in OUTCOMES.iter().zip(function.completed) {
            text.sample(&[("task", &function.name), ("outcome", outcome)], count as f64);
        }
    }
    let help = "How long attempts ran, by function; counted by who leads.";
    text.family("task_duration_seconds", Kind::Histogram, help);
    for function in tally.functions() {
        text.histogram(&[("task", &function.name)], &function.durations);
    }
    let help = "From acceptance to the first start, as far as the first attempt was reported.";
    text.family("queue_wait_seconds", Kind::Histogram, help).histogram(&[], &tally.waits);
    text.family("payload_bytes", Kind::Histogram, "Sizes of the arguments of accepted tasks.")
        .histogram(&[], &tally.payloads);
    let help = "Attempts by what made them necessary; counted by who leads.";
    text.family("task_attempts_total", Kind::Counter, help);
    text.counts("reason", &REASONS, &tally.attempts);
    let help = "What came twice and counted once, by where; counted by who leads.";
    text.family("tasks_duplicate_total", Kind::Counter, help);
    text.counts("where", &PLACES, &tally.duplicates);
}

fn runners(text: &mut Exposition, seen: &Figures) {
    let running = seen.running as f64;
    text.single("tasks_running", Kind::Gauge, "Tasks that run on this node.", running);
    let help = "Tasks that were given to this node and have not started.";
    text.single("tasks_waiting", Kind::Gauge, help, seen.waiting as f64);
}

fn values(text: &mut Exposition, seen: &Figures) {
    let help = "Large values of which this voter has no copy yet.";
    text.single("values_missing", Kind::Gauge, help, seen.missing_copies as f64);
    let help = "Results that wait on this node for room in the store of large values.";
    text.single("results_waiting", Kind::Gauge, help, seen.waiting_results as f64);
    let store = seen.leader_metrics.as_ref().map(|leader_metrics| leader_metrics.store);
    let families = [
        ("values_stored", "Large values in the store", store.map(|s| s.values)),
        ("values_lost", "Large values that no voter has", store.map(|s| s.lost)),
        ("values_stored_bytes", "Size of the large values", store.map(|s| s.bytes)),
        ("values_limit_bytes", "Room for large values", store.map(|s| s.limit)),
        (
            "limits_exceeded",
            "1 while the limits have fallen with the free disk space, below what is stored",
            store.map(|s| u64::from(s.is_overfull)),
        ),
    ];
    for (name, help, value) in families {
        let value = value.map(|value| value as f64);
        text.single(name, Kind::Gauge, &format!("{help}; told by the leader only."), value);
    }
}

fn disk(text: &mut Exposition, node: &Handles) {
    let storage = node.view.storage.as_ref();
    let space = storage.and_then(|storage| storage.space());
    let families = [
        ("disk_free_bytes", "Free space of the data directory", space.map(|s| s.free as f64)),
        ("disk_full", "1 while it takes no large values", space.map(|s| f64::from(s.is_full()))),
        ("disk_hung", "1 while its disk hangs", storage.map(|s| f64::from(s.health().is_hung()))),
    ];
    for (name, help, value) in families {
        text.single(name, Kind::Gauge, &format!("{help}; with a data directory only."), value);
    }
}

/// Writes the leader's metrics. All nodes list these families, but only the leader has samples.
fn leader_metrics(text: &mut Exposition, leader_metrics: Option<&LeaderMetrics>) {
    let help = "Members as the leader sees them; told by the leader only.";
    text.family("members", Kind::Gauge, help);
    if let Some(seen) = leader_metrics {
        let counts = [seen.alive, seen.draining, seen.gone].map(|count| count as u64);
        text.counts("state", &["alive", "draining", "gone"], &counts);
    }
    let help = "Tasks without a node, by priority; told by the leader only.";
    text.family("queue_depth", Kind::Gauge, help);
    for (priority, depth) in leader_metrics.iter().flat_map(|seen| seen.depths.iter().enumerate()) {
        text.sample(&[("priority", &priority.to_string())], *depth as f64);
    }
    let help = "Tasks that wait for a node, by function and labels; told by the leader only.";
    text.family("backlog", Kind::Gauge, help);
    for ((function, labels), tasks) in leader_metrics.iter().flat_map(|seen| &seen.backlog) {
        text.sample(&[("task", function), ("labels", labels)], *tasks as f64);
    }
    let help = "How long the oldest task without a node waits; told by the leader only.";
    let value = leader_metrics.map(|seen| seen.oldest_s);
    text.single("queue_oldest_age_seconds", Kind::Gauge, help, value);
    let help = "Keys of limits whose tasks wait, by what for; told by the leader only.";
    text.family("limited_keys", Kind::Gauge, help);
    if let Some(seen) = leader_metrics {
        text.counts("waits_for", &["node", "limit"], &seen.limited_keys.map(|n| n as u64));
    }
    let help = "Tasks with a limit; told by the leader only.";
    text.family("limited_tasks", Kind::Gauge, help);
    if let Some(seen) = leader_metrics {
        text.counts("state", &["assigned", "waiting"], &seen.limited_tasks.map(|n| n as u64));
    }
    let help =
        "1 for each member that is avoided because it fails a function; told by the leader only.";
    text.family("node_avoided", Kind::Gauge, help);
    for one in leader_metrics.iter().flat_map(|seen| &seen.avoided) {
        text.sample(&[("member", &one.node_name), ("task", &one.function_name)], 1.0);
    }
    let help = "Tasks that wait for other tasks; told by the leader only.";
    let value = leader_metrics.map(|seen| seen.blocked as f64);
    text.single("tasks_blocked", Kind::Gauge, help, value);
    schedules(text, leader_metrics.map_or(&[][..], |seen| &seen.schedules));
    let help =
        "Tasks moved to idle nodes, and requests that came to nothing, since this node leads.";
    text.family("steals_total", Kind::Counter, help);
    if let Some(seen) = leader_metrics {
        text.sample(&[("outcome", "granted"), ("reason", "")], seen.granted as f64);
        for (reason, count) in &seen.refused {
            text.sample(&[("outcome", "refused"), ("reason", reason)], *count as f64);
        }
    }
}

/// The counts are those of the replicated state, so they go on when the leader changes.
fn schedules(text: &mut Exposition, rows: &[ScheduleRow]) {
    let mut family = |name, kind, help, value: fn(&ScheduleRow) -> f64| {
        text.family(name, kind, help);
        for row in rows {
            text.sample(&[("schedule", &row.scheduled.schedule.name)], value(row));
        }
    };
    let help = "When a schedule runs next, in seconds since 1970; told by the leader only.";
    family("schedule_next_run_timestamp_seconds", Kind::Gauge, help, |row| {
        row.next_ms as f64 / 1_000.0
    });
    let help = "Runs that a schedule created; told by the leader only.";
    family("schedule_runs_total", Kind::Counter, help, |row| row.scheduled.runs as f64);
    let help = "Runs left out: missed, or the last one was not over; told by the leader only.";
    family("schedule_skipped_total", Kind::Counter, help, |row| row.scheduled.skipped as f64);
    let help = "Schedules that do not run: paused by an operator, or declared by no node.";
    text.family("schedule_stopped", Kind::Gauge, help);
    for row in rows {
        let why = match (row.scheduled.paused, row.undeclared) {
            (true, _) => "paused",
            (false, true) => "undeclared",
            (false, false) => continue,
        };
        text.sample(&[("schedule", &row.scheduled.schedule.name), ("why", why)], 1.0);
    }
}
