//! Reads the unfinished calls of a cluster, each with all that a replay needs without that cluster.

use super::client::Home;
use super::errors;
use bytes::Bytes;
use hustings_core::ids::{BlobRef, TaskId};
use hustings_core::proto::{self as pb, EntryState, Message, describe_request::Page, outcome};
use hustings_core::task::TaskSpec;
use pyo3::prelude::*;
use std::sync::Arc;
use std::time::Duration;

/// Larger arguments are downloaded only for a replay.
const MAX_BOUND_BYTES: u64 = 16 << 20;

/// An iterator over encoded `SavedCall`s.
#[pyclass(module = "hustings._core")]
pub(super) struct SavedCalls {
    home: Arc<Home>,
    timeout: Duration,
    calls: std::vec::IntoIter<pb::DescribeResponse>,
    next_page: Option<Page>,
}

fn invalid(text: String) -> PyErr {
    errors::config("check", text)
}

fn id_of(call: &pb::DescribeResponse) -> Bytes {
    call.info.as_ref().map(|info| info.task_id.clone()).unwrap_or_default()
}

impl SavedCalls {
    pub(super) fn new(home: Arc<Home>, timeout: Duration) -> Self {
        let next_page = Some(Page::TasksAfter(Bytes::new()));
        SavedCalls { home, timeout, calls: Default::default(), next_page }
    }

    fn read_page(&mut self, page: Page) -> PyResult<()> {
        let has_tasks = matches!(page, Page::TasksAfter(_));
        let request = pb::DescribeRequest { page: Some(page), ..Default::default() };
        let answer = self.home.backend.describe(request, self.timeout)?.page;
        let calls = answer.ok_or_else(|| invalid("the leader must run this release".into()))?.calls;
        self.next_page = match calls.last() {
            Some(last) if has_tasks => Some(Page::TasksAfter(id_of(last))),
            Some(last) => Some(Page::SchedulesAfter(last.schedule.clone())),
            None => has_tasks.then(|| Page::SchedulesAfter(String::new())),
        };
        self.calls = calls.into_iter();
        Ok(())
    }

    fn describe(&self, task_id: Bytes, entries: u32) -> PyResult<pb::DescribeResponse> {
        let request = pb::DescribeRequest { task_id, entries, ..Default::default() };
        self.home.backend.describe(request, self.timeout)
    }

    fn download(&self, value: &mut pb::Payload, task: TaskId) -> PyResult<()> {
        if let Some(blob) = value.blob.take() {
            let blob = BlobRef::from_proto(&blob).map_err(invalid)?;
            value.body = self.home.backend.get_blob(blob, task)?;
        }
        Ok(())
    }

    /// Adds the rest of a long journal, the large values and the outcomes of children. Returns why a part is missing.
    fn complete(&self, saved: &mut pb::SavedCall) -> PyResult<&'static str> {
        let call = saved.call.get_or_insert_default();
        let spec = TaskSpec::from_proto(call.task.clone().unwrap_or_default()).map_err(invalid)?;
        if spec.bundle.is_some() {
            return Ok("its code travels with it");
        } else if !call.has_arguments {
            return Ok("it has keep_arguments=False");
        } else if call.run.is_empty() {
            call.entries.clear();
            if spec.blobs().map(|blob| blob.size).sum::<u64>() > MAX_BOUND_BYTES {
                return Ok("its arguments exceed 16 MiB");
            }
        } else if call.entries.len() < call.entry_count as usize {
            let whole = self.describe(id_of(call), u32::MAX)?;
            if whole.run != call.run || whole.entries.len() < whole.entry_count as usize {
                return Ok("its journal changed while it was read");
            }
            call.entries = whole.entries;
        }
        for blob in spec.blobs() {
            saved.contents.push(self.home.backend.get_blob(blob, spec.id)?);
        }
        for entry in &mut call.entries {
            entry.value.iter_mut().try_for_each(|value| self.download(value, spec.id))?;
            let Some(child) = TaskId::from_bytes(&entry.child) else { continue };
            let found = self.describe(entry.child.clone(), 0)?;
            let Some(mut result) = found.outcome.and_then(|it| it.result) else {
                if entry.state() == EntryState::Child {
                    continue;
                }
                return Ok("the outcome of its child is not kept");
            };
            if let outcome::Result::Value(value) = &mut result {
                self.download(value, child)?;
            }
            let (task_id, attempts) = (entry.child.clone(), found.info.map_or(0, |it| it.attempt));
            saved.children.push(pb::Outcome {
                task_id,
                attempts,
                result: Some(result),
                ..Default::default()
            });
        }
        Ok("")
    }
}

#[pymethods]
impl SavedCalls {
    fn __iter__(slf: PyRef<'_, Self>) -> PyRef<'_, Self> {
        slf
    }

    fn __next__(&mut self) -> PyResult<Option<Vec<u8>>> {
        loop {
            let Some(call) = self.calls.next() else {
                let Some(page) = self.next_page.take() else { return Ok(None) };
                self.read_page(page)?;
                continue;
            };
            let (id, is_task) = (id_of(&call), call.schedule.is_empty());
            let mut saved = pb::SavedCall { call: Some(call), ..Default::default() };
            let gap = self.complete(&mut saved);
            // It has ended since its page was read, and its journal and its large values are gone.
            if !matches!(gap, Ok(""))
                && is_task
                && self.describe(id, 0)?.outcome.is_none_or(|it| it.result.is_some())
            {
                continue;
            }
            saved.gap = gap?.to_owned();
            return Ok(Some(saved.encode_to_vec()));
        }
    }
}
