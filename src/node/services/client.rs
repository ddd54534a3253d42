//! Serves `client.proto`: answers if this node leads, otherwise forwards the call to the leader.

use super::client_streams::{read_submissions, read_subscriptions};
use super::forward::{self, Route};
use super::{failed, fault_service, schedules, status, steps, stream_service};
use crate::driver::TaskLoop;
use crate::driver::sessions::{OUTBOX, OUTCOMES_OUTBOX};
use crate::membership::{relocation, removal};
use crate::net::access::FORWARDED;
use crate::net::wire;
use crate::proto as pb;
use crate::proto::client_service_client::ClientServiceClient;
use crate::proto::client_service_server::ClientService;
use crate::shared::Shared;
use futures::Stream;
use hustings_core::ids::{NodeId, TaskId};
use hustings_core::load::Position;
use hustings_core::state::ClusterState;
use hustings_core::state::command::Outcome;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The client for calls that are forwarded.
type Leader = ClientServiceClient<Channel>;

/// Maximum number of records in one Watch message.
const RECORDS_PER_MESSAGE: usize = 1_024;
/// Longest wait for the next leader in one call.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// Maximum number of tasks in one ListTasks answer.
const MAX_LISTED: u32 = 10_000;

/// The service for scripts and operators.
pub struct Client {
    shared: Arc<Shared>,
}

