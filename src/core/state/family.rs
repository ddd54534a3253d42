//! Parents and children, so that a cancellation reaches all descendants. A parent is known by the id of its journal,
//! which stays the same when it runs again. When a parent finishes, its own parent *adopts* the unfinished children. An
//! *orphan* is a child that arrives too late for its parent, and is cancelled at once.

use super::ClusterState;
use super::retention::End;
use crate::ids::TaskId;
use crate::task::TaskSpec;
use std::collections::BTreeSet;

impl ClusterState {
    /// The parent of an unfinished task, or the ancestor that has taken its place.
    pub(super) fn ancestor_of(&self, spec: &TaskSpec) -> Option<TaskId> {
        let parent = spec.parent.as_ref()?;
        Some(self.adopted.get(&spec.id).copied().unwrap_or(parent.journal))
    }

    /// The unfinished task that has this journal.
    pub(super) fn owner_of(&self, journal: TaskId) -> Option<&TaskSpec> {
        let owner = self.journals.get(journal).map_or(journal, |journal| journal.owner());
        Some(&self.live.get(&owner)?.spec)
    }

    pub(super) fn join_family(&mut self, spec: &TaskSpec) {
        if let Some(ancestor) = self.ancestor_of(spec) {
            self.children.insert((ancestor, spec.id), ());
        }
    }

    /// Removes a finished task. Its ancestor adopts the children that go on.
    pub(super) fn leave_family(&mut self, spec: &TaskSpec) {
        let Some(ancestor) = self.ancestor_of(spec) else { return };
        self.adopted.remove(&spec.id);
        self.children.remove(&(ancestor, spec.id));
        if self.has_journals() {
            for child in self.children_of(spec.journal()).collect::<Vec<_>>() {
                self.adopted.insert(child, ancestor);
                self.move_child(child, spec.journal(), ancestor);
            }
        }
    }

    /// Takes the descendants that end with a cancelled task. The compensations of a workflow go on.
    pub(super) fn take_cancelled_with(&mut self, spec: &TaskSpec) -> Vec<TaskId> {
        let compensates = |child: &TaskId| {
            let parent = self.live.get(child).and_then(|live| live.spec.parent.as_ref());
            spec.workflow && !spec.is_cleanup() && parent.is_some_and(|parent| parent.survives)
        };
        let cancelled: Vec<_> =
            self.children_of(spec.journal()).filter(|child| !compensates(child)).collect();
        for child in &cancelled {
            self.children.remove(&(spec.journal(), *child));
        }
        cancelled
    }

    /// Returns an adopted task to its parent, which runs again.
    pub(super) fn return_child(&mut self, child: TaskId, journal: TaskId) {
        let parent = self.live.get(&child).and_then(|live| live.spec.parent.as_ref());
        if parent.is_some_and(|parent| parent.journal == journal)
            && let Some(ancestor) = self.adopted.remove(&child)
        {
            self.move_child(child, ancestor, journal);
        }
    }

    fn move_child(&mut self, child: TaskId, from: TaskId, to: TaskId) {
        self.children.remove(&(from, child));
        self.children.insert((to, child), ());
    }

    pub(crate) fn children_of(&self, journal: TaskId) -> impl Iterator<Item = TaskId> + use<'_> {
        let all = self.children.range((journal, TaskId(0))..);
        all.map_while(move |(&(parent, child), ())| (parent == journal).then_some(child))
    }

    /// True if the parent task was cut short before this child was applied, or has succeeded: a parent waits until its
    /// children are accepted, so this one is of an attempt that was replaced, and may have run before.
    pub(super) fn is_orphan(&self, spec: &TaskSpec) -> bool {
        let Some(parent) = &spec.parent else { return false };
        if parent.survives && self.has_journals() {
            return false;
        }
        if let Some(live) = self.live.get(&parent.task) {
            return live.spec.is_cleanup();
        }
        let latest = self.latest_run(parent.task);
        let may_go_on = self.live.contains_key(&latest) || self.end_of(latest) == Some(End::Failed);
        self.outcome(parent.task).is_some_and(|parent| parent.outcome.is_cut_short())
            || (self.has_journals() && parent.key.is_some() && !may_go_on)
    }

    /// The unfinished children of a task, and the others that its journal has.
    pub fn known_children(&self, journal: TaskId) -> BTreeSet<TaskId> {
        let recorded = self.journals.get(journal).into_iter().flat_map(|it| it.child_tasks());
        self.children_of(journal).chain(recorded).collect()
    }

    /// The unfinished tasks that a task has submitted or joined.
    pub(crate) fn unfinished_children(&self, spec: &TaskSpec) -> Vec<TaskId> {
        let own = self.children_of(spec.journal());
        let recorded = self.journal_of(spec).into_iter().flat_map(|journal| journal.child_tasks());
        let mut all = Vec::from_iter(own.chain(recorded.filter(|it| self.live.contains_key(it))));
        all.sort_unstable();
        all.dedup();
        all
    }

    /// The task and its unfinished ancestors, nearest first.
    pub(crate) fn with_ancestors<'a>(
        &'a self,
        spec: &'a TaskSpec,
    ) -> impl Iterator<Item = &'a TaskSpec> {
        let above = |spec: &&TaskSpec| Some(&*self.live.get(&spec.parent.as_ref()?.task)?.spec);
        std::iter::successors(Some(spec), above)
            .take(self.live.len().min(spec.depth() as usize) + 1)
    }

    /// True if `task` is unfinished and has submitted `spec`, itself or through others.
    pub fn descends_from(&self, spec: &TaskSpec, task: TaskId) -> bool {
        let Some(wanted) = self.live.get(&task).map(|live| live.spec.journal()) else {
            return false;
        };
        let above = |journal: &TaskId| self.ancestor_of(self.owner_of(*journal)?);
        let ancestors = std::iter::successors(self.ancestor_of(spec), above);
        // A client chooses the parent, so the chain may be a cycle.
        ancestors.take(spec.depth() as usize).any(|journal| journal == wanted)
    }
}
