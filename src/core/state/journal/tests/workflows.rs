//! The journals of workflows.

use super::*;
use crate::state::journal::cleanup::cleanup_id;
use crate::state::journal::workflow::REPEATED;
use crate::state::journal_command::WorkflowChange;
use crate::task::Declaration;

const WAITING: EntryState = EntryState::Waiting { until_ms: NEVER_MS };

fn begun(mut log: Log) -> Log {
    log.say(Command::Raise { level: ReplayRule::Workflows.level() });
    log.change(WorkflowChange {
        begin: Some(
            Declaration::new(crate::proto::TaskSpec { retries: 3, ..Default::default() }).unwrap(),
        ),
        ..Default::default()
    });
    log
}

fn workflow() -> Log {
    begun(running(0, 1 << 20))
}

fn recording(key: Key, name: &str, state: EntryState) -> WorkflowChange {
    WorkflowChange { entries: vec![Entry::new(key, name, state)], ..Default::default() }
}

fn awaiting(keys: &[Key]) -> WorkflowChange {
    WorkflowChange { awaited: keys.to_vec(), ..Default::default() }
}

impl Log {
    fn change_as(&mut self, token: FencingToken, change: WorkflowChange) {
        let seen = self.state.journals().get(TASK).map_or(0, Journal::next_order);
        self.say(Command::journal(
            TASK,
            JournalChange::Workflow(token, WorkflowChange { seen, ..change }),
        ));
    }

    fn change(&mut self, change: WorkflowChange) {
        self.change_as(self.token(1), change);
    }

    fn send(&mut self, id: u128, name: &'static str) {
        self.say(Command::journal(
            TASK,
            JournalChange::Signal(Signal::new(Key(id), name, payload(name))),
        ));
    }

    fn suspend_with(&mut self, change: WorkflowChange) {
        self.change(change);
        self.end(
            TASK,
            Report::Failure(Failure {
                retry: Retry::Suspended,
                ..Failure::final_error("", String::new())
            }),
        );
    }

    fn is_ready(&self, task: TaskId) -> bool {
        self.state.live()[&task].ready_ms <= self.state.clock_ms()
    }
}

#[test]
fn force_passes_over_the_calls_of_handlers_from_its_level_on() {
    let [charge, ship, alert] = [1, 2, 3].map(Key);
    let level = ReplayRule::ForcedResumes.level();
    for (at, force) in [(level - 1, true), (level, false), (level, true)] {
        let mut log = workflow();
        log.say(Command::Raise { level: at });
        for key in [charge, ship, alert] {
            log.change(recording(key, "step", returned("1")));
        }
        let (repeated, handler_calls) = (vec![ship], vec![alert]);
        log.change(WorkflowChange {
            has_compensated: true,
            repeated,
            handler_calls,
            ..Default::default()
        });
        log.end(TASK, Report::Failure(Failure::final_error("", String::new())));
        let request =
            RetryRequest { nonce: 7, session: SessionId(9), resume: true, force, is_named: true };
        let (_, plan) =
            log.state.plan_retries(&[log.state.failures().get(TASK).unwrap()], request).remove(0);
        assert_eq!(matches!(plan, Plan::Refused(_)), at < level || !force);
        let Plan::Submit(spec) = plan else { continue };
        log.submit(&spec, Some(A));
        let journal = log.state.journal_of(&spec).unwrap();
        let positions = [charge, ship, alert].map(|key| journal.get(key).map(|it| it.position));
        assert_eq!(positions, [Some(0), None, Some(2)]);
    }
}

#[test]
fn a_run_keeps_the_rules_that_it_began_with() {
    let log = workflow();
    let spec = &log.state.live()[&TASK].spec;
    assert_eq!((spec.workflow, spec.retries), (true, 3));
    let mut task = running(0, 1 << 20);
    task.store(0, returned("1"));
    assert!(!begun(task).state.live()[&TASK].spec.workflow);
}

