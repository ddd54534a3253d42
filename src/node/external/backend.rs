//! Reads and writes objects in a folder or in S3, by `object_store`.

use super::objects::{Objects, Pending, StoreError};
use super::s3;
use crate::content::collector::{CollectError, Collector, PIECE};
use crate::platform::spawn_on;
use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use hustings_core::ids::BlobRef;
use hustings_core::values::external::StoreUrl;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{GetResultPayload, ObjectStore, ObjectStoreExt};
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};

/// Bytes of one request to S3, unless a value would need more than [`MAX_PARTS`].
const PART: usize = 8 << 20;
const MAX_PARTS: usize = 10_000;
const PARTS_AT_ONCE: usize = 4;
/// A request may take this long, plus the time for its bytes at [`SLOWEST`] bytes a second.
const SILENCE: Duration = Duration::from_secs(30);
const SLOWEST: u64 = 64 << 10;
/// Threads that may wait for files.
const MAX_THREADS: usize = 64;

type Result<T> = std::result::Result<T, StoreError>;

pub(super) struct Backend {
    root: Arc<Root>,
    /// A runtime of its own, so that neither a hung mount nor the signing of requests delays the log or heartbeats.
    runtime: Option<Runtime>,
    handle: Handle,
}

struct Root {
    store: Box<dyn ObjectStore>,
    prefix: Path,
    folder: Option<PathBuf>,
}

impl Backend {
    pub(super) fn open(url: StoreUrl<'_>) -> Result<Self> {
        let (store, prefix, folder): (Box<dyn ObjectStore>, _, _) = match url {
            StoreUrl::Folder(path) => {
                let files = LocalFileSystem::new().with_fsync(true);
                (Box::new(files), Path::from_absolute_path(path), Some(path.into()))
            }
            StoreUrl::S3 { bucket, prefix } => {
                (Box::new(s3::connect(bucket)?), Path::parse(prefix), None)
            }
        };
        let prefix = prefix.map_err(|error| StoreError::Refused(error.to_string()))?;
        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .max_blocking_threads(MAX_THREADS)
            .thread_name("hustings-store")
            .enable_all()
            .build()?;
        let (root, handle) = (Arc::new(Root { store, prefix, folder }), runtime.handle().clone());
        Ok(Backend { root, runtime: Some(runtime), handle })
    }

