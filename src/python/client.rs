//! The client for Python: converts arguments, dicts and futures.

use super::arguments::Timeout;
use super::arguments::{
    function_source, parse_codec, parse_hash, parse_id, parse_node, parse_schedule,
};
use super::backend::{Backend, Connected, Native};
use super::buffers::Buffer;
use super::errors::{self, raise};
use super::faults::{self, Link};
use super::future::Future;
use super::journal;
use super::parts::{self, Part};
use super::records::{Dict, Json, explanation_dict, failed_dict, record_dicts, schedule_dict};
use super::resolver::Job;
use super::runtime::{self, Live, Resident, parse_seconds, process};
use super::saved_calls::SavedCalls;
use super::stored_task::StoredTask;
use super::task_list::TaskList;
use super::workflow;
use bytes::Bytes;
use hustings_core::Convert;
use hustings_core::error::Error;
use hustings_core::ids::{BlobRef, TaskId};
use hustings_core::load::Position;
use hustings_core::proto::DescribeRequest;
use hustings_core::proto::{Blob, Input, RunSchedule};
use hustings_core::proto::{CachedCall, HoldCallsRequest, KeyParts, ListCacheRequest};
use hustings_core::state::command::Function;
use hustings_core::task::{Codec, id_bytes};
use hustings_node::client::json;
use hustings_node::client::messages::{FailedFilter, Retried};
use hustings_node::client::{
    self, Attachments, ClientOptions, INLINE_FUNCTION, ScheduleChange, Submitted, TaskSpec, Upload,
    words,
};
use hustings_node::dashboard::{Texts, answer_page, describe, description};
use hustings_node::net::task_filter::TaskFilter;
use pyo3::IntoPyObjectExt;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PySet};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicIsize, Ordering};
use std::sync::{Arc, OnceLock};

/// Calls an async method of the native client, and waits.
macro_rules! ask {
    ($this:ident.$method:ident$arguments:tt) => {
        $this.home.client.ask(|client| async move { client.$method$arguments.await })
    };
}

/// The native client, and data that its futures need.
pub(super) struct Home {
    pub client: Native,
    pub allow_pickle: bool,
    /// The cluster, which may belong to `hustings.testing`.
    pub backend: Arc<dyn Backend>,
    /// The number of tasks that are being suspended. Their `finally` blocks must not cancel their children.
    ignores_cancels: AtomicIsize,
    /// Takes the notes about cached calls, and reports them.
    cache_reporter: OnceLock<Py<PyAny>>,
}

/// Key, function, size, and the times of storing and of the last use.
type CacheRow = (Bytes, String, u64, u64, u64);
/// The fields of `CachedCall` in `proto/`.
type CacheKey<'py> = ([Bound<'py, PyBytes>; 3], u64, Vec<(u64, String)>, String);

impl Home {
    pub(super) fn new(client: Native, allow_pickle: bool, backend: Arc<dyn Backend>) -> Arc<Self> {
        let (ignores_cancels, cache_reporter) = Default::default();
        Arc::new(Home { client, allow_pickle, backend, ignores_cancels, cache_reporter })
    }

