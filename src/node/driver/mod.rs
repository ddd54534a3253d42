//! The task loop: waits for inputs, lets the core decide, and performs the effects in order.

pub mod committer;
mod effects;
pub mod intake;
pub mod leader_stream;
pub mod leadership;
pub mod own_worker;
pub mod proposals;
pub mod sessions;
pub mod upstream;
mod values;
pub mod worker_links;

use crate::blobs::Values;
use crate::blobs::uploading::ValueRequest;
use crate::clock::Clock;
use crate::driver::proposals::{Commit, Proposals};
use crate::driver::sessions::{OutcomesOutbox, Sessions, SubmitOutbox};
use crate::driver::upstream::{Instructions, Upstream};
use crate::driver::worker_links::Instruction;
use crate::log::history::History;
use crate::metrics::tasks::TaskTally;
use crate::net::succession::LeaderHint;
use crate::net::worker_transport::WorkerTransport;
use crate::raft::Replica;
use crate::registry::OwnFunctions;
use crate::runner::executor::TaskExecutor;
use crate::spans::collector::Collector;
use bytes::Bytes;
use hustings_core::config::Config;
use hustings_core::ids::{FunctionHash, NodeId, SessionId, TaskId, Term};
use hustings_core::load::Load;
use hustings_core::messages::{Assignment, Change, Effect, Ended, Event, NodeStatus};
use hustings_core::scheduler::Scheduler;
use hustings_core::state::command::{Command, Function, Member, Report};
use hustings_core::values::{Stamp, ValueChange, ValueStatus};
use hustings_core::worker::Worker;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Maximum number of inputs in one step.
const STEP: usize = 512;
/// How soon a leader without its quorum's lease checks again.
const LEASE_RECHECK: Duration = Duration::from_millis(10);
/// Time between a leader's signs of life to each node.
pub(super) const LEAD_EVERY: Duration = Duration::from_secs(1);
/// Longest time between two status messages of a node that has work. It is longer than the time between two
/// measurements, which are sent anyway.
const STATUS_EVERY: Duration = Duration::from_millis(300);

pub enum Input {
    /// An event for the core.
    Core(Event),
    /// An event for the core from the link with this number; ignored if the link was replaced.
    FromLink(u64, Event),
    /// This node leads this term and has applied its log up to its own first entry.
    LeadGained(Term),
    /// This node is no longer the leader. The next leader is given if this node voted for it.
    LeadLost(Option<LeaderHint>),
    /// A client opened its Submit stream.
    SubmitOpened(SessionId, u64, SubmitOutbox),
    /// A client opened its Outcomes stream.
    OutcomesOpened(SessionId, u64, OutcomesOutbox),
    /// A slow client took a message of outcomes.
    OutcomesDrained(SessionId, u64),
    /// A client sends no more tasks on its Submit stream.
    SubmitHalfClosed(SessionId, u64),
    /// One of a client's streams ended.
    StreamClosed(SessionId, u64),
    /// The leader of a term opened its AssignTask stream to this node.
    UpstreamOpened(Box<Upstream>),
    /// A message from the leader on the stream with this number.
    FromUpstream(u64, Instructions),
    /// The AssignTask stream with this number ended.
    UpstreamClosed(u64),
    /// A new load measurement and its smoothed score.
    Measured(Load, f64),
    /// A request about a large value, for the leader.
    Value(ValueRequest),
    /// A function to run in the loop between two steps.
    Look(Box<dyn FnOnce(&mut TaskLoop) + Send>),
}

/// The parts that a task loop needs.
pub struct TaskLoopOptions {
    pub me: Member,
    pub config: Arc<Config>,
    pub clock: Clock,
    pub history: Arc<History>,
    /// The replicated state; empty on non-voters.
    pub state: Replica,
    /// Proposes entries; `None` on nodes without Raft.
    pub commit: Option<Arc<dyn Commit>>,
    pub executor: Arc<dyn TaskExecutor>,
    pub values: Arc<Values>,
    /// Connects the leader to the members.
    pub lines: Arc<dyn WorkerTransport>,
    /// Functions that this node registered, and whether it accepts pickled ones.
    pub functions: Arc<OwnFunctions>,
    /// Seed for random choices of the scheduler.
    pub seed: u64,
}

