//! The future result of one task. It settles once, and threads, callbacks and queues can wait for it.

use super::Attachments;
use super::completion::Slot;
use super::dropped::DropReport;
use crate::log::lines::{LOGBOOK, Line, level, one_line};
use crate::platform::lock;
use hustings_core::client::{Future, Settled};
use hustings_core::error::{Error, Result};
use hustings_core::ids::TaskId;
use hustings_core::messages::Progress;
use hustings_core::state::command::Outcome;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of callbacks and queues on one handle.
pub(crate) const MAX_WATCHERS: usize = 100_000;

/// The state of a task as far as this client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Phase {
    /// Not yet accepted by a majority.
    Submitted,
    /// Stored by a majority.
    Accepted,
    /// Running on a node. Only reported by [`super::Client::look`].
    Running,
    /// Returned a value.
    Succeeded,
    /// Raised an exception or timed out.
    Failed,
    Cancelled,
    /// Its `queue_timeout` or `deadline` passed.
    Expired,
    /// Its runners or nodes died too often; it is not tried again.
    Quarantined,
    /// The cluster does not know the task any more.
    Lost,
    /// The cluster refused the task.
    Rejected,
}

impl Phase {
    fn of(settled: &Settled) -> Phase {
        match settled {
            Settled::Outcome { outcome, .. } => match outcome {
                Outcome::Value(_) => Phase::Succeeded,
                Outcome::Failure(_) | Outcome::TimedOut(_) => Phase::Failed,
                Outcome::Cancelled => Phase::Cancelled,
                Outcome::NeverStarted(_) | Outcome::PastDeadline(_) => Phase::Expired,
                Outcome::Lost(_) => Phase::Quarantined,
            },
            Settled::Failed(
                Error::TaskNotFound { .. } | Error::TaskForgotten { .. } | Error::ValueLost { .. },
            ) => Phase::Lost,
            Settled::Failed(Error::Deadlock { .. } | Error::NoMemory { .. }) => Phase::Failed,
            Settled::Refused { .. } | Settled::Failed(_) => Phase::Rejected,
        }
    }
}

/// Flag: a caller waited for the outcome or received it in a callback.
const TOLD: u8 = 1;
/// Flag: the script has read the value or the error.
const READ: u8 = 2;
/// Flag: the script has dropped its future.
const DROPPED: u8 = 4;
/// Flag: the task was refused, and the handle is settled.
const REFUSED: u8 = 8;
/// Flag: the script has passed its future to another task.
const PASSED: u8 = 16;
/// Flag: the script has asked for the value.
const WANTED: u8 = 32;

/// Notified when a handle settles.
enum Watcher {
    Call(Box<dyn FnOnce() + Send>),
    Queue(Slot),
    /// Also notified when the task is accepted; called only once.
    Answer(Box<dyn FnOnce() + Send>),
}

/// Values of `Handle::accepted`.
const UNKNOWN: u8 = 0;
const ACCEPTED: u8 = 1;
/// Unknown, and a caller waits for the answer.
const AWAITED: u8 = 2;

#[derive(Default)]
struct Watchers {
    /// Number of waiting threads. Without any, settling needs no system call.
    threads: u32,
    list: Vec<Watcher>,
}

/// What few handles have.
#[derive(Default)]
struct Details {
    progress: Option<Progress>,
    retry: Option<String>,
    drop_report: Option<DropReport>,
}

/// The future result of a task.
pub struct Handle {
    id: TaskId,
    /// True if this client submitted the task.
    pub(super) own: bool,
    joined: OnceLock<TaskId>,
    accepted: AtomicU8,
    /// The flags above, about the outcome.
    known: AtomicU8,
    settled: OnceLock<Settled>,
    /// Set if `settled` lacks its large result, since the download was deferred.
    content: OnceLock<Arc<Handle>>,
    /// See [`Future::is_awaited`].
    is_awaited: AtomicBool,
    /// The program can ask for the result without this handle.
    is_reachable: AtomicBool,
    details: Mutex<Option<Box<Details>>>,
    watchers: Mutex<Watchers>,
    ready: Condvar,
}

impl Future for Handle {
    type Attachments = Attachments;

    fn new(id: TaskId, own: bool) -> Self {
        Handle {
            id,
            own,
            joined: OnceLock::new(),
            accepted: AtomicU8::new(if own { UNKNOWN } else { ACCEPTED }),
            known: AtomicU8::new(0),
            settled: OnceLock::new(),
            content: OnceLock::new(),
            is_awaited: AtomicBool::new(false),
            is_reachable: AtomicBool::new(false),
            details: Mutex::default(),
            watchers: Mutex::default(),
            ready: Condvar::new(),
        }
    }

