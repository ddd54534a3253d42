//! Waiting tasks that have a limit, in a queue for each key. Tasks of a full key cost nothing until a place is free:
//! only keys with a free place have their first task among the `heads`, which the leader looks at. The tasks of a key
//! go in the order of their acceptance; only those that no member could run are passed.
//!
//! There a task waits for the turn of its client, and the keys of one client take turns, however many tasks each has.

use super::starts::Starts;
use crate::MonotonicTime;
use crate::ids::{NodeId, TaskId};
use crate::messages::{Change, NodeStatus};
use crate::scheduler::nodes::TaskCost;
use crate::scheduler::queue::{Key, Like, PRIORITIES, Queue, Spot, Waiting, like, oldest_of};
use crate::scheduler::{LogClock, Step};
use crate::shared_map::SharedMap;
use crate::state::ClusterState;
use crate::state::command::TaskSpec;
use crate::state::limits::{Gate, LimitedKey};
use crate::task::rank::{priority_of, rank_of};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Groups of a key that can be passed.
const GROUPS: usize = 64;
/// Places of a key that count as free before the log says so. Each assignment lists their tasks.
const MAX_ENDING: usize = 16;

/// Position of a task: its group, and its key there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lot {
    group: u32,
    key: Key,
}

#[derive(Debug, Default)]
pub struct Limited {
    lanes: BTreeMap<u32, Lane>,
    by_key: BTreeMap<Arc<str>, u32>,
    groups: BTreeMap<u32, Group>,
    by_like: BTreeMap<GroupKey, u32>,
    /// The first tasks of the keys that have a free place.
    pub(crate) heads: Queue,
    /// Lanes whose places may have changed.
    touched: BTreeSet<u32>,
    /// Lanes that wait for their next start.
    due: BTreeSet<(MonotonicTime, u32)>,
    /// Turn of the last task that got a node.
    turn: u64,
    /// The tasks that have a node, and their number for each key. The log may be ahead of them, and then a retry is
    /// not queued yet whose place it shows as free.
    started: BTreeMap<TaskId, Arc<str>>,
    started_by_key: BTreeMap<Arc<str>, u32>,
    /// The started tasks whose results are on their way into the log.
    ending: BTreeMap<Arc<str>, Vec<TaskId>>,
    starts: Starts,
    depths: [usize; PRIORITIES],
    arrivals: u64,
    last_id: u32,
}

/// The tasks of one key.
#[derive(Debug)]
struct Lane {
    key: Arc<str>,
    /// The groups, by the keys of their first tasks.
    groups: BTreeMap<Key, u32>,
    /// Its tasks among the heads.
    heads: Vec<(Key, Spot)>,
    /// Assignments that are proposed but not committed.
    coming: u32,
    /// The next turn of this key.
    turn: u64,
    /// True if its first tasks are among the heads.
    is_open: bool,
    due: Option<MonotonicTime>,
}

/// The lane, the client, the urgency and the needs of a group.
type GroupKey = (u32, u64, u8, Like);

fn group_key(lane: u32, cost: &TaskCost) -> GroupKey {
    (lane, cost.client, cost.account.urgency, like(cost))
}

/// Tasks of one key, client and priority that can run on the same nodes.
#[derive(Debug)]
struct Group {
    lane: u32,
    cost: TaskCost,
    tasks: SharedMap<Key, Waiting>,
}

impl Limited {
    /// The first task of each group.
    pub(crate) fn firsts(&self) -> impl Iterator<Item = TaskId> {
        self.groups.values().filter_map(|group| Some(group.tasks.first_key_value()?.1.task))
    }

    /// The tasks of each group. They have one client.
    pub(crate) fn lines(&self) -> impl Iterator<Item = &SharedMap<Key, Waiting>> {
        self.groups.values().map(|group| &group.tasks)
    }

    /// Number of tasks by priority, from 0 to 9.
    pub fn depths(&self) -> [usize; PRIORITIES] {
        self.depths
    }

    /// Arrival of the oldest task, by the clock of the log.
    pub(crate) fn oldest_ms(&self) -> Option<u64> {
        self.groups.values().filter_map(|group| oldest_of(&group.tasks)).min()
    }

    /// Number of keys whose tasks wait: for a node, and for a place or a turn of their limit.
    pub fn keys(&self) -> [usize; 2] {
        let waiting = || self.lanes.values().filter(|lane| !lane.groups.is_empty());
        let open = waiting().filter(|lane| lane.is_open).count();
        [open, waiting().count() - open]
    }

