//! The native half of `hustings.testing`: a cluster inside this process. Its Python half runs the tasks.

use super::answer::Answer;
use super::attempt::Attempt;
use super::backend::{Backend, Native};
use super::client::{Client, Home};
use super::errors::raise;
use super::runtime::Resident;
use bytes::Bytes;
use hustings_core::config::Config;
use hustings_core::error::Error;
use hustings_core::ids::{BlobRef, TaskId};
use hustings_core::messages::{Assignment, Ended, Progress};
use hustings_core::proto::{self as pb, StepsRequest, StepsResponse};
use hustings_core::proto::{CacheEntry, ListCacheRequest, Signal};
use hustings_core::state::command::{FunctionSource, Report};
use hustings_core::task::Reads;
use hustings_core::task::id_bytes;
use hustings_core::values::uploads::Purpose;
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
struct Inline {
    client: Native,
    /// Never locked while Python code runs.
    cluster: Mutex<inline::InlineCluster>,
    /// An `InlineCluster` of `hustings.testing`.
    driver: Mutex<Option<Py<PyAny>>>,
    running: Mutex<HashMap<u64, Assignment>>,
}

impl Inline {
    /// Passes messages between client and cluster until there are no more.
    fn exchange(&self) {
        let (client, session) = (&self.client, self.client.session());
        loop {
            let mut said = false;
            let (answer, outcomes) = {
                let mut cluster = lock(&self.cluster);
                while let Some(request) = client.take_submissions() {
                    cluster.submit(session, request);
                    said = true;
                }
                if let Some(wishes) = client.take_wishes() {
                    cluster.subscribe(wishes);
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

    fn open_driver(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.driver(py).ok_or_else(|| raise(Error::Stopped { what: "inline cluster".into() }))
    }

    fn cancel_now(&self, tasks: &[TaskId], kill: bool) -> Result<Vec<TaskId>, Error> {
        self.exchange();
        let cancelled = lock(&self.cluster).cancel(tasks, kill);
        self.exchange();
        cancelled
    }
}

impl Backend for Inline {
    fn run(&self) -> PyResult<()> {
        Python::attach(|py| self.open_driver(py)?.call_method0(py, "_run").map(drop))
    }

    fn advance(&self, timeout: Option<Duration>, is_over: &dyn Fn() -> bool) -> PyResult<bool> {
        let mut left = timeout.map(|timeout| timeout.as_secs_f64());
        let mut waited = 0.0;
        while !is_over() && left.is_none_or(|left| left > 0.0) {
            let passed: f64 = Python::attach(|py| {
                self.open_driver(py)?.call_method1(py, "_pass", (left,))?.extract(py)
            })?;
            left = left.map(|left| left - passed);
            waited += passed;
            if left.is_none() && waited > FOR_EVER_S {
                let what = "a task that does not end while schedules go on".to_owned();
                let waited = Duration::from_secs_f64(waited);
                return Err(raise(Error::WaitTimeout { what, waited }));
            }
        }
        Ok(true)
    }

    fn driver(&self, py: Python<'_>) -> Option<Py<PyAny>> {
        lock(&self.driver).as_ref().map(|driver| driver.clone_ref(py))
    }

    fn is_inline(&self) -> bool {
        true
    }

    fn describe(
        &self,
        request: pb::DescribeRequest,
        _: Duration,
    ) -> PyResult<pb::DescribeResponse> {
        Ok(lock(&self.cluster).describe(&request))
    }

    fn explain(&self, task: TaskId, _: Duration) -> PyResult<pb::ExplainResponse> {
        Ok(explanation_out(lock(&self.cluster).explain(task)))
    }

    fn cancel(&self, tasks: Vec<TaskId>, kill: bool, _: Duration) -> PyResult<Vec<TaskId>> {
        let cancelled = self.cancel_now(&tasks, kill);
        // The tasks may have cleanups.
        self.run().and(cancelled.map_err(raise))
    }

    fn cancel_future(&self, handle: &client::Handle, kill: bool, waits: bool) -> PyResult<()> {
        drop(self.cancel_now(&[handle.task()], kill));
        // The task may have a cleanup.
        if waits { self.run() } else { Ok(()) }
    }

    fn change_schedule(&self, change: client::ScheduleChange, _: Duration) -> PyResult<()> {
        let changed = lock(&self.cluster).change_schedule(self.client.schedule_request(change));
        changed.map_err(raise)?;
        self.exchange();
        self.run()
    }

    fn schedules(&self, _: String, _: Duration) -> PyResult<Vec<pb::ScheduleInfo>> {
        Ok(lock(&self.cluster).schedules())
    }

    fn list_cache(&self, page: ListCacheRequest, _: Duration) -> PyResult<Vec<CacheEntry>> {
        Ok(lock(&self.cluster).list_cache(&page))
    }

    fn clear_cache(&self, name: String, _: Duration) -> PyResult<u64> {
        Ok(lock(&self.cluster).clear_cache(name))
    }

    fn journal(&self, _: Python<'_>, request: &StepsRequest) -> PyResult<StepsResponse> {
        let answer = lock(&self.cluster).journal(request.clone());
        answer.map_err(raise)
    }

    /// Sends a signal, and runs the task if it waited for that.
    fn signal(&self, to: TaskId, sent: Signal, _: Duration) -> PyResult<pb::SendSignalResponse> {
        self.exchange();
        let (task_id, signal) = (id_bytes(to.to_bytes()), Some(sent));
        let answer = lock(&self.cluster).signal(pb::SendSignalRequest { task_id, signal });
        answer.map_err(raise).and_then(|answer| self.run().map(|()| answer))
    }

    /// Stores a large value for the next request.
    fn put_blob(&self, upload: client::Upload, _: Purpose) -> PyResult<()> {
        lock(&self.cluster).keep_blob(upload.blob, upload.content);
        Ok(())
    }

    fn get_blob(&self, blob: BlobRef, _: TaskId) -> PyResult<Bytes> {
        Ok(lock(&self.cluster).blob(blob))
    }

    fn share(&self, upload: client::Upload) -> PyResult<Arc<client::SharedPart>> {
        Ok(client::SharedPart::local(upload))
    }

    fn upload(&self, _: &pb::TaskSpec, all: &client::Attachments, _: bool) -> PyResult<()> {
        let mut uploads = all.values.iter().chain(all.parts.iter().map(|part| &part.upload));
        uploads.try_for_each(|one| self.put_blob(one.clone(), Purpose::Argument))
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
    /// `functions` maps names to import paths, signatures, and fields of `TaskSpec` as JSON.
    #[new]
    #[pyo3(signature = (functions, allow_pickle, settings=BTreeMap::new()))]
    fn new(
        functions: BTreeMap<String, (String, String, String)>,
        allow_pickle: bool,
        settings: BTreeMap<String, f64>,
    ) -> PyResult<Self> {
        let mut config = Config::default();
        let set = settings.iter().try_for_each(|(name, value)| config.set(name, *value));
        set.map_err(raise)?;
        let client = client::Client::unconnected(&config.limits).map_err(raise)?;
        let wall_ms = Clock::wall_us() / 1_000;
        let functions = functions.into_iter().map(|(name, (path, signature, own))| {
            Ok((name, (path, signature, super::arguments::parse_declaration(&own)?)))
        });
        let functions = functions.collect::<PyResult<_>>()?;
        let cluster = inline::InlineCluster::new(functions, (config, allow_pickle), wall_ms);
        let inline = Arc::new(Inline {
            client: Arc::new(Resident::new(client)),
            cluster: Mutex::new(cluster),
            driver: Mutex::default(),
            running: Mutex::default(),
        });
        let home = Home::new(inline.client.clone(), allow_pickle, inline.clone());
        Ok(InlineCluster { home, inline })
    }

    /// The client of this cluster.
    fn client(&self) -> Client {
        Client { home: self.home.clone() }
    }

    /// Sets the object that runs the tasks. `None`: the cluster is closed and accepts no more tasks.
    fn drive_by(&self, driver: Option<Py<PyAny>>) {
        let before = std::mem::replace(&mut *lock(&self.inline.driver), driver);
        drop(before);
    }

    /// Starts the next attempt that can begin now. The caller must call `end` for it. `is_nested`: it runs inside of
    /// those that have begun.
    fn begin<'py>(&self, py: Python<'py>, is_nested: bool) -> PyResult<Option<Begun<'py>>> {
        self.inline.exchange();
        let Some(begun) = lock(&self.inline.cluster).begin(is_nested) else { return Ok(None) };
        let inline::Attempt { assignment, function } = begun;
        let Attempt { payload, info } = Attempt::new(py, &assignment, "")?;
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
        let (marks, reads) = answer.marks();
        let report = report.marked(marks).with_reads(Reads::copy_of(reads));
        let (task, output, took) = (spec.id, Bytes::new(), Duration::from_micros(1));
        lock(&self.inline.cluster).end(Ended { task, token, report, output, took, progress: None });
        self.inline.exchange();
        Ok(())
    }

    /// Ends an attempt as if its runner had died.
    fn crash(&self, token: u64) {
        if let Some(Assignment { spec, token, .. }) = lock(&self.inline.running).remove(&token) {
            let report = Report::Crashed("simulated".into());
            lock(&self.inline.cluster).end(Ended::without_start(spec.id, token, report));
            self.inline.exchange();
        }
    }

    /// Begins a new term, with the state restored from a snapshot.
    fn replace_leader(&self) -> PyResult<()> {
        let replaced = lock(&self.inline.cluster).replace_leader(self.home.client.session());
        self.inline.exchange();
        replaced.map_err(raise)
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
            self.inline.exchange();
        }
    }

    /// Seconds until the next timer; `None` if there is none.
    fn until_next(&self) -> Option<f64> {
        lock(&self.inline.cluster).until_next().map(|time| time.as_secs_f64())
    }

    /// Advances the clock. Afterwards `begin` returns the attempts that can start.
    fn pass_time(&self, seconds: f64) {
        lock(&self.inline.cluster).pass(Duration::from_secs_f64(seconds.max(0.0)));
        self.inline.exchange();
    }
}
