//! Uploads large arguments to the cluster and downloads large results.

use super::{Client, Shared};
use crate::clock::Clock;
use crate::content::naming::{Naming, name};
use crate::content::region::{LEAST, Region};
use crate::external::ExternalStore;
use crate::net::blob_calls::BlobPeer;
use crate::net::value_transport::{Put, Receipt, Transfer, TransferError};
use crate::platform::lock;
use crate::platform::measurements::usable_memory;
use bytes::Bytes;
use futures::FutureExt;
use hustings_core::client::{DownloadId, Event, stopped};
use hustings_core::error::{Error, Result};
use hustings_core::ids::{BlobRef, NodeId, TaskId};
use hustings_core::values::Lease;
use hustings_core::values::capacity::SMALL_INPUT_BYTES;
use hustings_core::values::uploads::{Denial, Purpose};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Maximum number of concurrent downloads of results.
pub(super) const FETCHED_AT_ONCE: usize = 4;
/// How long an upload looks for a leader, and the pause between rounds over the nodes.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
const ROUND: Duration = Duration::from_millis(100);
/// The same if the upload can be left for later.
const SHORT_PATIENCE: Duration = Duration::from_secs(1);
/// How long an upload waits for the room that other transfers take.
const BUSY_PATIENCE: Duration = Duration::from_secs(10);
/// When a client may try again if the store is full.
const RETRY_AFTER: Duration = Duration::from_millis(100);
static NO_CLUSTER: Bytes = Bytes::new();

/// The cluster's external store, which is opened at its first use.
#[derive(Default)]
pub(super) struct StoreAccess {
    pub(super) url: OnceLock<String>,
    opened: OnceLock<Option<ExternalStore>>,
    has_warned: AtomicBool,
}

impl StoreAccess {
    fn get(&self) -> Option<&ExternalStore> {
        let url = self.url.get()?;
        self.opened.get_or_init(|| ExternalStore::for_script(url)).as_ref()
    }
}

/// A large value with its id.
#[derive(Clone, Debug)]
pub struct Upload {
    pub blob: BlobRef,
    pub content: Bytes,
}

impl Upload {
    /// Hashes `content`, and copies it to shared memory if `is_shared`. That blocks, so it is not for the threads that
    /// carry a client's other tasks.
    pub fn new(content: Bytes, is_shared: bool) -> Self {
        Upload::named(name(&content), content, is_shared)
    }

    fn named(blob: BlobRef, content: Bytes, is_shared: bool) -> Self {
        let region = is_shared.then(|| Region::make(blob, [&*content]).ok()).flatten();
        Upload { blob, content: region.map_or(content, |region| region.content()) }
    }
}

impl Client {
    /// Downloads a large value of `task`. Waits as long as there is no quorum.
    pub async fn get_blob(&self, blob: BlobRef, task: TaskId) -> Result<Bytes> {
        fetch(&self.shared, blob, &task.to_string()).await
    }

    /// Prepares an upload; see [`Upload::new`].
    ///
    /// `is_single`: nothing compares its id, so it needs a hash only if an equal value came before.
    pub fn prepare_blob(&self, content: Bytes, is_single: bool) -> Upload {
        let is_shared = content.len() > LEAST && self.shared.peers.are_near();
        if is_single && is_shared {
            let mut naming = Naming::unique();
            naming.add(&content);
            let blob = naming.name();
            if lock(&self.shared.recent_values).insert(blob.id) {
                return Upload::named(blob, content, true);
            }
        }
        Upload::new(content, is_shared)
    }

    /// Uploads a value for the next request that refers to it. Without a leader that is left for later, when the
    /// cluster asks for the value, so that a large task is queued like a small one.
    pub async fn put_blob(&self, upload: &Upload, purpose: Purpose, lease: Lease) -> Result<()> {
        self.check_open()?;
        // A frozen node takes an upload and never answers. The client's streams notice that much sooner.
        let node = self.connected_to();
        let has_leader =
            || node.is_some() && self.connected_to() == node && self.leaderless().is_none();
        let outage = async {
            while has_leader() {
                tokio::time::sleep(ROUND).await;
            }
        };
        let uploaded = tokio::select! { biased;
            () = outage => Ok(()),
            uploaded = self.shared.upload(upload, (purpose, lease), SHORT_PATIENCE) => uploaded,
        };
        match uploaded {
            Err(Error::NoQuorum { .. }) => Ok(()),
            uploaded => uploaded,
        }
    }

    /// Arguments and results up to this size in bytes travel in the log.
    pub fn payload_limit(&self) -> usize {
        self.shared.payload_limit.load(Ordering::Relaxed)
    }
}

impl Shared {
    pub(super) fn blob_peer<'a>(&'a self, address: &'a str) -> BlobPeer<'a> {
        BlobPeer { dialler: &self.peers.dialler, address, cluster: &NO_CLUSTER, node: NodeId(0) }
    }

    /// Sends a value to the external store if this process reaches it, and else to the node.
    async fn put(
        &self,
        address: &str,
        Upload { blob, content }: &Upload,
        (purpose, lease): (Purpose, Lease),
    ) -> Transfer<Receipt> {
        let peer = self.blob_peer(address);
        let ask = |request| peer.use_store(*blob, request).boxed();
        if let Some(store) = self.store.get()
            && let Some(answer) =
                store.upload(&ask, (*blob, content), (purpose, lease)).boxed().await
        {
            return answer;
        }
        peer.put(*blob, Some(content.clone()), Put::Upload(purpose, lease)).await
    }

