//! The queue of attempts on a node: first in, first out, except that an attempt may pass others that do not fit yet.

use crate::ids::{FencingToken, TaskId};
use crate::messages::Assignment;
use std::collections::BTreeMap;

/// How often others may pass the first attempt while it waits for slots or resources.
pub(super) const MAX_PASSED: u32 = 32;
/// Attempts that are examined to find one that fits.
const LOOKS: usize = 64;

/// Queued attempts, at most one for each task.
#[derive(Debug, Default)]
pub(super) struct Queue {
    order: BTreeMap<u64, Assignment>,
    index: BTreeMap<TaskId, u64>,
    next: u64,
    /// How often the first attempt was passed.
    passed: u32,
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Assignment> {
        self.order.values()
    }

    pub(super) fn token(&self, task: TaskId) -> Option<FencingToken> {
        self.index.get(&task).and_then(|at| self.order.get(at)).map(|a| a.token)
    }

    pub(super) fn first(&self) -> Option<&Assignment> {
        self.order.values().next()
    }

    pub(super) fn push(&mut self, assignment: Assignment) {
        self.remove(assignment.spec.id);
        self.index.insert(assignment.spec.id, self.next);
        self.order.insert(self.next, assignment);
        self.next += 1;
    }

    pub(super) fn remove(&mut self, task: TaskId) -> bool {
        self.index.remove(&task).is_some_and(|at| self.order.remove(&at).is_some())
    }

    /// Removes the first attempt that `fits`. After [`MAX_PASSED`] others, only the first attempt may start.
    pub(super) fn pop(&mut self, fits: impl Fn(&Assignment) -> bool) -> Option<Assignment> {
        let looks = if self.passed < MAX_PASSED { LOOKS } else { 1 };
        let first = self.order.iter().take(looks).enumerate().find(|(_, (_, a))| fits(a));
        let (place, at) = first.map(|(place, (at, _))| (place, *at))?;
        self.passed = if place == 0 { 0 } else { self.passed + 1 };
        let assignment = self.order.remove(&at)?;
        self.index.remove(&assignment.spec.id);
        Some(assignment)
    }

    /// Like [`Queue::pop`], for an attempt that takes nothing from those before it.
    pub(super) fn pop_passing(&mut self, fits: impl Fn(&Assignment) -> bool) -> Option<Assignment> {
        let task = self.iter().take(LOOKS).find(|assignment| fits(assignment))?.spec.id;
        self.order.remove(&self.index.remove(&task)?)
    }

    pub(super) fn drain(&mut self) -> Vec<TaskId> {
        self.index.clear();
        std::mem::take(&mut self.order).into_values().map(|a| a.spec.id).collect()
    }
}
