//! Records the state of every node at chosen times.

use crate::world::{Instance, SimVoter, World};
use hustings_core::ids::{LogIndex, Term};
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Debug, PartialEq)]
pub struct NodeState {
    pub node: Arc<str>,
    /// "running", "frozen" or "dead".
    pub status: &'static str,
    /// `None` for a node that only works.
    pub voter: Option<VoterState>,
}

/// Of a dead voter: its last state.
#[derive(Clone, Debug, PartialEq)]
pub struct VoterState {
    pub role: &'static str,
    pub term: Term,
    pub score: f64,
    /// Term and index of the last entry of its log.
    pub last_log: (Term, LogIndex),
    /// The last entry that it knows to be committed.
    pub commit: LogIndex,
}

/// Takes the samples. It has no task and no timer, since either could reorder the events of the run.
#[derive(Debug, Default)]
pub(crate) struct Sampler {
    /// In order.
    times: Vec<Duration>,
    taken: Vec<Vec<NodeState>>,
    latest: Vec<NodeState>,
}

impl Sampler {
    pub(crate) fn new(times: Vec<Duration>) -> Self {
        Sampler { times, ..Sampler::default() }
    }

    /// Call it whenever all tasks wait. The nodes then stay as they are until the time advances.
    pub(crate) fn on_idle(&mut self, world: &World) {
        let now = world.elapsed();
        self.taken.resize(self.times.partition_point(|at| *at < now), self.latest.clone());
        if self.taken.len() < self.times.len() {
            self.latest = states(world);
        }
    }

    /// The states at each of the times. Those beyond the last idle moment are the final ones.
    pub(crate) fn take(&mut self, world: &World) -> Vec<Vec<NodeState>> {
        self.on_idle(world);
        let Sampler { times, mut taken, latest } = std::mem::take(self);
        taken.resize(times.len(), latest);
        taken
    }
}

fn states(world: &World) -> Vec<NodeState> {
    let state = |node: Arc<str>| {
        let (_, instance, _) = world.process_of(&node)?;
        let voter = world.voter(&node).as_ref().map(voter_state);
        Some(NodeState { node, status: status(&instance), voter })
    };
    world.names().into_iter().filter_map(state).collect()
}

fn status(instance: &Instance) -> &'static str {
    match (instance.has_ended(), instance.is_frozen()) {
        (true, _) => "dead",
        (false, true) => "frozen",
        (false, false) => "running",
    }
}

fn voter_state(voter: &SimVoter) -> VoterState {
    let view = voter.consensus.view();
    let (role, score, commit) = (view.role.into_str(), voter.consensus.own_score(), view.applied.1);
    VoterState { role, term: view.term, score, last_log: view.last_log, commit }
}
