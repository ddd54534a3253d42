//! Checks that a retry does not go back to a node on which it has failed, by assignment or by a steal.
//!
//! It may after a wait, or if no other node is left. The leader's own node is never silent, so it is left for every
//! task that has not failed there. A task with a limit need not wait if its function has succeeded on that node.

use super::deploys;
use crate::invariants::LogEntry;
use hustings_core::ids::{NodeId, TaskId};
use hustings_core::messages::{Change, RequeueReason};
use hustings_core::task::Outcome;
use std::collections::{BTreeMap, BTreeSet};

/// Less than the shortest wait of a retry for other nodes.
const AVOIDED_MS: u64 = 5_000;

#[derive(Default)]
pub(super) struct Retries {
    /// For each task, the nodes of its ended attempts, and until when it must avoid each.
    ended: BTreeMap<TaskId, BTreeMap<NodeId, u64>>,
    /// The functions of unfinished tasks that were assigned.
    functions: BTreeMap<TaskId, String>,
    succeeded: BTreeSet<(String, NodeId)>,
}

impl Retries {
    /// `leader` is `None` if the node that wrote the entry is not known, or takes no tasks of some function.
    pub(super) fn read(&mut self, entry: &LogEntry<'_>, leader: Option<NodeId>) -> Vec<String> {
        let (now_ms, mut flaws) = (entry.batch.at_ms, Vec::new());
        for change in entry.changes {
            match change {
                Change::Requeued { spec, from, reason, delay, .. } => {
                    // The code of the other nodes may refuse such a call.
                    let must_avoid = *reason == RequeueReason::Failed
                        && spec.timing.deadline_ms == 0
                        && !spec.payload.starts_with(deploys::CALL);
                    let until_ms =
                        if must_avoid { now_ms + delay.as_millis() as u64 + AVOIDED_MS } else { 0 };
                    self.ended.entry(spec.id).or_default().insert(*from, until_ms);
                }
                Change::Assigned { spec, to, .. } => {
                    let name = &spec.function.name;
                    self.functions.insert(spec.id, name.clone());
                    if spec.limit.is_some() && self.succeeded.contains(&(name.clone(), *to)) {
                        continue;
                    }
                    let Some(ended) = self.ended.get(&spec.id) else { continue };
                    let is_one_left = leader.is_some_and(|leader| !ended.contains_key(&leader));
                    if is_one_left && ended.get(to).is_some_and(|until_ms| now_ms < *until_ms) {
                        flaws
                            .push(format!("{} returns to {to}, where it has just failed", spec.id));
                    }
                }
                Change::Finished { finished, .. } => {
                    self.ended.remove(&finished.task);
                    if let (Some(name), Outcome::Value(_)) =
                        (self.functions.remove(&finished.task), &finished.outcome)
                    {
                        self.succeeded.insert((name, finished.node));
                    }
                }
                _ => {}
            }
        }
        flaws
    }
}
