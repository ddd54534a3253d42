//! The file of a backup, and the data directory that is made from it.
//!
//! ```text
//!   "hustings backup, format 1\n" · (length u32 · BackupRecord of client.proto)... · 0 u32 · SHA-256 of all before
//! ```

use super::alone::Continuation;
use super::disk::{Disk, UNFINISHED};
use super::engine::{Engine, Recovered};
use super::identity::IDENTITY;
use super::raft_types::{LogId, SnapshotMeta, StoredMembership, Voter};
use super::{Identity, blobs, failed, file_names, refuse, snapshot_store};
use crate::platform::files;
use crate::platform::random::random_u64;
use hustings_core::error::{Error, Result};
use hustings_core::ids::BlobRef;
use hustings_core::proto::backup_record::Record;
use hustings_core::proto::{self as pb, Message};
use hustings_core::state::notes::Recovery;
use sha2::{Digest, Sha256};
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

const TITLE: &[u8] = b"hustings backup, format ";
const FORMAT: &[u8] = b"1\n";
/// Maximum size of a record in bytes; far more than one piece.
const MAX_RECORD: u32 = 16 << 20;

/// What a backup holds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Summary {
    /// The cluster, the last entry, and when the backup began.
    pub head: Recovery,
    pub counts: pb::BackupEnd,
}

/// Writes a backup under a temporary name. An earlier file at its path stays until the new one is complete.
pub(crate) struct Writer {
    out: BufWriter<File>,
    hasher: Sha256,
    path: PathBuf,
    unfinished: PathBuf,
}

impl Writer {
    pub(crate) fn create(path: &Path) -> Result<Self> {
        if path.exists() && !path.is_file() {
            return Err(at(path, "it is no regular file; give the name of a file"));
        }
        // The given name may be too long for a suffix.
        let unfinished = path.with_file_name(format!("backup-{:016x}{UNFINISHED}", random_u64()));
        let file = files::private_options().write(true).create_new(true).open(&unfinished);
        let out = BufWriter::new(file.map_err(|error| at(path, error))?);
        let (hasher, path) = (Sha256::new(), path.to_owned());
        let mut writer = Writer { out, hasher, path, unfinished };
        writer.put(&[TITLE, FORMAT].concat())?;
        Ok(writer)
    }

    pub(crate) fn add(&mut self, record: &pb::BackupRecord) -> Result<()> {
        let encoded = record.encode_to_vec();
        self.put(&(encoded.len() as u32).to_le_bytes())?;
        self.put(&encoded)
    }

    /// Completes the file, reads it again, and gives it its name.
    pub(crate) fn finish(mut self) -> Result<Summary> {
        self.put(&0_u32.to_le_bytes())?;
        let checksum = self.hasher.clone().finalize();
        self.put(&checksum)?;
        let synced = self.out.flush().and_then(|()| self.out.get_ref().sync_all());
        synced.map_err(|error| at(&self.path, error))?;
        let summary = check(&self.unfinished)?;
        let folder = self.path.parent().filter(|folder| !folder.as_os_str().is_empty());
        fs::rename(&self.unfinished, &self.path)
            .and_then(|()| files::sync_folder(folder.unwrap_or(Path::new("."))))
            .map_err(|error| at(&self.path, error))?;
        Ok(summary)
    }

    fn put(&mut self, bytes: &[u8]) -> Result<()> {
        self.hasher.update(bytes);
        self.out.write_all(bytes).map_err(|error| at(&self.path, error))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // After `finish` there is no such file.
        let _ = fs::remove_file(&self.unfinished);
    }
}

struct Reader {
    file: BufReader<File>,
    hasher: Sha256,
    path: PathBuf,
}

impl Reader {
    fn open(path: &Path) -> Result<Self> {
        let file = BufReader::new(File::open(path).map_err(|error| at(path, error))?);
        let mut reader = Reader { file, hasher: Sha256::new(), path: path.to_owned() };
        if reader.take(TITLE.len())? != TITLE {
            return Err(at(path, "it is no backup of hustings, or it is damaged"));
        }
        if reader.take(FORMAT.len())? != FORMAT {
            return Err(at(path, "it is a backup of a later version, or it is damaged"));
        }
        Ok(reader)
    }

