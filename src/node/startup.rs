//! Assembles a node inside its own runtime: listeners, Raft, runners, task loop, load sampler.

use crate::blobs::executor::BlobExecutor;
use crate::blobs::local::{LocalCopies, Medium};
use crate::blobs::{Values, ValuesOptions};
use crate::clock::Clock;
use crate::conditions::{ConditionWatch, FileCheck};
use crate::dashboard::{Scrape, Served};
use crate::disk_watch::DiskWatch;
use crate::driver::committer::{Commit, Committer};
use crate::driver::leadership::LeaderTracker;
use crate::driver::own_worker::{OwnLeader, OwnWorker};
use crate::driver::{DriverHandle, Host, Observer, TaskLoop, TaskLoopOptions};
use crate::external::ExternalStore;
use crate::listeners::Listeners;
use crate::load::LoadSource;
use crate::log::history::History;
use crate::membership::admission::AdmissionCalls;
use crate::membership::envelope::EnvelopeCheck;
use crate::membership::founding::FoundingState;
use crate::membership::renewal::Renewal;
use crate::membership::seats::Seats;
use crate::membership::{ClusterView, Handles, Joiner};
use crate::metrics::Metrics;
use crate::metrics::tasks::SharedTally;
use crate::net::blob_calls::GrpcValueTransport;
use crate::net::callbacks::Listening;
use crate::net::dialling::Dialler;
use crate::net::fault_injector::FaultInjector;
use crate::net::faulty_raft_transport::FaultyRaftTransport;
use crate::net::grpc_raft_transport::GrpcRaftTransport;
use crate::net::local_socket::{NODE_VARIABLE, SOCKET_VARIABLE};
use crate::net::peer_message_bytes;
use crate::net::worker_transport::GrpcWorkerTransport;
use crate::options::NodeOptions;
use crate::peer_watch;
use crate::platform::measurements::usable_memory;
use crate::platform::random::random_u64;
use crate::platform::spawn;
use crate::raft::{Consensus, ConsensusOptions, Replica};
use crate::registry::OwnFunctions;
use crate::runner::streams::StreamLimits;
use crate::runner::{Pool, PoolOptions};
use crate::services::blob::Blobs;
use crate::services::client::Client;
use crate::services::client_streams::ClientStreams;
use crate::services::fault_service::FaultService;
use crate::services::forward::Forwarder;
use crate::services::peer::Peer;
use crate::services::relay::Relay;
use crate::services::runner_socket::RunnerSocket;
use crate::services::server::{self, Services};
use crate::services::status::StatusService;
use crate::services::summary::Summary;
use crate::shutdown::Shutdown;
use crate::spans;
use crate::spans::collector::Collector;
use crate::storage::disk::Disk;
use crate::storage::{Identity, Storage, Stores};
use crate::tls::authority::Authority;
use crate::upkeep::{score, warm_up};
use hustings_core::config::{Config, Limits};
use hustings_core::error::{Error, Result};
use hustings_core::ids::{ClusterId, NodeId};
use hustings_core::messages::{Ended, Event};
use hustings_core::record::{Record, RecordKind};
use hustings_core::state::command::Member;
use hustings_core::values::capacity::{Capacity, fit_log};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Recently used large values may take 1/8 of the memory.
const CACHE_SHARE: u64 = 8;
/// Connections through tunnels that wait to be served.
const WAITING_TUNNELS: usize = 64;
/// The `nice` value of runners, relative to the node.
const RUNNER_NICE: i32 = 5;

/// The parts of a running node that its owner uses.
pub(crate) struct Parts {
    pub node: Arc<Handles>,
    pub pool: Arc<Pool>,
    pub joiner: Arc<Joiner>,
    pub status: Arc<StatusService>,
    pub shutdown: Arc<Shutdown>,
    pub served: Served,
    pub stores: Stores,
    pub medium: Medium,
    /// The options for a restart at the same addresses.
    pub options: NodeOptions,
}

