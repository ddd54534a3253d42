//! **Simulates.** The real core and consensus run in virtual time, with links in memory.
//!
//! ```text
//!   one thread, paused tokio time, one seed
//!     script, failures ──▶ director ──▶ nodes (core + openraft) ◀──messages──▶ network ──▶ table of faults
//!     workload ── writes, reads ──▶ nodes        every fact ──▶ invariants, at once       rows of history ──▶ Run
//! ```
//!
//! The same seed gives the same run down to the last message, in any process on the same machine: all randomness is
//! seeded, all waiting uses virtual time, and there is only one thread. gRPC, Python and the work of the tasks are not
//! simulated.

mod agenda;
mod audit;
pub mod bugs;
pub mod chronicle;
pub(crate) mod clients;
pub mod diary;
pub mod disk;
mod driver;
mod ending;
mod external_store;
pub mod failures;
mod founding;
pub mod hours;
pub mod inline;
pub mod interrupt;
pub(crate) mod invariants;
mod leaderships;
pub mod loads;
pub mod messages;
mod moves;
pub(crate) mod network;
mod nodes;
pub mod places;
mod recovery;
mod runners;
pub mod scheduler;
pub mod script;
mod sickness;
pub mod slowness;
mod stalls;
pub mod states;
mod tampering;
mod timetable;
pub mod total_queue;
pub(crate) mod value_audit;
mod value_transport;
pub mod work;
mod worker_transport;
pub mod workload;
pub mod world;

use bugs::Bug;
use chronicle::{Cause, LeadershipPeriod};
use clients::Client;
use diary::{Diary, TaskRow};
use failures::{FailureKind, Failures};
use hustings_core::config::Config;
use hustings_core::error::{Error, Result, within};
use hustings_core::ids::{LogIndex, NodeId};
use hustings_core::load::Position;
use hustings_core::record::RecordKind;
use hustings_core::rng::SeededRng;
use hustings_node::platform::{lock, random, spawn};
use interrupt::Interrupt;
use invariants::{Observer, Violation};
use loads::{Loads, ScoreFn};
use messages::{LogTail, Message, Wait};
use nodes::Nodes;
use script::{Action, Director, Step};
use slowness::Slowness;
use states::NodeState;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use total_queue::Verdict;
use value_audit::ValueFigures;
use work::Work;
use world::{NetworkModel, Row, World};

/// Voters of one simulation. Textbooks use more than a live cluster may have.
pub const MAX_VOTERS: usize = 9;
pub(crate) const MAX_DURATION: Duration = Duration::from_hours(366 * 24);
/// Longest delay of one message.
const LONGEST_WAY: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Bound of `Spec::random_phase`, for configurations with rare heartbeats.
const LATEST_START: Duration = Duration::from_millis(250);

/// Parameters of a simulation.
#[derive(Debug)]
pub struct Spec {
    /// Number of voters, 1 to [`MAX_VOTERS`].
    pub nodes: usize,
    /// Seed of all random numbers.
    pub seed: u64,
    /// Virtual time.
    pub duration: Duration,
    /// The configuration of every node.
    pub config: Config,
    /// One for each node; or empty, and all nodes measure the same.
    pub loads: Vec<Loads>,
    /// Replaces the formula of the score. Requires `loads`.
    pub score_fn: Option<ScoreFn>,
    /// Delays and losses of messages.
    pub ways: NetworkModel,
    /// Writes per second.
    pub writes: f64,
    /// Linearizable reads per second.
    pub reads: f64,
    /// Faults and requests at given times.
    pub script: Vec<Step>,
    /// Random failures of all nodes.
    pub failures: Option<Failures>,
    /// Number of nodes that do not vote and only run tasks. Requires `work`.
    pub workers: usize,
    /// What clients submit. `None`: a simulation without tasks.
    pub work: Option<Work>,
    /// True if restarted nodes keep their log. Otherwise they return under a new id.
    pub disk: bool,
    /// True if voters use the product's storage on simulated disks, which can fail.
    pub storage: bool,
    /// Start the nodes at a random time within the first heartbeat interval. Otherwise a scripted fault meets the same
    /// phase of the heartbeats with every seed, which biases the time to elect.
    pub random_phase: bool,
    /// Repair all faults at the end, and require that the cluster serves again.
    pub heal: bool,
    /// A bug that is planted on purpose.
    pub bug: Option<Bug>,
    /// The bytes that fit into the external store; `None`: any number.
    pub store_bytes: Option<u64>,
    /// The age at which a rule deletes the marker and unused cached results from the external store.
    pub store_expiry: Option<Duration>,
    /// End the run at the first violation.
    pub stop_at_violation: bool,
    /// Times whose messages are recorded, in order and without overlaps.
    pub recorded: Vec<(Duration, Duration)>,
    /// Times at which the states of all nodes are recorded, in order.
    pub sampled: Vec<Duration>,
    /// Where nodes stand, by name. The others are at the origin.
    pub positions: BTreeMap<String, Position>,
    /// True if a script on each voter asks for the leadership.
    pub leaderships: bool,
    /// How long that script goes on as a holder after each leadership. Only planned changes of leader allow for that.
    pub job_step: Duration,
    /// Slow disks and processors. Requires `writes`.
    pub slowness: Option<Slowness>,
    pub interrupt: Interrupt,
}

