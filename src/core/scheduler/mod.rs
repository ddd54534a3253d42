//! The scheduling decisions of the leader: which node runs which task, and who may steal. Rebuilt from the log after
//! each election.
//!
//! [`Scheduler`] consists of parts that own their state. Its own methods handle the events that concern several parts.
//!
//! A part gets what it reads of the others as arguments. A leader whose lease lapses within its term keeps all parts.
//!
//! After an election each node reports what it holds. A task that the log assigned to a node which does not hold it is
//! assigned again. A cancellation takes a task back as a steal does, and is answered once the log has decided.

pub(crate) mod assign;
mod changes;
pub mod explain;
pub mod extensions;
mod log_clock;
pub mod nodes;
mod proposals;
mod queries;
pub(crate) mod queue;
mod rules;
mod sorted_vec_map;
pub mod steal;

use crate::MonotonicTime;
use crate::config::Config;
use crate::feature::Feature;
use crate::ids::{BlobRef, FencingToken, LogIndex, NodeId, SessionId, TaskId, Term};
use crate::messages::{Change, Effect, FromClient, Refusal, ToClient, ToLeader};
use crate::outbox::Outbox;
use crate::registry::Code;
use crate::rng::SeededRng;
use crate::state::ClusterState;
use crate::state::active::spec_bytes;
use crate::state::command::{AssignCause, Command, ReleaseCause, TaskSpec};
use crate::state::notes::Note;
use crate::values::uploads::{Denial, Holders, Purpose};
use crate::values::{Lease, Stamp, ValueCommand};
use assign::durations::{Durations, Kind};
use assign::pools::Pools;
use assign::reach::Reach;
use explain::diagnoses::Diagnoses;
use extensions::calendar::TimeZones;
use extensions::replacements::Replacements;
use extensions::schedules::Schedules;
use extensions::speculation::Copies;
use extensions::values::ValueTracker;
use nodes::failing_nodes::FailingNodes;
use nodes::leases::Leases;
use nodes::load_records::LoadRecords;
use nodes::time_left::LastStarts;
use nodes::voters::Voters;
use nodes::worker_outbox::WorkerOutbox;
use nodes::workers::{WorkerState, Workers};
use proposals::Proposals;
use queue::cancellation::Cancellations;
use queue::deadlines::TimeLimits;
use queue::followers::Followers;
use queue::functions::ClientFunctions;
use queue::lines::Turn;
use queue::pending_tasks::PendingTasks;
use queue::scan::Scan;
use rules::FittedLimits;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use steal::idle_workers::IdleWorkers;
use steal::pending_steals::PendingSteals;

pub use log_clock::LogClock;

/// The scheduling half of a node. Idle while the node does not lead.
#[derive(Debug, Default)]
pub struct Scheduler {
    me: NodeId,
    config: Arc<Config>,
    term: Term,
    leading: bool,
    /// The lease has lapsed. The scheduler follows the log, but has no sessions.
    has_lapsed: bool,
    /// See [`EngineOptions::slice`](crate::engine::EngineOptions::slice).
    slice: usize,
    /// Changes up to this entry are included already.
    rebuilt_at: LogIndex,
    chance: SeededRng,
    /// For each kind, the requirements of its last task on a registry.
    codes: BTreeMap<Kind, Arc<Code>>,
    log_clock: LogClock,
    voters: Voters,
    limits: FittedLimits,
    proposals: Proposals,

    // The nodes.
    workers: Workers,
    to_workers: WorkerOutbox,
    reach: Reach,
    leases: Leases,
    pools: Pools,
    idle_workers: IdleWorkers,
    failing_nodes: FailingNodes,
    load_records: LoadRecords,

    // The tasks.
    pending: PendingTasks,
    scan: Scan,
    /// Tasks whose results are on their way into the log; see [`extensions::successors`].
    succeeding: BTreeSet<TaskId>,
    /// The last step has placed a whole slice.
    has_more_to_place: bool,
    durations: Durations,
    steals: PendingSteals,
    copies: Copies,
    replacements: Replacements,
    deadlines: TimeLimits,
    last_starts: LastStarts,
    schedules: Schedules,

