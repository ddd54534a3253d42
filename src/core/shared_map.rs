//! A sorted map of millions of entries that can be cloned at once.
//!
//! ```text
//!   by least key:  [a b c d] [e f g h] [i j]      blocks; a clone shares each block until one side changes it
//! ```
//!
//! A snapshot is encoded from a clone of the state while the log is applied further. Copying all tasks at once would
//! stop the node for tenths of a second. So would dropping a `BTreeMap` of that size, which also takes twice the
//! memory when keys arrive in order.

use crate::sorted::search;
use crate::work;
use std::borrow::Borrow;
use std::collections::VecDeque;
use std::fmt;
use std::ops::{Index, RangeFrom};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Most entries in one block.
const BLOCK: usize = 1_024;
/// A block grows by at most this many entries. Doubling would leave most blocks that were split half empty.
const GROWTH: usize = 128;

/// Sorted keys, and the value of each at the same position.
#[derive(Debug)]
struct Block<K, V> {
    keys: VecDeque<K>,
    values: VecDeque<V>,
    /// Where the last search has ended. Most searches are for the same key or the next one.
    last_found: AtomicUsize,
}

impl<K: Clone, V: Clone> Clone for Block<K, V> {
    fn clone(&self) -> Self {
        Block::new(self.keys.clone(), self.values.clone())
    }
}

impl<K, V> Block<K, V> {
    fn new(keys: VecDeque<K>, values: VecDeque<V>) -> Self {
        Block { keys, values, last_found: AtomicUsize::new(0) }
    }
}

/// Has the methods of `BTreeMap` that are needed. Blocks move their values, so large ones belong into an `Arc`.
#[derive(Clone)]
pub struct SharedMap<K, V> {
    /// Each block with a lower bound of its keys. This bound is greater than all keys in the blocks before.
    blocks: Vec<(K, Arc<Block<K, V>>)>,
    len: usize,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap { blocks: Vec::new(), len: 0 }
    }
}

impl<K: Clone + Ord, V> Block<K, V> {
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<usize, usize>
    where
        K: Borrow<Q>,
    {
        work::count(1);
        let last = self.last_found.load(Ordering::Relaxed);
        let is_at = |at: usize| self.keys.get(at).is_some_and(|other| other.borrow() == key);
        if is_at(last) {
            return Ok(last);
        }
        let at = if is_at(last + 1) { last + 1 } else { search(&self.keys, key, K::borrow)? };
        self.last_found.store(at, Ordering::Relaxed);
        Ok(at)
    }

    fn insert(&mut self, at: usize, key: K, value: V) {
        if self.keys.len() == self.keys.capacity() {
            let more = self.keys.len().clamp(4, GROWTH);
            self.keys.reserve_exact(more);
            self.values.reserve_exact(more);
        }
        self.keys.insert(at, key);
        self.values.insert(at, value);
    }

    fn split_off(&mut self, at: usize) -> Self {
        Block::new(self.keys.split_off(at), self.values.split_off(at))
    }

    fn range<'a>(&'a self, from: &K) -> impl Iterator<Item = (&'a K, &'a V)> + use<'a, K, V> {
        let at = self.keys.partition_point(|key| key < from);
        self.keys.range(at..).zip(self.values.range(at..))
    }
}

impl<K: Clone + Ord, V: Clone> SharedMap<K, V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The position of the block to which `key` belongs; `None`: it is less than all keys.
    fn block_of<Q: Ord + ?Sized>(&self, key: &Q) -> Option<usize>
    where
        K: Borrow<Q>,
    {
        match self.blocks.last()? {
            (least, _) if least.borrow() <= key => Some(self.blocks.len() - 1),
            _ => self.blocks.partition_point(|(least, _)| least.borrow() <= key).checked_sub(1),
        }
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (_, block) = &self.blocks[self.block_of(key)?];
        block.values.get(block.find(key).ok()?)
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// Cheaper than an iterator, which matters for the timers that every step checks.
    pub(crate) fn first_key(&self) -> Option<&K> {
        self.blocks.first()?.1.keys.front()
    }

    pub(crate) fn first_key_value(&self) -> Option<(&K, &V)> {
        let (_, block) = self.blocks.first()?;
        block.keys.front().zip(block.values.front())
    }

    pub(crate) fn last_value(&self) -> Option<&V> {
        self.blocks.last()?.1.values.back()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        let all = self.blocks.iter().flat_map(|(_, block)| block.keys.iter().zip(&block.values));
        all.inspect(|_| work::count(1))
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub fn range(&self, keys: RangeFrom<K>) -> impl Iterator<Item = (&K, &V)> {
        let from = keys.start;
        let first = self.block_of(&from).unwrap_or(0);
        let all = self.blocks[first..].iter().flat_map(move |(_, block)| block.range(&from));
        all.inspect(|_| work::count(1))
    }

    /// Replaces the value of a key that is already there.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        let place = self.block_of(&key).unwrap_or(0);
        let is_last = place + 1 == self.blocks.len();
        let Some((least, block)) = self.blocks.get_mut(place) else {
            return self.push_block(key, value);
        };
        if key < *least {
            *least = key.clone();
        }
        let at = match block.find(&key) {
            Ok(at) => return Arc::make_mut(block).values[at] = value,
            // Most keys arrive in order. Starting a new block at the end leaves the old ones full.
            Err(BLOCK) if is_last => return self.push_block(key, value),
            Err(at) => at,
        };
        let block = Arc::make_mut(block);
        block.insert(at, key, value);
        self.len += 1;
        if block.keys.len() > BLOCK {
            let upper = block.split_off(BLOCK / 2);
            block.keys.shrink_to_fit();
            block.values.shrink_to_fit();
            self.blocks.insert(place + 1, (upper.keys[0].clone(), Arc::new(upper)));
        }
    }

    fn push_block(&mut self, key: K, value: V) {
        let block = Block::new(VecDeque::from([key.clone()]), VecDeque::from([value]));
        self.blocks.push((key, Arc::new(block)));
        self.len += 1;
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let place = self.block_of(key)?;
        let (_, block) = &mut self.blocks[place];
        let at = block.find(key).ok()?;
        let block = Arc::make_mut(block);
        block.keys.remove(at);
        let value = block.values.remove(at);
        self.len -= 1;
        if block.keys.is_empty() {
            self.blocks.remove(place);
        }
        value
    }
}