impl Default for Spec {
    fn default() -> Self {
        Spec {
            nodes: 5,
            seed: 0,
            duration: Duration::from_mins(1),
            config: Config::default(),
            loads: Vec::new(),
            score_fn: None,
            ways: NetworkModel {
                usual: (Duration::from_micros(200), Duration::from_micros(600)),
                ..NetworkModel::default()
            },
            writes: 20.0,
            reads: 0.0,
            script: Vec::new(),
            failures: None,
            workers: 0,
            work: None,
            disk: true,
            storage: false,
            random_phase: false,
            heal: true,
            bug: None,
            store_bytes: None,
            store_expiry: None,
            stop_at_violation: false,
            recorded: Vec::new(),
            sampled: Vec::new(),
            positions: BTreeMap::new(),
            leaderships: false,
            job_step: Duration::ZERO,
            slowness: None,
            interrupt: Interrupt::default(),
        }
    }
}

/// The result of a simulation.
#[derive(Debug, Default)]
pub struct Run {
    /// The history, by virtual time.
    pub rows: Vec<Row>,
    /// Number of rows that did not fit.
    pub dropped: u64,
    /// The times of the script's steps that named no node, or one node in two groups of a partition.
    pub skipped: Vec<Duration>,
    /// Periods of leadership, in order.
    pub reigns: Vec<LeadershipPeriod>,
    /// If nobody leads at the end, or only the leader that the repairs brought back: why an election began, and when.
    pub unfinished: Option<(Cause, Duration)>,
    /// Number of leaderships that scripts have held.
    pub leaderships: u64,
    pub violations: Vec<Violation>,
    /// Number of facts that the invariants checked.
    pub facts: u64,
    /// A hash of every message and its time. The same seed gives the same value.
    pub trace: u64,
    /// Number of messages that arrived.
    pub messages: u64,
    /// Bytes of the messages between leaders and workers.
    pub task_bytes: u64,
    /// Numbers of writes: sent and acknowledged.
    pub writes: (u64, u64),
    /// Time and log index of acknowledged writes; at most [`workload::MAX_TOLD`].
    pub acknowledged: Vec<(Duration, LogIndex)>,
    /// The name of each node id.
    pub names: BTreeMap<NodeId, Arc<str>>,
    /// Number of faults that began or ended, by kind.
    pub faults: BTreeMap<String, u64>,
    /// Virtual time.
    pub duration: Duration,
    /// Time from the repair until the cluster served again; `None` if that was not required or did not happen.
    pub healed: Option<Duration>,
    /// Time from then until every accepted task had an outcome; `None` if that did not happen.
    pub drained: Option<Duration>,
    /// What clients and nodes observed about tasks, in order.
    pub task_rows: Vec<TaskRow>,
    /// The checker's result for `task_rows`.
    pub verdict: Verdict,
    /// Messages of [`Spec::recorded`], in the order in which they were sent.
    pub recorded: Vec<Message>,
    /// How long voters waited in those times.
    pub waits: Vec<Wait>,
    /// How their logs changed in those times.
    pub logs: Vec<LogTail>,
    /// The nodes at each time of [`Spec::sampled`].
    pub states: Vec<Vec<NodeState>>,
    pub values: ValueFigures,
}

impl Spec {
    /// True if a voter loses its log with its process.
    fn is_in_memory(&self) -> bool {
        !self.disk && !self.storage
    }

    /// True if no clock runs at a wrong rate.
    fn has_true_clocks(&self) -> bool {
        let mut kinds = self.failures.iter().flat_map(|failures| &failures.kinds);
        !kinds.any(|kind| *kind == FailureKind::Clock)
            && !self.script.iter().any(|step| matches!(step.action, Action::ClockRate(..)))
    }