    fn is_watched(&self) -> bool {
        !lock(&self.watchers).list.is_empty()
    }

    fn is_awaited(&self) -> bool {
        self.is_awaited.load(Ordering::Relaxed)
    }

    fn is_only_passed(&self) -> bool {
        self.known.load(Ordering::Acquire) & (PASSED | WANTED) == PASSED
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let details = self.details.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        let Some(report) = details.and_then(|details| details.drop_report) else { return };
        let is_last_use = self.own && !*self.is_reachable.get_mut() && self.may_be_large();
        // The session counts the references to the content, so this one goes first.
        let was_deferred = self.content.take().is_some();
        report.send(self.task(), is_last_use, was_deferred);
    }
}

impl Handle {
    /// True if the task has ended and the cluster stores its outcome.
    pub(super) fn has_outcome(&self) -> bool {
        matches!(self.settled(), Some(Settled::Outcome { .. }))
    }

    pub fn id(&self) -> TaskId {
        self.id
    }

    /// The id under which the cluster knows the task. It differs from [`Handle::id`] if the task joined another one by
    /// its key.
    pub fn task(&self) -> TaskId {
        self.joined.get().copied().unwrap_or(self.id)
    }

    pub fn phase(&self) -> Phase {
        match self.settled() {
            Some(settled) => Phase::of(settled),
            None if self.accepted.load(Ordering::Acquire) == ACCEPTED => Phase::Accepted,
            None => Phase::Submitted,
        }
    }

    /// True once the cluster has accepted or refused the task.
    pub fn is_answered(&self) -> bool {
        self.accepted.load(Ordering::Acquire) == ACCEPTED || self.settled.get().is_some()
    }

    /// Marks the outcome as read. Returns true the first time.
    pub(super) fn mark_read(&self) -> bool {
        self.known.fetch_or(READ | TOLD, Ordering::AcqRel) & READ == 0
    }

    /// True if the script knows how the task ended.
    pub(super) fn is_known(&self) -> bool {
        self.known.load(Ordering::Acquire) & (TOLD | READ) != 0
    }

    /// The script has dropped its future.
    pub fn note_dropped(&self) {
        self.log_unseen_refusal(DROPPED);
    }

    pub(super) fn note_refused(&self) {
        self.log_unseen_refusal(REFUSED);
    }

    /// Whichever of the two flags comes second logs, unless the script has seen the refusal.
    fn log_unseen_refusal(&self, flag: u8) {
        let before = self.known.fetch_or(flag, Ordering::AcqRel) & !(PASSED | WANTED);
        if before ^ flag == DROPPED | REFUSED {
            let (task, why) = (self.id, self.refusal());
            // Refusals that differ only in their numbers are summed up.
            let kind: Vec<u8> = why.bytes().filter(|byte| !byte.is_ascii_hexdigit()).collect();
            let text =
                one_line(format!("task {task} was refused, and its future was not read: {why}"));
            LOGBOOK.write_warning(xxh3_64(&kind), Line::new(level::ERROR, "hustings.client", text));
        }
    }

    /// Why the task was refused; empty if it was not.
    pub(super) fn refusal(&self) -> String {
        match self.settled() {
            Some(Settled::Refused { message, .. }) => message.clone(),
            Some(Settled::Failed(error)) => error.to_string(),
            _ => String::new(),
        }
    }

    /// The last progress that the task reported.
    pub fn progress(&self) -> Option<Progress> {
        lock(&self.details).as_ref()?.progress.clone()
    }

    pub fn note_progress(&self, progress: Progress) {
        lock(&self.details).get_or_insert_default().progress = Some(progress);
    }

    /// The id of the latest retry at the time when the task was asked for.
    pub fn retry(&self) -> Option<String> {
        lock(&self.details).as_ref()?.retry.clone()
    }

    pub fn note_retry(&self, retry: String) {
        lock(&self.details).get_or_insert_default().retry = Some(retry);
    }

    /// The program waits for the task, or has stopped waiting.
    pub fn set_awaited(&self, is_awaited: bool) {
        self.is_awaited.store(is_awaited, Ordering::Relaxed);
    }

    /// The program knows the task's id, or has asked that its result be kept.
    pub fn mark_reachable(&self) {
        self.is_reachable.store(true, Ordering::Relaxed);
    }

