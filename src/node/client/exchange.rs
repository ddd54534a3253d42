//! Builds the messages of a connection from the client's table and applies the answers to it.

use super::attachments::Supply;
use super::handle::{Handle, Settled};
use super::table::{MAX_BODY, Stage, Table, hash_of};
use super::wire;
use crate::net::wire::progress_in;
use crate::proto::{self, Refusal};
use bytes::Bytes;
use hustings_core::batching::is_enough;
use hustings_core::error::Error;
use hustings_core::ids::{BlobRef, FunctionHash, NodeId, SessionId, TaskId};
use hustings_core::state::command::{Codec, Outcome, Payload};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of tasks in one message.
const BATCH_TASKS: usize = 256;
/// Maximum number of bytes in one message, unless a single task is larger.
const BATCH_BYTES: usize = 1 << 20;
/// Maximum number of ids in one message.
const BATCH_IDS: usize = 4_096;
/// Maximum number of acknowledgements to repeat after a reconnect.
const REPEATED_ACKNOWLEDGEMENTS: usize = 8_192;

/// How often the values of one task are uploaded again before its refusal is final.
const MAX_UPLOADS: u8 = 10;

/// Handles and their results. They are settled after the table is unlocked.
pub(super) type Settlements = Vec<(Arc<Handle>, Settled)>;

pub(super) fn settle_all(settlements: Settlements) {
    for (handle, settled) in settlements {
        handle.settle(settled);
    }
}

/// A result that is too large for the stream, and the handles that wait for it.
pub(super) struct Fetch {
    pub task: TaskId,
    pub blob: BlobRef,
    pub codec: Codec,
    pub attempts: u32,
    pub node: NodeId,
    pub output: Bytes,
    pub handles: Vec<Arc<Handle>>,
}

/// What the connection must do after an answer to a batch.
#[derive(Default)]
pub(super) struct Answered {
    pub(crate) settlements: Settlements,
    /// Some tasks can be sent again at once.
    pub(crate) requeued: bool,
    /// Some tasks must be sent again after a pause.
    pub(crate) deferred: bool,
    /// Some ids must be followed.
    pub follow: bool,
    /// Tasks whose values must be uploaded again.
    pub missing: Vec<TaskId>,
}

impl Table {
    /// The next message for the Submit stream, if there is one.
    pub(crate) fn take_batch(&mut self, session: &Bytes) -> Option<proto::SubmitRequest> {
        if !is_enough(self.queue.len(), self.unanswered) && self.closed.is_none() {
            return None;
        }
        let mut message = proto::SubmitRequest {
            session_id: session.clone(),
            functions: Vec::new(),
            tasks: Vec::with_capacity(self.queue.len().min(BATCH_TASKS)),
        };
        let mut size = 0;
        while message.tasks.len() < BATCH_TASKS && size < BATCH_BYTES {
            let Some(id) = self.queue.pop_front() else { break };
            let Some(task) = self.queued(id) else { continue };
            let inputs = task
                .inputs
                .iter()
                .map(|input| input.value.as_ref().map_or(32, |v| v.body.len() + 96));
            let length = task.payload.len()
                + task.function_name.len()
                + inputs.sum::<usize>()
                + task.plain_function_hash.len()
                + (task.shared.len() + usize::from(task.bundle.is_some())) * 48
                + 64;
            let hash = hash_of(task);
            let body = hash.filter(|h| !self.functions_sent.contains(h)).and_then(|h| self.body(h));
            let body_length = body.map_or(0, |f| f.source.size() + f.name.len() + 32);
            let fits = size + length + body_length <= BATCH_BYTES;
            let empty = message.tasks.is_empty() && message.functions.is_empty();
            if !fits && !empty {
                self.queue.push_front(id);
                break;
            }
            if let (Some(body), Some(hash)) = (body, hash) {
                message.functions.push(body.to_proto());
                self.functions_sent.insert(hash);
            }
            size += length + body_length;
            if body_length > 0 && length + body_length > MAX_BODY + BATCH_BYTES {
                // Together they could exceed the receiver's limit, so the function's body is sent first, alone.
                self.queue.push_front(id);
                break;
            }
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            if let Some(task) = &entry.task {
                let task_id = wire::id_bytes(id);
                message.tasks.push(proto::TaskSpec { task_id, ..(**task).clone() });
                (entry.stage, entry.sent_early) = (Stage::Sent, self.has_old_stream);
            }
        }
        self.unanswered += message.tasks.len();
        (!message.tasks.is_empty() || !message.functions.is_empty()).then_some(message)
    }

    fn queued(&self, id: TaskId) -> Option<&proto::TaskSpec> {
        let entry = self.entries.get(&id)?;
        entry
            .task
            .as_deref()
            .filter(|_| entry.stage == Stage::Queued && !self.overtaken.contains(&id))
    }

