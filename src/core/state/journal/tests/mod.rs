//! Journals, tested one log command at a time. `Log` also checks the snapshot of every state.

mod workflows;

use super::Journal;
use crate::ids::{BlobId, BlobRef, FencingToken, SessionId, TaskId};
use crate::messages::{Change, Refusal};
use crate::state::cluster_state::tests::{A, B, Log, failure, spec, value};
use crate::state::command::{
    AssignCause, Codec, Command, Failure, Member, Payload, ReleaseCause, Report, Rules, TaskSpec,
};
use crate::state::journal_command::{
    Blame, Entry, EntryState, JournalChange, Key, NEVER_MS, Signal,
};
use crate::state::replay_rules::ReplayRule;
use crate::state::retries::{Plan, RetryRequest};
use crate::task::{GivenId, Parent, Retry};
use bytes::Bytes;
use std::sync::Arc;

const TASK: TaskId = TaskId(1);
const CHILD: TaskId = TaskId(2);
const DAY_MS: u64 = 86_400_000;

/// A log in which [`TASK`] runs on node A.
fn running(retries: u32, journal_bytes: u64) -> Log {
    let mut log = Log::new();
    for id in [A, B] {
        log.say(Command::Admit(Member {
            id,
            slots: 1,
            level: crate::state::levels::LATEST_LEVEL,
            ..Member::default()
        }));
    }
    log.say(Command::Raise { level: ReplayRule::Journal.level() });
    log.say(Command::Adopt(Rules {
        failures: 100,
        failure_bytes: 1 << 20,
        failure_ttl_ms: 7 * DAY_MS,
        argument_bytes: 1 << 20,
        queued_bytes: 1 << 20,
        journal_bytes,
        cleanup_grace_ms: 600_000,
        ..*log.state.rules().unwrap()
    }));
    log.submit(&spec(1, retries), Some(A));
    log
}

fn payload(text: &'static str) -> Payload {
    Payload::inline(Codec::Json, Bytes::from_static(text.as_bytes()))
}

fn returned(text: &'static str) -> EntryState {
    EntryState::Returned(payload(text))
}

fn key(number: u128) -> Key {
    Key((1 << 127) + number)
}

impl Log {
    fn store_as(&mut self, token: FencingToken, key: Key, state: EntryState) {
        self.say(Command::journal(TASK, JournalChange::Store(token, Entry::new(key, "f", state))));
    }

    fn store(&mut self, number: u128, state: EntryState) {
        self.store_as(self.token(1), key(number), state);
    }

    fn signal(&mut self, id: u128, text: &'static str) -> Vec<Change> {
        let signal = Signal::new(Key(id), "f", payload(text));
        self.say(Command::journal(TASK, JournalChange::Signal(signal)))
    }

    fn blame(&mut self, blame: Blame) {
        self.say(Command::journal(TASK, JournalChange::Blame(self.token(1), blame)));
    }

    fn assign(&mut self, task: TaskId) {
        let (cause, replaces) = (AssignCause::Placed, FencingToken(0));
        self.say(Command::Assign { task, to: A, cause, replaces });
    }

    fn end(&mut self, task: TaskId, report: Report) {
        self.complete(task.0, self.token(task.0), A, report);
    }

    /// Ends the attempt of [`TASK`], and begins the next one after a day.
    fn again(&mut self, report: Report) {
        self.end(TASK, report);
        self.now_ms += DAY_MS;
        self.assign(TASK);
    }

    fn states(&self) -> Vec<EntryState> {
        let journal = self.state.journals().get(TASK).into_iter();
        journal.flat_map(|j: &Journal| j.entries_from(Key(0))).map(|e| e.state.clone()).collect()
    }

    /// Submits the child. Returns the task that runs now because of that, if any.
    fn submit_child(&mut self) -> Result<Option<TaskId>, Refusal> {
        self.submit_child_after(0)
    }

    fn submit_child_after(&mut self, step_failures: u32) -> Result<Option<TaskId>, Refusal> {
        let key = Some(Key(CHILD.0));
        let parent = Parent { task: TASK, depth: 1, journal: TASK, key, ..Parent::default() };
        let parent = Parent { step_failures, ..parent };
        let child = TaskSpec {
            parent: Some(Box::new(parent)),
            given_id: Some(Box::new(GivenId { renew: true, ..GivenId::default() })),
            ..(*spec(CHILD.0, 0)).clone()
        };
        let mut new = None;
        for change in self.submit(&Arc::new(child), Some(A)) {
            match change {
                Change::Submitted { spec } => new = Some(spec.id),
                Change::Refused { refusal, .. } => return Err(refusal),
                _ => {}
            }
        }
        Ok(new)
    }

