//! Converts between protobuf and core types for tasks, and checks received values.

use crate::proto as pb;
use bytes::Bytes;
use hustings_core::error::Error;
use hustings_core::ids::{FencingToken, FunctionHash, NodeId, SessionId, TaskId};
use hustings_core::messages::{NodeStatus, Progress, Refusal};
use hustings_core::registry::{Project, Registry};
use hustings_core::state::command::Member;
use hustings_core::state::depth::MAX_DEPTH;
use hustings_core::state::needs;
pub(crate) use hustings_core::state::needs::{MAX_WORD as MAX_NAME, check_word as check_name};
use hustings_core::state::schedules::Schedule;
use hustings_core::task;
use hustings_core::task::Declaration;
pub use hustings_core::task::id_bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use tonic::Status;

pub fn task_id(bytes: &[u8]) -> Result<TaskId, Status> {
    task::task_id(bytes).map_err(Status::invalid_argument)
}

pub fn task_ids(list: &[Bytes]) -> Result<Vec<TaskId>, Status> {
    list.iter().map(|bytes| task_id(bytes)).collect()
}

pub fn task_ids_out(list: &[TaskId]) -> Vec<Bytes> {
    list.iter().map(|id| id_bytes(id.to_bytes())).collect()
}

pub(crate) fn attempts(list: &[pb::Held]) -> Result<Vec<(TaskId, FencingToken)>, Status> {
    list.iter().map(|held| Ok((task_id(&held.task_id)?, FencingToken(held.token)))).collect()
}

pub(crate) fn attempts_out(list: &[(TaskId, FencingToken)]) -> Vec<pb::Held> {
    let held = |(task, token): &(TaskId, FencingToken)| pb::Held {
        task_id: id_bytes(task.to_bytes()),
        token: token.0,
    };
    list.iter().map(held).collect()
}

pub fn session_id(bytes: &[u8]) -> Result<SessionId, Status> {
    match SessionId::from_bytes(bytes) {
        Some(SessionId(0)) | None => Err(Status::invalid_argument(format!(
            "session_id: {} bytes; it must be 16 bytes, chosen at random, not all zero",
            bytes.len()
        ))),
        Some(id) => Ok(id),
    }
}

pub(crate) fn registry_out(registry: &Registry) -> pb::Registry {
    let Project { code_version, signatures } = registry.project();
    let functions = (registry.functions().iter()).map(|(name, hash)| pb::Registered {
        signature: signatures.get(name).cloned().unwrap_or_default(),
        ..registry.own_options(name).to_proto(name.clone(), id_bytes(hash.to_bytes()))
    });
    pb::Registry {
        code_version: *code_version,
        functions: functions.collect(),
        allow_pickle: registry.allows_pickle(),
        schedules: registry.schedules().iter().map(|schedule| schedule.to_proto()).collect(),
        declared_ms: registry.declared_ms(),
        modules: registry.modules().iter().cloned().collect(),
    }
}

pub(crate) fn registry_in(registry: pb::Registry) -> Result<Registry, Status> {
    let options = registry.functions.iter().map(|function| {
        let own = Declaration::from_proto(function.clone()).map_err(Status::invalid_argument)?;
        Ok((function.name.clone(), own))
    });
    let mut options: BTreeMap<_, _> = options.collect::<Result<_, Status>>()?;
    options.retain(|_, own| *own != Declaration::default());
    let signed = registry.functions.iter().filter(|function| !function.signature.is_empty());
    let signatures = signed.map(|it| (it.name.clone(), it.signature.clone())).collect();
    let project = Project { code_version: registry.code_version, signatures };
    let functions = registry.functions.into_iter().map(|function| {
        check_name("registry.name", &function.name).map_err(Status::invalid_argument)?;
        let hash = FunctionHash::from_bytes(&function.hash)
            .ok_or_else(|| Status::invalid_argument("registry.hash: it must be 16 bytes"))?;
        Ok((function.name, hash))
    });
    let schedules = registry.schedules.into_iter().map(|schedule| {
        let schedule = Schedule::from_proto(schedule).map_err(Status::invalid_argument)?;
        schedule.check().map_err(Status::invalid_argument)?;
        Ok(Arc::new(schedule))
    });
    let schedules = schedules.collect::<Result<_, Status>>()?;
    let functions = functions.collect::<Result<_, Status>>()?;
    let known = Registry::new(functions, registry.allow_pickle).with_project(project);
    let known = known.with_modules(registry.modules.into_iter().collect());
    Ok(known.declaring(schedules, registry.declared_ms).with_options(options))
}

pub fn joined_out(task: TaskId, existing: TaskId) -> pb::Joined {
    pb::Joined { task_id: id_bytes(task.to_bytes()), existing: id_bytes(existing.to_bytes()) }
}

