//! Every message between the task core and the rest of the node: [`Event`]s go in, [`Effect`]s come out.
//!
//! A node runs two loops. The *election* loop has its own messages in `core::election::boundary`. The *task* loop feeds
//! [`Event`]s to `core::scheduling::Scheduler` (while this node leads) and `core::worker::Worker` (always) and performs
//! the [`Effect`]s that they return. The loops are separate because a heartbeat must never wait behind a batch of
//! tasks.
//!
//! **Order contract.** Effects are performed in order. A proposal may still fail until the log has committed it. So
//! everything that depends on a proposal waits for the [`Change`] that `ClusterState::apply` returns.

use crate::ids::{FencingToken, FunctionHash, LogIndex, NodeId, SessionId, TaskId, Term};
use crate::load::{Load, Position};
use crate::record::Record;
use crate::registry::Registry;
use crate::state::active::Holder;
use crate::state::command::{Command, Function, Member, Outcome, TaskSpec};
use crate::task::Limit;
pub use crate::task::{Assignment, Ended};
use crate::values::{ValueChange, ValueStatus};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Input of the task loop. Events marked (worker) go to the worker half of this node, the others to the leader half.
#[derive(Clone, Debug)]
pub enum Event {
    VotersChanged {
        voters: BTreeSet<NodeId>,
    },
    /// This node leads `term` and has applied the log up to its own first entry of that term.
    LeadershipGained {
        term: Term,
        /// Milliseconds since 1970.
        wall_ms: u64,
        /// True if this node heard a leader since it started. Only then it knows how much time passed since the last
        /// entry.
        followed: bool,
        voters: BTreeSet<NodeId>,
    },
    LeadershipLost,
    /// Entries were committed and applied. The changes are in log order.
    Applied {
        index: LogIndex,
        changes: Vec<Change>,
    },
    /// A proposal of this node did not enter the log, or its fate is unknown. The submitters must ask again.
    ProposalFailed {
        commands: Vec<Command>,
    },
    Submitted {
        session: SessionId,
        functions: Vec<Arc<Function>>,
        /// Already checked against this node's limits.
        tasks: Vec<Arc<TaskSpec>>,
    },
    /// A client wants to hear about tasks again, after a reconnect or because another client submitted them.
    Followed {
        session: SessionId,
        tasks: Vec<TaskId>,
    },
    /// Answer to [`Effect::ConfirmRead`]: a quorum confirms that this node led when the read was asked. Everything
    /// committed by then is applied here.
    ReadConfirmed {
        session: SessionId,
        tasks: Vec<TaskId>,
    },
    /// A client has received these outcomes.
    Acknowledged {
        session: SessionId,
        tasks: Vec<TaskId>,
    },
    /// A client has downloaded the large results of these tasks. It will confirm later downloads too.
    Downloaded {
        session: SessionId,
        tasks: Vec<TaskId>,
    },
    /// A client disconnected. Its tasks continue.
    SessionClosed {
        session: SessionId,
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
    /// `node` says which functions it can run. Arrives before its inventory, and again on each change.
    RegistryArrived {
        node: NodeId,
        registry: Arc<Registry>,
    },
    /// The leader's session with `node` is open. `held` is the complete list.
    InventoryArrived {
        node: NodeId,
        /// Counts the starts of the node with its current data directory.
        incarnation: u64,
        /// Every assignment that `node` holds: queued, running, or finished and not yet settled.
        held: Vec<(TaskId, FencingToken)>,
    },
    /// `node` sent its regular status.
    StatusArrived {
        node: NodeId,
        status: NodeStatus,
    },
    Reported {
        node: NodeId,
        reports: Vec<Ended>,
    },
    /// `node` gave back these tasks without starting them.
    Released {
        node: NodeId,
        tasks: Vec<TaskId>,
    },
    /// `node` could not give back these tasks: they are started, finished or unknown there.
    Kept {
        node: NodeId,
        tasks: Vec<TaskId>,
    },
    SessionBroken {
        node: NodeId,
        /// The port of `node` refuses connections: its process is gone, not merely slow.
        refused: bool,
    },
    /// An idle node asks for work.
    WorkAsked {
        thief: NodeId,
        free_slots: u32,
        /// Free CPU. The load of the tasks on that node counts as free.
        cpu_available: f64,
    },
    /// (worker) A timer has fired. The leader half needs no event, because it checks its timers after every step.
    TimerFired,

    /// (worker) The leader of `term` opened a session.
    LeaderConnected {
        term: Term,
        leader: NodeId,
    },
    /// (worker) The leader of `term` sent assignments.
    TasksAssigned {
        /// Assignments of a lower term than the highest known are refused.
        term: Term,
        assignments: Vec<Assignment>,
    },
    /// (worker) The leader of `term` wants unstarted tasks back.
    TasksRevoked {
        term: Term,
        tasks: Vec<TaskId>,
    },
    /// (worker) These tasks were cancelled while running; kill them.
    TasksKilled {
        term: Term,
        tasks: Vec<TaskId>,
    },
    /// (worker) The outcomes of these tasks are committed. The worker can forget its reports.
    ReportsSettled {
        term: Term,
        tasks: Vec<TaskId>,
    },
    /// (worker) An attempt ended in a runner of this node.
    AttemptEnded(Ended),
    /// (worker) An attempt started or stopped waiting for tasks that it submitted. While it waits, it takes no slot.
    AttemptPaused {
        task: TaskId,
        token: FencingToken,
        paused: bool,
    },
    /// (worker) Take no more work and hand back all unstarted tasks.
    DrainStarted,
}

/// Output of the task loop.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Append commands to the log. Commands of one step share an entry.
    Propose(Vec<Command>),
    Accept {
        session: SessionId,
        tasks: Vec<TaskId>,
    },
    /// Tell a client that an existing task has the same key. The client receives that task's outcome.
    Join {
        session: SessionId,
        task: TaskId,
        /// The task that holds the key.
        existing: TaskId,
    },
    /// Tell a client that a task is refused. Nothing was stored.
    Reject {
        session: SessionId,
        task: TaskId,
        refusal: Refusal,
    },
    Deliver {
        session: SessionId,
        outcomes: Vec<Arc<Finished>>,
    },
    /// Tell a client the progress of a task. This message may be lost; a later one replaces it.
    TellProgress {
        session: SessionId,
        task: TaskId,
        progress: Progress,
    },
    /// Ask a quorum to confirm that this node leads, before telling a client that its tasks are unknown. A replaced
    /// leader that has not noticed may lack committed tasks.
    ConfirmRead {
        session: SessionId,
        tasks: Vec<TaskId>,
    },
    /// Tell a client that the tasks it follows are unknown.
    DenyKnowledge {
        session: SessionId,
        tasks: Vec<TaskId>,
    },
    /// Answer [`Event::CancelAsked`]. There is no answer if this node stops leading first.
    AnswerCancel {
        request: u64,
        /// The tasks whose cancellation is committed.
        cancelled: Vec<TaskId>,
    },
    /// Open or replace the leader's session with a member.
    OpenSession {
        member: Member,
    },
    CloseSession {
        node: NodeId,
    },
    Assign {
        node: NodeId,
        assignments: Vec<Assignment>,
    },
    /// Ask a node to give back unstarted tasks.
    Revoke {
        node: NodeId,
        tasks: Vec<TaskId>,
    },
    /// Ask a node to kill running tasks.
    Kill {
        node: NodeId,
        tasks: Vec<TaskId>,
    },
    /// Tell a node that the outcomes it reported are committed.
    Settle {
        node: NodeId,
        tasks: Vec<TaskId>,
    },
    Record(Record),

