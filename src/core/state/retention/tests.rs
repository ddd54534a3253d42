//! Tests outcomes that stay for their client, and large results that go early.

use super::*;
use crate::state::cluster_state::tests::{Log, spec, value};
use crate::state::command::Command;

const SESSION: SessionId = SessionId(9);
const TTL_MS: u64 = 60_000;

fn reserve(log: &mut Log, id: u128) {
    log.submit(&Arc::new(TaskSpec { reserves_outcome: true, ..(*spec(id, 0)).clone() }), None);
}

fn finish(log: &mut Log, ids: impl Iterator<Item = u128>) {
    for id in ids {
        reserve(log, id);
        log.compute(id, value("4"));
    }
}

fn kept(log: &Log) -> Vec<u128> {
    log.state.retention().done().iter().map(|(task, _)| task.0).collect()
}

fn release(log: &mut Log, session: SessionId, released: Released) {
    log.say(Command::ReleaseOutcomes { session, released: Box::new(released) });
}

#[test]
fn an_unread_outcome_stays_until_it_is_read_or_received_or_its_days_are_over() {
    let mut log = Log::latest(|_| {});
    finish(&mut log, 1..=5);
    for (read, received, left) in [(1, 2, vec![3, 4, 5]), (3, 4, vec![5])] {
        log.say(Command::Acknowledge { session: SESSION, tasks: vec![TaskId(read)] });
        release(
            &mut log,
            SESSION,
            Released { received: vec![TaskId(received)], ..Released::default() },
        );
        log.advance(300_000);
        assert_eq!(kept(&log), left);
    }
    log.advance(1);
    assert!(kept(&log).is_empty() && log.state.retention().reservations == Reservations::default());
}

#[test]
fn after_the_stored_end_of_a_session_its_outcomes_have_the_usual_time() {
    let mut log = Log::latest(|_| {});
    finish(&mut log, 1..=1);
    log.advance(TTL_MS + 1);
    finish(&mut log, 2..=2);
    reserve(&mut log, 3);
    let end = Released { ends_session: true, ..Released::default() };
    release(&mut log, SessionId(8), end.clone());
    assert_eq!(kept(&log), [1, 2]);
    release(&mut log, SESSION, end);
    log.compute(3, value("4"));
    log.advance(TTL_MS);
    assert_eq!(kept(&log), [2, 3]);
    log.advance(1);
    assert!(kept(&log).is_empty());
}

#[test]
fn a_result_is_unread_until_any_client_reads_it_and_stays_for_its_submitter() {
    let mut log = Log::latest(|_| {});
    finish(&mut log, 1..=4);
    log.submit(&Arc::new(TaskSpec { keep_ms: 10 * TTL_MS, ..(*spec(5, 0)).clone() }), None);
    log.submit(&spec(6, 0), None);
    (5..=6).for_each(|id| log.compute(id, value("4")));
    assert_eq!(log.state.retention().unread(), 5, "nothing is kept for the last");
    for (session, id, unread) in [(SESSION, 1, 4), (SessionId(8), 2, 3), (SESSION, 5, 2)] {
        for _ in 0..2 {
            log.say(Command::Acknowledge { session, tasks: vec![TaskId(id)] });
            assert_eq!(log.state.retention().unread(), unread, "after {id}");
        }
    }
    release(&mut log, SESSION, Released { received: vec![TaskId(3)], ..Released::default() });
    log.advance(2 * TTL_MS);
    assert_eq!((kept(&log), log.state.retention().unread()), (vec![2, 4, 5], 1));
}

#[test]
fn an_id_without_a_time_is_forgotten_only_to_make_room() {
    let mut log = Log::latest(|rules| rules.remembered_ids = 2);
    let known = |log: &Log| Vec::from_iter((1..=3).filter(|id| log.state.knows(TaskId(*id))));
    for (id, expected) in [(1, vec![1]), (2, vec![1, 2]), (3, vec![2, 3])] {
        finish(&mut log, id..=id);
        (0..2).for_each(|_| log.advance(365 * 86_400_000));
        assert_eq!((kept(&log), known(&log)), (vec![], expected));
    }
}

#[test]
fn extended_outcomes_take_only_room_that_nothing_else_needs() {
    let mut log = Log::latest(|rules| (rules.outcomes, rules.blobs_bytes) = (3, 4_000));
    finish(&mut log, 1..=1);
    reserve(&mut log, 2);
    log.compute_large(2, 1_000);
    log.advance(TTL_MS + 1);
    finish(&mut log, 3..=3);
    log.say(Command::Acknowledge { session: SESSION, tasks: vec![TaskId(3)] });
    finish(&mut log, 4..=4);
    log.upload(8, 3_000);
    assert_eq!(kept(&log), [2, 3, 4]);
    log.upload(9, 1);
    assert_eq!(kept(&log), [3, 4]);
}

#[test]
fn large_results_that_take_most_of_the_room_evict_no_small_one() {
    let mut log =
        Log::latest(|rules| (rules.outcome_bytes, rules.blobs_bytes) = (25_000, 1_000_000));
    finish(&mut log, 1..=2);
    for id in 3..=6 {
        reserve(&mut log, id);
        log.compute_large(id, 10_000);
    }
    assert_eq!(kept(&log), [1, 2, 5, 6]);
}

#[test]
fn dropped_results_share_their_bound_and_others_stay() {
    let mut log = Log::latest(|rules| rules.dropped_bytes = 2_000);
    log.submit(&Arc::new(TaskSpec { keep_ms: 5_000, ..(*spec(1, 0)).clone() }), None);
    (2..=5).for_each(|id| reserve(&mut log, id));
    (1..=5).for_each(|id| log.compute_large(id, 1_000));
    let dropping = |ids: &[u128]| Released {
        dropped: ids.iter().copied().map(TaskId).collect(),
        ..Released::default()
    };
    release(&mut log, SessionId(8), dropping(&[2]));
    release(&mut log, SESSION, dropping(&[1, 3, 4]));
    assert_eq!(kept(&log), [1, 2, 3, 4, 5]);
    release(&mut log, SESSION, dropping(&[5]));
    assert_eq!((kept(&log), log.state.blobs().bytes()), (vec![1, 2, 4, 5], 4_000));
}
