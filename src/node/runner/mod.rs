//! Runs attempts in a bounded pool of runner subprocesses. Starts runners on first use, replaces dead ones, kills
//! attempts that run too long, and reports how each attempt ended.
//!
//! ```text
//!   run ──▶ Roster (decides, under one lock) ──Act──▶ send(2) on the caller's thread, never blocks ──▶ runner process
//!                     ▲                                                                                  │
//!                     ├──────── reader thread, one per runner ◀──────── results and output of tasks ─────┘
//!                     ├──────── serving thread, one per runner: starts it and waits for its end
//!                     └──────── timekeeper thread: timeouts, start limits, backoff
//! ```
//!
//! The reader thread sends the next waiting attempt to its runner before it reports the last one. So no other thread
//! must be woken in between. If attempts are short, it lets more of them follow in a [`batch`].

mod backoff;
pub mod batch;
pub mod executor;
pub mod frame;
mod gpus;
mod inspection;
mod output;
mod pool_state;
mod progress;
mod reader;
mod slot;
pub mod stack;
pub mod stream;
pub mod streams;
mod subprocess;
pub mod thread_slot;
mod timeline;
mod turns;
mod values;

use crate::clock::Clock;
use crate::platform::lock;
use crate::platform::{process_tree, runners};
use bytes::Bytes;
use hustings_core::MonotonicTime;
use hustings_core::config::Limits;
use hustings_core::ids::{FencingToken, TaskId};
use hustings_core::messages::{Ended, Event};
use pool_state::{PoolState, Resume, RunnerId};
pub use reader::report;
use slot::Host;
use std::ffi::OsString;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;
use streams::{StreamLimits, Streams};
use subprocess::{Runner, STACK};
use thread_slot::{Interrupt, ThreadSlot, Threads, Work};
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedSender;
use turns::Turn;

/// How long a runner may take to exit in order, with its `atexit` hooks; then it is killed.
const EXIT_LIMIT: Duration = Duration::from_secs(5);
/// How long a pool that stops waits for runners that it has killed.
const KILL_LIMIT: Duration = Duration::from_secs(1);

/// The options of a pool.
#[derive(Clone)]
pub struct PoolOptions {
    /// Maximum number of attempts that run at once; at least 1.
    pub slots: usize,
    /// The runner's command line. It must exec the interpreter, not fork it.
    pub argv: Vec<OsString>,
    /// Added to the node's own environment.
    pub env: Vec<(String, OsString)>,
    /// True if runners may unpickle.
    pub allow_pickle: bool,
    /// Maximum size of arguments or a result in bytes.
    pub payload_limit: usize,
    /// The `nice` value of runners, relative to the node.
    pub nice: i32,
    /// The node's name, shown with the output of its tasks.
    pub node: Arc<str>,
    /// Number of bytes to keep from the end of an attempt's output.
    pub output_limit: usize,
    /// Limits for the items of generators.
    pub stream: StreamLimits,
    pub limits: Limits,
    /// Numbered GPUs, in thousandths.
    pub gpus: u64,
    /// Runs thread tasks inside this process; `None`: they run in runner processes like all others.
    pub threads: Option<Arc<dyn Threads>>,
    /// Receives [`Event::AttemptPaused`] when a wait for other tasks starts or ends, and the events about starts.
    pub pauses: UnboundedSender<Event>,
}

impl PoolOptions {
    /// True if runners import an application before they are ready.
    fn sets_up(&self) -> bool {
        ["HUSTINGS_TASKS", "HUSTINGS_HOOKS", "HUSTINGS_INITIALIZER"]
            .iter()
            .any(|name| self.variable(name).is_some())
    }

    /// The names of the GPUs, separated by commas.
    fn gpu_names(&self) -> String {
        let own = self.variable("HUSTINGS_GPUS").map(|names| names.display().to_string());
        own.or_else(|| std::env::var("CUDA_VISIBLE_DEVICES").ok()).unwrap_or_default()
    }

    fn variable(&self, name: &str) -> Option<&OsString> {
        let found = self.env.iter().find(|(known, value)| known == name && !value.is_empty());
        found.map(|(_, value)| value)
    }
}

/// The runners of one node.
pub struct Pool {
    inner: Arc<Inner>,
}

struct Inner {
    options: PoolOptions,
    /// The environment of the node at its start. Later changes in this process do not reach the runners.
    variables: Vec<(OsString, OsString)>,
    ended: UnboundedSender<Vec<Ended>>,
    clock: Clock,
    /// The process that may kill and reap the runners. A forked copy of it must not.
    owner: u32,
    streams: Arc<Streams>,
    roster: Mutex<PoolState>,
    /// Notified when the earliest timer changed; used with the lock of `roster`.
    rearmed: Condvar,
    has_timekeeper: AtomicBool,
    changed: Notify,
}

