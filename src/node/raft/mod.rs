//! Runs Raft: openraft replicates the log and counts votes; our own elector decides when a node campaigns.
//!
//! ```text
//!   propose ──▶ log_store ──network──▶ server.rs of the other voters ──▶ state_machine ──▶ (index, changes)
//!   elector.rs: the core's elector under a mutex ──▶ polls, campaigns, transfers, rankings, tethers
//! ```
//!
//! [`Consensus::shutdown`] must be called: its background tasks keep it alive until then.

mod checks;
mod compaction;
mod elector;
mod heartbeats;
mod leadership;
mod matched;
mod membership;
pub mod network;
mod pace;
pub mod planned;
mod reclaiming;
mod replica;
mod server;
mod stalls;
pub mod state_machine;
mod times;
pub(crate) mod view;

use crate::platform::lock;
use crate::platform::spawn;
pub(crate) use crate::storage::raft_types::Voter;
pub use checks::Inconsistency;
pub use replica::Replica;
pub use state_machine::State;
pub use view::View;
use view::VoterSet;

use crate::clock::Clock;
use crate::net::raft_transport::RaftTransport;
use crate::platform::random::random_u64;
use crate::platform::watch;
use crate::storage::Stores;
use crate::storage::leader_id::LeaderId;
use crate::storage::raft_types::{EncodedBatch, TypeConfig};
use elector::InFlight;
use futures::future::BoxFuture;
use hustings_core::config::Config;
use hustings_core::election::Elector;
use hustings_core::election::formulas::{Formula, Formulas};
use hustings_core::election::ranking::RankEntry;
use hustings_core::error::{Error, Result};
use hustings_core::ids::{FencingToken, LogIndex, NodeId, Term};
use hustings_core::load::Load;
use hustings_core::messages::Change;
use hustings_core::record::Record;
use hustings_core::round_trips::{LONGEST_EXCHANGE, Limit};
use hustings_core::state::command::Batch;
use network::Network;
use openraft::impls::ProgressResponder;
use openraft::metrics::RaftServerMetrics;
use openraft::vote::RaftLeaderId;
use openraft::{ServerState, SnapshotPolicy};
use state_machine::{Progress, StateMachine};
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;
use times::Times;
use tokio::sync::Notify;
use tokio::sync::SetOnce;
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::JoinHandle;

/// After a snapshot, 1/10 of the entries are kept for voters that lag a little.
const KEPT_BEHIND_SNAPSHOT: u64 = 10;
/// Maximum number of entries to purge at once.
const PURGE_BATCH: u64 = 1_024;
/// Maximum number of entries in one append. The log store bounds the bytes.
const MAX_ENTRIES: u64 = 4_096;

/// openraft only logs a heartbeat that takes longer.
const HEARTBEAT_TTL: Duration = Duration::from_secs(2);

/// The parts and options that [`Consensus`] needs.
pub struct ConsensusOptions {
    pub me: NodeId,
    pub address: String,
    pub config: Arc<Config>,
    pub clock: Clock,
    /// Connections to the other voters.
    pub peers: Arc<dyn RaftTransport>,
    /// Log, vote and snapshots: empty ones in memory, or those that [`crate::storage`] read from disk.
    pub stores: Stores,
    /// Receives history records; must not block.
    pub records: Arc<dyn Fn(Record) + Send + Sync>,
    /// Receives the changes of applied entries, in log order. The limit of proposals in flight bounds the channel.
    pub applied: UnboundedSender<(LogIndex, Vec<Change>)>,
}

pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// Raft on one node.
pub struct Consensus {
    me: NodeId,
    address: String,
    config: Arc<Config>,
    clock: Clock,
    /// Shared with openraft's links.
    network: Arc<Network>,
    records: Arc<dyn Fn(Record) + Send + Sync>,
    raft: Raft,
    /// Role, vote and voters, for reading.
    server: watch::Receiver<RaftServerMetrics<TypeConfig>>,
    elector: Arc<Mutex<Elector>>,
    load: Mutex<Load>,
    state: Replica,
    progress: Arc<Progress>,
    stores: Stores,
    awake: AtomicBool,
    views: watch::Sender<View>,
    /// Of the configuration that was asked for last.
    voter_set: Mutex<VoterSet>,
    wake: Notify,
    /// Wakes the probes of voters that count as silent.
    overdue: Notify,
    in_flight: InFlight,
    inconsistency: SetOnce<Inconsistency>,
    /// The disk hangs or is full, so the score is 0.
    is_unfit: AtomicBool,
    is_hung: AtomicBool,
    /// The task loop does not answer, so the score is 0.
    is_stuck: AtomicBool,
    times: Times,
    leadership: leadership::Shared,
    changing: tokio::sync::Mutex<()>,
    stopping: AtomicBool,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

/// The proposal did not enter the log, or its fate is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not in the log: {reason}")]
pub struct NotInLog {
    pub reason: String,
}

/// A proposal in flight. Resolves once it is applied here, or lost.
pub struct Proposal(
    Result<tokio::sync::oneshot::Receiver<openraft::raft::ClientWriteResult<TypeConfig>>, NotInLog>,
);

impl Future for Proposal {
    type Output = Result<LogIndex, NotInLog>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let receiver = match &mut self.0 {
            Ok(receiver) => receiver,
            Err(lost) => return Poll::Ready(Err(lost.clone())),
        };
        Pin::new(receiver).poll(context).map(|answer| match answer {
            Ok(Ok(written)) => Ok(written.data),
            Ok(Err(refused)) => Err(NotInLog { reason: refused.to_string() }),
            Err(_) => Err(NotInLog { reason: "consensus stopped".into() }),
        })
    }
}

fn lost(reason: impl Into<String>) -> Proposal {
    Proposal(Err(NotInLog { reason: reason.into() }))
}

impl Consensus {
    /// Starts Raft with the given stores. A node with empty stores waits until it founds a group or a leader adds it.
    pub async fn start(options: ConsensusOptions) -> Result<Arc<Self>> {
        let consensus = Consensus::start_asleep(options).await?;
        consensus.rouse();
        Ok(consensus)
    }

