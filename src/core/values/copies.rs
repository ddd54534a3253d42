//! The copies of one voter: which it holds, which it must fetch, and which it may drop.

use super::table::ValueTable;
use super::{Stamp, ValueChange, ValueStatus};
use crate::MonotonicTime;
use crate::ids::{BlobId, BlobRef, LogIndex};
use crate::sorted::set_membership;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Bounds of the repairs that run at once. One is always allowed.
const MAX_REPAIRS: usize = 16;
const MAX_REPAIR_BYTES: u64 = 64 << 20;
/// Wait before a newly listed value is fetched, because the leader's copy is usually on its way. Also the wait after a
/// failed repair.
const REPAIR_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub struct Copies {
    held: BTreeMap<BlobId, Held>,
    bytes: u64,
    /// Held copies of values that are not listed.
    unlisted: BTreeSet<BlobId>,
    missing: BTreeMap<BlobId, Missing>,
    /// Missing values by the entry that listed them.
    missing_since: BTreeSet<(LogIndex, BlobId)>,
    /// Missing values that are not being fetched, by the time of the next attempt.
    due: BTreeSet<(MonotonicTime, BlobId)>,
    /// Values that are being fetched, with their sizes.
    repairing: BTreeMap<BlobId, u64>,
    /// The changes up to this entry are included.
    seen: LogIndex,
    /// An entry that was committed after this voter started. No stamp from before the start is later.
    started_at: Option<LogIndex>,
    /// The entry at which this start of the node had its seat as a voter.
    seated_at: Option<LogIndex>,
    /// The copies that were found at the start have been checked for damage.
    is_verified: bool,
}

#[derive(Debug, Default)]
struct Held {
    size: u64,
    /// Uploads that count on this copy, and whose `Store` was not seen.
    promises: Vec<Stamp>,
    /// The copy was found at the start, so its promises are unknown.
    is_inherited: bool,
}

#[derive(Clone, Copy, Debug)]
struct Missing {
    size: u64,
    since: LogIndex,
    due: MonotonicTime,
}

impl Copies {
    /// The copies that a voter finds at its start.
    pub fn found(blobs: impl IntoIterator<Item = BlobRef>) -> Self {
        let mut copies = Copies::default();
        for blob in blobs {
            copies.insert(blob).is_inherited = true;
            copies.unlisted.insert(blob.id);
        }
        copies
    }

    pub fn holds(&self, blob: BlobRef) -> bool {
        self.held.get(&blob.id).is_some_and(|held| held.size == blob.size)
    }