/// An action that the roster decided on.
enum Act {
    /// Start a thread that starts and serves this runner.
    Start(RunnerId),
    /// Start a thread that serves this seat.
    ThreadSlot(Arc<ThreadSlot>),
    /// Send frames.
    Send(Arc<Runner>, Vec<u8>),
    /// Send the frames that are queued.
    Flush(Arc<Runner>),
    /// Pass an attempt to a thread.
    Hand(Arc<ThreadSlot>, Work),
    /// Let an attempt continue that waited for other tasks.
    Resume(Resume),
    /// Tell the node that an attempt waits for other tasks, or continues.
    Pause { task: TaskId, token: FencingToken, paused: bool },
    /// Ask a runner to end its attempt.
    Ask(Arc<Runner>),
    /// Ask a thread to end its attempt.
    Interrupt(Arc<ThreadSlot>, u64, Interrupt),
    /// Kill a runner; its death arrives at [`PoolState::on_dead`]. A thread is abandoned instead.
    Kill(Host),
    /// Kill a runner whose attempt has ignored its timeout.
    KillAfterStack(Arc<Runner>),
    /// Let a runner exit by itself.
    Close(Host),
    /// Report the end of an attempt to the node.
    End(Ended),
    /// Measure the memory of these processes.
    Weigh(Vec<(RunnerId, u32)>),
    /// The earliest timer changed.
    Rearm,
    /// Wake callers that wait: a runner is ready, there are no more attempts or runners, or the pool is closed.
    Announce,
}

impl Pool {
    /// Creates a pool without runners. They start with the first attempts or with [`Pool::keep_ready`]. Every attempt
    /// that it is given causes exactly one message to `ended`, unless the pool is stopped or aborted before.
    pub fn start(options: PoolOptions, ended: UnboundedSender<Vec<Ended>>) -> Arc<Pool> {
        let inner = Arc::new_cyclic(|pool| Inner {
            roster: Mutex::new(PoolState::new(&options, pool.clone())),
            streams: Arc::new(Streams::new(options.stream)),
            options,
            variables: std::env::vars_os().collect(),
            ended,
            clock: Clock::start(),
            owner: std::process::id(),
            rearmed: Condvar::new(),
            has_timekeeper: AtomicBool::new(false),
            changed: Notify::new(),
        });
        Arc::new(Pool { inner })
    }

    /// Keeps `count` idle runners ready, as far as there are slots for them. Returns when they have started or failed
    /// to start.
    pub async fn keep_ready(&self, count: usize) {
        let count = if runners::are_available() { count } else { 0 };
        self.inner.update(|roster, now| roster.keep_ready(now, count));
        self.inner.wait_until(|roster| !roster.is_starting()).await;
    }

    /// Replaces all runners, each after its present attempt. Returns how many there were.
    pub(crate) fn renew(&self) -> usize {
        self.inner.update(|roster, now| roster.renew(now))
    }

    /// Number of started runners, busy or idle.
    pub fn started(&self) -> usize {
        self.inner.lock().started()
    }

    /// The attempt in this runner process waits for tasks that it submitted. Its slot becomes free. The error is the
    /// maximum number of waiting attempts.
    pub fn pause(&self, process: u32) -> Result<(), usize> {
        self.inner.update(|roster, now| match roster.runner_of(process) {
            Some(id) => roster.pause(now, id),
            None => Ok(()),
        })
    }

    /// Number of attempts that are paused.
    pub(crate) fn waiting_parents(&self) -> usize {
        self.inner.lock().waiting_parents()
    }

    /// The attempt wants to continue. `resume` is called once there is a slot; new attempts start after it.
    pub fn resume(&self, process: u32, resume: Resume) {
        self.inner.update(|roster, _| match roster.runner_of(process) {
            Some(id) => roster.resume(id, resume),
            None => roster.acts.push(Act::Resume(resume)),
        });
    }

    /// Tasks that are in a runner now.
    pub fn running(&self) -> Vec<TaskId> {
        self.inner.lock().running()
    }

    /// The items that attempts yield.
    pub fn streams(&self) -> Arc<Streams> {
        Arc::clone(&self.inner.streams)
    }

    /// The process ids of the runners.
    pub fn processes(&self) -> Vec<u32> {
        self.inner.lock().processes()
    }

    /// The ids of this process's threads that run attempts.
    pub fn threads(&self) -> Vec<u32> {
        self.inner.lock().threads()
    }

    /// Number of attempts that could start at once.
    pub fn idle_slots(&self) -> usize {
        self.inner.lock().idle_slots()
    }