/// The task loop and its state. [`Input::Look`] gives access to it.
pub struct TaskLoop {
    pub me: Member,
    /// Empty until the cluster is known.
    pub cluster_id: Bytes,
    /// The scheduler; active only while this node leads.
    pub leader: Scheduler,
    pub worker: Worker,
    /// The replicated state; empty on non-voters.
    pub state: Replica,
    /// Clients that are connected to this node.
    pub sessions: Sessions,
    /// The leader's stream to this node.
    pub upstream: Option<Upstream>,
    /// The members as the leader last sent them.
    pub told_members: Vec<Member>,
    /// The present voters, known on voters only. The replicated state only contains who asked to vote.
    pub voters: BTreeSet<NodeId>,
    /// The last load measurement and its score.
    pub measured: (Load, f64),
    pub(super) config: Arc<Config>,
    pub(super) clock: Clock,
    pub(super) history: Arc<History>,
    proposals: Proposals,
    /// Callers that wait for [`Effect::AnswerCancel`], by request.
    cancel_answers: BTreeMap<u64, oneshot::Sender<Vec<TaskId>>>,
    /// Uploads that wait until their value is listed.
    store_answers: BTreeMap<Stamp, oneshot::Sender<()>>,
    values: Arc<Values>,
    pub(super) executor: Arc<dyn TaskExecutor>,
    /// Attempts that this step passes to the executor.
    pub(super) runs: Vec<(Assignment, Arc<Function>)>,
    pub(super) lines: Arc<dyn WorkerTransport>,
    pub(super) own: Arc<OwnFunctions>,
    pub(super) links: BTreeMap<NodeId, (u64, mpsc::UnboundedSender<Instruction>)>,
    pub(super) next_link: u64,
    /// Functions that could not be loaded here, and when that was logged.
    pub(super) not_loaded: BTreeMap<String, hustings_core::MonotonicTime>,
    /// Functions that clients sent, for tasks assigned here.
    pub(super) functions: BTreeMap<FunctionHash, Arc<Function>>,
    pub(super) inputs: mpsc::UnboundedSender<Input>,
    pub(super) next_status: hustings_core::MonotonicTime,
    pub(super) next_lead: hustings_core::MonotonicTime,
    pub(super) heard_leader: hustings_core::MonotonicTime,
    /// True once any leader has connected since the start.
    pub(super) followed: bool,
    pub(super) members_changed: bool,
    /// Earliest time at which all members are told of the next change.
    pub(super) next_members: hustings_core::MonotonicTime,
    /// New links that have not received the member list.
    pub(super) untold: Vec<NodeId>,
    /// Counters for metrics, if they are enabled.
    pub(super) tally: Option<Box<TaskTally>>,
    /// Spans of traced tasks, if they are collected.
    pub(super) spans: Option<Box<Collector>>,
}

impl TaskLoop {
    /// A task loop that also sends events to itself through `inputs`.
    pub fn new(options: TaskLoopOptions, inputs: mpsc::UnboundedSender<Input>) -> Self {
        let TaskLoopOptions {
            me,
            config,
            clock,
            history,
            state,
            commit,
            executor,
            values,
            lines,
            functions: own,
            seed,
        } = options;
        TaskLoop {
            leader: Scheduler::new(me.id, config.clone(), seed).taking_code(own.allows_pickle()),
            worker: Worker::new(me.slots, config.steal.cooldown)
                .offering(me.clone())
                .staging(executor.stage()),
            me,
            cluster_id: Bytes::new(),
            state,
            sessions: Sessions::default(),
            upstream: None,
            told_members: Vec::new(),
            voters: BTreeSet::new(),
            measured: (Load::default(), 0.0),
            next_status: clock.now(),
            next_lead: clock.now(),
            next_members: clock.now(),
            heard_leader: clock.now(),
            followed: false,
            proposals: Proposals::new(commit, inputs.clone()),
            cancel_answers: BTreeMap::new(),
            store_answers: BTreeMap::new(),
            values,
            clock,
            history,
            executor,
            runs: Vec::new(),
            lines,
            own,
            links: BTreeMap::new(),
            next_link: 0,
            not_loaded: BTreeMap::new(),
            functions: BTreeMap::new(),
            inputs,
            members_changed: false,
            untold: Vec::new(),
            tally: None,
            spans: None,
            config,
        }
    }

