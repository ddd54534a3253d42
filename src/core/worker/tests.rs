//! Tests the decisions of the worker, one event at a time. Every effect is compared.

use super::queue::MAX_PASSED;
use super::*;
use crate::config::Config;
use crate::engine::{Engine, EngineOptions};
use crate::ids::{FunctionHash, SessionId};
use crate::messages::Event;
use crate::state::ClusterState;
use crate::state::command::{Codec, FunctionRef, Payload, Report, TaskSpec};
use crate::testing::Process;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

fn assignment(id: u128, token: u64) -> Assignment {
    let spec =
        TaskSpec::new(TaskId(id), SessionId(1), FunctionRef::new("f".into(), FunctionHash(1)));
    Assignment { spec: Arc::new(spec), token: FencingToken(token), attempt: 1, end_by_ms: 0 }
}

fn value() -> Report {
    Report::Value(Payload::inline(Codec::Json, Bytes::new()))
}

/// An engine that does not lead.
struct Node {
    engine: Engine,
    process: Process,
}

impl Node {
    /// Passes one event, and returns the effects other than statuses.
    fn handle(&mut self, now: MonotonicTime, event: Event) -> Vec<Effect> {
        self.engine.handle(now, event, &self.process.view(now, &ClusterState::default()));
        let effects = std::iter::from_fn(|| self.engine.poll_output());
        effects.filter(|effect| !matches!(effect, Effect::ToLeader(ToLeader::Status(_)))).collect()
    }
}

impl std::ops::Deref for Node {
    type Target = Worker;

    fn deref(&self) -> &Worker {
        self.engine.worker()
    }
}

/// Passes one event to the worker and compares all effects.
#[track_caller]
fn check(worker: &mut Node, now_ms: u64, event: Event, expected: &[Effect]) {
    assert_eq!(worker.handle(MonotonicTime(now_ms * 1_000), event), expected);
}

fn connected(slots: u32) -> Node {
    connected_as(Member { slots, ..Member::default() }, 0)
}

fn connected_as(me: Member, stage: usize) -> Node {
    let mut config = Config::default();
    config.steal.cooldown = Duration::ZERO;
    let options = EngineOptions { stage, ..EngineOptions::new(Arc::new(config)) };
    let mut worker = Node { engine: Engine::new(&me, &options, 0), process: Process::default() };
    check(&mut worker, 0, Event::LeaderConnected { term: 1 }, &[inventory(vec![])]);
    worker
}

fn inventory(held: Vec<(TaskId, FencingToken)>) -> Effect {
    Effect::ToLeader(ToLeader::Inventory { incarnation: 0, held })
}

fn released(id: u128) -> Effect {
    Effect::ToLeader(ToLeader::Released(vec![TaskId(id)]))
}

fn kept(ids: &[u128]) -> Effect {
    Effect::ToLeader(ToLeader::Kept(ids.iter().copied().map(TaskId).collect()))
}

fn take_back(id: u128) -> Effect {
    Effect::TakeBack { task: TaskId(id), token: FencingToken(id as u64) }
}

fn taken_back(id: u128, has_begun: bool) -> Event {
    Event::TakenBack { task: TaskId(id), token: FencingToken(id as u64), has_begun }
}

fn assigned(term: Term, assignments: Vec<Assignment>) -> Event {
    Event::FromLeader { term, message: ToWorker::Assign(assignments) }
}

fn ended(id: u128, token: u64) -> Event {
    let took = Duration::from_millis(1);
    let (task, token) = (TaskId(id), FencingToken(token));
    Event::AttemptEnded(Ended {
        task,
        token,
        report: value(),
        output: Bytes::new(),
        took,
        progress: None,
    })
}

fn report(id: u128, token: u64) -> Effect {
    let took = Duration::from_millis(1);
    let (task, token) = (TaskId(id), FencingToken(token));
    let ended = Ended { task, token, report: value(), output: Bytes::new(), took, progress: None };
    Effect::ToLeader(ToLeader::Reports(vec![ended]))
}

