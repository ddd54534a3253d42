//! Stores snapshots as files. A file is written under a temporary name, synced, then renamed, so that an incomplete one
//! is never used.
//!
//! ```text
//!   state-<term>-<index>:  records · SnapshotFooter · its length u32 · its checksum u64 · "hustsnap"
//! ```

use super::Owner;
use super::disk::{Disk, DiskFile, Open, Pace, UNFINISHED};
use super::health::Health;
use super::raft_messages::{FromProto, ToProto};
use super::space::spare_bytes;
use crate::platform::lock;
use crate::storage::raft_types::{SnapshotMeta, position};
use hustings_core::error::{Error, Result};
use hustings_core::proto::{self as pb, Message};
use std::io::{self, BufWriter, Read, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// Prefix of the snapshots' file names.
pub(crate) const SNAPSHOT: &str = "state-";
/// Size in bytes of the pieces in which snapshots are read and written.
pub const PIECE: usize = 256 << 10;
/// Maximum size of the footer in bytes; a configuration of seven voters is far smaller.
const MAX_FOOTER: u64 = 1 << 20;
const MAGIC: &[u8] = b"hustsnap";
/// Size of length, checksum and magic number at the end of the file.
const TAIL: u64 = 4 + 8 + 8;

/// The data of one snapshot in a file. Clones read the same file, even after a newer one has replaced it.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    file: Arc<dyn DiskFile>,
    size: u64,
    checksum: u64,
    unnamed: Option<Arc<Unnamed>>,
}

impl SnapshotFile {
    /// The first `size` bytes of `file`, if their checksum is correct.
    fn checked(file: Arc<dyn DiskFile>, size: u64, checksum: u64) -> io::Result<Self> {
        let snapshot = SnapshotFile { file, size, checksum, unnamed: None };
        let (mut hasher, mut offset) = (Xxh3::new(), 0);
        while offset < size {
            let piece = snapshot.piece(offset)?;
            hasher.update(&piece);
            offset += piece.len() as u64;
        }
        if hasher.digest() == checksum { Ok(snapshot) } else { wrong("its checksum is wrong") }
    }

    /// In bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    pub fn checksum(&self) -> u64 {
        self.checksum
    }

    /// The piece at `offset`; empty at the end.
    pub fn piece(&self, offset: u64) -> io::Result<Vec<u8>> {
        let mut piece = vec![0; self.size.saturating_sub(offset).min(PIECE as u64) as usize];
        self.file.read(offset, &mut piece)?;
        Ok(piece)
    }

    /// Reads the whole snapshot in order.
    pub fn reader(&self) -> impl Read {
        Reader { file: self.clone(), offset: 0 }
    }
}

struct Reader {
    file: SnapshotFile,
    offset: u64,
}

impl Read for Reader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = out.len().min((self.file.size - self.offset) as usize);
        self.file.file.read(self.offset, &mut out[..count])?;
        self.offset += count as u64;
        Ok(count)
    }
}

/// A temporary file. It is removed when the last reference is dropped, unless it has got its final name.
#[derive(Debug)]
struct Unnamed {
    /// The temporary name; `None` after the file was renamed.
    name: Mutex<Option<String>>,
    shelf: SnapshotStore,
}

impl Unnamed {
    fn take(&self) -> Option<String> {
        lock(&self.name).take()
    }
}

impl Drop for Unnamed {
    fn drop(&mut self) {
        if let (Some(name), Ok(owner)) = (self.take(), self.shelf.owner()) {
            let removed = owner.disk.remove(&name);
            let _ = removed.inspect_err(|e| fail(&self.shelf.health, &owner.disk.path(&name), e));
        }
    }
}

/// A snapshot that is being written.
pub struct Draft {
    file: SnapshotFile,
    hasher: Box<Xxh3>,
    /// The disk whose free space is watched, if a node uses it.
    disk: Option<Arc<dyn Disk>>,
    health: Arc<Health>,
    path: String,
}

impl Write for Draft {
    /// Appends the whole piece. Lack of room ends the snapshot and not the node, as long as the log can be written.
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        self.health.check()?;
        // Half, since the size that was checked before the start is an estimate.
        let needed = piece.len() as u64 + spare_bytes(self.file.size) / 2;
        if self.disk.as_ref().and_then(|disk| disk.free_space()).is_some_and(|free| free < needed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let written = self.file.file.write(self.file.size, piece);
        written.inspect_err(|error| fail(&self.health, &self.path, error))?;
        self.hasher.update(piece);
        self.file.size += piece.len() as u64;
        Ok(piece.len())
    }

    /// Does nothing; the file is synced before it is renamed.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Draft {
    fn new(
        file: Arc<dyn DiskFile>,
        unnamed: Option<Arc<Unnamed>>,
        health: Arc<Health>,
        path: String,
    ) -> Self {
        let file = SnapshotFile { file, size: 0, checksum: 0, unnamed };
        Draft { file, hasher: Box::default(), disk: None, health, path }
    }