/// Counts a client's open stream until it is dropped.
pub struct StreamPermit(Arc<Shared>);

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.0.streams.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Client {
    pub fn new(shared: Arc<Shared>) -> Self {
        Client { shared }
    }

    fn take_seat(&self) -> Result<StreamPermit, Status> {
        let max = 2 * self.shared.config.limits.sessions as usize;
        if self.shared.streams.fetch_add(1, Ordering::AcqRel) >= max {
            self.shared.streams.fetch_sub(1, Ordering::AcqRel);
            let text =
                format!("this node serves {} sessions, its limit (limits.sessions)", max / 2);
            return Err(Status::resource_exhausted(text));
        }
        Ok(StreamPermit(self.shared.clone()))
    }

    /// Sends an answer, subject to the faults on the link to `to`, the node that forwarded the call.
    async fn answer<T>(&self, to: NodeId, answer: T) -> Result<Response<T>, Status> {
        self.shared.injector.answer(to).await;
        Ok(Response::new(answer))
    }

    fn answers<T: Send + 'static>(
        &self,
        to: NodeId,
        answers: mpsc::Receiver<Result<T, Status>>,
    ) -> Response<Answers<T>> {
        Response::new(Box::pin(self.shared.injector.spoken(to, ReceiverStream::new(answers))))
    }

    /// Confirms with a quorum that this node still leads, so that the following read is up to date.
    async fn confirm(&self) -> Result<(), Status> {
        let Some(consensus) = &self.shared.consensus else { return Ok(()) };
        consensus.confirm().await.map_err(|error| Status::unavailable(error.to_string()))
    }

    fn refuse_when_stopping(&self) -> Result<(), Status> {
        if self.shared.stopping.load(Ordering::Acquire) {
            return Err(Status::unavailable(format!(
                "node {} is stopping; use another",
                self.shared.me.name
            )));
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl ClientService for Client {
    type SubmitStream = Answers<pb::SubmitResponse>;

    async fn submit(
        &self,
        request: Request<Streaming<pb::SubmitRequest>>,
    ) -> Result<Response<Self::SubmitStream>, Status> {
        self.refuse_when_stopping()?;
        let seat = self.take_seat()?;
        if let Route::Leader(way) = forward::route(&self.shared, request.metadata()).await? {
            return forward::submit(&self.shared, way, request.into_inner(), seat).await;
        }
        let (outbox, answers) = mpsc::channel(OUTBOX);
        let (shared, from) = (self.shared.clone(), forward::origin(request.metadata()));
        tokio::spawn(async move {
            let _seat = seat;
            let requests = shared.injector.heard(from, request.into_inner());
            read_submissions(&shared, requests, outbox).await;
        });
        Ok(self.answers(from, answers))
    }

    type OutcomesStream = Answers<pb::OutcomesResponse>;

    async fn outcomes(
        &self,
        request: Request<Streaming<pb::OutcomesRequest>>,
    ) -> Result<Response<Self::OutcomesStream>, Status> {
        let seat = self.take_seat()?;
        if let Route::Leader(way) = forward::route(&self.shared, request.metadata()).await? {
            return forward::outcomes(&self.shared, way, request.into_inner(), seat).await;
        }
        let (outbox, answers) = mpsc::channel(OUTCOMES_OUTBOX);
        let (shared, from) = (self.shared.clone(), forward::origin(request.metadata()));
        tokio::spawn(async move {
            let _seat = seat;
            let requests = shared.injector.heard(from, request.into_inner());
            read_subscriptions(&shared, requests, outbox).await;
        });
        Ok(self.answers(from, answers))
    }

    async fn pull(
        &self,
        request: Request<pb::PullRequest>,
    ) -> Result<Response<pb::PullResponse>, Status> {
        let _seat = self.take_seat()?;
        let passed_on = request.metadata().contains_key(FORWARDED);
        let request = request.into_inner();
        if !passed_on && let Some(way) = forward::way_to(&self.shared, &request.address).await {
            let call = |mut there: Leader, request| async move { there.pull(request).await };
            return forward::ask(&self.shared, way, request, call).await;
        }
        stream_service::pull(&self.shared, request).await.map(Response::new)
    }

    async fn cancel(
        &self,
        request: Request<pb::CancelRequest>,
    ) -> Result<Response<pb::CancelResponse>, Status> {
        if let Route::Leader(way) = forward::route(&self.shared, request.metadata()).await? {
            let call = |mut leader: Leader, request| async move { leader.cancel(request).await };
            return forward::ask(&self.shared, way, request.into_inner(), call).await;
        }
        let from = forward::origin(request.metadata());
        let request = request.into_inner();
        let tasks = wire::task_ids(&request.task_ids)?;
        let asked = move |l: &mut TaskLoop| {
            let found = find_uncancellable(&l.state.lock(), &tasks);
            (found, l.cancel(tasks, request.kill))
        };
        let (found, cancelled) = ask(&self.shared, asked).await?;
        let deposed = |_| Status::unavailable("this node is not the leader; ask the leader");
        let cancelled = wire::task_ids_out(&cancelled.await.map_err(deposed)?);
        self.answer(from, pb::CancelResponse { cancelled, ..found }).await
    }

    async fn status(
        &self,
        request: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        let pb::StatusRequest { after_term, wait_ms } = request.into_inner();
        if wait_ms > 0 {
            let _seat = self.take_seat()?;
            let patience = Duration::from_millis(wait_ms.into()).min(MAX_WAIT);
            self.shared.wait_newer_leader(after_term, patience).await;
            return Ok(Response::new(status::of(&self.shared).await?));
        }
        Ok(Response::new(status::confirmed(&self.shared).await?))
    }

    async fn list_tasks(
        &self,
        request: Request<pb::ListTasksRequest>,
    ) -> Result<Response<pb::ListTasksResponse>, Status> {
        if let Route::Leader(way) = forward::route(&self.shared, request.metadata()).await? {
            let call =
                |mut leader: Leader, request| async move { leader.list_tasks(request).await };
            return forward::ask(&self.shared, way, request.into_inner(), call).await;
        }
        let from = forward::origin(request.metadata());
        let request = request.into_inner();
        let limit = if request.limit == 0 { 1_000 } else { request.limit.min(MAX_LISTED) } as usize;
        let wanted = wire::task_ids(&request.task_ids)?;
        let filter = request.state();
        let after = (!request.after.is_empty()).then(|| wire::task_id(&request.after));
        let after = after.transpose()?.map(|task| (task, request.after_finished));
        self.confirm().await?;
        let listed =
            ask(&self.shared, move |l| status::tasks(l, filter, &wanted, after, limit)).await?;
        self.answer(from, listed).await
    }

    async fn list_failed(
        &self,
        request: Request<pb::ListFailedRequest>,
    ) -> Result<Response<pb::ListFailedResponse>, Status> {
        if let Route::Leader(way) = forward::route(&self.shared, request.metadata()).await? {
            let call =
                |mut leader: Leader, request| async move { leader.list_failed(request).await };
            return forward::ask(&self.shared, way, request.into_inner(), call).await;
        }
        let from = forward::origin(request.metadata());
        self.confirm().await?;
        let listed = failed::list(&self.shared, request.into_inner()).await?;
        self.answer(from, listed).await
    }

    async fn retry(
        &self,
        request: Request<pb::RetryRequest>,
    ) -> Result<Response<pb::RetryResponse>, Status> {
        self.refuse_when_stopping()?;
        if let Route::Leader(way) = forward::route(&self.shared, request.metadata()).await? {
            let call = |mut leader: Leader, request| async move { leader.retry(request).await };
            return forward::ask(&self.shared, way, request.into_inner(), call).await;
        }
        let from = forward::origin(request.metadata());
        self.confirm().await?;
        let retried = failed::retry(&self.shared, request.into_inner()).await?;
        self.answer(from, retried).await
    }

    async fn explain(
        &self,
        request: Request<pb::ExplainRequest>,
    ) -> Result<Response<pb::ExplainResponse>, Status> {
        if let Route::Leader(way) = forward::route(&self.shared, request.metadata()).await? {
            let call = |mut leader: Leader, request| async move { leader.explain(request).await };
            return forward::ask(&self.shared, way, request.into_inner(), call).await;
        }
        let from = forward::origin(request.metadata());
        let task = wire::task_id(&request.into_inner().task_id)?;
        self.confirm().await?;
        let explanation = ask(&self.shared, move |l| l.explain(task)).await?;
        self.answer(from, status::explanation_out(explanation)).await
    }

    type WatchStream = Answers<pb::WatchResponse>;

    async fn watch(
        &self,
        request: Request<pb::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let seat = self.take_seat()?;
        let (outbox, answers) = mpsc::channel(4);
        let history = self.shared.history.clone();
        let mut after = request.into_inner().after_seq;
        tokio::spawn(async move {
            let _seat = seat;
            loop {
                let (rows, next) = history.after(after, RECORDS_PER_MESSAGE);
                after = next;
                if rows.is_empty() {
                    tokio::select! {
                        biased;
                        () = outbox.closed() => return,
                        () = history.grown(after) => continue,
                    }
                }
                let records = rows.iter().map(|row| status::record_out(row)).collect();
                if outbox.send(Ok(pb::WatchResponse { records })).await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(answers))))
    }

    async fn drain(
        &self,
        request: Request<pb::DrainRequest>,
    ) -> Result<Response<pb::DrainResponse>, Status> {
        let grace = Duration::from_millis(request.into_inner().grace_ms.min(3_600_000));
        let handed_back = ask(&self.shared, |l| l.worker.queued() as u32).await?;
        if !crate::shutdown::drain(&self.shared, grace).await {
            let text = format!("still running after {grace:?}; drain again, or stop the node");
            return Err(Status::deadline_exceeded(text));
        }
        Ok(Response::new(pb::DrainResponse { handed_back }))
    }

    async fn restart_runners(
        &self,
        _: Request<pb::RestartRunnersRequest>,
    ) -> Result<Response<pb::RestartRunnersResponse>, Status> {
        let pool = self.shared.runners.get().and_then(|pool| pool.upgrade());
        let runners = pool.map_or(0, |pool| pool.renew()) as u32;
        Ok(Response::new(pb::RestartRunnersResponse { runners }))
    }

    async fn handover(
        &self,
        request: Request<pb::HandoverRequest>,
    ) -> Result<Response<pb::HandoverResponse>, Status> {
        if let Route::Leader(way) = forward::route(&self.shared, request.metadata()).await? {
            let call = |mut leader: Leader, request| async move { leader.handover(request).await };
            return forward::ask(&self.shared, way, request.into_inner(), call).await;
        }
        let from = forward::origin(request.metadata());
        let Some(consensus) = self.shared.consensus.clone() else {
            return Err(Status::failed_precondition("this node is a worker, it cannot lead"));
        };
        let to = NodeId(request.into_inner().to_node);
        let to = consensus.transfer_leader((to.0 != 0).then_some(to), "asked for").await;
        let to = to.map_err(|e| Status::failed_precondition(e.to_string()))?;
        self.answer(from, pb::HandoverResponse { to_node: to.0 }).await
    }

    async fn remove_member(
        &self,
        request: Request<pb::RemoveMemberRequest>,
    ) -> Result<Response<pb::RemoveMemberResponse>, Status> {
        if let Route::Leader(way) = forward::route(&self.shared, request.metadata()).await? {
            let call =
                |mut leader: Leader, request| async move { leader.remove_member(request).await };
            return forward::ask(&self.shared, way, request.into_inner(), call).await;
        }
        let from = forward::origin(request.metadata());
        let request = request.into_inner();
        let node = NodeId(request.node);
        let warning = match request.check_only {
            true => removal::check(&self.shared, node).await,
            false => removal::remove(&self.shared, node).await,
        };
        let warning = warning.map_err(status::of_change)?;
        let warning = warning.unwrap_or_default();
        self.answer(from, pb::RemoveMemberResponse { warning }).await
    }

    async fn move_member(
        &self,
        request: Request<pb::MoveMemberRequest>,
    ) -> Result<Response<pb::MoveMemberResponse>, Status> {
        if let Route::Leader(way) = forward::route(&self.shared, request.metadata()).await? {
            let call =
                |mut leader: Leader, request| async move { leader.move_member(request).await };
            return forward::ask(&self.shared, way, request.into_inner(), call).await;
        }
        let from = forward::origin(request.metadata());
        let pb::MoveMemberRequest { node, x, y } = request.into_inner();
        let position = Position { x, y };
        position.check().map_err(Status::invalid_argument)?;
        let moved = relocation::relocate(&self.shared, NodeId(node), position).await;
        moved.map_err(status::of_change)?;
        self.answer(from, pb::MoveMemberResponse {}).await
    }

    async fn change_schedule(
        &self,
        request: Request<pb::ChangeScheduleRequest>,
    ) -> Result<Response<pb::ChangeScheduleResponse>, Status> {
        if let Route::Leader(way) = forward::route(&self.shared, request.metadata()).await? {
            let call =
                |mut leader: Leader, request| async move { leader.change_schedule(request).await };
            return forward::ask(&self.shared, way, request.into_inner(), call).await;
        }
        let from = forward::origin(request.metadata());
        schedules::change(&self.shared, request.into_inner()).await?;
        self.answer(from, pb::ChangeScheduleResponse {}).await
    }

    async fn list_schedules(
        &self,
        request: Request<pb::ListSchedulesRequest>,
    ) -> Result<Response<pb::ListSchedulesResponse>, Status> {
        if let Route::Leader(way) = forward::route(&self.shared, request.metadata()).await? {
            let call =
                |mut leader: Leader, request| async move { leader.list_schedules(request).await };
            return forward::ask(&self.shared, way, request.into_inner(), call).await;
        }
        let from = forward::origin(request.metadata());
        self.confirm().await?;
        let rows = ask(&self.shared, |l| l.schedules()).await?;
        self.answer(from, schedules::rows_out(rows)).await
    }

    async fn steps(
        &self,
        request: Request<pb::StepsRequest>,
    ) -> Result<Response<pb::StepsResponse>, Status> {
        if let Route::Leader(way) = forward::route(&self.shared, request.metadata()).await? {
            let call = |mut leader: Leader, request| async move { leader.steps(request).await };
            return forward::ask(&self.shared, way, request.into_inner(), call).await;
        }
        let from = forward::origin(request.metadata());
        let answer = steps::serve(&self.shared, request.into_inner()).await?;
        self.answer(from, answer).await
    }

    async fn inject_faults(
        &self,
        request: Request<pb::InjectFaultsRequest>,
    ) -> Result<Response<pb::InjectFaultsResponse>, Status> {
        fault_service::inject(&self.shared, request.into_inner())?;
        Ok(Response::new(pb::InjectFaultsResponse {}))
    }
}

/// The tasks that are unknown, and those that are cancelled already.
fn find_uncancellable(state: &ClusterState, tasks: &[TaskId]) -> pb::CancelResponse {
    let mut found = pb::CancelResponse::default();
    for task in tasks {
        if !state.knows(*task) {
            found.unknown.push(wire::id_bytes(task.to_bytes()));
        } else if state.outcome(*task).is_some_and(|done| done.outcome == Outcome::Cancelled) {
            found.cancelled_before.push(wire::id_bytes(task.to_bytes()));
        }
    }
    found
}

pub(super) async fn ask<T: Send + 'static>(
    shared: &Shared,
    look: impl FnOnce(&mut TaskLoop) -> T + Send + 'static,
) -> Result<T, Status> {
    shared.ask(look).await.map_err(|e| Status::unavailable(e.to_string()))
}
