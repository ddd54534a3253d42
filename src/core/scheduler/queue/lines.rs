//! The queue of tasks without a node. Tasks with the same kind and similar needs are a group: if the first finds no
//! node, the others wait.
//! Within a group, the tasks of each client and priority form a line.
//!
//! `accounts.rs` says whose turn it is. Among the tasks of that client, those submitted by other tasks go first, the
//! deepest before all. So work that has begun is finished before more begins, and few parents wait at once. Then
//! `order.rs` decides.

use super::accounts::Account;
use super::order::{Contender, Order};
use crate::ids::{FunctionHash, NodeId, TaskId};
use crate::scheduler::assign::{Durations, Kind, SizeClass};
use crate::scheduler::nodes::TaskCost;
use crate::shared_map::SharedMap;
use crate::state::needs::Needs;
use crate::task::rank::{TURN_BITS, priority_of, rank_of};
use crate::task::shares::Share;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) const PRIORITIES: usize = 10;

/// Position of a task: its line, and its key in that line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Spot {
    line: u32,
    key: Key,
}

/// The lowest goes first: the [rank](crate::task::rank), then the arrival. The turn in the rank is that of the
/// task's limit, or else a [`Turn::number`](super::Turn::number).
pub(crate) type Key = (u64, u64);

impl Spot {
    /// Priority and depth. The lowest goes first.
    pub(crate) fn class(self) -> u64 {
        self.key.0 >> TURN_BITS
    }

    pub(super) fn turn(self) -> u64 {
        self.key.0 & ((1 << TURN_BITS) - 1)
    }
}

/// Why a group is skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parked {
    /// No node has a free place. Skipped until some node changes.
    NoPlace,
    /// No node could run these tasks even when idle. Skipped until another kind of node joins.
    NoOffer,
}

/// The key of a group: its tasks can run on the same nodes. [`TaskCost`] explains most fields.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Like {
    kind: Kind,
    /// Without the amounts that `size_class` stands for.
    needs: Option<Arc<Needs>>,
    size_class: Option<Arc<SizeClass>>,
    is_sent_by_client: bool,
    is_pickled: bool,
    /// The name of the function, if the kind does not determine it.
    name: Option<Arc<str>>,
    timeout_class: u8,
    share: Option<Share>,
    avoids: Option<NodeId>,
    frees_room: bool,
    is_child: bool,
    in_order: bool,
}

pub(crate) fn like(cost: &TaskCost) -> Like {
    let mut needs = cost.needs.clone();
    if let Some(needs) = needs.as_mut().filter(|_| cost.size_class.is_some()) {
        Arc::make_mut(needs).resources.values_mut().for_each(|amount| *amount = 0);
    }
    Like {
        kind: cost.kind,
        needs,
        size_class: cost.size_class.clone(),
        is_sent_by_client: cost.code.hash != FunctionHash(0),
        is_pickled: cost.code.pickled,
        name: (cost.kind == Kind::default()).then(|| cost.code.name.clone()),
        timeout_class: cost.timeout_class,
        share: cost.share,
        avoids: cost.avoids,
        frees_room: cost.frees_room,
        is_child: cost.is_child,
        in_order: cost.in_order,
    }
}

#[derive(Debug)]
struct Group {
    cost: TaskCost,
    /// By urgency and client.
    lines: BTreeMap<(u8, u64), u32>,
    len: usize,
    parked: Option<Parked>,
}

#[derive(Debug)]
struct Line {
    group: u32,
    client: u64,
    account: Account,
    tasks: SharedMap<Key, Waiting>,
    /// Its group is parked, and it is left out of the heads.
    is_hidden: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiting {
    pub(crate) task: TaskId,
    /// By the clock of the log.
    pub(crate) since_ms: u64,
}

/// Arrival of the oldest task. The first of each priority and depth is the oldest one.
pub(crate) fn oldest_of(tasks: &SharedMap<Key, Waiting>) -> Option<u64> {
    let (mut from, mut oldest) = ((0, 0), None);
    while let Some((key, waiting)) = tasks.range(from..).next() {
        oldest = oldest.into_iter().chain([waiting.since_ms]).min();
        from = (((key.0 >> TURN_BITS) + 1) << TURN_BITS, 0);
    }
    oldest
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    groups: BTreeMap<u32, Group>,
    by_like: BTreeMap<Like, u32>,
    lines: BTreeMap<u32, Line>,
    /// The first task of each line that is not hidden.
    heads: BTreeSet<(Account, Key, u32)>,
    /// The lines that are hidden for `NoPlace`. Only those that are in the way get hidden, so a full cluster costs no
    /// time for each client.
    hidden: Vec<u32>,
    /// How many of them [`Queue::take_passed`] has returned.
    passed: usize,
    parked: BTreeSet<u32>,
    /// Number of groups parked with `NoOffer`.
    hopeless: usize,
    /// For each account, the number of its lines in the other groups.
    feasible: BTreeMap<Account, usize>,
    /// The accounts for which that number has changed.
    pub(super) changed: Vec<Account>,
    /// Number of tasks by priority.
    depths: [usize; PRIORITIES],
    last_id: u32,
    arrivals: u64,
    len: usize,
}

impl Queue {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0 && self.groups.is_empty() && self.by_like.is_empty() && self.lines.is_empty()
    }

