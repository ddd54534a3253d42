//! The events and effects of a client's [`Session`](super::Session), and the types that its driver provides.

use super::DownloadId;
use crate::error::{Error, Result};
use crate::ids::{BlobRef, NodeId, TaskId};
use crate::messages::Progress;
use crate::proto::{OutcomesResponse, Refusal, SubmitResponse, TaskSpec};
use crate::task::Outcome;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// What a program holds of a task. The session only reads it; changes are [`Effect`]s.
pub trait Future: Sized {
    type Attachments: Attachments;

    /// `is_own`: this client submits the task. Otherwise the task counts as accepted.
    fn new(task: TaskId, is_own: bool) -> Self;
    /// True if a callback or a queue waits for it.
    fn is_watched(&self) -> bool;
    /// True if the program has begun to wait for it in any way, also by polling.
    fn is_awaited(&self) -> bool;
    /// True if the program has passed it to another task, and has not asked for its value.
    fn is_only_passed(&self) -> bool;
}

/// The values and futures that a task refers to. They are kept until the task is accepted.
pub trait Attachments {
    /// Bytes that only this task keeps in memory.
    fn bytes(&self) -> usize;
    /// The tasks that it waits for, with their results if those have come with their content.
    fn inputs(&self) -> impl Iterator<Item = (TaskId, Option<&Settled>)>;
    /// Keeps one more value for an upload. Returns `blob`, or else the id that follows from the content.
    fn add_value(&mut self, blob: Option<BlobRef>, content: Bytes) -> BlobRef;
}

#[derive(Debug)]
pub enum Event {
    /// Two new streams are open. Nothing of earlier streams may be passed on after this.
    Connected {
        /// The client runs in a task, and is connected through that task's node.
        is_in_task: bool,
    },
    Disconnected {
        /// The driver knows the next leader already.
        has_successor: bool,
    },
    /// A node has reported the cluster's `limits.payload_bytes`.
    PayloadLimit(usize),
    /// A node has reported whether the cluster wants to know which outcomes have arrived.
    WantsReceipts(bool),
    Answers(SubmitResponse),
    Outcomes(OutcomesResponse),
    TimerFired,
    /// A [`Control::Probe`] has found no other leader.
    Probed {
        has_answered: bool,
    },
    /// The end of an [`Effect::Upload`].
    Uploaded {
        task: TaskId,
        result: Result<()>,
    },
    /// The end of an [`Effect::Download`].
    Downloaded {
        id: DownloadId,
        content: Result<Bytes>,
    },
    /// The program needs the result of this task, whose download may be deferred.
    Wanted(TaskId),
    /// The same for all results, also for later ones.
    WantedAll,
    /// The program has dropped futures of these tasks, whose downloads were deferred.
    Abandoned(Vec<TaskId>),
    /// The program has read the outcomes of these tasks.
    Read(Vec<TaskId>),
    /// The program has used the large results of these tasks, and cannot ask for them again.
    Dropped(Vec<TaskId>),
    /// The cluster has confirmed that these tasks are cancelled.
    Cancelled(Vec<TaskId>),
    /// No more tasks are taken; queued ones are still sent.
    Closing,
    /// No more messages will come.
    Closed {
        /// The cluster ends too, so unfinished tasks count as cancelled.
        with_cluster: bool,
    },
}

/// Each future gets exactly one `Settle`, `Defer` or `Refuse`.
pub enum Effect<F> {
    /// A majority has stored the task, or the one that it `joined` by its key.
    Accept {
        future: Arc<F>,
        joined: Option<TaskId>,
    },
    Progress(Arc<F>, Progress),
    /// The task has failed, and this is the id of its latest retry.
    Retried(Arc<F>, String),
    Warn(String),
    /// Let the program take its [`CacheNotes`](super::CacheNotes) now.
    ExplainMisses,
    Settle(Arc<F>, Settled),
    /// Settles a future whose large result is not downloaded yet. `content` settles when it is.
    Defer {
        future: Arc<F>,
        settled: Settled,
        content: Arc<F>,
    },
    SettleContent(Arc<F>, Settled),
    /// Settles the future of a task that was never accepted.
    Refuse(Arc<F>, Settled),
    /// Upload the values of the task again; see [`Session::uploading`](super::Session::uploading).
    Upload(TaskId),
    Download(DownloadId, BlobRef),
    /// Its [`Event::Downloaded`] is ignored from now on.
    StopDownload(DownloadId),
    Control(Control),
}

/// An effect on the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// Ask the connected node for the leader, and another node too if the first `is_silent`. Follows `TimerFired`.
    Probe { is_silent: bool },
    /// Leave the node. Follows `Probed`.
    Disconnect,
    /// Look for a node. Follows `Disconnected`.
    Reconnect { after: Duration },
}

/// The id of a new task, and where it comes from.
#[derive(Clone, Copy, Debug)]
pub enum TaskName {
    Generated(TaskId),
    /// The program chose it, and may have used it before.
    Given(TaskId),
}

/// The result of a submit.
pub enum Submitted<F> {
    Queued(Arc<F>),
    /// A limit of this client is reached. Wait for space and try again.
    Full(Box<TaskSpec>),
}

/// The final result of a task for this client.
#[derive(Clone, Debug)]
pub enum Settled {
    /// The task has ended.
    Outcome {
        /// Values stay encoded.
        outcome: Outcome,
        /// Number of attempts.
        attempts: u32,
        /// The node of the last attempt; 0 if there was none.
        node: NodeId,
        /// The end of the last attempt's output and log.
        output: Bytes,
    },
    /// The cluster refused the task; nothing was stored.
    Refused {
        refusal: Refusal,
        /// The cluster's explanation.
        message: String,
        /// When another attempt may succeed; 0 if it will not.
        retry_after: Duration,
        /// The task that holds the key.
        existing: Option<TaskId>,
    },
    /// This client gave up on the task.
    Failed(Error),
}

impl Settled {
    pub fn cancelled() -> Self {
        let (outcome, output) = (Outcome::Cancelled, Bytes::new());
        Settled::Outcome { outcome, attempts: 0, node: NodeId(0), output }
    }
}
