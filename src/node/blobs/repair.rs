//! Keeps the copies of a voter consistent with the log: fetches missing ones, drops unused ones, finds damaged ones.

use super::Values;
use crate::net::value_transport::TransferError;
use crate::platform::spawn;
use futures::future::join_all;
use hustings_core::ids::{BlobRef, NodeId};
use hustings_core::values::ValueCommand;
use std::sync::Arc;
use std::time::Duration;

/// Longest time between two rounds. A higher floor causes no notification.
const IDLE_ROUND: Duration = Duration::from_secs(1);
/// Time between questions to voters whose copies are awaited.
const ASK_AGAIN: Duration = Duration::from_millis(50);

impl Values {
    /// Runs until the task loop ends.
    pub(super) async fn maintain(self: Arc<Self>) {
        while !self.is_stopped() {
            for id in self.local.drop_garbage().await {
                self.cache.remove(id);
            }
            let now = self.clock.now();
            while let Some(blob) = self.local.with(|copies, _| copies.next_repair(now)) {
                spawn(self.clone().repair(blob));
            }
            let due = self.local.with(|copies, _| copies.next_deadline());
            let wait = due.map_or(IDLE_ROUND, |due| due.since(now).min(IDLE_ROUND));
            tokio::select! {
                biased;
                () = self.local.changed.notified() => {}
                () = self.clock.sleep(wait) => {}
            }
        }
    }

    /// Reads the files that were there at the start, so that damage is repaired before the other copies go too.
    pub(super) async fn verify_inherited(self: Arc<Self>) {
        let inherited: Vec<BlobRef> = self.local.with(|copies, _| copies.held().collect());
        for blob in inherited {
            if self.is_stopped() || self.local.read(blob, false).await.is_err() {
                return;
            }
        }
        self.local.with(|copies, _| copies.on_verified());
    }

    async fn repair(self: Arc<Self>, blob: BlobRef) {
        if self.local.space().is_some_and(|space| !space.has_room_for(blob.size)) {
            self.clock.sleep(IDLE_ROUND).await;
        } else if !self.local.is_incoming(blob.id) {
            self.fetch_copy(blob).await;
        }
        let now = self.clock.now();
        self.local.with(|copies, _| copies.end_repair(now, blob.id));
        self.local.changed.notify_one();
    }

    async fn fetch_copy(&self, blob: BlobRef) {
        let listed =
            self.local.with(|_, state| state.blobs().on_voters(blob.id).map(|value| value.stamp));
        // Twice, because a copy may move to a voter that has answered already.
        for _ in 0..2 {
            let fetched = match self.peek(blob) {
                Some(content) => Ok(content),
                None => self.fetch_from_others(blob).await,
            };
            match fetched {
                Ok(content) => {
                    if self.write(blob, content, None).await.is_err() {
                        self.clock.sleep(IDLE_ROUND).await;
                    }
                    return;
                }
                Err(TransferError::NotHere) if self.leads() => {}
                // The pause keeps a voter whose peers are down from trying all its values without rest.
                Err(_) => return self.clock.sleep(ASK_AGAIN).await,
            }
        }
        if let Some(stamp) = listed.filter(|_| !self.local.holds(blob))
            && self.propose(ValueCommand::Lose { blob, stamp })
        {
            let (size, id) = (blob.size, blob.id);
            tracing::error!(
                "no voter has the value {id} of {size} bytes; the tasks that need it will fail"
            );
        }
    }

    /// Waits until the other voters that answer hold all values that are listed now. Call it before a stop.
    pub async fn hand_over(&self) {
        let (index, bytes) = self.local.with(|copies, state| (state.applied(), copies.bytes()));
        while bytes > 0 && !self.is_stopped() {
            let voters = self.other_voters();
            let asked = voters.iter().map(|voter| self.transport.is_complete(&voter.peer, index));
            if !join_all(asked).await.contains(&Some(false)) {
                return;
            }
            self.clock.sleep(ASK_AGAIN).await;
        }
    }

    /// Waits until the voter `node` may be removed: a majority of the others holds all values that are listed now.
    /// A voter that does not answer has no copies to give, so it is not waited for.
    pub(crate) async fn await_spare(&self, node: NodeId) {
        let index =
            self.local.with(|_, state| (!state.blobs().is_empty()).then(|| state.applied()));
        let Some(index) = index else { return };
        while !self.is_stopped() {
            let voters = self.other_voters();
            let asked = voters.iter().map(|voter| self.transport.is_complete(&voter.peer, index));
            let ids = voters.iter().map(|voter| voter.peer.id);
            let own = (self.me, Some(self.local.with(|copies, _| copies.is_complete(index))));
            let (leaving, staying): (Vec<_>, Vec<_>) =
                ids.zip(join_all(asked).await).chain([own]).partition(|(id, _)| *id == node);
            let count = |answer| staying.iter().filter(|(_, given)| *given == Some(answer)).count();
            let is_silent = leaving.iter().all(|(_, answer)| answer.is_none());
            if is_silent || count(true) > staying.len() / 2 || count(false) == 0 {
                return;
            }
            self.clock.sleep(ASK_AGAIN).await;
        }
    }
}
