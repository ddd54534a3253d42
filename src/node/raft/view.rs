//! This node's view of the Raft group, and notifications about changes.

use super::{Consensus, Voter};
use crate::net::succession::LeaderHint;
use crate::platform::{lock, watch};
use crate::storage::leader_id::NOBODY;
use crate::storage::raft_types::{TypeConfig, position};
use hustings_core::MonotonicTime;
use hustings_core::election::lease::{may_dispatch, why_no_leader};
use hustings_core::election::membership::VoterInfo;
use hustings_core::election::recovery::Standing;
use hustings_core::election::{RaftRole, RaftView};
use hustings_core::error::{Error, Result};
use hustings_core::ids::{LogIndex, NodeId, Term};
use hustings_core::round_trips::Limit;
use openraft::alias::StoredMembershipOf;
use openraft::metrics::RaftDataMetrics;
use openraft::raft::linearizable_read::LinearizerOption;
use openraft::{ReadPolicy, ServerState};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

/// The Raft group as this node sees it at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct View {
    /// The highest known term.
    pub term: Term,
    /// This node's role in the term.
    pub role: RaftRole,
    /// The leader of the term, if known.
    pub leader: Option<NodeId>,
    /// The node that this node voted for in the term; itself for a candidate or a leader.
    pub(crate) voted_for: Option<NodeId>,
    /// Empty if unknown.
    pub leader_address: String,
    /// This node leads, has applied its own first entry, and has its quorum's lease: it may dispatch.
    pub ready: bool,
    pub voters: Arc<BTreeMap<NodeId, Voter>>,
    /// (term, index) of the last entry in this node's log.
    pub last_log: (Term, LogIndex),
    /// (term, index) of the last applied entry.
    pub applied: (Term, LogIndex),
}

impl View {
    /// The node that this follower voted for: it may be the next leader.
    pub(crate) fn successor(&self) -> Option<LeaderHint> {
        let node = self.voted_for.filter(|_| self.role == RaftRole::Follower)?;
        let address = self.voters.get(&node)?.address.clone();
        Some(LeaderHint { term: self.term, node, address })
    }

    /// True if subscribers must be notified. New log entries alone do not count.
    fn differs(&self, other: &View) -> bool {
        (self.term, self.role, self.leader, self.ready)
            != (other.term, other.role, other.leader, other.ready)
            || self.voters != other.voters
    }
}

/// The voters of one configuration. They are asked for with every message and change rarely.
#[derive(Clone, Default)]
pub(super) struct VoterSet {
    configuration: Arc<StoredMembershipOf<TypeConfig>>,
    voters: Arc<BTreeMap<NodeId, Voter>>,
    ids: Arc<[NodeId]>,
    /// One set, or two while the voters change.
    sets: Arc<[Vec<NodeId>]>,
}

impl VoterSet {
    fn new(configuration: Arc<StoredMembershipOf<TypeConfig>>) -> Self {
        let membership = configuration.membership();
        let ids: BTreeSet<NodeId> = membership.voter_ids().map(NodeId).collect();
        let voter = |id: &NodeId| Some((*id, membership.get_node(&id.0)?.clone()));
        let voters = Arc::new(ids.iter().filter_map(voter).collect());
        let sets = membership.get_joint_config().iter();
        let sets = sets.map(|set| set.iter().copied().map(NodeId).collect()).collect();
        VoterSet { ids: ids.into_iter().collect(), sets, voters, configuration }
    }
}

/// Changes whenever a voter acknowledges entries.
pub(crate) type Acks = watch::Receiver<RaftDataMetrics<TypeConfig>>;

