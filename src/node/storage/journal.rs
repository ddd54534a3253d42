//! Passes changes to the disk through one queue. A single writer takes all waiting changes, makes them durable in one
//! transaction, and then answers them (group commit).
//!
//! ```text
//!   append, vote, truncate, purge ──▶ queue ──▶ writer: drain ─ one transaction ─ sync ──▶ all answers
//! ```
//!
//! The writer is a thread for a real disk and an async task for a simulated one. After the first error, all further
//! changes get the same error.

use super::Owner;
use super::disk::Pace;
use super::engine::{Change, Engine};
use super::health::Health;
use crate::clock::{Clock, START};
use crate::platform::lock;
use crate::platform::spawn;
use crate::storage::log_store::size_of_entry;
use crate::storage::raft_types::{Entry, LogId, TypeConfig, Vote};
use hustings_core::error::{Error, Result};
use openraft::storage::IOFlushed;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

/// Maximum number of bytes of entries in one transaction, unless a single append is larger.
const MAX_COMMIT_BYTES: usize = 8 << 20;
/// Maximum number of jobs in one transaction.
const MAX_COMMIT_JOBS: usize = 4_096;
/// The time of a larger transaction says more about its size than about the disk.
const MAX_MEASURED_BYTES: usize = 256 << 10;

type Answer = oneshot::Sender<io::Result<()>>;

enum Job {
    Append(Change, IOFlushed<TypeConfig>),
    Change(Change, Option<Answer>),
    Close(Answer),
    /// Makes the writer compact the file while no other job waits.
    Shrink,
    /// Makes the writer check `halted`.
    Wake,
}

/// The queue; clones use the same writer. The limit of entries in flight bounds it.
#[derive(Clone, Debug)]
pub(crate) struct Journal {
    queue: UnboundedSender<Job>,
    health: Arc<Health>,
    halted: Arc<AtomicBool>,
    thread: Arc<Mutex<Option<JoinHandle<()>>>>,
    last_write: Arc<Mutex<Option<Duration>>>,
}

impl Journal {
    /// Starts the writer. It keeps `owner` and its lock alive until it has closed the database.
    pub(super) fn start(engine: Engine, owner: Arc<Owner>, health: Arc<Health>) -> Result<Self> {
        let (queue, jobs) = unbounded_channel();
        let halted = Arc::new(AtomicBool::new(false));
        let last_write = Arc::<Mutex<Option<Duration>>>::default();
        let pace = owner.disk.pace();
        let path = owner.disk.path("");
        let writer = Writer {
            engine: Some(engine),
            owner,
            health: health.clone(),
            halted: halted.clone(),
            committed: None,
            elected: None,
            is_shrinking: false,
            last_write: last_write.clone(),
        };
        let thread = match pace {
            Pace::Virtual(_) => {
                spawn(writer.run_task(jobs));
                None
            }
            Pace::Blocking => {
                let thread = std::thread::Builder::new().name("hustings-disk".into());
                let started = thread.spawn(move || writer.run_thread(jobs));
                let problem = |error: io::Error| format!("no thread to write with: {error}");
                Some(started.map_err(|error| Error::Storage { path, problem: problem(error) })?)
            }
        };
        Ok(Journal { queue, health, halted, thread: Arc::new(Mutex::new(thread)), last_write })
    }

    /// Appends `entries`. `flushed` is notified when they are durable.
    pub(crate) fn append(
        &self,
        entries: Vec<Entry>,
        flushed: IOFlushed<TypeConfig>,
    ) -> io::Result<()> {
        self.health.check()?;
        if let Err(refused) = self.queue.send(Job::Append(Change::Append(entries), flushed))
            && let Job::Append(_, flushed) = refused.0
        {
            flushed.io_completed(Err(closed()));
        }
        Ok(())
    }

    pub(crate) fn is_writing(&self) -> bool {
        self.health.oldest_operation().is_some()
    }

    /// How long the last small transaction took on tokio's clock; `None` if there was none since the last call.
    pub(crate) fn take_write_time(&self) -> Option<Duration> {
        lock(&self.last_write).take()
    }

    /// Returns the space of purged entries to the file system at some time.
    pub(crate) fn shrink(&self) {
        // The send fails while the node stops.
        let _ = self.queue.send(Job::Shrink);
    }

    /// Writes all waiting changes and closes the database. Later changes are refused.
    pub(crate) async fn close(&self) -> io::Result<()> {
        let (answer, answered) = oneshot::channel();
        if self.queue.send(Job::Close(answer)).is_err() {
            return self.health.check();
        }
        answered.await.unwrap_or_else(|_| self.health.check())
    }

    /// Stops like a crash: waiting changes are lost. Returns once nothing is written any more.
    pub(crate) fn halt(&self) {
        self.halted.store(true, Ordering::Release);
        let _ = self.queue.send(Job::Wake);
        let thread = lock(&self.thread).take();
        if let Some(thread) = thread {
            // An error means that the thread panicked, so it has ended too.
            let _ = thread.join();
        }
    }

    /// Makes a change; it is durable when this returns.
    pub(super) async fn change(&self, change: Change) -> io::Result<()> {
        self.health.check()?;
        let (answer, answered) = oneshot::channel();
        self.queue.send(Job::Change(change, Some(answer))).map_err(|_| closed())?;
        answered.await.unwrap_or_else(|_| Err(closed()))
    }

    /// Makes a change at some time; a crash may come first.
    pub(super) fn note(&self, change: Change) -> io::Result<()> {
        self.health.check()?;
        self.queue.send(Job::Change(change, None)).map_err(|_| closed())
    }
}

