//! Applies the commands of the log to the journal of a task, from the first entry to the end of the task.

use super::Journal;
use super::entry::JournalChange;
use super::table::Kept;
use crate::feature::Feature;
use crate::ids::{BlobRef, FencingToken, SessionId, TaskId};
use crate::messages::Change;
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::renewal::derived_id;
use crate::task::{Lineage, Outcome, TaskSpec, Timing};
use std::sync::Arc;

/// The cleanup of a running task waits so long, until its attempt has been killed.
const CLEANUP_DELAY_MS: u64 = 2_000;
/// Outcomes and journals that one entry may drop, so that no entry takes long.
const DROP_PER_ENTRY: usize = 4_096;

impl ClusterState {
    /// True once the cluster has the feature level of journals.
    pub fn has_journals(&self) -> bool {
        self.supports(Feature::Journal)
    }

    /// The journal of a task, if it has one.
    pub fn journal_of(&self, spec: &TaskSpec) -> Option<&Journal> {
        self.journals.get(spec.journal()).filter(|journal| journal.owner == spec.id)
    }

    /// The large values that an unfinished task holds: its arguments, its inputs and those in its journal.
    pub fn blobs_of<'s>(&'s self, live: &'s ActiveTask) -> impl Iterator<Item = BlobRef> + 's {
        live.spec.blobs().chain(self.journal_of(&live.spec).into_iter().flat_map(Journal::blobs))
    }

    /// True if this attempt was live when its task was cancelled, and no cleanup replays the task.
    pub fn cleans_up(&self, task: TaskId, token: FencingToken) -> bool {
        let done = self.retention.get(task).filter(|done| done.token == token);
        done.is_some_and(|done| done.finished.outcome.is_cut_short())
            && !self.knows(cleanup_id(task))
    }

    /// Ignored if the large value of the change is not stored.
    pub(in crate::state) fn change_journal(
        &mut self,
        task: TaskId,
        change: &JournalChange,
        out: &mut Vec<Change>,
    ) {
        let Some(live) = self.live.get(&task) else { return };
        if let JournalChange::Store(token, _) | JournalChange::Blame(token, _) = change
            && live.attempt_of(*token).is_none()
        {
            return;
        }
        if change.blob().is_some_and(|blob| self.lacks(blob)) {
            return;
        }
        let (id, now_ms, blobs) = (live.spec.journal(), self.clock_ms, &mut self.blobs);
        self.journals.begin(id, task);
        let has_news = self.journals.change(id, |journal| {
            match change {
                JournalChange::Store(_, entry) => journal.store(entry, now_ms, blobs),
                JournalChange::Blame(token, blame) => {
                    journal.blame = Some(Box::new((*token, blame.clone())));
                }
                JournalChange::Signal(signal) => journal.receive(signal, now_ms, blobs),
            }
            journal.has_news
        });
        if has_news == Some(true)
            && live.is_suspended
            && live.ready_ms > now_ms
            && let Some(live) = self.live.get_mut(&task)
        {
            live.ready_ms = now_ms;
            out.push(Change::Unblocked { task });
        }
    }

    /// An attempt was assigned. It will read the journal as it is now.
    pub(in crate::state) fn open_journal(&mut self, spec: &TaskSpec) {
        let (now_ms, blobs) = (self.clock_ms, &mut self.blobs);
        self.journals.change(spec.journal(), |journal| {
            journal.elapse(now_ms, blobs);
            journal.has_news = false;
        });
    }

    /// The last attempt of a task has ended in order to wait. Returns when the task must run again.
    pub(in crate::state) fn suspend_journal(&mut self, spec: &TaskSpec) -> u64 {
        let suspend = |journal: &mut Journal| {
            journal.suspended_order = journal.next_order;
            journal.wake_ms()
        };
        self.journals.change(spec.journal(), suspend).unwrap_or(0)
    }

    /// An attempt has raised an exception or timed out.
    pub(in crate::state) fn fail_journal(&mut self, task: TaskId, token: FencingToken) {
        if let Some(live) = self.live.get(&task).filter(|_| self.has_journals()) {
            let blobs = &mut self.blobs;
            self.journals.change(live.spec.journal(), |journal| journal.end_round(token, blobs));
        }
    }

