//! The native half of `hustings.testing`: a cluster inside this process. Its Python half runs the tasks.

use super::answer::Answer;
use super::attempt::Attempt;
use super::client::{Client, Home};
use super::errors;
use super::runtime::Resident;
use bytes::Bytes;
use hustings_core::config::Config;
use hustings_core::error::Error;
use hustings_core::ids::{BlobRef, TaskId};
use hustings_core::messages::{Assignment, Ended, Progress};
use hustings_core::proto::{self as pb, StepsRequest, StepsResponse};
use hustings_core::proto::{CacheEntry, ListCacheRequest};
use hustings_core::state::command::{FunctionSource, Report};
use hustings_core::task::id_bytes;
use hustings_node::clock::Clock;
use hustings_node::driver::explanation_out;
use hustings_node::platform::lock;
use hustings_node::{client, runner};
use hustings_sim::inline;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Longest wait without a timeout, in seconds of the test clock. A task can wait up to a year.
const FOR_EVER_S: f64 = 400.0 * 86_400.0;

/// A cluster inside this process, and the Python object that runs its tasks.
pub(super) struct Inline {
    /// Never locked while Python code runs.
    cluster: Mutex<inline::InlineCluster>,
    /// An `InlineCluster` of `hustings.testing`.
    driver: Mutex<Option<Py<PyAny>>>,
    running: Mutex<HashMap<u64, Assignment>>,
}

impl Inline {
    /// Passes messages between client and cluster until there are no more.
    fn exchange(&self, client: &client::Client) {
        let session = client.session();
        loop {
            let mut said = false;
            let (answer, outcomes) = {
                let mut cluster = lock(&self.cluster);
                while let Some(request) = client.take_submissions() {
                    cluster.submit(session, request);
                    said = true;
                }
                if let Some(wishes) = client.take_wishes() {
                    cluster.subscribe(session, wishes);
                    said = true;
                }
                cluster.take_answers()
            };
            client.hear(answer, outcomes);
            if !said {
                return;
            }
        }
    }

    fn driver(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let driver = lock(&self.driver).as_ref().map(|driver| driver.clone_ref(py));
        driver.ok_or_else(|| errors::raise(py, Error::Stopped { what: "inline cluster".into() }))
    }

    /// Runs all tasks that can begin.
    pub(crate) fn run(&self, py: Python<'_>) -> PyResult<()> {
        self.driver(py)?.call_method0(py, "_run").map(drop)
    }

    /// Advances the clock until `is_over` returns true or the timeout has passed.
    pub(crate) fn wait(
        &self,
        py: Python<'_>,
        timeout: Option<Duration>,
        is_over: impl Fn() -> bool,
    ) -> PyResult<bool> {
        let mut left = timeout.map(|timeout| timeout.as_secs_f64());
        let mut waited = 0.0;
        while !is_over() {
            if left.is_some_and(|left| left <= 0.0) {
                return Ok(false);
            }
            let passed = self.driver(py)?.call_method1(py, "_pass", (left,))?.extract::<f64>(py)?;
            left = left.map(|left| left - passed);
            waited += passed;
            if left.is_none() && waited > FOR_EVER_S {
                let what = "a task that does not end while schedules go on".to_owned();
                let waited = Duration::from_secs_f64(waited);
                return Err(errors::raise(py, Error::WaitTimeout { what, waited }));
            }
        }
        Ok(true)
    }

    /// Stores a large value for the next request.
    pub(crate) fn keep(&self, upload: &client::Upload) {
        lock(&self.cluster).keep_blob(upload.blob, upload.content.clone());
    }

    pub(crate) fn blob(&self, blob: BlobRef) -> Bytes {
        lock(&self.cluster).blob(blob)
    }

    /// Cancels tasks and returns the cancelled ones.
    pub(crate) fn cancel(
        &self,
        client: &client::Client,
        tasks: &[TaskId],
        kill: bool,
    ) -> Result<Vec<TaskId>, Error> {
        self.exchange(client);
        let cancelled = lock(&self.cluster).cancel(tasks, kill);
        self.exchange(client);
        cancelled
    }

