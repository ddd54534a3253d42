//! Counts the tasks that wait for a node, for operators and autoscalers.

use super::Scheduler;
use super::holdings::TaskCost;
use crate::state::ClusterState;
use std::collections::BTreeMap;

impl Scheduler {
    /// The waiting tasks by function and by the labels that they need, as `name=value,...`. Tasks behind a limit count
    /// only as far as it has room, since more nodes would not start the others.
    pub fn backlog(&self, state: &ClusterState) -> BTreeMap<(String, String), usize> {
        let mut backlog = BTreeMap::new();
        for (charge, tasks) in self.lines(state) {
            let labels = charge.needs.iter().flat_map(|needs| &needs.labels);
            let labels: Vec<_> = labels.map(|(name, value)| format!("{name}={value}")).collect();
            *backlog.entry((charge.code.name.to_string(), labels.join(","))).or_default() += tasks;
        }
        backlog
    }

    /// Number of waiting tasks that more nodes like the present ones would start.
    pub fn runnable_backlog(&self, state: &ClusterState) -> usize {
        let can_run = |charge: &TaskCost| {
            self.workers.values().any(|worker| {
                let needs = charge.needs.as_ref();
                worker.runs(&charge.code)
                    && needs.is_none_or(|needs| needs.is_met_by(&worker.member))
            })
        };
        self.lines(state).filter(|(charge, _)| can_run(charge)).map(|(_, tasks)| tasks).sum()
    }

    /// The waiting tasks of the functions that no member can run.
    pub fn missing_functions(&self, state: &ClusterState) -> BTreeMap<String, usize> {
        let mut missing = BTreeMap::new();
        for (charge, tasks) in self.lines(state) {
            if !self.workers.values().any(|worker| !worker.lost && worker.runs(&charge.code)) {
                *missing.entry(charge.code.name.to_string()).or_default() += tasks;
            }
        }
        missing
    }

    fn lines(&self, state: &ClusterState) -> impl Iterator<Item = (&TaskCost, usize)> {
        self.queue.lines().chain(self.limited.startable(state))
    }
}
