//! The task loop: passes inputs to the engine, and performs its effects in order.
#![deny(clippy::wildcard_enum_match_arm)]

use super::attempts::Attempts;
use super::committer::{self, Commit};
use super::handle::{DriverHandle, Input};
use super::journal_writes::JournalWrites;
use super::leadership::LeaderTracker;
use super::sessions::Sessions;
use super::short_steps;
use super::upstream::{Instructions, Upstream};
use super::worker_links::{Links, Speaker};
use crate::blobs::Values;
use crate::clock::Clock;
use crate::log::history::History;
use crate::net::peer_message_bytes;
use crate::net::succession::LeaderHint;
use crate::net::worker_transport::WorkerTransport;
use crate::platform::background::aside;
use crate::platform::time_zones::TIME_ZONES;
use crate::raft::Replica;
use crate::registry::OwnFunctions;
use crate::runner::executor::TaskExecutor;
use crate::tls::Tls;
use bytes::Bytes;
use hustings_core::MonotonicTime;
use hustings_core::conditions::Condition;
use hustings_core::config::Config;
use hustings_core::engine::{Engine, EngineOptions, Environment};
use hustings_core::ids::{FencingToken, TaskId};
use hustings_core::messages::{
    Assignment, Effect, Ended, Event, FromClient, NodeStatus, Progress, ToWorker,
};
use hustings_core::record::{Record, RecordKind};
use hustings_core::registry::Registry;
use hustings_core::scheduler::explain::conditions::ConditionScan;
use hustings_core::state::ClusterState;
use hustings_core::state::command::{Member, Report};
use hustings_core::values::{Stamp, ValueStatus};
use std::collections::BTreeMap;
use std::ops::Deref;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Maximum number of inputs in one step.
const STEP: usize = 512;

/// Watches the events of a node, for metrics or spans.
pub trait Observer: Send {
    /// Sees an event before the engine does. `log_ms` is the time of the log's clock if this node `leads`.
    fn see(&mut self, leads: bool, log_ms: u64, state: &ClusterState, event: &Event);

    /// Returns the assignment as its runner gets it.
    fn before_run(&self, assignment: Assignment) -> Assignment {
        assignment
    }
}

/// The parts of a node that the engine reads and the task loop acts on.
pub struct Host {
    pub clock: Clock,
    /// The replicated state; empty on non-voters.
    pub state: Replica,
    /// Proposes entries; `None` on nodes without Raft.
    pub commit: Option<Arc<dyn Commit>>,
    pub executor: Arc<dyn TaskExecutor>,
    pub values: Arc<Values>,
    /// Functions that this node registered, and whether it accepts pickled ones.
    pub functions: Arc<OwnFunctions>,
    pub tls: Option<Arc<Tls>>,
    /// This node's own, as of their last check.
    pub conditions: Vec<Condition>,
}

impl Environment for Host {
    fn state(&self) -> impl Deref<Target = ClusterState> {
        self.state.lock()
    }

    fn wall_ms(&self) -> u64 {
        self.clock.today_us() / 1_000
    }

    fn registry(&self) -> Option<Registry> {
        Some(self.functions.registry())
    }

    fn status(&self) -> NodeStatus {
        let waiting = self.executor.waiting_results();
        NodeStatus {
            runners: self.executor.runners() as u32,
            starting: self.executor.loading(),
            values: ValueStatus { waiting, ..self.values.status() },
            certificate_expires_s: self.tls.as_ref().map_or(0, |tls| tls.current().expires_s),
            conditions: self.conditions.clone(),
            ..NodeStatus::default()
        }
    }

    fn begun(&self) -> Vec<(TaskId, FencingToken)> {
        self.executor.begun()
    }

    fn take_progress(&self) -> Vec<(TaskId, FencingToken, Progress)> {
        self.executor.take_progress()
    }
}

pub struct TaskLoopOptions {
    pub me: Member,
    pub config: Arc<Config>,
    pub host: Host,
    pub history: Arc<History>,
    /// The loop's own handle, for the async tasks that it starts.
    pub driver: DriverHandle,
    pub leader: Arc<LeaderTracker>,
    /// Connects the leader to the members.
    pub worker_transport: Arc<dyn WorkerTransport>,
    /// Set once the cluster is known.
    pub cluster_id: Arc<OnceLock<Bytes>>,
    pub observers: Vec<Box<dyn Observer>>,
}

