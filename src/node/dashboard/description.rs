//! The description of one task, as Python, the command and the page show it.
//!
//! All three only display this JSON. `Texts` says what a reader may see.

use super::trouble::{self, Texts};
use super::values;
use super::work::Runner;
use crate::client::json::{self, Step, View};
use crate::client::words::task_text;
use hustings_core::proto::{self as pb, EntryState, outcome};
use hustings_core::state::output;
use hustings_core::task::{DEFAULT_PRIORITY, OptionValue};
use serde_json::{Map, Value, json};

fn seconds(ms: u64) -> Option<f64> {
    (ms > 0).then(|| json::seconds(ms))
}

/// `running` is the answer of the task's node, if it runs. `None`: the cluster does not hold the task.
pub fn describe(
    stored: &pb::DescribeResponse,
    running: Option<&pb::InspectResponse>,
    texts: Texts,
) -> Option<Value> {
    let (info, outcome, spec) =
        (stored.info.as_ref()?, stored.outcome.as_ref()?, stored.task.as_ref());
    let mut why = info.explanation.clone()?;
    trouble::hide(&mut why, texts);
    let (row, has_texts) = (trouble::listed(info, texts), texts >= Texts::All);
    let runner = running.and_then(|it| it.runners.first());
    let mut printed = output::readable(&outcome.output);
    printed.extend(running.map(|it| String::from_utf8_lossy(&it.output)));
    let (result, traceback) = match &outcome.result {
        Some(outcome::Result::Value(value)) => (Some(values::show(value, texts)), ""),
        Some(outcome::Result::Failure(failure)) => (None, failure.traceback.as_str()),
        _ => (None, ""),
    };
    let arguments = spec.filter(|_| stored.has_arguments).map(|spec| {
        let (body, blob) = (spec.payload.clone(), spec.blob.as_deref().cloned());
        values::show_arguments(
            &pb::Payload { codec: spec.codec, body, blob, ..Default::default() },
            texts,
        )
    });
    let mut entries: Vec<_> = stored.entries.iter().collect();
    entries.sort_by_key(|entry| (entry.began_ms, entry.order, entry.number));
    let shows_calls = texts >= Texts::Values && spec.is_some_and(|spec| !spec.drop_arguments);
    let children = Vec::from_iter(stored.children.iter().map(|it| trouble::listed(it, texts)));
    let steps = Vec::from_iter(entries.into_iter().map(|entry| {
        let mut step = step(entry, texts, shows_calls);
        let child = children.iter().find(|child| child.task_id == task_text(&entry.child));
        // The entry only says when the workflow has looked.
        if let Some(child) = child.filter(|child| child.finished_at.is_some()) {
            step["state"] = json!(if child.error.is_some() { "raised" } else { "ended" });
            (step["error"], step["ended_at"]) = (json!(child.error), json!(child.finished_at));
        }
        step
    }));
    let signals = stored.signals.iter().filter(|_| has_texts).map(|signal| {
        let value = signal.value.as_ref().map(|value| values::show(value, texts));
        json!({ "name": signal.name, "at": seconds(signal.at_ms), "value": value })
    });
    let progress = why.progress.as_ref().map(|it| {
        json!({ "done": it.done, "total": it.total, "note": if has_texts { &it.note } else { "" } })
    });
    let inputs = spec.into_iter().flat_map(|spec| &spec.inputs).map(|it| task_text(&it.task_id));
    Some(json!({
        "task_id": row.task_id,
        "function": row.function,
        "state": if runner.is_some() && outcome.result.is_none() { "running" } else { row.state.as_str() },
        "why": why.sentence,
        "key": row.key,
        "client": row.client,
        "limit_key": row.limit_key,
        "text_id": row.text_id,
        "node": row.node_name,
        "submitted_at": row.submitted_at,
        "finished_at": row.finished_at,
        "attempts": info.attempt,
        "history": Vec::<Step>::of(&why.history),
        "progress": progress,
        "runner": runner.map(Runner::of),
        "options": spec.map(|spec| options(spec, has_texts)),
        "arguments": arguments,
        "inputs": Vec::from_iter(inputs),
        "result": result,
        "error": row.error,
        "traceback": if has_texts { traceback } else { "" },
        "output": if has_texts { &printed } else { "" },
        "parent": spec.and_then(|spec| task_text(&spec.parent.as_ref()?.task_id)),
        "retry_of": spec.and_then(|spec| task_text(&spec.renews)),
        "retried_as": task_text(&stored.retried_as),
        "latest_retry": task_text(&stored.latest_retry).or_else(|| task_text(&stored.retried_as)),
        "children": children,
        "steps": steps,
        "signals": Vec::from_iter(signals),
        "missing": missing(stored, texts),
    }))
}

