//! The replicated table of large values: what refers to each, and how many bytes each kind of use takes.

use super::external::Object;
use super::{Lease, Stamp, ValueChange};
use crate::convert::Convert;
use crate::ids::{BlobId, BlobRef, ClusterId, LogIndex};
use crate::proto as pb;
use crate::shared_map::SharedMap;
use std::collections::{BTreeMap, BTreeSet};

/// The kind of a reference. A value's bytes count for the first kind that refers to the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Use {
    /// An unfinished task, a schedule or a function.
    Work,
    /// A result that a client may be downloading, or an upload whose command has not come yet.
    Transit,
    /// A kept outcome that its submitter has not read.
    Unread,
    /// A read outcome, the arguments of a failed task, or the cache. These are evicted when the store is full.
    Spare,
}

const USES: [Use; 4] = [Use::Work, Use::Transit, Use::Unread, Use::Spare];

/// A listed value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Value {
    pub size: u64,
    /// The entry since which the value is listed and not lost.
    pub since: LogIndex,
    /// The last upload.
    pub stamp: Stamp,
    /// No voter has the value. It stays listed for the tasks that refer to it, and an upload restores it.
    pub is_lost: bool,
    /// `None`: the voters keep the value.
    pub object: Option<Object>,
    /// References by [`Use`].
    references: [u32; 4],
    /// Uploads whose commands have not come yet, and until when they are expected.
    claims: u32,
    claimed_until_ms: u64,
    /// How long the value is cached after its last use; 0: it is not.
    cache_ms: u64,
    /// End of that time; 0 while the value is in use.
    idle_until_ms: u64,
}

record! {
    Value = pb::HeldBlob {
        since, stamp, is_lost, claims, claimed_until_ms, cache_ms, idle_until_ms, object
    }
    write(it) { blob: None, count: it.references.iter().copied().map(u64::from).sum() }
    read(it, keep) { size: 0, references: [0; 4] }
}

impl Value {
    /// The kind of use that the bytes count for.
    pub(crate) fn used_for(&self) -> Use {
        let is_used = |kind: &Use| {
            self.references[*kind as usize] > 0 || (*kind == Use::Transit && self.claims > 0)
        };
        USES.into_iter().find(is_used).unwrap_or(Use::Spare)
    }

    fn is_idle(&self) -> bool {
        self.references == [0; 4] && self.claims == 0
    }

