//! The scheduling decisions of the leader: which node runs which task, and who may steal. Rebuilt from the log after
//! each election.

mod backlog;
pub mod calendar;
mod cancellation;
mod changes;
mod deadlines;
pub(crate) mod durations;
pub mod explanation;
mod functions;
pub(crate) mod holdings;
mod idle_workers;
mod intake;
mod leases;
pub(crate) mod limited;
pub(crate) mod load_failures;
mod log_clock;
mod pauses;
pub mod pending_steals;
pub(crate) mod placement;
mod placing;
pub(crate) mod pools;
pub(crate) mod queue;
pub(crate) mod reach;
mod rules;
pub mod schedules;
mod sessions;
mod sorted_vec_map;
mod speculation;
pub(crate) mod stealing;
mod survey;
mod time_left;
mod values;
pub(crate) mod workers;

use crate::MonotonicTime;
use crate::config::{Config, Limits};
use crate::feature::FIRST_LEVEL;
use crate::ids::{FencingToken, FunctionHash, LogIndex, NodeId, SessionId, TaskId, Term};
use crate::messages::{
    Assignment, Change, Effect, FromClient, Refusal, ToClient, ToLeader, ToWorker,
};
use crate::outbox::Outbox;
use crate::record::{Record, RecordKind};
use crate::registry::Code;
use crate::rng::SeededRng;
use crate::scheduler::calendar::TimeZones;
use crate::scheduler::cancellation::Cancellations;
use crate::scheduler::deadlines::Deadlines;
use crate::scheduler::durations::{Durations, Kind};
use crate::scheduler::functions::Idle;
use crate::scheduler::idle_workers::IdleWorkers;
use crate::scheduler::leases::Leases;
use crate::scheduler::limited::{Limited, Lot};
use crate::scheduler::load_failures::LoadFailures;
use crate::scheduler::pauses::Pauses;
use crate::scheduler::pending_steals::PendingSteals;
use crate::scheduler::pools::Pools;
use crate::scheduler::queue::{PRIORITIES, Queue, Spot};
use crate::scheduler::reach::Reach;
use crate::scheduler::schedules::Schedules;
use crate::scheduler::speculation::Copies;
use crate::scheduler::values::ValueTracker;
use crate::scheduler::workers::{WorkerState, Workers};
use crate::state::ClusterState;
use crate::state::active::spec_bytes;
use crate::state::command::{AssignCause, Command, ReleaseCause, Rules};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

pub use log_clock::LogClock;

/// How long the leader waits before it repeats a failed proposal.
const RETRY_PROPOSAL: Duration = Duration::from_millis(20);
/// Until when a task is delayed that waits for a signal without a timeout.
const NEVER: MonotonicTime = MonotonicTime(u64::MAX);
/// With more nodes than this, the interval of records about their load grows.
const LOAD_RECORDED: usize = 64;

