//! The driver of engines for tests and simulations: a cluster without I/O, threads or Raft.
//!
//! ```text
//!   scenario ──step, deliver, commit, elect, kill──▶ TestCluster ──events──▶ one Engine for each node
//!            ◀───────────── notices ───────────────              ◀─effects─
//! ```
//!
//! The cluster performs every effect. The scenario only decides when things happen: when a message arrives, an entry
//! is committed, an attempt ends or a leader is replaced. It learns what is possible from [`Notice`]s, or from
//! [`TestCluster::pending`].
#![deny(clippy::wildcard_enum_match_arm)]

mod log;
mod network;
mod node;

pub use log::{Entry, Proposal};
pub use network::{Delivery, StreamId};
pub use node::{Process, TestNode};

use crate::MonotonicTime;
use crate::engine::{Engine, EngineOptions};
use crate::ids::{FencingToken, NodeId, SessionId, TaskId, Term};
use crate::messages::{Assignment, Effect, Ended, Event, ToClient};
use crate::record::Record;
use crate::scheduler::extensions::schedules::ScheduleChange;
use crate::state::ClusterState;
use crate::state::command::{Command, Member, Report};
use network::Stream;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

/// Something that the scenario may react to.
#[derive(Debug, PartialEq)]
pub enum Notice {
    /// This many messages were sent. They arrive in order, with [`TestCluster::deliver`].
    Sent {
        delivery: Delivery,
        count: usize,
    },
    /// A stream has broken. Its ends notice that with [`Delivery::EndToWorker`] and [`Delivery::EndToLeader`].
    Broken(StreamId),
    /// A leader proposed an entry, which [`TestCluster::commit`] commits.
    Proposed {
        leader: NodeId,
    },
    /// An attempt has begun. It runs until [`TestCluster::end_attempt`].
    Started {
        node: NodeId,
        assignment: Assignment,
    },
    /// The runner of an attempt was killed. The attempt still needs [`TestCluster::end_attempt`].
    Killed {
        node: NodeId,
        task: TaskId,
        token: FencingToken,
    },
    ToClient {
        session: SessionId,
        message: ToClient,
    },
    CancelAnswered {
        request: u64,
        cancelled: Vec<TaskId>,
    },
    Record {
        node: NodeId,
        record: Record,
    },
    /// An effect for workers that the scenario plays itself; see [`TestCluster::playing_workers`].
    ToPlayedWorker(Effect),
}

#[derive(Default)]
pub struct TestCluster {
    /// The scenario advances the time.
    pub now: MonotonicTime,
    /// The options of the engines that start from now on.
    pub options: EngineOptions,
    plays_workers: bool,
    nodes: BTreeMap<NodeId, Box<TestNode>>,
    /// The state after all committed entries.
    state: ClusterState,
    last_commit: MonotonicTime,
    term: Term,
    /// The node whose entries can be committed.
    leader: Option<NodeId>,
    /// The uncommitted entries of a leader that is gone. The next one may have received some of them.
    orphans: Vec<Proposal>,
    streams: BTreeMap<StreamId, Stream>,
    opened_streams: u64,
    notices: VecDeque<Notice>,
}

impl TestCluster {
    pub fn new(now: MonotonicTime, options: EngineOptions) -> Self {
        TestCluster { now, options, last_commit: now, ..TestCluster::default() }
    }

    /// The scenario plays the workers: it gets their messages, and answers with [`Event::FromWorker`].
    pub fn playing_workers(self) -> Self {
        TestCluster { plays_workers: true, ..self }
    }

    /// Starts the process of a node, which remembers no task. The node is no member before it asks to join.
    pub fn start(&mut self, member: Member, seed: u64) -> &mut TestNode {
        self.kill(member.id);
        let node = Box::new(TestNode::new(self.now, member, &self.options, seed));
        self.nodes.entry(node.member.id).insert_entry(node).into_mut()
    }

    /// Ends the process of a node. Messages that it has sent may still arrive.
    pub fn kill(&mut self, id: NodeId) {
        if self.nodes.get(&id).is_some_and(|node| node.is_up) {
            self.abandon_proposals(id);
            self.end_streams_of(id);
            self.node_mut(id).stop();
        }
    }

    /// # Panics
    ///
    /// If the node was never started.
    pub fn node(&self, id: NodeId) -> &TestNode {
        &self.nodes[&id]
    }

    /// # Panics
    ///
    /// If the node was never started.
    pub fn node_mut(&mut self, id: NodeId) -> &mut TestNode {
        self.nodes.get_mut(&id).unwrap_or_else(|| panic!("node {id} was never started"))
    }

    /// All nodes that were ever started.
    pub fn nodes(&self) -> impl Iterator<Item = &TestNode> {
        self.nodes.values().map(|node| &**node)
    }

    /// Passes an event to the engine of a node, and ends its step.
    pub fn step(&mut self, id: NodeId, event: Event) {
        self.handle(id, event);
        self.flush(id);
    }

