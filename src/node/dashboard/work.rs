//! Answers the questions about work: what all runners do, where one task stands, and which tasks fit a search.

use super::description::describe;
use super::trouble::{self, Texts};
use crate::client::Client;
use crate::client::json::{Id, View, seconds, views};
use crate::client::words::{self, task_text};
use crate::net::task_filter::TaskFilter;
use crate::runner::stack::own_frame;
use futures::future::join_all;
use hustings_core::error::{Error, Result};
use hustings_core::ids::TaskId;
use hustings_core::proto::{self as pb, StackKind};
use hustings_core::task::{id_bytes, is_library_file};
use serde_json::{Value, json};
use std::time::Duration;

/// Longest wait for one node among others.
const NODE_WAIT: Duration = Duration::from_secs(2);
/// Tasks that a search lists, and the functions whose tasks it looks for.
const FOUND: u32 = 100;
const SEARCHED_FUNCTIONS: usize = 5;

views! {
    pub(super) struct Runner(it: pb::RunnerInfo) {
        runner: u64, pid: u32, is_thread: bool,
        memory: u64 = it.memory_bytes,
        cpu_s: f64 = seconds(it.cpu_ms),
        tasks: Vec<Attempt> = View::of(&it.attempts),
        task_count: u32 = it.attempt_count,
    }

    pub(super) struct Attempt(it: pb::RunningAttempt) {
        task_id: Id,
        function: String = it.function_name.clone(),
        running_s: f64 = seconds(it.running_ms),
    }

    struct Span(it: pb::TimelineSpan) {
        runner: u64, task_id: Id,
        function: String = it.function_name.clone(),
        began_ago_s: f64 = seconds(it.began_ago_ms),
        ended_ago_s: f64 = seconds(it.ended_ago_ms),
        count: u32,
        failed: bool = it.has_failed,
    }

    struct Frame(it: pb::StackFrame) { file: String, line: u32, function: String, source: String, }

    struct Thread(it: pb::ThreadStack) {
        name: String, frames: Vec<Frame>,
        own: Option<usize> = own_frame(&it.frames),
        in_library: bool = it.frames.iter().all(|frame| is_library_file(&frame.file)),
    }

    pub(super) struct Summary(it: pb::SummarizeResponse) {
        functions: Vec<FunctionCounts>, waits: Vec<SignalWait>,
    }

    pub(super) struct FunctionCounts(it: pb::FunctionCounts) {
        function: String = it.function_name.clone(),
        waiting: u64, suspended: u64, assigned: u64, succeeded: u64, failed: u64, cancelled: u64,
        retrying: u64, retrying_task: Id, last_error: String,
    }

    pub(super) struct SignalWait(it: pb::SignalWait) {
        function: String = it.function_name.clone(),
        signal: String, unread: String,
        count: u64 = it.tasks,
        task_id: Id,
    }
}

/// The runners and the timeline of each node.
pub(super) async fn nodes(client: &Client, timeout: Duration) -> Result<Value> {
    let status = client.status(None, timeout).await?;
    let alive = status.members.iter().filter(|it| it.alive).filter_map(|it| it.member.as_ref());
    let answers = alive.filter(|member| member.slots > 0).map(|member| async move {
        let answer = client.inspect(&member.address, Default::default(), NODE_WAIT).await;
        let problem = answer.as_ref().err().map(Error::to_string);
        let pb::InspectResponse { runners, timeline, .. } = answer.unwrap_or_default();
        let (runners, spans) = (Vec::<Runner>::of(&runners), Vec::<Span>::of(&timeline));
        json!({ "name": member.name, "problem": problem, "runners": runners, "timeline": spans })
    });
    Ok(json!({ "nodes": join_all(answers).await }))
}

/// The counts by function, and the waits for signals.
pub(super) async fn summary(
    client: &Client,
    (texts, timeout): (Texts, Duration),
) -> Result<Summary> {
    let mut summary = Summary::of(&client.summarize(timeout).await?);
    summary.functions.sort_by_key(|it| it.failed == 0);
    if texts < Texts::All {
        for FunctionCounts { last_error, .. } in &mut summary.functions {
            last_error.truncate(last_error.find([':', ' ']).unwrap_or(usize::MAX));
        }
        summary.waits.iter_mut().for_each(|it| it.unread.clear());
    }
    Ok(summary)
}

async fn stored(
    client: &Client,
    task: TaskId,
    entries: u32,
    timeout: Duration,
) -> Result<(pb::TaskInfo, pb::DescribeResponse)> {
    let request =
        pb::DescribeRequest { task_id: id_bytes(task.to_bytes()), entries, ..Default::default() };
    let stored = client.describe(request, timeout).await?;
    Ok((stored.info.clone().ok_or_else(|| Error::TaskNotFound { task: task.to_string() })?, stored))
}

