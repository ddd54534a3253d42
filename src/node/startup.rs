//! Assembles a node inside its own runtime: listeners, Raft, runners, task loop, load sampler.

use crate::blobs::executor::BlobExecutor;
use crate::blobs::local::{LocalCopies, Medium};
use crate::blobs::{Values, ValuesOptions};
use crate::clock::Clock;
use crate::dashboard::{Listeners, Served};
use crate::driver::committer::Committer;
use crate::driver::own_worker::OwnWorker;
use crate::driver::{Input, TaskLoop, TaskLoopOptions};
use crate::driver::{leadership, proposals};
use crate::load::{LoadSource, TasksCpu, usable_memory};
use crate::log::history::History;
use crate::net::access::Entrance;
use crate::net::address;
use crate::net::blob_calls::GrpcValueTransport;
use crate::net::dialling::Dialler;
use crate::net::fault_injector::FaultInjector;
use crate::net::faulty_raft_transport::FaultyRaftTransport;
use crate::net::grpc_raft_transport::GrpcRaftTransport;
use crate::net::local_socket::{NODE_VARIABLE, SOCKET_VARIABLE};
use crate::net::worker_transport::GrpcWorkerTransport;
use crate::options::NodeOptions;
use crate::platform::random::{random_jitter, random_u64};
use crate::raft::{Consensus, ConsensusOptions, Replica};
use crate::registry::OwnFunctions;
use crate::runner::streams::StreamLimits;
use crate::runner::thread_slot::Threads;
use crate::runner::{Pool, PoolOptions};
use crate::services::enrolment::EnrolmentServer;
use crate::services::runner_socket::RunnerSocket;
use crate::shared::Shared;
use crate::spans::collector::Collector;
use crate::spans::{self, SpanQueue};
use crate::storage::Stores;
use crate::storage::disk::Disk;
use crate::storage::{Identity, Storage};
use crate::tls::Tls;
use hustings_core::config::{Config, Limits};
use hustings_core::election::score::Scorer;
use hustings_core::error::{Error, Result};
use hustings_core::ids::NodeId;
use hustings_core::messages::{Ended, Event};
use hustings_core::record::{Record, RecordKind};
use hustings_core::state::command::Member;
use hustings_core::values::capacity::Capacity;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};

/// Recently used large values may take 1/8 of the memory.
const CACHE_SHARE: u64 = 8;
/// The `nice` value of runners, relative to the node.
const RUNNER_NICE: i32 = 5;

/// Time between checks whether the node is connected and can start runners in advance.
const WARM_UP_AFTER: Duration = Duration::from_millis(200);
/// Longest wait until other nodes in this process have started their runners.
const WARM_UP_TURN: Duration = Duration::from_secs(10);

/// The runner's command line, its additional environment variables, and the thread runner of this process.
type Interpreters = (Vec<String>, Vec<(String, String)>, Option<Arc<dyn Threads>>);

