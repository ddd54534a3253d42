//! The messages of the task core: the [`Event`]s and [`Effect`]s of the [`Engine`](crate::engine::Engine), and one type
//! for each direction between leader, workers and clients.
//!
//! Elections have their own messages in [`crate::election`], because a heartbeat must never wait behind tasks.

use crate::conditions::Condition;
use crate::ids::{FencingToken, FunctionHash, LogIndex, NodeId, SessionId, TaskId, Term};
use crate::load::{Load, Position};
use crate::proto as pb;
use crate::record::Record;
use crate::registry::Registry;
use crate::state::active::Holder;
use crate::state::command::{Batch, Command, Function, Member, Outcome, Released, TaskSpec};
pub use crate::task::{Assignment, Ended, Progress};
use crate::task::{Limit, task_id};
use crate::values::{ValueChange, ValueStatus};
use bytes::Bytes;
use pb::DiagnosisKind;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// An input of the engine.
#[derive(Clone, Debug)]
pub enum Event {
    /// The deadline of the engine has passed.
    TimerFired,
    /// A new load measurement and its smoothed score.
    Measured {
        load: Load,
        score: f64,
    },

    /// The present voters. The replicated state only contains who asked to vote.
    VotersChanged {
        voters: BTreeSet<NodeId>,
    },
    /// This node leads `term` and has applied the log up to its own first entry of that term.
    LeadershipGained {
        term: Term,
    },
    /// No quorum has answered this leader within its lease. The term goes on, and may be gained again.
    LeaseLapsed,
    LeadershipLost,
    /// Entries were committed and applied. The changes are in log order.
    Applied {
        index: LogIndex,
        changes: Vec<Change>,
    },
    /// Answers [`Effect::Propose`], also after the leadership has ended. If the entry is not known to be committed,
    /// the submitters must ask again.
    ProposalEnded {
        term: Term,
        commands: Vec<Command>,
        is_committed: bool,
    },
    /// Answers [`Effect::ConfirmRead`]: a quorum confirms that this node led when the read was asked. Everything
    /// committed by then is applied here.
    ReadConfirmed {
        session: SessionId,
        tasks: Vec<TaskId>,
    },

    FromClient {
        session: SessionId,
        message: FromClient,
    },
    /// A client cancels tasks.
    CancelAsked {
        /// A number that no other open request has; [`Effect::AnswerCancel`] repeats it.
        request: u64,
        tasks: Vec<TaskId>,
        /// Also kill tasks that already run.
        kill: bool,
    },
    /// A node asks to become a member.
    JoinAsked {
        member: Member,
    },
    /// An operator removes `node` from the cluster.
    RemovalAsked {
        node: NodeId,
    },
    /// An operator sets the position of `node`.
    MoveAsked {
        node: NodeId,
        position: Position,
    },
    FromWorker {
        node: NodeId,
        message: ToLeader,
    },
    /// An exchange with `node` takes at least this long.
    SessionMeasured {
        node: NodeId,
        exchange: Duration,
    },
    /// The leader's stream to `node` has broken.
    SessionBroken {
        node: NodeId,
        /// The port of `node` refuses connections: its process is gone, not merely slow.
        refused: bool,
    },

    /// The leader of `term` opened its stream to this node.
    LeaderConnected {
        term: Term,
    },
    /// The leader's stream to this node has ended.
    LeaderDisconnected,
    /// Messages of a lower term than the highest known are ignored.
    FromLeader {
        term: Term,
        message: ToWorker,
    },
    /// This node registered a function or declared a schedule.
    RegistryChanged,
    /// A runner calls the function of this attempt. Sent only for tasks with a rate limit.
    AttemptStarted(FencingToken),
    /// This attempt has waited for a runner's start or imports, and begins.
    RunnerReady {
        task: TaskId,
        attempt: u32,
    },
    /// An attempt ended in a runner of this node.
    AttemptEnded(Ended),
    /// An attempt started or stopped waiting for tasks that it submitted. While it waits, it takes no slot.
    AttemptPaused {
        task: TaskId,
        token: FencingToken,
        paused: bool,
    },
    /// Answers [`Effect::TakeBack`] for one attempt, before any other event.
    TakenBack {
        task: TaskId,
        token: FencingToken,
        has_begun: bool,
    },
    /// Take no more work and hand back all unstarted tasks.
    DrainStarted,
    /// Take work again.
    DrainEnded,
    /// While its disk hangs, a node takes no work, as in a drain.
    DiskChanged {
        is_hung: bool,
    },
}

