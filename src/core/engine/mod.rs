//! The task half of a node as one state machine. It routes events to the scheduler and the worker, checks the lease,
//! and collects commands into log entries.
//!
//! A driver works in steps:
//!
//! 1. For each event that has arrived: [`Engine::handle`], then [`Engine::poll_output`] until it returns `None`.
//! 2. Once: [`Engine::flush`], then [`Engine::poll_output`] again.
//! 3. Wait for an event, or until [`Engine::next_deadline`]; the latter is [`Event::TimerFired`].
//!
//! There are two drivers: the task loop of a node, and [`TestCluster`](crate::testing::TestCluster).
#![deny(clippy::wildcard_enum_match_arm)]

mod announcements;
mod proposals;

pub use proposals::ENTRIES_IN_FLIGHT;

use crate::MonotonicTime;
use crate::config::Config;
use crate::ids::{BlobRef, FencingToken, NodeId, TaskId, Term};
use crate::load::Load;
use crate::messages::{Change, Effect, Event, NodeStatus, Progress, ToLeader, ToWorker};
use crate::outbox::Outbox;
use crate::record::{Record, RecordKind};
use crate::registry::Registry;
use crate::scheduler::custom::CustomPolicies;
use crate::scheduler::extensions::calendar::TimeZones;
use crate::scheduler::extensions::schedules::ScheduleChange;
use crate::scheduler::nodes::workers::IDLE_STATUSES_PER_LEASE;
use crate::scheduler::{Scheduler, Step};
use crate::state::ClusterState;
use crate::state::command::{Batch, Command, Member};
use crate::state::levels::OLDEST_LEVEL;
use crate::values::uploads::{Denial, Holders, Purpose};
use crate::values::{Lease, Stamp, ValueCommand};
use crate::worker::Worker;
use announcements::Announcements;
use proposals::InFlight;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

/// Starts within this time share one status.
const STARTS_TOLD_WITHIN: Duration = Duration::from_millis(5);

/// The facts that an engine reads from its node.
pub trait Environment {
    /// The replicated state; empty on non-voters. The engine calls no other method while it holds the result.
    fn state(&self) -> impl Deref<Target = ClusterState>;
    /// Milliseconds since 1970.
    fn wall_ms(&self) -> u64;
    /// The functions and schedules of this node; `None`: it does not tell them.
    fn registry(&self) -> Option<Registry>;
    /// The parts of the status that the engine does not know: runners and large values.
    fn status(&self) -> NodeStatus;
    /// The attempts that runners work on, if that may differ from the order in which they were staged.
    fn begun(&self) -> Vec<(TaskId, FencingToken)>;
    /// Progress that attempts reported since the last call.
    fn take_progress(&self) -> Vec<(TaskId, FencingToken, Progress)>;
}

/// The periods of regular work. Simulations of long times make them longer.
#[derive(Clone, Copy, Debug)]
pub struct Intervals {
    /// Longest time between two status messages of a node that has work.
    pub status: Duration,
    /// Time between a leader's signs of life to each node.
    pub heartbeat: Duration,
    /// Time between records about the load of each node.
    pub load_records: Duration,
    /// How soon a leader without its quorum's lease checks again.
    pub lease_recheck: Duration,
}

impl Default for Intervals {
    fn default() -> Self {
        Intervals {
            // Longer than the time between two measurements, which wake the node anyway.
            status: Duration::from_millis(300),
            heartbeat: Duration::from_secs(1),
            load_records: Duration::from_millis(250),
            lease_recheck: Duration::from_millis(10),
        }
    }
}

impl Intervals {
    /// The same period for everything.
    pub fn all(period: Duration) -> Self {
        Intervals { status: period, heartbeat: period, load_records: period, lease_recheck: period }
    }
}

