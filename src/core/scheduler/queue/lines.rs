//! The queue of tasks without a node. Tasks with the same kind and needs form one line. Lines are served by priority,
//! then by arrival or longest task first.
//!
//! Among tasks of the same priority, those submitted by other tasks go first, the deepest before all. So work that has
//! begun is finished before more begins, and few parents wait at once.
//!
//! "Longest first" gives each task a head start equal to its expected duration: it passes tasks that arrived at most
//! that much earlier. Tasks that arrive together therefore run strictly by length, which is best for a fixed set
//! (Graham, SIAM J. Appl. Math. 17(2), 1969). With a steady stream of tasks, none is passed for ever.

use crate::ids::{FunctionHash, NodeId, TaskId};
use crate::scheduler::assign::Kind;
use crate::scheduler::nodes::TaskCost;
use crate::shared_map::SharedMap;
use crate::state::needs::Needs;
use crate::task::rank::{MAX_DEPTH, TURN_BITS, priority_of, rank_of, urgency};
use crate::task::shares::Share;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// With longest first, every eighth task is the oldest instead.
const TURN: u64 = 8;
/// The longest head start, as a power of two in microseconds: twelve days.
const MAX_LENGTH: u32 = 40;

pub(crate) const PRIORITIES: usize = 10;

/// Position of a task: its line, and its key in that line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Spot {
    line: u32,
    key: Key,
}

/// The lowest goes first: the [rank](crate::task::rank), whose turn is 0 for tasks without a limit, then the
/// [`Turn::number`].
pub(crate) type Key = (u64, u64);

/// The place of a task among those of its rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    /// By this number of its acceptance, before all that take the last place. Tasks of earlier releases have 0, and go
    /// first.
    Accepted(u64),
    Last,
}

impl Turn {
    /// The second half of a [`Key`], for the `arrival`th task of a queue.
    pub(crate) fn number(self, arrival: u64) -> u64 {
        match self {
            Turn::Accepted(0) => arrival,
            Turn::Accepted(number) => 1 << 62 | number,
            Turn::Last => 1 << 63 | arrival,
        }
    }
}

impl Spot {
    /// Priority and depth. The lowest goes first.
    pub(crate) fn class(self) -> u64 {
        self.key.0 >> TURN_BITS
    }
}

/// Why a line is skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parked {
    /// No node has a free place. Skipped until some node changes.
    NoPlace,
    /// No node could run these tasks even when idle. Skipped until another kind of node joins.
    NoOffer,
}

/// The key of a line: its tasks can run on the same nodes, and all or none of them have large inputs.
pub(crate) type Like = (Kind, Option<Arc<Needs>>, Knowing, u8, Option<Share>, Option<NodeId>, bool);

/// Whether the function was sent by a client, whether the arguments are pickled, and the function name if the kind does
/// not determine it.
pub(crate) type Knowing = (bool, bool, Option<Arc<str>>);

pub(crate) fn like(cost: &TaskCost) -> Like {
    let code = &cost.code;
    let name = (cost.kind == Kind::default()).then(|| code.name.clone());
    let knowing = (code.hash != FunctionHash(0), code.pickled, name);
    (
        cost.kind,
        cost.needs.clone(),
        knowing,
        cost.timeout_class,
        cost.share,
        cost.avoids,
        cost.frees_room,
    )
}

#[derive(Debug)]
struct Line {
    cost: TaskCost,
    tasks: SharedMap<Key, Waiting>,
    length: u32,
    parked: Option<Parked>,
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
    lines: BTreeMap<u32, Line>,
    by_cost: BTreeMap<Like, u32>,
    /// The first task of each line that is not parked.
    by_age: BTreeSet<(Key, u32)>,
    /// The same tasks, sorted by arrival minus head start.
    by_length: BTreeSet<(u8, i64, u64, u32)>,
    parked: BTreeSet<u32>,
    /// Number of lines parked with `NoOffer`.
    hopeless: usize,
    /// Number of tasks by priority.
    depths: [usize; PRIORITIES],
    next_line: u32,
    arrivals: u64,
    taken: u64,
    len: usize,
}

impl Queue {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Number of tasks by priority, from 0 to 9.
    pub(crate) fn depths(&self) -> [usize; PRIORITIES] {
        self.depths
    }

