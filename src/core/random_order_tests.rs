//! A seeded simulation of one log, one leader at a time and some workers. Messages are late, nodes die, and leaders
//! change between any two steps. Every accepted task must get exactly one outcome.

use crate::MonotonicTime;
use crate::config::Config;
use crate::ids::{FencingToken, NodeId, SessionId, TaskId, Term};
use crate::messages::{Change, Effect, Ended, Event, Finished, NodeStatus};
use crate::rng::SeededRng;
use crate::scheduler::Scheduler;
use crate::scheduler::explanation::explain;
use crate::state::ClusterState;
use crate::state::command::{
    AssignCause, Batch, Codec, Command, Function, FunctionSource, Member, Outcome, Payload, Report,
    TaskSpec, Timing,
};
use crate::task::{LEVEL, Limit};
use crate::worker::Worker;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const SESSION: SessionId = SessionId(1);

#[derive(Clone, Copy)]
struct Weather {
    deaths: bool,
    leader_changes: bool,
    /// Some tasks have a delay, a queue timeout or a deadline.
    timing: bool,
}

struct Hand {
    worker: Worker,
    alive: bool,
    /// Messages from the leader.
    inbox: VecDeque<Event>,
    /// Messages to the leader.
    outbox: VecDeque<Event>,
    running: Vec<(TaskId, FencingToken)>,
}

struct World {
    chance: SeededRng,
    now: MonotonicTime,
    term: Term,
    state: ClusterState,
    leader: Scheduler,
    wishes: VecDeque<Command>,
    hands: BTreeMap<NodeId, Hand>,
    started: BTreeMap<TaskId, Vec<FencingToken>>,
    outcomes: BTreeMap<TaskId, usize>,
    delivered: BTreeMap<TaskId, Arc<Finished>>,
    late: usize,
    stolen: usize,
    /// Feature level of the nodes.
    level: u32,
    /// When attempts with a limit started, by key and by the clock of the log.
    starts: BTreeMap<Arc<str>, Vec<u64>>,
}

impl World {
    fn new(seed: u64, nodes: u64, placement: crate::config::Placement) -> Self {
        let mut config = Config { placement, ..Config::default() };
        config.steal.reach = f64::INFINITY;
        config.limits.crash_budget = 1_000;
        let mut world = World {
            chance: SeededRng::seeded(seed),
            now: MonotonicTime(1_000_000),
            term: 0,
            state: ClusterState::default(),
            leader: Scheduler::new(NodeId(1), Arc::new(config), seed),
            wishes: VecDeque::new(),
            hands: BTreeMap::new(),
            started: BTreeMap::new(),
            outcomes: BTreeMap::new(),
            delivered: BTreeMap::new(),
            late: 0,
            stolen: 0,
            level: 0,
            starts: BTreeMap::new(),
        };
        world.elect();
        for id in 1..=nodes {
            world.join(NodeId(id));
        }
        world
    }

    fn elect(&mut self) {
        self.term += 1;
        // Proposals of the old leader that were not committed are lost.
        self.wishes.clear();
        for hand in self.hands.values_mut() {
            hand.inbox.clear();
            hand.outbox.clear();
            hand.worker.on_disconnected();
        }
        if self.leader.leads() {
            self.tell(Event::LeadershipLost);
        }
        let wall_ms = self.now.0 / 1_000;
        let voters = BTreeSet::new();
        self.tell(Event::LeadershipGained { term: self.term, wall_ms, followed: true, voters });
    }

    fn join(&mut self, id: NodeId) {
        let hand = Hand {
            worker: Worker::new(2, Duration::ZERO),
            alive: true,
            inbox: VecDeque::new(),
            outbox: VecDeque::new(),
            running: Vec::new(),
        };
        self.hands.insert(id, hand);
        let (address, level) = (id.to_string(), self.level);
        let member = Member { id, slots: 2, address, level, ..Member::default() };
        self.tell(Event::JoinAsked { member });
    }

    fn tell(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.leader.on_event(self.now, &self.state, event, &mut effects);
        self.leader.flush(self.now, &self.state, &mut effects);
        for effect in effects {
            self.perform(effect);
        }
    }

