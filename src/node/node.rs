//! A running node: its start, its requests from the owning process, and its stop.

mod leadership;
mod restart;

use crate::dashboard;
use crate::driver::listing::{self, Order, TaskQuery};
use crate::driver::{Input, Request};
use crate::log::history;
use crate::membership::Entry;
use crate::net::{address, wire};
use crate::options::NodeOptions;
use crate::platform::background::end_late_tasks_quietly;
use crate::platform::freeze::Freeze;
use crate::platform::{allocator, lock, spawn_on};
use crate::services::status;
use crate::shutdown::Shutdown;
use crate::startup::{self, Inherited, Parts};
use hustings_core::error::{Error, Result};
use hustings_core::ids::{NodeId, TaskId};
use hustings_core::messages::Event;
use hustings_core::proto;
use hustings_core::record::{Record, RecordKind};
use hustings_core::registry::Project;
use hustings_core::scheduler::explain::demand::Demand;
use hustings_core::state::command::Command;
use hustings_core::state::command::FunctionSource;
use hustings_core::state::needs;
use hustings_core::state::requests::NodeRequests;
use hustings_core::state::schedules::Schedule;
use hustings_core::task::Declaration;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// An idle thread for blocking work ends after this time. Such threads take turns, so with tokio's ten seconds the
/// periodic checks of the disk would keep all threads of a burst alive, each with a heap of its own.
const SPARE_THREAD_LIFETIME: Duration = Duration::from_secs(1);

/// Time between checks whether the node is ready, or has restarted.
const CHECK_EVERY: Duration = Duration::from_millis(5);

// The body of an `async fn` is compiled in each crate that awaits it, with all that it awaits. These functions are
// not async, so that the node is compiled once, here.

fn start_on(
    runtime: &Runtime,
    options: NodeOptions,
    inherited: Option<Inherited>,
) -> JoinHandle<Result<Parts>> {
    spawn_on(runtime.handle(), startup::start(options, inherited))
}

fn drain_on(runtime: &Handle, shutdown: Arc<Shutdown>, grace: Duration) -> JoinHandle<bool> {
    spawn_on(runtime, async move { shutdown.drain(grace).await })
}

fn stop_on(runtime: &Handle, parts: Arc<Parts>, grace: Duration) -> JoinHandle<bool> {
    spawn_on(runtime, async move {
        tokio::join!(parts.shutdown.drain(grace), parts.joiner.announce_stop()).0
    })
}

/// The parts of a node from a start to its end, or to a restart within the process.
struct Life {
    parts: Arc<Parts>,
    runtime: Mutex<Option<Runtime>>,
}

impl Life {
    async fn start(options: NodeOptions, inherited: Option<Inherited>) -> Result<Self> {
        end_late_tasks_quietly();
        allocator::reserve_for_node();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(crate::platform::runtime_threads())
            .thread_keep_alive(SPARE_THREAD_LIFETIME)
            .thread_name(format!("hustings-{}", options.name))
            .enable_all()
            .build()
            .map_err(|e| Error::Runner { problem: format!("no threads: {e}") })?;
        let started = start_on(&runtime, options, inherited).await;
        match started.unwrap_or_else(|join| Err(Error::Consensus { problem: join.to_string() })) {
            Ok(parts) => Ok(Life { parts: Arc::new(parts), runtime: Mutex::new(Some(runtime)) }),
            Err(error) => {
                runtime.shutdown_background();
                Err(error)
            }
        }
    }

    fn handle(&self) -> Option<Handle> {
        lock(&self.runtime).as_ref().map(|runtime| runtime.handle().clone())
    }

    /// Stops like a crash and kills the runners. Waits at most `wait` until the threads have ended.
    fn halt(&self, wait: Duration) {
        self.parts.node.consensus.iter().for_each(|consensus| consensus.end_leadership());
        self.parts.pool.abort();
        let runtime = lock(&self.runtime).take();
        if let Some(runtime) = runtime {
            runtime.shutdown_timeout(wait);
        }
        if let Some(storage) = &self.parts.node.view.storage {
            storage.halt();
        }
    }
}

