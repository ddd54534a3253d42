//! The scheduling decisions of the leader: which node runs which task, and who may steal. Rebuilt from the log after
//! each election.
//!
//! | to understand | read |
//! |---|---|
//! | how a task is accepted and waits | `queue/` |
//! | which node gets it | `assign/`, first `placing.rs` |
//! | how it moves to an idle node | `steal/`, first `pending_steals.rs` |
//! | how a simulation replaces those two choices | `custom.rs` |
//! | what the leader knows of the nodes, and when it gives one up | `nodes/` |
//! | what follows a committed entry | `changes.rs`, then `moves.rs` |
//! | what happens at the end of a step, or after some time | `timers.rs` |
//! | what happens after an election | `takeover.rs` |
//!
//! That is the base. `extensions/` adds to it, and `explain/` only reads. [`Scheduler`] consists of parts that own
//! their state; its own methods handle the events that concern several parts.

mod acknowledgements;
mod assign;
mod changes;
pub mod custom;
pub mod explain;
pub mod extensions;
mod hooks;
mod log_clock;
mod moves;
pub mod nodes;
mod proposals;
mod queries;
mod queue;
mod rules;
mod sorted_vec_map;
pub mod steal;
mod takeover;
mod timers;

use crate::MonotonicTime;
use crate::engine::EngineOptions;
use crate::ids::{LogIndex, NodeId, SessionId, TaskId, Term};
use crate::messages::{Change, FromClient, Refusal, ToClient, ToLeader};
use crate::outbox::Outbox;
use crate::registry::Code;
use crate::rng::SeededRng;
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::command::Command;
use crate::state::notes::Note;
use assign::{Durations, HeldParents, Kind, Pools, Reach, Reservations};
use explain::Diagnoses;
use extensions::Extensions;
use nodes::{FailingNodes, Leases, Refusals, Voters, WorkerOutbox, Workers};
use proposals::Proposals;
use queue::{Cancellations, ClientFunctions, Deadlines, Followers, PendingTasks, Scan, TimeLimits};
use rules::FittedLimits;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use steal::{IdleWorkers, PendingSteals, WorkRequest};

pub use log_clock::LogClock;

/// The scheduling half of a node. Idle while the node does not lead.
#[derive(Debug, Default)]
pub struct Scheduler {
    me: NodeId,
    options: EngineOptions,
    term: Term,
    leading: bool,
    /// The lease has lapsed. The scheduler follows the log, but has no sessions.
    has_lapsed: bool,
    /// Changes up to this entry are included already.
    rebuilt_at: LogIndex,
    rng: SeededRng,
    /// For each kind, the requirements of its last task on a registry.
    codes: BTreeMap<Kind, Arc<Code>>,
    log_clock: LogClock,
    voters: Voters,
    limits: FittedLimits,
    proposals: Proposals,

    // queue/
    pending: PendingTasks,
    scan: Scan,
    deadlines: TimeLimits,
    cancellations: Cancellations,
    followers: Followers,
    functions: ClientFunctions,

    // nodes/
    workers: Workers,
    to_workers: WorkerOutbox,
    leases: Leases,
    failing_nodes: FailingNodes,
    refusals: Refusals,
    /// For tasks on nodes that will stop, the last moment at which they may start there.
    last_starts: Deadlines,
    next_load_record: MonotonicTime,

    // assign/
    reach: Reach,
    pools: Pools,
    durations: Durations,
    reservations: Reservations,
    held_parents: HeldParents,
    /// The last step has placed a whole slice.
    has_more_to_place: bool,

    // steal/
    steals: PendingSteals,
    idle_workers: IdleWorkers,

    extensions: Extensions,
    diagnoses: Diagnoses,
}

/// One call of the scheduler: its time, the replicated state at that time, and where its effects and commands go.
pub(crate) struct Step<'a> {
    pub now: MonotonicTime,
    pub state: &'a ClusterState,
    pub out: &'a mut Outbox,
}

impl<'a> Step<'a> {
    /// The task, unless it has an outcome.
    fn task(&self, task: TaskId) -> Option<&'a ActiveTask> {
        self.state.live().get(&task).map(|live| &**live)
    }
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
    pub(crate) fn new(me: NodeId, options: EngineOptions, seed: u64) -> Self {
        let mut extensions = Extensions::default();
        extensions.schedules.time_zones = options.time_zones;
        Scheduler {
            me,
            rng: SeededRng::seeded(seed),
            limits: FittedLimits::new(&options.config, None),
            reach: Reach::new(&options.config),
            extensions,
            options,
            ..Scheduler::default()
        }
    }

    /// True if [`Scheduler::see_wall`] must be called.
    pub(crate) fn wants_wall(&self, now: MonotonicTime) -> bool {
        self.leading && (self.extensions.schedules.wants_wall(now) || self.next_load_record <= now)
    }

    /// Notes a reading of the wall clock, in milliseconds since 1970.
    pub(crate) fn see_wall(&mut self, now: MonotonicTime, wall_ms: u64, out: &mut Outbox) {
        self.extensions.schedules.see_wall(now, wall_ms);
        if let Some(offset_ms) = self.log_clock.see_wall(now, wall_ms) {
            out.propose([Command::Note(Note::WallOffset(offset_ms))]);
        }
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
            FromClient::Acknowledge(mut tasks) => {
                acknowledgements::keep_unread(&mut tasks, step.state, session);
                step.out.propose([Command::Acknowledge { session, tasks }])
            }
            FromClient::Release(mut released) => {
                if step.state.rules().is_none_or(|rules| rules.dropped_bytes == 0) {
                    released.dropped.clear();
                }
                if !released.is_empty() {
                    acknowledgements::keep_unreceived(&mut released.received, step.state, session);
                    step.out.propose([Command::ReleaseOutcomes { session, released }]);
                }
            }
            FromClient::Downloaded(tasks) => {
                self.extensions.values.on_downloaded(step.now, session, &tasks)
            }
            FromClient::Deferred(tasks) => {
                self.extensions.values.on_deferred(session, tasks, step.out)
            }
            FromClient::Closed => {
                self.extensions.values.on_session_closed(step.now, session);
                self.followers.on_closed(session);
            }
        }
    }

    pub(crate) fn on_worker(&mut self, step: &mut Step, node: NodeId, message: ToLeader) {
        if !self.extensions.replacements.is_empty() {
            self.extensions.replacements.on_message(node, &message);
        }
        match message {
            ToLeader::Registry(registry) => self.on_registry(step, node, registry),
            ToLeader::Status(status) => self.on_status(step, node, *status),
            ToLeader::Inventory { incarnation, held } => {
                self.on_inventory(step, (node, incarnation), &held);
            }
            ToLeader::Reports(reports) => self.on_reported(step, node, reports),
            ToLeader::Released(tasks) => self.on_released(step, node, tasks),
            ToLeader::Kept(tasks) => self.on_kept(step, node, &tasks),
            ToLeader::AskForWork { free_slots, cpu_available } => {
                self.on_work_asked(step, WorkRequest { thief: node, free_slots, cpu_available });
            }
        }
    }
}

#[cfg(test)]
mod tests;
