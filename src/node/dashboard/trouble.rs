//! Answers what the page asks about trouble: which tasks failed, in groups; all about one task; and what waiting tasks
//! wait for. Notebooks ask the same.

use super::work::{self, Summary};
use crate::client::json::{self, Explanation, Id, Task, Text, View, seconds, views};
use crate::client::messages::{
    ExplainResponse, FailedFilter, FailedTask, Record, TaskInfo, TaskState, outcome,
};
use crate::client::words::task_text;
use crate::client::{Client, TaskSpec};
use crate::clock::Clock;
use crate::net::task_filter::TaskFilter;
use bytes::Bytes;
use hustings_core::conditions::Kind as ConditionKind;
use hustings_core::error::{Error, Result};
use hustings_core::ids::TaskId;
use hustings_core::proto::StackKind;
use hustings_core::proto::StatusResponse;
use hustings_core::record::Fields;
use hustings_core::state::output;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;
use uuid::fmt::Hyphenated;

/// Maximum number of failed tasks that are looked at, the latest ones.
const LOOKED_AT: u32 = 2_000;
/// Maximum number of groups in an answer.
const GROUPS: usize = 50;
/// Maximum number of tasks that a group lists, and of its nodes.
const LISTED: usize = 20;
const NODES: usize = 8;
/// Maximum length of a search in characters.
const MAX_SEARCH: usize = 200;
/// Steps in the description of a task, the latest ones.
const STEPS: u32 = 200;
/// Maximum number of waiting tasks that are looked at, the oldest ones.
const WAITING: u32 = 500;
/// Maximum number of explanations.
const EXPLAINED: usize = 12;
/// What explanations of tasks say that wait for a node. Others are delayed, wait for other tasks, or have just gone on.
const FOR_A_NODE: [&str; 5] = ["queued", "full", "infeasible", "out_of_reach", "no_node"];
/// Failures in this time are the present ones.
const MINUTE_MS: u64 = 60_000;

/// What is shown of tasks. Each includes those before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Texts {
    /// The class of an exception.
    Classes,
    /// Messages, tracebacks, stacks, output, keys and the names of clients.
    All,
    /// Arguments, results and the values of signals.
    Values,
    /// The bytes of pickled values, for a client that allows pickle.
    Pickles,
}

/// The questions that [`answer`] knows.
pub const QUESTIONS: [&str; 6] = ["trouble", "task", "describe", "stack", "runners", "search"];

/// The parameters of a question.
pub(crate) type Parameters = BTreeMap<String, String>;

/// Answers one of the [`QUESTIONS`].
pub async fn answer(
    client: &Client,
    what: &str,
    parameters: &Parameters,
    (texts, timeout): (Texts, Duration),
) -> Result<Value> {
    let given = |name: &str| parameters.get(name).map_or("", String::as_str);
    let (search, terms) = (given("search"), (texts, timeout));
    if search.chars().nth(MAX_SEARCH).is_some() {
        let problem = format!("it has more than {MAX_SEARCH} characters; shorten it");
        return Err(Error::config("search", problem));
    }
    let task = || {
        task_id(given("task")).ok_or_else(|| Error::config("task", "give the id of a task, a UUID"))
    };
    match what {
        "trouble" => Ok(json!(Trouble::ask(client, parameters, terms).await?)),
        "task" => one(client, task()?, terms).await,
        "describe" => work::description(client, (task()?, STEPS), terms).await,
        "stack" => {
            let kind = if given("sample").is_empty() { StackKind::Now } else { StackKind::Sample };
            work::stack(client, task()?, kind, terms).await
        }
        "runners" => work::nodes(client, timeout).await,
        "search" => {
            let names = names(parameters, texts)?;
            work::search(client, (search, given("state")), names, terms).await
        }
        _ => Err(Error::config("what", format!("give one of {}", QUESTIONS.join(", ")))),
    }
}

/// The answer to the question `trouble`.
#[derive(Default, Serialize, Deserialize)]
pub struct Trouble {
    pub(super) failed: Failures,
    pub(super) waiting: Waiting,
    pub(super) summary: Summary,
}