    /// The next message for the Outcomes stream, if there is one.
    pub(crate) fn take_ids(&mut self, session: &Bytes) -> Option<proto::OutcomesRequest> {
        if self.follow.is_empty() && self.acknowledge.is_empty() && self.downloaded.is_empty() {
            return None;
        }
        let follow = take(&mut self.follow, BATCH_IDS);
        let acknowledge = take(&mut self.acknowledge, BATCH_IDS);
        self.acknowledged.extend(&acknowledge);
        let excess = self.acknowledged.len().saturating_sub(REPEATED_ACKNOWLEDGEMENTS);
        self.acknowledged.drain(..excess);
        Some(proto::OutcomesRequest {
            session_id: session.clone(),
            follow: wire::ids_bytes(&follow),
            acknowledge: wire::ids_bytes(&acknowledge),
            confirms_downloads: false,
            downloaded: wire::ids_bytes(&take(&mut self.downloaded, BATCH_IDS)),
        })
    }

    /// Applies the answers to sent tasks.
    pub(crate) fn on_answer(&mut self, answer: proto::SubmitResponse) -> Answered {
        let mut answered = Answered::default();
        let count = answer.accepted.len() + answer.joined.len() + answer.rejected.len();
        self.unanswered = self.unanswered.saturating_sub(count);
        for id in wire::parse_ids(&answer.accepted) {
            if self.is_late_answer(id) {
                continue;
            }
            let Some(entry) = self.entries.get(&id) else { continue };
            if entry.resent || entry.sent_early {
                self.follow.push(id);
                answered.follow = true;
            }
            self.accept(id);
        }
        for joined in answer.joined {
            let ids = (TaskId::from_bytes(&joined.task_id), TaskId::from_bytes(&joined.existing));
            if let (Some(id), Some(existing)) = ids
                && !self.is_late_answer(id)
            {
                self.join_key(id, existing);
                answered.follow = true;
            }
        }
        for rejection in answer.rejected {
            self.on_rejection(rejection, &mut answered);
        }
        // Queued tasks that waited to share a message may be sent now.
        answered.requeued = !self.queue.is_empty();
        answered
    }

    /// True if an answer is for a submission that has its outcome already. A later one with this id may be sent now.
    fn is_late_answer(&mut self, id: TaskId) -> bool {
        let is_late = self.overtaken.remove(&id);
        if is_late && self.queued(id).is_some() {
            self.queue.push_front(id);
        }
        is_late
    }

    fn on_rejection(&mut self, rejection: proto::Rejection, answered: &mut Answered) {
        let Some(id) = TaskId::from_bytes(&rejection.task_id) else { return };
        if self.is_late_answer(id) {
            return;
        }
        let Some(entry) = self.entries.get_mut(&id) else { return };
        if entry.stage == Stage::Accepted {
            return;
        }
        let hash = entry.task.as_deref().and_then(hash_of);
        let refusal = rejection.refusal();
        // An earlier copy of the task may still enter the log, so "queue full" is not final.
        let full_again = refusal == Refusal::QueueFull && entry.resent;
        // The task that provides the input may still be on its way to the cluster.
        let input =
            TaskId::from_bytes(&rejection.existing).filter(|_| refusal == Refusal::UnknownInput);
        let is_early = input.is_some_and(|input| self.entries.contains_key(&input));
        let Some(entry) = self.entries.get_mut(&id) else { return };
        let supply = match (input.filter(|_| !is_early), &mut entry.task, &mut entry.attachments) {
            (Some(input), Some(task), Some(kept)) => kept.supply(task, input, self.payload_limit),
            _ => Supply::Impossible,
        };
        match refusal {
            _ if supply == Supply::Done => {
                entry.stage = Stage::Queued;
                self.queue.push_back(id);
            }
            Refusal::MissingBlob if entry.uploads < MAX_UPLOADS => {
                (entry.stage, entry.uploads) = (Stage::Uploading, entry.uploads + 1);
                answered.missing.push(id);
                self.forget_body(hash);
            }
            _ if wire::is_open(refusal) || full_again || is_early || supply == Supply::Later => {
                entry.stage = Stage::Deferred;
                entry.resent = true;
                self.deferred.push(id);
                answered.deferred = true;
                // The function's body may have been lost together with the batch.
                self.forget_body(hash);
            }
            Refusal::UnknownFunction
                if !entry.body_resent && hash.is_some_and(|h| self.has_body(h)) =>
            {
                if let Some(entry) = self.entries.get_mut(&id) {
                    entry.body_resent = true;
                    entry.stage = Stage::Queued;
                }
                self.forget_body(hash);
                self.queue.push_back(id);
            }
            _ => {
                let settled = Settled::Refused {
                    refusal,
                    message: rejection.message,
                    retry_after: Duration::from_millis(rejection.retry_after_ms.into()),
                    existing: TaskId::from_bytes(&rejection.existing),
                };
                if let Some(entry) = self.remove(id) {
                    self.answers.refuse(entry.handle.clone());
                    answered.settlements.push((entry.handle, settled));
                }
                if refusal == Refusal::IdConflict {
                    self.forget(id);
                }
            }
        }
    }

