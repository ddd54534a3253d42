//! Reads and writes objects in a folder or in S3, by `object_store`.

use super::objects::{Objects, Pending, StoreError};
use super::{folder, s3, says_full};
use crate::content::collector::{CollectError, Collector, PIECE};
use crate::platform::spawn_on;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use hustings_core::ids::BlobRef;
use hustings_core::values::external::StoreUrl;
use object_store::aws::AmazonS3;
use object_store::local::LocalFileSystem;
use object_store::multipart::MultipartStore;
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
/// How often each request of an upload in parts is tried, and the pause that each failure adds.
const PART_ATTEMPTS: u32 = 5;
const PART_PAUSE: Duration = Duration::from_millis(200);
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

enum Root {
    Folder(PathBuf),
    Bucket { bucket: Box<AmazonS3>, prefix: Path },
}

impl Backend {
    pub(super) fn open(url: StoreUrl<'_>) -> Result<Self> {
        let root = match url {
            StoreUrl::Folder(path) => Root::Folder(path.into()),
            StoreUrl::FolderUrl(url) => {
                let path = reqwest::Url::parse(url).ok().and_then(|url| url.to_file_path().ok());
                Root::Folder(path.ok_or_else(|| StoreError::Refused("it is no path".to_owned()))?)
            }
            StoreUrl::S3 { bucket, prefix } => Root::Bucket {
                bucket: Box::new(s3::connect(bucket)?),
                prefix: Path::parse(prefix).map_err(|it| StoreError::Refused(it.to_string()))?,
            },
        };
        if matches!(&root, Root::Folder(path) if !path.is_absolute()) {
            return Err(StoreError::Refused("it is no absolute path on this system".to_owned()));
        }
        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .max_blocking_threads(MAX_THREADS)
            .thread_name("hustings-store")
            .enable_all()
            .build()?;
        let (root, handle) = (Arc::new(root), runtime.handle().clone());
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
    fn create(&self, name: String) -> Pending<()> {
        self.run(|root| async move {
            let Some(store) = root.folder().cloned() else { return Ok(()) };
            blocking(0, move || Ok(folder::create(&store, &name)?)).await
        })
    }

    fn write(&self, name: String, content: Bytes) -> Pending<()> {
        self.run(|root| async move {
            if let Some(store) = root.folder().cloned() {
                let name = name.clone();
                blocking(0, move || Ok(folder::prepare_write(&store, &name)?)).await?;
            } else if let Root::Bucket { bucket, .. } = &*root
                && content.len() > PART
            {
                return write_in_parts(bucket, &root.path(&name), &content).await;
            }
            let store = root.store().await?;
            within(content.len() as u64, store.put(&root.path(&name), content.into())).await??;
            Ok(())
        })
    }

    fn read(&self, name: String, blob: BlobRef) -> Pending<Bytes> {
        self.run(|root| async move {
            let store = root.store().await?;
            let found = within(0, store.get(&root.path(&name))).await??;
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
        self.run(|root| async move {
            let (store, path) = (root.store().await?, root.path(&name));
            match within(0, store.head(&path)).await? {
                // The answer to HEAD has no body that would name the cause.
                Err(error) if s3::is_refusal(&error) => {
                    Ok(within(0, store.get(&path)).await??.meta.size)
                }
                found => Ok(found?.size),
            }
        })
    }

    // The library neither lists nor deletes the unfinished files of a writer that was killed.
    fn delete(&self, name: String) -> Pending<()> {
        self.run(|root| async move {
            let deleted = match root.folder().map(|folder| folder.join(&name)) {
                Some(file) => blocking(0, move || Ok(std::fs::remove_file(file)?)).await,
                None => {
                    let store = root.store().await?;
                    within(0, store.delete(&root.path(&name))).await?.map_err(Into::into)
                }
            };
            if let Err(StoreError::Missing(_)) = deleted { Ok(()) } else { deleted }
        })
    }

    fn list(&self, folder: String) -> Pending<Vec<String>> {
        self.run(|root| async move {
            if let Some(path) = root.folder().map(|path| path.join(&folder)) {
                let name = move |it: io::Result<std::fs::DirEntry>| {
                    Ok(format!("{folder}/{}", it?.file_name().display()))
                };
                return blocking(0, move || path.read_dir()?.map(name).collect()).await;
            }
            let store = root.store().await?;
            let (mut found, mut names) = (store.list(Some(&root.path(&folder))), Vec::new());
            while let Some(object) = within(0, found.next()).await? {
                names.extend(object?.location.filename().map(|name| format!("{folder}/{name}")));
            }
            Ok(names)
        })
    }
}

impl Root {
    fn folder(&self) -> Option<&PathBuf> {
        match self {
            Root::Folder(path) => Some(path),
            Root::Bucket { .. } => None,
        }
    }

    /// The library takes any name for its root, but only text in the path of an object. A root must exist, so it is
    /// opened for each request: its file system may be mounted later.
    async fn store(&self) -> Result<Box<dyn ObjectStore>> {
        let path = match self {
            Root::Folder(path) => path.clone(),
            Root::Bucket { bucket, .. } => return Ok(Box::new(AmazonS3::clone(bucket))),
        };
        let open = move || {
            path.metadata()?;
            Ok(LocalFileSystem::new_with_prefix(&path)?.with_fsync(true))
        };
        Ok(Box::new(blocking(0, open).await?))
    }

    fn path(&self, name: &str) -> Path {
        match self {
            Root::Folder(_) => Path::from(name),
            Root::Bucket { prefix, .. } => prefix.parts().chain(Path::from(name).parts()).collect(),
        }
    }
}

async fn write_in_parts(bucket: &AmazonS3, path: &Path, content: &Bytes) -> Result<()> {
    let id = &within(0, bucket.create_multipart(path)).await??;
    let size = PART.max(content.len().div_ceil(MAX_PARTS));
    let send = |number: usize| async move {
        let part = content.slice(number * size..content.len().min((number + 1) * size));
        let request = || bucket.put_part(path, id, number, part.clone().into());
        Ok::<_, StoreError>((number, persistently(size as u64, request).await?))
    };
    let write = async {
        let parts = stream::iter(0..content.len().div_ceil(size)).map(send);
        let mut sent: Vec<_> = parts.buffer_unordered(PARTS_AT_ONCE).try_collect().await?;
        sent.sort_by_key(|(number, _)| *number);
        let sent = Vec::from_iter(sent.into_iter().map(|(_, part)| part));
        persistently(size as u64, || bucket.complete_multipart(path, id, sent.clone())).await
    };
    let written = write.await.map(drop);
    if written.is_err() {
        // The first error is the one to report.
        let _ = within(0, bucket.abort_multipart(path, id)).await;
    }
    written
}

/// Repeats a request by count. The library repeats only one that fails quickly, which a part on a slow link never does.
async fn persistently<T, F>(bytes: u64, request: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = object_store::Result<T>>,
{
    let mut attempts = 0;
    loop {
        attempts += 1;
        match within(bytes, request()).await.and_then(|answer| Ok(answer?)) {
            Err(StoreError::Failed(cause)) if attempts < PART_ATTEMPTS && !says_full(&cause) => {}
            answer => return answer,
        }
        tokio::time::sleep(PART_PAUSE * attempts).await;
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
        match error {
            object_store::Error::NotFound { .. } => StoreError::Missing(s3::describe(&error)),
            object_store::Error::Generic { store: "LocalFileSystem", .. } => {
                StoreError::Failed(s3::describe(&error))
            }
            _ => s3::explain(&error),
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
