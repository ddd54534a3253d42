//! Gives back a task's slot while the task waits for other tasks that it submitted.

use super::errors::raise;
use super::runtime::SLICE;
use hustings_core::error::Error;
use hustings_node::net::local_socket::{PAUSE, RESUME, SOCKET_VARIABLE, WAITS, YES};
use hustings_node::platform::lock;
use hustings_node::platform::sockets::{BlockingStream, dial};
use hustings_node::runner::thread_slot::ThreadSlot;
use pyo3::prelude::*;
use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, mpsc};
use std::time::Duration;

/// A shorter wait keeps the slot, since giving it back would cost more.
pub(super) const PATIENCE: Duration = Duration::from_millis(2);

/// The connection of a runner process to its node.
static RUNNER: OnceLock<Mutex<Line>> = OnceLock::new();
/// Number of futures that coroutines in this process wait for.
static AWAITED: AtomicUsize = AtomicUsize::new(0);

/// Frees the part of a slot that the calling code has. Returns the function that takes it again; `None` unless the
/// runner is shared now.
static SHARED_WAIT: OnceLock<Py<PyAny>> = OnceLock::new();

thread_local! {
    /// Set in a thread that runs tasks inside the node's process.
    static SEAT: RefCell<Option<Arc<TaskThread>>> = const { RefCell::new(None) };
}

/// A thread that runs tasks, with the number of pauses of its task.
pub(super) struct TaskThread {
    slot: Arc<ThreadSlot>,
    pauses: Mutex<usize>,
}

pub(super) struct Line {
    door: String,
    socket: Option<BlockingStream>,
    /// Number of waiting threads.
    waiters: usize,
    /// True until the node says that the task may continue.
    owed: bool,
}

/// Marks this process as a runner.
pub(super) fn begin_runner() {
    if let Ok(door) = std::env::var(SOCKET_VARIABLE) {
        let line = Line { door, socket: None, waiters: 0, owed: false };
        let _ = RUNNER.set(Mutex::new(line));
    }
}

#[pyfunction]
pub(super) fn on_shared_wait(begin: Py<PyAny>) {
    SHARED_WAIT.get_or_init(|| begin);
}

pub(super) fn begin_shared_wait(py: Python<'_>) -> PyResult<Option<Py<PyAny>>> {
    let end = SHARED_WAIT.get().map(|begin| begin.call0(py)).transpose()?;
    Ok(end.filter(|end| !end.is_none(py)))
}

/// Marks this thread as one that runs tasks.
pub(super) fn begin_thread(seat: &Arc<ThreadSlot>) {
    let thread = TaskThread { slot: seat.clone(), pauses: Mutex::new(0) };
    SEAT.with(|here| *here.borrow_mut() = Some(Arc::new(thread)));
}

/// True if a task runs here whose slot can be given back.
#[pyfunction]
pub(super) fn is_in_task() -> bool {
    RUNNER.get().is_some() || SEAT.with(|seat| seat.borrow().is_some())
}

impl Line {
    /// Sends a request; the caller must read the answer.
    fn say(&mut self, what: u8) -> io::Result<()> {
        if self.socket.is_none() {
            let mut socket = dial(&self.door)?;
            socket.write_all(&[WAITS])?;
            socket.set_read_timeout(Some(SLICE))?;
            self.socket = Some(socket);
        }
        self.socket.as_mut().ok_or(io::ErrorKind::NotConnected)?.write_all(&[what])
    }

    /// The next byte; `None` after a short timeout.
    fn hear(&mut self) -> io::Result<Option<u8>> {
        let mut byte = [0];
        let socket = self.socket.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        match socket.read_exact(&mut byte) {
            Ok(()) => Ok(Some(byte[0])),
            Err(error) => match error.kind() {
                io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted => Ok(None),
                _ => Err(error),
            },
        }
    }

    /// Reads the node's permission to continue, if it has arrived. Returns false if it has not.
    fn settle(&mut self) -> io::Result<bool> {
        if self.owed && self.hear()? == Some(YES) {
            self.owed = false;
        }
        Ok(!self.owed)
    }

    /// Adds a waiting thread. Returns the maximum number of waiting tasks if it is exceeded.
    fn pause(&mut self) -> io::Result<Option<usize>> {
        self.waiters += 1;
        if self.waiters > 1 {
            return Ok(None);
        }
        self.say(PAUSE)?;
        loop {
            match self.hear()? {
                None => {}
                Some(YES) => return Ok(None),
                Some(_) => {
                    let mut most = Vec::with_capacity(4);
                    while most.len() < 4 {
                        most.extend(self.hear()?);
                    }
                    self.waiters -= 1;
                    return Ok(Some(most.iter().rev().fold(0, |n, b| (n << 8) | usize::from(*b))));
                }
            }
        }
    }