    fn has_body(&self, hash: FunctionHash) -> bool {
        self.body(hash).is_some()
    }

    fn forget_body(&mut self, hash: Option<FunctionHash>) {
        if let Some(hash) = hash {
            self.functions_sent.remove(&hash);
        }
    }

    /// Applies received outcomes. Large results that must be downloaded first are returned separately.
    pub(crate) fn on_outcomes(
        &mut self,
        message: proto::OutcomesResponse,
    ) -> (Settlements, Vec<Fetch>) {
        let mut settlements = Vec::with_capacity(message.outcomes.len());
        let mut fetches = Vec::new();
        self.has_old_stream = false;
        for outcome in message.outcomes {
            let Some(id) = TaskId::from_bytes(&outcome.task_id) else { continue };
            let (attempts, node) = (outcome.attempts, NodeId(outcome.node));
            let output = outcome.output.clone();
            // Skip outcomes of a kind that this version does not know; a newer client may ask for them.
            let Ok(outcome) = Outcome::from_proto(outcome.result) else { continue };
            let entries = self.remove_all(id);
            if let Outcome::Value(Payload { codec, blob: Some(blob), .. }) = outcome {
                // The result of a future that the script has dropped is not downloaded.
                let is_wanted =
                    |handle: &Arc<Handle>| Arc::strong_count(handle) > 1 || handle.is_watched();
                let handles: Vec<_> =
                    entries.into_iter().map(|e| e.handle).filter(is_wanted).collect();
                *self.downloading.entry(id).or_default() += 1;
                match handles.is_empty() {
                    true => self.end_download(id),
                    false => fetches.push(Fetch {
                        task: id,
                        blob,
                        codec,
                        attempts,
                        node,
                        output,
                        handles,
                    }),
                }
                continue;
            }
            for entry in entries {
                let (outcome, output) = (outcome.clone(), output.clone());
                let settled = Settled::Outcome { outcome, attempts, node, output };
                settlements.push((entry.handle, settled));
            }
        }
        for (id, _, progress) in message.progress.into_iter().filter_map(|p| progress_in(p).ok()) {
            self.note_progress(id, &progress);
        }
        for id in wire::parse_ids(&message.unknown) {
            // Only accepted tasks are followed. A task that is still being sent gets its answer on the Submit stream.
            if let Some(entry) = self.entries.get_mut(&id).filter(|e| e.stage != Stage::Accepted) {
                // If that answer says that the task exists, its outcome is requested again.
                entry.resent = true;
                continue;
            }
            for entry in self.remove_all(id) {
                let task = id.to_string();
                let error = match entry.handle.is_own() {
                    true => Error::TaskForgotten { task },
                    false => Error::TaskNotFound { task },
                };
                settlements.push((entry.handle, Settled::Failed(error)));
            }
        }
        (settlements, fetches)
    }