    fn perform(&mut self, effect: Effect) {
        let term = self.term;
        match effect {
            Effect::Propose(commands) => self.wishes.extend(commands),
            Effect::OpenSession { member } => self.open(member.id),
            Effect::CloseSession { node } => {
                if let Some(hand) = self.hands.get_mut(&node) {
                    hand.inbox.clear();
                    hand.outbox.clear();
                    hand.worker.on_disconnected();
                }
            }
            Effect::Assign { node, assignments } => {
                self.post(node, Event::TasksAssigned { term, assignments });
            }
            Effect::Revoke { node, tasks } => self.post(node, Event::TasksRevoked { term, tasks }),
            Effect::Kill { node, tasks } => self.post(node, Event::TasksKilled { term, tasks }),
            Effect::Settle { node, tasks } => {
                self.post(node, Event::ReportsSettled { term, tasks })
            }
            Effect::Deliver { outcomes, .. } => {
                for finished in outcomes {
                    if let Some(earlier) = self.delivered.insert(finished.task, finished.clone()) {
                        assert_eq!(earlier, finished, "an outcome never changes");
                    }
                }
            }
            _ => {}
        }
    }

    fn post(&mut self, node: NodeId, event: Event) {
        if let Some(hand) = self.hands.get_mut(&node).filter(|hand| hand.alive) {
            hand.inbox.push_back(event);
        }
    }

    fn open(&mut self, node: NodeId) {
        let hello = Event::LeaderConnected { term: self.term, leader: NodeId(1) };
        match self.hands.get_mut(&node) {
            Some(hand) if hand.alive => {
                hand.inbox.clear();
                hand.inbox.push_back(hello);
            }
            _ => self.tell(Event::SessionBroken { node, refused: true }),
        }
    }

    fn commit(&mut self, entries: usize) {
        let count = entries.min(self.wishes.len());
        let commands: Vec<Command> = self.wishes.drain(..count).collect();
        if commands.is_empty() {
            return;
        }
        let index = self.state.applied() + 1;
        let changes =
            self.state.apply(index, &Batch { at_ms: self.leader.log_ms(self.now), commands });
        for change in &changes {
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
        self.tell(Event::Applied { index, changes });
    }

    /// Checks the limit of a new attempt against all live ones.
    fn note_start(&mut self, change: &Change) {
        let Change::Assigned { spec, cause, .. } = change else { return };
        let Some(limit) = &spec.limit else { return };
        let same = self.state.live().values().filter(|live| live.spec.limit == spec.limit);
        let live: u32 = same.map(|live| live.attempts()).sum();
        assert!(live <= limit.concurrent, "{live} of {limit} are live");
        if *cause != AssignCause::Stolen {
            let (starts, at_ms) =
                (self.starts.entry(limit.key.clone()).or_default(), self.state.clock_ms());
            starts.push(at_ms);
            let recent = starts.iter().filter(|start| **start + 1_000 > at_ms).count() as u64;
            assert!(recent * 1_000 <= limit.per_second, "{recent} started within a second");
        }
    }

    fn work(&mut self, node: NodeId, event: Event) {
        let Some(hand) = self.hands.get_mut(&node).filter(|hand| hand.alive) else { return };
        let mut effects = Vec::new();
        hand.worker.on_event(self.now, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Run(a) => {
                    hand.running.push((a.spec.id, a.token));
                    self.started.entry(a.spec.id).or_default().push(a.token);
                }
                Effect::SendInventory { held, .. } => {
                    let held = held.into_iter().map(|(task, token, _)| (task, token)).collect();
                    hand.outbox.push_back(Event::InventoryArrived { node, incarnation: 0, held });
                }
                Effect::SendReports { reports } => {
                    hand.outbox.push_back(Event::Reported { node, reports });
                }
                Effect::SendRelease { released, kept } => {
                    hand.outbox.push_back(Event::Released { node, tasks: released });
                    hand.outbox.push_back(Event::Kept { node, tasks: kept });
                }
                Effect::AskForWork { free_slots } => {
                    let cpu_available = 1.0;
                    hand.outbox.push_back(Event::WorkAsked {
                        thief: node,
                        free_slots,
                        cpu_available,
                    });
                }
                _ => {}
            }
        }
        let running = hand.running.iter().map(|(task, _)| *task).collect();
        let status = NodeStatus { running, ..NodeStatus::default() };
        hand.outbox.push_back(Event::StatusArrived { node, status });
    }

    fn finish_one(&mut self, node: NodeId) {
        let pick = self.chance.draw() as usize;
        let Some(hand) = self.hands.get_mut(&node).filter(|h| h.alive && !h.running.is_empty())
        else {
            return;
        };
        let index = pick % hand.running.len();
        let (task, token) = hand.running.swap_remove(index);
        let report = Report::Value(Payload::inline(Codec::Json, Bytes::from(token.0.to_string())));
        let took = Duration::from_millis(3);
        let output = Bytes::new();
        self.work(node, Event::AttemptEnded(Ended { task, token, report, output, took }));
    }

