//! Lists the tasks in the log, with what only the leader knows about them.

use crate::driver::task_loop::TaskLoop;
use crate::net::task_filter::TaskFilter;
use crate::net::wire;
use hustings_core::ids::TaskId;
use hustings_core::proto::{self as pb, Message};
use hustings_core::scheduler::Scheduler;
use hustings_core::scheduler::explanation::{Explanation, Fact, Told, explain};
use hustings_core::scheduler::suspension::suspension;
use hustings_core::state::ClusterState;
use hustings_core::state::active::{ActiveTask, Holder};
use hustings_core::state::command::{Outcome, TaskSpec};
use hustings_core::state::retention::Done;
use std::cmp::Reverse;

/// Bytes of the latest tasks in one answer; below the default of `limits.message_bytes`.
const LATEST_BYTES: usize = 3 << 20;

pub struct TaskQuery {
    /// `Unspecified`: tasks in any state.
    pub filter: pb::TaskState,
    /// Empty: all tasks.
    pub wanted: Vec<TaskId>,
    /// The list starts after this task. The flag says whether it was finished.
    pub after: Option<(TaskId, bool)>,
    pub limit: usize,
    /// Applies unless tasks are `wanted` by id.
    pub only: TaskFilter,
}

pub(crate) fn tasks(task_loop: &TaskLoop, query: TaskQuery) -> pb::ListTasksResponse {
    let TaskQuery { filter, wanted, after, limit, only } = query;
    let state = task_loop.host.state.lock();
    let (live, done) = (state.live(), state.retention().done());
    let leader = task_loop.engine.scheduler();
    let log_ms = leader.log_ms(task_loop.host.clock.now());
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
        let live = live
            .range(live_from..)
            .filter(|(_, live)| {
                only.selects(live.spec.id, &live.spec.function.name, key_of(&live.spec))
            })
            .map(|(_, live)| live_out(&state, (leader, log_ms), live));
        let done = done
            .range(done_from..)
            .filter(|(_, done)| {
                only.selects(done.finished.task, &done.function, done_key(&state, done))
            })
            .map(|(_, done)| done_out(&state, leader, done));
        live.chain(done).filter(chosen).take(limit).collect()
    } else {
        let find = |id: &TaskId| {
            live.get(id)
                .map(|live| live_out(&state, (leader, log_ms), live))
                .or_else(|| done.get(id).map(|done| done_out(&state, leader, done)))
        };
        wanted.iter().filter_map(find).filter(chosen).take(limit).collect()
    };
    pb::ListTasksResponse { tasks, total }
}

/// The `limit` tasks that were accepted last, oldest first, each with its explanation.
pub(crate) fn latest_tasks(task_loop: &TaskLoop, limit: usize) -> pb::ListTasksResponse {
    let state = task_loop.host.state.lock();
    let (live, done) = (state.live(), state.retention().done());
    let (leader, now) = (task_loop.engine.scheduler(), task_loop.host.clock.now());
    let unfinished = live.iter().map(|(id, live)| Reverse((live.story.submitted_ms, *id)));
    let finished = done.iter().map(|(id, done)| Reverse((done.story.submitted_ms, *id)));
    let mut latest: Vec<_> = unfinished.chain(finished).collect();
    let total = latest.len() as u64;
    if limit < latest.len() {
        latest.select_nth_unstable(limit);
        latest.truncate(limit);
    }
    latest.sort_unstable();
    let mut room = LATEST_BYTES;
    let info = |Reverse((_, id))| {
        let info = match live.get(&id) {
            Some(live) => live_out(&state, (leader, leader.log_ms(now)), live),
            None => done_out(&state, leader, done.get(&id)?),
        };
        let explanation = Some(explanation_out(explain(leader, &state, now, id)));
        let info = pb::TaskInfo { explanation, ..info };
        room = room.checked_sub(info.encoded_len())?;
        Some(info)
    };
    let mut tasks: Vec<_> = latest.into_iter().map_while(info).collect();
    tasks.reverse();
    pb::ListTasksResponse { tasks, total }
}

fn key_of(spec: &TaskSpec) -> &str {
    spec.dedup_key.as_ref().map_or("", |dedup_key| &dedup_key.key)
}

/// Of finished tasks, only the failed ones keep their key.
fn done_key<'s>(state: &'s ClusterState, done: &Done) -> &'s str {
    state.failures().get(done.finished.task).map_or("", |failed| key_of(&failed.spec))
}

fn live_out(
    state: &ClusterState,
    (leader, log_ms): (&Scheduler, u64),
    live: &ActiveTask,
) -> pb::TaskInfo {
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
        key: key_of(&live.spec).to_owned(),
        node_address: holder
            .map_or_else(String::new, |member| member.address_for_clients().to_owned()),
        running: live.holder.and_then(begun).is_some(),
        node_name: holder.map(|member| member.name.clone()).unwrap_or_default(),
        submitted_ms: leader.on_the_wall(live.story.submitted_ms),
        finished_ms: 0,
        error: String::new(),
        waits_for: suspension(state, live, log_ms).map(|why| why.sentence).unwrap_or_default(),
        is_cleanup: live.spec.is_cleanup(),
        cached_code: live.spec.cached_code(),
        explanation: None,
    }
}

fn done_out(state: &ClusterState, leader: &Scheduler, done: &Done) -> pb::TaskInfo {
    let node = state.members().get(&done.finished.node);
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
        key: done_key(state, done).to_owned(),
        node_address: String::new(),
        running: false,
        node_name: node.map(|member| member.name.clone()).unwrap_or_default(),
        submitted_ms: leader.on_the_wall(done.story.submitted_ms),
        finished_ms: leader.on_the_wall(done.finished_ms),
        error: done.finished.outcome.error().unwrap_or_default(),
        waits_for: String::new(),
        is_cleanup: false,
        cached_code: 0,
        explanation: None,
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
        progress: explanation.progress.map(|progress| progress.into_proto()),
    }
}
