//! The client for Python: converts arguments, dicts and futures.

use super::arguments::{
    function_source, parse_codec, parse_hash, parse_id, parse_node, parse_schedule,
};
use super::buffers::Buffer;
use super::errors;
use super::faults::{self, Link};
use super::future::Future;
use super::inline::Inline;
use super::journal;
use super::parts::{self, Part};
use super::records::{
    explanation_dict, failed_dict, record_dicts, schedule_dict, status_dict, task_dict,
};
use super::resolver::Job;
use super::runtime::{self, Live, Resident, parse_seconds, process};
use super::task_list::TaskList;
use super::workflow;
use bytes::Bytes;
use hustings_core::error::Error;
use hustings_core::ids::{BlobRef, FunctionHash, TaskId};
use hustings_core::load::Position;
use hustings_core::proto::{Blob, Input, RunSchedule};
use hustings_core::proto::{CachedCall, ListCacheRequest};
use hustings_core::state::command::Function;
use hustings_core::task::{Codec, id_bytes};
use hustings_core::values::Lease;
use hustings_core::values::uploads::Purpose;
use hustings_node::client::messages::{FailedFilter, FailedTask, Retried};
use hustings_node::client::{
    self, Attachments, ClientOptions, INLINE_FUNCTION, ScheduleChange, Submitted, TaskSpec, Upload,
    words,
};
use hustings_node::dashboard::{Texts, answer_page};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PySet};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};
use std::time::Duration;

/// How long `Future.cancel` tries to reach a leader.
pub(super) const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);

/// The native client, and data that its futures need.
pub(super) struct Home {
    pub client: Resident<client::Client>,
    pub allow_pickle: bool,
    /// The cluster, if it belongs to `hustings.testing`.
    pub inline: Option<Arc<Inline>>,
    /// The number of tasks that are being suspended. Their `finally` blocks must not cancel their children.
    ignores_cancels: AtomicIsize,
}

/// Key, function, size, and the times of storing and of the last use.
type CacheRow = (Bytes, String, u64, u64, u64);

impl Home {
    pub(super) fn new(
        client: Resident<client::Client>,
        allow_pickle: bool,
        inline: Option<Arc<Inline>>,
    ) -> Arc<Self> {
        Arc::new(Home { client, allow_pickle, inline, ignores_cancels: AtomicIsize::new(0) })
    }

    pub(super) fn may_cancel(&self, py: Python<'_>) -> bool {
        // The calls of a shared runner have one client, so Python knows whose cancel this is.
        let is_suspended =
            || py.import("hustings._client.parent")?.call_method0("is_suspended")?.is_truthy();
        self.ignores_cancels.load(Ordering::Relaxed) == 0 || !is_suspended().unwrap_or(true)
    }
}

impl Live for Home {
    fn end(self: Arc<Self>) -> Pin<Box<dyn std::future::Future<Output = ()> + Send>> {
        Box::pin(async move { self.client.close().await })
    }
}

/// Builds a filter for failed tasks from a dict with the fields of `FailedFilter`.
fn failed_filter(given: &Bound<'_, PyDict>) -> PyResult<FailedFilter> {
    let py = given.py();
    let text = |name: &str| match given.get_item(name)? {
        Some(value) => value.extract::<String>(),
        None => Ok(String::new()),
    };
    let ms = |name: &str| match given.get_item(name)? {
        Some(value) => value.extract::<u64>(),
        None => Ok(0),
    };
    let ids: Vec<Vec<u8>> = match given.get_item("task_ids")? {
        Some(ids) => ids.extract()?,
        None => Vec::new(),
    };
    let ids = ids.iter().map(|id| Ok(id_bytes(parse_id(py, id)?.to_bytes())));
    Ok(FailedFilter {
        task_ids: ids.collect::<PyResult<_>>()?,
        function_name: text("name")?,
        key: text("key")?,
        node: text("node")?,
        since_ms: ms("since_ms")?,
        until_ms: ms("until_ms")?,
    })
}

/// A failed task, the task that runs it again, and why there is none.
type RetriedTask = (Option<String>, Option<String>, String);

/// A connection to a cluster. Follows the leader, reconnects, and sends or follows tasks again after a failure.
#[pyclass(frozen, weakref, module = "hustings._core")]
pub(super) struct Client {
    home: Arc<Home>,
}

impl Client {
    /// A client for a cluster in this process.
    pub(super) fn of(home: Arc<Home>) -> Self {
        Client { home }
    }

    fn with_home(py: Python<'_>, client: client::Client, allow_pickle: bool) -> PyResult<Self> {
        let process = process(py)?;
        let resolver = process.resolver.clone();
        client.on_warning(move |text| {
            resolver.push(Job::Warn(text));
            // Without a thread, the warning waits for the next callback's attempt to start one.
            drop(resolver.start());
        });
        let client = Resident::new(client);
        let home = Home::new(client, allow_pickle, None);
        let live: Arc<dyn Live> = home.clone();
        process.register(Arc::downgrade(&live));
        Ok(Client { home })
    }

