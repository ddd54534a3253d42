//! Simulates clusters whose tasks have large arguments and results, with a small store and with faults.

use crate::integration::simulation::{self, secs};
use hustings::sim::bugs::{Bug, VALUE_BUGS};
use hustings::sim::failures::{FAILURE_KINDS, FailureKind};
use hustings::sim::work::{LARGE, Work};
use hustings::sim::{Run, Spec, simulate};

/// The store holds about 25 values.
const STORE_BYTES: u64 = 64 << 10;

/// What happens to the voters.
#[derive(Clone, Copy, Debug)]
enum Fate {
    /// Any fault; a restarted voter has its data.
    Faults,
    /// Voters in memory are restarted one after the other, each as soon as the last one is ready.
    RollingRestarts,
    /// Any fault, also of the disks. A voter with a damaged log is replaced.
    FailingDisks,
}

const FATES: [Fate; 3] = [Fate::Faults, Fate::RollingRestarts, Fate::FailingDisks];

fn spec(fate: Fate, seed: u64, seconds: f64) -> Spec {
    let (nodes, workers) = (3 + 2 * (seed as usize % 2), seed as usize % 3);
    // Long tasks make the arguments pile up.
    let work = Some(Work { large: 0.6, per_s: 3.0, mean: secs(1.5), ..Work::default() });
    let chaos = simulation::chaos(nodes, seed, seconds);
    let mut spec = Spec { workers, work, writes: 0.0, reads: 0.0, disk: true, ..chaos };
    spec.config.limits.payload_bytes = LARGE - 1;
    spec.config.limits.blobs_bytes = STORE_BYTES;
    let failures = spec.failures.as_mut().unwrap();
    match fate {
        Fate::Faults => failures.spare_majority = seed % 4 < 2,
        Fate::RollingRestarts => {
            (spec.disk, failures.spare_majority) = (false, true);
            failures.kinds = vec![FailureKind::Kill];
        }
        Fate::FailingDisks => {
            (spec.storage, failures.spare_majority) = (true, seed % 4 < 2);
            failures.kinds = FAILURE_KINDS.iter().map(|(_, kind)| *kind).collect();
        }
    }
    spec
}

fn checked(spec: Spec, what: &str) -> Run {
    let run = simulate(spec).unwrap();
    assert!(run.violations.is_empty(), "{what}: {:#?}", run.violations);
    assert!(run.drained.is_some() && run.verdict.accepted > 0, "{what}: {:?}", run.verdict);
    run
}

#[test]
fn large_values_keep_their_promises_whatever_fails() {
    for fate in FATES {
        let run = |seed| checked(spec(fate, seed, 90.0), &format!("{fate:?}, seed {seed}")).values;
        let all: Vec<_> = (0..4).map(run).collect();
        eprintln!("{fate:?}: {all:?}");
        assert!(all.iter().all(|values| values.stored > 0 && values.downloaded > 0), "{all:?}");
        assert!(all.iter().any(|values| values.repaired > 0), "no copy was missing: {all:?}");
        assert!(all.iter().any(|values| values.refused > 0), "no store was full: {all:?}");
    }
}

#[test]
fn a_seed_with_large_values_replays_to_the_last_message() {
    for fate in FATES {
        let told = || {
            let run = simulate(spec(fate, 1, 20.0)).unwrap();
            (run.trace, run.messages, run.values, run.task_rows)
        };
        assert!(told() == told(), "{fate:?}");
    }
}

#[test]
fn every_bug_planted_among_large_values_is_seen() {
    let hunt = |bug: Bug, seed| {
        let spec = spec(FATES[seed as usize % 2], seed, 60.0);
        let run = simulate(Spec { bug: Some(bug), stop_at_violation: true, ..spec }).unwrap();
        run.violations.into_iter().find(|violation| violation.promise == "G19").map(|v| (seed, v))
    };
    for (name, bug) in VALUE_BUGS {
        let found = (0..50).find_map(|seed| hunt(*bug, seed));
        let (seed, violation) = found.unwrap_or_else(|| panic!("{name} was not seen"));
        eprintln!("{name}: seed {seed}: {}", violation.problem);
    }
}

/// The same with slow heartbeats, tasks and faults, which make a virtual hour affordable.
fn slowed(mut spec: Spec) -> Spec {
    spec.config.limits.blobs_bytes = STORE_BYTES / 2;
    let election = &mut spec.config.election;
    (election.heartbeat, election.score_period) = (secs(0.5), secs(1.0));
    (election.suspicion_min, election.suspicion_max) = (secs(2.0), secs(6.0));
    election.lease = secs(3.0);
    let (work, failures) = (spec.work.as_mut().unwrap(), spec.failures.as_mut().unwrap());
    (work.per_s, work.mean) = (0.5, secs(3.0));
    (failures.mtbf, failures.mttr) = (secs(120.0), secs(10.0));
    spec
}

/// `make sim-values` runs this, with `HOURS` and `SEED`.
#[test]
#[ignore = "takes long"]
fn large_values_keep_their_promises_for_many_hours() {
    let setting = |name| std::env::var(name).unwrap().parse::<u64>().unwrap();
    let (first, mut tasks) = (setting("SEED"), 0);
    for seed in first..first + setting("HOURS") {
        let fate = FATES[(seed / 12) as usize % FATES.len()];
        let run = checked(slowed(spec(fate, seed, 3_600.0)), &format!("{fate:?}, seed {seed}"));
        tasks += run.verdict.accepted;
        eprintln!("{fate:?}, seed {seed}: {:?}, {tasks} tasks so far", run.values);
    }
}
