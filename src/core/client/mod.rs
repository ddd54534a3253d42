//! The decisions of a client as one state machine: what it sends and sends again, when a future settles, and when it
//! leaves a node.
//!
//! ```text
//!   submit ─▶ table ─batch─▶ Submit stream ─▶ node ─▶ accepted: a majority has stored the task
//!               ▲                                         │
//!   future ◀────┴── settle ◀────────── Outcomes stream ◀──┘        acknowledge ─▶
//! ```
//!
//! The two streams are independent, so an outcome may arrive before its task is accepted. A failure loses nothing:
//! tasks without an answer are sent again with the same ids, and accepted tasks are followed by id.
//!
//! A driver works as that of an [`Engine`](crate::engine::Engine) does:
//!
//! 1. After [`Session::handle`] or a request of the program: [`Session::poll_output`] until it returns `None`.
//! 2. Whenever a stream has room: [`Session::flush_tasks`] or [`Session::flush_ids`].
//! 3. Wait for an event, or until [`Session::next_deadline`]; the latter is [`Event::TimerFired`].
//!
//! Each stream has a flush of its own, since each has its own backpressure. All that is valid for one connection is in
//! one struct, which the next connection replaces.

mod backoff;
mod cache_notes;
mod checks;
mod connection;
mod diagnoses;
mod downloads;
mod functions;
mod inputs;
mod messages;
mod monitor;
mod order;
mod outcomes;
mod submissions;
mod table;
#[cfg(test)]
mod tests;
pub mod wire;

pub use backoff::Backoff;
pub use cache_notes::CacheNotes;
pub use checks::{MAX_BODY, MAX_KEY, check_name};
pub use downloads::DownloadId;
pub use functions::{Functions, hash_of};
pub use messages::{Attachments, Control, Effect, Event, Future, Settled, Submitted, TaskName};
pub use table::MAX_QUEUED_BYTES;

use crate::MonotonicTime;
use crate::error::{Error, Result};
use crate::ids::{SessionId, TaskId};
use crate::proto::TaskSpec;
use crate::rng::SeededRng;
use crate::task::id_bytes;
use bytes::Bytes;
use connection::Connection;
use downloads::Downloads;
use monitor::Monitor;
use outcomes::{Acknowledgements, BATCH_IDS};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use table::{MAX_PENDING, Stage, Table};

/// The state of one client, across its connections.
pub struct Session<F: Future> {
    id: Bytes,
    /// The client of its tasks; empty: the cluster names it after the id.
    name: String,
    table: Table<F>,
    connection: Connection,
    downloads: Downloads<F>,
    /// No download is deferred any more.
    wants_all: bool,
    acknowledgements: Acknowledgements,
    /// `None` unless the cluster wants to know which outcomes have arrived.
    receipts: Option<Acknowledgements>,
    /// The size of the outcomes that have come since the last message for the Outcomes stream.
    received_bytes: usize,
    dropped: Vec<TaskId>,
    /// The last warnings about stalled tasks.
    warnings: VecDeque<(TaskId, String)>,
    cache_notes: CacheNotes,
    /// Maximum size of arguments in bytes that the cluster accepts; 0 if unknown.
    payload_limit: usize,
    is_closing: bool,
    reconnects: Backoff,
    rng: SeededRng,
    output: VecDeque<Effect<F>>,
}

impl<F: Future> Session<F> {
    pub fn new(id: SessionId) -> Self {
        Session {
            id: id_bytes(id.to_bytes()),
            name: String::new(),
            table: Table::new(),
            connection: Connection::default(),
            downloads: Downloads::new(),
            wants_all: false,
            acknowledgements: Acknowledgements::default(),
            receipts: None,
            received_bytes: 0,
            dropped: Vec::new(),
            warnings: VecDeque::new(),
            cache_notes: CacheNotes::default(),
            payload_limit: 0,
            is_closing: false,
            reconnects: Backoff::default(),
            rng: SeededRng::seeded(id.0 as u64),
            output: VecDeque::new(),
        }
    }

    /// Names the client of the tasks that are sent from now on.
    pub fn set_name(&mut self, name: String) {
        self.name = name;
    }

