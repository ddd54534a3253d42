//! Single orders of a client's events. The simulator tries random ones against real nodes.

use super::*;
use crate::ids::BlobRef;
use crate::proto::{self as pb, Refusal};
use crate::task::{Codec, Outcome, Payload};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const ID: TaskId = TaskId(7);
const START: MonotonicTime = MonotonicTime(0);

struct Plain {
    is_passed: AtomicBool,
}

enum NoAttachments {}

impl Future for Plain {
    type Attachments = NoAttachments;

    fn new(_: TaskId, _: bool) -> Self {
        Plain { is_passed: false.into() }
    }

    fn is_awaited(&self) -> bool {
        true
    }

    fn is_only_passed(&self) -> bool {
        self.is_passed.load(Relaxed)
    }

    fn is_watched(&self) -> bool {
        false
    }
}

impl Attachments for NoAttachments {
    fn bytes(&self) -> usize {
        match *self {}
    }

    fn inputs(&self) -> impl Iterator<Item = (TaskId, Option<&Settled>)> {
        std::iter::empty()
    }

    fn add_value(&mut self, _: Option<BlobRef>, _: Bytes) -> BlobRef {
        match *self {}
    }
}

fn connected() -> Session<Plain> {
    let mut session = Session::new(SessionId(1));
    session.handle(START, Event::Connected { is_in_task: false });
    session
}

fn submit(session: &mut Session<Plain>, id: TaskId, payload: &'static str) -> Arc<Plain> {
    let task =
        TaskSpec { function_name: "f".into(), payload: payload.into(), ..Default::default() };
    match session.submit(task, TaskName::Given(id), &mut None).unwrap() {
        Submitted::Queued(future) => future,
        Submitted::Full(_) => panic!("the table is nearly empty"),
    }
}

fn step(session: &mut Session<Plain>, now: MonotonicTime, event: Event) -> Vec<Effect<Plain>> {
    session.handle(now, event);
    std::iter::from_fn(|| session.poll_output()).collect()
}

fn accepted(id: TaskId) -> Event {
    Event::Answers(pb::SubmitResponse { accepted: wire::ids_bytes(&[id]), ..Default::default() })
}

fn rejected(refusal: Refusal) -> Event {
    let (task_id, refusal) = (wire::id_bytes(ID), refusal.into());
    let rejected = vec![pb::Rejection { task_id, refusal, ..Default::default() }];
    Event::Answers(pb::SubmitResponse { rejected, ..Default::default() })
}

#[test]
fn an_answer_that_its_outcome_overtook_is_not_taken_for_the_next_submission() {
    let mut session = connected();
    submit(&mut session, ID, "first");
    assert!(session.flush_tasks().is_some());
    step(&mut session, START, Event::Cancelled(vec![ID]));
    let second = submit(&mut session, ID, "second");
    assert!(session.flush_tasks().is_none(), "it waits for the answer to the first");
    assert!(step(&mut session, START, accepted(ID)).is_empty());
    assert!(session.flush_tasks().is_some());
    let effects = step(&mut session, START, rejected(Refusal::IdConflict));
    assert!(matches!(&effects[..], [Effect::Refuse(future, _)] if Arc::ptr_eq(future, &second)));
}

#[test]
fn a_followed_id_that_joined_a_task_is_followed_as_that_task() {
    const FIRST: TaskId = TaskId(3);
    let unknown =
        |id| pb::OutcomesResponse { unknown: wire::ids_bytes(&[id]), ..Default::default() };
    let mut session = connected();
    let future = session.follow(ID).unwrap();
    assert_eq!(session.flush_ids().unwrap().follow, wire::ids_bytes(&[ID]));
    let joined = vec![pb::Joined { task_id: wire::id_bytes(ID), existing: wire::id_bytes(FIRST) }];
    let answer = Event::Outcomes(pb::OutcomesResponse { joined, ..unknown(ID) });
    let effects = step(&mut session, START, answer);
    assert!(matches!(&effects[..], [Effect::Accept { joined: Some(FIRST), .. }]));
    assert_eq!(session.flush_ids().unwrap().follow, wire::ids_bytes(&[FIRST]));
    let effects = step(&mut session, START, Event::Outcomes(unknown(FIRST)));
    assert!(matches!(&effects[..], [Effect::Settle(settled, _)] if Arc::ptr_eq(settled, &future)));
}