    /// The work goes on if its caller gives up, so that an upload in parts is completed or aborted.
    fn run<T: Send + 'static, F>(&self, work: impl FnOnce(Arc<Root>) -> F) -> Pending<T>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        // The library panics at an endpoint or a key that cannot be part of a request.
        let invalid = |_| Err(StoreError::Refused("a variable AWS_* is malformed".to_owned()));
        let running = spawn_on(&self.handle, work(self.root.clone()));
        running.map(move |ended| ended.unwrap_or_else(invalid)).boxed()
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl Objects for Backend {
    fn write(&self, name: String, content: Bytes) -> Pending<()> {
        self.run(|root| async move {
            if let Some(folder) = root.folder.clone() {
                // The library would create the folder of a file system that is not mounted.
                blocking(0, move || Ok(folder.metadata()?)).await?;
            } else if content.len() > PART {
                return root.write_in_parts(&name, content).await;
            }
            within(content.len() as u64, root.store.put(&root.path(&name), content.into()))
                .await??;
            Ok(())
        })
    }

    fn read(&self, name: String, blob: BlobRef) -> Pending<Bytes> {
        self.run(|root| async move {
            let found = within(0, root.store.get(&root.path(&name))).await??;
            let mut collector = Collector::new(blob);
            match found.payload {
                GetResultPayload::File(mut file, _) => {
                    let mut piece = vec![0; PIECE];
                    let read = move || loop {
                        match file.read(&mut piece)? {
                            0 => return Ok(collector.finish()?),
                            count => collector.add(&piece[..count])?,
                        }
                    };
                    blocking(blob.size, read).await
                }
                GetResultPayload::Stream(mut pieces) => {
                    while let Some(piece) = within(0, pieces.next()).await? {
                        collector.add(&piece?)?;
                    }
                    Ok(collector.finish()?)
                }
            }
        })
    }

    fn size(&self, name: String) -> Pending<u64> {
        self.run(
            |root| async move { Ok(within(0, root.store.head(&root.path(&name))).await??.size) },
        )
    }

    // The library neither lists nor deletes the unfinished files of a writer that was killed.
    fn delete(&self, name: String) -> Pending<()> {
        self.run(|root| async move {
            let deleted = match root.folder.as_ref().map(|folder| folder.join(&name)) {
                Some(file) => blocking(0, move || Ok(std::fs::remove_file(file)?)).await,
                None => within(0, root.store.delete(&root.path(&name))).await?.map_err(Into::into),
            };
            if let Err(StoreError::Missing(_)) = deleted { Ok(()) } else { deleted }
        })
    }

    fn list(&self, folder: String) -> Pending<Vec<String>> {
        self.run(|root| async move {
            if let Some(path) = root.folder.as_ref().map(|path| path.join(&folder)) {
                let name = move |it: io::Result<std::fs::DirEntry>| {
                    Ok(format!("{folder}/{}", it?.file_name().display()))
                };
                return blocking(0, move || path.read_dir()?.map(name).collect()).await;
            }
            let (mut found, mut names) = (root.store.list(Some(&root.path(&folder))), Vec::new());
            while let Some(object) = within(0, found.next()).await? {
                names.extend(object?.location.filename().map(|name| format!("{folder}/{name}")));
            }
            Ok(names)
        })
    }
}

impl Root {
    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    async fn write_in_parts(&self, name: &str, content: Bytes) -> Result<()> {
        let mut upload = within(0, self.store.put_multipart(&self.path(name))).await??;
        let size = PART.max(content.len().div_ceil(MAX_PARTS));
        let write = async {
            let (mut parts, mut running) = (content.chunks(size), FuturesUnordered::new());
            loop {
                for part in parts.by_ref().take(PARTS_AT_ONCE - running.len()) {
                    running.push(upload.put_part(content.slice_ref(part).into()));
                }
                let Some(part) = within(size as u64, running.next()).await? else { break };
                part?;
            }
            within(size as u64, upload.complete()).await??;
            Ok(())
        };
        let written = write.await;
        if written.is_err() {
            // The first error is the one to report.
            let _ = within(0, upload.abort()).await;
        }
        written
    }
}

async fn within<T>(bytes: u64, work: impl Future<Output = T>) -> Result<T> {
    let patience = SILENCE + Duration::from_secs(bytes / SLOWEST);
    let late = |_| StoreError::Failed(format!("no answer within {patience:?}"));
    tokio::time::timeout(patience, work).await.map_err(late)
}

async fn blocking<T: Send + 'static>(
    bytes: u64,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let work: Box<dyn FnOnce() -> Result<T> + Send> = Box::new(work);
    within(bytes, tokio::task::spawn_blocking(work)).await?.map_err(io::Error::other)?
}

impl From<object_store::Error> for StoreError {
    fn from(error: object_store::Error) -> Self {
        use object_store::Error::{NotFound, PermissionDenied, Unauthenticated};
        let text = s3::describe(&error);
        match error {
            NotFound { .. } => StoreError::Missing(text),
            PermissionDenied { .. } | Unauthenticated { .. } => StoreError::Refused(format!(
                "{text}; the credentials are wrong or lack a permission"
            )),
            _ => StoreError::Failed(text),
        }
    }
}

impl From<io::Error> for StoreError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => StoreError::Missing(error.to_string()),
            _ => StoreError::Failed(error.to_string()),
        }
    }
}

impl From<CollectError> for StoreError {
    fn from(error: CollectError) -> Self {
        match error {
            CollectError::Damaged(problem) => StoreError::Missing(problem),
            CollectError::NoMemory(..) => StoreError::Failed(error.to_string()),
        }
    }
}