    fn resume(&mut self) -> io::Result<()> {
        self.waiters -= 1;
        if self.waiters == 0 {
            self.say(RESUME)?;
            self.owed = true;
        }
        Ok(())
    }
}

/// A slot that was given back.
pub(super) enum Pause {
    Runner(&'static Mutex<Line>),
    Thread(Arc<TaskThread>),
    Shared(Py<PyAny>),
}

fn lost(error: io::Error) -> PyErr {
    raise(Error::Runner { problem: format!("the node does not answer: {error}") })
}

fn too_many(most: usize) -> PyErr {
    raise(Error::TooManyParents { most })
}

impl Pause {
    /// Calls `wait` while the slot of the task that runs here is given back.
    pub(super) fn during<T>(py: Python<'_>, wait: impl FnOnce() -> PyResult<T>) -> PyResult<T> {
        let pause = Pause::begin(py)?;
        let waited = wait();
        if let Some(pause) = pause {
            pause.end(py, waited.is_ok())?;
        }
        waited
    }

    /// Gives back the slot of the task that runs here.
    fn begin(py: Python<'_>) -> PyResult<Option<Pause>> {
        if let Some(seat) = SEAT.with(|seat| seat.borrow().clone()) {
            let paused = py.detach(|| {
                let mut pauses = lock(&seat.pauses);
                seat.slot.pause().map(|()| *pauses += 1)
            });
            paused.map_err(too_many)?;
            return Ok(Some(Pause::Thread(seat)));
        }
        if let Some(end) = begin_shared_wait(py)? {
            return Ok(Some(Pause::Shared(end)));
        }
        let Some(line) = RUNNER.get() else { return Ok(None) };
        // First read the permission that an earlier, interrupted wait did not read.
        while !py.detach(|| lock(line).settle()).map_err(lost)? {
            py.check_signals()?;
        }
        let refused = py.detach(|| lock(line).pause()).map_err(lost)?;
        refused.map_or(Ok(()), |most| Err(too_many(most)))?;
        Ok(Some(Pause::Runner(line)))
    }

    /// Takes a slot again and waits until there is one. Without `patient`, does not wait, since the task is being
    /// interrupted.
    fn end(self, py: Python<'_>, patient: bool) -> PyResult<()> {
        match self {
            Pause::Shared(end) => drop(end.call0(py)?),
            Pause::Runner(line) => {
                py.detach(|| lock(line).resume()).map_err(lost)?;
                while patient
                    && py.detach(|| lock(line).waiters == 0)
                    && !py.detach(|| lock(line).settle()).map_err(lost)?
                {
                    py.check_signals()?;
                }
            }
            Pause::Thread(seat) => {
                let (told, granted) = mpsc::channel();
                py.detach(|| {
                    let mut pauses = lock(&seat.pauses);
                    *pauses -= 1;
                    // Otherwise the sender is dropped, which ends the wait below.
                    if *pauses == 0 {
                        seat.slot.resume(Box::new(move || told.send(()).unwrap_or_default()));
                    }
                });
                let is_over = |waited| !matches!(waited, Err(mpsc::RecvTimeoutError::Timeout));
                let granted = Mutex::new(granted);
                while patient && !py.detach(|| is_over(lock(&granted).recv_timeout(SLICE))) {
                    py.check_signals()?;
                }
            }
        }
        Ok(())
    }
}

/// Gives back the slot of the present task until `end`, which any thread may call. Does nothing outside of tasks.
#[pyclass(frozen, module = "hustings._core")]
pub(super) struct FreedSlot(Mutex<Option<Pause>>);

#[pymethods]
impl FreedSlot {
    #[new]
    fn new(py: Python<'_>) -> PyResult<Self> {
        Ok(FreedSlot(Mutex::new(Pause::begin(py)?)))
    }

    /// Asks for a slot again, and does not wait for it.
    fn end(&self, py: Python<'_>) -> PyResult<()> {
        let pause = lock(&self.0).take();
        pause.map_or(Ok(()), |pause| pause.end(py, false))
    }
}

/// Counts a future that a coroutine of a task waits for, until this is dropped.
pub(super) struct Awaited;

impl Awaited {
    pub(super) fn begin() -> Option<Self> {
        is_in_task().then(|| {
            AWAITED.fetch_add(1, Ordering::Relaxed);
            Awaited
        })
    }
}

impl Drop for Awaited {
    fn drop(&mut self) {
        AWAITED.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Number of futures that coroutines of this process's tasks wait for.
#[pyfunction]
pub(super) fn awaited_futures() -> usize {
    AWAITED.load(Ordering::Relaxed)
}

/// Calls `wait()` while the slot of the present task is given back.
#[pyfunction]
pub(super) fn call_paused<'py>(
    py: Python<'py>,
    wait: &Bound<'py, PyAny>,
) -> PyResult<Bound<'py, PyAny>> {
    Pause::during(py, || wait.call0())
}
