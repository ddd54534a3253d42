//! The values that a task refers to. The client keeps them until the task is accepted, and supplies those that the
//! cluster has dropped meanwhile.

use super::blobs::{PATIENCE, Upload};
use super::exchange::settle_all;
use super::handle::{Handle, Settled};
use super::parts::{CACHED, SharedPart};
use super::table::{Stage, hash_of};
use super::{Client, Shared};
use crate::platform::lock;
use crate::proto::TaskSpec;
use hustings_core::error::{Error, Result};
use hustings_core::ids::TaskId;
use hustings_core::state::command::{Outcome, Payload};
use hustings_core::values::Lease;
use hustings_core::values::uploads::Purpose;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Bytes of the values of inputs that a task may carry itself. Further ones are uploaded.
const CARRIED_BYTES: usize = 256 << 10;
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

/// Whether a client can supply an input that the cluster does not know.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Supply {
    /// The task carries the values of its inputs now.
    Done,
    /// The value is on its way to this client.
    Later,
    Impossible,
}

impl Attachments {
    /// Bytes that only this task keeps in memory.
    pub(super) fn bytes(&self) -> usize {
        self.values.iter().map(|value| value.content.len()).sum()
    }

    /// Adds the values of all finished inputs to `task`, if the value of `unknown` is among them.
    pub(super) fn supply(
        &mut self,
        task: &mut TaskSpec,
        unknown: TaskId,
        payload_limit: usize,
    ) -> Supply {
        let handles: BTreeMap<TaskId, &Arc<Handle>> =
            self.inputs.iter().map(|handle| (handle.task(), handle)).collect();
        if handles.get(&unknown).is_some_and(|handle| handle.settled().is_none()) {
            return Supply::Later;
        }
        let carried = task.inputs.iter().filter_map(|input| input.value.as_ref());
        let (mut carried, mut supply) =
            (carried.map(|v| v.body.len()).sum::<usize>(), Supply::Impossible);
        for input in task.inputs.iter_mut().filter(|input| !input.has_come) {
            let Some(id) = TaskId::from_bytes(&input.task_id) else { continue };
            let settled = handles.get(&id).and_then(|handle| handle.settled());
            let Some(Settled::Outcome { outcome: Outcome::Value(value), .. }) = settled else {
                continue;
            };
            input.has_come = true;
            if id == unknown {
                supply = Supply::Done;
            }
            if input.position == 0 && input.name.is_empty() {
                continue;
            }
            let (mut value, size) = (value.clone(), value.body.len());
            if value.blob.is_none() && size <= payload_limit && carried + size <= CARRIED_BYTES {
                carried += size;
            } else {
                let content = std::mem::take(&mut value.body);
                let upload = match value.blob {
                    Some(blob) => Upload { blob, content },
                    None => Upload::new(content, false),
                };
                value = Payload { blob: Some(upload.blob), ..value };
                self.values.push(upload);
            }
            input.value = Some(value.to_proto());
        }
        supply
    }
}

impl Client {
    /// Uploads all values of a task and its function, even those that were uploaded before.
    pub async fn upload_all(&self, task: &TaskSpec, attachments: &Attachments) -> Result<()> {
        for (upload, lease) in self.shared.uploads_of(task, attachments) {
            self.shared.upload(&upload, (Purpose::Argument, lease), || PATIENCE).await?;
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
            .map(|part| (part.upload.clone(), Lease { cache_ms: CACHED.cache_ms, ..AGAIN }));
        values.map(|value| (value, AGAIN)).chain(parts).collect()
    }

    /// The uploads of a task that still waits for them.
    fn awaited_uploads(&self, id: TaskId) -> Option<Vec<(Upload, Lease)>> {
        let table = lock(&self.table);
        let entry = table.entries.get(&id).filter(|entry| entry.stage == Stage::Uploading)?;
        let attachments = entry.attachments.as_deref();
        Some(self.uploads_of(entry.task.as_ref()?, attachments.unwrap_or(&Attachments::default())))
    }
}

/// Uploads the values of a task that was refused for lack of one, and sends the task again. Waits for a leader and for
/// room as long as the task is wanted.
pub(super) async fn upload_again(shared: Arc<Shared>, id: TaskId) {
    // One task at a time: many may share a part, and only the first has to send it.
    let _turn = shared.uploading_again.lock().await;
    let mut done = 0;
    let failure = loop {
        let Some(uploads) = shared.awaited_uploads(id) else { return };
        let mut error = None;
        for (upload, lease) in &uploads[done.min(uploads.len())..] {
            error =
                shared.upload(upload, (Purpose::Argument, *lease), || Duration::ZERO).await.err();
            if error.is_some() {
                break;
            }
            done += 1;
        }
        match error {
            Some(Error::QueueFull { .. } | Error::NoQuorum { .. }) => {
                tokio::time::sleep(RETRY).await
            }
            other => break other,
        }
    };
    let settlements = lock(&shared.table).end_upload(id, failure);
    shared.tasks_ready.notify_one();
    settle_all(settlements);
}