    /// Applies a change to a schedule.
    pub(crate) fn change_schedule(
        &self,
        client: &client::Client,
        change: client::ScheduleChange,
    ) -> Result<(), Error> {
        lock(&self.cluster).change_schedule(client.schedule_request(change))?;
        self.exchange(client);
        Ok(())
    }

    /// Writes to the journal of an attempt, or reads it.
    pub(crate) fn journal(&self, request: StepsRequest) -> Result<StepsResponse, Error> {
        lock(&self.cluster).journal(request)
    }

    /// Sends a signal, and runs the task if it waited for that.
    pub(crate) fn signal(
        &self,
        py: Python<'_>,
        client: &client::Client,
        task: TaskId,
        signal: pb::Signal,
    ) -> PyResult<pb::SendSignalResponse> {
        self.exchange(client);
        let (task_id, signal) = (id_bytes(task.to_bytes()), Some(signal));
        let answer = lock(&self.cluster).signal(pb::SendSignalRequest { task_id, signal });
        let answer = answer.map_err(|error| errors::raise(py, error))?;
        self.run(py).map(|()| answer)
    }

    /// All schedules, sorted by name.
    pub(crate) fn schedules(&self) -> Vec<client::messages::ScheduleInfo> {
        lock(&self.cluster).schedules()
    }

    pub(crate) fn list_cache(&self, request: &ListCacheRequest) -> Vec<CacheEntry> {
        lock(&self.cluster).list_cache(request)
    }

    pub(crate) fn clear_cache(&self, name: String) -> u64 {
        lock(&self.cluster).clear_cache(name)
    }

    /// Explains the present state of a task.
    pub(crate) fn explain(&self, task: TaskId) -> client::messages::ExplainResponse {
        explanation_out(lock(&self.cluster).explain(task))
    }
}

/// A cluster without nodes; a Python object, the driver, runs its tasks.
#[pyclass(frozen, module = "hustings._core")]
pub(super) struct InlineCluster {
    home: Arc<Home>,
    inline: Arc<Inline>,
}

/// An attempt: its fencing token, its encoded arguments, its context; the function's name, its import path,
/// or its pickled body.
type Begun<'py> = (
    u64,
    Bound<'py, PyAny>,
    Bound<'py, PyAny>,
    String,
    Option<String>,
    Option<Bound<'py, PyBytes>>,
);

#[pymethods]
impl InlineCluster {
    /// `functions` maps names to import paths.
    #[new]
    #[pyo3(signature = (functions, allow_pickle, settings=BTreeMap::new()))]
    fn new(
        py: Python<'_>,
        functions: BTreeMap<String, String>,
        allow_pickle: bool,
        settings: BTreeMap<String, f64>,
    ) -> PyResult<Self> {
        let mut config = Config::default();
        let set = settings.iter().try_for_each(|(name, value)| config.set(name, *value));
        set.map_err(|error| errors::raise(py, error))?;
        let client = client::Client::unconnected(&config.limits)
            .map_err(|error| errors::raise(py, error))?;
        let wall_ms = Clock::wall_us() / 1_000;
        let cluster = inline::InlineCluster::new(functions, (config, allow_pickle), wall_ms);
        let inline = Arc::new(Inline {
            cluster: Mutex::new(cluster),
            driver: Mutex::default(),
            running: Mutex::default(),
        });
        let client = Resident::new(client);
        let home = Home::new(client, allow_pickle, Some(inline.clone()));
        Ok(InlineCluster { home, inline })
    }

    /// The client of this cluster.
    fn client(&self) -> Client {
        Client::of(self.home.clone())
    }

    /// Sets the object that runs the tasks. `None`: the cluster is closed and accepts no more tasks.
    fn drive_by(&self, driver: Option<Py<PyAny>>) {
        let before = std::mem::replace(&mut *lock(&self.inline.driver), driver);
        drop(before);
    }