    /// The needs and the number of tasks of each line.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (&TaskCost, usize)> {
        self.lines.values().map(|line| (&line.cost, line.tasks.len()))
    }

    /// The first and the last task of each parked line.
    pub(super) fn parked_ends(&self) -> impl Iterator<Item = TaskId> {
        let lines = self.parked.iter().filter_map(|line| self.lines.get(line));
        let ends = lines.flat_map(|line| {
            let mut tasks = line.tasks.values();
            [tasks.next(), tasks.next_back()]
        });
        ends.flatten().map(|waiting| waiting.task)
    }

    /// Arrival of the oldest task, by the clock of the log.
    pub(crate) fn oldest_ms(&self) -> Option<u64> {
        self.lines.values().filter_map(|line| oldest_of(&line.tasks)).min()
    }

    /// True if some tasks have found no free place.
    pub(crate) fn has_passed(&self) -> bool {
        self.parked.len() > self.hopeless
    }

    /// True if no node could run the tasks of this line.
    pub(crate) fn has_no_offer(&self, spot: Spot) -> bool {
        self.lines.get(&spot.line).is_some_and(|line| line.parked == Some(Parked::NoOffer))
    }

    /// The tasks that no node could run.
    pub(super) fn without_offer(&self) -> impl Iterator<Item = TaskId> {
        let lines = self.parked.iter().filter_map(|line| self.lines.get(line));
        let lines = lines.filter(|line| line.parked == Some(Parked::NoOffer));
        lines.flat_map(|line| line.tasks.values().map(|waiting| waiting.task))
    }

    /// True if no queued task can run on any node known today.
    pub(crate) fn has_nothing_to_place(&self) -> bool {
        self.lines.len() == self.hopeless
    }

    /// Adds a task that has waited since `since_ms`. `length` is
    /// [`Durations::length`](crate::scheduler::assign::durations::Durations::length) of its kind.
    pub(crate) fn push(
        &mut self,
        task: TaskId,
        (priority, depth, turn): (u8, u32, Turn),
        since_ms: u64,
        cost: TaskCost,
        length: u32,
    ) -> Spot {
        self.push_ranked(task, (rank_of(priority, depth), turn), since_ms, cost, length)
    }

    /// Adds a task whose rank contains its turn.
    pub(crate) fn push_ranked(
        &mut self,
        task: TaskId,
        (rank, turn): (u64, Turn),
        since_ms: u64,
        cost: TaskCost,
        length: u32,
    ) -> Spot {
        self.arrivals += 1;
        let key = (rank, turn.number(self.arrivals));
        let by = like(&cost);
        let line = match self.by_cost.get(&by) {
            Some(line) => *line,
            None => {
                self.next_line = self.next_line.wrapping_add(1);
                let line = Line { cost, tasks: SharedMap::default(), length, parked: None };
                self.lines.insert(self.next_line, line);
                self.by_cost.insert(by, self.next_line);
                self.next_line
            }
        };
        self.change(line, |line| line.tasks.insert(key, Waiting { task, since_ms }));
        self.len += 1;
        self.depths[priority_of(key.0)] += 1;
        Spot { line, key }
    }

    pub(crate) fn remove(&mut self, spot: Spot) {
        let left = self.change(spot.line, |line| line.tasks.remove(&spot.key));
        if left.flatten().is_none() {
            return;
        }
        self.len -= 1;
        self.depths[priority_of(spot.key.0)] -= 1;
        let done = self.lines.get(&spot.line).is_some_and(|line| line.tasks.is_empty());
        if let Some(line) = done.then(|| self.lines.remove(&spot.line)).flatten() {
            self.hopeless -= usize::from(line.parked == Some(Parked::NoOffer));
            self.parked.remove(&spot.line);
            self.by_cost.remove(&like(&line.cost));
        }
    }

    /// The next task from the lines that are not parked.
    pub(crate) fn first(&self, longest_first: bool) -> Option<(Spot, TaskId, &TaskCost)> {
        let line = match longest_first && !self.taken.is_multiple_of(TURN) {
            true => self.by_length.first().map(|(_, _, _, line)| *line),
            false => self.by_age.first().map(|(_, line)| *line),
        }?;
        let found = self.lines.get(&line)?;
        let (key, waiting) = found.tasks.first_key_value()?;
        Some((Spot { line, key: *key }, waiting.task, &found.cost))
    }

    /// The first task of the line at `spot`.
    pub(crate) fn first_at(&self, spot: Spot) -> Option<TaskId> {
        Some(self.lines.get(&spot.line)?.tasks.first_key_value()?.1.task)
    }

    /// Removes a task that got a node.
    pub(crate) fn take(&mut self, spot: Spot) {
        self.taken = self.taken.wrapping_add(1);
        self.remove(spot);
    }

    /// Skips the line at `spot` from now on, because its first task finds no node.
    pub(crate) fn park(&mut self, spot: Spot, why: Parked) {
        self.change(spot.line, |line| line.parked = Some(why));
        self.parked.insert(spot.line);
    }

    /// Stops skipping lines: `all` of them, or only those without a free place.
    pub(crate) fn unpark(&mut self, all: bool) {
        if self.parked.is_empty() {
            return;
        }
        let waiting = |line: &u32| {
            all || self.lines.get(line).is_some_and(|l| l.parked == Some(Parked::NoPlace))
        };
        let lines: Vec<u32> = self.parked.iter().copied().filter(waiting).collect();
        for line in lines {
            self.parked.remove(&line);
            self.change(line, |line| line.parked = None);
        }
    }

    /// Sets the new expected length of all tasks of a kind.
    pub(super) fn set_length(&mut self, kind: Kind, length: u32) {
        let first = (kind, None, Knowing::default(), 0, None, None, false);
        let of_kind = self.by_cost.range(first..).take_while(|((k, ..), _)| *k == kind);
        let lines: Vec<u32> = of_kind.map(|(_, line)| *line).collect();
        for line in lines {
            self.change(line, |line| line.length = length);
        }
    }

    /// Number of tasks before this one by priority, depth and arrival, counted up to `most`.
    pub(crate) fn ahead(&self, spot: Spot, most: usize) -> usize {
        let lines = self.lines.values();
        lines
            .flat_map(|line| line.tasks.keys().take_while(|key| **key < spot.key))
            .take(most)
            .count()
    }

    /// The first task by priority, depth and arrival.
    pub(crate) fn oldest(&self) -> Option<TaskId> {
        let heads = self.lines.values().filter_map(|line| line.tasks.first_key_value());
        heads.min_by_key(|(key, _)| **key).map(|(_, waiting)| waiting.task)
    }

    /// Changes a line and updates the entries of its first task.
    fn change<T>(&mut self, at: u32, change: impl FnOnce(&mut Line) -> T) -> Option<T> {
        let line = self.lines.get_mut(&at)?;
        let before = head(line);
        self.hopeless -= usize::from(line.parked == Some(Parked::NoOffer));
        let changed = change(line);
        self.hopeless += usize::from(line.parked == Some(Parked::NoOffer));
        let after = head(line);
        if let Some((key, due)) = before.filter(|_| before != after) {
            self.by_age.remove(&(key, at));
            self.by_length.remove(&(urgency(key.0), due, key.1, at));
        }
        if let Some((key, due)) = after.filter(|_| before != after) {
            self.by_age.insert((key, at));
            self.by_length.insert((urgency(key.0), due, key.1, at));
        }
        Some(changed)
    }
}

