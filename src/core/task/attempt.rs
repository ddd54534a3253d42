//! One attempt of a task: its assignment, its progress and its report.

use super::repeats::{LastTask, TASK, encode_field};
use super::{Failure, Marks, Payload, Reads, TaskSpec};
use crate::ids::{FencingToken, TaskId};
use crate::proto::report::Result as Case;
use crate::proto::{self as pb, Message};
use crate::state::active::spec_bytes;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// One attempt, as the leader sends it to a node.
#[derive(Clone, Debug, PartialEq)]
pub struct Assignment {
    pub spec: Arc<TaskSpec>,
    /// Fencing token.
    pub token: FencingToken,
    /// Number of the attempt, from 1, without those that never began.
    pub attempt: u32,
    /// Deadline of the task, in milliseconds since 1970, so that user code can ask for it; 0: none.
    pub end_by_ms: u64,
}

impl Assignment {
    pub fn to_proto(&self, last: &mut LastTask) -> pb::Assignment {
        let mut task = Vec::with_capacity(spec_bytes(&self.spec) as usize);
        last.encode(&self.spec, &mut task);
        self.with_task(Bytes::from_owner(task))
    }

    /// Appends its message for a runner, which gets the arguments and the contents of large inputs separately.
    pub fn encode_bare(&self, last: &mut LastTask, out: &mut Vec<u8>) {
        encode_field(TASK, out, |out| last.encode_bare(&self.spec, out));
        self.with_task(Bytes::new()).encode_raw(out);
    }

    fn with_task(&self, task: Bytes) -> pb::Assignment {
        let &Assignment { token, attempt, end_by_ms, .. } = self;
        pb::Assignment { task, token: token.0, attempt, end_by_ms }
    }

    /// Payloads are shared with the message.
    pub fn from_proto(message: pb::Assignment, last: &mut LastTask) -> Result<Self, String> {
        let pb::Assignment { task, token, attempt, end_by_ms } = message;
        let spec = match last.decode(&task, &|payload| task.slice_ref(payload)) {
            Some(spec) => spec,
            None => {
                let spec = pb::TaskSpec::decode(task.clone()).map_err(|error| error.to_string())?;
                TaskSpec::from_proto(spec).inspect(|spec| last.remember(spec, &task))?
            }
        };
        Ok(Assignment { spec: spec.into(), token: FencingToken(token), attempt, end_by_ms })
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

oneof! {
    Report = Case
    values {
        Value as Value.0, Failure as Failure.0, Crashed as Crashed.0, TimedOutMs as TimedOut.0,
    }
    write {
        // `NotLoaded` is never in the log.
        Report::NotLoaded(failure) => Case::Failure(failure.write()),
        Report::CrashedTogether(text, _) => Case::Crashed(text.clone()),
        Report::Stopped => Case::Crashed("its node stopped".to_owned()),
    }
    read(keep) {}
}

impl Report {
    /// Sets the marks of a result. Other reports have none.
    pub fn marked(mut self, marks: Marks) -> Self {
        if let Report::Value(value) = &mut self {
            value.marks = marks;
        }
        self
    }

    /// Sets what a result was computed from.
    pub fn with_reads(mut self, reads: Option<Arc<Reads>>) -> Self {
        if let Report::Value(value) = &mut self {
            value.reads = reads;
        }
        self
    }

    pub fn size(&self) -> usize {
        match self {
            Report::Value(payload) => payload.size(),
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
#[derive(Clone, Debug, PartialEq)]
pub struct Ended {
    pub task: TaskId,
    pub token: FencingToken,
    pub report: Report,
    /// The last lines that the attempt printed and logged.
    pub output: Bytes,
    /// Duration since the attempt was sent to its runner; zero if it never started.
    pub took: Duration,
    /// The last that the attempt has reported. Boxed, because most report none.
    pub progress: Option<Box<Progress>>,
}

record! {
    Ended = pb::Report { task_id as task, token, output }
    write(it) {
        duration_us: it.took.as_micros() as u64,
        progress: it.progress.clone().map(|progress| Box::new(progress.into_proto())),
        result: it.report.write(),
        not_loaded: matches!(it.report, Report::NotLoaded(_)),
        stopped: it.report == Report::Stopped,
        crashed_calls: if let Report::CrashedTogether(_, calls) = it.report { calls } else { 0 }
    }
    read(it, keep) {
        took: Duration::from_micros(it.duration_us),
        progress: it.progress.map(|progress| Box::new(Progress::from_proto(*progress))),
        report: match (read!(result, it.result, keep), it.crashed_calls) {
            (Report::Failure(failure), _) if it.not_loaded => Report::NotLoaded(failure),
            (Report::Crashed(_), _) if it.stopped => Report::Stopped,
            (Report::Crashed(text), calls @ 2..) => Report::CrashedTogether(text, calls),
            (report, _) => report,
        }
    }
}

impl Ended {
    /// An attempt that ended before it started.
    pub fn without_start(task: TaskId, token: FencingToken, report: Report) -> Self {
        Ended { task, token, report, output: Bytes::new(), took: Duration::ZERO, progress: None }
    }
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

impl Progress {
    /// Maximum length of a note in bytes.
    const MAX_NOTE: usize = 1_024;

    /// Brings the numbers and the note within their bounds.
    pub fn from_proto(progress: pb::Progress) -> Self {
        let number = |x: f64| if x.is_finite() { x.max(0.0) } else { 0.0 };
        let mut note = progress.note;
        note.truncate(note.floor_char_boundary(Self::MAX_NOTE));
        Progress { done: number(progress.done), total: number(progress.total), note }
    }

    pub fn into_proto(self) -> pb::Progress {
        let Progress { done, total, note } = self;
        pb::Progress { done, total, note, ..Default::default() }
    }
}
