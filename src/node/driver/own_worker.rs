//! The leader's stream to the worker on its own node, which needs no network.

use super::handle::DriverHandle;
use super::leadership::LeaderTracker;
use super::upstream;
use crate::net::worker_transport::{
    Answers, End, LeaderMessages, LeaderTransport, WorkAsked, WorkerTransport, end_of,
};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use hustings_core::config::Limits;
use hustings_core::state::command::Member;
use std::sync::Arc;
use std::time::Duration;

/// Opens streams to this node directly, and to all other nodes with `others`.
pub(crate) struct OwnWorker<T> {
    pub me: Member,
    pub limits: Limits,
    pub own: Arc<OwnLeader>,
    pub others: T,
}

impl<T: WorkerTransport> WorkerTransport for OwnWorker<T> {
    fn open(
        &self,
        to: &Member,
        mut said: LeaderMessages,
    ) -> BoxFuture<'static, Result<Answers, End>> {
        if !self.is_own(to) {
            return self.others.open(to, said);
        }
        let (own, limits) = (self.own.clone(), self.limits.clone());
        async move {
            let hello = said.next().await.ok_or(End::Closed)?;
            let answers = upstream::follow((own.driver.clone(), limits), &hello, said, own);
            Ok(answers.map(|answer| answer.map_err(|status| end_of(&status))).boxed())
        }
        .boxed()
    }

    fn round_trip(&self, to: &Member) -> Duration {
        if self.is_own(to) { Duration::ZERO } else { self.others.round_trip(to) }
    }

    fn quickest_exchange(&self, to: &Member) -> Duration {
        self.others.quickest_exchange(to)
    }
}

impl<T> OwnWorker<T> {
    /// False for a later start of this node, which takes its place.
    fn is_own(&self, member: &Member) -> bool {
        let Member { id, incarnation, address, .. } = &self.me;
        (member.id, member.incarnation, &member.address) == (*id, *incarnation, address)
    }
}

/// The leader on this node.
pub(crate) struct OwnLeader {
    pub driver: DriverHandle,
    pub leader: Arc<LeaderTracker>,
}

impl LeaderTransport for OwnLeader {
    fn ask_for_work(&self, asked: WorkAsked) {
        if self.leader.leads() {
            self.driver.handle(asked.into_event());
        }
    }
}
