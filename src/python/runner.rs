//! The runner process: a loop that reads frames and calls two Python functions, and a watchdog that kills the runner
//! when its node is gone.
//!
//! The loop holds the GIL while it executes and releases it only for blocking reads and long writes. The watchdog is a
//! native thread that never needs the GIL, so it works even if a task holds the GIL in an endless loop.

use super::answer::{Answer, failure};
use super::attempt::{Attempt, Role};
use super::outlet::{Line, Outlet};
use super::runner_values;
use super::shared_runner::{LINE, SharedRun, WHILE_IDLE};
use hustings_core::config::Config;
use hustings_core::ids::FunctionHash;
use hustings_core::task::{Assignment, Codec, LastTask, TaskSpec};
use hustings_node::platform::lock;
use hustings_node::platform::process_tree::{self, Program};
use hustings_node::platform::runners::{self, Channel, Home, NodeWatch};
use hustings_node::runner::batch::RunnerEnd;
use hustings_node::runner::frame::{self, Frame, Kept, Load, PROTOCOL, Run, Source};
use pyo3::exceptions::{PyConnectionError, PyRuntimeError};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The frame loop of a runner process, on file descriptor 0. Returns when the node closes it.
#[pyfunction]
pub(crate) fn run_runner(
    py: Python<'_>,
    load_function: Bound<'_, PyAny>,
    call: Bound<'_, PyAny>,
    set_up: Bound<'_, PyAny>,
) -> PyResult<()> {
    let socket = runners::take_channel()?.ok_or_else(|| {
        PyRuntimeError::new_err(
            "file descriptor 0 is no socket: runners are started by a node, not by hand",
        )
    })?;
    start_watchdog(&socket)?;
    // Without it tasks run all the same, and their stacks are reported as unanswered.
    drop(super::stacks::serve(py));
    super::pauses::begin_runner();
    // Without this memory, attempts come one by one.
    let batch = runners::own_output().and_then(RunnerEnd::new).ok();
    // An error here appears again when a function is loaded, and is reported then.
    drop(set_up.call0());
    let mut runner = RunnerLoop {
        load_function,
        call,
        line: Arc::new(Line::new(socket, payload_limit())?),
        shared: None,
        functions: HashMap::new(),
        kept: Kept::default(),
        last: LastTask::default(),
        batch,
        next: None,
        bundle: None,
        submitter: None,
        slots: 1,
        home: Home::here(),
    };
    // The socket stays open while the interpreter exits: the node and the watchdog kill a runner that has closed it.
    LINE.get_or_init(|| runner.line.clone());
    match serve(py, &mut runner) {
        // The node disappeared during an answer, so there is nothing to report.
        Err(error) if error.is_instance_of::<PyConnectionError>(py) => Ok(()),
        other => other,
    }
}

/// The programs that this process has started within the last `seconds`, with all their descendants.
#[pyfunction]
pub(crate) fn find_programs(seconds: f64) -> Vec<(u32, u64)> {
    let found = process_tree::find(std::process::id(), &[], ticks(seconds));
    found.into_iter().map(|program| (program.pid, program.started)).collect()
}

/// Kills these programs, and those in `found` with all their descendants.
#[pyfunction]
pub(crate) fn end_programs(py: Python<'_>, seconds: f64, found: Vec<(u32, u64)>) {
    let found: Vec<_> = found.iter().map(|&(pid, started)| Program { pid, started }).collect();
    py.detach(|| process_tree::end(std::process::id(), &found, ticks(seconds)));
}

fn ticks(seconds: f64) -> u64 {
    process_tree::ticks(Duration::try_from_secs_f64(seconds).unwrap_or_default())
}

fn serve<'py>(py: Python<'py>, runner: &mut RunnerLoop<'py>) -> PyResult<()> {
    let line = runner.line.clone();
    line.send(py, &Frame::Ready { protocol: PROTOCOL })?;
    if let Some(batch) = &runner.batch {
        line.send(py, &batch.announcement())?;
    }
    loop {
        while let Some(body) = runner.next.take()
            && let Ok(Frame::Run(run)) = frame::decode(&body)
        {
            let received = Received::new(py, &run, &mut runner.last)?;
            runner.receive(py, received)?;
        }
        while let Some(wait) = WHILE_IDLE.get().filter(|_| !line.is_readable()) {
            wait.call1(py, (line.descriptor(),))?;
        }
        let earlier = lock(&line.backlog).pop_front();
        let received = {
            let mut guard = lock(&line.frames);
            let frames = &mut *guard;
            let body = match &earlier {
                Some(body) => Some(&body[..]),
                None => py.detach(|| frames.read_body())?,
            };
            let Some(body) = body else { return Ok(()) };
            match frame::decode(body).map_err(io::Error::from)? {
                Frame::Load(load) => {
                    runner.load(&load);
                    continue;
                }
                Frame::Run(run) => Received::new(py, &run, &mut runner.last)?,
                // For a reader of an earlier run.
                Frame::Taken { .. } => continue,
                Frame::Interrupt { seq, may_not_wait } => {
                    drop(guard);
                    runner.shared(py)?.call_method1("interrupt", (seq, may_not_wait))?;
                    continue;
                }
                _ => return Err(PyRuntimeError::new_err("the node sent a runner's frame")),
            }
        };
        runner.receive(py, received)?;
    }
}

