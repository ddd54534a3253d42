//! The commands of the replicated log. One entry holds many commands; only `cluster_state.rs` applies them.

use super::journal_command::JournalChange;
use super::notes::Note;
use super::requests::NodeRequests;
use super::schedules::{Fire, Schedule};
use crate::ids::{BlobRef, FencingToken, FunctionHash, NodeId, SessionId, TaskId};
use crate::leadership::LeaseRecord;
use crate::load::Position;
use crate::task::Declaration;
pub(crate) use crate::task::DedupKey;
pub use crate::task::{
    Codec, Failure, FunctionRef, OnDuplicate, Outcome, Payload, Report, TaskSpec, Timing,
};
use crate::values::ValueCommand;
use crate::values::capacity::Capacity;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// One log entry: the commands that were queued when it was proposed, in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Batch {
    /// Clock of the leader that proposed the entry, in milliseconds since 1970. Retention and deadlines use it.
    pub at_ms: u64,
    /// At most [`FencingToken::MAX_PER_ENTRY`].
    pub commands: Vec<Command>,
}

impl Batch {
    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        self.commands.iter().map(Command::size).sum::<usize>() + 16
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {}", self.commands.len())
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// A new task, already assigned to a node if a slot was free.
    Submit {
        spec: Arc<TaskSpec>,
        /// `None`: the task is queued.
        to: Option<NodeId>,
    },
    /// A new attempt of a task that is queued, stolen or copied.
    Assign {
        task: TaskId,
        to: NodeId,
        cause: AssignCause,
        /// The live attempt that this one replaces or runs beside; `FencingToken(0)` if the task is queued. If another
        /// attempt is live, the command is ignored.
        replaces: FencingToken,
    },
    /// Assigns a task that earlier commands are expected to free. Ignored if an input is missing.
    AssignAfter {
        task: TaskId,
        to: NodeId,
        /// Tasks of its limit that must have finished. A retry of one would lose its place otherwise.
        after: Vec<TaskId>,
    },
    /// Takes an attempt from its node and queues the task again.
    Release {
        task: TaskId,
        /// Ignored unless this attempt is still live.
        replaces: FencingToken,
        cause: ReleaseCause,
    },
    /// An attempt ended.
    Complete {
        task: TaskId,
        /// If this attempt is not live, the report is refused and counted.
        token: FencingToken,
        node: NodeId,
        report: Report,
        /// The last lines that the attempt printed and logged.
        output: Bytes,
    },
    /// Changes the journal of an unfinished task.
    Journal {
        task: TaskId,
        change: Box<JournalChange>,
    },
    /// Cancels a task.
    Cancel {
        task: TaskId,
    },
    /// Ends a task at its `queue_timeout` or `deadline`. Ignored if the clock of the log has not reached that time.
    Expire {
        task: TaskId,
        cause: ExpireCause,
    },
    /// The submitter has received these outcomes. They are the first to go if space is short.
    Acknowledge {
        session: SessionId,
        tasks: Vec<TaskId>,
    },
    ReleaseOutcomes {
        session: SessionId,
        released: Box<Released>,
    },
    /// Removes the cached results of the functions that this name selects; see [`super::cache::CacheTable::of`].
    ClearCache {
        name: String,
    },
    /// Removes the cached results with these keys.
    EvictCached(Vec<u128>),
    /// Holds those of the tasks that [`super::ClusterState::holdable`] returns.
    Hold {
        tasks: Vec<TaskId>,
        accepted: u64,
    },
    EndHold {
        tasks: Vec<TaskId>,
    },
    /// Adds a function that a client sent. Tasks refer to it by its hash.
    Register(Arc<Function>),
    /// Adds or updates a member.
    Admit(Member),
    Adopt(Rules),
    /// Raises the feature level of the cluster.
    Raise {
        /// A level that all members know.
        level: u32,
    },
    /// Removes a dead node. Separate `Release` commands take its attempts.
    Remove {
        node: NodeId,
    },
    /// Like `Remove`, by order of an operator. The node may not come back under this id.
    Expel {
        node: NodeId,
    },
    /// Names of functions that nodes registered. Tasks that name them are accepted even while those nodes are away.
    Offer(Vec<String>),
    /// The options that registered functions declare, by their names.
    Declare(Vec<(String, Declaration)>),
    /// Removes functions of clients that no task refers to.
    Forget(Vec<FunctionHash>),
    /// Adds or changes a schedule.
    PutSchedule {
        schedule: Arc<Schedule>,
        /// The first run; see [`Scheduled`](super::schedules::Scheduled).
        due_ms: u64,
    },
    /// Removes a schedule.
    DropSchedule {
        name: String,
    },
    /// Pauses or resumes a schedule.
    PauseSchedule {
        name: String,
        /// True: pause; false: resume.
        paused: bool,
        /// The next run after the schedule resumes.
        due_ms: u64,
    },
    /// A schedule is due.
    FireSchedule(Fire),
    /// Stops or resumes the assignment of a function's tasks.
    PauseFunction {
        name: String,
        paused: bool,
    },
    /// Replaces the requests for nodes.
    RequestNodes(NodeRequests),
    /// Claims or releases a script's leadership.
    Lease(LeaseRecord),
    Note(Note),
    Value(ValueCommand),
}

