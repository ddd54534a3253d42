//! What a majority holds: the last snapshot and the entries since, as the nodes store them.

use hustings_core::ids::LogIndex;
use hustings_core::state::ClusterState;
use hustings_core::state::command::Batch;
use hustings_node::storage::raft_types::EncodedBatch;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Entries after which the next snapshot is taken.
const ENTRIES: usize = 400;

#[derive(Default)]
pub(crate) struct Log {
    snapshot: Vec<u8>,
    entries: Vec<(LogIndex, EncodedBatch)>,
    last: LogIndex,
    trace: u64,
}

impl Log {
    pub(crate) fn trace(&self) -> u64 {
        self.trace
    }

    pub(crate) fn add(&mut self, batch: &Batch) {
        let encoded = EncodedBatch::from(batch);
        self.last += 1;
        self.trace = xxh3_64_with_seed(&encoded.bytes, self.trace);
        self.entries.push((self.last, encoded));
    }

    /// Takes a snapshot if one is due. `state` includes all entries.
    pub(crate) fn compact(&mut self, state: &ClusterState) {
        if self.entries.len() >= ENTRIES {
            let mut snapshot = Vec::with_capacity(self.snapshot.len());
            if state.encode(&mut snapshot).is_ok() {
                self.snapshot = snapshot;
                self.entries.clear();
            }
        }
    }

    /// The state as a node makes it that starts with the snapshot and applies the entries.
    pub(crate) fn restore(&self) -> Result<ClusterState, String> {
        let mut state = match self.snapshot.is_empty() {
            true => ClusterState::default(),
            false => ClusterState::decode(&mut &self.snapshot[..])?,
        };
        for (index, entry) in &self.entries {
            state.apply(*index, &entry.decode()?);
        }
        Ok(state)
    }
}
