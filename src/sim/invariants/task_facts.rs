//! Facts about tasks, as observed by clients, in the logs that nodes apply, and by runners.

use hustings_core::ids::{FencingToken, LogIndex, NodeId, TaskId};
use std::sync::Arc;

/// Something that happened to a task, as observed from outside the nodes.
#[derive(Clone, Debug)]
pub enum TaskFact {
    /// A client was told that its task is accepted.
    Accepted {
        task: TaskId,
        /// Hash of the submitted arguments.
        content: u64,
    },
    /// A client was told that the id exists with other content.
    Conflicted {
        task: TaskId,
        /// Hash of the submitted arguments.
        content: u64,
    },
    /// A client is about to submit a task that waits for others.
    Waits { task: TaskId, inputs: Arc<[TaskId]> },
    /// A client asked to cancel the task, or one that it waits for.
    CancelAsked { task: TaskId },
    /// A leader answered that the task is cancelled.
    CancelConfirmed {
        task: TaskId,
        /// True if the client allowed to kill a running attempt.
        kill: bool,
    },
    /// A client waits for an accepted task and was told that the cluster does not know it.
    Denied { task: TaskId },
    /// A client received the outcome.
    Told {
        task: TaskId,
        /// The outcome in one word.
        outcome: Arc<str>,
    },
    /// A node applied the entry that creates the task.
    Entered {
        /// The node that applied the entry.
        node: NodeId,
        index: LogIndex,
        task: TaskId,
        /// Hash of the submitted arguments.
        content: u64,
    },
    /// A node applied an entry that assigns an attempt.
    Assigned {
        index: LogIndex,
        task: TaskId,
        token: FencingToken,
        /// True if the attempt runs beside another live one.
        copy: bool,
    },
    /// A node applied an entry that ends one of two live attempts.
    Narrowed {
        index: LogIndex,
        task: TaskId,
        /// The attempt that ended.
        token: FencingToken,
    },
    /// A node applied an entry that gives the task its outcome.
    Finished {
        /// The node that applied the entry.
        node: NodeId,
        index: LogIndex,
        task: TaskId,
        /// The outcome in one word.
        outcome: Arc<str>,
    },
    /// An attempt started on a node.
    Began { node: NodeId, task: TaskId, token: FencingToken },
    /// An attempt ended, and its node noticed it.
    Ended {
        task: TaskId,
        token: FencingToken,
        /// True if the task needs no further attempt.
        done: bool,
    },
    /// Accepted tasks without a known outcome that are missing in the state of `node`.
    Missing {
        node: NodeId,
        /// The last entry that the node has applied.
        index: LogIndex,
        tasks: Vec<TaskId>,
    },
    /// The numbers of tasks on a node.
    Waiting {
        node: NodeId,
        /// Unfinished tasks in its state.
        live: u64,
        /// Bytes of the unfinished tasks.
        bytes: u64,
        /// Assignments on the node that have not started.
        queued: u64,
        /// Kept outcomes.
        outcomes: u64,
    },
    /// A fault began or ended, or a node started. Attempts that run at this time are excused.
    Faulted,
}
