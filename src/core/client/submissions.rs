//! The Submit stream of a client: builds batches of tasks and applies the answers.

use super::inputs::{Supply, supply};
use super::order::can_follow;
use super::table::Stage;
use super::{Effect, Future, MAX_BODY, Session, Settled, hash_of, wire};
use crate::batching::is_enough;
use crate::error::Result;
use crate::ids::TaskId;
use crate::proto::{Function, Refusal, Rejection, SubmitRequest, SubmitResponse, TaskSpec};
use std::time::Duration;

/// Maximum number of tasks in one message.
const BATCH_TASKS: usize = 256;
/// Maximum number of bytes in one message, unless a single task is larger.
const BATCH_BYTES: usize = 1 << 20;
/// How often the values of one task are uploaded again before its refusal is final.
const MAX_UPLOADS: u8 = 10;

impl<F: Future> Session<F> {
    /// True if tasks wait to be sent.
    pub fn has_tasks(&self) -> bool {
        !self.connection.queue.is_empty() || self.has_released()
    }

    /// True if a task no longer waits for the one before it.
    pub fn has_released(&self) -> bool {
        !self.table.order.released.is_empty()
    }

    /// The next message for the Submit stream. A few tasks may wait for the next answer, to share their message.
    pub fn flush_tasks(&mut self) -> Option<SubmitRequest> {
        let Session { table, connection, .. } = self;
        connection.queue.extend(table.order.released.drain(..));
        if !is_enough(connection.queue.len(), connection.unanswered) && !self.is_closing {
            return None;
        }
        let mut tasks = Vec::with_capacity(connection.queue.len().min(BATCH_TASKS));
        let (mut functions, mut size) = (Vec::new(), 0);
        let mut last = None;
        while tasks.len() < BATCH_TASKS && size < BATCH_BYTES {
            let Some(id) = connection.queue.pop_front() else { break };
            let entry = table.get(id).filter(|entry| entry.stage == Stage::Queued);
            let task = entry.and_then(|entry| entry.task.as_deref());
            let Some(task) = task.filter(|_| !connection.overtaken.contains(&id)) else { continue };
            let [before, after] = table.order.around(task, entry.map_or(0, |entry| entry.position));
            if before.is_some()
                && !(before == last && tasks.last().is_some_and(|last| can_follow(task, last)))
            {
                continue;
            }
            // The cluster may have forgotten the function, and then it would accept only the call that follows.
            let next = after.and_then(|next| table.get(next)?.task.as_deref());
            let repeats = next.is_some_and(|next| next.function_hash != task.function_hash)
                && size_of(task) < BATCH_BYTES / 2
                && functions.iter().all(|sent: &Function| sent.hash != task.function_hash);
            let unsent =
                hash_of(task).filter(|hash| repeats || !connection.functions_sent.contains(hash));
            let body = unsent.and_then(|hash| table.functions.get(hash));
            let length = size_of(task) + body.map_or(0, |f| f.source.size() + f.name.len() + 32);
            if size > 0 && size + length > BATCH_BYTES {
                connection.queue.push_front(id);
                break;
            }
            size += length;
            if let Some(body) = body {
                functions.push(body.to_proto());
                connection.functions_sent.insert(body.hash);
                if length > MAX_BODY + BATCH_BYTES {
                    // Together they could exceed the receiver's limit, so the function's body is sent first, alone.
                    connection.queue.push_front(id);
                    break;
                }
            }
            tasks.push(TaskSpec { task_id: wire::id_bytes(id), ..task.clone() });
            last = Some(id);
            after.into_iter().for_each(|next| connection.queue.push_front(next));
            if let Some(entry) = table.get_mut(id) {
                (entry.stage, entry.sent_early) = (Stage::Sent, connection.has_old_stream);
            }
        }
        connection.unanswered += tasks.len();
        (size > 0).then(|| SubmitRequest {
            session_id: self.id.clone(),
            functions,
            tasks,
            client: self.name.clone(),
        })
    }

    pub(super) fn on_answers(&mut self, answers: SubmitResponse) {
        for id in &answers.accepted {
            if let Some(id) = self.count_answer(id) {
                self.on_accepted(id, None);
            }
        }
        for joined in answers.joined {
            if let Some(id) = self.count_answer(&joined.task_id)
                && let Some(existing) = TaskId::from_bytes(&joined.existing)
            {
                self.on_accepted(id, Some(existing));
            }
        }
        for rejection in answers.rejected {
            if let Some(id) = self.count_answer(&rejection.task_id) {
                self.on_rejected(id, rejection);
            }
        }
    }

