//! Blobs: arguments and results that are too large for the log, identified by the hash of their content. Voters store
//! them in memory or beside the log. The log only contains their hashes; blobs that it no longer refers to are dropped.
//!
//! ```text
//!   client, worker ──Put──▶ a voter ──Put──▶ the others       once a majority has it, the log may refer to it
//!   worker, client ──Get──▶ any voter that has it             the receiver checks the hash
//! ```

mod bodies;
pub mod carrier;
pub mod executor;
mod parts;
pub mod region;
mod upkeep;
pub mod voters;

use crate::config::Limits;
use crate::core::Moment;
use crate::core::ids::{BlobId, BlobRef, LogIndex};
use crate::error::{Error, Result};
use crate::node::storage::Storage;
use bytes::Bytes;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
pub use upkeep::keep;

/// How long a blob is kept before a task or an outcome refers to it.
const UNCLAIMED: Duration = Duration::from_secs(900);
/// A blob that the log released is kept for at least this long after its last upload. This voter may learn late that an
/// earlier use ended, when the blob was already uploaded again.
const SETTLED: Duration = Duration::from_secs(5);
/// Results may exceed the limit by 1/4. Otherwise waiting arguments could block the end of running tasks, which is what
/// frees space.
const FOR_RESULTS: u64 = 4;
/// When a client may try again if there is no space.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Bytes that are hashed without a pause.
const STEP: usize = 256 << 10;
/// The option that sets the limit.
pub const KNOB: &str = "limits.blobs_bytes";

/// The hash and size of `content`. Blocks as long as it takes; see [`name_in_steps`].
pub fn name(content: &[u8]) -> BlobRef {
    let mut naming = Naming::default();
    naming.add(content);
    naming.name()
}

/// Like [`name`], for the node's own threads: heartbeats and small tasks go on meanwhile.
pub async fn name_in_steps(content: &[u8]) -> BlobRef {
    let mut naming = Naming::default();
    for piece in content.chunks(STEP) {
        naming.add(piece);
        tokio::task::yield_now().await;
    }
    naming.name()
}

/// The hash and size of a content that comes piece by piece.
#[derive(Default)]
pub struct Naming {
    hash: Sha256,
    size: u64,
}

impl Naming {
    pub fn add(&mut self, piece: &[u8]) {
        self.hash.update(piece);
        self.size += piece.len() as u64;
    }

    pub fn name(self) -> BlobRef {
        BlobRef { id: BlobId(self.hash.finalize().into()), size: self.size }
    }
}

/// The blobs on this node.
#[derive(Debug)]
pub struct BlobStore {
    storage: Option<Arc<Storage>>,
    most: u64,
    /// Bytes of the arguments of failed tasks. They do not count towards the limit for new work.
    of_failed: AtomicU64,
    held: Mutex<Held>,
    /// Allows one change at a time. Two uploads of one blob would write the same file, and a removal must not meet an
    /// upload.
    changing: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Held {
    blobs: BTreeMap<BlobId, Entry>,
    bytes: u64,
}

#[derive(Clone, Debug)]
struct Entry {
    size: u64,
    /// `None`: the content is in a file.
    content: Option<Bytes>,
    /// Time of the last upload.
    since: Moment,
    /// A script needs the blob until this time, even if the log does not refer to it. Afterwards it is dropped.
    until: Option<Moment>,
    /// The last entry applied at the last upload. If an earlier entry released the blob, that was about an earlier use.
    applied: LogIndex,
}

impl BlobStore {
    /// Opens the store with the blobs found in `storage`, if there is one.
    pub fn open(storage: Option<Arc<Storage>>, limits: &Limits) -> Result<Self> {
        let mut held = Held::default();
        if let Some(storage) = &storage {
            for BlobRef { id, size } in storage.blobs()? {
                held.bytes += size;
                // It is unknown which uses the remaining log entries refer to, so only the age of the blob counts.
                let (content, since, until) = (None, Moment(0), None);
                let entry = Entry { size, content, since, until, applied: LogIndex::MAX };
                held.blobs.insert(id, entry);
            }
        }
        let (most, changing) = (limits.blobs_bytes, tokio::sync::Mutex::default());
        let of_failed = AtomicU64::new(0);
        Ok(BlobStore { storage, most, of_failed, held: Mutex::new(held), changing })
    }

