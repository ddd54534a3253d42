//! Serves `client.proto`: answers if this node leads, otherwise forwards the call to the leader.

use super::client_streams::ClientStreams;
use super::forward::{self, Forwarder, Way};
use super::status::{self, StatusService};
use super::{Answers, Reply, until_broken};
use super::{backup, failed, journal, pausing, schedules, stream_service, unavailable};
use crate::driver;
use crate::driver::listing::{self, Order, TaskQuery};
use crate::driver::sessions::{OUTBOX, OUTCOMES_OUTBOX};
use crate::membership::Handles;
use crate::membership::{relocation, removal};
use crate::net::access::{self, ASK_A_VOTER, Caller, FORWARDED};
use crate::net::wire;
use crate::platform::spawn;
use crate::proto as pb;
use crate::proto::client_service_client::ClientServiceClient;
use crate::proto::client_service_server::ClientService;
use crate::raft::planned::REQUEST_TIMEOUT;
use crate::raft::{Consensus, Replica};
use crate::runner::Pool;
use crate::runner::streams::Streams;
use crate::shutdown::Shutdown;
use futures::StreamExt;
use hustings_core::election::handover::HandoverReason;
use hustings_core::election::recovery::Standing;
use hustings_core::ids::NodeId;
use hustings_core::load::Position;
use hustings_core::record::RecordKind;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

/// The client for calls that are forwarded.
type Leader = ClientServiceClient<Channel>;

/// Maximum number of records in one Watch message.
const RECORDS_PER_MESSAGE: usize = 1_024;
/// Longest wait for the next leader in one call.
const MAX_WAIT: Duration = Duration::from_mins(1);
/// Maximum number of tasks in one ListTasks answer.
const MAX_LISTED: u32 = 10_000;

/// On the leader, evaluates to the origin and the message of a request. On another node, returns the leader's answer.
macro_rules! on_leader {
    ($service:ident.$method:ident($request:ident)) => {
        on_leader!($service.$method($request), forwarder.route)
    };
    ($service:ident.$method:ident($request:ident), $($route:ident).+) => {{
        if let Some(way) = $service.$($route).+($request.metadata()).await? {
            let call = |mut leader: Leader, request| async move { leader.$method(request).await };
            return $service.forwarder.ask(way, $request.into_inner(), call).await;
        }
        (forward::origin($request.metadata()), $request.into_inner())
    }};
}

/// The service for scripts and operators.
pub struct Client {
    pub(crate) node: Arc<Handles>,
    /// Weak, so that dropping the node ends its runners.
    pub runners: Weak<Pool>,
    /// Items that generators on this node yield.
    pub items: Arc<Streams>,
    pub streams: Arc<ClientStreams>,
    pub(crate) summary: super::summary::Summary,
    pub(crate) forwarder: Forwarder,
    pub status: Arc<StatusService>,
    pub shutdown: Arc<Shutdown>,
}

impl Client {
    /// Raft on a node that is asked to act as the leader.
    fn leading(&self) -> Result<&Arc<Consensus>, Status> {
        self.node.consensus.as_ref().ok_or_else(|| Status::unavailable("this node cannot lead"))
    }

    /// Sends an answer, subject to the faults on the link to `to`, the node that forwarded the call.
    async fn answer<T>(&self, to: NodeId, answer: T) -> Reply<T> {
        self.node.injector.answer(to).await;
        Ok(Response::new(answer))
    }

    fn answers<T: Send + 'static>(
        &self,
        to: NodeId,
        answers: mpsc::Receiver<Result<T, Status>>,
    ) -> Response<Answers<T>> {
        Response::new(Box::pin(self.node.injector.spoken(to, ReceiverStream::new(answers))))
    }

    async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> driver::Request,
    ) -> Result<T, Status> {
        self.node.driver.ask(request).await.map_err(unavailable)
    }

    /// Routes the call of an admin. With TLS only voters forward it: the key of a worker must not be enough for it.
    async fn route_admin(&self, metadata: &MetadataMap) -> Result<Option<Way>, Status> {
        if let Caller::Known(them) = access::caller() {
            let voters = self.node.view.voters();
            if !voters.contains_key(&self.node.me.id) {
                let text = "this node does not vote, and passes on no call of an admin";
                return Err(Status::with_details(Code::Unavailable, text, ASK_A_VOTER.into()));
            }
            if them.role.is_node() && !voters.values().any(|voter| voter.name == them.name) {
                let problem = format!(
                    "node {:?} does not vote, and may pass on no call of an admin",
                    them.name
                );
                return Err(access::denied(problem));
            }
        }
        self.forwarder.route(metadata).await
    }

    /// Confirms with a quorum that this node still leads, so that the following read is up to date.
    async fn confirm(&self) -> Result<(), Status> {
        let Some(consensus) = &self.node.consensus else { return Ok(()) };
        consensus.confirm().await.map_err(unavailable)
    }

    async fn confirmed_state(&self) -> Result<Replica, Status> {
        self.confirm().await?;
        Ok(self.leading()?.state())
    }
}

