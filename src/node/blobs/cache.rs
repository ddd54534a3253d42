//! Keeps values in memory, so that the tasks of a node fetch or read each value once. A value stays while an attempt
//! uses it, and afterwards until its room is needed.

use crate::platform::lock;
use bytes::Bytes;
use hustings_core::ids::{BlobId, BlobRef};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::OnceCell;

const MAX_VALUES: usize = 8_192;

/// A value; empty until its content has arrived.
pub(super) type Cell = Arc<OnceCell<Bytes>>;

pub(super) struct Cache {
    /// Bytes for all nodes of this machine.
    machine_limit: u64,
    inner: Arc<Mutex<Inner>>,
}

/// Keeps values in the cache until it is dropped.
pub(super) struct InUse(Arc<Mutex<Inner>>, Vec<BlobId>);

#[derive(Default)]
struct Inner {
    entries: BTreeMap<BlobId, Entry>,
    /// The values without users, by their last use.
    idle: BTreeMap<u64, BlobId>,
    uses: u64,
    bytes: u64,
    /// Bytes of the values with users.
    used_bytes: u64,
    limit: u64,
}

#[derive(Default)]
struct Entry {
    cell: Cell,
    size: u64,
    users: usize,
    last_use: u64,
}

impl Cache {
    /// Holds `limit` bytes, or the values that were in use when the last one was added.
    pub(super) fn new(limit: u64) -> Self {
        Cache {
            machine_limit: limit,
            inner: Arc::new(Mutex::new(Inner { limit, ..Inner::default() })),
        }
    }

    pub(super) fn share_machine(&self, nodes: usize) {
        lock(&self.inner).limit = self.machine_limit / nodes.max(1) as u64;
    }

    /// Makes room for these values.
    pub(super) fn reserve(&self, blobs: impl IntoIterator<Item = BlobRef>) -> InUse {
        let inner = &mut *lock(&self.inner);
        let (mut ids, before) = (Vec::new(), inner.entries.len());
        for BlobRef { id, size } in blobs {
            let entry = inner.entries.entry(id).or_insert_with(|| {
                inner.bytes += size;
                Entry { size, ..Entry::default() }
            });
            inner.used_bytes += if entry.users == 0 { entry.size } else { 0 };
            entry.users += 1;
            inner.idle.remove(&entry.last_use);
            ids.push(id);
        }
        let has_grown = inner.entries.len() > before;
        while has_grown
            && (inner.bytes > inner.limit || inner.entries.len() > MAX_VALUES)
            && let Some((_, oldest)) = inner.idle.pop_first()
        {
            inner.remove(oldest);
        }
        InUse(self.inner.clone(), ids)
    }

    /// False for a value that would keep its memory from the next result, since nothing else replaces it.
    pub(super) fn has_room_for(&self, blob: BlobRef) -> bool {
        blob.size <= lock(&self.inner).limit
    }

    /// The bytes that would be in use with these distinct values.
    pub(super) fn used_bytes_with(&self, blobs: &[BlobRef]) -> u64 {
        let inner = lock(&self.inner);
        let is_new = |blob: &&BlobRef| inner.entries.get(&blob.id).is_none_or(|it| it.users == 0);
        blobs.iter().filter(is_new).fold(inner.used_bytes, |sum, it| sum.saturating_add(it.size))
    }

    /// The cell of a value, which counts as used now.
    pub(super) fn cell(&self, blob: BlobRef) -> Cell {
        let _in_use = self.reserve([blob]);
        lock(&self.inner).entries.get(&blob.id).map(|entry| entry.cell.clone()).unwrap_or_default()
    }

    pub(super) fn insert(&self, blob: BlobRef, content: Bytes) {
        // An error means that the content is there already, or on its way.
        let _ = self.cell(blob).set(content);
    }

    pub(super) fn get(&self, blob: BlobRef) -> Option<Bytes> {
        let content = lock(&self.inner).entries.get(&blob.id)?.cell.get().cloned();
        content.filter(|content| content.len() as u64 == blob.size)
    }

    pub(super) fn remove(&self, id: BlobId) {
        lock(&self.inner).remove(id);
    }

    pub(super) fn clear(&self) {
        *lock(&self.inner) = Inner::default();
    }
}

impl Inner {
    fn remove(&mut self, id: BlobId) {
        if let Some(entry) = self.entries.remove(&id) {
            self.idle.remove(&entry.last_use);
            self.bytes -= entry.size;
            self.used_bytes -= if entry.users > 0 { entry.size } else { 0 };
        }
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        let Inner { entries, idle, uses, used_bytes, .. } = &mut *lock(&self.0);
        for id in &self.1 {
            let Some(entry) = entries.get_mut(id).filter(|entry| entry.users > 0) else { continue };
            entry.users -= 1;
            if entry.users == 0 {
                *used_bytes -= entry.size;
                *uses += 1;
                entry.last_use = *uses;
                idle.insert(*uses, *id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blob(number: u8) -> BlobRef {
        BlobRef { id: BlobId([number; 32]), size: 10 }
    }

    /// Adds a value, and returns all that are kept.
    fn add(cache: &Cache, number: u8) -> Vec<u8> {
        cache.insert(blob(number), vec![number; 10].into());
        (0..10).filter(|number| cache.get(blob(*number)).is_some()).collect()
    }

    #[test]
    fn a_value_stays_while_it_is_used_and_then_by_room() {
        let cache = Cache::new(20);
        let (first, second) = (cache.reserve([blob(1)]), cache.reserve([blob(1)]));
        add(&cache, 1);
        assert_eq!(add(&cache, 2), [1, 2]);
        drop(first);
        assert_eq!(add(&cache, 3), [1, 3]);
        drop(second);
        assert_eq!(add(&cache, 4), [1, 4], "the end of its use counts, not the start");
        assert_eq!(add(&cache, 5), [4, 5]);
        cache.share_machine(2);
        assert_eq!(add(&cache, 6), [6]);
    }

    #[test]
    fn a_value_above_the_limit_lasts_from_one_attempt_to_the_next() {
        let cache = Cache::new(5);
        add(&cache, 1);
        for own in 2..5 {
            let _in_use = cache.reserve([blob(own), blob(1)]);
            assert_eq!(add(&cache, own), [1, own]);
        }
    }
}