    /// Starts Raft, but without elections until [`Consensus::rouse`] is called.
    pub(crate) fn start_asleep(options: ConsensusOptions) -> BoxFuture<'static, Result<Arc<Self>>> {
        // Boxed, so that openraft is compiled here and not again in each crate that awaits this.
        Box::pin(Consensus::create(options))
    }

    async fn create(options: ConsensusOptions) -> Result<Arc<Self>> {
        let settings = settings(&options.config, &options.clock)?;
        let machine = StateMachine::new(options.applied, options.stores.snapshots.clone())?;
        let (state, progress) = (machine.state(), machine.progress());
        let elector = Elector::new(options.me, &options.config, random_u64());
        let elector = Arc::new(Mutex::new(elector));
        let network = Arc::new(Network {
            peers: options.peers,
            clock: options.clock.clone(),
            addresses: Mutex::default(),
            elector: elector.clone(),
            news: Notify::new(),
            log: options.stores.log.clone(),
            progress: progress.clone(),
            matched: Default::default(),
            answers: Mutex::default(),
            heartbeats: Default::default(),
            snapshots_sent: Default::default(),
        });
        let log = options.stores.log.clone();
        let raft = Raft::new(options.me.0, Arc::new(settings), network.clone(), log, machine)
            .await
            .map_err(stopped)?;
        // openraft's metrics are empty until its loop runs. Once the loop answers, they show the content of the stores.
        raft.with_raft_state(|_| ()).await.map_err(stopped)?;
        let (views, _) = watch::channel(View::default());
        let consensus = Arc::new(Consensus {
            me: options.me,
            address: options.address,
            config: options.config,
            clock: options.clock,
            network,
            records: options.records,
            server: raft.server_metrics(),
            raft,
            elector,
            load: Mutex::default(),
            state,
            progress,
            stores: options.stores,
            awake: AtomicBool::new(false),
            views,
            voter_set: Mutex::default(),
            wake: Notify::new(),
            overdue: Notify::new(),
            in_flight: InFlight::default(),
            inconsistency: SetOnce::default(),
            is_unfit: AtomicBool::new(false),
            is_hung: AtomicBool::new(false),
            is_stuck: AtomicBool::new(false),
            times: Times::default(),
            leadership: leadership::Shared::new(options.me),
            changing: tokio::sync::Mutex::new(()),
            stopping: AtomicBool::new(false),
            tasks: Mutex::default(),
        });
        consensus.keep(spawn(consensus.clone().bound_log()));
        consensus.keep(spawn(consensus.clone().reclaim_space()));
        Ok(consensus)
    }

    /// Starts to take part in elections.
    pub(crate) fn rouse(self: &Arc<Self>) {
        if self.awake.swap(true, SeqCst) {
            return;
        }
        self.keep(spawn(self.clone().run_elector()));
        self.keep(spawn(self.clone().run_heartbeats()));
        self.keep(spawn(self.clone().run_stall_checks()));
    }

    /// True if the log contains the voters; then there is nothing to found.
    pub fn is_founded(&self) -> bool {
        !self.voters().is_empty()
    }

    /// Proposes `batch` if this node leads `term`. Awaiting this call only queues the batch, so batches proposed in
    /// order enter the log in order. Await the [`Proposal`] for the outcome.
    pub async fn propose(&self, term: Term, batch: impl Into<Arc<Batch>>) -> Proposal {
        let batch = batch.into();
        let (count, size) = (batch.commands.len(), batch.size());
        let limit = self.config.limits.message_bytes as usize;
        if count > FencingToken::MAX_PER_ENTRY || size > limit {
            return lost(format!(
                "a batch of {count} commands and {size} bytes; an entry holds at most {} commands and {limit} bytes \
                 (limits.message_bytes): propose it in parts",
                FencingToken::MAX_PER_ENTRY
            ));
        }
        let leads = self.server.value().state == ServerState::Leader;
        if leads && !self.holds_lease() {
            return lost("no quorum has answered this leader within its lease");
        }
        let (responder, receiver) = ProgressResponder::complete_only();
        let leader = LeaderId::new(term, self.me.0).to_committed();
        let batch = EncodedBatch::from(&*batch);
        match self.raft.write(batch).with_leader(leader).responder(responder).await {
            Ok(()) => Proposal(Ok(receiver)),
            Err(fatal) => lost(fatal.to_string()),
        }
    }

    /// The replicated state, for reading.
    pub fn state(&self) -> Replica {
        self.state.clone()
    }

    /// (term, index) of the last entry applied here.
    pub fn applied(&self) -> (Term, LogIndex) {
        self.progress.applied()
    }

    /// Stores this node's smoothed score and load.
    pub fn set_score(&self, score: f64, load: Load) {
        self.elector().set_synthetic(self.me, load.synthetic);
        let is_unfit = self.is_unfit.load(SeqCst) || self.is_stuck.load(SeqCst);
        let news = self.elector().set_score(if is_unfit { 0.0 } else { score });
        if news {
            self.network.news.notify_one();
        }
        *lock(&self.load) = load;
    }

    /// While the disk hangs or is full, the score is 0, so that no voter prefers this node.
    pub(crate) fn set_disk_state(&self, is_hung: bool, is_full: bool) {
        self.is_unfit.store(is_hung || is_full, SeqCst);
        if self.is_hung.swap(is_hung, SeqCst) != is_hung {
            self.elector().forget_failed_handovers();
        }
    }

    pub(crate) fn keep_leading(&self, term: Term, is_kept: bool) {
        self.elector().keep_leading(term, is_kept);
    }

    pub(crate) fn set_stuck(&self, is_stuck: bool) {
        self.is_stuck.store(is_stuck, SeqCst);
    }

    /// The best other voter that could take over now.
    pub(crate) fn successor(&self) -> Option<RankEntry> {
        let node = self.elector().plan_handover(self.clock.now())?;
        self.table().into_iter().find(|row| row.node == node)
    }

    /// This node's last score.
    pub fn own_score(&self) -> f64 {
        self.elector().own_score()
    }

    /// True if the score of this voter comes from a synthetic load.
    pub(crate) fn is_synthetic(&self, node: NodeId) -> bool {
        self.elector().is_synthetic(node)
    }

    /// The settings of the voters' scores; empty unless this node leads.
    pub(crate) fn formulas(&self) -> Formulas {
        self.elector().formulas().clone()
    }

    pub(crate) fn own_formula(&self) -> Formula {
        self.elector().own_formula()
    }

    /// The ranking of voters that the leader distributes, best first. Empty before the first leader.
    pub fn table(&self) -> Vec<RankEntry> {
        self.elector().ranking().rows().to_vec()
    }

    /// How long this voter still waits before it suspects the leader, or polls the others about it.
    pub fn patience(&self) -> Option<Duration> {
        let now = self.clock.now();
        self.elector().patience(now)
    }

    /// True if this node suspects that the leader has failed.
    pub(crate) fn suspects(&self) -> bool {
        let now = self.clock.now();
        self.elector().suspects(now)
    }

    /// Waits until Raft ends, and returns the reason: shutdown, failed stores, or an inconsistency.
    pub async fn ended(&self) -> Error {
        let mut metrics = self.raft.server_metrics();
        while metrics.wait().await {}
        let state = self.raft.metrics().value().running_state.clone();
        state.map_or_else(stopped, |()| stopped("it ended without a word"))
    }

    /// Wakes the election loop after a change that it cannot see, such as a fault of its clock.
    pub fn nudge(&self) {
        self.wake.notify_one();
    }

    /// Stops Raft. The other voters see their streams from this node end.
    pub async fn shutdown(&self) {
        self.end_leadership();
        self.stopping.store(true, SeqCst);
        let tasks = std::mem::take(&mut *lock(&self.tasks));
        for task in tasks {
            task.abort();
        }
        self.in_flight.abort_tethers();
        // An error means that openraft's task panicked, so it has stopped too.
        let _ = self.raft.shutdown().await;
    }

    fn keep(&self, task: JoinHandle<()>) {
        let mut tasks = lock(&self.tasks);
        tasks.retain(|task| !task.is_finished());
        tasks.push(task);
    }

    // The elector's methods do not panic in the middle of an important change.
    fn elector(&self) -> MutexGuard<'_, Elector> {
        lock(&self.elector)
    }
}