#[test]
fn a_change_that_is_sent_again_counts_once() {
    let mut log = workflow();
    let start = JournalChange::Workflow(log.token(1), recording(key(0), "f", EntryState::Running));
    log.say(Command::journal(TASK, start.clone()));
    log.change(recording(key(0), "f", EntryState::Elapsed));
    log.say(Command::journal(TASK, start));
    assert_eq!(log.states(), [EntryState::Elapsed]);
}

#[test]
fn a_signal_wins_only_if_it_came_before_the_timeout_however_late_the_replay_is() {
    for (after_ms, expected) in
        [(1_000, EntryState::Signalled(payload("a"))), (1_001, EntryState::Elapsed)]
    {
        let mut log = workflow();
        log.change(recording(key(0), "a", EntryState::Waiting { until_ms: log.now_ms + 1_000 }));
        log.now_ms += after_ms;
        log.send(1, "a");
        log.now_ms += DAY_MS;
        log.change(awaiting(&[key(0)]));
        assert_eq!(log.states(), [expected]);
    }
}

#[test]
fn signals_end_one_wait_at_a_time_and_none_overtakes_during_a_step() {
    let mut log = workflow();
    log.change(recording(key(0), "checkout", WAITING));
    log.change(recording(key(1), "add", WAITING));
    (1..).zip(["add", "add", "checkout"]).for_each(|(id, name)| log.send(id, name));
    log.change(awaiting(&[key(0), key(1)]));
    log.change(WorkflowChange { is_busy: true, ..awaiting(&[key(0)]) });
    assert_eq!(log.states(), [WAITING, EntryState::Signalled(payload("add"))]);
    log.change(awaiting(&[key(0)]));
    assert_eq!(log.states()[0], EntryState::Signalled(payload("checkout")));
}

#[test]
fn only_what_it_waits_for_wakes_a_workflow() {
    let mut log = workflow();
    log.change(recording(key(0), "given up", WAITING));
    log.change(recording(Key(CHILD.0), "child", EntryState::Child));
    log.submit_child().unwrap();
    log.suspend_with(awaiting(&[Key(CHILD.0)]));
    log.send(1, "given up");
    assert!(!log.is_ready(TASK));
    log.end(CHILD, value("1"));
    assert!(log.is_ready(TASK));
}

#[test]
fn a_paused_workflow_takes_signals_and_is_tried_when_a_node_joins() {
    let mut log = workflow();
    log.suspend_with(WorkflowChange { difference: "other code".into(), ..Default::default() });
    log.send(1, "a");
    assert!(!log.is_ready(TASK) && log.state.paused_workflows().count() == 1);
    log.say(Command::Admit(log.state.members()[&B].clone()));
    assert!(log.is_ready(TASK));
    log.assign(TASK);
    log.change(WorkflowChange { awaited: vec![key(0)], ..recording(key(0), "a", WAITING) });
    assert_eq!(log.states(), [EntryState::Signalled(payload("a"))]);
    assert_eq!(log.state.paused_workflows().count(), 0);
}

#[test]
fn a_cleanup_waits_until_the_running_step_or_its_process_or_the_grace_has_ended() {
    let check = |then: fn(&mut Log, FencingToken), expected: EntryState| {
        let mut log = workflow();
        let token = log.token(1);
        log.change(recording(key(0), "f", EntryState::Running));
        log.say(Command::Cancel { task: TASK });
        log.change_as(token, recording(key(1), "g", EntryState::Running));
        assert!(!log.is_ready(cleanup_id(TASK)));
        then(&mut log, token);
        log.assign(cleanup_id(TASK));
        assert!(log.is_ready(cleanup_id(TASK)));
        log.change_as(token, recording(key(0), "f", returned("too late")));
        assert_eq!(log.states(), [expected]);
    };
    check(|log, token| log.change_as(token, recording(key(0), "f", returned("1"))), returned("1"));
    check(|log, token| drop(log.complete(1, token, A, Report::Stopped)), EntryState::Running);
    check(
        |log, _| {
            let member = log.state.members()[&A].clone();
            log.say(Command::Remove { node: A });
            log.say(Command::Admit(member));
        },
        EntryState::Running,
    );
    check(|log, _| log.now_ms += 600_000, EntryState::Sleeping { until_ms: 0 });
}

