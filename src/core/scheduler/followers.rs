//! The client sessions that want the outcome of a task, besides its submitter, and the progress for later ones.

use crate::ids::{SessionId, TaskId};
use crate::messages::Progress;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Followers {
    sessions: BTreeMap<TaskId, Vec<SessionId>>,
    progress: BTreeMap<TaskId, Progress>,
}

impl Followers {
    pub(super) fn add(&mut self, session: SessionId, task: TaskId) {
        let sessions = self.sessions.entry(task).or_default();
        if !sessions.contains(&session) {
            sessions.push(session);
        }
    }

    pub(super) fn of(&self, task: TaskId) -> &[SessionId] {
        self.sessions.get(&task).map_or(&[], Vec::as_slice)
    }

    pub(super) fn note_progress(&mut self, task: TaskId, progress: Progress) {
        self.progress.insert(task, progress);
    }

    pub(super) fn progress(&self, task: TaskId) -> Option<&Progress> {
        self.progress.get(&task)
    }

    pub(super) fn take(&mut self, task: TaskId) -> Vec<SessionId> {
        self.progress.remove(&task);
        self.sessions.remove(&task).unwrap_or_default()
    }

    pub(super) fn forget(&mut self, session: SessionId) {
        self.sessions.retain(|_, sessions| {
            sessions.retain(|s| *s != session);
            !sessions.is_empty()
        });
    }
}
