//! The future of a task for Python: awaitable, with the methods of `concurrent.futures.Future`.

use super::arguments::{Seconds, seconds};
use super::client::Client;
use super::client::Home;
use super::errors::raise;
use super::outcome::{self, Decoded};
use super::pauses::{Awaited, begin_shared_wait, is_in_task};
use super::records::{Dict, explanation_dict};
use super::resolver::{self, Job};
use super::runtime::{parse_timeout, process, wait_sliced};
use hustings_core::Convert;
use hustings_core::client::Future as _;
use hustings_core::error::Error;
use hustings_core::messages::Progress;
use hustings_core::proto::DescribeRequest;
use hustings_core::state::output;
use hustings_core::task::{Marks, Outcome};
use hustings_node::client::messages::ExplainResponse;
use hustings_node::client::words::{node_text, task_text};
use hustings_node::client::{Handle, Phase, Settled};
use hustings_node::log::names::name_of;
use hustings_node::platform::lock;
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::{PyRuntimeError, PyTypeError};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyCFunction, PyDict, PyTuple};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Longest time for the cluster to report the state of a task.
const LOOK_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest time for which an error that is known already waits for the id of its retry.
const RETRY_TIMEOUT: Duration = Duration::from_secs(2);
/// A future that is done waits at least this long for its deferred download, since callers expect no timeout then.
const MIN_DOWNLOAD_WAIT: Duration = Duration::from_secs(30);
/// Thirty years.
const FOR_EVER: Duration = Duration::from_secs(1_000_000_000);

/// The future result of a task. Thread-safe. The result is decoded when it is first read.
#[pyclass(frozen, generic, weakref, subclass, module = "hustings._core")]
pub(super) struct Future {
    pub(super) handle: Arc<Handle>,
    pub(super) home: Arc<Home>,
    key: Option<Box<str>>,
    /// True if the future was created from a task's id. Then the cluster is asked for the task's state, and cancelling
    /// a wait does not cancel the task.
    by_id: bool,
    /// Cached, so that each call returns the same object, as in the standard library.
    decoded: PyOnceLock<Decoded>,
    /// True once the cluster was asked for the progress. Later progress arrives by itself.
    has_asked_progress: AtomicBool,
    /// The outcome came for an earlier future of this client, so a retry since then is not known.
    has_earlier_outcome: bool,
}

impl Drop for Future {
    fn drop(&mut self) {
        self.handle.note_dropped();
    }
}

impl Future {
    pub(crate) fn new(handle: Arc<Handle>, home: Arc<Home>, key: Option<&str>) -> Self {
        let key = key.filter(|key| !key.is_empty()).map(Box::from);
        let (decoded, has_asked_progress) = (PyOnceLock::new(), false.into());
        let has_earlier_outcome = handle.settled().is_some();
        Future { handle, home, key, by_id: false, decoded, has_asked_progress, has_earlier_outcome }
    }

    pub(crate) fn by_id(handle: Arc<Handle>, home: Arc<Home>) -> Self {
        let mut future = Future::new(handle, home, None);
        future.by_id = true;
        future
    }

    pub(crate) fn check(&self) -> PyResult<()> {
        self.home.client.check("client and its futures")
    }

    /// Asks for the value. Returns the handle that settles when it has come.
    fn want(&self) -> &Handle {
        self.home.client.want(&self.handle)
    }

    /// Waits until `handle` settles: the task's, or that of its content.
    fn wait_for(&self, py: Python<'_>, handle: &Handle, timeout: Option<Duration>) -> PyResult<()> {
        if !self.home.backend.advance(timeout, &|| self._is_settled())? {
            wait_sliced(py, timeout, |at_most| handle.wait(at_most).then_some(()))?;
        }
        match handle.settled() {
            Some(_) => Ok(()),
            None => Err(raise(unsettled(&self.home, &self.handle, timeout.unwrap_or_default()))),
        }
    }

