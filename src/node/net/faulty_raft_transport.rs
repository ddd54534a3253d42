//! Applies link faults to Raft messages. Requests can be late or lost. A cut link is silent and must never look like a
//! dead process.

use crate::net::fault_injector::{FaultInjector, RECHECK};
use crate::net::faults::Passage;
use crate::net::raft_transport::{
    AppendReplies, Dialled, Heartbeat, HeartbeatReply, Lane, PeerError, RaftTransport, Reply,
    Target,
};
use crate::platform::spawn;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use hustings_core::election::boundary::{PreVoteRequest, PreVoteResponse};
use hustings_core::election::pace::OwnDelays;
use hustings_core::election::stalls::LinkTest;
use hustings_core::ids::Term;
use hustings_core::proto as pb;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Without a first message for this long, a stream counts as not opened, like a failed connection attempt.
const OPEN: Duration = Duration::from_millis(200);
/// A lost request that has no time limit fails after this time, like its connection would.
const BROKEN: Duration = Duration::from_secs(2);

/// A Raft transport with faults.
pub(crate) struct FaultyRaftTransport<P> {
    pub inner: Arc<P>,
    pub injector: FaultInjector,
}

impl<P: RaftTransport> FaultyRaftTransport<P> {
    /// Sends a request and waits at most `ttl` for the answer. A delayed request still arrives after its sender has
    /// given up.
    fn ask<T: Send + 'static>(
        &self,
        to: &Target,
        ttl: Duration,
        call: impl FnOnce(&P, &Target) -> Reply<T> + Send + 'static,
    ) -> Reply<T> {
        let delay = match self.injector.passage(to.node) {
            Passage::After(delay) if delay.is_zero() => return call(&self.inner, to),
            Passage::After(delay) => delay,
            Passage::Lost => return silence(to, ttl),
        };
        let Some(permit) = self.injector.late_permit() else { return silence(to, ttl) };
        let (inner, to) = (self.inner.clone(), to.clone());
        let late = silence(&to, ttl);
        async move {
            let (told, answer) = oneshot::channel();
            spawn(async move {
                tokio::time::sleep(delay).await;
                let answer = call(&inner, &to).await;
                drop(permit);
                // The send fails if the sender has given up.
                let _ = told.send(answer);
            });
            tokio::select! {
                biased;
                Ok(answer) = answer => answer,
                silence = late => silence,
            }
        }
        .boxed()
    }

    /// Sends a request that has no time limit.
    fn ask_patiently<T: Send + 'static>(
        &self,
        to: &Target,
        call: impl FnOnce(&P, &Target) -> Reply<T> + Send + 'static,
    ) -> Reply<T> {
        match self.injector.passage(to.node) {
            Passage::After(delay) if delay.is_zero() => call(&self.inner, to),
            Passage::After(delay) => {
                let (inner, to) = (self.inner.clone(), to.clone());
                tokio::time::sleep(delay).then(move |()| call(&inner, &to)).boxed()
            }
            Passage::Lost => silence(to, BROKEN),
        }
    }
}

fn silence<T: Send + 'static>(to: &Target, ttl: Duration) -> Reply<T> {
    let address = to.address.clone();
    async move {
        tokio::time::sleep(ttl).await;
        Err(PeerError::Unreachable { address, reason: format!("no answer within {ttl:?}") })
    }
    .boxed()
}

impl<P: RaftTransport> RaftTransport for FaultyRaftTransport<P> {
    fn request_vote(
        &self,
        to: &Target,
        request: pb::VoteRequest,
        ttl: Duration,
    ) -> Reply<pb::VoteResponse> {
        self.ask(to, ttl, move |inner, to| inner.request_vote(to, request, ttl))
    }

    fn poll(
        &self,
        to: &Target,
        question: PreVoteRequest,
        ttl: Duration,
    ) -> Reply<(Term, PreVoteResponse)> {
        self.ask(to, ttl, move |inner, to| inner.poll(to, question, ttl))
    }

    fn append(
        &self,
        to: &Target,
        lane: Lane,
        requests: BoxStream<'static, pb::AppendEntries>,
    ) -> Reply<AppendReplies> {
        if lane == Lane::Replication && self.injector.is_mute(to.node) {
            return silence(to, OPEN);
        }
        // Faults may be set while the stream is open, so it always goes through the injector.
        let requests = self.injector.spoken(to.node, requests).boxed();
        self.inner.append(to, lane, requests)
    }

    fn install_snapshot(
        &self,
        to: &Target,
        head: pb::SnapshotHead,
        pieces: BoxStream<'static, Bytes>,
    ) -> Reply<pb::Vote> {
        self.ask_patiently(to, move |inner, to| inner.install_snapshot(to, head, pieces))
    }

    fn transfer_leader(
        &self,
        to: &Target,
        transfer: pb::LeaderTransfer,
        ttl: Duration,
    ) -> Reply<pb::LeaderTransferResult> {
        self.ask(to, ttl, move |inner, to| inner.transfer_leader(to, transfer, ttl))
    }

    fn heartbeat(&self, to: &Target, heartbeat: Heartbeat, ttl: Duration) -> Reply<HeartbeatReply> {
        self.ask(to, ttl, move |inner, to| inner.heartbeat(to, heartbeat, ttl))
    }

    fn probe(&self, to: &Target) -> Reply<OwnDelays> {
        self.ask_patiently(to, |inner, to| inner.probe(to))
    }

    /// An existing tether survives a partition. A new one waits until the link is open.
    fn tether(&self, to: &Target) -> Reply<()> {
        if self.injector.is_quiet() {
            return self.inner.tether(to);
        }
        let (inner, injector, to) = (self.inner.clone(), self.injector.clone(), to.clone());
        async move {
            while injector.is_cut(to.node) {
                tokio::time::sleep(RECHECK).await;
            }
            inner.tether(&to).await
        }
        .boxed()
    }

    fn dial(&self, to: &Target, ttl: Duration) -> BoxFuture<'static, Dialled> {
        if self.injector.is_quiet() {
            return self.inner.dial(to, ttl);
        }
        // The other node's kernel answers and ignores faults, so this node applies those of both directions.
        let (passage, back) = (self.injector.passage(to.node), self.injector.way_back(to.node));
        let cut = self.injector.is_cut(to.node);
        let (inner, to) = (self.inner.clone(), to.clone());
        async move {
            match passage {
                Passage::After(delay) if !cut && delay + back < ttl => {
                    tokio::time::sleep(delay + back).await;
                    inner.dial(&to, ttl - delay - back).await
                }
                _ => {
                    tokio::time::sleep(ttl).await;
                    Dialled::Silent
                }
            }
        }
        .boxed()
    }

    /// Of the injected faults only a cut fails a test: heartbeats show the others.
    fn test_link(&self, to: &Target, test: LinkTest, ttl: Duration) -> BoxFuture<'static, bool> {
        match self.injector.is_cut(to.node) {
            true => tokio::time::sleep(ttl).map(|()| false).boxed(),
            false => self.inner.test_link(to, test, ttl),
        }
    }

    fn has_entries_moved(&self, to: &Target, since: Instant) -> bool {
        self.inner.has_entries_moved(to, since)
    }
}
