//! Checks a history of tasks, like Jepsen's checker of the same name: every accepted task finishes with one outcome,
//! and nothing finishes that was not submitted. A pure function, independent of the simulation.
//!
//! A history is a list of rows in order of time. In a file, each line is one JSON object:
//!
//! ```text
//!   {"at_us": 1200, "kind": "submitted", "task": "018f...", "client": "c1"}
//!   {"at_us": 1900, "kind": "accepted",  "task": "018f...", "client": "c1"}
//!   {"at_us": 2400, "kind": "started",   "task": "018f...", "node": "n2", "token": 786433}
//!   {"at_us": 9000, "kind": "ended",     "task": "018f...", "node": "n2", "token": 786433}
//!   {"at_us": 9900, "kind": "outcome",   "task": "018f...", "client": "c1", "outcome": "value:786433"}
//! ```
//!
//! | kind | seen by | meaning |
//! |---|---|---|
//! | `submitted` | client | it sent the task, possibly again |
//! | `accepted` | client | it was told that a majority stores the task |
//! | `refused` | client | this submission was finally refused |
//! | `unknown` | client | it will never learn the result of this submission |
//! | `started`, `ended` | node | an attempt started or ended there; `token` identifies the attempt |
//! | `outcome` | client or node | it received or committed this outcome; `token` is that of the attempt |
//! | `cancelled` | client | it asked to cancel the task |
//!
//! A history is *whole* if it continues until every accepted task had time to finish. Only then can a task count as
//! lost.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

/// The kind of a row; see the table above.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr, strum::EnumString,
)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Kind {
    Submitted,
    Accepted,
    Refused,
    Unknown,
    Started,
    Ended,
    Outcome,
    Cancelled,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Row<Task, Who> {
    /// Microseconds since the start.
    pub at_us: u64,
    pub kind: Kind,
    pub task: Task,
    /// The client or node that saw the event.
    pub who: Who,
    /// True if `who` is a client.
    pub client: bool,
    /// Token of the attempt; 0: none.
    pub token: u64,
    /// The outcome in one word; empty: none.
    pub outcome: String,
}

/// An error in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Flaw {
    /// An accepted task never finished.
    Lost,
    /// One attempt started on two nodes.
    Double,
    /// Something has no cause: a task was accepted, started or finished without being submitted, an outcome came from
    /// an attempt that never started, or a task was cancelled without a request.
    Invented,
    /// A task has two different outcomes.
    Contradicting,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    pub flaw: Flaw,
    pub task: String,
    pub problem: String,
}

/// The result of the check.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Verdict {
    /// Number of submitted tasks.
    pub submitted: u64,
    /// Number of accepted tasks.
    pub accepted: u64,
    /// Number of tasks with an outcome.
    pub outcomes: u64,
    pub attempts: u64,
    /// All errors, sorted by task.
    pub findings: Vec<Finding>,
}

impl Verdict {
    /// Number of tasks with this error.
    pub fn count(&self, flaw: Flaw) -> u64 {
        self.findings.iter().filter(|finding| finding.flaw == flaw).count() as u64
    }
}

#[derive(Default)]
struct Seen<'r, Who> {
    submitted: bool,
    accepted: Option<u64>,
    cancelled: bool,
    /// The nodes on which each attempt started.
    starts: BTreeMap<u64, Vec<&'r Who>>,
    outcomes: BTreeSet<String>,
    /// The first event that happened before its cause.
    early: Option<&'static str>,
    unstarted: Option<u64>,
    uncancelled: bool,
}

impl<'r, Who: Ord> Seen<'r, Who> {
    fn take<Task>(&mut self, row: &'r Row<Task, Who>) {
        if !self.submitted && !matches!(row.kind, Kind::Submitted | Kind::Cancelled) {
            self.early.get_or_insert(row.kind.into_str());
        }
        match row.kind {
            Kind::Submitted => self.submitted = true,
            Kind::Accepted => {
                self.accepted.get_or_insert(row.at_us);
            }
            Kind::Cancelled => self.cancelled = true,
            Kind::Started => self.starts.entry(row.token).or_default().push(&row.who),
            Kind::Outcome => {
                if row.token != 0 && !self.starts.contains_key(&row.token) {
                    self.unstarted.get_or_insert(row.token);
                }
                self.uncancelled |= row.outcome == "cancelled" && !self.cancelled;
                self.outcomes.insert(row.outcome.clone());
            }
            Kind::Refused | Kind::Unknown | Kind::Ended => {}
        }
    }