    pub fn handle(&mut self, now: MonotonicTime, event: Event) {
        match event {
            Event::Connected { is_in_task } => self.on_connected(Monitor::new(now, is_in_task)),
            Event::Disconnected { has_successor } => self.on_disconnected(has_successor),
            Event::PayloadLimit(bytes) => self.payload_limit = bytes,
            Event::WantsReceipts(wants) => {
                self.receipts = wants.then(|| self.receipts.take().unwrap_or_default());
            }
            Event::Answers(answers) => {
                self.on_message();
                self.on_answers(answers);
                if !self.connection.deferred.is_empty() {
                    self.connection.monitor.on_deferred(now, &mut self.rng);
                }
            }
            Event::Outcomes(outcomes) => {
                self.on_message();
                self.on_outcomes(outcomes);
            }
            Event::TimerFired => {
                let probe = self.connection.monitor.on_timer(now, self.table.len() > 0);
                self.output.extend(probe.map(Effect::Control));
            }
            Event::Probed { has_answered } => {
                match self.connection.monitor.on_probed(now, has_answered) {
                    Some(control) => self.output.push_back(Effect::Control(control)),
                    None => self.requeue_deferred(),
                }
            }
            Event::Uploaded { task, result } => self.on_uploaded(task, result),
            Event::Downloaded { id, content } => self.on_downloaded(id, content),
            Event::Wanted(task) => self.downloads.resume(task, false, &mut self.output),
            Event::WantedAll => {
                self.wants_all = true;
                for task in self.downloads.tasks() {
                    self.downloads.resume(task, false, &mut self.output);
                }
            }
            Event::Abandoned(tasks) => {
                for task in tasks {
                    if self.downloads.abandon(task) {
                        self.on_received(task);
                    }
                }
            }
            Event::Read(tasks) => self.acknowledgements.add(tasks),
            Event::Dropped(tasks) => self.dropped.extend(tasks),
            Event::Cancelled(tasks) => self.on_cancelled(tasks),
            Event::Closing => self.is_closing = true,
            Event::Closed { with_cluster } => self.on_closed(with_cluster),
        }
    }

    pub fn poll_output(&mut self) -> Option<Effect<F>> {
        self.output.pop_front()
    }

    /// `None` while there is no connection, or a probe is under way.
    pub fn next_deadline(&self) -> Option<MonotonicTime> {
        self.connection.monitor.next_deadline()
    }

    /// Queues a task, and then takes its `attachments`. A given id that is known with the same content returns the
    /// existing future; with other content it is a conflict.
    pub fn submit(
        &mut self,
        task: TaskSpec,
        name: TaskName,
        attachments: &mut Option<Box<F::Attachments>>,
    ) -> Result<Submitted<F>> {
        let (TaskName::Generated(id) | TaskName::Given(id)) = name;
        checks::check_task(id, &task)?;
        self.check_open()?;
        if self.payload_limit > 0 {
            checks::check_payload(&task, self.payload_limit)?;
        }
        let may_run_again = || task.renew || task.parent.as_ref().is_some_and(|it| it.is_workflow);
        if let TaskName::Given(id) = name
            && let Some((future, digest)) = self.table.find(id, !may_run_again())
        {
            if digest.is_none_or(|digest| digest.matches(&task)) {
                return Ok(Submitted::Queued(future));
            }
            let future = Arc::new(F::new(id, true));
            let conflict = Settled::Failed(Error::TaskIdConflict { task: id.to_string() });
            self.output.push_back(Effect::Refuse(future.clone(), conflict));
            return Ok(Submitted::Queued(future));
        }
        if !self.table.has_room() {
            return Ok(Submitted::Full(Box::new(task)));
        }
        for input in task.inputs.iter().filter_map(|input| TaskId::from_bytes(&input.task_id)) {
            if self.may_defer() && self.downloads.interrupt(input, &mut self.output) {
                self.connection.deferred_downloads.push(input);
            }
        }
        self.connection.queue.push_back(id);
        Ok(Submitted::Queued(self.table.insert(id, Some(Box::new(task)), attachments.take())))
    }

    /// The future of a task that any client submitted before.
    pub fn follow(&mut self, id: TaskId) -> Result<Arc<F>> {
        self.check_open()?;
        if let Some((future, _)) = self.table.find(id, true) {
            return Ok(future);
        }
        if !self.table.has_room() {
            let problem = format!("{MAX_PENDING} futures are pending already; wait for some first");
            return Err(Error::config("future", problem));
        }
        self.connection.follow.push(id);
        Ok(self.table.insert(id, None, None))
    }

