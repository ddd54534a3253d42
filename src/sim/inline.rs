//! A cluster for unit tests: a test cluster whose only worker is played here. The caller runs its tasks, and time
//! advances only on request.

use bytes::Bytes;
use hustings_core::config::{Config, Limits};
use hustings_core::engine::EngineOptions;
use hustings_core::error::{Error, Result};
use hustings_core::ids::{BlobId, BlobRef, FencingToken, FunctionHash, NodeId, SessionId, TaskId};
use hustings_core::messages::{
    Assignment, Effect, Ended, Event, FromClient, NodeStatus, Progress, ToClient, ToLeader,
    ToWorker,
};
use hustings_core::registry::{Project, Registry};
use hustings_core::scheduler::Scheduler;
use hustings_core::scheduler::explain::explanation::{Explanation, explain};
use hustings_core::state::ClusterState;
use hustings_core::state::command::{Command, Function, FunctionSource, Member, Outcome};
use hustings_core::task::Declaration;
use hustings_core::testing::{Notice, TestCluster};
use hustings_core::values::{Lease, Stamp, ValueCommand};
use hustings_core::{MonotonicTime, proto as pb};
use hustings_node::driver::intake;
use hustings_node::net::wire;
use hustings_node::platform::time_zones::TIME_ZONES;
use hustings_node::services::journal::{AttemptRequest, SignalRequest};
use hustings_node::services::schedules;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const NODE: NodeId = NodeId(1);
/// More slots than a test has tasks.
const SLOTS: u32 = 1_000_000;
/// Ten years, so that advancing the clock neither expires the lease of the node nor the ids.
const LONG: Duration = Duration::from_hours(10 * 365 * 24);

/// An attempt to run, with its function and arguments.
pub struct Attempt {
    pub assignment: Assignment,
    pub function: Arc<Function>,
}

#[derive(Default)]
pub struct InlineCluster {
    cluster: TestCluster,
    limits: Limits,
    allow_pickle: bool,
    registered: BTreeMap<FunctionHash, Arc<Function>>,
    by_name: BTreeMap<String, FunctionHash>,
    declared: BTreeMap<String, Declaration>,
    project: Project,
    waiting: VecDeque<Assignment>,
    running: Vec<TaskId>,
    blobs: BTreeMap<BlobId, Bytes>,
    answer: pb::SubmitResponse,
    outcomes: pb::OutcomesResponse,
}

impl InlineCluster {
    /// `functions` maps names to import paths, signatures and options; `wall_ms` is the start time.
    pub fn new(
        functions: BTreeMap<String, (String, String, Declaration)>,
        (mut config, allow_pickle): (Config, bool),
        wall_ms: u64,
    ) -> Self {
        (config.limits.worker_lease, config.limits.id_memory) = (LONG, LONG);
        let limits = config.limits.clone();
        let signatures = functions.iter().map(|(name, it)| (name.clone(), it.1.clone())).collect();
        let options = functions.iter().map(|(name, it)| (name.clone(), it.2.clone()));
        let declared = options.filter(|(_, own)| *own != Declaration::default()).collect();
        let functions = functions.into_iter();
        let functions: Vec<_> = functions
            .map(|(name, (at, ..))| Arc::new(Function::new(name, FunctionSource::Reference(at))))
            .collect();
        let by_name: BTreeMap<_, _> = functions.iter().map(|f| (f.name.clone(), f.hash)).collect();
        let (level, options) = (limits.feature_level, EngineOptions::new(Arc::new(config)));
        let options = EngineOptions { takes_code: allow_pickle, time_zones: TIME_ZONES, ..options };
        let mut made = InlineCluster {
            cluster: TestCluster::new(MonotonicTime(1), options).playing_workers(),
            limits,
            allow_pickle,
            registered: functions.into_iter().map(|f| (f.hash, f)).collect(),
            by_name,
            declared,
            project: Project { code_version: 0, signatures },
            ..InlineCluster::default()
        };
        let (name, address) = ("inline".to_owned(), "inline:1".to_owned());
        let member = Member { id: NODE, name, address, slots: SLOTS, level, ..Member::default() };
        let now = made.cluster.now;
        made.cluster.start(member.clone(), 1).process.set_wall_ms(now, wall_ms);
        made.cluster.elect(NODE);
        made.settle();
        made.tell(Event::JoinAsked { member });
        made.connect_worker();
        made
    }

