//! The interface of a store of named objects. A folder, S3 and the simulation implement it.

use bytes::Bytes;
use futures::future::BoxFuture;
use hustings_core::ids::BlobRef;

/// The texts hold no credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The object does not exist, or is damaged.
    #[error("{0}")]
    Missing(String),
    /// The credentials are wrong, or the settings allow no request.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Failed(String),
}

pub type Pending<T> = BoxFuture<'static, Result<T, StoreError>>;

pub trait Objects: Send + Sync {
    /// Prepares the store for names that begin with `folder` and a slash.
    fn create(&self, _folder: String) -> Pending<()> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Ends when the object is durable. It appears whole or not at all.
    fn write(&self, name: String, content: Bytes) -> Pending<()>;
    /// The content, checked against `blob`.
    fn read(&self, name: String, blob: BlobRef) -> Pending<Bytes>;
    fn size(&self, name: String) -> Pending<u64>;
    /// A missing object is no error.
    fn delete(&self, name: String) -> Pending<()>;
    /// The names that begin with `folder` and a slash.
    fn list(&self, folder: String) -> Pending<Vec<String>>;
}