#[test]
fn work_starts_while_slots_are_free_and_the_rest_waits() {
    let mut worker = connected(1);
    let event = assigned(1, vec![assignment(1, 10), assignment(2, 11)]);
    check(&mut worker, 1, event, &[Effect::Run(assignment(1, 10))]);
    check(&mut worker, 2, ended(1, 10), &[report(1, 10), Effect::Run(assignment(2, 11))]);
    assert_eq!(worker.running(), [TaskId(2)]);
}

#[test]
fn a_lower_term_is_ignored_whatever_it_says() {
    let mut worker = connected(1);
    let held = vec![];
    let hello = Event::LeaderConnected { term: 3 };
    check(&mut worker, 1, hello, &[inventory(held)]);
    check(&mut worker, 2, assigned(2, vec![assignment(1, 10)]), &[]);
    check(
        &mut worker,
        2,
        Event::FromLeader { term: 2, message: ToWorker::Revoke(vec![TaskId(1)]) },
        &[],
    );
}

#[test]
fn the_same_attempt_again_and_an_older_one_change_nothing() {
    let mut worker = connected(1);
    check(&mut worker, 1, assigned(1, vec![assignment(1, 10)]), &[Effect::Run(assignment(1, 10))]);
    check(&mut worker, 2, assigned(1, vec![assignment(1, 10), assignment(1, 9)]), &[]);
    check(&mut worker, 3, ended(1, 10), &[report(1, 10)]);
    check(&mut worker, 4, assigned(1, vec![assignment(1, 10)]), &[]);
}

#[test]
fn only_what_has_not_started_is_given_up() {
    let mut worker = connected(1);
    let event = assigned(1, vec![assignment(1, 10), assignment(2, 11)]);
    check(&mut worker, 1, event, &[Effect::Run(assignment(1, 10))]);
    let tasks = vec![TaskId(1), TaskId(2), TaskId(3)];

    check(
        &mut worker,
        2,
        Event::FromLeader { term: 1, message: ToWorker::Revoke(tasks) },
        &[released(2), kept(&[1, 3])],
    );
    check(&mut worker, 3, ended(1, 10), &[report(1, 10)]);
}

#[test]
fn reports_are_repeated_to_a_new_leader_until_they_are_settled() {
    let mut worker = connected(1);
    check(&mut worker, 1, assigned(1, vec![assignment(1, 10)]), &[Effect::Run(assignment(1, 10))]);
    check(&mut worker, 1, Event::LeaderDisconnected, &[]);
    check(&mut worker, 2, ended(1, 10), &[]);
    let hello = Event::LeaderConnected { term: 2 };
    let held = vec![(TaskId(1), FencingToken(10))];
    check(&mut worker, 3, hello, &[inventory(held), report(1, 10)]);
    check(
        &mut worker,
        4,
        Event::FromLeader { term: 2, message: ToWorker::Settle(vec![TaskId(1)]) },
        &[],
    );
    assert!(worker.is_idle());
}

#[test]
fn an_idle_node_asks_for_work_ever_more_rarely() {
    let mut worker = connected(2);
    let mut asked = Vec::new();
    let mut effects = Vec::new();
    for _ in 0..6 {
        let at = worker.next_deadline().unwrap();
        effects.extend(worker.handle(at, Event::TimerFired));
        asked.push(at.0 / 1_000);
    }
    let ask = Effect::ToLeader(ToLeader::AskForWork { free_slots: 2, cpu_available: 0.0 });
    assert_eq!(effects, vec![ask; 6]);
    let gaps: Vec<u64> = asked.windows(2).map(|w| w[1] - w[0]).collect();
    assert_eq!(gaps, [64, 1_024, 2_000, 2_000, 2_000]);
}

#[test]
fn a_draining_node_hands_back_what_waits_and_what_still_comes() {
    let mut worker = connected(1);
    let event = assigned(1, vec![assignment(1, 10), assignment(2, 11)]);
    check(&mut worker, 1, event, &[Effect::Run(assignment(1, 10))]);
    check(&mut worker, 2, Event::DrainStarted, &[released(2)]);
    check(&mut worker, 3, assigned(1, vec![assignment(3, 12)]), &[released(3)]);
    check(&mut worker, 4, ended(1, 10), &[report(1, 10)]);
    check(
        &mut worker,
        5,
        Event::FromLeader { term: 1, message: ToWorker::Settle(vec![TaskId(1)]) },
        &[],
    );
    assert!(worker.is_idle());
}