    /// The next record; `None` at the end, if the checksum is right.
    fn next(&mut self) -> Result<Option<Record>> {
        let length = self.take(size_of::<u32>())?;
        let length = u32::from_le_bytes(std::array::from_fn(|i| length[i]));
        if length == 0 {
            let expected = self.hasher.clone().finalize();
            let is_right = self.take(expected.len())? == expected[..];
            let is_last = self.file.read(&mut [0]).is_ok_and(|count| count == 0);
            return if is_right && is_last { Ok(None) } else { Err(self.damaged("its checksum")) };
        }
        if length > MAX_RECORD {
            return Err(self.damaged("the length of a record"));
        }
        let record = pb::BackupRecord::decode(bytes::Bytes::from(self.take(length as usize)?));
        record.ok().and_then(|it| it.record).map(Some).ok_or_else(|| self.damaged("a record"))
    }

    fn take(&mut self, count: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; count];
        self.file.read_exact(&mut bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => self.damaged("its length"),
            _ => at(&self.path, error),
        })?;
        self.hasher.update(&bytes);
        Ok(bytes)
    }

    fn damaged(&self, what: &str) -> Error {
        at(&self.path, format!("this backup is damaged: {what} is wrong; use another one"))
    }
}

fn at(path: &Path, problem: impl ToString) -> Error {
    Error::Storage { path: path.display().to_string(), problem: problem.to_string() }
}

/// Reads the whole backup at `path`, and returns an error if it is damaged.
fn check(path: &Path) -> Result<Summary> {
    let mut reader = Reader::open(path)?;
    let (first, mut last) = (reader.next()?, None);
    while let Some(record) = reader.next()? {
        last = Some(record);
    }
    let (Some(Record::Head(head)), Some(Record::End(counts))) = (first, last) else {
        return Err(reader.damaged("the order of its records"));
    };
    let head = Recovery::from_proto(head).map_err(|_| reader.damaged("its head"))?;
    Ok(Summary { head, counts })
}

/// Makes the empty `disk` the data directory of the only voter of a new cluster, which continues the backup at `path`.
/// That voter gets its name and its address when it starts. `wall_ms` is the present time.
pub fn restore(path: &Path, disk: &dyn Disk, wall_ms: u64) -> Result<Summary> {
    let summary = check(path)?;
    disk.prepare()?;
    let check_empty = || match file_names(disk)?.first() {
        None => Ok(()),
        Some(name) => {
            let problem = format!("it holds {name:?}; restore into an empty or a new folder");
            Err(refuse(disk, problem))
        }
    };
    // Before locking too, since that writes a file.
    check_empty()?;
    let _lock = disk.lock()?;
    check_empty()?;
    let written = write_directory(Reader::open(path)?, disk, Recovery { wall_ms, ..summary.head });
    if written.is_err() {
        file_names(disk)?.iter().for_each(|name| drop(disk.remove(name)));
    }
    written.map(|()| summary)
}

fn write_directory(mut reader: Reader, disk: &dyn Disk, recovery: Recovery) -> Result<()> {
    let fresh = Identity::fresh();
    let new = Continuation::of((fresh.node, Voter::default()), recovery, None)?;
    let last = Some(LogId::new_term_index(recovery.last_log.0, recovery.last_log.1));
    let last_membership = StoredMembership::new(last, new.membership.clone());
    let meta = SnapshotMeta { last_log_id: last, last_membership };
    let _head = reader.next()?;
    let mut next = reader.next()?;
    let written = snapshot_store::write(disk, fresh.store, &meta, |out| {
        while let Some(Record::State(piece)) = &next {
            out.write_all(piece)?;
            next = reader.next().map_err(io::Error::other)?;
        }
        Ok(())
    });
    written.map_err(|error| failed(disk, "", &error))?;
    while let Some(Record::Value(blob)) = &next {
        let blob = BlobRef::from_proto(blob).map_err(|_| reader.damaged("a value"))?;
        let mut content = Vec::new();
        next = reader.next()?;
        while let Some(Record::Content(piece)) = &next {
            content.extend_from_slice(piece);
            next = reader.next()?;
        }
        blobs::write(disk, blob.id, &content).map_err(|error| failed(disk, "", &error))?;
    }
    // The file may have changed since it was checked.
    while reader.next()?.is_some() {}
    let log =
        Recovered { entries: new.entries, vote: Some(new.vote), committed: last, purged: last };
    Engine::create(disk, fresh.store, &log)?;
    let identity = Identity { cluster: Some(new.cluster), ..fresh };
    identity.write(disk).map_err(|error| failed(disk, IDENTITY, &error))
}
