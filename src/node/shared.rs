//! State that all async tasks of a node share: its identity, its cluster, the leader.

use crate::blobs::Values;
use crate::clock::Clock;
use crate::driver::{Input, TaskLoop};
use crate::log::history::History;
use crate::membership::founding::FoundingState;
use crate::net::access::PeerIdentities;
use crate::net::dialling::Dialler;
use crate::net::fault_injector::FaultInjector;
use crate::net::grpc_raft_transport::GrpcRaftTransport;
use crate::net::incarnations::Incarnation;
use crate::net::succession::LeaderHint;
use crate::net::wire;
use crate::platform::random::random_u64;
use crate::raft::Consensus;
use crate::raft::view::Acks;
use crate::registry::OwnFunctions;
use crate::runner::Pool;
use crate::runner::streams::Streams;
use crate::spans::SpanQueue;
use crate::storage::Storage;
use bytes::Bytes;
use hustings_core::config::Config;
use hustings_core::error::{Error, Result};
use hustings_core::ids::ClusterId;
use hustings_core::record::Record;
use hustings_core::state::command::Member;
use std::ops::RangeInclusive;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};

/// KiB of submissions on their way to the task loop. Beyond it, the node stops reading from clients' streams.
pub const INTAKE_KIB: usize = 64 << 10;

/// Longest time between two checks of the quorum's lease while a caller waits for it.
const LEASE_LOOK: Duration = Duration::from_millis(5);
/// Longest time between two checks for a leader while a caller waits for one.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
/// Protocol versions that this node speaks (`proto/hustings/v1`, log entries and snapshots included). New fields and
/// commands need only a new feature level; a new protocol version is for changes that an older node would misread.
pub const PROTOCOLS: RangeInclusive<u32> = 4..=4;

/// What this node knows about its cluster.
#[derive(Default)]
pub struct Standing {
    pub cluster: Option<ClusterId>,
    pub leader: Option<LeaderHint>,
    /// The last error on the way to being ready, for messages.
    pub trouble: String,
    /// The error because of which this node can never be ready.
    pub fatal: Option<Error>,
}

/// Number of refused calls from other nodes, by reason. Each of them could have done harm.
#[derive(Debug, Default)]
pub struct Refusals {
    /// The call came from another cluster, or from a node without one.
    pub wrong_cluster: AtomicU64,
    /// The call was meant for another node.
    pub wrong_node: AtomicU64,
    /// Polls and vote requests from nodes that are not voters here.
    pub strangers: AtomicU64,
}

/// An error that stops the node.
#[derive(Debug, Default)]
pub struct Hopeless {
    error: OnceLock<Error>,
    set: Notify,
}

impl Hopeless {
    /// Sets the error; a second one is ignored.
    pub fn set(&self, error: Error) {
        let _ = self.error.set(error);
        self.set.notify_waiters();
    }

    /// Waits for the error.
    pub async fn wait(&self) -> Error {
        loop {
            let mut set = pin!(self.set.notified());
            set.as_mut().enable();
            if let Some(error) = self.error.get() {
                return error.clone();
            }
            set.await;
        }
    }
}