#[test]
fn a_killed_attempt_is_nobodys_business() {
    let mut worker = connected(1);
    check(&mut worker, 1, assigned(1, vec![assignment(1, 10)]), &[Effect::Run(assignment(1, 10))]);
    let kill = Effect::KillRunner { task: TaskId(1), token: FencingToken(10) };
    check(
        &mut worker,
        2,
        Event::FromLeader { term: 1, message: ToWorker::Kill(vec![TaskId(1)]) },
        &[kill],
    );
    check(&mut worker, 3, ended(1, 10), &[]);
    assert!(worker.is_idle());
}

fn needing(id: u128, slots: u32, gpu: u64) -> Assignment {
    let resources = (gpu > 0).then(|| ("gpu".to_owned(), gpu));
    let needs =
        Needs { slots, labels: BTreeMap::new(), resources: resources.into_iter().collect() };
    let plain = assignment(id, id as u64);
    let spec = TaskSpec { needs: Some(Arc::new(needs)), ..(*plain.spec).clone() };
    Assignment { spec: Arc::new(spec), ..plain }
}

/// A connected worker with three slots and two GPUs.
fn equipped(stage: usize) -> Node {
    let resources = BTreeMap::from([("gpu".to_owned(), 2)]);
    connected_as(Member { slots: 3, resources, ..Member::default() }, stage)
}

fn started(worker: &mut Node, event: Event) -> Vec<u128> {
    let effects = worker.handle(MonotonicTime(0), event);
    let run = |effect: &Effect| match effect {
        Effect::Run(assignment) => Some(assignment.spec.id.0),
        _ => None,
    };
    effects.iter().filter_map(run).collect()
}

#[test]
fn no_more_starts_than_slots_and_resources_are_there_for() {
    let mut worker = equipped(0);
    let all = vec![needing(1, 2, 0), needing(2, 2, 0), needing(3, 1, 0), needing(4, 1, 0)];
    assert_eq!(started(&mut worker, assigned(1, all)), [1, 3]);
    assert_eq!(started(&mut worker, ended(3, 3)), [4], "one slot is free, the second needs two");
    assert_eq!(started(&mut worker, ended(1, 1)), [2]);
    let mut worker = equipped(0);
    let all = vec![needing(1, 1, 2), needing(2, 1, 1), assignment(3, 3)];
    assert_eq!(started(&mut worker, assigned(1, all)), [1, 3]);
    assert_eq!(started(&mut worker, ended(1, 1)), [2]);
}

#[test]
fn the_first_in_the_queue_is_passed_so_often_and_then_waited_for() {
    let mut worker = equipped(0);
    assert_eq!(started(&mut worker, assigned(1, vec![needing(1, 1, 2)])), [1]);
    let mut all = vec![needing(2, 1, 2)];
    all.extend((3..100).map(|id| assignment(id, id as u64)));
    let mut begun = started(&mut worker, assigned(1, all));
    let mut next = 0;
    while let Some(id) = begun.get(next).copied() {
        next += 1;
        begun.extend(started(&mut worker, ended(id, id as u64)));
    }
    assert_eq!(begun, (3..3 + u128::from(MAX_PASSED)).collect::<Vec<_>>());
    assert_eq!(started(&mut worker, ended(1, 1))[0], 2);
}

#[test]
fn what_an_idle_node_was_sent_it_starts_whatever_it_takes() {
    let mut worker = equipped(0);
    assert_eq!(started(&mut worker, assigned(1, vec![needing(1, 9, 9)])), [1]);
    assert_eq!(started(&mut worker, assigned(1, vec![assignment(2, 2)])), [] as [u128; 0]);
    assert_eq!(started(&mut worker, ended(1, 1)), [2]);
}

/// A connected worker with one slot that may stage two attempts. It has four: one runs, two are staged, one is queued.
fn staged() -> Node {
    let mut worker = connected_as(Member { slots: 1, ..Member::default() }, 2);
    let all = (1..=4).map(|id| assignment(id, id as u64)).collect();
    assert_eq!(started(&mut worker, assigned(1, all)), [1, 2, 3]);
    assert_eq!((worker.running(), worker.queued()), (vec![TaskId(1)], 3));
    worker
}

