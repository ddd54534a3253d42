//! Checks the promises about large values in the simulator.

use crate::value_scenarios::{FATES, STORE_BYTES, checked, spec};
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
    let seeds = std::env::var("LIMIT_SEEDS").map_or(2, |count| count.parse().unwrap());
    let mut refused = 0;
    for (fate, seed) in FATES.into_iter().flat_map(|fate| (0..seeds).map(move |seed| (fate, seed)))
    {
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
    let seeds = std::env::var("HELD_SEEDS").map_or(2, |count| count.parse().unwrap());
    let (mut deferred, mut recalled) = (0, 0);
    for (fate, seed) in FATES.into_iter().flat_map(|fate| (0..seeds).map(move |seed| (fate, seed)))
    {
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
    let seeds = std::env::var("STORE_SEEDS").map_or(3, |count| count.parse().unwrap());
    for (fate, seed) in FATES.into_iter().flat_map(|fate| (0..seeds).map(move |seed| (fate, seed)))
    {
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
    let seeds = std::env::var("STORE_SEEDS").map_or(3, |count| count.parse().unwrap());
    let (mut overflows, mut objects, mut markers) = (0, 0, 0);
    for (fate, seed) in FATES.into_iter().flat_map(|fate| (0..seeds).map(move |seed| (fate, seed)))
    {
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

fn assert_seen(bugs: &[Bug]) {
    let hunt = |bug: Bug, seed| {
        let spec = spec(FATES[seed as usize % 2], seed, 60);
        let (spec, promise) = match bug {
            Bug::FullStoreIgnored => (with_limit(spec), "G7"),
            Bug::RecallSkipped => (with_held_futures(spec), "G19"),
            Bug::MarkerIgnored => (with_cache(spec), "G19"),
            Bug::HitUnchecked => (with_expiry(spec), "G19"),
            Bug::CacheFillsStore => (with_little_room(spec), "G19"),
            _ if STORE_BUGS.contains(&bug) => (with_store(spec), "G19"),
            _ => (spec, "G19"),
        };
        let run = simulate(Spec { bug: Some(bug), stop_at_violation: true, ..spec }).unwrap();
        run.violations.into_iter().find(|violation| violation.promise == promise).map(|v| (seed, v))
    };
    for bug in bugs {
        let (name, found) = (bug.into_str(), (0..50).find_map(|seed| hunt(*bug, seed)));
        let (seed, violation) = found.unwrap_or_else(|| panic!("{name} was not seen"));
        eprintln!("{name}: seed {seed}: {}", violation.problem);
    }
}

#[test]
fn every_bug_planted_among_large_values_is_seen() {
    assert_seen(VALUE_BUGS);
}

#[test]
fn every_bug_planted_in_the_external_store_is_seen() {
    assert_seen(STORE_BUGS);
}