    /// (worker) Start an attempt in a runner. A free slot is guaranteed.
    Run(Assignment),
    /// (worker) Kill the runner of an attempt.
    KillRunner {
        task: TaskId,
        token: FencingToken,
    },
    /// (worker) Send the leader what this node can run and what it holds.
    SendInventory {
        term: Term,
        /// Every assignment held; true if it runs.
        held: Vec<(TaskId, FencingToken, bool)>,
    },
    /// (worker) Report ended attempts to the leader.
    SendReports {
        reports: Vec<Ended>,
    },
    /// (worker) Answer a revocation.
    SendRelease {
        /// Given back to the leader.
        released: Vec<TaskId>,
        /// Not given back: started, finished or unknown.
        kept: Vec<TaskId>,
    },
    /// (worker) Take back the `staged` attempts that runners have not started. Then answer as `SendRelease` does, with
    /// the attempts that were taken back added to `released` and the others to `kept`.
    TakeBack {
        /// Attempts that wait in the queues of runners.
        staged: Vec<(TaskId, FencingToken)>,
        /// Already given back.
        released: Vec<TaskId>,
        /// Not given back, whatever happens to the `staged` attempts.
        kept: Vec<TaskId>,
    },
    /// (worker) Ask the leader for work.
    AskForWork {
        free_slots: u32,
    },
    /// (worker) Refuse a message of an older term.
    RefuseStaleLeader {
        term: Term,
    },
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
    /// All inputs of a task are finished, so it can run.
    Unblocked {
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
        token: FencingToken,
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
    /// The node died.
    NodeLost,
    /// The node could not load the function.
    NotLoaded,
    /// The node was shut down in order while the attempt ran.
    Stopped,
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
    pub draining: bool,
    /// Time from the leader to the node and back, measured by the leader. 0: unknown.
    pub round_trip: Duration,
    /// Progress that attempts reported since the last status.
    pub progress: Vec<(TaskId, FencingToken, Progress)>,
    pub values: ValueStatus,
}

/// Progress of an attempt, as its user code reports it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Progress {
    /// Amount that is done, in the unit of `total`.
    pub done: f64,
    /// Amount at the end; 0: unknown.
    pub total: f64,
    /// Free text for people.
    pub note: String,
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
    /// The id is known, with different content.
    Conflict,
    /// An option of the task needs a feature level that not every member knows.
    BelowLevel {
        /// The option, for people.
        what: &'static str,
        /// Feature level of the option.
        needs: u32,
        /// Feature level of the cluster.
        level: u32,
    },
    /// The id is so old that the cluster may have forgotten its task.
    IdExpired,
    /// The task has finished, and its outcome is no longer kept.
    OutcomeDropped,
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
