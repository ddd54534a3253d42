//! The native state of this process: a tokio runtime and two threads that call Python. They start on first use and are
//! never shared with a forked child. Also contains the functions to wait so that Ctrl-C works.

use super::errors::{self, raise};
use super::logs::LogThread;
use super::pauses::{self, Pause};
use super::resolver::Resolver;
use hustings_core::MonotonicTime;
use hustings_core::error::Error;
use hustings_node::clock::Clock;
use hustings_node::log::filter::Filter;
use hustings_node::log::lines::LOGBOOK;
use hustings_node::log::subscriber;
use hustings_node::platform::{lock, runtime_threads, spawn_on};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyDict;
use std::mem::ManuallyDrop;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU32, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};

/// Longest wait without a check for signals, so Ctrl-C is noticed after at most this time.
pub(super) const SLICE: Duration = Duration::from_millis(50);
/// Time between two looks at a future under gevent.
const GREENLET_SLICE: Duration = Duration::from_millis(5);
/// How long shutdown waits for nodes and clients, and then for the runtime.
const SHUTDOWN: Duration = Duration::from_secs(5);
/// A timeout above this number of seconds (thirty years) counts as none.
const FOR_EVER_S: f64 = 1e9;

/// An object that must be closed before the interpreter exits.
pub(super) trait Live: Send + Sync {
    /// Closes the object quickly.
    fn end(self: Arc<Self>) -> Pin<Box<dyn Future<Output = ()> + Send>>;
}

/// The native state of this process.
pub(super) struct Process {
    runtime: Mutex<Option<Runtime>>,
    /// The runtime, to spawn async tasks.
    pub handle: Handle,
    pub resolver: Arc<Resolver>,
    logs: LogThread,
    live: Mutex<Vec<Weak<dyn Live>>>,
    /// Held for reading by each native thread that calls Python and that nobody joins.
    visits: RwLock<()>,
}

/// Null before first use and in a forked child. The value is leaked, so that a child never runs the parent's
/// destructors.
static PROCESS: AtomicPtr<Process> = AtomicPtr::new(std::ptr::null_mut());
static GENERATION: AtomicU32 = AtomicU32::new(0);
static FIRST_USE: Mutex<()> = Mutex::new(());
static SHUT_DOWN: AtomicBool = AtomicBool::new(false);

/// The native state of this process. Created on first use; an error after `shutdown`.
pub(super) fn process(_attached: Python<'_>) -> PyResult<&'static Process> {
    if SHUT_DOWN.load(Ordering::Acquire) {
        return Err(raise(Error::Stopped { what: "hustings in this process".into() }));
    }
    if let Some(process) = current() {
        return Ok(process);
    }
    // Only attached threads take this lock, and no fork can happen while one holds it.
    let _guard = lock(&FIRST_USE);
    if let Some(process) = current() {
        return Ok(process);
    }
    let filter =
        Filter::parse(&std::env::var("HUSTINGS_LOG").unwrap_or_default()).map_err(raise)?;
    let runtime = Builder::new_multi_thread()
        .worker_threads(runtime_threads())
        .thread_name("hustings")
        .enable_all()
        .build()
        .map_err(|e| raise(Error::Runner { problem: format!("no threads: {e}") }))?;
    let process = Box::leak(Box::new(Process {
        handle: runtime.handle().clone(),
        runtime: Mutex::new(Some(runtime)),
        resolver: Arc::new(Resolver::default()),
        logs: LogThread::default(),
        live: Mutex::default(),
        visits: RwLock::default(),
    }));
    // In a forked child, the logbook's lock may be held by a thread that does not exist, so the logbook stays closed.
    if generation() == 0 {
        subscriber::install(filter);
        process.logs.start();
    }
    PROCESS.store(process, Ordering::Release);
    Ok(process)
}

fn current() -> Option<&'static Process> {
    // SAFETY: the pointer is null or comes from `Box::leak` above and is never freed.
    unsafe { PROCESS.load(Ordering::Acquire).as_ref() }
}

