//! Runs attempts in threads of this process. Python creates the threads in `hustings._runner.threads`. While a task
//! runs, its thread has no native frames on its stack, so the interpreter can end it at exit.

use super::answer::Answer;
use super::attempt::Attempt;
use super::runtime::{self, generation};
use hustings_core::config::Config;
use hustings_core::ids::FunctionHash;
use hustings_core::messages::Progress;
use hustings_core::proto::RunnerStack;
use hustings_core::state::command::Function;
use hustings_node::platform::lock;
use hustings_node::runner::frame::{Kept, Source};
use hustings_node::runner::thread_slot::{Interrupt, ThreadSlot, Threads, Work};
use pyo3::exceptions::PyRuntimeError;
use pyo3::ffi;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyBytes;
use std::collections::HashMap;
use std::ffi::c_long;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

const MODULE: &str = "hustings._runner.threads";

/// The threads of one node.
#[derive(Clone)]
pub(super) struct NodeThreads(Arc<Shared>);

struct Shared {
    node: String,
    payload_limit: usize,
    allow_pickle: bool,
    functions: Mutex<HashMap<FunctionHash, Py<PyAny>>>,
    kept: Mutex<Kept>,
}

impl NodeThreads {
    pub(super) fn shared(node: &str, config: &Config, allow_pickle: bool) -> Arc<dyn Threads> {
        let (node, payload_limit) = (node.to_owned(), config.limits.blob_bytes as usize);
        let (functions, kept) = Default::default();
        let shared = Shared { node, payload_limit, allow_pickle, functions, kept };
        Arc::new(NodeThreads(Arc::new(shared)))
    }
}

impl Threads for NodeThreads {
    fn start(&self, seat: Arc<ThreadSlot>) -> Result<(), String> {
        let started = runtime::visit(|py| {
            super::stacks::prepare(py)?;
            let shared = self.0.clone();
            let (work, generation) = (Mutex::default(), generation());
            let failed_to_load = AtomicBool::new(false);
            let seat = ThreadSeat { seat, shared, work, failed_to_load, generation };
            let seat = Py::new(py, seat)?;
            py.import(MODULE)?.call_method1("start", (seat,)).map(drop)
        });
        match started {
            Some(started) => started.map_err(|error| error.to_string()),
            None => Err("the interpreter ends".to_owned()),
        }
    }

    fn stack(&self, thread: u64, is_sample: bool) -> Option<RunnerStack> {
        super::stacks::take(thread, None, is_sample)
    }

    fn interrupt(&self, seat: &ThreadSlot, seq: u64, why: Interrupt) {
        let interrupted = runtime::visit(|py| -> PyResult<()> {
            let thread = seat.control().thread;
            let is_cancelled = why == Interrupt::Cancelled;
            let interrupt = py.import(MODULE)?.getattr("interrupt")?;
            if interrupt.call1((thread, seq, is_cancelled))?.is_truthy()? {
                return Ok(());
            }
            let error = timeout_error(py)?;
            let mut control = seat.control();
            if control.seq == seq {
                control.raised = raise_in(control.thread, error);
            }
            Ok(())
        });
        // If the interrupt fails, the thread is abandoned one second later.
        drop(interrupted);
    }
}

impl Shared {
    /// A function that was loaded before; all threads of the node share it.
    fn known(&self, py: Python<'_>, function: &Function) -> Option<Py<PyAny>> {
        lock(&self.functions).get(&function.hash).map(|known| known.clone_ref(py))
    }

    fn load(&self, py: Python<'_>, function: &Function) -> PyResult<Py<PyAny>> {
        let (reference, pickled) = match Source::from(&function.source) {
            Source::Reference(text) => (Some(text), None),
            Source::Pickled(body) => (None, Some(PyBytes::new(py, body))),
        };
        // Not under the lock, since this runs code of a module.
        let arguments = (function.name.as_str(), reference, pickled);
        let loaded =
            py.import("hustings._runner.loading")?.call_method1("load_function", arguments)?;
        let mut functions = lock(&self.functions);
        if lock(&self.kept).add(function.source.size()) {
            functions.clear();
        }
        Ok(functions.entry(function.hash).or_insert(loaded.unbind()).clone_ref(py))
    }
}

