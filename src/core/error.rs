//! All errors of the crate, in one enum. `python/errors.rs` converts each to a Python exception.

use std::time::Duration;

/// An error that the caller can act on. Its text names the field, the value, the limit and the remedy.
#[derive(Clone, Debug, thiserror::Error, strum::IntoStaticStr)]
pub enum Error {
    /// A setting or argument is unknown or out of bounds.
    #[error("{field}: {problem}")]
    Config {
        field: String,
        /// What is wrong, and what would be right.
        problem: String,
    },
    #[error(
        "address {value:?}: {problem}; write it as host:port, e.g. 127.0.0.1:7400 or [::1]:7400"
    )]
    InvalidAddress { value: String, problem: String },
    /// A listener beyond loopback without TLS.
    #[error(
        "listen={address}: refusing to listen beyond loopback without TLS; give this node a certificate (tls=DIR, \
         --tls DIR, made with: hustings certs), or use 127.0.0.1:PORT"
    )]
    InsecureBind { address: String },
    #[error("tls: {problem}")]
    TlsConfig {
        /// The file, the problem, and what would be right.
        problem: String,
    },
    /// The credentials are missing, invalid or not sufficient.
    #[error("not admitted: {problem}")]
    Auth { problem: String },
    /// The port is in use, or the address does not belong to this machine.
    #[error("cannot listen on {address}: {reason}")]
    Bind { address: String, reason: String },
    /// No leader could be reached in time.
    #[error("no quorum: {detail}")]
    NoQuorum {
        /// Which nodes were asked, and their answers.
        detail: String,
    },
    /// The queue is full. Nothing was accepted.
    #[error("queue full: {detail}; retry in {retry_after:?}")]
    QueueFull {
        /// Which limit was reached.
        detail: String,
        retry_after: Duration,
    },
    /// Too many tasks of this node already wait for tasks that they submitted.
    #[error(
        "{most} tasks of this node wait for tasks which they submitted, its limit (limits.waiting_parents); raise it, \
         or split the work less deep"
    )]
    TooManyParents { most: usize },
    #[error("{problem}")]
    Deadlock { problem: String },
    /// No answer arrived in time. The request may still succeed.
    #[error("timed out after {waited:?} waiting for {what}")]
    WaitTimeout { what: String, waited: Duration },
    /// Submitted tasks that were not accepted.
    #[error("{problem}")]
    Unaccepted {
        tasks: Vec<String>,
        /// How many and which tasks, and why.
        problem: String,
    },
    /// The id exists with other content.
    #[error(
        "task {task} already exists with other arguments or code, also in your modules; choose another id"
    )]
    TaskIdConflict { task: String },
    #[error("task_id: {problem}")]
    InvalidTaskId { problem: String },
    /// The task of this id has run, or may have run, and its outcome is not kept.
    #[error(
        "{problem}; an id never runs twice: give another one, or on_expired=\"new\", if it shall run again"
    )]
    TaskIdExpired { task: String, problem: String },
    /// Another unfinished task holds the key.
    #[error("{problem}; wait for that task, or use on_duplicate=\"join\" or \"replace\"")]
    DuplicateTask {
        /// The task that holds the key.
        existing: String,
        problem: String,
    },
    /// No function is registered under this name.
    #[error("no function {name:?} is registered{hint}")]
    TaskNotRegistered {
        name: String,
        /// Similar names, and how to register a function.
        hint: String,
    },
    /// No task has this id.
    #[error("no task {task}: never accepted, or its outcome has expired or was evicted for room")]
    TaskNotFound { task: String },
    /// The cluster accepted this client's task, and does not know it any more.
    #[error(
        "task {task} was accepted, but the cluster does not know it any more: it was lost with the logs of a \
         majority of the voters, or its outcome expired before this client could read it \
         (limits.outcome_ttl_s); it may have run"
    )]
    TaskForgotten { task: String },

    /// No voter has the large result of a task any more.
    #[error(
        "a result of task {task} was lost together with all voters that had it, or in the external store; \
         submit the task again"
    )]
    ValueLost { task: String },
    #[error("this process has no memory for the result of task {task}, which has {size} bytes")]
    NoMemory { task: String, size: u64 },
    /// The arguments or the result of a task exceed a limit.
    #[error("{what} is {size} bytes, the limit is {limit} ({setting})")]
    PayloadTooLarge {
        /// Arguments or result, and of what.
        what: String,
        size: usize,
        limit: usize,
        /// The setting that sets the limit.
        setting: &'static str,
    },
    #[error("stream: {problem}")]
    Stream { problem: String },
    /// One side does not allow the codec.
    #[error("codec {codec} is refused: {remedy}")]
    CodecRefused { codec: String, remedy: String },
    /// The node does not support the feature level of its cluster.
    #[error("{problem}")]
    BelowLevel {
        /// Both levels, and the remedy.
        problem: String,
    },
    /// The nodes have no common protocol version.
    #[error(
        "{peer} speaks protocol {theirs}, this node {ours}; upgrade by way of a release that speaks both, or stop all \
         nodes and start them with one version"
    )]
    VersionMismatch { peer: String, theirs: String, ours: String },
    /// The node belongs to another cluster.
    #[error(
        "{address} belongs to cluster {got}, this is {want}; check the addresses in --join, and whose data_dir this is"
    )]
    WrongCluster {
        /// The address that was called.
        address: String,
        /// The cluster of the node there.
        got: String,
        /// The cluster of this node.
        want: String,
    },
    /// Another node answered than expected.
    #[error("{address} is node {got}, not {want}: the address was taken over by another node")]
    WrongNode {
        /// The address that was called.
        address: String,
        /// The node that answered.
        got: String,
        /// The expected node.
        want: String,
    },
    /// Another node uses the name.
    #[error("node name {name:?} is in use by the node at {address}; choose another --name")]
    NodeNameInUse {
        name: String,
        /// The address of that node.
        address: String,
    },
    /// The founders' lists differ, or an address list is malformed.
    #[error("join: {problem}")]
    InvalidPeers { problem: String },
    /// This node has entries that its cluster lacks. It stops, and keeps them.
    #[error("{problem}")]
    Diverged {
        /// The finding and the remedy.
        problem: String,
    },

    /// The change of members would leave no majority or no voter.
    #[error("unsafe change of members: {problem}")]
    UnsafeMembershipChange {
        /// What would remain, and the alternative.
        problem: String,
    },
    /// Another change of members is not finished.
    #[error("another change of members is under way ({detail}); try again when it is done")]
    MembershipChangeInProgress { detail: String },
    /// This node was removed from its cluster.
    #[error(
        "node {node} was removed from its cluster; to join again, as a new node, empty its data directory, if it has \
         one, and start it again"
    )]
    Removed { node: String },
    /// The node does not accept injected faults.
    #[error(
        "node {node} takes no fault calls; start it with allow_faults=True (hustings node --allow-faults), never where \
         its work matters"
    )]
    FaultInjectionDisabled { node: String },
    #[error("{what} is stopped; start a new one")]
    Stopped { what: String },
    /// The client was closed while the large result of a task was only in the cluster.
    #[error(
        "client is stopped, and the large result of task {task} was not downloaded; read it \
         before the cluster closes. If the cluster still runs and keeps it, connect again and use \
         cluster.future({task:?}).result()"
    )]
    NotDownloaded { task: String },
    #[error("{what} is not started yet; call start() first")]
    NotStarted { what: String },
    /// The object was created before `fork()` and is used in the child.
    #[error(
        "this {what} was started before fork(); the child has none of its threads. Use the 'spawn' or 'forkserver' \
         start method, or start a new one in the child"
    )]
    Forked { what: String },
    /// A runner could not start, or broke its protocol.
    #[error("runner: {problem}")]
    Runner { problem: String },
    /// The disk failed or cannot be used. A running node stops.
    #[error("storage {path}: {problem}")]
    Storage {
        path: String,
        /// What happened, and the remedy.
        problem: String,
    },
    /// The data on disk is damaged. None of it is used.
    #[error(
        "{file} is corrupt at {place}: {problem}. If the other voters hold the data, remove the data directory and \
         start the node again: it joins under a new id"
    )]
    CorruptLog {
        file: String,
        /// The entry, offset or part.
        place: String,
        problem: String,
    },
    /// Another process uses the data directory.
    #[error(
        "data directory {path} is in use by process {pid}; stop that node first, or give another data_dir"
    )]
    DataDirLocked {
        path: String,
        /// Process id of the owner; 0: unknown.
        pid: u32,
    },
    /// Two live nodes have the same id; see [`Error::node_id_in_use`].
    #[error("{problem}")]
    NodeIdInUse {
        /// The id, the address, and the remedy.
        problem: String,
    },
    /// The node was restarted since, and this is an old process or copy; see [`Error::incarnation_mismatch`].
    #[error("{problem}")]
    IncarnationMismatch {
        /// The numbers of both starts, and the remedy.
        problem: String,
    },
    /// The consensus library has stopped.
    #[error("consensus stopped: {problem}")]
    Consensus { problem: String },
}

