//! The replicated state, tested one log command at a time.

use super::*;
use crate::ids::{BlobId, BlobRef, SessionId};
use crate::messages::{Refusal, RequeueReason};
use crate::proto::snapshot_record::Record;
use crate::proto::{self as pb, Message};
use crate::state::command::{Codec, Failure, FunctionRef, Payload, ReleaseCause, Report, TaskSpec};
use crate::state::levels::LATEST_LEVEL;
use crate::values::{Lease, Stamp, ValueCommand};
use bytes::Bytes;

pub(crate) const A: NodeId = NodeId(1);
pub(crate) const B: NodeId = NodeId(2);

pub(crate) fn spec(id: u128, retries: u32) -> Arc<TaskSpec> {
    let function = FunctionRef::new("f".into(), FunctionHash(1));
    Arc::new(TaskSpec {
        payload: Bytes::from_static(b"[]"),
        retries,
        backoff_ms: 100,
        ..TaskSpec::new(TaskId(id), SessionId(9), function)
    })
}

pub(crate) fn value(text: &'static str) -> Report {
    Report::Value(Payload::inline(Codec::Json, Bytes::from_static(text.as_bytes())))
}

pub(crate) fn failure() -> Report {
    Report::Failure(Failure {
        type_name: "ValueError".into(),
        message: "no".into(),
        ..Failure::default()
    })
}

/// A log that applies each command at once.
pub(crate) struct Log {
    pub state: ClusterState,
    pub now_ms: u64,
}

impl Log {
    pub(crate) fn new() -> Self {
        let mut log = Log { state: ClusterState::default(), now_ms: 1_000 };
        let rules = Rules {
            crash_budget: 3,
            outcomes: 100,
            outcome_bytes: 1 << 20,
            outcome_ttl_ms: 60_000,
            id_memory_ms: 3_600_000,
            remembered_ids: 100,
            ..Rules::default()
        };
        log.say(Command::Adopt(rules));
        for id in [A, B] {
            log.say(Command::Admit(Member { id, slots: 1, ..Member::default() }));
        }
        log
    }

    /// A log at the latest feature level, whose rules `change` has adapted.
    pub(crate) fn latest(change: impl FnOnce(&mut Rules)) -> Self {
        let mut log = Log::new();
        for id in [A, B] {
            log.say(Command::Admit(Member { id, level: LATEST_LEVEL, ..Member::default() }));
        }
        log.say(Command::Raise { level: LATEST_LEVEL });
        let (blobs_bytes, cache_bytes, unread_ttl_ms) = (1 << 20, 1 << 20, 600_000);
        let mut rules =
            Rules { blobs_bytes, cache_bytes, unread_ttl_ms, ..*log.state.rules().unwrap() };
        change(&mut rules);
        log.say(Command::Adopt(rules));
        log
    }

    /// Assigns a queued task, and ends its attempt.
    pub(crate) fn compute(&mut self, id: u128, report: Report) {
        assert!(!self.state.live()[&TaskId(id)].is_blocked());
        let (cause, replaces) = (AssignCause::Placed, FencingToken(0));
        self.say(Command::Assign { task: TaskId(id), to: A, cause, replaces });
        self.complete(id, self.token(id), A, report);
    }

    /// Like `compute`, with a large result that is then delivered.
    pub(crate) fn compute_large(&mut self, id: u128, size: u64) {
        let blob = self.upload(id as u8, size);
        self.compute(id, Report::Value(Payload::large(Codec::Json, Bytes::new(), blob)));
        self.say(Command::Value(ValueCommand::Delivered(vec![TaskId(id)])));
    }

    pub(crate) fn upload(&mut self, name: u8, size: u64) -> BlobRef {
        let (blob, stamp) = (BlobRef { id: BlobId([name; 32]), size }, Stamp::default());
        self.say(Command::Value(ValueCommand::Store {
            blob,
            stamp,
            lease: Lease::PATIENT,
            object: None,
        }));
        blob
    }

    pub(crate) fn advance(&mut self, ms: u64) {
        self.now_ms += ms;
        self.say(Command::Value(ValueCommand::Sweep { floor: 0 }));
    }

    pub(crate) fn say(&mut self, command: Command) -> Vec<Change> {
        self.say_all(vec![command])
    }

    /// Also encodes and decodes every batch, and every state as a snapshot.
    fn say_all(&mut self, commands: Vec<Command>) -> Vec<Change> {
        let batch = Batch { at_ms: self.now_ms, commands };
        let read = Batch::decode(batch.encode()).unwrap();
        assert_eq!(read, batch);
        let changes = self.state.apply(self.state.applied() + 1, &read);
        // Encoding the state after each entry of a long log would take too long.
        if self.state.retention().done().len() <= 1_000 {
            let (mut snapshot, state) = (Vec::new(), &self.state);
            state.encode(&mut snapshot).unwrap();
            assert_eq!(&ClusterState::decode(&mut snapshot.as_slice()).unwrap(), state);
        }
        changes
    }

