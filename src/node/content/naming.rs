//! Computes the id of a blob from its content; `Blob` in `blob.proto` describes the two kinds.
//!
//! Arguments are named by their hash, so that equal ones are stored once. A result is stored once anyway. Its id is
//! unique through a random part, so a checksum is enough to detect damage, and that is several times faster.
//! Pickled calls rarely repeat, so the first one with some content is named like a result.

use hustings_core::ids::{BlobId, BlobRef};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use xxhash_rust::xxh3::{Xxh3, Xxh3Default};

/// The start of an id with a checksum.
const CHECKSUMMED: &[u8; 8] = b"hs-xxh3:";
/// Bytes that are hashed without a pause.
const STEP: usize = 256 << 10;
/// Maximum number of [`RecentValues`].
const MAX_RECENT: usize = 16_384;

/// The id and size of a content that comes piece by piece.
pub struct Naming {
    state: State,
    size: u64,
}

enum State {
    Hash(Sha256),
    Checksum { nonce: [u8; 8], checksum: Box<Xxh3Default> },
}

impl Naming {
    pub fn by_hash() -> Self {
        Naming { state: State::Hash(Sha256::new()), size: 0 }
    }

    pub fn by_checksum(nonce: [u8; 8]) -> Self {
        Naming { state: State::Checksum { nonce, checksum: Box::default() }, size: 0 }
    }

    /// A naming by checksum, with a random part.
    pub fn unique() -> Self {
        Naming::by_checksum(uuid::Uuid::now_v7().as_u64_pair().1.to_be_bytes())
    }

    /// A naming that results in `id` if it gets the right content.
    pub fn like(id: BlobId) -> Self {
        let nonce = id.0.strip_prefix(CHECKSUMMED).and_then(|rest| rest.first_chunk().copied());
        nonce.map_or_else(Naming::by_hash, Naming::by_checksum)
    }

    pub fn add(&mut self, piece: &[u8]) {
        match &mut self.state {
            State::Hash(hash) => hash.update(piece),
            State::Checksum { checksum, .. } => checksum.update(piece),
        }
        self.size += piece.len() as u64;
    }

    /// Bytes added so far.
    pub fn size(&self) -> u64 {
        self.size
    }

    pub fn name(self) -> BlobRef {
        let id = match self.state {
            State::Hash(hash) => hash.finalize().into(),
            State::Checksum { nonce, checksum } => {
                let mut id = [0; 32];
                id[..8].copy_from_slice(CHECKSUMMED);
                id[8..16].copy_from_slice(&nonce);
                id[16..].copy_from_slice(&checksum.digest128().to_be_bytes());
                id
            }
        };
        BlobRef { id: BlobId(id), size: self.size }
    }
}

/// The checksums of values that a client has named lately.
#[derive(Default)]
pub(crate) struct RecentValues(BTreeSet<[u8; 16]>);

impl RecentValues {
    /// Returns false if an earlier id had the same checksum.
    pub(crate) fn insert(&mut self, id: BlobId) -> bool {
        if self.0.len() >= MAX_RECENT {
            self.0.clear();
        }
        id.0.last_chunk().is_some_and(|checksum| self.0.insert(*checksum))
    }
}

/// The hash and size of `content`. Blocks as long as it takes; see [`name_in_steps`].
pub fn name(content: &[u8]) -> BlobRef {
    let mut naming = Naming::by_hash();
    naming.add(content);
    naming.name()
}

/// Like [`name`], for the node's own threads: heartbeats and small tasks go on meanwhile.
pub(crate) async fn name_in_steps(content: &[u8]) -> BlobRef {
    let mut naming = Naming::by_hash();
    for piece in content.chunks(STEP) {
        naming.add(piece);
        tokio::task::yield_now().await;
    }
    naming.name()
}

/// A hash of all items of a generator up to this one. `chain` is the hash of the earlier items; 0 if there are none.
pub fn link(chain: u128, item: &[u8]) -> u128 {
    let mut hash = Xxh3::new();
    hash.update(&chain.to_le_bytes());
    hash.update(item);
    hash.digest128()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(mut naming: Naming, pieces: &[&[u8]]) -> BlobRef {
        pieces.iter().for_each(|piece| naming.add(piece));
        naming.name()
    }

    #[tokio::test]
    async fn an_id_of_either_kind_verifies_its_content_and_no_other() {
        let large = vec![7; 2 * STEP + 1];
        assert_eq!(name_in_steps(&large).await, name(&large));
        for blob in [name(b"content"), named(Naming::by_checksum([3; 8]), &[b"content"])] {
            assert_eq!(named(Naming::like(blob.id), &[b"con", b"tent"]), blob);
            assert_ne!(named(Naming::like(blob.id), &[b"contend"]).id, blob.id);
        }
        let with_nonce = |nonce| named(Naming::by_checksum([nonce; 8]), &[b"content"]);
        assert_ne!(with_nonce(1), with_nonce(2));
    }
}
