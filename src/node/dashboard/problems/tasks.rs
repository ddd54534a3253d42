//! The problems of tasks.

use super::{Kind, Problem, capitalized, names, now, plural};
use crate::client::json::Status;
use crate::dashboard::trouble::{FailedGroup, Trouble, WaitingKind};
use hustings_core::config::did_you_mean;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Failures are present ones for so long, and then earlier ones until `FORGOTTEN_S`.
const PRESENT_S: f64 = 120.0;
const FORGOTTEN_S: f64 = 86_400.0;
/// A longer wait for a free slot is a problem.
const LATE_S: f64 = 300.0;
/// So many tasks are retried by their ids.
const FEW: usize = 3;

pub(super) fn find(status: &Status, trouble: &Trouble, has_tls: bool) -> Vec<Problem> {
    let mut found = failures(&trouble.failed.groups);
    let unloaded = Vec::from_iter(status.avoided_nodes.iter().filter(|it| it.cannot_load));
    let mut by_error = BTreeMap::<&str, [BTreeSet<&str>; 2]>::new();
    for one in &unloaded {
        let [nodes, functions] = by_error.entry(&one.error).or_default();
        nodes.insert(&one.node);
        functions.insert(&one.function);
    }
    for (error, [nodes, functions]) in by_error {
        let error = if error.is_empty() { json!(".") } else { json!([": ", { "quote": error }]) };
        let parts = json!([names(nodes), " cannot load ", names(functions), error]);
        let advice = "Fix the code there. Its tasks wait, or run on other nodes.";
        found.push(Problem::new(Kind::NotLoaded, parts, advice));
    }
    let (waiting, oldest_s) = (&trouble.waiting.kinds, trouble.waiting.oldest_s);
    let new_node = |task: &WaitingKind| new_node(status, &task.function).filter(|_| !has_tls);
    for task in waiting.iter().filter(|it| unloaded.iter().all(|one| one.function != it.function)) {
        if ["infeasible", "no_node", "out_of_reach"].contains(&task.kind.as_str()) {
            found.push(unplaceable(task, new_node(task)));
        }
    }
    if let Some(task) = waiting.iter().find(|task| task.kind == "full" && oldest_s > LATE_S) {
        let alive = status.members.iter().filter(|it| it.alive);
        let slots = plural(alive.map(|it| u64::from(it.node.slots)).sum(), "slot");
        let rest = format!(" more tasks came than {slots} could run.");
        let parts = json!(["The queue is long: since ", { "at": now() - oldest_s }, rest]);
        let advice = "It empties by itself when fewer come. To have it go faster, add a node:";
        let command = new_node(task);
        found.push(Problem { command, ..Problem::new(Kind::Backlog, parts, advice) });
    }
    for (function, runs) in &status.paused_workflows {
        let who = json!([plural(runs.tasks, "run"), " of ", { "quote": function }]);
        let parts = json!(["The code does not fit the journal of ", who, "."]);
        let problem = Problem::new(Kind::Paused, parts, "The difference:");
        found.push(problem.with_command("show", runs.task_id.as_deref()));
    }
    for wait in &trouble.summary.waits {
        // A signal may well come before its wait, so only a similar name counts.
        let (signal, unread) = (wait.signal.as_str(), wait.unread.as_str());
        if !unread.is_empty() && !did_you_mean(unread, [signal].into_iter()).is_empty() {
            let [signal, unread] = [signal, unread].map(|it| json!({ "quote": format!("{it:?}") }));
            let who = who_waits(wait.count, &wait.function);
            let parts = json!([who, " for the signal ", signal, ", and got ", unread, "."]);
            let problem = Problem::new(Kind::UnreadSignal, parts, "One name may be misspelt:");
            found.push(problem.with_command("show", wait.task_id.as_deref()));
        }
    }
    let retried = trouble.summary.functions.iter().filter(|it| it.retrying > 0);
    if let Some(most) = retried.max_by_key(|it| it.retrying) {
        let who = tasks_of(most.retrying, &most.function);
        let parts = json!(["Retrying ", who, " after ", { "quote": most.last_error }]);
        let problem = Problem::new(Kind::Retrying, parts, "One of them:");
        found.push(problem.with_command("show", most.retrying_task.as_deref()));
    }
    found
}

fn tasks_of(count: u64, function: &str) -> Value {
    json!([plural(count, "task"), " of ", { "quote": function }])
}

