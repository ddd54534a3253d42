//! Tests that work avoids a sick node, and that no other node is blamed.

use super::*;
use crate::record::RecordKind;
use crate::scheduler::nodes::failing_nodes::SICK_AFTER;

const SICK: NodeId = NodeId(2);

fn bench(nodes: u64) -> Bench {
    Bench::of_nodes(options(), nodes, &Member::default())
}

impl Bench {
    /// Submits tasks and runs them to their ends. An attempt that `fails` ends at once; any other takes `ms`. Returns
    /// the number of attempts on [`SICK`].
    fn work(
        &mut self,
        ids: std::ops::Range<u128>,
        ms: u64,
        fails: impl Fn(NodeId, u128, u64) -> bool,
    ) -> usize {
        ids.for_each(|id| self.submit(TaskSpec { backoff_ms: 0, ..spec(id) }));
        let (nodes, mut on_sick) = (Vec::from_iter(self.state().members().keys().copied()), 0);
        for round in 0.. {
            assert!(round < 2_000, "{:?}", self.state().live());
            if self.state().live().is_empty() {
                break;
            }
            self.pass(ms);
            for &node in &nodes {
                while let Some((task, _)) =
                    self.held(node).into_iter().min_by_key(|(_, token)| *token)
                {
                    on_sick += usize::from(node == SICK);
                    if !fails(node, task.0, round) {
                        self.report(task.0, value());
                        break;
                    }
                    self.report(task.0, failure());
                }
            }
        }
        on_sick
    }

    fn subjects(&self, kind: RecordKind) -> Vec<NodeId> {
        let subject = |effect: &Effect| match effect {
            Effect::Record(record) if record.kind == kind => Some(record.subject),
            _ => None,
        };
        self.effects.iter().filter_map(subject).collect()
    }
}

#[test]
fn a_sick_node_fails_no_task_gets_only_probes_and_recovers() {
    for ms in [100, 60_000] {
        let mut bench = bench(4);
        bench.work(1..151, ms, |node, _, _| node == SICK);
        assert_eq!(bench.subjects(RecordKind::NodeAvoided), [SICK]);
        let probes = bench.work(151..301, 100, |node, _, _| node == SICK);
        assert!((1..=3).contains(&probes), "{probes}");
        assert_eq!(bench.state().counters().succeeded, 300);

        bench.submit(TaskSpec { retries: 0, ..spec(301) });
        assert!(
            bench
                .why(301)
                .1
                .ends_with("n2 is avoided, since the function fails only there: ValueError: no"),
            "{:?}",
            bench.why(301)
        );
        bench.pass(60_000);
        assert!(bench.work(302..402, 100, |_, _, _| false) > 5);
        assert_eq!(bench.subjects(RecordKind::NodeRecovered), [SICK]);
        assert!(bench.leader().banned_nodes().is_empty());
    }
}

#[test]
fn a_node_is_sick_only_after_enough_tasks_have_succeeded_elsewhere() {
    let mut bench = bench(2);
    for id in 1..=u128::from(SICK_AFTER) {
        assert_eq!(bench.subjects(RecordKind::NodeAvoided), []);
        bench.work(id..id + 1, 100, |node, _, _| node == LEADER);
    }
    assert_eq!(bench.subjects(RecordKind::NodeAvoided), [LEADER]);
}

#[test]
fn a_function_that_fails_everywhere_for_some_inputs_or_for_a_while_blames_no_node() {
    let kinds: [fn(NodeId, u128, u64) -> bool; 4] = [
        |_, _, _| true,
        |_, id, _| id % 3 == 0,
        |_, id, _| (40..90).contains(&id),
        |_, _, round| round == 3,
    ];
    for (kind, fails) in kinds.into_iter().enumerate() {
        let mut bench = bench(4);
        bench.work(1..151, 100, fails);
        assert_eq!(bench.subjects(RecordKind::NodeAvoided), [], "{kind}");
    }
}

