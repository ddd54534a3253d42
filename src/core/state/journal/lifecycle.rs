//! Applies the commands of the log to the journal of a task, from the first entry to the end of the task.

use super::table::Kept;
use super::{Journal, LastAttempt};
use crate::ids::{BlobRef, FencingToken, TaskId};
use crate::messages::Change;
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::journal_command::{JournalChange, Key, Signal};
use crate::state::replay_rules::ReplayRule;
use crate::state::retention::End;
use crate::task::{Outcome, TaskSpec};

/// Outcomes and journals that one entry may drop, so that no entry takes long.
const DROP_PER_ENTRY: usize = 4_096;

impl ClusterState {
    /// True once the cluster has the feature level of journals.
    pub(in crate::state) fn has_journals(&self) -> bool {
        self.follows(ReplayRule::Journal)
    }

    /// The journal of a task, if it has one.
    pub fn journal_of(&self, spec: &TaskSpec) -> Option<&Journal> {
        self.journals.get(spec.journal()).filter(|journal| journal.owner == spec.id)
    }

    /// True if the task has failed, and would not have this signal when it is resumed.
    pub fn has_missed_signal(&self, task: TaskId, signal: Key) -> bool {
        self.failures.get(task).filter(|failed| failed.is_resumable).is_some_and(|failed| {
            self.journal_of(&failed.spec).is_none_or(|journal| !journal.has_signal(signal))
        })
    }

    /// The large values that an unfinished task holds: its arguments, its inputs and those in its journal.
    pub fn blobs_of<'s>(&'s self, live: &'s ActiveTask) -> impl Iterator<Item = BlobRef> + 's {
        live.spec.blobs().chain(self.journal_of(&live.spec).into_iter().flat_map(Journal::blobs))
    }

    /// Ignored if the large value of the change is not stored.
    pub(in crate::state) fn change_journal(
        &mut self,
        task: TaskId,
        change: &JournalChange,
        out: &mut Vec<Change>,
    ) {
        if change.blob().is_some_and(|blob| self.lacks(blob)) {
            return;
        }
        let (task, token) = match change {
            JournalChange::Workflow(token, change) => {
                return self.change_workflow((task, *token), change, out);
            }
            JournalChange::Signal(signal) => (self.receiver_of(task, &signal.name), None),
            JournalChange::Store(token, _) | JournalChange::Blame(token, _) => (task, Some(*token)),
        };
        let Some(live) = self.live.get(&task) else { return };
        if token.is_some_and(|token| live.attempt_of(token).is_none()) {
            return;
        }
        let at_ms = if self.follows(ReplayRule::Workflows) { self.clock_ms } else { 0 };
        let (id, now_ms, blobs) = (live.spec.journal(), self.clock_ms, &mut self.blobs);
        self.journals.begin(id, task);
        self.journals.change(id, |journal| match change {
            JournalChange::Store(_, entry) => journal.store(entry, now_ms, blobs),
            JournalChange::Blame(token, blame) => {
                journal.blame = Some(Box::new((*token, blame.clone())));
            }
            JournalChange::Signal(signal) => {
                journal.receive(&Signal { at_ms, ..signal.clone() }, now_ms, blobs)
            }
            JournalChange::Workflow(..) => {}
        });
        self.wake_if_due(id, out);
    }

    /// An attempt was assigned. It will read the journal as it is now.
    pub(in crate::state) fn open_journal(&mut self, spec: &TaskSpec, out: &mut Vec<Change>) {
        self.end_grace(spec, out);
        let (now_ms, blobs) = (self.clock_ms, &mut self.blobs);
        self.journals.change(spec.journal(), |journal| {
            journal.elapse(now_ms, blobs);
            journal.has_news = false;
            if let Some(workflow) = &mut journal.workflow {
                (workflow.awaited, workflow.running) = Default::default();
            }
        });
    }

    /// The last attempt of a task has ended in order to wait. Returns when the task must run again.
    pub(in crate::state) fn suspend_journal(&mut self, spec: &TaskSpec) -> u64 {
        if let Some(journal) = self.journal_of(spec)
            && let Some(workflow) = journal.workflow()
        {
            return self.workflow_wake_ms(journal, workflow);
        }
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
        last_attempt: LastAttempt,
        out: &mut Vec<Change>,
    ) {
        if self.journals.is_empty() {
            return;
        }
        let Some(done) = self.retention.done().get(&spec.id).cloned() else { return };
        self.journals.end_child(done.clone(), &mut self.blobs);
        self.pass_on_journal(spec, &done.finished.outcome, last_attempt, out);
        let child = spec.lineage().cancelled.unwrap_or(spec.id);
        for parent in self.journals.index.waiting_for(child).collect::<Vec<_>>() {
            self.wake_if_due(parent, out);
        }
    }

    fn pass_on_journal(
        &mut self,
        spec: &TaskSpec,
        outcome: &Outcome,
        last_attempt: LastAttempt,
        out: &mut Vec<Change>,
    ) {
        let Some(needs_cleanup) = self.journal_of(spec).map(Journal::needs_cleanup) else { return };
        self.end_grace(spec, out);
        self.pass_on_signals(spec, outcome, out);
        let (id, now_ms) = (spec.journal(), self.clock_ms);
        if outcome.is_cut_short() && needs_cleanup && !spec.is_cleanup() {
            self.begin_cleanup(spec, last_attempt, out);
        } else if !matches!(outcome, Outcome::Value(_))
            && self.failures.get(spec.id).is_some_and(|failed| failed.is_resumable)
        {
            let blobs = &mut self.blobs;
            self.journals.change(id, |journal| journal.pass_to(spec.id, Some(now_ms), blobs));
        } else {
            self.journals.remove(id, &mut self.blobs);
        }
    }

    /// Gives a new task the journal of the failed task that it runs again.
    pub(in crate::state) fn take_over_journal(&mut self, spec: &TaskSpec) {
        let Some(lineage) = spec.lineage.as_deref() else { return };
        let journal = self.journals.get(lineage.journal);
        let Some(journal) = journal.filter(|journal| journal.failed_ms.is_some()) else { return };
        let keeps_copies = self.follows(ReplayRule::Deploys);
        let (failed, blobs) = (journal.owner, &mut self.blobs);
        let children: Vec<TaskId> = journal.child_tasks().collect();
        let has_failed =
            |task: &TaskId| self.journals.end_of(*task).is_some_and(|end| end != End::Succeeded);
        let unsuccessful = children.iter().copied().filter(has_failed).collect();
        self.journals.change(lineage.journal, |journal| {
            journal.round += 1;
            // A plain task may run a child again that an operator could not resume.
            if lineage.restarts || journal.has_compensated(lineage.is_forced) {
                journal.restart(blobs);
            }
            journal.resume(&unsuccessful, keeps_copies, blobs);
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
        for _ in 0..DROP_PER_ENTRY {
            let Some(kept) = self.rules.as_ref().and_then(|it| self.journals.excess(it)) else {
                return;
            };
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
