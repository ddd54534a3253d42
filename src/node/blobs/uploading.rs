//! Uploads values: on the leader to a majority of the voters and into the log, on other nodes to the leader.

use super::voters::{Voter, copy_to_majority};
use super::{DriverPort, Values};
use crate::net::value_transport::{Peer, Put, Receipt, Transfer, TransferError};
use crate::platform::random::random_u64;
use crate::platform::spawn;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use hustings_core::error::Error;
use hustings_core::ids::BlobRef;
use hustings_core::values::uploads::{Denial, HEADROOM, Holders, Purpose};
use hustings_core::values::{Lease, Stamp, ValueCommand};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long an upload waits on the leader for room before its sender is told, and the time between checks.
const ROOM_WAIT: Duration = Duration::from_millis(250);
const ROOM_CHECK: Duration = Duration::from_millis(10);
/// Longest wait until the value is listed. Afterwards the upload is repeated.
const LISTING: Duration = Duration::from_secs(10);

/// A request to the task loop of the leader. On other nodes it has no effect.
pub enum ValueRequest {
    Begin {
        upload: (BlobRef, Purpose),
        nonce: u64,
        answer: oneshot::Sender<Result<Ticket, Denial>>,
    },
    /// The `holders` have their copies. There is no answer if the upload must be repeated.
    Finish {
        stamp: Stamp,
        lease: Lease,
        holders: Holders,
        answer: oneshot::Sender<Listing>,
    },
    /// The sender writes to the external store itself.
    Bypass(Stamp),
    End(Stamp),
    Propose(ValueCommand),
}

/// Completes once the log lists a value, and fails if it does not.
pub(crate) type Listing = oneshot::Receiver<()>;

/// An admitted upload. Dropping it frees its room.
pub struct Ticket {
    pub stamp: Stamp,
    pub driver: Arc<dyn DriverPort>,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.driver.request(ValueRequest::End(self.stamp));
    }
}

pub(super) fn unavailable(problem: impl ToString) -> TransferError {
    TransferError::Unavailable(problem.to_string())
}

