//! Counts for one queued task which nodes could run it, which could not, and why. Used in explanations for people.

use crate::MonotonicTime;
use crate::config::{OutOfReach, did_you_mean};
use crate::ids::FunctionHash;
use crate::registry::{Code, Registry};
use crate::scheduler::Scheduler;
use crate::scheduler::extensions::node_for_share;
use crate::scheduler::nodes::{TaskCost, WorkerState};
use crate::state::active::ActiveTask;
use crate::state::command::{Codec, FunctionRef, Member, TaskSpec};
use crate::state::needs::{Needs, THOUSANDTHS, offered};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Groups of nodes that are described separately, and names in one list.
const MAX_ALIKE: usize = 4;
const MAX_LISTED: usize = 8;

/// Number of nodes in each case. Every node counts once.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Survey {
    pub(crate) members: usize,
    /// Nodes that do not know the function.
    pub(crate) without: usize,
    /// Nodes that do not meet the needs even when idle.
    pub(crate) unmet: usize,
    /// Nodes that failed to load the function.
    pub(crate) failing: usize,
    /// Nodes that are sick, or on which the task has failed.
    pub(crate) avoided: usize,
    pub(crate) silent: usize,
    pub(crate) draining: usize,
    /// Nodes that will stop before the task's timeout is over.
    pub(crate) ending: usize,
    pub(crate) out_of_reach: usize,
    pub(crate) full: usize,
    pub(crate) free: usize,
}

impl Survey {
    pub(crate) fn new(leader: &Scheduler, now: MonotonicTime, live: &ActiveTask) -> Self {
        let spec = &*live.spec;
        let kind = leader.durations.known_kind(spec);
        let code = Arc::new(Code::of(spec));
        let cost = TaskCost::of(spec, kind, code);
        let mut seen = Survey::default();
        let avoided = leader.avoided(now, (spec, Some(live)), &cost);
        let policy = leader.policy();
        let workers = &leader.workers;
        let from = leader.candidates(&cost);
        let fails = |worker: &WorkerState| {
            leader.failing_nodes.cannot_load(&spec.function, worker.member.id)
        };
        for worker in workers.values().filter(|worker| worker.member.slots > 0) {
            let case = if !worker.runs(&cost.code) {
                &mut seen.without
            } else if cost.needs.as_ref().is_some_and(|it| !it.is_met_by(&worker.member)) {
                &mut seen.unmet
            } else if !worker.answers() {
                &mut seen.silent
            } else if worker.status.draining {
                &mut seen.draining
            } else if !worker.member.lasts_until(leader.needed_until(now, spec)) {
                &mut seen.ending
            } else if worker.hops.is_none() {
                &mut seen.out_of_reach
            } else if fails(worker) {
                &mut seen.failing
            } else if avoided.contains(&worker.member.id) {
                &mut seen.avoided
            } else if cost.share.map_or_else(
                || policy.takes(&from, worker),
                |share| node_for_share(&from, share, true) == Some(worker.member.id),
            ) {
                &mut seen.free
            } else {
                &mut seen.full
            };
            *case += 1;
            seen.members += 1;
        }
        seen
    }

    /// True if no member could ever run the task.
    pub(super) fn is_infeasible(&self) -> bool {
        self.members > 0 && self.unmet + self.without == self.members
    }

    /// Why no node can run the task now.
    pub(super) fn why_none(&self, out_of_reach: OutOfReach) -> String {
        if self.members == 0 {
            return "no node can take it: no member has a slot for tasks".to_owned();
        }
        let mut parts = vec![
            format!("{} do not answer", self.silent),
            format!("{} take no more work", self.draining),
            format!("{} are out of reach", self.out_of_reach),
        ];
        let rare = [
            (self.ending, "have less time left than its timeout"),
            (self.unmet, "do not offer what it needs"),
            (self.without, "do not have its function"),
            (self.failing, "could not load its function"),
        ];
        parts.extend(rare.iter().filter(|(n, _)| *n > 0).map(|(n, why)| format!("{n} {why}")));
        let mut text =
            format!("no node can take it: of {} members {}", self.members, parts.join(", "));
        if self.out_of_reach > 0 {
            text.push_str(match out_of_reach {
                OutOfReach::Wait => {
                    "; it waits until one comes into the leader's reach (out_of_reach = wait)"
                }
                OutOfReach::Relay => {
                    "; no chain of members leads there, each in reach of the next (out_of_reach = relay)"
                }
            });
        }
        text
    }
}

/// Why no member knows the function, with similar names that exist.
pub(crate) fn unknown(leader: &Scheduler, spec: &TaskSpec) -> String {
    let FunctionRef { name, hash, .. } = &*spec.function;
    if *hash != FunctionHash(0) || spec.codec == Codec::Pickle {
        let what = if *hash == FunctionHash(0) { "arguments are" } else { "function is" };
        return format!(
            "no node runs it: its {what} code that its client sent; start nodes with \
             allow_pickle=True (--allow-pickle)"
        );
    }
    let mut alike: BTreeMap<&Arc<Registry>, Vec<&str>> = BTreeMap::new();
    for worker in leader.workers.values().filter(|worker| worker.member.slots > 0) {
        if let Some(registry) = &worker.registry {
            alike.entry(registry).or_default().push(&worker.member.name);
        }
    }
    let have = alike.iter().take(MAX_ALIKE).map(|(registry, nodes)| {
        let functions = list(registry.functions().keys().map(String::as_str));
        format!("{}: {functions}", list(nodes.iter().copied()))
    });
    let have: Vec<String> = have.collect();
    let known = alike.keys().flat_map(|registry| registry.functions().keys());
    let hint = did_you_mean(name, known.map(String::as_str));
    format!("no node has the function {name:?}{hint}; these nodes have: {}", have.join("; "))
}

fn list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let mut names: Vec<&str> = names.take(MAX_LISTED + 1).collect();
    if names.len() > MAX_LISTED {
        names[MAX_LISTED] = "...";
    }
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

/// The needs that no member meets, in words.
pub(super) fn lacking(leader: &Scheduler, needs: &Needs) -> String {
    let members: Vec<&Member> = leader.workers.values().map(|worker| &worker.member).collect();
    let all = members.len();
    let count = |has: &dyn Fn(&Member) -> bool| members.iter().filter(|m| has(m)).count();
    let mut parts = Vec::new();
    if needs.slots > 1 {
        let most = members.iter().map(|m| m.slots).max().unwrap_or(0);
        let has = count(&|m| m.slots >= needs.slots);
        parts.push(format!(
            "cpu={} ({has} of {all} have so many slots, the most is {most})",
            needs.slots
        ));
    }
    for (name, amount) in &needs.resources {
        let most = members.iter().map(|m| offered(m, name)).max().unwrap_or(0);
        let has = count(&|m| offered(m, name) >= *amount);
        let (amount, most) = (whole(*amount), whole(most));
        parts.push(format!("{name}={amount} ({has} of {all} offer so much, the most is {most})"));
    }
    for (name, value) in &needs.labels {
        let has = count(&|m| m.labels.get(name) == Some(value));
        parts.push(format!("label {name}={value:?} ({has} of {all} have it)"));
    }
    format!("no member could run it, however idle: it needs {}", parts.join(" and "))
}

pub(super) fn whole(thousandths: u64) -> f64 {
    thousandths as f64 / THOUSANDTHS as f64
}
