//! Remembers which nodes failed to load a function. Its tasks go to other nodes for a while, and the failure costs them
//! nothing.

use crate::MonotonicTime;
use crate::ids::{FunctionHash, NodeId};
use crate::state::command::{Failure, FunctionRef};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a node is skipped after its first failure. Doubles with each further one, up to [`LONGEST`].
const FIRST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(60);
/// Functions that are remembered. If there are more, all are forgotten and tried again.
const MAX_FUNCTIONS: usize = 10_000;
/// Times of failures that are remembered, in the same way.
const MAX_TIMES: usize = 100_000;
/// Longest text of one failure, in characters.
const MAX_WORDS: usize = 200;

/// The nodes that failed to load one function.
pub(crate) type Failing = BTreeMap<NodeId, Mark>;

#[derive(Clone, Debug)]
pub(crate) struct Mark {
    /// When the node is tried again.
    pub until: MonotonicTime,
    /// The error message.
    pub words: String,
    wait: Duration,
    /// True if the node may be tried again and has not failed since.
    over: bool,
}

impl Mark {
    /// True while the node is skipped.
    pub(crate) fn holds(&self) -> bool {
        !self.over
    }
}

#[derive(Debug, Default)]
pub(crate) struct LoadFailures {
    by_function: BTreeMap<FunctionRef, Failing>,
    /// When each node last failed. It stays when the node is allowed again.
    last: BTreeMap<(FunctionHash, NodeId), MonotonicTime>,
    due: Option<MonotonicTime>,
}

impl LoadFailures {
    pub(crate) fn of(&self, function: &FunctionRef) -> Option<&Failing> {
        // Failures are rare, so the map is usually empty.
        if self.by_function.is_empty() { None } else { self.by_function.get(function) }
    }

    /// True if `node` is skipped for this function.
    pub(crate) fn passes_over(&self, function: &FunctionRef, node: NodeId) -> bool {
        self.of(function).and_then(|failing| failing.get(&node)).is_some_and(Mark::holds)
    }

    /// When `node` last failed to load a function that a client sent.
    pub(crate) fn last(&self, function: &FunctionRef, node: NodeId) -> Option<MonotonicTime> {
        self.last.get(&(function.hash, node)).copied()
    }

    /// Notes that `node` failed to load `function`.
    pub(crate) fn note(
        &mut self,
        now: MonotonicTime,
        function: &FunctionRef,
        node: NodeId,
        why: &Failure,
    ) {
        if self.by_function.len() >= MAX_FUNCTIONS && !self.by_function.contains_key(function) {
            self.by_function.clear();
        }
        if self.last.len() >= MAX_TIMES {
            self.last.clear();
        }
        self.last.insert((function.hash, node), now);
        let failing = self.by_function.entry(function.clone()).or_default();
        let wait = match failing.get(&node) {
            // Attempts that failed at the same time count once.
            Some(mark) if mark.holds() => return,
            Some(mark) => (mark.wait * 2).min(LONGEST),
            None => FIRST,
        };
        let until = now.after(wait);
        let words = format!("{}: {}", why.type_name, why.message);
        let words = words.chars().take(MAX_WORDS).collect();
        failing.insert(node, Mark { until, words, wait, over: false });
        self.due = Some(self.due.map_or(until, |due| due.min(until)));
    }

    /// Allows all nodes again, because the function was removed or changed.
    pub(crate) fn forget(&mut self, function: &FunctionRef) {
        self.by_function.remove(function);
    }

    /// Forgets the failures of a node that was restarted or removed.
    pub(crate) fn forget_node(&mut self, node: NodeId) {
        self.last.retain(|(_, other), _| *other != node);
        self.by_function.retain(|_, failing| {
            failing.remove(&node);
            !failing.is_empty()
        });
    }

    /// When the next node is tried again.
    pub(crate) fn next(&self) -> Option<MonotonicTime> {
        self.due
    }

    /// Allows nodes again whose time has come. Returns true if there were any.
    pub(crate) fn try_again(&mut self, now: MonotonicTime) -> bool {
        if self.due.is_none_or(|due| due > now) {
            return false;
        }
        let marks = self.by_function.values_mut().flat_map(BTreeMap::values_mut);
        self.due = None;
        for mark in marks.filter(|mark| !mark.over) {
            mark.over = mark.until <= now;
            if !mark.over {
                self.due = Some(self.due.map_or(mark.until, |due| due.min(mark.until)));
            }
        }
        // A node without a recent failure starts with the shortest time again.
        self.by_function.retain(|_, failing| {
            failing.retain(|_, mark| !mark.over || now.since(mark.until) < LONGEST);
            !failing.is_empty()
        });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_passed_over_for_longer_each_time_and_forgiven_after_a_while() {
        let function = FunctionRef { name: "f".into(), hash: FunctionHash(0) };
        let why = Failure {
            type_name: "OSError".into(),
            message: "no database".into(),
            traceback: String::new(),
            pickled: Default::default(),
            retry: Default::default(),
        };
        let (mut load_failures, node) = (LoadFailures::default(), NodeId(1));
        let mut now = MonotonicTime(0);
        for wait_s in [1, 2, 4, 8, 16, 32, 60, 60] {
            load_failures.note(now, &function, node, &why);
            load_failures.note(now, &function, node, &why);
            assert!(load_failures.passes_over(&function, node));
            assert!(!load_failures.passes_over(&function, NodeId(2)));
            assert_eq!(load_failures.next(), Some(now.after(Duration::from_secs(wait_s))));
            assert!(!load_failures.try_again(now));
            now = now.after(Duration::from_secs(wait_s));
            assert!(load_failures.try_again(now));
            assert!(!load_failures.passes_over(&function, node));
        }
        load_failures.note(now, &function, NodeId(2), &why);
        now = now.after(LONGEST);
        assert!(load_failures.try_again(now));
        load_failures.note(now, &function, node, &why);
        assert_eq!(load_failures.next(), Some(now.after(FIRST)), "it had been forgiven");
        load_failures.forget_node(node);
        assert!(load_failures.of(&function).is_none_or(|failing| !failing.contains_key(&node)));
    }
}
