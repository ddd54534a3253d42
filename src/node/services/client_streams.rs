//! Reads the two streams of a client and passes the messages to the task loop in order.

use crate::driver::Input;
use crate::driver::intake;
use crate::driver::sessions::{OutcomesOutbox, SubmitOutbox};
use crate::net::delayed_stream::DelayedStream;
use crate::net::wire;
use crate::proto as pb;
use crate::shared::Shared;
use futures::StreamExt;
use hustings_core::ids::SessionId;
use hustings_core::messages::Event;
use std::sync::Arc;
use tonic::Streaming;

/// Reads a client's batches until its stream ends. The stream is not read while the intake is full, which slows the
/// client down.
pub(super) async fn read_submissions(
    shared: &Arc<Shared>,
    mut requests: DelayedStream<Streaming<pb::SubmitRequest>>,
    outbox: SubmitOutbox,
) {
    let stream = shared.number_stream();
    let mut open: Option<SessionId> = None;
    loop {
        let request = match requests.next().await {
            Some(Ok(request)) => request,
            None => {
                // The client sends no more tasks. The task loop ends the stream after the last answer.
                if let Some(session) = open {
                    shared.tell(Input::SubmitHalfClosed(session, stream));
                }
                return;
            }
            Some(Err(status)) => {
                let _ = outbox.try_send(Err(status));
                break;
            }
        };
        let session = match wire::session_id(&request.session_id) {
            Ok(session) => session,
            Err(status) => {
                let _ = outbox.try_send(Err(status));
                break;
            }
        };
        if open != Some(session) {
            open = Some(session);
            shared.tell(Input::SubmitOpened(session, stream, outbox.clone()));
        }
        let kib =
            (request.tasks.iter().map(|t| t.payload.len() + 256).sum::<usize>() >> 10) as u32 + 1;
        let room = kib.min(crate::shared::INTAKE_KIB as u32);
        let Ok(permit) = shared.intake.clone().acquire_many_owned(room).await else { break };
        let (event, rejected) = intake::sort(shared, session, request);
        if !rejected.is_empty() {
            let refused = pb::SubmitResponse { rejected, ..Default::default() };
            if outbox.send(Ok(refused)).await.is_err() {
                break;
            }
        }
        shared.tell(Input::Core(event));
        // Released only after the task loop has taken the event.
        shared.look(move |_| drop(permit));
    }
    if let Some(session) = open {
        shared.tell(Input::StreamClosed(session, stream));
    }
}

/// Reads which tasks a client follows and acknowledges, until its stream ends.
pub(super) async fn read_subscriptions(
    shared: &Arc<Shared>,
    mut requests: DelayedStream<Streaming<pb::OutcomesRequest>>,
    outbox: OutcomesOutbox,
) {
    let stream = shared.number_stream();
    let mut open: Option<SessionId> = None;
    while let Ok(request) = requests.next().await.transpose() {
        let Some(request) = request else {
            // The client follows no more tasks, but receives outcomes until it disconnects.
            outbox.closed().await;
            break;
        };
        let ids = wire::session_id(&request.session_id).and_then(|session| {
            let lists = [&request.follow, &request.acknowledge, &request.downloaded];
            let [follow, acknowledge, downloaded] = lists.map(|list| wire::task_ids(list));
            Ok((session, follow?, acknowledge?, downloaded?))
        });
        let (session, follow, acknowledge, downloaded) = match ids {
            Ok(ids) => ids,
            Err(status) => {
                let _ = outbox.try_send(Err(status));
                break;
            }
        };
        if open != Some(session) {
            open = Some(session);
            shared.tell(Input::OutcomesOpened(session, stream, outbox.clone()));
        }
        if request.confirms_downloads || !downloaded.is_empty() {
            shared.tell(Input::Core(Event::Downloaded { session, tasks: downloaded }));
        }
        if !follow.is_empty() {
            shared.tell(Input::Core(Event::Followed { session, tasks: follow }));
        }
        if !acknowledge.is_empty() {
            shared.tell(Input::Core(Event::Acknowledged { session, tasks: acknowledge }));
        }
    }
    if let Some(session) = open {
        shared.tell(Input::StreamClosed(session, stream));
    }
}
