//! The tasks that have no node yet, and where each of them waits.

use super::accounts::{Account, Accounts, SlotTime};
use super::claims::Claims;
use super::lines::{Parked, Queue, Spot};
use super::order::Order;
use crate::MonotonicTime;
use crate::ids::{NodeId, TaskId};
use crate::scheduler::assign::Durations;
use crate::scheduler::extensions::{Limited, Lot};
use crate::scheduler::nodes::TaskCost;
use crate::shared_map::SharedMap;
use crate::state::active::ActiveTask;
use crate::task::rank::{TURN_BITS, rank_of};
use crate::task::{TaskSpec, mapped_function};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// Until when a task is delayed that waits for a signal without a timeout.
pub(crate) const NEVER: MonotonicTime = MonotonicTime(u64::MAX);

/// The place of a queued task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// In `queue`.
    Queued(Spot),
    /// In `delayed`, until this time.
    Delayed(MonotonicTime),
    /// In `limited`.
    Limited(Lot),
    /// In `paused`; or its function was resumed, and the scan has not reached it.
    Paused,
    /// It waits until the task that it replaced has ended on this node.
    Replacing(NodeId),
    /// In a proposal for this node. `Some`: the place of its limit that it will take.
    Proposed(NodeId, Option<u32>),
}

/// Each task is in the collection that its [`Place`] names, and in no other.
#[derive(Debug, Default)]
pub(crate) struct PendingTasks {
    places: SharedMap<TaskId, Place>,
    queue: Queue,
    pub limited: Limited,
    pub accounts: Accounts,
    claims: Claims,
    /// Groups were unparked since the last [`PendingTasks::head`].
    is_unparked: bool,
    /// True for those that wait for no retry. `postponed` is their number.
    delayed: SharedMap<(MonotonicTime, TaskId), bool>,
    postponed: usize,
    /// For each paused function, its tasks that would be queued otherwise. The log refuses to assign them in any case.
    paused: BTreeMap<String, SharedMap<TaskId, ()>>,
    /// Unfinished tasks whose results a task with large inputs waits for, wherever they are.
    preferred: BTreeSet<TaskId>,
}

/// The task whose turn it is.
#[derive(Clone, Copy)]
pub(crate) struct Head {
    pub task: TaskId,
    pub is_limited: bool,
    account: Account,
    spot: Spot,
}

impl PendingTasks {
    pub(crate) fn place(&self, task: TaskId) -> Option<&Place> {
        self.places.get(&task)
    }

    /// The node for which the task is proposed.
    pub(crate) fn proposed_to(&self, task: TaskId) -> Option<NodeId> {
        if let Place::Proposed(node, _) = self.place(task)? { Some(*node) } else { None }
    }

    /// The first of the tasks that a queued one cannot pass; it may be that task itself.
    pub(crate) fn first_before(&self, task: TaskId) -> Option<TaskId> {
        match *self.place(task)? {
            Place::Queued(spot) => self.queue.first_at(spot),
            Place::Limited(lot) => self.limited.first_before(lot),
            _ => None,
        }
    }

    pub(crate) fn queue(&self) -> &Queue {
        &self.queue
    }

    pub(crate) fn postponed(&self) -> usize {
        self.postponed
    }

    /// The waiting tasks of a function, if it is paused.
    pub(crate) fn paused(&self, function: &str) -> Option<&SharedMap<TaskId, ()>> {
        self.paused.get(self.pause_of(function))
    }

