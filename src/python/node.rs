//! The node for Python: converts arguments and dicts.

use super::arguments::Timeout;
use super::arguments::{function_source, parse_codec, parse_schedule};
use super::errors::{self, raise};
use super::faults::{self, Link};
use super::node_spec::NodeSpec;
use super::records::{Dict, Json, load_dict, record_dicts};
use super::runtime::{Live, Resident, check_fork, generation, parse_seconds, process};
use super::task_list::TaskList;
use hustings_core::error::Error;
use hustings_core::ids::{NodeId, TaskId};
use hustings_core::proto::TaskSpec;
use hustings_core::registry::Project;
use hustings_core::state::command::FunctionSource;
use hustings_core::state::requests::NodeRequests;
use hustings_core::state::schedules::Schedule;
use hustings_core::task::Declaration;
use hustings_node::client::json;
use hustings_node::client::messages::InjectFaultsRequest;
use hustings_node::client::words;
use hustings_node::load::OwnScore;
use hustings_node::platform::{lock, own_process};
use hustings_node::{Entry, NodeOptions};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyBaseException;
use pyo3::prelude::*;
use std::io::Write;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};

type Registration = (String, FunctionSource, (Declaration, Project, Vec<PathBuf>));

/// The fields of [`NodeRequests`].
type Requests = (u64, Vec<String>);

/// A node: elections, scheduling and runners, all native. `hustings.Node` is its documented interface.
#[pyclass(frozen, weakref, module = "hustings._core")]
pub(super) struct Node {
    #[pyo3(get)]
    name: String,
    generation: u32,
    /// Taken by `bind`.
    options: Mutex<Option<NodeOptions>>,
    /// Functions registered before `bind`.
    early: Mutex<Vec<Registration>>,
    early_schedules: Mutex<Vec<Schedule>>,
    own_score: Option<Arc<OwnScore>>,
    running: OnceLock<Arc<Running>>,
}

type Running = Resident<Arc<hustings_node::Node>>;

/// Calls an async method of the running node, and waits.
macro_rules! ask {
    ($this:ident.$method:ident$arguments:tt) => {
        $this.running()?.ask(|node| async move { Ok(node.$method$arguments.await) })?
    };
}

impl Live for Running {
    fn end(self: Arc<Self>) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(async move { self.abort() })
    }
}

impl Node {
    /// `None` before `bind`, and in a forked child.
    fn own(&self) -> Option<&hustings_node::Node> {
        Some(self.running.get().filter(|_| self.generation == generation())?)
    }

    fn running(&self) -> PyResult<&Arc<Running>> {
        check_fork(self.generation, "node")?;
        self.running
            .get()
            .ok_or_else(|| raise(Error::NotStarted { what: format!("node {}", self.name) }))
    }
}

#[pymethods]
impl Node {
    #[new]
    fn new(spec: NodeSpec<'_>) -> PyResult<Self> {
        let options = spec.into_options()?;
        Ok(Node {
            name: options.name.clone(),
            generation: generation(),
            own_score: options.own_score.clone(),
            options: Mutex::new(Some(options)),
            early: Mutex::default(),
            early_schedules: Mutex::default(),
            running: OnceLock::new(),
        })
    }

    /// Registers a function under a name. `own` are its own options: fields of `TaskSpec` in `proto/`, as JSON.
    #[pyo3(signature = (name, reference=None, pickled=None, own="{}", signature="", code_version=0, files=Vec::new()))]
    #[allow(clippy::too_many_arguments, reason = "keyword arguments of a Python method")]
    fn register(
        &self,
        name: String,
        reference: Option<String>,
        pickled: Option<&[u8]>,
        own: &str,
        signature: &str,
        code_version: u64,
        files: Vec<PathBuf>,
    ) -> PyResult<()> {
        let signatures = [(name.clone(), signature.to_owned())].into();
        let own = (
            super::arguments::parse_declaration(own)?,
            Project { code_version, signatures },
            files,
        );
        check_fork(self.generation, "node")?;
        let source = function_source(reference, pickled)?;
        match self.running.get() {
            Some(running) => running.register_with(name, source, own).map_err(raise),
            None => {
                lock(&self.early).push((name, source, own));
                Ok(())
            }
        }
    }