impl Consensus {
    /// The present view.
    pub fn view(&self) -> View {
        let raft = self.raft_view();
        let voters = self.voters();
        let applied = self.applied();
        let leads = raft.role == RaftRole::Leader;
        View {
            ready: leads
                && applied.0 == raft.term
                && self.holds_lease()
                && !self.stopping.load(SeqCst),
            leader_address: raft
                .leader
                .filter(|leader| voters.contains_key(leader))
                .and_then(|leader| self.address_of(leader))
                .unwrap_or_default(),
            term: raft.term,
            role: raft.role,
            voted_for: self.voted_for(raft.term),
            leader: raft.leader,
            last_log: raft.last_log,
            voters,
            applied,
        }
    }

    /// Notifies of changed views in first-come order. New log entries alone cause no notification.
    pub fn subscribe(&self) -> watch::Receiver<View> {
        self.views.receiver()
    }

    /// All members of the group: voters, and learners that become voters.
    pub fn members(&self) -> BTreeMap<NodeId, Voter> {
        let metrics = self.server.value();
        let nodes = metrics.membership_config.nodes();
        nodes.map(|(id, voter)| (NodeId(*id), voter.clone())).collect()
    }

    pub fn voters(&self) -> Arc<BTreeMap<NodeId, Voter>> {
        self.voter_set().voters
    }

    /// True while `node` is becoming a voter. Until that is committed, the former voters still need their own majority.
    pub(crate) fn is_being_seated(&self, node: NodeId) -> bool {
        let metrics = self.server.value();
        let former = metrics.committed_membership_config.membership().get_joint_config().first();
        former.is_some_and(|voters| !voters.contains(&node.0))
    }

    /// The voters: one set, or two while they change.
    pub fn voter_sets(&self) -> Arc<[Vec<NodeId>]> {
        self.voter_set().sets
    }

    /// The log position and the voters, for the diagnosis of a recovery. The caller adds the name and the cluster.
    pub fn standing(&self) -> Standing {
        let VoterSet { voters, sets, .. } = self.voter_set();
        let seat = |node: &NodeId| {
            let Voter { name, address } = voters.get(node)?.clone();
            Some((*node, VoterInfo { name, address: self.address_of(*node).unwrap_or(address) }))
        };
        let former = self.state.lock().recoveries().iter().map(|it| it.former).collect();
        Standing {
            node: self.me,
            former,
            has_leader: self.may_dispatch() || self.heard_leader().is_some(),
            last_log: position(self.stores.last_log().as_ref()),
            voters: sets.iter().map(|set| set.iter().filter_map(seat).collect()).collect(),
            ..Standing::default()
        }
    }

    /// The present address of a member of the group. The log may still have an earlier one.
    pub(crate) fn address_of(&self, node: NodeId) -> Option<String> {
        lock(&self.network.addresses).of(node).map(str::to_owned)
    }

    /// The address of a voter as the log has it.
    pub fn seat_address(&self, node: NodeId) -> Option<String> {
        self.voters().get(&node).map(|voter| voter.address.clone())
    }

    /// Takes the address that a node gave for itself.
    pub fn hear_address(&self, node: NodeId, address: &str) {
        // The log's news comes first, or it would replace this later.
        self.voter_set();
        lock(&self.network.addresses).hear(node, address);
    }

    fn voter_set(&self) -> VoterSet {
        let configuration = self.server.value().membership_config.clone();
        let mut known = lock(&self.voter_set);
        if !Arc::ptr_eq(&known.configuration, &configuration) {
            let group = configuration.nodes().map(|(id, voter)| (NodeId(*id), &*voter.address));
            lock(&self.network.addresses).follow_log(group);
            *known = VoterSet::new(configuration);
        }
        known.clone()
    }

    /// The leader that this node hears; itself only while it may dispatch.
    pub(crate) fn heard_leader(&self) -> Option<NodeId> {
        let now = self.clock.now();
        self.elector().heard_leader(now)
    }

    /// True if this node leads and has its quorum's lease right now.
    pub fn may_dispatch(&self) -> bool {
        self.server.value().state == ServerState::Leader
            && self.holds_lease()
            && !self.stopping.load(SeqCst)
    }

