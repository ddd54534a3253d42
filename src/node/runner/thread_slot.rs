//! Attempts in threads of this process, if it has a Python interpreter.
//!
//! A seat belongs to one such thread. The roster passes attempts to the seat; the thread takes them, runs them and
//! reports the results. A thread cannot be killed from outside. If it ignores an interrupt, it is abandoned: its seat
//! closes, another thread replaces it, and its later reports are ignored.

use super::Inner;
use super::frame::RunResult;
use super::pool_state::RunnerId;
use super::reader::report;
use super::slot::Job;
use crate::platform::lock;
use bytes::Bytes;
use hustings_core::messages::{Assignment, Progress};
use hustings_core::proto::RunnerStack;
use hustings_core::state::command::Function;
use hustings_core::task::{Marks, Reads};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};

/// Runs attempts in threads of this process.
pub trait Threads: Send + Sync {
    /// Starts a thread that serves `seat` until the seat is closed. May block while it waits for the interpreter.
    ///
    /// # Errors
    ///
    /// Returns a description if no thread could be started.
    fn start(&self, seat: Arc<ThreadSlot>) -> Result<(), String>;

    /// Interrupts the thread of `seat` if it still runs the attempt `seq`. May block while it waits for the
    /// interpreter.
    fn interrupt(&self, seat: &ThreadSlot, seq: u64, why: Interrupt);

    /// The stack of the thread with this id of the interpreter. May block for a moment.
    fn stack(&self, _thread: u64, _is_sample: bool) -> Option<RunnerStack> {
        None
    }
}

/// Why an attempt in a thread is interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interrupt {
    Cancelled,
    TimedOut,
}

/// An attempt on its way to a thread.
pub struct Work {
    /// The number of the run, unique in this pool.
    pub seq: u64,
    pub(super) job: Job,
}

/// The place of one thread.
pub struct ThreadSlot {
    pub(super) id: RunnerId,
    inner: Weak<Inner>,
    mailbox: Mutex<Mailbox>,
    wake: Condvar,
    control: Mutex<Control>,
}

#[derive(Default)]
struct Mailbox {
    next: Option<Work>,
    is_closed: bool,
    /// True while the thread waits. Otherwise it needs no wake-up, which is a system call.
    is_awaited: bool,
}

/// Data that an interrupt reads and writes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Control {
    /// The interpreter's id of the thread.
    pub thread: u64,
    /// The system's id of the thread; 0 if unknown.
    pub native: u32,
    /// The attempt that may be interrupted; 0 if there is none.
    pub seq: u64,
    /// The attempt to interrupt, and why.
    pub unwanted: Option<(u64, Interrupt)>,
    /// True if an exception was raised in the thread from outside. It may not have arrived yet.
    pub raised: bool,
}

impl Work {
    pub fn assignment(&self) -> &Assignment {
        &self.job.assignment
    }

    /// The GPUs of the attempt, separated by commas.
    pub fn gpus(&self) -> &str {
        &self.job.gpus.names
    }

    pub fn function(&self) -> Arc<Function> {
        Arc::clone(&self.job.function)
    }
}

impl ThreadSlot {
    pub(super) fn new(id: RunnerId, inner: Weak<Inner>) -> Arc<Self> {
        let (mailbox, wake, control) = Default::default();
        Arc::new(ThreadSlot { id, inner, mailbox, wake, control })
    }

    /// The thread's name.
    pub fn name(&self) -> String {
        format!("hustings-task{}", self.id)
    }

    /// Blocks until there is an attempt to run; `None`: the thread must end.
    pub fn next(&self) -> Option<Work> {
        let mut mailbox = lock(&self.mailbox);
        loop {
            if mailbox.is_closed {
                return None;
            }
            if let Some(work) = mailbox.next.take() {
                return Some(work);
            }
            mailbox.is_awaited = true;
            mailbox = self.wake.wait(mailbox).unwrap_or_else(PoisonError::into_inner);
            mailbox.is_awaited = false;
        }
    }

    /// The next attempt, if there is one now.
    pub fn try_next(&self) -> Option<Work> {
        let mut mailbox = lock(&self.mailbox);
        if mailbox.is_closed { None } else { mailbox.next.take() }
    }

    /// Reports the end of attempt `seq`. Never blocks.
    pub fn end(&self, seq: u64, result: &RunResult<'_>, (marks, reads): (Marks, &[u8])) {
        if let Some(inner) = self.inner.upgrade() {
            let heard =
                (report(result).marked(marks).with_reads(Reads::copy_of(reads)), Bytes::new());
            inner.update(|roster, now| roster.on_done(now, self.id, seq, heard));
        }
    }

    /// Reports that attempt `seq` loads its function, or has loaded it; see [`super::frame::Frame::Loading`].
    pub fn loading(&self, seq: u64, is_over: bool) {
        if let Some(inner) = self.inner.upgrade() {
            inner.on_loading((self.id, seq), is_over);
        }
    }

    /// An environment variable of the node's runners.
    pub fn told(&self, variable: &str) -> Option<String> {
        let inner = self.inner.upgrade()?;
        let found = inner.options.env.iter().find(|(name, _)| name == variable);
        found.map(|(_, value)| value.display().to_string())
    }

    /// The attempt waits for tasks that it submitted. Its slot becomes free. The error is the maximum number of waiting
    /// attempts.
    pub fn pause(&self) -> Result<(), usize> {
        let Some(inner) = self.inner.upgrade() else { return Ok(()) };
        inner.update(|roster, now| roster.pause(now, self.id))
    }

    /// The attempt wants to continue. `resume` is called once there is a slot.
    pub fn resume(&self, resume: Box<dyn FnOnce() + Send>) {
        match self.inner.upgrade() {
            Some(inner) => inner.update(|roster, _| roster.resume(self.id, resume)),
            None => resume(),
        }
    }

    /// Reports that the function of the attempt with this fencing token is called.
    pub fn started(&self, token: u64) {
        self.inner.upgrade().iter().for_each(|inner| inner.note_started(token));
    }

    /// Reports the attempt's progress.
    pub fn progress(&self, progress: Progress) {
        if let Some(inner) = self.inner.upgrade() {
            inner.lock().on_progress(self.id, progress);
        }
    }

    /// Reports that the thread ends.
    pub fn leave(&self) {
        if let Some(inner) = self.inner.upgrade() {
            inner.update(|roster, now| roster.on_left(now, self.id));
        }
    }

    /// The data for interrupts. Do not wait for the interpreter while this is locked.
    pub fn control(&self) -> MutexGuard<'_, Control> {
        lock(&self.control)
    }

    pub(super) fn hand(&self, work: Work) {
        let mut mailbox = lock(&self.mailbox);
        mailbox.next = Some(work);
        if mailbox.is_awaited {
            drop(mailbox);
            self.wake.notify_one();
        }
    }

    pub(super) fn close(&self) {
        lock(&self.mailbox).is_closed = true;
        self.wake.notify_one();
    }
}