/// A run without its large values.
struct Received<'py> {
    seq: u64,
    hash: FunctionHash,
    assignment: Assignment,
    payload: Bound<'py, PyBytes>,
    gpus: String,
}

impl<'py> Received<'py> {
    fn new(py: Python<'py>, run: &Run<'_>, last: &mut LastTask) -> PyResult<Self> {
        let (assignment, payload) =
            (run.assignment(last).map_err(io::Error::from)?, PyBytes::new(py, run.payload));
        Ok(Received {
            seq: run.seq,
            hash: run.hash,
            assignment,
            payload,
            gpus: run.gpus.to_owned(),
        })
    }
}

/// A function as it was received, or after it was loaded.
enum Function {
    Source { name: String, reference: Option<String>, pickled: Option<Vec<u8>> },
    Callable(Py<PyAny>),
}

struct RunnerLoop<'py> {
    load_function: Bound<'py, PyAny>,
    call: Bound<'py, PyAny>,
    /// The module that runs calls with `concurrency`, once there was one.
    shared: Option<Bound<'py, PyModule>>,
    line: Arc<Line>,
    functions: HashMap<FunctionHash, Function>,
    kept: Kept,
    last: LastTask,
    batch: Option<RunnerEnd>,
    /// The frame of the next run, if it was taken from a batch.
    next: Option<Vec<u8>>,
    /// The name of the bundle that all attempts of this runner have, and its data followed by its archive.
    bundle: Option<(String, Vec<Bound<'py, PyAny>>)>,
    /// The client or parent task for which the files of the bundle were last prepared.
    submitter: Option<u128>,
    /// The number of slots of the last attempt, which sets the number of threads for libraries.
    slots: u32,
    home: Home,
}

impl<'py> RunnerLoop<'py> {
    /// Stores the source of a function. The first run loads it; if that fails, the run fails and the next one tries
    /// again.
    fn load(&mut self, load: &Load<'_>) {
        if self.kept.add(load.source.size()) {
            self.functions.clear();
        }
        let (reference, pickled) = match load.source {
            Source::Reference(text) => (Some(text.to_owned()), None),
            Source::Pickled(blob) => (None, Some(blob.to_vec())),
        };
        let function = Function::Source { name: load.name.to_owned(), reference, pickled };
        self.functions.insert(load.hash, function);
    }