/// The functions, history and log that a node keeps across a restart within its process.
#[derive(Clone)]
pub(crate) struct Inherited {
    functions: Arc<OwnFunctions>,
    history: Arc<History>,
    ends_ms: u64,
    pub log: Option<KeptLog>,
}

/// The data of a node without a data directory that goes on with its log.
#[derive(Clone)]
pub(crate) struct KeptLog {
    pub node: NodeId,
    pub cluster: ClusterId,
    pub stores: Stores,
    pub medium: Medium,
}

impl Inherited {
    pub(crate) fn of(parts: &Parts) -> Self {
        let (functions, history) = (parts.node.functions.clone(), parts.node.history.clone());
        Inherited { functions, history, ends_ms: parts.node.me.ends_ms, log: None }
    }
}

/// Starts all parts of the node. Those above the task loop share its [`Handles`].
pub(crate) async fn start(mut options: NodeOptions, inherited: Option<Inherited>) -> Result<Parts> {
    let clock = Clock::start();
    let listeners = Listeners::open(&mut options).await?;
    if listeners.is_worker() {
        options.may_vote = false;
    }
    let has_fixed_address = !options.listen.ends_with(":0");
    listeners.pin(&mut options);
    let earlier =
        options.earlier_history.take().or(inherited.as_ref().map(|it| it.history.clone()));
    let pinned = options.clone();
    let spans = spans::open(options.otlp.as_deref(), &options.name)?;
    let (storage, stores) = open_storage(options.disk.clone()).await?;
    let has_run =
        inherited.is_some() || storage.as_ref().is_some_and(|it| it.identity().cluster.is_some());
    let store = match &*options.config.external_store {
        "" => None,
        url => Some(ExternalStore::for_node(url, has_run).await?),
    };
    let space = storage.as_ref().and_then(|storage| storage.space());
    let capacity = Capacity::new(usable_memory(), space.map(|space| space.capacity));
    space.iter().for_each(|space| fit_log(&mut options.config.limits, space.capacity));
    let mut me = member_of(&options, &listeners, storage.as_ref().map(|s| s.identity()), capacity);
    let medium = storage.clone().map_or_else(Medium::default, Medium::Disk);
    let (stores, medium, cluster) = match inherited.as_ref().and_then(|it| it.log.clone()) {
        Some(KeptLog { node, cluster, stores, medium }) => {
            me.id = node;
            (stores, medium, Some(cluster))
        }
        None => (stores, medium, None),
    };
    let (config, allow_pickle) = (Arc::new(options.config.clone()), options.allow_pickle);
    let history = Arc::new(History::new(me.id, &me.name, config.limits.events));
    earlier.iter().for_each(|earlier| history.inherit(earlier));
    let functions = match inherited {
        Some(inherited) => {
            me.ends_ms = inherited.ends_ms;
            inherited.functions
        }
        None => Arc::new(OwnFunctions::new(allow_pickle, Clock::wall_us() / 1_000)),
    };
    let (driver, inputs) = DriverHandle::new(&me.name);

    let message_bytes = peer_message_bytes(&config.limits);
    let dialler = Dialler::new(listeners.tls.clone()).allowing(listeners.users.clone());
    let peers = Arc::new(GrpcRaftTransport::new(me.id, message_bytes, dialler.clone()));
    let injector = FaultInjector::new(me.id, Arc::default());
    let behind = Arc::new(FaultyRaftTransport { inner: peers.clone(), injector: injector.clone() });
    let consensus = match options.may_vote {
        true => {
            let stores = stores.clone();
            Some(start_consensus(&me, &config, &clock, &history, &driver, behind, stores).await?)
        }
        false => None,
    };
    for (id, voter) in consensus.iter().flat_map(|consensus| consensus.members()) {
        history.learn_name(id, &voter.name);
    }
    let state = consensus.as_ref().map_or_else(Replica::default, |c| c.state());
    let view = ClusterView::new(me.clone(), consensus.clone(), peers, storage);
    cluster.into_iter().for_each(|cluster| view.belong(cluster));
    let leader = LeaderTracker::new(&me, consensus.clone());

    let socket = RunnerSocket::open()?;
    let (pool, ends) = start_pool(&options, &me, &driver, socket.name());
    let values = Values::start(ValuesOptions {
        me: me.id,
        config: config.clone(),
        clock: clock.clone(),
        consensus: consensus.clone(),
        driver: Arc::new(driver.clone()),
        transport: Arc::new(GrpcValueTransport {
            dialler: dialler.clone(),
            injector: injector.clone(),
            cluster: view.cluster_id.clone(),
        }),
        local: LocalCopies::open(&me.name, clock.clone(), state.clone(), medium.clone())?,
        cache_bytes: capacity.memory / CACHE_SHARE,
        input_bytes: capacity.input_bytes(),
        store,
        cluster: view.cluster_id.clone(),
    });

    let (tally, mut observers) = (SharedTally::default(), Vec::<Box<dyn Observer>>::new());
    if options.endpoints.metrics.is_some() {
        observers.push(Box::new(tally.clone()));
    }
    if let Some(queue) = &spans {
        observers.push(Box::new(Collector::new(queue.clone())));
    }
    let task_loop = TaskLoop::new(TaskLoopOptions {
        me: me.clone(),
        config: config.clone(),
        host: Host {
            clock: clock.clone(),
            state: state.clone(),
            commit: consensus.clone().map(|c| Arc::new(Committer::start(c)) as Arc<dyn Commit>),
            executor: BlobExecutor::start(values.clone(), pool.clone(), ends),
            values: values.clone(),
            functions: functions.clone(),
            tls: listeners.tls.clone(),
            conditions: Vec::new(),
        },
        history: history.clone(),
        driver: driver.clone(),
        leader: leader.clone(),
        worker_transport: Arc::new(OwnWorker {
            me: me.clone(),
            limits: config.limits.clone(),
            own: Arc::new(OwnLeader { driver: driver.clone(), leader: leader.clone() }),
            others: GrpcWorkerTransport {
                injector: injector.clone(),
                message_bytes,
                dialler: dialler.clone(),
            },
        }),
        cluster_id: view.cluster_id.clone(),
        observers,
    });
    spawn(task_loop.run(inputs));

    let node = Arc::new(Handles {
        me: me.clone(),
        config,
        clock,
        view,
        consensus,
        state,
        driver,
        leader,
        lifecycle: Arc::default(),
        history,
        functions,
        values,
        dialler: dialler.clone(),
        injector,
        tls: listeners.tls.clone(),
    });
    let admission =
        Arc::new(AdmissionCalls { node: node.clone(), founding: FoundingState::default() });
    let (inlet, tunnels) = mpsc::channel(WAITING_TUNNELS);
    let parts = Parts {
        node: node.clone(),
        joiner: Arc::new(Joiner {
            node: node.clone(),
            admission: admission.clone(),
            listening: Arc::new(Listening { dialler, inlet, voters: Default::default() }),
            has_fixed_address,
            contacts: Default::default(),
        }),
        status: Arc::new(StatusService {
            node: node.clone(),
            admission: admission.clone(),
            faults: Arc::new(FaultService { node: node.clone(), is_allowed: options.allow_faults }),
            refusals: Arc::default(),
            callback_error: Default::default(),
        }),
        shutdown: Arc::new(Shutdown { node: node.clone(), spans: spans.clone() }),
        served: listeners.served(),
        stores,
        medium,
        options: pinned,
        pool,
    };
    let authority = listeners.authority.clone();
    let services = services(&parts, authority.clone());
    let files = watch_conditions(&parts, &services, &listeners);
    let metrics = Metrics::new(node.clone(), tally, spans);
    listeners.serve(&services, Scrape { node: node.clone(), metrics, files });
    spawn(server::serve_tunnels(services.clone(), tunnels, node.tls.clone()));
    if let Some(tls) = node.tls.clone() {
        spawn(Renewal { node, tls, authority, admission }.run());
    }
    socket.serve(&me.name, services, parts.pool.clone());
    spawn_upkeep(&parts, options.load);
    let started = Record::new(RecordKind::NodeStarted);
    parts.node.history.push(match &parts.served.page {
        Some(address) => started.name(address).detail(format!("page at {address}")),
        None => started,
    });
    Ok(parts)
}

