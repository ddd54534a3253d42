//! Checks the promises about large values in the simulator.

use crate::simulation::assert_seen;
use crate::value_scenarios::{FATES, FaultScenario, STORE_BYTES, checked, spec};
use hustings_sim::bugs::{Bug, STORE_BUGS, VALUE_BUGS};
use hustings_sim::{Spec, simulate};
use std::time::Duration;

#[test]
fn large_values_keep_their_promises_whatever_fails() {
    for fate in FATES {
        let run = |(seed, store_bytes)| {
            let mut spec = spec(fate, seed, 90);
            spec.config.limits.blobs_bytes = store_bytes;
            // With odd seeds, a result goes as soon as its future has gone.
            spec.config.limits.dropped_bytes = seed % 2;
            checked(spec, &format!("{fate:?}, seed {seed}")).values
        };
        // The usual store fills up only with some seeds.
        let stores = [STORE_BYTES, STORE_BYTES, STORE_BYTES, STORE_BYTES, STORE_BYTES / 4];
        let all: Vec<_> = (0..).zip(stores).map(run).collect();
        eprintln!("{fate:?}: {all:?}");
        assert!(all.iter().all(|values| values.stored > 0 && values.downloaded > 0), "{all:?}");
        assert!(all.iter().any(|values| values.repaired > 0), "no copy was missing: {all:?}");
        assert!(all.iter().any(|values| values.refused > 0), "no store was full: {all:?}");
    }
}

/// Each scenario with so many seeds, or with as many as the environment variable says.
fn cases(variable: &str, seeds: u64) -> impl Iterator<Item = (FaultScenario, u64)> {
    let seeds = std::env::var(variable).map_or(seeds, |count| count.parse().unwrap());
    FATES.into_iter().flat_map(move |fate| (0..seeds).map(move |seed| (fate, seed)))
}

/// Most tasks share a limit and wait for others, and the store is often full.
fn with_limit(mut spec: Spec) -> Spec {
    spec.config.limits.blobs_bytes = STORE_BYTES / 4;
    let work = spec.work.as_mut().unwrap();
    (work.limited, work.waits, work.large, work.schedules) = (0.9, 0.6, 0.9, false);
    (work.per_s, work.mean) = (15.0, Duration::from_millis(200));
    spec.duration = Duration::from_secs(15);
    spec
}

#[test]
fn tasks_that_share_a_limit_end_although_the_store_is_full() {
    let mut refused = 0;
    for (fate, seed) in cases("LIMIT_SEEDS", 2) {
        let run = checked(with_limit(spec(fate, seed, 15)), &format!("{fate:?}, seed {seed}"));
        refused += run.values.refused;
    }
    assert!(refused > 0, "no store was full");
}

#[test]
fn an_upload_that_ends_while_the_lease_has_lapsed_frees_its_room() {
    // Few seeds end an upload then, and let that leader stay.
    checked(with_limit(spec(FATES[0], 78, 15)), "seed 78");
}

/// Many results are passed on, so their downloads are deferred.
fn with_held_futures(mut spec: Spec) -> Spec {
    let work = spec.work.as_mut().unwrap();
    (work.waits, work.large) = (0.9, 0.9);
    spec
}

#[test]
fn results_whose_downloads_are_deferred_stay_readable() {
    let (mut deferred, mut recalled) = (0, 0);
    for (fate, seed) in cases("HELD_SEEDS", 2) {
        let mut spec = with_held_futures(spec(fate, seed, 60));
        if seed % 2 == 1 {
            spec = with_store(spec);
        }
        let values = checked(spec, &format!("{fate:?}, seed {seed}")).values;
        (deferred, recalled) = (deferred + values.deferred, recalled + values.recalled);
    }
    assert!(0 < recalled && recalled < deferred, "{recalled} of {deferred} were recalled");
}

fn with_store(mut spec: Spec) -> Spec {
    spec.config.external_store = "/simulated".to_owned();
    spec
}

#[test]
fn large_values_keep_their_promises_in_a_failing_external_store() {
    for (fate, seed) in cases("STORE_SEEDS", 3) {
        let values =
            checked(with_store(spec(fate, seed, 90)), &format!("{fate:?}, seed {seed}")).values;
        assert!(
            values.stored > 0 && values.downloaded > 0 && values.store_failures > 0,
            "{values:?}"
        );
    }
}

/// Most tasks are cached calls, whose results would take several times the room of the store.
fn with_cache(spec: Spec) -> Spec {
    let mut spec = with_store(spec);
    spec.config.limits.blobs_bytes = 100 * STORE_BYTES;
    let work = spec.work.as_mut().unwrap();
    (work.cached, work.large, work.schedules) = (0.9, 0.9, false);
    (work.per_s, work.mean) = (6.0, Duration::from_millis(200));
    spec
}

fn with_little_room(spec: Spec) -> Spec {
    Spec { store_bytes: Some(2 * STORE_BYTES), ..with_cache(spec) }
}

fn with_expiry(spec: Spec) -> Spec {
    Spec { store_expiry: Some(Duration::from_secs(10)), ..with_cache(spec) }
}

#[test]
fn cached_calls_end_although_the_external_store_fills_up_and_loses_old_objects() {
    let (mut overflows, mut objects, mut markers) = (0, 0, 0);
    for (fate, seed) in cases("STORE_SEEDS", 3) {
        let spec = with_little_room(spec(fate, seed, 60));
        let spec = if seed % 2 == 0 { with_expiry(spec) } else { spec };
        let values = checked(spec, &format!("{fate:?}, seed {seed}")).values;
        overflows += values.store_overflows;
        objects += values.expired_objects;
        markers += values.expired_markers;
    }
    assert!(overflows > 0 && objects > 0 && markers > 0, "{:?}", (overflows, objects, markers));
}

#[test]
fn a_seed_with_large_values_replays_to_the_last_message() {
    for fate in FATES {
        let told = || {
            let run = simulate(spec(fate, 1, 20)).unwrap();
            (run.trace, run.messages, run.values, run.task_rows)
        };
        assert!(told() == told(), "{fate:?}");
    }
}

fn assert_all_seen(bugs: &[Bug]) {
    let hunt = |bug: Bug, seed: u64| {
        let spec = spec(FATES[seed as usize % 2], seed, 60);
        match bug {
            Bug::FullStoreIgnored => with_limit(spec),
            Bug::RecallSkipped => with_held_futures(spec),
            Bug::MarkerIgnored => with_cache(spec),
            Bug::HitUnchecked => with_expiry(spec),
            Bug::CacheFillsStore => with_little_room(spec),
            _ if STORE_BUGS.contains(&bug) => with_store(spec),
            _ => spec,
        }
    };
    for &bug in bugs {
        assert_seen(bug, 50, hunt, Some(if bug == Bug::FullStoreIgnored { "G7" } else { "G19" }));
    }
}

#[test]
fn every_bug_planted_among_large_values_is_seen() {
    assert_all_seen(VALUE_BUGS);
}

#[test]
fn every_bug_planted_in_the_external_store_is_seen() {
    assert_all_seen(STORE_BUGS);
}
