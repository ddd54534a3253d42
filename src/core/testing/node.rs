//! One node of the test cluster: its engine, and the process around it.

use super::log::Proposal;
use super::network::StreamId;
use crate::MonotonicTime;
use crate::engine::{Engine, EngineOptions, Environment};
use crate::ids::{FencingToken, NodeId, TaskId};
use crate::messages::{NodeStatus, Progress, ToLeader};
use crate::registry::Registry;
use crate::state::ClusterState;
use crate::state::command::Member;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;
use std::time::Duration;

#[derive(Debug, Default)]
pub struct TestNode {
    pub member: Member,
    pub engine: Engine,
    pub process: Process,
    pub(super) is_up: bool,
    pub(super) started: MonotonicTime,
    /// Nodes on different sides of a partition cannot reach each other.
    pub(super) side: u8,
    /// The running attempts, and when they began.
    pub(super) attempts: BTreeMap<(TaskId, FencingToken), MonotonicTime>,
    /// While this node leads: its stream to each worker.
    pub(super) links: BTreeMap<NodeId, StreamId>,
    /// The stream of the leader that this node follows.
    pub(super) upstream: Option<StreamId>,
    /// Requests for work on their way, with their leader.
    pub(super) requests: VecDeque<(NodeId, ToLeader)>,
    /// The uncommitted entries of its present leadership.
    pub(super) proposals: VecDeque<Proposal>,
    /// The entries of earlier leaderships whose end it has not heard of.
    pub(super) abandoned: Vec<Proposal>,
}

/// The facts that the engine reads. The scenario may change them at any time.
#[derive(Debug, Default)]
pub struct Process {
    /// Added to the monotonic time, in milliseconds, it gives the wall clock.
    pub(crate) wall_offset_ms: i64,
    pub has_lease: bool,
    /// The round trip that the leader measures to this node.
    pub round_trip: Duration,
    /// The attempts that runners work on, if they passed over staged ones.
    pub begun: Vec<(TaskId, FencingToken)>,
    pub registry: Option<Registry>,
    /// The state of a leader that was replaced and has not noticed.
    pub(super) stale_state: Option<Box<ClusterState>>,
}

impl Process {
    /// The environment of the engine. `state` includes all committed entries.
    pub(crate) fn view<'a>(&'a self, now: MonotonicTime, state: &'a ClusterState) -> View<'a> {
        View { now, state: self.stale_state.as_deref().unwrap_or(state), process: self }
    }

    /// Milliseconds since 1970.
    pub fn wall_ms(&self, now: MonotonicTime) -> u64 {
        (now.0 / 1_000).saturating_add_signed(self.wall_offset_ms)
    }

    /// Sets the wall clock.
    pub fn set_wall_ms(&mut self, now: MonotonicTime, wall_ms: u64) {
        self.wall_offset_ms = wall_ms as i64 - (now.0 / 1_000) as i64;
    }
}

impl TestNode {
    pub(super) fn new(
        now: MonotonicTime,
        member: Member,
        options: &EngineOptions,
        seed: u64,
    ) -> Self {
        TestNode {
            engine: Engine::new(&member, options, seed),
            member,
            is_up: true,
            started: now,
            ..TestNode::default()
        }
    }

    pub(super) fn stop(&mut self) {
        (self.is_up, self.upstream, self.process.stale_state) = (false, None, None);
        self.attempts.clear();
        self.abandoned.clear();
    }

    pub fn is_up(&self) -> bool {
        self.is_up
    }

    /// True while it leads, or has not noticed that another node does.
    pub fn leads(&self) -> bool {
        self.is_up && self.engine.scheduler().leads()
    }

    /// True if a leader's stream to this node is open.
    pub fn is_connected(&self) -> bool {
        self.upstream.is_some()
    }

    pub fn side(&self) -> u8 {
        self.side
    }

    /// The attempts that run.
    pub fn attempts(&self) -> impl ExactSizeIterator<Item = (TaskId, FencingToken)> {
        self.attempts.keys().copied()
    }
}

pub(crate) struct View<'a> {
    now: MonotonicTime,
    state: &'a ClusterState,
    process: &'a Process,
}

impl Environment for View<'_> {
    fn state(&self) -> impl Deref<Target = ClusterState> {
        self.state
    }

    fn wall_ms(&self) -> u64 {
        self.process.wall_ms(self.now)
    }

    fn registry(&self) -> Option<Registry> {
        self.process.registry.clone()
    }

    fn status(&self) -> NodeStatus {
        NodeStatus { round_trip: self.process.round_trip, ..NodeStatus::default() }
    }

    fn begun(&self) -> Vec<(TaskId, FencingToken)> {
        self.process.begun.clone()
    }

    fn take_progress(&self) -> Vec<(TaskId, FencingToken, Progress)> {
        Vec::new()
    }
}