fn services(parts: &Parts, authority: Option<Arc<Authority>>) -> Services {
    let Parts { node, status, joiner, .. } = parts;
    let client = Client {
        node: node.clone(),
        runners: Arc::downgrade(&parts.pool),
        items: parts.pool.streams(),
        summary: Summary::new(),
        streams: Arc::new(ClientStreams::new(node.clone())),
        forwarder: Forwarder { node: node.clone(), kept: Default::default() },
        status: status.clone(),
        shutdown: parts.shutdown.clone(),
    };
    let (identities, refusals) = (Default::default(), status.refusals.clone());
    let envelopes = Arc::new(EnvelopeCheck { view: node.view.clone(), identities, refusals });
    let inlet = joiner.listening.inlet.clone();
    let relay = Relay { node: node.clone(), envelopes: envelopes.clone(), inlet };
    let seats = Arc::new(Seats {
        node: node.clone(),
        admission: joiner.admission.clone(),
        began_empty: parts.stores.last_log().is_none(),
        reported: Default::default(),
    });
    if let Some(consensus) = node.consensus.clone() {
        spawn(seats.clone().call_replacements(consensus));
    }
    let peer = Peer {
        node: node.clone(),
        seats,
        leaving: Arc::default(),
        envelopes,
        authority,
        admission: joiner.admission.clone(),
    };
    let blobs = Blobs { node: node.clone(), room: Default::default() };
    Services { client: Arc::new(client), peer: Arc::new(peer), relay: Arc::new(relay), blobs }
}