    fn stored_bytes(&self) -> u64 {
        if self.is_lost { 0 } else { self.size }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ValueTable {
    values: SharedMap<BlobId, Value>,
    /// Bytes by [`Use`].
    bytes: [u64; 4],
    lost: u64,
    objects: BTreeMap<ClusterId, usize>,
    /// Values with claims, and idle cached values, each by the end of its time.
    claimed: BTreeSet<(u64, BlobId)>,
    idle: BTreeSet<(u64, BlobId)>,
    /// Uploads with an earlier stamp cannot list their value.
    floor: LogIndex,
    /// The entry that is being applied, and the clock of the log.
    now: (LogIndex, u64),
    /// Changes of that entry so far.
    changes: Vec<ValueChange>,
}

impl ValueTable {
    pub fn get(&self, id: BlobId) -> Option<&Value> {
        self.values.get(&id)
    }

    /// The value, if it is listed for the voters to keep.
    pub fn on_voters(&self, id: BlobId) -> Option<&Value> {
        self.get(id).filter(|value| value.object.is_none())
    }

    /// Number of values in the external store, by the cluster that wrote them.
    pub fn objects(&self) -> &BTreeMap<ClusterId, usize> {
        &self.objects
    }

    /// Lists all values for the voters to keep.
    pub(crate) fn forget_objects(&mut self) {
        for (blob, _) in self.clone().iter().filter(|(_, value)| value.object.is_some()) {
            self.update(blob, |value| value.object = None);
        }
    }

    /// True if the value is listed, even if it is lost.
    pub fn needs(&self, id: BlobId) -> bool {
        self.values.contains_key(&id)
    }

    /// True if a command may refer to `blob`.
    pub(crate) fn has(&self, blob: BlobRef) -> bool {
        self.get(blob.id).is_some_and(|value| !value.is_lost && value.size == blob.size)
    }

    pub fn iter(&self) -> impl Iterator<Item = (BlobRef, &Value)> {
        self.values.iter().map(|(id, value)| (BlobRef { id: *id, size: value.size }, value))
    }

    pub fn len(&self) -> usize {
        self.values.len()
    }

    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Number of listed values that no voter has.
    pub fn lost(&self) -> u64 {
        self.lost
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.iter().sum()
    }

    pub(crate) fn bytes_for(&self, kind: Use) -> u64 {
        self.bytes[kind as usize]
    }

    pub fn floor(&self) -> LogIndex {
        self.floor
    }

    /// True if only spare uses refer to the value.
    pub fn is_spare(&self, id: BlobId) -> bool {
        self.get(id).is_some_and(|value| value.used_for() == Use::Spare)
    }

    /// True if the value is stored, and exactly one unfinished task, schedule or function refers to it.
    pub(crate) fn has_one_user(&self, blob: BlobRef) -> bool {
        self.has(blob) && self.get(blob.id).is_some_and(|v| v.references[Use::Work as usize] == 1)
    }

    /// True if a claim or a cache time has ended by `now_ms`.
    pub(crate) fn is_overdue(&self, now_ms: u64) -> bool {
        self.claimed.first().into_iter().chain(self.idle.first()).any(|(at, _)| *at <= now_ms)
    }

    pub(crate) fn begin_entry(&mut self, index: LogIndex, clock_ms: u64) {
        self.now = (index, clock_ms);
    }

    pub(crate) fn take_changes(&mut self) -> Vec<ValueChange> {
        std::mem::take(&mut self.changes)
    }

    pub(crate) fn want_check(&mut self) {
        if self.changes.last() != Some(&ValueChange::CheckWanted) {
            self.changes.push(ValueChange::CheckWanted);
        }
    }

    /// Adds a reference. A value that is not listed yet is assumed to be stored: see [`ValueTable::hold_checked`].
    pub(crate) fn hold(&mut self, blob: BlobRef, kind: Use) {
        self.update(blob, |value| value.references[kind as usize] += 1);
    }

    /// Like [`ValueTable::hold`], but a value that is not listed yet is listed as lost.
    pub(crate) fn hold_checked(&mut self, blob: BlobRef, kind: Use) {
        let is_new = !self.needs(blob.id);
        self.update(blob, |value| {
            value.is_lost |= is_new;
            value.references[kind as usize] += 1;
        });
    }

    pub(crate) fn release(&mut self, blob: BlobRef, kind: Use) {
        self.update(blob, |value| {
            let count = &mut value.references[kind as usize];
            *count = count.saturating_sub(1);
        });
    }

    /// The `object` of an earlier upload counts only while it is listed.
    pub(crate) fn store(
        &mut self,
        blob: BlobRef,
        stamp: Stamp,
        lease: Lease,
        object: Option<Object>,
    ) {
        let exists = object.is_none_or(|it| it.stamp == stamp || self.object_of(blob) == object);
        let (is_listed, (index, now_ms)) = (stamp.index >= self.floor && exists, self.now);
        if is_listed {
            self.update(blob, |value| {
                if std::mem::take(&mut value.is_lost) || value.object != object {
                    (value.since, value.object) = (index, object);
                }
                (value.size, value.stamp, value.idle_until_ms) = (blob.size, stamp, 0);
                value.cache_ms = value.cache_ms.max(lease.cache_ms);
                if lease.claim_ms > 0 {
                    value.claims = value.claims.saturating_add(1);
                    let until_ms = now_ms.saturating_add(lease.claim_ms);
                    value.claimed_until_ms = value.claimed_until_ms.max(until_ms);
                }
            });
        }
        self.changes.push(ValueChange::Stored { id: blob.id, stamp, is_listed });
    }

    /// Ends one claim, because the command that it was for has come.
    pub(crate) fn end_claim(&mut self, blob: BlobRef) {
        if self.get(blob.id).is_some_and(|value| value.claims > 0) {
            self.update(blob, |value| value.claims -= 1);
        }
    }

    pub(crate) fn uncache(&mut self, blob: BlobRef) {
        self.update(blob, |value| value.cache_ms = 0);
    }

    pub(crate) fn lose(&mut self, blob: BlobRef, stamp: Stamp) {
        if self.get(blob.id).is_some_and(|value| value.stamp == stamp) {
            self.update(blob, |value| (value.is_lost, value.claims, value.cache_ms) = (true, 0, 0));
        }
    }

    pub(crate) fn raise_floor(&mut self, floor: LogIndex) {
        self.floor = self.floor.max(floor);
    }

    /// Ends at most `most` claims and cache times that are over.
    pub(crate) fn expire(&mut self, most: usize) {
        let now_ms = self.now.1;
        for _ in 0..most {
            if let Some(&(_, id)) = self.claimed.first().filter(|(at, _)| *at <= now_ms) {
                self.update(BlobRef { id, size: 0 }, |value| value.claims = 0);
            } else if self.idle.first().is_none_or(|(at, _)| *at > now_ms) || !self.evict_idle() {
                return;
            }
        }
    }

    /// Unlists the idle cached value whose time ends first. Returns false if there is none.
    pub(crate) fn evict_idle(&mut self) -> bool {
        let Some(&(_, id)) = self.idle.first() else { return false };
        self.uncache(BlobRef { id, size: 0 });
        true
    }

    /// Changes a value and keeps all totals and indexes true. `blob.size` counts only if the value is new.
    fn update(&mut self, blob: BlobRef, change: impl FnOnce(&mut Value)) {
        let (id, (index, now_ms)) = (blob.id, self.now);
        let before = self.values.get(&id).copied();
        if let Some(before) = &before {
            self.unindex(id, before);
        }
        let mut value =
            before.unwrap_or(Value { size: blob.size, since: index, ..Value::default() });
        change(&mut value);
        if value.claims == 0 {
            value.claimed_until_ms = 0;
        }
        if !value.is_idle() {
            value.idle_until_ms = 0;
        } else if value.idle_until_ms == 0 {
            value.idle_until_ms = now_ms.saturating_add(value.cache_ms);
        }
        let after = (!value.is_idle() || value.cache_ms > 0).then_some(value);
        match after {
            Some(value) => self.insert(id, value),
            None => drop(self.values.remove(&id)),
        }
        let listing = |value: Value| (value.is_lost, value.object);
        if before.map(listing) != after.map(listing) {
            self.changes.push(ValueChange::Listing(id));
            let released = before
                .and_then(|value| value.object)
                .filter(|it| after.is_none_or(|value| value.object != Some(*it)));
            self.changes.extend(released.map(|object| ValueChange::Released(id, object)));
        }
    }

    fn insert(&mut self, id: BlobId, value: Value) {
        self.bytes[value.used_for() as usize] += value.stored_bytes();
        self.lost += u64::from(value.is_lost);
        self.count_object(&value, 1);
        if value.claims > 0 {
            self.claimed.insert((value.claimed_until_ms, id));
        } else if value.is_idle() {
            self.idle.insert((value.idle_until_ms, id));
        }
        self.values.insert(id, value);
    }

    fn unindex(&mut self, id: BlobId, value: &Value) {
        self.bytes[value.used_for() as usize] -= value.stored_bytes();
        self.lost -= u64::from(value.is_lost);
        self.count_object(value, -1);
        if value.claims > 0 {
            self.claimed.remove(&(value.claimed_until_ms, id));
        } else if value.is_idle() {
            self.idle.remove(&(value.idle_until_ms, id));
        }
    }

    fn count_object(&mut self, value: &Value, by: isize) {
        if let Some(Object { cluster, .. }) = value.object.filter(|_| !value.is_lost) {
            let count = self.objects.remove(&cluster).unwrap_or(0).saturating_add_signed(by);
            self.objects.extend((count > 0).then_some((cluster, count)));
        }
    }

    /// The records for a snapshot.
    pub(crate) fn to_proto(&self) -> impl Iterator<Item = pb::HeldBlob> {
        self.iter().map(|(blob, value)| pb::HeldBlob { blob: blob.write(), ..value.to_proto() })
    }

    /// Reads a record of a snapshot. The references are added afterwards, by those that hold them.
    pub(crate) fn take(&mut self, held: &pb::HeldBlob) -> Result<(), String> {
        let blob = BlobRef::from_proto(held.blob.as_ref().ok_or("blob: missing")?)?;
        if self.needs(blob.id) {
            return Err(format!("blob {} is listed twice", blob.id));
        }
        self.insert(blob.id, Value { size: blob.size, ..Value::from_proto(held.clone())? });
        Ok(())
    }
}
