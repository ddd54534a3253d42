//! The requests of a workflow to its journal, for Python.

use super::client::Home;
use super::errors;
use super::journal::{self, JournalEntry, Written};
use bytes::Bytes;
use hustings_core::ids::TaskId;
use hustings_core::messages::Progress;
use hustings_core::proto as pb;
use hustings_core::task::id_bytes;
use pyo3::prelude::*;
use std::sync::Arc;

/// The fields of `WorkflowStatus` in `proto/`, with `stable_digests`, `code_version` and `is_stopping` of its response.
/// The retries are JSON.
type Status = (Bytes, u32, u64, String, bool, u64, bool, u32, u64, bool);
pub(super) type Answer = (&'static str, Vec<JournalEntry>, Option<Status>);

/// The fields of `WorkflowChange` in `proto/`, and `suspends` of its request.
#[derive(FromPyObject)]
pub(super) struct Change<'py> {
    /// The options of the function, as JSON. Only those for retries count.
    begin: Option<String>,
    seen: u32,
    /// Each with the description of its call.
    entries: Vec<(Written<'py>, Bytes)>,
    awaited: Bytes,
    is_busy: bool,
    before_cancel: bool,
    progress: Option<(f64, f64, String)>,
    difference: String,
    repeated: Bytes,
    has_compensated: bool,
    handler_calls: Bytes,
    unread: Bytes,
    joined: Bytes,
    suspends: bool,
}

pub(super) fn ask(
    py: Python<'_>,
    home: &Arc<Home>,
    (task, token): (TaskId, u64),
    change: Change<'_>,
) -> PyResult<Answer> {
    let (mut entries, mut upload) = (Vec::new(), None);
    for (written, call) in change.entries {
        let (entry, large) = journal::to_proto(py, home, written)?;
        entries.push(pb::StepResult { call, ..entry });
        upload = upload.or(large);
    }
    let begin = change.begin.as_deref().map(serde_json::from_str).transpose();
    let workflow = Some(pb::WorkflowChange {
        begin: begin.map_err(|error| errors::config("begin", error.to_string()))?,
        seen: change.seen,
        entries,
        awaited: change.awaited,
        is_busy: change.is_busy,
        before_cancel: change.before_cancel,
        progress: change
            .progress
            .map(|(done, total, note)| Progress { done, total, note }.into_proto()),
        difference: change.difference,
        repeated: change.repeated,
        has_compensated: change.has_compensated,
        handler_calls: change.handler_calls,
        unread: change.unread,
        joined: change.joined,
    });
    let (task_id, suspends) = (id_bytes(task.to_bytes()), change.suspends);
    let request = pb::StepsRequest { task_id, token, workflow, suspends, ..Default::default() };
    let (standing, entries, last) = journal::send(py, home, task, request, upload.as_ref())?;
    let status = last.workflow.map(|status| {
        (
            status.run,
            status.next_order,
            status.now_ms,
            serde_json::to_string(&status.retries.unwrap_or_default()).unwrap_or_default(),
            status.is_sent,
            status.cleanup_grace_ms,
            last.stable_digests,
            status.run_level,
            last.code_version,
            last.is_stopping,
        )
    });
    Ok((standing, entries, status))
}
