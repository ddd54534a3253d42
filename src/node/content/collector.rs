//! Joins the pieces of a blob, in shared memory if possible, and checks them against its id.

use super::naming::Naming;
use super::region::{Draft, LEAST, reserve};
use bytes::Bytes;
use hustings_core::ids::BlobRef;

/// Size of one piece in bytes.
pub const PIECE: usize = 256 << 10;

pub struct Collector {
    blob: BlobRef,
    naming: Naming,
    target: Target,
}

enum Target {
    Shared(Draft),
    Heap(Vec<u8>),
    Nowhere,
}

/// Why the pieces do not make the blob.
#[derive(Debug, thiserror::Error)]
pub enum CollectError {
    #[error("{0}")]
    Damaged(String),
    #[error("no memory for a value of {0} bytes: {1}")]
    NoMemory(u64, String),
}

impl Collector {
    pub fn new(blob: BlobRef) -> Self {
        let draft = (blob.size > LEAST as u64).then(|| Draft::begin(blob).ok()).flatten();
        let target = draft.map_or(Target::Heap(Vec::new()), Target::Shared);
        Collector { blob, naming: Naming::like(blob.id), target }
    }

    /// A collector that only checks the pieces. Its content is empty.
    pub(crate) fn checking(blob: BlobRef) -> Self {
        Collector { blob, naming: Naming::like(blob.id), target: Target::Nowhere }
    }

    pub fn add(&mut self, piece: &[u8]) -> Result<(), CollectError> {
        let size = self.blob.size;
        if self.naming.size() + piece.len() as u64 > size {
            return Err(CollectError::Damaged(format!("more than the announced {size} bytes")));
        }
        self.naming.add(piece);
        let added = match &mut self.target {
            Target::Shared(draft) => draft.write(piece).map_err(|error| error.to_string()),
            Target::Nowhere => Ok(()),
            Target::Heap(content) => {
                let reserved = reserve(content, size as usize);
                reserved.map(|()| content.extend_from_slice(piece)).map_err(|e| e.to_string())
            }
        };
        added.map_err(|problem| CollectError::NoMemory(size, problem))
    }

    pub fn is_complete(&self) -> bool {
        self.naming.size() == self.blob.size
    }

    pub fn finish(self) -> Result<Bytes, CollectError> {
        let (blob, found) = (self.blob, self.naming.name());
        if found != blob {
            let (size, id) = (found.size, blob.id);
            return Err(CollectError::Damaged(format!(
                "its {size} bytes do not match the id {id}"
            )));
        }
        match self.target {
            Target::Shared(draft) => {
                draft.into_content().map_err(|e| CollectError::NoMemory(blob.size, e.to_string()))
            }
            Target::Heap(content) => Ok(content.into()),
            Target::Nowhere => Ok(Bytes::new()),
        }
    }
}
