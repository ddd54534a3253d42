//! Simulates clusters that run tasks, with faults. No accepted task may be lost or have two outcomes.

use crate::simulated_faults::reigns_after;
use crate::simulation::{self, assert_nothing_seen, assert_seen, at, secs};
use crate::value_scenarios::checked;
use hustings_core::config::{Config, Placement};
use hustings_core::record::RecordKind;
use hustings_sim::bugs::{Bug, TASK_BUGS};
use hustings_sim::failures::FailureKind;
use hustings_sim::loads::Loads;
use hustings_sim::scheduler::workload::Workload;
use hustings_sim::scheduler::{self, SchedulerSpec};
use hustings_sim::script::{Action, Who};
use hustings_sim::work::Work;
use hustings_sim::{Run, Spec, simulate};
use strum::VariantArray;

fn calm(nodes: usize, workers: usize, seed: u64, seconds: f64) -> Spec {
    let work = Some(Work::default());
    let duration = secs(seconds);
    Spec { nodes, workers, seed, duration, work, writes: 0.0, ..Spec::default() }
}

/// All kinds of failures, at a high rate.
fn chaos(nodes: usize, workers: usize, seed: u64, seconds: f64) -> Spec {
    let work = Some(Work::default());
    Spec { workers, work, writes: 0.0, reads: 0.0, ..simulation::chaos(nodes, seed, seconds) }
}

fn check(spec: Spec, what: &str) -> Run {
    let run = checked(spec, what);
    assert!(run.verdict.findings.is_empty(), "{what}: {:#?}", run.verdict.findings);
    run
}

#[test]
fn a_calm_cluster_runs_every_task_once() {
    let run = check(calm(3, 2, 1, 60.0), "calm");
    eprintln!("{:?}, drained after {:?}", run.verdict, run.drained);
    assert!(run.verdict.submitted > 80, "{:?}", run.verdict);
}

#[test]
fn handovers_that_come_sooner_than_a_lease_ends_do_not_leave_tasks_on_a_silent_node() {
    let mut config = Config::profile("classic").unwrap();
    config.limits.worker_lease = secs(10.0);
    let work = Some(Work { per_s: 20.0, mean: secs(2.0), ..Work::default() });
    let script = vec![at(8.0, Action::Isolate(Who::Named("w1".into())))];
    let loads = (1..=5).map(|seed| Loads::noise(0.6, 0.1, seed).unwrap()).collect();
    let spec = Spec { config, work, script, loads, heal: false, ..calm(5, 1, 1, 45.0) };
    let run = simulate(spec).unwrap();
    let is_lost = run.rows.iter().any(|row| row.record.kind == RecordKind::MemberLost);
    assert!(is_lost, "{:#?}", run.reigns);
    assert!(reigns_after(&run, 33.0).len() >= 2, "handovers go on: {:#?}", run.reigns);
}

/// Bytes of the messages about tasks while this many workers join and have almost nothing to do.
fn said_to(workers: usize) -> f64 {
    let work = Some(Work { per_s: 1.0, clients: 1, ..Work::default() });
    let run = simulate(Spec { work, heal: false, ..calm(3, workers, 1, 5.0) }).unwrap();
    eprintln!("{workers} workers: {} messages, {} bytes", run.messages, run.task_bytes);
    run.task_bytes as f64
}

#[test]
fn what_a_leader_and_its_workers_say_grows_no_faster_than_the_cluster() {
    let (some, many) = (said_to(80), said_to(320));
    assert!(many < 5.0 * some, "four times the workers, {:.1} times the bytes", many / some);
}

#[test]
fn a_thousand_workers_lose_nothing_when_their_leaders_die() {
    let mut spec = SchedulerSpec {
        machines: 1_000,
        seed: 1,
        workload: Workload { tasks: 10_000, ..Workload::default() },
        elections: vec![secs(0.1), secs(0.4)],
        ..SchedulerSpec::default()
    };
    spec.config.steal.reach = f64::INFINITY;
    let run = scheduler::run(&spec).unwrap();
    let figures = &run.figures;
    assert_eq!((figures.finished, figures.failed), (figures.tasks, 0), "{figures:?}");
    assert!(run.verdict.findings.is_empty(), "{:?}", run.verdict.findings);
    assert!(figures.makespan.unwrap() >= figures.bound, "{figures:?}");
}

#[test]
fn tasks_keep_their_promises_whatever_fails() {
    for seed in 0..12 {
        let (nodes, workers) = ([3, 5, 7][seed as usize % 3], seed as usize % 4);
        let run = check(chaos(nodes, workers, seed, 120.0), &format!("seed {seed}"));
        eprintln!(
            "seed {seed} n={nodes}+{workers}: {:?} drained {:?}, {} messages",
            run.verdict, run.drained, run.messages
        );
    }
}

