//! The thread that calls Python when tasks settle. It works in batches and releases the GIL while it waits.

use super::errors;
use super::future::Future;
use hustings_node::platform::lock;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::PyList;
use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;

/// The log message for a done-callback that raises, as in `concurrent.futures`.
const CALLBACK_FAILED: &str = "exception calling callback";

/// A call to Python.
pub(super) enum Job {
    /// Call `callback(future)` in the context in which it was added.
    Callback { callback: Py<PyAny>, future: Py<Future>, context: Py<PyAny> },
    /// Copy the outcome into a `concurrent.futures.Future`.
    Complete { std_future: Py<PyAny>, future: Py<Future> },
    /// Call a function without arguments.
    Call(Arc<Py<PyAny>>),
    /// Give a `HustingsWarning`.
    Warn(String),
    /// Wake an `asyncio` future on its own loop.
    Wake { event_loop: Py<PyAny>, waiter: Py<PyAny>, future: Py<Future> },
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    waiting: bool,
    stopping: bool,
    thread: Option<JoinHandle<()>>,
}

/// The queue of the thread.
#[derive(Default)]
pub(super) struct Resolver {
    queue: Mutex<Queue>,
    filled: Condvar,
}

impl Resolver {
    /// Starts the thread if it does not run yet.
    pub(crate) fn start(self: &Arc<Self>) -> std::io::Result<()> {
        let mut queue = lock(&self.queue);
        if queue.thread.is_none() && !queue.stopping {
            let resolver = self.clone();
            let thread = std::thread::Builder::new()
                .name("hustings-resolver".into())
                .spawn(move || resolver.run())?;
            queue.thread = Some(thread);
        }
        Ok(())
    }

    /// Queues a job. May be called from any thread, with or without the GIL.
    pub(crate) fn push(&self, job: Job) {
        let mut queue = lock(&self.queue);
        queue.jobs.push_back(job);
        if queue.waiting {
            self.filled.notify_one();
        }
    }

    /// Stops the thread and waits for its end. Returns the jobs that are left. Call it without the GIL.
    pub(crate) fn stop(&self) -> VecDeque<Job> {
        let thread = {
            let mut queue = lock(&self.queue);
            queue.stopping = true;
            self.filled.notify_one();
            queue.thread.take()
        };
        if let Some(thread) = thread {
            // A callback may call `shutdown` on this very thread, which cannot wait for itself.
            if thread.thread().id() != std::thread::current().id() {
                let _ = thread.join();
            }
        }
        std::mem::take(&mut lock(&self.queue).jobs)
    }

    fn run(&self) {
        // Attaching creates a thread state each time, so it is done once for the thread's life.
        let _ = Python::try_attach(|py| {
            while let Some(jobs) = py.detach(|| self.take()) {
                perform(py, jobs);
            }
        });
    }

    /// All queued jobs; `None` when the thread must end.
    fn take(&self) -> Option<VecDeque<Job>> {
        let mut queue = lock(&self.queue);
        queue.waiting = true;
        let mut queue = self
            .filled
            .wait_while(queue, |queue| queue.jobs.is_empty() && !queue.stopping)
            .unwrap_or_else(PoisonError::into_inner);
        queue.waiting = false;
        // Jobs queued before the end are still performed; `shutdown` settles all futures first.
        let done = queue.stopping && queue.jobs.is_empty();
        (!done).then(|| std::mem::take(&mut queue.jobs))
    }
}

/// Calls `function()` once the callbacks of all finished futures have returned; at once in a callback, which cannot
/// wait for itself.
#[pyfunction]
pub(super) fn after_callbacks(py: Python<'_>, function: Py<PyAny>) -> PyResult<()> {
    let is_other = |thread: &JoinHandle<()>| thread.thread().id() != std::thread::current().id();
    match super::runtime::process(py) {
        Ok(process) if lock(&process.resolver.queue).thread.as_ref().is_some_and(is_other) => {
            process.resolver.push(Job::Call(function.into()));
            Ok(())
        }
        _ => function.call0(py).map(drop),
    }
}

fn perform(py: Python<'_>, jobs: VecDeque<Job>) {
    let mut loops: Vec<(Py<PyAny>, Bound<'_, PyList>)> = Vec::new();
    for job in jobs {
        let (what, done) = match job {
            Job::Callback { callback, future, context } => {
                let called = context.call_method1(py, intern!(py, "run"), (callback, future));
                (CALLBACK_FAILED, called.map(drop))
            }
            Job::Complete { std_future, future } => {
                let filled = future.get().fill_std(py, std_future.bind(py));
                ("completing a concurrent.futures.Future failed", filled)
            }
            Job::Call(function) => (CALLBACK_FAILED, function.call0(py).map(drop)),
            Job::Warn(text) => {
                ("a warning was raised where no caller can catch it", errors::warn(py, &text))
            }
            Job::Wake { event_loop, waiter, future } => {
                let at = loops.iter().position(|(other, _)| other.is(&event_loop));
                let at = at.unwrap_or_else(|| {
                    loops.push((event_loop, PyList::empty(py)));
                    loops.len() - 1
                });
                ("waking asyncio failed", loops[at].1.append((waiter, future)))
            }
        };
        if let Err(error) = done {
            report(py, what, error);
        }
    }
    for (event_loop, chunk) in loops {
        wake(py, event_loop.bind(py), chunk);
    }
}

fn wake(py: Python<'_>, event_loop: &Bound<'_, PyAny>, chunk: Bound<'_, PyList>) {
    let wake = || -> PyResult<()> {
        let drain = py.import(intern!(py, "hustings._core"))?.getattr(intern!(py, "_drain"))?;
        event_loop.call_method1(intern!(py, "call_soon_threadsafe"), (drain, chunk)).map(drop)
    };
    if let Err(error) = wake() {
        // A closed loop has no waiting coroutines.
        let closed = event_loop.call_method0(intern!(py, "is_closed"));
        if !closed.and_then(|c| c.is_truthy()).unwrap_or(false) {
            report(py, "waking asyncio failed", error);
        }
    }
}

/// Calls a done-callback. If it raises, the exception is logged, as in `concurrent.futures`.
pub(super) fn call(py: Python<'_>, callback: &Py<PyAny>, future: Py<Future>) {
    if let Err(error) = callback.call1(py, (future,)) {
        report(py, CALLBACK_FAILED, error);
    }
}

fn report(py: Python<'_>, what: &str, error: PyErr) {
    let log = || -> PyResult<()> {
        let logger = py.import("logging")?.call_method1("getLogger", ("hustings",))?;
        let kwargs = pyo3::types::PyDict::new(py);
        kwargs.set_item("exc_info", error.value(py))?;
        logger.call_method("error", (what,), Some(&kwargs)).map(drop)
    };
    if log().is_err() {
        error.write_unraisable(py, None);
    }
}

/// Copies outcomes into `asyncio` futures, on the event loop's own thread.
#[pyfunction]
pub(super) fn _drain(py: Python<'_>, chunk: &Bound<'_, PyList>) -> PyResult<()> {
    for pair in chunk.iter() {
        let (waiter, future): (Bound<'_, PyAny>, Py<Future>) = pair.extract()?;
        if let Err(error) = future.get().fill_asyncio(py, &waiter) {
            report(py, "completing an asyncio future failed", error);
        }
    }
    Ok(())
}
