//! Converts protobuf messages to Python dicts, mostly through the views of `json`. Records bypass JSON, since a
//! simulation has millions.

use super::attempt::codec_name;
use hustings_core::load::Load;
use hustings_core::record::Fields;
use hustings_core::state::output;
use hustings_core::task::Codec;
use hustings_node::client::json::{self, Event, View, seconds};
use hustings_node::client::messages::{
    ExplainResponse, FailedTask, Record, ScheduleInfo, fact, outcome,
};
use hustings_node::client::words::{condense, node_text, number, task_text};
use hustings_sim::world::Row;
use pyo3::IntoPyObjectExt;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::PyString;
use pyo3::types::{PyBytes, PyDict};
use serde_json::Value;

/// A dict. A key without a value is a field of the source.
macro_rules! dict {
    ($py:ident, $source:tt => { $($key:ident $(: $value:expr)?,)+ }) => {{
        let dict = pyo3::types::PyDict::new($py);
        $(dict.set_item(pyo3::intern!($py, stringify!($key)), dict!($($value,)? &$source.$key))?;)+
        dict
    }};
    ($value:expr $(, $($_field:tt)*)?) => { $value };
}
pub(super) use dict;

pub(super) type Dict<'py> = Bound<'py, PyDict>;

/// A schedule and its state.
pub(super) fn schedule_dict<'py>(py: Python<'py>, told: &ScheduleInfo) -> PyResult<Dict<'py>> {
    let schedule = told.schedule.clone().unwrap_or_default();
    let function = schedule.task.as_ref().map(|task| task.function_name.as_str());
    Ok(dict!(py, told => {
        name: &schedule.name,
        function: function,
        every_ms: schedule.every_ms,
        cron: &schedule.cron,
        timezone: &schedule.timezone,
        catch_up: schedule.catch_up,
        overlap: schedule.overlap,
        call_digest: schedule.task.as_ref().map(|task| PyBytes::new(py, &task.call_digest)),
        declared: schedule.declared_ms > 0,
        undeclared, is_ahead, paused, next_ms, last_ms,
        last_run: task_text(&told.last_run),
        runs, skipped,
    }))
}

/// The argument of a user's score function.
pub(super) fn load_dict<'py>(py: Python<'py>, load: &Load) -> PyResult<Dict<'py>> {
    Ok(dict!(py, load => {
        cpu_available, memory_available, uptime_s, cpu_percent, available_mb, synthetic,
    }))
}

/// A history record.
fn record_dict<'py>(py: Python<'py>, row: &Record) -> PyResult<Dict<'py>> {
    let event = Event::of(row);
    Ok(dict!(py, event => {
        seq, at_us, node, node_name, kind, term, subject, score, rank, task_id, attempt, value,
        detail, cause, name, groups,
    }))
}

/// Returns the typed fields of a row that has only its text.
#[pyfunction]
pub(super) fn event_fields<'py>(py: Python<'py>, kind: &str, detail: &str) -> PyResult<Dict<'py>> {
    with_fields(PyDict::new(py), &Fields::from_text(kind, detail))
}

fn with_fields<'py>(row: Dict<'py>, fields: &Fields) -> PyResult<Dict<'py>> {
    let py = row.py();
    row.set_item(intern!(py, "cause"), fields.cause.as_str())?;
    row.set_item(intern!(py, "name"), &fields.name)?;
    row.set_item(intern!(py, "groups"), &fields.groups)?;
    Ok(row)
}

/// History records. With `condensed`, similar ones are merged and have an additional field `count`.
pub(super) fn record_dicts<'py>(
    py: Python<'py>,
    rows: &[Record],
    condensed: bool,
) -> PyResult<Vec<Dict<'py>>> {
    if !condensed {
        return rows.iter().map(|row| record_dict(py, row)).collect();
    }
    let counted = |(row, count): (&Record, u64)| {
        let dict = record_dict(py, row)?;
        dict.set_item(intern!(py, "count"), count)?;
        Ok(dict)
    };
    condense(rows).into_iter().map(counted).collect()
}

