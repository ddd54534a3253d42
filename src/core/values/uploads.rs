//! The uploads that the leader has admitted, and the decision whether there is room for another one.

use super::external::Object;
use super::table::{Use, ValueTable};
use super::{Lease, Stamp, ValueCommand};
use crate::config::Limits;
use crate::ids::{BlobRef, LogIndex, NodeId, TaskId};
use std::collections::{BTreeMap, BTreeSet};

/// Results may exceed the limit of the store by 1/4, and so may the uploads that are in progress.
pub const HEADROOM: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A client's value, which is refused when the store is full.
    Argument,
    /// The result of a step, or of an attempt of this task. It waits when the store is full.
    Result(Option<TaskId>),
}

/// Why an upload is not admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The value never fits.
    TooLarge { limit: u64, setting: &'static str },
    /// Room comes only when tasks end or outcomes are read. The text is for people.
    Full(String),
    /// Room comes when transfers end.
    Busy,
}

/// The voters or the store that confirmed the value of an upload.
#[derive(Debug)]
pub enum Holders {
    Voters(BTreeSet<NodeId>),
    Store(Object),
}

#[derive(Debug, Default)]
pub(crate) struct Uploads {
    open: BTreeMap<Stamp, Upload>,
    /// Sum of the reserved bytes.
    reserved: u64,
    /// The part of that sum which does not pass the leader.
    direct: u64,
    /// Bytes of the results whose downloads are deferred. No transfer will free them, so they count as unread.
    pub(crate) deferred_bytes: u64,
}

#[derive(Debug)]
struct Upload {
    blob: BlobRef,
    reserved: u64,
    is_proposed: bool,
    is_direct: bool,
}

/// True if a result of `size` bytes is admitted while `taken` bytes cannot be evicted. Arguments never fill the store
/// beyond its limit, so they cannot keep the results out that would end their tasks.
pub(crate) fn admits_result(taken: u64, size: u64, limit: u64) -> bool {
    taken <= limit || taken + size <= limit + limit / HEADROOM
}

/// The store of large values, as one upload finds it.
#[derive(Clone, Copy)]
pub(crate) struct StoreView<'a> {
    pub table: &'a ValueTable,
    /// The log evicts spare values to stay within the limits.
    pub evicts: bool,
    /// Bytes that become free when the value is used, because its task ends.
    pub frees: u64,
}

impl Uploads {
    /// Reserves room for an upload.
    pub(crate) fn begin(
        &mut self,
        store: StoreView<'_>,
        limits: &Limits,
        (blob, purpose): (BlobRef, Purpose),
        stamp: Stamp,
    ) -> Result<(), Denial> {
        let bounds =
            [(limits.blob_bytes, "limits.blob_bytes"), (limits.blobs_bytes, "limits.blobs_bytes")];
        if let Some((limit, setting)) = bounds.into_iter().find(|(limit, _)| blob.size > *limit) {
            return Err(Denial::TooLarge { limit, setting });
        }
        let used_for =
            store.table.get(blob.id).filter(|_| store.table.has(blob)).map(|v| v.used_for());
        let is_counted = matches!(used_for, Some(Use::Work | Use::Transit));
        if !is_counted {
            self.check_room(store, limits, blob.size, purpose)?;
        }
        let reserved = if is_counted { 0 } else { blob.size };
        self.reserved += reserved;
        self.open.insert(stamp, Upload { blob, reserved, is_proposed: false, is_direct: false });
        Ok(())
    }