    /// Asks the node for the large values of a run, and runs it.
    fn receive(&mut self, py: Python<'py>, run: Received<'py>) -> PyResult<()> {
        let Received { seq, hash, assignment, payload, gpus } = run;
        let spec = &assignment.spec;
        if let Some(blob) = spec.bundle_blob().filter(|_| self.bundle.is_none()) {
            let fetch =
                |(index, part)| runner_values::fetch(py, &self.line, (seq, index), part, false);
            let parts = (spec.argument_blobs() as u64..).zip(spec.bundle_blobs()).map(fetch);
            self.bundle = Some((blob.id.to_string(), parts.collect::<PyResult<_>>()?));
        }
        let mut count = 0;
        let attempt = &Attempt::with_values(py, &assignment, payload, &gpus, |blob, _, role| {
            count += 1;
            let is_writable = matches!(role, Role::Part | Role::Input(Codec::Pickle));
            runner_values::fetch(py, &self.line, (seq, count - 1), blob, is_writable)
        })?;
        let slots = spec.needs.as_ref().map_or(1, |needs| needs.slots);
        if !gpus.is_empty() || slots != self.slots {
            let given = (slots, attempt.info.getattr(intern!(py, "gpus"))?);
            py.import("hustings._runner.process")?.call_method1("provide", given)?;
            self.slots = slots;
        }
        let (answer, loaded) = match self.function(py, (seq, spec), hash, &attempt.info) {
            Ok(function) if spec.share().is_some() => {
                let run = SharedRun { line: self.line.clone(), seq, spec: spec.clone() };
                let call = (function, &attempt.payload, &attempt.info, run);
                return self.shared(py)?.call_method1(intern!(py, "start"), call).map(drop);
            }
            Ok(function) => (self.call(py, function, seq, attempt), true),
            Err(error) => (Err(error), false),
        };
        let error = match answer {
            Ok(answer) => return self.answer(py, seq, &answer, spec, loaded),
            Err(error) => error,
        };
        let (type_name, message) = describe(py, &error);
        // If the function could not be loaded, its traceback helps.
        let value = error.into_value(py);
        let answer = py
            .import("hustings._runner.failures")
            .and_then(|m| m.call_method1("describe", (value,))?.extract::<Answer<'_>>());
        if let Ok(answer) = answer {
            return self.answer(py, seq, &answer, spec, loaded);
        }
        let retry = spec.retry_after(&[type_name.as_str(), "builtins.Exception"]);
        let result = failure(&type_name, &message, loaded, retry);
        self.line.send(py, &Frame::Done { seq, result })
    }

    fn shared(&mut self, py: Python<'py>) -> PyResult<&Bound<'py, PyModule>> {
        let module =
            self.shared.take().map_or_else(|| py.import("hustings._runner.shared.runner"), Ok)?;
        Ok(self.shared.insert(module))
    }

    fn call(
        &mut self,
        py: Python<'py>,
        function: Py<PyAny>,
        seq: u64,
        attempt: &Attempt<'py>,
    ) -> PyResult<Answer<'py>> {
        let outlet = Py::new(py, Outlet::new(self.line.clone(), seq))?;
        let Attempt { payload, info } = attempt;
        let answer = self.call.call1((function, payload, info, outlet));
        self.line.end_copy();
        self.home.restore();
        answer?.extract()
    }

    fn function(
        &mut self,
        py: Python<'py>,
        (seq, spec): (u64, &TaskSpec),
        hash: FunctionHash,
        info: &Bound<'py, PyAny>,
    ) -> PyResult<Py<PyAny>> {
        let Some(function) = self.functions.get_mut(&hash) else {
            return Err(PyRuntimeError::new_err("the node did not send the function it wants run"));
        };
        let submitter = spec.parent.as_ref().map_or(spec.session.0, |parent| parent.task.0);
        let unprepared = self.bundle.as_ref().filter(|_| self.submitter != Some(submitter));
        if let (Function::Callable(callable), None) = (&*function, unprepared) {
            return Ok(callable.clone_ref(py));
        }
        let is_timed = spec.timeout_ms > 0 || spec.concurrency > 0;
        let imports = matches!(function, Function::Source { .. }) || self.submitter.is_none();
        if is_timed {
            self.line.send(py, &Frame::Loading { seq, is_over: false })?;
        }
        if let Some((name, parts)) = unprepared {
            let client = spec.parent.is_none().then_some(submitter);
            py.import("hustings._runner.loading")?
                .call_method1("use_bundle", (name, parts, client))?;
            self.submitter = Some(submitter);
        }
        let callable = match function {
            Function::Callable(callable) => callable.clone_ref(py),
            Function::Source { name, reference, pickled } => {
                let pickled = pickled.as_ref().map(|blob| PyBytes::new(py, blob));
                self.load_function.call1((&*name, &*reference, pickled))?.unbind()
            }
        };
        // Keep changes that modules made during import, since they are imported only once.
        self.home = Home::here();
        if is_timed && spec.share().is_some() {
            self.line.send(py, &Frame::Loading { seq, is_over: true })?;
        } else if is_timed || imports {
            // The first arguments and the first workflow import modules too.
            info.setattr(intern!(py, "is_loading"), true)?;
        }
        *function = Function::Callable(callable.clone_ref(py));
        Ok(callable)
    }

    fn answer(
        &mut self,
        py: Python<'py>,
        seq: u64,
        answer: &Answer<'py>,
        spec: &TaskSpec,
        loaded: bool,
    ) -> PyResult<()> {
        answer.send(&self.line, (seq, spec), loaded, |marked, result| {
            self.next = self.batch.as_mut().and_then(|batch| batch.advance(seq, marked, result));
            self.next.is_some()
        })?;
        if self.next.is_some() { Ok(()) } else { self.line.flush(py) }
    }
}

/// The class and text of an exception that `_runner/failures.py` did not handle.
fn describe(py: Python<'_>, error: &PyErr) -> (String, String) {
    let class = error.get_type(py);
    let name = class.fully_qualified_name().map_or_else(|_| "Exception".into(), |n| n.to_string());
    let name = if name.contains('.') { name } else { format!("builtins.{name}") };
    let message = match error.value(py).str() {
        Ok(message) => message.to_string_lossy().into_owned(),
        Err(_) => "(its text cannot be shown: __str__ raised)".to_owned(),
    };
    (name, message)
}

fn payload_limit() -> usize {
    let given = std::env::var("HUSTINGS_PAYLOAD_LIMIT").ok().and_then(|text| text.parse().ok());
    given.unwrap_or(Config::default().limits.blob_bytes as usize)
}

/// Starts a thread that kills this runner and all its programs when the node is gone.
fn start_watchdog(socket: &Channel) -> io::Result<()> {
    let node = std::env::var("HUSTINGS_NODE_PID").ok().and_then(|text| text.parse().ok());
    let node = NodeWatch::new(socket, node)?;
    let watch = move || {
        node.wait();
        process_tree::end_with_programs();
    };
    std::thread::Builder::new().name("hustings-watch".into()).stack_size(256 << 10).spawn(watch)?;
    Ok(())
}