    fn check(&self, py: Python<'_>) -> PyResult<()> {
        self.home.client.check(py, "client")
    }

    /// Sends a request to the cluster and waits; Ctrl-C works.
    fn ask<T: Send + 'static, A>(
        &self,
        py: Python<'_>,
        question: impl FnOnce(Arc<Home>) -> A,
    ) -> PyResult<T>
    where
        A: std::future::Future<Output = Result<T, Error>> + Send + 'static,
    {
        self.check(py)?;
        process(py)?.block_on(py, question(self.home.clone()))
    }

    fn write_schedule(&self, py: Python<'_>, change: ScheduleChange, timeout: f64) -> PyResult<()> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        match &self.home.inline {
            Some(inline) => {
                let changed = inline.change_schedule(&self.home.client, change);
                changed.map_err(|error| errors::raise(py, error))?;
                inline.run(py)
            }
            None => self
                .ask(py, |home| async move { home.client.change_schedule(change, timeout).await }),
        }
    }

    fn refuse_pickle(&self, py: Python<'_>) -> PyResult<()> {
        if self.home.allow_pickle {
            return Ok(());
        }
        let remedy = "this client does not allow it; connect with allow_pickle=True, or use importable functions and \
                      JSON arguments";
        Err(errors::raise(
            py,
            Error::CodecRefused { codec: "pickle".into(), remedy: remedy.into() },
        ))
    }
}