    /// Starts the next attempt that can begin now. The caller must call `end` for it. `is_nested`: it runs inside of
    /// those that have begun.
    fn begin<'py>(&self, py: Python<'py>, is_nested: bool) -> PyResult<Option<Begun<'py>>> {
        self.inline.exchange(&self.home.client);
        let Some(begun) = lock(&self.inline.cluster).begin(is_nested) else { return Ok(None) };
        let inline::Attempt { assignment, function } = begun;
        let Attempt { payload, info, .. } = Attempt::new(py, &assignment, "")?;
        let (reference, body) = match &function.source {
            FunctionSource::Reference(text) => (Some(text.clone()), None),
            FunctionSource::Pickled(body) => (None, Some(PyBytes::new(py, body))),
            FunctionSource::Stored(_) => (None, None),
        };
        let token = assignment.token.0;
        lock(&self.inline.running).insert(token, assignment);
        Ok(Some((token, payload, info, function.name.clone(), reference, body)))
    }

    /// Ends an attempt.
    fn end(&self, token: u64, answer: Answer<'_>) -> PyResult<()> {
        let Some(Assignment { spec, token, .. }) = lock(&self.inline.running).remove(&token) else {
            return Ok(());
        };
        let limit = lock(&self.inline.cluster).payload_limit();
        let report = answer.read(&spec, limit, true, |r| runner::report(&r))?;
        let report = report.marked(answer.marks());
        let (task, output, took) = (spec.id, Bytes::new(), Duration::from_micros(1));
        lock(&self.inline.cluster).end(Ended { task, token, report, output, took });
        self.inline.exchange(&self.home.client);
        Ok(())
    }

    /// Ends an attempt as if its runner had died.
    fn crash(&self, token: u64) {
        if let Some(Assignment { spec, token, .. }) = lock(&self.inline.running).remove(&token) {
            let report = Report::Crashed("simulated".into());
            lock(&self.inline.cluster).end(Ended::without_start(spec.id, token, report));
            self.inline.exchange(&self.home.client);
        }
    }

    /// Begins a new term, with the state restored from a snapshot.
    fn replace_leader(&self, py: Python<'_>) -> PyResult<()> {
        let replaced = lock(&self.inline.cluster).replace_leader(self.home.client.session());
        self.inline.exchange(&self.home.client);
        replaced.map_err(|error| errors::raise(py, error))
    }

    /// True if no task is unfinished.
    fn is_empty(&self) -> bool {
        lock(&self.inline.cluster).is_empty()
    }

    /// Maximum size of a result in bytes.
    #[getter]
    fn payload_limit(&self) -> usize {
        lock(&self.inline.cluster).payload_limit()
    }

    /// True if the attempt with this token was cancelled.
    fn is_cancelled(&self, token: u64) -> bool {
        let task = lock(&self.inline.running).get(&token).map(|a| (a.spec.id, a.token));
        task.is_none_or(|(task, token)| !lock(&self.inline.cluster).is_wanted(task, token))
    }

    /// Reports the progress of the attempt with this token.
    fn progress(&self, token: u64, done: f64, total: f64, note: String) {
        let task = lock(&self.inline.running).get(&token).map(|a| (a.spec.id, a.token));
        if let Some((task, token)) = task {
            lock(&self.inline.cluster).note_progress(task, token, Progress { done, total, note });
            self.inline.exchange(&self.home.client);
        }
    }

    /// Seconds until the next timer; `None` if there is none.
    fn until_next(&self) -> Option<f64> {
        lock(&self.inline.cluster).until_next().map(|time| time.as_secs_f64())
    }

    /// Advances the clock. Afterwards `begin` returns the attempts that can start.
    fn pass_time(&self, seconds: f64) {
        lock(&self.inline.cluster).pass(Duration::from_secs_f64(seconds.max(0.0)));
        self.inline.exchange(&self.home.client);
    }
}
