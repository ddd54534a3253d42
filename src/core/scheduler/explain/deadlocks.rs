//! Finds waiting attempts that hold the limit, key or resource which the tasks that they wait for need.
//!
//! The leader knows that an attempt waits, but not for what. So an attempt counts as deadlocked only if none of the
//! tasks that it has submitted can make progress.

use crate::ids::TaskId;
use crate::scheduler::nodes::{WorkerState, Workers};
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::needs::{Needs, Taken};
use std::collections::{BTreeMap, BTreeSet};

const MANY_CHILDREN: usize = 1_024;

/// Tasks that wait only for each other.
#[derive(Default)]
pub(crate) struct Deadlock {
    pub tasks: BTreeSet<TaskId>,
    /// False if an attempt among them waits for something else than its children, such as the reader of its stream.
    pub is_certain: bool,
    pub reason: String,
}

/// What a task or a group of tasks waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Awaited<'a> {
    Task(TaskId),
    Limit(&'a str),
}

pub(crate) struct WaitGraph<'a> {
    state: &'a ClusterState,
    workers: &'a Workers,
    /// The tasks whose only attempt waits.
    paused: BTreeMap<TaskId, &'a ActiveTask>,
    /// Met in a search that found progress. Not examining them again keeps the time linear.
    passed: BTreeSet<Awaited<'a>>,
    /// The answers of `keeps_out`, by full limit and needs.
    kept_out: BTreeMap<(Option<&'a str>, Option<&'a Needs>), bool>,
}

impl<'a> WaitGraph<'a> {
    pub(crate) fn new(state: &'a ClusterState, workers: &'a Workers) -> Self {
        // A result that waits for room has given back its slot too.
        WaitGraph::among(state, workers, |worker, task| {
            worker.status.values.waiting.iter().all(|(ended, _)| *ended != task)
        })
    }

    /// The graph in which only the `chosen` attempts without a slot count as waiting.
    pub(crate) fn among(
        state: &'a ClusterState,
        workers: &'a Workers,
        chosen: impl Fn(&WorkerState, TaskId) -> bool,
    ) -> Self {
        let mut paused = BTreeMap::new();
        for worker in workers.values().filter(|worker| worker.answers()) {
            let is_there = |live: &ActiveTask| {
                live.copy.is_none() && live.holder.is_some_and(|held| held.node == worker.member.id)
            };
            let tasks = worker.status.paused.iter().filter(|task| chosen(worker, **task));
            let live =
                tasks.filter_map(|task| state.live().get(task)).filter(|live| is_there(live));
            paused.extend(live.map(|live| (live.spec.id, &**live)));
        }
        WaitGraph { state, workers, paused, passed: BTreeSet::new(), kept_out: BTreeMap::new() }
    }

    /// The waiting attempts, the deepest first.
    pub(crate) fn paused(&self) -> Vec<TaskId> {
        let mut tasks: Vec<_> = self.paused.values().collect();
        tasks.sort_by_cached_key(|live| std::cmp::Reverse(self.state.depth_of(&live.spec)));
        tasks.into_iter().map(|live| live.spec.id).collect()
    }

    /// The tasks that `first` waits for, if none of them can make progress.
    pub(super) fn deadlock_of(&mut self, first: TaskId) -> Option<Deadlock> {
        let mut found = Deadlock { is_certain: true, ..Deadlock::default() };
        let (mut stack, mut seen) = (vec![Awaited::Task(first)], BTreeSet::new());
        while let Some(awaited) = stack.pop() {
            if !seen.insert(awaited) {
                continue;
            }
            let is_new = !self.passed.contains(&awaited);
            let Some(next) = is_new.then(|| self.behind(awaited, &mut found)).flatten() else {
                self.passed.extend(seen);
                return None;
            };
            stack.extend(next);
        }
        if found.reason.is_empty() && found.is_certain {
            found.reason = "the tasks have joined each other by their keys or ids".to_owned();
        }
        (!found.reason.is_empty()).then_some(found)
    }

    /// Later searches take these tasks for ones that will end.
    pub(crate) fn pass(&mut self, deadlock: &Deadlock) {
        self.passed.extend(deadlock.tasks.iter().copied().map(Awaited::Task));
    }

    /// True if the waiting attempts hold all places of the task's limit, or a resource that it needs on every node.
    pub(crate) fn keeps_out(&mut self, live: &'a ActiveTask) -> bool {
        let (key, needs) = (self.full_limit_of(live), live.spec.needs.as_deref());
        if let Some(known) = self.kept_out.get(&(key, needs)) {
            return *known;
        }
        let found = &mut Deadlock::default();
        let is_kept_out = key.and_then(|key| self.holders_of_limit(key, found)).is_some()
            || self.holders_of_resources(live, found).is_some();
        self.kept_out.insert((key, needs), is_kept_out);
        is_kept_out
    }

