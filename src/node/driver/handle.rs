//! The inputs of the task loop, and the handle with which other async tasks send them.

use super::requests::Request;
use super::sessions::{OutcomesOutbox, SubmitOutbox};
use super::upstream::{Instructions, Upstream};
use crate::blobs::DriverPort;
use crate::blobs::uploading::ValueRequest;
use crate::net::succession::LeaderHint;
use futures::FutureExt;
use futures::future::BoxFuture;
use hustings_core::error::{Error, Result};
use hustings_core::ids::{NodeId, SessionId};
use hustings_core::messages::Event;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

pub enum Input {
    /// An event for the engine.
    Core(Event),
    /// An event from the leader's link to `node`; ignored if the link was replaced.
    FromLink {
        node: NodeId,
        link: u64,
        event: Event,
    },
    /// The lease of this leader has lapsed within its term.
    LeaseLapsed,
    /// This node is no longer the leader. The next leader is given if this node voted for it.
    LeadLost(Option<LeaderHint>),
    /// A client opened its Submit stream.
    SubmitOpened(SessionId, u64, SubmitOutbox),
    /// A batch from the Submit stream with this number; ignored if the stream was replaced.
    Submitted(u64, Event),
    /// A client opened its Outcomes stream.
    OutcomesOpened(SessionId, u64, OutcomesOutbox),
    /// A slow client took a message of outcomes.
    OutcomesDrained(SessionId, u64),
    /// A client sends no more tasks on its Submit stream.
    SubmitHalfClosed(SessionId, u64),
    /// One of a client's streams ended.
    StreamClosed(SessionId, u64),
    /// Room in the intake, which is free again once the loop has taken all earlier inputs.
    Permit(OwnedSemaphorePermit),
    /// The leader of a term opened its AssignTask stream to this node.
    UpstreamOpened(Box<Upstream>),
    /// A message from the leader on the stream with this number.
    FromUpstream(u64, Instructions),
    /// The AssignTask stream with this number ended.
    UpstreamClosed(u64),
    /// Hand running attempts back to the leader, because the node stops.
    HandBack,
    /// A request about a large value, for the leader.
    Value(ValueRequest),
    Request(Request),
}

/// Sends inputs to the task loop of a node. After a stop they are dropped.
#[derive(Clone)]
pub struct DriverHandle {
    inputs: mpsc::UnboundedSender<Input>,
    name: Arc<str>,
    next_stream: Arc<AtomicU64>,
}

impl DriverHandle {
    /// Returns a handle for the node with this name, and the inputs for its task loop.
    pub fn new(name: &str) -> (Self, mpsc::UnboundedReceiver<Input>) {
        let (inputs, received) = mpsc::unbounded_channel();
        (DriverHandle { inputs, name: name.into(), next_stream: Arc::new(1.into()) }, received)
    }

    pub fn tell(&self, input: Input) {
        let _ = self.inputs.send(input);
    }

    /// Sends an event to the engine.
    pub fn handle(&self, event: Event) {
        self.tell(Input::Core(event));
    }

    /// Sends the request that `request` makes from the sender of its answer, and waits for the answer.
    pub async fn ask<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Result<T> {
        let (answer, answered) = oneshot::channel();
        self.tell(Input::Request(request(answer)));
        answered.await.map_err(|_| Error::Stopped { what: format!("node {}", self.name) })
    }

    /// Returns a new stream number, unique on this node.
    pub(crate) fn number_stream(&self) -> u64 {
        self.next_stream.fetch_add(1, Ordering::Relaxed)
    }
}

impl DriverPort for DriverHandle {
    fn request(&self, request: ValueRequest) -> bool {
        self.inputs.send(Input::Value(request)).is_ok()
    }

    fn report(&self, event: Event) {
        self.handle(event);
    }

    fn is_closed(&self) -> bool {
        self.inputs.is_closed()
    }

    fn closed(&self) -> BoxFuture<'_, ()> {
        self.inputs.closed().boxed()
    }
}
