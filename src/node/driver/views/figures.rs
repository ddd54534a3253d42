//! The figures of the task loop for one scrape of the metrics.

use super::status::store_status;
use crate::driver::task_loop::TaskLoop;
use hustings_core::conditions::Condition;
use hustings_core::ids::NodeId;
use hustings_core::load::Load;
use hustings_core::messages::NodeStatus;
use hustings_core::proto::StoreStatus;
use hustings_core::scheduler::extensions::schedules::ScheduleRow;
use std::collections::BTreeSet;

/// Schedules that are told apart.
const SCHEDULES: usize = 200;
/// Groups of waiting tasks that are told apart.
const BACKLOGS: usize = 200;

/// The values from the task loop.
pub struct Figures {
    pub load: Load,
    pub score: f64,
    pub running: usize,
    pub waiting: usize,
    /// Large values of which this node has no copy, and results that wait here for room.
    pub(crate) missing_copies: u64,
    pub(crate) waiting_results: usize,
    pub(crate) conditions: Vec<Condition>,
    /// Only on the leader.
    pub(crate) leader_metrics: Option<LeaderMetrics>,
}

/// The values that only a leader knows.
pub(crate) struct LeaderMetrics {
    /// The members.
    pub known: BTreeSet<NodeId>,
    pub(crate) alive: usize,
    /// Number of members that do not answer, and of voters that are no longer members.
    pub gone: usize,
    pub(crate) draining: usize,
    /// Number of unassigned tasks by priority, from 0 to 9.
    pub(crate) depths: [usize; 10],
    /// Age of the oldest unassigned task in seconds.
    pub(crate) oldest_s: f64,
    /// Keys of limits whose tasks wait: for a node, and for a place or a turn of their limit.
    pub(crate) limited_keys: [usize; 2],
    /// Tasks with a limit: given to nodes, and waiting.
    pub(crate) limited_tasks: [usize; 2],
    pub granted: u64,
    pub refused: Vec<(&'static str, u64)>,
    /// Number of tasks that wait for others.
    pub blocked: usize,
    pub(crate) avoided: Vec<hustings_core::proto::AvoidedNode>,
    pub store: StoreStatus,
    /// Waiting tasks by function and labels: the [`BACKLOGS`] largest groups, and the rest under an empty name.
    pub(crate) backlog: Vec<((String, String), usize)>,
    /// The first [`SCHEDULES`] by name.
    pub schedules: Vec<ScheduleRow>,
}

pub(crate) fn figures(task_loop: &TaskLoop) -> Figures {
    let NodeStatus { load, score, values, .. } = task_loop.engine.status(&task_loop.host);
    Figures {
        missing_copies: values.missing,
        waiting_results: values.waiting.len(),
        conditions: super::conditions::conditions(task_loop),
        load,
        score,
        running: task_loop.engine.worker().running().len(),
        waiting: task_loop.engine.worker().queued(),
        leader_metrics: task_loop.engine.scheduler().leads().then(|| leader_metrics(task_loop)),
    }
}

fn leader_metrics(task_loop: &TaskLoop) -> LeaderMetrics {
    let (leader, now) = (task_loop.engine.scheduler(), task_loop.host.clock.now());
    let (mut alive, mut gone, mut draining) = (0, 0, 0);
    for worker in leader.workers().values() {
        match (worker.answers(), worker.status.draining) {
            (false, _) => gone += 1,
            (true, true) => draining += 1,
            (true, false) => alive += 1,
        }
    }
    let log_ms = leader.log_ms(now);
    let oldest = leader.oldest_ms();
    let steals = leader.steals();
    let state = task_loop.host.state.lock();
    let running = state.limited_keys().running();
    let mut schedules = leader.schedule_rows(&state, "");
    schedules.truncate(SCHEDULES);
    let mut backlog: Vec<_> = leader.backlog(&state).into_iter().collect();
    backlog.sort_by_key(|(_, tasks)| std::cmp::Reverse(*tasks));
    // Always present, so that a sum over the metric is 0 and not absent when nothing waits.
    let rest = backlog.drain(backlog.len().min(BACKLOGS)..).map(|(_, tasks)| tasks).sum();
    backlog.push((Default::default(), rest));
    LeaderMetrics {
        backlog,
        known: leader.workers().keys().collect(),
        alive,
        gone,
        draining,
        depths: leader.waiting(),
        oldest_s: oldest.map_or(0.0, |since| log_ms.saturating_sub(since) as f64 / 1_000.0),
        limited_keys: leader.limited().keys(),
        limited_tasks: [running, leader.limited().depths().iter().sum()],
        granted: steals.granted(),
        refused: steals.refused().collect(),
        blocked: state.blocked(),
        avoided: super::status::avoided_nodes(leader),
        store: store_status(leader, &state),
        schedules,
    }
}
