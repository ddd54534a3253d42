//! The journal of a task for Python: its entries, and signals.

use super::arguments::parse_codec;
use super::attempt::codec_name;
use super::client::{Home, prepare_blob};
use super::errors::{self, raise};
use bytes::Bytes;
use hustings_core::error::Error;
use hustings_core::ids::{BlobRef, TaskId};
use hustings_core::proto::{self as pb, EntryState, StepsRequest};
use hustings_core::task::{Codec, id_bytes};
use hustings_core::values::uploads::Purpose;
use hustings_node::client::Upload;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString};
use std::sync::Arc;
use std::time::Duration;

/// A codec and a value in it.
pub(super) type Encoded<'py> = (String, Bound<'py, PyBytes>);
/// Key, number, name and position of a call; its state; its value; and in milliseconds the length of a sleep or wait,
/// or when the call was cancelled.
pub(super) type Written<'py> =
    ((Bytes, u32, String, u64), String, Option<Encoded<'py>>, Option<u64>);
/// The fields of `Blame` in `proto/`.
pub(super) type Blamed = (Bytes, Bytes, Bytes);
/// `live`, `replaced` or `cleans_up`, as the attempt stands; entries; and whether its children are identified by value.
pub(super) type Answer = (&'static str, Vec<JournalEntry>, u8);

/// A step, a sleep or a wait, as the cluster has it.
#[pyclass(frozen, module = "hustings._core")]
pub(super) struct JournalEntry {
    home: Arc<Home>,
    task: TaskId,
    value: Option<pb::Payload>,
    /// Empty for a step that is known by its number.
    #[pyo3(get)]
    key: Bytes,
    #[pyo3(get)]
    number: u32,
    #[pyo3(get)]
    name: String,
    #[pyo3(get)]
    position: u64,
    #[pyo3(get)]
    order: u32,
    #[pyo3(get)]
    cancelled_ms: u64,
    #[pyo3(get)]
    call: Bytes,
    #[pyo3(get)]
    child: Bytes,
    #[pyo3(get)]
    is_cleaning_up: bool,
    #[pyo3(get)]
    code_versions: Vec<u64>,
    /// The time that is left of an open sleep or wait.
    #[pyo3(get)]
    left_ms: Option<u64>,
    /// Steps that have ended are `returned` or `raised`.
    #[pyo3(get)]
    state: &'static str,
}

impl JournalEntry {
    pub(super) fn new(home: Arc<Home>, task: TaskId, entry: pb::StepResult) -> Self {
        let step = if entry.raised { "raised" } else { "returned" };
        JournalEntry {
            home,
            task,
            state: if entry.state() == EntryState::Unspecified {
                step
            } else {
                entry.state().into()
            },
            value: entry.value,
            key: entry.key,
            number: entry.number,
            name: entry.name,
            position: entry.position,
            order: entry.order,
            cancelled_ms: entry.cancelled_ms,
            call: entry.call,
            child: entry.child,
            is_cleaning_up: entry.is_cleaning_up,
            code_versions: entry.code_versions,
            left_ms: entry.until_ms,
        }
    }

    fn value(&self) -> PyResult<&pb::Payload> {
        let missing = || errors::config("step", "the answer has no value");
        self.value.as_ref().ok_or_else(missing)
    }
}

#[pymethods]
impl JournalEntry {
    #[getter]
    fn codec<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyString>> {
        let codec = Codec::from_proto(self.value()?.codec);
        let codec = codec.map_err(|text| errors::config("step", text))?;
        Ok(codec_name(py, codec).clone())
    }

    /// The encoded value; downloaded if it is large.
    fn body<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyBytes>> {
        let value = self.value()?;
        let Some(blob) = &value.blob else { return Ok(PyBytes::new(py, &value.body)) };
        let blob = BlobRef::from_proto(blob);
        let blob = blob.map_err(|text| errors::config("step", text))?;
        Ok(PyBytes::new(py, &self.home.backend.get_blob(blob, self.task)?))
    }
}

/// Writes an entry or the blame of an attempt; without either, reads all entries.
pub(super) fn ask(
    py: Python<'_>,
    home: &Arc<Home>,
    (task, token): (TaskId, u64),
    (entry, blame): (Option<Written<'_>>, Option<Blamed>),
) -> PyResult<Answer> {
    let (store, upload) = entry.map(|entry| to_proto(py, home, entry)).transpose()?.unzip();
    let blame = blame.map(|(entries, caught_children, blamed_children)| pb::Blame {
        entries,
        caught_children,
        blamed_children,
    });
    let task_id = id_bytes(task.to_bytes());
    let request = StepsRequest { task_id, token, store, blame, ..StepsRequest::default() };
    let (status, entries, last) = send(py, home, task, request, upload.flatten().as_ref())?;
    let digests = if last.stable_digests { 2 } else { last.children_by_value.into() };
    Ok((status, entries, digests))
}

/// Sends a request until it is answered completely. Returns how the attempt stands, the entries, and the rest of the
/// last answer.
pub(super) fn send(
    py: Python<'_>,
    home: &Arc<Home>,
    task: TaskId,
    mut request: StepsRequest,
    upload: Option<&Upload>,
) -> PyResult<(&'static str, Vec<JournalEntry>, pb::StepsResponse)> {
    let mut entries = Vec::new();
    loop {
        if let Some(upload) = upload {
            home.backend.put_blob(upload.clone(), Purpose::Result(None))?;
        }
        let mut answer = home.backend.journal(py, &request)?;
        if answer.missing_blob {
            continue;
        }
        if answer.replaced {
            return Ok((
                if answer.cleans_up { "cleans_up" } else { "replaced" },
                Vec::new(),
                answer,
            ));
        }
        let stored = std::mem::take(&mut answer.steps).into_iter();
        entries.extend(stored.map(|entry| JournalEntry::new(home.clone(), task, entry)));
        let Some(last) = entries.last().filter(|_| answer.more) else {
            return Ok(("live", entries, answer));
        };
        (request.from, request.after_key) = (last.number + 1, last.key.clone());
    }
}

/// Sends a signal. Returns false if its task has ended.
pub(super) fn signal(
    py: Python<'_>,
    home: &Arc<Home>,
    task: TaskId,
    (signal_id, has_own_id, name, value): (Bytes, bool, String, Encoded<'_>),
    timeout: Duration,
) -> PyResult<bool> {
    let (value, upload) = payload(py, home, value)?;
    let signal =
        pb::Signal { signal_id, has_own_id, name, value: Some(value), ..Default::default() };
    loop {
        if let Some(upload) = &upload {
            home.backend.put_blob(upload.clone(), Purpose::Argument)?;
        }
        let answer = home.backend.signal(task, signal.clone(), timeout)?;
        if answer.unknown {
            return Err(raise(Error::TaskNotFound { task: task.to_string() }));
        }
        if !answer.missing_blob {
            return Ok(!answer.finished);
        }
    }
}

pub(super) fn to_proto(
    py: Python<'_>,
    home: &Arc<Home>,
    ((key, number, name, position), state, value, ms): Written<'_>,
) -> PyResult<(pb::StepResult, Option<Upload>)> {
    let (value, upload) = value.map(|value| payload(py, home, value)).transpose()?.unzip();
    let mut entry = pb::StepResult { key, number, name, position, value, ..Default::default() };
    match state.parse().ok() {
        None => entry.raised = state == "raised",
        Some(state @ EntryState::Cancelled) => {
            (entry.state, entry.cancelled_ms) = (state.into(), ms.unwrap_or_default());
        }
        Some(state) => (entry.state, entry.until_ms) = (state.into(), ms),
    }
    Ok((entry, upload.flatten()))
}

fn payload(
    py: Python<'_>,
    home: &Arc<Home>,
    (codec, body): Encoded<'_>,
) -> PyResult<(pb::Payload, Option<Upload>)> {
    let codec = parse_codec(&codec)?.to_proto();
    let mut value = pb::Payload { codec, ..Default::default() };
    let is_large = body.as_bytes().len() > home.client.payload_limit();
    let upload = if is_large { Some(prepare_blob(py, home, body.extract()?, false)) } else { None };
    match &upload {
        Some(upload) => value.blob = Some(upload.blob.to_proto()),
        None => value.body = Bytes::copy_from_slice(body.as_bytes()),
    }
    Ok((value, upload))
}