#[test]
fn bad_inputs_do_not_hide_a_sick_node() {
    let mut bench = bench(4);
    for first in [1, 101] {
        bench.work(first..first + 100, 100, |node, id, _| node == SICK || id % 4 == 0);
    }
    assert_eq!(bench.subjects(RecordKind::NodeAvoided), [SICK]);
    assert_eq!(bench.state().counters().failed, 50);
}

#[test]
fn a_sick_node_runs_what_no_other_can() {
    let mut bench = bench(1);
    bench.join_as(SICK, Member { slots: 2, ..Member::default() });
    bench.work(10..40, 100, |node, _, _| node == SICK);
    assert_eq!(bench.subjects(RecordKind::NodeAvoided), [SICK]);
    let needs = Some(Arc::new(crate::state::needs::Needs { slots: 2, ..Default::default() }));
    bench.submit(TaskSpec { needs, backoff_ms: 0, ..spec(9) });
    bench.report(9, failure());
    assert_eq!(bench.holder(9), Some(SICK));
}

#[test]
fn a_retry_is_not_stolen_back_and_waits_for_a_busy_node_only_for_a_while_under_any_leader() {
    let mut bench = bench(2);
    bench.submit(spec(1));
    bench.submit(TaskSpec { backoff_ms: 0, ..spec(2) });
    assert_eq!(bench.holder(2), Some(SICK));
    bench.report(2, failure());
    bench.elect(NOON_MS);
    bench.run(LEADER, 1);
    let asked_back = Effect::ToWorker { node: LEADER, message: ToWorker::Revoke(vec![TaskId(2)]) };
    bench.pass(8_000);
    bench.hear(SICK, ToLeader::AskForWork { free_slots: 1, cpu_available: 1.0 });
    assert!(bench.holder(2) == Some(LEADER) && !bench.said(&asked_back));
    assert!(
        bench
            .why(2)
            .1
            .contains("it has failed on n2, so it waits for another node; its last error was ")
    );
    bench.pass(2_000);
    assert!(bench.said(&asked_back));
    bench.hear(LEADER, ToLeader::Released(vec![TaskId(2)]));
    assert_eq!(bench.holder(2), Some(SICK));
}

#[test]
fn a_retry_that_holds_up_its_limit_is_named_and_waits_at_most_a_minute() {
    let mut bench = bench(1);
    (1..=2).for_each(|id| bench.submit(spec(id)));
    bench.join_as(SICK, Member::default());
    let limit =
        Some(Arc::new(crate::task::Limit { key: "api".into(), concurrent: 1, per_second: 0 }));
    (3..=4).for_each(|id| {
        bench.submit(TaskSpec { limit: limit.clone(), retries: 9, backoff_ms: 0, ..spec(id) })
    });
    bench.report(3, failure());
    let (_, why) = bench.why(4);
    assert!(
        why.contains(&format!("task {} must start first; it has failed on n2", TaskId(3))),
        "{why}"
    );
    for ms in [10_000, 20_000, 40_000, 60_000, 60_000] {
        bench.pass(ms - 1);
        assert_eq!(bench.holder(3), None);
        bench.pass(1);
        assert_eq!((bench.holder(3), bench.holder(4)), (Some(SICK), None));
        bench.report(3, failure());
    }
}

#[test]
fn bad_inputs_do_not_hold_up_a_limit_until_many_fail_in_a_row() {
    let mut bench = bench(1);
    (1..=2).for_each(|id| bench.submit(spec(id)));
    bench.join_as(SICK, Member::default());
    let limit =
        Some(Arc::new(crate::task::Limit { key: "api".into(), concurrent: 1, per_second: 0 }));
    let limited =
        |id, retries| TaskSpec { limit: limit.clone(), retries, backoff_ms: 0, ..spec(id) };
    for (id, report) in [(3, failure()), (4, value())] {
        bench.submit(limited(id, 0));
        bench.report(id, report);
    }
    for id in (10..).take(SICK_AFTER as usize - 1) {
        bench.submit(limited(id, 3));
        for _ in 0..4 {
            assert_eq!(bench.holder(id), Some(SICK));
            bench.report(id, failure());
        }
    }
    bench.submit(limited(20, 3));
    bench.report(20, failure());
    assert_eq!(bench.holder(20), None);
}