    /// Passes an event to the engine of a node, without ending its step.
    pub fn handle(&mut self, id: NodeId, event: Event) {
        self.drive(id, |engine, now, env| engine.handle(now, event, env));
    }

    /// Ends the step of a node.
    pub fn flush(&mut self, id: NodeId) {
        let has_lease = self.node(id).process.has_lease;
        self.drive(id, |engine, now, env| engine.flush(now, has_lease, env));
    }

    /// When the node needs [`Event::TimerFired`].
    pub fn next_deadline(&self, id: NodeId) -> MonotonicTime {
        let node = self.node(id);
        node.engine.next_deadline(self.now, node.process.has_lease)
    }

    /// Proposes a command that the scheduler does not decide, such as the result of a step.
    pub fn propose(&mut self, leader: NodeId, command: Command) {
        self.node_mut(leader).engine.propose(command);
        self.flush(leader);
    }

    /// Proposes a change to a schedule, or returns the reason why it is invalid.
    pub fn change_schedule(
        &mut self,
        leader: NodeId,
        change: ScheduleChange,
    ) -> Result<(), String> {
        let mut changed = Ok(());
        self.drive(leader, |engine, now, env| changed = engine.change_schedule(now, change, env));
        self.flush(leader);
        changed
    }

    /// Ends an attempt with this report. Returns how long it ran, or `None` if it does not run.
    pub fn end_attempt(
        &mut self,
        id: NodeId,
        (task, token): (TaskId, FencingToken),
        report: Report,
    ) -> Option<Duration> {
        let began = self.node_mut(id).attempts.remove(&(task, token))?;
        let took = self.now.since(began);
        let ended = Ended { took, ..Ended::without_start(task, token, report) };
        self.step(id, Event::AttemptEnded(ended));
        Some(took)
    }

    /// Returns the oldest notice that was not taken yet.
    pub fn poll_notice(&mut self) -> Option<Notice> {
        self.notices.pop_front()
    }

    /// Calls the engine of a node that is up, and performs the effects.
    fn drive(
        &mut self,
        id: NodeId,
        call: impl FnOnce(&mut Engine, MonotonicTime, &node::View<'_>),
    ) {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.is_up) else { return };
        call(&mut node.engine, self.now, &node.process.view(self.now, &self.state));
        let mut next = node.engine.poll_output();
        while let Some(effect) = next {
            self.perform(id, effect);
            next = self.node_mut(id).engine.poll_output();
        }
    }

    fn perform(&mut self, id: NodeId, effect: Effect) {
        let notice = match effect {
            Effect::OpenSession { .. }
            | Effect::CloseSession { .. }
            | Effect::ToWorker { .. }
            | Effect::Broadcast(_)
                if self.plays_workers =>
            {
                Notice::ToPlayedWorker(effect)
            }
            Effect::OpenSession { member } => return self.open_stream(id, member.id),
            Effect::CloseSession { node } => return self.close_stream(id, node),
            Effect::ToWorker { node, message } => return self.send_to_worker(id, node, message),
            Effect::Broadcast(message) => return self.broadcast(id, &message),
            Effect::ToLeader(message) => return self.send_to_leader(id, message),
            Effect::Propose { term, batch } => {
                let wall_ms = self.node(id).process.wall_ms(self.now);
                self.node_mut(id).proposals.push_back(Proposal::new(term, wall_ms, batch));
                Notice::Proposed { leader: id }
            }
            Effect::ConfirmRead { session, tasks } => {
                if self.leader == Some(id) && self.node(id).process.has_lease {
                    self.handle(id, Event::ReadConfirmed { session, tasks });
                }
                return;
            }
            Effect::ToClient { session, message } => Notice::ToClient { session, message },
            Effect::AnswerCancel { request, cancelled } => {
                Notice::CancelAnswered { request, cancelled }
            }
            Effect::Run(assignment) => {
                let (now, attempt) = (self.now, (assignment.spec.id, assignment.token));
                self.node_mut(id).attempts.insert(attempt, now);
                let has_rate = assignment.spec.has_rate();
                self.notices.push_back(Notice::Started { node: id, assignment });
                if has_rate {
                    self.handle(id, Event::AttemptStarted(attempt.1));
                }
                return;
            }
            Effect::KillRunner { task, token } => Notice::Killed { node: id, task, token },
            // Runners here have no queue, so they begin staged attempts too.
            Effect::TakeBack { task, token } => {
                return self.handle(id, Event::TakenBack { task, token, has_begun: true });
            }
            // Attempts here never pause, and the caller chooses the leader.
            Effect::HoldParents { .. } | Effect::KeepLeading { .. } => return,
            Effect::Record(record) => Notice::Record { node: id, record },
        };
        self.notices.push_back(notice);
    }
}

/// Everything that determines the next steps. The exhaustive search hashes this text.
impl fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TestCluster { now, nodes, state, term, leader, orphans, streams, .. } = self;
        (now, nodes, state, term, leader, orphans, streams).fmt(f)
    }
}