    // The clients.
    followers: Followers,
    diagnoses: Diagnoses,
    functions: ClientFunctions,
    cancellations: Cancellations,
    values: ValueTracker,
}

/// One call of the scheduler: its time, the replicated state at that time, and where its effects and commands go.
pub(crate) struct Step<'a> {
    pub now: MonotonicTime,
    pub state: &'a ClusterState,
    pub out: &'a mut Outbox,
}

/// What a part reads of the cluster at one moment.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    now: MonotonicTime,
    state: &'a ClusterState,
    workers: &'a Workers,
    log_clock: &'a LogClock,
}

impl Scheduler {
    /// Idle until `LeadershipGained`.
    pub(crate) fn new(
        me: NodeId,
        config: Arc<Config>,
        takes_code: bool,
        load_records: Duration,
        slice: usize,
        seed: u64,
    ) -> Self {
        Scheduler {
            me,
            slice,
            chance: SeededRng::seeded(seed),
            limits: FittedLimits::new(&config, None),
            reach: Reach::new(&config),
            load_records: LoadRecords::new(load_records, MonotonicTime(0)),
            deadlines: TimeLimits::new(slice),
            functions: ClientFunctions::new(takes_code),
            config,
            ..Scheduler::default()
        }
    }

    pub(crate) fn with_time_zones(self, time_zones: TimeZones) -> Self {
        Scheduler { schedules: Schedules::new(time_zones), ..self }
    }

    /// A leader without any knowledge of tasks or nodes.
    fn afresh(&self) -> Self {
        let (takes_code, interval) = (self.functions.takes_code(), self.load_records.interval());
        let fresh =
            Scheduler::new(self.me, self.config.clone(), takes_code, interval, self.slice, 0);
        Scheduler { chance: self.chance.clone(), log_clock: self.log_clock, ..fresh }
            .with_time_zones(self.schedules.time_zones())
    }

    /// True if [`Scheduler::see_wall`] must be called.
    pub(crate) fn wants_wall(&self, now: MonotonicTime) -> bool {
        self.leading && (self.schedules.wants_wall(now) || self.load_records.next() <= now)
    }

    /// Notes a reading of the wall clock, in milliseconds since 1970.
    pub(crate) fn see_wall(&mut self, now: MonotonicTime, wall_ms: u64, out: &mut Outbox) {
        self.schedules.see_wall(now, wall_ms);
        if let Some(offset_ms) = self.log_clock.see_wall(now, wall_ms) {
            out.propose([Command::Note(Note::WallOffset(offset_ms))]);
        }
    }

    /// [`nodes::time_left::needed_until`] for an attempt that starts now.
    pub(super) fn needed_until(&self, now: MonotonicTime, spec: &TaskSpec) -> u64 {
        nodes::time_left::needed_until(self.log_clock.wall_ms(now), spec)
    }

    /// Notes the time of the log. A follower does so too, since it may lead next.
    pub(crate) fn see_log(&mut self, now: MonotonicTime, state: &ClusterState) {
        self.log_clock.see(now, state);
    }

    pub(crate) fn set_voters(&mut self, voters: BTreeSet<NodeId>) {
        self.voters.set(voters);
        self.limits.outdate();
    }

    pub(crate) fn on_applied(&mut self, step: &mut Step, index: LogIndex, changes: Vec<Change>) {
        if index > self.rebuilt_at {
            changes.into_iter().for_each(|change| self.on_change(step, change));
        }
    }

