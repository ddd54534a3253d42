//! Tasks that wait on a node for long, while a backlog keeps all nodes busy.

use super::*;
use crate::config::Placement;

const HUNG: NodeId = NodeId(1);
const HEALTHY: NodeId = NodeId(2);

impl Bench {
    /// The tasks of a node, in the order in which it starts them.
    fn line(&self, node: NodeId) -> Vec<u128> {
        let mut held = self.held(node);
        held.sort_by_key(|(_, token)| *token);
        held.into_iter().map(|(task, _)| task.0).collect()
    }

    /// Each of `nodes` runs its first task for `ms` and ends it.
    fn round(&mut self, nodes: &[NodeId], ms: u64) {
        nodes.iter().for_each(|node| self.run(*node, self.line(*node)[0]));
        self.pass(ms);
        nodes.iter().for_each(|node| self.report(self.line(*node)[0], value()));
    }

    /// The node gives back the tasks that it was asked for. Returns their number.
    fn hand_back(&mut self, node: NodeId) -> usize {
        let tasks = Vec::from_iter(self.leader().workers()[&node].revoking.keys().copied());
        self.hear(node, ToLeader::Released(tasks.clone()));
        tasks.len()
    }
}

fn with_backlog(config: Config) -> Bench {
    let mut bench = Bench::with(config, 2);
    (1..=300).for_each(|id| bench.submit(spec(id)));
    bench.run(HUNG, bench.line(HUNG)[0]);
    bench
}

#[test]
fn a_task_behind_a_hung_one_goes_first_to_another_node() {
    let mut config = Config::default();
    config.limits.node_queue = 2;
    let mut bench = with_backlog(config);
    let [hung, behind] = bench.line(HUNG)[..] else { panic!("one task runs, and one waits") };
    (0..19).for_each(|_| bench.round(&[HEALTHY], 100));
    assert_eq!(bench.hand_back(HUNG), 0);
    (0..22).for_each(|_| bench.round(&[HEALTHY], 100));
    assert_eq!(bench.hand_back(HUNG), 1);
    bench.round(&[HEALTHY], 100);
    assert_eq!((bench.holder(behind), bench.line(HUNG)), (Some(HEALTHY), vec![hung]));

    bench.report(hung, value());
    assert_eq!(bench.line(HUNG).len(), 2, "the node has its window again");
}

#[test]
fn a_higher_priority_does_not_wait_for_a_window_of_calls_that_became_slow() {
    let mut bench = Bench::new(1);
    bench.teach();
    (1..=300).for_each(|id| bench.submit(spec(id)));
    bench.pass(0);
    let window = bench.line(HUNG).len();
    assert!(window > 10, "{window}");
    bench.run(HUNG, 1);
    bench.pass(100);
    bench.submit(TaskSpec { priority: 9, ..spec(301) });
    bench.pass(2_000);
    assert_eq!(bench.hand_back(HUNG), window - 1);
    bench.report(1, value());
    assert_eq!(bench.line(HUNG)[..4], [301, 2, 3, 4]);
}

#[test]
fn nothing_moves_while_all_tasks_are_long_or_the_policy_pushes() {
    for (placement, working) in
        [(Placement::Auto, &[HUNG, HEALTHY][..]), (Placement::P2c, &[HEALTHY])]
    {
        let mut config = Config { placement, ..Config::default() };
        config.limits.node_queue = 2;
        let mut bench = with_backlog(config);
        (0..10).for_each(|_| bench.round(working, 60_000));
        assert_eq!(bench.hand_back(HUNG) + bench.hand_back(HEALTHY), 0, "{placement:?}");
    }
}
