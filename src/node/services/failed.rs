//! Lists failed tasks and runs them again.

use super::unavailable;
use crate::driver::views::key_of;
use crate::driver::{DriverHandle, Input, Request};
use crate::net::task_filter::{has_part, is_named};
use crate::net::wire;
use crate::platform::random::random_u64;
use crate::proto as pb;
use crate::raft::Replica;
use bytes::Bytes;
use hustings_core::Convert;
use hustings_core::config::Limits;
use hustings_core::ids::{SessionId, TaskId};
use hustings_core::messages::{Event, FromClient};
use hustings_core::proto::Message;
use hustings_core::scheduler::LogClock;
use hustings_core::state::failures::{FailedTask, Failures};
use hustings_core::state::retries::{Plan, RetryRequest};
use hustings_core::task::TextId;
use hustings_core::task::{Outcome, TaskSpec};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::Status;

/// Maximum number of tasks in one answer.
const MAX_LISTED: usize = 10_000;
/// Maximum number of tasks that one call runs again; the caller repeats the call for more.
const MAX_RETRIED: usize = 10_000;
/// Bytes of the remarks on options in one answer. Further tasks have none.
const REMARK_BYTES: usize = 1 << 20;
/// Maximum length of an error message in characters, unless the caller wants all of it.
const SHORT: usize = 500;
/// Longest wait until the new tasks are accepted.
const ACCEPTED: Duration = Duration::from_secs(10);

/// Selects failed tasks.
struct Filter {
    ids: BTreeSet<TaskId>,
    told: pb::FailedFilter,
}

impl Filter {
    fn new(told: Option<pb::FailedFilter>, state: &Replica) -> Result<Self, Status> {
        let told = told.unwrap_or_default();
        let (ids, state) = (wire::task_ids(&told.task_ids)?, state.lock());
        Ok(Filter { ids: ids.into_iter().map(|id| state.joined_task(id)).collect(), told })
    }

    /// Number of evicted tasks that may have fitted. Tasks that are named get an answer of their own.
    fn evicted(&self, clock: LogClock, failures: &Failures) -> u64 {
        let pb::FailedFilter { function_name: wanted, since_ms, .. } = &self.told;
        let fitting = failures.evicted().iter().filter(|(name, evicted)| {
            self.ids.is_empty()
                && (name.is_empty() || wanted.is_empty() || is_named(name, wanted))
                && clock.on_the_wall(evicted.last_failed_ms) >= *since_ms
        });
        fitting.map(|(_, evicted)| evicted.tasks).sum()
    }

    fn fits(&self, clock: LogClock, failed: &FailedTask) -> bool {
        let pb::FailedFilter { function_name, key, node, since_ms, until_ms, .. } = &self.told;
        let pb::FailedFilter { client, limit_key, text_id, .. } = &self.told;
        let at_ms = clock.on_the_wall(failed.done.finished_ms);
        let name = &failed.spec.function.name;
        (self.ids.is_empty() || self.ids.contains(&failed.spec.id))
            && (function_name.is_empty() || is_named(name, function_name))
            && (key.is_empty() || key_of(&failed.spec) == key)
            && (client.is_empty() || failed.spec.client_name() == *client)
            && (limit_key.is_empty()
                || failed.spec.limit.as_ref().is_some_and(|limit| *limit.key == **limit_key))
            && has_part(TextId::text(failed.spec.text_id()), text_id)
            && (node.is_empty()
                || failed.node_name == *node
                || failed.done.finished.node.to_string() == *node)
            && at_ms >= *since_ms
            && (*until_ms == 0 || at_ms <= *until_ms)
    }
}

