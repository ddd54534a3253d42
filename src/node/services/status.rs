//! Answers questions about a node, its cluster, its tasks and its history.

use crate::clock::START;
use crate::driver::TaskLoop;
use crate::log::history::Stamped;
use crate::net::wire;
use crate::proto as pb;
use crate::raft::Voter;
use crate::shared::{Refusals, Shared};
use hustings_core::election::RaftRole;
use hustings_core::election::ranking::RankEntry;
use hustings_core::error::Error;
use hustings_core::ids::{NodeId, TaskId, Term};
use hustings_core::scheduler::Scheduler;
use hustings_core::scheduler::explanation::{Explanation, Fact, Told};
use hustings_core::scheduler::pending_steals::PendingSteals;
use hustings_core::state::ClusterState;
use hustings_core::state::active::{ActiveTask, Holder};
use hustings_core::state::command::{Member, Outcome};
use hustings_core::state::limits::LimitedKey;
use hustings_core::state::retention::Done;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tonic::Status;

/// Limits in one status: those with most unfinished tasks.
const MAX_LIMITS: usize = 20;

/// The status for callers over the network. A leader first confirms its leadership with a quorum.
pub async fn confirmed(shared: &Arc<Shared>) -> Result<pb::StatusResponse, Status> {
    if shared.leads()
        && let Some(consensus) = &shared.consensus
        && consensus.confirm().await.is_err()
    {
        return view(shared, false).await;
    }
    of(shared).await
}

/// The status as this node sees it. A leader relies on its lease here.
pub async fn of(shared: &Arc<Shared>) -> Result<pb::StatusResponse, Status> {
    view(shared, shared.leads()).await
}

async fn view(shared: &Arc<Shared>, leads: bool) -> Result<pb::StatusResponse, Status> {
    let seen = shared.ask(look).await.map_err(|e| Status::unavailable(e.to_string()))?;
    let mut response = pb::StatusResponse {
        me: Some(wire::member_for_clients(&shared.member())),
        cluster_id: shared.cluster_bytes(),
        role: pb::Role::Worker as i32,
        leader_ready: leads,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        draining: seen.draining || shared.stopping.load(Ordering::Acquire),
        uptime_ms: shared.clock.now().since(START).as_millis() as u64,
        allow_pickle: shared.functions.allows_pickle(),
        allow_faults: shared.allow_faults,
        faults: super::fault_service::links_out(shared),
        clock_rate: shared.clock.rate(),
        removed: shared.removed.load(Ordering::Acquire),
        problem: shared.standing().fatal.as_ref().map(Error::to_string).unwrap_or_default(),
        refusals: Some(refusals(&shared.refusals)),
        payload_bytes: shared.config.limits.payload_bytes,
        feature_level: shared.consensus.as_ref().map_or(0, |c| c.state().lock().level()),
        ..seen.response
    };
    // The node's position comes from the cluster once it is known there.
    let mut known = response.members.iter().filter_map(|m| m.member.as_ref());
    let standing = known.find(|m| m.id == shared.me.id.0).map(|m| (m.x, m.y));
    if let (Some(me), Some((x, y))) = (response.me.as_mut(), standing) {
        (me.x, me.y) = (x, y);
    }
    let mut leader = seen.leader;
    if let Some(consensus) = shared.consensus.as_ref().filter(|_| !response.removed) {
        let view = consensus.view();
        response.role = role_out(view.role, leads) as i32;
        response.term = view.term;
        response.last_log_index = view.last_log.1;
        response.voters = view.voters.len() as u32;
        response.voters_reachable = consensus.reachable_voters() as u32;
        let ranked = |row: RankEntry| pb::RankedVoter {
            node: row.node.0,
            score: row.score,
            caught_up: row.caught_up,
        };
        response.ranking = consensus.table().into_iter().map(ranked).collect();
        let voters: BTreeSet<u64> = view.voters.keys().map(|voter| voter.0).collect();
        for member in response.members.iter_mut().filter_map(|m| m.member.as_mut()) {
            member.voter = voters.contains(&member.id) || (voters.is_empty() && member.voter);
        }
        let gone = gone_voters(shared, &view.voters, &response.members);
        response.members.extend(gone);
        // A voter names the leader that it hears from, or none.
        if view.voters.contains_key(&shared.me.id) {
            let heard = consensus.heard_leader().filter(|_| view.role != RaftRole::Leader);
            leader = heard.map(|node| (view.term, node, view.leader_address));
        }
    }
    if leads {
        leader = Some((response.term, shared.me.id, shared.me.address.clone()));
    }
    if let Some((term, node, address)) = leader {
        response.leader_node = node.0;
        response.leader_address = address_told(shared, &response, node).unwrap_or(address);
        response.term = response.term.max(term);
    }
    Ok(response)
}