#[test]
fn the_runners_are_handed_more_than_they_can_run_and_go_on_by_themselves() {
    let mut worker = staged();
    let run = Effect::Run(assignment(4, 4));
    check(&mut worker, 1, ended(1, 1), &[report(1, 1), run]);
    assert_eq!((worker.running(), worker.queued()), (vec![TaskId(2)], 2));
    // Both attempts were short, so the end of the third is reported before the end of the second.
    check(&mut worker, 2, ended(3, 3), &[report(3, 3)]);
    check(&mut worker, 3, ended(2, 2), &[report(2, 2)]);
    assert_eq!((worker.running(), worker.queued()), (vec![TaskId(4)], 0));
}

#[test]
fn an_attempt_that_the_runners_passed_over_can_be_taken_back() {
    let mut worker = staged();
    let revoke = |ids: &[u128]| {
        let message = ToWorker::Revoke(ids.iter().copied().map(TaskId).collect());
        Event::FromLeader { term: 1, message }
    };
    worker.process.begun = vec![(TaskId(1), FencingToken(1))];
    check(&mut worker, 1, revoke(&[1]), &[kept(&[1])]);
    assert_eq!(worker.running(), [TaskId(1)]);
    worker.process.begun = vec![(TaskId(3), FencingToken(3))];
    check(&mut worker, 1, revoke(&[1, 3]), &[take_back(1), kept(&[3])]);
    assert_eq!((worker.running(), worker.queued()), (vec![TaskId(3)], 3));
}

#[test]
fn what_is_staged_is_taken_back_unless_it_began() {
    let mut worker = staged();
    let message = ToWorker::Revoke(vec![TaskId(1), TaskId(2), TaskId(3), TaskId(4)]);
    let answers = [take_back(2), take_back(3), released(4), kept(&[1])];
    check(&mut worker, 1, Event::FromLeader { term: 1, message }, &answers);
    check(&mut worker, 1, taken_back(2, true), &[kept(&[2])]);
    check(&mut worker, 1, taken_back(3, false), &[released(3)]);
    check(&mut worker, 2, ended(1, 1), &[report(1, 1)]);
    assert_eq!((worker.running(), worker.queued()), (vec![TaskId(2)], 0));
}

#[test]
fn a_draining_node_takes_back_what_is_staged() {
    let mut worker = staged();
    check(&mut worker, 1, Event::DrainStarted, &[released(4), take_back(2), take_back(3)]);
    check(&mut worker, 1, taken_back(2, false), &[released(2)]);
    check(&mut worker, 1, taken_back(3, false), &[released(3)]);
    check(&mut worker, 2, ended(1, 1), &[report(1, 1)]);
    let message = ToWorker::Settle(vec![TaskId(1)]);
    check(&mut worker, 3, Event::FromLeader { term: 1, message }, &[]);
    assert!(worker.is_idle());
}

#[test]
fn a_staged_attempt_that_is_killed_is_nobodys_business() {
    let mut worker = staged();
    let kill = Effect::KillRunner { task: TaskId(2), token: FencingToken(2) };
    check(
        &mut worker,
        1,
        Event::FromLeader { term: 1, message: ToWorker::Kill(vec![TaskId(2)]) },
        &[kill],
    );
    let run = Effect::Run(assignment(4, 4));
    check(&mut worker, 2, ended(2, 2), &[run]);
    assert_eq!((worker.running(), worker.queued()), (vec![TaskId(1)], 2));
}

#[test]
fn what_takes_more_than_a_slot_is_not_staged() {
    let mut worker = equipped(8);
    let all = vec![assignment(1, 1), assignment(2, 2), assignment(3, 3)];
    assert_eq!(started(&mut worker, assigned(1, all)), [1, 2, 3]);
    let more = vec![assignment(4, 4), needing(5, 2, 0), assignment(6, 6)];
    assert_eq!(started(&mut worker, assigned(1, more)), [4]);
    assert_eq!(started(&mut worker, ended(1, 1)), [] as [u128; 0]);
    assert_eq!(started(&mut worker, ended(2, 2)), [6]);
    assert_eq!(started(&mut worker, ended(3, 3)), [] as [u128; 0]);
    assert_eq!(started(&mut worker, ended(4, 4)), [5]);
}