#[test]
fn a_second_copy_of_an_outcome_does_not_settle_another_call_with_its_id() {
    let outcome = || {
        let result = crate::Convert::write(&crate::task::Outcome::Cancelled);
        let outcome = pb::Outcome { task_id: wire::id_bytes(ID), result, ..Default::default() };
        Event::Outcomes(pb::OutcomesResponse { outcomes: vec![outcome], ..Default::default() })
    };
    let mut session = connected();
    submit(&mut session, ID, "first");
    assert!(session.flush_tasks().is_some());
    step(&mut session, START, accepted(ID));
    assert_eq!(step(&mut session, START, outcome()).len(), 1);
    submit(&mut session, ID, "second");
    assert!(session.flush_tasks().is_some());
    assert!(step(&mut session, START, outcome()).is_empty());
    // The cluster had forgotten the first call, so the outcome was that of the second.
    step(&mut session, START, accepted(ID));
    assert_eq!(session.flush_ids().unwrap().follow, wire::ids_bytes(&[ID]));
    assert_eq!(step(&mut session, START, outcome()).len(), 1);
}

#[test]
fn a_refusal_does_not_refuse_the_next_submission_of_its_id() {
    for (refusal, next) in [(Refusal::IdConflict, "other"), (Refusal::Invalid, "first")] {
        let mut session = connected();
        let _refused = submit(&mut session, ID, "first");
        assert!(session.flush_tasks().is_some());
        assert_eq!(step(&mut session, START, rejected(refusal)).len(), 1);
        submit(&mut session, ID, next);
        assert!(session.flush_tasks().is_some());
    }
}

#[test]
fn a_new_connection_sends_unanswered_tasks_in_order_and_follows_accepted_ones() {
    let mut session = connected();
    let [a, b, c] = [9, 3, 5].map(TaskId);
    for id in [a, b, c] {
        submit(&mut session, id, "x");
    }
    session.flush_tasks();
    step(&mut session, START, accepted(b));
    assert_eq!(session.unanswered().collect::<Vec<_>>(), [(0, a), (2, c)]);
    let effects = step(&mut session, START, Event::Disconnected { has_successor: false });
    assert!(matches!(effects[..], [Effect::Control(Control::Reconnect { after: Duration::ZERO })]));
    assert_eq!(session.next_deadline(), None);
    step(&mut session, START, Event::Connected { is_in_task: false });
    let sent = session.flush_tasks().unwrap().tasks.into_iter().map(|task| task.task_id);
    assert_eq!(sent.collect::<Vec<_>>(), wire::ids_bytes(&[a, c]));
    assert_eq!(session.flush_ids().unwrap().follow, wire::ids_bytes(&[b]));
}

#[test]
fn a_deferred_task_is_sent_again_after_a_pause_and_a_probe() {
    let mut session = connected();
    submit(&mut session, ID, "x");
    session.flush_tasks();
    step(&mut session, START, rejected(Refusal::NotLeader));
    let due = session.next_deadline().unwrap();
    assert!(START < due && due <= START.after(Duration::from_millis(2)));
    let effects = step(&mut session, due, Event::TimerFired);
    assert!(matches!(effects[..], [Effect::Control(Control::Probe { is_silent: false })]));
    assert!(session.flush_tasks().is_none());
    step(&mut session, due, Event::Probed { has_answered: true });
    assert!(session.flush_tasks().is_some());
}

#[test]
fn a_silent_node_is_probed_at_growing_intervals_and_left_after_three_misses() {
    let mut session = connected();
    submit(&mut session, ID, "x");
    let mut probes = Vec::new();
    while probes.len() < 3 {
        let now = session.next_deadline().unwrap();
        if !step(&mut session, now, Event::TimerFired).is_empty() {
            let effects = step(&mut session, now, Event::Probed { has_answered: false });
            let leaves = matches!(effects[..], [Effect::Control(Control::Disconnect)]);
            probes.push((now.0 / 1_000, leaves));
        }
    }
    assert_eq!(probes, [(100, false), (300, false), (700, true)]);
}

#[test]
fn a_call_does_not_overtake_one_of_its_limit_that_lacks_a_value() {
    check_order_behind_a_missing_value(false);
}

#[test]
fn a_call_in_order_does_not_overtake_another_that_lacks_a_value() {
    check_order_behind_a_missing_value(true);
}

