//! Tests nodes that will stop at a known time.

use super::*;
use crate::scheduler::explain::demand::Demand;

const MINUTE_MS: u64 = 60_000;
const OTHER: NodeId = NodeId(2);

fn ending(minutes: u64) -> Member {
    Member { slots: 1, ends_ms: NOON_MS + minutes * MINUTE_MS, ..Member::default() }
}

fn demand(bench: &Bench) -> Demand {
    bench.leader().demand(bench.cluster.now, bench.state())
}

fn timed(id: u128, timeout_ms: u64) -> TaskSpec {
    TaskSpec { timeout_ms, ..spec(id) }
}

#[test]
fn a_task_goes_only_to_a_node_that_outlasts_its_timeout_and_holds_up_no_shorter_one() {
    for placement in [Placement::Auto, Placement::Window, Placement::Random, Placement::P2c] {
        let mut bench = Bench::with(Config { placement, ..Config::default() }, 0);
        bench.join_as(LEADER, Member { slots: 8, ..ending(10) });
        bench.submit(timed(1, 10 * MINUTE_MS));
        bench.submit(timed(2, 10 * MINUTE_MS + 1));
        bench.submit(timed(3, MINUTE_MS));
        bench.submit(spec(4));
        let holders = [1, 2, 3, 4].map(|task| bench.holder(task));
        assert_eq!(holders, [Some(LEADER), None, Some(LEADER), Some(LEADER)], "{placement:?}");
        assert!(bench.why(2).1.contains("1 have less time left than its timeout"));
        assert_eq!(demand(&bench), Demand { nodes: 0.125, short_of_time: Vec::new() });
        bench.elect(NOON_MS);
        assert_eq!(bench.holder(2), None);
        bench.join_as(OTHER, ending(60));
        assert_eq!(bench.holder(2), Some(OTHER));
    }
}

#[test]
fn the_one_node_with_enough_time_is_found_among_many() {
    let mut bench = Bench::new(0);
    (1..200).for_each(|id| bench.join_as(NodeId(id), ending(1)));
    bench.join_as(NodeId(200), ending(60));
    bench.submit(timed(1, 30 * MINUTE_MS));
    assert_eq!(bench.holder(1), Some(NodeId(200)));
}

#[test]
fn a_task_that_waits_on_its_node_until_time_is_short_is_taken_back_under_any_leader() {
    for is_replaced in [false, true] {
        let mut bench = Bench::new(0);
        bench.join_as(LEADER, ending(10));
        bench.submit(timed(1, 9 * MINUTE_MS));
        bench.submit(timed(2, 9 * MINUTE_MS));
        if is_replaced {
            bench.elect(NOON_MS);
        }
        bench.run(LEADER, 1);
        let asked = |task| Effect::ToWorker { node: LEADER, message: ToWorker::Revoke(vec![task]) };
        bench.pass(MINUTE_MS);
        assert!(bench.holder(2) == Some(LEADER) && !bench.said(&asked(TaskId(2))));
        bench.pass(1);
        assert!(bench.said(&asked(TaskId(2))) && !bench.said(&asked(TaskId(1))));
        bench.hear(LEADER, ToLeader::Released(vec![TaskId(2)]));
        assert_eq!([1, 2].map(|task| bench.holder(task)), [Some(LEADER), None]);
    }
}

#[test]
fn a_node_steals_no_task_that_it_has_no_time_for() {
    for (minutes, is_stolen) in [(1, false), (60, true)] {
        let mut bench = Bench::new(1);
        bench.submit(timed(1, 9 * MINUTE_MS));
        bench.submit(timed(2, 9 * MINUTE_MS));
        bench.run(LEADER, 1);
        bench.join_as(OTHER, ending(minutes));
        bench.hear(OTHER, ToLeader::AskForWork { free_slots: 1, cpu_available: 1.0 });
        let message = ToWorker::Revoke(vec![TaskId(2)]);
        assert_eq!(bench.said(&Effect::ToWorker { node: LEADER, message }), is_stolen);
    }
}

#[test]
fn a_timeout_over_the_limit_is_refused() {
    let mut config = Config::default();
    config.limits.longest_timeout = Duration::from_millis(MINUTE_MS);
    let mut bench = Bench::with(config, 1);
    bench.submit(timed(1, MINUTE_MS));
    bench.submit(timed(2, MINUTE_MS + 1));
    let refusal = Refusal::TimeoutTooLong { timeout_ms: MINUTE_MS + 1, limit_ms: MINUTE_MS };
    let message = ToClient::Rejected { task: TaskId(2), refusal };
    assert!(bench.said(&Effect::ToClient { session: SESSION, message }));
    assert_eq!((bench.holder(1), bench.state().knows(TaskId(2))), (Some(LEADER), false));
}

#[test]
fn an_idle_node_that_ends_too_soon_is_named_for_its_launcher() {
    let mut bench = Bench::new(0);
    bench.join_as(LEADER, ending(10));
    assert_eq!(demand(&bench), Demand::default());
    bench.submit(timed(1, 11 * MINUTE_MS));
    assert_eq!((demand(&bench).nodes, demand(&bench).short_of_time.len()), (1.0, 1));
}

#[test]
fn demand_counts_the_scarcest_resource_of_all_tasks_that_wait_anywhere() {
    let gpus = |amount| [("gpu".to_owned(), amount)].into_iter().filter(|_| amount > 0).collect();
    for (slots, gpu, nodes) in
        [(1, 0, 0.25), (5, 0, 9.0), (1, 1_000, 4.0), (9, 0, 0.0), (1, 3_000, 0.0)]
    {
        let mut bench = Bench::new(0);
        bench.join_as(LEADER, Member { slots: 8, resources: gpus(2_000), ..ending(10) });
        let needs = Arc::new(Needs { slots, resources: gpus(gpu), ..Needs::default() });
        for id in 1..=10 {
            bench.submit(TaskSpec { needs: Some(needs.clone()), ..spec(id) });
        }
        assert_eq!(demand(&bench).nodes, nodes, "{needs:?}");
    }
}
