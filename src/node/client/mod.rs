//! The client of a cluster. [`hustings_core::client`] decides about its tasks; this module finds the leader, carries
//! the streams and large values, lets threads wait, and makes the calls that need no stream.

mod attachments;
mod blobs;
mod cancel;
mod certificate;
mod completion;
mod connection;
mod control;
mod deferred;
mod driver;
mod dropped;
mod flush;
mod found;
mod handle;
mod identity;
mod inspection;
mod journal;
mod journal_socket;
pub mod json;
mod large_functions;
mod loopback;
mod parts;
mod peers;
mod reader;
mod recovery;
mod refused;
mod watch;
pub mod words;

pub use attachments::Attachments;
pub use blobs::Upload;
pub use completion::CompletionQueue;
pub use handle::{Handle, Phase};
pub use hustings_core::client::{MAX_BODY, MAX_KEY, MAX_QUEUED_BYTES, Settled, Submitted};
pub use journal_socket::JournalCall;
pub use large_functions::INLINE_FUNCTION;
pub use parts::SharedPart;
pub use reader::{Item, Reader};
pub use recovery::Survey;

/// The protobuf messages that a cluster answers with.
pub mod messages {
    pub(crate) use crate::proto::{
        ClientStatus, Counters, LimitStatus, RankedVoter, Refusals, Steals, TaskState,
    };
    pub use crate::proto::{
        ExplainResponse, FailedFilter, FailedTask, InjectFaultsRequest, LinkFault,
        ListTasksResponse, Load, Member, MemberStatus, Record, Retried, Role, ScheduleInfo,
        StatusResponse, TaskEvent, TaskInfo, fact, outcome,
    };
}
pub use crate::proto::change_schedule_request::Change as ScheduleChange;
pub use crate::proto::{Refusal, Schedule, TaskSpec};

use crate::clock::Clock;
use crate::content::naming::RecentValues;
use crate::net::address;
use crate::net::allowed_users::AllowedUsers;
use crate::net::dialling::Dialler;
use crate::platform::sockets::BlockingStream;
use crate::platform::watch::{Sender, channel};
use crate::platform::{lock, spawn};
use crate::proto::StatusResponse;
use crate::tls::Tls;
use driver::State;
use futures::future::BoxFuture;
use hustings_core::client::{Event, TaskName, wire};
use hustings_core::config::Limits;
use hustings_core::error::{Error, Result};
use hustings_core::ids::{FunctionHash, SessionId, TaskId};
use hustings_core::state::command::FunctionSource;
use identity::Identity;
use large_functions::LargeFunctions;
use peers::{Grpc, Peers};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinHandle;

/// How long `close` waits for the background task.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// This many read outcomes are reported at once; fewer are reported a little later.
const READ_AT_ONCE: usize = 1_024;

/// Connection options.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// Stay connected to the first address that answers, instead of moving to the leader.
    pub pinned: bool,
    /// How long to look for a node that answers.
    pub timeout: Duration,
    /// Collect the history records of all members.
    pub watch: bool,
    /// The folder with this client's certificate; all connections use TLS. `None`: no encryption.
    pub tls: Option<PathBuf>,
    /// Inside a task: the name of its node's socket. All connections go through it.
    pub door: Option<String>,
}

impl Default for ClientOptions {
    fn default() -> Self {
        let timeout = Duration::from_secs(10);
        ClientOptions { pinned: false, timeout, watch: true, tls: None, door: None }
    }
}

/// What the client knows of its connection.
#[derive(Default)]
struct Contact {
    /// The address of the connected node.
    connected: Option<String>,
    /// The last connection error, for messages.
    trouble: String,
    /// The state of the quorum while there is no known leader, for messages.
    leaderless: Option<String>,
}

