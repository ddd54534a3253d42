//! The runner process: a loop that reads frames and calls two Python functions, and a watchdog that kills the runner
//! when its node is gone.
//!
//! The loop holds the GIL while it executes and releases it only for blocking reads and long writes. The watchdog is a
//! native thread that never needs the GIL, so it works even if a task holds the GIL in an endless loop.

use super::arguments::parse_codec;
use super::buffers::{Buffer, memory};
use super::outlet::{Line, Outlet};
use super::runner_values;
use super::shared_runner::{LINE, SharedRun, WHILE_IDLE};
use bytes::Bytes;
use hustings_core::config::Config;
use hustings_core::ids::{BlobRef, FunctionHash};
use hustings_core::task::Marks;
use hustings_core::task::{Assignment, Codec, Retry, TaskSpec};
use hustings_node::content::region::LEAST;
use hustings_node::platform::lock;
use hustings_node::platform::process_tree::{self, Program};
use hustings_node::platform::runners::{self, Channel, Home, NodeWatch};
use hustings_node::runner::batch::RunnerEnd;
use hustings_node::runner::frame::{self, Frame, Kept, Load, PROTOCOL, Run, RunResult, Source};
use pyo3::exceptions::{PyConnectionError, PyRuntimeError};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{IntoPyDict, PyBytes, PyDict, PyString, PyTuple};
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use uuid::Uuid;

/// Maximum size of a pickled exception in bytes, since failures are stored in the log.
const MAX_PICKLED: usize = 64 << 10;
/// Maximum lengths of a failure's texts in bytes; `_runner/execution.py` uses the same limits.
const MAX_TYPE_NAME: usize = 512;
const MAX_MESSAGE: usize = 4 << 10;
const MAX_TRACEBACK: usize = 64 << 10;
/// In the place of the time until a retry: the task waits for its journal.
const SUSPENDED: i64 = -2;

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
    let found = process_tree::find(std::process::id(), &[], process_tree::ticks(duration(seconds)));
    found.into_iter().map(|program| (program.pid, program.started)).collect()
}

/// Kills these programs, and those in `found` with all their descendants.
#[pyfunction]
pub(crate) fn end_programs(py: Python<'_>, seconds: f64, found: Vec<(u32, u64)>) {
    let found: Vec<_> = found.iter().map(|&(pid, started)| Program { pid, started }).collect();
    py.detach(|| {
        process_tree::end(std::process::id(), &found, process_tree::ticks(duration(seconds)))
    });
}

fn duration(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or_default()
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
            runner.receive(py, run.hash, Received::new(py, &run)?)?;
        }
        while let Some(wait) = WHILE_IDLE.get().filter(|_| !line.is_readable()) {
            wait.call1(py, (line.descriptor(),))?;
        }
        let earlier = lock(&line.backlog).pop_front();
        let (hash, received) = {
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
                Frame::Run(run) => (run.hash, Received::new(py, &run)?),
                // For a reader of an earlier run.
                Frame::Taken { .. } => continue,
                Frame::Interrupt { seq, may_not_wait } => {
                    drop(guard);
                    runner.shared(py)?.call_method1("interrupt", (seq, may_not_wait))?;
                    continue;
                }
                Frame::Ready { .. }
                | Frame::Beat
                | Frame::Started { .. }
                | Frame::Paused { .. }
                | Frame::Spent { .. }
                | Frame::Want { .. }
                | Frame::Place { .. }
                | Frame::Piece { .. }
                | Frame::Fetched { .. }
                | Frame::CanBatch { .. }
                | Frame::Loading { .. }
                | Frame::Done { .. }
                | Frame::Placed { .. }
                | Frame::Marked { .. }
                | Frame::Waiting { .. }
                | Frame::Item { .. } => {
                    return Err(PyRuntimeError::new_err("the node sent a runner's frame"));
                }
            }
        };
        runner.receive(py, hash, received)?;
    }
}

/// The data of a run for Python. It owns its data, because the socket is read further while the task runs.
pub(super) struct Attempt<'py> {
    spec: Arc<TaskSpec>,
    slots: u32,
    has_gpus: bool,
    pub(super) codec: Bound<'py, PyString>,
    /// `bytes`, or another buffer.
    pub(super) payload: Bound<'py, PyAny>,
    pub(super) info: Bound<'py, PyDict>,
}

