//! Simulates many hours of large values under faults, one hour for each seed: `value_hours FIRST_SEED HOURS`.

#![allow(clippy::unwrap_used, reason = "a check that cannot go on has failed")]

#[path = "../tests/rust/value_scenarios.rs"]
mod value_scenarios;

use hustings_sim::Spec;
use std::time::Duration;
use value_scenarios::{FATES, STORE_BYTES, checked, spec};

/// Seeds in a row with the same faults. Together they cover all sizes of the cluster.
const SEEDS_PER_FATE: u64 = 12;

/// Slows heartbeats, tasks and faults, which makes a virtual hour affordable.
fn slowed(mut spec: Spec) -> Spec {
    let secs = Duration::from_secs;
    spec.config.limits.blobs_bytes = STORE_BYTES / 4;
    spec.config.limits.worker_lease = secs(9);
    let election = &mut spec.config.election;
    (election.heartbeat, election.score_period, election.lease) = (secs(1), secs(5), secs(4));
    (election.suspicion_min, election.suspicion_max) = (secs(3), secs(6));
    let (work, failures) = (spec.work.as_mut().unwrap(), spec.failures.as_mut().unwrap());
    (work.per_s, work.mean, work.connection, work.schedules) = (0.2, secs(8), secs(120), false);
    (failures.mtbf, failures.mttr) = (secs(240), secs(10));
    spec
}

fn main() {
    let numbers: Vec<u64> = std::env::args().filter_map(|word| word.parse().ok()).collect();
    let &[first, hours] = &numbers[..] else { panic!("usage: value_hours FIRST_SEED HOURS") };
    let mut tasks = 0;
    for seed in first..first + hours {
        let fate = FATES[(seed / SEEDS_PER_FATE) as usize % FATES.len()];
        let run = checked(slowed(spec(fate, seed, 3_600)), &format!("{fate:?}, seed {seed}"));
        tasks += run.verdict.accepted;
        println!("{fate:?}, seed {seed}: {:?}, {tasks} tasks so far", run.values);
    }
}
