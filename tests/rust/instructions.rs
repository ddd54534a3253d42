//! Limits the cost of a task in CPU instructions, counted by callgrind. Unlike time, this number does not depend on the
//! load of the machine.
//!
//! Every workload runs twice, the second time with more tasks, and the difference is counted. So the cost of starting
//! does not matter. `make test-rust ONLY="instructions --nocapture"` prints the counts. If you make a task cheaper,
//! lower its limit. If you must make it more expensive, say why.

use hustings_core::ids::{FencingToken, FunctionHash, NodeId, SessionId, TaskId};
use hustings_core::state::ClusterState;
use hustings_core::state::command::{
    Batch, Codec, Command, FunctionRef, Member, Payload, Report, TaskSpec,
};
use hustings_sim::scheduler::workload::{Sizes, Workload};
use hustings_sim::scheduler::{SchedulerSpec, run};
use hustings_sim::work::Work;
use hustings_sim::{Spec, simulate};
use std::collections::BTreeMap;
use std::process::Command as Process;
use std::sync::Arc;
use std::time::Duration;

/// The workload for a run under callgrind, and its number of tasks.
const CHOICE: &str = "HUSTINGS_COUNTED";

struct Bound {
    workload: &'static str,
    /// Number of tasks in the shorter and in the longer run.
    tasks: (usize, usize),
    /// Most instructions for each task, in the test profile.
    most: f64,
}

/// At most 10 % above the measured values: 57 760, 17 116, 814 548 and 43 830 (Rust 1.100, valgrind 3.19). The count
/// of `commit` follows the trace of its seed, so a change of the first entries moves it by several percent.
const BOUNDS: &[Bound] = &[
    Bound { workload: "core", tasks: (500, 2_000), most: 58_000.0 },
    Bound { workload: "entry", tasks: (2_560, 12_800), most: 18_000.0 },
    Bound { workload: "commit", tasks: (100, 400), most: 820_000.0 },
    Bound { workload: "heartbeat", tasks: (1_000, 3_000), most: 45_000.0 },
];

/// The core alone: a leader with three workers, and the replicated state. Tasks arrive one after the other.
fn core(tasks: usize) {
    let mean = Duration::from_millis(1);
    let (sizes, rho) = (Sizes::Constant, Some(0.8));
    let workload = Workload { tasks, sizes, mean, rho, ..Workload::default() };
    let spec =
        SchedulerSpec { machines: 3, seed: 1, workload, detail: false, ..SchedulerSpec::default() };
    assert_eq!(run(&spec).unwrap().figures.finished, tasks);
}

/// The work of one voter for entries of 256 commands, from submission to acknowledgement: encode, decode, measure and
/// apply.
fn entry(tasks: usize) {
    const PER_ENTRY: usize = 256;
    let (node, session) = (NodeId(1), SessionId(9));
    let mut state = ClusterState::default();
    let mut index = 1;
    let member = Member { id: node, slots: 1, ..Member::default() };
    state.apply(index, &Batch { at_ms: 1, commands: vec![Command::Admit(member)] });
    let mut say = |commands: Vec<Command>| {
        let batch = Batch::decode(Batch { at_ms: 1, commands }.encode()).unwrap();
        assert!(batch.size() > 0);
        index += 1;
        state.apply(index, &batch);
        index
    };
    let function = FunctionRef::new("app.tasks.nothing".into(), FunctionHash(1));
    for first in (0..tasks).step_by(PER_ENTRY) {
        let ids: Vec<TaskId> = (first..first + PER_ENTRY).map(|i| TaskId(i as u128 + 1)).collect();
        let submit = |id: &TaskId| Command::Submit {
            spec: Arc::new(TaskSpec {
                payload: vec![b'x'; 30].into(),
                ..TaskSpec::new(*id, session, function.clone())
            }),
            to: Some(node),
        };
        let at = say(ids.iter().map(submit).collect());
        let complete = |(place, id): (usize, &TaskId)| Command::Complete {
            task: *id,
            token: FencingToken::new(at, place),
            node,
            report: Report::Value(Payload::inline(Codec::Json, vec![b'1'; 5].into())),
            output: Vec::new().into(),
        };
        say(ids.iter().enumerate().map(complete).collect());
        say(vec![Command::Acknowledge { session, tasks: ids }]);
    }
    assert_eq!((state.live().len(), state.counters().succeeded), (0, tasks as u64));
}

