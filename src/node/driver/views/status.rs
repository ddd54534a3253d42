//! The status of the cluster and of this node's worker, as the task loop sees them.

use crate::driver::task_loop::TaskLoop;
use crate::net::succession::LeaderHint;
use crate::net::wire;
use hustings_core::messages::NodeStatus;
use hustings_core::proto as pb;
use hustings_core::scheduler::Scheduler;
use hustings_core::scheduler::steal::pending_steals::PendingSteals;
use hustings_core::state::ClusterState;
use hustings_core::state::command::Member;
use hustings_core::state::limits::LimitedKey;
use std::collections::BTreeMap;
use std::time::Duration;

/// Limits in one status: those with most unfinished tasks.
const MAX_LIMITS: usize = 20;
/// Clients in one status: those with most slots in use.
const MAX_CLIENTS: usize = 20;
/// Missing functions in one status.
const MAX_FUNCTIONS: usize = 100;
/// Pairs of function and avoided node in one status.
const MAX_AVOIDED: usize = 1_000;
/// How long a non-voter considers a silent leader as alive.
const LEAD_BELIEVED: Duration = Duration::from_millis(2_500);

/// The work that this node holds.
#[derive(Debug)]
pub struct WorkerView {
    /// Number of attempts that have not started.
    pub queued: usize,
    pub running: usize,
    /// Number of reports that no leader has settled.
    pub unsettled: usize,
    /// The leader that is connected, if it was heard of lately.
    pub leader: Option<LeaderHint>,
}

pub(crate) fn worker(task_loop: &TaskLoop) -> WorkerView {
    let worker = task_loop.engine.worker();
    WorkerView {
        queued: worker.queued(),
        running: worker.running().len(),
        unsettled: worker.unsettled(),
        leader: heard_leader(task_loop),
    }
}

fn heard_leader(task_loop: &TaskLoop) -> Option<LeaderHint> {
    let upstream = task_loop.upstream.as_ref()?;
    let is_recent = task_loop.host.clock.now().since(task_loop.heard_leader) <= LEAD_BELIEVED;
    is_recent.then(|| upstream.leader.clone())
}

/// The part of a node's status that the task loop knows.
pub struct LoopStatus {
    pub(crate) response: pb::StatusResponse,
    /// The leader that is connected, if it was heard of lately.
    pub leader: Option<LeaderHint>,
    pub(crate) draining: bool,
}

pub(crate) fn status(task_loop: &TaskLoop) -> LoopStatus {
    let NodeStatus { load, score, .. } = task_loop.engine.status(&task_loop.host);
    let state = task_loop.host.state.lock();
    let known: Vec<Member> = if state.members().is_empty() {
        task_loop.told_members.clone()
    } else {
        state.members().values().cloned().collect()
    };
    let scheduler = task_loop.engine.scheduler();
    let worker_of = |node| scheduler.workers().get(node).filter(|_| scheduler.leads());
    let members = known.iter().map(|member| match worker_of(&member.id) {
        Some(worker) => pb::MemberStatus {
            member: Some(wire::member_for_clients(member)),
            alive: worker.open && !worker.lost,
            score: worker.status.score,
            queued: worker.queued() as u32,
            running: worker.status.running.len() as u32,
            load: worker.status.load.is_measured().then(|| worker.status.load.to_proto()),
            draining: worker.status.draining,
            missing_copies: worker.status.values.missing,
            is_disk_full: worker.status.values.room.is_some_and(|room| room.is_full),
            store_problem: state.store_problem(&worker.status.values, worker.open).to_owned(),
            synthetic: worker.status.load.synthetic,
            assignments: worker.assignments,
            certificate_expires_s: worker.status.certificate_expires_s,
        },
        // Only the leader receives the status of all nodes; the others show what the log contains.
        None => pb::MemberStatus {
            member: Some(wire::member_for_clients(member)),
            alive: true,
            ..Default::default()
        },
    });
    let idle = task_loop.host.clock.now().since(task_loop.last_busy);
    let missing = scheduler.missing_functions(&state).into_iter();
    let paused = state.paused().iter().map(|name| (name.clone(), scheduler.paused_tasks(name)));
    let mut clients = if scheduler.leads() { clients(scheduler, &state) } else { Vec::new() };
    let client_count = clients.len() as u64;
    clients.truncate(MAX_CLIENTS);
    LoopStatus {
        response: pb::StatusResponse {
            score,
            load: Some(load.to_proto()),
            members: members.collect(),
            departed: state.departed().cloned().collect(),
            applied_index: state.applied(),
            counters: Some(counters(&state, scheduler.postponed())),
            steals: scheduler.leads().then(|| steals(scheduler.steals())),
            limits: state.limited_keys().busiest().take(MAX_LIMITS).map(limit_out).collect(),
            limited_keys: state.limited_keys().len() as u64,
            clients,
            client_count,
            conditions: super::conditions::conditions(task_loop),
            missing_functions: missing.take(MAX_FUNCTIONS).map(waiting_out).collect(),
            paused_functions: paused.map(waiting_out).collect(),
            paused_workflows: paused_workflows(&state),
            avoided_nodes: avoided_nodes(scheduler),
            evicted_failures: state
                .failures()
                .evicted()
                .iter()
                .map(|(name, it)| waiting_out((name.clone(), it.tasks as usize)))
                .collect(),
            unread_results: state.retention().unread(),
            idle_ms: if task_loop.engine.worker().is_idle() { idle.as_millis() as u64 } else { 0 },
            store: state.rules().map(|_| store_status(scheduler, &state)),
            recovery: state.recoveries().last().map(|recovery| recovery.to_proto()),
            is_gathering: scheduler.is_gathering(task_loop.host.clock.now(), &state),
            ..Default::default()
        },
        leader: heard_leader(task_loop),
        draining: task_loop.engine.worker().is_draining(),
    }
}