    pub(crate) fn end_download(&mut self, task: TaskId) {
        match self.downloading.get_mut(&task) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.downloading.remove(&task);
                self.downloaded.push(task);
            }
        }
    }

    /// Sends a task again whose values were uploaded, or fails it.
    pub(crate) fn end_upload(&mut self, id: TaskId, failure: Option<Error>) -> Settlements {
        let uploading = self.entries.get_mut(&id).filter(|entry| entry.stage == Stage::Uploading);
        let Some(entry) = uploading else { return Vec::new() };
        let Some(error) = failure else {
            entry.stage = Stage::Queued;
            self.queue.push_front(id);
            return Vec::new();
        };
        let handle = entry.handle.clone();
        self.remove(id);
        self.answers.refuse(handle.clone());
        vec![(handle, Settled::Failed(error))]
    }

    /// Prepares for a new connection. Tasks without an answer are sent again with the same ids, in the order of
    /// submission. Accepted tasks are followed.
    pub(crate) fn restart(&mut self) {
        self.functions_sent.clear();
        self.deferred.clear();
        self.unanswered = 0;
        self.overtaken.clear();
        let (mut again, mut follow) = (Vec::new(), Vec::new());
        for (id, entry) in &mut self.entries {
            if entry.stage == Stage::Accepted {
                follow.push((entry.order, entry.joined.unwrap_or(*id)));
                continue;
            }
            if entry.stage == Stage::Uploading {
                continue;
            }
            entry.resent |= entry.stage == Stage::Sent;
            entry.stage = Stage::Queued;
            again.push((entry.order, *id));
        }
        again.sort_unstable();
        follow.sort_unstable();
        self.queue = again.into_iter().map(|(_, id)| id).collect();
        self.follow = follow.into_iter().map(|(_, id)| id).collect();
        // The leader protects a result from eviction only while it knows of the download.
        self.follow.extend(self.downloading.keys());
        let repeated: Vec<TaskId> = self.acknowledged.drain(..).collect();
        self.acknowledge.extend(repeated);
    }

    /// Puts deferred tasks at the front of the queue. Returns true if there were any.
    pub(crate) fn requeue_deferred(&mut self) -> bool {
        let deferred = std::mem::take(&mut self.deferred);
        let any = !deferred.is_empty();
        for id in deferred.into_iter().rev() {
            if let Some(entry) = self.entries.get_mut(&id)
                && entry.stage == Stage::Deferred
            {
                entry.stage = Stage::Queued;
                self.queue.push_front(id);
            }
        }
        any
    }

    /// Cancels tasks that were never sent. Returns the ids that the cluster must cancel.
    pub(crate) fn cancel_queued(&mut self, ids: &[TaskId]) -> (Settlements, Vec<TaskId>) {
        let (mut settlements, mut rest) = (Vec::new(), Vec::new());
        for &id in ids {
            // The cluster has refused a task that waits for uploads, so it does not have it.
            let local = self.entries.get(&id).is_some_and(|entry| {
                entry.stage == Stage::Uploading || (entry.stage == Stage::Queued && !entry.resent)
            });
            match local.then(|| self.remove(id)).flatten() {
                Some(entry) => settlements.push((entry.handle, cancelled())),
                None => rest.push(self.known_as(id)),
            }
        }
        (settlements, rest)
    }

    /// Settles tasks whose cancellation the cluster confirmed, and acknowledges their outcomes.
    pub(crate) fn on_cancelled(&mut self, ids: &[TaskId]) -> Settlements {
        let mut settlements = Vec::with_capacity(ids.len());
        for &id in ids {
            for entry in self.remove_all(id) {
                settlements.push((entry.handle, cancelled()));
            }
            self.acknowledge.push(id);
        }
        settlements
    }
}

pub(super) fn cancelled() -> Settled {
    let (outcome, output) = (Outcome::Cancelled, Bytes::new());
    Settled::Outcome { outcome, attempts: 0, node: NodeId(0), output }
}

fn take(list: &mut Vec<TaskId>, most: usize) -> Vec<TaskId> {
    list.split_off(list.len().saturating_sub(most))
}

pub(super) fn session_bytes(session: SessionId) -> Bytes {
    Bytes::copy_from_slice(&session.to_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::identity::Identity;
    use crate::client::table::Submitted;

    const ID: TaskId = TaskId(7);

    fn submit(table: &mut Table, payload: &'static str) -> Arc<Handle> {
        let task = proto::TaskSpec { payload: payload.into(), ..Default::default() };
        match table.submit(task, Some(ID), &mut None, &mut Identity::new().unwrap()).unwrap() {
            Submitted::Queued(handle) => handle,
            Submitted::Full(_) => panic!("the table is nearly empty"),
        }
    }

    fn sends(table: &mut Table) -> bool {
        table.take_batch(&Bytes::new()).is_some()
    }

    fn refuse(table: &mut Table) -> Settlements {
        let (task_id, refusal) = (wire::id_bytes(ID), Refusal::IdConflict.into());
        let rejected = vec![proto::Rejection { task_id, refusal, ..Default::default() }];
        table.on_answer(proto::SubmitResponse { rejected, ..Default::default() }).settlements
    }

    #[test]
    fn an_answer_that_its_outcome_overtook_is_not_taken_for_the_next_submission() {
        let mut table = Table::default();
        submit(&mut table, "first");
        assert!(sends(&mut table));
        drop(table.remove_all(ID));
        let second = submit(&mut table, "second");
        table.unanswered = 0;
        assert!(!sends(&mut table), "it waits for the answer to the first");
        let accepted = wire::ids_bytes(&[ID]);
        assert!(table.on_answer(proto::SubmitResponse { accepted, ..Default::default() }).requeued);
        assert!(sends(&mut table));
        assert!(Arc::ptr_eq(&refuse(&mut table)[0].0, &second));
    }

    #[test]
    fn a_conflict_does_not_refuse_the_next_submission_of_its_id() {
        let mut table = Table::default();
        let _refused = submit(&mut table, "wrong");
        assert!(sends(&mut table));
        assert_eq!(refuse(&mut table).len(), 1);
        submit(&mut table, "right");
        assert!(sends(&mut table));
    }
}
