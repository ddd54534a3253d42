//! The interface for moving large values between nodes. gRPC and the simulation implement it.

use bytes::Bytes;
use futures::future::BoxFuture;
use hustings_core::ids::{BlobRef, LogIndex, NodeId};
use hustings_core::values::external::Object;
use hustings_core::values::uploads::{Denial, Purpose};
use hustings_core::values::{Lease, Stamp};

/// Another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub id: NodeId,
    pub address: String,
}

/// The kind of a transfer: an upload to the leader, or a copy for a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Put {
    /// The leader stores it on a majority and lists it.
    Upload(Purpose, Lease),
    /// A voter keeps a copy for this upload.
    Copy(Stamp),
}

/// A request to the leader from a process that reaches the external store; see `UseStore` in `blob.proto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreRequest {
    Locate,
    Begin(Purpose, Lease),
    Continue(Stamp),
    Finish(Stamp),
    Abort(Stamp),
}

/// The object to read or to write. `None`: the value is not in the store, or needs no upload.
pub type StoreAnswer = Transfer<Option<Object>>;

/// The answer to a [`Put`]. `is_listed` is false for a copy.
pub use crate::proto::PutResponse as Receipt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferError {
    Denied(Denial),
    /// The value was only offered, and the receiver does not have it.
    NeedsContent,
    /// The node that was asked has no copy.
    NotHere,
    /// A leader with a quorum says that the value is not listed.
    Unlisted,
    /// A leader with a quorum says that no voter has the value.
    Lost,
    /// No answer, or the node cannot serve now.
    Unavailable(String),
    /// The external store cannot be used now.
    StoreDown(String),
    /// The receiver cannot hold the value.
    NoMemory(String),
}

pub type Transfer<T> = Result<T, TransferError>;

pub trait ValueTransport: Send + Sync {
    /// Sends a value. Without `content` it is only offered.
    fn put(
        &self,
        to: &Peer,
        blob: BlobRef,
        content: Option<Bytes>,
        put: Put,
    ) -> BoxFuture<'static, Transfer<Receipt>>;

    /// Fetches a voter's own copy, checked against its id.
    fn get(&self, from: &Peer, blob: BlobRef) -> BoxFuture<'static, Transfer<Bytes>>;

    fn use_store(
        &self,
        leader: &Peer,
        blob: BlobRef,
        request: StoreRequest,
    ) -> BoxFuture<'static, StoreAnswer>;

    /// Asks whether a voter holds all values up to the entry `index`. `None`: no answer.
    fn is_complete(&self, voter: &Peer, index: LogIndex) -> BoxFuture<'static, Option<bool>>;
}