/// Three of four calls are `in_order`, or else have a limit.
fn check_order_behind_a_missing_value(in_order: bool) {
    let mut session = connected();
    let large = BlobRef { id: crate::ids::BlobId([1; 32]), size: 1 << 20 };
    for id in 1..=4 {
        let limit = (id < 4 && !in_order).then(|| {
            pb::Limit { key: "account".into(), concurrent: 1, ..Default::default() }.into()
        });
        let task = TaskSpec {
            function_name: "f".into(),
            limit,
            in_order: id < 4 && in_order,
            blob: (id == 1).then(|| large.to_proto().into()),
            ..Default::default()
        };
        session.submit(task, TaskName::Given(TaskId(id)), &mut None).unwrap();
    }
    let mut sent_after = |event| {
        step(&mut session, START, event);
        let tasks = session.flush_tasks().into_iter().flat_map(|message| message.tasks);
        tasks.map(|task| TaskId::from_bytes(&task.task_id).unwrap().0).collect::<Vec<_>>()
    };
    let answers = |id, rejected| {
        Event::Answers(pb::SubmitResponse {
            accepted: vec![wire::id_bytes(TaskId(id))],
            rejected,
            ..Default::default()
        })
    };
    let missing = pb::Rejection {
        task_id: wire::id_bytes(TaskId(1)),
        refusal: Refusal::MissingBlob.into(),
        ..Default::default()
    };
    assert_eq!(sent_after(Event::TimerFired), [1, 4]);
    assert!(sent_after(answers(4, vec![missing])).is_empty());
    assert_eq!(sent_after(Event::Uploaded { task: TaskId(1), result: Ok(()) }), [1]);
    assert_eq!(sent_after(answers(1, Vec::new())), [2, 3]);
}

#[test]
fn a_new_connection_follows_all_futures_in_bounded_steps() {
    for count in [BATCH_IDS, BATCH_IDS + 1, 10 * BATCH_IDS] {
        let mut session = connected();
        let ids = Vec::from_iter((0..count as u128).map(TaskId));
        ids.iter().for_each(|id| drop(session.follow(*id)));
        crate::work::take();
        session.handle(START, Event::Connected { is_in_task: false });
        let mut followed = Vec::new();
        loop {
            assert!(crate::work::take() <= BATCH_IDS as u64 + 1);
            let Some(message) = session.flush_ids() else { break };
            followed.extend(wire::parse_ids(&message.follow));
        }
        followed.sort_unstable();
        assert_eq!(followed, ids);
    }
}

/// The large result of `ID`, from a leader that `recalls` or from one that does not.
fn large_outcome(recalls: bool) -> Event {
    let blob = Some(BlobRef { id: crate::ids::BlobId([1; 32]), size: 1 << 20 });
    let value = Payload { blob, ..Payload::inline(Codec::Json, Bytes::new()) };
    let result = crate::Convert::write(&Outcome::Value(value));
    let outcomes = vec![pb::Outcome { task_id: wire::id_bytes(ID), result, ..Default::default() }];
    Event::Outcomes(pb::OutcomesResponse { outcomes, recalls, ..Default::default() })
}

/// A session with a deferred download of `ID`, and the future of its content.
fn with_deferred_download() -> (Session<Plain>, Arc<Plain>) {
    let mut session = connected();
    let future = session.follow(ID).unwrap();
    future.is_passed.store(true, Relaxed);
    let effects = step(&mut session, START, large_outcome(true));
    let [Effect::Defer { content, .. }] = &effects[..] else { panic!("it is not deferred") };
    assert_eq!(session.flush_ids().unwrap().deferred, wire::ids_bytes(&[ID]));
    assert_eq!(session.pending(), 0);
    (session, content.clone())
}

#[test]
fn a_deferred_download_starts_when_it_is_wanted_recalled_or_unprotected() {
    let (ids, empty) = (wire::ids_bytes(&[ID]), pb::OutcomesResponse::default());
    let causes = [
        (Event::Outcomes(pb::OutcomesResponse { recalled: ids.clone(), ..empty.clone() }), true),
        (Event::Outcomes(pb::OutcomesResponse { unknown: ids.clone(), ..empty }), false),
        (Event::Wanted(ID), false),
        (Event::WantedAll, false),
        (large_outcome(false), false),
    ];
    for (cause, is_acknowledged) in causes {
        let (mut session, _content) = with_deferred_download();
        let [Effect::Download(id, _)] = step(&mut session, START, cause)[..] else { panic!() };
        let effects = step(&mut session, START, Event::Downloaded { id, content: Ok("x".into()) });
        assert!(matches!(effects[..], [Effect::SettleContent(..)]));
        let told = session.flush_ids().unwrap();
        assert_eq!((&told.downloaded, !told.acknowledge.is_empty()), (&ids, is_acknowledged));
    }
}