#[tonic::async_trait]
impl ClientService for Client {
    type SubmitStream = Answers<pb::SubmitResponse>;

    async fn submit(
        &self,
        request: Request<Streaming<pb::SubmitRequest>>,
    ) -> Reply<Answers<pb::SubmitResponse>> {
        self.streams.refuse_when_stopping()?;
        let permit = self.streams.take_session_permit()?;
        if let Some(way) = self.forwarder.route(request.metadata()).await? {
            let call = |mut leader: Leader, request| async move { leader.submit(request).await };
            let requests = until_broken(request.into_inner());
            return self.forwarder.stream(way, requests, permit, call).await;
        }
        let (outbox, answers) = mpsc::channel(OUTBOX);
        let (streams, from) = (self.streams.clone(), forward::origin(request.metadata()));
        let requests = self.node.injector.heard(from, request.into_inner());
        let is_own_task = access::is_own_task();
        spawn(async move {
            let _permit = permit;
            streams.read_submissions(requests, outbox, is_own_task).await;
        });
        Ok(self.answers(from, answers))
    }

    type OutcomesStream = Answers<pb::OutcomesResponse>;

    async fn outcomes(
        &self,
        request: Request<Streaming<pb::OutcomesRequest>>,
    ) -> Reply<Answers<pb::OutcomesResponse>> {
        let permit = self.streams.take_permit()?;
        if let Some(way) = self.forwarder.route(request.metadata()).await? {
            let call = |mut leader: Leader, request| async move { leader.outcomes(request).await };
            let requests = until_broken(request.into_inner());
            return self.forwarder.stream(way, requests, permit, call).await;
        }
        let (outbox, answers) = mpsc::channel(OUTCOMES_OUTBOX);
        let (streams, from) = (self.streams.clone(), forward::origin(request.metadata()));
        let requests = self.node.injector.heard(from, request.into_inner());
        spawn(async move {
            let _permit = permit;
            streams.read_subscriptions(requests, outbox).await;
        });
        Ok(self.answers(from, answers))
    }

    async fn pull(&self, request: Request<pb::PullRequest>) -> Reply<pb::PullResponse> {
        let _permit = self.streams.take_permit()?;
        let passed_on = request.metadata().contains_key(FORWARDED);
        let request = request.into_inner();
        if !passed_on && let Some(way) = self.forwarder.way_to(&request.address).await {
            let call = |mut there: Leader, request| async move { there.pull(request).await };
            return self.forwarder.ask(way, request, call).await;
        }
        if request.frees_slot
            && let Some(pool) = self.runners.upgrade()
        {
            stream_service::free_slot(&self.items, &pool, &request);
        }
        stream_service::pull(&self.items, &self.node.config.limits, request)
            .await
            .map(Response::new)
    }

    async fn cancel(&self, request: Request<pb::CancelRequest>) -> Reply<pb::CancelResponse> {
        let (from, request) = on_leader!(self.cancel(request));
        let tasks = wire::task_ids(&request.task_ids)?;
        let kill = request.kill;
        let found = self.ask(|answer| driver::Request::Cancel { tasks, kill, answer }).await?;
        let deposed = |_| Status::unavailable("this node is not the leader; ask the leader");
        let cancelled = found.cancelled.await.map_err(deposed)?;
        let response = pb::CancelResponse {
            cancelled: wire::task_ids_out(&found.joined.add_to(cancelled)),
            unknown: wire::task_ids_out(&found.unknown),
            cancelled_before: wire::task_ids_out(&found.cancelled_before),
        };
        self.answer(from, response).await
    }

    async fn status(&self, request: Request<pb::StatusRequest>) -> Reply<pb::StatusResponse> {
        let pb::StatusRequest { after_term, wait_ms } = request.into_inner();
        if wait_ms > 0 {
            let _permit = self.streams.take_permit()?;
            let patience = Duration::from_millis(wait_ms.into()).min(MAX_WAIT);
            self.node.leader.wait_newer_leader(after_term, patience).await;
            return Ok(Response::new(self.status.current().await?));
        }
        Ok(Response::new(self.status.confirmed().await?))
    }