    // Every change is a single step, so the value is valid even after a panic.
    fn lock(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// True if the contents are as they came. Files may have been changed since.
    pub fn are_in_memory(&self) -> bool {
        self.storage.is_none()
    }

    pub fn holds(&self, id: BlobId) -> bool {
        self.lock().blobs.contains_key(&id)
    }

    /// Sets the number of bytes that belong to failed tasks.
    fn set_of_failed(&self, bytes: u64) {
        self.of_failed.store(bytes, Ordering::Relaxed);
    }

    /// Checks that there is space for a client's arguments. A blob larger than the whole store is refused permanently.
    pub fn check_room(&self, blob: BlobRef) -> Result<()> {
        let held = self.lock();
        self.check(&held, blob, self.most)
    }

    fn check(&self, held: &Held, blob: BlobRef, most: u64) -> Result<()> {
        if blob.size > self.most {
            return Err(Error::PayloadTooLarge {
                what: "a large argument or result".into(),
                size: blob.size as usize,
                limit: self.most as usize,
                knob: KNOB,
            });
        }
        let bytes = held.bytes.saturating_sub(self.of_failed.load(Ordering::Relaxed));
        if held.blobs.contains_key(&blob.id) || bytes + blob.size <= most {
            return Ok(());
        }
        let detail = format!(
            "this voter holds {bytes} bytes of large arguments and results, at most {} fit ({KNOB})",
            self.most
        );
        Err(Error::QueueFull { detail, retry_after: RETRY_AFTER })
    }

    /// Stores `content`, whose hash was checked; durably if there is a data directory. `applied` is the last entry
    /// applied here. `hold` is how long a script needs the blob at least; zero: the blob waits for a task that refers
    /// to it.
    pub async fn put(
        &self,
        now: Moment,
        applied: LogIndex,
        blob: BlobRef,
        content: Bytes,
        hold: Duration,
    ) -> Result<()> {
        let until = (!hold.is_zero()).then(|| now.after(hold));
        let _alone = self.changing.lock().await;
        if self.renew(now, applied, blob.id, hold) {
            return Ok(());
        }
        {
            let held = self.lock();
            self.check(&held, blob, self.most.saturating_add(self.most / FOR_RESULTS))?;
        }
        let content = match &self.storage {
            Some(storage) => storage.write_blob(blob.id, content).await.map(|()| None)?,
            None => Some(content),
        };
        let mut held = self.lock();
        held.bytes += blob.size;
        let entry = Entry { size: blob.size, content, since: now, until, applied };
        held.blobs.insert(blob.id, entry);
        Ok(())
    }

    /// Like [`BlobStore::put`], for a blob that is already here. Returns false if it is not.
    pub fn renew(&self, now: Moment, applied: LogIndex, id: BlobId, hold: Duration) -> bool {
        let mut held = self.lock();
        let Some(entry) = held.blobs.get_mut(&id) else { return false };
        (entry.since, entry.applied) = (now, applied);
        let until = (!hold.is_zero()).then(|| now.after(hold));
        entry.until = until.map(|until| until.max(entry.until.unwrap_or(until)));
        true
    }

    /// The content; `None` if the blob is not here.
    pub async fn get(&self, id: BlobId) -> Result<Option<Bytes>> {
        let Some(entry) = self.lock().blobs.get(&id).cloned() else { return Ok(None) };
        match (entry.content, &self.storage) {
            (Some(content), _) => Ok(Some(content)),
            (None, Some(storage)) => storage.read_blob(id, entry.size).await,
            (None, None) => Ok(None),
        }
    }

    /// Drops blobs that the log released after their last upload, and those that it did not refer to for [`UNCLAIMED`].
    async fn sweep(
        &self,
        now: Moment,
        needed: &BTreeSet<BlobId>,
        freed: &BTreeMap<BlobId, LogIndex>,
    ) {
        let _alone = self.changing.lock().await;
        let mut gone = Vec::new();
        {
            let mut held = self.lock();
            let Held { blobs, bytes } = &mut *held;
            blobs.retain(|id, entry| {
                let age = now.since(entry.since);
                let freed = freed.get(id).is_some_and(|index| *index > entry.applied);
                let over = match entry.until {
                    Some(until) => until <= now,
                    None => age >= UNCLAIMED || (freed && age >= SETTLED),
                };
                let keep = needed.contains(id) || !over;
                if !keep {
                    *bytes -= entry.size;
                    gone.push(*id);
                }
                keep
            });
        }
        if let Some(storage) = &self.storage {
            storage.remove_blobs(gone).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(most: u64) -> BlobStore {
        let limits = Limits { blobs_bytes: most, ..crate::config::Config::default().limits };
        BlobStore::open(None, &limits).unwrap()
    }

    #[tokio::test]
    async fn a_blob_is_found_by_its_content_and_counted_once() {
        let store = store(10);
        let content = Bytes::from_static(b"123456");
        let blob = name(&content);
        assert_eq!(blob.size, 6);
        let large = vec![7; 2 * STEP + 1];
        assert_eq!(name_in_steps(&large).await, name(&large));
        store.put(Moment(1), 0, blob, content.clone(), Duration::ZERO).await.unwrap();
        store.put(Moment(2), 0, blob, content.clone(), Duration::ZERO).await.unwrap();
        assert_eq!(store.get(blob.id).await.unwrap(), Some(content));
        let other = Bytes::from_static(b"12345");
        let error = store.check_room(name(&other)).unwrap_err();
        assert!(error.to_string().contains("limits.blobs_bytes"), "{error}");
        // A result may exceed the limit by a quarter.
        let (result, more) = (Bytes::from_static(b"abcdef"), Bytes::from_static(b"g"));
        store.put(Moment(3), 0, name(&result), result, Duration::ZERO).await.unwrap();
        let error = store.put(Moment(3), 0, name(&more), more, Duration::ZERO).await.unwrap_err();
        assert!(matches!(error, Error::QueueFull { .. }), "{error}");
        let huge = BlobRef { size: 11, ..blob };
        assert!(matches!(store.check_room(huge), Err(Error::PayloadTooLarge { limit: 10, .. })));
        let (none, late) = (BTreeSet::new(), Moment(2).after(UNCLAIMED));
        store.sweep(late, &none, &BTreeMap::new()).await;
        assert!(!store.holds(blob.id), "nobody claimed it");
        store.put(late, 0, name(&other), other, Duration::ZERO).await.unwrap();
    }

    #[tokio::test]
    async fn what_the_log_names_stays_and_what_it_let_go_goes() {
        let store = store(1 << 20);
        let content = Bytes::from_static(b"content");
        let blob = name(&content);
        let named = BTreeSet::from([blob.id]);
        let freed = BTreeMap::from([(blob.id, 7)]);
        store.put(Moment(0), 5, blob, content.clone(), Duration::ZERO).await.unwrap();
        store.sweep(Moment(1).after(UNCLAIMED), &named, &freed).await;
        assert!(store.holds(blob.id), "somebody names it again");
        // Uploaded again for another task, which is on its way.
        store.put(Moment(2), 9, blob, content.clone(), Duration::ZERO).await.unwrap();
        let later = Moment(2).after(SETTLED);
        store.sweep(later, &BTreeSet::new(), &freed).await;
        assert!(store.holds(blob.id));
        let freed = BTreeMap::from([(blob.id, 12)]);
        store.sweep(Moment(3), &BTreeSet::new(), &freed).await;
        assert!(store.holds(blob.id), "it may have been an earlier use");
        store.sweep(later, &BTreeSet::new(), &freed).await;
        assert!(!store.holds(blob.id));
    }
}
