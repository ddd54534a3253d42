//! The values that a task refers to. The client keeps them until the task is accepted, and uploads those that the
//! cluster has dropped meanwhile.

use super::blobs::{PATIENCE, Upload};
use super::handle::Handle;
use super::parts::SharedPart;
use super::{Client, Shared};
use crate::content::naming::name;
use crate::platform::lock;
use crate::proto::TaskSpec;
use bytes::Bytes;
use hustings_core::client::{self, Event, Settled, hash_of};
use hustings_core::error::{Error, Result};
use hustings_core::ids::{BlobRef, TaskId};
use hustings_core::values::Lease;
use hustings_core::values::uploads::Purpose;
use std::sync::Arc;
use std::time::Duration;

/// Values that are uploaded again stay cached, since the uploads for one task may take longer than a claim lasts.
const AGAIN: Lease = Lease { cache_ms: 60_000, ..Lease::PATIENT };
/// Pause before an upload is tried again.
const RETRY: Duration = Duration::from_millis(100);

#[derive(Clone, Default)]
pub struct Attachments {
    /// The arguments if they are large, and large values of inputs.
    pub values: Vec<Upload>,
    pub parts: Vec<Arc<SharedPart>>,
    /// The tasks that the task waits for.
    pub inputs: Vec<Arc<Handle>>,
}

impl client::Attachments for Attachments {
    fn bytes(&self) -> usize {
        self.values.iter().map(|value| value.content.len()).sum()
    }

    fn inputs(&self) -> impl Iterator<Item = (TaskId, Option<&Settled>)> {
        self.inputs.iter().map(|handle| {
            let is_complete = handle.has_content();
            (handle.task(), handle.settled().filter(|_| is_complete))
        })
    }

    fn add_value(&mut self, blob: Option<BlobRef>, content: Bytes) -> BlobRef {
        let blob = blob.unwrap_or_else(|| name(&content));
        self.values.push(Upload { blob, content });
        blob
    }
}

impl Client {
    /// Uploads all values of a task and its function, even those that were uploaded before.
    pub async fn upload_all(&self, task: &TaskSpec, attachments: &Attachments) -> Result<()> {
        for (upload, lease) in self.shared.uploads_of(task, attachments) {
            self.shared.upload(&upload, (Purpose::Argument, lease), PATIENCE).await?;
        }
        Ok(())
    }
}

impl Shared {
    fn uploads_of(&self, task: &TaskSpec, attachments: &Attachments) -> Vec<(Upload, Lease)> {
        let function = hash_of(task).and_then(|hash| self.large_functions.get(hash));
        let values = function.into_iter().chain(attachments.values.iter().cloned());
        let parts = attachments
            .parts
            .iter()
            .map(|part| (part.upload.clone(), Lease { cache_ms: part.lease.cache_ms, ..AGAIN }));
        values.map(|value| (value, AGAIN)).chain(parts).collect()
    }

    /// The uploads of a task that still waits for them.
    fn awaited_uploads(&self, id: TaskId) -> Option<Vec<(Upload, Lease)>> {
        let state = lock(&self.state);
        let (task, attachments) = state.session.uploading(id)?;
        Some(self.uploads_of(task, attachments.unwrap_or(&Attachments::default())))
    }
}

/// Uploads the values of a task that was refused for lack of one, and sends the task again. Waits for a leader and for
/// room as long as the task is wanted.
pub(super) async fn upload_again(shared: Arc<Shared>, id: TaskId) {
    // One task at a time: many may share a part, and only the first has to send it.
    let _turn = shared.uploading_again.lock().await;
    let mut done = 0;
    let result = 'attempt: loop {
        let Some(uploads) = shared.awaited_uploads(id) else { return };
        for (upload, lease) in uploads.iter().skip(done) {
            match shared.upload(upload, (Purpose::Argument, *lease), Duration::ZERO).await {
                Ok(()) => done += 1,
                Err(Error::QueueFull { .. } | Error::NoQuorum { .. }) => {
                    tokio::time::sleep(RETRY).await;
                    continue 'attempt;
                }
                failed => break 'attempt failed,
            }
        }
        break Ok(());
    };
    shared.handle(Event::Uploaded { task: id, result });
}
