//! Uploads large arguments to the cluster and downloads large results.

use super::exchange::{Fetch, settle_all};
use super::handle::Settled;
use super::{Client, Shared};
use crate::core::ids::BlobRef;
use crate::core::tasks::command::{Outcome, Payload};
use crate::error::{Error, Result};
use crate::node::blobs::region::{LEAST, OpenRegion, Region};
use crate::node::blobs::{KNOB, name};
use crate::node::clock::Clock;
use crate::node::rpc::blob_calls;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tonic::{Code, Status};

/// Arguments up to this size in bytes are stored in the log: the default of `limits.payload_bytes`.
pub const INLINE: usize = 64 << 10;
/// The highest possible value of `limits.blob_bytes`.
pub const MAX_BLOB: usize = 1 << 30;
/// Maximum number of concurrent downloads of results.
pub(super) const FETCHED_AT_ONCE: usize = 4;
/// How long the client looks for a voter that accepts or has a blob, and the pause between rounds.
const PATIENCE: Duration = Duration::from_secs(30);
const ROUND: Duration = Duration::from_millis(100);

/// A blob that is ready for [`Client::put_blob`].
pub struct Upload {
    blob: BlobRef,
    pub(super) content: Bytes,
    /// Voters on this machine read the content from here.
    _region: Option<OpenRegion>,
}

impl Client {
    /// Downloads a large result.
    pub async fn get_blob(&self, blob: BlobRef) -> Result<Bytes> {
        fetch(&self.shared, blob).await
    }

    /// Hashes and copies `content`. That blocks, so it is not for the threads that carry this client's other tasks.
    pub fn prepare_blob(&self, content: Bytes) -> Result<Upload> {
        if content.len() > MAX_BLOB {
            return Err(too_large("the arguments", content.len(), MAX_BLOB, "limits.blob_bytes"));
        }
        let blob = name(&content);
        let is_shared = content.len() > LEAST && self.shared.peers.are_near();
        let _region = is_shared.then(|| Region::share(blob, &content)).flatten();
        Ok(Upload { blob, content, _region })
    }

    /// Uploads a blob to a majority of the voters. Afterwards tasks may refer to it.
    pub async fn put_blob(&self, upload: &Upload) -> Result<BlobRef> {
        self.check_open()?;
        self.shared.bring(upload.blob, upload.content.clone(), 0).await?;
        Ok(upload.blob)
    }
}

impl Shared {
    /// Uploads a blob to a majority of the voters, which keep it for at least `hold_s` seconds.
    pub(super) async fn bring(&self, blob: BlobRef, content: Bytes, hold_s: u32) -> Result<()> {
        let put = |address: String| {
            let (content, dialler) = (content.clone(), self.peers.dialler());
            let (nobody, how) = (Bytes::new(), (true, hold_s));
            async move { blob_calls::put(dialler, &address, nobody, blob, content, how).await }
        };
        try_all(self, "the arguments", content.len(), put).await.map(drop)
    }
}

/// Tries all nodes in turn until one succeeds. A permanent refusal is returned at once.
async fn try_all<T, F>(
    shared: &Shared,
    what: &str,
    size: usize,
    call: impl Fn(String) -> F,
) -> Result<T>
where
    F: Future<Output = Result<T, Status>>,
{
    let clock = Clock::start();
    let mut problem = String::new();
    loop {
        for address in shared.peers.candidates() {
            match call(address.clone()).await {
                Ok(done) => return Ok(done),
                Err(status) if status.code() == Code::OutOfRange => {
                    let limit = status.details().try_into().map_or(0, u64::from_be_bytes);
                    let knob = [KNOB, "limits.blob_bytes"].into_iter();
                    let knob = knob.min_by_key(|knob| !status.message().contains(knob));
                    return Err(too_large(what, size, limit as usize, knob.unwrap_or(KNOB)));
                }
                Err(status) if status.code() == Code::ResourceExhausted => {
                    let detail = format!("{address}: {}", status.message());
                    return Err(Error::QueueFull { detail, retry_after: Duration::from_secs(1) });
                }
                Err(status) => problem = format!("{address}: {}", status.message()),
            }
        }
        if clock.now().since(crate::node::clock::START) > PATIENCE {
            return Err(Error::NoQuorum { detail: format!("waited for {what}; {problem}") });
        }
        tokio::time::sleep(ROUND).await;
    }
}

fn too_large(what: &str, size: usize, limit: usize, knob: &'static str) -> Error {
    Error::PayloadTooLarge { what: what.to_owned(), size, limit, knob }
}

/// Downloads a large result and settles the handles that wait for it.
pub(super) async fn fetch_and_settle(shared: Arc<Shared>, wanted: Fetch) {
    let Fetch { blob, codec, attempts, node, output, handles } = wanted;
    let (count, fetched) = (handles.len(), fetch(&shared, blob).await);
    let settled = || match &fetched {
        Ok(body) => {
            let outcome = Outcome::Value(Payload::inline(codec, body.clone()));
            Settled::Outcome { outcome, attempts, node, output: output.clone() }
        }
        Err(error) => Settled::Failed(error.clone()),
    };
    settle_all(handles.into_iter().map(|handle| (handle, settled())).collect());
    shared.fetches.fetch_sub(count, Ordering::AcqRel);
}

async fn fetch(shared: &Arc<Shared>, blob: BlobRef) -> Result<Bytes> {
    let get = |address: String| async move {
        blob_calls::get(shared.peers.dialler(), &address, Bytes::new(), blob).await
    };
    let fetch = async {
        let _room = shared.fetching.acquire().await;
        try_all(shared, "a large result", blob.size as usize, get).await
    };
    tokio::select! { biased;
        _ = shared.closing.acquire() => Err(Error::Stopped { what: "client".into() }),
        fetched = fetch => fetched,
    }
}
