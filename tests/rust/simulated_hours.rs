//! The hours find each planted bug, and nothing without one.

use hustings_sim::bugs::Bug;
use hustings_sim::hours::{Broken, HoursRun, HoursSpec, run};
use std::collections::BTreeMap;

fn ran(seed: u64, hours: f64, bug: Option<Bug>) -> HoursRun {
    run(&HoursSpec { hours, seed, bug }).unwrap()
}

#[test]
fn no_run_is_created_twice_or_forgotten_and_no_task_starts_before_its_inputs() {
    let mut faults = BTreeMap::new();
    for seed in 0..4 {
        let run = ran(seed, 25.0, None);
        assert!(run.findings.is_empty(), "seed {seed}: {:#?}", run.findings);
        assert!(run.runs.created > 1_000 && run.waiting > 500, "seed {seed}: {run:?}");
        assert!(run.suspensions > 100 && run.cache_hits > 100, "seed {seed}: {run:?}");
        assert!(run.forced_resumes > 10 && run.most_held > 2, "seed {seed}: {run:?}");
        assert!(run.refusals > 500 && run.children_again > 30, "seed {seed}: {run:?}");
        assert!(run.last_rounds > 30, "seed {seed}: {run:?}");
        assert!(run.most_sharing >= 16, "seed {seed}: {run:?}");
        for (kind, count) in run.faults {
            *faults.entry(kind).or_insert(0) += count;
        }
    }
    assert!(faults.len() == 6, "{faults:?}");
}

#[test]
fn the_same_seed_writes_the_same_log() {
    assert_eq!(ran(3, 5.0, None), ran(3, 5.0, None));
    assert_ne!(ran(3, 5.0, None).trace, ran(4, 5.0, None).trace);
}

#[test]
fn each_planted_bug_is_found_for_what_it_is() {
    for (bug, kind) in [
        (Bug::RunTwice, Broken::CreatedTwice),
        (Bug::MissedRunForgotten, Broken::Forgotten),
        (Bug::InputsIgnored, Broken::BeforeInputs),
        (Bug::FailedInputIgnored, Broken::BeforeInputs),
        (Bug::LimitIgnored, Broken::OverLimit),
        (Bug::SharedCrashCounts, Broken::Lost),
        (Bug::FailedStartCounts, Broken::Lost),
        (Bug::LimitReordered, Broken::OverLimit),
        (Bug::ReplacedNotAwaited, Broken::OverLimit),
        (Bug::CacheIgnored, Broken::AgainstCache),
        (Bug::ArgumentsNotKeyed, Broken::AgainstCache),
        (Bug::JoinedCallHeld, Broken::AgainstCache),
        (Bug::ForceForgotten, Broken::AgainstJournal),
        (Bug::UnreadExpires, Broken::Lost),
        (Bug::ResumeForgotten, Broken::Lost),
        (Bug::TimeLeftIgnored, Broken::OverLimit),
        (Bug::RetriedOnSameNode, Broken::AgainstRule),
        (Bug::RefusalCounts, Broken::AgainstRule),
        (Bug::StepFailuresDropped, Broken::AgainstJournal),
        (Bug::ChildNamedByAttempt, Broken::AgainstJournal),
        (Bug::OwnSignalIdDropped, Broken::AgainstJournal),
        (Bug::ChildNotJournaled, Broken::AgainstJournal),
        (Bug::SleepShortened, Broken::AgainstJournal),
        (Bug::EarlySignalLost, Broken::Lost),
        (Bug::SignalOvertakes, Broken::AgainstJournal),
        (Bug::RoundLosesSignals, Broken::Lost),
        (Bug::LateStepDropped, Broken::AgainstJournal),
    ] {
        let found = (0..20).find(|seed| {
            ran(*seed, 10.0, Some(bug)).findings.iter().any(|finding| finding.kind == kind)
        });
        assert!(found.is_some(), "{bug:?}");
    }
}

#[test]
fn hours_have_bounds() {
    for hours in [0.0, f64::NAN, 1e9] {
        let error = run(&HoursSpec { hours, seed: 0, bug: None }).unwrap_err().to_string();
        assert!(error.contains("hours"), "{error}");
    }
}

#[test]
fn a_node_that_was_started_again_has_lost_its_attempts_whoever_leads_then() {
    // Its leader was gone before the log had the node's new start.
    assert_eq!(ran(28, 100.0, None).findings, []);
}
