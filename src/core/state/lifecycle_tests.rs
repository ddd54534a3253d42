//! Time limits, ids and keys of tasks, tested one log command at a time.

use super::cluster_state::tests::{A, B, Log, failure, spec, value};
use super::command::{
    AssignCause, Command, DedupKey, ExpireCause, OnDuplicate, Outcome, Report, TaskSpec, Timing,
};
use super::history::StepKind;
use super::output;
use crate::ids::{FencingToken, TaskId};
use crate::messages::{Change, Refusal};
use crate::state::command::ReleaseCause;
use crate::task::{Retry, RetryRules};
use std::sync::Arc;

const FIRST: TaskId = TaskId(1);

fn with_terms(id: u128, timing: Timing) -> Arc<TaskSpec> {
    Arc::new(TaskSpec { timing, ..(*spec(id, 3)).clone() })
}

fn with_key(id: u128, on_duplicate: OnDuplicate) -> Arc<TaskSpec> {
    let dedup_key = Some(Box::new(DedupKey { key: "k".into(), on_duplicate }));
    Arc::new(TaskSpec { dedup_key, ..(*spec(id, 0)).clone() })
}

/// A UUIDv7 created at `ms`.
fn dated(ms: u64, tail: u128) -> u128 {
    u128::from(ms) << 80 | 0x7 << 76 | 0b10 << 62 | tail
}

fn expire(cause: ExpireCause) -> Command {
    Command::Expire { task: FIRST, cause }
}

fn place(log: &mut Log) -> Vec<Change> {
    let (cause, replaces) = (AssignCause::Placed, FencingToken(0));
    log.say(Command::Assign { task: FIRST, to: A, cause, replaces })
}

/// The only outcome in `changes`.
fn outcome(changes: &[Change]) -> &Outcome {
    let [Change::Finished { finished, .. }] = changes else { panic!("{changes:?}") };
    &finished.outcome
}

#[test]
fn a_task_that_never_started_expires_by_the_clock_of_the_log_and_not_before() {
    let mut log = Log::new();
    let timing = Timing { delay_ms: 500, queue_timeout_ms: 1_000, deadline_ms: 0 };
    log.submit(&with_terms(1, timing), None);
    assert_eq!(log.state.live()[&FIRST].ready_ms, log.now_ms + 500);
    log.now_ms += 1_499;
    assert_eq!(log.say(expire(ExpireCause::NeverStarted)), []);
    log.now_ms += 1;
    place(&mut log);
    assert_eq!(log.say(expire(ExpireCause::NeverStarted)), [], "a node may be starting it");
    let replaces = log.token(1);
    log.say(Command::Release { task: FIRST, replaces, cause: ReleaseCause::HandedBack });
    // An entry of a leader with a slow clock does not turn the clock of the log back.
    log.now_ms -= 1_000;
    let changes = log.say(expire(ExpireCause::NeverStarted));
    assert_eq!(outcome(&changes), &Outcome::NeverStarted(1_000));
    assert_eq!(log.state.counters().expired, 1);
    assert_eq!(log.state.counters().finished(), 1);
}

#[test]
fn a_task_that_ran_once_may_wait_for_its_next_attempt_as_long_as_it_takes() {
    let mut log = Log::new();
    let timing = Timing { queue_timeout_ms: 1_000, ..Timing::default() };
    for how in [failure(), Report::Crashed("signal 9".into())] {
        let mut log = Log::new();
        log.submit(&with_terms(1, timing), Some(A));
        let token = log.token(1);
        log.complete(1, token, A, how);
        log.now_ms += 5_000;
        assert_eq!(log.say(expire(ExpireCause::NeverStarted)), []);
    }
    log.submit(&with_terms(1, timing), Some(A));
    let replaces = log.token(1);
    let cause = ReleaseCause::NodeLost { started: false };
    log.say(Command::Release { task: FIRST, replaces, cause });
    log.now_ms += 5_000;
    let changes = log.say(expire(ExpireCause::NeverStarted));
    assert_eq!(outcome(&changes), &Outcome::NeverStarted(1_000), "it was not known to run");
}

