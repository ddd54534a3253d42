//! One attempt of a task: its assignment and its report.

use super::{Failure, Marks, Payload, Retry, TaskSpec, id_bytes, task_id};
use crate::feature::{FIRST_LEVEL, Feature};
use crate::ids::{FencingToken, TaskId};
use crate::proto as pb;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// One attempt, as the leader sends it to a node.
#[derive(Clone, Debug, PartialEq)]
pub struct Assignment {
    pub spec: Arc<TaskSpec>,
    /// Fencing token.
    pub token: FencingToken,
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// Deadline of the task, in milliseconds since 1970, so that user code can ask for it; 0: none.
    pub end_by_ms: u64,
}

impl Assignment {
    pub fn from_proto(told: pb::Assignment) -> Result<Self, String> {
        let task = told.task.ok_or("assignment.task: missing")?;
        let spec = Arc::new(TaskSpec::from_proto(task).map_err(|(_, text)| text)?);
        let (token, attempt, end_by_ms) = (FencingToken(told.token), told.attempt, told.end_by_ms);
        Ok(Assignment { spec, token, attempt, end_by_ms })
    }

    pub fn to_proto(&self) -> pb::Assignment {
        pb::Assignment {
            task: Some(self.spec.to_proto()),
            token: self.token.0,
            attempt: self.attempt,
            end_by_ms: self.end_by_ms,
        }
    }
}

/// The result of one attempt, as its node reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    Value(Payload),
    Failure(Failure),
    Crashed(String),
    /// The runner died or was blocked with so many calls, of which any may be the cause.
    CrashedTogether(String, u32),
    /// The attempt exceeded its timeout (in milliseconds) and was killed.
    TimedOut(u64),
    /// The node could not load the function or start a runner, so the function did not run. Never written to the log.
    NotLoaded(Failure),
    /// The node was shut down in order while the attempt ran. Costs no retry.
    Stopped,
}

impl Report {
    pub fn from_proto(result: Option<pb::report::Result>) -> Result<Self, String> {
        use pb::report::Result as R;
        Ok(match result.ok_or("report.result: missing, or of a later version")? {
            R::Value(payload) => Report::Value(Payload::from_proto(payload)?),
            R::Failure(failure) => Report::Failure(Failure::from_proto(failure)),
            R::Crashed(text) => Report::Crashed(text),
            R::TimedOutMs(ms) => Report::TimedOut(ms),
        })
    }

    pub fn to_proto(&self) -> pb::report::Result {
        use pb::report::Result as R;
        match self {
            Report::Value(payload) => R::Value(payload.to_proto()),
            Report::Failure(failure) | Report::NotLoaded(failure) => R::Failure(failure.to_proto()),
            Report::Crashed(text) | Report::CrashedTogether(text, _) => R::Crashed(text.clone()),
            Report::TimedOut(ms) => R::TimedOutMs(*ms),
            Report::Stopped => R::Crashed("its node stopped".to_owned()),
        }
    }

    /// The lowest feature level that every member must know before the report may enter the log.
    pub fn level(&self) -> u32 {
        match self {
            Report::Failure(failure) if failure.retry == Retry::Suspended => {
                Feature::Journal.level()
            }
            Report::Failure(failure) if failure.retry != Retry::AfterBackoff => {
                Feature::RetryReports.level()
            }
            Report::Value(value) if value.marks != Marks::NONE => Feature::Cache.level(),
            Report::Stopped => Feature::RetryReports.level(),
            Report::CrashedTogether(..) => Feature::SharedRunners.level(),
            _ => FIRST_LEVEL,
        }
    }

    /// Sets the marks of a result. Other reports have none.
    pub fn marked(mut self, marks: Marks) -> Self {
        if let Report::Value(value) = &mut self {
            value.marks = marks;
        }
        self
    }

    pub fn size(&self) -> usize {
        match self {
            Report::Value(payload) => payload.body.len(),
            Report::Failure(failure) | Report::NotLoaded(failure) => {
                failure.type_name.len()
                    + failure.message.len()
                    + failure.traceback.len()
                    + failure.pickled.len()
            }
            Report::Crashed(text) | Report::CrashedTogether(text, _) => text.len(),
            Report::TimedOut(_) | Report::Stopped => 8,
        }
    }
}

/// An attempt that ended on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    pub task: TaskId,
    pub token: FencingToken,
    pub report: Report,
    /// The last lines that the attempt printed and logged.
    pub output: Bytes,
    /// Duration since the attempt was sent to its runner; zero if it never started.
    pub took: Duration,
}

impl Ended {
    /// An attempt that ended before it started.
    pub fn without_start(task: TaskId, token: FencingToken, report: Report) -> Self {
        Ended { task, token, report, output: Bytes::new(), took: Duration::ZERO }
    }

    pub fn from_proto(told: pb::Report) -> Result<Self, String> {
        Ok(Ended {
            task: task_id(&told.task_id)?,
            token: FencingToken(told.token),
            report: match Report::from_proto(told.result)? {
                Report::Failure(failure) if told.not_loaded => Report::NotLoaded(failure),
                Report::Crashed(_) if told.stopped => Report::Stopped,
                Report::Crashed(text) if told.crashed_calls > 1 => {
                    Report::CrashedTogether(text, told.crashed_calls)
                }
                report => report,
            },
            output: told.output,
            took: Duration::from_micros(told.duration_us),
        })
    }

    /// Payload and output are shared, not copied.
    pub fn to_proto(&self) -> pb::Report {
        pb::Report {
            task_id: id_bytes(self.task.to_bytes()),
            token: self.token.0,
            duration_us: self.took.as_micros() as u64,
            result: Some(self.report.to_proto()),
            output: self.output.clone(),
            not_loaded: matches!(self.report, Report::NotLoaded(_)),
            stopped: self.report == Report::Stopped,
            crashed_calls: if let Report::CrashedTogether(_, calls) = self.report {
                calls
            } else {
                0
            },
        }
    }
}
