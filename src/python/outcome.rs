//! Converts outcomes to Python values and exceptions, with the hooks that `hustings._serialization.codec` sets.

use super::attempt::codec_name;
use super::buffers::{Buffer, new_bytes, pickled_bytes};
use super::errors::{self, raise};
use hustings_core::error::Error;
use hustings_core::ids::{NodeId, TaskId};
use hustings_core::state::command::{Codec, Failure, Outcome, Payload};
use hustings_core::state::output;
use hustings_core::task::Marks;
use hustings_node::client::words::node_text;
use hustings_node::client::{Refusal, Settled};
use hustings_node::platform::lock;
use hustings_node::runner::stack;
use pyo3::exceptions::{PyRuntimeError, PyTypeError};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};
use std::sync::{Arc, Mutex};

/// Results of up to so many bytes are copied into `bytes` before they are decoded.
const COPIED: usize = 4 << 10;

struct Hooks {
    decode: Py<PyAny>,
    rebuild: Py<PyAny>,
}

/// Locked only by threads that hold the GIL, to copy a pointer.
static HOOKS: Mutex<Option<Arc<Hooks>>> = Mutex::new(None);

/// Sets the functions that decode results and rebuild exceptions. Called once by `hustings` itself.
#[pyfunction]
pub(super) fn set_codec_hooks(decode: Bound<'_, PyAny>, rebuild: Bound<'_, PyAny>) -> PyResult<()> {
    for (name, hook) in [("decode", &decode), ("rebuild", &rebuild)] {
        if !hook.is_callable() {
            return Err(PyTypeError::new_err(format!("{name}={}: not callable", hook.repr()?)));
        }
    }
    let hooks = Hooks { decode: decode.unbind(), rebuild: rebuild.unbind() };
    *lock(&HOOKS) = Some(Arc::new(hooks));
    Ok(())
}

fn hooks() -> PyResult<Arc<Hooks>> {
    let hooks = lock(&HOOKS).clone();
    hooks.ok_or_else(|| PyRuntimeError::new_err("import hustings before its native half"))
}

/// What a future returns or raises.
pub(super) enum Decoded {
    Value(Py<PyAny>),
    Raised(Py<PyAny>),
}

/// Decodes the final result of `task`.
pub(super) fn decode(
    py: Python<'_>,
    task: TaskId,
    settled: &Settled,
    allow_pickle: bool,
) -> PyResult<Decoded> {
    let own_error = |error| Ok(Decoded::Raised(raise(error).into_value(py).into_any()));
    let story = match settled {
        Settled::Outcome { outcome: Outcome::Value(value), .. } => {
            if value.marks.has_doubts() {
                warn_of(py, task, value.marks)?;
            }
            if let Some(reads) = &value.reads {
                static NOTE: pyo3::sync::PyOnceLock<Py<PyAny>> = pyo3::sync::PyOnceLock::new();
                NOTE.import(py, "hustings._client.parent", "note_reads")?
                    .call1((&reads.encoded[..],))?;
            }
            return decode_value(py, value, allow_pickle).map(Decoded::Value);
        }
        Settled::Failed(error) => return own_error(error.clone()),
        Settled::Outcome { outcome, attempts, node, output } => {
            let story = failed(py, outcome, *attempts, *node, allow_pickle)?;
            let said = String::from_utf8_lossy(output::last(output));
            story.set_item(intern!(py, "output"), said)?;
            story.set_item(intern!(py, "stack"), stack::in_output(output::last(output)))?;
            story
        }
        Settled::Refused { refusal: Refusal::DuplicateKey, message, existing, .. } => {
            let existing = existing.map(|id| id.to_string()).unwrap_or_default();
            return own_error(Error::DuplicateTask { existing, problem: message.clone() });
        }
        Settled::Refused { refusal: Refusal::IdExpired, message, .. } => {
            let (task, problem) = (task.to_string(), message.clone());
            return own_error(Error::TaskIdExpired { task, problem });
        }
        Settled::Refused { refusal, message, retry_after, .. } => {
            let story = blank(py, "rejected", message)?;
            story.set_item(intern!(py, "refusal"), refusal.into_str())?;
            story.set_item(intern!(py, "retry_after_s"), retry_after.as_secs_f64())?;
            story
        }
    };
    story.set_item(intern!(py, "task_id"), task.to_string())?;
    hooks()?.rebuild.call1(py, (story,)).map(Decoded::Raised)
}