    /// Waits for the outcome with its content, and notes that it is read. Raises `CancelledError` for a cancelled task.
    fn wait(&self, py: Python<'_>, timeout: Option<Seconds>) -> PyResult<&Settled> {
        self.check()?;
        let timeout = parse_timeout("timeout", timeout.map(|it| it.0))?;
        let least = if self._is_settled() { MIN_DOWNLOAD_WAIT } else { Duration::ZERO };
        self.wait_for(py, self.want(), timeout.map(|timeout| timeout.max(least)))?;
        let waited = timeout.unwrap_or_default();
        let settled = self.handle.settled();
        let settled = settled.ok_or_else(|| raise(unsettled(&self.home, &self.handle, waited)))?;
        self.home.client.note_read(&self.handle);
        if self.is_cancelled() {
            let codec = py.import(intern!(py, "hustings._serialization.codec"))?;
            return Err(PyErr::from_value(codec.call_method0(intern!(py, "cancellation"))?));
        }
        if self.has_earlier_outcome && self.decoded.get(py).is_none() {
            self.ask_retry(settled)?;
        }
        Ok(settled)
    }

    /// Asks for the latest retry of a failed task. Without an answer, its error names none.
    fn ask_retry(&self, settled: &Settled) -> PyResult<()> {
        let has_failed =
            matches!(settled, Settled::Outcome { outcome, .. } if outcome.error().is_some());
        if !has_failed || self.home.backend.is_inline() {
            return Ok(());
        }
        let request = DescribeRequest { task_id: self.handle.task().write(), ..Default::default() };
        let told = self
            .home
            .client
            .ask(|client| async move { Ok(client.describe(request, RETRY_TIMEOUT).await) })?;
        if let Some(retry) = told.ok().and_then(|told| task_text(&told.latest_retry)) {
            self.handle.note_retry(retry);
        }
        Ok(())
    }

    /// The state of the task. If the future was created from an id, asks the cluster.
    fn ask(&self) -> PyResult<Result<Phase, Error>> {
        self.check()?;
        let phase = self.handle.phase();
        if !self.by_id || phase != Phase::Accepted || self.home.backend.is_inline() {
            return Ok(Ok(phase));
        }
        let handle = self.handle.clone();
        self.home.client.ask(|client| async move { Ok(client.look(&handle, LOOK_TIMEOUT).await) })
    }

    /// Like `ask`, for callers that only need to know whether there is an outcome. Without a quorum, there is none.
    fn look(&self) -> PyResult<Phase> {
        match self.ask()? {
            Err(Error::NoQuorum { .. }) => Ok(Phase::Accepted),
            told => told.map_err(raise),
        }
    }

    /// Waits until the cluster has accepted or refused the task.
    fn answer(
        &self,
        timeout: Option<Seconds>,
    ) -> PyResult<impl std::future::Future<Output = Result<(), Error>> + use<>> {
        self.check()?;
        let most = parse_timeout("timeout", timeout.map(|it| it.0))?.unwrap_or(FOR_EVER);
        let (home, handle, by_id) = (self.home.clone(), self.handle.clone(), self.by_id);
        Ok(async move {
            if by_id {
                return home.client.look(&handle, most).await.map(drop);
            }
            let answered = tokio::time::timeout(most, home.client.answered(&handle)).await;
            answered.unwrap_or_else(|_| Err(unsettled(&home, &handle, most)))
        })
    }

    /// Returns true if the task was accepted, or raises the reason of the refusal.
    fn admit(&self, py: Python<'_>) -> PyResult<bool> {
        match self.handle.settled() {
            Some(settled @ (Settled::Refused { .. } | Settled::Failed(_))) => {
                self.finish(py, settled).map(|_| true)
            }
            _ => Ok(true),
        }
    }

    fn decode(&self, py: Python<'_>, settled: &Settled) -> PyResult<&Decoded> {
        self.home.client.note_read(&self.handle);
        self.home.report_cache(py)?;
        self.decoded.get_or_try_init(py, || {
            let decoded = outcome::decode(py, self.handle.task(), settled, self.home.allow_pickle)?;
            if let Decoded::Raised(error) = &decoded
                && let Some(retry) = self.handle.retry()
            {
                py.import("hustings._client.latest")?.call_method1("note_retry", (error, retry))?;
            }
            Ok(decoded)
        })
    }

    /// The caller waits for this future where hustings cannot see it. A task then gives back its slot.
    pub(super) fn note_unseen_wait(slf: &Bound<'_, Self>, is_poll: bool) -> PyResult<()> {
        let (py, handle) = (slf.py(), &slf.get().handle);
        handle.set_awaited(true);
        if is_in_task() && handle.settled().is_none() {
            let module = py.import(intern!(py, "hustings._client.unseen_waits"))?;
            module.call_method1(if is_poll { "note_poll" } else { "free_slot_until" }, (slf,))?;
        }
        Ok(())
    }