pub struct Node {
    life: Mutex<Arc<Life>>,
    /// The options for every restart within the process.
    options: NodeOptions,
    address: String,
    client_address: String,
    served: dashboard::Served,
    entry: Mutex<Option<Entry>>,
    wants_leadership: AtomicBool,
    /// Held while the parts are replaced.
    transition: Mutex<()>,
    is_restarting: AtomicBool,
    is_stopping: AtomicBool,
    has_ended: AtomicBool,
    failure: OnceLock<Error>,
    on_failure: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    still: Mutex<Option<Freeze>>,
}

impl Node {
    /// Starts a node that listens but belongs to no cluster yet.
    pub async fn bind(options: NodeOptions) -> Result<Arc<Self>> {
        options.config.validate()?;
        wire::check_name("name", &options.name)
            .map_err(|problem| Error::config("name", problem))?;
        check_offer(&options)?;
        crate::platform::limits::allow_open_files();
        let life = Life::start(options, None).await?;
        let parts = life.parts.clone();
        let node = Arc::new(Node {
            life: Mutex::new(Arc::new(life)),
            options: parts.options.clone(),
            address: parts.node.me.address.clone(),
            client_address: parts.node.me.address_for_clients().to_owned(),
            served: parts.served.clone(),
            entry: Mutex::default(),
            wants_leadership: false.into(),
            transition: Mutex::default(),
            is_restarting: false.into(),
            is_stopping: false.into(),
            has_ended: false.into(),
            still: Mutex::default(),
            failure: OnceLock::new(),
            on_failure: Mutex::default(),
        });
        node.watch();
        Ok(node)
    }

    fn life(&self) -> Arc<Life> {
        lock(&self.life).clone()
    }

    fn parts(&self) -> Arc<Parts> {
        self.life().parts.clone()
    }

    /// The parts, once no restart is in progress.
    async fn settled(&self) -> Arc<Parts> {
        while self.is_restarting.load(SeqCst) {
            tokio::time::sleep(CHECK_EVERY).await;
        }
        self.parts()
    }

    /// Calls the parts; if they are replaced meanwhile, calls the new ones.
    async fn call<T, F>(&self, call: impl Fn(Arc<Parts>) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        loop {
            let parts = self.settled().await;
            match call(parts.clone()).await {
                Err(_) if !Arc::ptr_eq(&parts, &self.settled().await) => {}
                Err(_) if self.failure.get().is_some() => return Err(self.stopped()),
                answer => return answer,
            }
        }
    }

    async fn ask<T>(&self, request: impl Fn(oneshot::Sender<T>) -> Request) -> Result<T> {
        self.call(|parts| {
            let request = &request;
            async move { parts.node.driver.ask(request).await }
        })
        .await
    }

    /// Founds or joins a cluster in the background. [`Node::wait_ready`] reports the outcome.
    pub fn enter(&self, entry: Entry) -> Result<()> {
        // A node with a log hears from its leader before this call, and may be restarting or failing already.
        let _transition = lock(&self.transition);
        self.enter_with_present_parts(entry)
    }

    fn enter_with_present_parts(&self, mut entry: Entry) -> Result<()> {
        entry.founders.sort();
        entry.founders.dedup();
        let me = &self.address;
        // A node that has its log founds nothing, and may have moved since the list was written.
        if !self.is_founded() && !entry.founders.is_empty() && !entry.founders.contains(me) {
            let problem =
                format!("the founders' list [{}] lacks this node, {me}", entry.founders.join(", "));
            return Err(Error::InvalidPeers { problem });
        }
        for address in entry.founders.iter().chain(&entry.join) {
            address::check(address)?;
        }
        let votes = !entry.founders.is_empty() || entry.join.is_empty() || entry.voter;
        if self.parts().node.consensus.is_none() && votes {
            let problem = "this node was made a worker (may_vote=False, or the certificate of a \
                           worker), it cannot vote";
            return Err(Error::InvalidPeers { problem: problem.to_owned() });
        }
        self.parts().node.view.set_voting(votes);
        spawn_on(&self.handle()?, self.parts().joiner.clone().enter(entry.clone()));
        // Last, since a restart may begin from here on.
        *lock(&self.entry) = Some(entry);
        Ok(())
    }

