//! Tests the conditions of the cluster: limits that are nearly reached, and schedules that have stopped.

use super::*;
use crate::conditions::{Condition, Kind};
use crate::scheduler::explain::conditions::ConditionScan;
use crate::state::journal_command::{Entry, EntryState, JournalChange, Key, Signal};
use crate::state::schedules::{CatchUp, Overlap, Pace, Schedule};

impl Bench {
    fn conditions(&self, scan: &mut ConditionScan) -> Vec<Condition> {
        self.leader().conditions(self.cluster.now, self.state(), scan)
    }

    /// Subject and severity of what a first check finds.
    fn found(&self) -> Vec<(String, bool)> {
        let all = self.conditions(&mut ConditionScan::default());
        all.into_iter().map(|it| (it.subject, it.is_severe)).collect()
    }

    /// Adds a schedule that is due now.
    fn put_schedule(&mut self, pace: Pace, overlap: Overlap, declared_ms: u64) {
        let (name, task) = ("invoices".to_owned(), Arc::new(spec(1)));
        let (catch_up, module) = (CatchUp::Once, String::new());
        let schedule = Schedule { name, task, pace, catch_up, overlap, declared_ms, module };
        self.commit(vec![Command::PutSchedule { schedule: schedule.into(), due_ms: NOON_MS }]);
    }

    fn pass_seconds(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.pass(1_000));
    }
}

fn latest(options: EngineOptions) -> Bench {
    Bench::of_nodes(options, 1, &Member { slots: 1, ..Member::default() })
}

fn scheduled(pace: Pace, overlap: Overlap, declared_ms: u64) -> Bench {
    let mut bench = latest(options());
    bench.put_schedule(pace, overlap, declared_ms);
    bench
}

#[test]
fn the_queue_is_reported_from_four_fifths_until_it_shrinks() {
    let mut config = Config::default();
    config.limits.queued_tasks = 10;
    let mut bench = Bench::with(config, 1);
    for id in 1..=10 {
        bench.submit(spec(id));
        let expected = (id >= 8).then(|| ("limits.queued_tasks".to_owned(), id == 10));
        assert_eq!(bench.found(), Vec::from_iter(expected), "{id}");
    }
    (1..=3).for_each(|id| bench.report(id, value()));
    assert_eq!(bench.found(), []);
}

#[test]
fn the_steps_and_signals_of_one_task_are_found_behind_a_backlog_and_stay_reported() {
    let (mut bench, task) = (latest(options()), TaskId(9_000));
    bench.submit(spec(task.0));
    (1..=5_000).for_each(|id| bench.submit(with_terms(id, HOUR_MS, 0, 0)));
    let token = bench.state().live()[&task].token();
    let changes = |number: u128| {
        let (key, value) = (Key((1 << 127) + number), Payload::inline(Codec::Json, "1".into()));
        let step = Entry::new(key, "f", EntryState::Returned(value.clone()));
        [JournalChange::Store(token, step), JournalChange::Signal(Signal::new(key, "go", value))]
            .map(|change| Command::journal(task, change))
    };
    bench.commit((1..8_000).flat_map(changes).collect());
    let mut scan = ConditionScan::default();
    assert!((0..2).all(|_| bench.conditions(&mut scan).is_empty()));
    bench.commit(changes(8_000).into());
    assert_eq!(bench.conditions(&mut scan), [], "the first slice does not reach it");
    for _ in 0..3 {
        let found = bench.conditions(&mut scan);
        assert_eq!(
            Vec::from_iter(found.iter().map(|it| &*it.subject)),
            ["signals of f", "steps of f"]
        );
        assert!(found[1].text.starts_with("a task of f has 8000 of at most 10000 steps"));
        assert_eq!(found[1].task_id, task.to_string());
    }
    bench.report(task.0, value());
    assert_eq!(bench.conditions(&mut scan), []);
}