    /// The needs of each group, and the number of its tasks that the limit would let start within a second.
    pub(crate) fn startable(&self, state: &ClusterState) -> Vec<(&TaskCost, usize)> {
        let mut startable = Vec::new();
        for lane in self.lanes.values() {
            let mut room = state.limited_keys().get(&lane.key).map_or(0, LimitedKey::room);
            for group in lane.groups.values().filter_map(|group| self.groups.get(group)) {
                let tasks = group.tasks.len().min(room);
                room -= tasks;
                startable.extend((tasks > 0).then_some((&group.cost, tasks)));
            }
        }
        startable
    }

    /// When the next key may start another task.
    pub(crate) fn next(&self) -> Option<MonotonicTime> {
        self.due.first().map(|(due, _)| *due)
    }

    pub(crate) fn push(
        &mut self,
        task: TaskId,
        (priority, depth, number): (u8, u32, u64),
        since_ms: u64,
        cost: TaskCost,
        key: &Arc<str>,
    ) -> Lot {
        let lane = self.lane_of(key);
        let by = group_key(lane, &cost);
        let group = match self.by_like.get(&by) {
            Some(group) => *group,
            None => {
                let group = self.new_id();
                self.by_like.insert(by, group);
                let tasks = SharedMap::default();
                self.groups.insert(group, Group { lane, cost, tasks });
                group
            }
        };
        self.arrivals += 1;
        // Tasks of earlier releases have the number 0, and go first.
        let order = if number == 0 { self.arrivals } else { 1 << 62 | number };
        let key = (rank_of(priority, depth), order);
        self.change(group, |tasks| tasks.insert(key, Waiting { task, since_ms }));
        self.depths[priority_of(key.0)] += 1;
        self.touched.insert(lane);
        Lot { group, key }
    }

    pub(crate) fn remove(&mut self, Lot { group: at, key }: Lot) {
        if self.change(at, |tasks| tasks.remove(&key)).flatten().is_none() {
            return;
        }
        self.depths[priority_of(key.0)] -= 1;
        let Some(group) = self.groups.get(&at) else { return };
        let (lane, is_empty) = (group.lane, group.tasks.is_empty());
        if let Some(lane) = self.lanes.get_mut(&lane) {
            lane.heads
                .extract_if(.., |(head, _)| *head == key)
                .for_each(|(_, spot)| self.heads.remove(spot));
        }
        if let Some(group) = is_empty.then(|| self.groups.remove(&at)).flatten() {
            self.by_like.remove(&group_key(lane, &group.cost));
        }
        self.touched.insert(lane);
        self.forget_unused(lane);
    }

    /// Changes the tasks of a group, and its position in its lane.
    fn change<T>(
        &mut self,
        at: u32,
        change: impl FnOnce(&mut SharedMap<Key, Waiting>) -> T,
    ) -> Option<T> {
        let group = self.groups.get_mut(&at)?;
        let lane = self.lanes.get_mut(&group.lane)?;
        if let Some(first) = group.tasks.keys().next() {
            lane.groups.remove(first);
        }
        let changed = change(&mut group.tasks);
        lane.groups.extend(group.tasks.keys().next().map(|first| (*first, at)));
        Some(changed)
    }

    /// Removes a task that got a node. Returns its lane, for [`Limited::give_back`].
    pub(crate) fn take(&mut self, lot: Lot) -> Option<u32> {
        let id = self.groups.get(&lot.group)?.lane;
        let lane = self.lanes.get_mut(&id)?;
        lane.coming += 1;
        self.turn = self.turn.max(lane.turn);
        lane.turn = self.turn + 1;
        self.remove(lot);
        // The others of this key get a later turn.
        self.withdraw(id);
        Some(id)
    }

    /// The assignment of a task that was taken from this lane is committed, or never will be.
    pub(crate) fn give_back(&mut self, id: u32) {
        if let Some(lane) = self.lanes.get_mut(&id) {
            lane.coming = lane.coming.saturating_sub(1);
            self.touched.insert(id);
            self.forget_unused(id);
        }
    }

    /// The log has changed the limit of a key, or has a place for it.
    pub(crate) fn touch(&mut self, key: &str) {
        self.touched.extend(self.by_key.get(key));
    }

    pub(crate) fn touch_lot(&mut self, lot: Lot) {
        self.touched.extend(self.groups.get(&lot.group).map(|group| group.lane));
    }

    /// The task has got a node.
    pub(crate) fn note_started(&mut self, spec: &TaskSpec) {
        if let Some(limit) = &spec.limit
            && self.started.insert(spec.id, limit.key.clone()).is_none()
        {
            *self.started_by_key.entry(limit.key.clone()).or_default() += 1;
        }
    }

