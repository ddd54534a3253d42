//! Stores the number of the last confirmed transaction beside the database.
//!
//! The file is written after each sync, but not synced itself. So after a power failure it may be outdated or damaged,
//! and the check is weaker. But it never contains the number of a transaction that was not durable. A database without
//! that transaction is therefore corrupt.

use super::disk::{Disk, DiskFile, Open};
use std::io;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) const SEAL: &str = "raft.seal";
const BYTES: usize = 16;

#[derive(Debug)]
pub(crate) struct Seal {
    file: Arc<dyn DiskFile>,
    store: u64,
}

impl Seal {
    /// Opens the file `name` of `store`. Also returns the last transaction that is known to be confirmed. An invalid
    /// content is ignored.
    pub(crate) fn open(
        disk: &dyn Disk,
        name: &str,
        store: u128,
    ) -> io::Result<(Self, Option<u64>)> {
        let file = disk.open(name, Open::Either)?;
        let store = (store ^ (store >> 64)) as u64;
        let mut note = [0; BYTES];
        let whole = file.len()? == BYTES as u64;
        if whole {
            file.read(0, &mut note)?;
        }
        let number = u64::from_le_bytes(std::array::from_fn(|i| note[i]));
        let confirmed = (whole && note == encode(number, store)).then_some(number);
        Ok((Seal { file, store }, confirmed))
    }

    /// Stores that transaction `number` is durable.
    pub(crate) fn confirm(&self, number: u64) -> io::Result<()> {
        self.file.write(0, &encode(number, self.store))
    }
}

fn encode(number: u64, store: u64) -> [u8; BYTES] {
    let number = number.to_le_bytes();
    let checksum = xxh3_64_with_seed(&number, store).to_le_bytes();
    std::array::from_fn(|i| if i < 8 { number[i] } else { checksum[i - 8] })
}