/// Starts all parts of the node.
pub(super) async fn start(options: NodeOptions) -> Result<(Arc<Shared>, Arc<Pool>, Served)> {
    let clock = Clock::start();
    let doors = Doors::open(&options).await?;
    let (storage, stores) = open_storage(options.disk.clone()).await?;
    let capacity = Capacity::new(usable_memory(), storage.as_ref().and_then(|s| s.capacity()));
    let me = member_of(&options, &doors, storage.as_ref().map(|s| s.identity()), capacity);
    let config = Arc::new(options.config);
    let history = Arc::new(History::new(me.id, &me.name, config.limits.events));
    let (inputs, heard) = mpsc::unbounded_channel();
    let bytes = crate::net::peer_message_bytes(&config.limits);
    let dialler = Dialler::new(doors.tls.clone());
    let peers = Arc::new(GrpcRaftTransport::new(me.id, bytes, dialler.clone()));
    let injector = FaultInjector::new(me.id, Arc::default());
    let behind = Arc::new(FaultyRaftTransport::new(peers.clone(), injector.clone()));
    let mut consensus = None;
    if options.may_vote {
        let started = start_consensus(&me, &config, &clock, &history, &inputs, behind, stores);
        consensus = Some(started.await?);
    }
    let python = (options.runner_argv, options.runner_env, options.threads);
    let door = RunnerSocket::open()?;
    let (pool, ends) = start_pool(&config, &me, options.allow_pickle, python, &inputs, door.name());
    let functions = Arc::new(OwnFunctions::new(options.allow_pickle));
    let state = consensus.as_ref().map_or_else(Replica::default, |c| c.state());
    let medium = storage.clone().map_or_else(Medium::default, Medium::Disk);
    let transport = GrpcValueTransport {
        dialler: dialler.clone(),
        injector: injector.clone(),
        cluster: Arc::default(),
    };
    let values = Values::start(ValuesOptions {
        me: me.id,
        config: config.clone(),
        clock: clock.clone(),
        consensus: consensus.clone(),
        inputs: inputs.clone(),
        transport: Arc::new(transport.clone()),
        local: LocalCopies::open(&me.name, clock.clone(), state.clone(), medium)?,
        cache_bytes: capacity.memory / CACHE_SHARE,
    });
    let shared = Arc::new(Shared::new(
        me.clone(),
        config.clone(),
        functions.clone(),
        clock.clone(),
        history.clone(),
        inputs.clone(),
        consensus.clone(),
        peers,
        dialler.clone(),
        injector.clone(),
        options.allow_faults,
        storage.clone(),
        (values.clone(), transport.cluster),
        pool.streams(),
    ));
    // Weak: only the node itself keeps the pool alive, so that dropping the node ends its runners.
    let _ = shared.runners.set(Arc::downgrade(&pool));
    let executor = BlobExecutor::start(values.clone(), pool.clone(), ends);
    let others = GrpcWorkerTransport::new(injector, bytes, dialler);
    let mut task_loop = TaskLoop::new(
        TaskLoopOptions {
            seed: me.id.0,
            me,
            config,
            clock,
            history: history.clone(),
            state,
            values,
            commit: consensus.map(|c| Arc::new(Committer::start(c)) as Arc<dyn proposals::Commit>),
            executor,
            lines: Arc::new(OwnWorker { shared: shared.clone(), others }),
            functions,
        },
        inputs,
    );
    doors.watch(&mut task_loop, &shared);
    storage.and_then(|storage| storage.identity().cluster).inspect(|c| shared.belong(*c));
    tokio::spawn(task_loop.run(heard));
    let served = doors.serve(&shared);
    door.serve(&shared, pool.clone());
    spawn_upkeep(&shared, options.load, &pool);
    let page =
        served.page.as_ref().map_or_else(String::new, |address| format!("page at {address}"));
    history.push(Record::new(RecordKind::NodeStarted).detail(page));
    Ok((shared, pool, served))
}

/// The listeners of a node.
struct Doors {
    tls: Option<Arc<Tls>>,
    listener: TcpListener,
    /// The address for other nodes.
    address: String,
    /// The clients' own listener and its address.
    clients: Option<(TcpListener, String)>,
    desk: Option<EnrolmentServer>,
    looks: Listeners,
    /// Spans on their way to a collector.
    spans: Option<Arc<SpanQueue>>,
}

impl Doors {
    async fn open(options: &NodeOptions) -> Result<Doors> {
        let tls = match &options.tls {
            Some(folder) => Some(Tls::open_for_node(folder, &options.name)?),
            None => None,
        };
        let place = (options.listen.as_str(), options.advertise.as_deref());
        let (listener, address) = open(place, "advertise", &tls).await?;
        let clients = match &options.clients {
            Some(door) => {
                let place = (door.listen.as_str(), door.advertise.as_deref());
                Some(open(place, "advertise_clients", &tls).await?)
            }
            None => None,
        };
        let desk = crate::services::enrolment::open(options.enrolment.clone(), &tls).await?;
        let looks = Listeners::bind(&options.endpoints, tls.is_some()).await?;
        let spans = spans::open(options.otlp.as_deref(), &options.name)?;
        Ok(Doors { tls, listener, address, clients, desk, looks, spans })
    }

