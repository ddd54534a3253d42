//! Requests about the journals of tasks: those of an attempt, and signals.

use super::control::rpc;
use super::refused::{Attempt, is_passing, refused, wait_for};
use super::{Client, wire};
use crate::net::describe;
use crate::platform::lock;
use crate::proto;
use hustings_core::error::{Error, Result};
use hustings_core::ids::TaskId;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

/// An attempt waits for a leader as long as it takes: an outage is no error of its task.
const FOR_EVER: Duration = Duration::from_secs(30 * 365 * 86_400);
/// When a caller may try again if the journals have no room.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl Client {
    /// Writes to the journal of an attempt, or reads a part of it. Returns once a majority has the change.
    pub async fn journal(&self, request: proto::StepsRequest) -> Result<proto::StepsResponse> {
        let call = rpc!(steps, request);
        self.ask_or(FOR_EVER, "the journal", call, |_, at, said| write_refused("step", at, said))
            .await
    }

    /// Sends a signal to a task, after this client's own submission of that task. `finished` in the answer is true only
    /// if the signal certainly came too late.
    pub async fn signal(
        &self,
        task: TaskId,
        signal: proto::Signal,
        timeout: Duration,
    ) -> Result<proto::SendSignalResponse> {
        let handle = lock(&self.shared.state).session.future(task).cloned();
        if let Some(handle) = &handle {
            wait_for(format!("the acceptance of task {task}"), timeout, self.answered(handle))
                .await??;
        }
        let task_id = wire::id_bytes(handle.map_or(task, |handle| handle.task()));
        let request = proto::SendSignalRequest { task_id, signal: Some(signal) };
        let calls = AtomicU32::new(0);
        let call = rpc!(send_signal, request, calls);
        let refused = |_: &str, at: &str, said: &tonic::Status| write_refused("signal", at, said);
        let answer = self.ask_or(timeout, "the signal", call, refused).await?;
        // The leader that was asked first may have stored it before it died.
        let finished = answer.missed || (answer.finished && calls.into_inner() == 1);
        Ok(proto::SendSignalResponse { finished, ..answer })
    }
}

fn write_refused(what: &str, address: &str, status: &tonic::Status) -> Attempt {
    match status.code() {
        tonic::Code::ResourceExhausted if !is_passing(status) => {
            Error::QueueFull { detail: describe(status), retry_after: RETRY_AFTER }.into()
        }
        _ => refused(what, address, status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_was_closed_for_resets_is_not_a_full_journal() {
        let mut status = tonic::Status::resource_exhausted("too_many_resets");
        let refusal = write_refused("step", "a:1", &status);
        assert!(matches!(refusal, Attempt::Final(Error::QueueFull { .. })));
        status.set_source(std::sync::Arc::new(std::io::Error::other("GOAWAY")));
        assert!(matches!(write_refused("step", "a:1", &status), Attempt::Again(_)));
    }
}