/// A run without its large values.
struct Received<'py> {
    seq: u64,
    assignment: Assignment,
    payload: Bound<'py, PyBytes>,
    gpus: String,
}

impl<'py> Received<'py> {
    fn new(py: Python<'py>, run: &Run<'_>) -> PyResult<Self> {
        let (assignment, payload) =
            (run.assignment().map_err(io::Error::from)?, PyBytes::new(py, run.payload));
        Ok(Received { seq: run.seq, assignment, payload, gpus: run.gpus.to_owned() })
    }

    /// Asks the node for the large values.
    fn complete(self, py: Python<'py>, line: &Line) -> PyResult<Attempt<'py>> {
        let mut count = 0;
        Attempt::with_values(py, &self.assignment, self.payload, &self.gpus, |blob, _, role| {
            count += 1;
            let is_writable = matches!(role, Role::Part | Role::Input(Codec::Pickle));
            runner_values::fetch(py, line, (self.seq, count - 1), blob, is_writable)
        })
    }
}

/// The role of a large value in its task.
#[derive(Clone, Copy)]
enum Role {
    Arguments,
    Part,
    Input(Codec),
}

impl<'py> Attempt<'py> {
    /// An attempt in the process of its node, whose task has the contents of its large values.
    pub(super) fn new(py: Python<'py>, assignment: &Assignment, gpus: &str) -> PyResult<Self> {
        let spec = &assignment.spec;
        let payload = PyBytes::new(py, if spec.blob.is_none() { &spec.payload } else { &[] });
        let attempt = Attempt::with_values(
            py,
            assignment,
            payload,
            gpus,
            |blob, content, role| match role {
                Role::Arguments => Buffer::read_only(py, content.clone()),
                Role::Part => Buffer::writable(py, Some(blob), content),
                Role::Input(codec) => Buffer::of_result(py, (codec, Some(blob)), content),
            },
        )?;
        if let Some(bundle) = &spec.bundle {
            let content = Buffer::read_only(py, bundle.content.clone())?;
            attempt.info.set_item(intern!(py, "bundle"), (bundle.blob.id.to_string(), content))?;
        }
        Ok(attempt)
    }

