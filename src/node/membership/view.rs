//! This node's view of the cluster and of its own membership.

use crate::net::address::relayed;
use crate::net::grpc_raft_transport::GrpcRaftTransport;
use crate::net::incarnations::Incarnation;
use crate::net::wire;
use crate::platform::lock;
use crate::platform::random::random_u64;
use crate::raft::{Consensus, Voter};
use crate::storage::Storage;
use bytes::Bytes;
use hustings_core::election::membership::MAX_VOTERS;
use hustings_core::error::Error;
use hustings_core::ids::{ClusterId, NodeId};
use hustings_core::state::command::Member;
use hustings_core::state::notes::Recovery;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

pub(crate) struct ClusterView {
    pub me: Member,
    /// Distinguishes this start of the node from other processes with the same id.
    pub life: Incarnation,
    /// Raft; `None` on nodes that may not vote.
    pub consensus: Option<Arc<Consensus>>,
    /// Connections to the other voters.
    pub peers: Arc<GrpcRaftTransport>,
    /// The data directory; `None` if the node keeps everything in memory.
    pub storage: Option<Arc<Storage>>,
    /// The id of the cluster as messages carry it. A node never changes its cluster.
    pub cluster_id: Arc<OnceLock<Bytes>>,
    /// This node votes or asks to become a voter.
    seated: AtomicBool,
    /// This node was started without the address of any other.
    pub(crate) founds_alone: AtomicBool,
    /// The leader cannot reach this worker at its own address.
    pub(super) is_relayed: AtomicBool,
    /// The last error on the way to being ready, for messages.
    trouble: Mutex<String>,
    /// The error because of which this node can never be ready.
    refusal: Mutex<Option<Error>>,
}

impl ClusterView {
    pub(crate) fn new(
        me: Member,
        consensus: Option<Arc<Consensus>>,
        peers: Arc<GrpcRaftTransport>,
        storage: Option<Arc<Storage>>,
    ) -> Arc<Self> {
        let life = Incarnation { incarnation: me.incarnation, number: random_u64().max(1) };
        peers.set_life(life);
        let (cluster_id, seated, founds_alone, is_relayed, trouble, refusal) = Default::default();
        let view = ClusterView {
            me,
            life,
            consensus,
            peers,
            storage,
            cluster_id,
            seated,
            founds_alone,
            is_relayed,
            trouble,
            refusal,
        };
        if let Some(cluster) = view.storage.as_ref().and_then(|storage| storage.identity().cluster)
        {
            view.belong(cluster);
        }
        Arc::new(view)
    }

    /// This node as other members see it.
    pub(crate) fn member(&self) -> Member {
        let me = Member { voter: self.seated.load(Ordering::Acquire), ..self.me.clone() };
        match self.is_relayed.load(Ordering::Acquire) {
            true => Member { address: relayed(me.id), client_address: String::new(), ..me },
            false => me,
        }
    }

    /// The voters in this node's log.
    pub(crate) fn voters(&self) -> Arc<BTreeMap<NodeId, Voter>> {
        self.consensus.as_ref().map(|consensus| consensus.voters()).unwrap_or_default()
    }

    /// The recoveries in this node's log.
    pub(crate) fn recoveries(&self) -> Vec<Recovery> {
        let of = |consensus: &Arc<Consensus>| consensus.state().lock().recoveries().to_vec();
        self.consensus.as_ref().map(of).unwrap_or_default()
    }

    pub(crate) fn has_log(&self) -> bool {
        self.consensus.as_ref().is_some_and(|consensus| consensus.is_founded())
    }

    /// The voter or member that has this name in this node's log.
    pub(crate) fn holder_of(&self, name: &str) -> Option<NodeId> {
        let voter = self.voters().iter().find(|(_, voter)| voter.name == name).map(|(id, _)| *id);
        voter.or_else(|| {
            let state = self.consensus.as_ref()?.state();
            state.lock().members().values().find(|member| member.name == name).map(|m| m.id)
        })
    }

    /// The present address of a voter, if this node is one too.
    pub(crate) fn address_of(&self, node: NodeId) -> Option<String> {
        self.consensus.as_ref()?.address_of(node)
    }

    /// Takes the address that a node gave for itself.
    pub(crate) fn hear_address(&self, node: NodeId, address: &str) {
        if let Some(consensus) = &self.consensus {
            consensus.hear_address(node, address);
        }
    }

    /// Sets whether this node asks to be a voter.
    pub(crate) fn set_voting(&self, votes: bool) {
        self.seated.store(votes, Ordering::Release);
    }

    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.cluster_id.get().and_then(|id| ClusterId::from_bytes(id))
    }

    /// The cluster's id as protobuf bytes; empty until it is known.
    pub(crate) fn cluster_bytes(&self) -> Bytes {
        self.cluster_id.get().cloned().unwrap_or_default()
    }

    /// Sets the cluster of this node, durably if there is a data directory.
    pub(crate) fn belong(&self, cluster: ClusterId) {
        if let Some(storage) = &self.storage {
            // A node whose disk fails stops by itself: see `end_when_broken`.
            let _ = storage.belong(cluster);
        }
        let _ = self.cluster_id.set(wire::id_bytes(cluster.to_bytes()));
        self.peers.set_cluster(cluster);
    }

    pub(crate) fn trouble(&self) -> String {
        lock(&self.trouble).clone()
    }

    pub(super) fn set_trouble(&self, trouble: String) {
        *lock(&self.trouble) = trouble;
    }

    pub(crate) fn refusal(&self) -> Option<Error> {
        lock(&self.refusal).clone()
    }

    pub(super) fn set_refusal(&self, error: Error) {
        *lock(&self.refusal) = Some(error);
    }

    /// Stops this node because another process uses its id.
    pub(super) fn give_way(&self, error: Error) {
        if let Some(storage) = &self.storage {
            storage.take_back_start();
            storage.health().fail(error.clone());
        }
        self.set_refusal(error);
    }

    /// True if this node will vote once it has a seat: there is room for it, or its seat is not committed yet.
    pub(crate) fn awaits_seat(&self) -> bool {
        let Some(consensus) = &self.consensus else { return false };
        let me = self.me.id;
        (self.lacks_seat() && consensus.voters().len() < MAX_VOTERS)
            || (consensus.voters().contains_key(&me) && consensus.is_being_seated(me))
    }

    /// True if this node wants to vote but has no seat, or its seat has another address. The leader may have failed to
    /// change that, so the node asks again.
    pub(super) fn lacks_seat(&self) -> bool {
        let here = |voter: &Voter| voter.address == self.me.address;
        let seated =
            |consensus: &Arc<Consensus>| consensus.voters().get(&self.me.id).is_some_and(here);
        self.seated.load(Ordering::Acquire) && !self.consensus.as_ref().is_some_and(seated)
    }
}