/// Returns one page of failed tasks, the latest first.
pub(crate) async fn list(
    state: &Replica,
    driver: &DriverHandle,
    limits: &Limits,
    request: pb::ListFailedRequest,
) -> Result<pb::ListFailedResponse, Status> {
    let filter = Filter::new(request.filter, state)?;
    let before =
        (!request.before.is_empty()).then(|| wire::task_id(&request.before)).transpose()?;
    let limit = if request.limit == 0 { 1_000 } else { request.limit as usize }.min(MAX_LISTED);
    let (whole, room) = (request.whole, limits.message_bytes as usize / 2);
    let (_, clock) = driver.ask(Request::LogClock).await.map_err(unavailable)?;
    let state = state.lock();
    let mut listed = pb::ListFailedResponse {
        evicted: filter.evicted(clock, state.failures()),
        ..Default::default()
    };
    let lost = before.filter(|task| state.failures().get(*task).is_none());
    let (mut bytes, mut begun) = (0, before.is_none());
    for failed in state.failures().latest() {
        let place = (clock.on_the_wall(failed.done.finished_ms), failed.spec.id);
        let here = begun || lost.is_some_and(|task| place < (request.before_ms, task));
        begun |= before == Some(failed.spec.id);
        if !filter.fits(clock, failed) {
            continue;
        }
        listed.total += 1;
        if !here || listed.more {
            continue;
        }
        let told = pb::FailedTask {
            is_handled: state.is_handled(failed),
            ..failed_out(clock, failed, whole)
        };
        bytes += told.encoded_len();
        if listed.tasks.len() >= limit || (bytes > room && !listed.tasks.is_empty()) {
            listed.more = true;
        } else {
            listed.tasks.push(told);
        }
    }
    Ok(listed)
}

fn failed_out(clock: LogClock, failed: &FailedTask, whole: bool) -> pb::FailedTask {
    let (done, finished) = (&failed.done, &failed.done.finished);
    let spec = TaskSpec { payload: Bytes::new(), ..(*failed.spec).clone() };
    let mut task = spec.to_proto();
    if whole {
        task.payload = failed.spec.payload.clone();
    }
    let result = match &finished.outcome {
        Outcome::Failure(failure) => pb::outcome::Result::Failure(pb::Failure {
            type_name: failure.type_name.clone(),
            message: failure.message.chars().take(if whole { usize::MAX } else { SHORT }).collect(),
            traceback: if whole { failure.traceback.clone() } else { String::new() },
            ..pb::Failure::default()
        }),
        outcome => outcome.write(),
    };
    pb::FailedTask {
        outcome: Some(pb::Outcome {
            task_id: task.task_id.clone(),
            attempts: finished.attempts,
            node: finished.node.0,
            result: Some(result),
            output: if whole { finished.output.clone() } else { Bytes::new() },
        }),
        task: Some(task),
        node_name: failed.node_name.clone(),
        submitted_ms: clock.on_the_wall(done.story.submitted_ms),
        finished_ms: clock.on_the_wall(done.finished_ms),
        has_arguments: failed.has_arguments,
        retried_as: failed.retried_as.write(),
        error: finished.outcome.error().unwrap_or_default(),
        is_handled: false,
        client: failed.spec.client_name().into_owned(),
    }
}