impl Error {
    /// `node` supports features up to level `knows`, but its cluster uses `level`.
    pub fn below_level(node: &str, knows: u32, level: u32) -> Error {
        let remedy =
            "run the version of the other nodes there, and do not set limits.feature_level lower";
        Error::BelowLevel {
            problem: format!(
                "node {node} knows features up to level {knows}, its cluster is at level {level}; {remedy}"
            ),
        }
    }

    /// The node at `address` is alive and has the same id.
    pub fn node_id_in_use(id: impl std::fmt::Display, address: &str) -> Self {
        let problem = format!(
            "node {id} is alive at {address}: this data directory is a copy of its, or it moved and the old process \
             still runs; give each node a data_dir of its own"
        );
        Error::NodeIdInUse { problem }
    }

    /// The cluster knows start number `known` of the node, which reports start number `given`.
    pub fn incarnation_mismatch(id: impl std::fmt::Display, known: u64, given: u64) -> Self {
        let problem = format!(
            "the cluster knows start {known} of node {id}, and this is another process with its start {given}: its \
             data directory is an old copy. Remove it and start the node again: \
             it joins under a new id"
        );
        Error::IncarnationMismatch { problem }
    }

    pub fn config(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Error::Config { field: field.into(), problem: problem.into() }
    }
}

/// `Result` with [`enum@Error`] as the default error.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Returns `value` if it lies in `range`. Otherwise the error names `field`.
pub fn within<T: PartialOrd + std::fmt::Display>(
    field: &str,
    value: T,
    range: std::ops::RangeInclusive<T>,
) -> Result<T> {
    if range.contains(&value) {
        return Ok(value);
    }
    let (least, most) = range.into_inner();
    Err(Error::config(field, format!("{value} is out of bounds; it must lie in [{least}, {most}]")))
}
