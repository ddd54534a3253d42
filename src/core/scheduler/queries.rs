//! What drivers, operators and autoscalers read of the scheduler.

use super::extensions::Limited;
use super::nodes::{Ban, TaskCost, Workers};
use super::queue::PRIORITIES;
use super::steal::PendingSteals;
use super::{LogClock, Scheduler};
use crate::MonotonicTime;
use crate::config::Limits;
use crate::ids::{NodeId, Term};
use crate::state::ClusterState;
use std::collections::BTreeMap;

impl Scheduler {
    pub fn leads(&self) -> bool {
        self.leading && !self.has_lapsed
    }

    /// True while this node leads its term, also if its lease has lapsed.
    pub(crate) fn follows_log(&self) -> bool {
        self.leading
    }

    /// 0 if this node has never led.
    pub fn term(&self) -> Term {
        self.term
    }

    /// The clock of the log, in milliseconds since 1970. This leader's entries carry it.
    pub fn log_ms(&self, now: MonotonicTime) -> u64 {
        self.log_clock.log_ms(now)
    }

    /// Converts a time of the log to the wall clock, for people.
    pub fn on_the_wall(&self, at_ms: u64) -> u64 {
        self.log_clock.on_the_wall(at_ms)
    }

    pub fn log_clock(&self) -> LogClock {
        self.log_clock
    }

    pub fn workers(&self) -> &Workers {
        &self.workers
    }

    /// Number of tasks without a node by priority, from 0 to 9.
    pub fn waiting(&self) -> [usize; PRIORITIES] {
        let (plain, limited) = (self.pending.queue().depths(), self.pending.limited.depths());
        std::array::from_fn(|priority| plain[priority] + limited[priority])
    }

    /// Waiting tasks that have a limit.
    pub fn limited(&self) -> &Limited {
        &self.pending.limited
    }

    /// Arrival of the oldest of them, by the clock of the log.
    pub fn oldest_ms(&self) -> Option<u64> {
        self.pending.queue().oldest_ms().into_iter().chain(self.pending.limited.oldest_ms()).min()
    }

    /// Number of tasks that were never tried because their `delay` has not passed, or that are suspended.
    pub fn postponed(&self) -> usize {
        self.pending.postponed()
    }

    /// The limits that hold in the cluster while this node leads.
    pub fn limits(&self) -> &Limits {
        self.limits.get()
    }

    /// True while this node leads a new cluster, and waits for a founder to join.
    pub fn is_gathering(&self, now: MonotonicTime, state: &ClusterState) -> bool {
        self.leading && self.voters.are_joining(now, state)
    }

    /// The slots that the running attempts of each client take. A call that shares a slot counts as its fraction.
    pub fn slots_by_client(&self, state: &ClusterState) -> BTreeMap<String, f64> {
        let mut by_key = BTreeMap::new();
        let workers = self.workers.values().filter(|worker| !worker.lost);
        for (task, held) in workers.flat_map(|worker| worker.holds.iter()) {
            if held.started.is_some()
                && !(held.paused || held.leaving)
                && let Some(live) = state.live().get(&task)
            {
                let slots = held.cost.slots() as f64 / held.cost.per_slot() as f64;
                by_key.entry(live.spec.client_key()).or_insert((&live.spec, 0.0)).1 += slots;
            }
        }
        by_key.into_values().map(|(spec, slots)| (spec.client_name().into_owned(), slots)).collect()
    }

    pub fn steals(&self) -> &PendingSteals {
        &self.steals
    }

    /// True while more is stored than the fallen limits allow.
    pub fn is_overfull(&self) -> bool {
        self.limits.is_overfull()
    }

    /// The nodes that are banned from a function, by its name.
    pub fn banned_nodes(&self) -> BTreeMap<(&str, NodeId), &Ban> {
        let bans = self.failing_nodes.bans().filter(|(.., ban)| ban.is_sick || !ban.is_lifted);
        bans.map(|(function, node, ban)| ((function.name.as_str(), node), ban)).collect()
    }

    /// Number of tasks that wait because this function is paused.
    pub fn paused_tasks(&self, function: &str) -> usize {
        self.pending.paused(function).map_or(0, |tasks| tasks.len())
    }

    /// The waiting tasks by function and by the labels that they need, as `name=value,...`. Tasks behind a limit count
    /// only as far as it has room, since more nodes would not start the others.
    pub fn backlog(&self, state: &ClusterState) -> BTreeMap<(String, String), usize> {
        let mut backlog = BTreeMap::new();
        for (cost, tasks) in self.lines(state) {
            let labels = cost.needs.iter().flat_map(|needs| &needs.labels);
            let labels: Vec<_> = labels.map(|(name, value)| format!("{name}={value}")).collect();
            *backlog.entry((cost.code.name.to_string(), labels.join(","))).or_default() += tasks;
        }
        backlog
    }

    /// The waiting tasks of the functions that no member can run.
    pub fn missing_functions(&self, state: &ClusterState) -> BTreeMap<String, usize> {
        let mut missing = BTreeMap::new();
        let is_missing = |cost: &TaskCost| {
            !self.workers.values().any(|worker| !worker.lost && worker.runs(&cost.code))
        };
        // Every status asks, so the keys of limits are looked at only if the first task of one is concerned.
        let limited = &self.pending.limited;
        let is_concerned = limited.heads.groups().any(|(cost, _)| is_missing(cost));
        let limited = if is_concerned { limited.startable(state) } else { Vec::new() };
        for (cost, tasks) in self.pending.queue().groups().chain(limited) {
            if is_missing(cost) {
                *missing.entry(cost.code.name.to_string()).or_default() += tasks;
            }
        }
        missing
    }

    pub(super) fn lines(&self, state: &ClusterState) -> impl Iterator<Item = (&TaskCost, usize)> {
        self.pending.queue().groups().chain(self.pending.limited.startable(state))
    }

    /// The number of queued tasks of each client.
    pub fn waiting_by_client(&self, state: &ClusterState) -> BTreeMap<String, usize> {
        let mut waiting = BTreeMap::new();
        for tasks in self.pending.queue().lines().chain(self.pending.limited.lines()) {
            if let Some(live) = tasks.values().find_map(|waiting| state.live().get(&waiting.task)) {
                *waiting.entry(live.spec.client_name().into_owned()).or_default() += tasks.len();
            }
        }
        waiting
    }
}
