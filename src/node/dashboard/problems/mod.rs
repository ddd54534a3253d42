//! Finds what is wrong with a cluster, for the page and for `hustings status`.

mod history;
mod nodes;
mod tasks;

pub(super) use tasks::retry;

use super::trouble::Trouble;
use crate::client::json::{Condition, Event, Status};
use crate::clock::Clock;
use history::History;
use serde_json::{Value, json};

/// An answer about tasks that is older says nothing about the present.
const STALE_S: f64 = 15.0;

/// The kinds of problems, the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
enum Kind {
    MissingFounders,
    NoMajority,
    NoLeader,
    Disk,
    ExternalStore,
    LastMajority,
    CutOff,
    /// A severe condition.
    Stopped,
    NotLoaded,
    Failing,
    Unplaceable,
    Paused,
    Backlog,
    NodeGone,
    /// Any other condition.
    Ahead,
    UnreadSignal,
    Retrying,
    Failed,
}

struct Problem {
    kind: Kind,
    /// The kind that readers see.
    name: String,
    /// The parts of a sentence: text, `{"quote": text of users}` and `{"at": seconds since 1970}`, also in lists.
    parts: Value,
    advice: String,
    /// The words of a command.
    command: Option<Vec<String>>,
    /// `"heal"`, or the members to start. Only the reader knows how that is done.
    remedy: Value,
}

impl Problem {
    fn new(kind: Kind, parts: Value, advice: impl Into<String>) -> Self {
        let name = kind.into_str().to_owned();
        Problem { kind, name, parts, advice: advice.into(), command: None, remedy: Value::Null }
    }

    /// With the command `hustings COMMAND [TASK]`.
    fn with_command(self, command: &str, task: Option<&str>) -> Self {
        let words = [command].into_iter().chain(task).map(str::to_owned);
        Problem { command: Some(words.collect()), ..self }
    }
}

/// The facts about a cluster that one reader has collected.
#[derive(Default)]
pub struct Problems {
    has_tls: bool,
    history: History,
    /// When it last saw a leader.
    led_at: Option<f64>,
    /// The last answer to the question `trouble`, and its time.
    tasks: (Trouble, f64),
}

impl Problems {
    /// The kinds of records that it reads.
    pub const KINDS: [&str; 10] = [
        "became_leader",
        "suspected",
        "false_suspicion",
        "stepped_down",
        "followed",
        "node_started",
        "member_joined",
        "member_lost",
        "storage_failed",
        "fault",
    ];

    pub fn new(has_tls: bool) -> Self {
        Problems { has_tls, ..Default::default() }
    }

    pub fn add_rows(&mut self, rows: impl IntoIterator<Item = Event>) {
        self.history.add(rows);
    }

    pub fn note_tasks(&mut self, trouble: Trouble) {
        self.tasks = (trouble, now());
    }

    /// `problems`, the worst first, and whether they include those of tasks. `apart` names the nodes that the reader
    /// itself has cut off.
    pub fn verdict(&mut self, status: &Status, apart: &[String]) -> Value {
        let has_leader = status.leader_node.is_some();
        self.led_at = has_leader.then(now).or(self.led_at);
        let mut found = nodes::find(status, &self.history, apart, self.led_at);
        for problem in &mut found {
            if self.has_tls && problem.kind == Kind::NoMajority && problem.remedy.is_array() {
                problem.advice += " A voter whose certificate has expired runs, but cannot answer; \
                                   its log says so.";
            }
        }
        found.extend(status.conditions.iter().map(of_condition));
        let knows_tasks = has_leader && now() - self.tasks.1 < STALE_S;
        if has_leader {
            let trouble = if knows_tasks { &self.tasks.0 } else { &Trouble::default() };
            found.extend(tasks::find(status, trouble, self.has_tls));
        }
        found.sort_by_key(|problem| problem.kind);
        let problems = found.into_iter().map(|it| {
            json!({
                "kind": it.name,
                "is_severe": it.kind < Kind::NodeGone,
                "parts": flatten(it.parts),
                "advice": it.advice,
                "command": it.command,
                "remedy": it.remedy,
            })
        });
        json!({ "problems": Vec::from_iter(problems), "knows_tasks": knows_tasks })
    }
}

fn of_condition(condition: &Condition) -> Problem {
    let kind = if condition.is_severe { Kind::Stopped } else { Kind::Ahead };
    let parts = json!([{ "quote": capitalized(condition.text.clone()) }, "."]);
    let problem = match condition.task_id.as_deref() {
        None => Problem::new(kind, parts, ""),
        task => Problem::new(kind, parts, "The task:").with_command("show", task),
    };
    Problem { name: condition.kind.clone(), ..problem }
}

fn capitalized(mut text: String) -> String {
    text.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
    text
}

fn flatten(parts: Value) -> Vec<Value> {
    match parts {
        Value::Array(all) => all.into_iter().flat_map(flatten).collect(),
        Value::Null => Vec::new(),
        part => vec![part],
    }
}

fn now() -> f64 {
    Clock::wall_us() as f64 / 1e6
}

fn plural(count: u64, word: &str) -> String {
    format!("{count} {word}{}", if count == 1 { "" } else { "s" })
}

fn joined(parts: impl IntoIterator<Item = Value>, separator: &str) -> Value {
    parts.into_iter().flat_map(|part| [json!(separator), part]).skip(1).collect()
}

/// The first names, and the number of the others.
fn names<'a>(all: impl IntoIterator<Item = &'a str>) -> Value {
    const NAMED: usize = 5;
    let mut all: Vec<_> = all.into_iter().map(|name| json!({ "quote": name })).collect();
    if all.len() > NAMED {
        let more = all.drain(NAMED..).count();
        all.push(json!(format!("{more} more")));
    }
    joined(all, ", ")
}