/// An output of the engine. Effects are performed in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Append an entry to the log if this node still leads `term`. A proposal may fail, so everything that depends on
    /// it waits for its [`Change`].
    Propose {
        term: Term,
        batch: Batch,
    },
    /// Ask a quorum to confirm that this node leads, before telling a client that its tasks are unknown. A replaced
    /// leader that has not noticed may lack committed tasks.
    ConfirmRead {
        session: SessionId,
        tasks: Vec<TaskId>,
    },
    /// While it is kept, the leader of `term` does not hand over for its score.
    KeepLeading {
        term: Term,
        is_kept: bool,
    },

    ToClient {
        session: SessionId,
        message: ToClient,
    },
    /// Answers [`Event::CancelAsked`]. There is no answer if this node stops leading first.
    AnswerCancel {
        request: u64,
        /// The tasks whose cancellation is committed.
        cancelled: Vec<TaskId>,
    },

    /// Open or replace the leader's stream to a member. A broken stream is opened again until it is closed.
    OpenSession {
        member: Member,
    },
    CloseSession {
        node: NodeId,
    },
    ToWorker {
        node: NodeId,
        message: ToWorker,
    },
    /// Send a message on all open streams.
    Broadcast(ToWorker),

    /// Send a message to the leader that is connected. Without one it is dropped.
    ToLeader(ToLeader),
    /// Start an attempt in a runner, or queue it there if the engine may stage attempts.
    Run(Assignment),
    /// Kill the runner of an attempt.
    KillRunner {
        task: TaskId,
        token: FencingToken,
    },
    /// Take a staged attempt back from the runners, unless it has begun.
    TakeBack {
        task: TaskId,
        token: FencingToken,
    },
    /// See [`ToWorker::HoldParents`].
    HoldParents {
        below: u8,
    },

    Record(Record),
}

/// A message of the leader to a worker.
#[derive(Clone, Debug, PartialEq)]
pub enum ToWorker {
    Assign(Vec<Assignment>),
    /// Give these tasks back if they have not started.
    Revoke(Vec<TaskId>),
    /// Kill these tasks if they run.
    Kill(Vec<TaskId>),
    /// Kill these attempts if they run: the leader has given them up. Later attempts of their tasks go on.
    Abandon(Vec<(TaskId, FencingToken)>),
    /// The reports about these tasks are committed, so the worker can forget them.
    Settle(Vec<TaskId>),
    /// Paused attempts whose priority is below this one do not resume, until the next such message or session.
    HoldParents {
        below: u8,
    },
    /// All voters and some other members.
    Members(Arc<Vec<Member>>),
    /// The leader still leads. Non-voters have no other sign of it.
    Heartbeat,
}

/// A message of a worker to the leader.
#[derive(Clone, Debug, PartialEq)]
pub enum ToLeader {
    /// The functions that the node can run. Sent before its inventory, and again on each change.
    Registry(Arc<Registry>),
    Status(Box<NodeStatus>),
    /// The answer to a new stream.
    Inventory {
        /// Counts the starts of the node with its current data directory.
        incarnation: u64,
        /// Every assignment that the node holds: queued, running, or finished and not yet settled.
        held: Vec<(TaskId, FencingToken)>,
    },
    Reports(Vec<Ended>),
    /// The node gave back these tasks without starting them.
    Released(Vec<TaskId>),
    /// The node could not give back these tasks: they are started, finished or unknown there.
    Kept(Vec<TaskId>),
    /// An idle node asks for work. This is a call of its own, so it may overtake the other messages.
    AskForWork {
        free_slots: u32,
        /// Free CPU. The load of the tasks on that node counts as free.
        cpu_available: f64,
    },
}

