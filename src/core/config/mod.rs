//! The configuration of a node. Python, TOML files and environment variables set each setting by its name.

mod choices;
mod distances;
mod settings;

use crate::error::{Error, Result};
use crate::feature::LATEST_LEVEL;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use choices::OutOfReach;
pub use choices::{CHOICES, Placement};
pub(crate) use distances::Distances;
pub use settings::{SETTINGS, Setting};

/// All settings. `Config::default()` is the `lan` profile.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// Failure detection, elections and handovers.
    pub election: ElectionConfig,
    /// Weights of the score that decides which voter should lead.
    pub score: ScoreWeights,
    /// Which nodes may steal tasks from which.
    pub steal: StealPolicy,
    pub placement: Placement,
    /// Greatest distance at which the leader may assign tasks; infinite by default.
    pub assign_reach: f64,
    /// What happens to a task that only nodes beyond `assign_reach` could run.
    pub(crate) out_of_reach: OutOfReach,
    /// If true, idempotent tasks that take too long get a copy on another node.
    pub(crate) speculate: bool,
    /// Distances between nodes by name. They take precedence over the positions.
    pub(crate) distances: Arc<Distances>,
    /// Limits on queues, sizes and times.
    pub limits: Limits,
}

/// Timers of elections and conditions of handovers.
#[derive(Clone, Debug, PartialEq)]
pub struct ElectionConfig {
    /// Interval of the leader's heartbeats to its voters.
    pub heartbeat: Duration,
    /// Shortest silence that makes a leader suspect.
    pub suspicion_min: Duration,
    /// Longest silence that is tolerated, even after irregular heartbeats.
    pub suspicion_max: Duration,
    /// How long a candidate waits before it polls, for each better-ranked voter.
    pub(crate) rank_delay: Duration,
    /// How long a voter may refuse a candidate because it knows a better one.
    pub(crate) poll_patience: Duration,
    /// How long a voter refuses other candidates after it heard the leader, and how long a leader without a quorum
    /// still dispatches tasks.
    pub lease: Duration,
    /// How long a script's leadership lasts without an answer of a majority; see [`crate::leadership`].
    pub leadership_lease: Duration,
    /// Interval at which a node measures its load.
    pub score_period: Duration,
    /// Time constant of the moving average of the score.
    pub score_tau: Duration,
    /// A handover needs a voter whose score is better by at least this much.
    pub(crate) handover_margin: f64,
    /// A leader hands over only if its score is below this value
    pub(crate) handover_floor: f64,
    /// ... for this time.
    pub(crate) handover_dwell: Duration,
    /// Shortest time between two handovers. Doubles with each recent handover.
    pub(crate) handover_cooldown: Duration,
    /// How often the cool-down can double.
    pub(crate) handover_doublings: u32,
    /// Raft as in its paper: a voter campaigns after a random silence between `suspicion_min` and `suspicion_max`.
    /// Scores do not decide who leads.
    pub plain: bool,
    /// Most voters of a group. Only a simulation changes it.
    pub max_voters: usize,
}

impl ElectionConfig {
    /// How long a leader without a quorum still dispatches tasks. The paper has no such setting, so in plain Raft it
    /// grows with the timeouts.
    pub fn dispatch_lease(&self) -> Duration {
        if self.plain { self.lease.max(self.suspicion_max) } else { self.lease }
    }
}

