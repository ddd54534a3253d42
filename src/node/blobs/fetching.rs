//! Finds the content of a value: in memory, in this node's copies, in the external store, or on another voter.

use super::Values;
use crate::content::region::Region;
use crate::net::value_transport::{Transfer, TransferError};
use bytes::Bytes;
use futures::FutureExt;
use hustings_core::ids::BlobRef;
use hustings_core::values::ValueCommand;
use hustings_core::values::external::Object;
use std::time::Duration;

/// How long a reader waits for a copy that this voter is receiving, and the time between checks. All readers of a new
/// value would turn to the same other voter otherwise.
const ARRIVAL_WAIT: Duration = Duration::from_secs(2);
const ARRIVAL_CHECK: Duration = Duration::from_millis(5);

impl Values {
    /// The content, if this node has it in memory.
    pub fn peek(&self, blob: BlobRef) -> Option<Bytes> {
        self.local.peek(blob).or_else(|| self.cache.get(blob))
    }

    /// The content without the help of another node.
    pub(super) async fn read(&self, blob: BlobRef) -> Transfer<Bytes> {
        if let Some(content) = self.peek(blob) {
            return Ok(content);
        }
        let read = self.local.read(blob, true).await;
        match read.map_err(|error| TransferError::Unavailable(error.to_string()))? {
            Some(content) => Ok(content),
            None => self.read_listed_object(blob).boxed().await,
        }
    }

    pub(super) async fn read_listed_object(&self, blob: BlobRef) -> Transfer<Bytes> {
        let listed = self.local.with(|_, state| {
            Some((state.blobs().object_of(blob)?, state.blobs().get(blob.id)?.stamp))
        });
        let (object, stamp) = listed.ok_or(TransferError::NotHere)?;
        let read = self.read_object(blob, object).await;
        if read == Err(TransferError::NotHere)
            && self.object_of(blob) == Some(object)
            && self.propose(ValueCommand::Lose { blob, stamp })
        {
            let name = object.name(blob.id);
            tracing::error!(
                "{name} is missing or damaged in the external store; the tasks that need it will fail"
            );
        }
        read
    }

    async fn read_object(&self, blob: BlobRef, object: Object) -> Transfer<Bytes> {
        let unset = || {
            TransferError::StoreDown(format!(
                "a value is in an external store, but {} has no external_store",
                self.local.node
            ))
        };
        self.store.as_ref().ok_or_else(unset)?.read(blob, object).await
    }

    /// The content for a backup, although the log may have unlisted the value by now.
    pub(crate) async fn fetch_pinned(
        &self,
        blob: BlobRef,
        object: Option<Object>,
    ) -> Transfer<Bytes> {
        match object {
            Some(object) if self.object_of(blob).is_none() => self.read_object(blob, object).await,
            _ => self.fetch_uncached(blob).await,
        }
    }

    /// Serves another node, which asks the other voters itself.
    pub async fn get(&self, blob: BlobRef) -> Transfer<Bytes> {
        let end = self.clock.now().after(ARRIVAL_WAIT);
        while self.local.is_incoming(blob.id) && self.peek(blob).is_none() && self.clock.now() < end
        {
            self.clock.sleep(ARRIVAL_CHECK).await;
        }
        match self.read(blob).await {
            Err(TransferError::NotHere) => Err(self.explain_absence(blob).await),
            read => read,
        }
    }

    /// The content from wherever it is, after one round over the voters. [`TransferError::NotHere`] means that every
    /// voter answered so. The content stays in the cache.
    pub async fn fetch(&self, blob: BlobRef) -> Transfer<Bytes> {
        if let Some(content) = self.local.peek(blob) {
            return Ok(content);
        }
        let fetch = async {
            if let Some(region) = Region::find(blob.id).filter(|region| region.blob() == blob) {
                return Ok(region.content());
            }
            self.fetch_uncached(blob).await
        };
        self.cache.cell(blob).get_or_try_init(|| fetch).await.cloned()
    }

    /// Like [`Values::fetch`], for content that is read only once.
    pub(crate) async fn fetch_uncached(&self, blob: BlobRef) -> Transfer<Bytes> {
        match self.read(blob).await {
            Err(TransferError::NotHere) => {
                let ask = |request| self.use_store(blob, request, true);
                if let Some(store) = &self.store
                    && let Some(content) = store.download(&ask, blob).boxed().await
                {
                    return Ok(content);
                }
                self.fetch_from_others(blob).await
            }
            Err(down @ TransferError::StoreDown(_)) => {
                self.fetch_from_others(blob).await.or(Err(down))
            }
            read => read,
        }
    }

    pub(super) async fn fetch_from_others(&self, blob: BlobRef) -> Transfer<Bytes> {
        let voters = self.voters.for_reading(self.other_voters(), blob.id, self.clock.now());
        let leader = self.voters.leader().map(|leader| leader.id);
        let mut errors = Vec::new();
        for voter in &voters {
            let asked = self.transport.get(&voter.peer, blob);
            let answer = match leader.filter(|leader| *leader == voter.peer.id) {
                Some(leader) => self.voters.while_leading(leader, asked).await,
                None => asked.await,
            };
            voter.note(&answer);
            match answer {
                Ok(content) => return Ok(content),
                Err(error @ TransferError::NoMemory(_)) => return Err(error),
                Err(error) => errors.push(error),
            }
        }
        if voters.is_empty() && !self.leads() {
            return Err(TransferError::Unavailable("no voter is known".into()));
        }
        errors.push(self.explain_absence(blob).await);
        let certainty = |error: &TransferError| match error {
            TransferError::Lost | TransferError::Unlisted => 2,
            TransferError::NotHere => 0,
            _ => 1,
        };
        Err(errors.into_iter().max_by_key(certainty).unwrap_or(TransferError::NotHere))
    }

    /// Only a leader that has confirmed its lead can say that a value is gone for good.
    async fn explain_absence(&self, blob: BlobRef) -> TransferError {
        let look = || {
            self.local.with(|_, state| match state.blobs().get(blob.id) {
                None => TransferError::Unlisted,
                Some(value) if value.is_lost => TransferError::Lost,
                Some(_) => TransferError::NotHere,
            })
        };
        let leader =
            self.consensus.as_ref().filter(|_| self.leads() && look() != TransferError::NotHere);
        match leader {
            Some(consensus) if consensus.confirm().await.is_ok() => look(),
            _ => TransferError::NotHere,
        }
    }
}
