//! Stores the log, the vote and the purge point in a redb database, with one durable transaction for each batch of
//! changes. After a restart, checks every row.
//!
//! redb writes copies of pages and then switches the root, so an incomplete write leaves the previous state. But if the
//! newest state is damaged after a crash, redb silently returns to the previous one, which may lack confirmed changes.
//! Therefore transactions are numbered, and the number of the last confirmed one is stored beside the database
//! (`seal.rs`). A database with a lower number is corrupt.

use super::disk::{Disk, DiskFile, Open, UNFINISHED};
use super::health::Health;
use super::raft_messages::{ToProto, log_id_in, vote_in};
use super::record::{self, Flaw};
use super::seal::{SEAL, Seal};
use super::spill::Spill;
use crate::storage::log_store::{check_level, size_of_entry, spill_entry};
use crate::storage::raft_types::{Entry, LogId, Vote, position};
use hustings_core::error::{Error, Result};
use hustings_core::proto as pb;
use redb::{
    BackendError, CompactionMode, Database, Durability, ReadTransaction, ReadableDatabase,
    ReadableTable, StorageBackend, TableDefinition, WriteTransaction,
};
use std::fmt::Debug;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

pub(crate) const LOG: &str = "raft.redb";
/// Size of redb's cache in bytes. Entries are read from memory, so the cache only helps writes. It fills up
/// with the pages of entries, although writes read only the last ones again.
const CACHE_BYTES: usize = 1 << 20;
/// Maximum number of purged rows that one transaction removes, so that a purge does not delay appends for long.
const REMOVED_PER_COMMIT: usize = 512;

const ENTRIES: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("entries");
/// Has one row.
const STATE: TableDefinition<'static, (), &[u8]> = TableDefinition::new("state");

/// A change of the stored log.
#[derive(Debug)]
pub(crate) enum Change {
    /// New entries at the end.
    Append(Vec<Entry>),
    /// Removes all entries from this index on.
    Truncate(u64),
    /// Removes all entries up to this one. If it is lost, only entries that a snapshot covers reappear.
    Purge(LogId),
    Vote(Vote),
    /// The candidate of the stored vote has won. If this is lost, the vote is still that one.
    Elected(Vote),
    /// Entries up to this one are known to be committed. An outdated value is safe; it only makes a restart slower.
    Committed(LogId),
}

/// The content of a database.
#[derive(Debug, Default)]
pub(crate) struct Recovered {
    /// All entries after the purge point, without gaps.
    pub entries: Vec<Entry>,
    pub vote: Option<Vote>,
    /// The last entry known to be committed; it may be outdated.
    pub committed: Option<LogId>,
    /// The last purged entry.
    pub purged: Option<LogId>,
}

#[derive(Debug)]
pub(crate) struct Engine {
    database: Database,
    path: String,
    seal: Seal,
    state: pb::LogState,
    /// The first index after the purge point, while purged rows may still exist.
    leftovers: Option<u64>,
    /// The length of the file when it was opened.
    pub(super) opened_bytes: u64,
}

impl Engine {
    /// Creates a database for `store` with the given content. If a crash leaves an incomplete file, the next call
    /// overwrites it.
    pub(crate) fn create(disk: &dyn Disk, store: u128, content: &Recovered) -> Result<()> {
        let unfinished = format!("{LOG}{UNFINISHED}");
        let made = || -> Result<(), Failure> {
            let file = disk.open(&unfinished, Open::Fresh)?;
            let backend = Backend { file, path: disk.path(&unfinished), health: Arc::default() };
            let database = builder().create_with_backend(backend)?;
            let state = pb::LogState {
                store: store.to_be_bytes().to_vec().into(),
                transaction: u64::from(!content.is_empty()),
                vote: content.vote.map(|vote| vote.to_proto()),
                committed: content.committed.map(|id| id.to_proto()),
                purged: content.purged.map(|id| id.to_proto()),
            };
            let write = begin(&database)?;
            append(&mut write.open_table(ENTRIES)?, &content.entries)?;
            put_state(&write, &state)?;
            write.commit()?;
            drop(database);
            Ok(disk.rename(&unfinished, LOG)?)
        };
        made().map_err(|failure| failure.explain(&disk.path(LOG)))
    }

