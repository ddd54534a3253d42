//! Gives the pool completions, cancellations, timeouts and deaths in random orders. The test plays the runners, with
//! real frames and shared memory. Each attempt must run at most once and get one report, and no slot may leak.

use super::tests::options;
use super::{PoolState, RunnerId};
use crate::runner::Act;
use crate::runner::batch::{NodeEnd, RunnerEnd};
use crate::runner::frame::{self, Frame, PROTOCOL, RunResult};
use crate::runner::reader::report;
use crate::runner::slot::Host;
use crate::runner::stream::FrameReader;
use crate::runner::subprocess::Runner;
use crate::runner::turns::Turn;
use bytes::Bytes;
use hustings_core::MonotonicTime;
use hustings_core::ids::{FencingToken, SessionId, TaskId};
use hustings_core::rng::SeededRng;
use hustings_core::state::command::{Function, FunctionSource};
use hustings_core::task::{Assignment, Codec, Report, TaskSpec};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{PipeReader, PipeWriter};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Weak};
use std::time::Duration;

const TOKEN: FencingToken = FencingToken(7);

#[derive(Default)]
struct Process {
    /// `None` until it is spawned.
    runner: Option<Arc<Runner>>,
    /// `None` until it is ready.
    memory: Option<RunnerEnd>,
    run: Option<(u64, TaskId)>,
    /// It was killed or closed. A result may still be on its way.
    is_ending: bool,
}

struct Scenario {
    seed: u64,
    rng: SeededRng,
    now: MonotonicTime,
    pool: PoolState,
    processes: BTreeMap<RunnerId, Process>,
    output: (PipeReader, PipeWriter),
    given: u128,
    open: BTreeSet<TaskId>,
    begun: BTreeSet<TaskId>,
    cancelled: BTreeSet<TaskId>,
    /// The kinds of events that have occurred.
    seen: BTreeSet<&'static str>,
}

fn has_timeout(task: TaskId) -> bool {
    task.0.is_multiple_of(3)
}

impl Scenario {
    fn new(seed: u64) -> Self {
        let options = options(1 + seed as usize % 3, if seed.is_multiple_of(4) { 5 } else { 0 });
        Scenario {
            seed,
            rng: SeededRng::seeded(seed),
            now: MonotonicTime(1_000_000),
            pool: PoolState::new(&options, Weak::new()),
            processes: BTreeMap::new(),
            output: std::io::pipe().unwrap(),
            given: 0,
            open: BTreeSet::new(),
            begun: BTreeSet::new(),
            cancelled: BTreeSet::new(),
            seen: BTreeSet::new(),
        }
    }

    /// One random event. Without `faults`, only runners and time go on.
    fn step(&mut self, faults: bool) {
        let now = self.now;
        let id = self.processes.keys().nth(self.rng.below(self.processes.len())).copied();
        let task = self.open.iter().nth(self.rng.below(self.open.len())).copied();
        match (self.rng.below(if faults { 24 } else { 14 }), id, task) {
            (0, ..) => {
                self.now = now.after(Duration::from_millis(self.rng.below(2_000) as u64));
                self.pool.expire(self.now);
            }
            (1..14, Some(id), _) => self.advance(id),
            (14..16, ..) => self.give(),
            (16..18, _, Some(task)) => {
                self.cancelled.insert(task);
                self.pool.kill(now, task, TOKEN);
            }
            (18, _, Some(task)) if self.pool.take_back(now, task, TOKEN) => {
                assert!(!self.begun.contains(&task), "seed {}: {task} has begun", self.seed);
                self.open.remove(&task);
                self.seen.insert("taken back");
            }
            (19, Some(id), _) => self.die(id),
            (20, Some(id), _) => self.pool.end_batch(now, id),
            (21, Some(id), _) => drop(self.pool.pause(now, id)),
            (22, Some(id), _) => self.pool.resume(id, Box::new(|| {})),
            (23, ..) if self.rng.below(4) == 0 => drop(self.pool.renew(now)),
            _ => {}
        }
        std::mem::take(&mut self.pool.acts).into_iter().for_each(|act| self.perform(act));
        let running = self.processes.values().filter(|process| process.run.is_some()).count();
        assert_eq!(self.pool.busy + self.pool.pauses.count, running, "seed {}", self.seed);
        assert!(self.pool.busy <= self.pool.slots, "seed {}", self.seed);
    }

    fn give(&mut self) {
        let function = Arc::new(Function::new("f".into(), FunctionSource::Reference("m:f".into())));
        let attempts = (0..=self.rng.below(8)).map(|_| {
            self.given += 1;
            let mut spec = TaskSpec::new(TaskId(self.given), SessionId(1), function.to_ref());
            spec.timeout_ms = if has_timeout(spec.id) { 100 } else { 0 };
            self.open.insert(spec.id);
            let assignment =
                Assignment { spec: spec.into(), token: TOKEN, attempt: 1, end_by_ms: 0 };
            (assignment, function.clone())
        });
        self.pool.accept(self.now, attempts.collect());
    }

