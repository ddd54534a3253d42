//! Reads the two streams of a client and passes the messages to the task loop in order.

use crate::conditions::Callers;
use crate::driver::sessions::{OutcomesOutbox, SubmitOutbox};
use crate::driver::{Input, Request, intake};
use crate::membership::Handles;
use crate::net::delayed_stream::DelayedStream;
use crate::net::{access, wire};
use crate::proto as pb;
use crate::tls::Identity;
use futures::StreamExt;
use hustings_core::ids::SessionId;
use hustings_core::messages::{Event, FromClient};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Status, Streaming};

/// KiB of submissions on their way to the task loop. Beyond it, the node stops reading from clients' streams.
const INTAKE_KIB: usize = 64 << 10;
/// After a message with so many ids, the next is read only when the task loop has taken it.
const MANY_FOLLOWED: usize = 1_024;

/// Counts a client's open stream until it is dropped.
pub(crate) struct StreamPermit {
    _place: OwnedSemaphorePermit,
    _client: Option<Arc<Identity>>,
}

/// The streams of all clients of this node.
pub struct ClientStreams {
    pub(crate) node: Arc<Handles>,
    /// Permits for submissions on their way to the task loop, in KiB.
    intake: Arc<Semaphore>,
    pub(crate) callers: Arc<Callers>,
}

impl ClientStreams {
    pub(crate) fn new(node: Arc<Handles>) -> Self {
        let intake = Arc::new(Semaphore::new(INTAKE_KIB));
        let callers = Callers::new(node.config.limits.sessions);
        ClientStreams { node, intake, callers }
    }

    pub(super) fn take_permit(&self) -> Result<StreamPermit, Status> {
        let place = self.callers.streams.clone().try_acquire_owned().map_err(|_| {
            let most = self.node.config.limits.sessions;
            let text = format!("this node serves {most} sessions, its limit (limits.sessions)");
            Status::resource_exhausted(text)
        })?;
        Ok(StreamPermit { _place: place, _client: None })
    }

    /// For the one stream that each connected client has, and opens again when its certificate is renewed.
    pub(super) fn take_session_permit(&self) -> Result<StreamPermit, Status> {
        let permit = self.take_permit()?;
        let client = match access::caller() {
            access::Caller::Known(them) if !them.role.is_node() && !access::is_own_task() => {
                Some(self.callers.add_client(&them))
            }
            _ => None,
        };
        Ok(StreamPermit { _client: client, ..permit })
    }

    /// Returns an error if this node takes no new work. Its own tasks need their children to finish, and reach no other
    /// node.
    pub(super) fn refuse_when_stopping(&self) -> Result<(), Status> {
        match self.node.lifecycle.stopping.initialized() && !access::is_own_task() {
            true => Err(Status::unavailable(self.stopping())),
            false => Ok(()),
        }
    }

    fn stopping(&self) -> String {
        format!("node {} is stopping; use another", self.node.me.name)
    }

    /// Converts valid tasks to an event for the leader, and rejects the others.
    fn sort(
        &self,
        session: SessionId,
        request: pb::SubmitRequest,
        is_own_task: bool,
    ) -> (Event, Vec<pb::Rejection>) {
        if is_own_task || !self.node.lifecycle.refusing.load(Ordering::Acquire) {
            let Handles { config, functions, .. } = &*self.node;
            return intake::check(&config.limits, functions.allows_pickle(), session, request);
        }
        let reject = |task: pb::TaskSpec| pb::Rejection {
            task_id: task.task_id,
            refusal: pb::Refusal::Stopping as i32,
            message: self.stopping(),
            ..Default::default()
        };
        let message = FromClient::Submit { functions: Vec::new(), tasks: Vec::new() };
        (Event::FromClient { session, message }, request.tasks.into_iter().map(reject).collect())
    }

    /// Reads a client's batches until its stream ends. The stream is not read while the intake is full, which slows the
    /// client down.
    pub(super) async fn read_submissions(
        &self,
        mut requests: DelayedStream<Streaming<pb::SubmitRequest>>,
        outbox: SubmitOutbox,
        is_own_task: bool,
    ) {
        let stream = self.node.driver.number_stream();
        let mut open: Option<SessionId> = None;
        loop {
            let Some(request) = requests.next().await else {
                // The client sends no more tasks. The task loop ends the stream after the last answer.
                if let Some(session) = open {
                    self.node.driver.tell(Input::SubmitHalfClosed(session, stream));
                }
                return;
            };
            let read = request.and_then(|it| Ok((wire::session_id(&it.session_id)?, it)));
            let (session, request) = match read {
                Ok(read) => read,
                Err(status) => {
                    let _ = outbox.try_send(Err(status));
                    break;
                }
            };
            if open != Some(session) {
                open = Some(session);
                self.node.driver.tell(Input::SubmitOpened(session, stream, outbox.clone()));
            }
            let kib = (request.tasks.iter().map(|t| t.payload.len() + 256).sum::<usize>() >> 10)
                as u32
                + 1;
            let room = kib.min(INTAKE_KIB as u32);
            let Ok(permit) = self.intake.clone().acquire_many_owned(room).await else { break };
            let (event, rejected) = self.sort(session, request, is_own_task);
            if !rejected.is_empty() {
                let refused = pb::SubmitResponse { rejected, ..Default::default() };
                if outbox.send(Ok(refused)).await.is_err() {
                    break;
                }
            }
            self.node.driver.tell(Input::Submitted(stream, event));
            self.node.driver.tell(Input::Permit(permit));
        }
        if let Some(session) = open {
            self.node.driver.tell(Input::StreamClosed(session, stream));
        }
    }

    /// Reads which tasks a client follows and acknowledges, until its stream ends.
    pub(super) async fn read_subscriptions(
        &self,
        mut requests: DelayedStream<Streaming<pb::OutcomesRequest>>,
        outbox: OutcomesOutbox,
    ) {
        let stream = self.node.driver.number_stream();
        let mut open: Option<SessionId> = None;
        while let Ok(request) = requests.next().await.transpose() {
            let Some(request) = request else {
                // The client follows no more tasks, but receives outcomes until it disconnects.
                outbox.closed().await;
                break;
            };
            let (session, messages) = match intake::subscriptions(&request) {
                Ok(read) => read,
                Err(status) => {
                    let _ = outbox.try_send(Err(status));
                    break;
                }
            };
            if open != Some(session) {
                open = Some(session);
                self.node.driver.tell(Input::OutcomesOpened(session, stream, outbox.clone()));
            }
            for message in messages {
                self.node.driver.handle(Event::FromClient { session, message });
            }
            // A client that connects again follows all its tasks. One message in a step lets others be served.
            if request.follow.len() >= MANY_FOLLOWED
                && self.node.driver.ask(Request::LogTime).await.is_err()
            {
                break;
            }
        }
        if let Some(session) = open {
            self.node.driver.tell(Input::StreamClosed(session, stream));
        }
    }
}
