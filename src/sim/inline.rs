//! A cluster for unit tests: the real leader and state with one simulated node. The caller runs its tasks, and time
//! advances only on request.

use bytes::Bytes;
use hustings_core::MonotonicTime;
use hustings_core::config::{Config, Limits};
use hustings_core::error::{Error, Result};
use hustings_core::ids::BlobRef;
use hustings_core::ids::{BlobId, FencingToken, FunctionHash, NodeId, SessionId, TaskId};
use hustings_core::messages::{Assignment, Effect, Ended, Event, NodeStatus, Progress};
use hustings_core::proto as pb;
use hustings_core::registry::Registry;
use hustings_core::scheduler::Scheduler;
use hustings_core::scheduler::explanation::{Explanation, explain};
use hustings_core::state::ClusterState;
use hustings_core::state::command::Command;
use hustings_core::state::command::{Batch, Function, FunctionSource, Member, Outcome};
use hustings_core::task::LEVEL;
use hustings_core::values::{Lease, Stamp, ValueCommand};
use hustings_node::driver::intake;
use hustings_node::net::wire;
use hustings_node::services::{schedules, steps};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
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
    leader: Scheduler,
    state: ClusterState,
    now: MonotonicTime,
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
        let mut made = InlineCluster {
            leader: Scheduler::new(NODE, Arc::new(config), 1).taking_code(allow_pickle),
            state: ClusterState::default(),
            now: MonotonicTime(1),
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
        let voters = BTreeSet::new();
        made.tell(Event::LeadershipGained { term: 1, wall_ms, followed: false, voters });
        let (name, address) = ("inline".to_owned(), "inline:1".to_owned());
        let member =
            Member { id: NODE, name, address, slots: SLOTS, level: LEVEL, ..Member::default() };
        made.tell(Event::JoinAsked { member });
        let registry = Arc::new(Registry::new(by_name, allow_pickle));
        made.tell(Event::RegistryArrived { node: NODE, registry });
        made.tell(Event::InventoryArrived { node: NODE, incarnation: 0, held: Vec::new() });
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
            self.tell(Event::Followed { session, tasks: follow });
        }
        if !read.is_empty() {
            self.tell(Event::Acknowledged { session, tasks: read });
        }
    }

    /// Takes the messages for the client since the last call.
    pub fn take_answers(&mut self) -> (pb::SubmitResponse, pb::OutcomesResponse) {
        (std::mem::take(&mut self.answer), std::mem::take(&mut self.outcomes))
    }

    /// Stores a large value for the next request.
    pub fn keep_blob(&mut self, blob: BlobRef, content: Bytes) {
        self.blobs.insert(blob.id, content);
        let stamp = Stamp { index: self.state.applied(), nonce: 0 };
        let store = Command::Value(ValueCommand::Store { blob, stamp, lease: Lease::ONCE });
        let applied = self.perform(Effect::Propose(vec![store]));
        applied.into_iter().for_each(|event| self.tell(event));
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
            let sent = self.state.functions().get(&hash);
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
        self.state.live().get(&task).is_some_and(|live| live.attempt_of(token).is_some())
    }

    /// Reports the progress of an attempt.
    pub fn note_progress(&mut self, task: TaskId, token: FencingToken, progress: Progress) {
        self.say_status(vec![(task, token, progress)]);
    }

    pub fn end(&mut self, ended: Ended) {
        self.running.retain(|task| *task != ended.task);
        self.say_status(Vec::new());
        self.tell(Event::Reported { node: NODE, reports: vec![ended] });
        let state = &self.state;
        self.blobs.retain(|id, _| state.blobs().needs(*id));
    }

    /// Cancels tasks; with `kill` also running ones. Returns those that were cancelled.
    pub fn cancel(&mut self, tasks: &[TaskId], kill: bool) -> Result<Vec<TaskId>> {
        if let Some(first) = tasks.first().filter(|_| !tasks.iter().any(|t| self.state.knows(*t))) {
            return Err(Error::TaskNotFound { task: first.to_string() });
        }
        self.tell(Event::CancelAsked { request: 0, tasks: tasks.to_vec(), kill });
        let is_cancelled = |task: &&TaskId| {
            let finished = self.state.outcome(**task);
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
        let commands = self.leader.change_schedule(self.now, &self.state, change);
        let applied = self.perform(Effect::Propose(commands.map_err(invalid)?));
        applied.into_iter().for_each(|event| self.tell(event));
        Ok(())
    }

    /// Stores the result of a step, or reads those of earlier attempts.
    pub fn steps(&mut self, request: pb::StepsRequest) -> Result<pb::StepsResponse> {
        let asked = steps::Asked::new(request);
        let asked = asked.map_err(|status| Error::config("step", status.message()))?;
        if let Some(command) = asked.command() {
            let applied = self.perform(Effect::Propose(vec![command]));
            applied.into_iter().for_each(|event| self.tell(event));
        }
        Ok(asked.answer(&self.state, usize::MAX))
    }

    pub fn schedules(&self) -> Vec<pb::ScheduleInfo> {
        schedules::rows_out(self.leader.schedule_rows(&self.state)).schedules
    }

    pub fn explain(&self, task: TaskId) -> Explanation {
        explain(&self.leader, &self.state, self.now, task)
    }

    /// Time until the next timer of the leader.
    pub fn until_next(&self) -> Option<Duration> {
        self.leader.next_due().map(|due| due.since(self.now))
    }

    /// Advances the clock, and queues the tasks that are then due.
    pub fn pass(&mut self, time: Duration) {
        self.now = self.now.after(time);
        self.say_status(Vec::new());
        self.tell(Event::TimerFired);
    }

    fn say_status(&mut self, progress: Vec<(TaskId, FencingToken, Progress)>) {
        let running = self.running.clone();
        let status = NodeStatus { running, progress, ..NodeStatus::default() };
        self.tell(Event::StatusArrived { node: NODE, status });
    }

    /// Passes an event to the leader. Proposals are committed at once.
    fn tell(&mut self, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let mut effects = Vec::new();
            self.leader.on_event(self.now, &self.state, event, &mut effects);
            self.leader.flush(self.now, &self.state, &mut effects);
            events.extend(effects.into_iter().filter_map(|effect| self.perform(effect)));
        }
    }

    /// Returns the event that follows for the leader.
    fn perform(&mut self, effect: Effect) -> Option<Event> {
        match effect {
            Effect::Propose(commands) => {
                let index = self.state.applied() + 1;
                let batch = Batch { at_ms: self.leader.log_ms(self.now), commands };
                let changes = self.state.apply(index, &batch);
                return Some(Event::Applied { index, changes });
            }
            Effect::Assign { assignments, .. } => self.waiting.extend(assignments),
            Effect::Revoke { tasks, .. } => {
                let here = |task: &TaskId| self.waiting.iter().any(|a| a.spec.id == *task);
                let (tasks, _): (Vec<_>, Vec<_>) = tasks.into_iter().partition(here);
                self.waiting.retain(|assignment| !tasks.contains(&assignment.spec.id));
                return (!tasks.is_empty()).then_some(Event::Released { node: NODE, tasks });
            }
            Effect::Accept { tasks, .. } => {
                self.answer.accepted.extend(wire::task_ids_out(&tasks));
            }
            Effect::Join { task, existing, .. } => self.answer.joined.push(pb::Joined {
                task_id: wire::id_bytes(task.to_bytes()),
                existing: wire::id_bytes(existing.to_bytes()),
            }),
            Effect::Reject { task, refusal, .. } => {
                self.answer.rejected.push(wire::rejection_out(task, &refusal));
            }
            Effect::Deliver { outcomes, .. } => {
                self.outcomes.outcomes.extend(outcomes.iter().map(|finished| finished.to_proto()));
            }
            Effect::TellProgress { task, progress, .. } => {
                self.outcomes.progress.push(wire::client_progress_out(task, progress));
            }
            Effect::ConfirmRead { session, tasks } => {
                return Some(Event::ReadConfirmed { session, tasks });
            }
            Effect::DenyKnowledge { tasks, .. } => {
                self.outcomes.unknown.extend(wire::task_ids_out(&tasks));
            }
            _ => {}
        }
        None
    }
}