/// The state that the background tasks and the callers share.
struct Shared {
    options: ClientOptions,
    session: SessionId,
    peers: Peers,
    identity: Mutex<Identity>,
    clock: Clock,
    /// The cluster runs in this process, without streams.
    is_loopback: bool,
    state: Mutex<State>,
    /// Wakes threads that wait for space in the table.
    room: Condvar,
    /// Limits concurrent downloads of results.
    fetching: Semaphore,
    /// On close, unfinished tasks count as cancelled, since the cluster ends too.
    cancels: AtomicBool,
    tasks_ready: Notify,
    ids_ready: Notify,
    /// Tasks whose outcome the script has read. They have their own lock, so that a read never waits for a batch.
    read: Mutex<Vec<TaskId>>,
    /// See [`dropped`]. A handle may be dropped while `state` is locked.
    dropped: Mutex<Vec<TaskId>>,
    /// Likewise, the tasks of dropped handles whose downloads were deferred.
    abandoned: Mutex<Vec<TaskId>>,
    /// Runs the downloads, which any thread may start.
    runtime: OnceLock<tokio::runtime::Handle>,
    recent_values: Mutex<RecentValues>,
    /// Idle connections; see [`journal_socket`].
    journal_sockets: Mutex<Vec<BlockingStream>>,
    on_warning: OnceLock<Box<dyn Fn(String) + Send + Sync>>,
    on_misses: OnceLock<Box<dyn Fn() + Send + Sync>>,
    deadline_moved: Notify,
    /// This client has a new certificate.
    renewed: Notify,
    /// Closed together with the client, which wakes all waiting tasks.
    closing: Semaphore,
    contact: Mutex<Contact>,
    records: Mutex<watch::Records>,
    /// True once the program has asked for records.
    is_history_wanted: Sender<bool>,
    /// Addresses whose history has arrived, or that do not answer.
    histories_read: Sender<BTreeSet<String>>,
    large_functions: LargeFunctions,
    store: blobs::StoreAccess,
    parts: Arc<parts::Parts>,
    /// The cluster's `limits.payload_bytes`.
    payload_limit: AtomicUsize,
    /// Held while the values of a refused task are uploaded again.
    uploading_again: tokio::sync::Mutex<()>,
}

impl Shared {
    fn new(options: ClientOptions, seeds: Vec<String>, dialler: Dialler) -> Result<Self> {
        let mut identity = Identity::new()?;
        let session = identity.session_id();
        Ok(Shared {
            session,
            peers: Peers::new(seeds, dialler),
            identity: Mutex::new(identity),
            clock: Clock::start(),
            is_loopback: false,
            state: Mutex::new(State::new(session)),
            room: Condvar::new(),
            fetching: Semaphore::new(blobs::FETCHED_AT_ONCE),
            cancels: AtomicBool::new(false),
            tasks_ready: Notify::new(),
            ids_ready: Notify::new(),
            read: Mutex::default(),
            dropped: Mutex::default(),
            abandoned: Mutex::default(),
            runtime: OnceLock::new(),
            recent_values: Mutex::default(),
            journal_sockets: Mutex::default(),
            on_warning: OnceLock::new(),
            on_misses: OnceLock::new(),
            deadline_moved: Notify::new(),
            renewed: Notify::new(),
            closing: Semaphore::new(0),
            contact: Mutex::default(),
            records: Mutex::default(),
            is_history_wanted: channel(false).0,
            histories_read: channel(BTreeSet::new()).0,
            large_functions: LargeFunctions::default(),
            parts: Arc::default(),
            store: blobs::StoreAccess::default(),
            payload_limit: AtomicUsize::new(Limits::default().payload_bytes as usize),
            uploading_again: tokio::sync::Mutex::default(),
            options,
        })
    }

    /// Adopts the rules for arguments, if the connected node reported them.
    fn heed_rules(self: &Arc<Self>, found: &found::Found) {
        let Some(status) = &found.status else { return };
        self.handle(Event::PayloadLimit(status.payload_bytes as usize));
        self.handle(Event::WantsReceipts(status.wants_receipts));
        // A task leaves the store to its node.
        if !status.external_store.is_empty() && self.options.door.is_none() {
            self.store.url.get_or_init(|| status.external_store.clone());
        }
        if status.payload_bytes > 0 {
            self.payload_limit.store(status.payload_bytes as usize, Ordering::Relaxed);
        }
    }

    /// Remembers the state of the quorum if the asked node knows no leader.
    fn note_leader(&self, status: &StatusResponse) {
        let nobody = !found::leads(status) && status.leader_node == 0;
        lock(&self.contact).leaderless = nobody.then(|| found::quorum_of(std::iter::once(status)));
    }

    fn nobody_answers(&self, addresses: &[String]) -> Error {
        if let Some(refused) = self.peers.refusal() {
            return refused;
        }
        let (trouble, timeout) = (lock(&self.contact).trouble.clone(), self.options.timeout);
        let asked = addresses.join(", ");
        let detail = format!("no node answered within {timeout:?} at {asked}; {trouble}");
        self.peers.dialler.check_expiry().err().unwrap_or(Error::NoQuorum { detail })
    }
}

/// Checks that a client can use the certificate in `folder`.
pub(crate) fn check_folder(folder: &Path) -> Result<()> {
    dialler(Some(folder)).map(drop)
}

