//! The leader's part in uploads to the external store. The sender writes the object if it can, and else the leader.

use super::Values;
use super::uploading::{Ticket, ValueRequest, unavailable};
use crate::external::{CONTINUE_EVERY, ExternalStore, says_full};
use crate::net::value_transport::{Receipt, StoreAnswer, StoreRequest, Transfer, TransferError};
use crate::platform::lock;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use hustings_core::MonotonicTime;
use hustings_core::ids::{BlobRef, ClusterId};
use hustings_core::values::Lease;
use hustings_core::values::external::Object;
use hustings_core::values::uploads::{Holders, Purpose};
use std::time::Duration;

/// An upload whose writer is silent for this long is given up.
const WRITER_SILENCE: Duration = CONTINUE_EVERY.saturating_mul(5);

/// Time for the deletion of evicted values, before more are evicted from a store that has taken no value since.
const DELETION: Duration = Duration::from_secs(3);

/// An upload that its sender is writing.
pub(super) struct Writing {
    blob: BlobRef,
    ticket: Ticket,
    terms: (Purpose, Lease),
    pub(super) until: MonotonicTime,
}

/// The store to which new values go, and the id of this cluster.
pub(super) type Target<'a> = (&'a ExternalStore, ClusterId);

impl Values {
    pub(super) fn target(&self) -> Option<Target<'_>> {
        self.store.as_ref().zip(self.cluster())
    }

    /// Small values, such as the code of most scripts, stay on the voters, so that small tasks run during an outage.
    pub(super) fn target_for(&self, blob: BlobRef) -> Option<Target<'_>> {
        self.target().filter(|_| blob.size > self.config.limits.payload_bytes)
    }

    /// `may_forward`: the request goes on to the leader if this node does not lead.
    pub fn use_store(
        &self,
        blob: BlobRef,
        request: StoreRequest,
        may_forward: bool,
    ) -> BoxFuture<'_, StoreAnswer> {
        if self.leads() {
            return self.answer(blob, request).boxed();
        }
        match self.other_leader(may_forward) {
            Ok(leader) => {
                let asked = self.transport.use_store(&leader, blob, request);
                self.voters.while_leading(leader.id, asked).boxed()
            }
            Err(error) => std::future::ready(Err(error)).boxed(),
        }
    }

    async fn answer(&self, blob: BlobRef, request: StoreRequest) -> StoreAnswer {
        let target = || self.target_for(blob).ok_or(TransferError::NotHere);
        let until = self.clock.now().after(WRITER_SILENCE);
        match request {
            StoreRequest::Locate => return Ok(self.object_of(blob)),
            StoreRequest::Begin(purpose, lease) => {
                let (ticket, terms) = (self.admit(blob, purpose).await?, (purpose, lease));
                self.driver.request(ValueRequest::Bypass(ticket.stamp));
                let object = self.object_for(target()?, blob, &ticket).await?;
                if object.stamp == ticket.stamp {
                    lock(&self.writing)
                        .insert(object.stamp, Writing { blob, ticket, terms, until });
                    return Ok(Some(object));
                }
                self.list(ticket, Holders::Store(object), terms).await?;
            }
            StoreRequest::Continue(stamp) => {
                lock(&self.writing).entry(stamp).and_modify(|writing| writing.until = until);
            }
            StoreRequest::Abort(stamp) => drop(lock(&self.writing).remove(&stamp)),
            StoreRequest::Finish(stamp) => {
                let (store, cluster) = target()?;
                let object = Object { cluster, stamp };
                self.review_later(blob.id, object);
                let open = lock(&self.writing).remove(&stamp).filter(|it| it.blob == blob);
                let open = open.ok_or_else(|| unavailable("the upload was given up"))?;
                self.list_object(store, (blob, object), open.ticket, open.terms).await?;
            }
        }
        Ok(None)
    }

    /// Writes an admitted value for a sender that does not reach the store, or for this node.
    pub(super) async fn store_for_sender(
        &self,
        target: Target<'_>,
        (blob, receive): (BlobRef, BoxFuture<'_, Transfer<Option<Bytes>>>),
        ticket: Ticket,
        terms: (Purpose, Lease),
    ) -> Transfer<Receipt> {
        let object = self.object_for(target, blob, &ticket).await?;
        if object.stamp != ticket.stamp {
            return self.list(ticket, Holders::Store(object), terms).await;
        }
        let content = receive.await?.or_else(|| self.peek(blob));
        let written =
            target.0.write(blob, object, content.ok_or(TransferError::NeedsContent)?).await;
        if matches!(&written, Err(TransferError::StoreDown(problem)) if says_full(problem)) {
            self.make_room(blob.size);
        }
        written?;
        self.list_object(target.0, (blob, object), ticket, terms).await
    }

    fn make_room(&self, size: u64) {
        let (now, command) = (self.clock.now(), self.local.with(|_, state| state.room_for(size)));
        let mut next = lock(&self.next_eviction);
        if now >= *next && self.propose(command) {
            *next = now.after(DELETION);
        }
    }

    /// Writes the marker of a cluster that has no objects yet.
    pub(super) async fn claim(&self, (store, cluster): Target<'_>) -> Transfer<()> {
        let has_objects =
            self.local.with(|_, state| state.blobs().objects().contains_key(&cluster));
        if has_objects { Ok(()) } else { store.claim(cluster).await }
    }

    /// The listed object if the store has it, or else a new one with the ticket's stamp.
    async fn object_for(
        &self,
        (store, cluster): Target<'_>,
        blob: BlobRef,
        ticket: &Ticket,
    ) -> Transfer<Object> {
        self.claim((store, cluster)).await?;
        store.check(cluster).await?;
        if let Some(listed) = self.object_of(blob).filter(|listed| listed.cluster == cluster)
            && store.has(blob, listed).await?
        {
            return Ok(listed);
        }
        let object = Object { cluster, stamp: ticket.stamp };
        self.review_later(blob.id, object);
        Ok(object)
    }

    async fn list_object(
        &self,
        store: &ExternalStore,
        (blob, object): (BlobRef, Object),
        ticket: Ticket,
        terms: (Purpose, Lease),
    ) -> Transfer<Receipt> {
        if !store.has(blob, object).await? {
            return Err(unavailable("the leader does not find the value in the external store"));
        }
        *lock(&self.next_eviction) = self.clock.now();
        self.list(ticket, Holders::Store(object), terms).await
    }
}
