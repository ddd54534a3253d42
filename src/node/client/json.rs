//! Converts a cluster's answers to JSON, for the dashboard and for Python.

use crate::client::messages::{
    ClientStatus, Counters, ExplainResponse, LimitStatus, LinkFault, Load, Member, MemberStatus,
    RankedVoter, Record, Refusals, StatusResponse, Steals, TaskEvent, TaskInfo, fact,
};
use crate::client::words::{author, node_text, number, task_text};
use crate::proto::SlowPart;
use hustings_core::conditions::Condition;
use hustings_core::ids::ClusterId;
use hustings_core::proto::{Recovery, StoreStatus, WaitingTasks};
use hustings_core::record::Fields;
use hustings_core::state::needs::THOUSANDTHS;
use serde_json::{Map, Value, json};

/// A JSON object. A key without a value is a field of the source.
macro_rules! object {
    ($source:ident => { $($key:ident $(: $value:expr)?,)* }) => {
        Value::from_iter([$((stringify!($key), object!($($value,)? $source.$key))),*])
    };
    ($value:expr $(, $($_field:tt)*)?) => { json!($value) };
}

fn text(value: &str) -> Option<&str> {
    Some(value).filter(|text| !text.is_empty())
}

/// A history record that stands for `count` similar ones.
pub fn record(row: &Record, count: u64) -> Value {
    let Fields { cause, name, groups } = Fields::of(row);
    let (node, node_name) = author(row);
    object!(row => {
        seq, at_us,
        node: node,
        node_name: node_name,
        kind, term,
        subject: node_text(row.subject),
        score: number(row.score),
        rank,
        task_id: task_text(&row.task_id),
        attempt,
        value: number(row.value),
        detail,
        cause: cause.as_str(),
        name: name,
        groups: groups,
        count: count,
    })
}

pub fn task(task: &TaskInfo) -> Value {
    object!(task => {
        task_id: task_text(&task.task_id),
        function: task.function_name,
        state: task.state().into_str(),
        node: node_text(task.node),
        attempt, token,
        key: text(&task.key),
        node_name: text(&task.node_name),
        submitted_at: task.submitted_ms as f64 / 1_000.0,
        finished_at: (task.finished_ms > 0).then_some(task.finished_ms as f64 / 1_000.0),
        error: text(&task.error),
        waits_for: text(&task.waits_for),
        is_cleanup,
        cached_code: (task.cached_code != 0).then(|| format!("{:016x}", task.cached_code)),
        client: text(&task.client),
        limit_key: text(&task.limit_key),
        text_id: text(&task.text_id),
    })
}

pub fn explanation(told: &ExplainResponse) -> Value {
    let fact = |fact: &fact::Value| match fact {
        fact::Value::Text(text) => json!(text),
        fact::Value::Number(number) => json!(number),
    };
    let facts = told.facts.iter().filter_map(|f| Some((f.name.clone(), fact(f.value.as_ref()?))));
    let event = |event: &TaskEvent| {
        object!(event => {
            at_ms, kind,
            node: node_text(event.node),
            node_name: text(&event.node_name),
            attempt,
        })
    };
    object!(told => {
        kind, sentence,
        facts: facts.collect::<Map<String, Value>>(),
        history: told.history.iter().map(event).collect::<Vec<_>>(),
        skipped,
    })
}

fn departed(member: &Member) -> Value {
    json!({"id": node_text(member.id), "name": member.name, "x": member.x, "y": member.y})
}

fn load(load: &Load) -> Value {
    object!(load => {
        cpu_available: number(load.cpu_available),
        memory_available: number(load.memory_available),
        uptime_s: number(load.uptime_s),
        synthetic,
    })
}

fn me(member: &Member) -> Value {
    let labels = member.labels.iter().map(|label| (label.name.clone(), json!(label.value)));
    let amount = |thousandths: u64| thousandths as f64 / THOUSANDTHS as f64;
    let resources = member.resources.iter().map(|r| (r.name.clone(), json!(amount(r.thousandths))));
    object!(member => {
        id: node_text(member.id),
        name, address, slots,
        x: number(member.x),
        y: number(member.y),
        voter, pid,
        feature_level: member.level.max(1),
        labels: Value::Object(labels.collect()),
        resources: Value::Object(resources.collect()),
    })
}