/// State that all async tasks of a node share.
pub struct Shared {
    pub me: Member,
    pub config: Arc<Config>,
    pub clock: Clock,
    pub history: Arc<History>,
    /// Inputs of the task loop.
    pub inputs: mpsc::UnboundedSender<Input>,
    /// Raft; `None` on nodes that may not vote.
    pub consensus: Option<Arc<Consensus>>,
    /// Connections to the other voters.
    pub peers: Arc<GrpcRaftTransport>,
    pub dialler: Dialler,
    /// The certificate names of other nodes.
    pub speakers: PeerIdentities,
    /// Faults that tests set on messages between nodes.
    pub injector: FaultInjector,
    /// True if clients may set faults on this node.
    pub allow_faults: bool,
    /// Functions that this node registered, and whether it accepts pickled ones.
    pub functions: Arc<OwnFunctions>,
    /// Permits for submissions on their way to the task loop, in KiB.
    pub intake: Arc<Semaphore>,
    /// This node is the leader and may serve clients. [`Shared::leads()`] also checks the lease.
    pub leads: AtomicBool,
    /// The leader's AssignTask stream is open.
    pub connected: AtomicBool,
    /// Notified when the last AssignTask stream has ended.
    pub parted: Notify,
    /// This node votes or asks to become a voter.
    pub seated: AtomicBool,
    /// The node is leaving the cluster; its score is 0.
    pub draining: AtomicBool,
    /// The node is about to stop; new clients are refused.
    pub stopping: AtomicBool,
    /// Notified when the grace period of a stop must end now.
    pub hurry: Notify,
    /// Submissions are refused, on open streams too.
    pub refusing: AtomicBool,
    /// This node was removed from its cluster.
    pub removed: AtomicBool,
    /// Set if this node can never become a member; it then stops.
    pub hopeless: Hopeless,
    pub refusals: Refusals,
    /// Number of open client streams.
    pub streams: AtomicUsize,
    /// Notified when the leader or its address changes.
    pub moved: Notify,
    /// The data directory; `None` if the node keeps everything in memory.
    pub storage: Option<Arc<Storage>>,
    /// Large arguments and results.
    pub values: Arc<Values>,
    /// The id of the cluster for transfers of large values.
    values_cluster: Arc<OnceLock<Bytes>>,
    /// Items that generators on this node yield.
    pub streams_of_items: Arc<Streams>,
    pub runners: OnceLock<Weak<Pool>>,
    /// Spans on their way to a collector; empty if tracing is off.
    pub spans: OnceLock<Arc<SpanQueue>>,
    /// Distinguishes this start of the node from other processes with the same id.
    pub life: Incarnation,
    /// Progress of founding the cluster.
    pub founding: FoundingState,
    standing: Mutex<Standing>,
    next_stream: AtomicU64,
}

impl Shared {
    #[allow(clippy::too_many_arguments, reason = "a plain record of its parts")]
    pub fn new(
        me: Member,
        config: Arc<Config>,
        functions: Arc<OwnFunctions>,
        clock: Clock,
        history: Arc<History>,
        inputs: mpsc::UnboundedSender<Input>,
        consensus: Option<Arc<Consensus>>,
        peers: Arc<GrpcRaftTransport>,
        dialler: Dialler,
        injector: FaultInjector,
        allow_faults: bool,
        storage: Option<Arc<Storage>>,
        (values, values_cluster): (Arc<Values>, Arc<OnceLock<Bytes>>),
        streams_of_items: Arc<Streams>,
    ) -> Self {
        let life = Incarnation { incarnation: me.incarnation, number: random_u64().max(1) };
        peers.set_life(life);
        Shared {
            storage,
            values,
            values_cluster,
            streams_of_items,
            runners: OnceLock::new(),
            spans: OnceLock::new(),
            life,
            me,
            config,
            functions,
            clock,
            history,
            inputs,
            consensus,
            peers,
            dialler,
            speakers: PeerIdentities::default(),
            injector,
            allow_faults,
            intake: Arc::new(Semaphore::new(INTAKE_KIB)),
            leads: AtomicBool::new(false),
            connected: AtomicBool::new(false),
            parted: Notify::new(),
            seated: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            hurry: Notify::new(),
            refusing: AtomicBool::new(false),
            removed: AtomicBool::new(false),
            hopeless: Hopeless::default(),
            refusals: Refusals::default(),
            streams: AtomicUsize::new(0),
            moved: Notify::new(),
            founding: FoundingState::default(),
            standing: Mutex::default(),
            next_stream: AtomicU64::new(1),
        }
    }

    /// This node as other members see it.
    pub fn member(&self) -> Member {
        Member { voter: self.seated.load(Ordering::Acquire), ..self.me.clone() }
    }

    pub fn standing(&self) -> MutexGuard<'_, Standing> {
        self.standing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a new stream number, unique in this process.
    pub fn number_stream(&self) -> u64 {
        self.next_stream.fetch_add(1, Ordering::Relaxed)
    }

    /// True if this node is the leader and has its quorum's lease right now.
    pub fn leads(&self) -> bool {
        self.leads.load(Ordering::Acquire)
            && self.consensus.as_ref().is_some_and(|consensus| consensus.may_dispatch())
    }

    /// The cluster's id as protobuf bytes; empty until it is known.
    pub fn cluster_bytes(&self) -> Bytes {
        self.standing().cluster.map_or_else(Bytes::new, |id| wire::id_bytes(id.to_bytes()))
    }

    /// Stops this node because another process uses its id.
    pub fn give_way(&self, error: Error) {
        if let Some(storage) = &self.storage {
            storage.take_back_start();
            storage.health().fail(error.clone());
        }
        self.standing().fatal = Some(error);
    }