    /// Submits a client's batch, with the checks of a real node.
    pub fn submit(&mut self, session: SessionId, request: pb::SubmitRequest) {
        let (limits, allow_pickle) = (&self.limits, self.allow_pickle);
        let (event, rejected) = intake::check(limits, allow_pickle, session, request);
        self.answer.rejected.extend(rejected);
        self.tell(event);
    }

    /// Handles a request to follow or acknowledge tasks.
    pub fn subscribe(&mut self, wishes: pb::OutcomesRequest) {
        let Ok((session, messages)) = intake::subscriptions(&wishes) else { return };
        messages.into_iter().for_each(|message| self.tell(Event::FromClient { session, message }));
    }

    /// Takes the messages for the client since the last call.
    pub fn take_answers(&mut self) -> (pb::SubmitResponse, pb::OutcomesResponse) {
        (std::mem::take(&mut self.answer), std::mem::take(&mut self.outcomes))
    }

    /// Stores a large value for the next request.
    pub fn keep_blob(&mut self, blob: BlobRef, content: Bytes) {
        self.blobs.insert(blob.id, content);
        let stamp = Stamp { index: self.cluster.state().applied(), nonce: 0 };
        let store =
            Command::Value(ValueCommand::Store { blob, stamp, lease: Lease::ONCE, object: None });
        self.commit(store);
    }

    /// The content of a large value that a task needs.
    pub fn blob(&self, blob: BlobRef) -> Bytes {
        self.blobs.get(&blob.id).cloned().unwrap_or_default()
    }

    /// The next attempt that can start. The caller must end it with [`InlineCluster::end`]. `is_nested`: it runs
    /// inside of those that have begun, so it must not be an ancestor that may wait for one of them.
    pub fn begin(&mut self, is_nested: bool) -> Option<Attempt> {
        loop {
            let state = self.cluster.state();
            let may_begin = |next: &Assignment| {
                let mut running = self.running.iter().filter_map(|task| state.live().get(task));
                !is_nested || !running.any(|live| state.descends_from(&live.spec, next.spec.id))
            };
            let at = self.waiting.iter().position(may_begin)?;
            let assignment = self.waiting.remove(at)?;
            let (task, token) = (assignment.spec.id, assignment.token);
            if !self.is_wanted(task, token) {
                continue;
            }
            let named = &assignment.spec.function;
            let hash = match named.hash {
                FunctionHash(0) => self.by_name.get(&named.name).copied().unwrap_or_default(),
                hash => hash,
            };
            let sent = self.cluster.state().functions().get(&hash);
            let Some(function) = sent.or_else(|| self.registered.get(&hash)).cloned() else {
                continue;
            };
            let mut spec = (*assignment.spec).clone();
            for (blob, content) in spec.blobs_mut() {
                *content = self.blob(blob);
            }
            let assignment = Assignment { spec: Arc::new(spec), ..assignment };
            self.running.push(task);
            self.say_status(Vec::new());
            return Some(Attempt { assignment, function });
        }
    }

    /// True if the attempt is still live.
    pub fn is_wanted(&self, task: TaskId, token: FencingToken) -> bool {
        self.cluster.state().live().get(&task).is_some_and(|live| live.attempt_of(token).is_some())
    }

    /// Reports the progress of an attempt.
    pub fn note_progress(&mut self, task: TaskId, token: FencingToken, progress: Progress) {
        self.say_status(vec![(task, token, progress)]);
    }

    pub fn end(&mut self, ended: Ended) {
        self.running.retain(|task| *task != ended.task);
        self.say_status(Vec::new());
        self.report(ToLeader::Reports(vec![ended]));
        let state = self.cluster.state();
        self.blobs.retain(|id, _| state.blobs().needs(*id));
    }

    /// Cancels tasks; with `kill` also running ones. Returns those that were cancelled.
    pub fn cancel(&mut self, tasks: &[TaskId], kill: bool) -> Result<Vec<TaskId>> {
        if let Some(first) =
            tasks.first().filter(|_| !tasks.iter().any(|t| self.cluster.state().knows(*t)))
        {
            return Err(Error::TaskNotFound { task: first.to_string() });
        }
        let meant = tasks.iter().map(|task| self.cluster.state().joined_task(*task)).collect();
        self.tell(Event::CancelAsked { request: 0, tasks: meant, kill });
        let state = self.cluster.state();
        let is_cancelled = |task: &&TaskId| {
            let finished = state.outcome(state.joined_task(**task));
            finished.is_some_and(|finished| finished.outcome == Outcome::Cancelled)
        };
        Ok(tasks.iter().filter(is_cancelled).copied().collect())
    }

