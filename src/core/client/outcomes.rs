//! The Outcomes stream of a client: follows tasks, applies their outcomes and acknowledges them.
//!
//! After a reconnection it follows the futures again one message at a time, so that a backlog delays nothing else.

use super::connection::Connection;
use super::table::{Entry, Stage};
use super::{DownloadId, Effect, Future, Session, Settled, wire};
use crate::convert::Convert;
use crate::error::{Error, Result};
use crate::ids::{NodeId, TaskId};
use crate::messages::Progress;
use crate::proto::{self as pb, OutcomesRequest, OutcomesResponse};
use crate::task::{Outcome, Payload};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;

/// Maximum number of ids in one message.
pub(super) const BATCH_IDS: usize = 4_096;
/// Maximum number of acknowledgements to repeat after a reconnect.
const REPEATED_ACKNOWLEDGEMENTS: usize = 8_192;
/// Receipts and acknowledgements wait for the next tick until outcomes of this size have come. So a lone task costs
/// neither a message nor a log entry for them.
const HELD_BYTES: usize = 1 << 10;
/// What an outcome counts for besides its content.
const OUTCOME_BYTES: usize = 64;

/// The tasks whose outcomes the cluster need not keep for this client.
#[derive(Default)]
pub(super) struct Acknowledgements {
    unsent: Vec<TaskId>,
    sent: VecDeque<TaskId>,
}

impl Acknowledgements {
    pub(super) fn add(&mut self, tasks: Vec<TaskId>) {
        self.unsent.extend(tasks);
    }

    /// Sends the last ones again, since their messages may have been lost.
    pub(super) fn repeat(&mut self) {
        self.unsent.extend(self.sent.drain(..));
    }

    fn take(&mut self) -> Vec<TaskId> {
        let batch = take_batch(&mut self.unsent);
        self.sent.extend(&batch);
        self.sent.drain(..self.sent.len().saturating_sub(REPEATED_ACKNOWLEDGEMENTS));
        batch
    }
}

impl<F: Future> Session<F> {
    /// The first message of each Outcomes stream, which opens it even if there is nothing to follow.
    pub fn hello(&self) -> OutcomesRequest {
        let session_id = self.id.clone();
        OutcomesRequest { session_id, confirms_downloads: true, ..OutcomesRequest::default() }
    }

    /// True if there is a message for the Outcomes stream.
    pub fn has_ids(&self) -> bool {
        self.has_requests() || self.receipts.as_ref().is_some_and(|it| !it.unsent.is_empty())
    }

    /// True if that message should not wait for the next tick.
    pub fn has_urgent_ids(&self) -> bool {
        self.has_requests() || self.received_bytes >= HELD_BYTES
    }

    fn has_requests(&self) -> bool {
        let lists = [
            &self.connection.follow,
            &self.acknowledgements.unsent,
            &self.downloads.ended,
            &self.connection.deferred_downloads,
            &self.dropped,
        ];
        lists.iter().any(|list| !list.is_empty()) || self.connection.unfollowed.is_some()
    }

    /// The next message for the Outcomes stream.
    pub fn flush_ids(&mut self) -> Option<OutcomesRequest> {
        let Connection { follow, unfollowed, .. } = &mut self.connection;
        if let Some(from) = *unfollowed {
            let (ids, next) = self.table.accepted(from, BATCH_IDS.saturating_sub(follow.len()));
            follow.extend(ids);
            *unfollowed = next;
        }
        self.received_bytes = 0;
        self.has_ids().then(|| OutcomesRequest {
            session_id: self.id.clone(),
            follow: wire::ids_bytes(&take_batch(&mut self.connection.follow)),
            acknowledge: wire::ids_bytes(&self.acknowledgements.take()),
            confirms_downloads: false,
            downloaded: wire::ids_bytes(&take_batch(&mut self.downloads.ended)),
            deferred: wire::ids_bytes(&take_batch(&mut self.connection.deferred_downloads)),
            received: wire::ids_bytes(
                &self.receipts.as_mut().map(Acknowledgements::take).unwrap_or_default(),
            ),
            dropped: wire::ids_bytes(&take_batch(&mut self.dropped)),
        })
    }

    pub(super) fn on_outcomes(&mut self, message: OutcomesResponse) {
        (self.connection.has_old_stream, self.connection.recalls) = (false, message.recalls);
        message.diagnoses.into_iter().for_each(|diagnosis| self.on_diagnosis(diagnosis));
        for progress in message.progress {
            let Some(id) = TaskId::from_bytes(&progress.task_id) else { continue };
            let progress = Progress::from_proto(progress);
            let effect =
                |entry: &Entry<F>| Effect::Progress(entry.future.clone(), progress.clone());
            self.output.extend(self.table.with_joined(id).map(effect));
        }
        wire::parse_ids(&message.recalled).into_iter().for_each(|task| self.on_recalled(task));
        message.outcomes.into_iter().for_each(|outcome| self.on_outcome(outcome));
        message.joined.iter().for_each(|joined| self.follow_instead(joined));
        for id in wire::parse_ids(&message.unknown) {
            // A submission that joined a task ends with that task.
            if self.known_as(id) == id {
                self.on_unknown(id);
            }
        }
    }