    /// Makes the task loop collect metrics and spans if they are wanted.
    fn watch(&self, task_loop: &mut TaskLoop, shared: &Shared) {
        task_loop.tally = self.looks.wants_metrics().then(Box::default);
        if let Some(queue) = &self.spans {
            let queue = shared.spans.get_or_init(|| queue.clone()).clone();
            task_loop.spans = Some(Box::new(Collector::new(queue)));
        }
    }

    fn serve(self, shared: &Arc<Shared>) -> Served {
        let served = self.looks.served();
        self.looks.serve(shared);
        let serve = |listener, entrance| {
            let serving = crate::services::server::serve(
                shared.clone(),
                listener,
                self.tls.clone(),
                entrance,
            );
            tokio::spawn(serving);
        };
        match self.clients {
            Some((listener, address)) => {
                serve(self.listener, Entrance::Nodes { clients: address.into() });
                serve(listener, Entrance::Clients { nodes: self.address.into() });
            }
            None => serve(self.listener, Entrance::Common),
        }
        if let Some(desk) = self.desk {
            tokio::spawn(desk.serve());
        }
        served
    }
}

/// Listens at `listen`. Returns the address to tell others: `advertised` if given. The certificate must be valid for
/// it. `field` is the option that errors name.
async fn open(
    (listen, advertised): (&str, Option<&str>),
    field: &str,
    tls: &Option<Arc<Tls>>,
) -> Result<(TcpListener, String)> {
    let advertised = advertised.map(address::check_one).transpose()?;
    let bound = crate::net::listen::bind(listen, tls.is_some(), advertised.is_some(), Some(field));
    let listener = bound.await?;
    let here = listener
        .local_addr()
        .map_err(|e| Error::Bind { address: listen.to_owned(), reason: e.to_string() })?;
    let address = advertised.unwrap_or_else(|| here.to_string());
    if let Some(tls) = tls {
        tls.check_host(address::host(&address))?;
    }
    Ok((listener, address))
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
    doors: &Doors,
    identity: Option<Identity>,
    capacity: Capacity,
) -> Member {
    Member {
        // In an envelope, 0 means "any node at this address", so no node has this id.
        id: identity.map_or_else(|| NodeId(random_u64().max(1)), |identity| identity.node),
        incarnation: identity.map_or(0, |identity| identity.incarnation),
        name: options.name.clone(),
        address: doors.address.clone(),
        client_address: doors.clients.as_ref().map(|(_, at)| at.clone()).unwrap_or_default(),
        slots: options.slots,
        position: options.position,
        voter: false,
        pid: std::process::id(),
        labels: options.labels.clone(),
        resources: options.resources.clone(),
        level: options.config.limits.feature_level,
        capacity: if options.may_vote { capacity } else { Capacity::default() },
    }
}