    pub(crate) fn on_client(&mut self, step: &mut Step, session: SessionId, message: FromClient) {
        match message {
            FromClient::Submit { tasks, .. } if !self.leads() => {
                for spec in tasks {
                    let refusal = Refusal::NotLeader;
                    step.out.tell_client(session, ToClient::Rejected { task: spec.id, refusal });
                }
            }
            _ if !self.leading => {}
            FromClient::Submit { functions, tasks } => {
                self.on_submitted(step, session, &functions, tasks);
            }
            FromClient::Follow(tasks) => self.on_followed(step, session, tasks),
            FromClient::Acknowledge(tasks) => {
                step.out.propose([Command::Acknowledge { session, tasks }])
            }
            FromClient::Release(mut released) => {
                if step.state.rules().is_none_or(|rules| rules.dropped_bytes == 0) {
                    released.dropped.clear();
                }
                if step.state.supports(Feature::Reservations) && !released.is_empty() {
                    step.out.propose([Command::ReleaseOutcomes { session, released }]);
                }
            }
            FromClient::Downloaded(tasks) => self.values.on_downloaded(step.now, session, &tasks),
            FromClient::Closed => self.on_session_closed(step.now, session),
        }
    }

    pub(crate) fn on_cancel(
        &mut self,
        step: &mut Step,
        request: u64,
        tasks: Vec<TaskId>,
        kill: bool,
    ) {
        self.cancellations.on_request(step, request, tasks, kill);
    }

    pub(crate) fn begin_upload(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        upload: (BlobRef, Purpose),
        nonce: u64,
    ) -> Result<Stamp, Denial> {
        let view = View { now, state, workers: &self.workers, log_clock: &self.log_clock };
        self.values.begin_upload(view, (&self.voters, &self.limits), upload, nonce)
    }

    pub(crate) fn finish_upload(
        &mut self,
        stamp: Stamp,
        lease: Lease,
        holders: &Holders,
    ) -> Option<ValueCommand> {
        self.values.finish_upload(stamp, lease, holders, &self.voters)
    }

    pub(crate) fn bypass_upload(&mut self, stamp: Stamp) {
        self.values.bypass_upload(stamp);
    }

    pub(crate) fn end_upload(&mut self, stamp: Stamp) {
        self.values.end_upload(stamp);
    }

    pub(crate) fn on_worker(&mut self, step: &mut Step, node: NodeId, message: ToLeader) {
        if !self.replacements.is_empty() {
            self.replacements.on_message(node, &message);
        }
        match message {
            ToLeader::Registry(registry) => self.on_registry(step, node, registry),
            ToLeader::Status(status) => self.hear(step, node, *status),
            ToLeader::Inventory { incarnation, held } => {
                self.on_inventory(step, (node, incarnation), &held);
            }
            ToLeader::Reports(reports) => self.on_reported(step, node, reports),
            ToLeader::Released(tasks) => self.on_released(step, node, tasks),
            ToLeader::Kept(tasks) => self.on_kept(step, node, &tasks),
            ToLeader::AskForWork { free_slots, cpu_available } => {
                self.on_work_asked(step, node, free_slots, cpu_available);
            }
        }
    }

    /// Assigns queued tasks and sends the collected messages. Called once per step.
    pub(crate) fn flush(&mut self, step: &mut Step) {
        if !self.leading {
            return;
        }
        self.scan_slice(step);
        self.followers.forget_closed(self.slice);
        self.check_timers(step);
        if self.limits.take_outdated() {
            let capacity = self.voters.capacity(step.state, &self.workers);
            self.limits.adopt(
                step.state,
                capacity,
                step.state.next_level(self.voters.ids()),
                step.out,
            );
        }
        self.cancellations.check(step, &mut self.workers, &mut self.to_workers);
        if !self.replacements.is_empty() {
            self.enqueue_successors(step);
        }
        self.place_waiting(step);
        self.serve_bids(step);
        self.copy_stragglers(step);
        self.diagnose(step);
        self.to_workers.flush(step.state, step.out);
    }

