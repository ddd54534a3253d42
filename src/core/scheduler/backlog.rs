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
