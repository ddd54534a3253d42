//! The entries of one journal, by key.

use crate::state::journal_command::{Entry, Key};
use std::sync::Arc;

/// A sorted vector, because most journals have few entries: the first node of a `BTreeMap` takes 280 bytes. A journal
/// has at most [`super::MAX_CALLS`] entries, so an insertion moves at most 800 KB.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Entries(Vec<Arc<Entry>>);

impl Entries {
    fn find(&self, key: Key) -> Result<usize, usize> {
        self.0.binary_search_by_key(&key, |entry| entry.key)
    }

    pub(super) fn get(&self, key: Key) -> Option<&Arc<Entry>> {
        self.find(key).ok().map(|at| &self.0[at])
    }

    pub(super) fn insert(&mut self, entry: Entry) {
        match self.find(entry.key) {
            Ok(at) => self.0[at] = Arc::new(entry),
            Err(at) => self.0.insert(at, Arc::new(entry)),
        }
    }

    pub(super) fn remove(&mut self, key: Key) -> Option<Arc<Entry>> {
        self.find(key).ok().map(|at| self.0.remove(at))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// The entries in the order of their keys.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.0.iter()
    }

    /// Like `iter`, without the keys before `key`.
    pub(super) fn iter_from(&self, key: Key) -> impl Iterator<Item = &Arc<Entry>> {
        self.0[self.0.partition_point(|entry| entry.key < key)..].iter()
    }
}

impl FromIterator<Entry> for Entries {
    fn from_iter<I: IntoIterator<Item = Entry>>(iter: I) -> Self {
        let mut entries = Entries::default();
        iter.into_iter().for_each(|entry| entries.insert(entry));
        entries
    }
}