#[pymethods]
impl Client {
    #[new]
    #[pyo3(signature = (addresses, *, allow_pickle=false, timeout=10.0, pinned=false, watch=true,
                        tls=None, door=None))]
    #[allow(clippy::too_many_arguments, reason = "keyword arguments of a Python method")]
    fn new(
        py: Python<'_>,
        addresses: Vec<String>,
        allow_pickle: bool,
        timeout: f64,
        pinned: bool,
        watch: bool,
        tls: Option<std::path::PathBuf>,
        door: Option<String>,
    ) -> PyResult<Self> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        let process = process(py)?;
        let options = ClientOptions { pinned, timeout, watch, tls, door };
        let client = process
            .block_on(py, async move { client::Client::connect(&addresses, options).await })?;
        Client::with_home(py, client, allow_pickle)
    }

    /// A new client with the same options, which connects in the background. Works in a forked child too.
    fn reopen(&self, py: Python<'_>, addresses: Vec<String>) -> PyResult<Self> {
        let _inside = process(py)?.handle().enter();
        let client =
            self.home.client.reopen(&addresses).map_err(|error| errors::raise(py, error))?;
        Client::with_home(py, client, self.home.allow_pickle)
    }

    /// Registers a function and returns the hash that tasks refer to.
    #[pyo3(signature = (name, reference=None, pickled=None))]
    fn function<'py>(
        &self,
        py: Python<'py>,
        name: &str,
        reference: Option<String>,
        pickled: Option<Bound<'py, PyBytes>>,
    ) -> PyResult<Bound<'py, PyBytes>> {
        self.check(py)?;
        if pickled.is_some() {
            self.refuse_pickle(py)?;
        }
        let is_large = |body: &Bound<'_, PyBytes>| body.as_bytes().len() > INLINE_FUNCTION;
        let hash = match pickled {
            Some(body) if reference.is_none() && is_large(&body) && self.home.inline.is_none() => {
                let (name, body) =
                    (name.to_owned(), prepare_blob(py, &self.home, body.extract()?, false));
                self.ask(py, |home| async move { home.client.store_function(&name, body).await })?
            }
            pickled => {
                let body = pickled.as_ref().map(|body| body.as_bytes());
                let hash = self.home.client.function(name, function_source(py, reference, body)?);
                hash.map_err(|error| errors::raise(py, error))?
            }
        };
        Ok(PyBytes::new(py, &hash.to_bytes()))
    }

    /// The hash of a function that is not registered.
    #[staticmethod]
    #[pyo3(signature = (name, reference=None, pickled=None))]
    fn hash_of(
        py: Python<'_>,
        name: String,
        reference: Option<String>,
        pickled: Option<&[u8]>,
    ) -> PyResult<[u8; 16]> {
        Ok(Function::new(name, function_source(py, reference, pickled)?).hash.to_bytes())
    }

    /// A function with its options, which can be submitted many times with different arguments. `options` are fields of
    /// `TaskSpec` in `proto/`, as JSON. `shipped`: the files that the tasks need, and the plain hash of the function.
    #[pyo3(signature = (name, hash, codec, options="{}", shipped=(None, None)))]
    fn call(
        &self,
        py: Python<'_>,
        name: &str,
        hash: Option<&[u8]>,
        codec: &str,
        options: &str,
        shipped: (Option<Py<Part>>, Option<Bytes>),
    ) -> PyResult<Call> {
        self.check(py)?;
        let codec = parse_codec(py, codec)?;
        if codec == Codec::Pickle {
            self.refuse_pickle(py)?;
        }
        let mut task: TaskSpec = serde_json::from_str(options).map_err(|error| {
            errors::raise(py, Error::config("options", format!("{options}: {error}")))
        })?;
        let hash = hash.map(|bytes| parse_hash(py, bytes)).transpose()?;
        task.function_hash = hash.map(|hash| id_bytes(hash.to_bytes())).unwrap_or_default();
        (task.function_name, task.codec) = (name.to_owned(), codec.to_proto());
        task.checksummed_result = true;
        let id = std::mem::take(&mut task.task_id);
        let id = (!id.is_empty()).then(|| parse_id(py, &id)).transpose()?;
        let bundle = shipped.0.map(|part| part.get().part.clone());
        task.plain_function_hash = shipped.1.unwrap_or_default();
        task.bundle = bundle.as_ref().map(|part| part.upload.blob.to_proto().into());
        Ok(Call { home: self.home.clone(), task, id, bundle })
    }

    /// Uploads a buffer of arguments that several calls can refer to. `known` maps memory addresses to parts. Buffers
    /// in `seen` (address and size) are assumed to be unchanged.
    #[pyo3(signature = (buffer, known, seen=None))]
    fn share(
        &self,
        py: Python<'_>,
        buffer: &Bound<'_, PyAny>,
        known: &Bound<'_, PyDict>,
        seen: Option<&Bound<'_, PySet>>,
    ) -> PyResult<Option<Py<Part>>> {
        self.check(py)?;
        parts::share(py, &self.home, buffer, known, seen)
    }

    /// Like `share`, but the buffer is uploaded only when the cluster refuses a task for lack of it.
    fn share_later(&self, py: Python<'_>, buffer: &Bound<'_, PyAny>) -> PyResult<Part> {
        self.check(py)?;
        parts::defer(&self.home, buffer)
    }

    /// A future for a task that any client submitted earlier.
    fn future(&self, py: Python<'_>, task_id: &[u8]) -> PyResult<Future> {
        self.check(py)?;
        let handle = self.home.client.future(parse_id(py, task_id)?);
        let handle = handle.map_err(|error| errors::raise(py, error))?;
        if let Some(inline) = &self.home.inline {
            inline.run(py)?;
        }
        Ok(Future::by_id(handle, self.home.clone()))
    }

    /// Explains the present state of a task and its history.
    #[pyo3(signature = (task_id, timeout=5.0))]
    fn explain<'py>(
        &self,
        py: Python<'py>,
        task_id: &[u8],
        timeout: f64,
    ) -> PyResult<Bound<'py, PyDict>> {
        let (id, timeout) = (parse_id(py, task_id)?, parse_seconds(py, "timeout", timeout)?);
        if let Some(inline) = &self.home.inline {
            return explanation_dict(py, &inline.explain(id));
        }
        let told = self.ask(py, |home| async move { home.client.explain(id, timeout).await })?;
        explanation_dict(py, &told)
    }

    #[pyo3(signature = (task_ids, kill=false, timeout=10.0))]
    fn cancel<'py>(
        &self,
        py: Python<'py>,
        task_ids: Vec<Vec<u8>>,
        kill: bool,
        timeout: f64,
    ) -> PyResult<Vec<Bound<'py, PyBytes>>> {
        let ids: Vec<TaskId> =
            task_ids.iter().map(|bytes| parse_id(py, bytes)).collect::<PyResult<_>>()?;
        let timeout = parse_seconds(py, "timeout", timeout)?;
        let cancelled = match &self.home.inline {
            _ if !self.home.may_cancel(py) => Vec::new(),
            Some(inline) => {
                let cancelled = inline.cancel(&self.home.client, &ids, kill);
                // The tasks may have cleanups.
                inline.run(py)?;
                cancelled.map_err(|error| errors::raise(py, error))?
            }
            None => {
                self.ask(py, |home| async move { home.client.cancel(&ids, kill, timeout).await })?
            }
        };
        Ok(cancelled.iter().map(|id| PyBytes::new(py, &id.to_bytes())).collect())
    }

    /// Counts a task that is being suspended, or has been. It cancels nothing through this client or its futures.
    fn ignore_cancels(&self, ignores: bool) {
        self.home.ignores_cancels.fetch_add(if ignores { 1 } else { -1 }, Ordering::Relaxed);
    }

    /// `what` is `"remove"`, `"pause"` or `"resume"`. With a `task_id`, the schedule runs now, under that id.
    #[pyo3(signature = (what, name, task_id=None, timeout=10.0))]
    fn change_schedule(
        &self,
        py: Python<'_>,
        what: &str,
        name: String,
        task_id: Option<&[u8]>,
        timeout: f64,
    ) -> PyResult<()> {
        let change = match (what, task_id) {
            (_, Some(id)) => {
                let task_id = id_bytes(parse_id(py, id)?.to_bytes());
                ScheduleChange::Run(RunSchedule { name, task_id })
            }
            ("remove", None) => ScheduleChange::Remove(name),
            ("pause", None) => ScheduleChange::Pause(name),
            _ => ScheduleChange::Resume(name),
        };
        self.write_schedule(py, change, timeout)
    }

    /// All schedules, sorted by name.
    #[pyo3(signature = (timeout=5.0, name=None))]
    fn schedules<'py>(
        &self,
        py: Python<'py>,
        timeout: f64,
        name: Option<String>,
    ) -> PyResult<Vec<Bound<'py, PyDict>>> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        let listed = match &self.home.inline {
            Some(inline) => inline.schedules(),
            None => self.ask(py, |home| async move {
                home.client.schedules(&name.unwrap_or_default(), timeout).await
            })?,
        };
        listed.iter().map(|schedule| schedule_dict(py, schedule)).collect()
    }

    /// Writes an entry to the journal of an attempt, or its blame. Returns the entry that counts, unless that is the
    /// step that was written. Without either, returns all entries.
    #[pyo3(signature = (task_id, token, entry=None, blame=None))]
    fn journal(
        &self,
        py: Python<'_>,
        task_id: &[u8],
        token: u64,
        entry: Option<journal::Written<'_>>,
        blame: Option<journal::Blamed>,
    ) -> PyResult<journal::Answer> {
        self.check(py)?;
        journal::ask(py, &self.home, (parse_id(py, task_id)?, token), (entry, blame))
    }

    /// Changes the journal of a workflow, and returns the entries that are new to its attempt.
    fn workflow(
        &self,
        py: Python<'_>,
        task_id: &[u8],
        token: u64,
        change: workflow::Change<'_>,
    ) -> PyResult<workflow::Answer> {
        self.check(py)?;
        workflow::ask(py, &self.home, (parse_id(py, task_id)?, token), change)
    }

    /// Sends a signal: its id, its name and its value. Returns False if the task has ended.
    fn signal(
        &self,
        py: Python<'_>,
        task_id: &[u8],
        signal: (Bytes, String, journal::Encoded<'_>),
        timeout: f64,
    ) -> PyResult<bool> {
        self.check(py)?;
        let timeout = parse_seconds(py, "timeout", timeout)?;
        journal::signal(py, &self.home, parse_id(py, task_id)?, signal, timeout)
    }

    /// The status of the node at `address`. Without an address, that of the leader, or of any node if there is no
    /// leader.
    #[pyo3(signature = (address=None, timeout=5.0))]
    fn status<'py>(
        &self,
        py: Python<'py>,
        address: Option<String>,
        timeout: f64,
    ) -> PyResult<Bound<'py, PyDict>> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        let status = self
            .ask(py, |home| async move { home.client.status(address.as_deref(), timeout).await })?;
        status_dict(py, &status)
    }

    /// `only` is a function, a key and the end of an id; each may be empty.
    #[pyo3(signature = (state=None, limit=1000, timeout=5.0, only=None, newest_first=false))]
    fn tasks<'py>(
        &self,
        py: Python<'py>,
        state: Option<&str>,
        limit: u32,
        timeout: f64,
        only: Option<(String, String, String)>,
        newest_first: bool,
    ) -> PyResult<Vec<Bound<'py, PyDict>>> {
        let (function, key, id_suffix) = only.unwrap_or_default();
        let only = hustings_node::net::task_filter::TaskFilter { function, key, id_suffix };
        let timeout = parse_seconds(py, "timeout", timeout)?;
        let wanted = state.map(words::state).transpose().map_err(|e| errors::raise(py, e))?;
        let listed = self.ask(py, |home| async move {
            home.client.find_tasks(wanted, &only, (limit, newest_first), timeout).await
        })?;
        listed.tasks.iter().map(|task| task_dict(py, task)).collect()
    }

    /// The `limit` tasks that were accepted last, with their histories.
    fn latest_tasks(&self, py: Python<'_>, limit: u32, timeout: f64) -> PyResult<TaskList> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        self.ask(py, |home| async move { home.client.latest_tasks(limit, timeout).await })
            .map(TaskList)
    }

    /// Failed tasks, the latest first, and the number of all that match the filter.
    #[pyo3(signature = (filter, limit=1000, whole=false, timeout=10.0))]
    fn failed<'py>(
        &self,
        py: Python<'py>,
        filter: &Bound<'_, PyDict>,
        limit: u32,
        whole: bool,
        timeout: f64,
    ) -> PyResult<(Vec<Bound<'py, PyDict>>, u64, u64)> {
        let (filter, timeout) = (failed_filter(filter)?, parse_seconds(py, "timeout", timeout)?);
        let ask = |home: Arc<Home>| async move {
            home.client.failed(filter, (limit, whole), timeout).await
        };
        let listed = self.ask(py, ask)?;
        let row = |failed: &FailedTask| {
            let row = failed_dict(py, failed)?;
            let task = failed.task.clone().unwrap_or_default();
            let parts = task.shared.iter().filter_map(|part| part.blob.as_ref());
            let blobs = task.blob.as_deref().into_iter().chain(parts);
            let blobs: Vec<_> = blobs.map(|blob| (PyBytes::new(py, &blob.id), blob.size)).collect();
            row.set_item("blobs", blobs)?;
            Ok(row)
        };
        Ok((listed.tasks.iter().map(row).collect::<PyResult<_>>()?, listed.total, listed.evicted))
    }

    /// Downloads a large value of a task, as a writable buffer.
    fn download<'py>(
        &self,
        py: Python<'py>,
        task_id: &[u8],
        id: Bytes,
        size: u64,
    ) -> PyResult<Bound<'py, PyAny>> {
        let (task, blob) = (parse_id(py, task_id)?, BlobRef::from_proto(&Blob { id, size }));
        let blob = blob.map_err(|text| errors::raise(py, Error::config("id", text)))?;
        let content = self.ask(py, |home| async move { home.client.get_blob(blob, task).await })?;
        Buffer::writable(py, Some(blob), &content)
    }

    /// Answers a question of the live view as its page does: `what` is `trouble` or `task`. Returns JSON.
    #[pyo3(signature = (what, parameters, timeout=5.0))]
    fn answer_view(
        &self,
        py: Python<'_>,
        what: String,
        parameters: BTreeMap<String, String>,
        timeout: f64,
    ) -> PyResult<String> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        let ask = |home: Arc<Home>| async move {
            answer_page(&home.client, &what, &parameters, (Texts::All, timeout)).await
        };
        Ok(self.ask(py, ask)?.to_string())
    }

    /// Runs failed tasks again. Returns for each its id and that of the new task, or the reason why there is none.
    #[pyo3(signature = (filter, timeout=30.0, resume=false))]
    fn retry(
        &self,
        py: Python<'_>,
        filter: &Bound<'_, PyDict>,
        timeout: f64,
        resume: bool,
    ) -> PyResult<Vec<RetriedTask>> {
        let (filter, timeout) = (failed_filter(filter)?, parse_seconds(py, "timeout", timeout)?);
        let retried =
            self.ask(py, |home| async move { home.client.retry(filter, resume, timeout).await })?;
        let told = |one: Retried| {
            (words::task_text(&one.task_id), words::task_text(&one.new_id), one.refused)
        };
        Ok(retried.into_iter().map(told).collect())
    }

    #[pyo3(signature = (address, grace=30.0))]
    fn drain_node(&self, py: Python<'_>, address: String, grace: f64) -> PyResult<u32> {
        let grace = parse_seconds(py, "grace", grace)?;
        self.ask(py, |home| async move { home.client.drain(&address, grace).await })
    }

    /// Asks all voters why there is no leader. With `force`, continues the cluster from its latest log if the answers
    /// allow that. `lost` are names of voters that will not return.
    #[pyo3(signature = (lost=vec![], *, force=false, timeout=10.0))]
    fn survey<'py>(
        &self,
        py: Python<'py>,
        lost: Vec<String>,
        force: bool,
        timeout: f64,
    ) -> PyResult<Bound<'py, PyDict>> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        let survey = self.ask(py, |home| async move {
            match force {
                true => home.client.force_new_cluster(&lost, timeout).await,
                false => home.client.survey(&lost).await,
            }
        });
        super::recovery::survey_dict(py, survey?)
    }

    /// Writes a backup. `timeout` is the longest time without progress.
    fn backup<'py>(
        &self,
        py: Python<'py>,
        file: std::path::PathBuf,
        timeout: f64,
    ) -> PyResult<Bound<'py, PyDict>> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        let summary = self.ask(py, |home| async move { home.client.backup(&file, timeout).await });
        super::recovery::summary_dict(py, summary?)
    }

    fn undrain(&self, py: Python<'_>, address: String, timeout: f64) -> PyResult<()> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        self.ask(py, |home| async move { home.client.undrain(&address, timeout).await })
    }

    /// The entries of the cache that follow the key `after`; none after the last one.
    fn list_cache(
        &self,
        py: Python<'_>,
        function: String,
        after: Bytes,
        timeout: f64,
    ) -> PyResult<Vec<CacheRow>> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        let request = ListCacheRequest { function_name: function, after };
        let entries = match &self.home.inline {
            Some(inline) => inline.list_cache(&request),
            None => {
                self.ask(py, |home| async move { home.client.list_cache(&request, timeout).await })?
            }
        };
        Ok(entries
            .into_iter()
            .map(|x| (x.key, x.function_name, x.size, x.stored_ms, x.used_ms))
            .collect())
    }

    fn clear_cache(&self, py: Python<'_>, function: String, timeout: f64) -> PyResult<u64> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        match &self.home.inline {
            Some(inline) => Ok(inline.clear_cache(function)),
            None => self
                .ask(py, |home| async move { home.client.clear_cache(&function, timeout).await }),
        }
    }

    fn pause(&self, py: Python<'_>, function: String, paused: bool, timeout: f64) -> PyResult<()> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        self.ask(py, |home| async move { home.client.pause(&function, paused, timeout).await })
    }

    fn requeue(&self, py: Python<'_>, task_id: [u8; 16], timeout: f64) -> PyResult<bool> {
        let (task, timeout) =
            (TaskId(u128::from_be_bytes(task_id)), parse_seconds(py, "timeout", timeout)?);
        self.ask(py, |home| async move { home.client.requeue(task, timeout).await })
    }

    #[pyo3(signature = (address, timeout=5.0))]
    fn restart_runners(&self, py: Python<'_>, address: String, timeout: f64) -> PyResult<u32> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        self.ask(py, |home| async move { home.client.restart_runners(&address, timeout).await })
    }

    #[pyo3(signature = (to=None, timeout=5.0))]
    fn handover(&self, py: Python<'_>, to: Option<&str>, timeout: f64) -> PyResult<String> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        let to = to.map(|text| parse_node(py, "to", text)).transpose()?;
        let node = self.ask(py, |home| async move { home.client.handover(to, timeout).await })?;
        Ok(node.to_string())
    }

    /// Removes a member by its id. Returns a warning about the remaining group, or an empty text.
    #[pyo3(signature = (node, *, check_only=false, timeout=10.0))]
    fn remove_member(
        &self,
        py: Python<'_>,
        node: &str,
        check_only: bool,
        timeout: f64,
    ) -> PyResult<String> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        let node = parse_node(py, "node", node)?;
        self.ask(
            py,
            |home| async move { home.client.remove_member(node, check_only, timeout).await },
        )
    }

    /// Sets the position of a member. Returns once that is committed.
    #[pyo3(signature = (node, position, timeout=10.0))]
    fn move_member(
        &self,
        py: Python<'_>,
        node: &str,
        position: (f64, f64),
        timeout: f64,
    ) -> PyResult<()> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        let node = parse_node(py, "node", node)?;
        let position = Position { x: position.0, y: position.1 };
        self.ask(py, |home| async move { home.client.move_member(node, position, timeout).await })
    }

    /// Sets or removes faults on the node at `address`, which must be one end of each link.
    #[pyo3(signature = (address, links=vec![], *, heal=false, clock_rate=None, quiet=false, note="", timeout=2.0))]
    #[allow(clippy::too_many_arguments, reason = "keyword arguments of a Python method")]
    fn inject_faults(
        &self,
        py: Python<'_>,
        address: String,
        links: Vec<Link>,
        heal: bool,
        clock_rate: Option<f64>,
        quiet: bool,
        note: &str,
        timeout: f64,
    ) -> PyResult<()> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        let mut request = faults::request(py, links)?;
        (request.heal, request.clock_rate) = (heal, clock_rate);
        (request.quiet, request.note) = (quiet, note.to_owned());
        self.ask(
            py,
            |home| async move { home.client.inject_faults(&address, request, timeout).await },
        )
    }

    /// Adds the row of a fault that this script has injected to its records, and to the histories of `witnesses`.
    fn note_fault(
        &self,
        py: Python<'_>,
        row: faults::FaultRow,
        witnesses: Vec<String>,
    ) -> PyResult<()> {
        let row = row.into_record()?;
        self.ask(py, |home| async move {
            home.client.note_fault(row, &witnesses);
            Ok(())
        })
    }

    /// The records of all nodes received so far, from position `after` on. Returns the next position and the rows.
    /// With `wait`, position 0 waits for the history of each node that answers.
    #[pyo3(signature = (after=0, limit=100_000, condensed=false, wait=true))]
    fn records<'py>(
        &self,
        py: Python<'py>,
        after: u64,
        limit: usize,
        condensed: bool,
        wait: bool,
    ) -> PyResult<(u64, Vec<Bound<'py, PyDict>>)> {
        self.check(py)?;
        if after == 0 && wait {
            self.ask(py, |home| async move {
                home.client.await_records().await;
                Ok(())
            })?;
        }
        let (next, rows) = self.home.client.records(after, limit);
        Ok((next, record_dicts(py, &rows, condensed)?))
    }

    /// Blocks until a node leads and has its quorum's lease. Returns its status.
    fn wait_leader<'py>(&self, py: Python<'py>, timeout: f64) -> PyResult<Bound<'py, PyDict>> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        let status = self.ask(py, |home| async move { home.client.wait_leader(timeout).await })?;
        status_dict(py, &status)
    }

    /// Like `wait_leader`, for coroutines.
    fn wait_leader_async<'py>(&self, py: Python<'py>, timeout: f64) -> PyResult<Bound<'py, PyAny>> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        self.check(py)?;
        let home = self.home.clone();
        let wait = async move { home.client.wait_leader(timeout).await };
        process(py)?.awaitable(py, wait, |py, status| Ok(status_dict(py, &status)?.unbind().into()))
    }

    /// Number of tasks that the cluster has neither accepted nor refused yet.
    fn unanswered(&self, py: Python<'_>) -> PyResult<usize> {
        self.check(py)?;
        Ok(self.home.client.unanswered())
    }

    /// Number of futures without an outcome.
    fn pending(&self, py: Python<'_>) -> PyResult<usize> {
        self.check(py)?;
        Ok(self.home.client.pending())
    }

    /// Blocks until the cluster has answered for everything submitted before. Raises `UnacceptedError` for tasks that
    /// it has not accepted. With `last`, no more tasks can be submitted.
    #[pyo3(signature = (timeout, last=false))]
    fn flush(&self, py: Python<'_>, timeout: f64, last: bool) -> PyResult<()> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        self.check(py)?;
        let home = self.home.clone();
        process(py)?.block_on(py, async move { home.client.flush(timeout, last).await })
    }

    /// Waits like `flush`, but reports no task that was not accepted.
    fn await_answers(&self, py: Python<'_>, timeout: f64) -> PyResult<()> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        self.check(py)?;
        let home = self.home.clone();
        process(py)?.block_on(py, async move { home.client.await_answers(timeout).await.map(drop) })
    }

    /// Like `flush`, for coroutines.
    fn flush_async<'py>(&self, py: Python<'py>, timeout: f64) -> PyResult<Bound<'py, PyAny>> {
        let timeout = parse_seconds(py, "timeout", timeout)?;
        self.check(py)?;
        let home = self.home.clone();
        let flush = async move { home.client.flush(timeout, false).await };
        process(py)?.awaitable(py, flush, |py, ()| Ok(py.None()))
    }

    /// Closes the client. Unfinished tasks fail as stopped. With `cancel`, they count as cancelled, since the cluster
    /// ends too.
    #[pyo3(signature = (cancel=false))]
    fn close(&self, py: Python<'_>, cancel: bool) -> PyResult<()> {
        self.check(py)?;
        // After `shutdown`, the client is closed already.
        let Ok(process) = process(py) else { return Ok(()) };
        let home = self.home.clone();
        process.block(py, async move {
            match cancel {
                true => home.client.close_with_cluster().await,
                false => home.client.close().await,
            }
        })
    }

    #[getter]
    fn connected_to(&self, py: Python<'_>) -> PyResult<Option<String>> {
        self.check(py)?;
        Ok(self.home.client.connected_to())
    }

    /// Replaces the addresses that were given at the start.
    fn set_addresses(&self, py: Python<'_>, addresses: Vec<String>) -> PyResult<()> {
        self.check(py)?;
        self.home.client.set_addresses(&addresses).map_err(|error| errors::raise(py, error))
    }

    /// Lets the cluster keep unread outcomes after this client has closed.
    fn keep_unread(&self) {
        self.home.client.keep_unread();
    }

    #[getter]
    fn addresses(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        self.check(py)?;
        Ok(self.home.client.addresses())
    }

    fn __repr__(&self, py: Python<'_>) -> PyResult<String> {
        self.check(py)?;
        let where_to = self.home.client.connected_to();
        let where_to = where_to.map_or_else(|| "not connected".into(), |a| format!("at {a}"));
        Ok(format!("<Client {where_to}, {} pending>", self.home.client.pending()))
    }
}

