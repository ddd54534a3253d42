//! Reads data directories of the previous format, 5. The data is converted into new files, and the old ones stay
//! unchanged:
//!
//! ```text
//!   log.redb, snapshot-*  ──▶  raft.redb, state-*  ──▶  check both  ──▶  set format 6 in identity  ──▶  remove old files
//! ```
//!
//! Until the identity file is replaced, the directory has format 5, and a new start repeats an interrupted conversion.
//! Afterwards it has format 6, and old files are removed, even if they reappear after a crash.

mod convert;
mod frozen;

use super::disk::{Disk, read_all};
use super::engine::{self, Engine, Failure, LOG, Recovered};
use super::record::{Flaw, unseal};
use super::seal::{SEAL, Seal};
use super::snapshot_store::{self, Found, Layout, SNAPSHOT, SnapshotFile, name_of};
use super::{Identity, clear};
use crate::storage::raft_messages::{entry, log_id_in, vote_in};
use crate::storage::raft_types::{Entry, position};
use hustings_core::error::{Error, Result};
use hustings_core::proto::{self as pb, Message};
use hustings_core::state::ClusterState;
use openraft::EntryPayload;
use redb::backends::InMemoryBackend;
use redb::{ReadableDatabase, ReadableTable, StorageBackend, TableDefinition};
use serde::de::DeserializeOwned;
use std::io::{self, BufReader, Read, Write};

pub(crate) const FORMAT: u32 = 5;

const OLD_LOG: &str = "log.redb";
const OLD_SEAL: &str = "seal";
const OLD_SNAPSHOT: &str = "snapshot-";
const SNAPSHOTS: Layout = Layout {
    prefix: OLD_SNAPSHOT,
    is_snapshot: |name| name.starts_with(OLD_SNAPSHOT),
    decode_footer: |footer| postcard::from_bytes::<frozen::Footer>(footer).ok().map(Into::into),
};
const FACTS: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("facts");
/// Size of index, term and length, which follow a row's checksum.
const ENTRY_HEAD: usize = 8 + 8 + 4;

/// True for files that only format 5 has.
pub(crate) fn is_old(name: &str) -> bool {
    name == OLD_LOG || name == OLD_SEAL || name.starts_with(OLD_SNAPSHOT)
}

/// Writes the content of `identity`'s directory in format 6, beside the old files.
pub(crate) fn convert(disk: &dyn Disk, identity: &Identity) -> Result<()> {
    clear(disk, |name| name == LOG || name == SEAL || name.starts_with(SNAPSHOT))?;
    let (log, snapshot) = read(disk, identity.store)?;
    if let Some((meta, old)) = snapshot {
        let name = name_of(OLD_SNAPSHOT, &meta);
        let written = read_state(&old).and_then(|state| {
            snapshot_store::write(disk, identity.store, &meta, |out| write_records(state, out))
        });
        written.map_err(|error| snapshot_store::unreadable(disk, &name, &error))?;
        check_state(disk, identity.store)?;
    }
    Engine::create(disk, identity.store, &log)
}

/// Reads the log of `store` and its newest snapshot.
pub(crate) fn read(disk: &dyn Disk, store: u128) -> Result<(Recovered, Option<Found>)> {
    let log = engine::catch_damage(&disk.path(OLD_LOG), || read_log(disk, store))?;
    Ok((log, snapshot_store::newest_in(&SNAPSHOTS, disk, store)?))
}

fn read_log(disk: &dyn Disk, store: u128) -> Result<Recovered, Failure> {
    let content = read_all(disk, OLD_LOG, u64::MAX)?.ok_or(io::ErrorKind::NotFound);
    let content = content.map_err(io::Error::from)?;
    if content.is_empty() {
        return Err(Failure::corrupt("offset 0", "the file is empty"));
    }
    // redb writes to a file that it opens, so it gets a copy in memory. The old files must not change.
    let copy = InMemoryBackend::new();
    let copied = copy.set_len(content.len() as u64).and_then(|()| copy.write(0, &content));
    copied.map_err(io::Error::from)?;
    drop(content);
    let database = engine::open_database(copy)?;
    let read = database.begin_read()?;
    let facts = read.open_table(FACTS)?;
    if fact::<u128>(&facts, "store")? != Some(store) {
        return Err(Failure::corrupt("its owner", "it is the file of another data directory"));
    }
    let number = fact::<u64>(&facts, "number")?.unwrap_or_default();
    let (_, confirmed) = Seal::open(disk, OLD_SEAL, store)?;
    engine::check_newest(confirmed, number)?;
    let id = |id: frozen::LogId| log_id_in(pb::LogId::from(id));
    let vote = fact::<frozen::Vote>(&facts, "vote")?.map(|vote| vote_in(pb::Vote::from(vote)));
    let committed = fact(&facts, "committed")?.map(id);
    let purged = fact(&facts, "purged")?.map(id);
    let entries = engine::read_entries(&read, purged, open_entry, Ok)?;
    Ok(Recovered { entries, vote, committed, purged })
}

fn fact<T: DeserializeOwned>(
    facts: &impl ReadableTable<&'static str, &'static [u8]>,
    name: &'static str,
) -> Result<Option<T>, Failure> {
    let Some(row) = facts.get(name)? else { return Ok(None) };
    let content = unseal(row.value()).map_err(|flaw| Failure::flaw(name, flaw))?;
    let read = postcard::from_bytes(content).map_err(|_| Failure::flaw(name, Flaw::Content));
    read.map(Some)
}

fn open_entry(index: u64, row: &[u8]) -> Result<Entry, Flaw> {
    let content = unseal(row)?.get(ENTRY_HEAD..).ok_or(Flaw::Length)?;
    let old: frozen::Entry = postcard::from_bytes(content).map_err(|_| Flaw::Content)?;
    let entry = entry(pb::LogEntry::from(old)).map_err(|_| Flaw::Content)?;
    if position(Some(&entry.log_id)).1 != index {
        return Err(Flaw::Place);
    }
    match &entry.payload {
        // Detect unreadable batches now, while the old files still exist.
        EntryPayload::Normal(batch) if batch.decode().is_err() => Err(Flaw::Content),
        _ => Ok(entry),
    }
}

fn read_state(file: &SnapshotFile) -> io::Result<frozen::ClusterState> {
    let mut bytes = Vec::with_capacity(file.size() as usize);
    file.reader().read_to_end(&mut bytes)?;
    postcard::from_bytes(&bytes).or_else(|error| snapshot_store::wrong(&error.to_string()))
}

fn write_records(state: frozen::ClusterState, out: &mut dyn Write) -> io::Result<()> {
    convert::records(state)
        .try_for_each(|record| out.write_all(&record.encode_length_delimited_to_vec()))
}

/// Checks that the new snapshot can be read.
fn check_state(disk: &dyn Disk, store: u128) -> Result<()> {
    let Some((meta, file)) = snapshot_store::newest(disk, store)? else { return Ok(()) };
    let mut reader = BufReader::with_capacity(snapshot_store::PIECE, file.reader());
    let read = ClusterState::decode(&mut reader);
    read.map(|_| ()).map_err(|problem| Error::Storage {
        path: disk.path(&name_of(SNAPSHOT, &meta)),
        problem: format!("converted from format {FORMAT}, it cannot be read: {problem}"),
    })
}