    /// Passes the journal of a task that has just ended to its cleanup or to its failure record, or drops it. Keeps the
    /// outcome for the journals that have the task as a child.
    pub(in crate::state) fn close_journal(
        &mut self,
        spec: &TaskSpec,
        (was_running, was_suspended): (bool, bool),
        out: &mut Vec<Change>,
    ) {
        if self.journals.is_empty() {
            return;
        }
        let Some(done) = self.retention.done().get(&spec.id).cloned() else { return };
        let outcome = &done.finished.outcome;
        self.journals.end_child(done.clone(), &mut self.blobs);
        let Some(journal) = self.journal_of(spec) else { return };
        let (id, now_ms) = (spec.journal(), self.clock_ms);
        if outcome.is_cut_short() && journal.has_waited && !spec.is_cleanup() {
            let (cleanup, blobs) = (self.cleanup_of(spec, was_running), &mut self.blobs);
            self.journals.change(id, |journal| {
                journal.cancel_waits(was_suspended, blobs);
                journal.pass_to(cleanup.id, None, blobs);
            });
            self.failures.end_resuming(spec.id);
            self.accept(FencingToken(0), &Arc::new(cleanup), (0, None), out);
        } else if !matches!(outcome, Outcome::Value(_))
            && self.failures.get(spec.id).is_some_and(|failed| failed.is_resumable)
        {
            let blobs = &mut self.blobs;
            self.journals.change(id, |journal| journal.pass_to(spec.id, Some(now_ms), blobs));
        } else {
            self.journals.remove(id, &mut self.blobs);
        }
    }

    /// The task that replays a cancelled one, so that its `finally` blocks run.
    fn cleanup_of(&self, spec: &TaskSpec, was_running: bool) -> TaskSpec {
        let delay_ms = if was_running { CLEANUP_DELAY_MS } else { 0 };
        let deadline_ms = delay_ms + self.rules.map_or(0, |rules| rules.cleanup_grace_ms);
        let lineage = Lineage { cancelled: Some(spec.id), restarts: false, ..spec.lineage() };
        TaskSpec {
            id: cleanup_id(spec.id),
            session: SessionId::default(),
            timing: Timing { delay_ms, queue_timeout_ms: 0, deadline_ms },
            lineage: Some(Box::new(lineage)),
            idempotent: false,
            given_id: None,
            parent: None,
            limit: None,
            keep_ms: 0,
            ..spec.clone()
        }
    }

    /// Gives a new task the journal of the failed task that it runs again.
    pub(in crate::state) fn take_over_journal(&mut self, spec: &TaskSpec) {
        let Some(lineage) = spec.lineage.as_deref() else { return };
        let journal = self.journals.get(lineage.journal);
        let Some(journal) = journal.filter(|journal| journal.failed_ms.is_some()) else { return };
        let (failed, blobs) = (journal.owner, &mut self.blobs);
        let children: Vec<TaskId> = journal.children.values().map(|child| child.task).collect();
        self.journals.change(lineage.journal, |journal| {
            journal.round += 1;
            if lineage.restarts {
                journal.restart(blobs);
            }
            journal.pass_to(spec.id, None, blobs);
        });
        self.failures.end_resuming(failed);
        children.into_iter().for_each(|child| self.return_child(child, lineage.journal));
    }

    /// Drops the journal of a task whose failure record is gone.
    pub(in crate::state) fn forget_journal(&mut self, spec: &TaskSpec) {
        if self.journal_of(spec).is_some_and(|journal| journal.failed_ms.is_some()) {
            self.journals.remove(spec.journal(), &mut self.blobs);
        }
    }

    /// Drops what exceeds `limits.journal_bytes`.
    pub(in crate::state) fn limit_journals(&mut self) {
        let limit = self.rules.map_or(0, |rules| rules.journal_bytes);
        for _ in 0..DROP_PER_ENTRY {
            // The rules of this feature level follow the entry that raises it.
            let Some(kept) = self.journals.excess(limit).filter(|_| limit > 0) else { return };
            self.drop_kept(kept);
        }
    }

    /// Drops something with a large value that nothing else needs. Returns false if there is none.
    pub(in crate::state) fn evict_journal_value(&mut self) -> bool {
        self.journals.spare(&self.blobs).map(|kept| self.drop_kept(kept)).is_some()
    }

    fn drop_kept(&mut self, kept: Kept) {
        match kept {
            Kept::Outcome(task) => self.journals.drop_outcome(task, &mut self.blobs),
            Kept::Journal(id) => {
                if let Some(journal) = self.journals.get(id) {
                    self.failures.end_resuming(journal.owner);
                }
                self.journals.remove(id, &mut self.blobs);
            }
        }
    }
}

fn cleanup_id(cancelled: TaskId) -> TaskId {
    derived_id(cancelled, u64::MAX)
}
