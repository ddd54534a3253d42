//! The client sessions that want the outcome of a task, besides its submitter.

use crate::ids::{SessionId, TaskId};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Followers(BTreeMap<TaskId, Vec<SessionId>>);

impl Followers {
    pub(super) fn add(&mut self, session: SessionId, task: TaskId) {
        let sessions = self.0.entry(task).or_default();
        if !sessions.contains(&session) {
            sessions.push(session);
        }
    }

    pub(super) fn of(&self, task: TaskId) -> &[SessionId] {
        self.0.get(&task).map_or(&[], Vec::as_slice)
    }

    pub(super) fn take(&mut self, task: TaskId) -> Vec<SessionId> {
        self.0.remove(&task).unwrap_or_default()
    }

    pub(super) fn forget(&mut self, session: SessionId) {
        self.0.retain(|_, sessions| {
            sessions.retain(|s| *s != session);
            !sessions.is_empty()
        });
    }
}
