//! The results of a task's steps for Python.

use super::arguments::parse_codec;
use super::client::{Home, prepare_blob, put_blob};
use super::errors;
use super::runner::codec_name;
use super::runtime::process;
use bytes::Bytes;
use hustings_core::error::Error;
use hustings_core::ids::{BlobRef, TaskId};
use hustings_core::proto::{self as pb, StepsRequest};
use hustings_core::task::{Codec, id_bytes};
use hustings_core::values::uploads::Purpose;
use hustings_node::client::Upload;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString};
use std::sync::Arc;
use std::time::Duration;

/// Number, function name, codec and encoded result of a step, and whether that describes an exception.
pub(super) type Finished<'py> = (u32, String, String, Bound<'py, PyBytes>, bool);

/// A stored result.
#[pyclass(frozen, module = "hustings._core")]
pub(super) struct StepResult {
    home: Arc<Home>,
    task: TaskId,
    step: pb::StepResult,
}

impl StepResult {
    fn value(&self, py: Python<'_>) -> PyResult<&pb::Payload> {
        let missing = || errors::raise(py, Error::config("step", "the answer has no value"));
        self.step.value.as_ref().ok_or_else(missing)
    }
}

#[pymethods]
impl StepResult {
    #[getter]
    fn number(&self) -> u32 {
        self.step.number
    }

    #[getter]
    fn name(&self) -> &str {
        &self.step.name
    }

    #[getter]
    fn raised(&self) -> bool {
        self.step.raised
    }

    #[getter]
    fn codec<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyString>> {
        let codec = Codec::from_proto(self.value(py)?.codec);
        let codec = codec.map_err(|text| errors::raise(py, Error::config("step", text)))?;
        Ok(codec_name(py, codec).clone())
    }

    /// The encoded result; downloaded if it is large.
    fn body<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyBytes>> {
        let value = self.value(py)?;
        let Some(blob) = &value.blob else { return Ok(PyBytes::new(py, &value.body)) };
        let blob = BlobRef::from_proto(blob);
        let blob = blob.map_err(|text| errors::raise(py, Error::config("step", text)))?;
        let (home, task) = (self.home.clone(), self.task);
        let body =
            process(py)?.block_on(py, async move { home.client.get_blob(blob, task).await })?;
        Ok(PyBytes::new(py, &body))
    }
}

/// Stores the result of a step, or reads all that earlier attempts stored. Returns `None` if the attempt was replaced.
pub(super) fn ask(
    py: Python<'_>,
    home: &Arc<Home>,
    (task, token): (TaskId, u64),
    store: Option<Finished<'_>>,
    timeout: Duration,
) -> PyResult<Option<Vec<StepResult>>> {
    let (store, upload) = store.map(|finished| to_proto(py, home, finished)).transpose()?.unzip();
    let task_id = id_bytes(task.to_bytes());
    let mut request = StepsRequest { task_id, token, store, from: 0 };
    let mut steps = Vec::new();
    loop {
        if let Some(Some(upload)) = &upload {
            put_blob(py, home, upload.clone(), Purpose::Result(None))?;
        }
        let answer = match &home.inline {
            Some(inline) => {
                inline.steps(request.clone()).map_err(|error| errors::raise(py, error))?
            }
            None => {
                let (home, request) = (home.clone(), request.clone());
                let asked = async move { home.client.steps(request, timeout).await };
                process(py)?.block_on(py, asked)?
            }
        };
        if answer.missing_blob {
            continue;
        }
        if answer.replaced {
            return Ok(None);
        }
        let told =
            answer.steps.into_iter().map(|step| StepResult { home: home.clone(), task, step });
        steps.extend(told);
        match steps.last() {
            Some(last) if answer.more => request.from = last.step.number + 1,
            _ => return Ok(Some(steps)),
        }
    }
}

fn to_proto(
    py: Python<'_>,
    home: &Arc<Home>,
    (number, name, codec, body, raised): Finished<'_>,
) -> PyResult<(pb::StepResult, Option<Upload>)> {
    let codec = parse_codec(py, &codec)?.to_proto();
    let mut value = pb::Payload { codec, ..Default::default() };
    let is_large = body.as_bytes().len() > home.client.payload_limit() && home.inline.is_none();
    let upload = if is_large { Some(prepare_blob(py, home, body.extract()?)) } else { None };
    match &upload {
        Some(upload) => value.blob = Some(upload.blob.to_proto()),
        None => value.body = Bytes::copy_from_slice(body.as_bytes()),
    }
    Ok((pb::StepResult { number, name, value: Some(value), raised }, upload))
}