    fn flaws(&self, whole: bool) -> Vec<(Flaw, String)> {
        let mut flaws = Vec::new();
        if let (Some(at), true, true) = (self.accepted, self.outcomes.is_empty(), whole) {
            flaws.push((Flaw::Lost, format!("accepted at {at} us, and it has no outcome")));
        }
        if let Some((token, nodes)) = self.starts.iter().find(|(_, nodes)| nodes.len() > 1) {
            let distinct = nodes.iter().collect::<BTreeSet<_>>().len();
            let problem =
                format!("attempt {token} began {} times, at {distinct} nodes", nodes.len());
            flaws.push((Flaw::Double, problem));
        }
        if let Some(kind) = self.early {
            flaws.push((Flaw::Invented, format!("{kind} before anybody submitted it")));
        }
        if let Some(token) = self.unstarted {
            flaws.push((Flaw::Invented, format!("an outcome of attempt {token}, not begun")));
        }
        if self.uncancelled {
            flaws.push((Flaw::Invented, "cancelled, and nobody had asked".to_owned()));
        }
        if self.outcomes.len() > 1 {
            flaws.push((Flaw::Contradicting, format!("outcomes {:?}", self.outcomes)));
        }
        flaws
    }
}

/// Checks `rows`, which must be in order of time. `whole`: every accepted task had time to finish.
pub fn judge<'r, Task, Who>(
    rows: impl IntoIterator<Item = &'r Row<Task, Who>>,
    whole: bool,
) -> Verdict
where
    Task: Ord + Display + 'r,
    Who: Default + Ord + 'r,
{
    let mut tasks: BTreeMap<&Task, Seen<'r, Who>> = BTreeMap::new();
    for row in rows {
        tasks.entry(&row.task).or_default().take(row);
    }
    let mut verdict = Verdict::default();
    for (task, seen) in &tasks {
        verdict.submitted += u64::from(seen.submitted);
        verdict.accepted += u64::from(seen.accepted.is_some());
        verdict.outcomes += u64::from(!seen.outcomes.is_empty());
        verdict.attempts += seen.starts.values().map(Vec::len).sum::<usize>() as u64;
        verdict.findings.extend(seen.flaws(whole).into_iter().map(|(flaw, problem)| Finding {
            flaw,
            task: task.to_string(),
            problem,
        }));
    }
    verdict
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.flaw.into_str(), self.task, self.problem)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line is a row of task `t`: `kind who [token] [outcome]`.
    fn check(history: &str, whole: bool, expected: &[Flaw]) {
        let row = |(n, line): (usize, &str)| {
            let mut parts = line.split_whitespace();
            let kind = parts.next().unwrap().parse::<Kind>().unwrap();
            let who = parts.next().unwrap().to_owned();
            let rest: Vec<&str> = parts.collect();
            let token = rest.first().and_then(|t| t.parse().ok()).unwrap_or(0);
            let outcome = rest.last().filter(|o| o.parse::<u64>().is_err());
            let outcome = outcome.map_or_else(String::new, |o| (*o).to_owned());
            let client = who.starts_with('c');
            Row { at_us: n as u64, kind, task: "t", who, client, token, outcome }
        };
        let rows: Vec<_> = history.trim().lines().map(str::trim).enumerate().map(row).collect();
        let found: Vec<Flaw> = judge(&rows, whole).findings.iter().map(|f| f.flaw).collect();
        assert_eq!(found, expected, "{history}");
    }

    #[test]
    fn a_task_that_comes_out_once_is_well_whatever_was_repeated() {
        check(
            "submitted c1\n unknown c1\n submitted c1\n accepted c1\n started n1 5\n started n2 6\n ended n2 6
             outcome n1 6 value:6\n outcome n2 6 value:6\n outcome c1 value:6\n outcome c2 value:6",
            true,
            &[],
        );
        check("submitted c1\n refused c1\n submitted c1\n unknown c1", true, &[]);
        check("submitted c1\n accepted c1\n cancelled c2\n outcome c1 cancelled", true, &[]);
    }

    #[test]
    fn what_was_accepted_and_did_not_come_out_is_lost_once_the_history_is_whole() {
        check("submitted c1\n accepted c1\n started n1 5", true, &[Flaw::Lost]);
        check("submitted c1\n accepted c1\n started n1 5", false, &[]);
        check("submitted c1\n unknown c1\n started n1 5", true, &[]);
    }

    #[test]
    fn an_attempt_that_began_twice_is_double_and_two_words_contradict() {
        check("submitted c1\n started n1 5\n started n2 5", true, &[Flaw::Double]);
        check("submitted c1\n started n1 5\n started n1 5", true, &[Flaw::Double]);
        check(
            "submitted c1\n started n1 5\n started n2 6\n outcome c1 5 value:5\n outcome n1 6 value:6",
            true,
            &[Flaw::Contradicting],
        );
    }

    #[test]
    fn what_nobody_put_in_is_invented() {
        check("accepted c1\n submitted c1\n outcome c1 lost", true, &[Flaw::Invented]);
        check("submitted c1\n outcome c1 7 value:7", true, &[Flaw::Invented]);
        check("submitted c1\n outcome c1 cancelled\n cancelled c1", true, &[Flaw::Invented]);
    }
}
