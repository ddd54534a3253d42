//! Seeded runs of a small cluster in which steps happen in random order. Messages are late, nodes die, and leaders
//! change between any two steps. Every accepted task must get exactly one outcome.

use crate::MonotonicTime;
use crate::config::{Config, Placement};
use crate::engine::{EngineOptions, Intervals};
use crate::ids::{FencingToken, NodeId, SessionId, TaskId};
use crate::load::Load;
use crate::messages::{Change, Event, Finished, FromClient, ToClient};
use crate::rng::SeededRng;
use crate::scheduler::Scheduler;
use crate::scheduler::explain::explanation::explain;
use crate::state::command::{
    AssignCause, Codec, Function, FunctionSource, Member, Outcome, Payload, Report, TaskSpec,
    Timing,
};
use crate::state::levels::LATEST_LEVEL;
use crate::task::Limit;
use crate::testing::{Notice, TestCluster};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The node that wins all elections. It is a worker too, and never dies.
const LEADER: NodeId = NodeId(1);
const SESSION: SessionId = SessionId(1);

#[derive(Clone, Copy)]
struct Faults {
    deaths: bool,
    leader_changes: bool,
    /// Some tasks have a delay, a queue timeout or a deadline.
    timing: bool,
}

struct Scenario {
    rng: SeededRng,
    cluster: TestCluster,
    /// This node takes no steps.
    frozen: Option<NodeId>,
    started: BTreeMap<TaskId, Vec<FencingToken>>,
    outcomes: BTreeMap<TaskId, usize>,
    delivered: BTreeMap<TaskId, Arc<Finished>>,
    late: usize,
    stolen: usize,
    /// True if most tasks have a limit.
    has_limits: bool,
    /// When attempts with a limit started, by key and by the clock of the log.
    starts: BTreeMap<Arc<str>, Vec<u64>>,
}

impl Scenario {
    fn new(seed: u64, nodes: u64, placement: Placement) -> Self {
        let mut config = Config { placement, ..Config::default() };
        config.steal.reach = f64::INFINITY;
        config.steal.cooldown = Duration::ZERO;
        config.limits.crash_budget = 1_000;
        let intervals = Intervals { status: Duration::from_millis(20), ..Intervals::default() };
        let options = EngineOptions { intervals, slice: 3, ..EngineOptions::new(Arc::new(config)) };
        let mut scenario = Scenario {
            rng: SeededRng::seeded(seed),
            cluster: TestCluster::new(MonotonicTime(1_000_000), options),
            frozen: None,
            started: BTreeMap::new(),
            outcomes: BTreeMap::new(),
            delivered: BTreeMap::new(),
            late: 0,
            stolen: 0,
            has_limits: false,
            starts: BTreeMap::new(),
        };
        (1..=nodes).for_each(|id| scenario.start(NodeId(id)));
        scenario.elect();
        scenario.ask_to_join();
        scenario
    }

    fn leader(&self) -> &Scheduler {
        self.cluster.node(LEADER).engine.scheduler()
    }

    /// Proposals of the old leader that were not committed are lost.
    fn elect(&mut self) {
        self.cluster.elect(LEADER);
        self.cluster.fail_proposals(LEADER);
    }

    fn start(&mut self, id: NodeId) {
        let (address, level) = (id.to_string(), LATEST_LEVEL);
        let member = Member { id, slots: 2, address, level, ..Member::default() };
        self.cluster.start(member, self.rng.draw());
        let load = Load { cpu_available: 1.0, ..Load::default() };
        self.cluster.step(id, Event::Measured { load, score: 1.0 });
    }

    fn observe(&mut self) {
        while let Some(notice) = self.cluster.poll_notice() {
            if let Notice::Started { assignment, .. } = notice {
                self.started.entry(assignment.spec.id).or_default().push(assignment.token);
            } else if let Notice::ToClient { message: ToClient::Outcomes(outcomes), .. } = notice {
                for finished in outcomes {
                    let earlier = self.delivered.insert(finished.task, finished.clone());
                    assert!(
                        earlier.is_none_or(|earlier| earlier == finished),
                        "an outcome changed"
                    );
                }
            }
        }
    }

