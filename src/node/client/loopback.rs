//! A client without a network connection, for a cluster in the same process. Method calls replace its streams.

use super::{Client, ClientOptions, Shared};
use crate::net::dialling::Dialler;
use crate::platform::lock;
use crate::proto::{OutcomesRequest, OutcomesResponse, SubmitRequest, SubmitResponse};
use hustings_core::client::Event;
use hustings_core::config::Limits;
use hustings_core::error::Result;
use hustings_core::ids::SessionId;
use std::sync::{Arc, Mutex};

impl Client {
    /// A client that opens no connection, for a cluster with these limits.
    pub fn unconnected(limits: &Limits) -> Result<Client> {
        let shared = Shared::new(ClientOptions::default(), Vec::new(), Dialler::default())?;
        lock(&shared.state)
            .session
            .handle(shared.clock.now(), Event::WantsReceipts(limits.expires_by_time()));
        Ok(Client {
            shared: Arc::new(Shared { is_loopback: true, ..shared }),
            task: Mutex::default(),
        })
    }

    pub fn session(&self) -> SessionId {
        self.shared.session
    }

    /// The next batch of tasks to send.
    pub fn take_submissions(&self) -> Option<SubmitRequest> {
        lock(&self.shared.state).session.flush_tasks()
    }

    /// The next message for the Outcomes stream: tasks to follow and to acknowledge.
    pub fn take_wishes(&self) -> Option<OutcomesRequest> {
        self.shared.flush_ids()
    }

    /// Applies answers and outcomes.
    pub fn hear(&self, answer: SubmitResponse, outcomes: OutcomesResponse) {
        self.shared.handle(Event::Answers(answer));
        self.shared.handle(Event::Outcomes(outcomes));
    }
}