    fn check_room(
        &self,
        StoreView { table, evicts, frees }: StoreView<'_>,
        limits: &Limits,
        size: u64,
        purpose: Purpose,
    ) -> Result<(), Denial> {
        let limit = limits.blobs_bytes;
        let work = if evicts { table.bytes_for(Use::Work) } else { table.bytes() };
        let transit = table.bytes_for(Use::Transit);
        let deferred = self.deferred_bytes.min(transit);
        // Unread results do not keep the only task out, however many values it needs at once.
        let unread = if evicts && work > 0 { table.bytes_for(Use::Unread) + deferred } else { 0 };
        let moving = self.reserved + if evicts { transit - deferred } else { 0 };
        let fits = |taken: u64| match purpose {
            Purpose::Argument => taken + unread + size <= limit,
            Purpose::Result(_) => admits_result(taken.saturating_sub(frees), size, limit),
        };
        if !fits(work) && !evicts {
            return Err(Denial::Full(format!(
                "no room for {size} bytes: {work} bytes of large values are stored, at most {limit} fit \
                 (limits.blobs_bytes, which follows the free disk space of the smallest voter)"
            )));
        }
        if !fits(work) {
            return Err(Denial::Full(format!(
                "no room for {size} bytes: unfinished tasks hold {work} bytes of large values and unread results \
                 {unread}, at most {limit} fit (limits.blobs_bytes; with data_dir= its default follows the disk \
                 instead of the memory)"
            )));
        }
        let is_crowded = self.reserved - self.direct > (limit / HEADROOM).min(limits.blob_bytes);
        if is_crowded || !fits(work + moving) { Err(Denial::Busy) } else { Ok(()) }
    }

    /// The command that lists the value of an upload. `None` if its `holders` are a minority of `voters`. Each upload
    /// gets at most one command, because the voters end their promise when they see it.
    pub(crate) fn finish(
        &mut self,
        stamp: Stamp,
        lease: Lease,
        holders: &Holders,
        voters: &BTreeSet<NodeId>,
    ) -> Option<ValueCommand> {
        let upload = self.open.get_mut(&stamp).filter(|upload| !upload.is_proposed)?;
        let object = match holders {
            Holders::Store(object) => Some(Box::new(*object)),
            Holders::Voters(holders) if holders.intersection(voters).count() > voters.len() / 2 => {
                None
            }
            Holders::Voters(_) => return None,
        };
        upload.is_proposed = true;
        Some(ValueCommand::Store { blob: upload.blob, stamp, lease, object })
    }

    /// The sender writes to the external store itself, so the upload needs no memory of the leader.
    pub(crate) fn bypass(&mut self, stamp: Stamp) {
        if let Some(upload) = self.open.get_mut(&stamp).filter(|upload| !upload.is_direct) {
            upload.is_direct = true;
            self.direct += upload.reserved;
        }
    }

    /// Frees the room of an upload that is listed or has failed.
    pub(crate) fn end(&mut self, stamp: Stamp) {
        let Some(Upload { reserved, is_direct, .. }) = self.open.remove(&stamp) else { return };
        self.reserved -= reserved;
        self.direct -= if is_direct { reserved } else { 0 };
    }

    /// The highest floor that no upload in progress is below, if the leader has applied the entry `applied`.
    pub(crate) fn floor(&self, applied: LogIndex) -> LogIndex {
        self.open.first_key_value().map_or(applied, |(stamp, _)| stamp.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::BlobId;

    #[test]
    fn unread_results_keep_a_second_argument_out_only_while_other_tasks_hold_values() {
        let blob = |id, size| BlobRef { id: BlobId([id; 32]), size };
        let limits = Limits { blobs_bytes: 100, ..Limits::default() };
        let room = |table: &ValueTable, size| {
            let store = StoreView { table, evicts: true, frees: 0 };
            Uploads::default().check_room(store, &limits, size, Purpose::Argument)
        };
        let mut table = ValueTable::default();
        table.hold(blob(1, 50), Use::Unread);
        table.hold(blob(2, 30), Use::Transit);
        assert_eq!((room(&table, 70), room(&table, 71)), (Ok(()), Err(Denial::Busy)));
        table.hold(blob(3, 1), Use::Work);
        assert_eq!((room(&table, 19), room(&table, 20)), (Ok(()), Err(Denial::Busy)));
    }
}