    pub(crate) fn submit(&mut self, spec: &Arc<TaskSpec>, to: Option<NodeId>) -> Vec<Change> {
        self.say(Command::Submit { spec: spec.clone(), to })
    }

    pub(crate) fn token(&self, id: u128) -> FencingToken {
        self.state.live()[&TaskId(id)].token()
    }

    pub(crate) fn complete(
        &mut self,
        id: u128,
        token: FencingToken,
        node: NodeId,
        report: Report,
    ) -> Vec<Change> {
        let output = Bytes::new();
        self.say(Command::Complete { task: TaskId(id), token, node, report, output })
    }
}

#[test]
fn a_task_runs_once_and_has_one_outcome() {
    let mut log = Log::new();
    let changes = log.submit(&spec(1, 0), Some(A));
    std::assert_matches!(
        changes[..],
        [Change::Submitted { .. }, Change::Assigned { to: A, attempt: 1, .. }]
    );
    let token = log.token(1);
    let changes = log.complete(1, token, A, value("4"));
    let [Change::Finished { finished, from: Some(A), .. }] = &changes[..] else {
        panic!("{changes:?}")
    };
    std::assert_matches!(finished.outcome, Outcome::Value(_));
    assert!(log.state.live().is_empty());
    assert_eq!(log.state.counters().succeeded, 1);
}

#[test]
fn a_task_under_which_a_node_died_runs_in_no_other_nodes_process() {
    let in_thread = |log: &Log| log.state.live()[&TaskId(1)].spec.in_thread;
    for started in [false, true] {
        let mut log = Log::new();
        log.submit(&Arc::new(TaskSpec { in_thread: true, ..(*spec(1, 0)).clone() }), Some(A));
        assert!(in_thread(&log));
        let (replaces, cause) = (log.token(1), ReleaseCause::NodeLost { started });
        log.say(Command::Release { task: TaskId(1), replaces, cause });
        assert!(!in_thread(&log), "whether or not anybody heard that it had begun");
    }
    let mut log = Log::new();
    log.submit(&Arc::new(TaskSpec { in_thread: true, ..(*spec(1, 1)).clone() }), Some(A));
    let replaces = log.token(1);
    log.say(Command::Release { task: TaskId(1), replaces, cause: ReleaseCause::HandedBack });
    assert!(in_thread(&log), "nobody died");
}

#[test]
fn a_replaced_attempt_is_refused_and_counted_and_a_repeated_one_is_not() {
    let mut log = Log::new();
    log.submit(&spec(1, 0), Some(A));
    let old = log.token(1);
    let cause = ReleaseCause::NodeLost { started: true };
    log.say(Command::Release { task: TaskId(1), replaces: old, cause });
    log.say(Command::Assign {
        task: TaskId(1),
        to: B,
        cause: AssignCause::Placed,
        replaces: FencingToken(0),
    });
    let new = log.token(1);
    assert!(new > old, "fencing tokens only grow");
    let changes = log.complete(1, old, A, value("stale"));
    std::assert_matches!(changes[..], [Change::LateCompletion { node: A, .. }]);
    let changes = log.complete(1, new, B, value("fresh"));
    std::assert_matches!(changes[..], [Change::Finished { .. }]);
    // The same report again is a repetition. The report of the old attempt is still late.
    std::assert_matches!(
        log.complete(1, new, B, value("fresh"))[..],
        [Change::Repeated { node: B, .. }]
    );
    std::assert_matches!(
        log.complete(1, old, A, value("stale"))[..],
        [Change::LateCompletion { .. }]
    );
    assert_eq!(log.state.counters().late_completions, 2);
    let outcome = &log.state.outcome(TaskId(1)).unwrap().outcome;
    assert_eq!(outcome, &Outcome::Value(Payload::inline(Codec::Json, Bytes::from("fresh"))));
}

#[test]
fn the_same_id_joins_and_another_payload_conflicts_before_and_after_the_end() {
    let mut log = Log::new();
    let task = spec(1, 0);
    let other = Arc::new(TaskSpec { payload: Bytes::from_static(b"[1]"), ..(*task).clone() });
    log.submit(&task, Some(A));
    for _ in 0..2 {
        let void = |change: &Change| matches!(change, Change::AssignmentVoid { to: B, .. });
        let changes = log.submit(&task, Some(B));
        std::assert_matches!(&changes[..], [Change::Joined { .. }, place] if void(place));
        let changes = log.submit(&other, Some(B));
        let [Change::Refused { refusal: Refusal::Conflict, .. }, place] = &changes[..] else {
            panic!("{changes:?}");
        };
        assert!(void(place));
        let token = log.state.live().get(&TaskId(1)).map(|live| live.token());
        if let Some(token) = token {
            log.complete(1, token, A, value("4"));
        }
    }
    assert_eq!(log.state.counters().accepted, 1);
    assert_eq!(log.state.counters().duplicates, 4);
}

