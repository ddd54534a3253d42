//! Converts protobuf messages to Python dicts. The format of the dicts is defined only here.

use super::runner::codec_name;
use hustings_core::ids::ClusterId;
use hustings_core::state::needs::THOUSANDTHS;
use hustings_core::state::output;
use hustings_core::task::Codec;
use hustings_node::client::messages::{
    Counters, ExplainResponse, FailedTask, LimitStatus, LinkFault, Load, Member, MemberStatus,
    RankedVoter, Record, Refusals, ScheduleInfo, StatusResponse, Steals, TaskEvent, TaskInfo, fact,
    outcome,
};
use hustings_node::client::words::{condense, node_text, number, role_text, state_text, task_text};
use hustings_sim::world::Row;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};

macro_rules! dict {
    ($py:expr, { $($key:literal: $value:expr),+ $(,)? }) => {{
        let dict = PyDict::new($py);
        $(dict.set_item(intern!($py, $key), $value)?;)+
        dict
    }};
}

/// A schedule and its state.
pub(super) fn schedule_dict<'py>(
    py: Python<'py>,
    told: &ScheduleInfo,
) -> PyResult<Bound<'py, PyDict>> {
    let schedule = told.schedule.clone().unwrap_or_default();
    let function = schedule.task.as_ref().map(|task| task.function_name.as_str());
    Ok(dict!(py, {
        "name": &schedule.name,
        "function": function,
        "every_ms": schedule.every_ms,
        "cron": &schedule.cron,
        "timezone": &schedule.timezone,
        "catch_up": schedule.catch_up,
        "overlap": schedule.overlap,
        "declared": schedule.declared_ms > 0,
        "undeclared": told.undeclared,
        "paused": told.paused,
        "next_ms": told.next_ms,
        "last_ms": told.last_ms,
        "last_run": task_text(&told.last_run),
        "runs": told.runs,
        "skipped": told.skipped,
    }))
}

/// A history record.
pub(super) fn record_dict<'py>(py: Python<'py>, row: &Record) -> PyResult<Bound<'py, PyDict>> {
    Ok(dict!(py, {
        "seq": row.seq,
        "at_us": row.at_us,
        "node": node_text(row.node),
        "node_name": &row.node_name,
        "kind": &row.kind,
        "term": row.term,
        "subject": node_text(row.subject),
        "score": number(row.score),
        "rank": row.rank,
        "task_id": task_text(&row.task_id),
        "attempt": row.attempt,
        "value": number(row.value),
        "detail": &row.detail,
    }))
}

/// History records. With `condensed`, similar ones are merged and have an additional field `count`.
pub(super) fn record_dicts<'py>(
    py: Python<'py>,
    rows: &[Record],
    condensed: bool,
) -> PyResult<Vec<Bound<'py, PyDict>>> {
    if !condensed {
        return rows.iter().map(|row| record_dict(py, row)).collect();
    }
    let counted = |(row, count): (&Record, u64)| {
        let dict = record_dict(py, row)?;
        dict.set_item(intern!(py, "count"), count)?;
        Ok(dict)
    };
    condense(rows).into_iter().map(counted).collect()
}

/// A record of a simulated history, with the same fields.
pub(super) fn row_dict<'py>(py: Python<'py>, seq: u64, row: &Row) -> PyResult<Bound<'py, PyDict>> {
    let record = &row.record;
    Ok(dict!(py, {
        "seq": seq,
        "at_us": row.at_us,
        "node": node_text(row.node.0).unwrap_or_default(),
        "node_name": &*row.name,
        "kind": record.kind.as_str(),
        "term": record.term,
        "subject": node_text(record.subject.0),
        "score": number(record.score),
        "rank": record.rank,
        "task_id": record.task.map(|task| task.to_string()),
        "attempt": record.attempt,
        "value": number(record.value),
        "detail": &record.detail,
    }))
}

pub(super) fn task_dict<'py>(py: Python<'py>, task: &TaskInfo) -> PyResult<Bound<'py, PyDict>> {
    Ok(dict!(py, {
        "task_id": task_text(&task.task_id),
        "function": &task.function_name,
        "state": state_text(task.state()),
        "node": node_text(task.node),
        "attempt": task.attempt,
        "token": task.token,
        "key": (!task.key.is_empty()).then_some(&task.key),
        "node_name": (!task.node_name.is_empty()).then_some(&task.node_name),
        "submitted_at": task.submitted_ms as f64 / 1_000.0,
        "finished_at": (task.finished_ms > 0).then_some(task.finished_ms as f64 / 1_000.0),
        "error": (!task.error.is_empty()).then_some(&task.error),
    }))
}

