//! Tests which client a task has, what is kept of that, and the slots that each client uses.

use super::*;
use crate::state::retries::{Plan, RetryRequest};
use crate::task::{Client, Limit, Parent};

fn bench(slots: u32) -> Bench {
    let mut bench = Bench::new(0);
    bench.join_as(LEADER, Member { slots, ..Member::default() });
    bench
}

fn of(client: &str, id: u128) -> TaskSpec {
    TaskSpec { client: Some(Client::new(client.into()).into()), ..spec(id) }
}

fn with_parent(parent: u128, child: TaskSpec) -> TaskSpec {
    let parent = crate::proto::Parent {
        task_id: crate::task::id_bytes(TaskId(parent).to_bytes()),
        depth: 1,
        ..Default::default()
    };
    let parent = Some(Box::new(Parent::from_proto(parent).unwrap()));
    TaskSpec { parent, session: SessionId(2), ..child }
}

#[test]
fn a_child_gets_the_client_of_its_parent_also_after_the_end_of_that() {
    for (parent, name) in [(of("a", 1), "a"), (spec(1), "session-00000001")] {
        let mut bench = bench(4);
        bench.submit(parent);
        bench.submit(with_parent(1, spec(2)));
        bench.submit(with_parent(1, of("own", 3)));
        bench.report(1, value());
        bench.submit(with_parent(1, spec(4)));
        let client = |id| bench.state().live()[&TaskId(id)].spec.client_name().into_owned();
        assert_eq!([2, 3, 4].map(client), [name, "own", name]);
    }
}

#[test]
fn a_retry_keeps_the_client_although_it_has_another_session() {
    let run = TaskSpec { session: SessionId::default(), ..spec(1) };
    for (task, name) in [(of("a", 1), "a"), (run, "schedules")] {
        let mut bench = bench(1);
        bench.submit(TaskSpec { retries: 0, ..task });
        bench.report(1, failure());
        let (session, failed) = (SessionId(7), bench.state().failures().get(TaskId(1)).unwrap());
        let request =
            RetryRequest { nonce: 1, session, resume: false, force: false, is_named: true };
        let plans = bench.state().plan_retries(&[failed], request);
        std::assert_matches!(&plans[..], [(_, Plan::Submit(retry))] if retry.client_name() == name);
    }
}

#[test]
fn finished_tasks_keep_client_and_limit_and_share_them() {
    let mut bench = bench(4);
    for (id, report) in [(1, value()), (2, failure())] {
        let limit = Some(Limit { key: "k".into(), concurrent: 2, per_second: 0 }.into());
        bench.submit(TaskSpec { limit, retries: 0, ..of("a", id) });
        bench.report(id, report);
    }
    let mut snapshot = Vec::new();
    bench.state().encode(&mut snapshot).unwrap();
    let state = ClusterState::decode(&mut &snapshot[..]).unwrap();
    assert!(state == *bench.state());
    let (first, failed) = (state.done(TaskId(1)).unwrap(), state.failures().get(TaskId(2)));
    for other in [state.done(TaskId(2)).unwrap(), &failed.unwrap().done] {
        assert_eq!((&*other.client_name(), other.limit_key.as_deref()), ("a", Some("k")));
        assert!(Arc::ptr_eq(first.client.as_ref().unwrap(), other.client.as_ref().unwrap()));
        assert!(Arc::ptr_eq(first.limit_key.as_ref().unwrap(), other.limit_key.as_ref().unwrap()));
    }
}

#[test]
fn only_running_attempts_use_slots_and_shared_calls_use_their_fraction() {
    let mut bench = bench(4);
    let needs = Some(Arc::new(Needs { slots: 2, ..Needs::default() }));
    bench.submit(TaskSpec { needs, ..of("wide", 1) });
    (2..=4).for_each(|id| bench.submit(TaskSpec { concurrency: 4, ..of("shared", id) }));
    (5..=6).for_each(|id| bench.submit(of("plain", id)));
    assert_eq!(bench.holder(6), Some(LEADER), "it waits on the node");
    let slots = |bench: &Bench| Vec::from_iter(bench.leader().slots_by_client(bench.state()));
    let mut expected = vec![("plain".into(), 1.0), ("shared".into(), 0.75), ("wide".into(), 2.0)];
    assert_eq!(slots(&bench), expected);
    let status = NodeStatus { paused: vec![TaskId(5)], ..NodeStatus::default() };
    bench.hear(LEADER, ToLeader::Status(Box::new(status)));
    assert_eq!(slots(&bench), expected.split_off(1), "a task that waits for its children has none");
}
