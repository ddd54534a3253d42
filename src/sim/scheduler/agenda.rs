//! The queue of future events, by virtual time. Simultaneous events keep the order in which they were added.

use hustings_core::MonotonicTime;
use hustings_core::ids::{FencingToken, TaskId, Term};
use hustings_core::messages::FromClient;
use hustings_core::state::command::Report;
use hustings_core::testing::Delivery;
use std::cmp::Ordering;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;

/// A future event. Machines are numbered from 0.
#[derive(Debug)]
pub(crate) enum Action {
    /// This many messages arrive.
    Deliver(Delivery, usize),
    /// The oldest entry is committed, unless its leader was replaced.
    Committed {
        term: Term,
    },
    /// An attempt ends.
    Ended {
        machine: usize,
        task: TaskId,
        token: FencingToken,
        report: Report,
    },
    /// A timer of a machine.
    Wake {
        machine: usize,
    },
    /// A message of the client arrives at the leader.
    FromClient(FromClient),
    /// The client submits these tasks, except finished ones.
    Submit(Range<usize>),
    /// The client acknowledges the outcomes that it has received.
    Acknowledge,
    /// A machine asks to join, and repeats this until it is a member.
    Join {
        machine: usize,
    },
    Die {
        machine: usize,
    },
    /// A dead machine restarts.
    Return {
        machine: usize,
    },
    /// The leader dies.
    LeaderDies,
    /// A new leader is elected.
    Elected,
}

#[derive(Debug)]
struct Item {
    at: MonotonicTime,
    number: u64,
    /// Boxed, because the heap moves its items about.
    what: Box<Action>,
}

// `BinaryHeap` returns the greatest item first, so the order is reversed.
impl Ord for Item {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.number).cmp(&(self.at, self.number))
    }
}

impl PartialOrd for Item {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Item {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Item {}

#[derive(Debug, Default)]
pub(crate) struct Agenda {
    items: BinaryHeap<Item>,
    /// Items that were added in the order of their times, such as all arrivals of a run. They would make the heap deep.
    in_order: VecDeque<Item>,
    number: u64,
}

impl Agenda {
    pub(crate) fn add(&mut self, at: MonotonicTime, what: Action) {
        self.number += 1;
        let item = Item { at, number: self.number, what: Box::new(what) };
        match self.in_order.back().is_none_or(|last| last.at <= at) {
            true => self.in_order.push_back(item),
            false => self.items.push(item),
        }
    }

    pub(crate) fn next(&mut self) -> Option<(MonotonicTime, Action)> {
        let item = match self.in_order.front() > self.items.peek() {
            true => self.in_order.pop_front(),
            false => self.items.pop(),
        };
        item.map(|item| (item.at, *item.what))
    }
}