/// Runs failed tasks again. Tasks that were retried before are skipped unless the caller names them.
pub(crate) async fn retry(
    state: &Replica,
    driver: &DriverHandle,
    request: pb::RetryRequest,
) -> Result<pb::RetryResponse, Status> {
    let filter = Filter::new(request.filter, state)?;
    let session = SessionId(u128::from(random_u64()) << 64 | u128::from(random_u64()) | 1);
    let nonce = match request.request_id.is_empty() {
        true => random_u64(),
        false => xxhash_rust::xxh3::xxh3_64(&request.request_id),
    };
    let (resume, force, is_named) = (request.resume, request.force, !filter.ids.is_empty());
    let (_, clock) = driver.ask(Request::LogClock).await.map_err(unavailable)?;
    let (plans, unknown) = {
        let state = state.lock();
        let known = |id: &&TaskId| state.failures().get(**id).is_some();
        let unknown: Vec<TaskId> = filter.ids.iter().filter(|id| !known(id)).copied().collect();
        let all = state.failures().latest().map(|failed| &**failed);
        let chosen: Vec<&FailedTask> = all.filter(|failed| filter.fits(clock, failed)).collect();
        (
            state.plan_retries(&chosen, RetryRequest { nonce, session, resume, force, is_named }),
            unknown,
        )
    };
    let refused = |id: TaskId, why: &str| pb::Retried {
        task_id: id.write(),
        refused: why.to_owned(),
        ..Default::default()
    };
    let (mut specs, mut others, mut left) = (Vec::new(), Vec::new(), 0);
    let registries = driver.ask(Request::Registries).await.map_err(unavailable)?;
    let mut remark_bytes = 0;
    for (id, plan) in plans {
        match plan {
            Plan::Submit(_) if specs.len() == MAX_RETRIED => left += 1,
            Plan::Submit(spec) => {
                let name = &spec.function.name;
                let registry = registries.iter().find(|it| it.functions().contains_key(name));
                let declared = registry.map(|registry| registry.own_options(name));
                let other_options = declared.iter().flat_map(|it| it.differences(&spec)).collect();
                let remarks = pb::Retried { other_options, ..Default::default() };
                remark_bytes += remarks.encoded_len();
                let remarks =
                    if remark_bytes < REMARK_BYTES { remarks } else { Default::default() };
                match declared {
                    _ if !request.current_options => specs.push((id, spec, remarks)),
                    Some(own) => specs.push((id, Arc::new(own.applied_to(&spec)), remarks)),
                    None => others.push(refused(
                        id,
                        "it has no current options: no node has registered its function",
                    )),
                }
            }
            Plan::Runs(task) => others.push(retried_as(id, task, Default::default())),
            Plan::Refused(why) => others.push(refused(id, why)),
        }
    }
    let tasks = specs.iter().map(|(_, spec, _)| spec.clone()).collect();
    let mut answers = submit(driver, session, tasks).await;
    let mut retried = Vec::new();
    for (id, spec, remarks) in specs {
        // The client repeats the request, at the next leader if there is one.
        let lost = || Status::unavailable("the new tasks are not accepted yet");
        let answer = answers.remove(&spec.id).or_else(|| answers.remove(&spec.asked_as()));
        retried.push(match answer.ok_or_else(lost)? {
            Ok(task) => retried_as(id, task, remarks),
            Err(why) => refused(id, &why),
        });
    }
    retried.extend(unknown.iter().map(|id| refused(*id, "no failed task of that id is kept")));
    retried.extend(others.into_iter().take(MAX_RETRIED));
    Ok(pb::RetryResponse { retried, left })
}

fn retried_as(id: TaskId, task: TaskId, remarks: pb::Retried) -> pb::Retried {
    pb::Retried { task_id: id.write(), new_id: task.write(), ..remarks }
}

/// Submits tasks like a client. Returns for each the id of the accepted task, or the reason for the refusal.
async fn submit(
    driver: &DriverHandle,
    session: SessionId,
    tasks: Vec<Arc<TaskSpec>>,
) -> BTreeMap<TaskId, Result<TaskId, String>> {
    let (mut told, count) = (BTreeMap::new(), tasks.len());
    if count == 0 {
        return told;
    }
    let (outbox, mut answers) = mpsc::channel(count + 1);
    let stream = driver.number_stream();
    driver.tell(Input::SubmitOpened(session, stream, outbox));
    driver.handle(Event::FromClient {
        session,
        message: FromClient::Submit { functions: Vec::new(), tasks },
    });
    let hear = async {
        while told.len() < count
            && let Some(Ok(answer)) = answers.recv().await
        {
            let accepted = wire::task_ids(&answer.accepted).unwrap_or_default();
            told.extend(accepted.into_iter().map(|id| (id, Ok(id))));
            for joined in answer.joined {
                let ids = (wire::task_id(&joined.task_id), wire::task_id(&joined.existing));
                if let (Ok(id), Ok(existing)) = ids {
                    told.insert(id, Ok(existing));
                }
            }
            for rejected in answer.rejected {
                if matches!(rejected.refusal(), pb::Refusal::NotLeader | pb::Refusal::Gathering) {
                    return;
                }
                if let Ok(id) = wire::task_id(&rejected.task_id) {
                    told.insert(id, Err(rejected.message));
                }
            }
        }
    };
    // Tasks without an answer by now may still be accepted.
    let _ = tokio::time::timeout(ACCEPTED, hear).await;
    driver.tell(Input::StreamClosed(session, stream));
    told
}