    /// Accepts no more attempts, waits up to `grace` for the running ones, then ends all runners. Returns the tasks
    /// that were interrupted; they cause no message. Returns when no runner is left.
    pub async fn stop(&self, grace: Duration) -> Vec<TaskId> {
        self.inner.lock().drain();
        let drained = self.inner.wait_until(|roster| !roster.has_work());
        // Attempts that are not finished after `grace` are interrupted.
        let _ = tokio::time::timeout(grace, drained).await;
        let cut = self.inner.update(|roster, now| roster.close(now, false));
        let gone = self.inner.wait_until(|roster| !roster.has_runners());
        if tokio::time::timeout(EXIT_LIMIT, gone).await.is_err() {
            self.abort();
            // SIGKILL works at once, except for a process that hangs in the kernel; do not wait for that one.
            let gone = self.inner.wait_until(|roster| !roster.has_runners());
            let _ = tokio::time::timeout(KILL_LIMIT, gone).await;
        }
        cut
    }

    /// Kills all runners at once and reports none of their running attempts, like the death of the node.
    pub fn abort(&self) {
        if self.inner.owner == std::process::id() {
            self.inner.update(|roster, now| roster.close(now, true));
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.abort();
    }
}

impl Inner {
    fn lock(&self) -> MutexGuard<'_, PoolState> {
        lock(&self.roster)
    }

    /// Lets the roster decide under the lock, then performs the actions without it.
    fn update<R>(self: &Arc<Self>, decide: impl FnOnce(&mut PoolState, MonotonicTime) -> R) -> R {
        let mut roster = self.lock();
        let result = decide(&mut roster, self.clock.now());
        let acts = std::mem::take(&mut roster.acts);
        drop(roster);
        let mut ends = Vec::new();
        for act in acts {
            match act {
                Act::End(ended) => ends.push(ended),
                act => {
                    self.tell(&mut ends);
                    self.perform(act);
                }
            }
        }
        self.tell(&mut ends);
        result
    }

    /// Reports ends in one message. The first of several would wake the task loop before the others are there.
    fn tell(&self, ends: &mut Vec<Ended>) {
        if !ends.is_empty() {
            // The send fails only if the node itself is gone.
            drop(self.ended.send(std::mem::take(ends)));
        }
    }

    /// Records when attempts begin that have waited for their runner's imports.
    fn on_loading(self: &Arc<Self>, run: (RunnerId, u64), is_over: bool) {
        for delayed in self.update(|roster, now| roster.on_loading(now, run, is_over)) {
            let event = Event::RunnerReady { task: delayed.task, attempt: delayed.attempt };
            drop(self.options.pauses.send(event));
        }
    }

    fn perform(self: &Arc<Self>, act: Act) {
        match act {
            Act::Start(id) => self.start_thread(id),
            Act::ThreadSlot(seat) => self.fill(seat),
            Act::Send(runner, frames) => runner.send(&frames),
            Act::Flush(runner) => runner.flush(),
            Act::Hand(seat, work) => seat.hand(work),
            Act::Resume(resume) => resume(),
            Act::Pause { task, token, paused } => {
                drop(self.options.pauses.send(Event::AttemptPaused { task, token, paused }));
            }
            Act::Ask(runner) => runner.ask(),
            Act::Interrupt(seat, seq, why) => self.interrupt(seat, seq, why),
            Act::Kill(Host::Process(runner)) => runner.kill(),
            Act::KillAfterStack(runner) => runner.kill_after_stack(),
            Act::Kill(Host::Thread(seat)) => {
                seat.close();
                let words = ("its thread was given up".to_owned(), Bytes::new());
                self.update(|roster, now| roster.on_dead(now, seat.id, words));
            }
            Act::Close(Host::Process(runner)) => runner.close(),
            Act::Close(Host::Thread(seat)) => seat.close(),
            Act::End(ended) => self.tell(&mut vec![ended]),
            Act::Weigh(processes) => {
                let weigh = |(id, process)| Some((id, process_tree::own_memory(process)?));
                let weights: Vec<_> = processes.into_iter().filter_map(weigh).collect();
                self.update(|roster, now| roster.on_weighed(now, &weights));
            }
            Act::Rearm => self.rearm(),
            Act::Announce => {
                self.changed.notify_waiters();
                self.rearmed.notify_all();
            }
        }
    }

    fn start_thread(self: &Arc<Self>, id: RunnerId) {
        let inner = Arc::clone(self);
        let serve = move || inner.serve(id);
        let name = format!("hustings-run{id}");
        if let Err(error) = thread::Builder::new().name(name).stack_size(STACK).spawn(serve) {
            let words = (format!("cannot start a thread for a runner: {error}"), Bytes::new());
            self.update(|roster, now| roster.on_dead(now, id, words));
        }
    }