    /// Returns the id, unless the answer is for a submission that has its outcome already. Then a later submission
    /// with this id may be sent.
    fn count_answer(&mut self, id: &[u8]) -> Option<TaskId> {
        self.connection.unanswered = self.connection.unanswered.saturating_sub(1);
        let id = TaskId::from_bytes(id)?;
        if !self.connection.overtaken.remove(&id) {
            return Some(id);
        }
        self.requeue(id, Stage::Queued);
        None
    }

    pub(super) fn on_accepted(&mut self, id: TaskId, joined: Option<TaskId>) {
        let Some(entry) = self.table.accept(id, joined) else { return };
        // In these cases the outcome may have been sent before, or to another stream.
        if joined.is_some() || entry.resent || entry.sent_early {
            self.connection.follow.push(joined.unwrap_or(id));
        }
        self.output.push_back(Effect::Accept { future: entry.future.clone(), joined });
    }

    fn on_rejected(&mut self, id: TaskId, rejection: Rejection) {
        let Session { table, connection, .. } = self;
        let (refusal, existing) = (rejection.refusal(), TaskId::from_bytes(&rejection.existing));
        let Some(task) = table.get(id).and_then(|entry| entry.task.as_deref()) else { return };
        let function = hash_of(task).filter(|hash| table.functions.get(*hash).is_some());
        let input = existing.filter(|_| refusal == Refusal::UnknownInput);
        // The task that provides the input may still be on its way to the cluster.
        let is_early = input.is_some_and(|input| table.get(input).is_some());
        if let Some(input) = input {
            self.downloads.resume(input, false, &mut self.output);
        }
        let Some(entry) = table.get_mut(id) else { return };
        let supplied = match (input, &mut entry.task, entry.attachments.as_deref_mut()) {
            _ if is_early => Supply::Later,
            (Some(input), Some(task), Some(kept)) => supply(task, kept, input, self.payload_limit),
            _ => Supply::Impossible,
        };
        // An earlier copy of the task may still enter the log, so "queue full" is not final.
        let is_full_again = refusal == Refusal::QueueFull && entry.resent;
        match refusal {
            _ if supplied == Supply::Done => {
                entry.stage = Stage::Queued;
                return connection.queue.push_back(id);
            }
            Refusal::MissingBlob if entry.uploads < MAX_UPLOADS => {
                (entry.stage, entry.uploads) = (Stage::Uploading, entry.uploads + 1);
                self.output.push_back(Effect::Upload(id));
            }
            _ if wire::is_open(refusal) || is_full_again || supplied == Supply::Later => {
                (entry.stage, entry.resent) = (Stage::Deferred, true);
                connection.deferred.push(id);
            }
            Refusal::UnknownFunction if !entry.body_resent && function.is_some() => {
                (entry.stage, entry.body_resent) = (Stage::Queued, true);
                connection.queue.push_back(id);
            }
            _ => {
                let retry_after = Duration::from_millis(rejection.retry_after_ms.into());
                let message = rejection.message;
                let refused = Settled::Refused { refusal, message, retry_after, existing };
                return self.refuse(id, refused);
            }
        }
        // The function's body may have been lost together with the batch.
        if let Some(hash) = function {
            connection.functions_sent.remove(&hash);
        }
    }

    pub(super) fn on_uploaded(&mut self, id: TaskId, result: Result<()>) {
        match result {
            Ok(()) => self.requeue(id, Stage::Uploading),
            Err(error) if self.uploading(id).is_some() => self.refuse(id, Settled::Failed(error)),
            Err(_) => {}
        }
    }

    pub(super) fn requeue_deferred(&mut self) {
        for id in std::mem::take(&mut self.connection.deferred).into_iter().rev() {
            self.requeue(id, Stage::Deferred);
        }
    }

    /// Puts a task at the front of the queue, if it is in `stage`.
    fn requeue(&mut self, id: TaskId, stage: Stage) {
        if let Some(entry) = self.table.get_mut(id).filter(|entry| entry.stage == stage) {
            entry.stage = Stage::Queued;
            self.connection.queue.push_front(id);
        }
    }

    fn refuse(&mut self, id: TaskId, settled: Settled) {
        self.output
            .extend(self.table.remove(id).map(|entry| Effect::Refuse(entry.future, settled)));
        // The next submission of this id may be accepted.
        self.table.forget(id);
    }
}

/// An estimate of the bytes that a task adds to a message.
fn size_of(task: &TaskSpec) -> usize {
    let inputs = task.inputs.iter().map(|input| input.value.as_ref());
    task.payload.len()
        + task.function_name.len()
        + task.client.len()
        + inputs.map(|value| value.map_or(32, |value| value.body.len() + 96)).sum::<usize>()
        + task.plain_function_hash.len()
        + task.cache.as_ref().map_or(0, |call| call.modules.len() + 24)
        + (task.shared.len() + usize::from(task.bundle.is_some())) * 48
        + task.bundle_data.as_ref().map_or(0, |data| data.blobs.len() * 48)
        + 64
}