fn who_waits(count: u64, function: &str) -> Value {
    json!([tasks_of(count, function), if count == 1 { " waits" } else { " wait" }])
}

fn unplaceable(task: &WaitingKind, new_node: Option<Vec<String>>) -> Problem {
    // The rest of such a sentence lists what nodes have instead.
    let sentence = task.sentence.replace("?; ", "? ");
    let (why, details) = match sentence.split_once("; ") {
        Some((why, rest)) => (why, capitalized(format!("{rest}. "))),
        None => (&*sentence, String::new()),
    };
    let (at, end) = (now() - task.waited_s, if why.ends_with('?') { "" } else { "." });
    let who = who_waits(task.count, &task.function);
    let parts = json!([who, " since ", { "at": at }, ": ", { "quote": why }, end]);
    let problem = |advice| Problem::new(Kind::Unplaceable, parts, details + advice);
    match new_node.filter(|_| task.lacks_function) {
        None => {
            problem("What happened to the first of them:").with_command("why", Some(&task.task_id))
        }
        command => Problem {
            command,
            ..problem("Start a node that has it, where its module can be imported:")
        },
    }
}

/// The command that starts one more node with a function, on the reader's machine.
fn new_node(status: &Status, function: &str) -> Option<Vec<String>> {
    let is_path = function.starts_with(char::is_alphabetic)
        && function.chars().all(|it| it.is_ascii_alphanumeric() || "._".contains(it));
    let leader = status.members.iter().find(|it| it.node.id == status.leader_node)?;
    let mut words = vec!["node", "--listen", "127.0.0.1:0", "--join", leader.node.address.as_str()];
    match function.rsplit_once('.').filter(|_| is_path) {
        Some((module, _)) => words.extend(["--tasks", module]),
        None => words.push(status.allow_pickle.then_some("--allow-pickle")?),
    }
    Some(words.into_iter().map(str::to_owned).collect())
}

fn failures(groups: &[FailedGroup]) -> Vec<Problem> {
    let due = groups.iter().filter(|group| group.due > 0 && now() - group.last < FORGOTTEN_S);
    let (present, earlier): (Vec<_>, Vec<_>) = due.partition(|it| now() - it.last < PRESENT_S);
    let problem = |kind, group: &FailedGroup, when: Value, others: usize| {
        let (advice, command) = retry(group);
        let more = match others {
            0 => String::new(),
            _ => format!("hustings failed lists {} more. ", plural(others as u64, "kind")),
        };
        let parts = json!([when, ": ", { "quote": group.error }]);
        Problem { command, ..Problem::new(kind, parts, more + &advice) }
    };
    let present = present.split_first().map(|(it, others)| {
        let when = json!([{ "quote": it.function }, " fails since ", { "at": it.first }]);
        problem(Kind::Failing, it, when, others.len())
    });
    let earlier = earlier.split_first().map(|(it, others)| {
        let who = tasks_of(it.due as u64, &it.function);
        let when = json!([who, " failed, the last at ", { "at": it.last }]);
        problem(Kind::Failed, it, when, others.len())
    });
    present.into_iter().chain(earlier).collect()
}

const NO_ARGUMENTS: &str = "The arguments are not kept (keep_arguments, limits.argument_bytes). When the cause is \
                            fixed, submit the work again from its script.";

/// The advice and the command that run a group of failed tasks again: few by their ids, many by their function.
pub(in crate::dashboard) fn retry(group: &FailedGroup) -> (String, Option<Vec<String>>) {
    let (due, retryable) = (group.due, group.retryable);
    let tasks = group.tasks.iter().filter(|it| !it.retried && !it.handled && it.has_arguments);
    let mut words: Vec<String> = tasks.filter_map(|task| task.task_id.clone()).collect();
    let is_by_name = retryable > FEW || words.len() < retryable;
    if is_by_name {
        words = vec![format!("--name={}", group.function)];
    }
    words.insert(0, "retry".to_owned());
    let which = match due {
        0 => return Default::default(),
        _ if retryable == 0 => return (NO_ARGUMENTS.to_owned(), None),
        _ if is_by_name && !group.alone => "all failed tasks of that function",
        _ if retryable < due => "those whose arguments are kept",
        1 => "it",
        _ => "them",
    };
    (format!("When the cause is fixed, run {which} again:"), Some(words))
}
