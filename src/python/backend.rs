//! The requests that a cluster of nodes and the cluster of `hustings.testing` answer in different ways.

use super::runtime::{Resident, SLICE, process};
use bytes::Bytes;
use hustings_core::error::Error;
use hustings_core::ids::{BlobRef, TaskId};
use hustings_core::proto::{
    CacheEntry, DescribeRequest, DescribeResponse, ExplainResponse, ListCacheRequest, ScheduleInfo,
    SendSignalResponse, Signal, StepsRequest, StepsResponse,
};
use hustings_core::values::Lease;
use hustings_core::values::uploads::Purpose;
use hustings_node::client::{
    Attachments, Client, Handle, ScheduleChange, SharedPart, TaskSpec, Upload,
};
use hustings_node::platform::spawn_on;
use pyo3::prelude::*;
use std::sync::Arc;
use std::time::Duration;

/// How long `Future.cancel` tries to reach a leader.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) type Native = Arc<Resident<Client>>;

/// The caller holds the GIL. A method releases it while it waits.
pub(super) trait Backend: Send + Sync {
    /// Runs all tasks that can begin, if that is up to the caller.
    fn run(&self) -> PyResult<()> {
        Ok(())
    }
    /// Advances a simulated clock until `is_over` returns true or the timeout has passed. False if there is none.
    fn advance(&self, _timeout: Option<Duration>, _is_over: &dyn Fn() -> bool) -> PyResult<bool> {
        Ok(false)
    }
    /// True if the client has every answer at once, and messages have no limit.
    fn is_inline(&self) -> bool {
        false
    }
    /// The object of `hustings.testing` that runs its tasks, until that is closed.
    fn driver(&self, _py: Python<'_>) -> Option<Py<PyAny>> {
        None
    }
    /// Explains the present state of a task.
    fn explain(&self, task: TaskId, timeout: Duration) -> PyResult<ExplainResponse>;
    fn describe(&self, request: DescribeRequest, timeout: Duration) -> PyResult<DescribeResponse>;

    /// Cancels tasks and returns the cancelled ones.
    fn cancel(&self, tasks: Vec<TaskId>, kill: bool, timeout: Duration) -> PyResult<Vec<TaskId>>;
    fn cancel_future(&self, handle: &Handle, kill: bool, waits: bool) -> PyResult<()>;
    /// Applies a change to a schedule.
    fn change_schedule(&self, change: ScheduleChange, timeout: Duration) -> PyResult<()>;
    /// All schedules, sorted by name.
    fn schedules(&self, name: String, timeout: Duration) -> PyResult<Vec<ScheduleInfo>>;
    fn list_cache(&self, page: ListCacheRequest, timeout: Duration) -> PyResult<Vec<CacheEntry>>;
    fn clear_cache(&self, name: String, timeout: Duration) -> PyResult<u64>;
    /// Writes to the journal of an attempt, or reads it.
    fn journal(&self, py: Python<'_>, request: &StepsRequest) -> PyResult<StepsResponse>;
    fn signal(&self, to: TaskId, sent: Signal, timeout: Duration) -> PyResult<SendSignalResponse>;
    /// Uploads a value for the next request; see [`Client::put_blob`].
    fn put_blob(&self, upload: Upload, purpose: Purpose) -> PyResult<()>;
    fn get_blob(&self, blob: BlobRef, task: TaskId) -> PyResult<Bytes>;
    fn share(&self, upload: Upload) -> PyResult<Arc<SharedPart>>;
    /// Uploads the arguments. Parts and the function were uploaded before, but are uploaded again if the request
    /// `is_final`.
    fn upload(&self, task: &TaskSpec, all: &Attachments, is_final: bool) -> PyResult<()>;
}

pub(super) struct Connected(pub Native);

impl Backend for Connected {
    fn describe(&self, request: DescribeRequest, timeout: Duration) -> PyResult<DescribeResponse> {
        self.0.ask(|client| async move { client.describe(request, timeout).await })
    }

    fn explain(&self, task: TaskId, timeout: Duration) -> PyResult<ExplainResponse> {
        self.0.ask(|client| async move { client.explain(task, timeout).await })
    }

    fn cancel(&self, tasks: Vec<TaskId>, kill: bool, timeout: Duration) -> PyResult<Vec<TaskId>> {
        self.0.ask(|client| async move { client.cancel(&tasks, kill, timeout).await })
    }

    fn cancel_future(&self, handle: &Handle, kill: bool, waits: bool) -> PyResult<()> {
        let id = handle.id();
        let cancel = |client: Native| async move {
            match client.cancel(&[id], kill, CANCEL_TIMEOUT).await {
                // This future receives the outcome too.
                Ok(_) | Err(Error::TaskNotFound { .. }) => Ok(()),
                Err(error) => Err(error),
            }
        };
        match waits {
            true => self.0.ask(cancel),
            false => {
                Python::attach(process).map(|it| drop(spawn_on(&it.handle, cancel(self.0.clone()))))
            }
        }
    }

    fn change_schedule(&self, change: ScheduleChange, timeout: Duration) -> PyResult<()> {
        self.0.ask(|client| async move { client.change_schedule(change, timeout).await })
    }

    fn schedules(&self, name: String, timeout: Duration) -> PyResult<Vec<ScheduleInfo>> {
        self.0.ask(|client| async move { client.schedules(&name, timeout).await })
    }

    fn list_cache(&self, page: ListCacheRequest, timeout: Duration) -> PyResult<Vec<CacheEntry>> {
        self.0.ask(|client| async move { client.list_cache(&page, timeout).await })
    }

    fn clear_cache(&self, name: String, timeout: Duration) -> PyResult<u64> {
        self.0.ask(|client| async move { client.clear_cache(&name, timeout).await })
    }

    fn journal(&self, py: Python<'_>, request: &StepsRequest) -> PyResult<StepsResponse> {
        self.0.check("client")?;
        let first = || self.0.call_journal(request, SLICE).map(|mut call| (call.wait(), call));
        if let Ok((mut waited, mut call)) = py.detach(first) {
            while let Ok(answer) = waited {
                if let Some(answer) = answer {
                    return Ok(answer);
                }
                py.check_signals()?;
                waited = py.detach(|| call.wait());
            }
        }
        let request = request.clone();
        self.0.ask(|client| async move { client.journal(request).await })
    }

    fn signal(&self, to: TaskId, sent: Signal, timeout: Duration) -> PyResult<SendSignalResponse> {
        self.0.ask(|client| async move { client.signal(to, sent, timeout).await })
    }

    fn put_blob(&self, upload: Upload, purpose: Purpose) -> PyResult<()> {
        self.0.ask(|client| async move { client.put_blob(&upload, purpose, Lease::ONCE).await })
    }

    fn get_blob(&self, blob: BlobRef, task: TaskId) -> PyResult<Bytes> {
        self.0.ask(|client| async move { client.get_blob(blob, task).await })
    }

    fn share(&self, upload: Upload) -> PyResult<Arc<SharedPart>> {
        self.0.ask(|client| async move { client.share(upload).await })
    }

    fn upload(&self, task: &TaskSpec, all: &Attachments, is_final: bool) -> PyResult<()> {
        if is_final {
            let (task, all) = (task.clone(), all.clone());
            return self.0.ask(|client| async move { client.upload_all(&task, &all).await });
        }
        all.values.iter().try_for_each(|upload| self.put_blob(upload.clone(), Purpose::Argument))
    }
}
