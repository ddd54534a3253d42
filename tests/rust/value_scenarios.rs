//! Simulated clusters whose tasks have large arguments and results, with a small store and with faults. The tests and
//! the suite `sim-values` share them.

use hustings_sim::failures::{FailureKind, Failures};
use hustings_sim::loads::Loads;
use hustings_sim::work::{LARGE, Work};
use hustings_sim::{Run, Spec, simulate};
use std::time::Duration;
use strum::VariantArray;

/// The store holds about 25 values.
pub(crate) const STORE_BYTES: u64 = 64 << 10;

/// The faults that a scenario injects into the voters.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FaultScenario {
    /// Any fault; a restarted voter has its data.
    Faults,
    /// Voters in memory are restarted one after the other, each as soon as the last one is ready.
    RollingRestarts,
    /// Any fault, also of the disks. A voter with a damaged log is replaced.
    FailingDisks,
}

pub(crate) const FATES: [FaultScenario; 3] =
    [FaultScenario::Faults, FaultScenario::RollingRestarts, FaultScenario::FailingDisks];

pub(crate) fn spec(fate: FaultScenario, seed: u64, seconds: u64) -> Spec {
    let (nodes, workers) = (3 + 2 * (seed as usize % 2), seed as usize % 3);
    // Long tasks make the arguments pile up.
    let mean = Duration::from_millis(1_500);
    let work = Some(Work { large: 0.6, per_s: 3.0, mean, ..Work::default() });
    let kinds = || FailureKind::VARIANTS.iter().copied();
    let mut failures = Failures {
        mtbf: Duration::from_secs(8),
        mttr: Duration::from_millis(1_500),
        kinds: kinds().filter(|kind| !kind.needs_disk()).collect(),
        spare_majority: seed % 4 < 2,
        seed,
    };
    let mut spec = Spec {
        nodes,
        workers,
        seed,
        work,
        duration: Duration::from_secs(seconds),
        loads: (0..nodes as u64).map(|n| Loads::noise(0.6, 0.2, seed ^ n).unwrap()).collect(),
        writes: 0.0,
        ..Spec::default()
    };
    spec.config.limits.payload_bytes = LARGE - 1;
    spec.config.limits.blobs_bytes = STORE_BYTES;
    match fate {
        FaultScenario::Faults => {}
        FaultScenario::RollingRestarts => {
            (spec.disk, failures.spare_majority) = (false, true);
            failures.kinds = vec![FailureKind::Kill];
        }
        FaultScenario::FailingDisks => (spec.storage, failures.kinds) = (true, kinds().collect()),
    }
    Spec { failures: Some(failures), ..spec }
}

/// Runs the simulation, and panics if it breaks a promise or does not finish its tasks.
pub(crate) fn checked(spec: Spec, what: &str) -> Run {
    let run = simulate(spec).unwrap();
    assert!(run.violations.is_empty(), "{what}: {:#?}", run.violations);
    assert!(run.drained.is_some() && run.verdict.accepted > 0, "{what}: {:?}", run.verdict);
    run
}
