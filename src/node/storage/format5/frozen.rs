//! The data types of format 5, which postcard wrote field by field in this order. This file must never change.

use bytes::Bytes;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(crate) type NodeId = u64;
pub(crate) type TaskId = u128;
pub(crate) type Token = u64;

// The log.

#[derive(Clone, Copy, Deserialize)]
pub struct LogId {
    pub term: u64,
    pub index: u64,
}

#[derive(Deserialize)]
pub struct LeaderId {
    pub term: u64,
    pub(crate) voted_for: Option<NodeId>,
}

#[derive(Deserialize)]
pub struct Vote {
    pub leader: LeaderId,
    pub committed: bool,
}

#[derive(Deserialize)]
pub struct Entry {
    pub id: LogId,
    pub payload: EntryPayload,
}

#[derive(Deserialize)]
pub enum EntryPayload {
    Blank,
    Normal(Batch),
    Membership(Membership),
}

#[derive(Deserialize)]
pub struct Membership {
    pub(crate) configs: Vec<BTreeSet<NodeId>>,
    pub nodes: BTreeMap<NodeId, Voter>,
}

#[derive(Deserialize)]
pub struct Voter {
    pub address: String,
    pub name: String,
}

#[derive(Deserialize)]
pub struct Batch {
    pub at_ms: u64,
    pub commands: Vec<Command>,
}

#[derive(Deserialize)]
pub enum Command {
    Submit { spec: TaskSpec, to: Option<NodeId> },
    Assign { task: TaskId, to: NodeId, cause: AssignCause, replaces: Token },
    Release { task: TaskId, replaces: Token, cause: ReleaseCause },
    Complete { task: TaskId, token: Token, node: NodeId, report: Report, output: Bytes },
    Cancel { task: TaskId },
    Expire { task: TaskId, cause: ExpireCause },
    Acknowledge { session: u128, tasks: Vec<TaskId> },
    Register(Function),
    Admit(Member),
    Adopt(Rules),
    Remove { node: NodeId },
    Expel { node: NodeId },
}

#[derive(Deserialize)]
pub enum AssignCause {
    Placed,
    Stolen,
    Copied,
}

#[derive(Deserialize)]
pub enum ReleaseCause {
    HandedBack,
    NodeLost { started: bool },
}

#[derive(Deserialize)]
pub enum ExpireCause {
    NeverStarted,
    Deadline,
}

#[derive(Deserialize)]
pub struct Rules {
    pub crash_budget: u32,
    pub outcomes: u64,
    pub(crate) outcome_bytes: u64,
    pub outcome_ttl_ms: u64,
    pub(crate) id_memory_ms: u64,
    pub(crate) remembered_ids: u64,
}

// Tasks.

#[derive(Deserialize)]
pub struct TaskSpec {
    pub id: TaskId,
    pub session: u128,
    pub function: FunctionRef,
    pub codec: Codec,
    pub payload: Bytes,
    pub blob: Option<BlobRef>,
    pub retries: u32,
    pub timeout_ms: u64,
    pub priority: u8,
    pub backoff_ms: u64,
    pub terms: Terms,
    pub(crate) claim: Option<Claim>,
    pub needs: Option<Needs>,
    pub idempotent: bool,
    pub in_thread: bool,
    pub trace: Option<TraceContext>,
}

#[derive(Deserialize)]
pub struct Terms {
    pub(crate) delay_ms: u64,
    pub(crate) queue_timeout_ms: u64,
    pub(crate) deadline_ms: u64,
}

#[derive(Deserialize)]
pub(crate) struct Claim {
    pub key: String,
    pub(crate) on_duplicate: OnDuplicate,
}

#[derive(Deserialize)]
pub(crate) enum OnDuplicate {
    Join,
    Reject,
    Replace,
}

#[derive(Deserialize)]
pub struct Needs {
    pub slots: u32,
    pub labels: BTreeMap<String, String>,
    pub resources: BTreeMap<String, u64>,
}

#[derive(Deserialize)]
pub struct TraceContext {
    pub trace: u128,
    pub span: u64,
    pub flags: u8,
}

#[derive(Deserialize)]
pub struct FunctionRef {
    pub name: String,
    pub hash: u128,
}

#[derive(Deserialize)]
pub struct Function {
    pub name: String,
    pub hash: u128,
    pub source: FunctionSource,
}

#[derive(Deserialize)]
pub enum FunctionSource {
    Reference(String),
    Pickled(Bytes),
}

#[derive(Clone, Copy, Deserialize)]
pub enum Codec {
    Json,
    Pickle,
    Safe,
}

#[derive(Deserialize)]
pub struct BlobRef {
    pub id: [u8; 32],
    pub size: u64,
}

#[derive(Deserialize)]
pub struct Payload {
    pub codec: Codec,
    pub body: Bytes,
    pub blob: Option<BlobRef>,
}

#[derive(Deserialize)]
pub struct Failure {
    pub type_name: String,
    pub message: String,
    pub traceback: String,
    pub pickled: Bytes,
}

#[derive(Deserialize)]
pub enum Report {
    Value(Payload),
    Failure(Failure),
    Crashed(String),
    TimedOut(u64),
}

