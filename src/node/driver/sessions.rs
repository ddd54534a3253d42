//! Sends answers and outcomes to clients over their streams. A slow client does not affect the others.
//!
//! The intake limits unanswered submissions; a client that does not read its answers is disconnected. Outcomes for a
//! slow client wait here as pointers into the replicated state. If the state forgets an outcome, it is dropped here too
//! and the client is told.

use super::handle::{DriverHandle, Input};
use crate::net::succession::{LeaderHint, moved};
use crate::net::wire;
use crate::platform::spawn;
use crate::proto as pb;
use hustings_core::ids::{SessionId, TaskId};
use hustings_core::messages::{Finished, Progress, ToClient};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tonic::Status;

/// Maximum number of answers that wait for one client. Beyond it, the stream is closed and the client reconnects.
pub const OUTBOX: usize = 1_024;
/// Maximum number of outcome messages in a client's channel. Beyond it, outcomes are queued unencoded.
pub(crate) const OUTCOMES_OUTBOX: usize = 16;
/// Maximum number of outcomes that wait for one client. Beyond it, the stream is closed and the client asks again.
const MAX_WAITING: usize = 1_000_000;
/// Maximum number of outcomes in one message.
const PER_MESSAGE: usize = 1_024;
/// Maximum number of outcomes to keep for a client that has not opened its Outcomes stream yet.
const HELD_BACK: usize = 10_000;
/// Tasks whose progress waits for one client. That of further ones is dropped.
const MAX_PROGRESS: usize = 10_000;
/// Waiting outcomes of one client that a step looks at.
const CHECKED_PER_STEP: usize = 4_096;
/// Target size of one message of outcomes in bytes.
const MESSAGE_BYTES: usize = 512 << 10;

/// The sending half of a response stream.
pub(crate) type Outbox<T> = mpsc::Sender<Result<T, Status>>;
pub(crate) type SubmitOutbox = Outbox<pb::SubmitResponse>;
pub(crate) type OutcomesOutbox = Outbox<pb::OutcomesResponse>;

/// All clients that are connected to this node.
#[derive(Default)]
pub(crate) struct Sessions {
    open: BTreeMap<SessionId, Session>,
    /// Submissions of ended streams. Their answers are dropped: on a later stream, the client could take one for the
    /// answer to another submission of that id.
    abandoned: Counts<(SessionId, TaskId)>,
}

/// How many answers are due for each key.
#[derive(Default)]
struct Counts<K>(BTreeMap<K, u32>);

impl<K: Ord> Counts<K> {
    fn add(&mut self, key: K, count: u32) {
        *self.0.entry(key).or_default() += count;
    }

    /// Returns false if none is due.
    fn take_one(&mut self, key: K) -> bool {
        let Entry::Occupied(mut count) = self.0.entry(key) else { return false };
        *count.get_mut() -= 1;
        if *count.get() == 0 {
            count.remove();
        }
        true
    }
}

#[derive(Default)]
struct Session {
    submit: Option<(u64, SubmitOutbox)>,
    /// Tasks on the Submit stream without an answer.
    owed: Counts<TaskId>,
    /// The client sends no more tasks; its stream ends after the last answer.
    half_closed: bool,
    outcomes: Option<(u64, OutcomesOutbox)>,
    accepted: Vec<TaskId>,
    joined: Vec<pb::Joined>,
    rejected: Vec<pb::Rejection>,
    finished: VecDeque<Arc<Finished>>,
    /// The position in `finished` at which [`Session::let_go`] goes on.
    checked: usize,
    /// The latest progress of each task.
    progress: BTreeMap<TaskId, Progress>,
    /// An async task already waits until the client has read a message.
    awaited: bool,
    /// Followed ids that are no tasks, each with the task that it joined, if any.
    unknown: Vec<(TaskId, Option<TaskId>)>,
    diagnoses: Vec<pb::Diagnosis>,
    recalled: Vec<TaskId>,
}

impl Sessions {
    /// Opens a client's Submit stream; `stream` is its number.
    pub(crate) fn open_submit(&mut self, id: SessionId, stream: u64, outbox: SubmitOutbox) {
        let session = self.open.entry(id).or_default();
        if !session.submits_on(stream) {
            session.abandon(id, &mut self.abandoned);
        }
        let before = session.submit.replace((stream, outbox));
        end(before.filter(|(old, _)| *old != stream && !session.half_closed), replaced());
        session.half_closed = false;
    }