#[test]
fn a_new_leader_learns_of_a_deferred_download_until_its_future_is_dropped() {
    let (mut session, content) = with_deferred_download();
    step(&mut session, START, Event::Connected { is_in_task: false });
    assert_eq!(session.flush_ids().unwrap().follow, wire::ids_bytes(&[ID]));
    assert!(step(&mut session, START, large_outcome(true)).is_empty());
    assert_eq!(session.flush_ids().unwrap().deferred, wire::ids_bytes(&[ID]));
    step(&mut session, START, Event::Abandoned(vec![ID]));
    assert!(session.flush_ids().is_none(), "another future still has the content");
    drop(content);
    step(&mut session, START, Event::Abandoned(vec![ID]));
    assert_eq!(session.flush_ids().unwrap().downloaded, wire::ids_bytes(&[ID]));
}

#[test]
fn a_download_stops_when_its_future_is_passed_on_if_the_leader_recalls() {
    for recalls in [true, false] {
        let mut session = connected();
        let future = session.follow(ID).unwrap();
        let effects = step(&mut session, START, large_outcome(recalls));
        let [Effect::Download(id, _)] = effects[..] else { panic!("it is not downloaded") };
        future.is_passed.store(true, Relaxed);
        let inputs = vec![pb::Input { task_id: wire::id_bytes(ID), ..Default::default() }];
        let task = TaskSpec { function_name: "f".into(), inputs, ..Default::default() };
        session.submit(task, TaskName::Given(TaskId(8)), &mut None).unwrap();
        let effects = step(&mut session, START, Event::Downloaded { id, content: Ok("x".into()) });
        match recalls {
            true => assert!(matches!(effects[..], [Effect::StopDownload(_), Effect::Defer { .. }])),
            false => assert!(matches!(effects[..], [Effect::Settle(..)])),
        }
    }
}

#[test]
fn a_script_never_defers_a_result_that_was_recalled_before_its_outcome() {
    for is_in_task in [false, true] {
        let mut session = connected();
        step(&mut session, START, Event::Connected { is_in_task });
        let future = session.follow(ID).unwrap();
        future.is_passed.store(true, Relaxed);
        let Event::Outcomes(mut message) = large_outcome(true) else { panic!() };
        message.recalled = wire::ids_bytes(&[ID]);
        let effects = step(&mut session, START, Event::Outcomes(message));
        match is_in_task {
            true => assert!(matches!(effects[..], [Effect::Defer { .. }])),
            false => assert!(matches!(effects[..], [Effect::Download(..)])),
        }
        let inputs = vec![pb::Input { task_id: wire::id_bytes(ID), ..Default::default() }];
        let task = TaskSpec { function_name: "f".into(), inputs, ..Default::default() };
        session.submit(task, TaskName::Given(TaskId(8)), &mut None).unwrap();
        assert!(session.poll_output().is_none() && session.connection.recalled.is_empty());
    }
}

#[test]
fn receipts_wait_for_the_next_tick_until_many_or_large_outcomes_have_come() {
    for (bytes, held) in [(0, 15), (1 << 10, 0)] {
        let mut session = connected();
        step(&mut session, START, Event::WantsReceipts(true));
        for count in 1..=held + 1 {
            let id = TaskId(count);
            let _future = submit(&mut session, id, "");
            assert!(session.flush_tasks().is_some());
            step(&mut session, START, accepted(id));
            let value = Outcome::Value(Payload::inline(Codec::Json, vec![b'1'; bytes].into()));
            let (task_id, result) = (wire::id_bytes(id), crate::Convert::write(&value));
            let outcomes = vec![pb::Outcome { task_id, result, ..Default::default() }];
            let message = pb::OutcomesResponse { outcomes, ..Default::default() };
            step(&mut session, START, Event::Outcomes(message));
            assert_eq!((session.has_ids(), session.has_urgent_ids()), (true, count > held));
        }
        assert_eq!(session.flush_ids().unwrap().received.len() as u128, held + 1);
        assert!(!session.has_ids() && !session.has_urgent_ids());
    }
}
