//! The cleanup of a cancelled task: another task that replays it, so that its `finally` blocks run.
//!
//! The cleanup of a workflow is delayed by the *grace* time, while the cancelled attempt is *finishing* its running
//! steps.

use super::Journal;
use crate::ids::{FencingToken, NodeId, SessionId, TaskId};
use crate::messages::Change;
use crate::state::ClusterState;
use crate::state::active::Holder;
use crate::state::journal_command::{Entry, EntryState, WorkflowChange};
use crate::state::renewal::derived_id;
use crate::task::{Lineage, TaskSpec, Timing};
use std::sync::Arc;

/// The cleanup of a running task waits so long, until its attempt has been killed.
const CLEANUP_DELAY_MS: u64 = 2_000;

/// The last attempt of a task that has ended.
pub(in crate::state) struct LastAttempt {
    /// `None` if the attempt had ended before the task.
    pub holder: Option<Holder>,
    pub has_suspended: bool,
}

impl Journal {
    pub(super) fn needs_cleanup(&self) -> bool {
        self.has_waited || (self.workflow.is_some() && self.entry_count() > 0)
    }
}

impl ClusterState {
    /// True if this attempt was live when its task was cancelled, and no cleanup replays the task.
    pub fn cleans_up(&self, task: TaskId, token: FencingToken) -> bool {
        let done = self.retention.get(task).filter(|done| done.token == token);
        done.is_some_and(|done| done.finished.outcome.is_cut_short())
            && !self.knows(cleanup_id(task))
    }

    /// The journal of a cancelled workflow, while this attempt may finish its running steps.
    pub fn finishing(&self, task: TaskId, token: FencingToken) -> Option<&Journal> {
        self.journals.get(self.finishing_id(task, token)?)
    }

    /// The unfinished cleanup of a cancelled task, and the attempt whose steps it waits for.
    pub fn cleanup_of(&self, task: TaskId) -> Option<(&TaskSpec, Option<Holder>)> {
        let spec = &self.live.get(&cleanup_id(task))?.spec;
        Some((spec, self.journal_of(spec).and_then(|it| it.workflow()?.finishing)))
    }

    fn finishing_id(&self, task: TaskId, token: FencingToken) -> Option<TaskId> {
        let id = self.live.get(&cleanup_id(task))?.spec.journal();
        (self.journals.get(id)?.workflow()?.finishing?.token == token).then_some(id)
    }

    pub(super) fn begin_cleanup(
        &mut self,
        spec: &TaskSpec,
        LastAttempt { holder, has_suspended }: LastAttempt,
        out: &mut Vec<Change>,
    ) {
        let (id, grace_ms) =
            (cleanup_id(spec.id), self.rules.map_or(0, |rules| rules.cleanup_grace_ms));
        let (now_ms, blobs) = (self.clock_ms, &mut self.blobs);
        let timing = self.journals.change(spec.journal(), |journal| {
            let (delay_ms, deadline_ms) = if let Some(workflow) = &mut journal.workflow {
                workflow.finishing = holder.filter(|_| !workflow.running.is_empty());
                (workflow.cancelled_ms, workflow.awaited) = (now_ms, Vec::new());
                // No deadline: it must outlast an outage and the backoff of its steps.
                (workflow.finishing.map_or(0, |_| grace_ms), 0)
            } else {
                journal.cancel_waits(has_suspended, blobs);
                let delay_ms = holder.map_or(0, |_| CLEANUP_DELAY_MS);
                (delay_ms, delay_ms + grace_ms)
            };
            journal.pass_to(id, None, blobs);
            Timing { delay_ms, queue_timeout_ms: 0, deadline_ms }
        });
        let lineage = Lineage { cancelled: Some(spec.id), restarts: false, ..spec.lineage() };
        let cleanup = TaskSpec {
            id,
            session: SessionId::default(),
            timing: timing.unwrap_or_default(),
            lineage: Some(Box::new(lineage)),
            idempotent: false,
            given_id: None,
            parent: None,
            limit: None,
            keep_ms: 0,
            ..spec.clone()
        };
        self.failures.end_resuming(spec.id);
        self.accept(FencingToken(0), &Arc::new(cleanup), (0, None), out);
    }

    /// Stores how the running steps of a cancelled attempt have ended. It may begin no others.
    pub(super) fn finish_steps(
        &mut self,
        (task, token): (TaskId, FencingToken),
        change: &WorkflowChange,
        out: &mut Vec<Change>,
    ) {
        let Some(id) = self.finishing_id(task, token) else { return };
        let (at_ms, blobs) = (self.call_time_ms(), &mut self.blobs);
        let are_over = self.journals.change(id, |journal| {
            for entry in change.entries.iter().filter(|entry| entry.state != EntryState::Running) {
                if journal.workflow().is_some_and(|workflow| workflow.running.contains(&entry.key))
                {
                    journal.record(entry, at_ms, blobs);
                }
            }
            journal.workflow().is_some_and(|workflow| workflow.running.is_empty())
        });
        if are_over == Some(true) {
            self.wake(cleanup_id(task), out);
        }
    }

    /// An attempt has ended after its task.
    pub(in crate::state) fn end_finishing(
        &mut self,
        task: TaskId,
        token: FencingToken,
        out: &mut Vec<Change>,
    ) {
        if let Some(id) = self.finishing_id(task, token) {
            self.stop_waiting_for_steps(id, |_| true, out);
        }
    }

    pub(in crate::state) fn end_finishing_on(&mut self, node: NodeId, out: &mut Vec<Change>) {
        for id in self.journals.index.finishing.clone() {
            self.stop_waiting_for_steps(id, |holder| holder.node == node, out);
        }
    }

    fn stop_waiting_for_steps(
        &mut self,
        id: TaskId,
        is_gone: impl FnOnce(&mut Holder) -> bool,
        out: &mut Vec<Change>,
    ) {
        let stop = |journal: &mut Journal| {
            journal.workflow.as_mut()?.finishing.take_if(is_gone).map(|_| journal.owner)
        };
        if let Some(cleanup) = self.journals.change(id, stop).flatten() {
            self.wake(cleanup, out);
        }
    }

    /// The cleanup begins or ends. Steps that still run are killed, and count as waiting for a retry, which the
    /// cancellation interrupts.
    pub(super) fn end_grace(&mut self, cleanup: &TaskSpec, out: &mut Vec<Change>) {
        let Some(task) = cleanup.lineage().cancelled else { return };
        let blobs = &mut self.blobs;
        self.journals.change(cleanup.journal(), |journal| {
            let Some(workflow) = &mut journal.workflow else { return };
            let Some(Holder { node, .. }) = workflow.finishing.take() else { return };
            out.push(Change::MustStop { task, node });
            for key in std::mem::take(&mut workflow.running) {
                if let Some(entry) = journal.get(key).cloned() {
                    journal.put_last(
                        Entry { state: EntryState::Sleeping { until_ms: 0 }, ..entry },
                        blobs,
                    );
                }
            }
        });
    }
}

pub(in crate::state) fn cleanup_id(cancelled: TaskId) -> TaskId {
    derived_id(cancelled, u64::MAX)
}
