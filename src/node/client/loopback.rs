//! A client without a network connection, for a cluster in the same process. Method calls replace its streams.

use super::exchange::{session_bytes, settle_all};
use super::{Client, ClientOptions, Shared};
use crate::net::dialling::Dialler;
use crate::platform::lock;
use crate::proto::{OutcomesRequest, OutcomesResponse, SubmitRequest, SubmitResponse};
use hustings_core::error::Result;
use hustings_core::ids::SessionId;
use std::sync::{Arc, Mutex};

impl Client {
    /// A client that opens no connection.
    pub fn unconnected() -> Result<Client> {
        let shared = Shared::new(ClientOptions::default(), Vec::new(), Dialler::default())?;
        Ok(Client { shared: Arc::new(shared), task: Mutex::default() })
    }

    pub fn session(&self) -> SessionId {
        self.shared.session
    }

    /// The next batch of tasks to send.
    pub fn take_submissions(&self) -> Option<SubmitRequest> {
        lock(&self.shared.table).take_batch(&session_bytes(self.shared.session))
    }

    /// The next message for the Outcomes stream: tasks to follow and to acknowledge.
    pub fn take_wishes(&self) -> Option<OutcomesRequest> {
        let read = std::mem::take(&mut *lock(&self.shared.read));
        let mut table = lock(&self.shared.table);
        table.acknowledge.extend(read);
        table.take_ids(&session_bytes(self.shared.session))
    }

    /// Applies answers and outcomes.
    pub fn hear(&self, answer: SubmitResponse, outcomes: OutcomesResponse) {
        let mut table = lock(&self.shared.table);
        let answered = table.on_answer(answer);
        // Results are never large enough here to be downloaded separately.
        let (settlements, _) = table.on_outcomes(outcomes);
        table.wake_waiting(&self.shared.room);
        drop(table);
        settle_all(answered.settlements);
        settle_all(settlements);
    }
}