    /// Opens the database of `store` and checks all of it.
    pub(crate) fn open(
        disk: &dyn Disk,
        store: u128,
        health: &Arc<Health>,
        spill: &Spill,
    ) -> Result<(Self, Recovered)> {
        catch_damage(&disk.path(LOG), || Engine::open_checked(disk, store, health, spill))
    }

    /// True if no transaction was ever confirmed in the database. False if it cannot be read.
    pub(crate) fn is_blank(disk: &dyn Disk) -> bool {
        let blank = || -> Result<bool, Failure> {
            let file = disk.open(LOG, Open::Existing)?;
            let backend = Backend { file, path: disk.path(LOG), health: Arc::default() };
            let database = builder().create_with_backend(backend)?;
            Ok(state(&database.begin_read()?.open_table(STATE)?)?.transaction == 0)
        };
        catch_unwind(AssertUnwindSafe(blank)).is_ok_and(|blank| blank.is_ok_and(|blank| blank))
    }

    fn open_checked(
        disk: &dyn Disk,
        store: u128,
        health: &Arc<Health>,
        spill: &Spill,
    ) -> Result<(Self, Recovered), Failure> {
        let file = disk.open(LOG, Open::Existing)?;
        let opened_bytes = file.len()?;
        if opened_bytes == 0 {
            return Err(Failure::corrupt("offset 0", "the file is empty"));
        }
        let backend = Backend { file, path: disk.path(LOG), health: health.clone() };
        let database = open_database(backend)?;
        let read = database.begin_read()?;
        let state = state(&read.open_table(STATE)?)?;
        if state.store != store.to_be_bytes().as_slice() {
            let problem = "it is the file of another data directory";
            return Err(Failure::corrupt("its owner", problem));
        }
        let (seal, confirmed) = Seal::open(disk, SEAL, store)?;
        check_newest(confirmed, state.transaction)?;
        let (purged, mut bytes) = (state.purged.map(log_id_in), 0);
        let entries = read_entries(&read, purged, record::open_entry, |entry| {
            check_level(&entry).map_err(Failure::Disk)?;
            bytes += size_of_entry(&entry);
            Ok(spill_entry(entry, bytes, spill))
        })?;
        let (vote, committed) = (state.vote.map(vote_in), state.committed.map(log_id_in));
        let leftovers = purged.map(|purged| purged.index() + 1);
        drop(read);
        let engine =
            Engine { database, path: disk.path(LOG), seal, state, leftovers, opened_bytes };
        Ok((engine, Recovered { entries, vote, committed, purged }))
    }

    /// Makes all of `changes` durable in their order, or none of them.
    pub(crate) fn commit<'c>(
        &mut self,
        changes: impl IntoIterator<Item = &'c Change>,
    ) -> Result<()> {
        self.write(changes).map_err(|failure| failure.explain(&self.path))
    }

    /// Does one step towards a file without unused pages: removes some purged rows, or else moves the pages to the
    /// front and truncates the file. Returns true if more steps are needed. redb does both in transactions, so a crash
    /// loses nothing.
    pub(crate) fn shrink(&mut self) -> Result<bool> {
        if self.leftovers.is_some() {
            return self.commit(std::iter::empty()).map(|()| true);
        }
        let compacted = self.database.compact(CompactionMode::Balanced);
        compacted.map(|_| false).map_err(|error| Failure::from(error).explain(&self.path))
    }

    fn write<'c>(&mut self, changes: impl IntoIterator<Item = &'c Change>) -> Result<(), Failure> {
        let mut write = begin(&self.database)?;
        let (mut state, mut leftovers, mut voted) = (self.state.clone(), self.leftovers, false);
        state.transaction += 1;
        {
            let mut rows = write.open_table(ENTRIES)?;
            for change in changes {
                match change {
                    Change::Append(entries) => append(&mut rows, entries)?,
                    Change::Truncate(first_gone) => {
                        rows.retain_in(*first_gone.., |_, _| false)?;
                    }
                    Change::Purge(last) => {
                        leftovers = Some(position(Some(last)).1 + 1);
                        state.purged = Some(last.to_proto());
                    }
                    Change::Vote(vote) => {
                        voted = true;
                        state.vote = Some(vote.to_proto());
                    }
                    Change::Elected(vote) => state.vote = Some(vote.to_proto()),
                    Change::Committed(last) => state.committed = Some(last.to_proto()),
                }
            }
            if let Some(kept) = leftovers {
                leftovers = remove_some(&mut rows, kept)?.then_some(kept);
            }
        }
        put_state(&write, &state)?;
        // A vote must not be given twice. With two-phase commit, redb never returns to the state before this
        // transaction.
        write.set_two_phase_commit(voted);
        write.commit()?;
        self.seal.confirm(state.transaction)?;
        (self.state, self.leftovers) = (state, leftovers);
        Ok(())
    }
}