/// The first task of a line, with its arrival minus head start in microseconds.
fn head(line: &Line) -> Option<(Key, i64)> {
    let (key, waiting) = line.tasks.first_key_value().filter(|_| line.parked.is_none())?;
    let since_us = i64::try_from(waiting.since_ms.saturating_mul(1_000)).unwrap_or(i64::MAX);
    let depth = (MAX_DEPTH - ((key.0 >> TURN_BITS) & MAX_DEPTH)) as i64;
    // Each level of depth is a longer head start than any expected duration.
    let start_us = (1 << line.length.min(MAX_LENGTH)) + (depth << (MAX_LENGTH + 1));
    Some((*key, since_us - start_us))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scheduler::assign::durations::Durations;
    use crate::scheduler::assign::durations::tests::spec;

    /// Charges of three kinds.
    fn costs() -> [TaskCost; 3] {
        let mut durations = Durations::default();
        ["short", "long", "other"].map(|name| {
            let kind = durations.kind_of(&spec(name, 0));
            TaskCost { kind, ..TaskCost::default() }
        })
    }

    fn drain(queue: &mut Queue, longest_first: bool) -> Vec<u128> {
        let mut order = Vec::new();
        while let Some((spot, task, _)) = queue.first(longest_first) {
            queue.take(spot);
            order.push(task.0);
        }
        order
    }

    #[test]
    fn priority_comes_before_arrival_whatever_the_line() {
        let [short, long, _] = costs();
        let mut queue = Queue::default();
        queue.push(TaskId(1), (5, 0, Turn::Last), 0, short.clone(), 1);
        queue.push(TaskId(2), (5, 0, Turn::Last), 0, long.clone(), 9);
        queue.push(TaskId(3), (9, 0, Turn::Last), 0, short.clone(), 1);
        queue.push(TaskId(4), (0, 0, Turn::Last), 0, long, 9);
        queue.push(TaskId(5), (5, 0, Turn::Last), 0, short, 1);
        let depths = [1, 0, 0, 0, 0, 3, 0, 0, 0, 1];
        assert_eq!((queue.depths(), queue.oldest_ms()), (depths, Some(0)));
        assert_eq!(drain(&mut queue, false), [3, 1, 2, 5, 4]);
        assert_eq!((queue.depths(), queue.oldest_ms()), ([0; PRIORITIES], None));
        assert!(queue.is_empty() && queue.lines.is_empty() && queue.by_cost.is_empty());
    }

    #[test]
    fn tasks_of_tasks_come_first_the_deepest_before_all_whatever_takes_longest() {
        let [short, long, _] = costs();
        for longest_first in [false, true] {
            let mut queue = Queue::default();
            queue.push(TaskId(1), (5, 0, Turn::Last), 0, long.clone(), 30);
            queue.push(TaskId(2), (5, 1, Turn::Last), 5, short.clone(), 1);
            queue.push(TaskId(3), (5, 2, Turn::Last), 9, short.clone(), 1);
            queue.push(TaskId(4), (9, 0, Turn::Last), 9, short.clone(), 1);
            assert_eq!(queue.oldest_ms(), Some(0));
            assert_eq!(drain(&mut queue, longest_first), [4, 3, 2, 1]);
        }
    }

    #[test]
    fn longest_first_but_every_eighth_is_the_one_that_came_first() {
        let [short, long, _] = costs();
        let mut queue = Queue::default();
        for id in 0..20 {
            let cost = if id < 4 { short.clone() } else { long.clone() };
            queue.push(TaskId(id), (5, 0, Turn::Last), 0, cost, if id < 4 { 1 } else { 9 });
        }
        let order = drain(&mut queue, true);
        assert_eq!(order[..8], [0, 4, 5, 6, 7, 8, 9, 10]);
        assert_eq!(order[8], 1);
        assert_eq!(order.len(), 20);
    }

    #[test]
    fn a_task_passes_those_that_came_no_earlier_than_it_takes() {
        let [short, long, _] = costs();
        let mut queue = Queue::default();
        // The expected durations are about 1 ms and 1 s.
        let came_ms = [5_000, 5_900, 6_100];
        for (id, ms) in (0..).zip(came_ms) {
            queue.push(TaskId(id), (5, 0, Turn::Last), ms, short.clone(), 10);
        }
        queue.push(TaskId(9), (5, 0, Turn::Last), 6_900, long, 20);
        // The first turn takes the oldest task.
        assert_eq!(drain(&mut queue, true), [0, 9, 1, 2]);
        let [short, long, _] = costs();
        let mut queue = Queue::default();
        for (id, ms) in (0..).zip(came_ms) {
            queue.push(TaskId(id), (5, 0, Turn::Last), ms, short.clone(), 10);
        }
        queue.push(TaskId(9), (5, 0, Turn::Last), 7_100, long, 20);
        assert_eq!(drain(&mut queue, true), [0, 1, 9, 2]);
    }

    #[test]
    fn a_kind_that_turns_out_long_moves_ahead() {
        let [short, long, _] = costs();
        let mut queue = Queue::default();
        queue.push(TaskId(0), (5, 0, Turn::Last), 0, short.clone(), 5);
        queue.push(TaskId(1), (5, 0, Turn::Last), 0, short, 5);
        queue.push(TaskId(2), (5, 0, Turn::Last), 0, long.clone(), 5);
        queue.set_length(long.kind, 20);
        assert_eq!(drain(&mut queue, true), [0, 2, 1], "the first turn is for age");
    }

    #[test]
    fn parked_lines_are_passed_over_and_their_tasks_still_counted() {
        let [short, long, other] = costs();
        let mut queue = Queue::default();
        let spots: Vec<Spot> = [short, long, other]
            .into_iter()
            .zip(1..)
            .map(|(cost, id)| queue.push(TaskId(id), (5, 0, Turn::Last), 0, cost, 1))
            .collect();
        queue.park(spots[0], Parked::NoPlace);
        queue.park(spots[1], Parked::NoOffer);
        let first = |queue: &Queue| queue.first(false).map(|(_, task, _)| task.0);
        assert_eq!(first(&queue), Some(3));
        assert_eq!((queue.len(), queue.ahead(spots[2], 10)), (3, 2));
        assert_eq!(queue.oldest(), Some(TaskId(1)));
        queue.unpark(false);
        assert_eq!(first(&queue), Some(1));
        queue.remove(spots[0]);
        assert_eq!(first(&queue), Some(3), "the second waits for another kind of node");
        queue.unpark(true);
        assert_eq!(first(&queue), Some(2));
    }
}