    /// A handle that was dropped before its large result came never settles.
    pub(super) fn may_be_large(&self) -> bool {
        self.settled().is_none_or(|settled| match settled {
            Settled::Outcome { outcome: Outcome::Value(value), .. } => value.blob.is_some(),
            _ => false,
        })
    }

    pub(super) fn report_drop(&self, report: DropReport) {
        lock(&self.details).get_or_insert_default().drop_report = Some(report);
    }

    /// The final result, once there is one. It may lack a large value: see [`Handle::has_content`].
    pub fn settled(&self) -> Option<&Settled> {
        self.content().and_then(Handle::settled).or_else(|| self.settled.get())
    }

    /// True if the handle is settled, and no download is outstanding.
    pub fn has_content(&self) -> bool {
        self.settled.get().is_some() && self.content().is_none_or(Handle::has_content)
    }

    /// The handle that settles when the deferred download ends.
    pub(super) fn content(&self) -> Option<&Handle> {
        self.content.get().map(|content| &**content)
    }

    /// Call it before the handle settles without its large result.
    pub fn defer(&self, content: Arc<Handle>) {
        self.content.get_or_init(|| content);
    }

    pub fn mark_passed(&self) {
        self.known.fetch_or(PASSED, Ordering::AcqRel);
    }

    /// Returns true if the download may have been deferred before.
    pub(super) fn mark_wanted(&self) -> bool {
        self.known.fetch_or(WANTED, Ordering::AcqRel) & PASSED != 0
    }

    /// Blocks this thread for at most `at_most`. Returns true once the handle is settled.
    pub fn wait(&self, at_most: Duration) -> bool {
        self.set_awaited(true);
        self.wait_until(at_most, || self.settled.get().is_some())
    }

    /// Blocks this thread for at most `at_most`. Returns true once the cluster has accepted or refused the task.
    #[cfg(test)]
    pub(crate) fn wait_answered(&self, at_most: Duration) -> bool {
        self.expect_answer();
        self.wait_until(at_most, || self.is_answered())
    }

    fn wait_until(&self, at_most: Duration, is_over: impl Fn() -> bool) -> bool {
        if is_over() {
            return true;
        }
        let mut watchers = lock(&self.watchers);
        watchers.threads += 1;
        let (mut watchers, _) = self
            .ready
            .wait_timeout_while(watchers, at_most, |_| !is_over())
            .unwrap_or_else(PoisonError::into_inner);
        watchers.threads -= 1;
        is_over()
    }

    /// Marks the answer as awaited, so that `accept` notifies the waiters.
    fn expect_answer(&self) {
        let (success, failure) = (Ordering::AcqRel, Ordering::Acquire);
        let _ = self.accepted.compare_exchange(UNKNOWN, AWAITED, success, failure);
    }

    /// Calls `f` when the handle settles: at once if it has, otherwise on the thread that settles it. `f` must be
    /// short.
    pub fn on_settled(&self, f: impl FnOnce() + Send + 'static) -> Result<()> {
        self.set_awaited(true);
        self.watch(Watcher::Call(Box::new(f)))
    }

    /// Calls `f` when the cluster has accepted or refused the task: at once if it has, otherwise on the thread that
    /// receives the answer.
    pub(crate) fn on_answered(&self, f: impl FnOnce() + Send + 'static) -> Result<()> {
        self.expect_answer();
        self.watch(Watcher::Answer(Box::new(f)))?;
        if self.is_answered() {
            self.tell_answered();
        }
        Ok(())
    }

    pub(super) fn enqueue_on_settled(&self, slot: Slot) -> Result<()> {
        self.set_awaited(true);
        self.watch(Watcher::Queue(slot))
    }

    /// Registers the watcher, or notifies it if the handle is already settled.
    fn watch(&self, watcher: Watcher) -> Result<()> {
        let mut watchers = lock(&self.watchers);
        if self.settled.get().is_some() {
            drop(watchers);
            // As in `settle`. The script's callback runs on another thread, perhaps after its next flush.
            if matches!(watcher, Watcher::Call(_)) {
                self.known.fetch_or(TOLD, Ordering::AcqRel);
            }
            notify(watcher);
            return Ok(());
        }
        // Dropped queues leave dead entries behind; remove them before there are many.
        let len = watchers.list.len();
        if len >= 16 && len.is_power_of_two() {
            watchers.list.retain(|w| !matches!(w, Watcher::Queue(slot) if slot.is_dead()));
        }
        if watchers.list.len() >= MAX_WATCHERS {
            return Err(Error::config(
                "callbacks",
                format!("task {} has {MAX_WATCHERS} already; wait for it once instead", self.id),
            ));
        }
        watchers.list.push(watcher);
        Ok(())
    }

