//! Checks batches step by step: the test plays the runner on real shared memory, and sets the time.

use super::*;
use crate::runner::batch::RunnerEnd;
use crate::runner::frame::{self, Frame, PROTOCOL, RunResult};
use crate::runner::streams::StreamLimits;
use crate::runner::subprocess::Runner;
use crate::runner::turns::Turn;
use crate::runner::{Act, PoolOptions};
use hustings_core::ids::SessionId;
use hustings_core::messages::Assignment;
use hustings_core::state::command::{Function, FunctionSource};
use hustings_core::task::{Codec, Marks, Payload, Report, TaskSpec};
use std::io::{PipeReader, PipeWriter, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Weak};

const ID: RunnerId = 1;
const NOW: MonotonicTime = MonotonicTime(1_000_000);

pub(super) fn options(slots: usize, max_tasks: u64) -> PoolOptions {
    let mut limits = hustings_core::config::Config::default().limits;
    (limits.max_tasks_per_runner, limits.waiting_parents) = (max_tasks, 1);
    PoolOptions {
        slots,
        argv: Vec::new(),
        env: Vec::new(),
        allow_pickle: false,
        payload_limit: 1 << 20,
        nice: 0,
        node: "n1".into(),
        output_limit: 0,
        stream: StreamLimits { items: 1, bytes: 1, idle: Duration::ZERO },
        limits,
        gpus: 0,
        threads: None,
        pauses: tokio::sync::mpsc::unbounded_channel().0,
    }
}

/// A roster with one slot. Task 0 has ended at once, and task 1 begins a batch.
struct Bench {
    roster: PoolState,
    runner: RunnerEnd,
    output: (PipeReader, PipeWriter),
    /// The run that the runner works on.
    seq: u64,
}

impl Bench {
    fn new() -> Self {
        Bench::with(0, |_| {})
    }

    /// Tasks 0 to 5, of which `change` changes task 3.
    fn with(max_tasks: u64, change: impl Fn(&mut TaskSpec)) -> Self {
        let options = options(1, max_tasks);
        let mut roster = PoolState::new(&options, Weak::new());
        let function = Arc::new(Function::new("f".into(), FunctionSource::Reference("m:f".into())));
        let attempts = (0..6).map(|id| {
            let mut spec = TaskSpec::new(TaskId(id), SessionId(1), function.to_ref());
            if id == 3 {
                change(&mut spec);
            }
            (
                Assignment {
                    spec: Arc::new(spec),
                    token: FencingToken(7),
                    attempt: 1,
                    end_by_ms: 0,
                },
                function.clone(),
            )
        });
        roster.accept(NOW, attempts.collect());
        let process = Runner::without_process(UnixStream::pair().unwrap().0);
        roster.on_spawned(NOW, ID, (process, Turn::take()));
        roster.on_ready(NOW, ID, PROTOCOL);
        let output = std::io::pipe().unwrap();
        let copy = || OwnedFd::from(output.1.try_clone().unwrap()).into();
        let runner = RunnerEnd::new([copy(), copy()]).unwrap();
        let Frame::CanBatch { descriptor } = runner.announcement() else { panic!() };
        roster.on_can_batch(ID, NodeEnd::map(std::process::id(), descriptor));
        let seq = roster.last_number;
        let mut bench = Bench { roster, runner, output, seq };
        assert!(bench.send_result(NOW));
        bench.roster.acts.clear();
        bench
    }

    /// The result comes over the socket. Returns true if another batch follows.
    fn send_result(&mut self, now: MonotonicTime) -> bool {
        let heard = (Report::Value(Payload::inline(Codec::Json, "sent".into())), Bytes::new());
        self.roster.on_done(now, ID, self.seq, heard);
        self.seq = self.roster.runners[&ID].busy.as_ref().map_or(0, |busy| busy.seq);
        self.roster.open_batch(ID)
    }

    /// The runner has this result. Returns the task that it goes on to.
    fn advance(&mut self, result: &str) -> Option<u128> {
        self.advance_marked(None, result)
    }

    fn advance_marked(&mut self, marked: Option<&Frame<'_>>, result: &str) -> Option<u128> {
        let result = RunResult::Value { codec: Codec::Json, body: result.as_bytes() };
        let body = self.runner.advance(self.seq, marked, result)?;
        let Ok(Frame::Run(run)) = frame::decode(&body) else { panic!("no run") };
        self.seq = run.seq;
        Some(run.assignment(&mut Default::default()).unwrap().spec.id.0)
    }

    fn advance_to_3(mut self) -> Self {
        assert_eq!([self.advance("one"), self.advance("two")], [Some(2), Some(3)]);
        self
    }

    /// The ends that were reported.
    fn ended(&self) -> Vec<String> {
        let ended = self.roster.acts.iter().filter_map(|act| match act {
            Act::End(ended) => Some((ended.task.0, &ended.report)),
            _ => None,
        });
        let words = |(task, report): (u128, &Report)| match report {
            Report::Value(value) => format!("{task}: {}", String::from_utf8_lossy(&value.body)),
            other => format!("{task}: {other:?}"),
        };
        ended.map(words).collect()
    }

    fn waiting(&self) -> Vec<u128> {
        self.roster.waiting.iter().map(|job| job.assignment.spec.id.0).collect()
    }
}

