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

pub mod capacity;
pub mod copies;
pub mod table;
#[cfg(test)]
mod tests;
pub mod uploads;

use crate::ids::{BlobId, BlobRef, LogIndex, TaskId};
use crate::proto as pb;
use crate::state::messages::{ids_from_proto, ids_to_proto};
use crate::task::{id_bytes, task_id};
use capacity::Room;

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
    /// A majority of the voters confirmed its copy for the upload with this stamp.
    Store { blob: BlobRef, stamp: Stamp, lease: Lease },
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
}

/// A consequence of an entry for the voters' copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueChange {
    /// A value was listed, unlisted or lost.
    Listing(BlobId),
    /// The upload with this stamp is over.
    Stored { id: BlobId, stamp: Stamp, is_listed: bool },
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
}

impl Stamp {
    pub fn to_proto(self) -> pb::Stamp {
        pb::Stamp { index: self.index, nonce: self.nonce }
    }

    pub fn from_proto(stamp: Option<pb::Stamp>) -> Self {
        stamp.map_or_else(Stamp::default, |pb::Stamp { index, nonce }| Stamp { index, nonce })
    }
}

impl ValueCommand {
    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        match self {
            ValueCommand::Store { .. } | ValueCommand::Lose { .. } | ValueCommand::Sweep { .. } => {
                96
            }
            ValueCommand::Uncache(blobs) => blobs.len() * 48 + 8,
            ValueCommand::Delivered(tasks) => tasks.len() * 16 + 8,
            ValueCommand::Abandon { reason, .. } => reason.len() + 32,
        }
    }

    pub fn to_proto(&self) -> pb::ValueCommand {
        use pb::value_command::Command as C;
        let command = match self {
            ValueCommand::Store { blob, stamp, lease } => C::Store(pb::StoreValue {
                blob: Some(blob.to_proto()),
                stamp: Some(stamp.to_proto()),
                claim_ms: lease.claim_ms,
                cache_ms: lease.cache_ms,
            }),
            ValueCommand::Uncache(blobs) => {
                let blobs = blobs.iter().map(|blob| blob.to_proto()).collect();
                C::Uncache(pb::UncacheRequest { blobs, ..Default::default() })
            }
            ValueCommand::Lose { blob, stamp } => C::Lose(pb::LoseValue {
                blob: Some(blob.to_proto()),
                stamp: Some(stamp.to_proto()),
            }),
            ValueCommand::Sweep { floor } => C::Sweep(*floor),
            ValueCommand::Delivered(tasks) => C::Delivered(ids_to_proto(tasks)),
            ValueCommand::Abandon { task, reason } => C::Abandon(pb::Abandon {
                task_id: id_bytes(task.to_bytes()),
                reason: reason.clone(),
            }),
        };
        pb::ValueCommand { command: Some(command) }
    }

    pub fn from_proto(command: pb::ValueCommand) -> Result<Self, String> {
        use pb::value_command::Command as C;
        let blob = |blob: Option<pb::Blob>| BlobRef::from_proto(&blob.ok_or("blob: missing")?);
        Ok(match command.command.ok_or("value command: missing, or of a later version")? {
            C::Store(store) => ValueCommand::Store {
                blob: blob(store.blob)?,
                stamp: Stamp::from_proto(store.stamp),
                lease: Lease { claim_ms: store.claim_ms, cache_ms: store.cache_ms },
            },
            C::Uncache(uncache) => {
                let blobs = uncache.blobs.iter().map(BlobRef::from_proto);
                ValueCommand::Uncache(blobs.collect::<Result<_, _>>()?)
            }
            C::Lose(lose) => {
                ValueCommand::Lose { blob: blob(lose.blob)?, stamp: Stamp::from_proto(lose.stamp) }
            }
            C::Sweep(floor) => ValueCommand::Sweep { floor },
            C::Delivered(tasks) => ValueCommand::Delivered(ids_from_proto(&tasks)?),
            C::Abandon(pb::Abandon { task_id: task, reason }) => {
                ValueCommand::Abandon { task: task_id(&task)?, reason }
            }
        })
    }
}

impl ValueStatus {
    pub fn to_proto(&self) -> pb::ValueStatus {
        let waiting = |(task, size): &(TaskId, u64)| pb::WaitingResult {
            task_id: id_bytes(task.to_bytes()),
            size: *size,
        };
        let waiting = self.waiting.iter().map(waiting).collect();
        let room = self.room.map(|Room { storage, is_full }| pb::Room { storage, is_full });
        pb::ValueStatus { missing: self.missing, needs_sweep: self.needs_sweep, waiting, room }
    }

    pub fn from_proto(status: pb::ValueStatus) -> Result<Self, String> {
        let waiting = status.waiting.iter().map(|one| Ok((task_id(&one.task_id)?, one.size)));
        let waiting = waiting.collect::<Result<_, String>>()?;
        let room = status.room.map(|pb::Room { storage, is_full }| Room { storage, is_full });
        Ok(ValueStatus { missing: status.missing, needs_sweep: status.needs_sweep, waiting, room })
    }
}