/// The scheduling half of a node. Idle while the node does not lead.
#[derive(Debug)]
pub struct Scheduler {
    me: NodeId,
    config: Arc<Config>,
    /// The configured limits, fitted to the smallest voter.
    limits: Limits,
    /// The rules that this leader found in the log or proposed last.
    adopted: Option<Rules>,
    /// More is stored than `limits` allow; see `rules.rs`.
    is_overfull: bool,
    values: ValueTracker,
    /// Whether clients may send functions.
    takes_code: bool,
    time_zones: TimeZones,
    term: Term,
    leading: bool,
    /// Changes up to this entry are included already.
    rebuilt_at: LogIndex,
    chance: SeededRng,
    workers: Workers,
    /// Names of the last members that have left, for the histories of tasks.
    former: VecDeque<(NodeId, String)>,
    reach: Reach,
    /// Distances must be computed again, because a node joined, moved or left.
    moved: bool,
    leases: Leases,
    durations: Durations,
    pools: Pools,
    steals: PendingSteals,
    idle_workers: IdleWorkers,
    copies: Copies,
    load_failures: LoadFailures,
    /// For each kind, the requirements of its last task on a registry.
    codes: BTreeMap<Kind, Arc<Code>>,
    queue: Queue,
    limited: Limited,
    pauses: Pauses,
    places: BTreeMap<TaskId, Place>,
    delayed: BTreeSet<(MonotonicTime, TaskId)>,
    log_clock: LogClock,
    deadlines: Deadlines,
    /// For tasks on nodes that will stop, the last moment at which they may start there.
    last_starts: Deadlines,
    cancellations: Cancellations,
    /// Client sessions, besides the submitter, that also want the outcome of a task.
    followers: BTreeMap<TaskId, Vec<SessionId>>,
    in_flight: u64,
    in_flight_bytes: u64,
    /// Functions of clients that are proposed but not committed.
    registering: BTreeSet<FunctionHash>,
    idle: Idle,
    voters: BTreeSet<NodeId>,
    /// Members, voters or their room changed, so the feature level or the limits may change.
    regrouped: bool,
    /// Until then an unknown function may still be registered by a voter that has not joined yet.
    gathers_until: MonotonicTime,
    /// Commands that did not enter the log and must. They are proposed again while this node leads.
    retry: Vec<Command>,
    retry_at: Option<MonotonicTime>,
    /// Set after a failed assignment. No other is proposed before this time.
    place_at: Option<MonotonicTime>,
    /// Interval of records about the load of each node.
    load_records: Duration,
    next_load_record: MonotonicTime,
    dispatch: BTreeMap<NodeId, Vec<Assignment>>,
    asked_back: BTreeMap<NodeId, Vec<TaskId>>,
    settle: BTreeMap<NodeId, Vec<TaskId>>,
    schedules: Schedules,
}

/// The place of a queued task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// In `queue`.
    Queued(Spot),
    /// In `delayed`, until this time.
    Delayed(MonotonicTime),
    /// In `limited`.
    Limited(Lot),
    /// In `pauses`.
    Paused,
    /// In a proposal for this node. `Some`: the place of its limit that it will take.
    Proposed(NodeId, Option<u32>),
}

impl Scheduler {
    /// Idle until `LeadershipGained`.
    pub(crate) fn new(
        me: NodeId,
        config: Arc<Config>,
        takes_code: bool,
        load_records: Duration,
        seed: u64,
    ) -> Self {
        Scheduler {
            me,
            reach: Reach::new(&config),
            limits: config.limits.clone(),
            adopted: None,
            is_overfull: false,
            values: ValueTracker::default(),
            config,
            takes_code,
            time_zones: TimeZones::default(),
            load_records,
            term: 0,
            leading: false,
            rebuilt_at: 0,
            chance: SeededRng::seeded(seed),
            workers: Workers::default(),
            moved: true,
            former: VecDeque::new(),
            leases: Leases::default(),
            durations: Durations::default(),
            pools: Pools::default(),
            steals: PendingSteals::default(),
            idle_workers: IdleWorkers::default(),
            copies: Copies::default(),
            load_failures: LoadFailures::default(),
            codes: BTreeMap::new(),
            queue: Queue::default(),
            limited: Limited::default(),
            pauses: Pauses::default(),
            places: BTreeMap::new(),
            delayed: BTreeSet::new(),
            log_clock: LogClock::default(),
            deadlines: Deadlines::default(),
            last_starts: Deadlines::default(),
            cancellations: Cancellations::default(),
            followers: BTreeMap::new(),
            in_flight: 0,
            in_flight_bytes: 0,
            registering: BTreeSet::new(),
            idle: Idle::default(),
            voters: BTreeSet::new(),
            regrouped: true,
            gathers_until: MonotonicTime(0),
            retry: Vec::new(),
            retry_at: None,
            place_at: None,
            next_load_record: MonotonicTime(0),
            dispatch: BTreeMap::new(),
            asked_back: BTreeMap::new(),
            settle: BTreeMap::new(),
            schedules: Schedules::default(),
        }
    }

    pub(crate) fn with_time_zones(self, time_zones: TimeZones) -> Self {
        Scheduler { time_zones, ..self }
    }

    /// A leader without any knowledge of tasks or nodes.
    fn afresh(&self) -> Self {
        let fresh =
            Scheduler::new(self.me, self.config.clone(), self.takes_code, self.load_records, 0);
        let Scheduler { log_clock, time_zones, .. } = *self;
        Scheduler { chance: self.chance.clone(), log_clock, time_zones, ..fresh }
    }

