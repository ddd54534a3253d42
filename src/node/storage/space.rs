//! Follows the free space of a data directory, and keeps some of it for the log and for a restart.

use super::disk::Disk;
use hustings_core::values::capacity::Room;

/// A file that only takes room. Like all unfinished files it is removed at the start, which frees a full volume.
const RESERVE: &str = "reserve.new";
/// Its size in bytes. Large values leave as much again to the log.
pub(super) const RESERVE_BYTES: u64 = 16 << 20;
/// The files are counted again when the free space has changed by 1/32 of the capacity.
const RECOUNT_SHARE: u64 = 32;
/// The capacity follows changes of more than 1/8, so that the limits do not change all the time.
const CHANGE_SHARE: u64 = 8;

/// The free space that writing a file of `size` bytes must leave to the log. A small snapshot frees more than it takes.
pub(super) fn spare_bytes(size: u64) -> u64 {
    size.min(RESERVE_BYTES)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Bytes that can still be written.
    pub free: u64,
    /// Bytes that the files may reach together.
    pub capacity: u64,
    /// The free space when the files were last counted.
    counted_at: u64,
}

impl Space {
    /// Creates the reserve if there is room for it. `None` if the disk's size is unknown.
    pub(super) fn open(disk: &dyn Disk) -> Option<Self> {
        if disk.free_space().is_some_and(|free| free >= 4 * RESERVE_BYTES) {
            disk.reserve(RESERVE, RESERVE_BYTES);
        }
        let capacity = disk.capacity()?;
        let free = disk.free_space().unwrap_or(capacity);
        Some(Space { free, capacity, counted_at: free })
    }

    /// The space as it is now. Blocks.
    pub(super) fn measured(self, disk: &dyn Disk) -> Self {
        let free = disk.free_space().unwrap_or(self.free);
        if free.abs_diff(self.counted_at) <= self.capacity / RECOUNT_SHARE {
            return Space { free, ..self };
        }
        let has_changed = |now: &u64| now.abs_diff(self.capacity) > self.capacity / CHANGE_SHARE;
        let capacity = disk.capacity().filter(has_changed).unwrap_or(self.capacity);
        Space { free, capacity, counted_at: free }
    }

    pub fn is_full(self) -> bool {
        self.free < 2 * RESERVE_BYTES
    }

    /// True if four fifths of the capacity are used. Others may fill the disk, so little free space counts too.
    pub(crate) fn is_short(self) -> bool {
        self.free < (self.capacity / 5).max(8 * RESERVE_BYTES)
    }

    /// True if a large value of `size` bytes may be written.
    pub(crate) fn has_room_for(self, size: u64) -> bool {
        self.free >= size + RESERVE_BYTES
    }

    pub(crate) fn room(self) -> Room {
        Room::new(self.capacity, self.is_full())
    }
}