    /// Notes received tasks, which need one answer each. Returns false if their stream has ended; the client sends them
    /// again on the next one.
    pub(crate) fn owe(
        &mut self,
        id: SessionId,
        stream: u64,
        tasks: impl IntoIterator<Item = TaskId>,
    ) -> bool {
        let Some(session) = self.open.get_mut(&id).filter(|it| it.submits_on(stream)) else {
            return false;
        };
        tasks.into_iter().for_each(|task| session.owed.add(task, 1));
        true
    }

    /// The client sends no more tasks, but waits for the answers.
    pub(crate) fn half_close(&mut self, id: SessionId, stream: u64) {
        if let Some(session) = self.open.get_mut(&id).filter(|it| it.submits_on(stream)) {
            session.half_closed = true;
        }
    }

    pub(crate) fn open_outcomes(&mut self, id: SessionId, stream: u64, outbox: OutcomesOutbox) {
        let session = self.open.entry(id).or_default();
        let before = session.outcomes.replace((stream, outbox));
        end(before.filter(|(old, _)| *old != stream), replaced());
        session.awaited = false;
    }

    /// Closes a stream. Returns true if the client has none left.
    pub(crate) fn close(&mut self, id: SessionId, stream: u64) -> bool {
        let Some(session) = self.open.get_mut(&id) else { return true };
        session.submit.take_if(|(open, _)| *open == stream);
        session.outcomes.take_if(|(open, _)| *open == stream);
        let last = session.submit.is_none() && session.outcomes.is_none();
        if last {
            session.abandon(id, &mut self.abandoned);
            self.open.remove(&id);
        }
        last
    }

    /// Ends all streams because this node no longer leads. Clients look for the new leader and try `to` first, if it is
    /// given.
    pub(crate) fn end_all(&mut self, to: Option<&LeaderHint>) {
        for session in self.open.values_mut() {
            end(session.submit.take(), moved(to));
            end(session.outcomes.take(), moved(to));
        }
    }

    /// Queues a message for a client.
    pub(crate) fn send(&mut self, id: SessionId, mut message: ToClient) {
        match &mut message {
            ToClient::Accepted(tasks) => tasks.retain(|task| self.count_answer(id, *task)),
            ToClient::Joined { task, .. } | ToClient::Rejected { task, .. }
                if !self.count_answer(id, *task) =>
            {
                return;
            }
            _ => {}
        }
        let Some(session) = self.open.get_mut(&id) else { return };
        match message {
            ToClient::Accepted(tasks) => session.accepted.extend(tasks),
            ToClient::Joined { task, existing } => {
                session.joined.push(wire::joined_out(task, existing));
            }
            ToClient::Rejected { task, refusal } => {
                session.rejected.push(wire::rejection_out(task, &refusal));
            }
            ToClient::Outcomes(finished) => session.finished.extend(finished),
            ToClient::Progress { task, progress } => {
                if session.progress.len() < MAX_PROGRESS || session.progress.contains_key(&task) {
                    session.progress.insert(task, progress);
                }
            }
            ToClient::Diagnosis(diagnosis) => {
                if session.diagnoses.len() < PER_MESSAGE {
                    session.diagnoses.push(diagnosis.into_proto());
                }
            }
            ToClient::Recall(tasks) => session.recalled.extend(tasks),
            ToClient::Unknown(tasks) => session.unknown.extend(tasks.iter().map(|id| (*id, None))),
            ToClient::FollowInstead { task, existing } => {
                session.unknown.push((task, Some(existing)));
            }
        }
    }

    /// Returns false if the answer is for a stream that has ended.
    fn count_answer(&mut self, id: SessionId, task: TaskId) -> bool {
        if self.abandoned.take_one((id, task)) {
            return false;
        }
        if let Some(session) = self.open.get_mut(&id) {
            session.owed.take_one(task);
        }
        true
    }

    /// The client has read a message of outcomes.
    pub(crate) fn on_drained(&mut self, id: SessionId, stream: u64) {
        if let Some(session) = self.open.get_mut(&id)
            && session.outcomes.as_ref().is_some_and(|(s, _)| *s == stream)
        {
            session.awaited = false;
        }
    }

    /// Sends everything queued, in messages of limited size. When a slow client has room again, `driver` receives an
    /// event.
    pub(crate) fn flush(&mut self, driver: &DriverHandle) {
        self.open.retain(|id, session| {
            session.flush_submit();
            session.flush_outcomes();
            session.await_room(*id, driver);
            let is_open = session.submit.is_some() || session.outcomes.is_some();
            if !is_open {
                session.abandon(*id, &mut self.abandoned);
                // The leader would protect the large results of this client for ever. No stream has this number.
                driver.tell(Input::StreamClosed(*id, u64::MAX));
            }
            is_open
        });
    }
}

