//! Keeps a hit back until the leader has looked for its object in the external store.
//!
//! Others may delete old objects. A task that has ended cannot run again, so the loss must be known before its end.

use super::{key_of, released_key_of};
use crate::ids::{BlobRef, TaskId};
use crate::messages::Change;
use crate::state::ClusterState;
use crate::state::replay_rules::ReplayRule;
use crate::task::Payload;

impl ClusterState {
    /// The tasks that wait for a check, each with the value that it would get now.
    pub fn awaited_objects(&self) -> impl Iterator<Item = (TaskId, Option<BlobRef>)> {
        let value_of = |task: &TaskId| {
            let spec = &self.live.get(task)?.spec;
            let keys = key_of(spec).into_iter().chain(released_key_of(spec));
            let mut blobs = keys.filter_map(|key| self.cache.get(key)?.value.blob);
            blobs.find(|blob| self.blobs.has(*blob))
        };
        self.cache.checking.keys().map(move |task| (*task, value_of(task)))
    }

    pub(super) fn needs_check(&self, value: &Payload) -> bool {
        value.blob.is_some_and(|blob| self.blobs.object_of(blob).is_some())
            && self.uses_store()
            && self.follows(ReplayRule::StoreUpkeep)
    }

    pub(super) fn await_object(&mut self, task: TaskId) {
        let Some(live) = self.live.get_mut(&task) else { return };
        live.awaits_object = true;
        self.index.blocked += 1;
        self.cache.checking.insert(task, ());
        self.ask_for_checks();
    }

    /// Each task ends with its stored result, or goes on to compute it.
    pub(in crate::state) fn end_checks(&mut self, tasks: &[TaskId], out: &mut Vec<Change>) {
        for &task in tasks {
            if self.cache.checking.remove(&task).is_some()
                && let Some(live) = self.live.get_mut(&task)
            {
                live.awaits_object = false;
                self.index.blocked -= 1;
                if let Some(outcome) = self.unblock(task, true, out) {
                    self.finish(task, outcome, out);
                }
            }
        }
        self.ask_for_checks();
    }

    pub(in crate::state) fn ask_for_checks(&mut self) {
        if !self.cache.checking.is_empty() {
            self.blobs.want_check();
        }
    }
}
