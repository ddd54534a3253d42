//! The queue of future events, by virtual time. Simultaneous events keep the order in which they were added.

use hustings_core::MonotonicTime;
use hustings_core::ids::NodeId;
use std::collections::{BTreeMap, VecDeque};

type Place = (MonotonicTime, u64);

#[derive(Debug)]
pub(crate) struct Agenda<A> {
    /// Boxed, because the tree moves its items about.
    items: BTreeMap<Place, Box<A>>,
    /// Items that were added in the order of their times, such as all arrivals of a run. They would make the tree deep.
    in_order: VecDeque<(Place, Box<A>)>,
    number: u64,
}

impl<A> Agenda<A> {
    pub(crate) fn new() -> Self {
        Agenda { items: BTreeMap::new(), in_order: VecDeque::new(), number: 0 }
    }

    pub(crate) fn add(&mut self, at: MonotonicTime, what: A) {
        self.number += 1;
        let (place, what) = ((at, self.number), Box::new(what));
        match self.in_order.back().is_none_or(|(last, _)| *last < place) {
            true => self.in_order.push_back((place, what)),
            false => drop(self.items.insert(place, what)),
        }
    }

    /// Takes the next event, if it is not after `end`.
    pub(crate) fn next_before(&mut self, end: MonotonicTime) -> Option<(MonotonicTime, A)> {
        // The last event is always in the queue.
        let (queued, _) = self.in_order.front()?;
        let ((at, _), what) = match self.items.first_entry().filter(|it| it.key() < queued) {
            Some(first) => (first.key().0 <= end).then(|| first.remove_entry())?,
            None => self.in_order.pop_front_if(|((at, _), _)| *at <= end)?,
        };
        Some((at, *what))
    }
}

/// Events number their machines from 0.
pub(crate) fn id_of(machine: usize) -> NodeId {
    NodeId(machine as u64 + 1)
}

pub(crate) fn machine_of(node: NodeId) -> usize {
    (node.0 as usize).wrapping_sub(1)
}