#[test]
fn a_schedule_has_stopped_after_two_skipped_runs_and_half_a_minute_also_under_a_new_leader() {
    let minutely = Pace::Cron { pattern: "* * * * *".into(), timezone: String::new() };
    for (pace, quiet_s) in [(Pace::Every(1_000), 28), (Pace::Every(50_000), 98), (minutely, 118)] {
        let mut bench = scheduled(pace, Overlap::Skip, 0);
        bench.pass_seconds(quiet_s);
        assert_eq!(bench.found(), []);
        bench.pass_seconds(4);
        bench.elect(NOON_MS + (quiet_s + 4) * 1_000);
        assert_eq!(bench.found(), [("invoices".to_owned(), true)]);
        let (name, due_ms) = ("invoices".to_owned(), 0);
        bench.commit(vec![Command::PauseSchedule { name, paused: true, due_ms }]);
        assert_eq!(bench.found(), []);
    }
}

#[test]
fn a_schedule_whose_runs_overlap_goes_on_and_one_that_no_node_declares_has_stopped() {
    for (declared_ms, stopped) in [(0, 0), (1, 1)] {
        let mut bench = scheduled(Pace::Every(1_000), Overlap::Allow, declared_ms);
        bench.pass_seconds(40);
        assert_eq!(bench.found().len(), stopped);
    }
}

#[test]
fn a_schedule_that_finds_no_room_or_no_slot_says_so() {
    for (queued_tasks, why) in [(3, "the queue is full"), (100, "its last one still waits")] {
        let mut config = Config::default();
        config.limits.queued_tasks = queued_tasks;
        let mut bench = latest(EngineOptions::new(Arc::new(config)));
        (1..=3).for_each(|id| bench.submit(spec(id)));
        bench.put_schedule(Pace::Every(1_000), Overlap::Skip, 0);
        bench.pass_seconds(32);
        let found = bench.conditions(&mut ConditionScan::default());
        assert!(found.iter().any(|it| it.is(Kind::Schedule) && it.text.contains(why)), "{found:?}");
    }
}

#[test]
fn a_long_run_holds_up_no_other_schedule_while_new_clients_keep_coming() {
    let mut bench = Bench::of_nodes(options(), 1, &Member { slots: 2, ..Member::default() });
    let submit = |bench: &mut Bench, id, session, name: &str| {
        let function = Function::new(name.into(), FunctionSource::Reference(format!("m:{name}")));
        let tasks = vec![TaskSpec::new(TaskId(id), SessionId(session), function.to_ref()).into()];
        let message = FromClient::Submit { functions: vec![function.into()], tasks };
        bench.tell(Event::FromClient { session: SESSION, message });
    };
    submit(&mut bench, 1, 0, "nightly");
    (10..20).for_each(|id| submit(&mut bench, id, id, "job"));
    for id in 20..100 {
        if id == 60 {
            submit(&mut bench, 2, 0, "tick");
            assert!(bench.state().live().contains_key(&TaskId(2)));
        }
        submit(&mut bench, id, id, "job");
        bench.pass(1_000);
        let held = bench.held(NodeId(1));
        let (next, _) = held.iter().filter(|it| it.0 != TaskId(1)).min_by_key(|it| it.1).unwrap();
        bench.report(next.0, value());
    }
    let is_live = |id| bench.state().live().contains_key(&TaskId(id));
    assert!(is_live(1) && !is_live(2));
}

#[test]
fn a_node_whose_code_is_gone_gets_tasks_only_if_no_other_is_left() {
    let mut bench = Bench::of_nodes(options(), 2, &Member { slots: 1, ..Member::default() });
    let report = |bench: &mut Bench, node, is_gone: bool| {
        let gone = is_gone.then(|| Condition::new(Kind::Code, "app.py", true, "gone".into()));
        let status = NodeStatus { conditions: Vec::from_iter(gone), ..NodeStatus::default() };
        bench.hear(NodeId(node), ToLeader::Status(status.into()));
    };
    report(&mut bench, 2, true);
    (1..=20).for_each(|id| bench.submit(spec(id)));
    assert!(!bench.held(NodeId(1)).is_empty() && bench.held(NodeId(2)).is_empty());
    report(&mut bench, 1, true);
    assert!(!bench.held(NodeId(2)).is_empty());
    report(&mut bench, 2, false);
    for node in [NodeId(1), NodeId(2)] {
        bench.held(node).into_iter().for_each(|(task, _)| bench.report(task.0, value()));
    }
    assert!(bench.held(NodeId(1)).is_empty() && !bench.held(NodeId(2)).is_empty());
}