#[derive(Clone, Debug)]
pub struct EngineOptions {
    pub config: Arc<Config>,
    pub intervals: Intervals,
    /// Whether clients may send functions.
    pub takes_code: bool,
    /// How many attempts may wait in the queues of the runners.
    pub stage: usize,
    /// Most tasks that one step scans, wakes, expires or places. Simulations lower it to get many slices.
    pub slice: usize,
    pub time_zones: TimeZones,
    pub policies: CustomPolicies,
}

impl Default for EngineOptions {
    fn default() -> Self {
        EngineOptions::new(Arc::default())
    }
}

impl EngineOptions {
    pub fn new(config: Arc<Config>) -> Self {
        let (intervals, time_zones, policies) = Default::default();
        let (takes_code, stage, slice) = (true, 0, 1_024);
        EngineOptions { config, intervals, takes_code, stage, slice, time_zones, policies }
    }
}

#[derive(Default)]
pub struct Engine {
    scheduler: Scheduler,
    worker: Worker,
    out: Outbox,
    in_flight: InFlight,
    announcements: Announcements,
    intervals: Intervals,
    worker_lease: Duration,
    voters: BTreeSet<NodeId>,
    /// The last load measurement and its score.
    measured: (Load, f64),
    next_status: MonotonicTime,
    /// When the leader must hear of starts that a rate limit counts.
    starts_due: Option<MonotonicTime>,
    /// True once a leader has connected.
    has_followed: bool,
    /// True once this start of the node was in the log. Its admission was written after the start, so from then on the
    /// node knows how much time has passed since the last entry.
    was_admitted: bool,
    /// True once this node has seen the log at [`OLDEST_LEVEL`] or above, while it led.
    is_level_reached: bool,
    /// The reasons to take no work: a drain, and a disk that hangs.
    is_drained: bool,
    is_disk_hung: bool,
}

impl Engine {
    /// `seed` decides the random choices of the scheduler.
    pub fn new(me: &Member, options: &EngineOptions, seed: u64) -> Self {
        Engine {
            scheduler: Scheduler::new(me.id, options.clone(), seed),
            worker: Worker::new(me.clone(), options.config.steal.cooldown, options.stage),
            intervals: options.intervals,
            worker_lease: options.config.limits.worker_lease,
            ..Engine::default()
        }
    }