/// The clients with running or waiting tasks, the largest first.
fn clients(scheduler: &Scheduler, state: &ClusterState) -> Vec<pb::ClientStatus> {
    let mut by_name: BTreeMap<String, (f64, u64)> = BTreeMap::new();
    for (name, slots) in scheduler.slots_by_client(state) {
        // Rounded, so that fractions that fill a slot add up to a whole number.
        by_name.entry(name).or_default().0 = (slots * 1e6).round() / 1e6;
    }
    for (name, waiting) in scheduler.waiting_by_client(state) {
        by_name.entry(name).or_default().1 = waiting as u64;
    }
    let all = by_name.into_iter();
    let mut all = Vec::from_iter(all.map(|(name, (slots, waiting))| pb::ClientStatus {
        name,
        slots,
        waiting,
    }));
    all.sort_by(|a, b| b.slots.total_cmp(&a.slots).then(b.waiting.cmp(&a.waiting)));
    all
}

pub(crate) fn store_status(scheduler: &Scheduler, state: &ClusterState) -> pb::StoreStatus {
    let (table, is_overfull) = (state.blobs(), scheduler.is_overfull());
    let logged = state.rules().map_or(0, |rules| rules.blobs_bytes);
    let limit = if is_overfull { scheduler.limits().blobs_bytes } else { logged };
    let (values, bytes, lost) = (table.len() as u64, table.bytes(), table.lost());
    pb::StoreStatus { values, bytes, limit, lost, is_overfull }
}

pub(crate) fn avoided_nodes(scheduler: &Scheduler) -> Vec<pb::AvoidedNode> {
    let all = scheduler.banned_nodes().into_iter().filter_map(|((function, node), ban)| {
        Some(pb::AvoidedNode {
            node_name: scheduler.workers().get(&node)?.member.name.clone(),
            function_name: function.to_owned(),
            cannot_load: !ban.is_sick,
            error: ban.error.clone(),
        })
    });
    all.take(MAX_AVOIDED).collect()
}

fn paused_workflows(state: &ClusterState) -> Vec<pb::PausedWorkflows> {
    let mut by_function = BTreeMap::new();
    for (live, difference) in state.paused_workflows() {
        let name = &live.spec.function.name;
        let first = || pb::PausedWorkflows {
            function_name: name.clone(),
            tasks: 0,
            task_id: hustings_core::task::id_bytes(live.spec.id.to_bytes()),
            difference: difference.to_owned(),
        };
        by_function.entry(name).or_insert_with(first).tasks += 1;
    }
    by_function.into_values().take(MAX_FUNCTIONS).collect()
}

fn waiting_out((function_name, tasks): (String, usize)) -> pb::WaitingTasks {
    pb::WaitingTasks { function_name, tasks: tasks as u64 }
}

fn limit_out(known: &LimitedKey) -> pb::LimitStatus {
    let LimitedKey { limit, tasks, live, .. } = known;
    pb::LimitStatus { limit: Some(limit.to_proto()), running: *live, tasks: *tasks }
}

fn steals(steals: &PendingSteals) -> pb::Steals {
    let refused =
        |(reason, count): (&str, u64)| pb::StealRefusals { reason: reason.to_owned(), count };
    pb::Steals {
        asked: steals.asked(),
        granted: steals.granted(),
        refused: steals.refused().map(refused).collect(),
    }
}

fn counters(state: &ClusterState, delayed: usize) -> pb::Counters {
    let assigned = state.assigned_ids().len() as u64;
    pb::Counters {
        pending: state.live().len() as u64 - assigned,
        assigned,
        delayed: delayed as u64,
        blocked: state.blocked() as u64,
        ..state.counters().to_proto()
    }
}