fn watch_conditions(parts: &Parts, services: &Services, listeners: &Listeners) -> Arc<FileCheck> {
    let NodeOptions { runner_argv, endpoints, .. } = &parts.options;
    let files = Arc::new(FileCheck {
        holder: format!("node {}", parts.node.me.name),
        has_slots: parts.node.me.slots > 0,
        // Another name is looked up in `PATH`.
        interpreter: runner_argv.first().map(PathBuf::from).filter(|it| it.is_absolute()),
        functions: parts.node.functions.clone(),
        authority: listeners.authority.clone(),
        page_folder: endpoints.page_tls.clone(),
        page_tls: Default::default(),
        found: Default::default(),
    });
    let watch = ConditionWatch {
        node: parts.node.clone(),
        callers: services.client.streams.callers.clone(),
        pool: parts.pool.clone(),
        files: files.clone(),
        leaving: services.peer.leaving.clone(),
    };
    spawn(watch.run());
    files
}

fn spawn_upkeep(parts: &Parts, load: Option<LoadSource>) {
    let Parts { node, pool, joiner, options, .. } = parts;
    let Handles { config, clock, view, driver, leader, history, .. } = &**node;
    spawn(leader.clone().follow(driver.clone()));
    if let Some(consensus) = view.consensus.clone() {
        spawn(peer_watch::record_ends(consensus.clone(), node.clone()));
        spawn(peer_watch::warn_of_slowness(consensus.clone(), view.clone()));
        spawn(crate::loop_watch::run(consensus, driver.clone(), clock.clone()));
    }
    spawn(peer_watch::warn_without_leader(node.clone()));
    if let Some(storage) = view.storage.clone() {
        let history = history.clone();
        let watch = DiskWatch {
            storage,
            consensus: view.consensus.clone(),
            driver: Some(driver.clone()),
            clock: clock.clone(),
            timeout: config.limits.disk_timeout,
            records: Box::new(move |record| {
                history.push(record);
            }),
        };
        spawn(watch.run());
    }
    let source = load.unwrap_or_else(|| LoadSource::measured(Duration::ZERO, false));
    spawn(score(joiner.admission.clone(), source, options.own_score.clone(), pool.clone()));
    if view.me.slots > 0 {
        spawn(warm_up(node.clone(), pool.clone()));
    }
}

