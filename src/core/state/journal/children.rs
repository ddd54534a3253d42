//! Decides whether a task that an attempt submits is one that its journal already has.

use super::{Child, Journal};
use crate::ids::TaskId;
use crate::messages::Refusal;
use crate::state::ClusterState;
use crate::state::active::has_fingerprint;
use crate::state::failures::FailedTask;
use crate::state::journal_command::Key;
use crate::state::replay_rules::ReplayRule;
use crate::state::retention::End;
use crate::task::TaskSpec;

/// The decision about a child that the journal already has.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::state) enum Replay {
    /// The child exists and is running or finished.
    Known(TaskId),
    /// The call runs again; this task ran it last. With `restarts` it begins with its first step.
    Again {
        before: TaskId,
        restarts: bool,
    },
    Refused(Refusal),
}

impl Journal {
    pub(in crate::state) fn child_tasks(&self) -> impl Iterator<Item = TaskId> {
        self.children.values().map(|child| child.task)
    }
}

impl ClusterState {
    /// The journal of the task's parent, and its entry for the call with this key.
    fn child_of(&self, spec: &TaskSpec, key: Key) -> Option<(&Journal, &Child)> {
        let journal = self.journals.get(spec.parent.as_ref()?.journal)?;
        Some((journal, journal.children.get(&key)?))
    }

    /// False if the task must identify its children as earlier releases did, so that it finds those that are stored.
    pub fn has_children_by_value(&self, spec: &TaskSpec) -> bool {
        let allows = |journal: &Journal| journal.children_by_value || journal.children.is_empty();
        self.follows(ReplayRule::Workflows) && self.journal_of(spec).is_none_or(allows)
    }

    /// False if the run began below that feature level.
    pub fn has_stable_digests(&self, spec: &TaskSpec) -> bool {
        let is_open = |journal: &Journal| journal.children.is_empty() && journal.workflow.is_none();
        self.follows(ReplayRule::StableDigests)
            && self
                .journal_of(spec)
                .is_none_or(|journal| journal.stable_digests || is_open(journal))
    }

    /// True if the parent's journal has this call.
    pub(crate) fn is_replayed(&self, spec: &TaskSpec) -> bool {
        let key = spec.parent.as_ref().and_then(|parent| parent.key);
        key.is_some_and(|key| self.child_of(spec, key).is_some())
    }

    /// `None`: the call is new, or has no parent.
    pub(in crate::state) fn replay_child(
        &self,
        spec: &TaskSpec,
        fingerprint: u64,
    ) -> Option<Replay> {
        let Some((journal, child)) = self.child_of(spec, spec.parent.as_ref()?.key?) else {
            return self.replay_own_id(spec);
        };
        if child.fingerprint != fingerprint && !journal.children_by_value {
            return Some(Replay::Refused(Refusal::Conflict));
        }
        let is_retried = spec.parent.as_ref()?.step_failures > child.step_failures;
        Some(match self.replay(journal, child, is_retried) {
            Replay::Known(task) if !self.live.contains_key(&task) && self.done(task).is_none() => {
                Replay::Refused(Refusal::ChildDropped)
            }
            replay => replay,
        })
    }

    /// A workflow that begins anew has other keys, but a child with its own id is still the one that had failed.
    fn replay_own_id(&self, spec: &TaskSpec) -> Option<Replay> {
        let parent = spec.parent.as_deref().filter(|parent| parent.is_workflow)?;
        let run = self.live.get(&parent.task).filter(|run| run.spec.lineage().restarts)?;
        let first = &self.failures.get(spec.id)?.done;
        let has_failed_since =
            |latest: &FailedTask| latest.done.finished_ms > run.story.submitted_ms;
        if !has_fingerprint(spec, first.fingerprint, self.level()) {
            return None;
        }
        let latest = self.latest_run(spec.id);
        Some(match self.failures.get(latest).is_some_and(has_failed_since) {
            true => Replay::Known(latest),
            false => self.again(spec.id, true),
        })
    }

    /// The same for an input of `spec` that is another child of its parent, named by the id that was asked for.
    pub(in crate::state) fn replay_sibling(&self, spec: &TaskSpec, id: TaskId) -> Option<Replay> {
        self.child_of(spec, Key(id.0)).map(|(journal, child)| self.replay(journal, child, false))
    }

    /// `is_retried`: the step that has submitted the child has failed since.
    fn replay(&self, journal: &Journal, child: &Child, is_retried: bool) -> Replay {
        let restarts = child.round < journal.restart_round;
        let runs_again = match self.journals.end_of(child.task) {
            None => false,
            Some(End::Succeeded) => restarts,
            Some(End::Failed | End::Cancelled) => {
                (is_retried || child.round < journal.round) && !journal.caught.contains(&child.task)
            }
        };
        if runs_again { self.again(child.task, restarts) } else { Replay::Known(child.task) }
    }

    fn again(&self, task: TaskId, restarts: bool) -> Replay {
        // An operator may have run it again already.
        let latest = self.latest_run(task);
        let is_good =
            self.live.contains_key(&latest) || self.end_of(latest) == Some(End::Succeeded);
        match latest != task && is_good {
            true => Replay::Known(latest),
            false => Replay::Again { before: latest, restarts },
        }
    }

    /// Records in the parent's journal that the call of `spec` is `task`.
    pub(in crate::state) fn record_child(
        &mut self,
        spec: &TaskSpec,
        fingerprint: u64,
        task: TaskId,
    ) {
        let Some(parent) = spec.parent.as_deref().filter(|_| self.has_journals()) else { return };
        let Some(key) = parent.key else { return };
        if self.live.get(&parent.task).is_some_and(|live| live.spec.journal() == parent.journal) {
            self.journals.begin(parent.journal, parent.task);
        }
        self.journals.change(parent.journal, |journal| {
            journal.children_by_value |= parent.is_by_value;
            journal.stable_digests |= parent.has_stable_key;
        });
        self.link_child(parent.journal, key, (fingerprint, parent.step_failures), task);
    }

    pub(super) fn link_child(
        &mut self,
        id: TaskId,
        key: Key,
        (fingerprint, step_failures): (u64, u32),
        task: TaskId,
    ) {
        let record = |journal: &mut Journal| {
            let child = Child { task, fingerprint, round: journal.round, step_failures };
            journal.children.insert(key, child)
        };
        let Some(before) = self.journals.change(id, record) else { return };
        let done = self.retention.done().get(&task).cloned();
        self.journals.hold_child(task, done, &mut self.blobs);
        if let Some(before) = before {
            self.journals.release_child(before.task, &mut self.blobs);
        }
    }
}