pub(super) fn closed() -> io::Error {
    io::Error::other("storage is closed: the node stops")
}

/// Writes the changes to the database.
struct Writer {
    engine: Option<Engine>,
    owner: Arc<Owner>,
    health: Arc<Health>,
    halted: Arc<AtomicBool>,
    /// The last committed entry, not written yet.
    committed: Option<LogId>,
    /// The vote whose candidate has won, not written yet.
    elected: Option<Vote>,
    is_shrinking: bool,
    last_write: Arc<Mutex<Option<Duration>>>,
}

impl Writer {
    fn run_thread(mut self, mut queue: UnboundedReceiver<Job>) {
        let mut jobs = Vec::new();
        while let Some(first) = queue.blocking_recv() {
            drain(&mut queue, first, &mut jobs);
            if !self.perform(&mut jobs, &Clock::start()) {
                break;
            }
            self.shrink_while_idle(&queue);
        }
    }

    async fn run_task(mut self, mut queue: UnboundedReceiver<Job>) {
        let mut jobs = Vec::new();
        while let Some(first) = queue.recv().await {
            let clock = Clock::start();
            if let Pace::Virtual(latency) = self.owner.disk.pace() {
                self.health.simulate(self.owner.disk.as_ref(), latency).await;
            }
            drain(&mut queue, first, &mut jobs);
            if !self.perform(&mut jobs, &clock) {
                break;
            }
            self.shrink_while_idle(&queue);
        }
    }

    fn shrink_while_idle(&mut self, queue: &UnboundedReceiver<Job>) {
        while self.is_shrinking
            && queue.is_empty()
            && let Some(engine) = &mut self.engine
        {
            match engine.shrink() {
                Ok(has_more) => self.is_shrinking = has_more,
                Err(error) => {
                    self.health.fail(error);
                    self.engine = None;
                }
            }
        }
    }

    /// Writes `jobs` and answers them. `clock` started with the work. Returns false when the writer must end.
    fn perform(&mut self, jobs: &mut Vec<Job>, clock: &Clock) -> bool {
        if self.halted.load(Ordering::Acquire) {
            return false;
        }
        for job in jobs.iter() {
            match job.change() {
                Some(Change::Committed(last)) => self.committed = Some(*last),
                Some(Change::Elected(vote)) => self.elected = Some(*vote),
                _ => {}
            }
        }
        self.is_shrinking |= jobs.iter().any(|job| matches!(job, Job::Shrink));
        let closing = jobs.iter().any(|job| matches!(job, Job::Close(_)));
        match self.commit(jobs, closing) {
            Ok(true) if jobs.iter().map(Job::size).sum::<usize>() <= MAX_MEASURED_BYTES => {
                *lock(&self.last_write) = Some(clock.now().since(START));
            }
            Ok(_) => {}
            Err(error) => self.health.fail(error),
        }
        if closing || self.health.failure().is_some() {
            // Close the database before the answers, so that a caller can open it again at once.
            self.engine = None;
        }
        let failure = self.health.failure();
        jobs.drain(..).for_each(|job| job.answer(failure));
        !closing
    }

    /// Writes the changes of `jobs`, and returns whether that needed a transaction. A new commit index or a won
    /// election alone causes none; it is written with the next other change, or on closing.
    fn commit(&mut self, jobs: &[Job], closing: bool) -> Result<bool> {
        if let Some(error) = self.health.failure() {
            return Err(error.clone());
        }
        let Some(engine) = &mut self.engine else { return Ok(false) };
        let urgent =
            |change: &&Change| !matches!(change, Change::Committed(_) | Change::Elected(_));
        let mut changes = jobs.iter().filter_map(Job::change).filter(urgent).peekable();
        let is_deferred = self.committed.is_some() || self.elected.is_some();
        if changes.peek().is_none() && !(closing && is_deferred) {
            return Ok(false);
        }
        let committed = self.committed.take().map(Change::Committed);
        // It comes first, so that a later vote replaces it.
        let elected = self.elected.take().map(Change::Elected);
        engine.commit(elected.iter().chain(changes).chain(&committed)).map(|()| true)
    }
}

/// Takes waiting jobs up to the limits of one transaction.
fn drain(queue: &mut UnboundedReceiver<Job>, first: Job, jobs: &mut Vec<Job>) {
    let mut bytes = first.size();
    let mut last = matches!(first, Job::Close(_));
    jobs.push(first);
    while !last && bytes < MAX_COMMIT_BYTES && jobs.len() < MAX_COMMIT_JOBS {
        let Ok(job) = queue.try_recv() else { return };
        bytes += job.size();
        last = matches!(job, Job::Close(_));
        jobs.push(job);
    }
}

impl Job {
    fn change(&self) -> Option<&Change> {
        match self {
            Job::Append(change, _) | Job::Change(change, _) => Some(change),
            Job::Close(_) | Job::Shrink | Job::Wake => None,
        }
    }

    fn answer(self, failure: Option<&Error>) {
        let result = || failure.map_or(Ok(()), |error| Err(io::Error::other(error.clone())));
        match self {
            Job::Append(_, flushed) => flushed.io_completed(result()),
            Job::Change(_, Some(answer)) | Job::Close(answer) => {
                // The send fails if the caller has stopped waiting.
                let _ = answer.send(result());
            }
            Job::Change(_, None) | Job::Shrink | Job::Wake => {}
        }
    }

    fn size(&self) -> usize {
        let Some(Change::Append(entries)) = self.change() else { return 0 };
        entries.iter().map(|entry| size_of_entry(entry) as usize).sum()
    }
}