fn member(status: &MemberStatus) -> Value {
    let fields = me(status.member.as_ref().unwrap_or(&Member::default()));
    let rest = object!(status => {
        alive, draining,
        score: number(status.score),
        queued, running, missing_copies,
        disk_full: status.is_disk_full,
        store_problem: text(&status.store_problem),
        assignments,
        certificate_expires_at: Some(status.certificate_expires_s).filter(|s| *s > 0),
        synthetic: status.synthetic || status.load.is_some_and(|load| load.synthetic),
        load: status.load.as_ref().map(load),
    });
    [fields, rest].iter().filter_map(Value::as_object).flat_map(Map::clone).collect()
}

fn counters(c: &Counters) -> Value {
    object!(c => {
        accepted, succeeded, failed, cancelled, expired, lost, retries, reassigned, steals, copies,
        copies_first, late_completions, duplicates, pending, assigned, delayed, blocked,
    })
}

fn refusals(refusals: &Refusals) -> Value {
    object!(refusals => {
        wrong_cluster, wrong_node, strangers,
    })
}

fn steals(steals: &Steals) -> Value {
    let refused = steals.refused.iter().map(|r| (r.reason.clone(), json!(r.count)));
    object!(steals => {
        asked, granted,
        refused: refused.collect::<Map<String, Value>>(),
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
    object!(status => {
        key: limit.key,
        concurrent: Some(limit.concurrent).filter(|most| *most > 0),
        per_second: Some(per_second).filter(|most| *most > 0.0),
        running, tasks,
    })
}

fn client(status: &ClientStatus) -> Value {
    object!(status => {
        name,
        slots: number(status.slots),
        waiting,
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
        object!(one => {
            node: one.node_name,
            function: one.function_name,
            cannot_load, error,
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

fn slow_part(slow: &SlowPart) -> Value {
    object!(slow => {
        node: node_text(slow.node),
        name, part,
        seconds: number(slow.seconds),
        text,
    })
}

fn condition(it: &Condition) -> Value {
    object!(it => {
        kind, subject, text, is_severe,
        task_id: text(&it.task_id),
        node_name: text(&it.node_name),
    })
}

pub fn status(status: &StatusResponse) -> Value {
    object!(status => {
        me: status.me.as_ref().map(me),
        external_store: text(&status.external_store),
        cluster_id: ClusterId::from_bytes(&status.cluster_id).map(|id| id.to_string()),
        role: status.role().into_str(),
        term,
        leader_node: node_text(status.leader_node),
        leader_address: text(&status.leader_address),
        leader_ready,
        score: number(status.score),
        load: status.load.as_ref().map(load),
        last_log_index, applied_index,
        members: status.members.iter().map(member).collect::<Vec<_>>(),
        voters, voters_reachable,
        counters: counters(status.counters.as_ref().unwrap_or(&Counters::default())),
        version, feature_level, draining,
        uptime_s: status.uptime_ms as f64 / 1_000.0,
        allow_pickle, allow_faults,
        faults: status.faults.iter().map(fault).collect::<Vec<_>>(),
        clock_rate: number(status.clock_rate),
        removed,
        problem: text(&status.problem),
        refusals: refusals(status.refusals.as_ref().unwrap_or(&Refusals::default())),
        steals: status.steals.as_ref().map(steals),
        limits: status.limits.iter().map(limit).collect::<Vec<_>>(),
        limited_keys,
        clients: status.clients.iter().map(client).collect::<Vec<_>>(),
        client_count,
        missing_functions: waiting(&status.missing_functions),
        paused_functions: waiting(&status.paused_functions),
        paused_workflows: paused_workflows(status),
        avoided_nodes: avoided_nodes(status),
        evicted_failures: waiting(&status.evicted_failures),
        departed: status.departed.iter().map(departed).collect::<Vec<_>>(),
        reach: [status.assign_reach, status.steal_reach],
        callback_error: text(&status.callback_error),
        idle_s: status.idle_ms as f64 / 1_000.0,
        store: status.store.map(store),
        seated: status.is_seated,
        recovery: status.recovery.as_ref().map(recovery),
        slow: status.slow.iter().map(slow_part).collect::<Vec<_>>(),
        missing_founders,
        conditions: status.conditions.iter().map(condition).collect::<Vec<_>>(),
        ranking: status.ranking.iter().map(ranked).collect::<Vec<_>>(),
    })
}
