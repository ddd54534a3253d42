//! Reads the messages of a client's streams, and checks tasks and functions against this node's limits.

use crate::clock::Clock;
use crate::net::wire::{MAX_NAME, check_name, session_id, task_ids};
use crate::proto as pb;
use crate::runner::frame::MAX_FUNCTION;
use hustings_core::config::Limits;
use hustings_core::ids::{BlobRef, SessionId};
use hustings_core::messages::{Event, FromClient};
use hustings_core::state::command::Released;
use hustings_core::state::command::{Function, FunctionSource};
use hustings_core::task::{Invalid, PICKLE_REMEDY, TaskSpec};
use std::collections::BTreeMap;
use std::sync::Arc;
use tonic::Status;

/// Converts valid tasks to an event for the leader. Rejects each invalid task separately.
pub fn check(
    limits: &Limits,
    allow_pickle: bool,
    session: SessionId,
    request: pb::SubmitRequest,
) -> (Event, Vec<pb::Rejection>) {
    let mut rejected = Vec::new();
    let mut functions = Vec::new();
    let mut refused_functions = BTreeMap::new();
    for function in request.functions {
        let name = function.name.clone();
        match function_in(function, limits, allow_pickle) {
            Ok(function) => functions.push(function),
            Err(status) => {
                let codec = status.code() == tonic::Code::FailedPrecondition;
                let kind = if codec { pb::Refusal::Codec } else { pb::Refusal::Invalid };
                refused_functions.insert(name, (kind, status.message().to_owned()));
            }
        }
    }
    let mut tasks = Vec::with_capacity(request.tasks.len());
    for mut spec in request.tasks {
        // The leader gives a child the client of its parent.
        if spec.client.is_empty() && spec.parent.is_none() {
            spec.client.clone_from(&request.client);
        }
        let task_id = spec.task_id.clone();
        let refused = refused_functions.get(&spec.function_name).cloned();
        let checked = match refused {
            Some(refused) => Err(refused),
            None => spec_in(spec, session, limits, allow_pickle),
        };
        match checked {
            Ok(spec) => tasks.push(Arc::new(spec)),
            Err((refusal, message)) => {
                let refusal = refusal as i32;
                rejected.push(pb::Rejection { task_id, refusal, message, ..Default::default() });
            }
        }
    }
    (Event::FromClient { session, message: FromClient::Submit { functions, tasks } }, rejected)
}

/// Reads a message of an Outcomes stream.
pub fn subscriptions(
    request: &pb::OutcomesRequest,
) -> Result<(SessionId, Vec<FromClient>), Status> {
    let (session, mut messages) = (session_id(&request.session_id)?, Vec::new());
    if request.confirms_downloads || !request.downloaded.is_empty() {
        messages.push(FromClient::Downloaded(task_ids(&request.downloaded)?));
    }
    if !request.follow.is_empty() {
        messages.push(FromClient::Follow(task_ids(&request.follow)?));
    }
    if !request.deferred.is_empty() {
        messages.push(FromClient::Deferred(task_ids(&request.deferred)?));
    }
    if !request.acknowledge.is_empty() {
        messages.push(FromClient::Acknowledge(task_ids(&request.acknowledge)?));
    }
    let (received, dropped) = (task_ids(&request.received)?, task_ids(&request.dropped)?);
    let released = Released { received, dropped, ..Released::default() };
    if !released.is_empty() {
        messages.push(FromClient::Release(Box::new(released)));
    }
    Ok((session, messages))
}

/// Reads a task from a client's message and checks it.
pub(crate) fn spec_in(
    spec: pb::TaskSpec,
    session: SessionId,
    limits: &Limits,
    allow_pickle: bool,
) -> Result<TaskSpec, Invalid> {
    let sent = TaskSpec::from_submission(spec)?;
    let mut task = TaskSpec { session, lineage: None, has_stored_rules: false, ..sent };
    if let Some(given) = &mut task.given_id {
        given.renews = None;
    }
    for input in &mut task.inputs {
        // A client may supply a value that the cluster has dropped.
        let value = input.value.take().filter(|_| input.has_come && !input.is_order_only());
        input.has_come &= value.is_some() || input.is_order_only();
        input.value = value;
    }
    task.check(limits, allow_pickle, Clock::wall_us() / 1_000)?;
    Ok(task)
}

/// Reads a function from a message. Its hash is always computed here; a hash from the client is never trusted.
pub(crate) fn function_in(
    function: pb::Function,
    limits: &Limits,
    allow_pickle: bool,
) -> Result<Arc<Function>, Status> {
    check_name("function.name", &function.name).map_err(Status::invalid_argument)?;
    let source = match function.source {
        Some(pb::function::Source::Reference(text)) => {
            let right = text.split_once(':').is_some_and(|(m, q)| !m.is_empty() && !q.is_empty());
            if !right || text.len() > 4 * MAX_NAME {
                let text = "function.reference: it must read module:qualname";
                return Err(Status::invalid_argument(text));
            }
            FunctionSource::Reference(text)
        }
        Some(pb::function::Source::Pickled(_) | pb::function::Source::Stored(_))
            if !allow_pickle =>
        {
            return Err(Status::failed_precondition(PICKLE_REMEDY));
        }
        Some(pb::function::Source::Pickled(blob)) => FunctionSource::Pickled(blob),
        Some(pb::function::Source::Stored(blob)) => {
            FunctionSource::Stored(BlobRef::from_proto(&blob).map_err(Status::invalid_argument)?)
        }
        None => return Err(Status::invalid_argument("function.source: missing")),
    };
    let (size, most) = match &source {
        FunctionSource::Stored(blob) => (blob.size, limits.function_bytes),
        // This function is stored in the log.
        source => (source.size() as u64, limits.function_bytes.min(MAX_FUNCTION as u64)),
    };
    if size > most {
        return Err(Status::invalid_argument(format!(
            "function {:?} is {size} bytes, the limit is {most} (limits.function_bytes)",
            function.name
        )));
    }
    Ok(Arc::new(Function::new(function.name, source)))
}
