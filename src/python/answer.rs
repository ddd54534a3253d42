//! Reads how an attempt has ended, and passes that to its node.

use super::buffers::memory;
use super::outlet::Line;
use super::runner_values;
use hustings_core::task::{Marks, Retry, TaskSpec};
use hustings_node::content::region::LEAST;
use hustings_node::runner::frame::{Frame, RunResult};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString};
use std::borrow::Cow;
use std::sync::atomic::Ordering;

/// Maximum size of a pickled exception in bytes, since failures are stored in the log.
const MAX_PICKLED: usize = 64 << 10;
/// Maximum lengths of a failure's texts in bytes; `_runner/failures.py` uses the same limits.
const MAX_TYPE_NAME: usize = 512;
const MAX_MESSAGE: usize = 4 << 10;
const MAX_TRACEBACK: usize = 64 << 10;

/// The classes of `_runner/answers.py`.
#[derive(FromPyObject)]
pub(super) enum Answer<'py> {
    Returned {
        body: Bound<'py, PyAny>,
        marks: u8,
        reads: Bound<'py, PyBytes>,
    },
    Raised {
        pickled: Bound<'py, PyBytes>,
        type_name: Bound<'py, PyString>,
        message: Bound<'py, PyString>,
        traceback: Bound<'py, PyString>,
        classes: Vec<String>,
        retry_in_ms: Option<u64>,
        is_final: bool,
        is_refusal: bool,
    },
    Suspended {
        step_error: (String, String),
    },
}

impl Answer<'_> {
    /// The marks of a result, and the record of its reads.
    pub(super) fn marks(&self) -> (Marks, &[u8]) {
        match self {
            Answer::Returned { marks, reads, .. } => (Marks(*marks), reads.as_bytes()),
            _ => (Marks::NONE, &[]),
        }
    }

    /// Queues the answer of a run for the node, unless `is_stored` takes it.
    pub(super) fn send(
        &self,
        line: &Line,
        (seq, spec): (u64, &TaskSpec),
        loaded: bool,
        is_stored: impl FnOnce(Option<&Frame<'_>>, RunResult<'_>) -> bool,
    ) -> PyResult<()> {
        // Memory that the attempt has left behind, or a library in an unknown state, would fail the next ones.
        if let Answer::Raised { classes, .. } = self
            && classes.iter().any(|class| class == "builtins.MemoryError")
        {
            line.is_spent.store(true, Ordering::Relaxed);
            line.queue(&Frame::Spent { must_die: false })?;
        }
        let (marks, reads) = self.marks();
        let is_plain = marks == Marks::NONE && reads.is_empty();
        let marked = (!is_plain).then_some(Frame::Marked { seq, marks, reads });
        let send_marks = || marked.as_ref().map_or(Ok(()), |frame| line.queue(frame));
        if let Answer::Returned { body, .. } = self
            && !body.cast::<PyBytes>().is_ok_and(|body| body.as_bytes().len() <= LEAST)
        {
            let (py, pieces) = (body.py(), runner_values::pieces_of(body)?);
            if pieces.iter().map(|piece| piece.len_bytes()).sum::<usize>() <= line.payload_limit {
                send_marks()?;
                let run = (seq, spec.codec);
                return runner_values::deliver(py, line, run, &pieces, spec.checksummed_result);
            }
        }
        self.read(spec, line.payload_limit, loaded, |result| {
            // The result must follow the notice that the runner is spent through the socket.
            match !line.is_spent.load(Ordering::Relaxed) && is_stored(marked.as_ref(), result) {
                true => Ok(()),
                false => send_marks().and_then(|()| line.queue(&Frame::Done { seq, result })),
            }
        })?
    }

    /// Passes the answer to `take`. `loaded` is false if the function could not be loaded and was not called.
    pub(super) fn read<R>(
        &self,
        spec: &TaskSpec,
        limit: usize,
        loaded: bool,
        take: impl FnOnce(RunResult<'_>) -> R,
    ) -> PyResult<R> {
        Ok(match self {
            Answer::Returned { body, .. } => match joined(body)? {
                body if body.len() <= limit => {
                    take(RunResult::Value { codec: spec.codec, body: &body })
                }
                body => {
                    let size = body.len();
                    let message = format!(
                        "the result is {size} bytes, the limit is {limit} (limits.blob_bytes)"
                    );
                    // The function has done its work, and another result would be as large.
                    take(failure("hustings.PayloadTooLargeError", &message, true, Retry::Never))
                }
            },
            Answer::Suspended { step_error: (class, text) } => {
                take(failure(class, text, loaded, Retry::Suspended))
            }
            Answer::Raised {
                pickled,
                type_name,
                message,
                traceback,
                classes,
                retry_in_ms,
                is_final,
                is_refusal,
            } => take(RunResult::Failure {
                type_name: cut(&type_name.to_string_lossy(), MAX_TYPE_NAME),
                message: cut(&message.to_string_lossy(), MAX_MESSAGE),
                traceback: cut(&traceback.to_string_lossy(), MAX_TRACEBACK),
                pickled: Some(pickled.as_bytes()).filter(|x| x.len() <= MAX_PICKLED).unwrap_or(&[]),
                loaded,
                is_refusal: *is_refusal,
                retry: match retry_in_ms {
                    _ if *is_final => Retry::Never,
                    Some(ms) => Retry::In(*ms),
                    // Without classes, the task itself asked for another attempt.
                    None if spec.retry_rules.is_none() || classes.is_empty() => Retry::AfterBackoff,
                    None => spec.retry_after(classes),
                },
            }),
        })
    }
}

fn joined<'a>(body: &'a Bound<'_, PyAny>) -> PyResult<Cow<'a, [u8]>> {
    if let Ok(body) = body.cast::<PyBytes>() {
        return Ok(body.as_bytes().into());
    }
    Ok(runner_values::pieces_of(body)?.iter().map(memory).collect::<Vec<_>>().concat().into())
}

pub(super) fn failure<'a>(
    type_name: &'a str,
    message: &'a str,
    loaded: bool,
    retry: Retry,
) -> RunResult<'a> {
    RunResult::Failure {
        type_name: cut(type_name, MAX_TYPE_NAME),
        message: cut(message, MAX_MESSAGE),
        traceback: "",
        pickled: &[],
        loaded,
        retry,
        is_refusal: false,
    }
}

/// At most `limit` bytes of `text`, in whole characters.
fn cut(text: &str, limit: usize) -> &str {
    &text[..text.floor_char_boundary(limit)]
}
