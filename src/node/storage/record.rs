//! The format of a database row: a checksum, then a message of `proto/hustings/v1/raft.proto`.

use crate::storage::raft_messages::entry;
use crate::storage::raft_types::Entry;
use hustings_core::proto::{self as pb, Message};
use xxhash_rust::xxh3::xxh3_64;

/// Size of the checksum in bytes.
const CHECKSUM: usize = 8;

/// What is wrong with a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Flaw {
    #[error("its length is wrong")]
    Length,
    #[error("its checksum is wrong")]
    Checksum,
    /// The bytes are intact but not a valid message.
    #[error("its content cannot be read")]
    Content,
    /// The row contains another entry than its key says.
    #[error("it belongs elsewhere")]
    Place,
}

/// Writes `message` into `row`, with its checksum.
pub(crate) fn seal(message: &impl Message, row: &mut Vec<u8>) {
    row.clear();
    row.reserve(CHECKSUM + message.encoded_len());
    row.extend_from_slice(&[0; CHECKSUM]);
    message.encode_raw(row);
    let checksum = xxh3_64(&row[CHECKSUM..]);
    row[..CHECKSUM].copy_from_slice(&checksum.to_le_bytes());
}

/// Checks the checksum of `row` and returns the content.
pub(crate) fn unseal(row: &[u8]) -> Result<&[u8], Flaw> {
    let (checksum, content) = row.split_first_chunk::<CHECKSUM>().ok_or(Flaw::Length)?;
    match u64::from_le_bytes(*checksum) == xxh3_64(content) {
        true => Ok(content),
        false => Err(Flaw::Checksum),
    }
}

/// Reads the message in `row`.
pub(crate) fn open<T: Message + Default>(row: &[u8]) -> Result<T, Flaw> {
    T::decode(unseal(row)?).map_err(|_| Flaw::Content)
}

/// Reads the entry in `row`, which must have this index.
pub(crate) fn open_entry(index: u64, row: &[u8]) -> Result<Entry, Flaw> {
    let message: pb::LogEntry = open(row)?;
    if message.index != index {
        return Err(Flaw::Place);
    }
    entry(message).map_err(|_| Flaw::Content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::raft_messages::ToProto;
    use crate::storage::raft_types::{EncodedBatch, LogId};
    use hustings_core::ids::TaskId;
    use hustings_core::state::command::{Batch, Command};
    use openraft::entry::RaftEntry;

    fn sample() -> Entry {
        let commands = vec![Command::Cancel { task: TaskId(5) }; 3];
        let batch = EncodedBatch::from(&Batch { at_ms: 11, commands });
        Entry::new_normal(LogId::new_term_index(3, 7), batch)
    }

    #[test]
    fn every_flipped_bit_and_every_cut_of_a_row_is_noticed() {
        let mut row = Vec::new();
        seal(&sample().to_proto(), &mut row);
        assert_eq!(open_entry(7, &row).unwrap(), sample());
        assert_eq!(open_entry(8, &row), Err(Flaw::Place));
        for bit in 0..row.len() * 8 {
            let mut row = row.clone();
            row[bit / 8] ^= 1 << (bit % 8);
            assert!(open_entry(7, &row).is_err(), "bit {bit}");
        }
        for length in 0..row.len() {
            assert!(open_entry(7, &row[..length]).is_err(), "{length}");
        }
    }
}