/// Voters on simulated disks, which fail too.
fn failing_disks(nodes: usize, workers: usize, seed: u64, seconds: f64) -> Spec {
    let mut spec = chaos(nodes, workers, seed, seconds);
    (spec.disk, spec.storage) = (true, true);
    if let Some(failures) = &mut spec.failures {
        failures.kinds = FailureKind::VARIANTS.to_vec();
        failures.spare_majority = seed.is_multiple_of(2);
    }
    spec
}

#[test]
fn tasks_keep_their_promises_when_disks_fail() {
    for seed in 0..8 {
        let (nodes, workers) = ([3, 5][seed as usize % 2], seed as usize % 3);
        let run = check(failing_disks(nodes, workers, seed, 90.0), &format!("seed {seed}"));
        eprintln!(
            "seed {seed} n={nodes}+{workers}: {:?} drained {:?}, {:?}",
            run.verdict, run.drained, run.faults
        );
    }
}

#[test]
fn a_seed_with_tasks_replays_to_the_last_message() {
    let told = |make: fn(usize, usize, u64, f64) -> Spec, seed| {
        let run = simulate(make(5, 2, seed, 30.0)).unwrap();
        (run.trace, run.messages, run.rows, run.task_rows)
    };
    for make in [chaos, failing_disks] {
        for seed in [3, 4] {
            assert!(told(make, seed) == told(make, seed), "seed {seed}");
        }
        assert_ne!(told(make, 3).0, told(make, 4).0);
    }
}

/// A simulation in which a bug of tasks can show.
fn hunt(bug: Bug, seed: u64) -> Spec {
    let nodes = 3 + 2 * (seed as usize % 2);
    let mut spec = Spec { disk: true, ..chaos(nodes, 2, seed, 60.0) };
    let work = spec.work.get_or_insert_default();
    (work.per_s, work.again) = (4.0, 0.2);
    if bug == Bug::LateAnswerTaken {
        work.stalls = 0.3;
    }
    if bug == Bug::StealWithoutLog {
        // Steals need overloaded nodes, and long times without a fault.
        work.per_s = 30.0;
        spec.config.placement = Placement::Random;
    }
    if let Some(failures) = &mut spec.failures {
        failures.spare_majority = false;
        if seed % 4 >= 2 {
            (failures.mtbf, failures.mttr) = (secs(4.0), secs(0.5));
            failures.kinds = vec![FailureKind::Kill, FailureKind::Freeze, FailureKind::Partition];
        }
    }
    if bug == Bug::SyncForgets {
        spec.storage = true;
        if let Some(failures) = &mut spec.failures {
            failures.kinds = vec![FailureKind::PowerCut, FailureKind::Torn, FailureKind::Kill];
        }
    }
    spec
}

fn bugs() -> Vec<Bug> {
    TASK_BUGS.iter().copied().chain([Bug::AckBeforeCommit]).collect()
}

#[test]
fn every_bug_planted_among_tasks_is_seen() {
    bugs().into_iter().for_each(|bug| assert_seen(bug, 200, hunt, None));
}

#[test]
fn without_a_bug_the_hunts_among_tasks_find_nothing() {
    assert_nothing_seen(&bugs(), 3, hunt);
}

/// Short tasks whose ids are often used again, on streams that often stall.
fn reordered(seed: u64, connection_s: f64) -> Spec {
    let (mean, connection) = (secs(0.01), secs(connection_s));
    let work = Work { per_s: 20.0, again: 0.6, stalls: 0.3, mean, connection, ..Work::default() };
    Spec { work: Some(work), ..calm(3, 0, seed, 20.0) }
}

#[test]
fn every_future_settles_once_however_the_streams_of_its_client_are_delayed() {
    for seed in 0..6 {
        let connection_s = [1e6, 1.0][seed as usize % 2];
        check(reordered(seed, connection_s), &format!("seed {seed}"));
    }
}

#[test]
fn a_future_that_takes_a_late_answer_for_its_own_is_seen_to_hang() {
    // A new connection would end the hang.
    let run = simulate(Spec { bug: Some(Bug::LateAnswerTaken), ..reordered(0, 1e6) }).unwrap();
    assert!(run.violations.iter().any(|broken| broken.promise == "G24"), "{:#?}", run.violations);
}

#[test]
fn impossible_task_simulations_are_refused_by_name() {
    let refused = |spec| simulate(spec).unwrap_err().to_string();
    let work = |change: fn(&mut Work)| {
        let mut work = Work::default();
        change(&mut work);
        refused(Spec { work: Some(work), ..Spec::default() })
    };
    assert!(work(|w| w.per_s = f64::NAN).starts_with("tasks_per_s: NaN"));
    assert!(work(|w| w.clients = 0).starts_with("clients: 0"));
    assert!(work(|w| w.slots = 0).starts_with("slots: 0"));
    assert!(refused(Spec { workers: 1, ..Spec::default() }).starts_with("workers: 1"));
    let spec = Spec { storage: false, ..failing_disks(3, 0, 1, 1.0) };
    assert!(refused(spec).starts_with("failures.kinds"));
}
