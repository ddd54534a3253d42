//! Converts a cluster's answers to JSON, for the dashboard and for Python.

use crate::client::messages::{
    Counters, ExplainResponse, LimitStatus, LinkFault, Load, Member, MemberStatus, RankedVoter,
    Record, Refusals, StatusResponse, Steals, TaskEvent, TaskInfo, fact,
};
use crate::client::words::{author, node_text, number, role_text, state_text, task_text};
use hustings_core::ids::ClusterId;
use hustings_core::proto::{Recovery, StoreStatus, WaitingTasks};
use hustings_core::record::Fields;
use hustings_core::state::needs::THOUSANDTHS;
use serde_json::{Map, Value, json};

fn text(value: &str) -> Option<&str> {
    Some(value).filter(|text| !text.is_empty())
}

/// A history record that stands for `count` similar ones.
pub fn record(row: &Record, count: u64) -> Value {
    let Fields { cause, name, groups } = Fields::of(row);
    let (node, node_name) = author(row);
    json!({
        "seq": row.seq,
        "at_us": row.at_us,
        "node": node,
        "node_name": node_name,
        "kind": row.kind,
        "term": row.term,
        "subject": node_text(row.subject),
        "score": number(row.score),
        "rank": row.rank,
        "task_id": task_text(&row.task_id),
        "attempt": row.attempt,
        "value": number(row.value),
        "detail": row.detail,
        "cause": cause.as_str(),
        "name": name,
        "groups": groups,
        "count": count,
    })
}

pub fn task(task: &TaskInfo) -> Value {
    json!({
        "task_id": task_text(&task.task_id),
        "function": task.function_name,
        "state": state_text(task.state()),
        "node": node_text(task.node),
        "attempt": task.attempt,
        "token": task.token,
        "key": text(&task.key),
        "node_name": text(&task.node_name),
        "submitted_at": task.submitted_ms as f64 / 1_000.0,
        "finished_at": (task.finished_ms > 0).then_some(task.finished_ms as f64 / 1_000.0),
        "error": text(&task.error),
        "waits_for": text(&task.waits_for),
        "is_cleanup": task.is_cleanup,
        "cached_code": (task.cached_code != 0).then(|| format!("{:016x}", task.cached_code)),
    })
}

pub fn explanation(told: &ExplainResponse) -> Value {
    let fact = |fact: &fact::Value| match fact {
        fact::Value::Text(text) => json!(text),
        fact::Value::Number(number) => json!(number),
    };
    let facts = told.facts.iter().filter_map(|f| Some((f.name.clone(), fact(f.value.as_ref()?))));
    let event = |event: &TaskEvent| {
        json!({
            "at_ms": event.at_ms,
            "kind": event.kind,
            "node": node_text(event.node),
            "node_name": text(&event.node_name),
            "attempt": event.attempt,
        })
    };
    json!({
        "kind": told.kind,
        "sentence": told.sentence,
        "facts": facts.collect::<Map<String, Value>>(),
        "history": told.history.iter().map(event).collect::<Vec<_>>(),
        "skipped": told.skipped,
    })
}

fn departed(member: &Member) -> Value {
    json!({"id": node_text(member.id), "name": member.name, "x": member.x, "y": member.y})
}

fn load(load: Option<&Load>) -> Value {
    load.map_or(Value::Null, |load| {
        json!({
            "cpu_available": number(load.cpu_available),
            "memory_available": number(load.memory_available),
            "uptime_s": number(load.uptime_s),
            "synthetic": load.synthetic,
        })
    })
}