    /// The process takes its next step.
    fn advance(&mut self, id: RunnerId) {
        let process = self.processes.get_mut(&id).unwrap();
        if process.runner.is_none() {
            let runner = Runner::without_process(UnixStream::pair().unwrap().0);
            process.runner = Some(runner.clone());
            return self.pool.on_spawned(self.now, id, (runner, Turn::at_once()));
        }
        if process.is_ending && self.rng.below(2) == 0 {
            return self.die(id);
        }
        let Some(memory) = &mut process.memory else {
            let copy = || OwnedFd::from(self.output.1.try_clone().unwrap()).into();
            let memory = process.memory.insert(RunnerEnd::new([copy(), copy()]).unwrap());
            let Frame::CanBatch { descriptor } = memory.announcement() else { panic!() };
            self.pool.on_can_batch(id, NodeEnd::map(std::process::id(), descriptor));
            return self.pool.on_ready(self.now, id, PROTOCOL);
        };
        let Some((seq, task)) = process.run.take() else { return };
        let body = task.to_bytes();
        let result = || RunResult::Value { codec: Codec::Json, body: &body };
        if let Some(next) = memory.advance(seq, None, result()) {
            self.seen.insert("batch");
            return self.receive(id, &next);
        }
        self.pool.on_done(self.now, id, seq, (report(&result()), Bytes::new()));
        self.pool.open_batch(id);
    }

    fn die(&mut self, id: RunnerId) {
        self.processes.remove(&id);
        self.pool.on_dead(self.now, id, ("died".into(), Bytes::new()));
    }

    fn receive(&mut self, id: RunnerId, body: &[u8]) {
        let Frame::Run(run) = frame::decode(body).unwrap() else { return };
        let (seed, task) = (self.seed, run.assignment(&mut Default::default()).unwrap().spec.id);
        assert!(self.open.contains(&task), "seed {seed}: {task} runs after its report");
        assert!(self.begun.insert(task), "seed {seed}: {task} runs twice");
        let process = self.processes.get_mut(&id).unwrap();
        assert!(!process.is_ending, "seed {seed}: a kill may hit {task}");
        assert_eq!(process.run.replace((run.seq, task)), None, "seed {seed}");
    }

    fn id_of(&self, runner: &Arc<Runner>) -> RunnerId {
        let is_it = |process: &Process| process.runner.iter().any(|own| Arc::ptr_eq(own, runner));
        *self.processes.iter().find(|(_, process)| is_it(process)).unwrap().0
    }

    fn perform(&mut self, act: Act) {
        match act {
            Act::Start(id) => drop(self.processes.insert(id, Process::default())),
            Act::Send(runner, bytes) => {
                let mut frames = FrameReader::new(&bytes[..], bytes.len());
                while let Some(body) = frames.read_body().unwrap() {
                    self.receive(self.id_of(&runner), body);
                }
            }
            Act::Kill(Host::Process(runner)) | Act::Close(Host::Process(runner)) => {
                let id = self.id_of(&runner);
                self.processes.get_mut(&id).unwrap().is_ending = true;
            }
            Act::End(ended) => {
                let (seed, task) = (self.seed, ended.task);
                assert!(self.open.remove(&task), "seed {seed}: {task} has a second report");
                let (kind, is_right) = match &ended.report {
                    Report::Value(value) => ("value", value.body == task.to_bytes()[..]),
                    Report::TimedOut(_) => ("timeout", has_timeout(task)),
                    Report::Crashed(why) if why == "cancelled" => {
                        ("cancelled", self.cancelled.contains(&task))
                    }
                    Report::Crashed(why) if why == "died" => ("death", self.begun.contains(&task)),
                    Report::NotLoaded(why) => {
                        ("death", why.message.starts_with("no runner could be"))
                    }
                    _ => ("other", false),
                };
                assert!(is_right, "seed {seed}: {task} ends with {:?}", ended.report);
                self.seen.insert(kind);
            }
            _ => {}
        }
    }
}

#[test]
fn in_any_order_each_attempt_gets_one_report_and_no_slot_leaks() {
    let mut seen = BTreeSet::new();
    for seed in 0..200 {
        let mut scenario = Scenario::new(seed);
        (0..400).for_each(|_| scenario.step(true));
        let ends = (0..20_000).any(|_| {
            scenario.step(false);
            scenario.open.is_empty()
        });
        assert!(ends, "seed {seed}: no report for {:?}", scenario.open);
        assert!(!scenario.pool.has_work() && scenario.pool.busy == 0, "seed {seed}");
        seen.append(&mut scenario.seen);
    }
    assert_eq!(seen, ["batch", "cancelled", "death", "taken back", "timeout", "value"].into());
}
