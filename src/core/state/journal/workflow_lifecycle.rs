//! Applies the changes of a workflow's attempts, and suspends, pauses and wakes it.

use super::Journal;
use super::workflow::Workflow;
use crate::ids::{FencingToken, TaskId};
use crate::messages::Change;
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::journal_command::WorkflowChange;
use crate::state::replay_rules::ReplayRule;
use crate::task::{Declaration, TaskSpec};
use std::sync::Arc;

/// A paused workflow is replayed after this time, since code may also change while no node joins. It doubles up to
/// `LONGEST_PAUSE_MS`, or up to `PAUSE_MS_EACH` for each paused workflow if that is more.
const FIRST_PAUSE_MS: u64 = 1_000;
const LONGEST_PAUSE_MS: u64 = 30_000;
const PAUSE_MS_EACH: u64 = 200;

impl ClusterState {
    /// The unfinished workflows whose replay differs, each with the difference.
    pub fn paused_workflows(&self) -> impl Iterator<Item = (&ActiveTask, &str)> {
        self.journals.index.paused.iter().filter_map(|id| {
            let journal = self.journals.get(*id)?;
            Some((&**self.live.get(&journal.owner)?, journal.difference()?))
        })
    }

    pub(crate) fn is_paused_workflow(&self, spec: &TaskSpec) -> bool {
        spec.workflow && self.journals.index.paused.contains(&spec.journal())
    }

    /// The time to write into an entry.
    pub(super) fn call_time_ms(&self) -> u64 {
        if self.follows(ReplayRule::CallTimes) { self.clock_ms } else { 0 }
    }

    pub(super) fn change_workflow(
        &mut self,
        (task, token): (TaskId, FencingToken),
        change: &WorkflowChange,
        out: &mut Vec<Change>,
    ) {
        let Some(live) = self.live.get_mut(&task).filter(|live| live.token() == token) else {
            return self.finish_steps((task, token), change, out);
        };
        if let Some(declared) = &change.begin {
            return self.begin_workflow(task, declared);
        }
        let id = live.spec.journal();
        let is_next =
            |journal: &Journal| journal.workflow.is_some() && journal.next_order == change.seen;
        if !self.journals.get(id).is_some_and(is_next) {
            return;
        }
        // The budget is for a step that kills its process, not for all the deaths in a long run.
        if change.entries.iter().any(|it| it.state.is_step() || it.state.until_ms().is_some()) {
            (live.crashes, live.deaths) = (0, Vec::new());
        }
        if let Some((key, child)) = change.joined {
            self.link_child(id, key, (0, 0), self.joined_task(child));
        }
        let at_ms = self.call_time_ms();
        let can_force = self.follows(ReplayRule::ForcedResumes);
        let (journals, blobs) = (&mut self.journals, &mut self.blobs);
        journals.change(id, |journal| {
            change.unread.iter().for_each(|key| journal.return_signal(*key, blobs));
            change.entries.iter().for_each(|entry| journal.record(entry, at_ms, blobs));
        });
        let due = journals
            .get(id)
            .map(|journal| journals.due(journal, change, self.clock_ms))
            .unwrap_or_default();
        journals.change(id, |journal| {
            let children = due.iter().filter_map(|due| journal.child(due.key));
            children.for_each(|child| self.failures.note_seen(child));
            due.iter().for_each(|due| journal.end_call(due.key, due.signal, at_ms, blobs));
            let Some(workflow) = &mut journal.workflow else { return };
            workflow.awaited = if due.is_empty() { change.awaited.clone() } else { Vec::new() };
            workflow.pauses =
                if change.difference.is_empty() { 0 } else { workflow.pauses.saturating_add(1) };
            workflow.difference.clone_from(&change.difference);
            workflow.repeated.clone_from(&change.repeated);
            workflow.has_compensated = change.has_compensated;
            if can_force {
                workflow.handler_calls.clone_from(&change.handler_calls);
            }
            if let Some(progress) = change.progress.clone() {
                workflow.progress = Some(progress.clone());
                out.push(Change::Progressed { task, progress });
            }
        });
    }

    /// A task that was submitted by name gets the retries of its function here, and keeps them through deploys.
    fn begin_workflow(&mut self, task: TaskId, declared: &Declaration) {
        let level = if self.follows(ReplayRule::RunLevels) { self.level() } else { 0 };
        let stable_digests = self.follows(ReplayRule::StableDigests);
        let Some(live) = self.live.get_mut(&task) else { return };
        let id = live.spec.journal();
        if !self.journals.get(id).is_none_or(Journal::is_unused) {
            return;
        }
        self.journals.begin(id, task);
        self.journals.change(id, |journal| {
            journal.stable_digests = stable_digests;
            journal.workflow = Some(Box::new(Workflow { run: task, level, ..Workflow::default() }));
        });
        let before = live.bytes();
        let spec = Arc::make_mut(&mut live.spec);
        if !spec.workflow {
            declared.fill_retries(spec);
        }
        (spec.workflow, spec.idempotent) = (true, false);
        self.live_bytes += live.bytes() - before;
    }

    /// When a workflow whose attempt has just ended must run again.
    pub(super) fn workflow_wake_ms(&self, journal: &Journal, workflow: &Workflow) -> u64 {
        if workflow.difference.is_empty() {
            return self.journals.wake_ms(journal);
        }
        let longest = LONGEST_PAUSE_MS.max(PAUSE_MS_EACH * self.journals.index.paused.len() as u64);
        self.clock_ms + (FIRST_PAUSE_MS << workflow.pauses.saturating_sub(1).min(32)).min(longest)
    }

    /// Wakes the task of a journal if it is suspended, and a call that it waits for has ended or is due.
    pub(super) fn wake_if_due(&mut self, id: TaskId, out: &mut Vec<Change>) {
        let Some(journal) = self.journals.get(id) else { return };
        let waits = |live: &Arc<ActiveTask>| live.is_suspended && live.ready_ms > self.clock_ms;
        let is_due = |workflow| self.workflow_wake_ms(journal, workflow) <= self.clock_ms;
        if self.live.get(&journal.owner).is_some_and(waits)
            && journal.workflow().map_or(journal.has_news, is_due)
        {
            self.wake(journal.owner, out);
        }
    }

    pub(super) fn wake(&mut self, task: TaskId, out: &mut Vec<Change>) {
        if let Some(live) = self.live.get_mut(&task)
            && live.holder.is_none()
            && live.ready_ms > self.clock_ms
        {
            live.ready_ms = self.clock_ms;
            out.push(Change::Unblocked { task });
        }
    }

    /// A node has joined, perhaps with other code.
    pub(in crate::state) fn wake_paused_workflows(&mut self, out: &mut Vec<Change>) {
        for id in self.journals.index.paused.clone() {
            let owner = self.journals.change(id, |journal| {
                journal.workflow.iter_mut().for_each(|workflow| workflow.pauses = 0);
                journal.owner
            });
            owner.into_iter().for_each(|task| self.wake(task, out));
        }
    }
}