    fn retry(&mut self, resume: bool) -> Arc<TaskSpec> {
        let request =
            RetryRequest { nonce: 7, session: SessionId(9), resume, force: false, is_named: true };
        let plans = self.state.plan_retries(&[self.state.failures().get(TASK).unwrap()], request);
        let [(_, Plan::Submit(spec))] = &plans[..] else { panic!("{plans:?}") };
        self.submit(spec, Some(A));
        spec.clone()
    }
}

fn suspended() -> Report {
    let Report::Failure(failure) = failure() else { unreachable!() };
    Report::Failure(Failure { retry: Retry::Suspended, ..failure })
}

#[test]
fn numbered_steps_and_their_large_values_live_until_their_task_succeeds() {
    let mut log = Log::new();
    log.submit(&spec(1, 1), Some(A));
    let blob = BlobRef { id: BlobId([7; 32]), size: 9 };
    let large = EntryState::Returned(Payload { blob: Some(blob), ..payload("") });
    log.store_as(log.token(1), Key(1), large.clone());
    log.store_as(log.token(1), Key(0), returned("10"));
    assert!(log.state.journals().live_bytes() > 0 && log.state.blobs().needs(blob.id));
    log.again(failure());
    assert_eq!(log.states(), [returned("10"), large]);
    log.end(TASK, value("4"));
    assert!(log.state.journals().is_empty() && !log.state.blobs().needs(blob.id));
}

#[test]
fn an_attempt_that_was_replaced_stores_nothing() {
    let mut log = running(0, 1 << 20);
    let (lost, cause) = (log.token(1), ReleaseCause::NodeLost { started: true });
    log.say(Command::Release { task: TASK, replaces: lost, cause });
    log.store_as(lost, key(0), returned("late"));
    log.assign(TASK);
    log.store_as(lost, key(0), returned("later"));
    assert_eq!(log.states(), []);
}

#[test]
fn of_two_attempts_at_once_the_first_result_counts() {
    let mut log = running(0, 1 << 20);
    let main = log.token(1);
    log.say(Command::Assign { task: TASK, to: B, cause: AssignCause::Copied, replaces: main });
    log.store_as(log.state.live()[&TASK].copy.unwrap().token, key(0), returned("copy"));
    log.store_as(main, key(0), returned("main"));
    log.store_as(main, key(1), returned("main"));
    assert_eq!(log.states(), [returned("copy"), returned("main")]);
}

#[test]
fn blame_removes_exceptions_with_the_failure_but_not_after_a_crash_and_never_a_result() {
    let mut log = running(1, 1 << 20);
    let raised = EntryState::Raised(payload("no"));
    log.store(0, raised.clone());
    log.store(1, returned("1"));
    let blame = Blame { entries: vec![key(0), key(1)], ..Blame::default() };
    log.blame(blame.clone());
    log.again(Report::Crashed("killed".into()));
    assert_eq!(log.states(), [raised, returned("1")]);
    log.blame(blame);
    log.again(failure());
    assert_eq!(log.states(), [returned("1")]);
}

#[test]
fn a_sleep_costs_neither_a_retry_nor_an_attempt_and_ends_at_its_time() {
    let mut log = running(0, 1 << 20);
    let until_ms = log.now_ms + DAY_MS;
    log.store(0, EntryState::Sleeping { until_ms });
    log.end(TASK, suspended());
    let live = &log.state.live()[&TASK];
    assert!(live.is_suspended && live.holder.is_none() && live.ready_ms == until_ms);
    log.now_ms = until_ms;
    log.assign(TASK);
    assert_eq!(log.states(), [EntryState::Elapsed]);
    assert_eq!(log.state.live()[&TASK].holder.unwrap().attempt, 1);
}

