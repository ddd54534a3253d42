//! Tests that a task is assigned in the entry that frees it, and only if that entry does.

use super::*;
use crate::task::{Input, Limit};

fn bench() -> Bench {
    let mut bench = Bench::new(0);
    bench.join_as(LEADER, Member { slots: 64, ..Member::default() });
    bench
}

fn after(id: u128, inputs: impl IntoIterator<Item = u128>) -> TaskSpec {
    TaskSpec { inputs: inputs.into_iter().map(|id| Input::of(TaskId(id))).collect(), ..spec(id) }
}

fn link(id: u128) -> TaskSpec {
    after(id, (id > 1).then_some(id - 1))
}

fn limited(id: u128) -> TaskSpec {
    let limit = Limit { key: "key".into(), concurrent: 1, per_second: 0 };
    TaskSpec { limit: Some(Arc::new(limit)), ..spec(id) }
}

fn limited_link(id: u128) -> TaskSpec {
    TaskSpec { limit: limited(id).limit, ..link(id) }
}

fn held(bench: &Bench) -> Vec<u128> {
    bench.held(LEADER).iter().map(|(task, _)| task.0).collect()
}

/// The commands that the leader proposes for a result.
fn succeed(bench: &mut Bench, id: u128) -> Vec<Command> {
    let token = bench.state().live()[&TaskId(id)].token();
    let message = ToLeader::Reports(vec![Ended::without_start(TaskId(id), token, value())]);
    bench.propose(Event::FromWorker { node: LEADER, message })
}

#[test]
fn a_link_takes_one_entry() {
    for task in [link, limited, limited_link] {
        let mut bench = bench();
        (1..=11).for_each(|id| bench.submit(task(id)));
        let before = bench.state().applied();
        for id in 1..=10 {
            bench.report(id, value());
            assert_eq!(held(&bench), [id + 1]);
        }
        assert_eq!(bench.state().applied() - before, 10);
    }
}

#[test]
fn results_in_different_entries_free_their_successor_with_the_last() {
    let mut bench = bench();
    [spec(1), spec(2), after(3, [1, 2])].into_iter().for_each(|task| bench.submit(task));
    let (first, last) = (succeed(&mut bench, 1), succeed(&mut bench, 2));
    assert_eq!((first.len(), last.len()), (1, 2));
    bench.commit(first);
    bench.commit(last);
    assert_eq!(held(&bench), [3]);
}

#[test]
fn a_successor_waits_if_the_log_refuses_the_result() {
    for task in [link, limited, limited_link] {
        let mut bench = bench();
        (1..=3).for_each(|id| bench.submit(task(id)));
        let (task, replaces) = bench.held(LEADER)[0];
        let release = Command::Release { task, replaces, cause: ReleaseCause::HandedBack };
        let commands = [vec![release], succeed(&mut bench, 1)].concat();
        std::assert_matches!(commands[2], Command::AssignAfter { .. });
        bench.commit(commands);
        for id in 1..=3 {
            assert_eq!(held(&bench), [id]);
            bench.report(id, value());
        }
    }
}

#[test]
fn many_successors_take_an_entry_of_their_own() {
    for (count, entries) in [(32, 1), (33, 2)] {
        let mut bench = bench();
        bench.submit(spec(100));
        (1..=count).for_each(|id| bench.submit(after(id, [100])));
        let before = bench.state().applied();
        bench.report(100, value());
        assert_eq!(held(&bench), Vec::from_iter(1..=count));
        assert_eq!(bench.state().applied() - before, entries);
    }
}
