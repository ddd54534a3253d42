//! Holds the cached calls that an earlier run of a script has left, so that the present run gets the slots.
//!
//! A held task keeps its arguments and has no attempt. It continues when a later task waits for it. Its children are
//! held and continued with it.

use crate::ids::{SessionId, TaskId};
use crate::messages::Change;
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::command::ReleaseCause;
use crate::state::journal_command::Key;
use crate::task::TaskSpec;
use std::collections::BTreeSet;

impl ClusterState {
    /// Returns those of `tasks` that may be held. The first `accepted` tasks of the cluster are of earlier runs.
    pub fn holdable(&self, tasks: &[TaskId], accepted: u64) -> Vec<TaskId> {
        let is_wanted = |live: &ActiveTask| {
            !((live.number <= accepted && live.spec.is_anonymous()) || self.serves_held(&live.spec))
        };
        let (mut seen, mut ahead) = (BTreeSet::from_iter(tasks.iter().copied()), tasks.to_vec());
        let mut wanted = Vec::new();
        while let Some(task) = ahead.pop() {
            match self.live.get(&task) {
                Some(live) if is_wanted(live) => wanted.push(task),
                _ => ahead.extend(self.dependents(task).filter(|next| seen.insert(*next))),
            }
        }
        while let Some(task) = wanted.pop() {
            let live = self.live.get(&task).filter(|_| seen.remove(&task));
            wanted.extend(live.into_iter().flat_map(|live| live.waits_for()));
        }
        // A step that is interrupted may have had its effect.
        let may_stop = |live: &ActiveTask| {
            let has_steps = self.journal_of(&live.spec).is_some_and(|it| it.entry_count() > 0);
            let can_be_joined = live.spec.cache.is_some() || live.spec.parent.is_some();
            can_be_joined && !live.is_held && !has_steps && !live.spec.workflow
        };
        let unwanted = tasks.iter().copied().filter(|task| seen.contains(task));
        unwanted.filter(|task| self.live.get(task).is_some_and(|live| may_stop(live))).collect()
    }

    /// True for the child of a held task, if it has no name of the user's.
    fn serves_held(&self, spec: &TaskSpec) -> bool {
        let parent = spec.parent.as_ref().filter(|it| it.key == Some(Key(spec.asked_as().0)));
        let is_held = parent.and_then(|it| self.live.get(&it.task)).is_some_and(|it| it.is_held);
        is_held && spec.dedup_key.is_none() && spec.keep_ms == 0
    }

    pub(in crate::state) fn hold(
        &mut self,
        tasks: &[TaskId],
        accepted: u64,
        out: &mut Vec<Change>,
    ) {
        let mut level = self.holdable(tasks, accepted);
        while !level.is_empty() {
            let mut children = Vec::new();
            for task in level {
                let Some(live) = self.live.get_mut(&task) else { continue };
                self.index.held += usize::from(!std::mem::replace(&mut live.is_held, true));
                out.extend(live.holder.is_none().then_some(Change::Unblocked { task }));
                let journal = live.spec.journal();
                for holder in live.copy.into_iter().chain(live.holder) {
                    self.release(task, holder.token, ReleaseCause::Requeued, out);
                }
                children.extend(self.children_of(journal));
            }
            level = self.holdable(&children, accepted);
        }
    }

    /// Continues these tasks, with their inputs and children. The search ends at the tasks of `session` that are not
    /// held, whose inputs were continued when they were accepted.
    pub(in crate::state) fn end_holds(
        &mut self,
        mut ahead: Vec<TaskId>,
        session: Option<SessionId>,
        out: &mut Vec<Change>,
    ) {
        let mut seen = BTreeSet::new();
        while let Some(task) = ahead.pop() {
            let Some(live) = self.live.get(&task).filter(|_| seen.insert(task)) else { continue };
            if live.is_held || Some(live.spec.session) != session {
                ahead.extend(live.waits_for().chain(self.children_of(live.spec.journal())));
            }
            if live.is_held
                && let Some(live) = self.live.get_mut(&task)
            {
                live.is_held = false;
                self.index.held -= 1;
                out.push(Change::Unblocked { task });
            }
        }
    }

    /// Continues the held tasks that `task` has begun to wait for.
    pub(in crate::state) fn end_holds_for(&mut self, task: TaskId, out: &mut Vec<Change>) {
        let live = (self.index.held > 0).then(|| self.live.get(&task)).flatten();
        if let Some(live) = live.filter(|live| !live.is_held) {
            self.end_holds(live.waits_for().collect(), Some(live.spec.session), out);
        }
    }
}