/// Opens the data directory and reads its stores; without one, returns empty stores in memory.
async fn open_storage(disk: Option<Arc<dyn Disk>>) -> Result<(Option<Arc<Storage>>, Stores)> {
    let Some(disk) = disk else { return Ok((None, Stores::default())) };
    let opening = tokio::task::spawn_blocking(move || Storage::open(disk));
    let opened = opening.await.map_err(|e| Error::Consensus { problem: e.to_string() })?;
    opened.map(|(storage, stores)| (Some(storage), stores))
}

fn member_of(
    options: &NodeOptions,
    listeners: &Listeners,
    identity: Option<Identity>,
    capacity: Capacity,
) -> Member {
    let lifetime_ms = options.config.limits.lifetime.as_millis() as u64;
    Member {
        // In an envelope, 0 means "any node at this address", so no node has this id.
        id: identity.map_or_else(|| NodeId(random_u64().max(1)), |identity| identity.node),
        incarnation: identity.map_or(0, |identity| identity.incarnation),
        name: options.name.clone(),
        address: listeners.address(),
        client_address: listeners.client_address(),
        slots: options.slots,
        position: options.position,
        voter: false,
        pid: std::process::id(),
        labels: options.labels.clone(),
        resources: options.resources.clone(),
        level: options.config.limits.feature_level,
        capacity,
        ends_ms: if lifetime_ms == 0 { 0 } else { Clock::wall_us() / 1_000 + lifetime_ms },
    }
}

async fn start_consensus(
    me: &Member,
    config: &Arc<Config>,
    clock: &Clock,
    history: &Arc<History>,
    driver: &DriverHandle,
    peers: Arc<FaultyRaftTransport<GrpcRaftTransport>>,
    stores: Stores,
) -> Result<Arc<Consensus>> {
    let (applied, mut changes) = mpsc::unbounded_channel();
    let driver = driver.clone();
    spawn(async move {
        while let Some((index, changes)) = changes.recv().await {
            driver.handle(Event::Applied { index, changes });
        }
    });
    let rows = history.clone();
    Consensus::start_asleep(ConsensusOptions {
        me: me.id,
        address: me.address.clone(),
        config: config.clone(),
        clock: clock.clone(),
        peers,
        stores,
        records: Arc::new(move |record| {
            rows.push(record);
        }),
        applied,
    })
    .await
}

fn start_pool(
    options: &NodeOptions,
    me: &Member,
    driver: &DriverHandle,
    socket: &str,
) -> (Arc<Pool>, mpsc::UnboundedReceiver<Vec<Ended>>) {
    let (config, mut env) = (&options.config, options.runner_env.clone());
    env.push(("HUSTINGS_NODE_NAME".to_owned(), me.name.as_str().into()));
    env.push((SOCKET_VARIABLE.to_owned(), socket.into()));
    env.push((NODE_VARIABLE.to_owned(), me.address_for_clients().into()));
    let (pauses, mut paused) = mpsc::unbounded_channel();
    let driver = driver.clone();
    spawn(async move {
        while let Some(event) = paused.recv().await {
            driver.handle(event);
        }
    });
    let (ended, ends) = mpsc::unbounded_channel();
    let pool = Pool::start(
        PoolOptions {
            slots: me.slots as usize,
            argv: options.runner_argv.clone(),
            env,
            allow_pickle: options.allow_pickle,
            payload_limit: config.limits.blob_bytes as usize,
            nice: RUNNER_NICE,
            node: me.name.as_str().into(),
            output_limit: config.limits.task_output_bytes as usize,
            stream: stream_limits(&config.limits),
            limits: config.limits.clone(),
            gpus: me.resources.get("gpu").copied().unwrap_or(0),
            threads: options.threads.clone(),
            pauses,
        },
        ended,
    );
    (pool, ends)
}

/// An item must fit into one gRPC message and into one result of a runner.
fn stream_limits(limits: &Limits) -> StreamLimits {
    let bytes = limits.stream_bytes.min(limits.message_bytes / 2).min(limits.blob_bytes);
    let (items, bytes) = (limits.stream_items as usize, bytes as usize);
    StreamLimits { items, bytes, idle: limits.stream_idle }
}
