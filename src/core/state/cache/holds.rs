//! Holds the cached calls that an earlier run of a script has left, so that the present run gets the slots.
//!
//! A held task keeps its arguments and has no attempt. It continues when a later task waits for it.

use crate::ids::{SessionId, TaskId};
use crate::messages::Change;
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::command::ReleaseCause;
use std::collections::BTreeSet;

impl ClusterState {
    /// Returns those of `tasks` that may be held. The first `accepted` tasks of the cluster are of earlier runs.
    pub fn holdable(&self, tasks: &[TaskId], accepted: u64) -> Vec<TaskId> {
        let is_wanted = |live: &ActiveTask| live.number > accepted || !live.spec.is_anonymous();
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
            live.spec.cache.is_some() && !live.is_held && self.journal_of(&live.spec).is_none()
        };
        let unwanted = tasks.iter().copied().filter(|task| seen.contains(task));
        unwanted.filter(|task| self.live.get(task).is_some_and(|live| may_stop(live))).collect()
    }

    pub(in crate::state) fn hold(
        &mut self,
        tasks: &[TaskId],
        accepted: u64,
        out: &mut Vec<Change>,
    ) {
        for task in self.holdable(tasks, accepted) {
            let Some(live) = self.live.get_mut(&task) else { continue };
            self.index.held += usize::from(!std::mem::replace(&mut live.is_held, true));
            out.extend(live.holder.is_none().then_some(Change::Unblocked { task }));
            for holder in live.copy.into_iter().chain(live.holder) {
                self.release(task, holder.token, ReleaseCause::Requeued, out);
            }
        }
    }

    pub(in crate::state) fn end_hold(&mut self, task: TaskId, out: &mut Vec<Change>) {
        if let Some(live) = self.live.get_mut(&task).filter(|live| live.is_held) {
            live.is_held = false;
            self.index.held -= 1;
            out.push(Change::Unblocked { task });
        }
    }

    /// Continues the held tasks that `task` waits for, also through the tasks of other sessions.
    pub(in crate::state) fn end_holds_for(&mut self, task: TaskId, out: &mut Vec<Change>) {
        let live = (self.index.held > 0).then(|| self.live.get(&task)).flatten();
        let Some(live) = live.filter(|live| !live.is_held) else { return };
        let session: SessionId = live.spec.session;
        let (mut ahead, mut seen) = (Vec::from_iter(live.waits_for()), BTreeSet::new());
        while let Some(input) = ahead.pop() {
            // The inputs of this session's own tasks were continued when those were accepted.
            if let Some(live) = self.live.get(&input).filter(|_| seen.insert(input))
                && (live.is_held || live.spec.session != session)
            {
                ahead.extend(live.waits_for());
                self.end_hold(input, out);
            }
        }
    }
}