impl Recovered {
    fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.vote.is_none() && self.purged.is_none()
    }
}

fn append(rows: &mut redb::Table<'_, u64, &[u8]>, entries: &[Entry]) -> Result<(), Failure> {
    let mut row = Vec::new();
    for entry in entries {
        record::seal(&entry.to_proto(), &mut row);
        rows.insert(position(Some(&entry.log_id)).1, row.as_slice())?;
    }
    Ok(())
}

fn put_state(write: &WriteTransaction, state: &pb::LogState) -> Result<(), Failure> {
    let mut row = Vec::new();
    record::seal(state, &mut row);
    write.open_table(STATE)?.insert((), row.as_slice())?;
    Ok(())
}

fn state(rows: &impl ReadableTable<(), &'static [u8]>) -> Result<pb::LogState, Failure> {
    let row = rows.get(())?.ok_or_else(|| Failure::corrupt("its state", "it is missing"))?;
    record::open(row.value()).map_err(|flaw| Failure::flaw("its state", flaw))
}

/// Runs `read` on the database at `path`. redb detects most damage, but some broken pages cause a panic instead of an
/// error.
pub(super) fn catch_damage<T>(path: &str, read: impl FnOnce() -> Result<T, Failure>) -> Result<T> {
    let read = catch_unwind(AssertUnwindSafe(read));
    let read = read.unwrap_or_else(|_| Err(Failure::corrupt("its pages", "they make no sense")));
    read.map_err(|failure| failure.explain(path))
}

/// Opens a database and lets redb check all of it.
pub(super) fn open_database(backend: impl StorageBackend) -> Result<Database, Failure> {
    let mut builder = builder();
    builder.set_check_integrity_on_open(true);
    Ok(builder.create_with_backend(backend)?)
}

/// Checks that the database contains all confirmed transactions. `number` is the newest one found.
pub(super) fn check_newest(confirmed: Option<u64>, number: u64) -> Result<(), Failure> {
    let Some(confirmed) = confirmed.filter(|confirmed| *confirmed > number) else {
        return Ok(());
    };
    let problem = format!(
        "transaction {confirmed} was confirmed, and the newest that can be read is {number}"
    );
    Err(Failure::corrupt("its newest pages", problem))
}

