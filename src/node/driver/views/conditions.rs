//! The conditions that this node shows: its own, and on the leader those of the cluster and of the other members.

use crate::driver::task_loop::TaskLoop;
use hustings_core::conditions::{Condition, worst};

pub(super) fn conditions(task_loop: &TaskLoop) -> Vec<Condition> {
    let of = |name: &str, it: &Condition| Condition { node_name: name.to_owned(), ..it.clone() };
    let (me, scheduler) = (&task_loop.me, task_loop.engine.scheduler());
    let mut all = Vec::from_iter(task_loop.host.conditions.iter().map(|it| of(&me.name, it)));
    if scheduler.leads() {
        all.extend(task_loop.cluster_conditions.iter().cloned());
        let workers = scheduler.workers().values();
        for worker in workers.filter(|it| it.answers() && it.member.id != me.id) {
            all.extend(worker.status.conditions.iter().map(|it| of(&worker.member.name, it)));
        }
    }
    worst(all)
}
