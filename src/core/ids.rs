//! Types for ids, so that ids of different kinds cannot be confused.

use serde::{Deserialize, Serialize};
use std::fmt;
use uuid::Uuid;

pub type Term = u64;
/// Index of an entry in the replicated log.
pub type LogIndex = u64;
/// The term and the index of an entry. Of two logs, the one whose last entry has the greater id is more up to date.
pub type LogId = (Term, LogIndex);

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty), $bytes:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl $name {
            /// Big-endian, as in messages.
            pub fn to_bytes(self) -> [u8; $bytes] {
                self.0.to_be_bytes()
            }

            /// `None` if `bytes` has the wrong length.
            pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
                bytes.try_into().ok().map(|b| Self(<$inner>::from_be_bytes(b)))
            }
        }
    };
}

id!(
    /// A node. Chosen at random at the first start; never reused after the node has lost its data.
    NodeId(u64),
    8
);
id!(
    /// A task. Usually a UUIDv7, which contains its creation time (RFC 9562, section 5.7).
    TaskId(u128),
    16
);
id!(
    /// The session of a client, which receives the outcomes of its tasks.
    SessionId(u128),
    16
);
id!(
    /// A cluster, derived from the ids of its founders.
    ClusterId(u128),
    16
);
id!(
    /// Hash of a function's kind, name and body.
    FunctionHash(u128),
    16
);

/// Identifies the content of a blob: see `Blob` in `blob.proto`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct BlobId(pub [u8; 32]);

/// A blob by its id and size.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct BlobRef {
    pub id: BlobId,
    /// Size in bytes.
    pub size: u64,
}

impl TaskId {
    /// Creation time in milliseconds since 1970, if the id is a UUIDv7.
    pub fn time_ms(self) -> Option<u64> {
        let version_and_variant = ((self.0 >> 76) & 0xf, (self.0 >> 62) & 0b11);
        (version_and_variant == (7, 0b10)).then_some((self.0 >> 80) as u64)
    }
}

/// Fencing token of an attempt. A later attempt has a greater token, so that reports of replaced attempts are
/// recognised. From feature level 8 it is about the time of the assignment by the clock of the log, in microseconds, so
/// that tokens also grow after entries were lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FencingToken(pub u64);

impl FencingToken {
    /// Commands in one log entry. Their positions must fit into 16 bits.
    pub const MAX_PER_ENTRY: usize = 1 << 16;

    /// The least token of the command at `position` in the entry at `index`; below feature level 8, its token.
    pub fn new(index: LogIndex, position: usize) -> Self {
        debug_assert!(position < Self::MAX_PER_ENTRY);
        FencingToken((index << 16) | position as u64)
    }
}

impl fmt::Display for BlobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Display for TaskId {
    /// The UUID format, 8-4-4-4-12.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&Uuid::from_u128(self.0), f)
    }
}