    /// Returns the value or raises the exception. If the result cannot be decoded, raises that error.
    fn finish<'py>(&self, py: Python<'py>, settled: &Settled) -> PyResult<Bound<'py, PyAny>> {
        match self.decode(py, settled)? {
            Decoded::Value(value) => Ok(value.bind(py).clone()),
            Decoded::Raised(raised) => Err(PyErr::from_value(raised.bind(py).clone())),
        }
    }

    fn explain<'py>(&self, py: Python<'py>, timeout: f64) -> PyResult<Dict<'py>> {
        self.check()?;
        if let Some(Settled::Refused { message, .. }) = self.handle.settled() {
            let (kind, sentence) = ("rejected".to_owned(), format!("it was refused: {message}"));
            let told = ExplainResponse { kind, sentence, ..Default::default() };
            return explanation_dict(py, &told);
        }
        let timeout = parse_timeout("timeout", Some(timeout))?.unwrap_or_default();
        explanation_dict(py, &self.home.backend.explain(self.handle.task(), timeout)?)
    }

    /// A future that was just created from an id has not heard the progress yet.
    fn ask_progress(&self, py: Python<'_>) -> PyResult<()> {
        let is_unknown =
            self.by_id && self.handle.progress().is_none() && self.handle.settled().is_none();
        if !is_unknown
            || self.home.backend.is_inline()
            || self.has_asked_progress.swap(true, Ordering::Relaxed)
        {
            return Ok(());
        }
        self.check()?;
        let (home, id) = (self.home.clone(), self.handle.task());
        let told = process(py)?
            .block_on(py, async move { Ok(home.client.explain(id, LOOK_TIMEOUT).await) })?;
        if let Some(progress) = told.ok().and_then(|told| told.progress)
            && self.handle.progress().is_none()
        {
            self.handle.note_progress(Progress::from_proto(progress));
        }
        Ok(())
    }

    /// The coroutine function of this name, bound to the future.
    fn in_python<'py>(slf: &Bound<'py, Self>, name: &str) -> PyResult<Bound<'py, PyAny>> {
        slf.py()
            .import("hustings._client.async_future")?
            .getattr(name)?
            .call_method1("__get__", (slf,))
    }

    fn is_cancelled(&self) -> bool {
        self.handle.phase() == Phase::Cancelled
    }

    /// Copies the outcome into a `concurrent.futures.Future`.
    pub(crate) fn fill_std(&self, py: Python<'_>, std_future: &Bound<'_, PyAny>) -> PyResult<()> {
        let Some(settled) = self.handle.settled() else { return Ok(()) };
        if self.is_cancelled() {
            std_future.call_method0(intern!(py, "cancel"))?;
        }
        let notify = intern!(py, "set_running_or_notify_cancel");
        // The copy was cancelled, so the outcome is not needed.
        let done = std_future.call_method0(intern!(py, "done"))?.is_truthy()?;
        if (done && !self.is_cancelled()) || !std_future.call_method0(notify)?.is_truthy()? {
            return Ok(());
        }
        match self.finish(py, settled) {
            Ok(value) => std_future.call_method1(intern!(py, "set_result"), (value,)),
            Err(error) => {
                std_future.call_method1(intern!(py, "set_exception"), (error.into_value(py),))
            }
        }
        .map(drop)
    }

    /// Copies the outcome into an `asyncio` future, on its loop's thread.
    pub(crate) fn fill_asyncio(&self, py: Python<'_>, waiter: &Bound<'_, PyAny>) -> PyResult<()> {
        let Some(settled) = self.handle.settled() else { return Ok(()) };
        if waiter.call_method0(intern!(py, "done"))?.is_truthy()? {
            return Ok(());
        }
        if self.is_cancelled() {
            return waiter.call_method0(intern!(py, "cancel")).map(drop);
        }
        let set_exception = intern!(py, "set_exception");
        match self.finish(py, settled) {
            Ok(value) => waiter.call_method1(intern!(py, "set_result"), (value,)).map(drop),
            Err(error) => {
                let raised = error.value(py).clone();
                match waiter.call_method1(set_exception, (raised,)) {
                    // asyncio refuses StopIteration, which would silently end the awaiting coroutine.
                    Err(refused) if refused.is_instance_of::<PyTypeError>(py) => {
                        let replaced = PyRuntimeError::new_err(format!("the task raised {error}"));
                        replaced.set_cause(py, Some(error));
                        waiter.call_method1(set_exception, (replaced.into_value(py),)).map(drop)
                    }
                    other => other.map(drop),
                }
            }
        }
    }

    /// Returns a done-callback for a copy of this future. If the copy was cancelled, the callback cancels the task,
    /// unless this future was created from an id. It does not wait for the answer.
    fn cancelling(
        &self,
    ) -> impl Fn(&Bound<'_, PyTuple>, Option<&Dict<'_>>) -> PyResult<()> + Send + use<> {
        let (home, handle, by_id) = (self.home.clone(), self.handle.clone(), self.by_id);
        move |args, _| {
            let py = args.py();
            let copy = args.get_item(0)?;
            let cancelled = copy.call_method0(intern!(py, "cancelled"))?.is_truthy()?;
            if cancelled && !by_id && handle.settled().is_none() && home.may_cancel(py) {
                home.backend.cancel_future(&handle, false, false)?;
            }
            Ok(())
        }
    }

    /// Passes `job` to the resolver when `handle` settles.
    fn on_settled(py: Python<'_>, handle: &Handle, job: Job) -> PyResult<()> {
        Self::take_on_settled(py, handle, || Some(job))
    }

    /// Like `on_settled`, but drops `job` when the `asyncio` future `waiter` is done. A wait that has timed out would
    /// otherwise keep its future, and so the connection, until the task ends.
    fn on_settled_before(waiter: &Bound<'_, PyAny>, handle: &Handle, job: Job) -> PyResult<()> {
        let (py, job) = (waiter.py(), Arc::new(Mutex::new(Some(job))));
        let take = move || lock(&job).take();
        let take_early = take.clone();
        let forget = PyCFunction::new_closure(py, None, None, move |_, _| drop(take_early()))?;
        waiter.call_method1(intern!(py, "add_done_callback"), (forget,))?;
        Self::take_on_settled(py, handle, take)
    }

    fn take_on_settled(
        py: Python<'_>,
        handle: &Handle,
        take: impl FnOnce() -> Option<Job> + Send + 'static,
    ) -> PyResult<()> {
        let resolver = process(py)?.resolver.clone();
        resolver
            .start()
            .map_err(|error| raise(Error::Runner { problem: format!("no thread: {error}") }))?;
        let registered = handle.on_settled(move || {
            if let Some(job) = take() {
                resolver.push(job);
            }
        });
        registered.map_err(raise)
    }
}

