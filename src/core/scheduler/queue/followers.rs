//! The client sessions that want the outcome of a task, besides its submitter, and the progress for later ones.

use crate::ids::{SessionId, TaskId};
use crate::messages::Progress;
use crate::shared_map::SharedMap;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Finished tasks whose last progress is kept for clients that ask later.
const MAX_FINAL_PROGRESS: usize = 10_000;

#[derive(Debug, Default)]
pub(crate) struct Followers {
    by_task: SharedMap<(TaskId, SessionId), ()>,
    by_session: SharedMap<(SessionId, TaskId), ()>,
    /// Closed sessions whose tasks are still to be forgotten.
    closed: BTreeSet<SessionId>,
    progress: BTreeMap<TaskId, Progress>,
    final_progress: BTreeMap<TaskId, Progress>,
    /// The keys of `final_progress`, oldest first.
    finished: VecDeque<TaskId>,
}

impl Followers {
    pub(crate) fn add(&mut self, session: SessionId, task: TaskId) {
        self.closed.remove(&session);
        self.by_task.insert((task, session), ());
        self.by_session.insert((session, task), ());
    }

    pub(crate) fn of(&self, task: TaskId) -> impl Iterator<Item = SessionId> {
        let all = self.by_task.range((task, SessionId(0))..);
        all.map_while(move |(&(other, session), ())| (other == task).then_some(session))
    }

    pub(super) fn note_progress(&mut self, task: TaskId, progress: Progress) {
        self.progress.insert(task, progress);
    }

    pub(crate) fn progress(&self, task: TaskId) -> Option<&Progress> {
        self.progress.get(&task)
    }

    /// The last progress of a task that has finished lately.
    pub(crate) fn final_progress(&self, task: TaskId) -> Option<&Progress> {
        self.final_progress.get(&task)
    }

    fn keep_final_progress(&mut self, task: TaskId) {
        let Some(last) = self.progress.remove(&task) else {
            // An earlier task may have had this id.
            return drop(self.final_progress.remove(&task));
        };
        self.final_progress.insert(task, last);
        self.finished.push_back(task);
        if self.finished.len() > MAX_FINAL_PROGRESS
            && let Some(oldest) = self.finished.pop_front()
        {
            self.final_progress.remove(&oldest);
        }
    }

    /// Returns the followers of a task that has finished, and forgets them.
    pub(crate) fn take(&mut self, task: TaskId) -> Vec<SessionId> {
        self.keep_final_progress(task);
        let sessions: Vec<_> = self.of(task).collect();
        sessions.iter().for_each(|session| self.remove(*session, task));
        sessions
    }

    pub(crate) fn on_closed(&mut self, session: SessionId) {
        self.closed.insert(session);
    }

    /// Forgets up to `slice` tasks of closed sessions.
    pub(crate) fn forget_closed(&mut self, slice: usize) {
        for _ in 0..slice {
            let Some(&closed) = self.closed.first() else { return };
            let first = self.by_session.range((closed, TaskId(0))..).next().map(|(key, ())| *key);
            match first {
                Some((session, task)) if session == closed => self.remove(session, task),
                _ => drop(self.closed.remove(&closed)),
            }
        }
    }

    fn remove(&mut self, session: SessionId, task: TaskId) {
        self.by_task.remove(&(task, session));
        self.by_session.remove(&(session, task));
    }
}