    /// Called before the program gets a result.
    pub(super) fn report_cache(&self, py: Python<'_>) -> PyResult<()> {
        let is_due = |_: &_| self.client.check("client").is_ok() && self.client.has_cache_notes();
        self.cache_reporter.get().filter(is_due).map_or(Ok(()), |it| it.call0(py).map(drop))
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

fn field<'py, T: FromPyObjectOwned<'py> + Default>(given: &Dict<'py>, name: &str) -> PyResult<T> {
    given.get_item(name)?.map_or(Ok(T::default()), |value| value.extract().map_err(Into::into))
}

fn task_filter(given: &Dict<'_>) -> PyResult<TaskFilter> {
    Ok(TaskFilter {
        function_name: field(given, "name")?,
        key: field(given, "key")?,
        id_suffix: field(given, "id_suffix")?,
        client: field(given, "client")?,
        limit_key: field(given, "limit_key")?,
        text_id: field(given, "text_id")?,
        ..Default::default()
    })
}

/// Builds a filter for failed tasks from a dict with the fields of `FailedFilter`.
fn failed_filter(given: &Dict<'_>) -> PyResult<FailedFilter> {
    let ids: Vec<Vec<u8>> = field(given, "task_ids")?;
    let ids = ids.iter().map(|id| Ok(id_bytes(parse_id(id)?.to_bytes())));
    Ok(FailedFilter {
        task_ids: ids.collect::<PyResult<_>>()?,
        function_name: field(given, "name")?,
        key: field(given, "key")?,
        node: field(given, "node")?,
        since_ms: field(given, "since_ms")?,
        until_ms: field(given, "until_ms")?,
        client: field(given, "client")?,
        limit_key: field(given, "limit_key")?,
        text_id: field(given, "text_id")?,
    })
}

/// A failed task, the task that runs it again, and the other fields of `Retried`.
type RetriedTask = (Option<String>, Option<String>, String, Vec<String>);

/// A connection to a cluster. Follows the leader, reconnects, and sends or follows tasks again after a failure.
#[pyclass(frozen, weakref, module = "hustings._core")]
pub(super) struct Client {
    pub(super) home: Arc<Home>,
}

impl Client {
    fn with_home(py: Python<'_>, client: client::Client, allow_pickle: bool) -> PyResult<Self> {
        let process = process(py)?;
        let resolver = process.resolver.clone();
        client.on_warning(move |text| {
            resolver.push(Job::Warn(text));
            // Without a thread, the warning waits for the next callback's attempt to start one.
            drop(resolver.start());
        });
        let client = Arc::new(Resident::new(client));
        let home = Home::new(client.clone(), allow_pickle, Arc::new(Connected(client)));
        process.register(home.clone());
        Ok(Client { home })
    }

    /// An error in a forked child.
    fn own(&self) -> PyResult<&Arc<Home>> {
        self.home.client.check("client").map(|()| &self.home)
    }

    fn refuse_pickle(&self) -> PyResult<()> {
        if self.home.allow_pickle {
            return Ok(());
        }
        let remedy = "this client does not allow it; connect with allow_pickle=True, or use importable functions and \
                      JSON arguments";
        Err(raise(Error::CodecRefused { codec: "pickle".into(), remedy: remedy.into() }))
    }
}

#[pymethods]
impl Client {
    #[new]
    #[pyo3(signature = (addresses, *, allow_pickle=false, timeout=Timeout::s(10), pinned=false,
                        watch=true, tls=None, door=None, wait=true))]
    #[allow(clippy::too_many_arguments, reason = "keyword arguments of a Python method")]
    fn new(
        py: Python<'_>,
        addresses: Vec<String>,
        allow_pickle: bool,
        timeout: Timeout,
        pinned: bool,
        watch: bool,
        tls: Option<std::path::PathBuf>,
        door: Option<String>,
        wait: bool,
    ) -> PyResult<Self> {
        let process = process(py)?;
        let options = ClientOptions { pinned, timeout: timeout.0, watch, tls, door };
        let client = process.block_on(py, async move {
            match wait {
                true => client::Client::connect(&addresses, options).await,
                false => client::Client::connect_later(&addresses, options),
            }
        })?;
        Client::with_home(py, client, allow_pickle)
    }

    /// A new client with the same options, which connects in the background. Works in a forked child too.
    fn reopen(&self, py: Python<'_>, addresses: Vec<String>) -> PyResult<Self> {
        let _inside = process(py)?.handle.enter();
        let client = self.home.client.reopen(&addresses).map_err(raise)?;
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
        self.own()?;
        if pickled.is_some() {
            self.refuse_pickle()?;
        }
        let is_large = |body: &Bound<'_, PyBytes>| {
            body.as_bytes().len() > INLINE_FUNCTION && !self.home.backend.is_inline()
        };
        let hash = match pickled {
            Some(body) if reference.is_none() && is_large(&body) => {
                let (name, body) =
                    (name.to_owned(), prepare_blob(py, &self.home, body.extract()?, false));
                ask!(self.store_function(&name, body))?
            }
            pickled => {
                let body = pickled.as_ref().map(|body| body.as_bytes());
                let hash = self.home.client.function(name, function_source(reference, body)?);
                hash.map_err(raise)?
            }
        };
        Ok(PyBytes::new(py, &hash.to_bytes()))
    }

    /// The hash of a function that is not registered.
    #[staticmethod]
    #[pyo3(signature = (name, reference=None, pickled=None))]
    fn hash_of(
        name: String,
        reference: Option<String>,
        pickled: Option<&[u8]>,
    ) -> PyResult<[u8; 16]> {
        Ok(Function::new(name, function_source(reference, pickled)?).hash.to_bytes())
    }

    /// A function with its options, which can be submitted many times with different arguments. `options` are fields of
    /// `TaskSpec` in `proto/`, as JSON. `shipped`: the data and then the archive of the bundle, and the plain hash of
    /// the function.
    #[pyo3(signature = (name, hash, codec, options="{}", shipped=(None, None)))]
    fn call(
        &self,
        name: &str,
        hash: Option<&[u8]>,
        codec: &str,
        options: &str,
        shipped: (Option<Vec<Py<Part>>>, Option<Bytes>),
    ) -> PyResult<Call> {
        self.own()?;
        let codec = parse_codec(codec)?;
        if codec == Codec::Pickle {
            self.refuse_pickle()?;
        }
        let mut task: TaskSpec = serde_json::from_str(options)
            .map_err(|error| errors::config("options", format!("{options}: {error}")))?;
        let hash = hash.map(parse_hash).transpose()?;
        task.function_hash = hash.map(|hash| id_bytes(hash.to_bytes())).unwrap_or_default();
        (task.function_name, task.codec) = (name.to_owned(), codec.to_proto());
        task.checksummed_result = true;
        let id = std::mem::take(&mut task.task_id);
        let id = (!id.is_empty()).then(|| parse_id(&id)).transpose()?;
        let bundle = Vec::from_iter(shipped.0.iter().flatten().map(|part| part.get().part.clone()));
        task.plain_function_hash = shipped.1.unwrap_or_default();
        let mut blobs = Vec::from_iter(bundle.iter().map(|part| part.upload.blob.to_proto()));
        task.bundle = blobs.pop().map(Box::new);
        task.bundle_data =
            (!blobs.is_empty()).then(|| hustings_core::proto::BundleData { blobs }.into());
        Ok(Call { home: self.home.clone(), task, id, bundle })
    }

    /// Uploads a buffer of arguments that several calls can refer to. `known` maps memory addresses to parts. Buffers
    /// in `seen` (address and size) are assumed to be unchanged.
    #[pyo3(signature = (buffer, known, seen=None))]
    fn share(
        &self,
        py: Python<'_>,
        buffer: &Bound<'_, PyAny>,
        known: &Dict<'_>,
        seen: Option<&Bound<'_, PySet>>,
    ) -> PyResult<Py<Part>> {
        parts::share(py, self.own()?, buffer, known, seen)
    }

    /// Like `share`, but the buffer is uploaded only when the cluster refuses a task for lack of it.
    /// `has_files`: the cluster caches it for later runs.
    #[pyo3(signature = (buffer, has_files=false))]
    fn share_later(&self, buffer: &Bound<'_, PyAny>, has_files: bool) -> PyResult<Part> {
        parts::defer(self.own()?, buffer, has_files)
    }

    /// Uploads a part of `share_later` now, unless the cluster has it.
    fn put_part(&self, part: &Part) -> PyResult<()> {
        let part = part.part.clone();
        ask!(self.put_part(&part))
    }

    /// A future for a task that any client submitted earlier.
    fn future(&self, task_id: &[u8]) -> PyResult<Future> {
        let handle = self.own()?.client.future(parse_id(task_id)?);
        let handle = handle.map_err(raise)?;
        self.home.backend.run()?;
        Ok(Future::by_id(handle, self.home.clone()))
    }

    /// Explains the present state of a task and its history.
    #[pyo3(signature = (task_id, timeout=Timeout::s(5)))]
    fn explain<'py>(
        &self,
        py: Python<'py>,
        task_id: &[u8],
        timeout: Timeout,
    ) -> PyResult<Dict<'py>> {
        explanation_dict(py, &self.home.backend.explain(parse_id(task_id)?, timeout.0)?)
    }

    #[pyo3(signature = (task_ids, kill=false, timeout=Timeout::s(10)))]
    fn cancel(&self, task_ids: Vec<Bytes>, kill: bool, timeout: Timeout) -> PyResult<Vec<Bytes>> {
        let ids = task_ids.iter().map(|bytes| parse_id(bytes)).collect::<PyResult<_>>()?;
        if !Python::attach(|py| self.home.may_cancel(py)) {
            return Ok(Vec::new());
        }
        Ok(self.home.backend.cancel(ids, kill, timeout.0)?.write())
    }

    /// Counts a task that is being suspended, or has been. It cancels nothing through this client or its futures.
    fn ignore_cancels(&self, ignores: bool) {
        self.home.ignores_cancels.fetch_add(if ignores { 1 } else { -1 }, Ordering::Relaxed);
    }

    /// `what` is `"remove"`, `"pause"` or `"resume"`. With a `task_id`, the schedule runs now, under that id.
    #[pyo3(signature = (what, name, task_id=None, timeout=Timeout::s(10)))]
    fn change_schedule(
        &self,
        what: &str,
        name: String,
        task_id: Option<&[u8]>,
        timeout: Timeout,
    ) -> PyResult<()> {
        let change = match (what, task_id) {
            (_, Some(id)) => {
                ScheduleChange::Run(RunSchedule { name, task_id: parse_id(id)?.write() })
            }
            ("remove", None) => ScheduleChange::Remove(name),
            ("pause", None) => ScheduleChange::Pause(name),
            _ => ScheduleChange::Resume(name),
        };
        self.home.backend.change_schedule(change, timeout.0)
    }

    /// All schedules, sorted by name.
    #[pyo3(signature = (timeout=Timeout::s(5), name=None))]
    fn schedules<'py>(
        &self,
        py: Python<'py>,
        timeout: Timeout,
        name: Option<String>,
    ) -> PyResult<Vec<Dict<'py>>> {
        let listed = self.home.backend.schedules(name.unwrap_or_default(), timeout.0)?;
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
        journal::ask(py, self.own()?, (parse_id(task_id)?, token), (entry, blame))
    }

    /// Changes the journal of a workflow, and returns the entries that are new to its attempt.
    fn workflow(
        &self,
        py: Python<'_>,
        task_id: &[u8],
        token: u64,
        change: workflow::Change<'_>,
    ) -> PyResult<workflow::Answer> {
        workflow::ask(py, self.own()?, (parse_id(task_id)?, token), change)
    }

    /// Sends a signal: its id, whether the user chose that, its name and its value. False if the task has ended.
    fn signal(
        &self,
        py: Python<'_>,
        task_id: &[u8],
        signal: (Bytes, bool, String, journal::Encoded<'_>),
        timeout: Timeout,
    ) -> PyResult<bool> {
        journal::signal(py, self.own()?, parse_id(task_id)?, signal, timeout.0)
    }

    /// The status of the node at `address`. Without an address, that of the leader, or of any node if there is no
    /// leader.
    #[pyo3(signature = (address=None, timeout=Timeout::s(5)))]
    fn status(&self, address: Option<String>, timeout: Timeout) -> PyResult<Json> {
        Ok(Json(json::status(&ask!(self.status(address.as_deref(), timeout.0))?)))
    }

    /// `only` may have a function as `name`, a `key`, an `id_suffix`, a `client`, a `limit_key` and a `text_id`.
    #[pyo3(signature = (state=None, limit=None, timeout=Timeout::s(5), only=None,
                        newest_first=false))]
    fn tasks(
        &self,
        state: Option<&str>,
        limit: Option<u32>,
        timeout: Timeout,
        only: Option<Dict<'_>>,
        newest_first: bool,
    ) -> PyResult<Vec<Json>> {
        let limit = limit.unwrap_or(u32::MAX);
        let only = only.as_ref().map(task_filter).transpose()?.unwrap_or_default();
        let wanted = state.map(words::state).transpose().map_err(raise)?;
        let listed = ask!(self.find_tasks(wanted, &only, (limit, newest_first), timeout.0))?;
        Ok(listed.tasks.iter().map(json::task).map(Json).collect())
    }

    /// The `limit` tasks that were accepted last, with their histories.
    fn latest_tasks(&self, limit: u32, timeout: Timeout) -> PyResult<TaskList> {
        ask!(self.latest_tasks(limit, timeout.0)).map(TaskList)
    }

    /// Failed tasks, the latest first, and the number of all that match the filter.
    #[pyo3(signature = (filter, limit=None, whole=false, timeout=Timeout::s(10)))]
    fn failed<'py>(
        &self,
        py: Python<'py>,
        filter: &Dict<'_>,
        limit: Option<u32>,
        whole: bool,
        timeout: Timeout,
    ) -> PyResult<(Vec<Dict<'py>>, u64, u64)> {
        let filter = failed_filter(filter)?;
        let listed = ask!(self.failed(filter, (limit.unwrap_or(u32::MAX), whole), timeout.0))?;
        let rows = listed.tasks.iter().map(|failed| failed_dict(py, failed));
        Ok((rows.collect::<PyResult<_>>()?, listed.total, listed.evicted))
    }

    /// Downloads a large value of a task, as a writable buffer.
    fn download<'py>(
        &self,
        py: Python<'py>,
        task_id: &[u8],
        id: Bytes,
        size: u64,
    ) -> PyResult<Bound<'py, PyAny>> {
        let (task, blob) = (parse_id(task_id)?, BlobRef::from_proto(&Blob { id, size }));
        let blob = blob.map_err(|text| errors::config("id", text))?;
        let content = self.home.backend.get_blob(blob, task)?;
        Buffer::writable(py, Some(blob), &content)
    }

    /// The description of a task as JSON. With `pickles` it has the bytes of pickled results.
    fn describe(
        &self,
        task_id: &[u8],
        steps: u32,
        pickles: bool,
        timeout: Timeout,
    ) -> PyResult<String> {
        let (task, texts) =
            (parse_id(task_id)?, if pickles { Texts::Pickles } else { Texts::Values });
        if self.home.backend.is_inline() {
            let request =
                DescribeRequest { task_id: task.write(), entries: steps, ..Default::default() };
            let found = describe(&self.home.backend.describe(request, timeout.0)?, None, texts);
            return Ok(found
                .ok_or_else(|| raise(Error::TaskNotFound { task: task.to_string() }))?
                .to_string());
        }
        let ask = |client: Native| async move {
            description(&client, (task, steps), (texts, timeout.0)).await
        };
        Ok(self.home.client.ask(ask)?.to_string())
    }

    /// The stored call of a task with so many of its latest journal entries; `None` if its arguments are not kept.
    fn stored(
        &self,
        task_id: Bytes,
        entries: u32,
        timeout: Timeout,
    ) -> PyResult<Option<StoredTask>> {
        let request =
            DescribeRequest { task_id, entries, with_function: true, ..Default::default() };
        Ok(StoredTask::new(self.home.clone(), self.home.backend.describe(request, timeout.0)?))
    }

    /// The unfinished tasks and the schedules, each encoded for `load_call`.
    fn saved_calls(&self, timeout: Timeout) -> SavedCalls {
        SavedCalls::new(self.home.clone(), timeout.0)
    }

    /// For the client of an inline cluster, which then knows the outcomes of the call's children.
    fn load_call(&self, saved: Bytes) -> PyResult<StoredTask> {
        StoredTask::load(self.home.clone(), saved)
            .ok_or_else(|| super::errors::config("check", "a record is damaged"))
    }

    /// The id of the unfinished task that holds a key, or else of the last that has failed with it.
    fn find(&self, key: String, timeout: Timeout) -> PyResult<Option<String>> {
        let stored =
            self.home.backend.describe(DescribeRequest { key, ..Default::default() }, timeout.0)?;
        Ok(stored.info.and_then(|info| hustings_node::client::words::task_text(&info.task_id)))
    }

    /// Answers one of the `VIEW_QUESTIONS` as a page does. Returns JSON.
    #[pyo3(signature = (what, parameters, timeout=Timeout::s(5)))]
    fn answer_view(
        &self,
        what: String,
        parameters: BTreeMap<String, String>,
        timeout: Timeout,
    ) -> PyResult<String> {
        let ask = |client: Native| async move {
            answer_page(&client, &what, &parameters, (Texts::All, timeout.0)).await
        };
        Ok(self.home.client.ask(ask)?.to_string())
    }

    /// Runs failed tasks again. Returns for each its id and that of the new task, or the reason why there is none.
    #[pyo3(signature = (filter, timeout=Timeout::s(30), resume=false, force=false, current_options=false))]
    fn retry(
        &self,
        filter: &Dict<'_>,
        timeout: Timeout,
        resume: bool,
        force: bool,
        current_options: bool,
    ) -> PyResult<Vec<RetriedTask>> {
        let filter = failed_filter(filter)?;
        let retried = ask!(self.retry(filter, (resume, force, current_options), timeout.0))?;
        let told = |one: Retried| {
            (
                words::task_text(&one.task_id),
                words::task_text(&one.new_id),
                one.refused,
                one.other_options,
            )
        };
        Ok(retried.into_iter().map(told).collect())
    }

    #[pyo3(signature = (address, grace=30.0))]
    fn drain_node(&self, address: String, grace: f64) -> PyResult<u32> {
        let grace = parse_seconds("grace", grace)?;
        ask!(self.drain(&address, grace))
    }

    /// Asks all voters why there is no leader. With `force`, continues the cluster from its latest log if the answers
    /// allow that. `lost` are names of voters that will not return.
    #[pyo3(signature = (lost=vec![], *, force=false, timeout=Timeout::s(10)))]
    fn survey<'py>(
        &self,
        py: Python<'py>,
        lost: Vec<String>,
        force: bool,
        timeout: Timeout,
    ) -> PyResult<Dict<'py>> {
        let survey = match force {
            true => ask!(self.force_new_cluster(&lost, timeout.0)),
            false => ask!(self.survey(&lost)),
        };
        super::recovery::survey_dict(py, survey?)
    }

    /// Writes a backup. `timeout` is the longest time without progress.
    fn backup<'py>(
        &self,
        py: Python<'py>,
        file: std::path::PathBuf,
        timeout: Timeout,
    ) -> PyResult<Dict<'py>> {
        let summary = ask!(self.backup(&file, timeout.0));
        super::recovery::summary_dict(py, summary?)
    }

    fn undrain(&self, address: String, timeout: Timeout) -> PyResult<()> {
        ask!(self.undrain(&address, timeout.0))
    }

    /// The entries of the cache that follow the key `after`; none after the last one.
    fn list_cache(
        &self,
        function: String,
        after: Bytes,
        timeout: Timeout,
    ) -> PyResult<Vec<CacheRow>> {
        let request = ListCacheRequest { function_name: function, after, stored_since_ms: 0 };
        let entries = self.home.backend.list_cache(request, timeout.0)?.into_iter();
        Ok(entries.map(|x| (x.key, x.function_name, x.size, x.stored_ms, x.used_ms)).collect())
    }

    /// The records of the first results that were stored from this time on.
    fn records_since(&self, function: String, ms: u64, timeout: Timeout) -> PyResult<Vec<Bytes>> {
        let request =
            ListCacheRequest { function_name: function, stored_since_ms: ms, ..Default::default() };
        let entries = self.home.backend.list_cache(request, timeout.0)?.into_iter();
        Ok(entries.map(|entry| entry.reads).filter(|reads| !reads.is_empty()).collect())
    }

    fn clear_cache(&self, function: String, timeout: Timeout) -> PyResult<u64> {
        self.home.backend.clear_cache(function, timeout.0)
    }

    /// `report` is called before a result is read, if there are notes. After a miss, a thread calls it at once.
    fn watch_cache(&self, py: Python<'_>, report: Py<PyAny>) -> PyResult<()> {
        let (resolver, shared) = (process(py)?.resolver.clone(), Arc::new(report.clone_ref(py)));
        self.own()?.cache_reporter.get_or_init(|| report);
        self.home.client.on_misses(move || {
            resolver.push(Job::Call(shared.clone()));
            drop(resolver.start());
        });
        Ok(())
    }

    fn take_cache_notes(&self) -> PyResult<(Vec<String>, Vec<Bytes>)> {
        let notes = self.own()?.client.take_cache_notes();
        Ok((notes.misses, notes.hits.iter().map(|reads| reads.encoded.clone()).collect()))
    }

    /// Takes the fields of `HoldCallsRequest`, and returns those of `UnfinishedCalls`.
    #[pyo3(signature = (timeout, function="", accepted=0, *, with_assigned=false, continues=false))]
    fn hold_calls(
        &self,
        timeout: Timeout,
        function: &str,
        accepted: u64,
        with_assigned: bool,
        continues: bool,
    ) -> PyResult<Vec<(String, u64, u64)>> {
        let function_name = function.to_owned();
        let request = HoldCallsRequest { function_name, accepted, with_assigned, continues };
        let rows = ask!(self.hold_calls(&request, timeout.0))?;
        Ok(rows.into_iter().map(|it| (it.function_name, it.calls, it.held)).collect())
    }

    fn pause(&self, function: String, paused: bool, timeout: Timeout) -> PyResult<()> {
        ask!(self.pause(&function, paused, timeout.0))
    }

    fn requeue(&self, task_id: [u8; 16], timeout: Timeout) -> PyResult<bool> {
        let task = TaskId(u128::from_be_bytes(task_id));
        ask!(self.requeue(task, timeout.0))
    }

    #[pyo3(signature = (address, timeout=Timeout::s(5)))]
    fn restart_runners(&self, address: String, timeout: Timeout) -> PyResult<u32> {
        ask!(self.restart_runners(&address, timeout.0))
    }

    #[pyo3(signature = (to=None, timeout=Timeout::s(5)))]
    fn handover(&self, to: Option<&str>, timeout: Timeout) -> PyResult<String> {
        let to = to.map(|text| parse_node("to", text)).transpose()?;
        let node = ask!(self.handover(to, timeout.0))?;
        Ok(node.to_string())
    }

    /// Removes a member by its id. Returns a warning about the remaining group, or an empty text.
    #[pyo3(signature = (node, *, check_only=false, timeout=Timeout::s(10)))]
    fn remove_member(&self, node: &str, check_only: bool, timeout: Timeout) -> PyResult<String> {
        let node = parse_node("node", node)?;
        ask!(self.remove_member(node, check_only, timeout.0))
    }

    /// Sets the position of a member. Returns once that is committed.
    #[pyo3(signature = (node, position, timeout=Timeout::s(10)))]
    fn move_member(&self, node: &str, position: (f64, f64), timeout: Timeout) -> PyResult<()> {
        let node = parse_node("node", node)?;
        let position = Position { x: position.0, y: position.1 };
        ask!(self.move_member(node, position, timeout.0))
    }

    /// Sets or removes faults on the node at `address`, which must be one end of each link.
    #[pyo3(signature = (address, links=vec![], *, heal=false, clock_rate=None, quiet=false, note="",
                        timeout=Timeout::s(2)))]
    #[allow(clippy::too_many_arguments, reason = "keyword arguments of a Python method")]
    fn inject_faults(
        &self,
        address: String,
        links: Vec<Link>,
        heal: bool,
        clock_rate: Option<f64>,
        quiet: bool,
        note: &str,
        timeout: Timeout,
    ) -> PyResult<()> {
        let mut request = faults::request(links)?;
        (request.heal, request.clock_rate) = (heal, clock_rate);
        (request.quiet, request.note) = (quiet, note.to_owned());
        ask!(self.inject_faults(&address, request, timeout.0))
    }

    /// Adds the row of a fault that this script has injected to its records, and to the histories of `witnesses`.
    fn note_fault(&self, row: faults::FaultRow, witnesses: Vec<String>) -> PyResult<()> {
        let row = row.into_record()?;
        self.home.client.ask(|client| async move {
            client.note_fault(row, &witnesses);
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
    ) -> PyResult<(u64, Vec<Dict<'py>>)> {
        self.own()?;
        if after == 0 && wait {
            self.home.client.ask(|client| async move {
                client.await_records().await;
                Ok(())
            })?;
        }
        let (next, rows) = self.home.client.records(after, limit);
        Ok((next, record_dicts(py, &rows, condensed)?))
    }

    /// Blocks until a node leads and has its quorum's lease. Returns its status.
    fn wait_leader(&self, timeout: Timeout) -> PyResult<Json> {
        Ok(Json(json::status(&ask!(self.wait_leader(timeout.0))?)))
    }

    /// Like `wait_leader`, for coroutines.
    fn wait_leader_async<'py>(
        &self,
        py: Python<'py>,
        timeout: Timeout,
    ) -> PyResult<Bound<'py, PyAny>> {
        let home = self.own()?.clone();
        let wait = async move { home.client.wait_leader(timeout.0).await };
        process(py)?.awaitable(py, wait, |py, status| Json(json::status(&status)).into_py_any(py))
    }

    /// Number of tasks that the cluster has neither accepted nor refused yet.
    fn unanswered(&self) -> PyResult<usize> {
        Ok(self.own()?.client.unanswered())
    }

    /// Number of futures without an outcome.
    fn pending(&self) -> PyResult<usize> {
        Ok(self.own()?.client.pending())
    }

    /// Blocks until the cluster has answered for everything submitted before. Raises `UnacceptedError` for tasks that
    /// it has not accepted. With `last`, no more tasks can be submitted.
    #[pyo3(signature = (timeout, last=false))]
    fn flush(&self, timeout: Timeout, last: bool) -> PyResult<()> {
        ask!(self.flush(timeout.0, last))
    }

    /// Waits like `flush`, but reports no task that was not accepted.
    fn await_answers(&self, timeout: Timeout) -> PyResult<()> {
        ask!(self.await_answers(timeout.0)).map(drop)
    }

    /// Like `flush`, for coroutines.
    fn flush_async<'py>(&self, py: Python<'py>, timeout: Timeout) -> PyResult<Bound<'py, PyAny>> {
        let home = self.own()?.clone();
        let flush = async move { home.client.flush(timeout.0, false).await };
        process(py)?.awaitable(py, flush, |py, ()| Ok(py.None()))
    }

    /// Downloads the large results that were only passed to other tasks. Gives up if none arrives for `patience`.
    fn download_deferred(&self, py: Python<'_>, patience: Timeout) -> PyResult<()> {
        let home = self.own()?.clone();
        let Ok(process) = process(py) else { return Ok(()) };
        process.block(py, async move { home.client.download_deferred(patience.0).await })
    }

    /// Closes the client. Unfinished tasks fail as stopped. With `cancel`, they count as cancelled, since the cluster
    /// ends too.
    #[pyo3(signature = (cancel=false))]
    fn close(&self, py: Python<'_>, cancel: bool) -> PyResult<()> {
        self.own()?;
        // After `shutdown`, the client is closed already.
        let Ok(process) = process(py) else { return Ok(()) };
        let home = self.home.clone();
        process.block(py, async move {
            if cancel { home.client.close_with_cluster().await } else { home.client.close().await }
        })
    }

    #[getter]
    fn connected_to(&self) -> PyResult<Option<String>> {
        Ok(self.own()?.client.connected_to())
    }

    /// Replaces the addresses that were given at the start.
    fn set_addresses(&self, addresses: Vec<String>) -> PyResult<()> {
        self.own()?.client.set_addresses(&addresses).map_err(raise)
    }

    /// Names the client of the tasks that are sent from now on.
    fn set_name(&self, name: String) -> PyResult<()> {
        self.own()?.client.set_name(name);
        Ok(())
    }

    #[getter]
    fn addresses(&self) -> PyResult<Vec<String>> {
        Ok(self.own()?.client.addresses())
    }

    fn __repr__(&self) -> PyResult<String> {
        let where_to = self.own()?.client.connected_to();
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
    bundle: Vec<Arc<client::SharedPart>>,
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
        attachments.parts.extend_from_slice(&self.bundle);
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
}