pub(super) fn failed_dict<'py>(
    py: Python<'py>,
    failed: &FailedTask,
) -> PyResult<Bound<'py, PyDict>> {
    let (task, outcome) = (failed.task.clone().unwrap_or_default(), failed.outcome.as_ref());
    let result = outcome.and_then(|outcome| outcome.result.as_ref());
    let failure = match result {
        Some(outcome::Result::Failure(failure)) => Some(failure),
        _ => None,
    };
    let output = outcome.map(|outcome| output::readable(&outcome.output));
    let renews = &task.renews;
    Ok(dict!(py, {
        "task_id": task_text(&task.task_id),
        "function": &task.function_name,
        "error": &failed.error,
        "type": failure.map(|failure| &failure.type_name),
        "message": failure.map(|failure| &failure.message),
        "traceback": failure.map_or("", |failure| failure.traceback.as_str()),
        "output": output.unwrap_or_default(),
        "node": (!failed.node_name.is_empty()).then_some(&failed.node_name),
        "attempts": outcome.map_or(0, |outcome| outcome.attempts),
        "key": (!task.key.is_empty()).then_some(&task.key),
        "submitted_at": failed.submitted_ms as f64 / 1_000.0,
        "failed_at": failed.finished_ms as f64 / 1_000.0,
        "retried_as": task_text(&failed.retried_as),
        "retry_of": task_text(renews),
        "has_arguments": failed.has_arguments,
        "codec": Codec::from_proto(task.codec).ok().map(|codec| codec_name(py, codec)),
        "payload": PyBytes::new(py, &task.payload),
        "blob_bytes": task.blob.as_ref().map_or(0, |blob| blob.size),
    }))
}

pub(super) fn explanation_dict<'py>(
    py: Python<'py>,
    told: &ExplainResponse,
) -> PyResult<Bound<'py, PyDict>> {
    let facts = PyDict::new(py);
    for fact in &told.facts {
        match &fact.value {
            Some(fact::Value::Text(text)) => facts.set_item(&fact.name, text)?,
            Some(fact::Value::Number(number)) => facts.set_item(&fact.name, number)?,
            None => {}
        }
    }
    let event = |event: &TaskEvent| {
        Ok(dict!(py, {
            "at_ms": event.at_ms,
            "kind": &event.kind,
            "node": node_text(event.node),
            "node_name": (!event.node_name.is_empty()).then_some(&event.node_name),
            "attempt": event.attempt,
        }))
    };
    let history = told.history.iter().map(event).collect::<PyResult<Vec<_>>>()?;
    Ok(dict!(py, {
        "kind": &told.kind,
        "sentence": &told.sentence,
        "facts": facts,
        "history": history,
        "skipped": told.skipped,
    }))
}

fn load_dict<'py>(py: Python<'py>, load: Option<&Load>) -> PyResult<Option<Bound<'py, PyDict>>> {
    let Some(load) = load else { return Ok(None) };
    Ok(Some(dict!(py, {
        "cpu_available": number(load.cpu_available),
        "memory_available": number(load.memory_available),
        "uptime_s": number(load.uptime_s),
        "synthetic": load.synthetic,
    })))
}

fn me_dict<'py>(py: Python<'py>, member: &Member) -> PyResult<Bound<'py, PyDict>> {
    let (labels, resources) = (PyDict::new(py), PyDict::new(py));
    for label in &member.labels {
        labels.set_item(&label.name, &label.value)?;
    }
    for resource in &member.resources {
        let amount = resource.thousandths as f64 / THOUSANDTHS as f64;
        resources.set_item(&resource.name, amount)?;
    }
    Ok(dict!(py, {
        "id": node_text(member.id),
        "name": &member.name,
        "address": &member.address,
        "slots": member.slots,
        "x": number(member.x),
        "y": number(member.y),
        "voter": member.voter,
        "pid": member.pid,
        "feature_level": member.level.max(1),
        "labels": labels,
        "resources": resources,
    }))
}

fn member_dict<'py>(py: Python<'py>, status: &MemberStatus) -> PyResult<Bound<'py, PyDict>> {
    let dict = me_dict(py, status.member.as_ref().unwrap_or(&Member::default()))?;
    let rest = dict!(py, {
        "alive": status.alive,
        "draining": status.draining,
        "score": number(status.score),
        "queued": status.queued,
        "running": status.running,
        "missing_copies": status.missing_copies,
        "load": load_dict(py, status.load.as_ref())?,
    });
    dict.update(rest.as_mapping())?;
    Ok(dict)
}

fn counters_dict<'py>(py: Python<'py>, c: &Counters) -> PyResult<Bound<'py, PyDict>> {
    Ok(dict!(py, {
        "accepted": c.accepted,
        "succeeded": c.succeeded,
        "failed": c.failed,
        "cancelled": c.cancelled,
        "expired": c.expired,
        "lost": c.lost,
        "retries": c.retries,
        "reassigned": c.reassigned,
        "steals": c.steals,
        "copies": c.copies,
        "copies_first": c.copies_first,
        "late_completions": c.late_completions,
        "duplicates": c.duplicates,
        "pending": c.pending,
        "assigned": c.assigned,
        "delayed": c.delayed,
        "blocked": c.blocked,
    }))
}