async fn start_consensus(
    me: &Member,
    config: &Arc<Config>,
    clock: &Clock,
    history: &Arc<History>,
    inputs: &mpsc::UnboundedSender<Input>,
    peers: Arc<FaultyRaftTransport<GrpcRaftTransport>>,
    stores: Stores,
) -> Result<Arc<Consensus>> {
    let (applied, mut changes) = mpsc::unbounded_channel();
    let inputs = inputs.clone();
    tokio::spawn(async move {
        while let Some((index, changes)) = changes.recv().await {
            let _ = inputs.send(Input::Core(Event::Applied { index, changes }));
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
    config: &Config,
    me: &Member,
    allow_pickle: bool,
    (argv, mut env, threads): Interpreters,
    inputs: &mpsc::UnboundedSender<Input>,
    door: &str,
) -> (Arc<Pool>, mpsc::UnboundedReceiver<Ended>) {
    env.push(("HUSTINGS_NODE_NAME".to_owned(), me.name.clone()));
    env.push((SOCKET_VARIABLE.to_owned(), door.to_owned()));
    env.push((NODE_VARIABLE.to_owned(), me.address_for_clients().to_owned()));
    let (pauses, mut paused) = mpsc::unbounded_channel();
    let inputs = inputs.clone();
    tokio::spawn(async move {
        while let Some(event) = paused.recv().await {
            let _ = inputs.send(Input::Core(event));
        }
    });
    let (ended, ends) = mpsc::unbounded_channel();
    let pool = Pool::start(
        PoolOptions {
            slots: me.slots as usize,
            argv,
            env,
            allow_pickle,
            payload_limit: config.limits.blob_bytes as usize,
            nice: RUNNER_NICE,
            node: me.name.as_str().into(),
            output_limit: config.limits.task_output_bytes as usize,
            stream: stream_limits(&config.limits),
            max_tasks: config.limits.max_tasks_per_runner,
            memory: config.limits.runner_memory,
            gpus: me.resources.get("gpu").copied().unwrap_or(0),
            threads,
            waiting_parents: config.limits.waiting_parents,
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

/// Starts the background tasks of a node other than the task loop and the election loop.
fn spawn_upkeep(shared: &Arc<Shared>, load: Option<LoadSource>, pool: &Arc<Pool>) {
    tokio::spawn(leadership::follow_leadership(shared.clone()));
    let source = load.unwrap_or_else(|| LoadSource::measured(Duration::ZERO, false));
    tokio::spawn(measure(shared.clone(), source, pool.clone()));
    tokio::spawn(warm_up(shared.clone(), pool.clone()));
}

/// Starts runners in advance once the node belongs to a cluster, so that no task waits for an interpreter. Nodes in one
/// process do this one after the other; together they would take the CPU from the first elections.
async fn warm_up(shared: Arc<Shared>, pool: Arc<Pool>) {
    static TURN: Semaphore = Semaphore::const_new(1);
    while !shared.connected.load(Ordering::Acquire) {
        tokio::time::sleep(WARM_UP_AFTER).await;
    }
    // The node that holds the permit may be frozen, so the wait is limited.
    let _turn = tokio::time::timeout(WARM_UP_TURN, TURN.acquire()).await;
    pool.keep_ready(shared.config.limits.ready_runners).await;
}

/// Time between attempts to get the first load measurement; founders wait for it.
const FIRST_READING: Duration = Duration::from_millis(25);

/// Measures the load several times a second and publishes the smoothed score. No RPC waits for this.
async fn measure(shared: Arc<Shared>, mut source: LoadSource, pool: Arc<Pool>) {
    let (mut tasks, mut threads) = (TasksCpu::default(), TasksCpu::of_threads());
    let new_scorer = || Scorer::new(&shared.config.score, shared.config.election.score_tau);
    let (mut scorer, mut begun) = (new_scorer(), false);
    loop {
        let now = shared.clock.now();
        let uptime = now.since(crate::clock::START);
        let in_threads = threads.cores(uptime, &pool.threads());
        source.set_of_tasks(in_threads);
        let mut load = source.sample(uptime);
        // A fixed load includes the CPU use of tasks already.
        if !load.synthetic {
            let of_tasks = tasks.cores(uptime, &pool.processes()) + in_threads;
            load.tasks_cpu = (of_tasks / source.cores()).min(1.0);
        }
        if !begun && source.has_reading() {
            // Smoothing starts with the first real measurement; otherwise the assumed load would affect the score for
            // seconds.
            (scorer, begun) = (new_scorer(), true);
        }
        let smooth = scorer.update(now, &load, random_jitter());
        let score = if shared.draining.load(Ordering::Acquire) { 0.0 } else { smooth };
        shared.tell(Input::Measured(load, score));
        if let Some(consensus) = &shared.consensus {
            consensus.set_score(score, load);
        }
        if begun {
            shared.founding.on_score(score);
        }
        shared.storage.iter().for_each(|storage| storage.spill().trim());
        let period = shared.config.election.score_period;
        tokio::time::sleep(if begun { period } else { period.min(FIRST_READING) }).await;
    }
}