#[pymethods]
impl Future {
    /// For subclasses: another future of the same task.
    #[new]
    #[pyo3(signature = (other=None, /))]
    fn copy_of(other: Option<&Future>) -> PyResult<Self> {
        let other = other.ok_or_else(|| PyTypeError::new_err("a Future is made by submit()"))?;
        let mut copy = Future::new(other.handle.clone(), other.home.clone(), other.key.as_deref());
        copy.has_earlier_outcome = false;
        Ok(copy)
    }

    #[getter]
    fn task_id(&self) -> String {
        self.handle.mark_reachable();
        self.known_id()
    }

    /// `task_id` for hustings itself: the result may still go when the future does.
    #[getter(_id)]
    fn known_id(&self) -> String {
        self.handle.task().to_string()
    }

    /// The id in the submission. Unlike `task_id`, it does not change when the task joins another one.
    #[getter(_asked_id)]
    fn asked_id(&self) -> String {
        self.handle.id().to_string()
    }

    #[getter]
    fn key(&self) -> Option<&str> {
        self.key.as_deref()
    }

    /// Explains the present state of the task; returns an `Explanation`.
    #[pyo3(signature = (timeout=5.0))]
    fn why<'py>(
        &self,
        py: Python<'py>,
        #[pyo3(from_py_with = seconds)] timeout: f64,
    ) -> PyResult<Bound<'py, PyAny>> {
        let told = self.explain(py, timeout)?;
        py.import("hustings.history.tasks")?.getattr("build_explanation")?.call1((told,))
    }

    /// All that the cluster stores of the task; returns a `TaskDescription`.
    #[pyo3(signature = (timeout=10.0, *, steps=200))]
    fn describe<'py>(
        &self,
        py: Python<'py>,
        #[pyo3(from_py_with = seconds)] timeout: f64,
        steps: u32,
    ) -> PyResult<Bound<'py, PyAny>> {
        let client = Client { home: self.home.clone() };
        let arguments = (client, self.known_id(), timeout, steps, self.home.allow_pickle);
        py.import("hustings._client.insight.description")?.call_method1("describe", arguments)
    }

    /// The future of the task's latest retry, or this one.
    #[pyo3(signature = (timeout=10.0))]
    fn latest<'py>(
        slf: &Bound<'py, Self>,
        #[pyo3(from_py_with = seconds)] timeout: f64,
    ) -> PyResult<Bound<'py, PyAny>> {
        let client = Client { home: slf.get().home.clone() };
        slf.py().import("hustings._client.latest")?.call_method1("latest", (slf, client, timeout))
    }

    /// The id of the task that has run the task with this id again.
    fn _retried_as(&self, task_id: &[u8], timeout: f64) -> PyResult<Option<String>> {
        self.check()?;
        let timeout = parse_timeout("timeout", Some(timeout))?.unwrap_or_default();
        let request = DescribeRequest { task_id: task_id.to_vec().into(), ..Default::default() };
        Ok(task_text(&self.home.backend.describe(request, timeout)?.retried_as))
    }

    /// Where the running task stands; returns a `TaskStack`.
    #[pyo3(signature = (timeout=5.0))]
    fn stack<'py>(
        &self,
        py: Python<'py>,
        #[pyo3(from_py_with = seconds)] timeout: f64,
    ) -> PyResult<Bound<'py, PyAny>> {
        if self.home.backend.is_inline() {
            return Err(raise(Error::config("stack", "an inline cluster has no runners")));
        }
        py.import("hustings._client.insight.stack")?
            .call_method1("take", (Client { home: self.home.clone() }, self.known_id(), timeout))
    }

    /// The history of the task: a list of `TaskEvent`.
    #[pyo3(signature = (timeout=5.0))]
    fn history<'py>(
        &self,
        py: Python<'py>,
        #[pyo3(from_py_with = seconds)] timeout: f64,
    ) -> PyResult<Bound<'py, PyAny>> {
        let told = self.explain(py, timeout)?;
        py.import("hustings.history.tasks")?.getattr("build_history")?.call1((told,))
    }

    #[getter]
    fn state(&self) -> PyResult<&'static str> {
        let phase = self.ask()?.map_err(raise)?;
        Ok(phase.into_str())
    }

    /// Blocks until a majority has stored the task and returns `True`. Raises an exception if the task was refused.
    #[pyo3(signature = (timeout=None))]
    fn accepted(&self, py: Python<'_>, timeout: Option<Seconds>) -> PyResult<bool> {
        let answer = self.answer(timeout)?;
        if !self.home.backend.is_inline() && (self.by_id || !self.handle.is_answered()) {
            process(py)?.block_on(py, answer)?;
        }
        self.admit(py)
    }

    /// Like `accepted`, for coroutines.
    #[pyo3(signature = (timeout=None))]
    fn accepted_async<'py>(
        slf: Bound<'py, Self>,
        timeout: Option<Seconds>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let (py, answer, future) = (slf.py(), slf.get().answer(timeout)?, slf.unbind());
        let answer = async move { answer.await.map(|()| future) };
        process(py)?.awaitable(py, answer, |py, future| future.get().admit(py)?.into_py_any(py))
    }

    #[getter]
    fn node(&self) -> Option<String> {
        match self.handle.settled()? {
            Settled::Outcome { node, .. } => node_text(node.0),
            _ => None,
        }
    }

    #[getter]
    fn node_name(&self) -> Option<String> {
        match self.handle.settled()? {
            Settled::Outcome { node, .. } if node.0 != 0 => Some(name_of(*node)),
            _ => None,
        }
    }

    #[getter]
    fn attempt(&self) -> u32 {
        match self.handle.settled() {
            Some(Settled::Outcome { attempts, .. }) => *attempts,
            _ => 0,
        }
    }

    /// Like `done()`, but it never asks the cluster.
    fn _is_settled(&self) -> bool {
        self.handle.settled().is_some()
    }

    /// True if the task is accepted and has no outcome. It never asks the cluster.
    fn _is_accepted(&self) -> bool {
        self.handle.phase() == Phase::Accepted
    }

    /// Starts the deferred downloads of futures that are about to be read.
    #[staticmethod]
    fn _want_all(futures: Vec<Bound<'_, Future>>) {
        for future in futures.iter().map(Bound::get).filter(|future| future.check().is_ok()) {
            future.want();
        }
    }

    /// True if the task has ended, and the program has waited for it.
    fn _was_awaited(&self) -> bool {
        self._is_settled() && self.handle.is_awaited()
    }

    /// True for the result of a workflow's child that fitted the return annotation of its function.
    fn _has_fitted(&self) -> bool {
        let Some(Settled::Outcome { outcome, .. }) = self.handle.settled() else { return false };
        matches!(outcome, Outcome::Value(value) if value.marks.has(Marks::FITTED))
    }

    /// The last progress that the task reported, or `None`.
    #[getter]
    fn progress<'py>(&self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyAny>>> {
        self.ask_progress(py)?;
        let Some(told) = self.handle.progress() else { return Ok(None) };
        let total = Some(told.total).filter(|total| *total > 0.0);
        let class = py.import("hustings.context")?.getattr("Progress")?;
        class.call1((told.done, total, told.note)).map(Some)
    }

    /// The end of the last attempt's output and log. Empty until the task has an outcome.
    fn output(&self) -> PyResult<String> {
        self.check()?;
        Ok(match self.handle.settled() {
            Some(Settled::Outcome { output, .. }) => {
                String::from_utf8_lossy(output::last(output)).into_owned()
            }
            _ => String::new(),
        })
    }

    /// The stored output of each attempt, by its number. Empty until the task has an outcome.
    fn outputs<'py>(&self, py: Python<'py>) -> PyResult<Dict<'py>> {
        self.check()?;
        let outputs = PyDict::new(py);
        if let Some(Settled::Outcome { output, .. }) = self.handle.settled() {
            for (attempt, said) in output::split(output) {
                outputs.set_item(attempt, String::from_utf8_lossy(said))?;
            }
        }
        Ok(outputs)
    }

    /// Returns the task's value, or raises its exception.
    #[pyo3(signature = (timeout=None))]
    fn result<'py>(
        &self,
        py: Python<'py>,
        timeout: Option<Seconds>,
    ) -> PyResult<Bound<'py, PyAny>> {
        self.finish(py, self.wait(py, timeout)?)
    }

    /// The exception that the task raised, or `None`. Raises `CancelledError` for a cancelled task.
    #[pyo3(signature = (timeout=None))]
    fn exception<'py>(
        &self,
        py: Python<'py>,
        timeout: Option<Seconds>,
    ) -> PyResult<Option<Bound<'py, PyAny>>> {
        if self.handle.is_only_passed() {
            self.check()?;
            let timeout = parse_timeout("timeout", timeout.as_ref().map(|it| it.0))?;
            self.wait_for(py, &self.handle, timeout)?;
            if !self.handle.has_content() {
                return Ok(None);
            }
        }
        match self.decode(py, self.wait(py, timeout)?) {
            Ok(Decoded::Value(_)) => Ok(None),
            Ok(Decoded::Raised(raised)) => Ok(Some(raised.bind(py).clone())),
            Err(error) => Ok(Some(error.into_value(py).into_bound(py).into_any())),
        }
    }

    fn done(slf: Bound<'_, Self>) -> PyResult<bool> {
        Self::note_unseen_wait(&slf, true)?;
        slf.get()._is_done()
    }

    /// `done` for hustings itself, which does not count as waiting.
    fn _is_done(&self) -> PyResult<bool> {
        self.look()?;
        Ok(self.handle.settled().is_some())
    }

    /// True if the task is accepted and has no outcome. For a future created from an id: true if a node runs the task.
    fn running(&self) -> PyResult<bool> {
        let runs = if self.by_id { Phase::Running } else { Phase::Accepted };
        Ok(self.look()? == runs)
    }

    /// In `hustings.testing`, advances the clock until the task is done. Otherwise does nothing.
    fn _finish(&self) -> PyResult<()> {
        self.home.backend.advance(None, &|| self._is_settled()).map(drop)
    }

    fn cancelled(&self) -> PyResult<bool> {
        self.check()?;
        Ok(self.is_cancelled())
    }

    /// Asks the cluster to cancel the task, with `kill` even if it runs. Returns True if it is cancelled now.
    #[pyo3(signature = (kill=false))]
    fn cancel(&self, py: Python<'_>, kill: bool) -> PyResult<bool> {
        self.check()?;
        if self.handle.settled().is_none() && self.home.may_cancel(py) {
            self.home.backend.cancel_future(&self.handle, kill, true)?;
        }
        Ok(self.is_cancelled())
    }

    /// Calls `fn(self)` when the task is done: at once if it is, otherwise on a thread of hustings.
    #[pyo3(name = "add_done_callback", signature = (r#fn, /))]
    fn add_done_callback(slf: Bound<'_, Self>, r#fn: Bound<'_, PyAny>) -> PyResult<()> {
        Self::note_unseen_wait(&slf, false)?;
        Self::_on_done(slf, r#fn)
    }

    /// `add_done_callback` for hustings itself: a task keeps its slot.
    #[pyo3(signature = (r#fn, /))]
    fn _on_done(slf: Bound<'_, Self>, r#fn: Bound<'_, PyAny>) -> PyResult<()> {
        let (py, this) = (slf.py(), slf.get());
        this.check()?;
        let (callback, future) = (r#fn.unbind(), slf.clone().unbind());
        if this.handle.settled().is_some() {
            // Notes that the script was told, so that a flush does not report a refusal again.
            this.handle.on_settled(|| {}).map_err(raise)?;
            resolver::call(py, &callback, future);
            return Ok(());
        }
        let contextvars = py.import(intern!(py, "contextvars"))?;
        let context = contextvars.call_method0(intern!(py, "copy_context"))?.unbind();
        Self::on_settled(py, &this.handle, Job::Callback { callback, future, context })
    }

    /// Calls `fn()` when the task is done. Unlike a callback, it keeps neither this future nor its connection alive.
    #[pyo3(signature = (r#fn, /))]
    fn _notify(&self, r#fn: Bound<'_, PyAny>) -> PyResult<()> {
        self.check()?;
        if self.handle.settled().is_some() {
            // As in `_on_done`.
            self.handle.on_settled(|| {}).map_err(raise)?;
            return r#fn.call0().map(drop);
        }
        Self::on_settled(r#fn.py(), &self.handle, Job::Call(Arc::new(r#fn.unbind())))
    }

    /// A real `concurrent.futures.Future` with the same outcome. Cancelling it cancels the task.
    fn as_future<'py>(slf: Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        let (py, this) = (slf.py(), slf.get());
        this.check()?;
        let class = py
            .import(intern!(py, "hustings._client.std_future"))?
            .getattr(intern!(py, "StdFuture"))?;
        let std_future = class.call0()?;
        let content = this.want();
        if this.handle.has_content() {
            this.fill_std(py, &std_future)?;
            return Ok(std_future);
        }
        let forward = PyCFunction::new_closure(py, None, None, this.cancelling())?;
        std_future.call_method1(intern!(py, "_add_own_callback"), (forward,))?;
        let job =
            Job::Complete { std_future: std_future.clone().unbind(), future: slf.clone().unbind() };
        Self::on_settled(py, content, job)?;
        Ok(std_future)
    }

    fn __await__<'py>(slf: Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        let (py, this) = (slf.py(), slf.get());
        this.check()?;
        let asyncio = py.import(intern!(py, "asyncio"))?;
        let event_loop = asyncio.call_method0(intern!(py, "get_running_loop"))?;
        if this.home.backend.is_inline() && !this._is_settled() {
            return Self::in_python(&slf, "await_inline")?.call0()?.call_method0("__await__");
        }
        let waiter = event_loop.call_method0(intern!(py, "create_future"))?;
        let content = this.want();
        if this.handle.has_content() {
            this.fill_asyncio(py, &waiter)?;
        } else {
            let awaited = match begin_shared_wait(py)? {
                Some(end) => {
                    waiter.call_method1(intern!(py, "add_done_callback"), (end,)).map(|_| None)?
                }
                None => Awaited::begin(),
            };
            // Cancelling the wait cancels the task.
            let forward = this.cancelling();
            let forward = PyCFunction::new_closure(py, None, None, move |args, by_name| {
                let _until_here = &awaited;
                forward(args, by_name)
            })?;
            waiter.call_method1(intern!(py, "add_done_callback"), (forward,))?;
            let job = Job::Wake {
                event_loop: event_loop.unbind(),
                waiter: waiter.clone().unbind(),
                future: slf.clone().unbind(),
            };
            match this.by_id {
                true => Self::on_settled_before(&waiter, content, job)?,
                false => Self::on_settled(py, content, job)?,
            }
        }
        waiter.call_method0(intern!(py, "__await__"))
    }

    #[pyo3(signature = (*args, **kwargs))]
    fn result_async<'py>(
        slf: &Bound<'py, Self>,
        args: &Bound<'py, PyTuple>,
        kwargs: Option<&Dict<'py>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        Self::in_python(slf, "result")?.call(args, kwargs)
    }

    fn state_async<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        Self::in_python(slf, "state")?.call0()
    }

    fn progress_async<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        Self::in_python(slf, "progress")?.call0()
    }

    #[pyo3(signature = (*args, **kwargs))]
    fn cancel_async<'py>(
        slf: &Bound<'py, Self>,
        args: &Bound<'py, PyTuple>,
        kwargs: Option<&Dict<'py>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        Self::in_python(slf, "cancel")?.call(args, kwargs)
    }

    #[pyo3(signature = (*args, **kwargs))]
    fn why_async<'py>(
        slf: &Bound<'py, Self>,
        args: &Bound<'py, PyTuple>,
        kwargs: Option<&Dict<'py>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        Self::in_python(slf, "why")?.call(args, kwargs)
    }

    #[pyo3(signature = (*args, **kwargs))]
    fn latest_async<'py>(
        slf: &Bound<'py, Self>,
        args: &Bound<'py, PyTuple>,
        kwargs: Option<&Dict<'py>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        Self::in_python(slf, "latest")?.call(args, kwargs)
    }

    #[pyo3(signature = (*args, **kwargs))]
    fn history_async<'py>(
        slf: &Bound<'py, Self>,
        args: &Bound<'py, PyTuple>,
        kwargs: Option<&Dict<'py>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        Self::in_python(slf, "history")?.call(args, kwargs)
    }

    /// True if its cluster runs in the calling thread.
    #[getter]
    fn _inline(&self, py: Python<'_>) -> Option<Py<PyAny>> {
        self.home.backend.driver(py)
    }

    /// The display in notebooks.
    fn _repr_html_<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let state = self.handle.phase().into_str();
        let row = (self.known_id(), state, self.node_name(), self.attempt());
        py.import("hustings.history.members")?.getattr("future_card")?.call1(row)
    }

    fn __repr__(&self) -> String {
        let (task, state) = (self.handle.task(), self.handle.phase().into_str());
        let Some(node) = self.node_name() else { return format!("<Future {task} {state}>") };
        let attempts = self.attempt();
        let tries = if attempts == 1 { "attempt" } else { "attempts" };
        format!("<Future {task} {state} on {node}, {attempts} {tries}>")
    }
}

/// The error for a timeout while waiting for a task. If there was no leader and the task was not accepted, the error
/// says that.
fn unsettled(home: &Home, handle: &Handle, waited: Duration) -> Error {
    let (trouble, leaderless) = (home.client.trouble(), home.client.leaderless());
    let (task, phase) = (handle.task(), handle.phase());
    match home.client.locked_out() {
        Some(expired) if phase == Phase::Submitted => return expired,
        // The task goes on, and its outcome arrives after a renewal.
        Some(expired) => {
            return Error::WaitTimeout { what: format!("task {task} ({expired})"), waited };
        }
        None => {}
    }
    if let (Phase::Submitted, Some(quorum)) = (phase, leaderless) {
        let detail = format!("{quorum}; task {task} was not accepted within {waited:?}");
        return Error::NoQuorum { detail };
    }
    let why = match phase {
        Phase::Submitted if trouble.is_empty() => "not accepted yet".to_owned(),
        Phase::Submitted => format!("not accepted yet; last trouble: {trouble}"),
        Phase::Succeeded => "done, but its result is still being downloaded".to_owned(),
        _ => "accepted, no outcome yet".to_owned(),
    };
    Error::WaitTimeout { what: format!("task {task} ({why})"), waited }
}