/// A message of a client to the leader.
#[derive(Clone, Debug)]
pub enum FromClient {
    Submit {
        functions: Vec<Arc<Function>>,
        /// Already checked against this node's limits.
        tasks: Vec<Arc<TaskSpec>>,
    },
    /// The client wants to hear about tasks again, after a reconnect or because another client submitted them.
    Follow(Vec<TaskId>),
    /// The client has received the outcomes of these tasks.
    Acknowledge(Vec<TaskId>),
    /// The client has downloaded the large results of these tasks. It will confirm later downloads too.
    Downloaded(Vec<TaskId>),
    /// The client downloads the large results of these tasks only when it needs them, or when they are recalled.
    Deferred(Vec<TaskId>),
    Release(Box<Released>),
    /// The client disconnected. Its tasks continue.
    Closed,
}

/// A message of the leader to a client.
#[derive(Clone, Debug, PartialEq)]
pub enum ToClient {
    Accepted(Vec<TaskId>),
    /// The task `existing` has the same key. The client receives that task's outcome.
    Joined {
        task: TaskId,
        existing: TaskId,
    },
    /// The task is refused. Nothing was stored.
    Rejected {
        task: TaskId,
        refusal: Refusal,
    },
    Outcomes(Vec<Arc<Finished>>),
    /// This message may be lost; a later one replaces it.
    Progress {
        task: TaskId,
        progress: Progress,
    },
    /// The cluster does not know these tasks, which the client follows.
    Unknown(Vec<TaskId>),
    /// The client follows the id of a submission that joined `existing`, and should follow that task.
    FollowInstead {
        task: TaskId,
        existing: TaskId,
    },
    /// The client must download the deferred results of these tasks now.
    Recall(Vec<TaskId>),
    /// This message may be lost.
    Diagnosis(Diagnosis),
}

/// A problem of a task that its submitter should know.
#[derive(Clone, Debug, PartialEq)]
pub struct Diagnosis {
    pub task: TaskId,
    pub kind: DiagnosisKind,
    pub text: String,
}

impl Diagnosis {
    pub fn into_proto(self) -> pb::Diagnosis {
        let task_id = crate::task::id_bytes(self.task.to_bytes());
        pb::Diagnosis { task_id, kind: self.kind as i32, text: self.text }
    }
}