#[test]
fn a_deadline_ends_a_task_wherever_it_is_and_its_late_report_is_refused() {
    let mut log = Log::new();
    let timing = Timing { deadline_ms: 2_000, ..Timing::default() };
    log.submit(&with_terms(1, timing), Some(A));
    let token = log.token(1);
    log.now_ms += 1_999;
    assert_eq!(log.say(expire(ExpireCause::Deadline)), []);
    log.now_ms += 1;
    let changes = log.say(expire(ExpireCause::Deadline));
    assert_eq!(outcome(&changes), &Outcome::PastDeadline(2_000));
    let [Change::Finished { from: Some(A), .. }] = changes[..] else { panic!("{changes:?}") };
    assert_eq!(log.say(expire(ExpireCause::Deadline)), [], "one outcome");
    let late = log.complete(1, token, A, value("4"));
    std::assert_matches!(late[..], [Change::LateCompletion { .. }]);
    assert_eq!(outcome_of(&log), Outcome::PastDeadline(2_000));
}

fn outcome_of(log: &Log) -> Outcome {
    log.state.outcome(FIRST).unwrap().outcome.clone()
}

#[test]
fn tasks_that_fail_together_come_back_apart_and_every_node_computes_the_same() {
    let waits = |log: &mut Log| -> Vec<u64> {
        (1..=50)
            .map(|id| {
                log.submit(&spec(id, 9), Some(A));
                let token = log.token(id);
                log.complete(id, token, A, failure());
                log.state.live()[&TaskId(id)].ready_ms - log.now_ms
            })
            .collect()
    };
    let (once, again) = (waits(&mut Log::new()), waits(&mut Log::new()));
    assert_eq!(once, again);
    assert!(once.iter().all(|wait| (75..=125).contains(wait)), "{once:?}");
    let mut apart = once.clone();
    apart.sort_unstable();
    apart.dedup();
    assert!(apart.len() > 20, "{once:?}");
}

