//! Simulates the loss of a majority, rolled-back and hung disks, and suspends. Once all faults have ended, the cluster
//! must lead and every future must settle.

use crate::simulation::{assert_seen, chaos, secs};
use hustings_sim::bugs::{Bug, RECOVERY_BUGS};
use hustings_sim::failures::{FailureKind, Failures};
use hustings_sim::work::Work;
use hustings_sim::{Run, Spec, simulate};

/// A simulation with the faults under which `bug` can show.
fn faults_for(bug: Bug, seed: u64) -> Spec {
    let (kinds, mtbf, mttr) = match bug {
        Bug::OlderLogContinued => (vec![FailureKind::Kill, FailureKind::Partition], 5.0, 2.0),
        Bug::RollbackIgnored => (vec![FailureKind::Rollback], 15.0, 2.0),
        Bug::HungDiskIgnored => (vec![FailureKind::HungDisk], 40.0, 20.0),
        _ => (vec![FailureKind::Suspend], 15.0, 5.0),
    };
    let on_disk = bug != Bug::OlderLogContinued;
    let spare_majority = matches!(bug, Bug::RollbackIgnored | Bug::HungDiskIgnored);
    let failures = Failures { mtbf: secs(mtbf), mttr: secs(mttr), kinds, spare_majority, seed };
    Spec {
        workers: 1,
        work: Some(Work::default()),
        writes: 0.0,
        reads: 0.0,
        disk: on_disk,
        storage: on_disk,
        failures: Some(failures),
        ..chaos(3 + 2 * (seed as usize % 2), seed, 60.0)
    }
}

fn count(runs: &[Run], fault: &str) -> u64 {
    runs.iter().filter_map(|run| run.faults.get(fault)).sum()
}

#[test]
fn after_these_faults_the_cluster_leads_and_every_future_settles() {
    for (bug, fault) in [
        (Bug::OlderLogContinued, "recovered"),
        (Bug::RollbackIgnored, "rolled back"),
        (Bug::HungDiskIgnored, "hung disk"),
        (Bug::SuspendNotCounted, "suspended"),
    ] {
        let runs: Vec<_> = (0..4).map(|seed| simulate(faults_for(bug, seed)).unwrap()).collect();
        for (seed, run) in runs.iter().enumerate() {
            assert!(run.violations.is_empty(), "{fault}, seed {seed}: {:#?}", run.violations);
            assert!(run.healed.is_some() && run.drained.is_some(), "{fault}, seed {seed}");
        }
        assert!(count(&runs, fault) > 0, "{fault} never happened: {:?}", runs[0].faults);
    }
}

#[test]
fn every_bug_planted_among_recoveries_is_seen() {
    RECOVERY_BUGS.iter().for_each(|bug| assert_seen(*bug, 50, faults_for, None));
}