pub fn rejection_out(task: TaskId, refusal: &Refusal) -> pb::Rejection {
    let (mut retry_after_ms, mut existing) = (0, Bytes::new());
    let (refusal, message) = match refusal {
        Refusal::NotLeader => {
            (pb::Refusal::NotLeader, "this node does not lead; ask the leader".to_owned())
        }
        Refusal::Unknown => (
            pb::Refusal::NotLeader,
            "leadership moved; send the same id again, it is safe".to_owned(),
        ),
        Refusal::Gathering => (
            pb::Refusal::Gathering,
            "the cluster begins and not every voter brought its functions; send the same id again"
                .to_owned(),
        ),
        Refusal::QueueFull { detail, retry_after } => {
            retry_after_ms = retry_after.as_millis() as u32;
            (pb::Refusal::QueueFull, detail.clone())
        }
        Refusal::MissingValue => {
            let text = "a large value of the task is not stored; upload it and submit again";
            (pb::Refusal::MissingBlob, text.to_owned())
        }
        Refusal::ValuesTooLarge { bytes, limit } => {
            let text = format!(
                "its large values are {bytes} bytes, the limit is {limit} (limits.blobs_bytes)"
            );
            (pb::Refusal::PayloadTooLarge, text)
        }
        Refusal::TimeoutTooLong { timeout_ms, limit_ms } => {
            let (timeout, limit) = (*timeout_ms as f64 / 1e3, *limit_ms as f64 / 1e3);
            let text = format!(
                "timeout: no node has {timeout} s left, the most is {limit} s (limits.longest_timeout_s); give the \
                 task a shorter one, or the jobs a longer time limit"
            );
            (pb::Refusal::Invalid, text)
        }
        Refusal::TooDeep => {
            let text = format!(
                "parent.depth: more than {MAX_DEPTH} unfinished tasks have submitted one another; let a task return \
                 after it has submitted its next round"
            );
            (pb::Refusal::Invalid, text)
        }
        Refusal::Conflict => {
            (pb::Refusal::IdConflict, "the id exists with other arguments or code".to_owned())
        }
        Refusal::IdExpired => {
            let problem = "is older than what the cluster remembers (limits.id_memory_s, \
                           limits.remembered_ids): whether it ran cannot be said any more. If it is new, the \
                           clocks of this client and of the leader differ";
            (pb::Refusal::IdExpired, format!("task {task} {problem}"))
        }
        Refusal::OutcomeDropped => {
            let problem = "has run, and its outcome is not kept any more (limits.outcome_ttl_s, \
                           limits.outcomes, limits.outcome_bytes)";
            (pb::Refusal::IdExpired, format!("task {task} {problem}"))
        }
        Refusal::ChildDropped => {
            let problem = "has run for an earlier attempt of its parent, whose journal does not keep its outcome any \
                           more (limits.journal_bytes, limits.blobs_bytes)";
            (pb::Refusal::IdExpired, format!("task {task} {problem}"))
        }
        Refusal::JournalDropped => {
            let text = "its journal was dropped, or another retry has taken it";
            (pb::Refusal::Invalid, text.to_owned())
        }
        Refusal::Duplicate { existing: holder, detail } => {
            existing = id_bytes(holder.to_bytes());
            (pb::Refusal::DuplicateKey, detail.clone())
        }
        Refusal::UnknownInput { task } => {
            existing = id_bytes(task.to_bytes());
            let text = format!(
                "it waits for task {task}, which was refused, or has no value any more; submit that one again, or give \
                 it keep="
            );
            (pb::Refusal::UnknownInput, text)
        }
        Refusal::UnknownFunction { name, hint } => {
            let hint = if hint.is_empty() {
                "; start the nodes with --tasks MODULE, or register it with Node.register"
            } else {
                hint
            };
            let error = Error::TaskNotRegistered { name: name.clone(), hint: hint.to_owned() };
            (pb::Refusal::UnknownFunction, error.to_string())
        }
    };
    pb::Rejection {
        task_id: id_bytes(task.to_bytes()),
        refusal: refusal as i32,
        message,
        retry_after_ms,
        existing,
    }
}

/// A member for clients: its address is the one that clients can use.
pub(crate) fn member_for_clients(member: &Member) -> pb::Member {
    let address = member.address_for_clients().to_owned();
    pb::Member { address, client_address: String::new(), ..member.to_proto() }
}

/// Reads a member from a message and checks it.
pub(crate) fn member_in(member: pb::Member) -> Result<Member, Status> {
    let member = Member::from_proto(member).map_err(Status::invalid_argument)?;
    let check = || {
        check_name("member.name", &member.name)?;
        check_name("member.address", &member.address)?;
        if !member.client_address.is_empty() {
            check_name("member.client_address", &member.client_address)?;
        }
        if member.id == NodeId(0) {
            return Err("member.id: it must not be 0".to_owned());
        }
        member.position.check()?;
        needs::check_slots(member.slots, 0)?;
        needs::check_labels(&member.labels)?;
        needs::check_resources(&member.resources)
    };
    check().map_err(Status::invalid_argument)?;
    Ok(member)
}

pub(crate) fn status_in(status: pb::NodeStatus) -> Result<NodeStatus, Status> {
    NodeStatus::from_proto(status).map_err(Status::invalid_argument)
}

pub fn client_progress_out(task: TaskId, progress: Progress) -> pb::Progress {
    pb::Progress { task_id: id_bytes(task.to_bytes()), ..progress.into_proto() }
}
