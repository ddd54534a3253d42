//! The state of a client that is valid for one connection. The next connection replaces it.

use super::monitor::Monitor;
use crate::ids::{FunctionHash, TaskId};
use std::collections::{BTreeSet, VecDeque};

#[derive(Default)]
pub(super) struct Connection {
    /// Tasks to send.
    pub queue: VecDeque<TaskId>,
    /// Tasks to send again after the next probe.
    pub deferred: Vec<TaskId>,
    /// Tasks whose outcomes must be requested.
    pub follow: Vec<TaskId>,
    /// The highest id of the table that has not been read for `follow` yet.
    pub unfollowed: Option<TaskId>,
    /// The leader recalls a result before it evicts it, so downloads may be deferred.
    pub recalls: bool,
    /// Tasks that were recalled before their outcomes came. Their downloads are never deferred.
    pub recalled: BTreeSet<TaskId>,
    /// Tasks whose downloads are deferred, which the leader has not been told.
    pub deferred_downloads: Vec<TaskId>,
    /// Number of sent tasks without an answer.
    pub unanswered: usize,
    /// Ids whose outcome came before the answer to their submission. Another submission of such an id is not sent until
    /// that answer has come, or it would be taken for its own.
    pub overtaken: BTreeSet<TaskId>,
    pub functions_sent: BTreeSet<FunctionHash>,
    /// The leader may still send outcomes to the stream of an earlier connection: nothing has come on the new one yet.
    pub has_old_stream: bool,
    /// A message has arrived.
    pub has_worked: bool,
    pub monitor: Monitor,
}