    pub fn handle(&mut self, now: MonotonicTime, event: Event, env: &impl Environment) {
        let Engine { scheduler, worker, out, .. } = self;
        match event {
            // The scheduler checks its timers in `flush`.
            Event::TimerFired => worker.advance(now, out),
            Event::Measured { load, score } => {
                // An idle node reports rarely, and has reported no load so far.
                if worker.is_connected() && !self.measured.0.is_measured() && load.is_measured() {
                    self.next_status = now;
                }
                self.measured = (load, score);
                worker.cpu_available = (load.cpu_available + load.tasks_cpu).min(1.0);
            }
            Event::VotersChanged { voters } => {
                if self.voters != voters {
                    self.announcements.members_changed = true;
                    scheduler.set_voters(voters.clone());
                    self.voters = voters;
                }
            }
            Event::LeadershipGained { term } => {
                self.was_admitted |= is_member(&worker.me, &env.state());
                let (wall_ms, followed) = (env.wall_ms(), self.has_followed && self.was_admitted);
                let step = &mut Step { now, state: &env.state(), out };
                scheduler.on_gained(step, term, self.voters.clone(), wall_ms, followed);
            }
            Event::LeaseLapsed => self.lead(now, env, |s, step| s.on_lease_lapsed(step)),
            Event::LeadershipLost => {
                self.lead(now, env, |s, step| s.on_lost(step.out));
                // Clients and nodes ask the next leader.
                self.out.commands.clear();
            }
            Event::Applied { index, changes } => {
                let moved =
                    |c: &Change| matches!(c, Change::Admitted { .. } | Change::Removed { .. });
                self.announcements.members_changed |= changes.iter().any(moved);
                self.was_admitted = self.was_admitted || is_member(&worker.me, &env.state());
                self.lead(now, env, |s, step| s.on_applied(step, index, changes));
            }
            Event::ProposalEnded { term, commands, is_committed } => {
                self.in_flight.end(commands.len());
                // A later term has rebuilt the scheduler from the log, and may have decided otherwise since.
                if is_committed && term == scheduler.term() {
                    scheduler.on_committed(&commands);
                } else if term == scheduler.term() && self.is_level_reached {
                    self.lead(now, env, |s, step| s.on_proposal_failed(step, commands));
                }
            }
            Event::ReadConfirmed { session, tasks } => {
                self.lead(now, env, |s, step| s.follow_or_deny(step, session, tasks));
            }
            Event::FromClient { session, message } => {
                let state = env.state();
                scheduler.see_log(now, &state);
                scheduler.on_client(&mut Step { now, state: &state, out }, session, message);
            }
            Event::CancelAsked { request, tasks, kill } => {
                self.lead(now, env, |s, step| s.on_cancel(step, request, tasks, kill));
            }
            Event::JoinAsked { member } => {
                self.lead(now, env, |s, step| s.on_join(step, member));
            }
            Event::RemovalAsked { node } => {
                self.lead(now, env, |s, step| s.on_removal_asked(step, node));
            }
            Event::MoveAsked { node, position } => {
                self.lead(now, env, |s, step| s.on_move_asked(step, node, position));
            }
            Event::FromWorker { node, message } => {
                self.lead(now, env, |s, step| s.on_worker(step, node, message));
            }
            Event::SessionMeasured { node, exchange } => {
                self.lead(now, env, |s, _| s.on_session_measured(node, exchange));
            }
            Event::SessionBroken { node, refused } => {
                self.lead(now, env, |s, step| s.on_broken(step, node, refused));
            }
            Event::LeaderConnected { term } => self.on_leader_connected(now, term, env),
            Event::LeaderDisconnected => worker.on_disconnected(out),
            Event::FromLeader { term, message } => {
                if matches!(message, ToWorker::Revoke(_)) {
                    worker.on_begun(&env.begun());
                }
                // A call that replaces these tasks waits for a status without them.
                if matches!(message, ToWorker::Kill(_)) {
                    self.next_status = now;
                }
                worker.on_message(now, term, message, out);
            }
            Event::RegistryChanged => self.send_registry(env),
            Event::AttemptStarted(token) => {
                worker.on_started(token);
                self.starts_due.get_or_insert(now.after(STARTS_TOLD_WITHIN));
            }
            Event::RunnerReady { task, attempt } => {
                out.push(Effect::Record(Record::new(RecordKind::RunnerReady).task(task, attempt)));
            }
            Event::AttemptEnded(ended) => {
                if worker.on_ended(ended, out) {
                    self.next_status = now;
                }
                worker.advance(now, out);
            }
            Event::AttemptPaused { task, token, paused } => {
                worker.on_paused((task, token), paused);
                worker.advance(now, out);
                self.next_status = now;
            }
            Event::TakenBack { task, token, has_begun } => {
                worker.on_taken_back((task, token), has_begun, out);
            }
            Event::DrainStarted | Event::DrainEnded => {
                self.is_drained = matches!(event, Event::DrainStarted);
                self.follow_drain(now, env);
            }
            Event::DiskChanged { is_hung } => {
                self.is_disk_hung = is_hung;
                self.follow_drain(now, env);
            }
        }
    }