    async fn requeue(&self, request: Request<pb::RequeueRequest>) -> Reply<pb::RequeueResponse> {
        let (from, request) = on_leader!(self.requeue(request));
        let state = self.confirmed_state().await?;
        let response = super::requeue::requeue(&state, &self.node.driver, request).await?;
        self.answer(from, response).await
    }

    async fn list_tasks(
        &self,
        request: Request<pb::ListTasksRequest>,
    ) -> Reply<pb::ListTasksResponse> {
        let (from, request) = on_leader!(self.list_tasks(request));
        let limit = if request.limit == 0 { 1_000 } else { request.limit.min(MAX_LISTED) } as usize;
        let wanted = wire::task_ids(&request.task_ids)?;
        let filter = request.state();
        let after = (!request.after.is_empty()).then(|| wire::task_id(&request.after));
        let order = match after.transpose()? {
            _ if !wanted.is_empty() => Order::Given(wanted),
            after if request.newest_first => {
                Order::Newest(after.map(|task| (request.after_accepted_ms, task)))
            }
            after => Order::ById(after.map(|task| (task, request.after_finished))),
        };
        let state = self.confirmed_state().await?;
        let listed = match request.latest {
            true => listing::latest(&state, &self.node.driver, limit).await,
            false => {
                let query = TaskQuery { filter, only: request, order, limit };
                listing::tasks(&state, &self.node.driver, &query).await
            }
        };
        let listed = listed.map_err(unavailable)?;
        self.answer(from, listed).await
    }

    async fn list_failed(
        &self,
        request: Request<pb::ListFailedRequest>,
    ) -> Reply<pb::ListFailedResponse> {
        let (from, request) = on_leader!(self.list_failed(request));
        let state = self.confirmed_state().await?;
        let listed =
            failed::list(&state, &self.node.driver, &self.node.config.limits, request).await?;
        self.answer(from, listed).await
    }

    async fn retry(&self, request: Request<pb::RetryRequest>) -> Reply<pb::RetryResponse> {
        self.streams.refuse_when_stopping()?;
        let (from, request) = on_leader!(self.retry(request));
        let state = self.confirmed_state().await?;
        let retried = failed::retry(&state, &self.node.driver, request).await?;
        self.answer(from, retried).await
    }

    async fn explain(&self, request: Request<pb::ExplainRequest>) -> Reply<pb::ExplainResponse> {
        let (from, request) = on_leader!(self.explain(request));
        let task = wire::task_id(&request.task_id)?;
        self.confirm().await?;
        let explanation = self.ask(|answer| driver::Request::Explain(task, answer)).await?;
        self.answer(from, driver::explanation_out(explanation)).await
    }

    async fn describe(&self, request: Request<pb::DescribeRequest>) -> Reply<pb::DescribeResponse> {
        let (from, request) = on_leader!(self.describe(request));
        self.confirm().await?;
        let stored = self.ask(|answer| driver::Request::Describe(request.into(), answer)).await?;
        self.answer(from, stored).await
    }

    async fn summarize(
        &self,
        request: Request<pb::SummarizeRequest>,
    ) -> Reply<pb::SummarizeResponse> {
        let (from, _) = on_leader!(self.summarize(request));
        self.answer(from, self.summary.get(&self.leading()?.state()).await).await
    }

    async fn inspect(&self, request: Request<pb::InspectRequest>) -> Reply<pb::InspectResponse> {
        let (_permit, request) = (self.streams.take_permit()?, request.into_inner());
        let task =
            (!request.task_id.is_empty()).then(|| wire::task_id(&request.task_id)).transpose()?;
        let stopped = || Status::unavailable("this node has stopped");
        let pool = self.runners.upgrade().ok_or_else(stopped)?;
        let answer = tokio::task::spawn_blocking(move || pool.inspect(task, request.stack())).await;
        answer.map(Response::new).map_err(|_| stopped())
    }

    type WatchStream = Answers<pb::WatchResponse>;