    fn commit(&mut self) {
        let Some(entry) = self.cluster.apply_next() else { return };
        for change in &entry.changes {
            self.note_start(change);
            match change {
                Change::Finished { finished, .. } => {
                    *self.outcomes.entry(finished.task).or_default() += 1;
                }
                Change::LateCompletion { .. } => self.late += 1,
                Change::Assigned { cause: AssignCause::Stolen, .. } => self.stolen += 1,
                _ => {}
            }
        }
        self.cluster.announce(entry);
    }

    /// Checks the limit of a new attempt against all live ones.
    fn note_start(&mut self, change: &Change) {
        let Change::Assigned { spec, cause, .. } = change else { return };
        let Some(limit) = &spec.limit else { return };
        let same =
            self.cluster.state().live().values().filter(|live| live.spec.limit == spec.limit);
        let live: u32 = same.map(|live| live.attempts()).sum();
        assert!(live <= limit.concurrent, "{live} of {limit} are live");
        if *cause != AssignCause::Stolen {
            let (starts, at_ms) = (
                self.starts.entry(limit.key.clone()).or_default(),
                self.cluster.state().clock_ms(),
            );
            starts.push(at_ms);
            let recent = starts.iter().filter(|start| **start + 1_000 > at_ms).count() as u64;
            assert!(recent * 1_000 <= limit.per_second, "{recent} started within a second");
        }
    }

    fn pick<T: Copy>(&mut self, among: &[T]) -> Option<T> {
        among.get(self.rng.below(among.len())).copied()
    }

    fn deliver_one(&mut self) {
        let mut pending = self.cluster.pending();
        pending.retain(|delivery| Some(delivery.receiver()) != self.frozen);
        let Some(delivery) = self.pick(&pending) else { return };
        while self.cluster.is_routine(delivery) {
            self.cluster.deliver(delivery, 1);
        }
        self.cluster.deliver(delivery, 1);
    }

    fn finish_one(&mut self, node: NodeId) {
        let running: Vec<_> = self.cluster.node(node).attempts().collect();
        let Some((task, token)) = self.pick(&running) else { return };
        let report = Report::Value(Payload::inline(Codec::Json, Bytes::from(token.0.to_string())));
        self.cluster.end_attempt(node, (task, token), report);
    }

    fn step(&mut self, faults: Faults) {
        self.cluster.now = self.cluster.now.after(Duration::from_micros(500));
        let nodes = self.cluster.nodes().filter(|node| node.is_up()).map(|node| node.member.id);
        let nodes: Vec<NodeId> = nodes.filter(|id| Some(*id) != self.frozen).collect();
        let node = nodes[self.rng.below(nodes.len())];
        match self.rng.below(100) {
            0..55 => self.deliver_one(),
            55..75 => self.commit(),
            75..88 => self.finish_one(node),
            88..97 => self.cluster.step(node, Event::TimerFired),
            99 if faults.leader_changes && self.rng.below(4) == 0 => {
                self.cluster.step(LEADER, Event::LeaseLapsed);
                self.commit();
                self.cluster.step(LEADER, Event::LeadershipGained { term: self.leader().term() });
            }
            97 if faults.leader_changes && self.rng.below(4) == 0 => self.elect(),
            98 if faults.deaths && node != LEADER && self.rng.below(3) == 0 => self.replace(node),
            _ => {}
        }
        self.observe();
    }

    /// A node dies, and a new one starts.
    fn replace(&mut self, node: NodeId) {
        self.cluster.kill(node);
        let next = NodeId(self.cluster.nodes().count() as u64 + 1);
        self.start(next);
        self.ask_to_join();
    }

    fn submit(&mut self, id: u128, function: &Arc<Function>) {
        self.submit_with(id, function, Timing::default());
    }

