//! Describes an assignment to Python, as an `Attempt` of `_base/attempt.py`.

use super::buffers::Buffer;
use bytes::Bytes;
use hustings_core::ids::BlobRef;
use hustings_core::task::{Assignment, Codec};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyBytes, PyString};
use uuid::Uuid;

static CLASS: PyOnceLock<Py<PyAny>> = PyOnceLock::new();

/// The data of a run for Python. It owns its data, because the socket is read further while the task runs.
pub(super) struct Attempt<'py> {
    /// `bytes`, or another buffer.
    pub(super) payload: Bound<'py, PyAny>,
    pub(super) info: Bound<'py, PyAny>,
}

/// The role of a large value in its task.
#[derive(Clone, Copy)]
pub(super) enum Role {
    Arguments,
    Part,
    Input(Codec),
}

impl<'py> Attempt<'py> {
    /// An attempt in the process of its node, whose task has the contents of its large values.
    pub(super) fn new(py: Python<'py>, assignment: &Assignment, gpus: &str) -> PyResult<Self> {
        let spec = &assignment.spec;
        let payload = PyBytes::new(py, if spec.blob.is_none() { &spec.payload } else { &[] });
        let attempt = Attempt::with_values(
            py,
            assignment,
            payload,
            gpus,
            |blob, content, role| match role {
                Role::Arguments => Buffer::read_only(py, content.clone()),
                Role::Part => Buffer::writable(py, Some(blob), content),
                Role::Input(codec) => Buffer::of_result(py, (codec, Some(blob)), content),
            },
        )?;
        if let Some(bundle) = spec.bundle.as_ref().map(|bundle| &bundle.archive) {
            let content = Buffer::read_only(py, bundle.content.clone())?;
            attempt.info.setattr(intern!(py, "bundle"), (bundle.blob.id.to_string(), content))?;
        }
        Ok(attempt)
    }

    /// `large` returns the buffer of each large argument. It is called in the order of `TaskSpec::blobs`.
    pub(super) fn with_values(
        py: Python<'py>,
        assignment: &Assignment,
        payload: Bound<'py, PyBytes>,
        gpus: &str,
        mut large: impl FnMut(BlobRef, &Bytes, Role) -> PyResult<Bound<'py, PyAny>>,
    ) -> PyResult<Self> {
        let Assignment { spec, token, attempt, end_by_ms } = assignment;

        let mut text = Uuid::encode_buffer();
        let task_id = Uuid::from_u128(spec.id.0).hyphenated().encode_lower(&mut text);
        let seconds = |ms: u64| (ms > 0).then(|| ms as f64 / 1000.0);
        let info = CLASS.import(py, "hustings._base.attempt", "Attempt")?.call1((
            &*task_id,
            attempt,
            token.0,
            codec_name(py, spec.codec),
            seconds(spec.timeout_ms),
            seconds(*end_by_ms),
            spec.depth(),
            spec.django_priority,
            spec.has_rate(),
            spec.retries > 0,
            spec.concurrency,
            spec.workflow,
        ))?;
        info.setattr(intern!(py, "name"), &spec.function.name)?;
        if spec.has_stored_rules {
            info.setattr(intern!(py, "has_stored_rules"), true)?;
        }
        if !spec.function.parameters.is_empty() {
            info.setattr(intern!(py, "parameters"), &spec.function.parameters)?;
        }
        if let Some(dedup_key) = &spec.dedup_key {
            info.setattr(intern!(py, "key"), &dedup_key.key)?;
        }
        if let Some(trace) = &spec.trace {
            info.setattr(intern!(py, "traceparent"), trace.to_string())?;
        }
        let payload = match spec.own_blob() {
            Some(blob) => large(blob, &spec.payload, Role::Arguments)?,
            None => payload.into_any(),
        };
        if !spec.shared.is_empty() {
            let parts = spec.shared.iter().map(|part| large(part.blob, &part.content, Role::Part));
            info.setattr(intern!(py, "shared"), parts.collect::<PyResult<Vec<_>>>()?)?;
        }
        if !spec.inputs.is_empty() {
            let values =
                spec.inputs.iter().filter_map(|input| Some((input, input.value.as_ref()?)));
            let inputs = values.map(|(input, value)| {
                let body = match value.blob {
                    Some(blob) => large(blob, &value.body, Role::Input(value.codec))?,
                    None => PyBytes::new(py, &value.body).into_any(),
                };
                Ok((input.position, input.name.as_str(), codec_name(py, value.codec), body))
            });
            info.setattr(intern!(py, "inputs"), inputs.collect::<PyResult<Vec<_>>>()?)?;
        }
        if !gpus.is_empty() {
            info.setattr(intern!(py, "gpus"), gpus)?;
        }
        if let Some(call) = &spec.cache {
            info.setattr(intern!(py, "keyed_modules"), PyBytes::new(py, &call.modules))?;
            info.setattr(intern!(py, "keyed_files"), &call.files)?;
        }
        if spec.parent.as_ref().is_some_and(|parent| parent.is_workflow) {
            info.setattr(intern!(py, "is_child_of_workflow"), true)?;
        }
        if let Some(lineage) = &spec.lineage {
            let (first, journal) = (lineage.first.to_string(), lineage.journal.to_string());
            info.setattr(intern!(py, "first_id"), first)?;
            info.setattr(intern!(py, "journal_id"), journal)?;
            info.setattr(intern!(py, "cleanup_of"), lineage.cancelled.map(|id| id.to_string()))?;
            let is_replay = lineage.has_suspended || lineage.journal != spec.id;
            info.setattr(intern!(py, "is_replay"), is_replay)?;
            info.setattr(intern!(py, "is_forced"), lineage.is_forced)?;
            info.setattr(intern!(py, "scheduled_for_ms"), lineage.scheduled_for_ms)?;
        }
        Ok(Attempt { payload, info })
    }
}

pub(super) fn codec_name(py: Python<'_>, codec: Codec) -> &Bound<'_, PyString> {
    match codec {
        Codec::Json => intern!(py, "json"),
        Codec::Pickle => intern!(py, "pickle"),
        Codec::Safe => intern!(py, "safe"),
    }
}