    /// Starts a thread for a seat. It is started from another thread, since the caller must not wait for the
    /// interpreter.
    fn fill(self: &Arc<Self>, seat: Arc<ThreadSlot>) {
        let inner = Arc::clone(self);
        let id = seat.id;
        let start = move || {
            let Some(threads) = &inner.options.threads else { return };
            if let Err(words) = threads.start(seat) {
                inner.lose(id, words);
            }
        };
        if let Err(error) = thread::Builder::new().stack_size(STACK).spawn(start) {
            self.lose(id, error.to_string());
        }
    }

    fn lose(self: &Arc<Self>, id: RunnerId, why: String) {
        let words = (format!("no thread could be started: {why}"), Bytes::new());
        self.update(|roster, now| roster.on_dead(now, id, words));
    }

    fn interrupt(&self, seat: Arc<ThreadSlot>, seq: u64, why: Interrupt) {
        // It is marked whether it has begun or not.
        seat.control().unwanted = Some((seq, why));
        let Some(threads) = self.options.threads.clone() else { return };
        let interrupt = move || threads.interrupt(&seat, seq, why);
        // If this thread cannot start, the attempt is abandoned one second later.
        drop(thread::Builder::new().stack_size(STACK).spawn(interrupt));
    }

    /// Starts one runner and serves it until it ends, on its own thread.
    fn serve(self: &Arc<Self>, id: RunnerId) {
        let turn = Turn::take();
        let ahead = !self.lock().is_waited_for();
        let words = match Runner::spawn(&self.options, &self.variables, ahead) {
            Ok((runner, child, pipes)) => {
                let spawned = (Arc::clone(&runner), turn);
                self.update(|roster, now| roster.on_spawned(now, id, spawned));
                let (inner, source) = (Arc::clone(self), Arc::clone(&runner));
                let read = move || {
                    let output = inner.read(id, &source, pipes);
                    // The runner closed its stream, so nothing more can come from it.
                    source.kill();
                    output
                };
                let name = format!("hustings-read{id}");
                let reader = thread::Builder::new().name(name).stack_size(STACK).spawn(read);
                if reader.is_err() {
                    runner.kill();
                }
                let mut words = runner.reap(child);
                // Read everything that the runner sent before its end.
                let mut output = match reader {
                    Ok(reader) => reader.join().unwrap_or_default(),
                    Err(error) => {
                        let words = format!("cannot start a thread for a runner: {error}");
                        self.update(|roster, _| roster.on_broken(id, words));
                        Bytes::new()
                    }
                };
                let tail = lock(&runner.output);
                let frames = &tail.last_stack;
                if tail.is_from_crash && !stack::is_crash(&words) {
                    output = stack::without_heading(&output).into();
                } else if let Some(frame) = stack::own_frame(frames).map(|at| &frames[at]) {
                    words += &format!(" in {} ({}:{})", frame.function, frame.file, frame.line);
                }
                (words, output)
            }
            Err(error) => {
                let program = self.options.argv.first().cloned().unwrap_or_default();
                (format!("cannot start runner {program:?}: {error}"), Bytes::new())
            }
        };
        self.update(|roster, now| roster.on_dead(now, id, words));
    }

    fn rearm(self: &Arc<Self>) {
        if self.has_timekeeper.swap(true, Ordering::Relaxed) {
            return self.rearmed.notify_one();
        }
        let inner = Arc::clone(self);
        let keep = move || inner.keep_time();
        let name = "hustings-timers".to_owned();
        if thread::Builder::new().name(name).stack_size(STACK).spawn(keep).is_err() {
            // If no thread can start, no runner can either. The next timer tries again.
            self.has_timekeeper.store(false, Ordering::Relaxed);
        }
    }

    /// Fires timers until the pool is closed.
    fn keep_time(self: &Arc<Self>) {
        loop {
            self.update(|roster, now| roster.expire(now));
            let roster = self.lock();
            if roster.is_closed() {
                return;
            }
            let now = self.clock.now();
            // A poisoned lock is acceptable: the roster is always in a valid state.
            match roster.next_timer() {
                Some(at) if at <= now => {}
                Some(at) => drop(self.rearmed.wait_timeout(roster, at.since(now))),
                None => drop(self.rearmed.wait(roster)),
            }
        }
    }

    async fn wait_until(&self, condition: impl Fn(&PoolState) -> bool) {
        loop {
            let changed = self.changed.notified();
            if condition(&self.lock()) {
                return;
            }
            changed.await;
        }
    }
}