/// A record of a simulated history, with the same fields.
pub(super) fn row_dict<'py>(py: Python<'py>, seq: u64, row: &Row) -> PyResult<Dict<'py>> {
    let record = &row.record;
    let dict = dict!(py, record => {
        seq: seq,
        at_us: row.at_us,
        node: node_text(row.node.0).unwrap_or_default(),
        node_name: &*row.name,
        kind: record.kind.into_str(),
        term,
        subject: node_text(record.subject.0),
        score: number(record.score),
        rank,
        task_id: record.task.map(|task| task.to_string()),
        attempt,
        value: number(record.value),
        detail,
    });
    with_fields(dict, &record.fields)
}

pub(super) fn failed_dict<'py>(py: Python<'py>, failed: &FailedTask) -> PyResult<Dict<'py>> {
    let (task, outcome) = (failed.task.clone().unwrap_or_default(), failed.outcome.as_ref());
    let result = outcome.and_then(|outcome| outcome.result.as_ref());
    let failure = match result {
        Some(outcome::Result::Failure(failure)) => Some(failure),
        _ => None,
    };
    let output = outcome.map(|outcome| output::readable(&outcome.output));
    let parts = task.shared.iter().filter_map(|part| part.blob.as_ref());
    let blobs = task.blob.as_deref().into_iter().chain(parts);
    Ok(dict!(py, failed => {
        task_id: task_text(&task.task_id),
        function: &task.function_name,
        error,
        type: failure.map(|failure| &failure.type_name),
        message: failure.map(|failure| &failure.message),
        traceback: failure.map_or("", |failure| failure.traceback.as_str()),
        output: output.unwrap_or_default(),
        node: (!failed.node_name.is_empty()).then_some(&failed.node_name),
        attempts: outcome.map_or(0, |outcome| outcome.attempts),
        key: (!task.key.is_empty()).then_some(&task.key),
        client: (!failed.client.is_empty()).then_some(&failed.client),
        limit_key: task.limit.as_ref().map(|limit| &limit.key),
        text_id: (!task.text_id.is_empty()).then_some(&task.text_id),
        submitted_at: seconds(failed.submitted_ms),
        failed_at: seconds(failed.finished_ms),
        retried_as: task_text(&failed.retried_as),
        retry_of: task_text(&task.renews),
        has_arguments,
        codec: Codec::from_proto(task.codec).ok().map(|codec| codec_name(py, codec)),
        payload: PyBytes::new(py, &task.payload),
        blob_bytes: task.blob.as_ref().map_or(0, |blob| blob.size),
        blobs: Vec::from_iter(blobs.map(|blob| (PyBytes::new(py, &blob.id), blob.size))),
    }))
}

pub(super) fn explanation_dict<'py>(
    py: Python<'py>,
    told: &ExplainResponse,
) -> PyResult<Dict<'py>> {
    let dict = from_json(py, &json::explanation(told))?;
    // JSON has no infinite numbers.
    for fact in &told.facts {
        if let Some(fact::Value::Number(number)) = &fact.value {
            dict.get_item("facts")?.set_item(&fact.name, number)?;
        }
    }
    Ok(dict.cast_into::<PyDict>()?)
}

/// A status or a task, which Python gets as a dict.
pub(super) struct Json(pub Value);

impl<'py> IntoPyObject<'py> for Json {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        from_json(py, &self.0)
    }
}

fn from_json<'py>(py: Python<'py>, value: &Value) -> PyResult<Bound<'py, PyAny>> {
    match value {
        Value::Null => Ok(py.None().into_bound(py)),
        Value::Bool(flag) => flag.into_bound_py_any(py),
        Value::Number(number) => match number.as_u64() {
            Some(whole) => whole.into_bound_py_any(py),
            None => number.as_f64().into_bound_py_any(py),
        },
        Value::String(text) => text.into_bound_py_any(py),
        Value::Array(items) => {
            let items = items.iter().map(|item| from_json(py, item));
            items.collect::<PyResult<Vec<_>>>()?.into_bound_py_any(py)
        }
        Value::Object(fields) => {
            let dict = PyDict::new(py);
            for (name, value) in fields {
                dict.set_item(PyString::intern(py, name), from_json(py, value)?)?;
            }
            Ok(dict.into_any())
        }
    }
}