#[test]
fn failures_use_up_retries_with_doubling_waits() {
    let mut log = Log::new();
    log.submit(&spec(1, 2), Some(A));
    for expected in [100, 200] {
        let token = log.token(1);
        let changes = log.complete(1, token, A, failure());
        let [Change::Requeued { delay, reason: RequeueReason::Failed, .. }] = changes[..] else {
            panic!("{changes:?}")
        };
        let delay = delay.as_millis() as u64;
        assert!((expected * 3 / 4..=expected * 5 / 4).contains(&delay), "{delay}");
        let (cause, replaces) = (AssignCause::Placed, FencingToken(0));
        log.say(Command::Assign { task: TaskId(1), to: A, cause, replaces });
    }
    let token = log.token(1);
    let changes = log.complete(1, token, A, failure());
    std::assert_matches!(
        &changes[..],
        [Change::Finished { finished, .. }] if finished.attempts == 3
    );
}

#[test]
fn crashes_have_a_budget_of_their_own_and_steals_and_hand_backs_are_free() {
    let mut log = Log::new();
    log.submit(&spec(1, 0), Some(A));
    for _ in 0..10 {
        let replaces = log.token(1);
        log.say(Command::Assign { task: TaskId(1), to: B, cause: AssignCause::Stolen, replaces });
        let replaces = log.token(1);
        log.say(Command::Release { task: TaskId(1), replaces, cause: ReleaseCause::HandedBack });
        let (cause, replaces) = (AssignCause::Placed, FencingToken(0));
        log.say(Command::Assign { task: TaskId(1), to: A, cause, replaces });
    }
    for last in [false, false, true] {
        let token = log.token(1);
        let changes = log.complete(1, token, A, Report::Crashed("signal 11".into()));
        match &changes[..] {
            [Change::Requeued { reason: RequeueReason::Crashed, .. }] if !last => {}
            [Change::Finished { finished, .. }] if last => {
                std::assert_matches!(
                    &finished.outcome,
                    Outcome::Lost(text) if text.contains("signal 11")
                );
                return;
            }
            other => panic!("{other:?}"),
        }
        let (cause, replaces) = (AssignCause::Placed, FencingToken(0));
        log.say(Command::Assign { task: TaskId(1), to: A, cause, replaces });
    }
}

#[test]
fn an_assignment_is_void_for_strangers_and_for_replaced_attempts() {
    let mut log = Log::new();
    log.submit(&spec(1, 0), Some(A));
    let stale = Command::Assign {
        task: TaskId(1),
        to: B,
        cause: AssignCause::Stolen,
        replaces: FencingToken(1),
    };
    std::assert_matches!(log.say(stale)[..], [Change::AssignmentVoid { to: B, .. }]);
    let replaces = log.token(1);
    let stranger =
        Command::Assign { task: TaskId(1), to: NodeId(7), cause: AssignCause::Stolen, replaces };
    std::assert_matches!(log.say(stranger)[..], [Change::AssignmentVoid { .. }]);
    std::assert_matches!(log.submit(&spec(2, 0), Some(NodeId(7)))[..], [Change::Submitted { .. }]);
}

#[test]
fn outcomes_expire_by_age_count_and_bytes_but_ids_are_remembered() {
    let mut log = Log::new();
    for id in 1..=150 {
        log.submit(&spec(id, 0), Some(A));
        let token = log.token(id);
        log.complete(id, token, A, value("x"));
    }
    assert_eq!(log.state.retention().done().len(), 100, "the count bound");
    assert!(log.state.outcome(TaskId(1)).is_none());
    let again = log.submit(&spec(1, 0), None);
    let dropped = matches!(again[..], [Change::Refused { refusal: Refusal::OutcomeDropped, .. }]);
    assert!(dropped, "remembered: {again:?}");
    log.now_ms += 60_001;
    log.say(Command::Cancel { task: TaskId(999) });
    assert_eq!(log.state.retention().done().len(), 0, "the age bound");
    assert_eq!(log.state.retention().bytes(), 0);
    log.now_ms += 3_600_001;
    log.say(Command::Cancel { task: TaskId(999) });
    assert!(matches!(log.submit(&spec(1, 0), None)[..], [Change::Submitted { .. }]), "forgotten");
}

