//! The problems of tasks.

use super::{Kind, Problem, list, names, now, number, plural, text};
use hustings_core::config::did_you_mean;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Failures are present ones for so long, and then earlier ones until `FORGOTTEN_S`.
const PRESENT_S: f64 = 120.0;
const FORGOTTEN_S: f64 = 86_400.0;
/// A longer wait for a free slot is a problem.
const LATE_S: f64 = 300.0;
/// So many tasks are retried by their ids.
const FEW: f64 = 3.0;

/// `trouble` is the answer to that question, or null.
pub(super) fn find(status: &Value, trouble: &Value, has_tls: bool) -> Vec<Problem> {
    let mut found = failures(list(&trouble["failed"]["groups"]));
    let unloaded: Vec<_> =
        list(&status["avoided_nodes"]).iter().filter(|it| it["cannot_load"] == true).collect();
    let mut by_error = BTreeMap::<&str, [BTreeSet<&str>; 2]>::new();
    for one in &unloaded {
        let [nodes, functions] = by_error.entry(text(&one["error"])).or_default();
        nodes.insert(text(&one["node"]));
        functions.insert(text(&one["function"]));
    }
    for (error, [nodes, functions]) in by_error {
        let error = if error.is_empty() { json!(".") } else { json!([": ", { "quote": error }]) };
        let parts = json!([names(nodes), " cannot load ", names(functions), error]);
        found.push(Problem::new(
            Kind::NotLoaded,
            parts,
            "Fix the code there. Its tasks wait, or run on other nodes.",
        ));
    }
    let waiting = list(&trouble["waiting"]["kinds"]);
    for task in
        waiting.iter().filter(|task| unloaded.iter().all(|it| it["function"] != task["function"]))
    {
        if ["infeasible", "no_node", "out_of_reach"].contains(&text(&task["kind"])) {
            found.push(unplaceable(task, new_node(status, task).filter(|_| !has_tls)));
        }
    }
    let oldest_s = number(&trouble["waiting"]["oldest_s"]);
    if let Some(task) = waiting.iter().find(|task| task["kind"] == "full" && oldest_s > LATE_S) {
        let alive = list(&status["members"]).iter().filter(|it| it["alive"] == true);
        let slots = plural(alive.map(|it| number(&it["slots"])).sum(), "slot");
        let rest = format!(" more tasks came than {slots} could run.");
        let parts = json!(["The queue is long: since ", { "at": now() - oldest_s }, rest]);
        let advice = "It empties by itself when fewer come. To have it go faster, add a node:";
        found.push(Problem {
            command: new_node(status, task).filter(|_| !has_tls),
            ..Problem::new(Kind::Backlog, parts, advice)
        });
    }
    for (function, runs) in status["paused_workflows"].as_object().into_iter().flatten() {
        let who = json!([plural(number(&runs["tasks"]), "run"), " of ", { "quote": function }]);
        let parts = json!(["The code does not fit the journal of ", who, "."]);
        found.push(
            Problem::new(Kind::Paused, parts, "The difference:")
                .with_command(&["show", text(&runs["task_id"])]),
        );
    }
    for wait in list(&trouble["summary"]["waits"]) {
        // A signal may well come before its wait, so only a similar name counts.
        let (signal, unread) = (text(&wait["signal"]), text(&wait["unread"]));
        if !unread.is_empty() && !did_you_mean(unread, [signal].into_iter()).is_empty() {
            let [signal, unread] = [signal, unread].map(|it| json!({ "quote": format!("{it:?}") }));
            let parts =
                json!([who_waits(wait), " for the signal ", signal, ", and got ", unread, "."]);
            found.push(
                Problem::new(Kind::UnreadSignal, parts, "One name may be misspelt:")
                    .with_command(&["show", text(&wait["task_id"])]),
            );
        }
    }
    let functions = list(&trouble["summary"]["functions"]).iter();
    let retried = functions.filter(|it| number(&it["retrying"]) > 0.0);
    found.extend(retried.max_by_key(|it| it["retrying"].as_u64()).map(|it| {
        let who =
            json!([plural(number(&it["retrying"]), "task"), " of ", { "quote": it["function"] }]);
        let parts = json!(["Retrying ", who, " after ", { "quote": it["last_error"] }]);
        Problem::new(Kind::Retrying, parts, "One of them:")
            .with_command(&["show", text(&it["retrying_task"])])
    }));
    found
}

fn who_waits(tasks: &Value) -> Value {
    let count = number(&tasks["count"]);
    let verb = if count == 1.0 { " waits" } else { " wait" };
    json!([plural(count, "task"), " of ", { "quote": tasks["function"] }, verb])
}