    pub fn leads(&self) -> bool {
        self.leading
    }

    /// 0 if this node has never led.
    pub fn term(&self) -> Term {
        self.term
    }

    /// The clock of the log, in milliseconds since 1970. This leader's entries carry it.
    pub fn log_ms(&self, now: MonotonicTime) -> u64 {
        self.log_clock.log_ms(now)
    }

    /// Converts a time of the log to the wall clock, for people.
    pub fn on_the_wall(&self, at_ms: u64) -> u64 {
        self.log_clock.on_the_wall(at_ms)
    }

    pub fn log_clock(&self) -> LogClock {
        self.log_clock
    }

    pub fn workers(&self) -> &Workers {
        &self.workers
    }

    /// Number of tasks without a node by priority, from 0 to 9.
    pub fn waiting(&self) -> [usize; PRIORITIES] {
        let (plain, limited) = (self.queue.depths(), self.limited.depths());
        std::array::from_fn(|priority| plain[priority] + limited[priority])
    }

    /// Waiting tasks that have a limit.
    pub fn limited(&self) -> &Limited {
        &self.limited
    }

    /// Arrival of the oldest of them, by the clock of the log.
    pub fn oldest_ms(&self) -> Option<u64> {
        self.queue.oldest_ms().into_iter().chain(self.limited.oldest_ms()).min()
    }

    /// Number of tasks that were never tried because their `delay` has not passed, or that are suspended.
    pub fn postponed(&self, state: &ClusterState) -> usize {
        let delayed = self.delayed.iter().filter_map(|(_, task)| state.live().get(task));
        delayed.filter(|live| live.attempt == 0 || live.is_suspended).count()
    }

    /// Notes the time of the log. A follower does so too, since it may lead next.
    pub(crate) fn see_log(&mut self, now: MonotonicTime, state: &ClusterState) {
        self.log_clock.see(now, state);
    }

    pub(crate) fn set_voters(&mut self, voters: BTreeSet<NodeId>) {
        (self.voters, self.regrouped) = (voters, true);
    }

    pub(crate) fn on_applied(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        index: LogIndex,
        changes: Vec<Change>,
        out: &mut Outbox,
    ) {
        if index > self.rebuilt_at {
            changes.into_iter().for_each(|change| self.on_change(now, state, change, out));
        }
    }

    pub(crate) fn on_client(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        session: SessionId,
        message: FromClient,
        out: &mut Outbox,
    ) {
        match message {
            FromClient::Submit { tasks, .. } if !self.leading => {
                for spec in tasks {
                    let refusal = Refusal::NotLeader;
                    out.tell_client(session, ToClient::Rejected { task: spec.id, refusal });
                }
            }
            _ if !self.leading => {}
            FromClient::Submit { functions, tasks } => {
                self.on_submitted(now, state, session, &functions, tasks, out);
            }
            FromClient::Follow(tasks) => self.on_followed(state, session, tasks, out),
            FromClient::Acknowledge(tasks) => {
                out.propose([Command::Acknowledge { session, tasks }])
            }
            FromClient::Downloaded(tasks) => self.values.on_downloaded(now, session, &tasks),
            FromClient::Closed => self.on_session_closed(now, session),
        }
    }

    pub(crate) fn on_worker(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        node: NodeId,
        message: ToLeader,
        out: &mut Outbox,
    ) {
        match message {
            ToLeader::Registry(registry) => self.on_registry(state, node, registry, out),
            ToLeader::Status(status) => self.hear(now, state, node, *status, out),
            ToLeader::Inventory { incarnation, held } => {
                self.on_inventory(now, state, (node, incarnation), &held, out);
            }
            ToLeader::Reports(reports) => self.on_reported(now, state, node, reports, out),
            ToLeader::Released(tasks) => self.on_released(now, state, node, tasks, out),
            ToLeader::Kept(tasks) => self.on_kept(now, state, node, &tasks),
            ToLeader::AskForWork { free_slots, cpu_available } => {
                self.on_work_asked(now, state, node, free_slots, cpu_available);
            }
        }
    }