    /// Declares a schedule: the task's registered name, the codec and the encoded arguments. `options` are fields of
    /// `TaskSpec` and `pace` fields of `Schedule` in `proto/`, both as JSON.
    fn declare(
        &self,
        name: String,
        codec: &str,
        payload: &[u8],
        options: &str,
        pace: &str,
    ) -> PyResult<()> {
        check_fork(self.generation, "node")?;
        let invalid = |problem: String| errors::config("schedule", problem);
        let task: TaskSpec = serde_json::from_str(options).map_err(|e| invalid(e.to_string()))?;
        let codec = parse_codec(codec)?.to_proto();
        let task =
            TaskSpec { function_name: name, codec, payload: payload.to_vec().into(), ..task };
        let schedule = Schedule::from_proto(parse_schedule(task, pace)?);
        let schedule = schedule.map_err(invalid)?;
        match self.running.get() {
            Some(running) => running.declare(schedule).map_err(raise),
            None => {
                lock(&self.early_schedules).push(schedule);
                Ok(())
            }
        }
    }

    /// The last load of a node with `own_score`; `None` before the first measurement.
    fn load_to_score<'py>(&self, py: Python<'py>) -> PyResult<Option<Dict<'py>>> {
        let load = self.own_score.as_ref().and_then(|own| own.load());
        load.map(|load| load_dict(py, &load)).transpose()
    }

    /// Forgets all other functions and declared schedules.
    fn keep_only(&self, functions: Vec<String>, schedules: Vec<String>) -> PyResult<()> {
        self.running().map(|node| node.keep_only(&functions, &schedules))
    }

    fn restart_runners(&self, py: Python<'_>) -> PyResult<()> {
        self.running().map(|node| py.detach(|| node.restart_runners()))
    }

    /// Sets the score of a node with `own_score`, before smoothing.
    fn set_score(&self, score: f64) {
        self.own_score.iter().for_each(|own| own.set(score));
    }

    /// Cuts the links to the nodes with these ids, and repairs all others.
    fn isolate(&self, others: Vec<String>) -> PyResult<()> {
        let id = |text: &String| u64::from_str_radix(text, 16).map(NodeId);
        let others: Vec<NodeId> = others.iter().map(id).collect::<Result<_, _>>()?;
        self.running()?.isolate(others).map_err(raise)
    }

    /// Sets or removes faults, with the arguments of `Client.inject_faults`.
    #[pyo3(signature = (links, *, heal=false, clock_rate=None, quiet=false, note=String::new()))]
    fn inject_faults(
        &self,
        links: Vec<Link>,
        heal: bool,
        clock_rate: Option<f64>,
        quiet: bool,
        note: String,
    ) -> PyResult<()> {
        let request = faults::request(links)?;
        let request = InjectFaultsRequest { heal, clock_rate, quiet, note, ..request };
        self.running()?.inject_faults(request).map_err(raise)
    }

    /// The token of the leadership that the node holds right now. In a forked child there is none.
    #[getter]
    fn leadership(&self) -> Option<u64> {
        self.own()?.held_leadership()
    }

    /// Ends the current leadership, if any. The node goes on leading, and claims a new one.
    fn expire_leadership(&self) {
        self.own().inspect(|node| node.expire_leadership());
    }

    /// Ends the leadership with this token, and hands over once the callbacks have returned.
    fn resign(&self, token: u64) {
        self.own().inspect(|node| node.resign(token));
    }

    /// The node is about to stop: it goes on leading, but holds no leadership again.
    fn retire_leadership(&self) {
        self.own().inspect(|node| node.retire_leadership());
    }

    /// Returns True if the node holds `token`. A planned change of leader then waits for `end_callbacks`.
    fn begin_callbacks(&self, token: u64) -> bool {
        self.own().is_some_and(|node| node.begin_callbacks(token))
    }

    fn end_callbacks(&self) {
        self.own().inspect(|node| node.end_callbacks());
    }

    /// Shows the exception of a callback in the status and in the history.
    fn note_callback_error(&self, text: &str) {
        self.own().inspect(|node| node.note_callback_error(text.to_owned()));
    }

    /// Adds the row of a fault that this process has injected into this node or another one.
    fn note_fault(&self, row: faults::FaultRow) -> PyResult<()> {
        let request =
            InjectFaultsRequest { records: vec![row.into_record()?], ..Default::default() };
        self.own().map_or(Ok(()), |node| node.inject_faults(request)).map_err(raise)
    }

    /// Has the node claim leaderships, and blocks until `leadership` differs from `known`, or for `timeout` seconds.
    fn watch_leadership(
        &self,
        py: Python<'_>,
        known: Option<u64>,
        timeout: Timeout,
    ) -> PyResult<()> {
        let running = self.running()?.clone();
        running.want_leadership();
        process(py)?.block(py, async move { running.leadership_change(known, timeout.0).await })
    }

    /// The `limit` tasks that were accepted last, with their histories, as this node knows them.
    fn latest_tasks(&self, limit: usize) -> PyResult<TaskList> {
        ask!(self.latest_tasks(limit)).map_err(raise).map(TaskList)
    }

    #[getter]
    fn is_stopped(&self) -> bool {
        self.running.get().is_some_and(|running| running.is_stopped())
    }

    /// Starts to listen and returns the address. The node continues the history of `earlier`.
    #[pyo3(signature = (earlier=None))]
    fn bind(&self, py: Python<'_>, earlier: Option<&Node>) -> PyResult<String> {
        check_fork(self.generation, "node")?;
        let Some(mut options) = lock(&self.options).take() else {
            let what = format!("node {} was started before and", self.name);
            return Err(raise(Error::Stopped { what }));
        };
        options.earlier_history = earlier.and_then(Node::own).map(|node| node.history());
        let process = process(py)?;
        let node = process.block_on(py, hustings_node::Node::bind(options))?;
        for (name, source, own) in std::mem::take(&mut *lock(&self.early)) {
            node.register_with(name, source, own).map_err(raise)?;
        }
        for schedule in std::mem::take(&mut *lock(&self.early_schedules)) {
            node.declare(schedule).map_err(raise)?;
        }
        let address = node.address().to_owned();
        let running = Arc::new(Resident::new(node));
        process.register(running.clone());
        // The options can be taken only once, so the cell is still empty.
        let _ = self.running.set(running);
        Ok(address)
    }

    /// Founds a cluster with `founders`, or joins one through `join`. Returns at once.
    #[pyo3(signature = (*, founders=vec![], join=vec![], voter=false))]
    fn enter(
        &self,
        py: Python<'_>,
        founders: Vec<String>,
        join: Vec<String>,
        voter: bool,
    ) -> PyResult<()> {
        let entry = Entry { founders, join, voter };
        let running = self.running()?;
        py.detach(|| running.enter(entry)).map_err(raise)
    }

    /// Blocks until this node is a member and knows a leader.
    fn wait_ready(&self, timeout: Timeout) -> PyResult<()> {
        ask!(self.wait_ready(timeout.0)).map_err(raise)
    }

    /// Like `wait_ready`, for coroutines.
    fn wait_ready_async<'py>(
        &self,
        py: Python<'py>,
        timeout: Timeout,
    ) -> PyResult<Bound<'py, PyAny>> {
        let running = self.running()?.clone();
        let wait = async move { running.wait_ready(timeout.0).await };
        process(py)?.awaitable(py, wait, |py, ()| Ok(py.None()))
    }

    /// Hands over leadership and queued tasks, and waits up to `grace` seconds for running ones. Returns True if no
    /// task was interrupted.
    #[pyo3(signature = (grace=30.0))]
    fn stop(&self, grace: f64) -> PyResult<bool> {
        let grace = parse_seconds("grace", grace)?;
        Ok(ask!(self.stop(grace)))
    }

    /// Like `stop`, for coroutines. If it is cancelled, the node is only partly stopped: call `abort`.
    #[pyo3(signature = (grace=30.0))]
    fn stop_async<'py>(&self, py: Python<'py>, grace: f64) -> PyResult<Bound<'py, PyAny>> {
        let grace = parse_seconds("grace", grace)?;
        let running = self.running()?.clone();
        let stop = async move { Ok(running.stop(grace).await) };
        process(py)?.awaitable(py, stop, |py, whole| whole.into_py_any(py))
    }

    /// Ends the grace period of the current `stop`: running tasks are handed back at once.
    fn hurry(&self) -> PyResult<()> {
        self.running()?.hurry();
        Ok(())
    }

    /// Lets idle runners exit in order and kills the others. The node runs no task afterwards.
    fn close_runners(&self) -> PyResult<()> {
        ask!(self.close_runners());
        Ok(())
    }

    /// Stops at once like a crash and kills the runners.
    fn abort(&self, py: Python<'_>) -> PyResult<()> {
        let running = self.running()?;
        py.detach(|| running.abort());
        Ok(())
    }

    /// Stops all threads of the node, but not its runners, as SIGSTOP stops a process.
    fn freeze(&self, py: Python<'_>) -> PyResult<()> {
        let running = self.running()?;
        py.detach(|| running.freeze()).map_err(raise)
    }

    /// Continues a frozen node.
    fn resume(&self) -> PyResult<()> {
        self.running()?.resume();
        Ok(())
    }

    /// Hands leadership and queued tasks over and finishes running tasks. The node stays up but idle.
    fn drain(&self, timeout: Timeout) -> PyResult<bool> {
        ask!(self.drain(timeout.0)).map_err(raise)
    }

    /// The status as this node sees it, in the format of `Client.status`.
    fn status(&self) -> PyResult<Json> {
        Ok(Json(json::status(&ask!(self.status()).map_err(raise)?)))
    }

    /// The revision and the names of the requests for nodes, and the fields of `Demand`.
    /// `None` unless this node leads.
    fn node_requests(&self) -> PyResult<Option<(Requests, f64, Vec<String>)>> {
        let view = ask!(self.node_requests()).map_err(raise)?;
        Ok(view.map(|(NodeRequests { revision, names }, demand)| {
            ((revision, names), demand.nodes, demand.short_of_time)
        }))
    }

    /// The function of an unfinished task, and the number of calls in its journal.
    fn recorded_calls(&self, task: u128) -> PyResult<Option<(String, usize)>> {
        ask!(self.recorded_calls(TaskId(task))).map_err(raise)
    }

    /// The tasks that run on this node.
    fn running_tasks(&self) -> PyResult<Vec<u128>> {
        let tasks = ask!(self.running_tasks()).map_err(raise)?;
        Ok(tasks.into_iter().map(|task| task.0).collect())
    }

    /// Proposes the next revision of the requests for nodes.
    fn request_nodes(&self, revision: u64, names: Vec<String>) -> PyResult<()> {
        self.running()?.request_nodes(NodeRequests { revision, names });
        Ok(())
    }

    /// Sets further addresses at which this node asks to join whenever no leader reaches it.
    fn set_contacts(&self, addresses: Vec<String>) -> PyResult<()> {
        self.running()?.set_contacts(&addresses).map_err(raise)
    }

    /// Tasks that this node knows.
    #[pyo3(signature = (state=None, limit=None))]
    fn tasks(&self, state: Option<&str>, limit: Option<usize>) -> PyResult<Vec<Json>> {
        let state = state.map(words::state).transpose().map_err(raise)?;
        let listed = ask!(self.tasks(state, limit.unwrap_or(usize::MAX))).map_err(raise)?;
        Ok(listed.tasks.iter().map(json::task).map(Json).collect())
    }

    /// This node's records.
    fn records<'py>(&self, py: Python<'py>) -> PyResult<Vec<Dict<'py>>> {
        let node = self.running()?;
        let mut rows = node.records_after(0);
        while let Some(last) = rows.last()
            && let more = node.records_after(last.seq)
            && !more.is_empty()
        {
            rows.extend(more);
        }
        rows.retain(|row| row.node_name == self.name);
        record_dicts(py, &rows, false)
    }

    /// Writes a zero byte to the pipe `descriptor` when the node stops because of an error.
    fn notify_failure(&self, descriptor: i32) -> PyResult<()> {
        if descriptor < 0 {
            let problem = format!("{descriptor} is not an open file descriptor");
            return Err(errors::config("descriptor", problem));
        }
        let mut pipe = own_process::duplicate(descriptor)?;
        self.running()?.on_failure(move || {
            // An error means that the pipe has no reader any more.
            let _ = pipe.write_all(&[0]);
        });
        Ok(())
    }

    /// The error that stopped the node, if there was one.
    #[getter]
    fn failure(&self, py: Python<'_>) -> Option<Py<PyBaseException>> {
        let error = self.running.get()?.failure()?.clone();
        Some(raise(error).into_value(py))
    }

    /// True if the node's log contains voters. After `bind`, that means that it restarted with its data.
    #[getter]
    fn founded(&self) -> bool {
        self.running.get().is_some_and(|running| running.is_founded())
    }

    #[getter]
    fn address(&self) -> Option<String> {
        self.running.get().map(|running| running.address().to_owned())
    }

    /// The address for clients.
    #[getter]
    fn client_address(&self) -> Option<String> {
        self.running.get().map(|running| running.client_address().to_owned())
    }

    /// The address of the metrics for Prometheus; `None` if they are off.
    #[getter]
    fn metrics_address(&self) -> Option<String> {
        self.running.get()?.served().metrics.clone()
    }

    /// The address of the dashboard; `None` if it is off.
    #[getter]
    fn http_address(&self) -> Option<String> {
        self.running.get()?.served().page.clone()
    }

    #[getter]
    fn id(&self) -> String {
        self.running.get().map(|running| running.id().to_string()).unwrap_or_default()
    }

    fn __repr__(&self) -> String {
        let place = match self.running.get() {
            None => "not started".to_owned(),
            Some(running) if running.is_stopped() => "stopped".to_owned(),
            Some(running) => running.address().to_owned(),
        };
        format!("<hustings._core.Node {} {place}>", self.name)
    }
}