/// Voters that are not members at present. A node that disconnects for long is no longer a member, but stays a voter
/// until it returns, is replaced or is removed. Before there are any members, the result is empty.
fn gone_voters(
    shared: &Shared,
    voters: &BTreeMap<NodeId, Voter>,
    members: &[pb::MemberStatus],
) -> Vec<pb::MemberStatus> {
    let known: BTreeSet<u64> =
        members.iter().filter_map(|m| m.member.as_ref()).map(|member| member.id).collect();
    let gone = voters.iter().filter(|(id, _)| !known.is_empty() && !known.contains(&id.0));
    let told = gone.map(|(id, voter)| {
        // If clients have separate listeners, this address is not for them.
        let address =
            if shared.me.client_address.is_empty() { voter.address.clone() } else { String::new() };
        let member = pb::Member {
            id: id.0,
            name: voter.name.clone(),
            address,
            voter: true,
            ..Default::default()
        };
        pb::MemberStatus { member: Some(member), alive: false, ..Default::default() }
    });
    told.collect()
}

/// The address of `node` for clients. Empty if clients have separate listeners and the address is unknown.
fn address_told(shared: &Shared, response: &pb::StatusResponse, node: NodeId) -> Option<String> {
    let mut known = response.members.iter().filter_map(|m| m.member.as_ref()).chain(&response.me);
    let told = known.find(|member| member.id == node.0).map(|member| member.address.clone());
    told.or_else(|| (!shared.me.client_address.is_empty()).then(String::new))
}

/// A leader that may not dispatch is shown as a candidate.
fn role_out(role: RaftRole, leads: bool) -> pb::Role {
    match role {
        RaftRole::Leader if leads => pb::Role::Leader,
        RaftRole::Leader => pb::Role::Candidate,
        RaftRole::Candidate => pb::Role::Candidate,
        RaftRole::Follower => pb::Role::Follower,
        RaftRole::Learner => pb::Role::Worker,
    }
}

/// Converts the error of a membership change. The status code tells the client whether waiting helps.
pub fn of_change(error: Error) -> Status {
    let text = error.to_string();
    match error {
        Error::UnsafeMembershipChange { .. } => Status::failed_precondition(text),
        Error::MembershipChangeInProgress { .. } => Status::aborted(text),
        Error::Config { .. } => Status::not_found(text),
        Error::WaitTimeout { .. } => Status::deadline_exceeded(text),
        _ => Status::unavailable(text),
    }
}

struct Seen {
    response: pb::StatusResponse,
    leader: Option<(Term, NodeId, String)>,
    draining: bool,
}