/// Weights of the score. They are normalised to a sum of 1, except in the classic formula.
#[derive(Clone, Debug, PartialEq)]
pub struct ScoreWeights {
    /// Available CPU.
    pub cpu: f64,
    /// Available memory.
    pub memory: f64,
    /// Uptime.
    pub uptime: f64,
    /// Size of the random part. The classic formula adds it to each sample; otherwise it only orders close scores.
    pub jitter: f64,
    /// Seeds the order of close scores. Real nodes need none, because their ids are random.
    pub seed: u64,
    /// Use the classic, unbounded formula instead.
    pub(crate) classic: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct StealPolicy {
    /// Greatest distance between victim and thief.
    pub reach: f64,
    /// Shortest time between two requests of an idle node for work.
    pub cooldown: Duration,
    /// Smallest idle share of the CPU of a node that steals. The load of its own tasks counts as idle. At 0 a busy node
    /// may steal too, but comes after idle ones.
    pub(crate) cpu_floor: f64,
    /// Tasks that one steal may move.
    pub batch: u32,
    /// How often one task may be stolen.
    pub per_task: u32,
    /// A steal must save at least this many times its own cost; 0: no such condition.
    pub(crate) profit: f64,
    /// Steal from a random node within reach, instead of the one with most work.
    pub(crate) random_victim: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Limits {
    pub queued_tasks: u64,
    /// Bytes of the unfinished tasks in the cluster.
    pub queued_bytes: u64,
    /// Largest arguments or result in the log. Larger ones are stored as blobs.
    pub payload_bytes: u64,
    /// Largest arguments or result of a task.
    pub blob_bytes: u64,
    /// Bytes of all blobs on a voter.
    pub blobs_bytes: u64,
    /// Largest pickled function. One that is too large for the log is stored as a blob.
    pub function_bytes: u64,
    /// Functions that a node registers. Also the number of unused functions of clients that are kept.
    pub functions: u64,
    /// Bytes of one gRPC message.
    pub message_bytes: u64,
    /// Number of kept outcomes. If there are more, those that clients have received go first.
    pub outcomes: u64,
    /// Bytes of the kept outcomes, large results included.
    pub outcome_bytes: u64,
    pub outcome_ttl: Duration,
    /// See [`Limits::expires_by_time`].
    pub fixed_ttl: bool,
    /// Something else than a lock ensures that only one process uses the data directory.
    pub shared_data_dir: bool,
    /// How long an unread outcome is kept for a client that has not closed.
    pub unread_ttl: Duration,
    /// Bytes of large results that their clients cannot use any more; 0: they are kept like others.
    pub dropped_bytes: u64,
    /// Bytes of the results of cached calls.
    pub cache_bytes: u64,
    /// Cores of the one machine that all nodes share; 0: they do not share one.
    pub shared_cores: u32,
    /// How old a task's id may be when the task is submitted, and how long the id is remembered.
    pub id_memory: Duration,
    /// Number of remembered ids of finished tasks.
    pub remembered_ids: u64,
    /// Number of failed tasks that are kept, so that people can find the cause and run them again; 0: none.
    pub failures: u64,
    /// Bytes of the failed tasks: messages, tracebacks and output.
    pub failure_bytes: u64,
    /// How long a failed task is kept.
    pub failure_ttl: Duration,
    /// Bytes of the arguments of failed tasks. They make room for unfinished tasks.
    pub argument_bytes: u64,
    /// Bytes that journals keep of their children's outcomes, and of the journals of failed tasks.
    pub journal_bytes: u64,
    /// How long the cleanup of a cancelled task may take.
    pub cleanup_grace: Duration,
    /// Time from the start of this node to its planned stop; zero: none is planned.
    pub lifetime: Duration,
    /// Tasks with a longer timeout are refused; zero: no bound.
    pub longest_timeout: Duration,
    /// Rows of history that each node keeps.
    pub events: u64,
    /// Tasks assigned to one node.
    pub node_queue: u64,
    /// Tasks on one node that may wait for tasks they submitted, at the same time.
    pub waiting_parents: usize,
    /// A runner with several calls is killed when its event loop has been blocked for this long.
    pub blocked_loop: Duration,
    /// Deaths of runners and nodes that one task may cause.
    pub crash_budget: u32,
    /// Idle runner processes that a node keeps ready, limited by its slots.
    pub ready_runners: usize,
    /// Tasks after which a runner process is replaced; 0: never.
    pub max_tasks_per_runner: u64,
    /// Bytes of memory that one runner process may use; 0: no limit.
    pub runner_memory: u64,
    /// Silence after which the tasks of a node are assigned to others.
    pub worker_lease: Duration,
    /// An attempt on a silent node is waited for as long as it has been there, but at most for this time.
    pub worker_patience: Duration,
    /// A disk hangs if one operation takes longer.
    pub disk_timeout: Duration,
    pub members: u64,
    /// Share of all slots that copies of slow tasks may use. One copy is always allowed.
    pub copies_ratio: f64,
    /// Client sessions on one node.
    pub sessions: u64,
    /// Bytes kept of what one attempt prints and logs. The last ones are kept.
    pub task_output_bytes: u64,
    /// Items of one generator that a node holds until they are read.
    pub stream_items: u64,
    /// Bytes of these items; a larger one travels in pieces. At most half of `message_bytes` is used.
    pub stream_bytes: u64,
    /// How long a generator waits for a sign of its reader.
    pub stream_idle: Duration,
    /// The highest feature level that this node reports. The cluster does not rise above it while the node is a member.
    pub feature_level: u32,
    /// Log entries after which a snapshot is taken and the log is purged, once they have at least half the size of the
    /// snapshot.
    pub log_entries: u64,
    /// Bytes of log entries after which a snapshot is taken and the log is purged. A voter needs about twice this in
    /// memory and on disk, plus the size of the state.
    pub log_bytes: u64,
}

impl Default for Config {
    fn default() -> Self {
        let ms = Duration::from_millis;
        let s = Duration::from_secs;
        Config {
            election: ElectionConfig {
                heartbeat: ms(20),
                suspicion_min: ms(120),
                suspicion_max: s(1),
                rank_delay: ms(8),
                poll_patience: ms(40),
                lease: ms(600),
                leadership_lease: ms(800),
                score_period: ms(250),
                score_tau: s(8),
                handover_margin: 0.25,
                handover_floor: 0.65,
                handover_dwell: s(5),
                handover_cooldown: s(60),
                handover_doublings: 4,
                plain: false,
                max_voters: crate::election::membership::MAX_VOTERS,
            },
            score: ScoreWeights {
                cpu: 0.5,
                memory: 0.3,
                uptime: 0.2,
                jitter: 0.01,
                seed: 0,
                classic: false,
            },
            steal: StealPolicy {
                reach: 2.0,
                cooldown: ms(0),
                cpu_floor: 0.0,
                batch: 64,
                per_task: 5,
                profit: 2.0,
                random_victim: false,
            },
            placement: Placement::Auto,
            assign_reach: f64::INFINITY,
            out_of_reach: OutOfReach::Wait,
            speculate: true,
            distances: Arc::default(),
            limits: Limits::default(),
        }
    }
}

impl Limits {
    /// True if the user has chosen `outcome_ttl`. Then it holds for each outcome that has reached its client.
    pub fn expires_by_time(&self) -> bool {
        self.fixed_ttl || self.outcome_ttl != Limits::default().outcome_ttl
    }
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            queued_tasks: 1_000_000,
            queued_bytes: 1 << 30,
            payload_bytes: 64 << 10,
            blob_bytes: 4 << 30,
            blobs_bytes: 16 << 30,
            function_bytes: 256 << 20,
            functions: 10_000,
            message_bytes: 4 << 20,
            outcomes: 1_000_000,
            outcome_bytes: 4 << 30,
            outcome_ttl: Duration::from_secs(15 * 60),
            fixed_ttl: false,
            shared_data_dir: false,
            unread_ttl: Duration::from_secs(7 * 24 * 3600),
            dropped_bytes: 0,
            cache_bytes: 8 << 30,
            shared_cores: 0,
            id_memory: Duration::from_secs(24 * 3600),
            remembered_ids: 2_000_000,
            failures: 10_000,
            failure_bytes: 64 << 20,
            failure_ttl: Duration::from_secs(7 * 24 * 3600),
            argument_bytes: 64 << 20,
            journal_bytes: 4 << 30,
            cleanup_grace: Duration::from_secs(10 * 60),
            lifetime: Duration::ZERO,
            longest_timeout: Duration::ZERO,
            events: 100_000,
            node_queue: 1_024,
            waiting_parents: 250,
            blocked_loop: Duration::from_secs(10),
            crash_budget: 3,
            ready_runners: 1,
            max_tasks_per_runner: 0,
            runner_memory: 0,
            worker_lease: Duration::from_secs(3),
            worker_patience: Duration::from_secs(300),
            disk_timeout: Duration::from_secs(5),
            members: 1_000,
            copies_ratio: 0.05,
            sessions: 10_000,
            task_output_bytes: 4 << 10,
            stream_items: 64,
            stream_bytes: 1 << 20,
            stream_idle: Duration::from_secs(30),
            feature_level: LATEST_LEVEL,
            log_entries: 20_000,
            log_bytes: 64 << 20,
        }
    }
}

