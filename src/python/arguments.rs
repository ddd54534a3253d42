//! Converts Python arguments to core types. Errors name the invalid argument.

use super::errors::{self, raise};
use super::runtime::parse_seconds;
use bytes::Bytes;
use hustings_core::error::Error;
use hustings_core::ids::{FunctionHash, NodeId, TaskId};
use hustings_core::proto::{Schedule, TaskSpec};
use hustings_core::state::command::FunctionSource;
use hustings_core::state::needs::THOUSANDTHS;
use hustings_core::task::Codec;
use hustings_core::task::Declaration;
use hustings_core::trace::TraceContext;
use pyo3::prelude::*;
use std::collections::BTreeMap;
use std::time::Duration;

/// Builds a schedule from its task, the encoded arguments and `pace`: the other fields of `Schedule` in `proto/`, as
/// JSON.
pub(super) fn parse_schedule(task: TaskSpec, pace: &str) -> PyResult<Schedule> {
    let schedule: Schedule = serde_json::from_str(pace)
        .map_err(|error| errors::config("schedule", format!("{pace}: {error}")))?;
    Ok(Schedule { task: Some(task), ..schedule })
}

/// Builds a function's source from two keyword arguments, of which exactly one must be given.
pub(super) fn function_source(
    reference: Option<String>,
    pickled: Option<&[u8]>,
) -> PyResult<FunctionSource> {
    match (reference, pickled) {
        (Some(text), None) => Ok(FunctionSource::Reference(text)),
        (None, Some(body)) => Ok(FunctionSource::Pickled(Bytes::copy_from_slice(body))),
        _ => {
            let problem = "give either `reference` (module:qualname) or `pickled`";
            Err(errors::config("function", problem))
        }
    }
}

pub(super) fn parse_codec(name: &str) -> PyResult<Codec> {
    match name {
        "json" => Ok(Codec::Json),
        "pickle" => Ok(Codec::Pickle),
        "safe" => Ok(Codec::Safe),
        other => {
            let problem = format!("{other:?} is not a codec; choose safe, json or pickle");
            Err(errors::config("codec", problem))
        }
    }
}

/// Converts amounts to thousandths, so that they add up exactly. The core checks their limits.
pub(super) fn parse_resources(resources: BTreeMap<String, f64>) -> PyResult<BTreeMap<String, u64>> {
    let amount = |(name, amount): (String, f64)| {
        if !amount.is_finite() || amount < 0.0 {
            let problem = format!("{name}={amount} is not an amount; give a number above 0");
            return Err(errors::config("resources", problem));
        }
        Ok((name, (amount * THOUSANDTHS as f64).round() as u64))
    };
    resources.into_iter().map(amount).collect()
}

pub(super) fn parse_hash(bytes: &[u8]) -> PyResult<FunctionHash> {
    FunctionHash::from_bytes(bytes).ok_or_else(|| {
        let problem = format!("{} bytes; use what `function` returned, 16 bytes", bytes.len());
        errors::config("hash", problem)
    })
}

pub(super) fn parse_id(bytes: &[u8]) -> PyResult<TaskId> {
    let id = TaskId::from_bytes(bytes).filter(|id| id.0 != 0);
    id.ok_or_else(|| {
        let problem = format!("{} bytes given; an id is a UUID's 16 bytes, not all 0", bytes.len());
        raise(Error::InvalidTaskId { problem })
    })
}

/// A `traceparent` as version 00; `None` if it must be ignored.
#[pyfunction]
pub(super) fn read_traceparent(text: &str) -> Option<String> {
    TraceContext::parse(text).map(|trace| trace.to_string())
}

pub(super) fn parse_node(field: &str, text: &str) -> PyResult<NodeId> {
    let id = (text.len() == 16).then(|| u64::from_str_radix(text, 16).ok()).flatten();
    id.filter(|id| *id != 0).map(NodeId).ok_or_else(|| {
        let problem = format!("{text:?} is not a node's id; ids have 16 hexadecimal digits");
        errors::config(field, problem)
    })
}

/// Reads a duration: seconds, a `timedelta`, or text such as `"15m"`.
pub(super) fn seconds(value: &Bound<'_, PyAny>) -> PyResult<f64> {
    value.extract().or_else(|_: PyErr| {
        let durations = value.py().import("hustings._base.durations")?;
        durations.call_method1("as_seconds", ("timeout", value))?.extract()
    })
}

pub(super) struct Seconds(pub f64);

impl FromPyObject<'_, '_> for Seconds {
    type Error = PyErr;

    fn extract(value: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        seconds(&value).map(Seconds)
    }
}

/// A timeout that must have an end.
pub(super) struct Timeout(pub Duration);

impl Timeout {
    pub(super) fn s(seconds: u64) -> Self {
        Timeout(Duration::from_secs(seconds))
    }
}

impl FromPyObject<'_, '_> for Timeout {
    type Error = PyErr;

    fn extract(value: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        parse_seconds("timeout", value.extract()?).map(Timeout)
    }
}

/// The options that a function declares, from fields of `TaskSpec` as JSON.
pub(super) fn parse_declaration(own: &str) -> PyResult<Declaration> {
    let own = serde_json::from_str(own).map_err(|error| error.to_string());
    own.and_then(Declaration::new).map_err(|problem| errors::config("own", problem))
}