    /// Ends a step: assigns queued tasks, sends what is due, and proposes the commands of the step. `has_lease`: this
    /// node has its quorum's lease right now.
    pub fn flush(&mut self, now: MonotonicTime, has_lease: bool, env: &impl Environment) {
        let Engine { scheduler, announcements, out, .. } = self;
        // A frozen leader that resumes must not act on old knowledge.
        if scheduler.leads() && has_lease {
            if scheduler.wants_wall(now) {
                scheduler.see_wall(now, env.wall_ms(), out);
            }
            scheduler.flush(&mut Step { now, state: &env.state(), out });
            announcements.send_heartbeat(now, self.intervals.heartbeat, out);
        }
        if !scheduler.leads() {
            announcements.members_changed = false;
            out.opened.clear();
        } else if announcements.are_members_due(now, out) {
            announcements.tell_members(now, &env.state(), &self.voters, out);
        }
        self.send_status(now, env);
        while let Some(commands) = self.next_entry(env) {
            let batch = Batch { at_ms: self.scheduler.log_ms(now), commands };
            self.out.push(Effect::Propose { term: self.scheduler.term(), batch });
        }
    }

    /// The commands of the next entry, if one may be proposed now. All commands wait until the log is at
    /// [`OLDEST_LEVEL`], so none is applied by the rules of an earlier release.
    fn next_entry(&mut self, env: &impl Environment) -> Option<Vec<Command>> {
        if !self.is_level_reached && self.scheduler.follows_log() {
            let state = env.state();
            self.is_level_reached = state.level() >= OLDEST_LEVEL;
            if !self.is_level_reached {
                let may_raise = self.in_flight.is_empty() && self.scheduler.leads();
                let mut raise = may_raise.then(|| state.raise_to_oldest_level().collect())?;
                return self.in_flight.next_entry(&mut raise);
            }
        }
        self.in_flight.next_entry(&mut self.out.commands)
    }

    /// Proposes the acknowledgements that wait for the next entry, so that their results stop counting as unread.
    pub fn propose_acknowledgements(&mut self) {
        self.in_flight.is_wanted = !self.out.commands.is_empty();
    }

    /// Returns the next effect to perform.
    pub fn poll_output(&mut self) -> Option<Effect> {
        self.out.effects.pop_front()
    }

    /// When the engine needs [`Event::TimerFired`].
    pub fn next_deadline(&self, now: MonotonicTime, has_lease: bool) -> MonotonicTime {
        // Without the lease, expired timers of the scheduler wait for the quorum or for the end of this leadership.
        let scheduler = match self.scheduler.leads() && !has_lease {
            true => Some(now.after(self.intervals.lease_recheck)),
            false => self.scheduler.next_deadline().map(|due| due.max(now)),
        };
        let timers = [
            scheduler,
            self.announcements.next_deadline(),
            self.worker.next_deadline(),
            self.starts_due,
        ];
        timers.into_iter().flatten().fold(self.next_status, MonotonicTime::min)
    }

    /// The scheduler; idle unless this node leads.
    pub fn scheduler(&self) -> &Scheduler {
        &self.scheduler
    }

    pub fn worker(&self) -> &Worker {
        &self.worker
    }

    /// The present voters; empty on non-voters.
    pub fn voters(&self) -> &BTreeSet<NodeId> {
        &self.voters
    }

    /// The status of this node, without progress.
    pub fn status(&self, env: &impl Environment) -> NodeStatus {
        let mut status = env.status();
        status.starting.extend(self.worker.starting());
        NodeStatus {
            load: self.measured.0,
            score: self.measured.1,
            queued: self.worker.queued() as u32,
            running: self.worker.running(),
            paused: self.worker.paused(),
            draining: self.worker.is_draining(),
            ..status
        }
    }

    /// Adds a command to the entry of this step.
    pub fn propose(&mut self, command: Command) {
        self.out.propose([command]);
    }

    /// Proposes a client's change to a schedule, or returns the reason why it is invalid.
    pub fn change_schedule(
        &mut self,
        now: MonotonicTime,
        change: ScheduleChange,
        env: &impl Environment,
    ) -> Result<(), String> {
        self.out.propose(self.scheduler.change_schedule(now, &env.state(), change)?);
        Ok(())
    }