impl Config {
    /// The names of the profiles.
    pub(crate) const PROFILES: &'static [&'static str] =
        &["lan", "lan_fast", "wan", "ci", "raft", "classic"];

    /// Returns a profile: `lan` (default), `lan_fast`, `wan`, `ci` (busy shared machines), `raft` (Raft as in its
    /// paper) or `classic` (leadership follows the highest score).
    pub fn profile(name: &str) -> Result<Self> {
        let mut config = Config::default();
        let ms = Duration::from_millis;
        match name {
            "lan" => {}
            "lan_fast" => config.election.suspicion_min = ms(80),
            "wan" => {
                config.election.heartbeat = ms(70);
                config.election.suspicion_min = ms(350);
                config.election.suspicion_max = ms(3_000);
                config.election.rank_delay = ms(90);
                config.election.poll_patience = ms(450);
                config.election.lease = ms(2_000);
                config.election.leadership_lease = ms(3_000);
            }
            "ci" => {
                config.election.heartbeat = ms(40);
                config.election.suspicion_min = ms(400);
                config.election.suspicion_max = ms(3_000);
                config.election.rank_delay = ms(25);
                config.election.poll_patience = ms(125);
                config.election.lease = ms(2_000);
                config.election.leadership_lease = ms(3_000);
            }
            "raft" => {
                config.election.plain = true;
                config.election.heartbeat = ms(50);
                config.election.suspicion_min = ms(150);
                config.election.suspicion_max = ms(300);
                config.election.lease = ms(300);
            }
            "classic" => {
                (config.score.classic, config.score.jitter) = (true, 1.0);
                config.election.score_tau = Duration::ZERO;
                // The voter with the highest score leads. This is checked every 3 s.
                config.election.handover_margin = 0.0;
                config.election.handover_floor = f64::INFINITY;
                config.election.handover_dwell = Duration::ZERO;
                config.election.handover_cooldown = Duration::from_secs(3);
                config.election.handover_doublings = 0;
                config.placement = Placement::Random;
                config.steal.cooldown = Duration::from_secs(5);
                config.steal.cpu_floor = 0.70;
                config.steal.batch = 1;
                config.steal.profit = 0.0;
                config.steal.random_victim = true;
                config.speculate = false;
            }
            other => {
                return Err(Error::config(
                    "profile",
                    format!(
                        "{other:?} is not a profile; choose one of {}",
                        Config::PROFILES.join(", ")
                    ),
                ));
            }
        }
        Ok(config)
    }

    /// Sets a numeric setting.
    pub fn set(&mut self, name: &str, value: f64) -> Result<()> {
        let Some(setting) = SETTINGS.iter().find(|k| k.name == name) else {
            let known = SETTINGS.iter().map(|k| k.name).chain(CHOICES.iter().map(|c| c.name));
            return Err(Error::config(name, format!("unknown knob{}", did_you_mean(name, known))));
        };
        if value.is_nan() || value < setting.min || value > setting.max {
            return Err(Error::config(
                name,
                format!(
                    "{value} is out of bounds; it must lie in [{}, {}]",
                    setting.min, setting.max
                ),
            ));
        }
        (setting.set)(self, value);
        Ok(())
    }

    /// Sets a setting from text, for example from an environment variable.
    pub fn set_text(&mut self, name: &str, text: &str) -> Result<()> {
        if let Some(choice) = CHOICES.iter().find(|choice| choice.name == name) {
            return (choice.set)(self, text);
        }
        let value = match text {
            "true" => 1.0,
            "false" => 0.0,
            number => number
                .parse::<f64>()
                .map_err(|_| Error::config(name, format!("{text:?} is not a number")))?,
        };
        self.set(name, value)
    }

    /// Checks conditions between several settings.
    pub fn validate(&self) -> Result<()> {
        let e = &self.election;
        let less = |a: &str, x: Duration, b: &str, y: Duration| {
            if x < y {
                return Ok(());
            }
            Err(Error::config(
                format!("election.{a}_s"),
                format!(
                    "{} must be less than election.{b}_s = {}",
                    x.as_secs_f64(),
                    y.as_secs_f64()
                ),
            ))
        };
        if e.plain {
            less("heartbeat", e.heartbeat, "suspicion_min", e.suspicion_min)?;
        } else if e.heartbeat * 2 >= e.suspicion_min {
            let (heartbeat, least) = (e.heartbeat.as_secs_f64(), e.suspicion_min.as_secs_f64());
            let problem =
                format!("{heartbeat} must be less than half of election.suspicion_min_s = {least}");
            return Err(Error::config("election.heartbeat_s", problem));
        }
        if e.suspicion_min > e.suspicion_max {
            return less("suspicion_min", e.suspicion_min, "suspicion_max", e.suspicion_max);
        }
        if !e.plain {
            less("suspicion_min", e.suspicion_min, "lease", e.lease)?;
        }
        if !self.score.classic && self.score.cpu + self.score.memory + self.score.uptime <= 0.0 {
            return Err(Error::config(
                "score",
                "cpu, memory and uptime are all 0; at least one must be positive",
            ));
        }
        if !self.score.classic && self.score.jitter > 1.0 {
            let problem = format!("{} is above 1, as only the classic score is", self.score.jitter);
            return Err(Error::config("score.jitter", problem));
        }
        let l = &self.limits;
        if l.payload_bytes * 2 > l.message_bytes {
            return Err(Error::config(
                "limits.message_bytes",
                format!("{} must be at least twice limits.payload_bytes", l.message_bytes),
            ));
        }
        Ok(())
    }
}