fn look(task_loop: &mut TaskLoop) -> Seen {
    let (load, score) = task_loop.measured;
    let state = task_loop.state.lock();
    let known: Vec<Member> = if state.members().is_empty() {
        task_loop.told_members.clone()
    } else {
        state.members().values().cloned().collect()
    };
    let workers = task_loop.leader.workers();
    let members = known.iter().map(|member| match workers.get(&member.id) {
        Some(post) => pb::MemberStatus {
            member: Some(wire::member_for_clients(member)),
            alive: post.open && !post.lost,
            score: post.status.score,
            queued: post.queued() as u32,
            running: post.status.running.len() as u32,
            load: Some(wire::load_out(&post.status.load)),
            draining: post.status.draining,
            missing_copies: post.status.values.missing,
        },
        // Only the leader receives the status of all nodes; the others show what the log contains.
        None => pb::MemberStatus {
            member: Some(wire::member_for_clients(member)),
            alive: true,
            ..Default::default()
        },
    });
    Seen {
        response: pb::StatusResponse {
            score,
            load: Some(wire::load_out(&load)),
            members: members.collect(),
            applied_index: state.applied(),
            counters: Some(counters(&state, task_loop.leader.postponed(&state))),
            steals: task_loop.leader.leads().then(|| steals(task_loop.leader.steals())),
            limits: state.limited_keys().busiest(MAX_LIMITS).into_iter().map(limit_out).collect(),
            limited_keys: state.limited_keys().len() as u64,
            store: state.rules().map(|_| store_status(&state)),
            ..Default::default()
        },
        leader: task_loop.heard_leader(),
        draining: task_loop.worker.is_draining(),
    }
}

