//! Single requests of a client: status, lists of tasks, drain, transfer of leadership, and others.

use super::found::{Respondent, mark_silent, names_leader, own_id, quorum_of};
use super::peers::STATUS_TIMEOUT;
use super::refused::{
    Attempt, NOT_ADMITTED, change_refused, from_status, is_passing, refused, schedule_refused,
    wait_for,
};
use super::{Client, Grpc, Handle, Phase, ScheduleChange, wire};
use crate::clock::Clock;
use crate::net::access::ASK_A_VOTER;
use crate::net::address;
use crate::net::task_filter::TaskFilter;
use crate::platform::lock;
use crate::proto::{self, StatusResponse, TaskState};
use bytes::Bytes;
use hustings_core::client::{check_name, hash_of};
use hustings_core::error::{Error, Result};
use hustings_core::ids::{NodeId, TaskId};
use hustings_core::load::Position;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU32;
use std::time::Duration;

/// Number of tasks on one page of a list.
const PAGE: u32 = 10_000;
/// Maximum number of failed tasks that one message names.
const RETRIED: usize = 10_000;
/// Pause between two attempts of one request.
pub(super) const PAUSE: Duration = Duration::from_millis(20);
/// Longest wait until the founders of a new cluster have joined, and the time between checks.
const GATHERING: Duration = Duration::from_secs(3);
const GATHERING_CHECK: Duration = Duration::from_millis(5);
/// Extra wait for a leader that the other nodes hear. Its late answers raise the limit for it meanwhile.
const SLOW_LEADER: Duration = Duration::from_secs(2);
/// While a request waits, the node's status is checked at least this often within the timeout.
const LOOKS: u32 = 4;

/// A call of a gRPC method that can be repeated. `calls` counts how often it was made.
macro_rules! rpc {
    ($method:ident, $request:expr $(, $calls:ident)?) => {
        |mut grpc: $crate::client::Grpc| {
            $($calls.fetch_add(1, std::sync::atomic::Ordering::Relaxed);)?
            let request = Clone::clone(&$request);
            async move { grpc.$method(request).await }
        }
    };
}
pub(super) use rpc;

impl Client {
    /// The status of the node at `address`. Without an address, that of the leader, or of any node if there is no
    /// leader; then members that do not answer this client are not alive.
    pub async fn status(&self, address: Option<&str>, timeout: Duration) -> Result<StatusResponse> {
        if let Some(address) = address {
            let address = address::check(address)?;
            let answer = self.shared.peers.status(&address, timeout).await;
            return answer.map_err(|why| self.shared.no_quorum(&format!("{address}: {why}")));
        }
        self.within(timeout, "status", || async {
            let asked = self.shared.peers.candidates();
            let (leader, mut others, silent) = self.ask_all(timeout / 2).await;
            if let Some(leader) = leader {
                return Ok(leader.status);
            }
            let best = |s: &StatusResponse| std::cmp::Reverse((s.term, s.voters_reachable));
            others.sort_by_key(|found| best(&found.status));
            let answered: Vec<NodeId> = others.iter().map(|found| own_id(&found.status)).collect();
            let Some(found) = others.into_iter().next() else {
                return Err(Attempt::Again(format!("no node answers: {silent}")));
            };
            let mut status = found.status;
            mark_silent(&mut status, &asked, &answered);
            Ok(status)
        })
        .await
    }

    /// Asks all nodes. If one leads a new cluster, waits at most `patience` until its founders have joined.
    async fn ask_all(&self, patience: Duration) -> (Option<Respondent>, Vec<Respondent>, String) {
        let clock = Clock::start();
        let (began, peers) = (clock.now(), &self.shared.peers);
        loop {
            let answers = peers.ask_all().await;
            let is_gathering = answers.0.as_ref().is_some_and(|leader| leader.status.is_gathering);
            // The limit for a leader that has never answered may be too short. The others show how slow the paths are.
            let ways = answers.1.iter().map(|other| peers.dialler.paths.way(&other.address));
            let most = match answers.0.is_none() && names_leader(&answers.1) {
                true => ways.max().unwrap_or_default(),
                false if is_gathering => patience.min(GATHERING),
                false => Duration::ZERO,
            };
            if clock.now().since(began) >= most {
                return answers;
            }
            tokio::time::sleep(GATHERING_CHECK).await;
        }
    }

