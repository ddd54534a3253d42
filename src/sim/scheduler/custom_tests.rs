//! Tests custom policies: what they are offered, and that no answer breaks a promise.

use super::tests::check;
use super::workload::Workload;
use super::*;
use hustings_core::load::Position;
use hustings_core::scheduler::custom::{
    CustomPlacement, CustomPolicies, CustomSteal, TaskView, WorkerView,
};
use std::sync::Mutex;

const REACH: f64 = 1.5;

/// Gives random answers, some of them out of range.
#[derive(Debug)]
struct Careless(Mutex<SeededRng>);

impl Careless {
    fn below(&self, bound: usize) -> usize {
        self.0.lock().unwrap().below(bound)
    }
}

impl CustomPlacement for Careless {
    fn choose(&self, task: &TaskView, nodes: &[WorkerView<'_>]) -> Option<usize> {
        assert!(nodes.is_sorted_by_key(|node| node.member.id));
        assert!(task.slots == 1 || nodes.iter().all(|node| node.load.tasks == 0));
        Some(self.below(nodes.len() + usize::from(task.may_wait)))
    }
}

impl CustomSteal for Careless {
    fn choose(
        &self,
        thief: &WorkerView<'_>,
        victims: &[WorkerView<'_>],
        _: u32,
    ) -> Option<(usize, usize)> {
        let distance = |it: &WorkerView<'_>| it.member.position.distance(&thief.member.position);
        assert!(victims.iter().map(distance).all(|far| far > 0.0 && far <= REACH));
        assert!(victims.iter().any(|victim| victim.load.waiting > 0));
        Some((self.below(victims.len() + 1), [0, 1, 3, usize::MAX][self.below(4)]))
    }
}

#[test]
fn no_answer_loses_or_repeats_a_task() {
    for seed in 0..6 {
        let careless = Arc::new(Careless(Mutex::new(SeededRng::seeded(seed))));
        let mut spec = SchedulerSpec {
            seed,
            machines: 6,
            slots: 2,
            positions: (0..6).map(|x| Position { x: f64::from(x), y: 0.0 }).collect(),
            workload: Workload { tasks: 300, wide: 0.02, ..Workload::default() },
            policies: CustomPolicies { placement: Some(careless.clone()), steal: Some(careless) },
            churn: Some(Churn { mtbf: Duration::from_secs(3), mttr: Duration::from_millis(300) }),
            elections: vec![Duration::from_millis(400), Duration::from_millis(900)],
            ..SchedulerSpec::default()
        };
        spec.config.steal.reach = REACH;
        let figures = check(&spec).figures;
        assert!(figures.steals > 0 && figures.refused["declined"] > 0, "{figures:?}");
    }
}