/// Reads the entries after `purged`, and checks that they have no gaps and that their terms never decrease. `open`
/// decodes the row at an index, and `keep` gives each checked entry its final form.
pub(super) fn read_entries(
    read: &ReadTransaction,
    purged: Option<LogId>,
    open: impl Fn(u64, &[u8]) -> Result<Entry, Flaw>,
    mut keep: impl FnMut(Entry) -> Result<Entry, Failure>,
) -> Result<Vec<Entry>, Failure> {
    let (mut term, mut entries) = (position(purged.as_ref()).0, Vec::new());
    let first = purged.map_or(0, |purged| purged.index() + 1);
    for (next, row) in (first..).zip(read.open_table(ENTRIES)?.range(first..)?) {
        let corrupt = |problem: String| Failure::corrupt(format!("entry {next}"), problem);
        let (index, row) = row?;
        let index = index.value();
        if index != next {
            return Err(corrupt(format!("the next entry is {index}: those between are missing")));
        }
        let entry = open(index, row.value()).map_err(|flaw| corrupt(flaw.to_string()))?;
        let entered = position(Some(&entry.log_id)).0;
        if entered < term {
            return Err(corrupt(format!("its term is {entered}, after an entry of term {term}")));
        }
        term = entered;
        entries.push(keep(entry)?);
    }
    Ok(entries)
}

/// Removes a limited number of rows before `kept`. Returns true if there may be more.
fn remove_some(rows: &mut redb::Table<'_, u64, &[u8]>, kept: u64) -> Result<bool, Failure> {
    let (mut count, mut last) = (0, None);
    for row in rows.range(..kept)?.take(REMOVED_PER_COMMIT) {
        (count, last) = (count + 1, Some(row?.0.value()));
    }
    if let Some(last) = last {
        rows.retain_in(..=last, |_, _| false)?;
    }
    Ok(count == REMOVED_PER_COMMIT)
}

fn builder() -> redb::Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES);
    builder
}

fn begin(database: &Database) -> Result<WriteTransaction, Failure> {
    let mut write = database.begin_write()?;
    write.set_durability(Durability::Immediate).map_err(redb::Error::from)?;
    write.set_two_phase_commit(false);
    Ok(write)
}

/// An error of the database, before the path is added.
#[derive(Debug)]
pub(super) enum Failure {
    Disk(String),
    Corrupt { place: String, problem: String },
}

impl Failure {
    pub(super) fn corrupt(place: impl Into<String>, problem: impl Into<String>) -> Self {
        Failure::Corrupt { place: place.into(), problem: problem.into() }
    }

    pub(super) fn flaw(place: impl Into<String>, flaw: Flaw) -> Self {
        Failure::corrupt(place, flaw.to_string())
    }

    fn explain(self, path: &str) -> Error {
        match self {
            Failure::Disk(problem) => Error::Storage { path: path.to_owned(), problem },
            Failure::Corrupt { place, problem } => {
                Error::CorruptLog { file: path.to_owned(), place, problem }
            }
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Failure::corrupt("its end", "it is cut short"),
            io::ErrorKind::NotFound => Failure::corrupt("all of it", "the file is missing"),
            _ => Failure::Disk(error.to_string()),
        }
    }
}

macro_rules! from_redb {
    ($($error:ty),*) => {
        $(impl From<$error> for Failure {
            fn from(error: $error) -> Self {
                match redb::Error::from(error) {
                    redb::Error::Io(error) => error.into(),
                    redb::Error::Corrupted(problem) => Failure::corrupt("its pages", problem),
                    other => Failure::corrupt("its structure", other.to_string()),
                }
            }
        })*
    };
}

from_redb!(
    redb::Error,
    redb::DatabaseError,
    redb::TransactionError,
    redb::TableError,
    redb::StorageError,
    redb::CommitError,
    redb::CompactionError
);

/// A file for redb. After the first error of any file, all operations fail: see `health.rs`.
#[derive(Debug)]
struct Backend {
    file: Arc<dyn DiskFile>,
    path: String,
    health: Arc<Health>,
}

impl Backend {
    fn once<T>(
        &self,
        operation: impl FnOnce(&dyn DiskFile) -> io::Result<T>,
    ) -> Result<T, BackendError> {
        self.health.check()?;
        Ok(operation(self.file.as_ref()).inspect_err(|error| {
            let (path, problem) = (self.path.clone(), error.to_string());
            self.health.fail(Error::Storage { path, problem });
        })?)
    }
}

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        self.once(|file| file.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.once(|file| file.read(offset, out))
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.once(|file| file.set_len(len))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.once(|file| file.sync())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.once(|file| file.write(offset, data))
    }
}