    /// Number of tasks by priority, from 0 to 9.
    pub(crate) fn depths(&self) -> [usize; PRIORITIES] {
        self.depths
    }

    /// The needs and the number of tasks of each group.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (&TaskCost, usize)> {
        self.groups.values().map(|group| (&group.cost, group.len))
    }

    /// The tasks of each line. They have one client.
    pub(crate) fn lines(&self) -> impl Iterator<Item = &SharedMap<Key, Waiting>> {
        self.lines.values().map(|line| &line.tasks)
    }

    fn lines_parked(&self, why: Parked) -> impl Iterator<Item = &Line> {
        let groups = self.parked.iter().filter_map(|group| self.groups.get(group));
        let lines =
            groups.filter(move |it| it.parked == Some(why)).flat_map(|it| it.lines.values());
        lines.filter_map(|line| self.lines.get(line))
    }

    /// The first and the last task of each line whose group is parked. Those that no node could run come first.
    pub(super) fn parked_ends(&self) -> impl Iterator<Item = TaskId> {
        let lines = self.lines_parked(Parked::NoOffer).chain(self.lines_parked(Parked::NoPlace));
        let ends = lines.flat_map(|line| {
            let mut tasks = line.tasks.values();
            [tasks.next(), tasks.next_back()]
        });
        ends.flatten().map(|waiting| waiting.task)
    }

    /// Arrival of the oldest task, by the clock of the log.
    pub(crate) fn oldest_ms(&self) -> Option<u64> {
        self.lines().filter_map(oldest_of).min()
    }

    /// True if some tasks have found no free place.
    pub(crate) fn has_passed(&self) -> bool {
        self.parked.len() > self.hopeless
    }

    /// True if no node could run the tasks of this line.
    pub(crate) fn has_no_offer(&self, spot: Spot) -> bool {
        let group = self.lines.get(&spot.line).and_then(|line| self.groups.get(&line.group));
        group.is_some_and(|group| group.parked == Some(Parked::NoOffer))
    }

    /// The tasks that no node could run.
    pub(super) fn without_offer(&self) -> impl Iterator<Item = TaskId> {
        let lines = self.lines_parked(Parked::NoOffer);
        lines.flat_map(|line| line.tasks.values().map(|waiting| waiting.task))
    }

    /// True if no queued task can run on any node known today.
    pub(crate) fn has_nothing_to_place(&self) -> bool {
        self.groups.len() == self.hopeless
    }

    /// True if all groups are parked.
    pub(super) fn is_exhausted(&self) -> bool {
        self.groups.len() == self.parked.len()
    }

    /// True if the account has tasks that some node could run.
    pub(super) fn has_tasks_of(&self, account: Account) -> bool {
        self.feasible.contains_key(&account)
    }

    /// Adds a task that has waited since `since_ms`, behind those whose `number` is not higher.
    pub(crate) fn push(
        &mut self,
        task: TaskId,
        (priority, depth, number): (u8, u32, u64),
        since_ms: u64,
        cost: TaskCost,
    ) -> Spot {
        self.push_ranked(task, rank_of(priority, depth) + number, since_ms, cost)
    }

    /// Adds a task whose rank contains its turn.
    pub(crate) fn push_ranked(
        &mut self,
        task: TaskId,
        rank: u64,
        since_ms: u64,
        cost: TaskCost,
    ) -> Spot {
        self.arrivals += 1;
        let key = (rank, self.arrivals);
        let line = self.line_for(cost);
        self.change(line, |line| line.tasks.insert(key, Waiting { task, since_ms }));
        self.len += 1;
        self.depths[priority_of(key.0)] += 1;
        Spot { line, key }
    }

    /// The line for one more task.
    fn line_for(&mut self, cost: TaskCost) -> u32 {
        let (client, account) = (cost.client, cost.account);
        let mut new_id = || {
            self.last_id = self.last_id.wrapping_add(1);
            self.last_id
        };
        let id = *self.by_like.entry(like(&cost)).or_insert_with(&mut new_id);
        let new = || Group { cost, lines: BTreeMap::new(), len: 0, parked: None };
        let group = self.groups.entry(id).or_insert_with(new);
        group.len += 1;
        if let Some(line) = group.lines.get(&(account.urgency, client)) {
            return *line;
        }
        let (line, tasks) = (new_id(), SharedMap::default());
        group.lines.insert((account.urgency, client), line);
        // The new line may have a higher priority than a reservation that has kept the others out.
        if group.parked.take_if(|why| *why == Parked::NoPlace).is_some() {
            self.parked.remove(&id);
        }
        let is_hidden = group.parked.is_some();
        self.lines.insert(line, Line { group: id, client, account, tasks, is_hidden });
        if !is_hidden {
            self.count_feasible(account, true);
        }
        line
    }

    pub(crate) fn remove(&mut self, spot: Spot) {
        let removed = self.change(spot.line, |line| {
            line.tasks.remove(&spot.key).map(|_| (line.group, line.tasks.is_empty()))
        });
        let Some((id, is_last)) = removed.flatten() else { return };
        self.len -= 1;
        self.depths[priority_of(spot.key.0)] -= 1;
        let Some(group) = self.groups.get_mut(&id) else { return };
        group.len -= 1;
        let Some(line) = is_last.then(|| self.lines.remove(&spot.line)).flatten() else { return };
        group.lines.remove(&(line.account.urgency, line.client));
        let is_hopeless = group.parked == Some(Parked::NoOffer);
        if group.len == 0 {
            self.hopeless -= usize::from(is_hopeless);
            self.parked.remove(&id);
            self.by_like.remove(&like(&group.cost));
            self.groups.remove(&id);
        }
        if !is_hopeless {
            self.count_feasible(line.account, false);
        }
    }

    /// The next task of an account, from the groups that are not parked.
    pub(crate) fn first(
        &mut self,
        account: Account,
        (order, durations): (Order, &Durations),
    ) -> Option<(Spot, TaskId, TaskCost)> {
        let (key, oldest) = loop {
            let (key, id) = self.heads_of(account).next()?;
            if self.parked.is_empty() || !self.parked.contains(&self.lines.get(&id)?.group) {
                break (key, id);
            }
            self.change(id, |line| line.is_hidden = true);
            self.hidden.push(id);
        };
        let id = match order == Order::Accepted || self.groups.len() == 1 {
            true => oldest,
            false => {
                let alike = |(other, _): &(Key, u32)| other.0 >> TURN_BITS == key.0 >> TURN_BITS;
                let lines = self.heads_of(account).take_while(alike);
                let contenders = lines.filter_map(|(_, line)| self.contender(line, durations));
                order.choose(contenders).unwrap_or(oldest)
            }
        };
        let line = self.lines.get(&id)?;
        let (key, waiting) = line.tasks.first_key_value()?;
        let cost =
            TaskCost { client: line.client, account, ..self.groups.get(&line.group)?.cost.clone() };
        Some((Spot { line: id, key: *key }, waiting.task, cost))
    }

    fn heads_of(&self, account: Account) -> impl Iterator<Item = (Key, u32)> {
        let heads = self.heads.range((account, (0, 0), 0)..);
        heads.map_while(move |&(of, key, line)| (of == account).then_some((key, line)))
    }

    fn contender(&self, id: u32, durations: &Durations) -> Option<Contender> {
        let line = self.lines.get(&id)?;
        let cost = &self.groups.get(&line.group).filter(|group| group.parked.is_none())?.cost;
        let (since_ms, length) =
            (line.tasks.first_key_value()?.1.since_ms, durations.length(cost.kind));
        Some(Contender { line: id, since_ms, length, in_order: cost.in_order })
    }

    /// The first tasks of the lines that have been in the way since the last call.
    pub(super) fn take_passed(&mut self) -> impl Iterator<Item = (TaskId, Account)> {
        let from = std::mem::replace(&mut self.passed, self.hidden.len());
        let lines = self.hidden[from..].iter().filter_map(|line| self.lines.get(line));
        lines.filter_map(|line| Some((line.tasks.first_key_value()?.1.task, line.account)))
    }

    /// The first task of the line at `spot`.
    pub(crate) fn first_at(&self, spot: Spot) -> Option<TaskId> {
        Some(self.lines.get(&spot.line)?.tasks.first_key_value()?.1.task)
    }

    /// Skips the group of the task at `spot` from now on, because that task finds no node.
    pub(crate) fn park(&mut self, spot: Spot, why: Parked) {
        let Some(id) = self.lines.get(&spot.line).map(|line| line.group) else { return };
        let Some(group) = self.groups.get_mut(&id) else { return };
        group.parked = Some(why);
        self.parked.insert(id);
        if why == Parked::NoOffer {
            self.set_hopeless(id, true);
        }
    }

    /// Stops skipping groups: `all` of them, or only those without a free place.
    pub(crate) fn unpark(&mut self, all: bool) {
        if self.parked.is_empty() && self.hidden.is_empty() {
            return;
        }
        self.passed = 0;
        for id in std::mem::take(&mut self.hidden) {
            let group = self.lines.get(&id).and_then(|line| self.groups.get(&line.group));
            if group.is_some_and(|group| group.parked != Some(Parked::NoOffer)) {
                self.change(id, |line| line.is_hidden = false);
            }
        }
        let mut hopeless = Vec::new();
        self.parked.retain(|id| {
            let Some(group) = self.groups.get_mut(id) else { return false };
            let ended = group.parked.take_if(|why| all || *why == Parked::NoPlace);
            hopeless.extend((ended == Some(Parked::NoOffer)).then_some(*id));
            ended.is_none()
        });
        hopeless.into_iter().for_each(|id| self.set_hopeless(id, false));
    }

    /// A client does not count as waiting for tasks that no node could run.
    fn set_hopeless(&mut self, group: u32, is_hopeless: bool) {
        self.hopeless = if is_hopeless { self.hopeless + 1 } else { self.hopeless - 1 };
        let lines = self.groups.get(&group).into_iter().flat_map(|group| group.lines.values());
        for id in lines.copied().collect::<Vec<_>>() {
            let account = self.change(id, |line| {
                line.is_hidden = is_hopeless;
                line.account
            });
            account.into_iter().for_each(|account| self.count_feasible(account, !is_hopeless));
        }
    }

    fn count_feasible(&mut self, account: Account, is_added: bool) {
        let lines = self.feasible.entry(account).or_default();
        *lines = if is_added { *lines + 1 } else { *lines - 1 };
        if *lines == 0 {
            self.feasible.remove(&account);
        }
        self.changed.push(account);
    }

    /// Number of tasks with a higher priority, and of those that its client has before this one; at most `most`.
    pub(crate) fn ahead(&self, spot: Spot, most: usize) -> usize {
        let Some(own) = self.lines.get(&spot.line).map(|line| line.account) else { return 0 };
        let counts = |line: &&Line| line.account == own || line.account.urgency < own.urgency;
        let lines = self.lines.values().filter(counts);
        lines
            .flat_map(|line| line.tasks.keys().take_while(|key| **key < spot.key))
            .take(most)
            .count()
    }

    /// The first task by priority, depth and arrival.
    pub(crate) fn oldest(&self) -> Option<TaskId> {
        let heads = self.lines().filter_map(|tasks| tasks.first_key_value());
        heads.min_by_key(|(key, _)| **key).map(|(_, waiting)| waiting.task)
    }

    /// Changes a line and updates the entry of its first task.
    fn change<T>(&mut self, at: u32, change: impl FnOnce(&mut Line) -> T) -> Option<T> {
        let head = |line: &Line| line.tasks.first_key().copied().filter(|_| !line.is_hidden);
        let line = self.lines.get_mut(&at)?;
        let before = head(line);
        let changed = change(line);
        let after = head(line);
        if before != after {
            if let Some(key) = before {
                self.heads.remove(&(line.account, key, at));
            }
            self.heads.extend(after.map(|key| (line.account, key, at)));
        }
        Some(changed)
    }
}

#[cfg(test)]
#[path = "lines_tests.rs"]
mod tests;