    /// Cancels the tasks that the cluster cannot have. Returns their ids, and the ids that the cluster must cancel.
    pub fn cancel(&mut self, ids: &[TaskId]) -> (Vec<TaskId>, Vec<TaskId>) {
        let (mut cancelled, mut others) = (Vec::new(), Vec::new());
        for &id in ids {
            // The cluster has refused a task that waits for uploads, so it does not have it.
            let is_local = self.table.get(id).is_some_and(|entry| {
                entry.stage == Stage::Uploading || (entry.stage == Stage::Queued && !entry.resent)
            });
            match is_local.then(|| self.table.remove(id)).flatten() {
                Some(entry) => {
                    self.output.push_back(Effect::Settle(entry.future, Settled::cancelled()));
                    cancelled.push(id);
                }
                None => others.push(self.known_as(id)),
            }
        }
        (cancelled, others)
    }

    pub fn functions(&mut self) -> &mut Functions {
        &mut self.table.functions
    }

    /// Returns an error if the client takes no more requests.
    pub fn check_open(&self) -> Result<()> {
        if self.is_closing { Err(stopped()) } else { Ok(()) }
    }

    /// True if a submit would return [`Submitted::Full`].
    pub fn is_full(&self) -> bool {
        !self.is_closing && !self.table.has_room()
    }

    /// Number of futures that have not settled.
    pub fn pending(&self) -> usize {
        self.table.len() + self.downloads.futures()
    }

    /// Number of downloads that were deferred, and run now.
    pub fn resumed_downloads(&self) -> usize {
        self.downloads.resumed()
    }

    /// The future of a task whose outcome has not arrived.
    pub fn future(&self, id: TaskId) -> Option<&Arc<F>> {
        self.table.get(id).map(|entry| &entry.future)
    }

    /// The id under which the cluster knows a task.
    pub fn known_as(&self, id: TaskId) -> TaskId {
        self.table.get(id).and_then(|entry| entry.joined).unwrap_or(id)
    }

    /// The position that the next task gets in the order of submission.
    pub fn next_position(&self) -> u64 {
        self.table.next_position()
    }

    /// The positions and ids of the tasks that the cluster has neither accepted nor refused, oldest first.
    pub fn unanswered(&self) -> impl ExactSizeIterator<Item = (u64, TaskId)> {
        self.table.unanswered()
    }

    /// The task of an [`Effect::Upload`], while it still waits for its values.
    pub fn uploading(&self, id: TaskId) -> Option<(&TaskSpec, Option<&F::Attachments>)> {
        let entry = self.table.get(id).filter(|entry| entry.stage == Stage::Uploading)?;
        Some((entry.task.as_deref()?, entry.attachments.as_deref()))
    }

    fn may_defer(&self) -> bool {
        self.connection.recalls && !self.wants_all
    }

    fn on_message(&mut self) {
        self.connection.has_worked = true;
        self.connection.monitor.on_message();
        self.reconnects.reset();
    }

    fn on_connected(&mut self, monitor: Monitor) {
        let queue = self.table.restart();
        let (mut follow, unfollowed) = self.table.accepted(TaskId(u128::MAX), BATCH_IDS);
        // The leader protects a result from eviction only while it knows of the download.
        follow.extend(self.downloads.tasks());
        let has_old_stream = self.connection.has_old_stream;
        self.connection =
            Connection { queue, follow, unfollowed, has_old_stream, monitor, ..Default::default() };
        self.acknowledgements.repeat();
        self.receipts.iter_mut().for_each(Acknowledgements::repeat);
    }

    fn on_disconnected(&mut self, has_successor: bool) {
        self.connection.has_old_stream = true;
        self.connection.monitor = Monitor::default();
        if !has_successor {
            let after = match self.connection.has_worked {
                true => Duration::ZERO,
                false => self.reconnects.jittered(self.rng.draw()),
            };
            self.output.push_back(Effect::Control(Control::Reconnect { after }));
        }
    }

    fn on_closed(&mut self, with_cluster: bool) {
        self.is_closing = true;
        self.connection = Connection::default();
        let end = if with_cluster { Settled::cancelled() } else { Settled::Failed(stopped()) };
        self.output.extend(self.table.clear().map(|future| Effect::Settle(future, end.clone())));
        let unread = |(task, content): (TaskId, _)| {
            let error = Error::NotDownloaded { task: task.to_string() };
            Effect::SettleContent(content, Settled::Failed(error))
        };
        self.output.extend(self.downloads.take_deferred().map(unread));
    }
}

/// The error of a request to a client that is closed.
pub fn stopped() -> Error {
    Error::Stopped { what: "client".into() }
}