impl Trouble {
    pub(super) async fn ask(
        client: &Client,
        parameters: &Parameters,
        terms @ (texts, timeout): (Texts, Duration),
    ) -> Result<Self> {
        let search = parameters.get("search").map_or("", String::as_str);
        Ok(Trouble {
            failed: failed(client, search, filter(parameters, texts)?, terms).await?,
            waiting: waiting(client, texts, timeout).await?,
            summary: work::summary(client, terms).await?,
        })
    }
}

/// The filter by client and by limit. A reader who may not see these names must not find them by trying either.
pub(super) fn names(parameters: &Parameters, texts: Texts) -> Result<TaskFilter> {
    let text = |name: &str| match parameters.get(name).filter(|text| !text.is_empty()) {
        Some(_) if texts < Texts::All => {
            Err(Error::config(name, "this page has no --http-failures; use: hustings tasks"))
        }
        text => Ok(text.cloned().unwrap_or_default()),
    };
    Ok(TaskFilter { client: text("client")?, limit_key: text("limit_key")?, ..Default::default() })
}

fn filter(parameters: &Parameters, texts: Texts) -> Result<FailedFilter> {
    let TaskFilter { client, limit_key, .. } = names(parameters, texts)?;
    let text = |name: &str| parameters.get(name).cloned().unwrap_or_default();
    let ms = |name: &str| match parameters.get(name).map(String::as_str) {
        None | Some("") => Ok(0),
        Some(text) => text
            .parse::<u64>()
            .map_err(|_| Error::config(name, "give milliseconds since 1970, a whole number")),
    };
    Ok(FailedFilter {
        function_name: text("name"),
        node: text("node"),
        since_ms: ms("since_ms")?,
        until_ms: ms("until_ms")?,
        client,
        limit_key,
        ..FailedFilter::default()
    })
}

// --- failed tasks --------------------------------------------------------------------------------

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Failures {
    total: u64,
    looked_at: usize,
    found: usize,
    kinds: usize,
    minute: usize,
    pub groups: Vec<FailedGroup>,
}

/// Failed tasks of one function with the same error.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FailedGroup {
    pub function: String,
    /// Of the latest task.
    pub error: String,
    alike: String,
    count: usize,
    minute: usize,
    pub first: f64,
    pub last: f64,
    nodes: Vec<String>,
    /// The tasks that were neither retried nor handled, and those of them that have their arguments.
    pub due: usize,
    pub retryable: usize,
    /// `hustings retry --name` runs exactly this group again.
    pub alone: bool,
    /// The latest first.
    pub tasks: Vec<Failure>,
    advice: String,
    command: Option<Vec<String>>,
}

views! {
    pub(super) struct Failure(it: FailedTask) {
        task_id: Id = id_of(it),
        text_id: Text = it.task.as_ref().and_then(|spec| Text::of(&spec.text_id)),
        at: f64 = seconds(it.finished_ms),
        node: String = it.node_name.clone(),
        handled: bool = it.is_handled,
        has_arguments: bool,
        retried: bool = !it.retried_as.is_empty(),
    }
}

