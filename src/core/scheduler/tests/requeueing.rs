//! Tests what the loss of a machine costs a task, and that an operator can start it again without cost.

use super::*;

#[test]
fn the_loss_of_a_worker_spends_a_retry_instead_of_the_last_of_the_crash_budget() {
    for (voter, retries, losses) in [(false, 2, 5), (false, 0, 3), (true, 2, 3)] {
        let mut bench = Bench::new(0);
        bench.join_as(LEADER, Member { slots: 0, ..Member::default() });
        bench.submit(TaskSpec { retries, ..spec(1) });
        for node in (2..2 + losses).map(NodeId) {
            assert_eq!(bench.outcome(1), None);
            bench.join_as(node, Member { voter, ..Member::default() });
            bench.run(node, 1);
            bench.tell(Event::SessionBroken { node, refused: true });
        }
        assert!(matches!(bench.outcome(1), Some(Outcome::Lost(_))), "{voter} {retries}");
    }
}

#[test]
fn a_requeued_task_starts_elsewhere_without_cost_once_its_attempt_has_ended_or_will_not() {
    for ends in [true, false] {
        let mut bench = Bench::of_nodes(options(), 2, &Member::default());
        bench.submit(TaskSpec { retries: 0, ..with_terms(1, 0, 1_000, 0) });
        bench.run(LEADER, 1);
        bench.pass(5_000);
        bench.commit(bench.state().live()[&TaskId(1)].requeue().collect());
        assert!(
            bench
                .said(&Effect::ToWorker { node: LEADER, message: ToWorker::Kill(vec![TaskId(1)]) })
        );
        bench.hear(LEADER, ToLeader::Kept(vec![TaskId(1)]));
        bench.run(LEADER, 1);
        bench.pass(4_000);
        assert_eq!(bench.why(1).1, "it waits until its last attempt has ended on n1");
        if ends {
            bench.hear(LEADER, ToLeader::Status(Box::default()))
        } else {
            bench.pass(1_000)
        }
        assert_eq!(
            (bench.holder(1), bench.state().live()[&TaskId(1)].mishaps()),
            (Some(NodeId(2)), (0, 0))
        );
    }
}