    pub fn held(&self) -> impl Iterator<Item = BlobRef> {
        self.held.iter().map(|(id, held)| BlobRef { id: *id, size: held.size })
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Number of listed values without a copy here.
    pub fn missing(&self) -> u64 {
        self.missing.len() as u64
    }

    /// True if this voter has applied the entry `index` and holds all values that were listed by then and still are.
    pub fn is_complete(&self, index: LogIndex) -> bool {
        self.seen >= index && self.missing_since.first().is_none_or(|(since, _)| *since > index)
    }

    /// True if this voter holds all values that were listed when it got its seat.
    pub fn has_caught_up(&self) -> bool {
        self.is_verified && self.seated_at.is_some_and(|index| self.is_complete(index))
    }

    pub fn on_verified(&mut self) {
        self.is_verified = true;
    }

    /// The state at entry `index` has this start of the node as a member.
    pub fn on_admitted(&mut self, index: LogIndex, is_voter: bool) {
        self.started_at.get_or_insert(index);
        if is_voter {
            self.seated_at.get_or_insert(index);
        }
    }

    /// Follows the changes of the entry `index`. `table` may include later entries.
    pub fn on_applied(
        &mut self,
        now: MonotonicTime,
        table: &ValueTable,
        index: LogIndex,
        changes: impl Iterator<Item = ValueChange>,
    ) {
        for change in changes {
            match change {
                ValueChange::Listing(id) => self.review(now.after(REPAIR_DELAY), table, id),
                ValueChange::Stored { id, stamp, .. } => {
                    if let Some(held) = self.held.get_mut(&id) {
                        held.promises.retain(|promise| *promise != stamp);
                    }
                }
                ValueChange::Released(..) | ValueChange::CheckWanted => {}
                ValueChange::Replaced => {
                    let known = self.held.keys().chain(self.missing.keys()).copied();
                    let all: Vec<BlobId> = known.chain(table.iter().map(|(b, _)| b.id)).collect();
                    all.into_iter().for_each(|id| self.review(now, table, id));
                }
            }
        }
        self.seen = self.seen.max(index);
    }

    /// A copy was written. Its `stamp` is that of its upload; a repair has none.
    pub fn on_written(
        &mut self,
        now: MonotonicTime,
        table: &ValueTable,
        blob: BlobRef,
        stamp: Option<Stamp>,
    ) {
        if !self.holds(blob) {
            self.remove(blob.id);
            self.insert(blob);
        }
        if let Some(stamp) = stamp {
            self.promise(table, blob, stamp);
        }
        self.review(now, table, blob.id);
    }

    /// Keeps a held copy for the upload with `stamp`. Returns false if there is no copy.
    pub fn promise(&mut self, table: &ValueTable, blob: BlobRef, stamp: Stamp) -> bool {
        let held = self.held.get_mut(&blob.id).filter(|held| held.size == blob.size);
        let Some(held) = held else { return false };
        let listed = table.on_voters(blob.id);
        held.promises.retain(|promise| promise.index >= table.floor() && *promise != stamp);
        // The copy for the last voter often arrives after the `Store`.
        if listed.is_none_or(|value| value.stamp != stamp) {
            held.promises.push(stamp);
        }
        true
    }

    /// A copy turned out to be damaged, and was removed.
    pub fn on_damaged(&mut self, now: MonotonicTime, table: &ValueTable, id: BlobId) {
        self.remove(id);
        self.review(now, table, id);
    }

    /// Copies that may be dropped now.
    pub fn garbage(&self, table: &ValueTable) -> Vec<BlobId> {
        self.unlisted.iter().copied().filter(|id| self.is_garbage(table, *id)).collect()
    }

    /// Forgets a copy if it may be dropped. The caller must then remove it before it writes this value again.
    pub fn take_garbage(&mut self, table: &ValueTable, id: BlobId) -> bool {
        let is_garbage = self.is_garbage(table, id);
        if is_garbage {
            self.remove(id);
        }
        is_garbage
    }

    /// The next value to fetch, if one is due and the bounds allow it. The caller must call [`Copies::end_repair`].
    pub fn next_repair(&mut self, now: MonotonicTime) -> Option<BlobRef> {
        let &(due, id) = self.due.first().filter(|(due, _)| *due <= now && self.may_repair())?;
        self.due.remove(&(due, id));
        let size = self.missing.get(&id)?.size;
        self.repairing.insert(id, size);
        Some(BlobRef { id, size })
    }

    pub fn end_repair(&mut self, now: MonotonicTime, id: BlobId) {
        self.repairing.remove(&id);
        if let Some(missing) = self.missing.get_mut(&id) {
            missing.due = now.after(REPAIR_DELAY);
            self.due.insert((missing.due, id));
        }
    }

    /// When the next repair is due, unless it has to wait for another one to end.
    pub fn next_deadline(&self) -> Option<MonotonicTime> {
        self.due.first().filter(|_| self.may_repair()).map(|(due, _)| *due)
    }

    pub fn status(&self, table: &ValueTable) -> ValueStatus {
        let is_promised = |id| self.held.get(id).is_some_and(|held| self.is_promised(table, held));
        let needs_sweep = self.started_at.is_some() && self.unlisted.iter().any(is_promised);
        ValueStatus { missing: self.missing(), needs_sweep, ..ValueStatus::default() }
    }

    fn may_repair(&self) -> bool {
        self.repairing.len() < MAX_REPAIRS
            && self.repairing.values().sum::<u64>() < MAX_REPAIR_BYTES
    }

    fn is_promised(&self, table: &ValueTable, held: &Held) -> bool {
        let floor = table.floor();
        (held.is_inherited && self.started_at.is_none_or(|index| index >= floor))
            || held.promises.iter().any(|promise| promise.index >= floor)
    }

    fn is_garbage(&self, table: &ValueTable, id: BlobId) -> bool {
        let held = self.held.get(&id).filter(|_| table.on_voters(id).is_none());
        held.is_some_and(|held| !self.is_promised(table, held))
    }

    /// Compares one value with the table. If it is missing, it is fetched at `due`.
    fn review(&mut self, due: MonotonicTime, table: &ValueTable, id: BlobId) {
        let listed = table.on_voters(id);
        set_membership(&mut self.unlisted, id, self.held.contains_key(&id) && listed.is_none());
        if let Some(missing) = self.missing.remove(&id) {
            self.missing_since.remove(&(missing.since, id));
            self.due.remove(&(missing.due, id));
        }
        let lacks = |size| !self.holds(BlobRef { id, size });
        if let Some(value) = listed.filter(|value| !value.is_lost && lacks(value.size)) {
            self.missing.insert(id, Missing { size: value.size, since: value.since, due });
            self.missing_since.insert((value.since, id));
            if !self.repairing.contains_key(&id) {
                self.due.insert((due, id));
            }
        }
    }

    fn insert(&mut self, blob: BlobRef) -> &mut Held {
        self.bytes += blob.size;
        self.held.entry(blob.id).or_insert(Held { size: blob.size, ..Held::default() })
    }

    fn remove(&mut self, id: BlobId) {
        self.bytes -= self.held.remove(&id).map_or(0, |held| held.size);
        self.unlisted.remove(&id);
    }
}
