//! Collects the values for one scrape, in one step of the node's task loop.

use super::tasks::TaskTally;
use crate::driver::TaskLoop;
use crate::histogram::Histogram;
use crate::log::lines::LOGBOOK;
use crate::services::status::store_status;
use crate::shared::Shared;
use crate::spans::SpanCounts;
use hustings_core::error::Result;
use hustings_core::ids::NodeId;
use hustings_core::load::Load;
use hustings_core::proto::StoreStatus;
use hustings_core::scheduler::schedules::ScheduleRow;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Schedules that are told apart.
const SCHEDULES: usize = 200;

/// The values for one scrape.
pub(super) struct Gathered {
    pub node: String,
    pub id: String,
    pub cluster: String,
    pub votes: bool,
    pub leads: bool,
    pub term: u64,
    /// Numbers of voters and of reachable voters; `None` on a node without Raft.
    pub voters: Option<(usize, usize)>,
    /// Histograms of round trips and of commits.
    pub times: Option<(Histogram, Histogram)>,
    pub log_dropped: u64,
    /// `None` if spans are not exported.
    pub spans: Option<SpanCounts>,
    pub seen: Seen,
}

/// The values from the task loop.
pub(super) struct Seen {
    pub load: Load,
    pub score: f64,
    pub running: usize,
    pub waiting: usize,
    pub tally: Option<TaskTally>,
    /// Large values of which this node has no copy, and results that wait here for room.
    pub missing_copies: u64,
    pub waiting_results: usize,
    /// Only on the leader.
    pub leader_metrics: Option<LeaderMetrics>,
}

/// The values that only a leader knows.
pub(super) struct LeaderMetrics {
    known: BTreeSet<NodeId>,
    pub alive: usize,
    /// Number of members that do not answer, and of voters that are no longer members.
    pub gone: usize,
    pub draining: usize,
    /// Number of unassigned tasks by priority, from 0 to 9.
    pub depths: [usize; 10],
    /// Age of the oldest unassigned task in seconds.
    pub oldest_s: f64,
    /// Keys of limits whose tasks wait: for a node, and for a place or a turn of their limit.
    pub limited_keys: [usize; 2],
    /// Tasks with a limit: given to nodes, and waiting.
    pub limited_tasks: [usize; 2],
    pub granted: u64,
    pub refused: Vec<(&'static str, u64)>,
    /// Number of tasks that wait for others.
    pub blocked: usize,
    pub store: StoreStatus,
    /// The first [`SCHEDULES`] by name.
    pub schedules: Vec<ScheduleRow>,
}

pub(super) async fn gather(shared: &Arc<Shared>) -> Result<Gathered> {
    let mut seen = shared.ask(look).await?;
    let view = shared.consensus.as_ref().map(|consensus| {
        let view = consensus.view();
        if let Some(leader_metrics) = seen.leader_metrics.as_mut() {
            let strangers =
                view.voters.keys().filter(|voter| !leader_metrics.known.contains(voter));
            leader_metrics.gone += strangers.count();
        }
        let times = (consensus.round_trips(), consensus.commit_times());
        (view.term, (view.voters.len(), consensus.reachable_voters()), times)
    });
    let heard = shared.leader().map_or(0, |leader| leader.term);
    let cluster = shared.standing().cluster.map(|id| id.to_string()).unwrap_or_default();
    Ok(Gathered {
        node: shared.me.name.clone(),
        id: shared.me.id.to_string(),
        cluster,
        votes: shared.member().voter,
        leads: shared.leads(),
        term: view.as_ref().map_or(heard, |(term, ..)| *term),
        voters: view.as_ref().map(|(_, voters, _)| *voters),
        times: view.map(|(.., times)| times),
        log_dropped: LOGBOOK.dropped_in_all(),
        spans: shared.spans.get().map(|queue| queue.counts()),
        seen,
    })
}

fn look(task_loop: &mut TaskLoop) -> Seen {
    let ((load, score), values) = (task_loop.measured, task_loop.status().values);
    Seen {
        missing_copies: values.missing,
        waiting_results: values.waiting.len(),
        load,
        score,
        running: task_loop.worker.running().len(),
        waiting: task_loop.worker.queued(),
        tally: task_loop.tally.as_deref().cloned(),
        leader_metrics: task_loop.leader.leads().then(|| leader_metrics(task_loop)),
    }
}

fn leader_metrics(task_loop: &TaskLoop) -> LeaderMetrics {
    let (leader, now) = (&task_loop.leader, task_loop.clock.now());
    let (mut alive, mut gone, mut draining) = (0, 0, 0);
    for post in leader.workers().values() {
        match (post.answers(), post.status.draining) {
            (false, _) => gone += 1,
            (true, true) => draining += 1,
            (true, false) => alive += 1,
        }
    }
    let log_ms = leader.log_ms(now);
    let oldest = leader.oldest_ms();
    let steals = leader.steals();
    let state = task_loop.state.lock();
    let running = state.limited_keys().running();
    let mut schedules = leader.schedule_rows(&state);
    schedules.truncate(SCHEDULES);
    LeaderMetrics {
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
        store: store_status(&state),
        schedules,
    }
}