    fn step(&mut self, weather: Weather) {
        self.now = self.now.after(Duration::from_micros(500));
        let nodes: Vec<NodeId> = self.hands.keys().copied().collect();
        let node = nodes[self.chance.below(nodes.len())];
        match self.chance.below(100) {
            0..30 => {
                if let Some(event) = self.hands.get_mut(&node).and_then(|h| h.inbox.pop_front()) {
                    self.work(node, event);
                }
            }
            30..55 => {
                if let Some(event) = self.hands.get_mut(&node).and_then(|h| h.outbox.pop_front()) {
                    self.tell(event);
                }
            }
            55..75 => {
                let count = 1 + self.chance.below(4);
                self.commit(count);
            }
            75..88 => self.finish_one(node),
            88..95 => self.work(node, Event::TimerFired),
            95..97 => self.tell(Event::TimerFired),
            97 if weather.leader_changes && self.chance.below(4) == 0 => self.elect(),
            98 if weather.deaths && self.chance.below(3) == 0 => self.kill(node),
            _ => {}
        }
    }

    fn kill(&mut self, node: NodeId) {
        let alive = self.hands.values().filter(|hand| hand.alive).count();
        let Some(hand) = self.hands.get_mut(&node).filter(|hand| hand.alive && alive > 1) else {
            return;
        };
        hand.alive = false;
        hand.inbox.clear();
        hand.outbox.clear();
        self.tell(Event::SessionBroken { node, refused: true });
        let next = NodeId(100 + self.chance.draw() % 1_000_000);
        self.join(next);
    }

    fn submit(&mut self, id: u128, function: &Arc<Function>) {
        self.submit_with(id, function, Timing::default());
    }

    fn submit_with(&mut self, id: u128, function: &Arc<Function>, timing: Timing) {
        let limit = (self.level > 1 && !id.is_multiple_of(4)).then(|| {
            let (key, concurrent) = (format!("k{}", id % 4).into(), id as u32 % 4);
            Arc::new(Limit { key, concurrent, per_second: 5_000 })
        });
        let new = TaskSpec::new(TaskId(id), SESSION, function.to_ref());
        let spec = TaskSpec { timing, limit, ..new };
        let (session, functions) = (SESSION, vec![function.clone()]);
        self.tell(Event::Submitted { session, functions, tasks: vec![Arc::new(spec)] });
    }

