//! Remembers which nodes fail which function, and bans a node from a function whose failures are its own fault.
//!
//! That is so if it cannot load the function, or if it keeps failing tasks that then succeed on other nodes. A ban is
//! lifted for a try at growing intervals, and ends with a success. `avoidance.rs` applies this to single tasks.

use crate::MonotonicTime;
use crate::ids::{FunctionHash, NodeId};
use crate::state::command::{Failure, FunctionRef};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a node is skipped at first. Doubles with each further try, up to [`LONGEST`].
const FIRST: Duration = Duration::from_secs(1);
pub(crate) const LONGEST: Duration = Duration::from_mins(1);
/// A sick node that gets no probe for this long is forgiven: its function is not in use.
const FORGIVEN_AFTER: Duration = Duration::from_hours(1);
/// A node is sick once so many tasks that it failed without a success in between have succeeded elsewhere.
pub(crate) const SICK_AFTER: u32 = 5;
/// Functions that are remembered. If there are more, all are forgotten and tried again.
const MAX_FUNCTIONS: usize = 10_000;
/// Times of failures that are remembered, in the same way.
const MAX_TIMES: usize = 100_000;
/// Longest text of one failure, in characters.
const MAX_ERROR: usize = 200;

type ByNode<T> = BTreeMap<FunctionRef, BTreeMap<NodeId, T>>;

#[derive(Clone, Debug)]
pub struct Ban {
    /// False if the node cannot load the function. Such a try costs its task nothing, so it need not be a single one.
    pub is_sick: bool,
    /// The last error there.
    pub error: String,
    /// When the node is tried again.
    pub(crate) until: MonotonicTime,
    /// True if the node may be tried now.
    pub(crate) is_lifted: bool,
    wait: Duration,
}

/// The failures of one function on one node since its last success. Times are those of the log.
#[derive(Debug, Default)]
struct Streak {
    failures: u32,
    /// How many of them were first failures of their tasks on this node.
    tasks: u32,
    /// True if a success has ended an earlier streak.
    has_recovered: bool,
    /// The first of them; without any, the success that ended the last streak.
    since_ms: u64,
    /// How many of their tasks have succeeded elsewhere, and when that reached [`SICK_AFTER`].
    succeeded_elsewhere: u32,
    suspected_ms: Option<u64>,
    error: String,
}

#[derive(Debug, Default)]
pub(crate) struct FailingNodes {
    bans: ByNode<Ban>,
    streaks: ByNode<Streak>,
    /// When each node last failed to load a function. It stays when the node is allowed again.
    last: BTreeMap<(FunctionHash, NodeId), MonotonicTime>,
    due: Option<MonotonicTime>,
    /// The nodes that report that their code is gone. Their runners may fail any function.
    without_code: BTreeSet<NodeId>,
}

impl FailingNodes {
    pub(crate) fn is_empty(&self) -> bool {
        self.bans.is_empty() && self.streaks.is_empty() && self.without_code.is_empty()
    }

    pub(crate) fn without_code(&self) -> &BTreeSet<NodeId> {
        &self.without_code
    }

    /// Returns true if that is news.
    pub(super) fn note_code(&mut self, node: NodeId, is_gone: bool) -> bool {
        if is_gone { self.without_code.insert(node) } else { self.without_code.remove(&node) }
    }

    pub(crate) fn bans(&self) -> impl Iterator<Item = (&FunctionRef, NodeId, &Ban)> {
        self.bans
            .iter()
            .flat_map(|(function, bans)| bans.iter().map(move |(node, ban)| (function, *node, ban)))
    }

    pub(crate) fn bans_of(&self, function: &FunctionRef) -> impl Iterator<Item = (NodeId, &Ban)> {
        self.bans.get(function).into_iter().flatten().map(|(node, ban)| (*node, ban))
    }

    pub(super) fn ban_of(&self, function: &FunctionRef, node: NodeId) -> Option<&Ban> {
        self.bans.get(function)?.get(&node)
    }

    pub(crate) fn cannot_load(&self, function: &FunctionRef, node: NodeId) -> bool {
        self.ban_of(function, node).is_some_and(|ban| !ban.is_sick && !ban.is_lifted)
    }

    pub(crate) fn is_sick(&self, function: &FunctionRef, node: NodeId) -> bool {
        self.ban_of(function, node).is_some_and(|ban| ban.is_sick)
    }

    /// Failures of the function on `node` since its last success there.
    pub(super) fn failures_in_a_row(&self, function: &FunctionRef, node: NodeId) -> u32 {
        self.streaks
            .get(function)
            .and_then(|nodes| nodes.get(&node))
            .map_or(0, |streak| streak.failures)
    }

