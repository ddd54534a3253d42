//! How a task has ended.

use super::{Payload, Retry};
use crate::proto as pb;
use bytes::Bytes;

/// An exception of user code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// `module.QualName` of the class.
    pub type_name: String,
    /// `str(exception)`, truncated.
    pub message: String,
    /// Traceback on the node, truncated.
    pub traceback: String,
    /// The pickled exception; empty if it cannot be rebuilt.
    pub pickled: Bytes,
    /// Whether and when another attempt may follow.
    pub retry: Retry,
}

impl Failure {
    /// True if a workflow is suspended until the retry of a step. This is the error of that step.
    pub(crate) fn is_of_step(&self) -> bool {
        self.retry == Retry::Suspended && !self.type_name.is_empty()
    }

    /// An error of the cluster that no retry can help with. `class` is one of `hustings.errors`.
    pub fn final_error(class: &str, message: String) -> Self {
        let (type_name, traceback) = (format!("hustings.errors.{class}"), String::new());
        Failure { type_name, message, traceback, pickled: Bytes::new(), retry: Retry::Never }
    }

    /// Class and first line of the message, truncated.
    pub(crate) fn in_short(&self) -> String {
        const LONGEST: usize = 200;
        let line = self.message.lines().next().unwrap_or_default();
        let class = self.type_name.strip_prefix("builtins.").unwrap_or(&self.type_name);
        let cut = if line.chars().nth(LONGEST).is_some() { "..." } else { "" };
        let line: String = line.chars().take(LONGEST).collect();
        if line.is_empty() { class.to_owned() } else { format!("{class}: {line}{cut}") }
    }

    pub fn from_proto(failure: pb::Failure) -> Self {
        let pb::Failure { type_name, message, traceback, pickled, .. } = failure;
        let retry = match failure.retry_in_ms {
            _ if failure.suspended => Retry::Suspended,
            _ if failure.no_retry => Retry::Never,
            Some(ms) => Retry::In(ms),
            None => Retry::AfterBackoff,
        };
        Failure { type_name, message, traceback, pickled, retry }
    }

    pub fn to_proto(&self) -> pb::Failure {
        let Failure { type_name, message, traceback, pickled, retry } = self.clone();
        let (no_retry, suspended) = (retry == Retry::Never, retry == Retry::Suspended);
        let retry_in_ms = if let Retry::In(ms) = retry { Some(ms) } else { None };
        pb::Failure { type_name, message, traceback, pickled, no_retry, retry_in_ms, suspended }
    }
}

/// The final outcome of a task. It never changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Value(Payload),
    /// User code raised an exception, and no retry is left. Boxed, because voters keep a million outcomes.
    Failure(Box<Failure>),
    /// The task was cancelled before it finished.
    Cancelled,
    /// Runners or nodes died under the task more often than the crash budget allows.
    Lost(String),
    /// The last attempt exceeded its timeout (in milliseconds).
    TimedOut(u64),
    /// The task did not start within its `queue_timeout` (in milliseconds).
    NeverStarted(u64),
    /// The task had no outcome by its `deadline` (in milliseconds after its acceptance).
    PastDeadline(u64),
}

impl Outcome {
    pub fn from_proto(result: Option<pb::outcome::Result>) -> Result<Self, String> {
        use pb::outcome::Result as R;
        Ok(match result.ok_or("outcome.result: missing, or of a later version")? {
            R::Value(payload) => Outcome::Value(Payload::from_proto(payload)?),
            R::Failure(failure) => Outcome::Failure(Box::new(Failure::from_proto(failure))),
            R::Cancelled(_) => Outcome::Cancelled,
            R::Lost(reason) => Outcome::Lost(reason),
            R::TimedOutMs(ms) => Outcome::TimedOut(ms),
            R::NeverStartedMs(ms) => Outcome::NeverStarted(ms),
            R::PastDeadlineMs(ms) => Outcome::PastDeadline(ms),
        })
    }

    pub fn to_proto(&self) -> pb::outcome::Result {
        use pb::outcome::Result as R;
        match self {
            Outcome::Value(payload) => R::Value(payload.to_proto()),
            Outcome::Failure(failure) => R::Failure(failure.to_proto()),
            Outcome::Cancelled => R::Cancelled(true),
            Outcome::Lost(text) => R::Lost(text.clone()),
            Outcome::TimedOut(ms) => R::TimedOutMs(*ms),
            Outcome::NeverStarted(ms) => R::NeverStartedMs(*ms),
            Outcome::PastDeadline(ms) => R::PastDeadlineMs(*ms),
        }
    }

    /// True if this outcome also cancels the descendants of the task.
    pub fn is_cut_short(&self) -> bool {
        matches!(self, Outcome::Cancelled | Outcome::NeverStarted(_) | Outcome::PastDeadline(_))
    }

    /// Why the task failed, in one line. `None` if it succeeded or was cancelled.
    pub fn error(&self) -> Option<String> {
        let seconds = |ms: &u64| *ms as f64 / 1_000.0;
        Some(match self {
            Outcome::Value(_) | Outcome::Cancelled => return None,
            Outcome::Failure(failure) => failure.in_short(),
            Outcome::Lost(text) => format!("TaskLostError: {text}"),
            Outcome::TimedOut(ms) => {
                format!("TaskTimeoutError: it ran longer than {} s", seconds(ms))
            }
            Outcome::NeverStarted(ms) => {
                format!("TaskTimeoutError: it never started within {} s", seconds(ms))
            }
            Outcome::PastDeadline(ms) => {
                format!("TaskTimeoutError: its deadline of {} s passed", seconds(ms))
            }
        })
    }

    pub fn size(&self) -> usize {
        match self {
            Outcome::Value(payload) => payload.body.len(),
            Outcome::Failure(failure) => {
                failure.traceback.len() + failure.pickled.len() + failure.message.len()
            }
            Outcome::Lost(text) => text.len(),
            Outcome::Cancelled
            | Outcome::TimedOut(_)
            | Outcome::NeverStarted(_)
            | Outcome::PastDeadline(_) => 8,
        }
    }
}