    fn check(&self) -> Result<()> {
        self.config.validate()?;
        let bound = |field: &str, problem: String| Err(Error::config(field, problem));
        if self.nodes == 0 || self.nodes > MAX_VOTERS {
            let problem = format!(
                "{} is out of bounds; a simulation has 1 to {MAX_VOTERS} nodes, all of them voters",
                self.nodes
            );
            return bound("nodes", problem);
        }
        if !self.loads.is_empty() && self.loads.len() != self.nodes {
            let problem =
                format!("{} for {} nodes; give one per node", self.loads.len(), self.nodes);
            return bound("loads", problem);
        }
        if self.duration.is_zero() || self.duration > MAX_DURATION {
            let problem =
                format!("{:?} is out of bounds; it must lie in (0, 1 year]", self.duration);
            return bound("seconds", problem);
        }
        let mut ways = self.ways.between.values().chain([&self.ways.usual]);
        if let Some((least, most)) = ways.find(|way| way.0 > way.1 || way.1 > LONGEST_WAY) {
            let problem = format!("{least:?}, {most:?}: least and greatest, at most 10 s");
            return bound("latency_s", problem);
        }
        within("loss", self.ways.loss, 0.0..=0.5)?;
        within("writes_per_s", self.writes, 0.0..=10_000.0)?;
        within("reads_per_s", self.reads, 0.0..=10_000.0)?;
        self.work.as_ref().map_or(Ok(()), Work::check)?;
        if self.workers > work::MAX_WORKERS || (self.workers > 0 && self.work.is_none()) {
            let problem = format!(
                "{} is out of bounds; it must lie in [0, {}], and without tasks it must be 0",
                self.workers,
                work::MAX_WORKERS
            );
            return bound("workers", problem);
        }
        let failures = self.failures.as_ref();
        if failures.is_some_and(|f| f.mtbf.is_zero() || f.mttr.is_zero() || f.kinds.is_empty()) {
            let problem = "mtbf and mttr must be positive and at least one kind must be given";
            return bound("failures", problem.to_owned());
        }
        if failures.is_some_and(|f| !self.storage && f.kinds.iter().any(|k| k.needs_disk())) {
            let problem = "disks fail only where they are simulated";
            return bound("failures.kinds", problem.to_owned());
        }
        Ok(())
    }
}

/// Runs a simulation. Blocks the thread, possibly for minutes, so do not call it inside a tokio runtime.
pub fn simulate(spec: Spec) -> Result<Run> {
    spec.check()?;
    let _seeded = random::seed(spec.seed);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let observed = Arc::new(OnceLock::<Arc<World>>::new());
    if !spec.sampled.is_empty() {
        let observed = observed.clone();
        builder.on_thread_park(move || {
            if let Some(world) = observed.get() {
                lock(&world.sampler).on_idle(world);
            }
        });
    }
    let tokio = builder
        .enable_time()
        .start_paused(true)
        .build()
        .map_err(|e| Error::Consensus { problem: format!("no runtime: {e}") })?;
    tokio.block_on(run_spec(spec, &observed))
}

async fn run_spec(mut spec: Spec, observed: &OnceLock<Arc<World>>) -> Result<Run> {
    spec.config.score.seed = spec.seed;
    spec.config.election.max_voters = MAX_VOTERS;
    let world = observed.get_or_init(|| Arc::new(World::new(&spec))).clone();
    match spec.interrupt.clone().run(play(spec, &world)).await {
        Ok(run) => Ok(close(&world, run).await),
        Err(error) => {
            end_nodes(&world).await;
            Err(error)
        }
    }
}