async fn inspect(
    client: &Client,
    info: &pb::TaskInfo,
    stack: StackKind,
    timeout: Duration,
) -> Result<pb::InspectResponse> {
    if info.node_address.is_empty() {
        return Ok(Default::default());
    }
    let request = pb::InspectRequest { task_id: info.task_id.clone(), stack: stack.into() };
    client.inspect(&info.node_address, request, timeout.min(NODE_WAIT)).await
}

/// The description of a task, with its latest `steps`.
pub async fn description(
    client: &Client,
    (task, steps): (TaskId, u32),
    (texts, timeout): (Texts, Duration),
) -> Result<Value> {
    let (info, stored) = stored(client, task, steps, timeout).await?;
    let running = inspect(client, &info, StackKind::Unspecified, timeout).await;
    let mut all = describe(&stored, running.as_ref().ok(), texts).unwrap_or_default();
    if let (Err(error), Some(missing)) = (running, all["missing"].as_array_mut()) {
        missing.push(json!(format!("its present output: its node does not answer ({error})")));
    }
    Ok(all)
}

pub(super) async fn stack(
    client: &Client,
    task: TaskId,
    kind: StackKind,
    (texts, timeout): (Texts, Duration),
) -> Result<Value> {
    if texts < Texts::All {
        return Err(Error::config(
            "stack",
            "this page has no --http-failures; use: hustings stack ID",
        ));
    }
    let (info, _) = stored(client, task, 0, timeout).await?;
    let answer = inspect(client, &info, kind, timeout).await;
    let why = info.explanation.as_ref().map_or("", |why| &why.sentence);
    let problem = match &answer {
        Err(error) => Some(format!("its node {} does not answer: {error}", info.node_name)),
        Ok(it) if it.runners.is_empty() && info.running => {
            Some("it is in no runner at this moment".to_owned())
        }
        Ok(it) if it.runners.is_empty() => Some(format!("it does not run: {why}")),
        Ok(it) if it.stack.is_none() => Some(
            "its runner does not answer; it may be stopped, or get no processor time".to_owned(),
        ),
        Ok(_) => None,
    };
    let pb::InspectResponse { runners, stack, .. } = answer.unwrap_or_default();
    let pb::RunnerStack { threads, is_locked } = stack.unwrap_or_default();
    Ok(json!({
        "task_id": task_text(&info.task_id),
        "function": info.function_name,
        "node": info.node_name,
        "runner": runners.first().map(Runner::of),
        "threads": Vec::<Thread>::of(&threads),
        "holds_lock": is_locked,
        "problem": problem,
    }))
}

/// The tasks in `state` and of `names` whose key is `text`, whose id ends with it, or whose text id or function's
/// name has it.
pub(super) async fn search(
    client: &Client,
    (text, state): (&str, &str),
    names: TaskFilter,
    (texts, timeout): (Texts, Duration),
) -> Result<Value> {
    let state = (!state.is_empty()).then(|| words::state(state)).transpose()?;
    let (lower, all) = (text.to_lowercase(), || names.clone());
    let mut filters = Vec::from_iter(
        (text.is_empty() || texts >= Texts::All)
            .then(|| TaskFilter { key: text.to_owned(), ..all() }),
    );
    if !text.is_empty() {
        if texts >= Texts::All {
            filters.push(TaskFilter { text_id: text.to_owned(), ..all() });
        }
        let id_suffix = lower.replace('-', "");
        if id_suffix.len() >= 4 && id_suffix.chars().all(|digit| digit.is_ascii_hexdigit()) {
            filters.push(TaskFilter { id_suffix, ..all() });
        }
        let names =
            client.summarize(timeout).await?.functions.into_iter().map(|it| it.function_name);
        let names = names.filter(|name| name.to_lowercase().contains(&lower));
        filters.extend(
            names
                .take(SEARCHED_FUNCTIONS)
                .map(|function_name| TaskFilter { function_name, ..all() }),
        );
    }
    let mut tasks = Vec::<pb::TaskInfo>::new();
    for only in filters {
        let mut found = client.find_tasks(state, &only, (FOUND, false), timeout).await?.tasks;
        found.retain(|new| tasks.iter().all(|old| old.task_id != new.task_id));
        tasks.extend(found);
    }
    let rows = tasks.iter().take(FOUND as usize).map(|task| trouble::listed(task, texts));
    Ok(json!({ "tasks": Vec::from_iter(rows) }))
}