    /// `large` returns the buffer of each large argument. It is called in the order of [`TaskSpec::blobs`].
    fn with_values(
        py: Python<'py>,
        assignment: &Assignment,
        payload: Bound<'py, PyBytes>,
        gpus: &str,
        mut large: impl FnMut(BlobRef, &Bytes, Role) -> PyResult<Bound<'py, PyAny>>,
    ) -> PyResult<Self> {
        let Assignment { spec, token, attempt, end_by_ms } = assignment;
        let codec = codec_name(py, spec.codec);
        let info = usual_info(py)?.copy()?;
        let mut text = Uuid::encode_buffer();
        let task_id = Uuid::from_u128(spec.id.0).hyphenated().encode_lower(&mut text);
        info.set_item(intern!(py, "task_id"), &*task_id)?;
        info.set_item(intern!(py, "attempt"), attempt)?;
        info.set_item(intern!(py, "fencing_token"), token.0)?;
        info.set_item(intern!(py, "codec"), codec)?;
        for (name, ms) in
            [(intern!(py, "timeout_s"), spec.timeout_ms), (intern!(py, "end_by"), *end_by_ms)]
        {
            if ms > 0 {
                info.set_item(name, ms as f64 / 1000.0)?;
            }
        }
        if let Some(dedup_key) = &spec.dedup_key {
            info.set_item(intern!(py, "key"), &dedup_key.key)?;
        }
        if let Some(trace) = &spec.trace {
            info.set_item(intern!(py, "traceparent"), trace.to_string())?;
        }
        let payload = match spec.own_blob() {
            Some(blob) => large(blob, &spec.payload, Role::Arguments)?,
            None => payload.into_any(),
        };
        if !spec.shared.is_empty() {
            let parts = spec.shared.iter().map(|part| large(part.blob, &part.content, Role::Part));
            info.set_item(intern!(py, "shared"), parts.collect::<PyResult<Vec<_>>>()?)?;
        }
        if !spec.inputs.is_empty() {
            let values =
                spec.inputs.iter().filter_map(|input| Some((input, input.value.as_ref()?)));
            let inputs = values.map(|(input, value)| {
                let body = match value.blob {
                    Some(blob) => large(blob, &value.body, Role::Input(value.codec))?,
                    None => PyBytes::new(py, &value.body).into_any(),
                };
                Ok((input.position, input.name.as_str(), codec_name(py, value.codec), body))
            });
            info.set_item(intern!(py, "inputs"), inputs.collect::<PyResult<Vec<_>>>()?)?;
        }
        let (has_gpus, slots) = (!gpus.is_empty(), spec.needs.as_ref().map_or(1, |n| n.slots));
        if has_gpus {
            info.set_item(intern!(py, "gpus"), gpus)?;
        }
        info.set_item(intern!(py, "depth"), spec.depth())?;
        if spec.codec == Codec::Safe {
            info.set_item(intern!(py, "name"), &spec.function.name)?;
        }
        if let Some(priority) = spec.django_priority {
            info.set_item(intern!(py, "django_priority"), priority)?;
        }
        if spec.has_rate() {
            info.set_item(intern!(py, "has_rate"), true)?;
        }
        if spec.retries > 0 {
            info.set_item(intern!(py, "has_retries"), true)?;
        }
        if spec.concurrency > 0 {
            info.set_item(intern!(py, "concurrency"), spec.concurrency)?;
        }
        if spec.workflow {
            info.set_item(intern!(py, "is_workflow"), true)?;
        }
        if let Some(call) = &spec.cache {
            info.set_item(intern!(py, "keyed_modules"), PyBytes::new(py, &call.modules))?;
        }
        if let Some(lineage) = &spec.lineage {
            let (first, journal) = (lineage.first.to_string(), lineage.journal.to_string());
            info.set_item(intern!(py, "first_id"), first)?;
            info.set_item(intern!(py, "journal_id"), journal)?;
            info.set_item(intern!(py, "cleanup_of"), lineage.cancelled.map(|id| id.to_string()))?;
            let is_replay = lineage.has_suspended || lineage.journal != spec.id;
            info.set_item(intern!(py, "is_replay"), is_replay)?;
            info.set_item(intern!(py, "scheduled_for_ms"), lineage.scheduled_for_ms)?;
        }
        let (spec, codec) = (spec.clone(), codec.clone());
        Ok(Attempt { spec, slots, has_gpus, codec, payload, info })
    }
}

/// The entries that every attempt has, all `None`. A copy is made faster than a new dictionary.
fn usual_info(py: Python<'_>) -> PyResult<&Bound<'_, PyDict>> {
    static INFO: PyOnceLock<Py<PyDict>> = PyOnceLock::new();
    let names = [
        "task_id",
        "attempt",
        "fencing_token",
        "codec",
        "timeout_s",
        "end_by",
        "key",
        "traceparent",
        "depth",
    ];
    let make = || names.map(|name| (PyString::intern(py, name), py.None())).into_py_dict(py);
    Ok(INFO.get_or_try_init(py, || make().map(Bound::unbind))?.bind(py))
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
    batch: Option<RunnerEnd>,
    /// The frame of the next run, if it was taken from a batch.
    next: Option<Vec<u8>>,
    /// The name and the content of the bundle that all attempts of this runner have.
    bundle: Option<(String, Bound<'py, PyAny>)>,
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
    fn receive(&mut self, py: Python<'py>, hash: FunctionHash, run: Received<'py>) -> PyResult<()> {
        let (seq, spec) = (run.seq, &run.assignment.spec);
        if let Some(blob) = spec.bundle_blob().filter(|_| self.bundle.is_none()) {
            let last = spec.blobs().count() as u64 - 1;
            let content = runner_values::fetch(py, &self.line, (seq, last), blob, false)?;
            self.bundle = Some((blob.id.to_string(), content));
        }
        let attempt = run.complete(py, &self.line)?;
        self.run(py, seq, hash, &attempt)
    }

    fn run(
        &mut self,
        py: Python<'py>,
        seq: u64,
        hash: FunctionHash,
        attempt: &Attempt<'py>,
    ) -> PyResult<()> {
        let (codec, spec) = (&attempt.codec, &attempt.spec);
        if attempt.has_gpus || attempt.slots != self.slots {
            let given = (attempt.slots, attempt.info.get_item(intern!(py, "gpus"))?);
            py.import("hustings._runner.process")?.call_method1("provide", given)?;
            self.slots = attempt.slots;
        }
        let (answer, loaded) = match self.function(py, seq, hash, attempt) {
            Ok(function) if spec.share().is_some() => {
                let run = SharedRun { line: self.line.clone(), seq, spec: spec.clone() };
                let call = (function, codec, &attempt.payload, &attempt.info, run);
                return self.shared(py)?.call_method1(intern!(py, "start"), call).map(drop);
            }
            Ok(function) => (self.call(py, function, seq, attempt), true),
            Err(error) => (Err(error), false),
        };
        match answer {
            Ok(answer) => self.answer(py, seq, &answer, spec, loaded),
            Err(error) => {
                let (type_name, message) = describe(py, &error);
                // If the function could not be loaded, its traceback helps.
                let value = error.into_value(py);
                let answer = py
                    .import("hustings._runner")
                    .and_then(|m| m.call_method1("describe_failure", (value, codec)))
                    .and_then(|answer| Ok(answer.cast_into::<PyTuple>()?));
                match answer {
                    Ok(answer) => self.answer(py, seq, &answer, spec, loaded),
                    Err(_) => {
                        let classes = [type_name.as_str(), "builtins.Exception"];
                        let retry = spec.retry_after(&classes);
                        let result = failure(&type_name, &message, loaded, retry);
                        self.line.send(py, &Frame::Done { seq, result })
                    }
                }
            }
        }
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
    ) -> PyResult<Bound<'py, PyTuple>> {
        let outlet = Py::new(py, Outlet::new(self.line.clone(), seq))?;
        let Attempt { codec, payload, info, .. } = attempt;
        let answer = self.call.call1((function, codec, payload, info, outlet));
        self.line.end_copy();
        self.home.restore();
        Ok(answer?.cast_into::<PyTuple>()?)
    }

    fn function(
        &mut self,
        py: Python<'py>,
        seq: u64,
        hash: FunctionHash,
        Attempt { spec, info, .. }: &Attempt<'py>,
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
        if is_timed {
            self.line.send(py, &Frame::Loading { seq, is_over: false })?;
        }
        if let Some((name, content)) = unprepared {
            let client = spec.parent.is_none().then_some(submitter);
            py.import("hustings._runner")?.call_method1("use_bundle", (name, content, client))?;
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
        } else if is_timed {
            // The first arguments and the first workflow import modules too.
            info.set_item(intern!(py, "is_loading"), true)?;
        }
        *function = Function::Callable(callable.clone_ref(py));
        Ok(callable)
    }

    fn answer(
        &mut self,
        py: Python<'py>,
        seq: u64,
        answer: &Bound<'py, PyTuple>,
        spec: &TaskSpec,
        loaded: bool,
    ) -> PyResult<()> {
        send_answer(&self.line, (seq, spec), answer, loaded, |result| {
            self.next = self.batch.as_mut().and_then(|batch| batch.advance(seq, result));
            self.next.is_some()
        })?;
        if self.next.is_some() { Ok(()) } else { self.line.flush(py) }
    }
}

/// Queues the answer of a run for the node, unless `is_stored` takes it.
pub(super) fn send_answer(
    line: &Line,
    (seq, spec): (u64, &TaskSpec),
    answer: &Bound<'_, PyTuple>,
    loaded: bool,
    is_stored: impl FnOnce(RunResult<'_>) -> bool,
) -> PyResult<()> {
    let (py, body, marks) = (answer.py(), answer.get_item(2)?, marks_of(answer)?);
    if marks != Marks::NONE {
        line.queue(&Frame::Marked { seq, marks })?;
    }
    let is_small = body.cast::<PyBytes>().is_ok_and(|body| body.as_bytes().len() <= LEAST);
    if !is_small && answer.get_item(0)?.is_truthy()? {
        let pieces = runner_values::pieces_of(&body)?;
        if pieces.iter().map(|piece| piece.len_bytes()).sum::<usize>() <= line.payload_limit {
            let codec = parse_codec(py, answer.get_item(1)?.cast::<PyString>()?.to_str()?)?;
            return runner_values::deliver(
                py,
                line,
                (seq, codec),
                &pieces,
                spec.checksummed_result,
            );
        }
    }
    read_answer(py, answer, spec, line.payload_limit, loaded, |result| {
        // The result must follow its marks, and the notice that the runner is spent, through the socket.
        match marks == Marks::NONE && !line.is_spent.load(Ordering::Relaxed) && is_stored(result) {
            true => Ok(()),
            false => line.queue(&Frame::Done { seq, result }),
        }
    })?
}

/// The marks of a successful answer of `call`, which has them in the place of the time until a retry.
pub(super) fn marks_of(answer: &Bound<'_, PyTuple>) -> PyResult<Marks> {
    let last = answer.get_borrowed_item(7)?;
    match last.is_none() || !answer.get_item(0)?.is_truthy()? {
        true => Ok(Marks::NONE),
        false => last.extract().map(Marks),
    }
}

/// Converts the result of `call` and passes it to `hear`. `answer` is `(ok, codec, body, type_name, message, traceback,
/// classes, retry_in_ms)`; a negative time is [`SUSPENDED`], or means that no retry can help. `loaded` is false if the
/// function could not be loaded and was not called.
pub(super) fn read_answer<R>(
    py: Python<'_>,
    answer: &Bound<'_, PyTuple>,
    spec: &TaskSpec,
    payload_limit: usize,
    loaded: bool,
    hear: impl FnOnce(RunResult<'_>) -> R,
) -> PyResult<R> {
    let ok: bool = answer.get_item(0)?.extract()?;
    let given = answer.get_item(2)?;
    let joined;
    let body = match given.cast::<PyBytes>() {
        Ok(body) => body.as_bytes(),
        Err(_) => {
            joined =
                runner_values::pieces_of(&given)?.iter().map(memory).collect::<Vec<_>>().concat();
            &joined
        }
    };
    if ok {
        let codec = parse_codec(py, answer.get_item(1)?.cast::<PyString>()?.to_str()?)?;
        if body.len() > payload_limit {
            let message = format!(
                "the result is {} bytes, the limit is {payload_limit} (limits.blob_bytes)",
                body.len()
            );
            // The function has done its work, and another result would be as large.
            return Ok(hear(failure(
                "hustings.PayloadTooLargeError",
                &message,
                true,
                Retry::Never,
            )));
        }
        return Ok(hear(RunResult::Value { codec, body }));
    }
    let pickled = if body.len() > MAX_PICKLED { &[] } else { body };
    let (type_name, message) = (text(&answer.get_item(3)?)?, text(&answer.get_item(4)?)?);
    let traceback = text(&answer.get_item(5)?)?;
    let retry = match answer.get_item(7)?.extract::<Option<i64>>()? {
        Some(SUSPENDED) => Retry::Suspended,
        Some(ms) => u64::try_from(ms).map_or(Retry::Never, Retry::In),
        None if spec.retry_rules.is_none() => Retry::AfterBackoff,
        None => match answer.get_item(6)?.extract::<Vec<String>>()? {
            // The task itself asked for another attempt.
            classes if classes.is_empty() => Retry::AfterBackoff,
            classes => spec.retry_after(&classes),
        },
    };
    Ok(hear(RunResult::Failure {
        type_name: cut(&type_name, MAX_TYPE_NAME),
        message: cut(&message, MAX_MESSAGE),
        traceback: cut(&traceback, MAX_TRACEBACK),
        pickled,
        loaded,
        retry,
    }))
}

fn failure<'a>(type_name: &'a str, message: &'a str, loaded: bool, retry: Retry) -> RunResult<'a> {
    RunResult::Failure {
        type_name: cut(type_name, MAX_TYPE_NAME),
        message: cut(message, MAX_MESSAGE),
        traceback: "",
        pickled: &[],
        loaded,
        retry,
    }
}

pub(super) fn codec_name(py: Python<'_>, codec: Codec) -> &Bound<'_, PyString> {
    match codec {
        Codec::Json => intern!(py, "json"),
        Codec::Pickle => intern!(py, "pickle"),
        Codec::Safe => intern!(py, "safe"),
    }
}

/// A Python string as valid UTF-8; surrogates are replaced.
fn text(value: &Bound<'_, PyAny>) -> PyResult<String> {
    Ok(value.cast::<PyString>()?.to_string_lossy().into_owned())
}

/// The class and text of an exception that `_runner/execution.py` did not handle.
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

/// At most `limit` bytes of `text`, in whole characters.
fn cut(text: &str, limit: usize) -> &str {
    let mut end = limit.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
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