    async fn watch(&self, request: Request<pb::WatchRequest>) -> Reply<Answers<pb::WatchResponse>> {
        let permit = self.streams.take_permit()?;
        let (outbox, answers) = mpsc::channel(4);
        let history = self.node.history.clone();
        // A client counts anew with each incarnation, and would get earlier records twice.
        let pb::WatchRequest { after_seq, without_loads, history_id } = request.into_inner();
        let mut after = match history_id {
            0 => after_seq.max(history.inherited()),
            id if id == history.id() => after_seq,
            _ => return Err(Status::aborted("history_id: this node has been started again")),
        };
        spawn(async move {
            let _permit = permit;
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
                let wanted = rows
                    .iter()
                    .filter(|row| !without_loads || row.record.kind != RecordKind::Loaded);
                let records: Vec<_> = wanted.map(|row| status::record_out(row)).collect();
                if !records.is_empty()
                    && outbox.send(Ok(pb::WatchResponse { records })).await.is_err()
                {
                    return;
                }
                if rows.len() == RECORDS_PER_MESSAGE {
                    // Otherwise the runtime polls no sockets and timers during a long history, and heartbeats wait.
                    tokio::task::yield_now().await;
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(answers))))
    }

    async fn drain(&self, request: Request<pb::DrainRequest>) -> Reply<pb::DrainResponse> {
        let grace = Duration::from_millis(request.into_inner().grace_ms.min(3_600_000));
        let handed_back = self.ask(driver::Request::Worker).await?.queued as u32;
        if !self.shutdown.drain(grace).await {
            let text = format!("tasks still run after {grace:?}; drain again, or stop the node");
            return Err(Status::deadline_exceeded(text));
        }
        Ok(Response::new(pb::DrainResponse { handed_back }))
    }

    async fn undrain(&self, _: Request<pb::UndrainRequest>) -> Reply<pb::UndrainResponse> {
        match self.shutdown.undrain() {
            true => Ok(Response::new(pb::UndrainResponse {})),
            false => {
                Err(Status::failed_precondition("it is stopping or was removed; start it again"))
            }
        }
    }

    async fn pause_function(
        &self,
        request: Request<pb::PauseFunctionRequest>,
    ) -> Reply<pb::PauseFunctionResponse> {
        let (from, request) = on_leader!(self.pause_function(request), route_admin);
        pausing::change(&self.confirmed_state().await?, &self.node.driver, request).await?;
        self.answer(from, pb::PauseFunctionResponse {}).await
    }

    async fn restart_runners(
        &self,
        _: Request<pb::RestartRunnersRequest>,
    ) -> Reply<pb::RestartRunnersResponse> {
        let runners = self.runners.upgrade().map_or(0, |pool| pool.renew()) as u32;
        Ok(Response::new(pb::RestartRunnersResponse { runners }))
    }

    async fn handover(&self, request: Request<pb::HandoverRequest>) -> Reply<pb::HandoverResponse> {
        let (from, request) = on_leader!(self.handover(request), route_admin);
        let Some(consensus) = self.node.consensus.clone() else {
            return Err(Status::failed_precondition("this node is a worker, it cannot lead"));
        };
        let pb::HandoverRequest { to_node, callbacks_ms } = request;
        let timeout = callbacks_ms.map_or(REQUEST_TIMEOUT, Duration::from_millis);
        let to = (to_node != 0).then_some(NodeId(to_node));
        let to = consensus.hand_over(to, HandoverReason::Requested, timeout).await;
        let to = to.map_err(|e| Status::failed_precondition(e.to_string()))?;
        let is_job_running = consensus.decisions().is_busy();
        self.answer(from, pb::HandoverResponse { to_node: to.0, is_job_running }).await
    }

    async fn remove_member(
        &self,
        request: Request<pb::RemoveMemberRequest>,
    ) -> Reply<pb::RemoveMemberResponse> {
        let (from, request) = on_leader!(self.remove_member(request), route_admin);
        let node = NodeId(request.node);
        let consensus = self.leading()?;
        let warning = match request.check_only {
            true => removal::check(consensus, node).await,
            false => removal::remove(consensus, (&self.node.driver, &self.node.values), node).await,
        };
        let warning = warning.map_err(status::of_change)?;
        let warning = warning.unwrap_or_default();
        self.answer(from, pb::RemoveMemberResponse { warning }).await
    }

    async fn move_member(
        &self,
        request: Request<pb::MoveMemberRequest>,
    ) -> Reply<pb::MoveMemberResponse> {
        let (from, request) = on_leader!(self.move_member(request), route_admin);
        let pb::MoveMemberRequest { node, x, y } = request;
        let position = Position { x, y };
        position.check().map_err(Status::invalid_argument)?;
        let moved =
            relocation::relocate(self.leading()?, &self.node.driver, NodeId(node), position).await;
        moved.map_err(status::of_change)?;
        self.answer(from, pb::MoveMemberResponse {}).await
    }

