//! The stored results of cached calls, and the tasks that compute further ones.

use super::key_of;
use super::parts::PartsTable;
use crate::ids::{BlobRef, TaskId};
use crate::proto as pb;
use crate::shared_map::SharedMap;
use crate::state::active::ActiveTask;
use crate::state::command::Rules;
use crate::task::{KeyParts, Payload, digest, digest_bytes};
use crate::values::table::{Use, ValueTable};
use crate::{Convert, Keep};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Bytes that an entry counts besides its value.
const ENTRY_BYTES: u64 = 256;
/// Results that one log entry may evict, so that no entry takes long.
const EVICT_PER_ENTRY: usize = 4_096;

#[derive(Clone, Debug, PartialEq)]
pub struct CacheEntry {
    pub function: Arc<str>,
    pub value: Payload,
    /// By the clock of the log.
    pub stored_ms: u64,
    pub used_ms: u64,
    /// The subjects of the key's parts.
    pub(super) subjects: Box<[u64]>,
}

impl CacheEntry {
    /// Bytes of the value.
    pub fn size(&self) -> u64 {
        self.value.blob.map_or(self.value.body.len() as u64, |blob| blob.size)
    }

    fn large_bytes(&self) -> u64 {
        self.value.blob.map_or(0, |blob| blob.size)
    }