/// Ends a stream after the messages that wait in it. Dropping it would not: the reader of the requests can send too,
/// and the client would wait for ever instead of connecting again.
fn end<T: Send + 'static>(stream: Option<(u64, Outbox<T>)>, why: Status) {
    let Some((_, outbox)) = stream else { return };
    if let Err(TrySendError::Full(why)) = outbox.try_send(Err(why)) {
        // The send fails only if the client is gone.
        spawn(async move { drop(outbox.send(why).await) });
    }
}

/// The stream that came last may be of an older connection, which a slow node passed on late.
fn replaced() -> Status {
    Status::unavailable("another stream of this session took the place of this one; connect again")
}

fn unread(limit: usize, what: &str) -> Status {
    Status::unavailable(format!("more than {limit} {what} were not read; connect again"))
}

impl Session {
    fn submits_on(&self, stream: u64) -> bool {
        self.submit.as_ref().is_some_and(|(open, _)| *open == stream)
    }

    /// Gives up the answers for the last Submit stream.
    fn abandon(&mut self, id: SessionId, abandoned: &mut Counts<(SessionId, TaskId)>) {
        for (task, count) in std::mem::take(&mut self.owed).0 {
            abandoned.add((id, task), count);
        }
        (self.accepted, self.joined, self.rejected) = Default::default();
    }

    fn flush_submit(&mut self) {
        if self.accepted.is_empty() && self.rejected.is_empty() && self.joined.is_empty() {
            return self.end_submit();
        }
        let response = pb::SubmitResponse {
            accepted: wire::task_ids_out(&std::mem::take(&mut self.accepted)),
            rejected: std::mem::take(&mut self.rejected),
            joined: std::mem::take(&mut self.joined),
        };
        if let Some((_, outbox)) = &self.submit
            && outbox.try_send(Ok(response)).is_err()
        {
            end(self.submit.take(), unread(OUTBOX, "answers"));
        }
        self.end_submit();
    }

    /// Ends the stream after the last answer. Messages in the channel are still sent.
    fn end_submit(&mut self) {
        if self.half_closed && self.owed.0.is_empty() {
            self.submit = None;
        }
    }

    fn flush_outcomes(&mut self) {
        if self.outcomes.is_none() {
            // The client may be about to open its stream. If outcomes are dropped here, it can ask for them again.
            let excess = self.finished.len().saturating_sub(HELD_BACK);
            for dropped in self.finished.drain(..excess) {
                self.progress.remove(&dropped.task);
            }
            self.unknown.clear();
            self.recalled.clear();
            return;
        }
        let gone = self.outcomes.as_ref().is_some_and(|(_, outbox)| outbox.is_closed());
        if gone || self.finished.len() > MAX_WAITING {
            return end(self.outcomes.take(), unread(MAX_WAITING, "outcomes"));
        }
        let has_room = |session: &Session| {
            session.outcomes.as_ref().is_some_and(|(_, outbox)| outbox.capacity() > 0)
        };
        while has_room(self) && self.has_news() {
            let response = self.next_outcomes();
            if let Some((_, outbox)) = &self.outcomes
                && outbox.try_send(Ok(response)).is_err()
            {
                self.outcomes = None;
            }
        }
        self.let_go();
    }

    fn has_news(&self) -> bool {
        !(self.finished.is_empty()
            && self.unknown.is_empty()
            && self.recalled.is_empty()
            && self.progress.is_empty()
            && self.diagnoses.is_empty())
    }

    fn next_outcomes(&mut self) -> pb::OutcomesResponse {
        let unknown = self.unknown.split_off(self.unknown.len().saturating_sub(PER_MESSAGE));
        let (mut outcomes, mut progress, mut bytes) = (Vec::new(), Vec::new(), 0);
        while outcomes.len() < PER_MESSAGE && bytes <= MESSAGE_BYTES {
            let Some(finished) = self.finished.pop_front() else { break };
            bytes += finished.size();
            outcomes.push(finished.to_proto());
            // A client ignores progress that comes after the outcome.
            if let Some(last) = self.progress.remove(&finished.task) {
                bytes += last.note.len();
                progress.push(wire::client_progress_out(finished.task, last));
            }
        }
        while progress.len() < PER_MESSAGE && bytes <= MESSAGE_BYTES {
            let Some((task, latest)) = self.progress.pop_first() else { break };
            bytes += latest.note.len();
            progress.push(wire::client_progress_out(task, latest));
        }
        let joined = unknown.iter().filter_map(|(task, of)| Some(wire::joined_out(*task, (*of)?)));
        // In order, since a recall must not come after the outcome that it precedes.
        let recalled = Vec::from_iter(self.recalled.drain(..self.recalled.len().min(PER_MESSAGE)));
        pb::OutcomesResponse {
            recalls: true,
            recalled: wire::task_ids_out(&recalled),
            outcomes,
            joined: joined.collect(),
            unknown: unknown.iter().map(|(task, _)| wire::id_bytes(task.to_bytes())).collect(),
            progress,
            diagnoses: std::mem::take(&mut self.diagnoses),
        }
    }

