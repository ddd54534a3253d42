//! The queue of future events, by virtual time. Simultaneous events keep the order in which they were added.

use hustings_core::MonotonicTime;
use std::collections::{BTreeMap, VecDeque};

/// The time of an event, and its number.
type Key = (MonotonicTime, u64);

#[derive(Debug)]
pub(crate) struct Agenda<A> {
    /// Boxed, because the map moves its items about.
    items: BTreeMap<Key, Box<A>>,
    /// Items that were added in the order of their times, such as all arrivals of a run. They would make the map deep.
    in_order: VecDeque<(Key, Box<A>)>,
    number: u64,
}

impl<A> Agenda<A> {
    pub(crate) fn new() -> Self {
        Agenda { items: BTreeMap::new(), in_order: VecDeque::new(), number: 0 }
    }

    pub(crate) fn add(&mut self, at: MonotonicTime, what: A) {
        self.number += 1;
        let (key, what) = ((at, self.number), Box::new(what));
        match self.in_order.back().is_none_or(|(last, _)| *last < key) {
            true => self.in_order.push_back((key, what)),
            false => drop(self.items.insert(key, what)),
        }
    }

    /// Takes the next event, if it is not after `end`.
    pub(crate) fn next_before(&mut self, end: MonotonicTime) -> Option<(MonotonicTime, A)> {
        let in_order = self.in_order.front().map(|(key, _)| key);
        let first = self.items.first_entry().filter(|it| in_order.is_none_or(|key| it.key() < key));
        let ((at, _), what) = match first {
            Some(first) => (first.key().0 <= end).then(|| first.remove_entry())?,
            None => self.in_order.pop_front_if(|((at, _), _)| *at <= end)?,
        };
        Some((at, *what))
    }
}