fn warn_of(py: Python<'_>, task: TaskId, marks: Marks) -> PyResult<()> {
    py.import("hustings._client.parent")?.call_method1("note_marked_result", (marks.0,))?;
    if [Marks::TIMED_OUT, Marks::BY_POSITION, Marks::CHANGED_ARGUMENT]
        .into_iter()
        .any(|it| marks.has(it))
    {
        let text = format!(
            "task {task} has the rules of feature level 19, and its result may be wrong: it or its child caught a \
             timeout, or a step changed an argument or was matched by its position"
        );
        errors::warn(py, &text)?;
    }
    if marks.has(Marks::OTHER_CODE) {
        let text = "a result is not cached: its runner had other modules or other state than this script, \
                    or it used a result that is not cached. The runner's log has the details";
        errors::warn(py, text)?;
    }
    Ok(())
}

pub(super) fn decode_value(
    py: Python<'_>,
    value: &Payload,
    allow_pickle: bool,
) -> PyResult<Py<PyAny>> {
    if value.codec == Codec::Pickle && !allow_pickle {
        let remedy =
            "connect with allow_pickle=True if you trust the cluster; this client does not";
        return Err(raise(Error::CodecRefused { codec: "pickle".into(), remedy: remedy.into() }));
    }
    let codec = codec_name(py, value.codec);
    if value.codec == Codec::Pickle
        && let Some(content) = pickled_bytes(&value.body)
    {
        return new_bytes(py, content).map(Bound::unbind);
    }
    if value.codec != Codec::Json && value.body.len() > COPIED {
        let body = Buffer::of_result(py, (value.codec, value.blob), &value.body)?;
        return hooks()?.decode.call1(py, (codec, body));
    }
    hooks()?.decode.call1(py, (codec, new_bytes(py, &value.body)?))
}

fn blank<'py>(py: Python<'py>, kind: &str, message: &str) -> PyResult<Bound<'py, PyDict>> {
    let story = PyDict::new(py);
    story.set_item(intern!(py, "kind"), kind)?;
    story.set_item(intern!(py, "type_name"), "")?;
    story.set_item(intern!(py, "message"), message)?;
    story.set_item(intern!(py, "traceback"), "")?;
    story.set_item(intern!(py, "pickled"), PyBytes::new(py, b""))?;
    story.set_item(intern!(py, "attempts"), 0)?;
    story.set_item(intern!(py, "node"), py.None())?;
    Ok(story)
}

fn failed<'py>(
    py: Python<'py>,
    outcome: &Outcome,
    attempts: u32,
    node: NodeId,
    allow_pickle: bool,
) -> PyResult<Bound<'py, PyDict>> {
    let seconds = |ms: &u64| *ms as f64 / 1_000.0;
    let timeout = |text: String| blank(py, "timeout", &text);
    let story = match outcome {
        Outcome::Failure(failure) => raised(py, failure, allow_pickle)?,
        Outcome::Lost(reason) => blank(py, "lost", reason)?,
        Outcome::TimedOut(ms) => {
            timeout(format!("the task ran longer than its timeout of {} s", seconds(ms)))?
        }
        Outcome::NeverStarted(ms) => {
            let limit = seconds(ms);
            timeout(format!("the task never started: it waited {limit} s, its queue_timeout"))?
        }
        Outcome::PastDeadline(ms) => timeout(format!(
            "the task had no outcome after {} s, its deadline; attempts: {attempts}",
            seconds(ms)
        ))?,
        Outcome::Cancelled | Outcome::Value(_) => blank(py, "cancelled", "")?,
    };
    story.set_item(intern!(py, "attempts"), attempts)?;
    story.set_item(intern!(py, "node"), node_text(node.0))?;
    Ok(story)
}

fn raised<'py>(
    py: Python<'py>,
    failure: &Failure,
    allow_pickle: bool,
) -> PyResult<Bound<'py, PyDict>> {
    let story = blank(py, "failure", &failure.message)?;
    story.set_item(intern!(py, "type_name"), &failure.type_name)?;
    story.set_item(intern!(py, "traceback"), &failure.traceback)?;
    // Bytes that start with 0 are plain data and are not unpickled.
    if allow_pickle || failure.pickled.first() == Some(&0) {
        story.set_item(intern!(py, "pickled"), PyBytes::new(py, &failure.pickled))?;
    }
    Ok(story)
}