    /// Keeps track of the attempts whose starts a rate limit waits for.
    pub(crate) fn follow_starts(&mut self, step: &Step, change: &Change) {
        match change {
            Change::Assigned { spec, to, from, .. } if spec.limit.is_some() => {
                from.iter().for_each(|from| self.note_returned(spec.id, *from));
                self.note_unstarted(step.state, spec, *to);
            }
            Change::Requeued { spec, from, .. } | Change::Narrowed { spec, from, .. } => {
                self.note_begun(step.now, spec.id, *from);
            }
            Change::Finished { finished, from, loser, .. } => {
                for node in from.iter().copied().chain(loser.map(|loser| loser.node)) {
                    self.note_begun(step.now, finished.task, node);
                }
            }
            _ => {}
        }
    }

    /// An attempt is on `node`, and its function has not been called.
    pub(crate) fn note_unstarted(&mut self, state: &ClusterState, spec: &TaskSpec, node: NodeId) {
        let known = spec.limit.as_ref().and_then(|limit| state.limited_keys().get(&limit.key));
        if let Some(known) = known.filter(|known| known.limit.per_second > 0) {
            self.starts.expect(spec.id, node, &known.limit);
            self.touch(&known.limit.key);
        }
    }

    /// The function of an attempt may have been called by now, or never will be.
    pub(crate) fn note_begun(&mut self, now: MonotonicTime, task: TaskId, node: NodeId) {
        if let Some(key) = self.starts.end_wait(Some(now), task, node) {
            self.touch(&key);
        }
    }

    /// The node has given the attempt back.
    fn note_returned(&mut self, task: TaskId, node: NodeId) {
        if let Some(key) = self.starts.end_wait(None, task, node) {
            self.touch(&key);
        }
    }

    pub(crate) fn note_status(&mut self, now: MonotonicTime, node: NodeId, status: &NodeStatus) {
        if self.starts.waits_for(node) {
            status.started().for_each(|task| self.note_begun(now, task, node));
        }
    }

    /// While its end is expected, the place of a task counts as free.
    pub(super) fn expect_end(&mut self, task: TaskId, is_expected: bool) {
        let Some(key) = self.started.get(&task).cloned() else { return };
        let mut ending = self.ending.remove(&key).unwrap_or_default();
        ending.retain(|other| *other != task);
        ending.extend((is_expected && ending.len() < MAX_ENDING).then_some(task));
        self.touch(&key);
        self.ending.extend((!ending.is_empty()).then_some((key, ending)));
    }

    pub(crate) fn ending(&self, key: &str) -> &[TaskId] {
        self.ending.get(key).map_or(&[], Vec::as_slice)
    }