#[test]
fn a_result_keeps_its_own_marks_and_record_while_there_is_room_for_them() {
    let (mut bench, reads) = (Bench::new(), &vec![7; CAPACITY / 2][..]);
    let marked = |seq| Frame::Marked { seq, marks: Marks(2), reads };
    assert_eq!(bench.advance_marked(Some(&marked(bench.seq)), "one"), Some(2));
    assert_eq!(bench.advance("two"), Some(3));
    assert_eq!(bench.advance_marked(Some(&marked(bench.seq)), "three"), None);
    bench.send_result(NOW);
    let found = bench.roster.acts.iter().filter_map(|act| {
        let Act::End(ended) = act else { return None };
        let Report::Value(value) = &ended.report else { return None };
        Some((value.marks, value.reads.as_ref().map(|reads| &reads.encoded[..])))
    });
    assert!(found.eq([(Marks(2), Some(reads)), (Marks::NONE, None), (Marks::NONE, None)]));
}

#[test]
fn each_attempt_of_a_batch_ends_once_with_its_own_result() {
    let mut bench = Bench::new().advance_to_3();
    assert!(bench.send_result(NOW), "the rest is the next batch");
    assert_eq!([bench.advance("four"), bench.advance("five")], [Some(5), None]);
    assert!(!bench.send_result(NOW));
    assert_eq!(bench.ended(), ["1: one", "2: two", "3: sent", "4: four", "5: sent"]);
    assert!(!bench.roster.has_work());
}

#[test]
fn a_death_costs_only_the_attempt_that_ran() {
    let mut bench = Bench::new().advance_to_3();
    bench.roster.on_dead(NOW, ID, ("died".into(), Bytes::new()));
    assert_eq!(bench.ended(), ["1: one", "2: two", r#"3: Crashed("died")"#]);
    assert_eq!(bench.waiting(), [4, 5]);
}

#[test]
fn only_what_has_not_started_is_taken_back_and_it_never_starts() {
    for task in 1..=5 {
        let mut bench = Bench::new().advance_to_3();
        assert_eq!(bench.roster.take_back(NOW, TaskId(task), FencingToken(7)), task > 3);
        assert_eq!((bench.advance("three"), bench.roster.running()), (None, vec![TaskId(3)]));
        assert!(!bench.waiting().contains(&task));
    }
}

#[test]
fn a_kill_hits_no_other_attempt_of_the_batch() {
    for task in 1..=5 {
        let mut bench = Bench::new().advance_to_3();
        bench.roster.kill(NOW, TaskId(task), FencingToken(7));
        assert_eq!(bench.roster.acts.iter().any(|act| matches!(act, Act::Ask(_))), task == 3);
        assert_eq!(bench.ended().contains(&format!(r#"{task}: Crashed("cancelled")"#)), task > 3);
        assert_eq!(bench.advance("three"), None);
    }
}

#[test]
fn output_and_large_results_end_a_batch() {
    let mut bench = Bench::new();
    assert_eq!(bench.advance(&"x".repeat(CAPACITY / 2)), Some(2));
    assert_eq!(bench.advance(&"x".repeat(CAPACITY / 2)), None);
    let mut bench = Bench::new().advance_to_3();
    bench.output.1.write_all(b"printed").unwrap();
    assert_eq!(bench.advance("three"), None);
}

#[test]
fn the_attempt_that_runs_is_the_one_that_times_out_or_pauses() {
    let mut bench = Bench::with(0, |spec| spec.timeout_ms = 10).advance_to_3();
    assert_eq!(bench.roster.pause(NOW, ID), Ok(()));
    assert!(bench.roster.acts.iter().any(|act| matches!(act, Act::Pause { task: TaskId(3), .. })));
    let later = NOW.after(Duration::from_secs(2));
    bench.roster.expire(later);
    bench.roster.on_dead(later, ID, ("killed".into(), Bytes::new()));
    assert_eq!(bench.ended(), ["1: one", "2: two", "3: TimedOut(10)"]);
}

#[test]
fn a_node_that_stops_or_renews_its_runners_starts_no_more_of_a_batch() {
    let mut bench = Bench::new().advance_to_3();
    bench.roster.hand_back(NOW);
    assert_eq!(bench.ended(), ["1: one", "2: two", "4: Stopped", "5: Stopped"]);
    let mut bench = Bench::new().advance_to_3();
    assert_eq!(bench.roster.close(NOW, false), [4, 5, 3].map(TaskId));
    let mut bench = Bench::new().advance_to_3();
    bench.roster.renew(NOW);
    assert_eq!((bench.advance("three"), bench.waiting()), (None, vec![4, 5]));
}

#[test]
fn a_batch_keeps_the_limits_of_its_runner_and_follows_only_short_attempts() {
    assert_eq!(Bench::with(3, |_| {}).waiting(), [3, 4, 5]);
    assert_eq!(Bench::with(0, |spec| spec.memory = 1 << 30).waiting(), [3, 4, 5]);
    assert_eq!(Bench::with(0, |spec| spec.payload = vec![0; CAPACITY].into()).waiting(), [3, 4, 5]);
    assert!(!Bench::new().send_result(NOW.after(BATCH_TIME)));
}