/// One consequence of applying a log entry, returned by `ClusterState::apply`.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    Submitted {
        spec: Arc<TaskSpec>,
    },
    /// The task was already submitted, or another task holds its key. The submitter joins the existing task.
    Joined {
        session: SessionId,
        task: TaskId,
        /// The id in the submission.
        asked: TaskId,
        /// The existing task: the same one, or the holder of the key.
        existing: TaskId,
        /// Bytes counted against the limits for this submission.
        bytes: u64,
    },
    /// A submission was refused when its entry was applied. Nothing changed.
    Refused {
        session: SessionId,
        task: TaskId,
        /// The id in the submission.
        asked: TaskId,
        /// Bytes counted against the limits for this submission.
        bytes: u64,
        refusal: Refusal,
    },
    /// A new attempt of a task was assigned.
    Assigned {
        spec: Arc<TaskSpec>,
        to: NodeId,
        /// The node of the previous attempt, if any.
        from: Option<NodeId>,
        /// Fencing token of the attempt.
        token: FencingToken,
        attempt: u32,
        cause: crate::state::command::AssignCause,
    },
    /// All inputs of a task are finished, or its signal has come, so it can run.
    Unblocked {
        task: TaskId,
    },
    /// A workflow has stored its progress.
    Progressed {
        task: TaskId,
        progress: Progress,
    },
    /// The attempt of a task on this node must be killed: the steps of a cancelled workflow have run out of time,
    /// or the task fails for a full store.
    MustStop {
        task: TaskId,
        node: NodeId,
    },
    /// A cached call has no stored result, and other `parts` than calls that have one.
    ComputedAgain {
        task: TaskId,
        session: SessionId,
        parts: String,
    },
    /// A task has got a large input, and waits for others.
    HoldsInput {
        task: TaskId,
    },
    /// An attempt of a task with this limit ended.
    PlaceFreed {
        key: Arc<str>,
    },
    /// A new task changed the limit of its key.
    LimitChanged {
        before: Arc<Limit>,
        after: Arc<Limit>,
        /// How often the limit of this key has changed.
        changes: u32,
    },
    /// The attempt failed or lost its node, and the task gets another one.
    Requeued {
        spec: Arc<TaskSpec>,
        from: NodeId,
        /// The attempt that ended.
        token: FencingToken,
        /// Number of the attempt that ended, from 1.
        attempt: u32,
        delay: Duration,
        reason: RequeueReason,
    },
    /// The task has its final outcome.
    Finished {
        finished: Arc<Finished>,
        session: SessionId,
        /// The node of the live attempt, if any.
        from: Option<NodeId>,
        /// The live attempt; `FencingToken(0)` if the task was queued.
        token: FencingToken,
        /// The other attempt, if two ran at once. Its outcome no longer counts.
        loser: Option<Holder>,
    },
    /// One of two concurrent attempts ended without an outcome. The other one continues.
    Narrowed {
        spec: Arc<TaskSpec>,
        from: NodeId,
        /// The attempt that ended.
        token: FencingToken,
        /// Number of the attempt that ended, from 1.
        attempt: u32,
        reason: RequeueReason,
    },
    /// A report for an attempt that is no longer live. Counted, otherwise ignored.
    LateCompletion {
        task: TaskId,
        node: NodeId,
    },
    /// A report that was already applied, sent again after a change of leader. It only needs to be settled.
    Repeated {
        task: TaskId,
        node: NodeId,
    },
    /// An assignment came too late, because the task ended or moved in the meantime. Ignored.
    AssignmentVoid {
        task: TaskId,
        to: NodeId,
    },
    Registered {
        function: Arc<Function>,
    },
    /// Functions were forgotten, except those that a task still names.
    Forgotten {
        functions: Vec<FunctionHash>,
    },
    /// A function was paused or resumed.
    Paused {
        name: String,
        paused: bool,
    },
    /// A node became a member, or joined again.
    Admitted {
        member: Member,
    },
    Removed {
        member: Member,
    },
    Value(ValueChange),
}

/// Why a task returns to the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequeueReason {
    /// User code raised an exception, and a retry is left.
    Failed,
    /// The attempt timed out, and a retry is left.
    TimedOut,
    /// The runner process died.
    Crashed,
    /// The node gave the task back without starting it.
    HandedBack,
    /// The node died or was cut off.
    NodeLost,
    /// The node could not load the function.
    NotLoaded,
    /// The node was shut down in order while the attempt ran.
    Stopped,
    /// An operator has ended the attempt.
    Requeued,
    /// The task sleeps, or waits for a signal.
    Suspended,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finished {
    pub task: TaskId,
    pub outcome: Outcome,
    pub attempts: u32,
    pub node: NodeId,
    /// The last lines that all attempts printed and logged: see [`crate::state::output`].
    pub output: Bytes,
}

impl Finished {
    pub fn size(&self) -> usize {
        self.outcome.size() + self.output.len()
    }
}