/// Virtual time after which a founding counts as impossible, unless exchanges are slow.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts the nodes and their clients, lets the time pass, and repairs everything if that is asked for.
async fn play(mut spec: Spec, world: &Arc<World>) -> Result<Run> {
    let names: Vec<Arc<str>> = (1..=spec.nodes).map(|n| Arc::from(format!("n{n}"))).collect();
    let nodes = Nodes::new(world.clone(), &names, &mut spec);
    let config = nodes.config.clone();
    if spec.random_phase {
        let interval = config.election.heartbeat.min(LATEST_START).as_micros() as u64;
        world.clock.sleep(Duration::from_micros(random::random_u64() % interval.max(1))).await;
    }
    let mut playing = Vec::new();
    for (name, pause) in names.iter().zip(&world.slowness.pauses).filter(|(_, it)| !it.is_zero()) {
        playing.push(spawn(slowness::throttle(nodes.clone(), name.clone(), *pause)));
    }
    let most = FOUNDING_TIMEOUT.max(world.slowest_exchange() * slowness::EXCHANGES);
    tokio::time::timeout(world.clock.stretch(most), nodes.found(&names)).await.map_err(
        |_| {
            Error::config("latency_s", format!("the voters cannot found a cluster within {most:?}"))
        },
    )??;
    let workers: Vec<Arc<str>> = (1..=spec.workers).map(|n| Arc::from(format!("w{n}"))).collect();
    workers.iter().for_each(|name| nodes.start_worker(name));
    for number in 0..spec.work.as_ref().map_or(0, |work| work.clients) {
        let work = spec.work.clone().unwrap_or_default();
        let chance = SeededRng::seeded(spec.seed ^ (number as u64 + 1).rotate_left(32));
        let client = Client::new(world.clone(), work, number, chance);
        spawn(client.run());
    }
    if spec.work.is_some() {
        spawn(audit::run(world.clone()));
    }
    if spec.work.as_ref().is_some_and(|work| work.schedules) {
        spawn(timetable::keep(world.clone()));
    }
    if spec.leaderships {
        spawn(leaderships::watch(world.clone(), spec.job_step));
    }
    if spec.is_in_memory() {
        spawn(recovery::operate(nodes.clone()));
    }
    let director = Director { nodes };
    spawn(workload::write(world.clone(), spec.writes));
    spawn(workload::read(world.clone(), spec.reads));
    spawn(workload::dispatch(world.clone(), config.election.clone()));
    playing.push(spawn(director.clone().play(spec.script)));
    if spec.slowness.is_some() {
        playing.push(spawn(slowness::expect_commits(world.clone())));
    }
    for name in names.iter().chain(&workers) {
        if let Some(failures) = spec.failures.clone() {
            let failing = director.clone().fail_by_chance(name.clone(), failures, spec.duration);
            playing.push(spawn(failing));
        }
    }
    let score_failed = spec.score_fn.map(|own| own.failed).unwrap_or_default();
    let is_whole = tokio::select! {
        biased;
        () = score_failed.notified() => false,
        () = wait(world, spec.duration, spec.stop_at_violation) => true,
    };
    for task in playing {
        task.abort();
    }
    let (mut healed, mut drained) = (None, None);
    let open = world.chronicle().unfinished(world);
    let led = world.chronicle().last_term_led();
    if spec.heal && is_whole && !(spec.stop_at_violation && world.observed(Observer::is_broken)) {
        director.repair_all().await;
        healed = ending::serve_again(world, config.election.suspicion_max).await;
        if spec.work.is_some() && healed.is_some() {
            drained = ending::drain(world).await;
            value_audit::settle(world).await;
        }
    }
    // A repair that brings the lost leader back does not finish the failover.
    let unfinished = open
        .filter(|(cause, _)| *cause == Cause::Failover && led == world.chronicle().last_term_led());
    Ok(Run {
        healed,
        drained,
        unfinished,
        values: world.count_values(|all| *all),
        ..Run::default()
    })
}

/// Waits until the virtual time `until`.
async fn wait(world: &World, until: Duration, stop_at_violation: bool) {
    if !stop_at_violation {
        return world.clock.sleep(until.saturating_sub(world.elapsed())).await;
    }
    while world.elapsed() < until && !world.observed(Observer::is_broken) {
        world.clock.sleep(LOOK_EVERY).await;
    }
}

async fn end_nodes(world: &World) {
    world.places().iter().for_each(|place| place.instance.end());
    for (_, voter) in world.voters() {
        voter.instance.end();
        voter.disk.iter().for_each(|(disk, _)| disk.change_defects(|it| it.hung = false));
        voter.consensus.shutdown().await;
    }
    world.clear();
}

async fn close(world: &World, run: Run) -> Run {
    let (duration, unfinished) = (world.elapsed(), world.chronicle().unfinished(world));
    let verdict = world.diary(|diary| diary.judge(run.drained.is_some()));
    for finding in &verdict.findings {
        world.broken("G7", finding.to_string());
    }
    let task_rows = world.diary(Diary::take_rows);
    let (recorded, waits, logs) = world.recorder.take();
    let states = lock(&world.sampler).take(world);
    end_nodes(world).await;
    let mut seen = world.take_results();
    for row in &seen.rows {
        seen.names.entry(row.node).or_insert_with(|| row.name.clone());
        if row.record.kind == RecordKind::Fault {
            let kind = row.record.fields.cause.as_str().replace('_', " ");
            *seen.faults.entry(kind).or_default() += 1;
        }
    }
    Run {
        unfinished: unfinished.or(run.unfinished),
        healed: run.healed,
        drained: run.drained,
        values: run.values,
        duration,
        task_rows,
        verdict,
        recorded,
        waits,
        logs,
        states,
        ..seen
    }
}
