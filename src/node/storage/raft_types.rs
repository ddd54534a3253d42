//! Defines openraft's types for this product: entry, node, runtime.

use crate::platform::async_runtime::Runtime;
use bytes::Bytes;
use hustings_core::ids::{LogIndex, Term};
use hustings_core::state::command::Batch;
use hustings_core::state::levels::LATEST_LEVEL;
use openraft::{EntryPayload, alias};
use std::fmt;

/// A batch of commands in encoded form, as it is sent and stored. The proposer encodes it once; it is decoded when it
/// is applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EncodedBatch {
    /// The feature level that a node needs to apply the batch.
    pub level: u32,
    /// The output of [`Batch::encode`].
    pub bytes: Bytes,
}

impl From<&Batch> for EncodedBatch {
    fn from(batch: &Batch) -> Self {
        EncodedBatch { level: batch.level(), bytes: batch.encode() }
    }
}

impl EncodedBatch {
    /// Returns an error if this version cannot apply the batch.
    pub(crate) fn check_level(&self) -> Result<(), String> {
        if self.level <= LATEST_LEVEL {
            return Ok(());
        }
        let needed = match self.level {
            UNKNOWN_KIND => "it is of a kind that this version does not know".to_owned(),
            level => format!("it needs feature level {level}, this version knows {}", LATEST_LEVEL),
        };
        Err(format!("{needed}; run a later version on this node"))
    }

    pub fn decode(&self) -> Result<Batch, String> {
        self.check_level()?;
        Batch::decode(self.bytes.clone())
    }
}

impl fmt::Display for EncodedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {} bytes", self.bytes.len())
    }
}

/// The level of an entry of unknown kind; higher than every real level.
pub(crate) const UNKNOWN_KIND: u32 = u32::MAX;

/// A member of the Raft group as stored in the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voter {
    pub address: String,
    pub name: String,
}

openraft::declare_raft_types!(
    /// openraft's types with our choices.
    pub TypeConfig:
        D = EncodedBatch,
        R = LogIndex,
        NodeId = u64,
        Node = Voter,
        LeaderId = super::leader_id::LeaderId,
        AsyncRuntime = Runtime,
);

pub type Entry = alias::EntryOf<TypeConfig>;
/// Term, candidate, and whether a quorum granted the vote.
pub type Vote = alias::VoteOf<TypeConfig>;
/// Term and index of an entry.
pub type LogId = alias::LogIdOf<TypeConfig>;
/// A configuration of the Raft group and the id of its entry.
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
/// What a snapshot covers: the last entry and the configuration.
pub type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
/// A snapshot: metadata and the encoded state.
pub(crate) type Snapshot = alias::SnapshotOf<TypeConfig, super::snapshots::SnapshotData>;

/// (term, index) of `id`, (0, 0) before the first entry.
pub fn position(id: Option<&LogId>) -> (Term, LogIndex) {
    id.map_or((0, 0), |id| (id.committed_leader_id().term, id.index()))
}

/// The encoded batch of `entry`, if it has one.
pub(crate) fn batch_of(entry: &Entry) -> Option<&[u8]> {
    match &entry.payload {
        EntryPayload::Normal(batch) => Some(&batch.bytes),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}
