//! How a task has ended.

use super::{Payload, Retry};
use crate::proto::outcome::Result as Case;
use bytes::Bytes;

/// An exception of user code.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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
    /// The code of its node could not bind or build the arguments. Never written to the log.
    pub is_refusal: bool,
}

record! {
    Failure = pb::Failure { type_name, message, traceback, pickled, is_refusal }
    write(it) {
        no_retry: it.retry == Retry::Never,
        suspended: it.retry == Retry::Suspended,
        retry_in_ms: if let Retry::In(ms) = it.retry { Some(ms) } else { None }
    }
    read(it, keep) {
        retry: match it.retry_in_ms {
            _ if it.suspended => Retry::Suspended,
            _ if it.no_retry => Retry::Never,
            ms => ms.map_or(Retry::AfterBackoff, Retry::In),
        }
    }
}

impl Failure {
    pub fn out_of_memory(message: String) -> Self {
        Failure {
            type_name: "hustings.errors.TaskMemoryError".into(),
            message,
            ..Failure::default()
        }
    }

    /// True if a workflow is suspended until the retry of a step. This is the error of that step.
    pub(crate) fn is_of_step(&self) -> bool {
        self.retry == Retry::Suspended && !self.type_name.is_empty()
    }

    /// An error of the cluster that no retry can help with. `class` is one of `hustings.errors`.
    pub fn final_error(class: &str, message: String) -> Self {
        let type_name = format!("hustings.errors.{class}");
        Failure { type_name, message, retry: Retry::Never, ..Failure::default() }
    }

    /// Class and message, with the last place of the traceback that is in no library.
    pub fn with_place(&self) -> String {
        format!("{}: {}{}", self.type_name, self.message, self.place())
    }

    fn place(&self) -> String {
        let lines = self.traceback.lines().rev().map(|line| line.trim_start_matches([' ', '|']));
        let mut places = lines.filter_map(|line| line.strip_prefix("File \"")?.split_once('"'));
        let own = places.find(|(file, _)| !is_library_file(file));
        own.map_or_else(String::new, |(file, line)| format!(" ({}{})", cut(file), cut(line)))
    }

    /// Class and first line of the message, truncated. A group of exceptions also names its last member.
    pub(crate) fn in_short(&self) -> String {
        let line = cut(self.message.lines().next().unwrap_or_default());
        let class = cut(self.type_name.strip_prefix("builtins.").unwrap_or(&self.type_name));
        match self.last_member() {
            Some(member) => format!("{class}: {line}: {}", cut(member)),
            None if line.is_empty() => class,
            None => format!("{class}: {line}"),
        }
    }

    /// Python prints each member of a group behind bars, with its indented frames before its class.
    fn last_member(&self) -> Option<&str> {
        let (_, group) = self.traceback.split_once("+ Exception Group Traceback")?;
        let lines = group.lines().rev().map(str::trim_start);
        let drawn = lines.take_while(|line| line.starts_with(['|', '+']));
        let texts = drawn.filter_map(|line| line.strip_prefix("| "));
        texts.take_while(|text| !text.starts_with(' ')).last()
    }

    /// One line with the place. Empty if the task only waits, or has asked for another attempt.
    pub(crate) fn reason_for_retry(&self) -> String {
        match self.type_name.as_str() {
            "" | "hustings.errors.Retry" => String::new(),
            _ => self.in_short() + &self.place(),
        }
    }
}

fn cut(text: &str) -> String {
    const LONGEST: usize = 200;
    match text.char_indices().nth(LONGEST) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// True for the usual paths of Python's own and installed modules. It only chooses the line that people see first.
pub fn is_library_file(file: &str) -> bool {
    ["<frozen ", "/lib/python3", "/lib64/python3", "\\Lib\\", "/hustings/_"]
        .iter()
        .any(|part| file.contains(part))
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

oneof! {
    Outcome = Case
    values {
        Value as Value.0, Failure as Failure.0, Lost as Lost.0, TimedOutMs as TimedOut.0,
        NeverStartedMs as NeverStarted.0, PastDeadlineMs as PastDeadline.0,
    }
    write { Outcome::Cancelled => Case::Cancelled(true) }
    read(keep) { Case::Cancelled(_) => Outcome::Cancelled }
}

impl Outcome {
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
            Outcome::Value(payload) => payload.size(),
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