    /// Bytes that count against the limit.
    fn cost(&self, rules: &Rules) -> u64 {
        rules.counted(self.large_bytes()) + self.value.size() as u64 + ENTRY_BYTES
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct CacheTable {
    entries: SharedMap<u128, Arc<CacheEntry>>,
    /// All keys by their last use, and those of large values.
    by_use: SharedMap<(u64, u128), ()>,
    large_by_use: BTreeSet<(u64, u128)>,
    large_bytes: u64,
    inline_bytes: u64,
    pub(super) parts: PartsTable,
    /// The unfinished tasks that wait for no other, by their keys.
    pub(super) computing: SharedMap<(u128, TaskId), ()>,
    /// The tasks that wait until the leader has looked for the object of their result.
    pub(super) checking: SharedMap<TaskId, ()>,
}

impl CacheTable {
    /// The entries from the key `first` on, of the functions whose name is `name` or ends with it after a dot. An empty
    /// name selects all.
    pub fn of(&self, name: &str, first: u128) -> impl Iterator<Item = (u128, &CacheEntry)> {
        let is_selected = move |function: &str| {
            let start = function.strip_suffix(name);
            name.is_empty() || start.is_some_and(|start| start.is_empty() || start.ends_with('.'))
        };
        let entries = self.entries.range(first..).map(|(key, entry)| (*key, &**entry));
        entries.filter(move |(_, entry)| is_selected(&entry.function))
    }

    pub fn get(&self, key: u128) -> Option<&CacheEntry> {
        self.entries.get(&key).map(|entry| &**entry)
    }

    /// Bytes of the values that are not large.
    pub(crate) fn inline_bytes(&self) -> u64 {
        self.inline_bytes + self.parts.bytes
    }

    pub(crate) fn blobs(&self) -> impl Iterator<Item = BlobRef> {
        self.entries.values().filter_map(|entry| entry.value.blob)
    }

    /// Returns a stored result and notes its use. One that no voter has any more does not count.
    pub(super) fn hit(&mut self, key: u128, now_ms: u64, blobs: &ValueTable) -> Option<Payload> {
        let is_there = |entry: &&mut CacheEntry| entry.value.blob.is_none_or(|it| blobs.has(it));
        let entry = self.entries.get_mut(&key).filter(is_there)?;
        let before = (std::mem::replace(&mut entry.used_ms, now_ms), key);
        self.by_use.remove(&before);
        self.by_use.insert((now_ms, key), ());
        if self.large_by_use.remove(&before) {
            self.large_by_use.insert((now_ms, key));
        }
        Some(entry.value.clone())
    }

    /// A result that exceeds the bound alone is not stored, so that it evicts no others.
    pub(super) fn store(
        &mut self,
        key: u128,
        (entry, parts): (CacheEntry, &[KeyParts]),
        rules: &Rules,
        blobs: &mut ValueTable,
    ) {
        if entry.cost(rules) <= rules.cache_bytes {
            entry.value.blob.into_iter().for_each(|blob| blobs.hold(blob, Use::Spare));
            parts.iter().for_each(|parts| self.parts.add(parts));
            self.evict(key, blobs);
            self.insert(key, entry);
        }
    }

    pub(crate) fn clear(&mut self, name: &str, blobs: &mut ValueTable) {
        let keys: Vec<u128> = self.of(name, 0).map(|(key, _)| key).collect();
        keys.into_iter().for_each(|key| self.evict(key, blobs));
    }

    fn small_bytes(&self) -> u64 {
        self.inline_bytes + self.entries.len() as u64 * ENTRY_BYTES
    }

    fn cost(&self, rules: &Rules) -> u64 {
        self.small_bytes() + rules.counted(self.large_bytes)
    }

    pub(crate) fn exceeds(&self, rules: &Rules) -> bool {
        self.cost(rules) + self.parts.bytes > rules.cache_bytes
            || self.entries.len() as u64 > rules.outcomes
    }

    /// A task that computes a result, if there is no room for one more of the usual size.
    pub(crate) fn task_without_room(&self, rules: &Rules) -> Option<TaskId> {
        let (&(_, task), ()) = self.computing.first_key_value()?;
        let large = self.large_by_use.last().and_then(|(_, key)| self.get(*key));
        let count = self.entries.len() as u64;
        let size = large.map_or(self.cost(rules) / count.max(1), |entry| entry.cost(rules));
        (self.cost(rules) + self.parts.bytes + size > rules.cache_bytes || count >= rules.outcomes)
            .then_some(task)
    }

    /// Evicts the results that were unused for longest, while there are too many. Large ones go first while they take
    /// most of the bytes, since small ones cost as much to compute and free nothing.
    pub(crate) fn trim(&mut self, rules: &Rules, blobs: &mut ValueTable) {
        for _ in 0..EVICT_PER_ENTRY {
            let oldest = self.exceeds(rules).then(|| self.by_use.first_key_value()).flatten();
            let Some((&(_, key), ())) = oldest else { return };
            let is_by_size = self.cost(rules) + self.parts.bytes > rules.cache_bytes
                && self.small_bytes() < self.cost(rules) / 2;
            let large = self.large_by_use.first().filter(|_| is_by_size);
            self.evict(large.map_or(key, |(_, large)| *large), blobs);
        }
    }

    /// Evicts one result whose large value nothing else needs. Returns false if there is none.
    pub(crate) fn evict_large(&mut self, blobs: &mut ValueTable) -> bool {
        let frees = |key: &u128| {
            self.get(*key)
                .and_then(|entry| entry.value.blob)
                .is_some_and(|blob| blobs.is_spare(blob.id))
        };
        let oldest = self.large_by_use.iter().map(|(_, key)| *key).find(frees);
        oldest.map(|key| self.evict(key, blobs)).is_some()
    }

    pub(crate) fn evict(&mut self, key: u128, blobs: &mut ValueTable) {
        let Some(entry) = self.entries.remove(&key) else { return };
        self.large_bytes -= entry.large_bytes();
        self.inline_bytes -= entry.value.size() as u64;
        self.by_use.remove(&(entry.used_ms, key));
        self.large_by_use.remove(&(entry.used_ms, key));
        debug_assert_eq!(self.by_use.len(), self.entries.len());
        entry.subjects.iter().for_each(|subject| self.parts.remove(*subject));
        if let Some(blob) = entry.value.blob {
            blobs.release(blob, Use::Spare);
        }
    }

    fn insert(&mut self, key: u128, entry: CacheEntry) {
        self.large_bytes += entry.large_bytes();
        self.inline_bytes += entry.value.size() as u64;
        self.by_use.insert((entry.used_ms, key), ());
        if entry.value.blob.is_some() {
            self.large_by_use.insert((entry.used_ms, key));
        }
        self.entries.insert(key, Arc::new(entry));
    }

    /// The records for a snapshot.
    pub(crate) fn to_proto(&self) -> impl Iterator<Item = pb::CachedResult> {
        self.entries.iter().map(|(key, entry)| pb::CachedResult {
            key: digest_bytes(*key),
            function_name: entry.function.to_string(),
            value: Some(entry.value.to_proto()),
            stored_ms: entry.stored_ms,
            used_ms: entry.used_ms,
            subjects: entry.subjects.to_vec(),
        })
    }

    pub(crate) fn parts_to_proto(&self) -> impl Iterator<Item = pb::KeyParts> {
        self.parts.all().map(|parts| parts.to_proto())
    }

    pub(crate) fn take_parts(&mut self, record: pb::KeyParts) -> Result<(), String> {
        self.parts.replace(&KeyParts::from_proto(record)?);
        Ok(())
    }

    /// Reads a record of a snapshot.
    pub(crate) fn take(&mut self, record: pb::CachedResult, keep: Keep<'_>) -> Result<(), String> {
        let pb::CachedResult { key, function_name, value, stored_ms, used_ms, subjects } = record;
        let value = Payload::read(value.ok_or("cached value: missing")?, Some(keep))?;
        for &subject in &subjects {
            self.parts.add(&KeyParts { subject, ..KeyParts::default() });
        }
        let (function, subjects) = (function_name.into(), subjects.into());
        let entry = CacheEntry { function, value, stored_ms, used_ms, subjects };
        self.insert(digest("key", &key)?, entry);
        Ok(())
    }

    /// Notes an unfinished task of a snapshot.
    pub(crate) fn take_task(&mut self, live: &ActiveTask) {
        if let Some(key) = key_of(&live.spec).filter(|_| !live.is_blocked()) {
            self.computing.insert((key, live.spec.id), ());
        }
        if live.awaits_object {
            self.checking.insert(live.spec.id, ());
        }
    }
}