fn me(member: &Member) -> Map<String, Value> {
    let labels = member.labels.iter().map(|label| (label.name.clone(), json!(label.value)));
    let amount = |thousandths: u64| thousandths as f64 / THOUSANDTHS as f64;
    let resources = member.resources.iter().map(|r| (r.name.clone(), json!(amount(r.thousandths))));
    let fields = [
        ("id", json!(node_text(member.id))),
        ("name", json!(member.name)),
        ("address", json!(member.address)),
        ("slots", json!(member.slots)),
        ("x", json!(number(member.x))),
        ("y", json!(number(member.y))),
        ("voter", json!(member.voter)),
        ("pid", json!(member.pid)),
        ("feature_level", json!(member.level.max(1))),
        ("labels", Value::Object(labels.collect())),
        ("resources", Value::Object(resources.collect())),
    ];
    fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

fn member(status: &MemberStatus) -> Value {
    let mut fields = me(status.member.as_ref().unwrap_or(&Member::default()));
    let rest = [
        ("alive", json!(status.alive)),
        ("draining", json!(status.draining)),
        ("score", json!(number(status.score))),
        ("queued", json!(status.queued)),
        ("running", json!(status.running)),
        ("missing_copies", json!(status.missing_copies)),
        ("disk_full", json!(status.is_disk_full)),
        ("assignments", json!(status.assignments)),
        ("certificate_expires_at", json!(Some(status.certificate_expires_s).filter(|s| *s > 0))),
        ("synthetic", json!(status.synthetic || status.load.is_some_and(|load| load.synthetic))),
        ("load", load(status.load.as_ref())),
    ];
    fields.extend(rest.into_iter().map(|(name, value)| (name.to_owned(), value)));
    Value::Object(fields)
}

fn counters(c: &Counters) -> Value {
    json!({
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
    })
}

fn refusals(refusals: &Refusals) -> Value {
    json!({
        "wrong_cluster": refusals.wrong_cluster,
        "wrong_node": refusals.wrong_node,
        "strangers": refusals.strangers,
    })
}

fn steals(steals: Option<&Steals>) -> Value {
    let Some(steals) = steals else { return Value::Null };
    let refused = steals.refused.iter().map(|r| (r.reason.clone(), json!(r.count)));
    json!({
        "asked": steals.asked,
        "granted": steals.granted,
        "refused": refused.collect::<Map<String, Value>>(),
    })
}

fn fault(fault: &LinkFault) -> Value {
    json!({
        "source": node_text(fault.from_node),
        "target": node_text(fault.to_node),
        "cut": fault.cut,
        "drop": number(fault.drop_ratio),
        "delay_s": number(fault.delay_s),
        "jitter_s": number(fault.jitter_s),
    })
}

fn ranked(voter: &RankedVoter) -> Value {
    json!({
        "node": node_text(voter.node),
        "score": number(voter.score),
        "caught_up": voter.caught_up,
    })
}

fn limit(status: &LimitStatus) -> Value {
    let limit = status.limit.clone().unwrap_or_default();
    let per_second = limit.per_second_thousandths as f64 / 1_000.0;
    json!({
        "key": limit.key,
        "concurrent": Some(limit.concurrent).filter(|most| *most > 0),
        "per_second": Some(per_second).filter(|most| *most > 0.0),
        "running": status.running,
        "tasks": status.tasks,
    })
}

fn store(StoreStatus { values, bytes, limit, lost, is_overfull: overfull }: StoreStatus) -> Value {
    json!({ "values": values, "bytes": bytes, "limit": limit, "lost": lost, "overfull": overfull })
}

fn recovery(recovery: &Recovery) -> Value {
    json!({
        "former_cluster_id": ClusterId::from_bytes(&recovery.former_cluster_id).map(|id| id.to_string()),
        "last_index": recovery.last_log_index,
        "at": recovery.wall_ms as f64 / 1_000.0,
    })
}

fn waiting(functions: &[WaitingTasks]) -> Value {
    functions.iter().map(|one| (one.function_name.clone(), json!(one.tasks))).collect()
}

fn avoided_nodes(status: &StatusResponse) -> Value {
    let all = status.avoided_nodes.iter().map(|one| {
        json!({
            "node": one.node_name,
            "function": one.function_name,
            "cannot_load": one.cannot_load,
            "error": one.error,
        })
    });
    all.collect()
}

fn paused_workflows(status: &StatusResponse) -> Value {
    let paused = status.paused_workflows.iter().map(|one| {
        let example = hustings_core::ids::TaskId::from_bytes(&one.task_id).map(|id| id.to_string());
        let runs = json!({"tasks": one.tasks, "task_id": example, "difference": one.difference});
        (one.function_name.clone(), runs)
    });
    paused.collect()
}

pub fn status(status: &StatusResponse) -> Value {
    json!({
        "me": status.me.as_ref().map(me),
        "cluster_id": ClusterId::from_bytes(&status.cluster_id).map(|id| id.to_string()),
        "role": role_text(status.role()),
        "term": status.term,
        "leader_node": node_text(status.leader_node),
        "leader_address": text(&status.leader_address),
        "leader_ready": status.leader_ready,
        "score": number(status.score),
        "load": load(status.load.as_ref()),
        "last_log_index": status.last_log_index,
        "applied_index": status.applied_index,
        "members": status.members.iter().map(member).collect::<Vec<_>>(),
        "voters": status.voters,
        "voters_reachable": status.voters_reachable,
        "counters": counters(status.counters.as_ref().unwrap_or(&Counters::default())),
        "version": status.version,
        "feature_level": status.feature_level,
        "draining": status.draining,
        "uptime_s": status.uptime_ms as f64 / 1_000.0,
        "allow_pickle": status.allow_pickle,
        "allow_faults": status.allow_faults,
        "faults": status.faults.iter().map(fault).collect::<Vec<_>>(),
        "clock_rate": number(status.clock_rate),
        "removed": status.removed,
        "problem": text(&status.problem),
        "refusals": refusals(status.refusals.as_ref().unwrap_or(&Refusals::default())),
        "steals": steals(status.steals.as_ref()),
        "limits": status.limits.iter().map(limit).collect::<Vec<_>>(),
        "limited_keys": status.limited_keys,
        "missing_functions": waiting(&status.missing_functions),
        "paused_functions": waiting(&status.paused_functions),
        "paused_workflows": paused_workflows(status),
        "avoided_nodes": avoided_nodes(status),
        "evicted_failures": waiting(&status.evicted_failures),
        "departed": status.departed.iter().map(departed).collect::<Vec<_>>(),
        "reach": [status.assign_reach, status.steal_reach],
        "callback_error": text(&status.callback_error),
        "idle_s": status.idle_ms as f64 / 1_000.0,
        "store": status.store.map(store),
        "seated": status.is_seated,
        "recovery": status.recovery.as_ref().map(recovery),
        "ranking": status.ranking.iter().map(ranked).collect::<Vec<_>>(),
    })
}