    async fn get(&self, address: &str, blob: BlobRef) -> Transfer<Bytes> {
        let peer = self.blob_peer(address);
        let ask = |request| peer.use_store(blob, request).boxed();
        if let Some(store) = self.store.get()
            && let Some(content) = store.download(&ask, blob).boxed().await
        {
            return Ok(content);
        }
        peer.get(blob).await
    }

    fn warn_of_store(&self, problem: &str) {
        if !self.store.has_warned.swap(true, Ordering::Relaxed) {
            self.on_warning
                .get()
                .into_iter()
                .for_each(|warn| warn(format!("large values wait, since {problem}")));
        }
    }

    /// Uploads a value until the cluster keeps it. Waits while other transfers take the room, and for `patience`
    /// while there is no leader.
    pub(super) async fn upload(
        &self,
        upload: &Upload,
        (purpose, lease): (Purpose, Lease),
        patience: Duration,
    ) -> Result<()> {
        let Upload { blob, content } = upload;
        let (clock, mut problem) = (Clock::start(), String::new());
        let began = clock.now();
        let mut answered = began;
        while !self.closing.is_closed() {
            for address in self.peers.candidates() {
                let sent = self.put(&address, upload, (purpose, lease)).boxed();
                match self.peers.transfer(&address, sent).await {
                    Ok(_) => return Ok(()),
                    Err(TransferError::Denied(Denial::TooLarge { limit, setting })) => {
                        let (what, size) = ("a value of the call".to_owned(), content.len());
                        return Err(Error::PayloadTooLarge {
                            what,
                            size,
                            limit: limit as usize,
                            setting,
                        });
                    }
                    Err(TransferError::Denied(Denial::Full(detail))) => {
                        return Err(Error::QueueFull { detail, retry_after: RETRY_AFTER });
                    }
                    Err(TransferError::Denied(Denial::Busy))
                        if clock.now().since(began) > BUSY_PATIENCE =>
                    {
                        let detail = format!(
                            "no room for {} bytes: results that are being downloaded and other uploads \
                             fill the store (limits.blobs_bytes)",
                            blob.size
                        );
                        return Err(Error::QueueFull { detail, retry_after: RETRY_AFTER });
                    }
                    Err(TransferError::Denied(Denial::Busy)) => {
                        answered = clock.now().after(ROUND);
                        break;
                    }
                    Err(TransferError::Unavailable(text) | TransferError::NoMemory(text)) => {
                        problem = text
                    }
                    Err(TransferError::StoreDown(text)) => {
                        self.warn_of_store(&text);
                        problem = text;
                        break;
                    }
                    Err(_) => problem = format!("{address} did not take it"),
                }
            }
            self.peers.dialler.check_expiry()?;
            if clock.now() >= answered.after(patience) {
                return Err(Error::NoQuorum {
                    detail: format!("waited for the arguments; {problem}"),
                });
            }
            tokio::time::sleep(ROUND).await;
        }
        Err(stopped())
    }
}

/// Downloads a large result for the handles that wait for it.
pub(super) async fn download(shared: Arc<Shared>, id: DownloadId, blob: BlobRef) {
    let task = id.task.to_string();
    let content = match fetch(&shared, blob, &task).await {
        Err(Error::Stopped { .. }) => Err(Error::NotDownloaded { task }),
        content => content,
    };
    shared.handle(Event::Downloaded { id, content });
}

/// Downloads the result of `task`. An outage is waited out, as it is for an outcome that has not come yet.
async fn fetch(shared: &Arc<Shared>, blob: BlobRef, task: &str) -> Result<Bytes> {
    let no_memory = || Error::NoMemory { task: task.into(), size: blob.size };
    // Shared memory is not refused beyond the limit of a container: the kernel kills the process instead.
    if blob.size > SMALL_INPUT_BYTES && (1..blob.size).contains(&usable_memory()) {
        return Err(no_memory());
    }
    let fetch = async {
        let (_room, clock) = (shared.fetching.acquire().await, Clock::start());
        let mut doubted = clock.now();
        loop {
            for address in shared.peers.candidates() {
                match shared.peers.transfer(&address, shared.get(&address, blob).boxed()).await {
                    Ok(content) => return Ok(content),
                    Err(TransferError::Unlisted) => {
                        return Err(Error::TaskNotFound { task: task.into() });
                    }
                    Err(TransferError::Lost) => return Err(Error::ValueLost { task: task.into() }),
                    Err(TransferError::NoMemory(_)) => return Err(no_memory()),
                    Err(TransferError::NotHere) => {}
                    Err(TransferError::StoreDown(text)) => {
                        shared.warn_of_store(&text);
                        doubted = clock.now();
                    }
                    Err(_) => doubted = clock.now(),
                }
            }
            shared.peers.dialler.check_expiry()?;
            // No node has had the value for long, so the leader's verdict need not be awaited.
            if clock.now().since(doubted) > PATIENCE {
                return Err(Error::ValueLost { task: task.into() });
            }
            tokio::time::sleep(ROUND).await;
        }
    };
    tokio::select! { biased;
        _ = shared.closing.acquire() => Err(stopped()),
        fetched = fetch => fetched,
    }
}