    /// Largest result, in bytes.
    pub fn payload_limit(&self) -> usize {
        self.limits.blob_bytes as usize
    }

    /// Performs a client's change of a schedule.
    pub fn change_schedule(&mut self, request: pb::ChangeScheduleRequest) -> Result<()> {
        let invalid = |problem: String| Error::config("schedule", problem);
        let change = schedules::change_in(request, &self.limits, self.allow_pickle);
        let change = change.map_err(|status| invalid(status.message().to_owned()))?;
        self.cluster.change_schedule(NODE, change).map_err(invalid)?;
        self.settle();
        Ok(())
    }

    /// Writes to the journal of an attempt, or reads it.
    pub fn journal(&mut self, request: pb::StepsRequest) -> Result<pb::StepsResponse> {
        let refused = |status: &str| Error::config("step", status);
        let (state, log_ms) = (self.cluster.state(), self.scheduler().log_ms(self.cluster.now));
        let request = AttemptRequest::new(request, log_ms).map_err(|s| refused(s.message()))?;
        let change =
            request.change(state, &self.limits, log_ms).map_err(|s| refused(s.message()))?;
        if let Some((task, change)) = change {
            self.commit(Command::journal(task, change));
        }
        Ok(request.answer(self.cluster.state(), log_ms, usize::MAX))
    }

    /// Stores a signal for a task.
    pub fn signal(&mut self, request: pb::SendSignalRequest) -> Result<pb::SendSignalResponse> {
        let refused = |status: &str| Error::config("signal", status);
        let state = self.cluster.state();
        let request = SignalRequest::new(request, state, self.allow_pickle);
        let request = request.map_err(|s| refused(s.message()))?;
        let change = request.change(state, &self.limits).map_err(|s| refused(s.message()))?;
        let was_proposed = change.is_some();
        if let Some((task, change)) = change {
            self.commit(Command::journal(task, change));
        }
        Ok(request.answer(self.cluster.state(), was_proposed))
    }

    /// Begins a new term with the state restored from a snapshot. The client of `session` follows its tasks again.
    pub fn replace_leader(&mut self, session: SessionId) -> Result<()> {
        let broken = |problem: String| Error::config("snapshot", problem);
        let mut snapshot = Vec::new();
        self.cluster.state().encode(&mut snapshot).map_err(|error| broken(error.to_string()))?;
        let state = ClusterState::decode(&mut snapshot.as_slice()).map_err(broken)?;
        if std::mem::replace(self.cluster.state_mut(), state) != *self.cluster.state() {
            return Err(broken("it differs from the state".into()));
        }
        self.cluster.elect(NODE);
        self.settle();
        let tasks = self.cluster.state().live().keys().copied().collect();
        self.tell(Event::FromClient { session, message: FromClient::Follow(tasks) });
        self.connect_worker();
        Ok(())
    }

    /// True if no task is unfinished.
    pub fn is_empty(&self) -> bool {
        self.cluster.state().live().is_empty()
    }

    fn connect_worker(&mut self) {
        let registry = Registry::new(self.by_name.clone(), self.allow_pickle);
        let registry =
            registry.with_options(self.declared.clone()).with_project(self.project.clone());
        self.report(ToLeader::Registry(Arc::new(registry)));
        let live = self.cluster.state().live().iter();
        let held = live.filter_map(|(task, live)| Some((*task, live.holder?.token))).collect();
        self.report(ToLeader::Inventory { incarnation: 0, held });
        self.say_status(Vec::new());
    }

    pub fn schedules(&self) -> Vec<pb::ScheduleInfo> {
        schedules::rows_out(self.scheduler().schedule_rows(self.cluster.state(), "")).schedules
    }

    pub fn list_cache(&self, request: &pb::ListCacheRequest) -> Vec<pb::CacheEntry> {
        let listed = hustings_node::services::cache::list(
            self.cluster.state().cache(),
            &self.scheduler().log_clock(),
            request,
        );
        listed.unwrap_or_default().entries
    }

    /// Returns the number of removed entries.
    pub fn clear_cache(&mut self, name: String) -> u64 {
        let count = self.cluster.state().cache().of(&name, 0).count();
        self.cluster.propose(NODE, Command::ClearCache { name });
        self.tell(Event::TimerFired);
        count as u64
    }

    pub fn explain(&self, task: TaskId) -> Explanation {
        explain(self.scheduler(), self.cluster.state(), self.cluster.now, task)
    }

