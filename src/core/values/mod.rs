//! Decides about large values (blobs): arguments, results and functions that are too large for the log.
//!
//! The log has a [`table`] of values, and every voter keeps a copy of each listed one ([`copies`]). Three rules make
//! sure that a task never refers to a value that only a minority has:
//!
//! 1. The leader gives each upload a [`Stamp`] and copies the value to a majority ([`uploads`]). Then it proposes
//!    [`ValueCommand::Store`], which lists the value unless the stamp is below the table's floor.
//! 2. A voter that confirmed a copy keeps it until it has applied the `Store` of that stamp, or a floor above it. After
//!    that it keeps the copy while the value is listed.
//! 3. A command that refers to a value that is not listed is refused, and its sender uploads the value again.
//!
//! No timer drops a value that an accepted task refers to. If a claim ends before its command comes, an argument is
//! uploaded again, and the task of a result runs again. Timers also decide when a result may be evicted whose download
//! no client confirms.
//!
//! An [`external`] store can take the place of the voters' copies.
//!
//! The log counts the references to each value, so all voters evict the same values at the same entry.

pub mod capacity;
pub mod copies;
pub mod external;
pub mod table;
#[cfg(test)]
mod tests;
pub mod uploads;

use crate::ids::{BlobId, BlobRef, LogIndex, TaskId};
use crate::proto as pb;
use crate::proto::value_command::Command as Case;
use crate::task::task_id;
use capacity::Room;
use external::Object;

/// Identifies one upload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// The last entry that the leader had applied when the upload began.
    pub index: LogIndex,
    pub nonce: u64,
}

/// How long an uploaded value stays listed while nothing refers to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// A command that refers to the value is about to follow. Until then, but for this long at most, the value is not
    /// evicted. 0: none follows.
    pub claim_ms: u64,
    /// Cache the value for this long after its last use, if there is room.
    pub cache_ms: u64,
}

impl Lease {
    /// For the arguments of one task. The time is short, because the task may be cancelled before it is sent.
    pub const ONCE: Lease = Lease { claim_ms: 2_000, cache_ms: 0 };
    /// For a value whose command should find it even after an election: a result, or a second upload.
    pub const PATIENT: Lease = Lease { claim_ms: 30_000, cache_ms: 0 };
}

/// The commands of the log about values. A failed proposal of one is not repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueCommand {
    /// A majority of the voters confirmed its copy for the upload with this stamp, or the store has its `object`.
    Store { blob: BlobRef, stamp: Stamp, lease: Lease, object: Option<Box<Object>> },
    /// A client will not use these cached values again.
    Uncache(Vec<BlobRef>),
    /// No voter has the value. Ignored if it was uploaded again since `stamp`.
    Lose { blob: BlobRef, stamp: Stamp },
    /// Uploads that began before the entry `floor` are over. Also advances the clock of an idle log.
    Sweep { floor: LogIndex },
    /// No client is downloading the results of these tasks, so they may be evicted like other outcomes.
    Delivered(Vec<TaskId>),
    /// Fails a task whose values keep the store full while it waits for results that have no room.
    Abandon { task: TaskId, reason: String },
    /// The external store is full below its limit. Evicts so many bytes of values that their clients have.
    MakeRoom(u64),
    /// The same, and then the results of cached calls that were unused for longest.
    EvictSpare(u64),
    /// The objects of the stored results of these cached calls are there, or are listed as lost.
    Checked(Vec<TaskId>),
}

/// A consequence of an entry for the voters' copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueChange {
    /// A value was listed, unlisted, lost or moved.
    Listing(BlobId),
    /// The upload with this stamp is over.
    Stored { id: BlobId, stamp: Stamp, is_listed: bool },
    /// The table has stopped listing this object.
    Released(BlobId, Object),
    /// Cached calls wait for [`ValueCommand::Checked`].
    CheckWanted,
    /// A snapshot replaced the whole table.
    Replaced,
}