#[test]
fn only_an_equal_call_joins_unless_it_asks_to_or_has_stored_rules() {
    let mut log = Log::latest(|_| {});
    log.submit(&with_key(1, OnDuplicate::JoinEqual), None);
    for (id, payload, on_duplicate, has_stored_rules, joins) in [
        (2, None, OnDuplicate::JoinEqual, false, true),
        (3, Some("other"), OnDuplicate::JoinEqual, false, false),
        (4, Some("other"), OnDuplicate::Join, false, true),
        (5, Some("other"), OnDuplicate::JoinEqual, true, true),
    ] {
        let mut call = TaskSpec { has_stored_rules, ..(*with_key(id, on_duplicate)).clone() };
        call.payload = payload.map_or(call.payload, Into::into);
        match log.submit(&Arc::new(call), None)[..] {
            [Change::Joined { existing: FIRST, .. }] => assert!(joins, "{id}"),
            [Change::Refused { refusal: Refusal::Duplicate { existing: FIRST, .. }, .. }] => {
                assert!(!joins, "{id}");
            }
            ref other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_joined_submission_is_the_other_task_however_often_it_comes() {
    let mut log = Log::new();
    log.submit(&with_key(1, OnDuplicate::Join), Some(A));
    for _ in 0..2 {
        for _ in 0..2 {
            let changes = log.submit(&with_key(2, OnDuplicate::Join), Some(B));
            let [Change::Joined { task: TaskId(2), existing: FIRST, .. }] = changes[..] else {
                panic!("{changes:?}")
            };
        }
        assert_eq!(log.state.counters().accepted, 1);
        if let Some(token) = log.state.live().get(&FIRST).map(|live| live.token()) {
            log.complete(1, token, A, value("4"));
        }
    }
    // The key is free again. A new id is a new task.
    let changes = log.submit(&with_key(3, OnDuplicate::Join), None);
    std::assert_matches!(changes[..], [Change::Submitted { .. }]);
    assert_eq!(log.state.holder_of("k"), Some(TaskId(3)));
    // The joined id is remembered after the outcome is forgotten, so it never becomes a new task.
    log.now_ms += 60_001;
    log.say(Command::Cancel { task: TaskId(9) });
    assert!(log.state.outcome(FIRST).is_none());
    let changes = log.submit(&with_key(2, OnDuplicate::Join), None);
    let dropped = matches!(changes[..], [Change::Refused { refusal: Refusal::OutcomeDropped, .. }]);
    assert!(dropped, "{changes:?}");
    let other =
        Arc::new(TaskSpec { payload: "[7]".into(), ..(*with_key(2, OnDuplicate::Join)).clone() });
    let changes = log.submit(&other, None);
    std::assert_matches!(changes[..], [Change::Refused { refusal: Refusal::Conflict, .. }]);
}

#[test]
fn a_key_of_another_function_is_not_joined_and_reject_names_the_holder() {
    let mut log = Log::new();
    log.submit(&with_key(1, OnDuplicate::Join), Some(A));
    let mut stranger = (*with_key(2, OnDuplicate::Join)).clone();
    Arc::make_mut(&mut stranger.function).name = "g".into();
    for refused in [Arc::new(stranger), with_key(2, OnDuplicate::Reject)] {
        let changes = log.submit(&refused, None);
        let [Change::Refused { refusal: Refusal::Duplicate { existing, .. }, .. }] = &changes[..]
        else {
            panic!("{changes:?}")
        };
        assert_eq!(*existing, FIRST);
    }
    assert_eq!(log.state.live().len(), 1);
    assert!(!log.state.knows(TaskId(2)));
}

#[test]
fn replace_takes_the_key_and_the_place_in_one_command() {
    let mut log = Log::new();
    log.submit(&with_key(1, OnDuplicate::Join), Some(A));
    let changes = log.submit(&with_key(2, OnDuplicate::Replace), Some(B));
    let [
        Change::Finished { finished, from: Some(A), .. },
        Change::Submitted { .. },
        Change::Assigned { to: B, .. },
    ] = &changes[..]
    else {
        panic!("{changes:?}")
    };
    assert_eq!((finished.task, &finished.outcome), (FIRST, &Outcome::Cancelled));
    assert_eq!(log.state.holder_of("k"), Some(TaskId(2)));
    let last = log.state.retention().get(FIRST).unwrap().story.steps.last().copied();
    assert_eq!(last.map(|step| step.kind), Some(StepKind::Replaced));
    // Submitting the same task again changes nothing, and the reserved slot is freed.
    let changes = log.submit(&with_key(2, OnDuplicate::Replace), Some(A));
    let [Change::Joined { .. }, Change::AssignmentVoid { to: A, .. }] = changes[..] else {
        panic!("{changes:?}")
    };
    let token = log.token(2);
    log.complete(2, token, B, value("4"));
    assert_eq!(log.state.holder_of("k"), None);
}

#[test]
fn an_id_is_remembered_for_as_long_as_it_is_accepted() {
    let mut log = Log::new();
    log.now_ms = 100_000_000;
    let run = |log: &mut Log, id: u128| {
        log.submit(&spec(id, 0), Some(A));
        let token = log.token(id);
        log.complete(id, token, A, value("x"));
    };
    let first = dated(log.now_ms - 1, 0);
    run(&mut log, first);
    // The outcome is forgotten after its time; the id is still remembered.
    log.now_ms += 60_002;
    log.say(Command::Cancel { task: TaskId(9) });
    assert!(log.state.outcome(TaskId(first)).is_none());
    let again = log.submit(&spec(first, 0), None);
    std::assert_matches!(again[..], [Change::Refused { refusal: Refusal::OutcomeDropped, .. }]);
    // When the id is forgotten too, ids of its age and older are refused.
    log.now_ms += 3_600_000;
    log.say(Command::Cancel { task: TaskId(9) });
    assert_eq!(log.state.retention().remembered(), 0);
    for id in [first, dated(100_000_000 - 1, 5), dated(0, 5)] {
        let changes = log.submit(&spec(id, 0), None);
        std::assert_matches!(changes[..], [Change::Refused { refusal: Refusal::IdExpired, .. }]);
    }
    let changes = log.submit(&spec(dated(100_000_000, 0), 0), None);
    std::assert_matches!(changes[..], [Change::Submitted { .. }]);
}

#[test]
fn where_too_many_ids_are_to_be_remembered_the_oldest_are_refused_not_run_again() {
    let mut log = Log::new();
    log.now_ms = 100_000_000;
    for n in 0..300_u64 {
        let id = dated(log.now_ms + n, 0);
        log.submit(&spec(id, 0), Some(A));
        let token = log.token(id);
        log.complete(id, token, A, value("x"));
    }
    // The rules of this test keep 100 outcomes and 100 ids.
    log.say(Command::Cancel { task: TaskId(9) });
    assert_eq!(log.state.retention().remembered(), 100);
    let mut met = (0, 0, 0);
    for n in 0..300_u64 {
        match &log.submit(&spec(dated(log.now_ms + n, 0), 0), None)[..] {
            [Change::Joined { .. }] => met.0 += 1,
            [Change::Refused { refusal: Refusal::OutcomeDropped, .. }] => met.1 += 1,
            [Change::Refused { refusal: Refusal::IdExpired, .. }] => met.2 += 1,
            other => panic!("{n} ran again: {other:?}"),
        }
    }
    assert_eq!(met, (100, 100, 100));
}

#[test]
fn a_quarantined_task_says_where_each_attempt_died_and_keeps_its_retries() {
    let mut log = Log::new();
    log.submit(&spec(1, 1), Some(A));
    let token = log.token(1);
    log.complete(1, token, A, failure());
    for left in [2, 1, 0] {
        place(&mut log);
        let token = log.token(1);
        let changes = log.complete(1, token, A, Report::Crashed("killed by signal 11".into()));
        assert_eq!(matches!(changes[..], [Change::Requeued { .. }]), left > 0, "{changes:?}");
    }
    let Outcome::Lost(text) = outcome_of(&log) else { panic!() };
    assert!(text.contains("died 3 times, its crash budget (limits.crash_budget)"), "{text}");
    for attempt in [2, 3, 4] {
        assert!(text.contains(&format!("attempt {attempt} on ")), "{text}");
    }
    assert!(text.contains("signal 11"), "{text}");
    assert_eq!(log.state.counters().lost, 1);
}

#[test]
fn what_each_attempt_said_is_kept_with_the_outcome_and_counted_until_then() {
    let mut log = Log::new();
    log.submit(&spec(1, 2), None);
    let empty = log.state.live_bytes();
    for (attempt, (report, said)) in
        [(failure(), "one\n"), (failure(), "two\n"), (value("7"), "three\n")]
            .into_iter()
            .enumerate()
    {
        place(&mut log);
        let (token, output) = (log.token(1), said.into());
        let complete = Command::Complete { task: FIRST, token, node: A, report, output };
        let changes = log.say(complete.clone());
        if attempt < 2 {
            assert!(log.state.live_bytes() > empty);
            assert!(matches!(log.say(complete)[..], [Change::Repeated { .. }]), "said once");
            log.now_ms += 60_000;
            continue;
        }
        let [Change::Finished { finished, .. }] = &changes[..] else { panic!("{changes:?}") };
        let said = [(1, &b"one\n"[..]), (2, b"two\n"), (3, b"three\n")];
        assert_eq!(output::split(&finished.output), said);
    }
    assert_eq!(log.state.live_bytes(), 0);
}

#[test]
fn an_outcome_with_a_time_of_its_own_is_kept_for_that_time_and_no_longer() {
    let mut log = Log::new();
    // Other outcomes are kept for 60 s.
    let longer = Arc::new(TaskSpec { keep_ms: 600_000, ..(*spec(2, 0)).clone() });
    let shorter = Arc::new(TaskSpec { keep_ms: 5_000, ..(*spec(3, 0)).clone() });
    for task in [spec(1, 0), longer, shorter] {
        log.say(Command::Submit { spec: task.clone(), to: None });
        log.say(Command::Cancel { task: task.id });
        let (session, tasks) = (task.session, vec![task.id]);
        log.say(Command::Acknowledge { session, tasks });
    }
    let mut held_at = |now_ms: u64| {
        log.now_ms = now_ms;
        log.say(Command::Cancel { task: TaskId(99) });
        [1, 2, 3].map(|id| log.state.outcome(TaskId(id)).is_some())
    };
    assert_eq!(held_at(5_900), [true, true, true]);
    assert_eq!(held_at(6_100), [true, true, false]);
    assert_eq!(held_at(61_100), [false, true, false]);
    assert_eq!(held_at(600_900), [false, true, false]);
    assert_eq!(held_at(601_100), [false, false, false]);
}

/// Retries only `app.Busy` and its subclasses, but not `app.Gone`.
fn with_rules(id: u128) -> Arc<TaskSpec> {
    let (retry_on, no_retry_on) = (vec!["app.Busy".to_owned()], vec!["app.Gone".to_owned()]);
    let rules = RetryRules { retry_on, no_retry_on, max_backoff_ms: 3_600_000 };
    Arc::new(TaskSpec { retry_rules: Some(Box::new(rules)), ..(*spec(id, 50)).clone() })
}

#[test]
fn the_rules_of_a_task_say_which_failures_are_retried() {
    let spec = with_rules(1);
    for (classes, expected) in [
        (&["app.Busy"][..], Retry::AfterBackoff),
        (&["app.VeryBusy", "app.Busy"], Retry::AfterBackoff),
        (&["app.Gone", "app.Busy"], Retry::Never),
        (&["builtins.ValueError", "builtins.Exception"], Retry::Never),
    ] {
        assert_eq!(spec.retry_after(classes), expected, "{classes:?}");
    }
    assert_eq!(spec.retry_after_timeout(), Retry::Never);
    assert_eq!(
        super::cluster_state::tests::spec(1, 1).retry_after(&["app.Any"]),
        Retry::AfterBackoff
    );
    let mut log = Log::new();
    log.submit(&spec, Some(A));
    let changes = log.complete(1, log.token(1), A, Report::TimedOut(5));
    assert_eq!(outcome(&changes), &Outcome::TimedOut(5), "no retry, though 50 are left");
}

#[test]
fn a_failure_may_say_when_the_next_attempt_begins_or_that_there_is_none() {
    let failing = |retry| {
        let Report::Failure(told) = failure() else { unreachable!() };
        Report::Failure(super::command::Failure { retry, ..told })
    };
    let mut log = Log::new();
    log.submit(&spec(1, 2), Some(A));
    log.complete(1, log.token(1), A, failing(Retry::In(86_400_000)));
    assert_eq!(log.state.live()[&FIRST].ready_ms, log.now_ms + 86_400_000);
    place(&mut log);
    let changes = log.complete(1, log.token(1), A, failing(Retry::Never));
    std::assert_matches!(
        outcome(&changes),
        Outcome::Failure(told) if told.retry == Retry::default()
    );
}

#[test]
fn the_wait_doubles_up_to_the_tasks_own_bound() {
    let spec = with_rules(1);
    let waits = [1, 2, 3, 17, 4_000].map(|failures| spec.retry_backoff_ms(failures));
    assert_eq!(waits, [100, 200, 400, 3_600_000, 3_600_000]);
    let plain = super::cluster_state::tests::spec(1, 1);
    assert_eq!(
        [1, 9, 10, 4_000].map(|failures| plain.retry_backoff_ms(failures)),
        [100, 25_600, 30_000, 30_000]
    );
    let slow = TaskSpec { backoff_ms: 60_000, ..(*plain).clone() };
    assert_eq!([1, 2].map(|failures| slow.retry_backoff_ms(failures)), [60_000, 60_000]);
}