    /// Assigns queued tasks and sends the collected messages. Called once per step.
    pub(crate) fn flush(&mut self, now: MonotonicTime, state: &ClusterState, out: &mut Outbox) {
        if !self.leading {
            return;
        }
        self.check_timers(now, state, out);
        if std::mem::take(&mut self.regrouped) {
            self.adopt_rules(state, state.next_level(&self.voters), out);
        }
        self.decide_cancellations(now, state, out);
        self.place_waiting(now, state, out);
        self.serve_bids(now, state);
        self.copy_stragglers(now, state, out);
        while let Some((node, assignments)) = self.dispatch.pop_first() {
            out.tell_worker(node, ToWorker::Assign(assignments));
        }
        // After the assignments, because a task may be assigned and asked back in the same step.
        while let Some((node, tasks)) = self.asked_back.pop_first() {
            out.tell_worker(node, ToWorker::Revoke(tasks));
        }
        while let Some((node, tasks)) = self.settle.pop_first() {
            out.tell_worker(node, ToWorker::Settle(tasks));
        }
    }

    /// When the leader needs the next `TimerFired`.
    pub fn next_deadline(&self) -> Option<MonotonicTime> {
        if !self.leading {
            return None;
        }
        let timers = [
            self.next_due(),
            self.next_lease(),
            // Copies wait for queued tasks, whose time is among the others.
            self.copies.next().filter(|_| self.place_at.is_none()),
            self.idle_workers.next(),
            self.load_failures.next(),
            self.cancellations.next(),
            self.last_starts.next(),
        ];
        Some(timers.iter().flatten().fold(self.next_load_record, |first, at| first.min(*at)))
    }

    /// The next time at which a task becomes ready or reaches a time limit, or a schedule is due.
    pub fn next_due(&self) -> Option<MonotonicTime> {
        let delayed = self.delayed.first().map(|(due, _)| *due).filter(|due| *due != NEVER);
        let (schedules, limited) = (self.schedules.next, self.limited.next());
        let timers =
            [delayed, self.deadlines.next(), self.retry_at, self.place_at, schedules, limited];
        timers.iter().flatten().min().copied()
    }

    /// Rebuilds the scheduler from the log. For `clocks`, see [`LogClock::begin`].
    pub(crate) fn on_gained(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        (term, voters): (Term, BTreeSet<NodeId>),
        clocks: (u64, bool),
        out: &mut Outbox,
    ) {
        self.log_clock.begin(now, state, clocks);
        *self = Scheduler { term, voters, ..self.afresh() };
        self.leading = true;
        self.rebuilt_at = state.applied();
        self.next_load_record = now;
        self.schedules = Schedules::taken_over(state);
        self.pauses = Pauses::of(state);
        for member in state.members().values() {
            self.seat(WorkerState::new(member.clone(), now));
            if state.open_recovery().is_none() {
                out.open_session(member.clone());
            }
        }
        for (task, live) in state.live().iter() {
            self.track_deadlines(now, live);
            match live.holder {
                Some(holder) => self.watch_last_start(now, &live.spec, holder.node),
                None => self.enqueue_when_ready(now, *task, live),
            }
            for holder in live.holder.into_iter().chain(live.copy) {
                let charge = self.cost_of(&live.spec);
                match self.workers.get_mut(&holder.node) {
                    Some(worker) => worker.holds.hold(now, *task, holder.token, charge),
                    None => self.take_from_stranger(*task, holder.token, out),
                }
            }
            match live.copy {
                Some(copy) => self.copies.note(*task, copy.node),
                None if live.holder.is_some() => self.watch_attempt(now, live),
                None => {}
            }
        }
        if let Some(recovery) = state.open_recovery() {
            self.give_up_former_members(now, recovery, out);
        }
        self.adopted = state.rules().copied();
        self.adopt_rules(state, None, out);
        self.gathers_until = now.after(self.config.limits.worker_lease);
    }