#[test]
fn signals_are_kept_in_order_and_count_once() {
    let mut log = running(0, 1 << 20);
    for (id, text) in [(2, "first"), (2, "again"), (1, "second")] {
        log.signal(id, text);
    }
    let waiting = EntryState::Waiting { until_ms: NEVER_MS };
    (0..3).for_each(|number| log.store(number, waiting.clone()));
    let got = |text| EntryState::Signalled(payload(text));
    assert_eq!(log.states(), [got("first"), got("second"), waiting]);
}

#[test]
fn a_failed_task_has_missed_only_the_signals_that_came_after_its_failure() {
    for has_journal in [true, false] {
        let mut log = running(0, 1 << 20);
        if has_journal {
            log.signal(1, "early");
        }
        assert!(!log.state.has_missed_signal(TASK, Key(2)));
        log.end(TASK, failure());
        log.signal(2, "late");
        assert_eq!(log.state.has_missed_signal(TASK, Key(1)), !has_journal);
        assert!(log.state.has_missed_signal(TASK, Key(2)));
    }
}

#[test]
fn a_signal_wakes_its_task_whether_it_comes_before_or_after_the_suspension() {
    for is_before in [true, false] {
        let mut log = running(0, 1 << 20);
        log.store(0, EntryState::Waiting { until_ms: NEVER_MS });
        if is_before {
            log.signal(1, "1");
        }
        log.end(TASK, suspended());
        assert_eq!(log.state.live()[&TASK].ready_ms <= log.now_ms, is_before);
        log.signal(1, "1");
        assert!(log.state.live()[&TASK].ready_ms <= log.now_ms);
    }
}

#[test]
fn a_child_that_succeeded_never_runs_again_and_is_refused_once_its_value_is_dropped() {
    for (journal_bytes, replayed) in [(1 << 20, Ok(None)), (1, Err(Refusal::ChildDropped))] {
        let mut log = running(1, journal_bytes);
        assert_eq!(log.submit_child(), Ok(Some(CHILD)));
        log.end(CHILD, value("4"));
        log.again(failure());
        assert_eq!(log.state.outcome(CHILD).is_some(), replayed.is_ok());
        assert_eq!(log.submit_child(), replayed);
    }
}

#[test]
fn a_child_that_comes_after_its_parent_succeeded_does_not_run() {
    for (report, runs) in [(value("4"), false), (failure(), true)] {
        let mut log = running(0, 1 << 20);
        log.end(TASK, report);
        log.submit_child().unwrap();
        assert_eq!(log.state.live().contains_key(&CHILD), runs);
    }
}

#[test]
fn a_failed_child_runs_again_after_its_parent_failed_unless_that_caught_it() {
    for is_caught in [false, true] {
        let mut log = running(1, 1 << 20);
        log.submit_child().unwrap();
        log.end(CHILD, failure());
        log.again(Report::Crashed("killed".into()));
        assert_eq!(log.submit_child(), Ok(None));
        if is_caught {
            log.blame(Blame { caught_children: vec![CHILD], ..Blame::default() });
        }
        log.again(failure());
        assert_eq!(log.submit_child().unwrap().is_none(), is_caught);
    }
}

#[test]
fn a_retry_has_the_journal_only_if_it_resumes_and_the_first_id_in_any_case() {
    for resume in [true, false] {
        let mut log = running(0, 1 << 20);
        log.store(0, returned("1"));
        log.end(TASK, failure());
        log.now_ms += DAY_MS;
        let retry = log.retry(resume);
        assert_eq!(retry.lineage().first, TASK);
        assert_eq!(log.state.journal_of(&retry).unwrap().entry_count(), usize::from(resume));
        log.end(retry.id, value("4"));
        assert!(log.state.journals().is_empty());
    }
}

#[test]
fn a_cancelled_task_that_has_waited_passes_its_journal_to_one_cleanup() {
    let mut log = running(0, 1 << 20);
    log.store(0, returned("1"));
    log.store(1, EntryState::Waiting { until_ms: NEVER_MS });
    log.end(TASK, suspended());
    log.say(Command::Cancel { task: TASK });
    let cleanup = log.state.live().values().next().unwrap().spec.clone();
    assert_eq!((cleanup.lineage().cancelled, cleanup.timing.deadline_ms), (Some(TASK), 600_000));
    assert_eq!(log.states(), [returned("1"), EntryState::Cancelled]);
    log.say(Command::Cancel { task: cleanup.id });
    assert!(log.state.live().is_empty() && log.state.journals().is_empty());
}