    /// Submits tasks until all have an outcome, then checks the outcomes.
    fn run(&mut self, tasks: u128, weather: Weather) {
        let function = Arc::new(Function::new("f".into(), FunctionSource::Reference("m:f".into())));
        let timing = |id: u128| {
            let every =
                |n: u128, ms: u64| if weather.timing && id.is_multiple_of(n) { ms } else { 0 };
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
                self.knock();
                // Like a real client, submit tasks again that have no outcome yet.
                let missing: Vec<u128> =
                    (1..next).filter(|id| !self.outcomes.contains_key(&TaskId(*id))).collect();
                for id in missing {
                    self.submit_with(id, &function, timing(id));
                }
            }
            self.step(weather);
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

    /// Nodes ask again to join if a change of leader lost their request.
    fn knock(&mut self) {
        let members = self.state.members().clone();
        let hands = self.hands.iter().filter(|(id, hand)| hand.alive && !members.contains_key(id));
        for id in hands.map(|(id, _)| *id).collect::<Vec<_>>() {
            let (address, level) = (id.to_string(), self.level);
            let member = Member { id, slots: 2, address, level, ..Member::default() };
            self.tell(Event::JoinAsked { member });
        }
    }

    fn stuck(&self) -> Vec<String> {
        let shown = |(task, live): (&TaskId, &Arc<crate::state::active::ActiveTask>)| {
            let told = explain(&self.leader, &self.state, self.now, *task);
            format!("{} {:?} {} {}", task.0, live.holder, told.kind, told.sentence)
        };
        self.state.live().iter().take(3).map(shown).collect()
    }
}

const CALM: Weather = Weather { deaths: false, leader_changes: false, timing: false };

#[test]
fn without_faults_nothing_starts_twice_and_thieves_find_work() {
    let mut stolen = 0;
    for seed in 0..40 {
        let mut world = World::new(seed, 4, crate::config::Placement::Random);
        world.run(60, CALM);
        for (task, tokens) in &world.started {
            assert_eq!(tokens.len(), 1, "seed {seed}: {task} started {tokens:?}");
        }
        assert_eq!(world.late, 0, "seed {seed}");
        stolen += world.stolen;
    }
    assert!(stolen > 0, "the model never stole: it proves nothing about stealing");
}

#[test]
fn a_task_submitted_again_keeps_no_place_from_others() {
    let function = Arc::new(Function::new("f".into(), FunctionSource::Reference("m:f".into())));
    let mut world = World::new(1, 2, crate::config::Placement::Random);
    for id in 1..=50 {
        world.submit(id, &function);
        world.submit(id, &function);
        for _ in 0..10 {
            world.step(CALM);
        }
        world.submit(id, &function);
    }
    for _ in 0..20_000 {
        world.step(CALM);
    }
    assert_eq!(world.outcomes.len(), 50, "{:?}", world.stuck());
    let burdens: Vec<usize> =
        world.leader.workers().values().map(|post| post.assigned_count()).collect();
    assert_eq!(burdens, [0, 0], "places nobody uses are taken");
}

#[test]
fn with_deaths_and_new_leaders_every_task_gets_exactly_one_outcome() {
    let weather = Weather { deaths: true, leader_changes: true, timing: false };
    let mut again = 0;
    for seed in 0..150 {
        for placement in [crate::config::Placement::Window, crate::config::Placement::Random] {
            let mut world = World::new(seed, 4, placement);
            world.run(60, weather);
            again += world.started.values().filter(|tokens| tokens.len() > 1).count();
        }
    }
    assert!(again > 0, "no attempt was ever repeated: the weather was too calm to prove anything");
    // Late reports are rare here, because dead nodes send nothing. Other tests freeze nodes.
}

#[test]
fn tasks_with_terms_have_one_outcome_too_and_expire_only_when_they_must() {
    let (mut never, mut late, mut done) = (0, 0, 0);
    for seed in 0..150 {
        let weather =
            Weather { deaths: seed % 3 == 0, leader_changes: seed % 2 == 0, timing: true };
        let mut world = World::new(seed, 3, crate::config::Placement::Window);
        world.run(60, weather);
        for (task, finished) in &world.delivered {
            let started = world.started.contains_key(task);
            match &finished.outcome {
                Outcome::NeverStarted(_) if weather.deaths => never += 1,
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
    let mut world = World::new(3, 2, crate::config::Placement::Random);
    let function = Arc::new(Function::new("f".into(), FunctionSource::Reference("m:f".into())));
    for id in 1..=8 {
        world.submit(id, &function);
    }
    while world.hands[&NodeId(2)].running.is_empty() {
        world.step(CALM);
    }
    // Node 2 is frozen until its lease has expired and other nodes have done its work.
    let (task, token) = world.hands[&NodeId(2)].running[0];
    let frozen = world.hands.remove(&NodeId(2)).unwrap();
    world.now = world.now.after(Duration::from_secs(4));
    world.tell(Event::TimerFired);
    while world.outcomes.len() < 8 {
        world.step(CALM);
    }
    world
        .hands
        .insert(NodeId(2), Hand { inbox: VecDeque::new(), outbox: VecDeque::new(), ..frozen });
    let member = Member { id: NodeId(2), slots: 2, address: "2".into(), ..Member::default() };
    world.tell(Event::JoinAsked { member });
    let report = Report::Value(Payload::inline(Codec::Json, Bytes::from_static(b"late")));
    let took = Duration::from_secs(4);
    let hand = world.hands.get_mut(&NodeId(2)).unwrap();
    hand.running.retain(|running| *running != (task, token));
    let output = Bytes::new();
    world.work(NodeId(2), Event::AttemptEnded(Ended { task, token, report, output, took }));
    for _ in 0..2_000 {
        world.step(CALM);
    }
    assert!(world.late > 0, "the late completion was counted");
    assert!(world.outcomes.values().all(|count| *count == 1));
    assert_ne!(world.delivered[&task].outcome_text(), "late");
}

#[test]
fn limits_hold_under_deaths_and_new_leaders_and_every_task_gets_its_turn() {
    for seed in 0..60 {
        let mut world = World::new(seed, 0, crate::config::Placement::Random);
        world.level = LEVEL;
        (1..=4).for_each(|id| world.join(NodeId(id)));
        world.run(60, Weather { deaths: seed % 2 == 0, leader_changes: true, timing: false });
        assert_eq!(world.starts.len(), 3, "seed {seed}");
        assert_eq!(world.leader.limited().depths(), [0; 10], "seed {seed}");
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
