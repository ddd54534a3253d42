//! What a node can hold. The default limits are lowered to the smallest voter.

use crate::config::Limits;

/// Memory that a voter needs without any task: the interpreter, threads, buffers and the log.
const BASE_BYTES: u64 = 192 << 20;
/// Every node takes a task whose large values have at most so many bytes.
pub const SMALL_INPUT_BYTES: u64 = 32 << 20;
/// The least storage that is assumed. Below it, the limits would refuse ordinary work.
const MIN_STORAGE: u64 = 256 << 20;
/// Memory besides payloads for an unfinished task on the leader, a kept outcome and a remembered id, in bytes.
const TASK_BYTES: u64 = 1_500;
const OUTCOME_BYTES: u64 = 700;
const ID_BYTES: u64 = 50;

/// The memory and storage of a node, in bytes; 0: unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capacity {
    pub memory: u64,
    /// Room for payloads: in the data directory, or in memory if there is none.
    pub storage: u64,
}

/// The present room in the data directory of a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// As in [`Capacity`].
    pub storage: u64,
    /// True if it takes no more large values.
    pub is_full: bool,
}

impl Room {
    /// The room of a data directory that may grow to `disk` bytes.
    pub fn new(disk: u64, is_full: bool) -> Self {
        Room { storage: storage_of(disk), is_full }
    }
}

/// Lowers the default of `limits.log_bytes` for a data directory that may grow to `disk` bytes. The database of the log
/// takes several times the size of its entries.
pub fn fit_log(limits: &mut Limits, disk: u64) {
    if limits.log_bytes == Limits::default().log_bytes {
        limits.log_bytes = limits.log_bytes.min(disk / 32).max(1 << 20);
    }
}

/// A disk holds the log and two snapshots besides the payloads.
fn storage_of(disk: u64) -> u64 {
    (disk / 2).max(MIN_STORAGE)
}

impl Capacity {
    /// The capacity of a voter whose process may use `memory` bytes, and whose data directory may grow to `disk`.
    pub fn new(memory: u64, disk: Option<u64>) -> Self {
        let memory = memory.saturating_sub(BASE_BYTES).max(memory / 4);
        Capacity { memory, storage: disk.map_or(memory, storage_of) }
    }

    /// All memory that the voter's process may use.
    pub(crate) fn whole_memory(self) -> u64 {
        self.memory + BASE_BYTES
    }

    /// The bytes that the large values of the node's attempts may have together.
    pub fn input_bytes(self) -> u64 {
        if self.memory == 0 { u64::MAX } else { self.memory.max(SMALL_INPUT_BYTES) }
    }

    /// The smaller of each known figure.
    pub fn min(self, other: Capacity) -> Capacity {
        let least = |a: u64, b: u64| if a == 0 || b == 0 { a.max(b) } else { a.min(b) };
        Capacity {
            memory: least(self.memory, other.memory),
            storage: least(self.storage, other.storage),
        }
    }

    /// Returns `limits` with those that have their default value lowered to this capacity. The shares leave room for a
    /// snapshot, which needs up to two more copies of the state while it is sent.
    pub(crate) fn fit(self, limits: &Limits) -> Limits {
        let (mut fitted, default) = (limits.clone(), Limits::default());
        let Capacity { memory, storage } = self;
        let shares = [
            (&mut fitted.queued_tasks, default.queued_tasks, memory / 8 / TASK_BYTES),
            (&mut fitted.outcomes, default.outcomes, memory / 8 / OUTCOME_BYTES),
            (&mut fitted.remembered_ids, default.remembered_ids, memory / 16 / ID_BYTES),
            (&mut fitted.failure_bytes, default.failure_bytes, memory / 32),
            (&mut fitted.blob_bytes, default.blob_bytes, memory / 4),
            (&mut fitted.queued_bytes, default.queued_bytes, storage / 16),
            (&mut fitted.journal_bytes, default.journal_bytes, (storage / 16).min(memory / 8)),
            (&mut fitted.outcome_bytes, default.outcome_bytes, storage / 8),
            (&mut fitted.cache_bytes, default.cache_bytes, storage / 8),
            (&mut fitted.blobs_bytes, default.blobs_bytes, storage / 4),
        ];
        for (limit, default, share) in shares {
            if *limit == default && share > 0 {
                *limit = default.min(share);
            }
        }
        fitted
    }
}