    fn submit_with(&mut self, id: u128, function: &Arc<Function>, timing: Timing) {
        let limit = (self.has_limits && !id.is_multiple_of(4)).then(|| {
            let (key, concurrent) = (format!("k{}", id % 4).into(), id as u32 % 4);
            Arc::new(Limit { key, concurrent, per_second: 5_000 })
        });
        let new = TaskSpec::new(TaskId(id), SESSION, function.to_ref());
        let spec = TaskSpec { timing, limit, ..new };
        let message =
            FromClient::Submit { functions: vec![function.clone()], tasks: vec![Arc::new(spec)] };
        self.cluster.step(LEADER, Event::FromClient { session: SESSION, message });
    }

    /// Submits tasks until all have an outcome, then checks the outcomes.
    fn run(&mut self, tasks: u128, faults: Faults) {
        let function = Arc::new(Function::new("f".into(), FunctionSource::Reference("m:f".into())));
        let timing = |id: u128| {
            let every =
                |n: u128, ms: u64| if faults.timing && id.is_multiple_of(n) { ms } else { 0 };
            Timing {
                delay_ms: every(5, 20),
                queue_timeout_ms: every(3, 15),
                deadline_ms: every(7, 60),
            }
        };
        let mut next = 1;
        for round in 0..400_000 {
            if next <= tasks && round % 3 == 0 {
                self.submit_with(next, &function, timing(next));
                next += 1;
            }
            if round % 4_000 == 3_999 {
                self.ask_to_join();
                // Like a real client, submit tasks again that have no outcome yet.
                let missing: Vec<u128> =
                    (1..next).filter(|id| !self.outcomes.contains_key(&TaskId(*id))).collect();
                for id in missing {
                    self.submit_with(id, &function, timing(id));
                }
            }
            self.step(faults);
            if self.outcomes.len() as u128 == tasks {
                break;
            }
        }
        assert_eq!(
            self.outcomes.len() as u128,
            tasks,
            "every task has an outcome: {:?}",
            self.stuck()
        );
        assert!(self.outcomes.values().all(|count| *count == 1), "and only one");
    }

    /// Nodes that are no members ask to join. A change of leader may lose the request.
    fn ask_to_join(&mut self) {
        let members = self.cluster.state().members();
        let nodes =
            self.cluster.nodes().filter(|n| n.is_up() && !members.contains_key(&n.member.id));
        for member in nodes.map(|node| node.member.clone()).collect::<Vec<_>>() {
            self.cluster.step(LEADER, Event::JoinAsked { member });
        }
    }

    fn stuck(&self) -> Vec<String> {
        let shown = |(task, live): (&TaskId, &Arc<crate::state::active::ActiveTask>)| {
            let told = explain(self.leader(), self.cluster.state(), self.cluster.now, *task);
            format!("{} {:?} {} {}", task.0, live.holder, told.kind, told.sentence)
        };
        self.cluster.state().live().iter().take(3).map(shown).collect()
    }
}

const CALM: Faults = Faults { deaths: false, leader_changes: false, timing: false };

#[test]
fn without_faults_nothing_starts_twice_and_thieves_find_work() {
    let mut stolen = 0;
    for seed in 0..40 {
        let mut scenario = Scenario::new(seed, 4, Placement::Random);
        scenario.run(60, CALM);
        for (task, tokens) in &scenario.started {
            assert_eq!(tokens.len(), 1, "seed {seed}: {task} started {tokens:?}");
        }
        assert_eq!(scenario.late, 0, "seed {seed}");
        stolen += scenario.stolen;
    }
    assert!(stolen > 0, "the model never stole: it proves nothing about stealing");
}

#[test]
fn a_task_submitted_again_keeps_no_place_from_others() {
    let function = Arc::new(Function::new("f".into(), FunctionSource::Reference("m:f".into())));
    let mut scenario = Scenario::new(1, 2, Placement::Random);
    for id in 1..=50 {
        scenario.submit(id, &function);
        scenario.submit(id, &function);
        for _ in 0..10 {
            scenario.step(CALM);
        }
        scenario.submit(id, &function);
    }
    for _ in 0..20_000 {
        scenario.step(CALM);
    }
    assert_eq!(scenario.outcomes.len(), 50, "{:?}", scenario.stuck());
    let burdens: Vec<usize> =
        scenario.leader().workers().values().map(|worker| worker.assigned_count()).collect();
    assert_eq!(burdens, [0, 0], "places nobody uses are taken");
}