    /// Confirms with a quorum that this node still leads, and waits until everything committed so far is applied here
    /// (Raft's ReadIndex). Reads never rely on a lease.
    pub async fn confirm(&self) -> Result<()> {
        let most = self.quorum_limit(Limit::CONFIRMATION);
        let read = async {
            self.wait_while_silent().await;
            self.network.matched.close(self.raft_view().term);
            // openraft would keep the read for the whole of its lease.
            let kept = self.clock.stretch(most * 2);
            let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(kept);
            self.raft.ensure_linearizable(option).await
        };
        let problem = match tokio::time::timeout(self.clock.stretch(most), read).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no quorum answered within {most:?}"),
        };
        Err(Error::NoQuorum { detail: format!("{}; {problem}", self.quorum_text()) })
    }

    /// Why nobody leads, for example `2 of 5 voters reachable, need 3`.
    pub(crate) fn quorum_text(&self) -> String {
        why_no_leader(self.reachable_voters(), self.voters().len())
    }

    /// Number of reachable voters, this node included.
    pub(crate) fn reachable_voters(&self) -> usize {
        let now = self.clock.now();
        self.elector().live_voters(now)
    }

    /// The state of Raft that the elector needs.
    pub(super) fn raft_view(&self) -> RaftView {
        let voters = self.voter_set().ids;
        let metrics = self.server.value();
        let term = metrics.vote.leader_id().term;
        let role = match metrics.state {
            ServerState::Leader => RaftRole::Leader,
            ServerState::Candidate => RaftRole::Candidate,
            ServerState::Learner => RaftRole::Learner,
            ServerState::Follower | ServerState::Shutdown => RaftRole::Follower,
        };
        // In term 0, openraft reports the founder as leader although nobody was elected.
        let leader = metrics.current_leader.filter(|_| term > 0).map(NodeId);
        let last_log = position(self.raft.data_metrics().value().last_log.as_ref());
        RaftView { term, role, leader, voters, last_log }
    }

    /// Updates the view and notifies subscribers if it changed.
    pub(super) fn publish_view(&self) {
        let view = self.view();
        self.views.modify(|old| {
            let news = old.differs(&view);
            *old = view;
            news
        });
    }

    fn voted_for(&self, term: Term) -> Option<NodeId> {
        let leader_id = *self.server.value().vote.leader_id();
        let has_voted = leader_id.term == term && leader_id.voted_for != NOBODY;
        has_voted.then_some(NodeId(leader_id.voted_for))
    }

    pub(super) fn holds_lease(&self) -> bool {
        let (now, voters) = (self.clock.now(), self.voter_set());
        let acked = self.quorum_time(now, &voters.sets);
        let holds_for = |lease| may_dispatch(now, acked, lease, voters.ids.len());
        // Round trips only lengthen the configured lease, so the elector is rarely needed.
        holds_for(self.config.election.dispatch_lease()) || holds_for(self.elector().lease())
    }

    /// Notifies of acknowledgements that may renew the quorum's lease, except answers to repeated heartbeats.
    pub(crate) fn acks(&self) -> Acks {
        self.raft.data_metrics()
    }

    /// The end of the lease if no voter answers any more; `None` without a lease.
    pub(super) fn lease_end(&self) -> Option<MonotonicTime> {
        Some(self.last_quorum_ack()?.after(self.elector().lease()))
    }

    /// When this leader sent the last message that a quorum answered.
    pub(super) fn last_quorum_ack(&self) -> Option<MonotonicTime> {
        self.quorum_time(self.clock.now(), &self.voter_sets())
    }

    fn quorum_time(&self, now: MonotonicTime, sets: &[Vec<NodeId>]) -> Option<MonotonicTime> {
        let term = self.server.value().vote.leader_id().term;
        lock(&self.network.answers).quorum_time((self.me, now), term, sets)
    }
}