    /// A majority has stored the task, or the one that it `joined` by its key.
    pub fn accept(&self, joined: Option<TaskId>) {
        if let Some(existing) = joined {
            // A second call has the same value.
            let _ = self.joined.set(existing);
        }
        if self.accepted.swap(ACCEPTED, Ordering::AcqRel) == AWAITED {
            self.tell_answered();
        }
    }

    fn tell_answered(&self) {
        let told: Vec<Watcher> = {
            let mut watchers = lock(&self.watchers);
            if watchers.threads > 0 {
                self.ready.notify_all();
            }
            watchers.list.extract_if(.., |w| matches!(w, Watcher::Answer(_))).collect()
        };
        told.into_iter().for_each(notify);
    }

    /// Settles the handle. Returns false if it was settled before; the first result stays.
    pub fn settle(&self, settled: Settled) -> bool {
        let list = {
            let mut watchers = lock(&self.watchers);
            if self.settled.set(settled).is_err() {
                return false;
            }
            if watchers.threads > 0 {
                self.ready.notify_all();
            }
            let list = std::mem::take(&mut watchers.list);
            let hears = list.iter().any(|watcher| !matches!(watcher, Watcher::Answer(_)));
            if hears || watchers.threads > 0 {
                self.known.fetch_or(TOLD, Ordering::AcqRel);
            }
            list
        };
        list.into_iter().for_each(notify);
        true
    }
}

fn notify(watcher: Watcher) {
    match watcher {
        Watcher::Call(f) | Watcher::Answer(f) => f(),
        Watcher::Queue(slot) => slot.fill(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicU32;

    #[test]
    fn the_first_word_stays() {
        let handle = Handle::new(TaskId(1), true);
        assert_eq!(handle.phase(), Phase::Submitted);
        handle.accept(None);
        assert_eq!(handle.phase(), Phase::Accepted);
        assert!(handle.settle(Settled::cancelled()));
        assert!(!handle.settle(Settled::Failed(Error::Stopped { what: "client".into() })));
        assert_eq!(handle.phase(), Phase::Cancelled);
    }

    #[test]
    fn callbacks_run_once_whether_early_or_late() {
        let handle = Handle::new(TaskId(1), true);
        let calls = Arc::new(AtomicU32::new(0));
        for early in [true, false] {
            let counter = calls.clone();
            if !early {
                handle.settle(Settled::cancelled());
            }
            handle
                .on_settled(move || {
                    counter.fetch_add(1, Ordering::SeqCst);
                })
                .unwrap();
            assert_eq!(calls.load(Ordering::SeqCst), if early { 0 } else { 2 });
        }
    }

    #[test]
    fn a_callback_that_comes_just_after_the_outcome_counts_as_told() {
        let handle = Handle::new(TaskId(1), true);
        handle.settle(Settled::cancelled());
        assert!(!handle.is_known());
        handle.on_settled(|| {}).unwrap();
        assert!(handle.is_known());
    }

    #[test]
    fn whoever_waits_for_the_answer_hears_it_once_before_the_outcome() {
        for early in [true, false] {
            let handle = Arc::new(Handle::new(TaskId(1), true));
            let calls = Arc::new(AtomicU32::new(0));
            if early {
                handle.accept(None);
            }
            let counter = calls.clone();
            handle
                .on_answered(move || {
                    counter.fetch_add(1, Ordering::SeqCst);
                })
                .unwrap();
            let waiter = std::thread::spawn({
                let handle = handle.clone();
                move || handle.wait_answered(Duration::from_mins(1))
            });
            assert_eq!(calls.load(Ordering::SeqCst), u32::from(early));
            handle.accept(None);
            assert!(waiter.join().unwrap());
            handle.settle(Settled::cancelled());
            assert_eq!(calls.load(Ordering::SeqCst), 1);
            assert!(!handle.is_known(), "it only asked whether the task was accepted");
            assert!(handle.mark_read() && !handle.mark_read() && handle.is_known());
        }
    }

    #[test]
    fn a_waiting_thread_is_woken() {
        let handle = Arc::new(Handle::new(TaskId(1), true));
        let waiter = std::thread::spawn({
            let handle = handle.clone();
            move || handle.wait(Duration::from_mins(1))
        });
        handle.settle(Settled::cancelled());
        assert!(waiter.join().unwrap());
        assert!(!Handle::new(TaskId(2), true).wait(Duration::from_millis(1)));
    }
}
