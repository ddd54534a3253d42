//! Tests which cached calls are computed. `Log` also takes a snapshot after each command.

use super::*;
use crate::ids::{BlobId, BlobRef, ClusterId};
use crate::state::cluster_state::tests::{Log, failure, spec, value};
use crate::state::command::{Command, Report};
use crate::state::needs::Needs;
use crate::task::Marks;
use crate::task::{CachedCall, KeyParts, Reads};
use crate::task::{Codec, Payload};
use crate::values::external::Object;
use crate::values::{Lease, Stamp, ValueCommand};

fn call(id: u128, digest: u128) -> TaskSpec {
    let cache = Some(Box::new(CachedCall { digest, ..Default::default() }));
    TaskSpec { cache, ..(*spec(id, 0)).clone() }
}

/// Submits a task, and returns true if it has ended at once.
fn hits(log: &mut Log, spec: TaskSpec) -> bool {
    let id = spec.id;
    log.now_ms += 1;
    log.submit(&Arc::new(spec), None);
    !log.state.live().contains_key(&id)
}

fn report_of(log: &Log, id: u128) -> Report {
    match log.state.outcome(TaskId(id)).unwrap().outcome.clone() {
        Outcome::Value(value) => Report::Value(value),
        Outcome::Failure(failure) => Report::Failure(*failure),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_equal_call_joins_the_first_and_a_later_one_finds_its_result_after_the_outcome_is_gone() {
    let mut log = Log::latest(|_| {});
    assert!(!hits(&mut log, call(1, 7)) && !hits(&mut log, call(2, 7)));
    assert!(log.state.live()[&TaskId(2)].is_blocked());
    log.compute(1, value("4"));
    assert_eq!((report_of(&log, 2), log.state.live_bytes()), (value("4"), 0));
    log.advance(100_000_000);
    assert!(log.state.outcome(TaskId(1)).is_none());
    assert!(hits(&mut log, call(3, 7)) && !hits(&mut log, call(4, 8)));
    assert_eq!(report_of(&log, 3), value("4"));
}

#[test]
fn failures_and_marked_results_reach_the_joined_calls_and_are_not_stored() {
    for report in
        [failure(), value("4").marked(Marks::TIMED_OUT), value("4").marked(Marks::OTHER_CODE)]
    {
        let mut log = Log::latest(|_| {});
        for spec in [call(1, 7), call(2, 7), TaskSpec { timeout_ms: 9_000, ..call(3, 7) }] {
            assert!(!hits(&mut log, spec));
        }
        log.compute(1, report.clone());
        assert_eq!((report_of(&log, 2), log.state.cache().of("", 0).count()), (report, 0));
        log.compute(3, value("5"));
        assert!(hits(&mut log, call(4, 7)));
    }
}

#[test]
fn cancelling_one_call_leaves_the_equal_ones() {
    let mut log = Log::latest(|_| {});
    (1..=4).for_each(|id| assert!(!hits(&mut log, call(id, 7))));
    log.say(Command::Cancel { task: TaskId(2) });
    log.say(Command::Cancel { task: TaskId(1) });
    log.compute(4, value("4"));
    assert_eq!((report_of(&log, 3), log.state.live().len()), (value("4"), 0));
}

#[test]
fn a_call_does_not_wait_for_one_with_other_needs() {
    let mut log = Log::latest(|_| {});
    let needs = Some(Arc::new(Needs { slots: 99, ..Needs::default() }));
    assert!(!hits(&mut log, TaskSpec { needs, ..call(1, 7) }) && !hits(&mut log, call(2, 7)));
    log.compute(2, value("4"));
}

#[test]
fn an_input_counts_by_its_value() {
    let mut log = Log::latest(|_| {});
    for (id, input, is_hit) in [(10, "a", false), (20, "b", false), (30, "a", true)] {
        log.submit(&spec(id, 0), None);
        let inputs = [Input { position: 1, ..Input::of(TaskId(id)) }].into();
        assert!(!hits(&mut log, TaskSpec { inputs, ..call(id + 1, 7) }));
        log.compute(id, value(input));
        if !is_hit {
            log.compute(id + 1, value(input));
        }
        assert_eq!(report_of(&log, id + 1), value(input));
    }
}

#[test]
fn the_result_that_was_unused_for_longest_goes_and_one_that_never_fits_evicts_nothing() {
    let mut log = Log::latest(|rules| rules.cache_bytes = 2 * (1_000 + 256));
    for (id, size) in [(1, 1_000), (2, 1_000), (3, 1_000), (4, 2_257)] {
        assert!(!hits(&mut log, call(id, id)));
        log.compute_large(id, size);
        assert!(hits(&mut log, call(10 + id, 1)));
    }
    assert_eq!([2, 3, 4].map(|key| hits(&mut log, call(20 + key, key))), [false, true, false]);
}

#[test]
fn large_results_do_not_evict_small_ones() {
    let mut log = Log::latest(|rules| rules.cache_bytes = 3_000);
    assert!(!hits(&mut log, call(1, 1)));
    log.compute(1, value("small"));
    for id in 2..=4 {
        log.advance(1);
        assert!(!hits(&mut log, call(id, id)));
        log.compute_large(id, 1_000);
    }
    assert_eq!([1, 2, 3].map(|key| hits(&mut log, call(20 + key, key))), [true, false, true]);
}

#[test]
fn a_large_result_gives_way_to_work_and_a_lost_one_is_computed_again() {
    let mut log = Log::latest(|rules| rules.blobs_bytes = 4_000);
    for id in 1..=3 {
        assert!(!hits(&mut log, call(id, id)));
        log.compute_large(id, 1_000);
    }
    log.advance(100_000);
    log.upload(9, 2_000);
    let blob = log.state.cache().get(key_of(&call(2, 2)).unwrap()).unwrap().value.blob.unwrap();
    log.say(Command::Value(ValueCommand::Lose { blob, stamp: Stamp::default() }));
    assert_eq!([1, 2, 3].map(|key| hits(&mut log, call(10 + key, key))), [false, false, true]);
}

/// A cluster with an external store, in which the calls 1 to 4 have results of 1,000 bytes there.
fn with_objects() -> Log {
    let mut log = Log::latest(|rules| rules.is_external = true);
    for id in 1..=4 {
        assert!(!hits(&mut log, call(id, id)));
        let (blob, stamp) = (blob_of(id), Stamp::default());
        let object = Some(Box::new(Object { cluster: ClusterId(1), stamp }));
        log.say(Command::Value(ValueCommand::Store { blob, stamp, lease: Lease::PATIENT, object }));
        log.compute(id, Report::Value(Payload::large(Codec::Json, Default::default(), blob)));
        log.say(Command::Value(ValueCommand::Delivered(vec![TaskId(id)])));
    }
    log.advance(100_000);
    log
}

fn blob_of(id: u128) -> BlobRef {
    BlobRef { id: BlobId([id as u8; 32]), size: 1_000 }
}

#[test]
fn a_hit_waits_for_the_check_of_its_object_and_is_computed_if_that_is_lost() {
    let mut log = with_objects();
    assert_eq!([1, 2, 3].map(|key| hits(&mut log, call(10 + key, key))), [false; 3]);
    log.say(Command::Cancel { task: TaskId(13) });
    let awaited = [1, 2].map(|key| (TaskId(10 + key), Some(blob_of(key))));
    assert_eq!(Vec::from_iter(log.state.awaited_objects()), awaited);
    log.say(Command::Value(ValueCommand::Lose { blob: blob_of(2), stamp: Stamp::default() }));
    let changes = log.say(Command::Value(ValueCommand::Checked([11, 12, 13].map(TaskId).into())));
    std::assert_matches!(
        report_of(&log, 11),
        Report::Value(value) if value.blob == Some(blob_of(1))
    );
    assert!(changes.contains(&Change::Unblocked { task: TaskId(12) }));
    assert_eq!(log.state.awaited_objects().count(), 0);
}

#[test]
fn a_full_external_store_evicts_the_oldest_cached_results_and_keeps_most() {
    let mut log = with_objects();
    log.say(Command::Value(log.state.room_for(500)));
    assert_eq!(
        [1, 2, 3, 4].map(|id| log.state.blobs().has(blob_of(id))),
        [false, true, true, true]
    );
}

#[test]
fn clearing_frees_the_values_of_one_function() {
    let mut log = Log::latest(|_| {});
    for (id, name) in [(1, "models.fit"), (2, "models.refit")] {
        let mut spec = call(id, 7);
        Arc::make_mut(&mut spec.function).name = name.into();
        assert!(!hits(&mut log, spec));
        log.compute_large(id, 1_000 * id as u64);
    }
    log.advance(100_000);
    log.say(Command::ClearCache { name: "fit".into() });
    assert_eq!(log.state.blobs().bytes(), 2_000);
    log.say(Command::ClearCache { name: String::new() });
    assert_eq!(log.state.blobs().bytes(), 0);
}

#[test]
fn a_released_key_only_finds_results_and_new_ones_get_the_stable_key() {
    let both = |id, digest, stable| {
        let cache = Some(Box::new(CachedCall { digest, stable, ..Default::default() }));
        TaskSpec { cache, ..call(id, digest) }
    };
    let mut log = Log::latest(|_| {});
    assert!(!hits(&mut log, call(1, 7)) && !hits(&mut log, both(2, 8, 80)));
    log.compute(1, value("7"));
    log.compute(2, value("8"));
    assert!(hits(&mut log, both(3, 7, 70)) && hits(&mut log, both(4, 9, 80)));
    assert_eq!((report_of(&log, 3), report_of(&log, 4)), (value("7"), value("8")));
    assert!(!hits(&mut log, both(5, 8, 81)));
}

#[test]
fn a_miss_is_told_the_former_parts_while_its_subject_has_results() {
    let mut log = Log::latest(|_| {});
    let told = |log: &mut Log, id, digest, digests: &str| {
        let mut spec = call(id, digest);
        spec.cache.as_mut().unwrap().parts = vec![KeyParts { subject: 5, digests: digests.into() }];
        log.submit(&Arc::new(spec), None).into_iter().find_map(|change| match change {
            Change::ComputedAgain { parts, .. } => Some(parts),
            _ => None,
        })
    };
    assert_eq!([told(&mut log, 1, 7, "a"), told(&mut log, 2, 8, "z")], [None, None]);
    let result = value("4").with_reads(Reads::copy_of(b"file"));
    log.compute(1, result.clone());
    assert_eq!(told(&mut log, 3, 9, "b").as_deref(), Some("a\nb\n"));
    assert_eq!([told(&mut log, 4, 10, "b"), told(&mut log, 5, 7, "a")], [None, None]);
    assert_eq!(report_of(&log, 5), result);
    log.say(Command::ClearCache { name: String::new() });
    assert_eq!((told(&mut log, 6, 11, "c"), log.state.cache.inline_bytes()), (None, 0));
}

#[test]
fn only_calls_that_nobody_wants_are_held_until_one_is_joined() {
    let mut log = Log::latest(|_| {});
    let after = |id, input| TaskSpec { inputs: [Input::of(TaskId(input))].into(), ..call(id, id) };
    let earlier = [
        call(1, 1),
        call(2, 2),
        call(3, 3),
        after(4, 3),
        TaskSpec { keep_ms: 1, ..after(5, 4) },
        call(6, 6),
        TaskSpec { cache: None, ..after(7, 6) },
    ];
    earlier.into_iter().chain([call(8, 2)]).for_each(|spec| assert!(!hits(&mut log, spec)));
    log.say(Command::Hold { tasks: (1..9).map(TaskId).collect(), accepted: 7 });
    let held = |log: &Log| {
        Vec::from_iter(log.state.live().values().filter(|it| it.is_held).map(|it| it.spec.id.0))
    };
    assert_eq!(held(&log), [1, 6]);
    hits(&mut log, call(9, 1));
    assert_eq!(held(&log), [6]);
    hits(&mut log, TaskSpec { session: crate::ids::SessionId(77), ..after(10, 7) });
    assert!(held(&log).is_empty());
}