    /// Waits until a node leads and has its quorum's lease. Returns its status.
    pub async fn wait_leader(&self, timeout: Duration) -> Result<StatusResponse> {
        let clock = Clock::start();
        let (began, mut pause) = (clock.now(), Duration::from_millis(10));
        loop {
            self.check_open()?;
            let left = timeout.saturating_sub(clock.now().since(began));
            let (leader, others, silent) = self.ask_all(left).await;
            if let Some(leader) = leader {
                return Ok(leader.status);
            }
            let is_led = names_leader(&others);
            let extra = if is_led { SLOW_LEADER } else { Duration::ZERO };
            if clock.now().since(began) >= timeout.saturating_add(extra) {
                let quorum = match is_led {
                    true => "the others hear one, but it does not answer this client".to_owned(),
                    false => quorum_of(others.iter().map(|found| &found.status)),
                };
                let detail = format!(
                    "waited {timeout:?} for a leader: {quorum}; {} of {} known nodes answer, none leads; {silent}",
                    others.len(),
                    self.shared.peers.candidates().len()
                );
                return Err(self.shared.no_quorum(&detail));
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(Duration::from_millis(50));
        }
    }

    /// At most `limit` tasks that the cluster knows, in one state or in all.
    pub async fn tasks(
        &self,
        state: Option<TaskState>,
        limit: u32,
        timeout: Duration,
    ) -> Result<proto::ListTasksResponse> {
        self.find_tasks(state, &TaskFilter::default(), (limit, false), timeout).await
    }

    /// The same, but `only` those that the filter selects. `timeout` holds for each page.
    pub async fn find_tasks(
        &self,
        state: Option<TaskState>,
        only: &TaskFilter,
        (limit, newest_first): (u32, bool),
        timeout: Duration,
    ) -> Result<proto::ListTasksResponse> {
        if limit == 0 {
            return Err(Error::config("limit", "0 is too small; give 1 or more"));
        }
        let state = state.unwrap_or(TaskState::Unspecified).into();
        let mut total = 0;
        // A task that ends between two pages is on both; the later entry counts.
        let mut tasks: BTreeMap<Bytes, (usize, proto::TaskInfo)> = BTreeMap::new();
        let mut request = proto::ListTasksRequest { state, newest_first, ..only.clone() };
        loop {
            request.limit = limit - tasks.len() as u32;
            let page = self.ask(timeout, "the list of tasks", rpc!(list_tasks, request)).await?;
            total = page.total.max(total);
            let is_last = (page.tasks.len() as u32) < request.limit.min(PAGE);
            if let Some(last) = page.tasks.last() {
                let live = matches!(last.state(), TaskState::Pending | TaskState::Assigned);
                (request.after, request.after_finished) = (last.task_id.clone(), !live);
                request.after_accepted_ms = page.last_accepted_ms;
            }
            for task in page.tasks {
                let place = tasks.len();
                let place = tasks.get(&task.task_id).map_or(place, |(place, _)| *place);
                tasks.insert(task.task_id.clone(), (place, task));
            }
            if is_last || tasks.len() as u32 >= limit {
                let mut tasks: Vec<_> = tasks.into_values().collect();
                tasks.sort_unstable_by_key(|(place, _)| *place);
                let tasks = tasks.into_iter().map(|(_, task)| task).collect();
                return Ok(proto::ListTasksResponse { tasks, total, last_accepted_ms: 0 });
            }
        }
    }

    /// The `limit` tasks that were accepted last, with their histories.
    pub async fn latest_tasks(
        &self,
        limit: u32,
        timeout: Duration,
    ) -> Result<proto::ListTasksResponse> {
        let request = proto::ListTasksRequest { limit, latest: true, ..Default::default() };
        self.ask(timeout, "the latest tasks", rpc!(list_tasks, request)).await
    }

    /// At most `limit` failed tasks that match the filter, the latest first, and their total number. With `whole`,
    /// includes tracebacks, outputs and arguments.
    pub async fn failed(
        &self,
        filter: proto::FailedFilter,
        (limit, whole): (u32, bool),
        timeout: Duration,
    ) -> Result<proto::ListFailedResponse> {
        if limit == 0 {
            return Err(Error::config("limit", "0 is too small; give 1 or more"));
        }
        let mut tasks: Vec<proto::FailedTask> = Vec::new();
        let filter = Some(filter);
        let mut request = proto::ListFailedRequest { filter, whole, ..Default::default() };
        loop {
            request.limit = limit - tasks.len() as u32;
            let page =
                self.ask(timeout, "the list of failed tasks", rpc!(list_failed, request)).await?;
            tasks.extend(page.tasks);
            if !page.more || tasks.len() as u32 >= limit {
                return Ok(proto::ListFailedResponse { tasks, ..page });
            }
            request.before_ms = tasks.last().map_or(0, |last| last.finished_ms);
            let last = tasks.last().and_then(|last| last.task.as_ref());
            request.before = last.map(|task| task.task_id.clone()).unwrap_or_default();
        }
    }

    /// Runs failed tasks again and returns the result for each. With `resume` they continue their journals.
    pub async fn retry(
        &self,
        filter: proto::FailedFilter,
        (resume, force, current_options): (bool, bool, bool),
        timeout: Duration,
    ) -> Result<Vec<proto::Retried>> {
        let clock = Clock::start();
        let began = clock.now();
        let mut retried: Vec<proto::Retried> = Vec::new();
        let mut rest = filter.task_ids.clone();
        let request_id = wire::id_bytes(lock(&self.shared.identity).task_id());
        loop {
            let batch = rest.split_off(rest.len().min(RETRIED));
            let request = proto::RetryRequest {
                filter: Some(proto::FailedFilter { task_ids: rest, ..filter.clone() }),
                resume,
                force,
                current_options,
                request_id: request_id.clone(),
            };
            rest = batch;
            let left = timeout.saturating_sub(clock.now().since(began));
            let answer = self.ask(left, "the retry", rpc!(retry, request)).await?;
            let before = retried.len();
            let known: BTreeSet<Bytes> = retried.iter().map(|one| one.task_id.clone()).collect();
            let fresh = answer.retried.into_iter().filter(|one| !known.contains(&one.task_id));
            retried.extend(fresh);
            // Refused tasks stay in the list. If a page brought nothing new, another request would not help.
            let more = answer.left > 0 && retried.len() > before;
            let is_named = !filter.task_ids.is_empty();
            if rest.is_empty() && (is_named || !more) {
                return Ok(retried);
            }
        }
    }

    /// The present state of a task, as confirmed by a leader with its quorum.
    pub async fn look(&self, handle: &Handle, timeout: Duration) -> Result<Phase> {
        if handle.settled().is_some() || !handle.is_answered() {
            return Ok(handle.phase());
        }
        let task_ids = vec![wire::id_bytes(handle.task())];
        let request = proto::ListTasksRequest { limit: 1, task_ids, ..Default::default() };
        let listed = self.ask(timeout, "the state of the task", rpc!(list_tasks, request)).await?;
        let live = |info: &&proto::TaskInfo| {
            matches!(info.state(), TaskState::Pending | TaskState::Assigned)
        };
        if let Some(info) = listed.tasks.first().filter(live) {
            let phase = if info.running { Phase::Running } else { Phase::Accepted };
            return Ok(if handle.settled().is_some() { handle.phase() } else { phase });
        }
        // The task has ended or is unknown. That answer is on its way on the Outcomes stream.
        let (done, settled) = tokio::sync::oneshot::channel();
        handle.on_settled(move || {
            let _ = done.send(());
        })?;
        let what = format!("the outcome of task {}, which is over", handle.task());
        wait_for(what, timeout, settled).await.map(|_| handle.phase())
    }

    /// Explains the present state of a task and its history. Without a quorum, describes the state of the quorum.
    pub async fn explain(&self, id: TaskId, timeout: Duration) -> Result<proto::ExplainResponse> {
        // The task may be accepted while the leader answers that it does not know it.
        let sending = self.sending(id);
        let task = lock(&self.shared.state).session.known_as(id);
        let request = proto::ExplainRequest { task_id: wire::id_bytes(task) };
        let explained = self.ask(timeout, "the explanation", rpc!(explain, request)).await;
        let (kind, sentence) = match (explained, sending) {
            (Err(Error::NoQuorum { detail }), _) => {
                ("no_quorum", format!("no leader with a majority answers: {detail}"))
            }
            (Ok(told), Some(trouble)) if told.kind == "unknown" => {
                ("sending", format!("it is on its way to the cluster{trouble}"))
            }
            (other, _) => return other,
        };
        Ok(proto::ExplainResponse { kind: kind.to_owned(), sentence, ..Default::default() })
    }

    /// If the cluster has not answered for the task yet, returns the last connection error; otherwise `None`.
    fn sending(&self, id: TaskId) -> Option<String> {
        let on_its_way = {
            let state = lock(&self.shared.state);
            state.session.future(id).is_some_and(|handle| !handle.is_answered())
        };
        let trouble = self.trouble();
        let told = if trouble.is_empty() { trouble } else { format!("; last trouble: {trouble}") };
        on_its_way.then_some(told)
    }

    /// Asks the node at `address` to hand over its tasks and leave. Returns the number of tasks that it handed back.
    pub async fn drain(&self, address: &str, grace: Duration) -> Result<u32> {
        let address = address::check(address)?;
        let mut grpc = self.shared.peers.grpc(&address)?;
        let request = proto::DrainRequest { grace_ms: grace.as_millis() as u64 };
        // The node may use the whole grace period and answers a little later.
        let most = grace + Duration::from_secs(10);
        match wait_for(format!("the drain of {address}"), most, grpc.drain(request)).await? {
            Ok(response) => Ok(response.into_inner().handed_back),
            Err(status) if status.code() == tonic::Code::DeadlineExceeded => {
                let what = "the tasks that still run on that node; it starts no others".to_owned();
                Err(Error::WaitTimeout { what, waited: grace })
            }
            Err(status) => Err(from_status("address", &address, &status)),
        }
    }

    /// Lets the node at `address` take work again after a drain.
    pub async fn undrain(&self, address: &str, timeout: Duration) -> Result<()> {
        let request = proto::UndrainRequest {};
        self.ask_node(address, timeout, rpc!(undrain, request)).await.map(drop)
    }

    /// The next entries of the cache; none after the last one.
    pub async fn list_cache(
        &self,
        request: &proto::ListCacheRequest,
        timeout: Duration,
    ) -> Result<Vec<proto::CacheEntry>> {
        Ok(self.ask(timeout, "function", rpc!(list_cache, *request)).await?.entries)
    }

    /// Returns the number of removed entries.
    pub async fn clear_cache(&self, function: &str, timeout: Duration) -> Result<u64> {
        let request = proto::ClearCacheRequest { function_name: function.to_owned() };
        Ok(self.ask(timeout, "function", rpc!(clear_cache, request)).await?.entries)
    }

    /// Holds the cached calls of an earlier run, and counts the unfinished calls.
    pub async fn hold_calls(
        &self,
        request: &proto::HoldCallsRequest,
        timeout: Duration,
    ) -> Result<Vec<proto::UnfinishedCalls>> {
        Ok(self.ask(timeout, "function", rpc!(hold_calls, *request)).await?.functions)
    }

    /// Stops or resumes the starts of a function's tasks.
    pub async fn pause(&self, function: &str, paused: bool, timeout: Duration) -> Result<()> {
        check_name(function)?;
        let request = proto::PauseFunctionRequest { function_name: function.to_owned(), paused };
        self.ask(timeout, "function", rpc!(pause_function, request)).await.map(drop)
    }

    /// Ends the attempt of a task, which starts again without cost. Returns false if it has none.
    pub async fn requeue(&self, task: TaskId, timeout: Duration) -> Result<bool> {
        let task_id = wire::id_bytes(lock(&self.shared.state).session.known_as(task));
        let request =
            proto::ListTasksRequest { task_ids: vec![task_id.clone()], ..Default::default() };
        let Some(found) =
            self.ask(timeout, "requeue", rpc!(list_tasks, request)).await?.tasks.pop()
        else {
            return match self.sending(task) {
                Some(_) => Ok(false),
                None => Err(Error::TaskNotFound { task: task.to_string() }),
            };
        };
        let request = proto::RequeueRequest { task_id, attempt: found.attempt };
        Ok(found.state() == TaskState::Assigned
            && self.ask(timeout, "requeue", rpc!(requeue, request)).await?.requeued)
    }

    /// Makes the node at `address` replace its runners. Returns how many it had.
    pub async fn restart_runners(&self, address: &str, timeout: Duration) -> Result<u32> {
        let request = proto::RestartRunnersRequest {};
        Ok(self.ask_node(address, timeout, rpc!(restart_runners, request)).await?.runners)
    }

    /// Asks the node at `address` once.
    async fn ask_node<T, A>(
        &self,
        address: &str,
        timeout: Duration,
        call: impl FnOnce(Grpc) -> A,
    ) -> Result<T>
    where
        A: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    {
        let address = address::check(address)?;
        let call = call(self.shared.peers.grpc(&address)?);
        let answer = wait_for(format!("an answer of {address}"), timeout, call).await?;
        Ok(answer.map_err(|status| from_status("address", &address, &status))?.into_inner())
    }

    /// Removes a member from the cluster. With `check_only`, only checks whether that is allowed. Returns a warning
    /// about the remaining group, or an empty text.
    pub async fn remove_member(
        &self,
        node: NodeId,
        check_only: bool,
        timeout: Duration,
    ) -> Result<String> {
        let request = proto::RemoveMemberRequest { node: node.0, check_only };
        let call = rpc!(remove_member, request);
        Ok(self.ask_or(timeout, "the removal", call, change_refused).await?.warning)
    }

    /// Sets the position of a member.
    pub async fn move_member(
        &self,
        node: NodeId,
        position: Position,
        timeout: Duration,
    ) -> Result<()> {
        let Position { x, y } = position;
        let request = proto::MoveMemberRequest { node: node.0, x, y };
        self.ask_or(timeout, "the move", rpc!(move_member, request), change_refused).await.map(drop)
    }

    /// Creates, changes, runs or removes a schedule.
    pub async fn change_schedule(&self, change: ScheduleChange, timeout: Duration) -> Result<()> {
        let removes = matches!(change, ScheduleChange::Remove(_));
        let (request, calls) = (self.schedule_request(change), AtomicU32::new(0));
        let call = rpc!(change_schedule, request, calls);
        match self.ask_or(timeout, "schedule", call, schedule_refused).await {
            // The leader that was asked first may have removed it before it died.
            Err(Error::Config { .. }) if removes && calls.into_inner() > 1 => Ok(()),
            answer => answer.map(drop),
        }
    }

    /// The request for a change, with the function that it needs.
    pub fn schedule_request(&self, change: ScheduleChange) -> proto::ChangeScheduleRequest {
        let function = match &change {
            ScheduleChange::Put(schedule) => {
                let hash = schedule.task.as_ref().and_then(hash_of);
                let session = &mut lock(&self.shared.state).session;
                hash.and_then(|hash| Some(session.functions().get(hash)?.to_proto()))
            }
            _ => None,
        };
        let functions = function.into_iter().collect();
        proto::ChangeScheduleRequest { change: Some(change), functions }
    }

    /// All schedules, sorted by name.
    pub async fn schedules(
        &self,
        name: &str,
        timeout: Duration,
    ) -> Result<Vec<proto::ScheduleInfo>> {
        let request = proto::ListSchedulesRequest { name: name.to_owned() };
        let call = rpc!(list_schedules, request);
        Ok(self.ask_or(timeout, "the list of schedules", call, schedule_refused).await?.schedules)
    }

    /// Sets or removes faults on the node at `address`.
    pub async fn inject_faults(
        &self,
        address: &str,
        request: proto::InjectFaultsRequest,
        timeout: Duration,
    ) -> Result<()> {
        let address = address::check(address)?;
        let mut grpc = self.shared.peers.grpc(&address)?;
        let call = async {
            match grpc.inject_faults(request.clone()).await {
                // The channel may report a connection that failed before the node was started or resumed, so try
                // once more.
                Err(status) if is_passing(&status) => {
                    tokio::time::sleep(PAUSE).await;
                    grpc.inject_faults(request).await
                }
                answer => answer,
            }
        };
        match wait_for(format!("the fault call to {address}"), timeout, call).await? {
            Ok(_) => Ok(()),
            Err(status)
                if status.code() == tonic::Code::PermissionDenied
                    && !status.message().starts_with(NOT_ADMITTED) =>
            {
                Err(Error::FaultInjectionDisabled { node: address })
            }
            Err(status) => Err(from_status("faults", &address, &status)),
        }
    }

    /// Transfers leadership to `to`, or to the best-ranked other voter. Returns the new leader.
    pub async fn handover(&self, to: Option<NodeId>, timeout: Duration) -> Result<NodeId> {
        let to_node = to.map_or(0, |node| node.0);
        // The rest is for the transfer itself.
        let for_callbacks = timeout - (timeout / 2).min(Duration::from_secs(1));
        let callbacks_ms = Some(for_callbacks.as_millis() as u64);
        let request = proto::HandoverRequest { to_node, callbacks_ms };
        let response = self.ask(timeout, "the handover", rpc!(handover, request)).await?;
        if response.is_job_running {
            tracing::warn!(
                "the former leader's job still runs; give the handover a longer timeout"
            );
        }
        Ok(NodeId(response.to_node))
    }

    /// Asks the connected node or the probable leader, until it answers or `timeout` passes.
    pub(super) async fn ask<T, F, A>(&self, timeout: Duration, what: &str, call: F) -> Result<T>
    where
        F: Fn(Grpc) -> A,
        A: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    {
        self.ask_or(timeout, what, call, refused).await
    }

    /// Like [`Client::ask`], but `refused` decides about each error.
    pub(super) async fn ask_or<T, F, A>(
        &self,
        timeout: Duration,
        what: &str,
        call: F,
        refused: impl Fn(&str, &str, &tonic::Status) -> Attempt,
    ) -> Result<T>
    where
        F: Fn(Grpc) -> A,
        A: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    {
        let silent = std::sync::Mutex::new(Vec::new());
        let look = STATUS_TIMEOUT.min(timeout / LOOKS).max(PAUSE);
        self.within(timeout, what, || async {
            let Some(address) = self.asked_address(&mut lock(&silent)) else {
                return Err(Attempt::Again("no node is known".into()));
            };
            let grpc = self.shared.peers.grpc(&address)?;
            tokio::select! { biased;
                answer = call(grpc) => match answer {
                    Ok(response) => Ok(response.into_inner()),
                    Err(status) => {
                        if status.details() == ASK_A_VOTER {
                            lock(&silent).push(address.clone());
                        }
                        Err(refused(what, &address, &status))
                    }
                },
                problem = self.falls_silent(&address, look) => {
                    lock(&silent).push(address.clone());
                    Err(Attempt::Again(format!("{address}: {problem}")))
                }
            }
        })
        .await
    }

    /// Returns once the node at `address` does not answer at all; a frozen node accepts requests and never answers
    /// them. Until then, remembers whether the node knows a leader, for the error after a timeout.
    async fn falls_silent(&self, address: &str, look: Duration) -> String {
        loop {
            tokio::time::sleep(look).await;
            match self.shared.peers.status(address, STATUS_TIMEOUT).await {
                Ok(status) => self.shared.note_leader(&status),
                Err(problem) => return problem,
            }
        }
    }

    /// The connected node or the probable leader. Nodes in `silent` come last.
    fn asked_address(&self, silent: &mut Vec<String>) -> Option<String> {
        let mut known = self.connected_to().into_iter().chain(self.shared.peers.candidates());
        if let Some(address) = known.find(|address| !silent.contains(address)) {
            return Some(address);
        }
        silent.clear();
        self.shared.peers.candidates().into_iter().next()
    }

    async fn within<T, F, A>(&self, timeout: Duration, what: &str, attempt: F) -> Result<T>
    where
        F: Fn() -> A,
        A: Future<Output = Result<T, Attempt>>,
    {
        let trouble = std::sync::Mutex::new(None::<String>);
        let tries = async {
            loop {
                self.check_open()?;
                match attempt().await {
                    Ok(answer) => return Ok(answer),
                    Err(Attempt::Final(error)) => return Err(error),
                    Err(Attempt::Again(problem)) => *lock(&trouble) = Some(problem),
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        match tokio::time::timeout(timeout.max(PAUSE), tries).await {
            Ok(answer) => answer,
            Err(_) => Err(match (lock(&trouble).take(), self.leaderless()) {
                (Some(problem), _) => {
                    self.shared.no_quorum(&format!("{what} found nobody: {problem}"))
                }
                (None, Some(quorum)) => {
                    self.shared.no_quorum(&format!("{quorum}; {what} has to wait"))
                }
                (None, None) => Error::WaitTimeout { what: what.into(), waited: timeout },
            }),
        }
    }
}