impl<K: Clone + Ord, V: Clone> SharedMap<K, Arc<V>> {
    /// The value for a change. It is copied first if a clone of the map has it too.
    pub(crate) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let place = self.block_of(key)?;
        let (_, block) = &mut self.blocks[place];
        let at = block.find(key).ok()?;
        Arc::make_mut(block).values.get_mut(at).map(Arc::make_mut)
    }
}

impl<K: Clone + Ord, V: Clone> Index<&K> for SharedMap<K, V> {
    type Output = V;

    /// Panics without the key, as `BTreeMap` does.
    fn index(&self, key: &K) -> &V {
        match self.get(key) {
            Some(value) => value,
            None => panic!("no entry found for key"),
        }
    }
}

impl<K: Clone + Ord + fmt::Debug, V: Clone + fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// Two maps are equal if their entries are, even if the blocks differ.
impl<K: Clone + Ord, V: Clone + PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::SeededRng;
    use std::collections::BTreeMap;

    type Numbers = SharedMap<u128, Arc<u64>>;

    fn check(shared: &Numbers, expected: &BTreeMap<u128, Arc<u64>>) {
        assert_eq!(shared.len(), expected.len());
        assert!(shared.iter().eq(expected) && shared.keys().eq(expected.keys()));
        assert!(shared.values().eq(expected.values()));
        assert_eq!(shared.first_key_value(), expected.first_key_value());
        assert_eq!(shared.first_key(), expected.keys().next());
        assert_eq!(shared.last_value(), expected.values().next_back());
        for from in [0, 77_777, 300_000, u128::MAX] {
            assert!(shared.range(from..).eq(expected.range(from..)), "from {from}");
        }
        let full = shared.blocks.iter().all(|(_, b)| (1..=BLOCK).contains(&b.keys.len()));
        assert!(full, "a block is empty or too long");
    }

    #[test]
    fn it_is_a_map_whatever_comes_and_goes_in_whatever_order() {
        let mut chance = SeededRng::seeded(11);
        let (mut shared, mut expected) = (Numbers::default(), BTreeMap::new());
        for round in 0..60_000_u64 {
            // Most ids arrive roughly in order, because they contain their time. Others are random.
            let near = u128::from(round) * 10 + chance.below(400) as u128;
            let key = if chance.below(4) == 0 { chance.below(600_000) as u128 } else { near };
            match chance.below(8) {
                0 => assert_eq!(shared.remove(&key), expected.remove(&key)),
                1 => {
                    if let Some((first, value)) = expected.pop_first() {
                        assert_eq!(shared.remove(&first), Some(value));
                    }
                }
                2 => {
                    if let (Some(one), Some(other)) = (shared.get_mut(&key), expected.get_mut(&key))
                    {
                        (*one, *other) = (round, Arc::new(round));
                    }
                }
                _ => {
                    shared.insert(key, Arc::new(round));
                    expected.insert(key, Arc::new(round));
                }
            }
            assert_eq!(shared.get(&key), expected.get(&key));
            if round % 2_000 == 0 {
                check(&shared, &expected);
            }
        }
        check(&shared, &expected);
        while let Some((&first, _)) = shared.first_key_value() {
            shared.remove(&first);
        }
        assert_eq!((shared.len(), shared.blocks.len()), (0, 0));
    }

    #[test]
    fn a_clone_is_what_it_was_and_shares_what_has_not_changed() {
        let mut shared = SharedMap::default();
        for key in 0..10 * BLOCK {
            shared.insert(key, Arc::new(1));
        }
        assert_eq!(shared.blocks.len(), 10, "keys that come in order leave full blocks");
        let before = shared.clone();
        shared.remove(&0);
        if let Some(value) = shared.get_mut(&1) {
            *value = 2;
        }
        shared.insert(usize::MAX, Arc::new(2));
        assert_eq!((before.len(), *before[&0], *before[&1]), (10 * BLOCK, 1, 1));
        assert_eq!((shared.len(), *shared[&1]), (10 * BLOCK, 2));
        let same = before.blocks.iter().zip(&shared.blocks);
        assert_eq!(same.filter(|(a, b)| Arc::ptr_eq(&a.1, &b.1)).count(), 9);
    }

    #[test]
    fn keys_that_arrive_roughly_in_order_leave_little_room_unused() {
        let (mut chance, mut shared) = (SeededRng::seeded(3), SharedMap::default());
        for key in 0..100 * BLOCK {
            shared.insert(key * 1_000 + chance.below(600_000), 0_u64);
        }
        let room: usize = shared.blocks.iter().map(|(_, block)| block.keys.capacity()).sum();
        assert!(room < shared.len() * 5 / 4, "{room} places for {} keys", shared.len());
    }

    #[test]
    fn the_same_entries_in_other_blocks_are_the_same() {
        let mut shared = SharedMap::default();
        for key in (0..3_000_u128).rev() {
            shared.insert(key << 90 | key, !(key as u64));
        }
        let mut back = SharedMap::default();
        shared.iter().for_each(|(key, value)| back.insert(*key, *value));
        assert_ne!(back.blocks.len(), shared.blocks.len());
        assert_eq!(back, shared);
    }
}