/// Creates this client's dialler. The certificate must be one for clients.
fn dialler(folder: Option<&Path>) -> Result<Dialler> {
    let Some(folder) = folder else {
        return Ok(Dialler::default().allowing(AllowedUsers::from_environment()?));
    };
    let tls = Tls::open(folder)?;
    let me = tls.current().me.clone();
    if me.role.is_node() {
        let problem = format!(
            "{} holds the certificate of node {:?}; a script needs one of: hustings certs client|admin",
            folder.display(),
            me.name
        );
        return Err(Error::Auth { problem });
    }
    Ok(Dialler::new(Some(tls)).to_member(None))
}

/// A connection to a cluster. All methods may be called from any thread.
pub struct Client {
    shared: Arc<Shared>,
    task: Mutex<Option<JoinHandle<()>>>,
}

impl Client {
    /// Connects; returns once a node answers.
    pub fn connect(addresses: &[String], options: ClientOptions) -> BoxFuture<'_, Result<Client>> {
        // Boxed, so that the connection is compiled here and not again in each crate that awaits this.
        Box::pin(Client::open(addresses, options))
    }

    async fn open(addresses: &[String], options: ClientOptions) -> Result<Client> {
        let seeds = address::check_all(addresses)?;
        let dialler = match &options.door {
            Some(door) => Dialler::of_task(door),
            None => dialler(options.tls.as_deref())?,
        };
        let shared = Arc::new(Shared::new(options, seeds, dialler)?);
        let is_late = async {
            tokio::time::sleep(shared.options.timeout).await;
            // However short the timeout, healthy nodes get the time for a first answer.
            if lock(&shared.contact).trouble.is_empty() {
                tokio::time::sleep(peers::STATUS_TIMEOUT.saturating_sub(shared.options.timeout))
                    .await;
            }
        };
        let found = tokio::select! {
            biased;
            error = shared.peers.refused_by_all() => return Err(error),
            found = shared.find_node(None) => found,
            () = is_late => return Err(shared.nobody_answers(addresses)),
        };
        lock(&shared.contact).connected = Some(found.address.clone());
        shared.heed_rules(&found);
        Ok(Client::start(shared, Some(found)))
    }

    /// Another client of the same cluster, which connects in the background. Takes no lock of this one, so a forked
    /// child may call it.
    pub fn reopen(&self, addresses: &[String]) -> Result<Client> {
        let client = Client::connect_later(addresses, self.shared.options.clone())?;
        client.shared.payload_limit.store(self.payload_limit(), Ordering::Relaxed);
        Ok(client)
    }

    /// A client that connects in the background. Until then it assumes the default limits.
    pub fn connect_later(addresses: &[String], options: ClientOptions) -> Result<Client> {
        let dialler = dialler(options.tls.as_deref())?;
        let shared = Shared::new(options, address::check_all(addresses)?, dialler)?;
        Ok(Client::start(Arc::new(shared), None))
    }

    fn start(shared: Arc<Shared>, found: Option<found::Found>) -> Client {
        shared.runtime.get_or_init(tokio::runtime::Handle::current);
        if shared.options.watch {
            spawn(watch::watch_members(shared.clone()));
        }
        if shared.options.tls.is_some() {
            spawn(certificate::follow(shared.clone()));
        }
        let (run, uncache) =
            (connection::run(shared.clone(), found), parts::uncache_dropped(shared.clone()));
        let task = spawn(async move { tokio::join!(run, uncache).0 });
        Client { shared, task: Mutex::new(Some(task)) }
    }

    /// Registers a function and returns the hash that tasks refer to. The function is sent with the first task that
    /// needs it.
    pub fn function(&self, name: &str, source: FunctionSource) -> Result<FunctionHash> {
        lock(&self.shared.state).session.functions().register(name, source)
    }

    /// Queues a task without blocking. A later refusal by the cluster settles the handle.
    pub fn try_submit(&self, task: TaskSpec, id: Option<TaskId>) -> Result<Submitted<Handle>> {
        self.try_submit_with(task, id, &mut None)
    }

    /// Like [`Client::try_submit`]. The `attachments` are taken if the task is queued.
    pub fn try_submit_with(
        &self,
        task: TaskSpec,
        id: Option<TaskId>,
        attachments: &mut Option<Box<Attachments>>,
    ) -> Result<Submitted<Handle>> {
        let generate = || TaskName::Generated(lock(&self.shared.identity).task_id());
        let name = id.map_or_else(generate, TaskName::Given);
        let mut state = lock(&self.shared.state);
        let (idle, has_inputs) = (!state.session.has_tasks(), !task.inputs.is_empty());
        let submitted = state.session.submit(task, name, attachments)?;
        let queued = idle && state.session.has_tasks();
        if has_inputs && state.session.has_ids() {
            self.shared.ids_ready.notify_one();
        }
        self.shared.perform(state);
        if queued {
            self.shared.tasks_ready.notify_one();
        }
        Ok(submitted)
    }

    /// Queues a task. Blocks this thread while the client's own limits are reached.
    pub fn submit(&self, mut task: TaskSpec, id: Option<TaskId>) -> Result<Arc<Handle>> {
        loop {
            match self.try_submit(task, id)? {
                Submitted::Queued(handle) => return Ok(handle),
                Submitted::Full(back) => task = *back,
            }
            self.wait_room(Duration::from_secs(1));
        }
    }

    /// Blocks this thread for at most `at_most` until another task fits.
    pub fn wait_room(&self, at_most: Duration) -> bool {
        let mut state = lock(&self.shared.state);
        state.waiting += 1;
        let (mut state, _) = self
            .shared
            .room
            .wait_timeout_while(state, at_most, |state| state.session.is_full())
            .unwrap_or_else(PoisonError::into_inner);
        state.waiting -= 1;
        !state.session.is_full()
    }

    /// A handle for a task that any client submitted earlier.
    pub fn future(&self, id: TaskId) -> Result<Arc<Handle>> {
        let handle = lock(&self.shared.state).session.follow(id)?;
        self.shared.ids_ready.notify_one();
        Ok(handle)
    }

    /// The script reads an outcome. The cluster may drop read outcomes first when it needs space.
    pub fn note_read(&self, handle: &Handle) {
        if !handle.mark_read() || !handle.has_outcome() {
            return;
        }
        if handle.own {
            self.note_used(handle);
        }
        let mut read = lock(&self.shared.read);
        read.push(handle.task());
        let many = read.len() >= READ_AT_ONCE;
        drop(read);
        // A small number is sent with the next regular message.
        if many {
            self.shared.ids_ready.notify_one();
        }
    }

    /// Sets the receiver of warnings for the program, once. It must be short, and must not use this client.
    pub fn on_warning(&self, warn: impl Fn(String) + Send + Sync + 'static) {
        self.shared.on_warning.get_or_init(|| Box::new(warn));
    }

    /// Like [`Client::on_warning`], for cached calls that are computed again.
    pub fn on_misses(&self, tell: impl Fn() + Send + Sync + 'static) {
        self.shared.on_misses.get_or_init(|| Box::new(tell));
    }

    pub fn has_cache_notes(&self) -> bool {
        lock(&self.shared.state).session.has_cache_notes()
    }

    pub fn take_cache_notes(&self) -> hustings_core::client::CacheNotes {
        lock(&self.shared.state).session.take_cache_notes()
    }

    /// Number of handles without an outcome.
    pub fn pending(&self) -> usize {
        lock(&self.shared.state).session.pending()
    }

    /// The address of the connected node.
    pub fn connected_to(&self) -> Option<String> {
        lock(&self.shared.contact).connected.clone()
    }

    /// The last connection error; empty if there was none.
    pub fn trouble(&self) -> String {
        lock(&self.shared.contact).trouble.clone()
    }

    /// The state of the quorum while there is no leader; otherwise `None`.
    pub fn leaderless(&self) -> Option<String> {
        lock(&self.shared.contact).leaderless.clone()
    }

    /// The error of this client's certificate, if that has expired and no leader is in reach.
    pub fn locked_out(&self) -> Option<Error> {
        let is_led = self.connected_to().is_some() && self.leaderless().is_none();
        self.shared.peers.dialler.check_expiry().err().filter(|_| !is_led)
    }

    /// Replaces the addresses that were given at the start, for a cluster whose nodes move.
    pub fn set_addresses(&self, addresses: &[String]) -> Result<()> {
        self.shared.peers.set_seeds(address::check_all(addresses)?);
        Ok(())
    }

    /// Names the client of the tasks that are sent from now on.
    pub fn set_name(&self, name: String) {
        lock(&self.shared.state).session.set_name(name);
    }

    /// All addresses that this client knows.
    pub fn addresses(&self) -> Vec<String> {
        self.shared.peers.candidates()
    }

    /// Like [`Client::close`], but unfinished tasks count as cancelled because the cluster ends too.
    pub async fn close_with_cluster(&self) {
        self.shared.cancels.store(true, Ordering::Release);
        self.close().await;
    }

    /// Sends queued messages for a limited time and closes the client. Handles without an outcome fail as stopped.
    pub async fn close(&self) {
        self.begin_close();
        let task = lock(&self.task).take();
        if let Some(mut task) = task
            && tokio::time::timeout(CLOSE_TIMEOUT, &mut task).await.is_err()
        {
            task.abort();
        }
    }

    fn begin_close(&self) {
        self.shared.handle(Event::Closing);
        self.shared.closing.close();
    }

    fn check_open(&self) -> Result<()> {
        lock(&self.shared.state).session.check_open()
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.begin_close();
    }
}