fn timeout_error(py: Python<'_>) -> PyResult<&Bound<'_, PyAny>> {
    static CLASS: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    CLASS.import(py, "hustings.errors", "TaskTimeoutError")
}

/// Raises `error` in a thread as soon as the thread runs Python code. Replaces an earlier exception that has not
/// arrived yet. Returns false if there is no such thread.
fn raise_in(thread: u64, error: &Bound<'_, PyAny>) -> bool {
    // SAFETY: this thread holds the GIL, as `error` shows. The call takes its own reference and runs no Python code.
    unsafe { ffi::PyThreadState_SetAsyncExc(thread as c_long, error.as_ptr()) == 1 }
}

/// The interface of a thread that runs attempts. Its own thread uses it; a task may call some methods from other
/// threads.
#[pyclass(frozen, module = "hustings._core")]
pub(super) struct ThreadSeat {
    seat: Arc<ThreadSlot>,
    shared: Arc<Shared>,
    work: Mutex<Option<Work>>,
    /// True if the function of the present attempt could not be loaded.
    failed_to_load: AtomicBool,
    generation: u32,
}

#[pymethods]
impl ThreadSeat {
    /// The name of the thread.
    #[getter]
    fn name(&self) -> String {
        self.seat.name()
    }

    /// The name of the node.
    #[getter]
    fn node(&self) -> &str {
        &self.shared.node
    }

    /// An environment variable of the node's runners.
    fn told(&self, variable: &str) -> Option<String> {
        self.seat.told(variable)
    }

    /// Maximum size of a result in bytes.
    #[getter]
    fn payload_limit(&self) -> usize {
        self.shared.payload_limit
    }

    /// True if the node unpickles.
    #[getter]
    fn allow_pickle(&self) -> bool {
        self.shared.allow_pickle
    }

    /// The number of the present attempt; 0 if there is none.
    #[getter]
    fn seq(&self) -> u64 {
        lock(&self.work).as_ref().map_or(0, |work| work.seq)
    }

    /// Registers the calling thread: `thread` is Python's id for it, `native` the system's.
    fn begin(&self, thread: u64, native: u32) {
        let mut control = self.seat.control();
        (control.thread, control.native) = (thread, native);
        super::pauses::begin_thread(&self.seat);
    }

    /// Blocks until there is an attempt. Returns its encoded arguments and its description. `None`: the thread
    /// must end.
    #[allow(clippy::type_complexity, reason = "a tuple of Python's")]
    fn next<'py>(
        &self,
        py: Python<'py>,
    ) -> PyResult<Option<(Bound<'py, PyAny>, Bound<'py, PyAny>)>> {
        let work = self.seat.try_next().or_else(|| py.detach(|| self.seat.next()));
        let Some(work) = work else { return Ok(None) };
        let Attempt { payload, info } = Attempt::new(py, work.assignment(), work.gpus())?;
        *lock(&self.work) = Some(work);
        Ok(Some((payload, info)))
    }

    /// The function of the present attempt.
    fn function(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let work = lock(&self.work).as_ref().map(|work| (work.function(), work.seq));
        let (function, seq) = work.ok_or_else(|| PyRuntimeError::new_err("no attempt is here"))?;
        if let Some(known) = self.shared.known(py, &function) {
            return Ok(known);
        }
        self.seat.loading(seq, false);
        let loaded = self.shared.load(py, &function);
        self.seat.loading(seq, true);
        self.failed_to_load.store(loaded.is_err(), Ordering::Relaxed);
        loaded
    }

    /// Treats the failure of the present attempt as one to load its function, so that other nodes get the task.
    fn decline(&self) {
        self.failed_to_load.store(true, Ordering::Relaxed);
    }

    /// Allows interrupts of the present attempt. One that came earlier was only noted: see `is_timed_out`.
    fn expose(&self) {
        self.seat.control().seq = self.seq();
    }

    /// Raises an exception of this class in the thread, if it still runs the attempt `seq`.
    fn raise_in_attempt(&self, seq: u64, class: &Bound<'_, PyAny>) {
        let mut control = self.seat.control();
        if control.seq == seq {
            control.raised = raise_in(control.thread, class);
        }
    }

    /// Ends interrupts of the present attempt. Returns True if one last `TaskTimeoutError` will arrive at once.
    fn shield(&self, py: Python<'_>) -> PyResult<bool> {
        if self.generation != generation() {
            // The task forked, and the child process returned here. Only the parent may report.
            hustings_node::platform::own_process::exit_at_once();
        }
        let error = timeout_error(py)?;
        let mut control = self.seat.control();
        control.seq = 0;
        // An earlier exception may have arrived or not. It must not be withdrawn: CPython 3.11 would leave a flag set,
        // and a debugger that traces the thread would hang. So exactly one more exception is raised, and the thread
        // waits for it.
        Ok(std::mem::take(&mut control.raised) && raise_in(control.thread, error))
    }

    /// Ends the attempt.
    fn end(&self, answer: Answer<'_>) -> PyResult<()> {
        let Some(work) = lock(&self.work).take() else { return Ok(()) };
        let seq = work.seq;
        let loaded = !self.failed_to_load.swap(false, Ordering::Relaxed);
        let limit = self.shared.payload_limit;
        let spec = work.assignment().spec.clone();
        let marks = answer.marks();
        answer.read(&spec, limit, loaded, |result| self.seat.end(seq, &result, marks))
    }

    /// True if the attempt with this fencing token was cancelled.
    fn is_cancelled(&self, fencing_token: u64) -> bool {
        self.is_unwanted(Some(fencing_token), Interrupt::Cancelled)
    }

    /// True if the present attempt exceeded its timeout.
    #[getter]
    fn is_timed_out(&self) -> bool {
        self.is_unwanted(None, Interrupt::TimedOut)
    }

    /// Reports the progress of the attempt with this fencing token.
    fn progress(&self, fencing_token: u64, done: f64, total: f64, note: String) {
        if self.seq_of(Some(fencing_token)).is_some() {
            self.seat.progress(Progress { done, total, note });
        }
    }

    /// Reports that the function of the attempt with this fencing token is called.
    fn started(&self, fencing_token: u64) {
        self.seat.started(fencing_token);
    }

    /// Reports that the thread ends.
    fn leave(&self) {
        self.seat.leave();
    }
}

impl ThreadSeat {
    fn seq_of(&self, fencing_token: Option<u64>) -> Option<u64> {
        let work = lock(&self.work);
        let work = work.as_ref()?;
        let token = work.assignment().token;
        fencing_token.is_none_or(|asked| asked == token.0).then_some(work.seq)
    }

    fn is_unwanted(&self, fencing_token: Option<u64>, why: Interrupt) -> bool {
        let unwanted = self.seat.control().unwanted;
        self.seq_of(fencing_token).is_some_and(|seq| unwanted == Some((seq, why)))
    }
}