#[pymethods]
impl Call {
    /// Makes the cluster run the task repeatedly. `pace` contains fields of `Schedule` in `proto/`, as JSON.
    #[pyo3(signature = (payload, pace, timeout=Timeout::s(10)))]
    fn schedule(&self, payload: Bound<'_, PyBytes>, pace: &str, timeout: Timeout) -> PyResult<()> {
        let (mut task, mut attachments) =
            (TaskSpec { checksummed_result: false, ..self.task.clone() }, Attachments::default());
        self.attach(&payload, &mut task, &mut attachments, true)?;
        self.home.backend.upload(&task, &attachments, true)?;
        let schedule = parse_schedule(task, pace)?;
        self.home.backend.change_schedule(ScheduleChange::Put(schedule), timeout.0)
    }

    /// Queues a task and returns at once. A refusal arrives as the future's exception.
    ///
    /// `inputs` are futures whose values become arguments. Each has its position, counted from 1, or 0 and a name.
    /// `key` replaces the key in the options. `in_order` is the field of `TaskSpec`.
    #[pyo3(signature = (payload, traceparent=None, inputs=None, key=None, cache=None, in_order=false))]
    #[allow(clippy::too_many_arguments, reason = "keyword arguments of a Python method")]
    fn submit(
        &self,
        py: Python<'_>,
        payload: Bound<'_, PyBytes>,
        traceparent: Option<String>,
        inputs: Option<Vec<(Py<Future>, u32, String)>>,
        key: Option<String>,
        cache: Option<CacheKey<'_>>,
        in_order: bool,
    ) -> PyResult<Future> {
        self.home.client.check("client")?;
        let (mut task, mut attachments) = (self.task.clone(), Attachments::default());
        task.in_order = in_order;
        if let Some(key) = &key {
            task.key.clone_from(key);
        }
        if let Some((digests, code, parts, files)) = cache {
            let [digest, stable_digest, modules] =
                digests.map(|x| Bytes::copy_from_slice(x.as_bytes()));
            let parts =
                parts.into_iter().map(|(subject, digests)| KeyParts { subject, digests }).collect();
            task.cache =
                Some(Box::new(CachedCall { digest, stable_digest, modules, code, parts, files }));
        }
        let is_derived =
            |id: TaskId| task.parent.as_ref().is_some_and(|parent| parent.key == id.to_bytes()[..]);
        let has_given_id = self.id.is_some_and(|id| !is_derived(id));
        // The journal of a parent keeps the outcomes of its children, but only for that parent.
        task.reserves_outcome = (task.parent.is_none() || has_given_id) && task.keep_ms == 0;
        let is_reachable = task.cache.is_some() || has_given_id;
        for (future, position, name) in inputs.into_iter().flatten() {
            let Future { home, handle, .. } = future.get();
            if Arc::ptr_eq(home, &self.home) {
                home.client.note_passed(handle);
            } else {
                // If the task is in another cluster, this client must supply the value.
                home.client.note_used(handle);
                if home.client.check("client").is_ok() {
                    home.client.want(handle);
                }
            }
            let task_id = id_bytes(handle.task().to_bytes());
            task.inputs.push(Input { task_id, position, name, ..Input::default() });
            attachments.inputs.push(handle.clone());
        }
        self.attach(&payload, &mut task, &mut attachments, false)?;
        self.home.backend.upload(&task, &attachments, false)?;
        let is_plain =
            task.blob.is_none() && attachments.parts.is_empty() && task.inputs.is_empty();
        let mut attachments = (!is_plain).then(|| Box::new(attachments));
        if let Some(text) = traceparent {
            task.traceparent = text;
        }
        loop {
            let submitted = self.home.client.try_submit_with(task, self.id, &mut attachments);
            match submitted.map_err(raise)? {
                Submitted::Queued(handle) => {
                    if is_reachable {
                        handle.mark_reachable();
                    }
                    self.home.backend.run()?;
                    return Ok(Future::new(
                        handle,
                        self.home.clone(),
                        Some(key.as_ref().unwrap_or(&self.task.key)),
                    ));
                }
                Submitted::Full(back) => task = *back,
            }
            py.detach(|| self.home.client.wait_room(runtime::SLICE));
            runtime::check_interrupt(py)?;
        }
    }
}

pub(super) fn prepare_blob(py: Python<'_>, home: &Home, content: Bytes, is_single: bool) -> Upload {
    py.detach(|| home.client.prepare_blob(content, is_single))
}