impl Command {
    pub fn journal(task: TaskId, change: JournalChange) -> Self {
        Command::Journal { task, change: Box::new(change) }
    }

    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        match self {
            Command::Submit { spec, .. } => super::active::spec_bytes(spec) as usize,
            Command::Complete { report, output, .. } => report.size() + output.len() + 48,
            Command::Journal { change, .. } => change.size() + 48,
            Command::Acknowledge { tasks, .. }
            | Command::Hold { tasks, .. }
            | Command::EndHold { tasks } => tasks.len() * 16 + 24,
            Command::ReleaseOutcomes { released, .. } => {
                (released.received.len() + released.dropped.len()) * 16 + 32
            }
            Command::AssignAfter { after, .. } => after.len() * 16 + 48,
            Command::EvictCached(keys) => keys.len() * 16 + 8,
            Command::Forget(functions) => functions.len() * 16 + 8,
            Command::Declare(all) => all
                .iter()
                .map(|(name, own)| name.len() + super::active::spec_bytes(&own.0) as usize)
                .sum(),
            Command::Offer(names) | Command::RequestNodes(NodeRequests { names, .. }) => {
                names.iter().map(|name| name.len() + 8).sum::<usize>() + 8
            }
            Command::Register(function) => function.name.len() + function.source.size() + 32,
            Command::Admit(member) => {
                let labels = member.labels.iter().map(|(name, value)| name.len() + value.len());
                let resources = member.resources.keys().map(|name| name.len() + 8);
                let offers = labels.chain(resources).sum::<usize>();
                let places = member.address.len() + member.client_address.len();
                member.name.len() + places + offers + 64
            }
            Command::PutSchedule { schedule, .. } => schedule.size(),
            Command::Value(command) => command.size(),
            Command::FireSchedule(Fire { name, .. })
            | Command::DropSchedule { name }
            | Command::ClearCache { name }
            | Command::PauseFunction { name, .. }
            | Command::PauseSchedule { name, .. } => name.len() + 48,
            Command::Assign { .. }
            | Command::Release { .. }
            | Command::Cancel { .. }
            | Command::Expire { .. }
            | Command::Adopt(_)
            | Command::Lease(_)
            | Command::Note(_)
            | Command::Raise { .. }
            | Command::Remove { .. }
            | Command::Expel { .. } => 48,
        }
    }
}

/// The outcomes that a client does not need from the cluster any more.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Released {
    /// It has these, so their reservations end.
    pub received: Vec<TaskId>,
    /// It has used these large results, and has no way to ask for them again.
    pub dropped: Vec<TaskId>,
    /// All its reservations end. Only stored logs have this.
    pub ends_session: bool,
}

impl Released {
    pub fn is_empty(&self) -> bool {
        self.received.is_empty() && self.dropped.is_empty()
    }
}

/// Why a task is assigned. None of these costs a retry or crash budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AssignCause {
    /// The task was queued, and a slot became free.
    Placed,
    /// An idle node steals the task from a node that confirmed that it had not started it.
    Stolen,
    /// The running attempt takes too long, so a second node runs a copy. The first outcome counts.
    Copied,
}

/// Why an attempt is taken from its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseCause {
    /// An operator removes its node, so it may be running. Below feature level 19 also for `Unstarted`. Costs no
    /// budget.
    HandedBack,
    /// The node gave it back without starting it, for example because it drains. Costs no budget.
    Unstarted,
    NodeLost {
        /// True if the node had reported the attempt as running. This costs crash budget.
        started: bool,
    },
    /// The node could not load the function, or its code has refused the arguments. Costs no budget.
    NotLoaded,
    /// An operator ends the attempt, which may be running. Costs no budget.
    Requeued,
}

/// Which time limit of a task has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpireCause {
    /// The `queue_timeout`: the task never started.
    NeverStarted,
    /// The `deadline`, whether the task runs or not.
    Deadline,
}