#[derive(Deserialize)]
pub enum Outcome {
    Value(Payload),
    Failure(Failure),
    Cancelled,
    Lost(String),
    TimedOut(u64),
    NeverStarted(u64),
    PastDeadline(u64),
}

#[derive(Deserialize)]
pub struct Member {
    pub id: NodeId,
    pub name: String,
    pub address: String,
    pub client_address: String,
    pub slots: u32,
    pub position: Position,
    pub voter: bool,
    pub pid: u32,
    pub incarnation: u64,
    pub labels: BTreeMap<String, String>,
    pub resources: BTreeMap<String, u64>,
}

#[derive(Deserialize)]
pub struct Position {
    pub x: f64,
    pub y: f64,
}

// Snapshots.

#[derive(Deserialize)]
pub(crate) struct Footer {
    pub store: u128,
    pub meta: SnapshotMeta,
    pub size: u64,
    pub checksum: u64,
}

#[derive(Deserialize)]
pub struct SnapshotMeta {
    pub last: Option<LogId>,
    pub(crate) membership_set: Option<LogId>,
    pub membership: Membership,
    pub(crate) _snapshot_id: String,
}

#[derive(Deserialize)]
pub(crate) struct ClusterState {
    pub applied: u64,
    pub clock_ms: u64,
    pub live: BTreeMap<TaskId, Live>,
    pub(crate) _live_bytes: u64,
    pub(crate) _keys: BTreeMap<String, TaskId>,
    pub retention: Retention,
    pub blobs: Blobs,
    pub functions: BTreeMap<u128, Function>,
    pub(crate) newest: BTreeMap<String, u128>,
    pub members: BTreeMap<NodeId, Member>,
    pub counters: Counters,
    pub rules: Option<Rules>,
    pub(crate) expelled: VecDeque<NodeId>,
}

#[derive(Deserialize)]
pub struct Live {
    pub spec: TaskSpec,
    pub holder: Option<Holder>,
    pub copy: Option<Holder>,
    pub attempt: u32,
    pub steals: u32,
    pub story: Story,
    pub(crate) ready_ms: u64,
    pub deaths: Vec<String>,
    pub joined: Vec<TaskId>,
    pub failures: u32,
    pub(crate) crashes: u32,
    pub(crate) reported: Token,
    pub output: Bytes,
    pub fingerprint: u64,
}

#[derive(Deserialize)]
pub struct Holder {
    pub node: NodeId,
    pub token: Token,
    pub attempt: u32,
}

#[derive(Deserialize)]
pub struct Story {
    pub submitted_ms: u64,
    pub steps: Vec<Step>,
    pub skipped: u32,
}

#[derive(Deserialize)]
pub struct Step {
    pub at_ms: u64,
    pub node: NodeId,
    pub attempt: u32,
    pub kind: StepKind,
}

#[derive(Clone, Copy, Deserialize)]
pub enum StepKind {
    Assigned,
    Stolen,
    Failed,
    TimedOut,
    Crashed,
    HandedBack,
    NodeLost,
    Replaced,
    Copied,
}

#[derive(Deserialize)]
pub(crate) struct Retention {
    pub done: BTreeMap<TaskId, Done>,
    pub(crate) _bytes: u64,
    pub(crate) _by_age: VecDeque<(u64, TaskId)>,
    pub acknowledged: VecDeque<TaskId>,
    /// Blocks of ids (16 bytes) and fingerprints (8 bytes), both little-endian; `undated` too.
    pub(crate) dated: Vec<Bytes>,
    pub(crate) undated: Vec<Bytes>,
    pub(crate) undated_by_age: VecDeque<(u64, TaskId)>,
    pub(crate) forgotten_ms: u64,
    pub(crate) aliases: BTreeMap<TaskId, Alias>,
}

#[derive(Deserialize)]
pub struct Done {
    pub finished: Finished,
    pub function: String,
    pub session: u128,
    pub token: Token,
    pub attempt: u32,
    pub(crate) reported: Token,
    pub finished_ms: u64,
    pub story: Story,
    pub joined: Vec<TaskId>,
    pub fingerprint: u64,
    pub acknowledged: bool,
}

#[derive(Deserialize)]
pub struct Finished {
    pub task: TaskId,
    pub outcome: Outcome,
    pub attempts: u32,
    pub node: NodeId,
    pub output: Bytes,
}

#[derive(Deserialize)]
pub(crate) struct Alias {
    pub of: TaskId,
    pub fingerprint: u64,
}

#[derive(Deserialize)]
pub(crate) struct Blobs {
    pub held: BTreeMap<[u8; 32], Held>,
    pub(crate) freed: VecDeque<(u64, [u8; 32])>,
}

#[derive(Deserialize)]
pub(crate) struct Held {
    pub size: u64,
    pub count: u64,
}

#[derive(Deserialize)]
pub(crate) struct Counters {
    pub accepted: u64,
    pub succeeded: u64,
    pub failed: u64,
    pub cancelled: u64,
    pub(crate) expired: u64,
    pub lost: u64,
    pub retries: u64,
    pub(crate) reassigned: u64,
    pub steals: u64,
    pub copies: u64,
    pub(crate) copies_first: u64,
    pub(crate) late_completions: u64,
    pub duplicates: u64,
}
