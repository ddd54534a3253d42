//! Policies that the user of a simulation supplies, for placement and for stealing.
//!
//! A policy answers with a position in a list of nodes that the scheduler has filtered. Everything else happens as with
//! a built-in policy, so no answer can break a promise.

use super::assign::Durations;
use super::nodes::WorkerState;
use crate::ids::TaskId;
use crate::state::command::Member;
use std::fmt::Debug;
use std::sync::Arc;

/// What the leader knows of a node.
#[derive(Clone, Copy, Debug)]
pub struct WorkerView<'a> {
    pub member: &'a Member,
    pub load: WorkerLoad,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct WorkerLoad {
    /// Tasks that run, wait or are on their way.
    pub tasks: usize,
    /// Tasks that could be stolen.
    pub waiting: usize,
    /// How long each slot is expected to be busy with its tasks.
    pub backlog_us: u64,
    /// Measured speed, relative to the other nodes.
    pub speed: f64,
}

impl<'a> WorkerView<'a> {
    pub(super) fn of(worker: &'a WorkerState, durations: &Durations) -> Self {
        let load = WorkerLoad {
            tasks: worker.assigned_count(),
            waiting: worker.queued(),
            backlog_us: worker.backlog_us(durations),
            speed: worker.speed.ratio(),
        };
        WorkerView { member: &worker.member, load }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct TaskView {
    pub id: TaskId,
    pub slots: u64,
    /// The leader's estimate, for a node of usual speed.
    pub expected_us: u64,
    /// False if no node has a task. Then no event would make the leader ask again.
    pub may_wait: bool,
}

pub trait CustomPlacement: Debug + Send + Sync {
    /// The position of the node that gets the task; `None`: it stays in the queue. `nodes` is never empty.
    fn choose(&self, task: &TaskView, nodes: &[WorkerView<'_>]) -> Option<usize>;
}

pub trait CustomSteal: Debug + Send + Sync {
    /// The position of the victim and the most tasks to take; `None`: no steal. `victims` are all nodes within reach,
    /// and tasks wait on at least one. `refusals` counts the thief's failed attempts since it last got a task.
    fn choose(
        &self,
        thief: &WorkerView<'_>,
        victims: &[WorkerView<'_>],
        refusals: u32,
    ) -> Option<(usize, usize)>;
}

/// Each one replaces the configured policy.
#[derive(Clone, Debug, Default)]
pub struct CustomPolicies {
    pub placement: Option<Arc<dyn CustomPlacement>>,
    pub steal: Option<Arc<dyn CustomSteal>>,
}