impl Values {
    /// Serves a [`Put`]. `receive` yields the content, or `None` if it was only offered; it is not awaited if the
    /// value is refused. `may_forward`: an upload goes on to the leader if this node does not lead.
    pub fn put<'a>(
        self: &'a Arc<Self>,
        blob: BlobRef,
        (put, may_forward): (Put, bool),
        receive: impl Future<Output = Transfer<Option<Bytes>>> + Send + 'a,
    ) -> BoxFuture<'a, Transfer<Receipt>> {
        self.serve_put(blob, (put, may_forward), receive.boxed()).boxed()
    }

    /// Not generic, so that it is compiled once.
    async fn serve_put(
        self: &Arc<Self>,
        blob: BlobRef,
        (put, may_forward): (Put, bool),
        receive: BoxFuture<'_, Transfer<Option<Bytes>>>,
    ) -> Transfer<Receipt> {
        match put {
            Put::Copy(stamp) => self.keep_copy(blob, stamp, receive).await,
            Put::Upload(purpose, lease) if self.leads() => {
                let ticket = self.admit(blob, purpose).await?;
                if let Some(target) = self.target_for(blob) {
                    return self
                        .store_for_sender(target, (blob, receive), ticket, (purpose, lease))
                        .await;
                }
                let content = receive.await?.or_else(|| self.peek(blob));
                self.store(blob, content, ticket, (purpose, lease)).await
            }
            Put::Upload(purpose, lease) => {
                let leader = self.other_leader(may_forward)?;
                let content = receive.await?.or_else(|| self.peek(blob));
                let ask = |request| self.use_store(blob, request, true);
                if let Some((store, content)) = self.store.as_ref().zip(content.as_ref())
                    && let Some(answer) =
                        store.upload(&ask, (blob, content), (purpose, lease)).await
                {
                    return answer;
                }
                let sent = self.transport.put(&leader, blob, content, put);
                self.voters.while_leading(leader.id, sent).await
            }
        }
    }

    pub(super) fn other_leader(&self, may_forward: bool) -> Transfer<Peer> {
        let leader = self.voters.leader().filter(|leader| may_forward && leader.id != self.me);
        leader.ok_or_else(|| unavailable("this node knows no leader"))
    }

    /// Proposes a command if this node leads. Returns false if it does not.
    pub fn propose(&self, command: ValueCommand) -> bool {
        self.leads() && self.driver.request(ValueRequest::Propose(command))
    }

    async fn keep_copy(
        &self,
        blob: BlobRef,
        stamp: Stamp,
        receive: impl Future<Output = Transfer<Option<Bytes>>>,
    ) -> Transfer<Receipt> {
        if !self.local.promise(blob, stamp) {
            // The leader admits only what fits, but a voter that lags still has values that are unlisted by now.
            let (bytes, logged) =
                self.local.with(|copies, state| (copies.bytes(), state.rules().copied()));
            let logged = logged.map(|rules| rules.blobs_bytes).filter(|limit| *limit > 0);
            let limit = logged.unwrap_or(self.config.limits.blobs_bytes);
            if bytes > 2 * (limit + limit / HEADROOM) {
                return Err(TransferError::Denied(Denial::Busy));
            }
            let _incoming = self.local.expect(blob.id);
            let content = receive.await?.or_else(|| self.peek(blob));
            self.write(blob, content.ok_or(TransferError::NeedsContent)?, Some(stamp)).await?;
        }
        Ok(Receipt { holders: 1, is_listed: false })
    }

    /// Stores a copy on this node.
    pub(super) async fn write(
        &self,
        blob: BlobRef,
        content: Bytes,
        stamp: Option<Stamp>,
    ) -> Transfer<()> {
        if stamp.is_some() && !self.local.is_in_memory() {
            // A new value is about to be used.
            self.cache.insert(blob, content.clone());
        }
        self.local.write(blob, content, stamp).await.map_err(|error| match error {
            // With other voters, a leader whose disk is full hands over.
            Error::QueueFull { detail, .. } if self.other_voters().is_empty() => {
                TransferError::Denied(Denial::Full(detail))
            }
            error => unavailable(error),
        })
    }

    pub(super) async fn admit(&self, blob: BlobRef, purpose: Purpose) -> Transfer<Ticket> {
        let end = self.clock.now().after(ROOM_WAIT);
        loop {
            let (answer, answered) = oneshot::channel();
            self.driver.request(ValueRequest::Begin {
                upload: (blob, purpose),
                nonce: random_u64(),
                answer,
            });
            let denial = match answered.await.map_err(|_| unavailable("this node does not lead"))? {
                Ok(ticket) => return Ok(ticket),
                Err(denial) => denial,
            };
            if matches!(denial, Denial::TooLarge { .. }) || self.clock.now() >= end {
                return Err(TransferError::Denied(denial));
            }
            self.clock.sleep(ROOM_CHECK).await;
        }
    }

    /// Copies an admitted value to a majority and lists it.
    async fn store(
        self: &Arc<Self>,
        blob: BlobRef,
        content: Option<Bytes>,
        ticket: Ticket,
        (purpose, lease): (Purpose, Lease),
    ) -> Transfer<Receipt> {
        let stamp = ticket.stamp;
        if content.is_none() && !self.local.promise(blob, stamp) {
            return Err(TransferError::NeedsContent);
        }
        let own = async {
            match content.clone() {
                Some(content) => self.write(blob, content, Some(stamp)).await,
                None => Ok(()),
            }
        };
        let copy = |voter| self.clone().copy_to(voter, blob, content.clone(), stamp);
        let (own, others) = futures::join!(own, copy_to_majority(self.other_voters(), copy));
        let mut holders = own.and(others)?;
        holders.insert(self.me);
        self.list(ticket, Holders::Voters(holders), (purpose, lease)).await
    }

    /// Proposes the `Store` of an upload.
    pub(super) async fn list(
        &self,
        ticket: Ticket,
        holders: Holders,
        (purpose, lease): (Purpose, Lease),
    ) -> Transfer<Receipt> {
        let count = if let Holders::Voters(voters) = &holders { voters.len() as u32 } else { 1 };
        let (stamp, (answer, answered)) = (ticket.stamp, oneshot::channel());
        self.driver.request(ValueRequest::Finish { stamp, lease, holders, answer });
        let changed = || unavailable("the leader or the voters changed during the upload");
        let listing = answered.await.map_err(|_| changed())?;
        let listing = tokio::time::timeout(self.clock.stretch(LISTING), listing);
        let is_listed = async move {
            let _room = ticket;
            matches!(listing.await, Ok(Ok(())))
        };
        if (purpose, lease) == (Purpose::Argument, Lease::ONCE) {
            // The task comes later in the log. If the value is not listed then, the client uploads it again.
            spawn(is_listed);
        } else if !is_listed.await {
            return Err(changed());
        }
        Ok(Receipt { holders: count, is_listed: true })
    }

    async fn copy_to(
        self: Arc<Self>,
        voter: Arc<Voter>,
        blob: BlobRef,
        content: Option<Bytes>,
        stamp: Stamp,
    ) -> Transfer<()> {
        let put = |content| self.transport.put(&voter.peer, blob, content, Put::Copy(stamp));
        let answer = match put(content).await {
            Err(TransferError::NeedsContent) => put(Some(self.read(blob).await?)).await,
            answer => answer,
        };
        voter.note(&answer);
        answer.map(drop)
    }
}
