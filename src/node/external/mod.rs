//! The external store of large values, as one node or script sees it.
//! [`hustings_core::values::external`] has the rules.
//!
//! The leader writes a *marker* beside the objects of its cluster. A process that does not find the marker has another
//! folder or server under that name, so it writes nothing there, and a missing object says nothing to it.

mod backend;
mod folder;
pub mod objects;
mod s3;

use crate::clock::Clock;
use crate::net::value_transport::{Receipt, StoreAnswer, StoreRequest, Transfer, TransferError};
use crate::platform::lock;
use crate::platform::random::random_u64;
use backend::Backend;
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use hustings_core::MonotonicTime;
use hustings_core::error::{Error, Result};
use hustings_core::ids::{BlobRef, ClusterId};
use hustings_core::values::Lease;
use hustings_core::values::external::{Object, StoreUrl};
use hustings_core::values::uploads::Purpose;
use objects::{Objects, Pending, StoreError};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Longest wait for a request without content.
const QUESTION: Duration = Duration::from_secs(8);
/// How long a marker that was found is relied on, and how long a failed transfer is reported.
const REMEMBERED: Duration = Duration::from_secs(5);
/// Pause after a failure. After a slow one it is this many times longer than the request took.
const PAUSE: Duration = Duration::from_millis(500);
const SLOW_PAUSE: u32 = 20;
/// A writer tells the leader this often that it is still there.
pub(crate) const CONTINUE_EVERY: Duration = Duration::from_secs(3);
pub(crate) const REQUESTS_AT_ONCE: usize = 16;

