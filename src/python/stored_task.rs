//! The call of a task as the cluster stores it, for decoding or running it in a client.

use super::arguments::parse_id;
use super::attempt::Attempt;
use super::buffers::Buffer;
use super::client::Home;
use super::errors;
use super::future::Future;
use super::journal::JournalEntry;
use bytes::Bytes;
use hustings_core::ids::{BlobRef, FunctionHash};
use hustings_core::messages::Assignment;
use hustings_core::proto::{self as pb, Message, function::Source};
use hustings_core::task::TaskSpec;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use std::sync::Arc;

#[pyclass(frozen, module = "hustings._core")]
pub(super) struct StoredTask {
    home: Arc<Home>,
    assignment: Assignment,
    stored: pb::DescribeResponse,
    /// The rest of a saved call.
    saved: pb::SavedCall,
}

impl StoredTask {
    /// `None` if its arguments are not kept.
    pub(super) fn new(home: Arc<Home>, mut stored: pb::DescribeResponse) -> Option<Self> {
        let (task, info) =
            (stored.task.take().filter(|_| stored.has_arguments), stored.info.as_ref()?);
        let attempt = info.attempt.saturating_sub(info.unstarted);
        let spec = TaskSpec::from_proto(task?).ok()?.into();
        let assignment = Assignment { spec, token: Default::default(), attempt, end_by_ms: 0 };
        Some(StoredTask { home, assignment, stored, saved: Default::default() })
    }

    pub(super) fn load(home: Arc<Home>, encoded: Bytes) -> Option<Self> {
        let mut saved = pb::SavedCall::decode(encoded).ok()?;
        let call = pb::DescribeResponse { has_arguments: true, ..saved.call.take()? };
        saved.children.sort_by(|a, b| a.task_id.cmp(&b.task_id));
        Some(StoredTask { saved, ..Self::new(home, call)? })
    }

    fn download(&self, blob: BlobRef) -> PyResult<Bytes> {
        match self.assignment.spec.blobs().zip(&self.saved.contents).find(|(it, _)| *it == blob) {
            Some((_, content)) => Ok(content.clone()),
            None => self.home.backend.get_blob(blob, self.assignment.spec.id),
        }
    }
}

#[pymethods]
impl StoredTask {
    /// Its id, its function, the name of its schedule, why a saved call is incomplete, and whether a client has sent
    /// the function.
    fn heading(&self) -> (String, &str, &str, &str, bool) {
        let spec = &self.assignment.spec;
        let is_sent = spec.function.hash != FunctionHash(0);
        (spec.id.to_string(), &spec.function.name, &self.stored.schedule, &self.saved.gap, is_sent)
    }

    /// The signatures that nodes had registered for its function.
    #[getter]
    fn signatures(&self) -> Vec<String> {
        self.stored.signatures.clone()
    }

    #[getter]
    fn unread_signals(&self) -> u32 {
        self.stored.signal_count
    }

    /// The future of a child of a saved call. No cluster is asked for it.
    fn future(&self, task_id: &[u8]) -> PyResult<Future> {
        let (client, children) = (&self.home.client, &self.saved.children);
        let handle = client.future(parse_id(task_id)?).map_err(errors::raise)?;
        client.take_wishes();
        let at = children.binary_search_by(|child| child.task_id[..].cmp(task_id)).ok();
        let outcomes = Vec::from_iter(at.map(|at| children[at].clone()));
        client.hear(Default::default(), pb::OutcomesResponse { outcomes, ..Default::default() });
        Ok(Future::by_id(handle, self.home.clone()))
    }

    /// Bytes of its large arguments and of a large function.
    #[getter]
    fn large_bytes(&self) -> u64 {
        let spec = &self.assignment.spec;
        let own = spec.blobs().take(spec.argument_blobs()).map(|blob| blob.size);
        match self.stored.function.as_ref().and_then(|it| it.source.as_ref()) {
            Some(Source::Stored(blob)) => own.sum::<u64>() + blob.size,
            _ => own.sum(),
        }
    }

    /// Downloads the arguments. Returns them with an `Attempt`, as a runner gets both.
    fn call<'py>(&self, py: Python<'py>) -> PyResult<(Bound<'py, PyAny>, Bound<'py, PyAny>)> {
        let payload = PyBytes::new(py, &self.assignment.spec.payload);
        let large = |blob, _: &Bytes, _| Buffer::writable(py, Some(blob), &self.download(blob)?);
        let Attempt { payload, info } =
            Attempt::with_values(py, &self.assignment, payload, "", large)?;
        Ok((payload, info))
    }

    /// The reference or the pickle of its function; neither if nodes have registered it.
    fn source(&self) -> PyResult<(Option<String>, Option<Bytes>)> {
        Ok(match self.stored.function.clone().and_then(|it| it.source) {
            Some(Source::Reference(text)) => (Some(text), None),
            Some(Source::Pickled(body)) => (None, Some(body)),
            Some(Source::Stored(blob)) => {
                let blob =
                    BlobRef::from_proto(&blob).map_err(|text| errors::config("function", text))?;
                (None, Some(self.download(blob)?))
            }
            None => (None, None),
        })
    }

    /// The id of its workflow's run, whether that has stable digests, the entries, and its feature level.
    fn journal(&self) -> (Bytes, bool, Vec<JournalEntry>, u32) {
        let (stored, task) = (&self.stored, self.assignment.spec.id);
        let entries =
            stored.entries.iter().map(|it| JournalEntry::new(self.home.clone(), task, it.clone()));
        (stored.run.clone(), stored.stable_digests, entries.collect(), stored.run_level)
    }
}