async fn failed(
    client: &Client,
    search: &str,
    filter: FailedFilter,
    (texts, timeout): (Texts, Duration),
) -> Result<Failures> {
    let is_whole = search.is_empty() && filter.client.is_empty() && filter.limit_key.is_empty();
    let hustings_core::proto::ListFailedResponse { tasks, total, .. } =
        client.failed(filter, (LOOKED_AT, false), timeout).await?;
    let now_ms = Clock::wall_us() / 1_000;
    let recent = |task: &FailedTask| task.finished_ms.saturating_add(MINUTE_MS) >= now_ms;
    let words: Vec<String> = search.split_whitespace().map(str::to_lowercase).collect();
    let mut groups: BTreeMap<(&str, String), FailedGroup> = BTreeMap::new();
    let mut kinds: BTreeMap<&str, usize> = BTreeMap::new();
    // The latest task comes first.
    for task in tasks.iter().filter(|task| matches(task, &words, texts)) {
        let (function, error) = (function_of(task), error_of(task, texts));
        let (mut failure, alike) = (Failure::of(task), alike(&error));
        let group = groups.entry((function, alike.clone())).or_insert_with(|| {
            *kinds.entry(function).or_default() += 1;
            let (function, last) = (function.to_owned(), failure.at);
            FailedGroup { function, error, alike, last, ..FailedGroup::default() }
        });
        let is_due = !failure.retried && !failure.handled;
        group.count += 1;
        group.minute += usize::from(recent(task));
        group.due += usize::from(is_due);
        group.retryable += usize::from(is_due && failure.has_arguments);
        group.first = failure.at;
        failure.text_id.take_if(|_| texts < Texts::All);
        group.tasks.push(failure);
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    let (found, group_count) = (groups.iter().map(|group| group.count).sum(), groups.len());
    // What fails now comes first, then what failed most.
    groups.sort_by_key(|group| std::cmp::Reverse((group.minute > 0, group.count)));
    groups.truncate(GROUPS);
    for group in &mut groups {
        let nodes = BTreeSet::from_iter(group.tasks.iter().map(|task| &task.node));
        group.nodes = nodes.into_iter().filter(|it| !it.is_empty()).take(NODES).cloned().collect();
        group.tasks.truncate(LISTED);
        group.alone = total == tasks.len() as u64 && is_whole && kinds[&*group.function] == 1;
        (group.advice, group.command) = super::problems::retry(group);
    }
    let minute = tasks.iter().filter(|task| recent(task)).count();
    Ok(Failures { total, looked_at: tasks.len(), found, kinds: group_count, minute, groups })
}

fn function_of(task: &FailedTask) -> &str {
    task.task.as_ref().map_or("", |spec| spec.function_name.as_str())
}

fn limit_key_of(spec: &TaskSpec) -> &str {
    spec.limit.as_ref().map_or("", |limit| &limit.key)
}

fn id_of(task: &FailedTask) -> Option<String> {
    task.task.as_ref().and_then(|spec| task_text(&spec.task_id))
}

fn failure(task: &FailedTask) -> Option<&hustings_core::proto::Failure> {
    match task.outcome.as_ref()?.result.as_ref()? {
        outcome::Result::Failure(failure) => Some(failure),
        _ => None,
    }
}

/// The error in one line; the cluster's own words in any case.
fn error_of(task: &FailedTask, texts: Texts) -> String {
    match failure(task) {
        Some(it) if texts == Texts::Classes => {
            it.type_name.trim_start_matches("builtins.").to_owned()
        }
        // The place of a crash is part of its traceback.
        None if texts == Texts::Classes => {
            task.error.split(" in ").next().unwrap_or_default().to_owned()
        }
        _ => task.error.clone(),
    }
}

/// True if each word is in what is told of the task.
fn matches(task: &FailedTask, words: &[String], texts: Texts) -> bool {
    if words.is_empty() {
        return true;
    }
    let spec = task.task.as_ref().filter(|_| texts >= Texts::All);
    let names =
        spec.map(|spec| [&spec.key, &spec.text_id, &task.client, limit_key_of(spec)].join("\n"));
    let names = names.unwrap_or_default();
    let id = id_of(task).unwrap_or_default();
    let told = [function_of(task), &error_of(task, texts), &task.node_name, &names, &id].join("\n");
    let told = told.to_lowercase();
    words.iter().all(|word| told.contains(word.as_str()))
}

/// An error without its numbers and ids, as `FailedTasks.groups` in Python does it.
fn alike(error: &str) -> String {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let (mut told, mut rest, mut after_word) = (String::new(), error, false);
    while let Some(first) = rest.chars().next() {
        let run = |fits: fn(&char) -> bool| rest.chars().take_while(fits).count();
        let (hex, digits) = (run(char::is_ascii_hexdigit), run(char::is_ascii_digit));
        let is_id = !after_word && hex >= 8 && !rest[hex..].chars().next().is_some_and(is_word);
        let cut = if is_id { hex } else { digits };
        if cut > 0 {
            told.push('0');
            (rest, after_word) = (&rest[cut..], true);
        } else {
            told.push(first);
            (rest, after_word) = (&rest[first.len_utf8()..], is_word(first));
        }
    }
    told
}

// --- one task ------------------------------------------------------------------------------------

async fn one(client: &Client, task: TaskId, (texts, timeout): (Texts, Duration)) -> Result<Value> {
    let mut why = client.explain(task, timeout).await?;
    hide(&mut why, texts);
    let mut told = json::explanation(&why);
    let task_ids = vec![Bytes::copy_from_slice(&task.to_bytes())];
    let filter = FailedFilter { task_ids, ..FailedFilter::default() };
    let failed = match why.kind.as_str() {
        // Nobody could answer.
        "no_quorum" => None,
        _ => {
            client.failed(filter, (1, texts >= Texts::All), timeout).await?.tasks.into_iter().next()
        }
    };
    told["task_id"] = json!(task.to_string());
    told["failed"] = failed.map_or(Value::Null, |task| whole(&task, texts));
    Ok(told)
}

fn whole(task: &FailedTask, texts: Texts) -> Value {
    let (spec, outcome) = (task.task.clone().unwrap_or_default(), task.outcome.as_ref());
    let failure = failure(task).filter(|_| texts >= Texts::All);
    let output = outcome.filter(|_| texts >= Texts::All);
    let output = output.map(|outcome| output::readable(&outcome.output));
    let shown = |text: &str| (texts >= Texts::All && !text.is_empty()).then(|| text.to_owned());
    json!({
        "function": spec.function_name,
        "error": error_of(task, texts),
        "message": failure.map(|failure| &failure.message),
        "traceback": failure.map(|failure| &failure.traceback),
        "output": output.unwrap_or_default(),
        "key": shown(&spec.key),
        "text_id": shown(&spec.text_id),
        "client": shown(&task.client),
        "limit_key": shown(limit_key_of(&spec)),
        "node": Some(&task.node_name).filter(|name| !name.is_empty()),
        "attempts": outcome.map_or(0, |outcome| outcome.attempts),
        "submitted_at": seconds(task.submitted_ms),
        "failed_at": seconds(task.finished_ms),
        "retried_as": task_text(&task.retried_as),
        "retry_of": task_text(&spec.renews),
        "has_arguments": task.has_arguments,
    })
}

/// A task of a list, without keys, text ids, clients and what exceptions said where they are not told.
pub(super) fn listed(task: &TaskInfo, texts: Texts) -> Task {
    let row = Task::of(task);
    if texts >= Texts::All {
        return row;
    }
    let error = task.error.split(": ").next().filter(|it| !it.is_empty()).map(str::to_owned);
    Task { error, key: None, waits_for: None, client: None, limit_key: None, text_id: None, ..row }
}

/// Removes from an explanation what exceptions said.
pub(crate) fn hide(why: &mut ExplainResponse, texts: Texts) {
    if texts >= Texts::All {
        return;
    }
    why.facts.retain(|fact| !["difference", "last_error"].contains(&fact.name.as_str()));
    if why.kind == "limited" {
        why.sentence = "it waits for its limit".to_owned();
        return why.facts.retain(|fact| fact.name != "limit");
    }
    for start in [", since the function fails only there", "; its last error was "] {
        why.sentence.truncate(why.sentence.find(start).unwrap_or(usize::MAX));
    }
    let mark = match why.kind.as_str() {
        "finished" => ": ",
        "paused" if why.sentence.contains("its journal: ") => ": ",
        // The error of a step that waits for its retry.
        "delayed" => " (",
        // Why nodes could not load the function.
        "no_node" => "; ",
        _ => return,
    };
    if let Some(at) = why.sentence.find(mark) {
        why.sentence.truncate(at);
    }
}

/// The detail of a record, without what exceptions said, and without keys.
pub(crate) fn detail(row: &Record, texts: Texts) -> String {
    match (texts, row.kind.as_str()) {
        (Texts::Classes, "task_failed" | "node_avoided") => Fields::of(row).name,
        (Texts::Classes, "limit_changed") => String::new(),
        _ => row.detail.clone(),
    }
}

/// Removes the keys of limits, the names of clients and the errors from a status, unless all texts are told.
pub(crate) fn hide_keys(status: &mut StatusResponse, texts: Texts) {
    if matches!(texts, Texts::Classes) {
        status.avoided_nodes.iter_mut().for_each(|one| one.error.clear());
        status.paused_workflows.iter_mut().for_each(|one| one.difference.clear());
        (1..).zip(&mut status.clients).for_each(|(at, one)| one.name = format!("client {at}"));
        for one in &mut status.conditions {
            if one.is(ConditionKind::ClientCertificate) || one.is(ConditionKind::Code) {
                let subject = std::mem::take(&mut one.subject);
                one.text = one.text.replace(&format!("{subject:?}"), "(hidden)");
            }
        }
    }
    let limits = status.limits.iter_mut().filter_map(|known| known.limit.as_mut());
    for (number, limit) in (1..).zip(limits).filter(|_| texts < Texts::All) {
        limit.key = format!("limit {number}");
    }
}

/// The id in the usual form of a UUID.
pub(crate) fn task_id(text: &str) -> Option<TaskId> {
    let id = Uuid::try_parse(text).ok().filter(|_| text.len() == Hyphenated::LENGTH)?;
    Some(TaskId(id.as_u128()))
}

// --- waiting tasks -------------------------------------------------------------------------------

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Waiting {
    pub oldest_s: f64,
    /// All waiting tasks were looked at.
    all: bool,
    pub kinds: Vec<WaitingKind>,
}

/// The waiting tasks of one function, with the explanation of one of them.
#[derive(Serialize, Deserialize)]
pub(super) struct WaitingKind {
    pub function: String,
    pub kind: String,
    pub sentence: String,
    pub lacks_function: bool,
    pub waited_s: f64,
    pub count: u64,
    pub task_id: String,
}

/// What the oldest waiting task of each function waits for.
async fn waiting(client: &Client, texts: Texts, timeout: Duration) -> Result<Waiting> {
    let listed = client.tasks(Some(TaskState::Pending), WAITING, timeout).await?.tasks;
    let mut functions: Vec<(&str, Vec<&TaskInfo>)> = Vec::new();
    for task in &listed {
        let name = task.function_name.as_str();
        match functions.iter_mut().find(|(known, _)| *known == name) {
            Some((_, tasks)) => tasks.push(task),
            None => functions.push((name, vec![task])),
        }
    }
    let (mut told, mut asked, mut oldest_s) = (Vec::new(), 0, 0.0_f64);
    for (function, tasks) in &functions {
        // The first may have been given to a node since.
        let some = [tasks.first(), tasks.get(tasks.len() / 2), tasks.last()];
        for task in some.into_iter().flatten() {
            let Some(id) = TaskId::from_bytes(&task.task_id) else { continue };
            if asked >= EXPLAINED {
                break;
            }
            asked += 1;
            let mut why = client.explain(id, timeout).await?;
            if !FOR_A_NODE.contains(&why.kind.as_str()) {
                continue;
            }
            hide(&mut why, texts);
            let Explanation { kind, sentence, facts, .. } = Explanation::of(&why);
            let fact = |name: &str| facts.get(name).and_then(Value::as_f64).unwrap_or(0.0);
            oldest_s = oldest_s.max(fact("oldest_s"));
            let members = fact("members");
            told.push(WaitingKind {
                function: function.to_string(),
                kind,
                sentence,
                lacks_function: members > 0.0 && fact("without_function") >= members,
                waited_s: fact("waited_s"),
                count: tasks.len() as u64,
                task_id: id.to_string(),
            });
            break;
        }
    }
    Ok(Waiting { oldest_s, all: listed.len() < WAITING as usize, kinds: told })
}

#[cfg(test)]
mod tests {
    use super::*;
    use hustings_core::proto as pb;

    #[test]
    fn numbers_and_ids_do_not_tell_errors_apart() {
        let check = |error: &str, expected: &str| assert_eq!(alike(error), expected, "{error}");
        check("ValueError: row 17 of 1200", "ValueError: row 0 of 0");
        check("KeyError: 'a7f3c01b9e'", "KeyError: '0'");
        check("no deadbeef0", "no 0");
        check("xdeadbeef is part of a word", "xdeadbeef is part of a word");
        check("deadbeefs, decade", "deadbeefs, decade");
        check("größer als 3 µs", "größer als 0 µs");
        check("", "");
    }

    fn failed_task() -> FailedTask {
        let failure = pb::Failure {
            type_name: "builtins.ValueError".to_owned(),
            message: "the token is hunter2".to_owned(),
            traceback: "hunter2".to_owned(),
            ..Default::default()
        };
        FailedTask {
            task: Some(pb::TaskSpec {
                function_name: "resize".to_owned(),
                key: "hunter2".to_owned(),
                text_id: "hunter2".to_owned(),
                limit: Some(Box::new(pb::Limit { key: "hunter2".into(), ..Default::default() })),
                ..Default::default()
            }),
            outcome: Some(pb::Outcome {
                result: Some(outcome::Result::Failure(failure)),
                output: Bytes::from_static(b"hunter2"),
                ..Default::default()
            }),
            node_name: "n1".to_owned(),
            client: "hunter2".to_owned(),
            error: "ValueError: the token is hunter2".to_owned(),
            ..Default::default()
        }
    }

    #[test]
    fn where_texts_are_not_told_a_failure_is_its_class() {
        let task = failed_task();
        assert!(whole(&task, Texts::All).to_string().matches("hunter2").count() >= 4);
        let told = whole(&task, Texts::Classes);
        assert!(!told.to_string().contains("hunter2"), "{told}");
        assert_eq!(told["error"], "ValueError");
        let words = |text: &str| vec![text.to_owned()];
        assert!(matches(&task, &words("hunter2"), Texts::All));
        assert!(
            !matches(&task, &words("hunter2"), Texts::Classes),
            "a search tells nothing either"
        );
        assert!(matches(&task, &["valueerror".to_owned(), "n1".to_owned()], Texts::Classes));
    }

    #[test]
    fn where_texts_are_not_told_clients_are_numbered() {
        let clients = vec![pb::ClientStatus { name: "hunter2".into(), ..Default::default() }];
        let mut status = StatusResponse { clients, ..Default::default() };
        for (texts, name) in [(Texts::All, "hunter2"), (Texts::Classes, "client 1")] {
            hide_keys(&mut status, texts);
            assert_eq!(status.clients[0].name, name);
        }
    }

    #[test]
    fn explanations_without_texts_end_before_them() {
        let why = |kind: &str, sentence: &str| {
            let (kind, sentence) = (kind.to_owned(), sentence.to_owned());
            let mut why = ExplainResponse { kind, sentence, ..Default::default() };
            hide(&mut why, Texts::Classes);
            why.sentence
        };
        let told = why("finished", "failed on n1 3.2 s ago, after 1 attempt: ValueError: secret");
        assert_eq!(told, "failed on n1 3.2 s ago, after 1 attempt");
        let told = why("no_node", "no node can take it: 1 could not load it; n1: OSError: secret");
        assert_eq!(told, "no node can take it: 1 could not load it");
        assert_eq!(why("full", "all 3 are full: queue 2"), "all 3 are full: queue 2");
        let row = |kind: &str| Record {
            kind: kind.to_owned(),
            detail: "resize key=secret on n1: ValueError: secret".to_owned(),
            ..Default::default()
        };
        assert_eq!(detail(&row("task_failed"), Texts::Classes), "resize");
        assert_eq!(detail(&row("task_failed"), Texts::All), row("").detail);
    }
}
