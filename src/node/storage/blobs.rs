//! Stores blobs as files beside the log. A file is written under a temporary name, synced, then renamed. Reading checks
//! the content against its id.

use super::disk::{Disk, Open, Pace, UNFINISHED};
use super::space::RESERVE_BYTES;
use super::{Owner, Storage, failed, file_names};
use crate::content::collector::{CollectError, Collector, PIECE};
use crate::platform::lock;
use bytes::Bytes;
use hustings_core::error::{Error, Result};
use hustings_core::ids::{BlobId, BlobRef};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Prefix of the blobs' file names.
pub(crate) const BLOB: &str = "blob-";

/// Bytes that are written between two syncs. A sync of gigabytes would hold up those of the log.
const SYNCED: usize = 16 << 20;

/// The result of reading a blob's file.
#[derive(Debug)]
pub(crate) enum BlobRead {
    Intact(Bytes),
    Damaged { path: String, problem: String },
}

fn file_of(id: BlobId) -> String {
    format!("{BLOB}{id}")
}

fn id_of(name: &str) -> Option<BlobId> {
    let mut id = [0; 32];
    hex::decode_to_slice(name.strip_prefix(BLOB)?, &mut id).ok()?;
    Some(BlobId(id))
}

pub(super) fn write(disk: &dyn Disk, id: BlobId, content: &[u8]) -> io::Result<()> {
    // A write whose caller is gone may still run, so each has a file of its own.
    static WRITES: AtomicU64 = AtomicU64::new(0);
    let (name, number) = (file_of(id), WRITES.fetch_add(1, Ordering::Relaxed));
    let unfinished = format!("{name}-{number}{UNFINISHED}");
    let file = disk.open(&unfinished, Open::Fresh)?;
    for (offset, piece) in (0..).step_by(SYNCED).zip(content.chunks(SYNCED)) {
        let written = file.write(offset, piece).and_then(|()| file.sync());
        written.inspect_err(|_| drop(disk.remove(&unfinished)))?;
    }
    disk.rename(&unfinished, &name)
}

/// Reads and checks a blob. The content is empty unless it is `wanted`.
fn read(disk: &dyn Disk, blob: BlobRef, wanted: bool) -> io::Result<Result<Bytes, CollectError>> {
    let damaged = |problem: &str| Ok(Err(CollectError::Damaged(problem.to_owned())));
    let file = match disk.open(&file_of(blob.id), Open::Existing) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return damaged("it is missing"),
        file => file?,
    };
    if file.len()? != blob.size {
        return damaged("its length has changed");
    }
    let mut collector = if wanted { Collector::new(blob) } else { Collector::checking(blob) };
    let mut buffer = vec![0; PIECE.min(blob.size as usize)];
    for offset in (0..blob.size).step_by(PIECE) {
        let piece = &mut buffer[..PIECE.min((blob.size - offset) as usize)];
        file.read(offset, piece)?;
        if let Err(error) = collector.add(piece) {
            return Ok(Err(error));
        }
    }
    Ok(collector.finish())
}

impl Storage {
    /// The blobs in the directory.
    pub fn blobs(&self) -> Result<Vec<BlobRef>> {
        let owner = self.take_owner()?;
        let disk = owner.disk.as_ref();
        let mut found = Vec::new();
        for name in file_names(disk)?.iter().filter(|name| !name.ends_with(UNFINISHED)) {
            if let Some(id) = id_of(name) {
                let file = disk.open(name, Open::Existing);
                let size = file.and_then(|file| file.len());
                let size = size.map_err(|error| failed(disk, name, &error))?;
                found.push(BlobRef { id, size });
            }
        }
        Ok(found)
    }

    /// Writes a blob; it is durable when this returns. Without room, the error is [`Error::QueueFull`]. After any
    /// other, the disk is not used any more.
    pub async fn write_blob(&self, id: BlobId, content: Bytes) -> Result<()> {
        let size = content.len() as u64;
        let written = self.on_disk(move |owner| match owner.disk.free_space() {
            Some(free) if free < size + RESERVE_BYTES => Err(io::ErrorKind::StorageFull.into()),
            _ => write(owner.disk.as_ref(), id, &content),
        });
        match written.await? {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                let detail = format!("the disk of {} has no room for {size} bytes", self.path);
                Err(Error::QueueFull { detail, retry_after: Duration::ZERO })
            }
            written => self.judge(&file_of(id), written),
        }
    }

    /// Reads and checks a blob. The content is empty unless it is `wanted`.
    pub(crate) async fn read_blob(&self, blob: BlobRef, wanted: bool) -> Result<BlobRead> {
        let read = self.on_disk(move |owner| read(owner.disk.as_ref(), blob, wanted)).await?;
        let path = format!("{}{}", self.path, file_of(blob.id));
        match self.judge(&file_of(blob.id), read)? {
            Ok(content) => Ok(BlobRead::Intact(content)),
            Err(CollectError::Damaged(problem)) => Ok(BlobRead::Damaged { path, problem }),
            Err(error) => Err(Error::Storage { path, problem: error.to_string() }),
        }
    }

    /// Removes blobs. If one reappears after a crash, it is found and removed again.
    pub(crate) async fn remove_blobs(&self, ids: Vec<BlobId>) {
        if ids.is_empty() {
            return;
        }
        let removed = self.on_disk(move |owner| {
            for id in ids {
                let _ = owner.disk.remove(&file_of(id));
            }
        });
        let _ = removed.await;
    }

    pub(super) fn take_owner(&self) -> Result<Arc<Owner>> {
        if let Some(error) = self.health.failure() {
            return Err(error.clone());
        }
        let owner = lock(&self.owner).clone();
        owner.ok_or(Error::Stopped { what: "storage".into() })
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Owner) -> T + Send + 'static,
    ) -> Result<T> {
        let owner = self.take_owner()?;
        match owner.disk.pace() {
            Pace::Blocking => tokio::task::spawn_blocking(move || work(&owner))
                .await
                .map_err(|error| Error::Consensus { problem: error.to_string() }),
            Pace::Virtual(pause) => {
                self.health.simulate(owner.disk.as_ref(), pause).await;
                Ok(work(&owner))
            }
        }
    }

    fn judge<T>(&self, name: &str, result: io::Result<T>) -> Result<T> {
        result.map_err(|error| {
            let path = format!("{}{name}", self.path);
            let error = Error::Storage { path, problem: error.to_string() };
            self.health.fail(error.clone());
            error
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_named_after_its_content() {
        let id = BlobId(std::array::from_fn(|i| i as u8 * 7));
        assert_eq!(id_of(&file_of(id)), Some(id));
        assert_eq!(id_of("blob-12"), None);
        assert_eq!(id_of(&format!("blob-{}", "g".repeat(64))), None);
    }
}