    async fn change_schedule(
        &self,
        request: Request<pb::ChangeScheduleRequest>,
    ) -> Reply<pb::ChangeScheduleResponse> {
        let (from, request) = on_leader!(self.change_schedule(request));
        let Handles { config, functions, driver, .. } = &*self.node;
        let change = schedules::change_in(request, &config.limits, functions.allows_pickle())?;
        schedules::change(&self.leading()?.state(), driver, change).await?;
        self.answer(from, pb::ChangeScheduleResponse {}).await
    }

    async fn list_schedules(
        &self,
        request: Request<pb::ListSchedulesRequest>,
    ) -> Reply<pb::ListSchedulesResponse> {
        let (from, request) = on_leader!(self.list_schedules(request));
        self.confirm().await?;
        let rows = self.ask(|answer| driver::Request::Schedules(request.name, answer)).await?;
        self.answer(from, schedules::rows_out(rows)).await
    }

    async fn list_cache(
        &self,
        request: Request<pb::ListCacheRequest>,
    ) -> Reply<pb::ListCacheResponse> {
        let (from, request) = on_leader!(self.list_cache(request));
        self.confirm().await?;
        let (_, clock) = self.ask(driver::Request::LogClock).await?;
        let cache = self.leading()?.state().lock().cache().clone();
        let listed = super::cache::list(&cache, &clock, &request)?;
        self.answer(from, listed).await
    }

    async fn hold_calls(
        &self,
        request: Request<pb::HoldCallsRequest>,
    ) -> Reply<pb::HoldCallsResponse> {
        let (from, request) = on_leader!(self.hold_calls(request));
        let state = self.confirmed_state().await?;
        let functions = super::cache::hold(&state, &self.node.driver, &request).await?;
        self.answer(from, pb::HoldCallsResponse { functions }).await
    }

    async fn clear_cache(
        &self,
        request: Request<pb::ClearCacheRequest>,
    ) -> Reply<pb::ClearCacheResponse> {
        let (from, request) = on_leader!(self.clear_cache(request));
        let (state, name) = (self.confirmed_state().await?, request.function_name);
        let entries = super::cache::clear(&state, &self.node.driver, name).await?;
        self.answer(from, pb::ClearCacheResponse { entries }).await
    }

    async fn steps(&self, request: Request<pb::StepsRequest>) -> Reply<pb::StepsResponse> {
        let on_leader = async {
            let (from, request) = on_leader!(self.steps(request), forwarder.route_frequent);
            let (consensus, limits) = (self.leading()?, &self.node.config.limits);
            self.answer(from, journal::serve(consensus, &self.node.driver, limits, request).await?)
                .await
        };
        // The node of the attempt gets the answer last, so its values stay.
        Ok(on_leader.await?.map(|answer| pb::StepsResponse {
            code_version: self.node.functions.code_version(),
            is_stopping: self.shutdown.leaves_work_to_others(),
            ..answer
        }))
    }

    async fn send_signal(
        &self,
        request: Request<pb::SendSignalRequest>,
    ) -> Reply<pb::SendSignalResponse> {
        let (from, request) = on_leader!(self.send_signal(request));
        let (consensus, terms) =
            (self.leading()?, (&self.node.config.limits, self.node.functions.allows_pickle()));
        let answer = journal::signal(consensus, &self.node.driver, terms, request).await?;
        self.answer(from, answer).await
    }

    async fn inject_faults(
        &self,
        request: Request<pb::InjectFaultsRequest>,
    ) -> Reply<pb::InjectFaultsResponse> {
        self.status.faults.inject(request.into_inner())?;
        Ok(Response::new(pb::InjectFaultsResponse {}))
    }

    async fn force_new_cluster(
        &self,
        request: Request<pb::ForceNewClusterRequest>,
    ) -> Reply<pb::ForceNewClusterResponse> {
        let expected = Standing::from_proto(request.into_inner().expected.unwrap_or_default());
        self.status.force_new_cluster(expected).await?;
        Ok(Response::new(pb::ForceNewClusterResponse {}))
    }

    type BackupStream = Answers<pb::BackupRecord>;

    async fn backup(&self, _: Request<pb::BackupRequest>) -> Reply<Answers<pb::BackupRecord>> {
        let (permit, consensus) = (self.streams.take_permit()?, self.leading()?);
        self.confirm().await?;
        let cluster = self.node.view.cluster().unwrap_or_default();
        let records =
            ReceiverStream::new(backup::start(cluster, consensus, self.node.values.clone()));
        Ok(Response::new(Box::pin(records.inspect(move |_| {
            let _held = &permit;
        }))))
    }
}