/// Passes a request about one value to the leader.
pub(crate) type Ask<'a> = &'a (dyn Fn(StoreRequest) -> BoxFuture<'a, StoreAnswer> + Sync);

pub struct ExternalStore {
    url: String,
    pub(crate) objects: Arc<dyn Objects>,
    clock: Clock,
    health: Mutex<Health>,
}

#[derive(Default)]
struct Health {
    /// Why the marker was not found last time, and until when that result holds.
    marker: (Option<String>, MonotonicTime),
    seen_markers: BTreeSet<ClusterId>,
    /// The clusters whose marker the store has denied at the last request.
    missing_markers: BTreeSet<ClusterId>,
    /// The last failed transfer, and until when it is reported.
    failure: (String, MonotonicTime),
}

impl ExternalStore {
    pub fn new(url: &str, objects: Arc<dyn Objects>, clock: Clock) -> Self {
        ExternalStore { url: url.to_owned(), objects, clock, health: Mutex::default() }
    }

    fn open(url: &str) -> Result<Self> {
        let backend = Backend::open(StoreUrl::parse(url)?).map_err(|error| unusable(url, error))?;
        Ok(ExternalStore::new(url, Arc::new(backend), Clock::start()))
    }

    /// Opens the store of a node, and tries it. A node that `has_run` starts during an outage too, since the majority
    /// may need it.
    pub(crate) async fn for_node(url: &str, has_run: bool) -> Result<Self> {
        let (store, name) = (ExternalStore::open(url)?, format!("check-{:016x}", random_u64()));
        let tried = async {
            store.briefly(store.objects.write(name.clone(), Bytes::new())).await?;
            let found = store.briefly(store.objects.size(name.clone())).await;
            found.and(store.briefly(store.objects.delete(name)).await)
        };
        let problem = match tried.await {
            Ok(()) => return Ok(store),
            Err(error @ (StoreError::Failed(_) | StoreError::Missing(_))) if has_run => {
                store.fail(error);
                return Ok(store);
            }
            Err(error) if says_full(&error.to_string()) => error.to_string(),
            Err(error) if lacks_credentials(url) => {
                format!("{error}; unless the machine has a role, {}", s3::HOW_TO_LOG_IN)
            }
            Err(StoreError::Failed(error)) if url.starts_with("s3:") && !s3::has_remedy(&error) => {
                let advice =
                    "check AWS_ENDPOINT_URL (https://HOST:PORT) and the other variables AWS_*";
                format!("{error}; {advice}")
            }
            Err(error) => error.to_string(),
        };
        Err(unusable(url, problem))
    }

    /// Opens the store that a cluster names. A script asks no cloud service for credentials, since it has not chosen
    /// the store.
    pub(crate) fn for_script(url: &str) -> Option<Self> {
        (!lacks_credentials(url)).then(|| ExternalStore::open(url).ok()).flatten()
    }

    /// Why the store cannot be used; empty: it can.
    pub(crate) fn problem(&self) -> String {
        let Health { marker, failure, .. } = &*lock(&self.health);
        let failure = (self.clock.now() < failure.1).then_some(&failure.0);
        marker.0.as_ref().or(failure).cloned().unwrap_or_default()
    }

    /// Writes the marker, unless this process has ever found it: then the store has gone, and may come back.
    pub(crate) async fn claim(&self, cluster: ClusterId) -> Transfer<()> {
        if lock(&self.health).seen_markers.contains(&cluster) {
            return Ok(());
        }
        let written = match self.briefly(self.objects.create(cluster.to_string())).await {
            Ok(()) => self.briefly(self.objects.write(marker(cluster), Bytes::new())).await,
            failed => failed,
        };
        // A full store may have the marker of an earlier leader.
        self.find_marker(cluster)
            .await
            .map_err(|missing| written.map_or_else(|error| self.fail(error), |()| missing))
    }

    /// Writes the marker anew, into a store that is known to be the cluster's.
    pub(crate) async fn rewrite_marker(&self, cluster: ClusterId) {
        let written = self.briefly(self.objects.write(marker(cluster), Bytes::new())).await;
        // A full store may refuse the write and keep the earlier marker.
        if let (Err(error), Err(_)) = (written, self.find_marker(cluster).await) {
            self.fail(error);
        }
    }

    pub(crate) fn lacks_marker(&self, cluster: ClusterId) -> bool {
        lock(&self.health).missing_markers.contains(&cluster)
    }

    pub(crate) async fn find_marker(&self, cluster: ClusterId) -> Transfer<()> {
        let (began, name) = (self.clock.now(), marker(cluster));
        let found = self.briefly(self.objects.size(name.clone())).await;
        let is_missing = matches!(found, Err(StoreError::Missing(_)));
        let problem = found.err().map(|error| match error {
            StoreError::Missing(_) => format!(
                "the external store {} lacks {name}: it is not mounted, was emptied, or is not that of the other \
                 nodes. If its values are gone for good, create that file, empty",
                self.url
            ),
            error => self.sentence(error),
        });
        let (now, mut health) = (self.clock.now(), lock(&self.health));
        let holds =
            if problem.is_some() { PAUSE + now.since(began) * SLOW_PAUSE } else { REMEMBERED };
        health.seen_markers.extend(problem.is_none().then_some(cluster));
        health.missing_markers.remove(&cluster);
        health.missing_markers.extend(is_missing.then_some(cluster));
        health.marker = (problem.clone(), now.after(holds));
        problem.map_or(Ok(()), |text| Err(TransferError::StoreDown(text)))
    }

    /// Like [`ExternalStore::find_marker`], but a recent result counts.
    pub(crate) async fn check(&self, cluster: ClusterId) -> Transfer<()> {
        match self.recent_check() {
            Some(result) => result,
            None => self.find_marker(cluster).await,
        }
    }

    fn recent_check(&self) -> Option<Transfer<()>> {
        let (problem, until) = lock(&self.health).marker.clone();
        (self.clock.now() < until)
            .then(|| problem.map_or(Ok(()), |text| Err(TransferError::StoreDown(text))))
    }

    pub(crate) async fn write(
        &self,
        blob: BlobRef,
        object: Object,
        content: Bytes,
    ) -> Transfer<()> {
        self.check(object.cluster).await?;
        let written = self.objects.write(object.name(blob.id), content).await;
        let written = written.map_err(|error| self.fail(error));
        if written.is_err() {
            // Each attempt sends the whole value to a store that may be full.
            self.clock.sleep(PAUSE).await;
        }
        written
    }

    /// [`TransferError::NotHere`]: the store is there, and the object is missing or damaged.
    pub(crate) async fn read(&self, blob: BlobRef, object: Object) -> Transfer<Bytes> {
        self.check(object.cluster).await?;
        let mut read = self.objects.read(object.name(blob.id), blob).await;
        if let Err(StoreError::Missing(_)) = read {
            // The store may have come back just before its marker is found, or go just afterwards.
            self.find_marker(object.cluster).await?;
            read = self.objects.read(object.name(blob.id), blob).await;
            self.find_marker(object.cluster).await?;
        }
        read.map_err(|error| match error {
            StoreError::Missing(_) => TransferError::NotHere,
            error => self.fail(error),
        })
    }

    /// True if the object is beside the marker.
    pub(crate) async fn has(&self, blob: BlobRef, object: Object) -> Transfer<bool> {
        let size = self.briefly(self.objects.size(object.name(blob.id)));
        let (size, marker) = futures::join!(size, self.find_marker(object.cluster));
        match marker.map(|()| size)? {
            Ok(size) => Ok(size == blob.size),
            Err(StoreError::Missing(_)) => Ok(false),
            Err(error) => Err(self.fail(error)),
        }
    }

    /// Writes a value and has the leader list it. `None`: the value must be sent to a node.
    pub(crate) async fn upload(
        &self,
        ask: Ask<'_>,
        (blob, content): (BlobRef, &Bytes),
        (purpose, lease): (Purpose, Lease),
    ) -> Option<Transfer<Receipt>> {
        let upload = async {
            self.recent_check().transpose()?;
            let Some(object) = ask(StoreRequest::Begin(purpose, lease)).await? else {
                return Ok(());
            };
            let keep_open = async {
                loop {
                    self.clock.sleep(CONTINUE_EVERY).await;
                    // The last request tells whether the upload still counts.
                    let _ = ask(StoreRequest::Continue(object.stamp)).await;
                }
            };
            let written = tokio::select! {
                biased;
                written = self.write(blob, object, content.clone()) => written,
                never = keep_open => never,
            };
            // An object whose write has failed may be visible without being durable.
            let last = if written.is_ok() { StoreRequest::Finish } else { StoreRequest::Abort };
            written.and(ask(last(object.stamp)).await.map(drop))
        };
        match upload.await {
            Ok(()) => Some(Ok(Receipt { holders: 1, is_listed: true })),
            Err(denied @ TransferError::Denied(_)) => Some(Err(denied)),
            Err(_) => None,
        }
    }

    /// `None`: the value must be fetched from a node.
    pub(crate) async fn download(&self, ask: Ask<'_>, blob: BlobRef) -> Option<Bytes> {
        self.recent_check().transpose().ok()?;
        self.read(blob, ask(StoreRequest::Locate).await.ok()??).await.ok()
    }

    /// Notes a failure for the status.
    pub(crate) fn fail(&self, error: StoreError) -> TransferError {
        let text = self.sentence(error);
        lock(&self.health).failure = (text.clone(), self.clock.now().after(REMEMBERED));
        TransferError::StoreDown(text)
    }

    fn sentence(&self, error: StoreError) -> String {
        let remedy = if says_full(&error.to_string()) {
            "; make room, or set limits.blobs_bytes below its size"
        } else {
            ""
        };
        format!("the external store {} fails: {error}{remedy}", self.url)
    }

    async fn briefly<T>(&self, request: Pending<T>) -> std::result::Result<T, StoreError> {
        let answer = tokio::time::timeout(self.clock.stretch(QUESTION), request).await;
        answer.unwrap_or_else(|_| Err(StoreError::Failed(format!("no answer within {QUESTION:?}"))))
    }
}

/// Deletes the objects of a cluster whose log is gone. `as_node`: a node has used the store with this machine and
/// environment, so the machine's role may be asked for. `limit`: the longest time for all of it.
pub async fn erase(
    url: String,
    cluster: ClusterId,
    as_node: bool,
    limit: Option<Duration>,
) -> Result<()> {
    if !as_node && lacks_credentials(&url) {
        return Err(unusable(&url, "there are no credentials"));
    }
    let store = ExternalStore::open(&url)?;
    let erased = async {
        store.briefly(store.objects.size(marker(cluster))).await?;
        let mut names = store.objects.list(cluster.to_string()).await?;
        names.retain(|name| Object::parse(name).is_some());
        for some in names.chunks(REQUESTS_AT_ONCE) {
            let deleted =
                join_all(some.iter().map(|name| store.objects.delete(name.clone()))).await;
            deleted.into_iter().try_for_each(|result| result)?;
        }
        // It goes last, so that another process can finish the work.
        store.briefly(store.objects.delete(marker(cluster))).await
    };
    let limit = limit.unwrap_or(Duration::MAX);
    let late = |_| Err(StoreError::Failed(format!("the deletion did not end within {limit:?}")));
    let erased = tokio::time::timeout(limit, erased).await.unwrap_or_else(late);
    erased.map_err(|error| unusable(&url, error))
}

/// File systems and servers have no common code for it.
pub(crate) fn says_full(problem: &str) -> bool {
    let words = ["no space", "not enough space", "quota", "insufficient storage"];
    let cause = problem.rsplit(" fails: ").next().unwrap_or(problem).to_lowercase();
    words.iter().any(|words| cause.contains(words))
}

fn marker(cluster: ClusterId) -> String {
    format!("{cluster}/marker")
}

fn lacks_credentials(url: &str) -> bool {
    matches!(StoreUrl::parse(url), Ok(StoreUrl::S3 { .. })) && !s3::has_credentials()
}

fn unusable(url: &str, problem: impl std::fmt::Display) -> Error {
    Error::config("external_store", format!("{url} cannot be used: {problem}"))
}
