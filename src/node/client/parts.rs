//! Large parts of arguments that many tasks share. They are uploaded once, and the cluster caches them while the script
//! uses them. If it drops one all the same, the next task that needs it uploads it again.

use super::blobs::Upload;
use super::{Client, Shared};
use crate::platform::lock;
use hustings_core::error::Result;
use hustings_core::ids::BlobRef;
use hustings_core::values::Lease;
use hustings_core::values::uploads::Purpose;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// The cluster caches a part for 15 minutes after its last use, which matters if the script is killed.
const CACHED: Lease = Lease { claim_ms: 0, cache_ms: 900_000 };
/// It caches data files for two days, also after the script's end, since the next run usually has the same.
const FILES: Lease = Lease { claim_ms: 0, cache_ms: 2 * 24 * 3_600_000 };
/// Parts that are dropped within this time share a message.
const GATHER: Duration = Duration::from_millis(100);
/// Parts in one message.
const PER_MESSAGE: usize = 4_096;

/// An uploaded part.
#[derive(Debug)]
pub struct SharedPart {
    pub upload: Upload,
    pub(super) lease: Lease,
    owner: Weak<Parts>,
}

/// The shared parts of one client.
#[derive(Debug, Default)]
pub(super) struct Parts {
    /// Number of [`SharedPart`]s for each value. The cluster has not been told of those with none.
    uses: Mutex<BTreeMap<BlobRef, usize>>,
    dropped: Notify,
}

impl SharedPart {
    /// A part that no cluster caches.
    pub fn local(upload: Upload) -> Arc<Self> {
        Arc::new(SharedPart { upload, lease: CACHED, owner: Weak::new() })
    }

    /// A part with data files. It stays cached when it is dropped.
    pub fn of_files(upload: Upload) -> Arc<Self> {
        Arc::new(SharedPart { upload, lease: FILES, owner: Weak::new() })
    }
}

impl Drop for SharedPart {
    fn drop(&mut self) {
        let Some(parts) = self.owner.upgrade() else { return };
        if let Some(count) = lock(&parts.uses).get_mut(&self.upload.blob) {
            *count = count.saturating_sub(1);
        }
        parts.dropped.notify_one();
    }
}

impl Client {
    /// Uploads a part to a majority of the voters.
    pub async fn share(&self, upload: Upload) -> Result<Arc<SharedPart>> {
        self.put_blob(&upload, Purpose::Argument, CACHED).await?;
        *lock(&self.shared.parts.uses).entry(upload.blob).or_default() += 1;
        Ok(Arc::new(SharedPart {
            upload,
            lease: CACHED,
            owner: Arc::downgrade(&self.shared.parts),
        }))
    }

    /// Uploads a part before its first task, unless the cluster has it.
    pub async fn put_part(&self, part: &SharedPart) -> Result<()> {
        self.put_blob(&part.upload, Purpose::Argument, part.lease).await
    }
}

/// Tells the cluster which parts it need not cache any more, until the client closes; then that holds for all of them.
pub(super) async fn uncache_dropped(shared: Arc<Shared>) {
    loop {
        let dropped = async {
            shared.parts.dropped.notified().await;
            tokio::time::sleep(GATHER).await;
        };
        let is_closed = tokio::select! { biased;
            _ = shared.closing.acquire() => true,
            () = dropped => false,
        };
        let is_unused = |_: &BlobRef, count: &mut usize| is_closed || *count == 0;
        let unused: Vec<BlobRef> =
            lock(&shared.parts.uses).extract_if(.., is_unused).map(|(blob, _)| blob).collect();
        if let Some(address) = shared.peers.candidates().first() {
            for some in unused.chunks(PER_MESSAGE) {
                // If this fails, the parts stay cached until their time is over or the room is needed.
                let _ = shared.blob_peer(address).uncache(some).await;
            }
        }
        if is_closed {
            return;
        }
    }
}