/// A function with its options, bound to a client. All calls of a task share it.
#[pyclass(frozen, module = "hustings._core")]
pub(super) struct Call {
    home: Arc<Home>,
    task: TaskSpec,
    id: Option<TaskId>,
    bundle: Option<Arc<client::SharedPart>>,
}

impl Call {
    /// Adds the arguments to `task`: in the message if they fit, else as a blob.
    fn attach(
        &self,
        payload: &Bound<'_, PyBytes>,
        task: &mut TaskSpec,
        attachments: &mut Attachments,
        is_schedule: bool,
    ) -> PyResult<()> {
        let py = payload.py();
        attachments.parts.extend(self.bundle.clone());
        if !payload.is_exact_instance_of::<PyBytes>() {
            for part in payload.getattr(intern!(py, "parts"))?.extract::<Vec<Py<Part>>>()? {
                task.shared.push(part.get().to_proto());
                attachments.parts.push(part.get().part.clone());
            }
        }
        if payload.as_bytes().len() <= self.home.client.payload_limit() {
            task.payload = Bytes::copy_from_slice(payload.as_bytes());
            return Ok(());
        }
        // The cluster compares the arguments of schedules, and of calls with an id or a key.
        let is_compared = is_schedule || self.id.is_some() || !task.key.is_empty();
        let is_single = !is_compared && task.codec == Codec::Pickle.to_proto();
        // Not copied: the Python object stays alive as long as it is needed.
        let upload = prepare_blob(py, &self.home, payload.extract()?, is_single);
        task.blob = Some(upload.blob.to_proto().into());
        attachments.values.push(upload);
        Ok(())
    }