    /// When the leader needs the next `TimerFired`.
    pub fn next_deadline(&self) -> Option<MonotonicTime> {
        if !self.leads() {
            return None;
        }
        let timers = [
            self.next_due(),
            self.leases.next(),
            // Copies wait for queued tasks, whose time is among the others.
            self.copies.next().filter(|_| self.proposals.may_assign()),
            self.idle_workers.next(),
            self.failing_nodes.next(),
            self.cancellations.next(),
            self.last_starts.next(),
        ];
        Some(timers.iter().flatten().fold(self.load_records.next(), |first, at| first.min(*at)))
    }

    /// The next time at which a task becomes ready or reaches a time limit, or a schedule is due.
    pub fn next_due(&self) -> Option<MonotonicTime> {
        let timers = [
            (self.scan.is_running() || self.has_more_to_place).then_some(MonotonicTime(0)),
            self.pending.next(),
            self.deadlines.next(),
            self.proposals.next(),
            self.schedules.next(),
        ];
        timers.iter().flatten().min().copied()
    }

    /// Rebuilds the scheduler from the log; the waiting tasks follow in slices.
    /// For `clocks`, see [`LogClock::begin`].
    pub(crate) fn on_gained(
        &mut self,
        step: &mut Step,
        (term, voters): (Term, BTreeSet<NodeId>),
        clocks: (u64, bool),
    ) {
        if self.leading && self.term == term {
            return self.on_lease_renewed(step);
        }
        self.log_clock.begin(step.now, step.state, clocks);
        let voters = Voters::new(voters, step.now.after(self.config.limits.worker_lease));
        *self = Scheduler { term, voters, ..self.afresh() };
        self.leading = true;
        self.rebuilt_at = step.state.applied();
        self.load_records = LoadRecords::new(self.load_records.interval(), step.now);
        self.schedules.take_over(step.state);
        step.state.paused().iter().for_each(|function| self.pending.pause(function));
        for member in step.state.members().values() {
            self.seat(WorkerState::new(member.clone(), step.now));
            if step.state.open_recovery().is_none() {
                step.out.open_session(member.clone());
            }
        }
        self.scan.accepted = step.state.counters().accepted;
        self.scan.restart();
        for live in step.state.assigned() {
            let (task, Some(main)) = (&live.spec.id, live.holder) else { continue };
            self.deadlines.track(step.now, &self.log_clock, live);
            self.pending.note_started(&live.spec);
            self.last_starts.watch(
                (step.now, &self.log_clock),
                &self.workers,
                &live.spec,
                main.node,
            );
            for holder in live.holder.into_iter().chain(live.copy) {
                let charge = self.cost_of(&live.spec);
                match self.workers.get_mut(&holder.node) {
                    Some(worker) => worker.holds.hold(step.now, *task, holder.token, charge),
                    None => self.take_from_stranger(*task, holder.token, step.out),
                }
            }
            match live.copy {
                Some(copy) => self.copies.note(*task, copy.node),
                None => self.watch_attempt(step.now, live),
            }
        }
        if let Some(recovery) = step.state.open_recovery() {
            self.give_up_former_members(step, recovery);
        }
        self.limits = FittedLimits::new(&self.config, step.state.rules().copied());
        self.limits.adopt(
            step.state,
            self.voters.capacity(step.state, &self.workers),
            None,
            step.out,
        );
    }

    /// Queues a task again that the log still assigns to a node that is no longer a member.
    fn take_from_stranger(&mut self, task: TaskId, token: FencingToken, out: &mut Outbox) {
        let cause = ReleaseCause::NodeLost { started: false };
        out.propose([Command::Release { task, replaces: token, cause }]);
    }

    /// Closes the sessions, so that the nodes look for another leader. All else stays for [`Self::on_lease_renewed`].
    pub(crate) fn on_lease_lapsed(&mut self, step: &mut Step) {
        self.has_lapsed = true;
        for node in self.workers.keys().collect::<Vec<_>>() {
            self.on_broken(step, node, false);
            step.out.push(Effect::CloseSession { node });
        }
    }