    /// Waits until the leader has admitted this node.
    pub async fn wait_ready(&self, timeout: Duration) -> Result<()> {
        let ready = async {
            loop {
                let parts = self.settled().await;
                if let Some(error) = self.failure.get() {
                    return Err(error.clone());
                }
                if parts.node.leader.is_connected() {
                    return Ok(());
                }
                if let Some(error) = parts.node.view.refusal() {
                    return Err(error);
                }
                tokio::time::sleep(CHECK_EVERY).await;
            }
        };
        match tokio::time::timeout(timeout, ready).await {
            Ok(outcome) => outcome,
            Err(_) => {
                let trouble = self.parts().node.view.trouble();
                let last = if trouble.is_empty() { trouble } else { format!("; last: {trouble}") };
                let what =
                    format!("node {} to be admitted by a leader{last}", self.parts().node.me.name);
                Err(Error::WaitTimeout { what, waited: timeout })
            }
        }
    }

    /// Registers a function under a name and tells the leader at once.
    pub fn register(&self, name: String, source: FunctionSource) -> Result<()> {
        wire::check_name("name", &name).map_err(|p| Error::config("name", p))?;
        self.parts().node.functions.register(name, source, &self.parts().node.config.limits)?;
        self.parts().node.driver.handle(Event::RegistryChanged);
        Ok(())
    }

    /// Declares a schedule in this node's code.
    pub fn declare(&self, schedule: Schedule) -> Result<()> {
        self.parts().node.functions.declare(schedule)?;
        self.parts().node.driver.handle(Event::RegistryChanged);
        Ok(())
    }

    /// Ends a reload of its code: forgets all other functions and schedules.
    pub fn keep_only(&self, functions: &[String], schedules: &[String]) {
        self.parts().node.functions.keep_only(
            functions,
            schedules,
            crate::clock::Clock::wall_us() / 1_000,
        );
        self.parts().node.driver.handle(Event::RegistryChanged);
    }

    /// Replaces its runners. Running tasks finish first.
    pub fn restart_runners(&self) {
        self.parts().pool.renew();
    }

    /// Registers a function with its own task options, what it adds to the project, and the files that it needs.
    pub fn register_with(
        &self,
        name: String,
        source: FunctionSource,
        (options, project, files): (Declaration, Project, Vec<std::path::PathBuf>),
    ) -> Result<()> {
        self.parts().node.functions.update_project(project);
        self.parts().node.functions.set_files(name.clone(), files);
        self.parts().node.functions.set_options(name.clone(), options);
        self.register(name, source)
    }

    /// Stops the node: refuses new work, hands leadership and queued tasks over, and waits up to `grace` for running
    /// tasks. Returns true if no task was interrupted.
    pub async fn stop(&self, grace: Duration) -> bool {
        self.is_stopping.store(true, SeqCst);
        let parts = self.settled().await;
        if self.is_stopped() {
            return true;
        }
        // An error means that another stop has begun.
        let _ = parts.node.lifecycle.stopping.set(());

        let drained = match self.handle() {
            Ok(handle) => stop_on(&handle, parts.clone(), grace).await.unwrap_or(false),
            Err(_) => true,
        };
        self.parts().node.history.push(Record::new(RecordKind::NodeStopped));
        if let Some(consensus) = &parts.node.consensus {
            consensus.shutdown().await;
        }
        if let Some(storage) = &parts.node.view.storage {
            storage.close().await;
        }
        self.close_runners().await;
        self.abort();
        drained
    }