#[test]
fn an_outcome_outlives_thousands_that_were_read_while_there_is_room() {
    let mut log = Log::new();
    let rules = Rules { outcomes: 1_000_000, ..*log.state.rules().unwrap() };
    log.say(Command::Adopt(rules));
    for tasks in Vec::from_iter((1..=12_000).map(TaskId)).chunks(100) {
        let submit = |task: &TaskId| Command::Submit { spec: spec(task.0, 0), to: Some(A) };
        log.say_all(tasks.iter().map(submit).collect());
        let complete = |&task: &TaskId| {
            let (token, output) = (log.token(task.0), Bytes::new());
            Command::Complete { task, token, node: A, report: value("x"), output }
        };
        log.say_all(tasks.iter().map(complete).collect());
        log.say(Command::Acknowledge { session: SessionId(9), tasks: tasks.to_vec() });
    }
    assert_eq!(log.state.retention().done().len(), 12_000);
    assert!(log.state.outcome(TaskId(1)).is_some());
}

#[test]
fn where_room_is_short_what_was_read_goes_first_and_then_the_oldest() {
    let mut log = Log::new();
    let run = |log: &mut Log, id| {
        log.submit(&spec(id, 0), Some(A));
        let token = log.token(id);
        log.complete(id, token, A, value("x"));
    };
    (1..=100).for_each(|id| run(&mut log, id));
    let read = |log: &mut Log, ids: &[u128]| {
        let tasks = ids.iter().copied().map(TaskId).collect();
        log.say(Command::Acknowledge { session: SessionId(9), tasks });
    };
    read(&mut log, &[50, 40]);
    let stranger =
        Command::Acknowledge { session: SessionId(8), tasks: (1..90).map(TaskId).collect() };
    log.say(stranger);
    assert_eq!(log.state.retention().done().len(), 100, "there is room for all");
    for (next, gone) in [(101, 50), (102, 40), (103, 1), (104, 2)] {
        run(&mut log, next);
        assert!(log.state.outcome(TaskId(gone)).is_none(), "{gone}");
        assert_eq!(log.state.retention().done().len(), 100);
    }
    // Outcomes that were received expire at the same age as others.
    read(&mut log, &[99, 3]);
    log.now_ms += 60_001;
    log.say(Command::Cancel { task: TaskId(999) });
    assert!(log.state.retention().done().is_empty());
}

#[test]
fn what_this_version_does_not_know_is_an_error_and_not_passed_over() {
    let unknown = pb::Batch { at_ms: 1, commands: vec![pb::Command { command: None }] };
    let refused = Batch::decode(unknown.encode_to_vec().into()).unwrap_err();
    assert!(refused.contains("later version"), "{refused}");
    let mut snapshot = Vec::new();
    Log::new().state.encode(&mut snapshot).unwrap();
    for (record, problem) in [
        (pb::SnapshotRecord { record: None }, "later version"),
        (pb::SnapshotRecord { record: Some(Record::Head(pb::StateHead::default())) }, "two heads"),
    ] {
        let mut longer = snapshot.clone();
        longer.extend(record.encode_length_delimited_to_vec());
        let refused = ClusterState::decode(&mut longer.as_slice()).unwrap_err();
        assert!(refused.contains(problem), "{refused}");
    }
    let head = pb::StateHead { level: LATEST_LEVEL + 1, ..pb::StateHead::default() };
    let head = pb::SnapshotRecord { record: Some(Record::Head(head)) };
    let refused = ClusterState::decode(&mut head.encode_length_delimited_to_vec().as_slice());
    assert!(refused.unwrap_err().contains("run a later version"));
    for length in [0, 1, snapshot.len() - 1] {
        assert!(ClusterState::decode(&mut &snapshot[..length]).is_err(), "{length}");
    }
    assert!(ClusterState::decode(&mut [0xff; 12].as_slice()).is_err());
}

#[test]
fn what_tells_submissions_apart_is_the_same_in_every_release() {
    // Nodes compare fingerprints with those that older releases stored, so the hash must never change.
    assert_eq!(crate::state::active::fingerprint(&spec(1, 0)), 309_584_595_252_271_603);
}

#[test]
fn the_lease_with_the_greatest_token_survives_the_log_and_a_snapshot() {
    let record = |token, length_ms| crate::leadership::LeaseRecord { token, length_ms };
    let commands = [record(5, 800), record(5, 0), record(7, 300), record(6, 0)].map(Command::Lease);
    let batch = Batch { at_ms: 1, commands: commands.to_vec() };
    let mut state = ClusterState::default();
    state.apply(1, &Batch::decode(batch.encode()).unwrap());
    assert_eq!(state.lease(), record(7, 300));
    let mut snapshot = Vec::new();
    state.encode(&mut snapshot).unwrap();
    assert_eq!(ClusterState::decode(&mut &snapshot[..]).unwrap(), state);
}
