//! Tests which tasks a client can cancel, and when it hears of it.

use super::*;

const NODE: NodeId = NodeId(1);

fn ids(tasks: &[u128]) -> Vec<TaskId> {
    tasks.iter().copied().map(TaskId).collect()
}

fn cancel(request: u64, tasks: &[u128], kill: bool) -> Event {
    Event::CancelAsked { request, tasks: ids(tasks), kill }
}

/// One node with one slot: task 1 runs, task 2 waits there, and task 3 waits at the leader.
fn three_tasks() -> Bench {
    let mut bench = Bench::new(1);
    (1..=3).for_each(|id| bench.submit(spec(id)));
    assert_eq!((bench.holder(2), bench.holder(3)), (Some(NODE), None));
    bench.effects.clear();
    bench
}

impl Bench {
    fn answer(&self, wanted: u64) -> Option<Vec<TaskId>> {
        self.effects.iter().find_map(|effect| match effect {
            Effect::AnswerCancel { request, cancelled } if *request == wanted => {
                Some(cancelled.clone())
            }
            _ => None,
        })
    }
}

#[test]
fn the_node_says_what_has_started_although_no_status_did() {
    let mut bench = three_tasks();
    bench.tell(cancel(7, &[1, 2, 3, 99], false));
    assert!(bench.said(&Effect::ToWorker { node: NODE, message: ToWorker::Revoke(ids(&[1, 2])) }));
    assert_eq!((bench.outcome(2), bench.outcome(3)), (None, Some(Outcome::Cancelled)));
    bench.hear(NODE, ToLeader::Released(ids(&[2])));
    assert_eq!(bench.answer(7), None);
    bench.hear(NODE, ToLeader::Kept(ids(&[1])));
    assert_eq!(bench.answer(7), Some(ids(&[3, 2])));
    bench.report(1, value());
    std::assert_matches!(bench.outcome(1), Some(Outcome::Value(_)));
}

#[test]
fn a_result_that_enters_the_log_first_is_not_called_cancelled() {
    let mut bench = three_tasks();
    let commands = bench.propose(cancel(7, &[1], true));
    assert_eq!(bench.answer(7), None, "nothing is committed");
    bench.report(1, value());
    bench.commit(commands);
    assert_eq!(bench.answer(7), Some(Vec::new()));
}

#[test]
fn an_assignment_that_enters_the_log_first_is_not_sent() {
    let mut bench = three_tasks();
    let ended = Ended::without_start(TaskId(1), bench.state().live()[&TaskId(1)].token(), value());
    let assigning =
        bench.propose(Event::FromWorker { node: NODE, message: ToLeader::Reports(vec![ended]) });
    let cancelling = bench.propose(cancel(7, &[3], false));
    bench.commit(assigning);
    assert_eq!(bench.holder(3), Some(NODE));
    let held = bench.held(NODE).into_iter().filter(|(task, _)| *task != TaskId(3)).collect();
    bench.hear(NODE, ToLeader::Inventory { incarnation: 0, held });
    bench.commit(cancelling);
    assert_eq!(bench.answer(7), Some(ids(&[3])));
    assert!(
        !bench
            .effects
            .iter()
            .any(|effect| matches!(effect, Effect::ToWorker { message: ToWorker::Assign(_), .. }))
    );
}

#[test]
fn a_node_is_asked_again_in_its_next_session() {
    let mut bench = three_tasks();
    bench.tell(cancel(7, &[2], false));
    bench.tell(Event::SessionBroken { node: NODE, refused: false });
    bench.effects.clear();
    bench.hear(NODE, ToLeader::Inventory { incarnation: 0, held: bench.held(NODE) });
    assert!(bench.said(&Effect::ToWorker { node: NODE, message: ToWorker::Revoke(ids(&[2])) }));
}

#[test]
fn the_task_of_a_dead_node_is_cancelled_and_that_of_a_silent_one_is_spared() {
    let mut bench = three_tasks();
    bench.tell(cancel(7, &[2], false));
    bench.pass(4_999);
    assert_eq!(bench.answer(7), None);
    bench.pass(1);
    assert_eq!((bench.answer(7), bench.outcome(2)), (Some(Vec::new()), None));
    bench.tell(cancel(8, &[2], false));
    bench.tell(Event::SessionBroken { node: NODE, refused: true });
    assert_eq!(bench.answer(8), Some(ids(&[2])));
}

#[test]
fn a_kill_waits_for_no_node_and_answers_earlier_requests_too() {
    let mut bench = three_tasks();
    bench.tell(cancel(7, &[1], false));
    bench.tell(cancel(8, &[1], true));
    assert_eq!((bench.answer(7), bench.answer(8)), (Some(ids(&[1])), Some(ids(&[1]))));
    assert!(bench.said(&Effect::ToWorker { node: NODE, message: ToWorker::Kill(ids(&[1])) }));
}