    /// Completes the snapshot after the last piece.
    pub fn finish(mut self) -> SnapshotFile {
        self.file.checksum = self.hasher.digest();
        self.file
    }
}

fn fail(health: &Health, path: &str, error: &io::Error) {
    health.fail(Error::Storage { path: path.to_owned(), problem: error.to_string() });
}

/// The snapshots of one data directory. After the directory is closed, all operations fail.
#[derive(Clone, Debug)]
pub struct SnapshotStore {
    owner: Weak<Owner>,
    health: Arc<Health>,
    drafts: Arc<AtomicU64>,
    pace: Pace,
}

impl SnapshotStore {
    pub(super) fn new(owner: &Arc<Owner>, health: Arc<Health>) -> Self {
        let pace = owner.disk.pace();
        SnapshotStore { owner: Arc::downgrade(owner), health, drafts: Arc::default(), pace }
    }

    /// Starts a new snapshot.
    pub fn begin(&self) -> io::Result<Draft> {
        let owner = self.owner()?;
        let number = self.drafts.fetch_add(1, Ordering::Relaxed);
        let name = format!("{SNAPSHOT}{number}{UNFINISHED}");
        let path = owner.disk.path(&name);
        let file = owner.disk.open(&name, Open::Fresh);
        let file = file.inspect_err(|error| fail(&self.health, &path, error))?;
        let unnamed = Some(Arc::new(Unnamed { name: Mutex::new(Some(name)), shelf: self.clone() }));
        let disk = Some(owner.disk.clone());
        Ok(Draft { disk, ..Draft::new(file, unnamed, self.health.clone(), path) })
    }

    /// False if the disk is known to lack the room for `size` more bytes.
    pub(crate) async fn has_room_for(&self, size: u64) -> bool {
        let measure = |shelf: &SnapshotStore| Ok(shelf.owner()?.disk.free_space());
        // A simulated disk has no size.
        let free = if self.pace == Pace::Blocking { self.run(measure).await } else { Ok(None) };
        free.ok().flatten().is_none_or(|free| free >= size + spare_bytes(size))
    }

    /// Gives a finished snapshot its final name, durably, and removes older ones.
    pub fn place(&self, meta: &SnapshotMeta, snapshot: SnapshotFile) -> io::Result<SnapshotFile> {
        let owner = self.owner()?;
        let unfinished = snapshot.unnamed.as_ref().and_then(|unnamed| unnamed.take());
        let Some(unfinished) = unfinished else { return Ok(snapshot) };
        let placed = place(owner.disk.as_ref(), owner.store, meta, &snapshot, &unfinished);
        let path = || owner.disk.path(&name_of(SNAPSHOT, meta));
        placed.inspect_err(|error| fail(&self.health, &path(), error))?;
        Ok(SnapshotFile { unnamed: None, ..snapshot })
    }

    /// Marks the storage as failed because a snapshot could not be read.
    pub(crate) fn distrust(&self, error: &io::Error) {
        let path = self.owner.upgrade().map_or_else(String::new, |owner| owner.disk.path(SNAPSHOT));
        fail(&self.health, &path, error);
    }

    /// Runs `work`, which reads or writes files, without blocking other async tasks.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&SnapshotStore) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        match self.pace {
            Pace::Virtual(latency) => {
                let disk = self.owner()?.disk.clone();
                self.health.simulate(disk.as_ref(), latency).await;
                work(self)
            }
            Pace::Blocking => {
                let shelf = self.clone();
                let done = tokio::task::spawn_blocking(move || work(&shelf)).await;
                done.unwrap_or_else(|panicked| Err(io::Error::other(panicked)))
            }
        }
    }

    fn owner(&self) -> io::Result<Arc<Owner>> {
        self.health.check()?;
        self.owner.upgrade().ok_or_else(super::journal::closed)
    }
}

pub(super) fn name_of(prefix: &str, meta: &SnapshotMeta) -> String {
    let (term, index) = position(meta.last_log_id.as_ref());
    format!("{prefix}{term}-{index}")
}

/// Parses the (term, index) in the name of a complete snapshot.
fn parse(name: &str) -> Option<(u64, u64)> {
    let (term, index) = name.strip_prefix(SNAPSHOT)?.split_once('-')?;
    Some((term.parse().ok()?, index.parse().ok()?))
}

/// Writes a complete snapshot to a disk that no node uses.
pub(super) fn write(
    disk: &dyn Disk,
    store: u128,
    meta: &SnapshotMeta,
    encode: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let unfinished = format!("{SNAPSHOT}0{UNFINISHED}");
    let (file, path) = (disk.open(&unfinished, Open::Fresh)?, disk.path(&unfinished));
    let mut out = BufWriter::with_capacity(PIECE, Draft::new(file, None, Arc::default(), path));
    encode(&mut out)?;
    place(disk, store, meta, &out.into_inner()?.finish(), &unfinished)
}