/// Status of a node, sent several times a second.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeStatus {
    /// Smoothed score.
    pub score: f64,
    pub load: Load,
    /// Assignments that wait on the node.
    pub queued: u32,
    /// Runner processes, busy or idle.
    pub runners: u32,
    pub running: Vec<TaskId>,
    /// Running tasks that wait for tasks they submitted. They take no slot.
    pub paused: Vec<TaskId>,
    /// Tasks with a rate limit or a timeout that the runners have, and whose function has not been called yet.
    pub starting: Vec<TaskId>,
    pub draining: bool,
    /// Time from the leader to the node and back, measured by the leader. 0: unknown.
    pub round_trip: Duration,
    /// Progress that attempts reported since the last status.
    pub progress: Vec<(TaskId, FencingToken, Progress)>,
    pub values: ValueStatus,
    /// In seconds since 1970; 0: the node has no certificate.
    pub certificate_expires_s: u64,
    pub conditions: Vec<Condition>,
}

record! {
    NodeStatus = pb::NodeStatus {
        score, queued, runners, running, paused, starting, draining, certificate_expires_s,
        progress, conditions
    }
    write(it) {
        load: Some(it.load.to_proto()),
        values: (it.values != ValueStatus::default()).then(|| it.values.to_proto())
    }
    read(it, keep) {
        load: Load::from_proto(it.load.unwrap_or_default()),
        values: ValueStatus::from_proto(it.values.unwrap_or_default())?,
        round_trip: Duration::ZERO
    }
}

// The progress of an attempt. Invalid numbers become 0, and a long note is cut.
convert! {
    (TaskId, FencingToken, Progress) = pb::Progress,
    |(task, token, it)| pb::Progress { task_id: task.write(), token: token.0, ..it.write() },
    |it, _| Ok((task_id(&it.task_id)?, FencingToken(it.token), Progress::from_proto(it)))
}

impl NodeStatus {
    /// The running tasks that are not [`NodeStatus::starting`].
    pub(crate) fn started(&self) -> impl Iterator<Item = TaskId> {
        let starting: BTreeSet<_> = self.starting.iter().collect();
        self.running.iter().copied().filter(move |task| !starting.contains(task))
    }
}

/// Why a submission is refused.
#[derive(Clone, Debug, PartialEq)]
pub enum Refusal {
    NotLeader,
    QueueFull {
        detail: String,
        /// How long the client waits before it submits again.
        retry_after: Duration,
    },
    /// A large value of the task or of its function is not stored. The client may upload it and submit again.
    MissingValue,
    /// The large values of the task exceed the whole store.
    ValuesTooLarge {
        bytes: u64,
        limit: u64,
    },
    /// No node will have this much time left; see `limits.longest_timeout_s`.
    TimeoutTooLong {
        timeout_ms: u64,
        limit_ms: u64,
    },
    /// The task has more unfinished ancestors than [`MAX_DEPTH`](crate::state::depth::MAX_DEPTH).
    TooDeep,
    /// The id is known, with different content.
    Conflict,
    /// The id is so old that the cluster may have forgotten its task.
    IdExpired,
    /// The task has finished, and its outcome is no longer kept.
    OutcomeDropped,
    /// The parent's journal has the child as finished, without its outcome.
    ChildDropped,
    /// The journal that the task was to continue is gone.
    JournalDropped,
    /// Another unfinished task holds the key.
    Duplicate {
        existing: TaskId,
        detail: String,
    },
    /// The task needs the value of another task that is unknown or no longer kept.
    UnknownInput {
        task: TaskId,
    },
    /// No node has registered this function name, or the client sent its own function and the cluster accepts none from
    /// clients.
    UnknownFunction {
        name: String,
        /// Similar names that exist.
        hint: String,
    },
    /// No node has registered this function name yet, and some voters have not sent their functions. The client may
    /// submit the same id again.
    Gathering,
    /// The proposal did not enter the log, or its fate is unknown. The client may submit the same id again.
    Unknown,
}