/// Returns `"; did you mean 'x'?"` with the most similar name in `known`, or an empty string.
pub fn did_you_mean<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> String {
    let nearest = known.map(|name| (distance_of(word, name), name)).min();
    match nearest {
        Some((distance, name)) if distance <= 2.max(word.chars().count() / 3) => {
            format!("; did you mean {name:?}?")
        }
        _ => String::new(),
    }
}

/// People often omit the module of a function or the section of a setting. That counts as one mistake.
fn distance_of(word: &str, name: &str) -> usize {
    let whole = edit_distance(word, name);
    match name.rsplit_once('.') {
        Some((_, last)) => whole.min(1 + edit_distance(word, last)),
        None => whole,
    }
}

fn edit_distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.iter().enumerate() {
            let next = (diagonal + usize::from(x != *y)).min(row[j] + 1).min(row[j + 1] + 1);
            diagonal = row[j + 1];
            row[j + 1] = next;
        }
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_lies_within_its_bounds_and_round_trips() {
        let mut config = Config::default();
        for setting in SETTINGS {
            let value = (setting.get)(&config);
            config.set(setting.name, value).unwrap();
            assert_eq!((setting.get)(&config), value, "{}", setting.name);
        }
        assert_eq!(config, Config::default());
    }

    #[test]
    fn every_profile_is_valid() {
        for name in Config::PROFILES {
            Config::profile(name).unwrap().validate().unwrap();
        }
    }

    #[test]
    fn a_misspelt_knob_is_refused_with_the_nearest_name() {
        let error = Config::default().set("election.hartbeat_s", 0.1).unwrap_err().to_string();
        assert!(error.contains("did you mean \"election.heartbeat_s\""), "{error}");
    }

    #[test]
    fn a_name_is_found_without_what_stands_before_it() {
        let known = || ["app.count_words", "app.sum", "other.count"].into_iter();
        assert_eq!(did_you_mean("count_words", known()), "; did you mean \"app.count_words\"?");
        assert_eq!(did_you_mean("count_word", known()), "; did you mean \"app.count_words\"?");
        assert_eq!(did_you_mean("app.count_wrds", known()), "; did you mean \"app.count_words\"?");
        assert_eq!(did_you_mean("something_else", known()), "");
    }

    #[test]
    fn contradictions_name_both_sides() {
        let mut config = Config::default();
        config.set("election.heartbeat_s", 0.1).unwrap();
        let error = config.validate().unwrap_err().to_string();
        assert!(error.contains("heartbeat_s") && error.contains("suspicion_min_s"), "{error}");
        for bad in [f64::NAN, -1.0, f64::INFINITY] {
            assert!(Config::default().set("election.heartbeat_s", bad).is_err());
        }
    }
}