fn refusals_dict<'py>(py: Python<'py>, refusals: &Refusals) -> PyResult<Bound<'py, PyDict>> {
    Ok(dict!(py, {
        "wrong_cluster": refusals.wrong_cluster,
        "wrong_node": refusals.wrong_node,
        "strangers": refusals.strangers,
    }))
}

/// Counters of stolen tasks since the node leads, or `None`.
fn steals_dict<'py>(
    py: Python<'py>,
    steals: Option<&Steals>,
) -> PyResult<Option<Bound<'py, PyDict>>> {
    let Some(steals) = steals else { return Ok(None) };
    let refused = PyDict::new(py);
    for refusals in &steals.refused {
        refused.set_item(&refusals.reason, refusals.count)?;
    }
    Ok(Some(dict!(py, {
        "asked": steals.asked,
        "granted": steals.granted,
        "refused": refused,
    })))
}

fn limit_dict<'py>(py: Python<'py>, status: &LimitStatus) -> PyResult<Bound<'py, PyDict>> {
    let limit = status.limit.clone().unwrap_or_default();
    Ok(dict!(py, {
        "key": limit.key,
        "concurrent": Some(limit.concurrent).filter(|most| *most > 0),
        "per_second": Some(limit.per_second_thousandths as f64 / 1_000.0).filter(|most| *most > 0.0),
        "running": status.running,
        "tasks": status.tasks,
    }))
}

fn fault_dict<'py>(py: Python<'py>, fault: &LinkFault) -> PyResult<Bound<'py, PyDict>> {
    Ok(dict!(py, {
        "source": node_text(fault.from_node),
        "target": node_text(fault.to_node),
        "cut": fault.cut,
        "drop": number(fault.drop_ratio),
        "delay_s": number(fault.delay_s),
        "jitter_s": number(fault.jitter_s),
    }))
}

fn ranked_dict<'py>(py: Python<'py>, voter: &RankedVoter) -> PyResult<Bound<'py, PyDict>> {
    Ok(dict!(py, {
        "node": node_text(voter.node),
        "score": number(voter.score),
        "caught_up": voter.caught_up,
    }))
}

/// The status of a node.
pub(super) fn status_dict<'py>(
    py: Python<'py>,
    status: &StatusResponse,
) -> PyResult<Bound<'py, PyDict>> {
    let members: Vec<_> =
        status.members.iter().map(|member| member_dict(py, member)).collect::<PyResult<_>>()?;
    let me = status.me.as_ref().map(|me| me_dict(py, me)).transpose()?;
    let counters = counters_dict(py, status.counters.as_ref().unwrap_or(&Default::default()))?;
    let faults: Vec<_> =
        status.faults.iter().map(|fault| fault_dict(py, fault)).collect::<PyResult<_>>()?;
    let limits: Vec<_> =
        status.limits.iter().map(|limit| limit_dict(py, limit)).collect::<PyResult<_>>()?;
    let store = match status.store {
        Some(store) => Some(dict!(py, {
            "values": store.values,
            "bytes": store.bytes,
            "limit": store.limit,
            "lost": store.lost,
        })),
        None => None,
    };
    let ranking: Vec<_> =
        status.ranking.iter().map(|voter| ranked_dict(py, voter)).collect::<PyResult<_>>()?;
    Ok(dict!(py, {
        "me": me,
        "cluster_id": ClusterId::from_bytes(&status.cluster_id).map(|id| id.to_string()),
        "role": role_text(status.role()),
        "term": status.term,
        "leader_node": node_text(status.leader_node),
        "leader_address": Some(&status.leader_address).filter(|a| !a.is_empty()),
        "leader_ready": status.leader_ready,
        "score": number(status.score),
        "load": load_dict(py, status.load.as_ref())?,
        "last_log_index": status.last_log_index,
        "applied_index": status.applied_index,
        "members": members,
        "voters": status.voters,
        "voters_reachable": status.voters_reachable,
        "counters": counters,
        "version": &status.version,
        "feature_level": status.feature_level,
        "draining": status.draining,
        "uptime_s": status.uptime_ms as f64 / 1_000.0,
        "allow_pickle": status.allow_pickle,
        "allow_faults": status.allow_faults,
        "faults": faults,
        "clock_rate": number(status.clock_rate),
        "removed": status.removed,
        "problem": Some(&status.problem).filter(|text| !text.is_empty()),
        "refusals": refusals_dict(py, status.refusals.as_ref().unwrap_or(&Default::default()))?,
        "steals": steals_dict(py, status.steals.as_ref())?,
        "limits": limits,
        "limited_keys": status.limited_keys,
        "store": store,
        "ranking": ranking,
    }))
}
