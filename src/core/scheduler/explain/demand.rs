//! Tells a launcher how many more nodes the waiting tasks need, and which nodes end too soon for them.

use crate::MonotonicTime;
use crate::scheduler::Scheduler;
use crate::scheduler::nodes::{TaskCost, WorkerState};
use crate::state::ClusterState;
use crate::state::needs::offered;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Demand {
    /// How many more nodes like the present ones would start all waiting tasks.
    pub nodes: f64,
    /// Names of the idle nodes that lack nothing but time for a waiting task.
    pub short_of_time: Vec<String>,
}

impl Scheduler {
    pub fn demand(&self, now: MonotonicTime, state: &ClusterState) -> Demand {
        let share = |tasks: usize, at_once: u64| match at_once {
            0 => 0.0,
            _ => tasks as f64 / at_once as f64,
        };
        let mut demand = Demand::default();
        for (cost, tasks) in self.lines(state) {
            let most = self.workers.values().map(|worker| at_once(worker, cost)).max();
            demand.nodes += share(tasks, most.unwrap_or(0));
        }
        for worker in self.workers.values() {
            // Nodes get tasks in advance, and those wait as well.
            for (_, held) in worker.holds.newest_first().take(waiting_on(worker)) {
                demand.nodes += share(1, at_once(worker, &held.cost));
            }
            if worker.eligible() && worker.holds.is_empty() && self.lacks_time(now, state, worker) {
                demand.short_of_time.push(worker.member.name.clone());
            }
        }
        demand
    }

    fn lacks_time(&self, now: MonotonicTime, state: &ClusterState, worker: &WorkerState) -> bool {
        self.pending.unplaced().filter_map(|task| state.live().get(&task)).any(|live| {
            self.pending.paused(&live.spec.function.name).is_none()
                && live.spec.needs.as_ref().is_none_or(|needs| needs.is_met_by(&worker.member))
                && !worker.member.lasts_until(self.needed_until(now, &live.spec))
        })
    }
}

fn waiting_on(worker: &WorkerState) -> usize {
    if worker.holds.slots() > worker.slots() { worker.queued() } else { 0 }
}

/// How many tasks with this cost the node runs at the same time.
fn at_once(worker: &WorkerState, cost: &TaskCost) -> u64 {
    let (needs, node) = (cost.needs.as_deref(), &worker.member);
    if !worker.runs(&cost.code) || needs.is_some_and(|needs| !needs.is_met_by(node)) {
        return 0;
    }
    let resources = needs.into_iter().flat_map(|needs| &needs.resources);
    let counts = resources.filter_map(|(name, amount)| offered(node, name).checked_div(*amount));
    counts.fold(worker.slots() / cost.slots() * cost.per_slot(), u64::min)
}