    /// The pause of a function also holds the chunks of its maps.
    fn pause_of<'a>(&self, function: &'a str) -> &'a str {
        let is_own = self.paused.is_empty() || self.paused.contains_key(function);
        if is_own { function } else { mapped_function(function) }
    }

    /// True if the queue is empty, or no node could run any of its tasks.
    pub(crate) fn has_nothing_to_place(&self) -> bool {
        self.queue.has_nothing_to_place() && self.limited.heads.has_nothing_to_place()
    }

    /// True if some tasks have found no free place, so that later ones are tried.
    pub(crate) fn has_passed(&self) -> bool {
        self.queue.has_passed() || self.limited.heads.has_passed()
    }

    /// When the next delay ends or the next limit opens.
    pub(crate) fn next(&self) -> Option<MonotonicTime> {
        let delayed = self.delayed.first_key().map(|(due, _)| *due).filter(|due| *due != NEVER);
        delayed.into_iter().chain(self.limited.next()).min()
    }

    /// Queues a task at this [`number`](super::Turn::number). The order of a limit is that of acceptance in any case.
    pub(crate) fn push(&mut self, live: &ActiveTask, (depth, number): (u32, u64), cost: TaskCost) {
        let (spec, task) = (&live.spec, live.spec.id);
        let depth = depth.saturating_add(self.lead_of(spec));
        let place = match &spec.limit {
            Some(limit) => {
                let order = (spec.priority, depth, live.number);
                Place::Limited(self.limited.push(task, order, live.ready_ms, cost, &limit.key))
            }
            None => {
                let since_ms =
                    if cost.avoids.is_some() { live.story.submitted_ms } else { live.ready_ms };
                Place::Queued(self.queue.push(task, (spec.priority, depth, number), since_ms, cost))
            }
        };
        self.places.insert(task, place);
    }

    /// What a task adds to its depth. One with large inputs goes before others of its priority, because its end makes
    /// room in the store.
    #[inline]
    fn lead_of(&self, spec: &TaskSpec) -> u32 {
        match spec.limit {
            Some(_) => 0,
            None if spec.has_large_inputs() => 2,
            None => u32::from(self.preferred.contains(&spec.id)),
        }
    }

    /// Queues the task again, with the same turn, if it was queued at more than its present `depth`.
    pub(crate) fn demote(
        &mut self,
        head: Head,
        live: &ActiveTask,
        depth: u32,
        cost: &TaskCost,
    ) -> bool {
        let rank = rank_of(live.spec.priority, depth.saturating_add(self.lead_of(&live.spec)));
        let is_ahead = head.spot.class() < rank >> TURN_BITS;
        if is_ahead {
            self.push_again(head, live, depth, cost.clone());
        }
        is_ahead
    }

    /// Queues the task again with the same turn.
    pub(crate) fn push_again(&mut self, head: Head, live: &ActiveTask, depth: u32, cost: TaskCost) {
        self.drop_head(head);
        self.push(live, (depth, head.spot.turn()), cost);
    }

    /// Lets the task go before others whenever it is queued from now on. Returns false if it did so already.
    pub(crate) fn prefer(&mut self, task: TaskId) -> bool {
        self.preferred.insert(task)
    }

    pub(crate) fn on_finished(&mut self, task: TaskId) {
        self.preferred.remove(&task);
        self.remove(task);
    }

    /// The first and the last task of each group whose tasks have found no node.
    pub(crate) fn unplaced(&self) -> impl Iterator<Item = TaskId> {
        let paused = self
            .paused
            .values()
            .flat_map(|tasks| tasks.keys().take(1).chain(tasks.keys().next_back()));
        self.queue.parked_ends().chain(self.limited.heads.parked_ends()).chain(paused.copied())
    }

    pub(crate) fn wait_for_replaced(&mut self, task: TaskId, node: NodeId) {
        self.places.insert(task, Place::Replacing(node));
    }

    pub(crate) fn delay(&mut self, live: &ActiveTask, due: MonotonicTime) {
        let (task, is_postponed) =
            (live.spec.id, live.attempt == 0 || live.is_suspended || live.is_held);
        self.postponed += usize::from(is_postponed);
        self.delayed.insert((due, task), is_postponed);
        self.places.insert(task, Place::Delayed(due));
    }

    /// Removes a task whose delay is over.
    pub(crate) fn pop_due(&mut self, now: MonotonicTime) -> Option<TaskId> {
        let &(_, task) = self.delayed.first_key().filter(|(due, _)| *due <= now)?;
        self.remove(task);
        Some(task)
    }

    /// Keeps the task and returns true if its function is paused.
    pub(crate) fn keep_if_paused(&mut self, function: &str, task: TaskId) -> bool {
        let Some(tasks) = self.paused.get_mut(self.pause_of(function)) else { return false };
        tasks.insert(task, ());
        self.places.insert(task, Place::Paused);
        true
    }

    pub(crate) fn pause(&mut self, function: &str) {
        self.paused.entry(function.to_owned()).or_default();
    }

    pub(crate) fn resume(&mut self, function: &str) {
        self.paused.remove(function);
    }

    pub(crate) fn remove(&mut self, task: TaskId) {
        self.claims.end(task, None);
        match self.places.remove(&task) {
            Some(Place::Queued(spot)) => self.queue.remove(spot),
            Some(Place::Delayed(due)) => {
                self.postponed -= usize::from(self.delayed.remove(&(due, task)) == Some(true));
            }
            Some(Place::Limited(lot)) => self.limited.remove(lot),
            Some(Place::Paused) => {
                for tasks in self.paused.values_mut() {
                    tasks.remove(&task);
                }
            }
            Some(Place::Proposed(_, Some(lane))) => self.limited.give_back(lane),
            Some(Place::Proposed(_, None) | Place::Replacing(_)) | None => {}
        }
    }

    /// The next task for a node: one that was passed in its turn, or else one of the client whose turn it is.
    pub(crate) fn head(
        &mut self,
        now: MonotonicTime,
        order: (Order, &Durations),
    ) -> Option<(Head, TaskCost)> {
        self.update_accounts(now);
        while !(self.queue.is_exhausted() && self.limited.heads.is_exhausted()) {
            let account = self.accounts.first(now)?;
            if let Some(claimant) = self.claims.first(account.urgency) {
                let head = self.head_of(claimant, (Order::Accepted, order.1));
                match head.filter(|(head, _)| self.claims.has(head.task)) {
                    Some(head) => return Some(head),
                    None => self.claims.skip(claimant),
                }
                continue;
            }
            match self.head_of(account, order) {
                Some(head) => return Some(head),
                None => self.accounts.skip_first(),
            }
        }
        None
    }

    /// Tasks with and without a limit take turns.
    fn head_of(
        &mut self,
        account: Account,
        (order, durations): (Order, &Durations),
    ) -> Option<(Head, TaskCost)> {
        let turns = self.accounts.turns(account);
        let plain = self.queue.first(account, (order.for_turn(turns.count), durations));
        let limited = self.limited.heads.first(account, (Order::Accepted, durations));
        let limited = limited.filter(|(head, ..)| {
            plain.as_ref().is_none_or(|(first, ..)| match head.class().cmp(&first.class()) {
                Ordering::Equal => !turns.last_had_limit,
                order => order == Ordering::Less,
            })
        });
        let is_limited = limited.is_some();
        let (spot, task, cost) = limited.or(plain)?;
        Some((Head { task, is_limited, account, spot }, cost))
    }

    /// Tells the accounts who waits. A client whose next task of a limit follows at once does not stop waiting.
    pub(crate) fn update_accounts(&mut self, now: MonotonicTime) {
        if std::mem::take(&mut self.is_unparked) {
            self.accounts.unskip(now);
            self.claims.unskip();
        }
        let PendingTasks { queue, limited: Limited { heads, .. }, accounts, claims, .. } = self;
        if queue.changed.is_empty() && heads.changed.is_empty() {
            return;
        }
        let mut changed = std::mem::take(&mut queue.changed);
        changed.append(&mut heads.changed);
        for account in changed.drain(..) {
            let is_waiting = queue.has_tasks_of(account) || heads.has_tasks_of(account);
            accounts.set_waiting(now, account, is_waiting);
            if !is_waiting {
                claims.forget(account);
            }
        }
        queue.changed = changed;
    }

    /// The task is proposed for `node`, and its account pays this `deposit`. It should take the `expected` time.
    pub(crate) fn propose_head(
        &mut self,
        now: MonotonicTime,
        head: Head,
        node: NodeId,
        (deposit, expected): (SlotTime, SlotTime),
    ) {
        self.claims.end(head.task, Some(expected));
        if self.accounts.is_contended() {
            let passed = self.queue.take_passed().chain(self.limited.heads.take_passed());
            for (task, account) in passed.filter(|(task, _)| *task != head.task) {
                self.claims.add(task, account);
            }
        }
        let lane = match self.place(head.task) {
            Some(&Place::Limited(lot)) => self.limited.take(lot),
            _ => None,
        };
        self.queue_of(head).remove(head.spot);
        self.accounts.on_turn(now, head.account, deposit, head.is_limited);
        self.places.insert(head.task, Place::Proposed(node, lane));
    }

    /// A new submission is proposed for `node`, without having been queued.
    pub(crate) fn propose_new(&mut self, task: TaskId, node: NodeId) {
        self.places.insert(task, Place::Proposed(node, None));
    }

    pub(crate) fn drop_head(&mut self, head: Head) {
        self.remove(head.task);
        self.queue_of(head).remove(head.spot);
    }

    /// The task has found no node, so others go first.
    pub(crate) fn park(&mut self, head: Head, why: Parked) {
        self.queue_of(head).park(head.spot, why);
        if head.is_limited && why == Parked::NoOffer {
            self.touch_infeasible();
        }
    }

    /// Whether a task can run anywhere decides whether the next one of its limit may pass it.
    fn touch_infeasible(&mut self) {
        for task in self.limited.heads.without_offer().collect::<Vec<_>>() {
            if let Some(&Place::Limited(lot)) = self.place(task) {
                self.limited.touch_lot(lot);
            }
        }
    }

    /// Looks again for nodes for tasks that found none: all of them, or only those without a free place.
    pub(crate) fn unpark(&mut self, all: bool) {
        if all {
            self.touch_infeasible();
        }
        self.queue.unpark(all);
        self.limited.heads.unpark(all);
        self.is_unparked = true;
    }

    fn queue_of(&mut self, head: Head) -> &mut Queue {
        if head.is_limited { &mut self.limited.heads } else { &mut self.queue }
    }
}