fn unplaceable(task: &Value, new_node: Option<Vec<String>>) -> Problem {
    // The rest of such a sentence lists what nodes have instead.
    let sentence = text(&task["sentence"]).replace("?; ", "? ");
    let (why, mut details) = sentence
        .split_once("; ")
        .map_or((&*sentence, String::new()), |(why, rest)| (why, format!("{rest}. ")));
    details.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
    let (at, end) = (now() - number(&task["waited_s"]), if why.ends_with('?') { "" } else { "." });
    let parts = json!([who_waits(task), " since ", { "at": at }, ": ", { "quote": why }, end]);
    let problem = |advice| Problem::new(Kind::Unplaceable, parts, details + advice);
    match new_node.filter(|_| task["lacks_function"] == true) {
        None => problem("What happened to the first of them:")
            .with_command(&["why", text(&task["task_id"])]),
        command => Problem {
            command,
            ..problem("Start a node that has it, where its module can be imported:")
        },
    }
}

/// The command that starts one more node with the function of a task, on the reader's machine.
fn new_node(status: &Value, task: &Value) -> Option<Vec<String>> {
    let function = text(&task["function"]);
    let is_path = function.starts_with(char::is_alphabetic)
        && function.chars().all(|it| it.is_ascii_alphanumeric() || "._".contains(it));
    let leader = list(&status["members"]).iter().find(|it| it["id"] == status["leader_node"])?;
    let mut words = vec!["node", "--listen", "127.0.0.1:0", "--join", text(&leader["address"])];
    match function.rsplit_once('.').filter(|_| is_path) {
        Some((module, _)) => words.extend(["--tasks", module]),
        None => words.push((status["allow_pickle"] == true).then_some("--allow-pickle")?),
    }
    Some(words.into_iter().map(str::to_owned).collect())
}

fn failures(groups: &[Value]) -> Vec<Problem> {
    let age = |group: &Value| now() - number(&group["last"]);
    let due = groups.iter().filter(|group| number(&group["due"]) > 0.0 && age(group) < FORGOTTEN_S);
    let (present, earlier): (Vec<_>, Vec<_>) = due.partition(|group| age(group) < PRESENT_S);
    let problem = |kind, group: &Value, when: Value, others: usize| {
        let (advice, command) = retry(group);
        let more = if others > 0 {
            format!("hustings failed lists {} more. ", plural(others as f64, "kind"))
        } else {
            String::new()
        };
        Problem {
            command,
            ..Problem::new(kind, json!([when, ": ", { "quote": group["error"] }]), more + &advice)
        }
    };
    let present = present.split_first().map(|(it, others)| {
        let when = json!([{ "quote": it["function"] }, " fails since ", { "at": it["first"] }]);
        problem(Kind::Failing, it, when, others.len())
    });
    let earlier = earlier.split_first().map(|(it, others)| {
        let who = json!([plural(number(&it["due"]), "task"), " of ", { "quote": it["function"] }]);
        let when = json!([who, " failed, the last at ", { "at": it["last"] }]);
        problem(Kind::Failed, it, when, others.len())
    });
    present.into_iter().chain(earlier).collect()
}

const NO_ARGUMENTS: &str = "The arguments are not kept (keep_arguments, limits.argument_bytes). When the cause is \
                            fixed, submit the work again from its script.";

/// The advice and the command that run a group of failed tasks again: few by their ids, many by their function.
fn retry(group: &Value) -> (String, Option<Vec<String>>) {
    let (due, retryable) = (number(&group["due"]), number(&group["retryable"]));
    let tasks = list(&group["tasks"]).iter().filter(|task| {
        task["retried"] != true && task["handled"] != true && task["has_arguments"] == true
    });
    let mut words: Vec<String> = tasks.map(|task| text(&task["task_id"]).to_owned()).collect();
    let is_by_name = retryable > FEW || (words.len() as f64) < retryable;
    if is_by_name {
        words = vec![format!("--name={}", text(&group["function"]))];
    }
    // Without `--resume`, finished steps would run again.
    words.splice(..0, ["retry", "--resume"].map(str::to_owned));
    let which = match due {
        0.0 => return Default::default(),
        _ if retryable == 0.0 => return (NO_ARGUMENTS.to_owned(), None),
        _ if is_by_name && group["alone"] != true => "all failed tasks of that function",
        _ if retryable < due => "those whose arguments are kept",
        1.0 => "it",
        _ => "them",
    };
    (format!("When the cause is fixed, run {which} again:"), Some(words))
}

/// Adds `advice` and `command` to a group of failed tasks.
pub(in crate::dashboard) fn with_retry(mut group: Value) -> Value {
    let (advice, command) = retry(&group);
    (group["advice"], group["command"]) = (json!(advice), json!(command));
    group
}