    pub fn describe(&self, request: &pb::DescribeRequest) -> pb::DescribeResponse {
        hustings_node::driver::describe(
            self.cluster.state(),
            (self.scheduler(), self.cluster.now),
            request,
        )
    }

    /// Time until the next timer of the leader.
    pub fn until_next(&self) -> Option<Duration> {
        self.scheduler().next_due().map(|due| due.since(self.cluster.now))
    }

    /// Advances the clock, and queues the tasks that are then due.
    pub fn pass(&mut self, time: Duration) {
        self.cluster.now = self.cluster.now.after(time);
        self.say_status(Vec::new());
        self.tell(Event::TimerFired);
    }

    fn scheduler(&self) -> &Scheduler {
        self.cluster.node(NODE).engine.scheduler()
    }

    fn say_status(&mut self, progress: Vec<(TaskId, FencingToken, Progress)>) {
        let running = self.running.clone();
        self.report(ToLeader::Status(Box::new(NodeStatus {
            running,
            progress,
            ..NodeStatus::default()
        })));
    }

    fn report(&mut self, message: ToLeader) {
        self.tell(Event::FromWorker { node: NODE, message });
    }

    fn tell(&mut self, event: Event) {
        self.cluster.step(NODE, event);
        self.settle();
    }

    fn commit(&mut self, command: Command) {
        self.cluster.propose(NODE, command);
        self.settle();
    }

    /// Commits all proposals, and passes on the messages for the client and the worker.
    fn settle(&mut self) {
        while let Some(notice) = self.cluster.poll_notice() {
            match notice {
                Notice::Proposed { .. } => drop(self.cluster.commit()),
                Notice::ToClient { message, .. } => self.answer_client(message),
                Notice::ToPlayedWorker(effect) => {
                    if let Effect::ToWorker { message, .. } = effect {
                        self.play_worker(message);
                    }
                }
                // `cancel` reads its answer from the state, and nobody reads a history.
                Notice::CancelAnswered { .. } | Notice::Record { .. } => {}
                // The worker is played, so there are no streams and no runners.
                Notice::Sent { .. }
                | Notice::Broken(_)
                | Notice::Started { .. }
                | Notice::Killed { .. } => {}
            }
        }
    }

    fn play_worker(&mut self, message: ToWorker) {
        match message {
            ToWorker::Assign(assignments) => self.waiting.extend(assignments),
            ToWorker::Revoke(asked) => {
                let (tasks, kept): (Vec<_>, _) = asked
                    .into_iter()
                    .partition(|task| self.waiting.iter().any(|a| a.spec.id == *task));
                self.waiting.retain(|assignment| !tasks.contains(&assignment.spec.id));
                let status = NodeStatus { running: self.running.clone(), ..NodeStatus::default() };
                for message in [
                    ToLeader::Released(tasks),
                    ToLeader::Kept(kept),
                    ToLeader::Status(status.into()),
                ] {
                    self.cluster.step(NODE, Event::FromWorker { node: NODE, message });
                }
            }
            // The caller asks `is_wanted` instead, and reports are not kept.
            ToWorker::Kill(_)
            | ToWorker::Abandon(_)
            | ToWorker::Settle(_)
            | ToWorker::HoldParents { .. }
            | ToWorker::Members(_)
            | ToWorker::Heartbeat => {}
        }
    }

    fn answer_client(&mut self, message: ToClient) {
        let InlineCluster { answer, outcomes, .. } = self;
        match message {
            ToClient::Accepted(tasks) => answer.accepted.extend(wire::task_ids_out(&tasks)),
            ToClient::Joined { task, existing } => {
                answer.joined.push(wire::joined_out(task, existing))
            }
            ToClient::Rejected { task, refusal } => {
                answer.rejected.push(wire::rejection_out(task, &refusal))
            }
            ToClient::Outcomes(all) => {
                outcomes.outcomes.extend(all.iter().map(|one| one.to_proto()))
            }
            ToClient::Progress { task, progress } => {
                outcomes.progress.push(wire::client_progress_out(task, progress));
            }
            ToClient::Diagnosis(diagnosis) => outcomes.diagnoses.push(diagnosis.into_proto()),
            // Its client is not told that it may defer downloads.
            ToClient::Recall(_) => {}
            ToClient::Unknown(tasks) => outcomes.unknown.extend(wire::task_ids_out(&tasks)),
            ToClient::FollowInstead { task, existing } => {
                outcomes.joined.push(wire::joined_out(task, existing))
            }
        }
    }
}