/// The state of a node's values, as part of its status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ValueStatus {
    /// Listed values of which this voter has no copy.
    pub missing: u64,
    /// True if this voter keeps copies for uploads whose end it has not seen. A higher floor frees them.
    pub needs_sweep: bool,
    /// Attempts whose results wait on this node for room in the store, with their sizes.
    pub waiting: Vec<(TaskId, u64)>,
    /// `None` without a data directory.
    pub room: Option<Room>,
    pub has_store: bool,
    /// Why the node cannot use its external store; empty: it can.
    pub store_problem: String,
    /// Tasks that wait for the external store, and the latest error of one of them.
    pub held_up: Vec<TaskId>,
    pub held_up_by: String,
}

impl Stamp {
    pub fn to_proto(self) -> pb::Stamp {
        pb::Stamp { index: self.index, nonce: self.nonce }
    }

    pub fn from_proto(stamp: Option<pb::Stamp>) -> Self {
        stamp.map_or_else(Stamp::default, |pb::Stamp { index, nonce }| Stamp { index, nonce })
    }
}

oneof! {
    ValueCommand = Case
    values {
        Sweep as Sweep.floor, Delivered as Delivered.0, MakeRoom as MakeRoom.0,
        EvictSpare as EvictSpare.0, Checked as Checked.0,
    }
    records { Abandon { task_id as task, reason }, }
    write {
        &ValueCommand::Store { blob, stamp, lease: Lease { claim_ms, cache_ms }, ref object } => {
            let (blob, stamp, object) = (blob.write(), stamp.write(), object.write());
            Case::Store(pb::StoreValue { blob, stamp, claim_ms, cache_ms, object })
        }
        ValueCommand::Uncache(blobs) => {
            Case::Uncache(pb::UncacheRequest { blobs: blobs.write(), ..Default::default() })
        }
        ValueCommand::Lose { blob, stamp } => {
            Case::Lose(pb::LoseValue { blob: blob.write(), stamp: stamp.write() })
        }
    }
    read(keep) {
        Case::Store(pb::StoreValue { blob, stamp, claim_ms, cache_ms, object }) => {
            let (blob, stamp) = (read!(blob, blob, keep), Stamp::from_proto(stamp));
            let object = read!(object, object, keep);
            ValueCommand::Store { blob, stamp, lease: Lease { claim_ms, cache_ms }, object }
        }
        Case::Uncache(it) => ValueCommand::Uncache(read!(blobs, it.blobs, keep)),
        Case::Lose(pb::LoseValue { blob, stamp }) => {
            ValueCommand::Lose { blob: read!(blob, blob, keep), stamp: Stamp::from_proto(stamp) }
        }
    }
}
convert! {
    ValueCommand = pb::ValueCommand,
    |it| pb::ValueCommand { command: it.write() }, |it, keep| Self::read(it.command, keep)
}
convert!(Stamp = Option<pb::Stamp>, |it| Some(it.to_proto()), |it, _| Ok(Stamp::from_proto(it)));

impl ValueCommand {
    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        match self {
            ValueCommand::Store { .. }
            | ValueCommand::Lose { .. }
            | ValueCommand::Sweep { .. }
            | ValueCommand::MakeRoom(_)
            | ValueCommand::EvictSpare(_) => 96,
            ValueCommand::Uncache(blobs) => blobs.len() * 48 + 8,
            ValueCommand::Delivered(tasks) | ValueCommand::Checked(tasks) => tasks.len() * 16 + 8,
            ValueCommand::Abandon { reason, .. } => reason.len() + 32,
        }
    }
}

record! {
    ValueStatus = pb::ValueStatus {
        missing, needs_sweep, waiting, room, has_store, store_problem, held_up, held_up_by
    }
}
record! { Room = pb::Room { storage, is_full } }
convert! {
    (TaskId, u64) = pb::WaitingResult,
    |&(task, size)| pb::WaitingResult { task_id: task.write(), size },
    |it, _| Ok((task_id(&it.task_id)?, it.size))
}
