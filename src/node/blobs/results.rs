//! Uploads the result of an attempt that is too large for the log.

use super::Values;
use super::executor::RETRY;
use crate::content::naming::name_in_steps;
use crate::net::value_transport::{Put, TransferError};
use bytes::Bytes;
use hustings_core::ids::TaskId;
use hustings_core::state::command::{Failure, Payload, Report};
use hustings_core::values::Lease;
use hustings_core::values::uploads::{Denial, Purpose};
use std::sync::Arc;
use std::time::Duration;

/// A task fails if the leader still has no memory for its result this long after the first such refusal.
pub(super) const MEMORY_PATIENCE: Duration = Duration::from_secs(10);

impl Values {
    /// Uploads a result, however long there is no leader or no room in the store, and returns the attempt's report.
    /// Calls `on_wait` with the result's size whenever the store has no room.
    pub(super) async fn upload_result(
        self: &Arc<Self>,
        task: TaskId,
        Payload { codec, body, blob, marks, reads }: Payload,
        on_wait: impl Fn(u64),
    ) -> Report {
        let blob = match blob {
            Some(blob) => blob,
            None => name_in_steps(&body).await,
        };
        let put = (Put::Upload(Purpose::Result(Some(task)), Lease::PATIENT), true);
        let mut first_refusal = None;
        while !self.is_stopped() {
            match self.put(blob, put, std::future::ready(Ok(Some(body.clone())))).await {
                Ok(_) => {
                    if self.peek(blob).is_none() && self.cache.has_room_for(blob) {
                        // The task that waits for this result prefers this machine.
                        self.cache.insert(blob, body);
                    }
                    let (body, blob) = (Bytes::new(), Some(blob));
                    return Report::Value(Payload { codec, body, blob, marks, reads });
                }
                Err(TransferError::Denied(Denial::TooLarge { limit, setting })) => {
                    let text = format!(
                        "the result is {} bytes, the limit is {limit} ({setting})",
                        blob.size
                    );
                    return Report::Failure(Failure::final_error("PayloadTooLargeError", text));
                }
                Err(TransferError::Denied(Denial::Full(_) | Denial::Busy)) => on_wait(blob.size),
                Err(TransferError::NoMemory(problem)) => {
                    let now = self.clock.now();
                    if now.since(*first_refusal.get_or_insert(now)) >= MEMORY_PATIENCE {
                        let text = format!("the leader cannot take the result: {problem}");
                        return Report::Failure(Failure::out_of_memory(text));
                    }
                }
                Err(TransferError::StoreDown(cause)) => {
                    self.held_up.note(task, self.clock.now(), cause);
                }
                Err(_) => {}
            }
            self.clock.sleep(RETRY).await;
        }
        Report::Stopped
    }
}