    /// What `awaited` waits for; `None` if it can make progress.
    fn behind(&self, awaited: Awaited<'a>, found: &mut Deadlock) -> Option<Vec<Awaited<'a>>> {
        let tasks = match awaited {
            Awaited::Limit(key) => self.holders_of_limit(key, found)?,
            Awaited::Task(task) => {
                let live: &'a ActiveTask = self.state.live().get(&task)?;
                found.tasks.insert(task);
                if live.holder.is_some() {
                    let spec = &self.paused.get(&task)?.spec;
                    // Usually a child runs. Finding it among the assigned tasks spares listing all that wait.
                    let is_child = |other: &ActiveTask| {
                        other.spec.parent.as_ref().is_some_and(|parent| parent.task == task)
                    };
                    if self.state.children_of(spec.journal()).nth(MANY_CHILDREN).is_some()
                        && self.state.assigned().any(|other| {
                            is_child(other) && !self.paused.contains_key(&other.spec.id)
                        })
                    {
                        return None;
                    }
                    let children = self.state.unfinished_children(spec);
                    found.is_certain &= !children.is_empty();
                    children
                } else if live.awaits_object {
                    return None;
                } else if live.is_blocked() {
                    self.inputs_of(live, found)
                } else if let Some(key) = self.full_limit_of(live) {
                    return Some(vec![Awaited::Limit(key)]);
                } else {
                    self.holders_of_resources(live, found)?
                }
            }
        };
        Some(tasks.into_iter().map(Awaited::Task).collect())
    }

    fn inputs_of(&self, live: &ActiveTask, found: &mut Deadlock) -> Vec<TaskId> {
        let key_of = |live: &ActiveTask| live.spec.dedup_key.as_ref().map(|key| key.key.clone());
        let mut waiting = live.waits_for().filter_map(|task| self.paused.get(&task));
        if let Some(key) = key_of(live)
            && waiting.any(|holder| key_of(holder).as_ref() == Some(&key))
        {
            found.reason = format!(
                "a waiting task holds the key {key:?}; give its child another key, or do not wait"
            );
        }
        live.waits_for().collect()
    }

    fn full_limit_of(&self, live: &'a ActiveTask) -> Option<&'a str> {
        let key = &live.spec.limit.as_ref()?.key;
        let known = self.state.limited_keys().get(key)?;
        (known.limit.concurrent > 0 && known.live >= known.limit.concurrent).then_some(&**key)
    }

    fn holders_of_limit(&self, key: &str, found: &mut Deadlock) -> Option<Vec<TaskId>> {
        let has_it =
            |live: &ActiveTask| live.spec.limit.as_ref().is_some_and(|limit| &*limit.key == key);
        let holders = self.paused.iter().filter(|(_, live)| has_it(live));
        let holders: Vec<TaskId> = holders.map(|(task, _)| *task).collect();
        found.reason = format!(
            "waiting tasks hold all places of the limit {key:?}; give the awaited tasks another limit"
        );
        let places = self.state.limited_keys().get(key)?.limit.concurrent;
        (holders.len() >= places as usize).then_some(holders)
    }

    fn holders_of_resources(&self, live: &ActiveTask, found: &mut Deadlock) -> Option<Vec<TaskId>> {
        let needs = live.spec.needs.as_ref()?;
        let mut holders = Vec::new();
        let suits = |worker: &&WorkerState| !worker.lost && needs.is_met_by(&worker.member);
        for worker in self.workers.values().filter(suits) {
            let mut taken = Taken::default();
            for holder in worker.status.paused.iter().filter_map(|task| self.paused.get(task)) {
                let held = holder.spec.needs.as_ref();
                if let Some(held) = held.filter(|held| {
                    held.resources.keys().any(|name| needs.resources.contains_key(name))
                }) {
                    taken.take(held);
                    holders.push(holder.spec.id);
                }
            }
            if needs.fits(&worker.member, &taken) {
                return None;
            }
        }
        let names: Vec<&str> = needs.resources.keys().map(String::as_str).collect();
        found.reason = format!(
            "waiting tasks hold the resource {}; ask for it only in the tasks that use it",
            names.join(" or ")
        );
        (!holders.is_empty()).then_some(holders)
    }
}
