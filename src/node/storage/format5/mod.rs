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

use super::disk::{Disk, Open, read_all};
use super::engine::{self, Engine, Failure, LOG, Order, Recovered};
use super::record::{Flaw, unseal};
use super::seal::{SEAL, Seal};
use super::snapshot_store::{self, SNAPSHOT, SnapshotFile};
use super::{Identity, clear, failed};
use crate::storage::raft_messages::{FromProto, entry, log_id_in, vote_in};
use crate::storage::raft_types::{Entry, SnapshotMeta, position};
use hustings_core::error::{Error, Result};
use hustings_core::proto::{self as pb, Message};
use hustings_core::state::ClusterState;
use openraft::EntryPayload;
use redb::backends::InMemoryBackend;
use redb::{ReadableDatabase, ReadableTable, StorageBackend, TableDefinition};
use serde::de::DeserializeOwned;
use std::io::{self, BufReader, Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};

pub(crate) const FORMAT: u32 = 5;

const OLD_LOG: &str = "log.redb";
const OLD_SEAL: &str = "seal";
const OLD_SNAPSHOT: &str = "snapshot-";
const ENTRIES: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("entries");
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
    if let Some((meta, name, old)) = snapshot {
        let written = read_state(&old).and_then(|state| {
            snapshot_store::write(disk, identity.store, &meta, |out| write_records(state, out))
        });
        written.map_err(|error| snapshot_store::unreadable(disk, &name, &error))?;
        check_state(disk, identity.store)?;
    }
    Engine::create(disk, identity.store, &log)
}

/// A snapshot: its metadata, the name of its file, and the file.
type Found = (SnapshotMeta, String, SnapshotFile);

/// Reads the log of `store` and its newest snapshot.
pub(crate) fn read(disk: &dyn Disk, store: u128) -> Result<(Recovered, Option<Found>)> {
    // redb may panic on damaged pages; see `Engine::open`.
    let log = catch_unwind(AssertUnwindSafe(|| read_log(disk, store)));
    let log = log.unwrap_or_else(|_| Err(Failure::corrupt("its pages", "they make no sense")));
    let log = log.map_err(|failure| failure.explain(&disk.path(OLD_LOG)))?;
    Ok((log, newest(disk, store)?))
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
    engine::check_newest(&Seal::open(disk, OLD_SEAL, store)?, number)?;
    let id = |id: frozen::LogId| log_id_in(pb::LogId::from(id));
    let mut recovered = Recovered {
        vote: fact::<frozen::Vote>(&facts, "vote")?.map(|vote| vote_in(pb::Vote::from(vote))),
        committed: fact(&facts, "committed")?.map(id),
        purged: fact(&facts, "purged")?.map(id),
        entries: Vec::new(),
    };
    let mut order = Order::behind(recovered.purged.as_ref());
    for row in read.open_table(ENTRIES)?.range(order.next..)? {
        let (index, row) = row?;
        let entry = open_entry(order.at(index.value())?, row.value());
        let entry = entry.map_err(|flaw| Failure::flaw(order.place(), flaw))?;
        order.pass(&entry)?;
        recovered.entries.push(entry);
    }
    Ok(recovered)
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

/// The newest snapshot, completely checked.
fn newest(disk: &dyn Disk, store: u128) -> Result<Option<Found>> {
    let names = disk.names().map_err(|error| failed(disk, "", &error))?;
    let mut found: Option<Found> = None;
    for name in names.into_iter().filter(|name| name.starts_with(OLD_SNAPSHOT)) {
        let read = read_snapshot(disk, &name, store);
        let (meta, file) = read.map_err(|error| snapshot_store::unreadable(disk, &name, &error))?;
        if found.as_ref().is_none_or(|(known, ..)| known.last_log_id < meta.last_log_id) {
            found = Some((meta, name, file));
        }
    }
    Ok(found)
}

fn read_snapshot(
    disk: &dyn Disk,
    name: &str,
    store: u128,
) -> io::Result<(SnapshotMeta, SnapshotFile)> {
    let file = disk.open(name, Open::Existing)?;
    let (size, footer) = snapshot_store::read_footer(file.as_ref())?;
    let footer = postcard::from_bytes::<frozen::Footer>(&footer).ok();
    let read = footer.and_then(|frozen::Footer { store, meta, size, checksum }| {
        Some((store, SnapshotMeta::from_proto(pb::SnapshotMeta::from(meta)).ok()?, size, checksum))
    });
    let Some((owner, meta, length, checksum)) = read else {
        return snapshot_store::wrong("its footer cannot be read");
    };
    let (term, index) = position(meta.last_log_id.as_ref());
    if owner != store || name != format!("{OLD_SNAPSHOT}{term}-{index}") {
        return snapshot_store::wrong("it belongs to another data directory or has another's name");
    }
    if length != size {
        return snapshot_store::wrong("its length is wrong");
    }
    Ok((meta, SnapshotFile::checked(file, size, checksum)?))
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
        path: disk.path(&snapshot_store::name_of(&meta)),
        problem: format!("converted from format {FORMAT}, it cannot be read: {problem}"),
    })
}