    /// Lets idle runners exit in order and kills the others. The node runs no task afterwards.
    pub async fn close_runners(&self) {
        self.parts().pool.stop(Duration::ZERO).await;
    }

    /// Ends the grace period of the current or the next stop: running tasks are handed back at once.
    pub fn hurry(&self) {
        self.parts().node.lifecycle.hurry.notify_one();
    }

    /// Stops at once like a crash and kills the runners. With a data directory, waits for the sync in progress.
    pub fn abort(&self) {
        self.has_ended.store(true, SeqCst);
        let life = {
            let _transition = lock(&self.transition);
            self.life()
        };
        life.halt(Duration::ZERO);
        life.parts.node.values.clear();
        // A frozen node must not send anything when it is aborted, so it resumes only after its runtime is shut down.
        self.resume();
    }

    /// The error that stopped the node: its disk or Raft failed, another process uses its id, or no cluster accepts it.
    pub fn failure(&self) -> Option<&Error> {
        self.failure.get()
    }

    /// Calls `told` when the node stops because of an error; at once if it has already.
    pub fn on_failure(&self, told: impl FnOnce() + Send + 'static) {
        let mut waiting = lock(&self.on_failure);
        if self.failure.get().is_none() {
            *waiting = Some(Box::new(told));
            return;
        }
        drop(waiting);
        told();
    }

    fn fail(&self, error: Error) {
        let told = {
            let mut waiting = lock(&self.on_failure);
            let _ = self.failure.set(error);
            waiting.take()
        };
        self.abort();
        if let Some(told) = told {
            told();
        }
    }

    /// Stops all threads of the node, but not its runners, as SIGSTOP stops a process. Blocks briefly. A second call
    /// has no effect.
    pub fn freeze(&self) -> Result<()> {
        let _transition = lock(&self.transition);
        let handle = self.handle()?;
        let mut still = lock(&self.still);
        if still.is_none() {
            let begun = Freeze::begin(&handle, handle.metrics().num_workers());
            let problem = format!("node {} did not come to a halt; freeze it again", self.name());
            *still = Some(begun.ok_or(Error::Runner { problem })?);
        }
        Ok(())
    }

    pub fn resume(&self) {
        lock(&self.still).take();
    }

    /// Cuts this node's links to `others` in both directions, and repairs all other links.
    pub fn isolate(&self, others: Vec<NodeId>) -> Result<()> {
        let parts = self.parts();
        let links = &parts.node.injector.table;
        links.heal();
        links.partition(&[vec![self.id()], others])
    }

    /// Sets or removes faults. Unlike a client, the node's own process needs no `allow_faults` for that.
    pub fn inject_faults(&self, request: proto::InjectFaultsRequest) -> Result<()> {
        self.parts().status.faults.apply(request)
    }

    /// Hands leadership and queued tasks over and finishes running tasks. The node stays up but idle.
    pub async fn drain(&self, timeout: Duration) -> Result<bool> {
        let shutdown = self.settled().await.shutdown.clone();
        let drained = drain_on(&self.handle()?, shutdown, timeout);
        drained.await.map_err(|_| self.stopped())
    }

    /// The cluster as this node sees it.
    pub async fn status(&self) -> Result<proto::StatusResponse> {
        if self.is_stopped() {
            return Err(self.stopped());
        }
        self.call(|parts| async move { parts.status.current().await.map_err(|_| self.stopped()) })
            .await
    }

    /// At most `limit` tasks that this node knows, in one state or in all.
    pub async fn tasks(
        &self,
        state: Option<proto::TaskState>,
        limit: usize,
    ) -> Result<proto::ListTasksResponse> {
        let filter = state.unwrap_or(proto::TaskState::Unspecified);
        let query =
            &TaskQuery { filter, only: Default::default(), order: Order::ById(None), limit };
        self.call(|parts| async move {
            listing::tasks(&parts.node.state, &parts.node.driver, query).await
        })
        .await
    }