    /// The limits that hold in the cluster while this node leads.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    fn has_all_voters(&self, state: &ClusterState) -> bool {
        self.voters.iter().all(|voter| state.members().contains_key(voter))
    }

    /// True while the feature level is about to rise: all members know a higher one, or a founder is still to join.
    pub fn is_gathering(&self, now: MonotonicTime, state: &ClusterState) -> bool {
        let is_new =
            state.level() == FIRST_LEVEL && now < self.gathers_until && !self.has_all_voters(state);
        self.leading && (is_new || state.next_level(&self.voters).is_some())
    }

    /// Queues a task again that the log still assigns to a node that is no longer a member.
    fn take_from_stranger(&mut self, task: TaskId, token: FencingToken, out: &mut Outbox) {
        let cause = ReleaseCause::NodeLost { started: false };
        out.propose([Command::Release { task, replaces: token, cause }]);
    }

    pub(crate) fn on_lost(&mut self, out: &mut Outbox) {
        for node in self.workers.keys() {
            out.push(Effect::CloseSession { node });
        }
        *self = self.afresh();
    }

    fn check_timers(&mut self, now: MonotonicTime, state: &ClusterState, out: &mut Outbox) {
        while let Some(&(due, task)) = self.delayed.first().filter(|(due, _)| *due <= now) {
            self.delayed.remove(&(due, task));
            self.places.remove(&task);
            if let Some(live) = state.live().get(&task) {
                self.enqueue(task, live);
            }
        }
        self.place_at = self.place_at.filter(|at| *at > now);
        if self.load_failures.try_again(now) {
            self.unpark(false);
        }
        if self.retry_at.is_some_and(|at| at <= now) {
            self.retry_at = None;
            out.propose(std::mem::take(&mut self.retry));
        }
        self.forget_functions(now, state, out);
        self.check_values(now, state, out);
        self.check_leases(now, state, out);
        self.check_deadlines(now, state, out);
        self.check_last_starts(now, state);
        self.check_schedules(now, state, out);
        if self.next_load_record <= now {
            // In a large cluster the interval grows, so that the number of records stays the same.
            let crowd = (self.workers.len() / LOAD_RECORDED).max(1) as u32;
            self.next_load_record = now.after(self.load_records * crowd);
            for worker in self.workers.values() {
                let record = Record::new(RecordKind::Loaded)
                    .term(self.term)
                    .subject(worker.member.id)
                    .score(worker.status.score)
                    .value(worker.assigned_count() as f64)
                    .detail(&worker.member.name);
                out.push(Effect::Record(record));
            }
        }
    }

    pub(crate) fn on_proposal_failed(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        commands: Vec<Command>,
        out: &mut Outbox,
    ) {
        for command in commands {
            match command {
                Command::Submit { spec, to } => {
                    self.release_in_flight(spec.session, spec_bytes(&spec));
                    if to.is_some() {
                        self.withdraw(spec.id);
                    }
                    let (session, task) = (spec.session, spec.id);
                    out.tell_client(
                        session,
                        ToClient::Rejected { task, refusal: Refusal::Unknown },
                    );
                }
                Command::Assign { task, to, cause: AssignCause::Placed, .. } => {
                    self.unburden(to, task);
                    self.requeue_proposed(state, task, to);
                    // An immediate retry would fail again and keep the CPU busy.
                    self.place_at = Some(now.after(RETRY_PROPOSAL));
                }
                Command::Assign { task, to, cause: AssignCause::Copied, .. } => {
                    self.unburden(to, task);
                    self.copies.void(task, to);
                    if let Some(live) = state.live().get(&task) {
                        self.watch_attempt(now, live);
                    }
                }
                // An upload is repeated with a new stamp, and the other commands are proposed again if still due.
                Command::Value(_) => {}
                // Its sender repeats it.
                Command::Journal { .. } => {}
                other => self.retry.push(other),
            }
        }
        if !self.retry.is_empty() && self.retry_at.is_none() {
            self.retry_at = Some(now.after(RETRY_PROPOSAL));
        }
    }

    /// A submission is no longer in flight: it is in the log, or will never be. Runs of schedules are not counted.
    fn release_in_flight(&mut self, session: SessionId, bytes: u64) {
        if session == SessionId::default() {
            return;
        }
        self.in_flight = self.in_flight.saturating_sub(1);
        self.in_flight_bytes = self.in_flight_bytes.saturating_sub(bytes);
    }

    fn name_of(&self, node: NodeId) -> String {
        let former = || self.former.iter().find(|(id, _)| *id == node).map(|(_, name)| name);
        let name = self.workers.get(&node).map(|worker| &worker.member.name).or_else(former);
        name.map_or_else(|| node.to_string(), String::clone)
    }
}

#[cfg(test)]
mod tests;
