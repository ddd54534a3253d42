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
use hustings_core::registry::Registry;
use hustings_core::scheduler::Scheduler;
use hustings_core::scheduler::explanation::{Explanation, explain};
use hustings_core::state::command::{Command, Function, FunctionSource, Member, Outcome};
use hustings_core::task::LEVEL;
use hustings_core::testing::{Notice, TestCluster};
use hustings_core::values::{Lease, Stamp, ValueCommand};
use hustings_core::{MonotonicTime, proto as pb};
use hustings_node::driver::intake;
use hustings_node::net::wire;
use hustings_node::services::{schedules, steps};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const NODE: NodeId = NodeId(1);
/// More slots than a test has tasks.
const SLOTS: u32 = 1_000_000;
/// Ten years, so that advancing the clock neither expires the lease of the node nor the ids.
const LONG: Duration = Duration::from_secs(10 * 365 * 86_400);

/// An attempt to run, with its function and arguments.
pub struct Attempt {
    pub assignment: Assignment,
    pub function: Arc<Function>,
}

pub struct InlineCluster {
    cluster: TestCluster,
    limits: Limits,
    allow_pickle: bool,
    registered: BTreeMap<FunctionHash, Arc<Function>>,
    by_name: BTreeMap<String, FunctionHash>,
    waiting: VecDeque<Assignment>,
    running: Vec<TaskId>,
    blobs: BTreeMap<BlobId, Bytes>,
    answer: pb::SubmitResponse,
    outcomes: pb::OutcomesResponse,
}

impl InlineCluster {
    /// `functions` maps names to import paths; `wall_ms` is the start time.
    pub fn new(functions: BTreeMap<String, String>, allow_pickle: bool, wall_ms: u64) -> Self {
        let mut config = Config::default();
        (config.limits.worker_lease, config.limits.id_memory) = (LONG, LONG);
        let limits = config.limits.clone();
        let functions = functions.into_iter();
        let functions: Vec<_> = functions
            .map(|(name, at)| Arc::new(Function::new(name, FunctionSource::Reference(at))))
            .collect();
        let by_name: BTreeMap<_, _> = functions.iter().map(|f| (f.name.clone(), f.hash)).collect();
        let options =
            EngineOptions { takes_code: allow_pickle, ..EngineOptions::new(Arc::new(config)) };
        let mut made = InlineCluster {
            cluster: TestCluster::new(MonotonicTime(1), options).playing_workers(),
            limits,
            allow_pickle,
            registered: functions.into_iter().map(|f| (f.hash, f)).collect(),
            by_name: by_name.clone(),
            waiting: VecDeque::new(),
            running: Vec::new(),
            blobs: BTreeMap::new(),
            answer: pb::SubmitResponse::default(),
            outcomes: pb::OutcomesResponse::default(),
        };
        let (name, address) = ("inline".to_owned(), "inline:1".to_owned());
        let member =
            Member { id: NODE, name, address, slots: SLOTS, level: LEVEL, ..Member::default() };
        let now = made.cluster.now;
        made.cluster.start(member.clone(), 1).process.set_wall_ms(now, wall_ms);
        made.cluster.elect(NODE);
        made.settle();
        made.tell(Event::JoinAsked { member });
        made.report(ToLeader::Registry(Arc::new(Registry::new(by_name, allow_pickle))));
        made.report(ToLeader::Inventory { incarnation: 0, held: Vec::new() });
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
    pub fn subscribe(&mut self, session: SessionId, wishes: pb::OutcomesRequest) {
        let ids = |list: &[Bytes]| list.iter().filter_map(|id| TaskId::from_bytes(id)).collect();
        let (follow, read): (Vec<_>, Vec<_>) = (ids(&wishes.follow), ids(&wishes.acknowledge));
        if !follow.is_empty() {
            self.tell(Event::FromClient { session, message: FromClient::Follow(follow) });
        }
        if !read.is_empty() {
            self.tell(Event::FromClient { session, message: FromClient::Acknowledge(read) });
        }
    }

    /// Takes the messages for the client since the last call.
    pub fn take_answers(&mut self) -> (pb::SubmitResponse, pb::OutcomesResponse) {
        (std::mem::take(&mut self.answer), std::mem::take(&mut self.outcomes))
    }

    /// Stores a large value for the next request.
    pub fn keep_blob(&mut self, blob: BlobRef, content: Bytes) {
        self.blobs.insert(blob.id, content);
        let stamp = Stamp { index: self.cluster.state().applied(), nonce: 0 };
        let store = Command::Value(ValueCommand::Store { blob, stamp, lease: Lease::ONCE });
        self.commit(store);
    }

    /// The next attempt that can start. The caller must end it with [`InlineCluster::end`].
    pub fn begin(&mut self) -> Option<Attempt> {
        loop {
            let assignment = self.waiting.pop_front()?;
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
                *content = self.blobs.get(&blob.id).cloned().unwrap_or_default();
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
        self.tell(Event::CancelAsked { request: 0, tasks: tasks.to_vec(), kill });
        let is_cancelled = |task: &&TaskId| {
            let finished = self.cluster.state().outcome(**task);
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

    /// Stores the result of a step, or reads those of earlier attempts.
    pub fn steps(&mut self, request: pb::StepsRequest) -> Result<pb::StepsResponse> {
        let asked = steps::Asked::new(request);
        let asked = asked.map_err(|status| Error::config("step", status.message()))?;
        if let Some(command) = asked.command() {
            self.commit(command);
        }
        Ok(asked.answer(self.cluster.state(), usize::MAX))
    }

    pub fn schedules(&self) -> Vec<pb::ScheduleInfo> {
        schedules::rows_out(self.scheduler().schedule_rows(self.cluster.state())).schedules
    }

    pub fn explain(&self, task: TaskId) -> Explanation {
        explain(self.scheduler(), self.cluster.state(), self.cluster.now, task)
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
            ToWorker::Revoke(mut tasks) => {
                tasks.retain(|task| self.waiting.iter().any(|a| a.spec.id == *task));
                self.waiting.retain(|assignment| !tasks.contains(&assignment.spec.id));
                let message = ToLeader::Released(tasks);
                self.cluster.step(NODE, Event::FromWorker { node: NODE, message });
            }
            // The caller asks `is_wanted` instead, and reports are not kept.
            ToWorker::Kill(_)
            | ToWorker::Settle(_)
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
            ToClient::Unknown(tasks) => outcomes.unknown.extend(wire::task_ids_out(&tasks)),
        }
    }
}