fn place(
    disk: &dyn Disk,
    store: u128,
    meta: &SnapshotMeta,
    snapshot: &SnapshotFile,
    from: &str,
) -> io::Result<()> {
    let (size, checksum) = (snapshot.size, snapshot.checksum);
    let store = store.to_be_bytes().to_vec().into();
    let footer = pb::SnapshotFooter { store, meta: Some(meta.to_proto()), size, checksum };
    let mut end = footer.encode_to_vec();
    let (length, sum) = (end.len() as u32, xxh3_64(&end));
    end.extend_from_slice(&length.to_le_bytes());
    end.extend_from_slice(&sum.to_le_bytes());
    end.extend_from_slice(MAGIC);
    snapshot.file.write(size, &end)?;
    snapshot.file.sync()?;
    disk.rename(from, &name_of(SNAPSHOT, meta))?;
    let newest = position(meta.last_log_id.as_ref());
    let names = disk.names()?;
    let older = names.iter().filter(|name| parse(name).is_some_and(|other| other < newest));
    older.into_iter().try_for_each(|name| disk.remove(name))
}

/// How a format of data directories names its snapshots and encodes their footers.
pub(super) struct Layout {
    pub prefix: &'static str,
    pub is_snapshot: fn(&str) -> bool,
    pub decode_footer: fn(&[u8]) -> Option<pb::SnapshotFooter>,
}

const PRESENT: Layout = Layout {
    prefix: SNAPSHOT,
    is_snapshot: |name| parse(name).is_some(),
    decode_footer: |footer| pb::SnapshotFooter::decode(footer).ok(),
};

/// A snapshot: its metadata and its file.
pub(super) type Found = (SnapshotMeta, SnapshotFile);

/// The newest snapshot on `disk`, completely checked. If it is damaged, that is an error; older ones are never used
/// instead.
pub(super) fn newest(disk: &dyn Disk, store: u128) -> Result<Option<Found>> {
    newest_in(&PRESENT, disk, store)
}

pub(super) fn newest_in(layout: &Layout, disk: &dyn Disk, store: u128) -> Result<Option<Found>> {
    let names = disk.names().map_err(|error| unreadable(disk, "", &error))?;
    let mut found: Option<Found> = None;
    for name in names.iter().filter(|name| (layout.is_snapshot)(name)) {
        let (meta, file) =
            read(layout, disk, name, store).map_err(|error| unreadable(disk, name, &error))?;
        if found.as_ref().is_none_or(|(known, _)| known.last_log_id < meta.last_log_id) {
            found = Some((meta, file));
        }
    }
    Ok(found)
}

/// The error for a file that cannot be used.
pub(super) fn unreadable(disk: &dyn Disk, name: &str, error: &io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => Error::CorruptLog {
            file: disk.path(name),
            place: "its content".into(),
            problem: error.to_string(),
        },
        _ => super::failed(disk, name, error),
    }
}

/// The size of a snapshot's data, and the footer after it. Checks the footer's checksum.
fn read_footer(file: &dyn DiskFile) -> io::Result<(u64, Vec<u8>)> {
    let len = file.len()?;
    let Some(before_tail) = len.checked_sub(TAIL) else { return wrong("it is cut short") };
    let mut tail = [0; TAIL as usize];
    file.read(before_tail, &mut tail)?;
    let length = u64::from(u32::from_le_bytes(std::array::from_fn(|i| tail[i])));
    let sum = u64::from_le_bytes(std::array::from_fn(|i| tail[4 + i]));
    let start = before_tail.checked_sub(length).filter(|_| length <= MAX_FOOTER);
    let (Some(start), MAGIC) = (start, &tail[12..]) else { return wrong("it has no end") };
    let mut end = vec![0; length as usize];
    file.read(start, &mut end)?;
    match xxh3_64(&end) == sum {
        true => Ok((start, end)),
        false => wrong("the checksum of its footer is wrong"),
    }
}

pub(super) fn wrong<T>(problem: &str) -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::InvalidData, problem))
}

fn read(layout: &Layout, disk: &dyn Disk, name: &str, store: u128) -> io::Result<Found> {
    let file = disk.open(name, Open::Existing)?;
    let (size, footer) = read_footer(file.as_ref())?;
    let footer = (layout.decode_footer)(&footer);
    let read = footer.and_then(|f| Some((SnapshotMeta::from_proto(f.meta.clone()?).ok()?, f)));
    let Some((meta, footer)) = read else { return wrong("its footer cannot be read") };
    if footer.store != store.to_be_bytes().as_slice() || name != name_of(layout.prefix, &meta) {
        return wrong("it belongs to another data directory or has another's name");
    }
    if footer.size != size {
        return wrong("its length is wrong");
    }
    Ok((meta, SnapshotFile::checked(file, size, footer.checksum)?))
}
