//! Transfers of large values between simulated nodes. They can be late, break, and end with either process.

use crate::bugs::Bug;
use crate::network::Wire;
use crate::places::Place;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use hustings_core::ids::{BlobRef, LogIndex};
use hustings_core::values::Stamp;
use hustings_node::net::value_transport::{
    Peer, Put, Receipt, StoreAnswer, StoreRequest, Transfer, TransferError, ValueTransport,
};
use std::time::Duration;

/// When a call to a paused process is given up, as by the keep-alive of its connection.
const PATIENCE: Duration = Duration::from_secs(5);
/// The kind of these messages in the trace.
const VALUE: u8 = 11;

impl Wire {
    /// Lets `serve` run on the node `to`, and returns its answer.
    fn call_place<T, F>(
        &self,
        to: &Peer,
        serve: impl FnOnce(Place) -> F + Send + 'static,
    ) -> BoxFuture<'static, Transfer<T>>
    where
        T: Send + 'static,
        F: Future<Output = Transfer<T>> + Send,
    {
        let (wire, node) = (self.clone(), to.id);
        let place = self.world.place(&self.world.name_at(&to.address));
        let call = async move {
            let place = place.filter(|place| place.member.id == node)?;
            let instance = place.instance.clone();
            wire.pass(&instance, wire.me, node, None).await.ok()?;
            wire.world.trace(VALUE, wire.me, node, &[]);
            let answer = instance.clone().run(serve(place)).await?;
            wire.pass(&instance, node, wire.me, None).await.ok().map(|()| answer)
        };
        let answer = tokio::time::timeout(self.world.clock.stretch(PATIENCE), call);
        let broken = || Err(TransferError::Unavailable("no answer".to_owned()));
        answer.map(move |answer| answer.ok().flatten().unwrap_or_else(broken)).boxed()
    }
}

impl ValueTransport for Wire {
    fn put(
        &self,
        to: &Peer,
        blob: BlobRef,
        content: Option<Bytes>,
        put: Put,
    ) -> BoxFuture<'static, Transfer<Receipt>> {
        let put = match (self.world.bug, put) {
            (Some(Bug::CopyNotAwaited), Put::Copy(_)) => {
                return std::future::ready(Ok(Receipt { holders: 1, is_listed: false })).boxed();
            }
            (Some(Bug::CopyDroppedEarly), Put::Copy(_)) => Put::Copy(Stamp::default()),
            _ => put,
        };
        self.call_place(to, move |place| async move {
            place.values.put(blob, (put, false), std::future::ready(Ok(content))).await
        })
    }

    fn get(&self, from: &Peer, blob: BlobRef) -> BoxFuture<'static, Transfer<Bytes>> {
        let world = self.world.clone();
        let is_voter = world.voter_of(self.me).is_some();
        self.call_place(from, move |place| async move {
            if is_voter && world.bug == Some(Bug::RepairSkipped) {
                return Err(TransferError::Unavailable("skipped".to_owned()));
            }
            let content = place.values.get(blob).await?;
            world.count_values(|figures| figures.repaired += u64::from(is_voter));
            Ok(content)
        })
    }

    fn use_store(
        &self,
        leader: &Peer,
        blob: BlobRef,
        request: StoreRequest,
    ) -> BoxFuture<'static, StoreAnswer> {
        self.call_place(leader, move |place| async move {
            place.values.use_store(blob, request, false).await
        })
    }

    fn is_complete(&self, voter: &Peer, index: LogIndex) -> BoxFuture<'static, Option<bool>> {
        let ask = move |place: Place| async move {
            Ok(place.values.local.with(|copies, _| copies.is_complete(index)))
        };
        self.call_place(voter, ask).map(Result::ok).boxed()
    }
}