pub struct TaskLoop {
    pub(super) me: Member,
    pub(super) engine: Engine,
    pub(super) host: Host,
    pub(super) driver: DriverHandle,
    history: Arc<History>,
    leader: Arc<LeaderTracker>,
    observers: Vec<Box<dyn Observer>>,
    /// Clients that are connected to this node.
    sessions: Sessions,
    /// True if this node led with its quorum's lease at the end of the last step.
    has_lease: bool,
    /// While this node leads: its streams to the members.
    links: Links,
    /// The leader's stream to this node, and when it last had a message.
    pub(super) upstream: Option<Upstream>,
    pub(super) heard_leader: MonotonicTime,
    /// When this node last held a task, or else when it started.
    pub(super) last_busy: MonotonicTime,
    /// The members as the leader last sent them.
    pub(super) told_members: Vec<Member>,
    attempts: Attempts,
    /// Callers that wait for [`Effect::AnswerCancel`], by request.
    pub(super) cancel_answers: BTreeMap<u64, oneshot::Sender<Vec<TaskId>>>,
    /// Uploads that wait until their value is listed.
    pub(super) store_answers: BTreeMap<Stamp, oneshot::Sender<()>>,
    pub(super) journal_writes: JournalWrites,
    /// As of their last check; empty unless this node led then.
    pub(super) cluster_conditions: Vec<Condition>,
    pub(super) condition_scan: ConditionScan,
}

impl TaskLoop {
    pub fn new(options: TaskLoopOptions) -> Self {
        let TaskLoopOptions { me, config, host, driver, .. } = options;
        let speaker = Speaker {
            node: me.id,
            cluster_id: options.cluster_id,
            term: 0,
            address: me.address.clone(),
            message_bytes: peer_message_bytes(&config.limits),
            clock: host.clock.clone(),
        };
        let (takes_code, stage) = (host.functions.allows_pickle(), host.executor.stage());
        let time_zones = TIME_ZONES;
        let engine = EngineOptions { takes_code, stage, time_zones, ..EngineOptions::new(config) };
        TaskLoop {
            engine: Engine::new(&me, &engine, me.id.0),
            history: options.history,
            leader: options.leader,
            observers: options.observers,
            sessions: Sessions::default(),
            has_lease: false,
            links: Links::new(speaker, options.worker_transport, driver.clone()),
            upstream: None,
            heard_leader: host.clock.now(),
            last_busy: host.clock.now(),
            told_members: Vec::new(),
            attempts: Attempts::new(&me.name, host.functions.clone(), host.executor.clone()),
            cancel_answers: BTreeMap::new(),
            store_answers: BTreeMap::new(),
            journal_writes: JournalWrites::default(),
            cluster_conditions: Vec::new(),
            condition_scan: ConditionScan::default(),
            me,
            host,
            driver,
        }
    }