    /// Drops outcomes that the replicated state has forgotten, and reports their tasks as unknown. Each step checks a
    /// bounded number.
    fn let_go(&mut self) {
        for _ in 0..self.finished.len().min(CHECKED_PER_STEP) {
            self.checked %= self.finished.len();
            match Arc::strong_count(&self.finished[self.checked]) {
                1 => {
                    let forgotten = self.finished.swap_remove_front(self.checked);
                    self.unknown.extend(forgotten.map(|it| (it.task, None)));
                }
                _ => self.checked += 1,
            }
        }
    }

    fn await_room(&mut self, id: SessionId, driver: &DriverHandle) {
        let Some((stream, outbox)) = &self.outcomes else { return };
        if self.awaited || (self.finished.is_empty() && self.unknown.is_empty()) {
            return;
        }
        self.awaited = true;
        let (stream, outbox, driver) = (*stream, outbox.clone(), driver.clone());
        spawn(async move {
            // An error means that the client is gone, which the loop must also know.
            drop(outbox.reserve().await);
            driver.tell(Input::OutcomesDrained(id, stream));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const ID: SessionId = SessionId(1);

    /// Reads a stream up to its error. The test keeps a sender, as the reader of the requests does.
    async fn last_word<T>(mut stream: mpsc::Receiver<Result<T, Status>>) -> String {
        loop {
            let next = tokio::time::timeout(Duration::from_secs(1), stream.recv()).await;
            if let Err(status) = next.expect("the stream stays open and silent").unwrap() {
                assert_eq!(status.code(), tonic::Code::Unavailable);
                return status.message().to_owned();
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn streams_that_others_replace_end() {
        let mut sessions = Sessions::default();
        let ((submit, answers), (outbox, outcomes)) = (mpsc::channel(1), mpsc::channel(1));
        sessions.open_submit(ID, 1, submit.clone());
        sessions.open_outcomes(ID, 2, outbox.clone());
        sessions.open_submit(ID, 3, mpsc::channel(1).0);
        sessions.open_outcomes(ID, 4, mpsc::channel(1).0);
        assert!(last_word(answers).await.contains("another stream"));
        assert!(last_word(outcomes).await.contains("another stream"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_gets_only_the_answers_to_its_own_submissions() {
        for closes_first in [false, true] {
            let (mut sessions, (driver, _heard)) = (Sessions::default(), DriverHandle::new("n1"));
            let (task, (submit, mut answers)) = (TaskId(1), mpsc::channel(2));
            sessions.open_submit(ID, 1, mpsc::channel(1).0);
            assert!(sessions.owe(ID, 1, [task]));
            if closes_first {
                sessions.close(ID, 1);
            }
            sessions.open_submit(ID, 2, submit);
            assert!(!sessions.owe(ID, 1, [task]) && sessions.owe(ID, 2, [task]));
            for is_own in [false, true] {
                sessions.send(ID, ToClient::Accepted(vec![task]));
                sessions.flush(&driver);
                assert_eq!(answers.try_recv().is_ok(), is_own);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn full_streams_end_once_the_client_reads_again() {
        let (mut sessions, (driver, _heard)) = (Sessions::default(), DriverHandle::new("n1"));
        let ((submit, answers), (outbox, outcomes)) = (mpsc::channel(1), mpsc::channel(1));
        sessions.open_submit(ID, 1, submit.clone());
        sessions.open_outcomes(ID, 2, outbox.clone());
        for task in [TaskId(1), TaskId(2)] {
            sessions.send(ID, ToClient::Accepted(vec![task]));
            sessions.send(ID, ToClient::Unknown(vec![task]));
            sessions.flush(&driver);
        }
        assert!(last_word(answers).await.contains("were not read"));
        sessions.end_all(None);
        assert_eq!(last_word(outcomes).await, moved(None).message());
    }
}