/// The limits that `apply` uses. They are part of the log, so that every node forgets the same things.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// Deaths of runners and nodes that one task may cause.
    pub crash_budget: u32,
    pub outcomes: u64,
    /// Bytes of the kept outcomes.
    pub outcome_bytes: u64,
    /// How long an outcome is kept.
    pub outcome_ttl_ms: u64,
    /// Oldest id that is accepted, in milliseconds. An id that contains its time is remembered for this long.
    pub id_memory_ms: u64,
    /// Most ids that are remembered. When the oldest is forgotten, all ids of its age or older are refused.
    pub remembered_ids: u64,
    /// Most failed tasks that are kept. This field and those below are 0 below feature level 2.
    pub failures: u64,
    /// Bytes of failed tasks, without their arguments.
    pub failure_bytes: u64,
    /// How long a failed task is kept.
    pub failure_ttl_ms: u64,
    /// Bytes of the arguments of failed tasks.
    pub argument_bytes: u64,
    /// Bytes of unfinished tasks.
    pub queued_bytes: u64,
    /// Bytes of all large values. This field and the next are 0 below feature level 3.
    pub blobs_bytes: u64,
    /// The capacity of the smallest voter, to which the limits are fitted.
    pub capacity: Capacity,
    /// Bytes of children's outcomes and of the journals of failed tasks. This field and the next are 0 below feature
    /// level 4.
    pub journal_bytes: u64,
    /// How long the cleanup of a cancelled task may take.
    pub cleanup_grace_ms: u64,
    /// Bytes of the cache. This field and those below are 0 below feature level 9.
    pub cache_bytes: u64,
    /// Bytes of large results that their clients cannot use any more; 0: they are kept like others.
    pub dropped_bytes: u64,
    /// How long a reserved outcome is kept.
    pub unread_ttl_ms: u64,
    /// Large values go to an external store. False below feature level 18.
    pub is_external: bool,
    /// Only `blobs_bytes` bounds the large arguments of failed tasks. False below feature level 19.
    pub keeps_large_arguments: bool,
}

impl Rules {
    /// The part of these bytes of large values that counts for the limits on outcomes, arguments, the cache and
    /// journals. In an external store only `blobs_bytes` bounds them.
    pub(super) fn counted(&self, large_bytes: u64) -> u64 {
        if self.is_external { 0 } else { large_bytes }
    }

    /// The same for the arguments of failed tasks.
    pub(super) fn counted_arguments(&self, large_bytes: u64) -> u64 {
        if self.keeps_large_arguments { 0 } else { self.counted(large_bytes) }
    }
}

/// A function that a node registers or a client sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Function {
    pub name: String,
    /// Hash of the kind, name and body.
    pub hash: FunctionHash,
    pub source: FunctionSource,
}

/// How a function is found or loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FunctionSource {
    /// An importable function, as `module:qualname`.
    Reference(String),
    /// A pickled callable.
    Pickled(Bytes),
    /// A pickled callable that is too large for the log.
    Stored(BlobRef),
}

impl FunctionSource {
    /// Approximate bytes in the log.
    pub fn size(&self) -> usize {
        match self {
            FunctionSource::Reference(text) => text.len(),
            FunctionSource::Pickled(blob) => blob.len(),
            FunctionSource::Stored(_) => size_of::<BlobRef>(),
        }
    }
}

impl Function {
    pub fn new(name: String, source: FunctionSource) -> Self {
        let mut hasher = xxhash_rust::xxh3::Xxh3::new();
        let (kind, body): (u8, &[u8]) = match &source {
            FunctionSource::Reference(text) => (1, text.as_bytes()),
            FunctionSource::Pickled(blob) => (2, blob),
            FunctionSource::Stored(blob) => (3, &blob.id.0),
        };
        hasher.update(&[kind]);
        hasher.update(&(name.len() as u64).to_le_bytes());
        hasher.update(name.as_bytes());
        hasher.update(body);
        let hash = FunctionHash(hasher.digest128());
        Function { name, hash, source }
    }

    pub fn to_ref(&self) -> FunctionRef {
        FunctionRef::new(self.name.clone(), self.hash)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    pub id: NodeId,
    /// Unique; shown to people.
    pub name: String,
    /// Address for other nodes.
    pub address: String,
    /// Address for clients if they have their own listener; empty: the same as `address`.
    pub client_address: String,
    /// How many tasks the node runs at once; 0: it gets none.
    pub slots: u32,
    pub position: Position,
    /// True for Raft voters and for nodes that want to become one.
    pub voter: bool,
    /// Process id, for people and local tools.
    pub pid: u32,
    /// Counts the starts of the node with its data directory; 0 without a data directory.
    pub incarnation: u64,
    /// Free text that tasks can require in their `Needs`.
    pub labels: BTreeMap<String, String>,
    /// The highest feature level that the node knows; see [`Member::knows`].
    pub level: u32,
    /// Resources besides slots, in thousandths.
    pub resources: BTreeMap<String, u64>,
    pub capacity: Capacity,
    /// When the node will stop, in milliseconds since 1970; 0: not planned.
    pub ends_ms: u64,
}

impl Default for Member {
    /// A node with one slot.
    fn default() -> Self {
        let Ok(empty) = Member::from_proto(Default::default()) else {
            unreachable!("no field is checked")
        };
        Member { slots: 1, ..empty }
    }
}

impl Member {
    /// The address without the port. Nodes with the same host are on one machine.
    pub fn host(&self) -> &str {
        self.address.rsplit_once(':').map_or(&self.address, |(host, _)| host)
    }

    /// True unless the node plans to stop before this time, in milliseconds since 1970.
    pub(crate) fn lasts_until(&self, at_ms: u64) -> bool {
        self.ends_ms == 0 || at_ms <= self.ends_ms
    }

    pub fn address_for_clients(&self) -> &str {
        if self.client_address.is_empty() { &self.address } else { &self.client_address }
    }
}
