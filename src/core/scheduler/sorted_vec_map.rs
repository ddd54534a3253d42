//! A sorted map in one contiguous block of memory.
//!
//! It is used for lookups that happen for every task. A tree needs several accesses to memory for each, and more as it
//! grows. Inserting and removing is cheap at both ends, where most tasks are. In the middle it moves the entries up to
//! the nearer end.

use crate::sorted::search;
use std::collections::VecDeque;

/// Capacity that is kept when the map becomes empty.
const KEPT: usize = 16;

#[derive(Clone, Debug)]
pub(crate) struct SortedVecMap<K, V> {
    entries: VecDeque<(K, V)>,
}

impl<K, V> Default for SortedVecMap<K, V> {
    fn default() -> Self {
        SortedVecMap { entries: VecDeque::new() }
    }
}

impl<K: Copy + Ord, V> SortedVecMap<K, V> {
    fn find(&self, key: K) -> Result<usize, usize> {
        search(&self.entries, &key, |(key, _)| key)
    }

    pub(crate) fn get(&self, key: K) -> Option<&V> {
        self.find(key).ok().map(|at| &self.entries[at].1)
    }

    pub(crate) fn get_mut(&mut self, key: K) -> Option<&mut V> {
        self.find(key).ok().map(|at| &mut self.entries[at].1)
    }

    pub(crate) fn contains(&self, key: K) -> bool {
        self.find(key).is_ok()
    }

    /// Returns the old value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        if self.entries.back().is_none_or(|(last, _)| *last < key) {
            self.entries.push_back((key, value));
            return None;
        }
        match self.find(key) {
            Ok(at) => Some(std::mem::replace(&mut self.entries[at].1, value)),
            Err(at) => {
                self.entries.insert(at, (key, value));
                None
            }
        }
    }

    pub(crate) fn remove(&mut self, key: K) -> Option<V> {
        let at = self.find(key).ok()?;
        let (_, value) = self.entries.remove(at)?;
        if self.entries.is_empty() && self.entries.capacity() > KEPT {
            self.entries.shrink_to(KEPT);
        }
        Some(value)
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (K, &V)> {
        self.entries.iter().map(|(key, value)| (*key, value))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (K, &mut V)> {
        self.entries.iter_mut().map(|(key, value)| (*key, value))
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::SeededRng;
    use std::collections::BTreeMap;

    #[test]
    fn it_holds_what_a_tree_holds_in_the_same_order() {
        let mut rng = SeededRng::seeded(11);
        let (mut row, mut tree) = (SortedVecMap::default(), BTreeMap::new());
        for round in 0..5_000 {
            let key = rng.below(40);
            if rng.below(3) == 0 {
                assert_eq!(row.remove(key), tree.remove(&key));
            } else if rng.below(3) == 0 {
                assert_eq!(row.get_mut(key).copied(), tree.get(&key).copied());
                row.get_mut(key).into_iter().for_each(|value| *value += 1);
                tree.get_mut(&key).into_iter().for_each(|value| *value += 1);
            } else {
                assert_eq!(row.insert(key, round), tree.insert(key, round));
            }
            assert_eq!(row.get(key), tree.get(&key));
            assert_eq!((row.len(), row.is_empty()), (tree.len(), tree.is_empty()));
            assert!(row.iter().eq(tree.iter().map(|(key, value)| (*key, value))));
        }
    }

    #[test]
    fn the_room_of_a_crowd_is_given_back_when_it_has_gone() {
        let mut row = SortedVecMap::default();
        (0..1_000).for_each(|key| assert!(row.insert(key, [0u64; 8]).is_none()));
        (0..1_000).for_each(|key| assert!(row.remove(key).is_some()));
        assert!(row.entries.capacity() <= KEPT);
    }
}