    fn on_recalled(&mut self, task: TaskId) {
        self.downloads.resume(task, true, &mut self.output);
        // A task that outlives a pause of its node runs again, so only a script needs the value in its own memory.
        if !self.connection.monitor.is_in_task && self.table.with_joined(task).next().is_some() {
            self.connection.recalled.insert(task);
        }
    }

    fn follow_instead(&mut self, joined: &pb::Joined) {
        // A submission that is still being sent gets its answer on the Submit stream.
        if let Some(id) = TaskId::from_bytes(&joined.task_id)
            && let Some(existing) = TaskId::from_bytes(&joined.existing)
            && self.table.get(id).is_some_and(|entry| entry.stage == Stage::Accepted)
        {
            self.on_accepted(id, Some(existing));
        }
    }

    fn on_outcome(&mut self, message: pb::Outcome) {
        let Some(id) = TaskId::from_bytes(&message.task_id) else { return };
        if self.table.may_conflict(id) {
            // This may be a second copy of the earlier task's outcome.
            return self.on_unknown(id);
        }
        // Skip outcomes of a kind that this version does not know; a newer client may ask for them.
        let Ok(outcome) = Outcome::read(message.result, None) else { return };
        let blob = if let Outcome::Value(Payload { blob, .. }) = outcome { blob } else { None };
        let (attempts, node, output) = (message.attempts, NodeId(message.node), message.output);
        if let (Outcome::Value(Payload { reads: Some(reads), .. }), 0) = (&outcome, attempts) {
            self.note_hit(reads);
        }
        let bytes = OUTCOME_BYTES + outcome.size() + output.len();
        let settled = Settled::Outcome { outcome, attempts, node, output };
        if !self.may_defer() || blob.is_none_or(|blob| !self.downloads.is_deferred(id, blob)) {
            // If a download of this task is deferred, this leader will not recall it.
            self.downloads.resume(id, false, &mut self.output);
        }
        let Some(blob) = blob else {
            self.add_receipt(id, bytes);
            return self.settle(id, settled);
        };
        let may_defer = self.may_defer() && !self.connection.recalled.contains(&id);
        let futures = self.finish(id).into_iter().map(|entry| entry.future);
        // The result of a future that the program has dropped is not downloaded.
        let wanted = futures.filter(|future| Arc::strong_count(future) > 1 || future.is_watched());
        self.downloads.add(id, (settled, blob), wanted.collect(), may_defer, &mut self.output);
        if self.downloads.is_deferred(id, blob) {
            self.connection.deferred_downloads.push(id);
        } else if !self.downloads.has(id) {
            self.on_received(id);
        }
    }

    pub(super) fn on_downloaded(&mut self, id: DownloadId, content: Result<Bytes>) {
        if self.downloads.is_open(id) {
            self.on_received(id.task);
        }
        if self.downloads.finish(id, content, &mut self.output) {
            // As an unread result it would take the room of another one, which would be recalled in turn.
            self.acknowledgements.add(vec![id.task]);
        }
    }

    /// The client has all of this outcome that it wants.
    pub(super) fn on_received(&mut self, id: TaskId) {
        self.add_receipt(id, HELD_BYTES);
    }

    fn add_receipt(&mut self, id: TaskId, bytes: usize) {
        self.received_bytes += bytes;
        if let Some(receipts) = &mut self.receipts {
            receipts.unsent.push(id);
        }
    }

    fn on_unknown(&mut self, id: TaskId) {
        // The value may still be there for a task that takes it.
        self.downloads.resume(id, false, &mut self.output);
        // Only accepted tasks are followed. A task that is still being sent gets its answer on the Submit stream.
        if let Some(entry) = self.table.get_mut(id).filter(|entry| entry.stage != Stage::Accepted) {
            // If that answer says that the task exists, its outcome is requested again.
            entry.resent = true;
            return;
        }
        for entry in self.finish(id) {
            let task = id.to_string();
            let error = match entry.is_own() {
                true => Error::TaskForgotten { task },
                false => Error::TaskNotFound { task },
            };
            self.output.push_back(Effect::Settle(entry.future, Settled::Failed(error)));
        }
    }

    pub(super) fn on_cancelled(&mut self, ids: Vec<TaskId>) {
        ids.iter().for_each(|id| self.settle(*id, Settled::cancelled()));
        self.acknowledgements.add(ids);
    }

    /// Gives a task, and those that joined it, their final result.
    pub(super) fn settle(&mut self, id: TaskId, settled: Settled) {
        for entry in self.finish(id) {
            self.output.push_back(Effect::Settle(entry.future, settled.clone()));
        }
    }

    /// Removes a task that has ended, and those that joined it.
    fn finish(&mut self, id: TaskId) -> Vec<Entry<F>> {
        let entries = self.table.remove_with_joined(id);
        self.connection.recalled.remove(&id);
        if entries.iter().any(|entry| entry.stage == Stage::Sent) {
            self.connection.overtaken.insert(id);
        }
        entries
    }
}

fn take_batch(list: &mut Vec<TaskId>) -> Vec<TaskId> {
    list.split_off(list.len().saturating_sub(BATCH_IDS))
}