    /// True if the function fails on `node` only for some tasks: successes have followed failures, and few have failed
    /// since.
    pub(super) fn fails_only_some(&self, function: &FunctionRef, node: NodeId) -> bool {
        let streak = self.streaks.get(function).and_then(|nodes| nodes.get(&node));
        streak.is_some_and(|streak| streak.has_recovered && streak.tasks < SICK_AFTER)
    }

    /// When `node` last failed to load a function that a client sent.
    pub(crate) fn last(&self, function: &FunctionRef, node: NodeId) -> Option<MonotonicTime> {
        self.last.get(&(function.hash, node)).copied()
    }

    pub(super) fn on_not_loaded(
        &mut self,
        now: MonotonicTime,
        function: &FunctionRef,
        node: NodeId,
        why: &Failure,
    ) {
        if self.last.len() >= MAX_TIMES {
            self.last.clear();
        }
        self.last.insert((function.hash, node), now);
        // Attempts that failed at the same time count once.
        if !self.cannot_load(function, node) {
            self.ban(now, (function, node), false, &why.with_place());
        }
    }

    /// An attempt that was assigned at `assigned_ms` has failed at `now_ms`. True if that shows its node as sick.
    /// `is_first`: its task has not failed there before.
    pub(crate) fn on_failed(
        &mut self,
        (now, now_ms): (MonotonicTime, u64),
        (function, node): (&FunctionRef, NodeId),
        assigned_ms: u64,
        is_first: bool,
        error: &str,
    ) -> bool {
        let streak = nodes_of(&mut self.streaks, function).entry(node).or_default();
        if streak.failures == 0 {
            streak.since_ms = now_ms;
        }
        streak.failures = streak.failures.saturating_add(1);
        streak.tasks = streak.tasks.saturating_add(is_first.into());
        streak.error = error.chars().take(MAX_ERROR).collect();
        streak.suspected_ms.is_some_and(|since_ms| assigned_ms > since_ms)
            && self.declare_sick(now, (function, node), error)
    }

    /// An attempt has succeeded. Returns true if its node was sick.
    pub(super) fn on_succeeded(
        &mut self,
        now_ms: u64,
        function: &FunctionRef,
        node: NodeId,
    ) -> bool {
        let streak = self.streaks.get_mut(function).and_then(|nodes| nodes.get_mut(&node));
        if let Some(streak) = streak.filter(|streak| streak.failures > 0) {
            *streak = Streak { since_ms: now_ms, has_recovered: true, ..Streak::default() };
        }
        self.is_sick(function, node)
            && self.bans.get_mut(function).and_then(|bans| bans.remove(&node)).is_some()
    }

    /// A task that failed on `node` at `failed_ms` has succeeded on `other`. Returns true if that shows `node` as sick.
    pub(super) fn on_succeeded_elsewhere(
        &mut self,
        (now, now_ms): (MonotonicTime, u64),
        (function, node): (&FunctionRef, NodeId),
        failed_ms: u64,
        other: NodeId,
    ) -> bool {
        let Some(nodes) = self.streaks.get_mut(function) else { return false };
        let other_works_since_ms = nodes.get(&other).map_or(0, |streak| streak.since_ms);
        let is_open = |streak: &&mut Streak| streak.failures > 0 && streak.since_ms <= failed_ms;
        let Some(streak) = nodes.get_mut(&node).filter(is_open) else { return false };
        streak.succeeded_elsewhere += 1;
        if streak.succeeded_elsewhere < SICK_AFTER {
            return false;
        }
        streak.suspected_ms.get_or_insert(now_ms);
        // If both have failed, an outage of all may just have ended. Then the next attempt on `node` decides.
        let (is_alone, error) = (other_works_since_ms < streak.since_ms, streak.error.clone());
        is_alone && self.declare_sick(now, (function, node), &error)
    }

    /// `node` gets a task. If it is sick, that is its probe.
    pub(crate) fn on_chosen(&mut self, now: MonotonicTime, function: &FunctionRef, node: NodeId) {
        if let Some(ban) = self.ban_of(function, node).filter(|ban| ban.is_sick && ban.is_lifted) {
            self.ban(now, (function, node), true, &ban.error.clone());
        }
    }

    fn declare_sick(
        &mut self,
        now: MonotonicTime,
        (function, node): (&FunctionRef, NodeId),
        error: &str,
    ) -> bool {
        let is_news = !self.is_sick(function, node);
        if is_news {
            self.ban(now, (function, node), true, error);
        }
        is_news
    }

