//! The queue of future events, by virtual time. Simultaneous events keep the order in which they were added.

use hustings_core::MonotonicTime;
use std::cmp::Ordering;
use std::collections::{BinaryHeap, VecDeque};

#[derive(Debug)]
struct Item<A> {
    at: MonotonicTime,
    number: u64,
    /// Boxed, because the heap moves its items about.
    what: Box<A>,
}

// `BinaryHeap` returns the greatest item first, so the order is reversed.
impl<A> Ord for Item<A> {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.number).cmp(&(self.at, self.number))
    }
}

impl<A> PartialOrd for Item<A> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<A> PartialEq for Item<A> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl<A> Eq for Item<A> {}

#[derive(Debug)]
pub(crate) struct Agenda<A> {
    items: BinaryHeap<Item<A>>,
    /// Items that were added in the order of their times, such as all arrivals of a run. They would make the heap deep.
    in_order: VecDeque<Item<A>>,
    number: u64,
}

impl<A> Agenda<A> {
    pub(crate) fn new() -> Self {
        Agenda { items: BinaryHeap::new(), in_order: VecDeque::new(), number: 0 }
    }

    pub(crate) fn add(&mut self, at: MonotonicTime, what: A) {
        self.number += 1;
        let item = Item { at, number: self.number, what: Box::new(what) };
        match self.in_order.back().is_none_or(|last| last.at <= at) {
            true => self.in_order.push_back(item),
            false => self.items.push(item),
        }
    }

    /// Takes the next event, if it is not after `end`.
    pub(crate) fn next_before(&mut self, end: MonotonicTime) -> Option<(MonotonicTime, A)> {
        let item = match self.in_order.front() > self.items.peek() {
            true => self.in_order.pop_front_if(|item| item.at <= end),
            false => (self.items.peek()?.at <= end).then(|| self.items.pop())?,
        };
        item.map(|item| (item.at, *item.what))
    }
}