/// The missing parts, each with its reason.
fn missing(stored: &pb::DescribeResponse, texts: Texts) -> Vec<String> {
    let drops = stored.task.as_ref().map(|spec| spec.drop_arguments);
    let (is_gone, is_retried) = (stored.is_journal_gone, !stored.retried_as.is_empty());
    let reasons = [
        (
            drops.is_none(),
            "arguments, options, key, parent and steps: only unfinished and failed tasks keep them",
        ),
        (drops == Some(true), "arguments: it has keep_arguments=False"),
        (
            drops == Some(false) && !stored.has_arguments,
            "arguments: evicted (limits.argument_bytes)",
        ),
        (is_gone && is_retried, "steps: they belong to the task that runs it again"),
        (
            is_gone && !is_retried,
            "steps: they went to its cleanup, were dropped with its arguments, or exceeded limits.journal_bytes",
        ),
        (
            texts < Texts::All,
            "messages, output, keys, clients and stacks: this page has no --http-failures",
        ),
        (texts < Texts::Values, "values: this page has no --http-values"),
    ];
    let skipped =
        stored.info.as_ref().and_then(|info| info.explanation.as_ref()).map_or(0, |it| it.skipped);
    let counts = [
        (stored.entry_count, stored.entries.len(), "earlier steps"),
        (stored.child_count, stored.children.len(), "more children"),
        (stored.signal_count, stored.signals.len(), "more signals"),
        (skipped, 0, "events in the middle of its history"),
    ];
    let counts = counts.into_iter().filter(|(all, listed, _)| *all as usize > *listed);
    let reasons = reasons.into_iter().filter(|(holds, _)| *holds).map(|(_, why)| why.to_owned());
    reasons
        .chain(counts.map(|(all, listed, what)| format!("{} {what}", all as usize - listed)))
        .collect()
}

/// The options that differ from their defaults, by their names in Python.
fn options(spec: &pb::TaskSpec, has_texts: bool) -> Map<String, Value> {
    let needs = spec.needs.as_deref().cloned().unwrap_or_default();
    let limit = spec.limit.as_ref().map(|it| {
        let (key, rate) = (has_texts.then_some(&it.key), it.per_second_thousandths as f64 / 1e3);
        json!({ "key": key, "concurrent": it.concurrent, "per_second": rate })
    });
    let labels = needs.labels.iter().map(|it| (&it.name, it.value.as_str()));
    let resources = needs.resources.iter().map(|it| (&it.name, it.thousandths as f64 / 1e3));
    let shown = |value| match value {
        OptionValue::Flag(flag) => json!(flag),
        OptionValue::InThread(flag) => json!(flag.then_some("thread")),
        OptionValue::Count(count) => json!(count),
        OptionValue::Bytes(bytes) => json!(bytes),
        OptionValue::Millis(ms) => json!(seconds(*ms)),
        OptionValue::Classes(names) => json!(names),
    };
    let hidden = [
        ("slots", json!((needs.slots > 1).then_some(needs.slots))),
        ("labels", labels.collect()),
        ("resources", resources.collect()),
        ("limit", json!(limit)),
    ];
    let unset = [Value::Null, json!(false), json!(0), json!([]), json!({})];
    let priority = spec.priority.filter(|it| *it != u32::from(DEFAULT_PRIORITY));
    let all = spec.options().map(|(name, value)| (name, shown(value))).chain(hidden);
    let set = all.filter(|(_, value)| !unset.contains(value));
    set.chain(priority.map(|it| ("priority", json!(it))))
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

fn step(entry: &pb::StepResult, texts: Texts, shows_call: bool) -> Value {
    // The fields of `Call` in `_runner/workflow/calls.py`; only workflows have them.
    let call = values::unpack(&entry.call).unwrap_or_default();
    let (state, kind) = match entry.state() {
        EntryState::Unspecified => (if entry.raised { "raised" } else { "returned" }, "step"),
        state @ (EntryState::Waiting | EntryState::Signalled) => (state.into_str(), "wait_for"),
        state => (state.into_str(), "sleep"),
    };
    let (kind, name) = (call[0].as_str().unwrap_or(kind), call[1].as_str().unwrap_or(&entry.name));
    let is_open = matches!(state, "running" | "sleeping" | "waiting" | "child");
    let state = match (state, kind) {
        ("child", _) => "submitted",
        ("elapsed", "child" | "future") => "ended",
        ("elapsed", "wait_for") => "timed out",
        ("elapsed" | "sleeping", "step" | "named_step") => "retrying",
        _ => state,
    };
    let has_texts = texts >= Texts::All;
    let raised = entry.value.as_ref().filter(|_| entry.raised).and_then(exception);
    let error = raised.as_ref().map(|[class, message, _]| {
        let class = class.trim_start_matches("builtins.");
        if has_texts { format!("{class}: {message}") } else { class.to_owned() }
    });
    // While a step waits for a retry, the name of its entry has the error.
    let error = error
        .or((has_texts && state == "retrying" && name != entry.name).then(|| entry.name.clone()));
    let plain =
        if kind == name || kind == "optional" { name.to_owned() } else { format!("{kind} {name}") };
    json!({
        "kind": kind,
        "name": name,
        "call": call[2].as_str().filter(|_| shows_call).unwrap_or(&plain),
        "state": state,
        "began_at": seconds(entry.began_ms),
        "ended_at": seconds(entry.changed_ms).filter(|_| !is_open),
        "until": entry.until_ms.and_then(seconds),
        "attempts": call[5].as_u64().unwrap_or(0),
        "result": entry.value.as_ref().filter(|_| !entry.raised).map(|it| values::show(it, texts)),
        "error": error,
        "traceback": raised.filter(|_| has_texts).map(|[.., traceback]| traceback),
        "child": task_text(&entry.child),
    })
}

/// Class, message and traceback. Workflows store them as a list in the first field, and tasks after it.
fn exception(stored: &pb::Payload) -> Option<[String; 3]> {
    let fields = values::unpack(&stored.body)?;
    let text = |at: usize| {
        fields[0][at].as_str().or(fields[at + 1].as_str()).unwrap_or_default().to_owned()
    };
    Some([0, 1, 2].map(text))
}