    /// Sets the cluster of this node, durably if there is a data directory.
    pub fn belong(&self, cluster: ClusterId) {
        if let Some(storage) = &self.storage {
            // A node whose disk fails stops by itself: see `end_when_broken`.
            let _ = storage.belong(cluster);
        }
        self.standing().cluster = Some(cluster);
        let bytes = wire::id_bytes(cluster.to_bytes());
        self.peers.set_cluster(cluster);
        // A node never changes its cluster.
        let _ = self.values_cluster.set(bytes.clone());
        self.look(move |task_loop| task_loop.cluster_id = bytes);
    }

    /// Records the leader and its address. An older term never replaces a newer one.
    pub fn saw_leader(&self, seen: LeaderHint) {
        let mut standing = self.standing();
        if standing.leader.as_ref().is_none_or(|known| known.term <= seen.term) {
            standing.leader = Some(seen);
            drop(standing);
            self.moved.notify_waiters();
        }
    }

    /// The leader of the newest term that this node knows.
    pub fn leader(&self) -> Option<LeaderHint> {
        self.standing().leader.clone()
    }

    /// Sends an input to the task loop. After a stop, the input is dropped.
    pub fn tell(&self, input: Input) {
        let _ = self.inputs.send(input);
    }

    /// Runs `look` in the task loop, between two steps.
    pub fn look(&self, look: impl FnOnce(&mut TaskLoop) + Send + 'static) {
        self.tell(Input::Look(Box::new(look)));
    }

    /// Runs `look` in the task loop and returns its result.
    pub async fn ask<T: Send + 'static>(
        &self,
        look: impl FnOnce(&mut TaskLoop) -> T + Send + 'static,
    ) -> Result<T> {
        let (answer, answered) = oneshot::channel();
        self.look(move |task_loop| {
            let _ = answer.send(look(task_loop));
        });
        answered.await.map_err(|_| Error::Stopped { what: format!("node {}", self.me.name) })
    }

    /// Adds a record to the history.
    pub fn record(&self, record: Record) {
        self.history.push(record);
    }

    /// Waits until this node leads or learns of a leader with a term after `term`, for at most `patience`.
    pub async fn wait_newer_leader(&self, term: u64, patience: Duration) {
        let newer = async {
            let mut acks = self.acks();
            loop {
                let mut moved = pin!(self.moved.notified());
                // Registered before the check, so that no notification is missed.
                moved.as_mut().enable();
                let elsewhere =
                    self.leader().is_some_and(|l| l.term > term && l.node != self.me.id);
                if self.leads() || elsewhere {
                    return;
                }
                self.await_news(moved, &mut acks).await;
            }
        };
        let _ = tokio::time::timeout(patience, newer).await;
    }

    fn acks(&self) -> Option<Acks> {
        self.consensus.as_ref().map(|consensus| consensus.acks())
    }

    /// Waits for `moved`. A leader that only lacks its quorum's lease also waits for acknowledgements.
    async fn await_news(&self, moved: Pin<&mut Notified<'_>>, acks: &mut Option<Acks>) {
        match acks.as_mut().filter(|_| self.leads.load(Ordering::Acquire)) {
            Some(acks) => {
                let acked = pin!(async {
                    if !acks.wait().await {
                        // Raft has stopped; there will be no more acknowledgements.
                        std::future::pending::<()>().await;
                    }
                });
                let either = futures::future::select(moved, acked);
                let _ = tokio::time::timeout(LEASE_LOOK, either).await;
            }
            None => moved.await,
        }
    }

    /// Waits at most `patience` for a leader.
    pub async fn wait_leader(&self, patience: Duration) -> Option<LeaderHint> {
        let waiting = async {
            let mut acks = self.acks();
            loop {
                let mut moved = pin!(self.moved.notified());
                moved.as_mut().enable();
                if self.leads() {
                    let address = self.me.address.clone();
                    return LeaderHint { term: 0, node: self.me.id, address };
                }
                if let Some(leader) = self.leader().filter(|leader| leader.node != self.me.id) {
                    return leader;
                }
                // A lost wake-up delays this by one round instead of forever.
                let _ = tokio::time::timeout(LOOK_AGAIN, self.await_news(moved, &mut acks)).await;
            }
        };
        tokio::time::timeout(patience, waiting).await.ok()
    }
}