    /// The `limit` tasks that were accepted last, with their histories, as this node knows them.
    pub async fn latest_tasks(&self, limit: usize) -> Result<proto::ListTasksResponse> {
        self.call(|parts| async move {
            listing::latest(&parts.node.state, &parts.node.driver, limit).await
        })
        .await
    }

    /// The requests for nodes and what the waiting tasks need; `None` unless this node leads.
    pub async fn node_requests(&self) -> Result<Option<(NodeRequests, Demand)>> {
        self.ask(Request::NodeRequests).await
    }

    /// The function of an unfinished task, and the number of calls in its journal.
    pub async fn recorded_calls(&self, task: TaskId) -> Result<Option<(String, usize)>> {
        self.ask(|answer| Request::RecordedCalls(task, answer)).await
    }

    /// The tasks that run on this node.
    pub async fn running_tasks(&self) -> Result<Vec<TaskId>> {
        self.ask(Request::Running).await
    }

    /// Proposes the next revision of the requests for nodes. [`Node::node_requests`] shows whether it counts.
    pub fn request_nodes(&self, next: NodeRequests) {
        let proposal = Request::Propose(Command::RequestNodes(next).into());
        self.parts().node.driver.tell(Input::Request(proposal));
    }

    /// Sets further addresses at which this node asks to join whenever no leader reaches it.
    pub fn set_contacts(&self, addresses: &[String]) -> Result<()> {
        *lock(&self.parts().joiner.contacts) = address::check_all(addresses)?;
        Ok(())
    }

    pub fn history(&self) -> Arc<history::History> {
        self.parts().node.history.clone()
    }

    /// History records after `seq`, oldest first, at most [`history::MAX_READ`].
    pub fn records_after(&self, seq: u64) -> Vec<proto::Record> {
        let (rows, _) = self.parts().node.history.after(seq, history::MAX_READ);
        rows.iter().map(|row| status::record_out(row)).collect()
    }

    /// True if the log contains the voters. After `bind`, true means that the node restarted with its data.
    pub fn is_founded(&self) -> bool {
        self.parts().node.consensus.as_ref().is_some_and(|consensus| consensus.is_founded())
    }

    /// The address for other nodes.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The address for clients.
    pub fn client_address(&self) -> &str {
        &self.client_address
    }

    /// The HTTP endpoints of this node.
    pub fn served(&self) -> &dashboard::Served {
        &self.served
    }

    pub fn id(&self) -> NodeId {
        self.parts().node.me.id
    }

    pub fn name(&self) -> &str {
        &self.options.name
    }

    /// True after a stop or an abort.
    pub fn is_stopped(&self) -> bool {
        self.has_ended.load(SeqCst)
    }

    fn stopped(&self) -> Error {
        if let Some(error) = self.failure.get() {
            return error.clone();
        }
        Error::Stopped { what: format!("node {}", self.parts().node.me.name) }
    }

    fn handle(&self) -> Result<Handle> {
        self.life().handle().ok_or_else(|| self.stopped())
    }
}

/// Checks the slots, labels, resources and position that the node offers.
fn check_offer(options: &NodeOptions) -> Result<()> {
    let checked = [
        ("slots", needs::check_slots(options.slots, 0)),
        ("labels", needs::check_labels(&options.labels)),
        ("resources", needs::check_resources(&options.resources)),
        ("position", options.position.check()),
    ];
    for (field, checked) in checked {
        checked.map_err(|problem| {
            // `Error::config` adds the field name; the problem has it already.
            let problem =
                problem.strip_prefix(&format!("{field}: ")).unwrap_or(&problem).to_owned();
            Error::config(field, problem)
        })?;
    }
    Ok(())
}

impl Drop for Node {
    fn drop(&mut self) {
        self.abort();
    }
}