    fn on_lease_renewed(&mut self, step: &mut Step) {
        // The inventories will show what the nodes have missed.
        (self.has_lapsed, self.to_workers) = (false, WorkerOutbox::default());
        for node in self.workers.keys().collect::<Vec<_>>() {
            if let Some(worker) = self.workers.get_mut(&node).filter(|worker| !worker.lost) {
                (worker.heard, worker.open) = (step.now, false);
                step.out.open_session(worker.member.clone());
            }
        }
    }

    pub(crate) fn on_lost(&mut self, out: &mut Outbox) {
        for node in self.workers.keys() {
            out.push(Effect::CloseSession { node });
        }
        *self = self.afresh();
    }

    fn check_timers(&mut self, step: &mut Step) {
        for _ in 0..self.slice {
            let Some(task) = self.pending.pop_due(step.now) else { break };
            if let Some(live) = step.state.live().get(&task) {
                self.enqueue(live, Turn::Last);
            }
        }
        if self.failing_nodes.try_again(step.now) {
            self.pending.unpark(false);
        }
        self.proposals.check(step.now, step.out);
        let needs_room = self.values.take_was_full() && step.state.lists_uploads();
        self.functions.check(step, self.config.limits.functions as usize, needs_room);
        let view = View {
            now: step.now,
            state: step.state,
            workers: &self.workers,
            log_clock: &self.log_clock,
        };
        self.values.check(view, &mut self.limits, &mut self.pending, step.out);
        self.check_leases(step);
        let Scheduler { log_clock, pending, workers, to_workers, config, .. } = self;
        self.deadlines.check(
            (step.now, log_clock),
            step.state,
            pending,
            workers,
            to_workers,
            step.out,
        );
        self.last_starts.check((step.now, log_clock), step.state, workers, to_workers);
        let (tasks, bytes) = self.proposals.unfinished(step.state);
        let has_room = tasks < config.limits.queued_tasks && bytes < config.limits.queued_bytes;
        self.schedules.check(
            View { now: step.now, state: step.state, workers, log_clock },
            self.term,
            has_room,
            step.out,
        );
        self.load_records.check(step, self.term, &self.workers);
    }

    pub(crate) fn on_committed(&mut self, commands: &[Command]) {
        self.deadlines.on_committed(commands);
        self.end_expectations(commands);
    }

    pub(crate) fn on_proposal_failed(&mut self, step: &mut Step, commands: Vec<Command>) {
        self.end_expectations(&commands);
        for command in commands {
            match command {
                Command::Submit { spec, to } => {
                    self.proposals.end_submission(spec.session, spec_bytes(&spec));
                    if to.is_some() {
                        self.withdraw(spec.id);
                    }
                    let (session, task) = (spec.session, spec.id);
                    step.out.tell_client(
                        session,
                        ToClient::Rejected { task, refusal: Refusal::Unknown },
                    );
                }
                Command::Assign { task, to, cause: AssignCause::Placed, .. }
                | Command::AssignAfter { task, to, .. } => {
                    self.unburden(to, task);
                    self.requeue_proposed(step.state, task, to);
                    self.proposals.on_assignment_failed(step.now);
                }
                Command::Assign { task, to, cause: AssignCause::Copied, .. } => {
                    self.unburden(to, task);
                    self.copies.void(task, to);
                    if let Some(live) = step.state.live().get(&task) {
                        self.watch_attempt(step.now, live);
                    }
                }
                // An upload is repeated with a new stamp, and the other commands are proposed again if still due.
                Command::Value(_) => {}
                // Its sender repeats it.
                Command::Journal { .. }
                | Command::ClearCache { .. }
                | Command::EvictCached(_)
                | Command::Hold { .. }
                | Command::EndHold { .. } => {}
                other => self.proposals.retry(step.now, other),
            }
        }
    }
}

#[cfg(test)]
mod tests;