    fn ban(
        &mut self,
        now: MonotonicTime,
        (function, node): (&FunctionRef, NodeId),
        is_sick: bool,
        error: &str,
    ) {
        let bans = nodes_of(&mut self.bans, function);
        let wait = bans.get(&node).map_or(FIRST, |ban| (ban.wait * 2).min(LONGEST));
        let (until, error) = (now.after(wait), error.chars().take(MAX_ERROR).collect());
        bans.insert(node, Ban { is_sick, error, until, is_lifted: false, wait });
        self.due = Some(self.due.map_or(until, |due| due.min(until)));
    }

    /// Allows all nodes again, because the function was removed or changed.
    pub(crate) fn forget(&mut self, function: &FunctionRef) {
        self.bans.remove(function);
    }

    /// Forgets the failures of functions that the log has dropped. Their bans end by time.
    pub(crate) fn forget_functions(&mut self, functions: &[FunctionHash]) {
        let gone = BTreeSet::from_iter(functions);
        self.last.retain(|(hash, _), _| !gone.contains(hash));
        self.streaks.retain(|function, _| !gone.contains(&function.hash));
    }

    /// Forgets the failures of a node that was restarted or removed.
    pub(super) fn forget_node(&mut self, node: NodeId) {
        self.without_code.remove(&node);
        self.last.retain(|(_, other), _| *other != node);
        self.bans.retain(|_, nodes| nodes.remove(&node).is_none() || !nodes.is_empty());
        self.streaks.retain(|_, nodes| nodes.remove(&node).is_none() || !nodes.is_empty());
    }

    /// When the next node is tried again.
    pub(crate) fn next(&self) -> Option<MonotonicTime> {
        self.due
    }

    /// Lifts the bans whose time has come. Returns true if there were any.
    pub(super) fn try_again(&mut self, now: MonotonicTime) -> bool {
        if self.due.is_none_or(|due| due > now) {
            return false;
        }
        // A node without a recent failure starts with the shortest time again.
        let end_of =
            |ban: &Ban| ban.until.after(if ban.is_sick { FORGIVEN_AFTER } else { LONGEST });
        self.bans.retain(|_, bans| {
            bans.values_mut().for_each(|ban| ban.is_lifted = ban.until <= now);
            bans.retain(|_, ban| now < end_of(ban));
            !bans.is_empty()
        });
        let next = |(.., ban): (_, _, &Ban)| match ban.is_lifted {
            true => ban.is_sick.then(|| end_of(ban)),
            false => Some(ban.until),
        };
        self.due = self.bans().filter_map(next).min();
        true
    }
}

fn nodes_of<'a, T>(all: &'a mut ByNode<T>, function: &FunctionRef) -> &'a mut BTreeMap<NodeId, T> {
    if all.len() >= MAX_FUNCTIONS && !all.contains_key(function) {
        all.clear();
    }
    all.entry(function.clone()).or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_passed_over_for_longer_each_time_and_forgiven_after_a_while() {
        let function = FunctionRef::new("f".into(), FunctionHash(0));
        let why = Failure {
            type_name: "OSError".into(),
            message: "no database".into(),
            ..Failure::default()
        };
        let (mut failing_nodes, node) = (FailingNodes::default(), NodeId(1));
        let mut now = MonotonicTime(0);
        for wait_s in [1, 2, 4, 8, 16, 32, 60, 60] {
            failing_nodes.on_not_loaded(now, &function, node, &why);
            failing_nodes.on_not_loaded(now, &function, node, &why);
            assert!(failing_nodes.cannot_load(&function, node));
            assert!(!failing_nodes.cannot_load(&function, NodeId(2)));
            assert_eq!(failing_nodes.next(), Some(now.after(Duration::from_secs(wait_s))));
            assert!(!failing_nodes.try_again(now));
            now = now.after(Duration::from_secs(wait_s));
            assert!(failing_nodes.try_again(now));
            assert!(!failing_nodes.cannot_load(&function, node));
        }
        failing_nodes.on_not_loaded(now, &function, NodeId(2), &why);
        now = now.after(LONGEST);
        assert!(failing_nodes.try_again(now));
        failing_nodes.on_not_loaded(now, &function, node, &why);
        assert_eq!(failing_nodes.next(), Some(now.after(FIRST)), "it had been forgiven");
        failing_nodes.forget_node(node);
        assert!(failing_nodes.bans_of(&function).all(|(other, _)| other != node));
    }
}