#[test]
fn the_next_round_gets_the_signals_that_are_left_and_later_ones_once() {
    let mut log = workflow();
    log.send(1, "a");
    log.submit_child().unwrap();
    log.end(TASK, value("1"));
    log.send(1, "a");
    log.send(2, "b");
    let signals = &log.state.journals().get(CHILD).unwrap().signals;
    assert_eq!(signals.iter().map(|signal| &*signal.name).collect::<Vec<_>>(), ["a", "b"]);
    log.end(CHILD, value("1"));
    assert!(log.state.journals().is_empty());
}

#[test]
fn an_unread_signal_is_given_back_once() {
    let mut log = workflow();
    log.send(1, "a");
    for number in 0..3 {
        let (awaited, unread) = (vec![key(number)], vec![key(0)]);
        log.change(WorkflowChange { awaited, unread, ..recording(key(number), "a", WAITING) });
    }
    let taken = EntryState::Signalled(payload("a"));
    assert_eq!(log.states(), [taken.clone(), taken, WAITING]);
}

#[test]
fn a_resume_keeps_a_copy_of_each_failed_call_from_its_level_on() {
    let level = ReplayRule::Deploys.level();
    for (at, resume, copies) in [(level - 1, true, 0), (level, true, 1), (level, false, 0)] {
        let mut log = workflow();
        log.say(Command::Raise { level: at });
        log.change(recording(key(1), "charge", EntryState::Raised(payload("lost"))));
        log.change(WorkflowChange { repeated: vec![key(1)], ..Default::default() });
        log.end(TASK, Report::Failure(Failure::final_error("", String::new())));
        let spec = log.retry(resume);
        let entries = Vec::from_iter(log.state.journal_of(&spec).unwrap().entries_from(Key(0)));
        assert_eq!(entries.len(), copies);
        for copy in entries {
            assert_eq!((copy.position, copy.name.as_str()), (REPEATED, "charge"));
            assert_eq!(copy.state.value().unwrap().body, key(1).to_bytes());
        }
    }
}

#[test]
fn the_retry_of_a_step_finds_its_child_and_runs_only_a_failed_one_again() {
    let mut log = workflow();
    log.say(Command::Raise { level: ReplayRule::Deploys.level() });
    assert_eq!(log.submit_child_after(0), Ok(Some(CHILD)));
    log.end(CHILD, failure());
    assert_eq!(log.submit_child_after(0), Ok(None), "the step was only interrupted");
    let again = log.submit_child_after(1).unwrap().unwrap();
    assert_eq!(log.state.live()[&again].spec.lineage().first, CHILD);
    log.assign(again);
    log.end(again, Report::Value(payload("1")));
    assert_eq!(log.submit_child_after(2), Ok(None));
}

#[test]
fn a_wait_gets_the_code_versions_of_its_signal_and_an_own_id_outlasts_the_task() {
    let mut log = workflow();
    log.say(Command::Raise { level: ReplayRule::Deploys.level() });
    for (id, has_own_id) in [(1, true), (2, false)] {
        let signal = Signal::new(Key(id), "go", payload("1"));
        let signal = Signal { has_own_id, code_versions: [7].into(), ..signal };
        log.say(Command::journal(TASK, JournalChange::Signal(signal)));
    }
    log.change(WorkflowChange { awaited: vec![key(1)], ..recording(key(1), "go", WAITING) });
    let journal = log.state.journals().get(TASK).unwrap();
    assert_eq!(*journal.get(key(1)).unwrap().code_versions, [7]);
    log.end(TASK, Report::Value(payload("1")));
    assert_eq!([1, 2].map(|id| log.state.has_ended_with_signal(TASK, Key(id))), [true, false]);
}