pub fn store_status(state: &ClusterState) -> pb::StoreStatus {
    let (table, limit) = (state.blobs(), state.rules().map_or(0, |rules| rules.blobs_bytes));
    pb::StoreStatus { values: table.len() as u64, bytes: table.bytes(), limit, lost: table.lost() }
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

fn refusals(refusals: &Refusals) -> pb::Refusals {
    pb::Refusals {
        wrong_cluster: refusals.wrong_cluster.load(Ordering::Relaxed),
        wrong_node: refusals.wrong_node.load(Ordering::Relaxed),
        strangers: refusals.strangers.load(Ordering::Relaxed),
    }
}

fn counters(state: &ClusterState, delayed: usize) -> pb::Counters {
    let counts = state.counters();
    let assigned = state.live().values().filter(|live| live.holder.is_some()).count() as u64;
    pb::Counters {
        accepted: counts.accepted,
        succeeded: counts.succeeded,
        failed: counts.failed,
        cancelled: counts.cancelled,
        lost: counts.lost,
        retries: counts.retries,
        reassigned: counts.reassigned,
        steals: counts.steals,
        copies: counts.copies,
        copies_first: counts.copies_first,
        late_completions: counts.late_completions,
        duplicates: counts.duplicates,
        expired: counts.expired,
        pending: state.live().len() as u64 - assigned,
        assigned,
        delayed: delayed as u64,
        blocked: state.blocked() as u64,
    }
}

/// Lists tasks in the log: those in `wanted` or all, starting after the task `after`. Its flag says whether that task
/// was finished.
pub fn tasks(
    task_loop: &mut TaskLoop,
    filter: pb::TaskState,
    wanted: &[TaskId],
    after: Option<(TaskId, bool)>,
    limit: usize,
) -> pb::ListTasksResponse {
    let state = task_loop.state.lock();
    let (live, done) = (state.live(), state.retention().done());
    let leader = &task_loop.leader;
    let chosen =
        |info: &pb::TaskInfo| filter == pb::TaskState::Unspecified || info.state == filter as i32;
    let total = (live.len() + done.len()) as u64;
    let tasks = if wanted.is_empty() {
        let next = |task: TaskId| TaskId(task.0.saturating_add(1));
        let (live_from, done_from) = match after {
            None => (TaskId(0), TaskId(0)),
            Some((task, false)) => (next(task), TaskId(0)),
            Some((task, true)) => (TaskId(u128::MAX), next(task)),
        };
        let live = live.range(live_from..).map(|(_, live)| live_out(&state, leader, live));
        let done = done.range(done_from..).map(|(_, done)| done_out(&state, leader, done));
        live.chain(done).filter(chosen).take(limit).collect()
    } else {
        let find = |id: &TaskId| {
            live.get(id)
                .map(|live| live_out(&state, leader, live))
                .or_else(|| done.get(id).map(|done| done_out(&state, leader, done)))
        };
        wanted.iter().filter_map(find).filter(chosen).take(limit).collect()
    };
    pb::ListTasksResponse { tasks, total }
}

fn live_out(state: &ClusterState, leader: &Scheduler, live: &ActiveTask) -> pb::TaskInfo {
    let holder = live.holder.and_then(|holder| state.members().get(&holder.node));
    let begun = |holder: Holder| {
        let held = leader.workers().get(&holder.node)?.holds.get(live.spec.id)?;
        (held.token == holder.token).then_some(held.started?)
    };
    pb::TaskInfo {
        task_id: wire::id_bytes(live.spec.id.to_bytes()),
        function_name: live.spec.function.name.clone(),
        state: match live.holder {
            Some(_) => pb::TaskState::Assigned as i32,
            None => pb::TaskState::Pending as i32,
        },
        node: live.holder.map_or(0, |holder| holder.node.0),
        attempt: live.attempt,
        token: live.token().0,
        key: live
            .spec
            .dedup_key
            .as_ref()
            .map(|dedup_key| dedup_key.key.clone())
            .unwrap_or_default(),
        node_address: holder
            .map_or_else(String::new, |member| member.address_for_clients().to_owned()),
        running: live.holder.and_then(begun).is_some(),
        node_name: holder.map(|member| member.name.clone()).unwrap_or_default(),
        submitted_ms: leader.on_the_wall(live.story.submitted_ms),
        finished_ms: 0,
        error: String::new(),
    }
}

fn done_out(state: &ClusterState, leader: &Scheduler, done: &Done) -> pb::TaskInfo {
    let node = state.members().get(&done.finished.node);
    let failed = state.failures().get(done.finished.task);
    let key = failed.and_then(|failed| Some(failed.spec.dedup_key.as_ref()?.key.clone()));
    pb::TaskInfo {
        task_id: wire::id_bytes(done.finished.task.to_bytes()),
        function_name: done.function.to_string(),
        state: match done.finished.outcome {
            Outcome::Value(_) => pb::TaskState::Succeeded as i32,
            Outcome::Failure(_) | Outcome::TimedOut(_) => pb::TaskState::Failed as i32,
            Outcome::Cancelled => pb::TaskState::Cancelled as i32,
            Outcome::NeverStarted(_) | Outcome::PastDeadline(_) => pb::TaskState::Expired as i32,
            Outcome::Lost(_) => pb::TaskState::Quarantined as i32,
        },
        node: done.finished.node.0,
        attempt: done.finished.attempts,
        token: done.token.0,
        key: key.unwrap_or_default(),
        node_address: String::new(),
        running: false,
        node_name: node.map(|member| member.name.clone()).unwrap_or_default(),
        submitted_ms: leader.on_the_wall(done.story.submitted_ms),
        finished_ms: leader.on_the_wall(done.finished_ms),
        error: done.finished.outcome.error().unwrap_or_default(),
    }
}

pub fn explanation_out(explanation: Explanation) -> pb::ExplainResponse {
    let fact = |(name, fact): (&str, Fact)| pb::Fact {
        name: name.to_owned(),
        value: Some(match fact {
            Fact::Text(text) => pb::fact::Value::Text(text),
            Fact::Number(number) => pb::fact::Value::Number(number),
        }),
    };
    let event = |told: Told| pb::TaskEvent {
        at_ms: told.at_ms,
        kind: told.kind.to_owned(),
        node: told.node.0,
        node_name: told.node_name,
        attempt: told.attempt,
    };
    pb::ExplainResponse {
        kind: explanation.kind.to_owned(),
        sentence: explanation.sentence,
        facts: explanation.facts.into_iter().map(fact).collect(),
        history: explanation.history.into_iter().map(event).collect(),
        skipped: explanation.skipped,
    }
}

pub fn record_out(row: &Stamped) -> pb::Record {
    let record = &row.record;
    pb::Record {
        seq: row.seq,
        at_us: row.at_us,
        node: row.node.0,
        node_name: row.node_name.to_string(),
        kind: record.kind.as_str().to_owned(),
        term: record.term,
        subject: record.subject.0,
        score: record.score,
        rank: record.rank,
        task_id: record.task.map_or_else(Default::default, |task| wire::id_bytes(task.to_bytes())),
        attempt: record.attempt,
        value: record.value,
        detail: record.detail.clone(),
    }
}