/// Single tasks through three voters: client, task loop, log, replication, outcome. No tasks share an entry. Links,
/// clocks and runners are simulated. Most of the count is the simulation itself, which checks all promises after every
/// fact, so only a large regression shows here.
fn commit(tasks: usize) {
    let seconds = 5.0;
    let work = Work {
        per_s: tasks as f64 / seconds,
        clients: 1,
        mean: Duration::from_millis(1),
        raise: 0.0,
        crash: 0.0,
        cancel: 0.0,
        again: 0.0,
        connection: Duration::from_hours(1),
        ..Work::default()
    };
    let duration = Duration::from_secs_f64(seconds);
    let spec =
        Spec { nodes: 3, seed: 1, duration, writes: 0.0, work: Some(work), ..Spec::default() };
    let run = simulate(spec).unwrap();
    assert!(run.verdict.findings.is_empty() && run.verdict.accepted > 0, "{:?}", run.verdict);
}

/// Five idle voters, for as long as their leader takes to send so many heartbeats, which stand for the tasks here.
fn heartbeat(count: usize) {
    let spec = Spec { nodes: 5, seed: 1, writes: 0.0, ..Spec::default() };
    let duration = spec.config.election.heartbeat * (count / 4) as u32;
    assert!(simulate(Spec { duration, ..spec }).unwrap().violations.is_empty());
}

fn perform(workload: &str, tasks: usize) {
    match workload {
        "core" => core(tasks),
        "entry" => entry(tasks),
        "commit" => commit(tasks),
        "heartbeat" => heartbeat(tasks),
        other => panic!("no workload {other:?}"),
    }
}

/// Under callgrind, runs the chosen workload. In a normal test run, runs each workload once with few tasks.
#[test]
fn a_workload_runs() {
    match std::env::var(CHOICE) {
        Ok(choice) => {
            let (workload, tasks) = choice.split_once(':').unwrap();
            perform(workload, tasks.parse().unwrap());
        }
        Err(_) => BOUNDS.iter().for_each(|bound| perform(bound.workload, bound.tasks.0)),
    }
}

/// Number of instructions of a whole process that runs one workload.
fn count(workload: &str, tasks: usize) -> f64 {
    let out = Process::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", "instructions::a_workload_runs", "--test-threads=1"])
        .env(CHOICE, format!("{workload}:{tasks}"))
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&out.stderr);
    assert!(out.status.success(), "{workload}: {said}{}", String::from_utf8_lossy(&out.stdout));
    assert!(String::from_utf8_lossy(&out.stdout).contains("1 passed"), "{workload} did not run");
    let line = said.lines().find_map(|line| line.split_once("Collected : "));
    let (_, number) = line.unwrap_or_else(|| panic!("callgrind counted nothing: {said}"));
    number.trim().parse().unwrap()
}

#[test]
fn tasks_cost_no_more_instructions_than_written() {
    let version = Process::new("valgrind").arg("--version").output();
    let version = version.expect("valgrind is missing; install the package valgrind").stdout;
    let version = String::from_utf8_lossy(&version).trim().to_owned();
    let mut dearer = BTreeMap::new();
    for Bound { workload, tasks: (few, many), most } in BOUNDS {
        let per_task = (count(workload, *many) - count(workload, *few)) / (many - few) as f64;
        eprintln!("{version}: {workload}: {per_task:.0} instructions a task, at most {most:.0}");
        if per_task > *most {
            dearer.insert(*workload, (per_task, *most));
        }
    }
    assert!(dearer.is_empty(), "dearer than their bounds (counted, bound): {dearer:?}");
}