    /// The task has no node any more.
    pub(crate) fn note_ended(&mut self, task: TaskId) {
        if !self.ending.is_empty() {
            self.expect_end(task, false);
        }
        let Some(key) = self.started.remove(&task) else { return };
        match self.started_by_key.get_mut(&key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.started_by_key.remove(&key)),
        }
        self.touch(&key);
    }

    /// Updates the heads of all keys whose places have changed.
    pub(crate) fn follow(&mut self, now: MonotonicTime, clock: &LogClock, state: &ClusterState) {
        self.starts.expire(now);
        while let Some(&(due, lane)) = self.due.first().filter(|(due, _)| *due <= now) {
            self.due.remove(&(due, lane));
            self.touched.insert(lane);
        }
        while let Some(lane) = self.touched.pop_first() {
            self.settle(lane, now, clock, state);
        }
    }

    /// Whether the log and the real starts allow another attempt, besides the `coming` ones.
    pub(crate) fn gate(
        &self,
        known: &LimitedKey,
        (now, clock): (MonotonicTime, &LogClock),
        coming: u32,
    ) -> Gate {
        match (known.gate(clock.log_ms(now), coming), self.starts.next(&known.limit, coming)) {
            (_, None) => Gate::Full,
            (Gate::Open, Some(at)) if at > now => Gate::Until(clock.log_ms(at) + 1),
            (gate, Some(_)) => gate,
        }
    }

    fn settle(&mut self, id: u32, now: MonotonicTime, clock: &LogClock, state: &ClusterState) {
        let Some(lane) = self.lanes.get(&id) else { return };
        let ending = self.ending(&lane.key);
        let unlogged = ending.iter().filter(|task| state.assigned_ids().contains_key(task)).count();
        let known = state.limited_keys().get(&lane.key).map(|known| known.without(unlogged as u32));
        let started = self.started_by_key.get(&lane.key).copied().unwrap_or(0);
        let taken = lane.coming + started - ending.len() as u32;
        let gate = match &known {
            Some(known) if (1..=taken).contains(&known.limit.concurrent) => Gate::Full,
            Some(known) => self.gate(known, (now, clock), lane.coming),
            None => Gate::Open,
        };
        let Some(lane) = self.lanes.get_mut(&id) else { return };
        let due = match gate {
            Gate::Until(at_ms) => Some(clock.moment(now, at_ms)),
            Gate::Open | Gate::Full => None,
        };
        if let Some(due) = std::mem::replace(&mut lane.due, due) {
            self.due.remove(&(due, id));
        }
        self.due.extend(due.map(|due| (due, id)));
        if gate != Gate::Open {
            return self.withdraw(id);
        }
        if !std::mem::replace(&mut lane.is_open, true) {
            lane.turn = lane.turn.max(self.turn);
        }
        let mut before = std::mem::take(&mut lane.heads);
        for (key, group) in lane.groups.iter().take(GROUPS) {
            let Some(group) = self.groups.get(group) else { continue };
            let Some(first) = group.tasks.get(key) else { continue };
            let spot = match before.iter().position(|(head, _)| head == key) {
                Some(at) => before.swap_remove(at).1,
                None => self.heads.push_ranked(
                    first.task,
                    key.0 + lane.turn,
                    first.since_ms,
                    group.cost.clone(),
                ),
            };
            lane.heads.push((*key, spot));
            if !self.heads.has_no_offer(spot) {
                break;
            }
        }
        before.into_iter().for_each(|(_, spot)| self.heads.remove(spot));
    }

    pub(crate) fn first_of(&self, key: &str) -> Option<TaskId> {
        let (first, group) = self.lanes.get(self.by_key.get(key)?)?.groups.iter().next()?;
        Some(self.groups.get(group)?.tasks.get(first)?.task)
    }

    /// The task that must get a node before any other of this key does; `None` while the limit allows no start.
    pub(crate) fn first_before(&self, lot: Lot) -> Option<TaskId> {
        let lane = self.lanes.get(&self.groups.get(&lot.group)?.lane)?;
        self.heads.first_at(lane.heads.last()?.1)
    }

    /// Removes the tasks of a key from the heads.
    fn withdraw(&mut self, id: u32) {
        let Some(lane) = self.lanes.get_mut(&id) else { return };
        lane.is_open = false;
        lane.heads.drain(..).for_each(|(_, spot)| self.heads.remove(spot));
    }

    /// True if a second attempt of a running task takes no place from another task of its key.
    pub(super) fn may_copy(
        &self,
        state: &ClusterState,
        key: &str,
        time: (MonotonicTime, &LogClock),
    ) -> bool {
        let known = state.limited_keys().get(key);
        !self.by_key.contains_key(key)
            && known.is_none_or(|known| self.gate(known, time, 0) == Gate::Open)
    }

    /// Assignments of the key that are proposed but not committed.
    pub(crate) fn coming(&self, key: &str) -> u32 {
        let lane = self.by_key.get(key).and_then(|lane| self.lanes.get(lane));
        lane.map_or(0, |lane| lane.coming)
    }

    /// Number of tasks of the same key before this one, counted up to `most`.
    pub(crate) fn ahead(&self, lot: Lot, most: usize) -> usize {
        let lane = self.groups.get(&lot.group).and_then(|group| self.lanes.get(&group.lane));
        let groups = lane.into_iter().flat_map(|lane| lane.groups.values());
        let groups = groups.filter_map(|group| self.groups.get(group));
        groups
            .flat_map(|group| group.tasks.keys().take_while(|key| **key < lot.key))
            .take(most)
            .count()
    }

    fn lane_of(&mut self, key: &Arc<str>) -> u32 {
        if let Some(lane) = self.by_key.get(key) {
            return *lane;
        }
        let id = self.new_id();
        let (key, groups, heads) = (key.clone(), BTreeMap::new(), Vec::new());
        self.by_key.insert(key.clone(), id);
        let lane = Lane { key, groups, heads, coming: 0, turn: 0, is_open: false, due: None };
        self.lanes.insert(id, lane);
        id
    }

    fn forget_unused(&mut self, id: u32) {
        let is_unused = |lane: &&Lane| lane.groups.is_empty() && lane.coming == 0;
        if self.lanes.get(&id).filter(is_unused).is_none() {
            return;
        }
        if let Some(lane) = self.lanes.remove(&id) {
            self.by_key.remove(&lane.key);
            if let Some(due) = lane.due {
                self.due.remove(&(due, id));
            }
        }
    }

    fn new_id(&mut self) -> u32 {
        self.last_id = self.last_id.wrapping_add(1);
        self.last_id
    }
}

#[cfg(test)]
#[path = "limited_tests.rs"]
mod tests;
