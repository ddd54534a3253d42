//! Tells clients about tasks that would keep them waiting for ever.
//!
//! Nothing here changes a task. Only its client knows whether the program waits for it.

use super::deadlocks::WaitGraph;
use super::explanation::explain_counting;
use super::suspension::paused_sentence;
use crate::MonotonicTime;
use crate::ids::{SessionId, TaskId};
use crate::messages::{Diagnosis, ToClient};
use crate::proto::DiagnosisKind;
use crate::scheduler::{Scheduler, Step};
use crate::state::ClusterState;
use std::collections::BTreeMap;
use std::time::Duration;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long a problem must last. The statuses of nodes may be outdated, and a node may be about to join.
const LASTING: Duration = Duration::from_secs(4);
/// An import that takes longer may hang.
const LONG_IMPORT: Duration = Duration::from_secs(30);
/// Queued tasks that one check examines.
const MAX_EXAMINED: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct Diagnoses {
    next_check: MonotonicTime,
    /// The tasks with a problem at the last check, and since when they have it.
    since: BTreeMap<TaskId, MonotonicTime>,
    has_told_of_cache: bool,
}

type Problems = BTreeMap<TaskId, (DiagnosisKind, String)>;

impl Scheduler {
    /// Nothing here is urgent, so it needs no timer of its own.
    pub(crate) fn diagnose(&mut self, step: &mut Step) {
        if step.now < self.diagnoses.next_check {
            return;
        }
        self.diagnoses.next_check = step.now.after(CHECK_EVERY);
        // The feature level may have risen, or a node with other code may have left.
        self.log_declarations(step);
        if !self.diagnoses.has_told_of_cache
            && let Some((session, diagnosis)) = full_cache(step.state)
        {
            self.diagnoses.has_told_of_cache = true;
            step.out.tell_client(session, ToClient::Diagnosis(diagnosis));
        }
        let before = std::mem::take(&mut self.diagnoses.since);
        for (task, (kind, text)) in self.find_problems(step.now, step.state) {
            let since = before.get(&task).copied().unwrap_or(step.now);
            self.diagnoses.since.insert(task, since);
            let Some(live) = step.task(task).filter(|_| step.now.since(since) >= LASTING) else {
                continue;
            };
            let name = &live.spec.function.name;
            let (told, text) = match kind {
                DiagnosisKind::Deadlock => (
                    vec![&*live.spec],
                    format!("task {name} can never end while it is awaited: {text}"),
                ),
                // The script waits for an ancestor, or for a task that waits for this one.
                _ => {
                    let waiting = step
                        .state
                        .dependents(task)
                        .take(MAX_EXAMINED)
                        .filter_map(|id| step.task(id));
                    let others = waiting.filter(|other| other.spec.session != live.spec.session);
                    let roots = others
                        .chain([live])
                        .filter_map(|one| step.state.with_ancestors(&one.spec).last());
                    let verb = if step.state.is_paused_workflow(&live.spec)
                        || self.held_up_by(task).is_some()
                    {
                        "continue"
                    } else {
                        "start"
                    };
                    (roots.collect(), format!("task {name} cannot {verb}: {text}"))
                }
            };
            for spec in told {
                for session in self.followers.of(spec.id).chain([spec.session]) {
                    let diagnosis = Diagnosis { task: spec.id, kind, text: text.clone() };
                    step.out.tell_client(session, ToClient::Diagnosis(diagnosis));
                }
            }
        }
    }

    /// The attempts whose timeout or rate has waited long for their start, each with a message.
    fn long_imports(&self, now: MonotonicTime) -> impl Iterator<Item = (TaskId, String)> {
        let answering = self.workers.values().filter(|worker| worker.answers());
        let late = answering.filter_map(move |worker| {
            let is_late = |task: &&TaskId| {
                let started = worker.holds.get(**task).and_then(|held| held.started);
                started.is_some_and(|at| now.since(at) >= LONG_IMPORT)
                    && worker.status.running.contains(task)
            };
            let (task, name) = (*worker.status.starting.iter().find(is_late)?, &worker.member.name);
            let text = format!(
                "its runner on {name} has not loaded its code and arguments within \
                 {LONG_IMPORT:?}; if that hangs, run: hustings requeue {task}"
            );
            Some((task, text))
        });
        late.take(MAX_EXAMINED)
    }

    /// The error of the external store for which the task waits.
    pub(super) fn held_up_by(&self, task: TaskId) -> Option<&str> {
        self.held_up().find(|(other, _)| *other == task).map(|(_, cause)| cause)
    }

    fn held_up(&self) -> impl Iterator<Item = (TaskId, &str)> {
        let answering = self.workers.values().filter(|worker| worker.answers());
        answering.map(|worker| &worker.status.values).flat_map(|values| {
            values.held_up.iter().map(|task| (*task, values.held_up_by.as_str()))
        })
    }

    fn find_problems(&self, now: MonotonicTime, state: &ClusterState) -> Problems {
        let mut problems = Problems::new();
        let limited = self.pending.limited.firsts().take(MAX_EXAMINED);
        let queued: Vec<TaskId> = self.pending.unplaced().take(MAX_EXAMINED).collect();
        for &task in &queued {
            let why = explain_counting(self, state, now, task, 0);
            if matches!(why.kind, "infeasible" | "no_node" | "out_of_reach" | "paused") {
                problems.insert(task, (DiagnosisKind::Stalled, why.sentence));
            }
        }
        for (live, difference) in state.paused_workflows().take(MAX_EXAMINED) {
            problems.insert(live.spec.id, (DiagnosisKind::Stalled, paused_sentence(difference)));
        }
        problems.extend(
            self.long_imports(now).map(|(task, text)| (task, (DiagnosisKind::Stalled, text))),
        );
        let held_up = self.held_up().filter(|(task, _)| state.live().contains_key(task));
        for (task, cause) in held_up.take(MAX_EXAMINED) {
            problems.insert(task, (DiagnosisKind::Stalled, cause.to_owned()));
        }
        let mut graph = WaitGraph::new(state, &self.workers);
        let paused = graph.paused();
        if paused.is_empty() {
            return problems;
        }
        for task in paused {
            let Some(found) = graph.deadlock_of(task).filter(|found| found.is_certain) else {
                continue;
            };
            let has_started =
                |task: &TaskId| state.live().get(task).is_some_and(|l| l.holder.is_some());
            let is_cycle = found.tasks.iter().all(has_started);
            let awaited = found.tasks.iter().filter(|task| is_cycle || !has_started(task));
            problems.extend(
                awaited.map(|task| (*task, (DiagnosisKind::Deadlock, found.reason.clone()))),
            );
            // Their ancestors need no diagnosis: they get the errors of their children.
            graph.pass(&found);
        }
        for task in queued.into_iter().chain(limited) {
            if let Some(found) = graph.deadlock_of(task) {
                problems.entry(task).or_insert((DiagnosisKind::Stalled, found.reason));
            }
        }
        problems
    }
}

/// The diagnosis for a script whose cached calls evict earlier results.
fn full_cache(state: &ClusterState) -> Option<(SessionId, Diagnosis)> {
    let rules = state.rules()?;
    let live = state.live().get(&state.cache().task_without_room(rules)?)?;
    let root = state.with_ancestors(&live.spec).last()?;
    let text = format!(
        "the cache is full, so earlier results are evicted and will be computed again; raise limits.cache_bytes ({}) \
         or limits.outcomes ({}), or cache only small results",
        rules.cache_bytes, rules.outcomes
    );
    Some((root.session, Diagnosis { task: root.id, kind: DiagnosisKind::CacheFull, text }))
}
