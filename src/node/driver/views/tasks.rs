//! Describes tasks in the log, with what only the leader knows about them.

use crate::driver::task_loop::TaskLoop;
use crate::net::wire;
use hustings_core::MonotonicTime;
use hustings_core::ids::TaskId;
use hustings_core::proto::{self as pb};
use hustings_core::scheduler::Scheduler;
use hustings_core::scheduler::explain::explanation::{Explanation, Fact, Told, explain};
use hustings_core::scheduler::explain::suspension::suspension;
use hustings_core::state::ClusterState;
use hustings_core::state::active::{ActiveTask, Holder};
use hustings_core::state::command::{Outcome, TaskSpec};
use hustings_core::state::retention::Done;
use hustings_core::task::TextId;
use std::borrow::Cow;
use std::sync::Arc;

/// A task as it was when it was selected for a list.
#[derive(Clone)]
pub enum Listed {
    Live(Arc<ActiveTask>),
    Done(Arc<Done>),
}

impl Listed {
    /// When it was accepted, by the clock of the log, and its id.
    pub(crate) fn acceptance(&self) -> (u64, TaskId) {
        match self {
            Listed::Live(live) => (live.story.submitted_ms, live.spec.id),
            Listed::Done(done) => (done.story.submitted_ms, done.finished.task),
        }
    }

    pub(crate) fn client(&self) -> Cow<'_, str> {
        match self {
            Listed::Live(live) => live.spec.client_name(),
            Listed::Done(done) => done.client_name(),
        }
    }

    /// Empty without a limit.
    pub(crate) fn limit_key(&self) -> &str {
        match self {
            Listed::Live(live) => live.spec.limit.as_ref().map_or("", |limit| &limit.key),
            Listed::Done(done) => done.limit_key.as_deref().unwrap_or(""),
        }
    }

    /// Empty without one.
    pub(crate) fn text_id(&self) -> &str {
        TextId::text(match self {
            Listed::Live(live) => live.spec.text_id(),
            Listed::Done(done) => done.text_id.as_ref(),
        })
    }

    pub(crate) fn state(&self) -> pb::TaskState {
        match self {
            Listed::Live(live) if live.holder.is_some() => pb::TaskState::Assigned,
            Listed::Live(_) => pb::TaskState::Pending,
            Listed::Done(done) => match done.finished.outcome {
                Outcome::Value(_) => pb::TaskState::Succeeded,
                Outcome::Failure(_) | Outcome::TimedOut(_) => pb::TaskState::Failed,
                Outcome::Cancelled => pb::TaskState::Cancelled,
                Outcome::NeverStarted(_) | Outcome::PastDeadline(_) => pb::TaskState::Expired,
                Outcome::Lost(_) => pb::TaskState::Quarantined,
            },
        }
    }
}

pub(crate) fn tasks(task_loop: &TaskLoop, listed: &[Listed], explains: bool) -> Vec<pb::TaskInfo> {
    let state = task_loop.host.state.lock();
    let (leader, now) = (task_loop.engine.scheduler(), task_loop.host.clock.now());
    listed.iter().map(|task| row(&state, (leader, now), task, explains)).collect()
}

pub(super) fn row(
    state: &ClusterState,
    (leader, now): (&Scheduler, MonotonicTime),
    task: &Listed,
    explains: bool,
) -> pb::TaskInfo {
    let info = match task {
        Listed::Live(live) => live_out(state, (leader, leader.log_ms(now)), live),
        Listed::Done(done) => done_out(state, leader, done),
    };
    let explanation =
        explains.then(|| explanation_out(explain(leader, state, now, task.acceptance().1)));
    let (client, limit_key) = (task.client().into_owned(), task.limit_key().to_owned());
    let text_id = task.text_id().to_owned();
    pb::TaskInfo { state: task.state() as i32, explanation, client, limit_key, text_id, ..info }
}

/// The deduplication key of a task; empty without one.
pub(crate) fn key_of(spec: &TaskSpec) -> &str {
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
        node: live.holder.map_or(0, |holder| holder.node.0),
        attempt: live.attempt,
        unstarted: live.unstarted,
        token: live.token().0,
        key: key_of(&live.spec).to_owned(),
        node_address: holder
            .map_or_else(String::new, |member| member.address_for_clients().to_owned()),
        running: live.holder.and_then(begun).is_some(),
        node_name: holder.map(|member| member.name.clone()).unwrap_or_default(),
        submitted_ms: leader.on_the_wall(live.story.submitted_ms),
        waits_for: suspension(state, live, log_ms).map(|why| why.sentence).unwrap_or_default(),
        is_cleanup: live.spec.is_cleanup(),
        cached_code: live.spec.cached_code(),
        ..Default::default()
    }
}

fn done_out(state: &ClusterState, leader: &Scheduler, done: &Done) -> pb::TaskInfo {
    let node = state.members().get(&done.finished.node);
    pb::TaskInfo {
        task_id: wire::id_bytes(done.finished.task.to_bytes()),
        function_name: done.function.to_string(),
        node: done.finished.node.0,
        attempt: done.finished.attempts,
        unstarted: done.unstarted,
        token: done.token.0,
        key: done_key(state, done).to_owned(),
        node_name: node.map(|member| member.name.clone()).unwrap_or_default(),
        submitted_ms: leader.on_the_wall(done.story.submitted_ms),
        finished_ms: leader.on_the_wall(done.finished_ms),
        error: done.finished.outcome.error().unwrap_or_default(),
        ..Default::default()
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