/// The settings of openraft. It manages the log; elections and leases are ours.
///
/// Its time limits cannot change while it runs. So they are at the ceiling of ours, which follow the measured times
/// (`core::round_trips`) and always end first.
fn settings(config: &Config, clock: &Clock) -> Result<openraft::Config> {
    let ms = |d: Duration| (clock.stretch(d).as_millis() as u64).max(1);
    let election = &config.election;
    let heartbeat = election.heartbeat.max(HEARTBEAT_TTL);
    let patience = LONGEST_EXCHANGE.max(heartbeat * 2);
    let lease =
        Limit::LEASE.at_least(election.dispatch_lease().max(patience * 2)).of(LONGEST_EXCHANGE);
    let entries = config.limits.log_entries;
    let settings = openraft::Config {
        cluster_name: "hustings".into(),
        heartbeat_interval: ms(heartbeat),
        // How long a successor waits for its disk in a handover.
        election_timeout_min: ms(patience),
        election_timeout_max: ms(lease),
        enable_elect: false,
        // Our own loop triggers the heartbeats, since a leader without a quorum must fall silent.
        enable_tick: false,
        enable_pre_vote: Some(false),
        enable_leader_restore: Some(false),
        // Our leader stops by itself when its lease ends. The lease follows the measured round trips.
        quorum_loss_probe_interval: None,
        // openraft's policy would make all nodes take their snapshots at the same entry; see `compaction`.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: entries / KEPT_BEHIND_SNAPSHOT,
        purge_batch_size: PURGE_BATCH,
        max_payload_entries: MAX_ENTRIES,
        ..Default::default()
    };
    settings.validate().map_err(|e| Error::config("election", e.to_string()))
}

fn stopped(error: impl std::fmt::Display) -> Error {
    Error::Consensus { problem: error.to_string() }
}