    /// Uploads the arguments. Parts and the function were uploaded before, but are uploaded again if the request
    /// `is_final` or the cluster would not say that it has dropped them.
    fn upload(
        &self,
        py: Python<'_>,
        task: &TaskSpec,
        attachments: &Attachments,
        is_final: bool,
    ) -> PyResult<()> {
        let (home, Attachments { values, parts, .. }) = (&self.home, attachments);
        if let Some(inline) = &home.inline {
            values
                .iter()
                .chain(parts.iter().map(|part| &part.upload))
                .for_each(|one| inline.keep(one));
            return Ok(());
        }
        let hash = FunctionHash::from_bytes(&task.function_hash);
        let has_earlier =
            hash.is_some_and(|hash| home.client.is_large_function(hash)) || !parts.is_empty();
        if is_final || (has_earlier && !home.client.lists_uploads()) {
            let (home, task, all) = (home.clone(), task.clone(), attachments.clone());
            return process(py)?
                .block_on(py, async move { home.client.upload_all(&task, &all).await });
        }
        values.iter().try_for_each(|upload| put_blob(py, home, upload.clone(), Purpose::Argument))
    }
}

#[pymethods]
impl Call {
    /// Makes the cluster run the task repeatedly. `pace` contains fields of `Schedule` in `proto/`, as JSON.
    #[pyo3(signature = (payload, pace, timeout=10.0))]
    fn schedule(
        &self,
        py: Python<'_>,
        payload: Bound<'_, PyBytes>,
        pace: &str,
        timeout: f64,
    ) -> PyResult<()> {
        let (mut task, mut attachments) =
            (TaskSpec { checksummed_result: false, ..self.task.clone() }, Attachments::default());
        self.attach(&payload, &mut task, &mut attachments, true)?;
        self.upload(py, &task, &attachments, true)?;
        let payload = task.payload.clone();
        let schedule = parse_schedule(py, task, &payload, pace)?;
        let client = Client::of(self.home.clone());
        client.write_schedule(py, ScheduleChange::Put(schedule), timeout)
    }

