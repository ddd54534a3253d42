//! A client that makes cached calls and never reads their results, with the checks of G25 and G26.

use super::Broken;
use hustings_core::ids::{SessionId, TaskId};
use hustings_core::messages::Change;
use hustings_core::state::ClusterState;
use hustings_core::task::{Outcome, Payload};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub(super) const SESSION: SessionId = SessionId(2);
/// Shorter than usual, so that the state stays small.
pub(super) const UNREAD_TTL: Duration = Duration::from_hours(1);

#[derive(Default)]
pub(super) struct Sweeps {
    /// The argument of each unfinished call.
    arguments: BTreeMap<TaskId, u64>,
    /// By argument.
    computing: BTreeMap<u64, TaskId>,
    results: BTreeMap<u64, Payload>,
    /// The outcomes that must be there, and until when.
    unread: VecDeque<(u64, TaskId)>,
    /// Calls that got a result without an attempt.
    pub(super) hits: u64,
    /// The tasks that were accepted before the script began its latest run.
    pub(super) accepted: u64,
    pub(super) most_held: usize,
}

impl Sweeps {
    pub(super) fn expect(&mut self, task: TaskId, argument: u64) {
        self.arguments.insert(task, argument);
    }

    /// Reads the changes of the next entry of the log, which was proposed at `at_ms`.
    pub(super) fn read(&mut self, at_ms: u64, changes: &[Change]) -> Vec<(Broken, String)> {
        changes.iter().filter_map(|change| self.read_one(at_ms, change)).collect()
    }

    fn read_one(&mut self, at_ms: u64, change: &Change) -> Option<(Broken, String)> {
        let problem = match change {
            Change::Assigned { spec, .. } => {
                let argument = *self.arguments.get(&spec.id)?;
                let first = *self.computing.entry(argument).or_insert(spec.id);
                let is_twice = first != spec.id || self.results.contains_key(&argument);
                is_twice.then(|| format!("{} computes {argument} again", spec.id))
            }
            Change::Finished { finished, .. } => {
                let (task, argument) = self.arguments.remove_entry(&finished.task)?;
                self.unread.push_back((at_ms + UNREAD_TTL.as_millis() as u64, task));
                self.computing.retain(|_, other| *other != task);
                let Outcome::Value(value) = &finished.outcome else { return None };
                match finished.attempts {
                    0 => self.hits += 1,
                    _ => drop(self.results.insert(argument, value.clone())),
                }
                let is_stale = self.results.get(&argument) != Some(value);
                is_stale
                    .then(|| format!("{task} has a result that was not computed for {argument}"))
            }
            _ => None,
        };
        Some((Broken::AgainstCache, problem?))
    }

    pub(super) fn unfinished(&self) -> Vec<TaskId> {
        self.arguments.keys().copied().collect()
    }

    /// Checks that no held call has a node, and that the latest run needs none.
    pub(super) fn check_held(&mut self, state: &ClusterState) -> Option<(Broken, String)> {
        let calls = || self.arguments.keys().filter_map(|task| state.live().get(task));
        self.most_held = self.most_held.max(calls().filter(|live| live.is_held).count());
        let is_held = |task| state.live().get(&task).is_some_and(|live| live.is_held);
        let wrong = calls().find(|live| match live.number > self.accepted {
            true => live.is_held || live.spec.inputs.iter().any(|input| is_held(input.task)),
            false => live.is_held && live.holder.is_some(),
        })?;
        Some((Broken::AgainstCache, format!("{} is held wrongly", wrong.spec.id)))
    }

    /// Checks that the oldest unread outcome is still there.
    pub(super) fn check_unread(&mut self, state: &ClusterState) -> Option<(Broken, String)> {
        while self.unread.front().is_some_and(|(until_ms, _)| *until_ms < state.clock_ms()) {
            self.unread.pop_front();
        }
        let (_, task) = *self.unread.front().filter(|(_, task)| state.outcome(*task).is_none())?;
        Some((
            Broken::Lost,
            format!("the outcome of {task} is gone, and its client has not read it"),
        ))
    }
}