    /// Admits the upload of a large value, if there is room for it.
    pub fn begin_upload(
        &mut self,
        now: MonotonicTime,
        upload: (BlobRef, Purpose),
        nonce: u64,
        env: &impl Environment,
    ) -> Result<Stamp, Denial> {
        self.scheduler.begin_upload(now, &env.state(), upload, nonce)
    }

    /// Returns the command that lists an uploaded value; `None`: the upload must be repeated.
    pub fn finish_upload(
        &mut self,
        stamp: Stamp,
        lease: Lease,
        holders: &Holders,
    ) -> Option<ValueCommand> {
        self.scheduler.uploads().finish(stamp, lease, holders, &self.voters)
    }

    /// The bytes of an upload will not pass this node.
    pub fn bypass_upload(&mut self, stamp: Stamp) {
        self.scheduler.uploads().bypass(stamp);
    }

    /// Frees the room of an upload.
    pub fn end_upload(&mut self, stamp: Stamp) {
        self.scheduler.uploads().end(stamp);
    }

    /// Lets the scheduler act if this node leads.
    fn lead(
        &mut self,
        now: MonotonicTime,
        env: &impl Environment,
        act: impl FnOnce(&mut Scheduler, &mut Step),
    ) {
        let state = env.state();
        self.scheduler.see_log(now, &state);
        if self.scheduler.follows_log() {
            act(&mut self.scheduler, &mut Step { now, state: &state, out: &mut self.out });
        }
    }

    fn follow_drain(&mut self, now: MonotonicTime, env: &impl Environment) {
        self.worker.on_begun(&env.begun());
        self.worker.set_draining(self.is_drained || self.is_disk_hung);
        self.worker.advance(now, &mut self.out);
        self.next_status = now;
    }

    fn on_leader_connected(&mut self, now: MonotonicTime, term: Term, env: &impl Environment) {
        if !self.worker.obeys(term) {
            return;
        }
        (self.has_followed, self.next_status) = (true, now);
        self.send_registry(env);
        // Before the inventory: a draining node must get no tasks, even if it has free slots.
        self.out.tell_leader(ToLeader::Status(Box::new(self.status(env))));
        self.worker.on_connected(term, &mut self.out);
        self.worker.advance(now, &mut self.out);
    }

    fn send_registry(&mut self, env: &impl Environment) {
        if let Some(registry) = env.registry() {
            self.out.tell_leader(ToLeader::Registry(Arc::new(registry)));
        }
    }

    /// Sends the node's status several times within a lease. If the node is awake anyway, it sends a little early. An
    /// idle node sends less often, since most messages to the leader of a large cluster are of this kind.
    fn send_status(&mut self, now: MonotonicTime, env: &impl Environment) {
        let period = match self.worker.is_idle() {
            true => self.worker_lease / IDLE_STATUSES_PER_LEASE,
            false => (self.worker_lease / 4).min(self.intervals.status),
        };
        self.next_status = self.next_status.min(now.after(period));
        if self.starts_due.take_if(|due| *due <= now).is_some() {
            self.next_status = now;
        }
        // The same for busy and idle nodes: one that is both in turns must not send at each change.
        if now.after(period.min(self.intervals.status) / 3) < self.next_status {
            return;
        }
        self.next_status = now.after(period);
        self.worker.on_begun(&env.begun());
        if self.worker.is_connected() {
            let status = NodeStatus { progress: env.take_progress(), ..self.status(env) };
            self.out.tell_leader(ToLeader::Status(Box::new(status)));
        }
    }
}

fn is_member(me: &Member, state: &ClusterState) -> bool {
    state.members().get(&me.id).is_some_and(|known| known.incarnation == me.incarnation)
}

/// Leaves out an idle scheduler, which is long and always the same. The exhaustive search hashes this text.
impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Engine { worker, out, in_flight, announcements, voters, next_status, .. } = self;
        let scheduler = self.scheduler.follows_log().then_some(&self.scheduler);
        (scheduler, worker, out, in_flight, announcements, voters, next_status).fmt(f)
    }
}