#[test]
fn with_deaths_and_new_leaders_every_task_gets_exactly_one_outcome() {
    let faults = Faults { deaths: true, leader_changes: true, timing: false };
    let mut again = 0;
    for seed in 0..150 {
        for placement in [Placement::Window, Placement::Random] {
            let mut scenario = Scenario::new(seed, 4, placement);
            scenario.run(60, faults);
            again += scenario.started.values().filter(|tokens| tokens.len() > 1).count();
        }
    }
    assert!(again > 0, "no attempt was ever repeated: there were too few faults to prove anything");
    // Late reports are rare here, because dead nodes send nothing. Other tests freeze nodes.
}

#[test]
fn tasks_with_terms_have_one_outcome_too_and_expire_only_when_they_must() {
    let (mut never, mut late, mut done) = (0, 0, 0);
    for seed in 0..150 {
        let faults = Faults { deaths: seed % 3 == 0, leader_changes: seed % 2 == 0, timing: true };
        let mut scenario = Scenario::new(seed, 3, Placement::Window);
        scenario.run(60, faults);
        for (task, finished) in &scenario.delivered {
            let started = scenario.started.contains_key(task);
            match &finished.outcome {
                Outcome::NeverStarted(_) if faults.deaths => never += 1,
                Outcome::NeverStarted(_) => {
                    assert!(!started, "seed {seed}: {task} was started and never started");
                    never += 1;
                }
                Outcome::PastDeadline(_) => late += 1,
                Outcome::Value(_) => done += 1,
                other => panic!("seed {seed}: {task} {other:?}"),
            }
        }
    }
    assert!(never > 100 && late > 100 && done > 1_000, "{never} {late} {done}");
}

#[test]
fn a_node_whose_lease_ran_out_comes_back_and_its_completion_is_refused() {
    let mut scenario = Scenario::new(3, 2, Placement::Random);
    let function = Arc::new(Function::new("f".into(), FunctionSource::Reference("m:f".into())));
    for id in 1..=8 {
        scenario.submit(id, &function);
    }
    let (task, token) = loop {
        if let Some(attempt) = scenario.cluster.node(NodeId(2)).attempts().next() {
            break attempt;
        }
        scenario.step(CALM);
    };
    // Node 2 is frozen until its lease has expired and other nodes have done its work.
    scenario.frozen = Some(NodeId(2));
    while scenario.outcomes.len() < 8 {
        scenario.step(CALM);
    }
    scenario.frozen = None;
    scenario.ask_to_join();
    let report = Report::Value(Payload::inline(Codec::Json, Bytes::from_static(b"late")));
    assert!(scenario.cluster.end_attempt(NodeId(2), (task, token), report).is_some());
    for _ in 0..2_000 {
        scenario.step(CALM);
    }
    assert!(scenario.late > 0, "the late completion was counted");
    assert!(scenario.outcomes.values().all(|count| *count == 1));
    assert_ne!(scenario.delivered[&task].outcome_text(), "late");
}

#[test]
fn limits_hold_under_deaths_and_new_leaders_and_every_task_gets_its_turn() {
    for seed in 0..60 {
        let mut scenario =
            Scenario { has_limits: true, ..Scenario::new(seed, 4, Placement::Random) };
        scenario.run(60, Faults { deaths: seed % 2 == 0, leader_changes: true, timing: false });
        assert_eq!(scenario.starts.len(), 3, "seed {seed}");
        assert_eq!(scenario.leader().limited().depths(), [0; 10], "seed {seed}");
    }
}

impl Finished {
    fn outcome_text(&self) -> String {
        match &self.outcome {
            crate::state::command::Outcome::Value(payload) => {
                String::from_utf8_lossy(&payload.body).into_owned()
            }
            other => format!("{other:?}"),
        }
    }
}