    /// Runs until it is dropped.
    pub async fn run(mut self, mut inputs: mpsc::UnboundedReceiver<Input>) {
        let mut batch = Vec::with_capacity(STEP);
        // Most steps leave the deadline as it is, so one timer serves them all.
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            let clock = &self.host.clock;
            let engine = self.engine.next_deadline(clock.now(), self.has_lease);
            let reports = self.upstream.as_ref().and_then(|upstream| upstream.due);
            let deadline = clock.instant(reports.map_or(engine, |due| due.min(engine)));
            if timer.deadline() != deadline {
                timer.as_mut().reset(deadline);
            }
            tokio::select! {
                biased;
                // The loop has a sender itself, so the channel never closes.
                _ = inputs.recv_many(&mut batch, STEP) => {}
                () = &mut timer => {
                    batch.push(Input::Core(Event::TimerFired));
                }
            }
            self.host.clock.notice_suspend();
            let may_delay_raft = self.engine.voters().len() > 1 && !self.is_short(&batch, engine);
            let mut step = || {
                batch.drain(..).for_each(|input| self.take(input));
                self.end_step();
            };
            // Heartbeats and votes go on in another thread meanwhile, also if the runtime has only one.
            if may_delay_raft { aside(step) } else { step() }
        }
    }

    /// `due` is the engine's deadline. From then on, any step of a leader also does the work of its timers.
    fn is_short(&self, batch: &[Input], due: MonotonicTime) -> bool {
        if !self.engine.scheduler().leads() {
            return short_steps::on_follower(batch);
        }
        self.host.clock.now() < due && short_steps::on_leader(batch, &self.host.state())
    }

    fn end_step(&mut self) {
        self.attempts.start();
        let now = self.host.clock.now();
        self.has_lease = self.engine.scheduler().leads()
            && self.host.commit.as_ref().is_some_and(|commit| commit.may_dispatch());
        self.engine.flush(now, self.has_lease, &self.host);
        // tokio first runs the task that was woken last. So the messages to workers and to Raft, for which tasks wait,
        // are passed on after those to clients.
        let mut later = Vec::new();
        while let Some(effect) = self.engine.poll_output() {
            let is_passed_on = matches!(effect, Effect::ToWorker { .. } | Effect::Propose { .. });
            if is_passed_on {
                later.push(effect);
            } else {
                later.drain(..).for_each(|earlier| self.perform(earlier));
                self.perform(effect);
            }
        }
        self.sessions.flush(&self.driver);
        later.into_iter().for_each(|effect| self.perform(effect));
        if !self.engine.worker().is_idle() {
            self.last_busy = now;
        }
        if let Some(upstream) = &mut self.upstream {
            upstream.flush_step(now, self.engine.worker().queued());
        }
    }

    fn take(&mut self, input: Input) {
        match input {
            Input::Core(event) => self.handle(event),
            Input::FromLink { node, link, event } => {
                if self.links.is_current(node, link) {
                    self.handle(event);
                }
            }
            Input::LeaseLapsed => {
                self.handle(Event::LeaseLapsed);
                self.drop_callers();
                self.sessions.end_all(None);
            }
            Input::LeadLost(to) => {
                self.handle(Event::LeadershipLost);
                self.drop_callers();
                // No answer is due any more.
                std::mem::take(&mut self.sessions)
                    .end_all(to.map(|to| self.as_clients_know(to)).as_ref());
            }
            Input::SubmitOpened(session, stream, outbox) => {
                self.sessions.open_submit(session, stream, outbox);
            }
            Input::Submitted(stream, event) => {
                if let Event::FromClient { session, message: FromClient::Submit { tasks, .. } } =
                    &event
                    && self.sessions.owe(*session, stream, tasks.iter().map(|task| task.asked_as()))
                {
                    self.handle(event);
                }
            }
            Input::OutcomesOpened(session, stream, outbox) => {
                self.sessions.open_outcomes(session, stream, outbox);
            }
            Input::OutcomesDrained(session, stream) => self.sessions.on_drained(session, stream),
            Input::SubmitHalfClosed(session, stream) => self.sessions.half_close(session, stream),
            Input::StreamClosed(session, stream) => {
                if self.sessions.close(session, stream) {
                    self.handle(Event::FromClient { session, message: FromClient::Closed });
                }
            }
            Input::Permit(permit) => drop(permit),
            Input::UpstreamOpened(upstream) => self.on_upstream(*upstream),
            Input::FromUpstream(stream, instructions) => self.on_instructions(stream, instructions),
            Input::UpstreamClosed(stream) => {
                if self.upstream.take_if(|upstream| upstream.stream == stream).is_some() {
                    self.handle(Event::LeaderDisconnected);
                    self.leader.set_connected(false);
                }
            }
            Input::HandBack => self.attempts.executor().hand_back(),
            Input::Value(request) => self.on_value_request(request),
            Input::Request(request) => self.answer(request),
        }
    }

    /// Fails the pending requests, so that their callers ask the next leader.
    fn drop_callers(&mut self) {
        self.cancel_answers.clear();
        self.store_answers.clear();
        self.journal_writes = JournalWrites::default();
    }

    /// Passes an event to the engine, and performs its effects.
    pub(super) fn handle(&mut self, event: Event) {
        let now = self.host.clock.now();
        let follows_voters = matches!(event, Event::VotersChanged { .. });
        if let Event::Applied { index, changes } = &event {
            self.follow_values(*index, changes);
            if self.history.aloud && self.engine.scheduler().leads() {
                crate::log::assignments::log(changes);
            }
        } else if let Event::AttemptEnded(Ended { report: Report::NotLoaded(why), .. }) = &event {
            self.attempts.log_not_loaded(now, why);
        } else if let Event::ProposalEnded { commands, is_committed, .. } = &event {
            self.journal_writes.end(commands, *is_committed);
        }
        let scheduler = self.engine.scheduler();
        for observer in &mut self.observers {
            observer.see(scheduler.leads(), scheduler.log_ms(now), &self.host.state(), &event);
        }
        self.engine.handle(now, event, &self.host);
        if follows_voters {
            self.follow_membership();
        }
        while let Some(effect) = self.engine.poll_output() {
            self.perform(effect);
        }
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Propose { term, batch } => {
                committer::propose(self.host.commit.as_deref(), term, batch, &self.driver);
            }
            Effect::ConfirmRead { session, tasks } => {
                let then = Event::ReadConfirmed { session, tasks };
                committer::confirm(self.host.commit.clone(), then, &self.driver);
            }
            Effect::ToClient { session, message } => self.sessions.send(session, message),
            Effect::AnswerCancel { request, cancelled } => {
                if let Some(answer) = self.cancel_answers.remove(&request) {
                    // The send fails only if the caller is gone.
                    let _ = answer.send(cancelled);
                }
            }
            Effect::OpenSession { member } => {
                self.links.open(member, self.engine.scheduler().term())
            }
            Effect::CloseSession { node } => self.links.close(node),
            Effect::ToWorker { node, message } => self.links.send(node, message, &self.host.state),
            Effect::Broadcast(message) => self.links.broadcast(&message),
            Effect::ToLeader(message) => {
                if let Some(upstream) = &mut self.upstream {
                    upstream.send(self.host.clock.now(), message);
                }
            }
            Effect::Run(assignment) => {
                let observers = self.observers.iter();
                let assignment = observers.fold(assignment, |it, observer| observer.before_run(it));
                if let Err(ended) = self.attempts.add(assignment) {
                    self.driver.handle(Event::AttemptEnded(*ended));
                }
            }
            Effect::KillRunner { task, token } => self.attempts.executor().kill(task, token),
            Effect::KeepLeading { term, is_kept } => {
                self.host.commit.iter().for_each(|commit| commit.keep_leading(term, is_kept));
            }
            Effect::HoldParents { below } => self.attempts.executor().hold_parents(below),
            Effect::TakeBack { task, token } => {
                let has_begun = !self.attempts.executor().take_back(task, token);
                let taken = Event::TakenBack { task, token, has_begun };
                self.engine.handle(self.host.clock.now(), taken, &self.host);
            }
            Effect::Record(record) => {
                if record.kind == RecordKind::TaskFailed && self.history.aloud {
                    self.log_failure(&record);
                }
                self.history.push(record);
            }
        }
    }

    fn log_failure(&self, record: &Record) {
        let Some(failure) = super::failures::describe(&self.host.state(), record) else { return };
        let worker = self.engine.scheduler().workers().get(&record.subject);
        let logs_it = worker.is_some_and(|it| it.open && !it.lost);
        match logs_it && record.subject != self.me.id {
            true => self.links.send_failure(record.subject, failure),
            false => crate::log::failures::log(failure),
        }
    }

    fn on_upstream(&mut self, upstream: Upstream) {
        let (term, worker) = (upstream.leader.term, self.engine.worker());
        if !worker.obeys(term) {
            return upstream.refuse_stale(worker.term());
        }
        self.host.values.see_leader(upstream.leader.node, &upstream.leader.address);
        self.leader.saw_leader(upstream.leader.clone());
        // The new leader sends again the functions that its assignments need.
        self.attempts.forget_functions(&worker.functions());
        (self.upstream, self.heard_leader) = (Some(upstream), self.host.clock.now());
        self.handle(Event::LeaderConnected { term });
        self.leader.set_connected(true);
    }

    fn on_instructions(&mut self, stream: u64, instructions: Instructions) {
        if self.upstream.as_ref().is_none_or(|upstream| upstream.stream != stream) {
            return;
        }
        let Instructions { term, forget_functions, functions, messages } = instructions;
        self.heard_leader = self.host.clock.now();
        if forget_functions {
            self.attempts.forget_functions(&self.engine.worker().functions());
        }
        self.attempts.add_functions(functions);
        for message in messages {
            if let ToWorker::Members(members) = &message {
                self.host.values.see_members(members);
                self.told_members = members.to_vec();
                members.iter().for_each(|member| self.history.learn_name(member.id, &member.name));
            } else if let (ToWorker::Settle(tasks), Some(upstream)) = (&message, &mut self.upstream)
            {
                upstream.settled(tasks.len());
            }
            self.handle(Event::FromLeader { term, message });
        }
    }

    /// The leader with its address for clients. The address is empty if this node knows none that clients can reach.
    fn as_clients_know(&self, leader: LeaderHint) -> LeaderHint {
        let address = match self.host.state().members().get(&leader.node) {
            Some(member) => member.address_for_clients().to_owned(),
            None if self.me.client_address.is_empty() => leader.address,
            None => String::new(),
        };
        LeaderHint { address, ..leader }
    }
}