    /// Runs until all senders of inputs are dropped.
    pub async fn run(mut self, mut inputs: mpsc::UnboundedReceiver<Input>) {
        let mut batch = Vec::with_capacity(STEP);
        loop {
            let deadline = self.next_deadline();
            let taken = tokio::select! {
                biased;
                taken = inputs.recv_many(&mut batch, STEP) => taken,
                () = tokio::time::sleep_until(self.clock.instant(deadline)) => {
                    batch.push(Input::Core(Event::TimerFired));
                    1
                }
            };
            if taken == 0 {
                return;
            }
            self.step(&mut batch);
        }
    }

    /// True if this node leads and has its quorum's lease. A frozen node that resumes must not act on old knowledge.
    pub(super) fn may_dispatch(&self) -> bool {
        self.leader.leads() && self.proposals.may_dispatch()
    }

    fn next_deadline(&self) -> hustings_core::MonotonicTime {
        // Without the lease, expired timers of the scheduler wait for the quorum or for the end of this leadership.
        let held_up = self.leader.leads() && !self.proposals.may_dispatch();
        let leader = match held_up {
            true => Some(self.clock.now().after(LEASE_RECHECK)),
            false => self.leader.next_deadline(),
        };
        let members = (self.members_changed && self.leader.leads()).then_some(self.next_members);
        let reports = self.upstream.as_ref().and_then(|upstream| upstream.due);
        let wanted = [leader, members, reports, self.worker.next_deadline()];
        wanted.into_iter().flatten().chain([self.next_status]).min().unwrap_or(self.next_status)
    }

    fn step(&mut self, batch: &mut Vec<Input>) {
        let mut effects = Vec::new();
        for input in batch.drain(..) {
            self.take(input, &mut effects);
            self.perform(&mut effects);
        }
        self.start_attempts();
        let now = self.clock.now();
        if self.may_dispatch() {
            if self.leader.wants_wall(now) {
                self.leader.see_wall(now, self.clock.today_us() / 1_000);
            }
            let state = self.state.clone();
            let state = state.lock();
            self.leader.flush(now, &state, &mut effects);
        }
        self.perform(&mut effects);
        self.tell_members(now);
        self.tell_status(now);
        self.tell_lead(now);
        self.proposals.flush(self.leader.term(), self.leader.log_ms(now));
        self.sessions.flush(&self.inputs);
        if let Some(upstream) = &mut self.upstream {
            upstream.flush_step(now, self.worker.queued());
        }
    }

    /// Adds commands to the log entry of this step.
    pub(super) fn propose(&mut self, commands: Vec<Command>) {
        self.proposals.push(commands);
    }