    /// Queues a task and returns at once. A refusal arrives as the future's exception.
    ///
    /// `inputs` are futures whose values become arguments. Each has its position, counted from 1, or 0 and a name.
    /// `key` replaces the key in the options. `cache` has the fields of `CachedCall` in `proto/`.
    #[pyo3(signature = (payload, traceparent=None, inputs=None, key=None, cache=None))]
    fn submit(
        &self,
        py: Python<'_>,
        payload: Bound<'_, PyBytes>,
        traceparent: Option<String>,
        inputs: Option<Vec<(Py<Future>, u32, String)>>,
        key: Option<String>,
        cache: Option<([Bound<'_, PyBytes>; 3], u64)>,
    ) -> PyResult<Future> {
        self.home.client.check(py, "client")?;
        let (mut task, mut attachments) = (self.task.clone(), Attachments::default());
        if let Some(key) = &key {
            task.key.clone_from(key);
        }
        if let Some((parts, code)) = cache {
            let [digest, stable_digest, modules] =
                parts.map(|x| Bytes::copy_from_slice(x.as_bytes()));
            task.cache = Some(Box::new(CachedCall { digest, stable_digest, modules, code }));
        }
        // The journal of a parent keeps the outcomes of its children.
        task.reserves_outcome = task.parent.is_none() && task.keep_ms == 0;
        let is_derived =
            |id: TaskId| task.parent.as_ref().is_some_and(|parent| parent.key == id.to_bytes()[..]);
        let is_reachable = task.cache.is_some() || self.id.is_some_and(|id| !is_derived(id));
        for (future, position, name) in inputs.into_iter().flatten() {
            future.get().home().client.note_used(future.get().handle());
            let task_id = id_bytes(future.get().handle().task().to_bytes());
            task.inputs.push(Input { task_id, position, name, ..Input::default() });
            attachments.inputs.push(future.get().shared_handle());
        }
        self.attach(&payload, &mut task, &mut attachments, false)?;
        self.upload(py, &task, &attachments, false)?;
        let is_plain =
            task.blob.is_none() && attachments.parts.is_empty() && task.inputs.is_empty();
        let mut attachments = (!is_plain).then(|| Box::new(attachments));
        if let Some(text) = traceparent {
            task.traceparent = text;
        }
        loop {
            let submitted = self.home.client.try_submit_with(task, self.id, &mut attachments);
            match submitted.map_err(|error| errors::raise(py, error))? {
                Submitted::Queued(handle) => {
                    if is_reachable {
                        handle.mark_reachable();
                    }
                    if let Some(inline) = &self.home.inline {
                        inline.run(py)?;
                    }
                    return Ok(Future::new(
                        handle,
                        self.home.clone(),
                        Some(key.as_ref().unwrap_or(&self.task.key)),
                    ));
                }
                Submitted::Full(back) => task = *back,
            }
            py.detach(|| self.home.client.wait_room(runtime::SLICE));
            py.check_signals()?;
        }
    }
}

pub(super) fn prepare_blob(py: Python<'_>, home: &Home, content: Bytes, is_single: bool) -> Upload {
    py.detach(|| home.client.prepare_blob(content, is_single))
}

/// Uploads a value for the next request; see [`client::Client::put_blob`].
pub(super) fn put_blob(
    py: Python<'_>,
    home: &Arc<Home>,
    upload: Upload,
    purpose: Purpose,
) -> PyResult<()> {
    if let Some(inline) = &home.inline {
        inline.keep(&upload);
        return Ok(());
    }
    let home = home.clone();
    process(py)?
        .block_on(py, async move { home.client.put_blob(&upload, purpose, Lease::ONCE).await })
}
