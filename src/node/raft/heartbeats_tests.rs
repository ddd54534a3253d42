//! Tests what a repeated heartbeat says, and when repetitions end.

use super::{HeartbeatSender, advance};
use crate::clock::Clock;
use crate::net::raft_transport::{
    AppendReplies, Dialled, Heartbeat, HeartbeatReply, Lane, PeerError, RaftTransport, Reply,
    Target,
};
use crate::platform::lock;
use crate::raft::{Consensus, ConsensusOptions};
use crate::storage::Stores;
use crate::storage::leader_id::LeaderId;
use crate::storage::raft_types::LogId;
use bytes::Bytes;
use futures::future::{BoxFuture, pending, ready};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt};
use hustings_core::config::Config;
use hustings_core::election::boundary::{PreVoteRequest, PreVoteResponse};
use hustings_core::election::pace::OwnDelays;
use hustings_core::election::stalls::LinkTest;
use hustings_core::error::Error;
use hustings_core::ids::{NodeId, Term};
use hustings_core::load::Load;
use hustings_core::proto as pb;
use hustings_core::state::command::Member;
use openraft::vote::RaftLeaderId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak, mpsc};
use std::time::Duration;

/// Voters that call each other directly.
#[derive(Default)]
struct Voters(Mutex<BTreeMap<NodeId, Arc<Consensus>>>);

fn refusal(error: Error) -> PeerError {
    PeerError::Refused { address: String::new(), reason: error.to_string() }
}

impl Voters {
    fn get(&self, id: NodeId) -> Arc<Consensus> {
        lock(&self.0)[&id].clone()
    }

    /// Waits for a leader other than `old`.
    async fn leader_after(&self, old: Option<NodeId>) -> NodeId {
        let found = async {
            loop {
                let views: Vec<_> = lock(&self.0).values().map(|voter| voter.view()).collect();
                let mut leaders = views.iter().filter(|view| view.ready && view.leader != old);
                if let Some(leader) = leaders.find_map(|view| view.leader) {
                    return leader;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), found).await.expect("a new leader")
    }
}

impl RaftTransport for Voters {
    fn request_vote(
        &self,
        to: &Target,
        request: pb::VoteRequest,
        _: Duration,
    ) -> Reply<pb::VoteResponse> {
        let voter = self.get(to.node);
        async move { voter.on_request_vote(request).await.map_err(refusal) }.boxed()
    }

    fn poll(
        &self,
        to: &Target,
        question: PreVoteRequest,
        _: Duration,
    ) -> Reply<(Term, PreVoteResponse)> {
        let voter = self.get(to.node);
        async move { voter.on_poll(&question).map_err(refusal) }.boxed()
    }

    fn append(
        &self,
        to: &Target,
        lane: Lane,
        requests: BoxStream<'static, pb::AppendEntries>,
    ) -> Reply<AppendReplies> {
        let voter = self.get(to.node);
        async move { Ok(voter.on_append(lane, requests.map(Ok).boxed()).map_err(refusal).boxed()) }
            .boxed()
    }

    fn install_snapshot(
        &self,
        _: &Target,
        _: pb::SnapshotHead,
        _: BoxStream<'static, Bytes>,
    ) -> Reply<pb::Vote> {
        unreachable!("the log is short")
    }

    fn transfer_leader(
        &self,
        _: &Target,
        _: pb::LeaderTransfer,
        _: Duration,
    ) -> Reply<pb::LeaderTransferResult> {
        unreachable!("all scores are equal")
    }

    fn heartbeat(&self, to: &Target, heartbeat: Heartbeat, _: Duration) -> Reply<HeartbeatReply> {
        let voter = self.get(to.node);
        async move { Ok(voter.on_heartbeat(heartbeat)) }.boxed()
    }

    fn probe(&self, to: &Target) -> Reply<OwnDelays> {
        ready(Ok(self.get(to.node).on_probe())).boxed()
    }

    fn tether(&self, _: &Target) -> Reply<()> {
        pending().boxed()
    }

    fn dial(&self, _: &Target, _: Duration) -> BoxFuture<'static, Dialled> {
        ready(Dialled::Accepted).boxed()
    }

    fn test_link(&self, _: &Target, _: LinkTest, _: Duration) -> BoxFuture<'static, bool> {
        ready(true).boxed()
    }

    fn has_entries_moved(&self, _: &Target, _: tokio::time::Instant) -> bool {
        false
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_openraft_hangs_is_replaced() {
    let (voters, mut members) = (Arc::new(Voters::default()), BTreeMap::new());
    for id in (1..=3).map(NodeId) {
        let (name, address) = (format!("n{}", id.0), format!("127.0.0.1:{}", id.0));
        let options = ConsensusOptions {
            me: id,
            address: address.clone(),
            config: Arc::new(Config::profile("ci").unwrap()),
            clock: Clock::start(),
            peers: voters.clone(),
            stores: Stores::default(),
            records: Arc::new(drop),
            applied: tokio::sync::mpsc::unbounded_channel().0,
        };
        let voter = Consensus::start(options).await.unwrap();
        voter.set_score(0.5, Load::default());
        lock(&voters.0).insert(id, voter);
        members.insert(id, Member { id, name, address, voter: true, ..Member::default() });
    }
    for id in members.keys() {
        voters.get(*id).found(members.clone()).await.unwrap();
    }
    let old = voters.leader_after(None).await;
    let leader = voters.get(old);
    // Without an original, nothing would be repeated.
    let lacks_one = |sender: Arc<HeartbeatSender>| lock(&sender.state).original.is_none();
    let senders = &leader.network.heartbeats.senders;
    let sent = async {
        while lock(senders).values().filter_map(Weak::upgrade).any(lacks_one) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), sent).await.expect("the first heartbeats");
    let (_until_the_end, ended) = mpsc::channel::<()>();
    let hang = leader.raft.external_request(move |_| {
        tokio::task::block_in_place(|| ended.recv()).unwrap_err();
    });
    hang.await.unwrap();
    let new = voters.leader_after(Some(old)).await;
    assert!(voters.get(new).view().term > leader.view().term);
}

#[test]
fn a_repetition_names_only_later_entries_of_its_own_term() {
    for (to, expected) in
        [((4, 11), (4, 11)), ((4, 9), (4, 10)), ((3, 11), (4, 10)), ((5, 11), (4, 10))]
    {
        let mut id = Some(pb::LogId { term: 4, index: 10 });
        advance(&mut id, Some(LogId::new(LeaderId::new(to.0, 1).to_committed(), to.1)), 4);
        assert_eq!(id.map(|id| (id.term, id.index)), Some(expected));
    }
}