/// Calls Python from a native thread that nobody joins; `None` once the process shuts down. Shutdown waits for such
/// calls: the interpreter ends a thread that needs it too late by unwinding the stack, and a native stack that cannot
/// be unwound aborts the process.
pub(super) fn visit<T>(call: impl FnOnce(Python<'_>) -> T) -> Option<T> {
    let _visit = current()?.visits.read().unwrap_or_else(PoisonError::into_inner);
    if SHUT_DOWN.load(Ordering::Acquire) {
        return None;
    }
    Python::try_attach(call)
}

/// Number of forks since the module was imported. This is a counter, since asking the kernel for the process id would
/// double the cost of a short call.
pub(super) fn generation() -> u32 {
    GENERATION.load(Ordering::Relaxed)
}

/// Returns an error if the process was forked since generation `made`, in which `what` was created.
pub(super) fn check_fork(made: u32, what: &str) -> PyResult<()> {
    if made == generation() {
        return Ok(());
    }
    Err(raise(Error::Forked { what: what.into() }))
}

/// A native object that belongs to the process that created it. A forked child never drops it: threads that do not
/// exist in the child may hold its locks, and its sockets and child processes belong to the parent.
pub(super) struct Resident<T> {
    value: ManuallyDrop<T>,
    generation: u32,
}

impl<T> Resident<T> {
    pub(crate) fn new(value: T) -> Self {
        Resident { value: ManuallyDrop::new(value), generation: generation() }
    }

    /// Returns an error in a forked child; `what` is the object's name in the error.
    pub(crate) fn check(&self, what: &str) -> PyResult<()> {
        check_fork(self.generation, what)
    }

    /// Sends a request and waits; Ctrl-C works.
    pub(crate) fn ask<R, A>(self: &Arc<Self>, call: impl FnOnce(Arc<Self>) -> A) -> PyResult<R>
    where
        R: Send + 'static,
        A: Future<Output = Result<R, Error>> + Send + 'static,
    {
        self.check("client")?;
        Python::attach(|py| process(py)?.block_on(py, call(self.clone())))
    }
}

impl<T> Deref for Resident<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> Drop for Resident<T> {
    fn drop(&mut self) {
        if self.generation == generation() {
            // SAFETY: dropped only here, once, and not used afterwards.
            unsafe { ManuallyDrop::drop(&mut self.value) };
        }
    }
}

/// Called in a forked child: drops the references to the parent's threads, which do not exist here. Uses only atomics,
/// since any lock may be held.
extern "C" fn forget_parent() {
    PROCESS.store(std::ptr::null_mut(), Ordering::Release);
    GENERATION.fetch_add(1, Ordering::Release);
    LOGBOOK.close();
}

/// Calls [`forget_parent`] after every `fork` of this process, even those that Python does not notice.
pub(super) fn watch_forks() {
    static ONCE: std::sync::Once = std::sync::Once::new();
    ONCE.call_once(|| {
        // SAFETY: the handler uses only atomics.
        unsafe { hustings_node::platform::own_process::after_fork(forget_parent) };
    });
}

impl Process {
    /// Closes `live` at shutdown, if it still exists.
    pub(crate) fn register(&self, live: Arc<dyn Live>) {
        let mut list = lock(&self.live);
        list.retain(|other| other.strong_count() > 0);
        list.push(Arc::downgrade(&live));
    }

    /// Runs `future` on the runtime and waits for it without the GIL. Ctrl-C aborts it.
    pub(crate) fn block<T: Send + 'static>(
        &self,
        py: Python<'_>,
        future: impl Future<Output = T> + Send + 'static,
    ) -> PyResult<T> {
        let (sender, mut receiver) = mpsc::sync_channel(1);
        let task = spawn_on(&self.handle, async move { drop(sender.send(future.await)) });
        loop {
            let receiver = &mut receiver;
            match py.detach(move || receiver.recv_timeout(SLICE)) {
                Ok(value) => return Ok(value),
                // The async task ended without a value, because it was aborted or panicked.
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(raise(Error::Stopped { what: "the runtime".into() }));
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
            if let Err(interrupt) = py.check_signals() {
                task.abort();
                return Err(interrupt);
            }
        }
    }

    /// Like [`Process::block`], for a future that may fail.
    pub(crate) fn block_on<T: Send + 'static>(
        &self,
        py: Python<'_>,
        future: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> PyResult<T> {
        self.block(py, future)?.map_err(raise)
    }
}

/// Waits without the GIL until `poll` returns a value, and checks for Ctrl-C regularly. `None`: the timeout passed.
pub(super) fn wait_sliced<T: Send>(
    py: Python<'_>,
    timeout: Option<Duration>,
    poll: impl Fn(Duration) -> Option<T> + Sync,
) -> PyResult<Option<T>> {
    if let Some(value) = poll(Duration::ZERO) {
        return Ok(Some(value));
    }
    let clock = Clock::start();
    let end = timeout.map(|timeout| clock.now().after(timeout));
    let poll = &poll;
    if !pauses::is_in_task() {
        return wait_until(py, &clock, end, poll);
    }
    let at_most = timeout.unwrap_or(pauses::PATIENCE).min(pauses::PATIENCE);
    if let Some(value) = py.detach(|| poll(at_most)) {
        return Ok(Some(value));
    }
    Pause::during(py, || wait_until(py, &clock, end, poll))
}

fn wait_until<T: Send>(
    py: Python<'_>,
    clock: &Clock,
    end: Option<MonotonicTime>,
    poll: &(impl Fn(Duration) -> Option<T> + Sync),
) -> PyResult<Option<T>> {
    // The first slice is short, so that quick results cost no look for gevent.
    let mut slice = GREENLET_SLICE;
    let left = |most| end.map_or(most, |end| end.since(clock.now()).min(most));
    while !left(SLICE).is_zero() {
        let now_left = left(slice);
        if let Some(value) = py.detach(|| poll(now_left)) {
            return Ok(Some(value));
        }
        check_interrupt(py)?;

        slice = if run_greenlets(py, left(GREENLET_SLICE))? { Duration::ZERO } else { SLICE };
    }
    Ok(poll(Duration::ZERO))
}

/// Checks for Ctrl-C in a wait for tasks. The exception then says how to cancel them.
pub(super) fn check_interrupt(py: Python<'_>) -> PyResult<()> {
    py.check_signals().inspect_err(|error| {
        let module = py.import("hustings._client.interrupts");
        // The interrupt matters more than a failure to explain it.
        drop(module.and_then(|module| module.call_method1("explain", (error.value(py),))));
    })
}

/// Lets other greenlets run for `time`. Returns false at once unless gevent has patched the standard library.
fn run_greenlets(py: Python<'_>, time: Duration) -> PyResult<bool> {
    static MODULES: PyOnceLock<Py<PyDict>> = PyOnceLock::new();
    let Some(monkey) = MODULES.import(py, "sys", "modules")?.get_item("gevent.monkey")? else {
        return Ok(false);
    };
    // Another thread may be importing it.
    let Some(is_patched) = monkey.getattr_opt("is_anything_patched")? else { return Ok(false) };
    if !is_patched.call0()?.is_truthy()? {
        return Ok(false);
    }
    py.import("gevent")?.call_method1("sleep", (time.as_secs_f64(),)).map(|_| true)
}

/// Parses a timeout like the standard library: `None` waits forever, 0 or less does not wait.
pub(super) fn parse_timeout(name: &str, value: Option<f64>) -> PyResult<Option<Duration>> {
    match value {
        None => Ok(None),
        Some(s) if s.is_nan() => {
            let problem = "NaN is not a number of seconds; None waits for ever";
            Err(errors::config(name, problem))
        }
        Some(s) if s >= FOR_EVER_S => Ok(None),
        Some(s) => Ok(Some(Duration::from_secs_f64(s.max(0.0)))),
    }
}

/// Parses a timeout that must have an end; `inf` means thirty years.
pub(super) fn parse_seconds(name: &str, value: f64) -> PyResult<Duration> {
    if value < 0.0 {
        let problem = format!("{value} is negative; give seconds, 0 or more");
        return Err(errors::config(name, problem));
    }
    let parsed = parse_timeout(name, Some(value))?;
    Ok(parsed.unwrap_or(Duration::from_secs(FOR_EVER_S as u64)))
}

/// Closes the nodes and clients of this process, then stops the thread for callbacks, the runtime and the log. The GIL
/// must be released meanwhile; otherwise this thread and one that needs the GIL would wait for each other.
pub(super) fn shut_down(py: Python<'_>) {
    SHUT_DOWN.store(true, Ordering::Release);
    let Some(process) = current() else { return };
    let live: Vec<_> = lock(&process.live).drain(..).filter_map(|weak| weak.upgrade()).collect();
    let left = py.detach(|| {
        let (done, ended) = mpsc::channel::<()>();
        for item in live {
            let done = done.clone();
            spawn_on(&process.handle, async move {
                item.end().await;
                drop(done);
            });
        }
        drop(done);
        let _ = ended.recv_timeout(SHUTDOWN);
        drop(process.visits.write());
        let left = process.resolver.stop();
        let runtime = lock(&process.runtime).take();
        if let Some(runtime) = runtime {
            runtime.shutdown_timeout(SHUTDOWN);
        }
        process.logs.stop();
        left
    });
    drop(left);
}