    fn take(&mut self, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Core(event) => self.feed(event, effects),
            Input::FromLink(link, event) => {
                let node = effects::node_of(&event);
                if node.and_then(|n| self.links.get(&n)).is_some_and(|(l, _)| *l == link) {
                    self.feed(event, effects);
                }
            }
            Input::LeadGained(term) => {
                let (wall_ms, followed) = (self.clock.today_us() / 1_000, self.followed);
                let voters = self.voters.clone();
                self.feed(Event::LeadershipGained { term, wall_ms, followed, voters }, effects);
            }
            Input::LeadLost(to) => {
                self.feed(Event::LeadershipLost, effects);
                self.proposals.clear();
                self.cancel_answers.clear();
                self.store_answers.clear();
                self.sessions.cut_all(to.map(|to| self.as_clients_know(to)).as_ref());
            }
            Input::SubmitOpened(session, stream, outbox) => {
                self.sessions.open_submit(session, stream, outbox);
            }
            Input::OutcomesOpened(session, stream, outbox) => {
                self.sessions.open_outcomes(session, stream, outbox);
            }
            Input::OutcomesDrained(session, stream) => self.sessions.on_drained(session, stream),
            Input::SubmitHalfClosed(session, stream) => self.sessions.half_close(session, stream),
            Input::StreamClosed(session, stream) => {
                if self.sessions.close(session, stream) {
                    self.feed(Event::SessionClosed { session }, effects);
                }
            }
            Input::UpstreamOpened(upstream) => self.on_upstream(*upstream, effects),
            Input::FromUpstream(stream, words) => self.on_words(stream, words, effects),
            Input::UpstreamClosed(stream) => {
                if self.upstream.as_ref().is_some_and(|u| u.stream == stream) {
                    self.upstream = None;
                    self.worker.on_disconnected();
                }
            }
            Input::Measured(load, score) => self.measured = (load, score),
            Input::Value(request) => self.on_value_request(request),
            Input::Look(look) => look(self),
        }
    }

    /// Passes an event to the scheduler or to the worker.
    pub(super) fn feed(&mut self, event: Event, effects: &mut Vec<Effect>) {
        let now = self.clock.now();
        if let Event::AttemptEnded(Ended { report: Report::NotLoaded(failure), .. }) = &event {
            self.log_not_loaded(now, failure);
        }
        if matches!(event, Event::TasksRevoked { .. } | Event::DrainStarted) {
            self.worker.on_begun(&self.executor.begun());
        }
        match &event {
            Event::LeaderConnected { .. }
            | Event::TasksAssigned { .. }
            | Event::TasksRevoked { .. }
            | Event::TasksKilled { .. }
            | Event::ReportsSettled { .. }
            | Event::AttemptEnded(_) => self.worker.on_event(now, event, effects),
            Event::DrainStarted | Event::AttemptPaused { .. } => {
                self.worker.on_event(now, event, effects);
                self.next_status = now;
            }
            Event::Submitted { session, tasks, .. } => {
                self.sessions.owe(*session, tasks.len());
                self.feed_leader(now, event, effects);
            }
            Event::TimerFired => self.worker.on_event(now, event, effects),
            Event::Applied { index, changes } => {
                self.follow_values(*index, changes);
                let moved =
                    |c: &Change| matches!(c, Change::Admitted { .. } | Change::Removed { .. });
                self.members_changed |= changes.iter().any(moved);
                if changes.iter().any(|c| moved(c) || *c == Change::Value(ValueChange::Replaced)) {
                    self.follow_membership();
                }
                self.feed_leader(now, event, effects);
            }
            _ => self.feed_leader(now, event, effects),
        }
    }

    fn feed_leader(
        &mut self,
        now: hustings_core::MonotonicTime,
        event: Event,
        effects: &mut Vec<Effect>,
    ) {
        let state = self.state.lock();
        if let Some(tally) = self.tally.as_mut().filter(|_| self.leader.leads()) {
            tally.see(self.leader.log_ms(now), &state, &event);
        }
        if let Some(spans) = &mut self.spans {
            spans.see(self.leader.leads(), self.leader.log_ms(now), &state, &event);
        }
        self.leader.on_event(now, &state, event, effects);
    }

    fn perform(&mut self, effects: &mut Vec<Effect>) {
        for effect in effects.drain(..) {
            match effect {
                Effect::Propose(commands) => self.proposals.push(commands),
                Effect::Accept { session, tasks } => self.sessions.accept(session, tasks),
                Effect::Join { session, task, existing } => {
                    self.sessions.join(session, task, existing);
                }
                Effect::Reject { session, task, refusal } => {
                    self.sessions.reject(session, task, &refusal);
                }
                Effect::Deliver { session, outcomes } => self.sessions.deliver(session, outcomes),
                Effect::TellProgress { session, task, progress } => {
                    self.sessions.tell_progress(session, task, progress);
                }
                Effect::ConfirmRead { session, tasks } => {
                    self.proposals.confirm(Event::ReadConfirmed { session, tasks });
                }
                Effect::DenyKnowledge { session, tasks } => self.sessions.deny(session, tasks),
                Effect::AnswerCancel { request, cancelled } => {
                    if let Some(answer) = self.cancel_answers.remove(&request) {
                        // The send fails only if the caller is gone.
                        let _ = answer.send(cancelled);
                    }
                }
                Effect::OpenSession { member } => self.open_link(member),
                Effect::CloseSession { node } => {
                    self.links.remove(&node);
                }
                Effect::Assign { node, assignments } => self.send_assignments(node, assignments),
                Effect::Revoke { node, tasks } => self.say(node, Instruction::Revoke(tasks)),
                Effect::Kill { node, tasks } => self.say(node, Instruction::Kill(tasks)),
                Effect::Settle { node, tasks } => self.say(node, Instruction::Settle(tasks)),
                Effect::Record(record) => drop(self.history.push(record)),
                Effect::Run(assignment) => self.run_attempt(assignment),
                Effect::KillRunner { task, token } => self.kill_attempt(task, token),
                Effect::SendInventory { term, held } => {
                    self.tell_registry();
                    let status = self.status();
                    if let Some(upstream) = &mut self.upstream {
                        upstream.inventory(term, self.me.incarnation, &held, &status);
                    }
                }
                Effect::SendReports { reports } => {
                    if let Some(upstream) = &mut self.upstream {
                        upstream.report(self.clock.now(), reports);
                    }
                }
                Effect::SendRelease { released, kept } => self.take_back(&[], released, kept),
                Effect::TakeBack { staged, released, kept } => {
                    self.take_back(&staged, released, kept);
                }
                Effect::AskForWork { free_slots } => {
                    if let Some(upstream) = &self.upstream {
                        let load = &self.measured.0;
                        let cpu_available = (load.cpu_available + load.tasks_cpu).min(1.0);
                        upstream.ask_for_work(free_slots, cpu_available);
                    }
                }
                // The stream of the stale leader has been replaced already.
                Effect::RefuseStaleLeader { .. } => {}
            }
        }
    }

    /// Sends the node's status several times within a lease. If the node is awake anyway, it sends a little early. An
    /// idle node sends less often, since most messages to the leader of a large cluster are of this kind.
    fn tell_status(&mut self, now: hustings_core::MonotonicTime) {
        let lease = self.config.limits.worker_lease;
        let period = match self.worker.is_idle() {
            true => lease / 3,
            false => (lease / 4).min(STATUS_EVERY),
        };
        self.next_status = self.next_status.min(now.after(period));
        // The same for busy and idle nodes: one that is both in turns must not send at each change.
        if now.after(period.min(STATUS_EVERY) / 3) < self.next_status {
            return;
        }
        self.next_status = now.after(period);
        self.worker.on_begun(&self.executor.begun());
        let mut status = self.status();
        if let Some(upstream) = &mut self.upstream {
            status.progress = self.executor.take_progress();
            upstream.status(&status);
        }
    }

    /// Stores the present voters.
    pub fn see_voters(&mut self, voters: BTreeSet<NodeId>) {
        if self.voters != voters {
            self.members_changed = true;
            let _ = self.inputs.send(Input::Core(Event::VotersChanged { voters: voters.clone() }));
        }
        self.voters = voters;
        self.follow_membership();
    }

    pub fn status(&self) -> NodeStatus {
        NodeStatus {
            score: self.measured.1,
            load: self.measured.0,
            queued: self.worker.queued() as u32,
            running: self.worker.running(),
            paused: self.worker.paused(),
            runners: self.executor.runners() as u32,
            draining: self.worker.is_draining(),
            round_trip: Duration::ZERO,
            progress: Vec::new(),
            values: ValueStatus {
                waiting: self.executor.waiting_results(),
                ..self.values.local.status()
            },
        }
    }
}
