//! G9: without a fault, a task starts only if no attempt of it runs and none has finished it; copies of slow attempts
//! are allowed. Even with faults, no attempt starts twice. Without a fault, a task that is cancelled without `kill`
//! neither runs then nor starts later.

use super::{Fact, LogEntry, Promise, TaskFact};
use hustings_core::ids::{FencingToken, NodeId, TaskId};
use hustings_core::messages::{Change, RequeueReason};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long after a fault a second start is allowed: enough for the longest task and for noticing the fault.
const EXCUSED: Duration = Duration::from_secs(30);

/// Running attempts, finished tasks and the last fault.
#[derive(Default)]
pub(crate) struct Starts {
    running: BTreeMap<TaskId, FencingToken>,
    done: BTreeSet<TaskId>,
    begun: BTreeMap<(TaskId, FencingToken), NodeId>,
    copies: BTreeSet<(TaskId, FencingToken)>,
    /// Attempts that a fault has taken with their node. The next one may wait in the queue for any time.
    lost: BTreeSet<(TaskId, FencingToken)>,
    excused_until: Duration,
    /// Time of the last fact.
    now: Duration,
}

impl Promise for Starts {
    fn look(&mut self, at: Duration, fact: &Fact) -> Option<String> {
        self.now = at;
        let Fact::Task(fact) = fact else { return None };
        match *fact {
            TaskFact::Faulted => {
                self.excused_until = at + EXCUSED;
                // After a fault it may remain unknown which attempts ran.
                self.running.clear();
            }
            TaskFact::Began { node, task, token } => {
                let first = self.begun.insert((task, token), node);
                let copy = self.copies.contains(&(task, token));
                let before = if copy { None } else { self.running.insert(task, token) };
                if let Some(first) = first {
                    let text = format!("attempt {} of {task} begins on {node}", token.0);
                    return Some(format!("{text}, and began on {first}"));
                }
                if copy || at < self.excused_until {
                    return None;
                }
                if let Some(before) = before {
                    let text = format!("{} of {task} begins while {} runs", token.0, before.0);
                    return Some(format!("attempt {text}, and nothing was wrong"));
                }
                return self
                    .done
                    .contains(&task)
                    .then(|| format!("attempt {} of {task} begins after it was done", token.0));
            }
            TaskFact::Assigned { task, token, copy: true, .. } => {
                self.copies.insert((task, token));
            }
            TaskFact::Ended { task, token, done } => {
                if self.running.get(&task) == Some(&token) {
                    self.running.remove(&task);
                }
                if done && !self.lost.contains(&(task, token)) {
                    self.done.insert(task);
                }
            }
            TaskFact::CancelConfirmed { task, kill: false } => {
                let ran = !self.done.insert(task) || self.running.contains_key(&task);
                return (ran && at >= self.excused_until)
                    .then(|| format!("{task} is cancelled without kill, and had started"));
            }
            _ => {}
        }
        None
    }

    fn read(&mut self, entry: &LogEntry<'_>) -> Option<String> {
        for change in entry.changes.iter().filter(|_| self.now < self.excused_until) {
            if let Change::Requeued { spec, token, reason: RequeueReason::NodeLost, .. } = change {
                self.lost.insert((spec.id, *token));
                self.done.remove(&spec.id);
            }
        }
        None
    }
}
