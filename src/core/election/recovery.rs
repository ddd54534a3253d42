//! Decides how a cluster goes on that has lost the logs of a majority of its voters.
//!
//! ```text
//!   all running nodes are asked ──▶ diagnose ──▶ the node with the latest log becomes the only voter of a new cluster
//!   a node of the former cluster hears of it ──▶ it rejoins under a new id, or stops if it has entries that were lost
//! ```
//!
//! This is no agreement protocol. An operator or the owner of the nodes acts on the diagnosis, and the new cluster id
//! keeps the former voters from voting.
//!
//! A restore builds the same entries on the snapshot in a backup.
//!
//! A *standing* is what a running node reports about its log. The *survivor* is the node with the latest log.

use super::membership::VoterInfo;
use crate::ids::{ClusterId, LogId, LogIndex, NodeId};
use crate::proto as pb;
use crate::state::notes::Recovery;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The voters of one Raft configuration.
pub type VoterSet = BTreeMap<NodeId, VoterInfo>;

/// The identity, cluster and log position of a running node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    pub node: NodeId,
    /// Its name, and its address for other nodes.
    pub info: VoterInfo,
    pub cluster: Option<ClusterId>,
    /// The clusters whose log its own cluster continues.
    pub former: Vec<ClusterId>,
    /// True if it leads or hears a leader.
    pub has_leader: bool,
    /// The last entry in its log.
    pub last_log: LogId,
    /// The voters in its log: one set, or two while the voters change. Empty if it has no log.
    pub voters: Vec<VoterSet>,
    /// Addresses of voters that have listed it in another log than its own.
    pub witnesses: Vec<String>,
}

/// Why a cluster has no leader, and what helps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Diagnosis {
    /// It has a leader.
    Led,
    /// A majority has its logs and can elect one.
    Electing,
    /// These voters do not answer. They must be started, or be named as lost.
    Waiting { silent: Vec<VoterInfo> },
    /// No majority can exist again. The cluster must continue from the log of `survivor`.
    Force { survivor: NodeId },
    /// No node has a log.
    Empty,
    /// The nodes have the logs of clusters that have nothing to do with each other.
    Unrelated { clusters: Vec<ClusterId> },
}

/// Judges the answers of all running nodes. `lost` are names of voters that will not return.
pub fn diagnose(standings: &[Standing], lost: &[String]) -> Diagnosis {
    if standings.iter().any(|standing| standing.has_leader) {
        return Diagnosis::Led;
    }
    let former: BTreeSet<ClusterId> = standings.iter().flat_map(|s| s.former.clone()).collect();
    let is_current = |s: &&Standing| s.cluster.is_none_or(|cluster| !former.contains(&cluster));
    let current: Vec<&Standing> = standings.iter().filter(is_current).collect();
    let logs = || current.iter().copied().filter(|standing| !standing.voters.is_empty());
    let clusters: BTreeSet<ClusterId> = logs().filter_map(|standing| standing.cluster).collect();
    if clusters.len() > 1 {
        return Diagnosis::Unrelated { clusters: clusters.into_iter().collect() };
    }
    let Some(latest) = logs().max_by_key(|s| (s.last_log, Reverse(&s.info.name))) else {
        return Diagnosis::Empty;
    };
    if logs().any(|candidate| candidate.can_win(&current)) {
        return Diagnosis::Electing;
    }
    let is_silent = |(node, voter): &(&NodeId, &VoterInfo)| {
        let is_there = |s: &Standing| {
            s.node == **node || s.info.name == voter.name || s.info.address == voter.address
        };
        !lost.contains(&voter.name) && !standings.iter().any(is_there)
    };
    let silent: BTreeMap<_, _> = latest.voters.iter().flatten().filter(is_silent).collect();
    let mut silent: Vec<VoterInfo> = silent.into_values().cloned().collect();
    silent.sort_by(|a, b| a.name.cmp(&b.name));
    if silent.is_empty() {
        return Diagnosis::Force { survivor: latest.node };
    }
    Diagnosis::Waiting { silent }
}

impl Standing {
    /// True if Raft's rules let `running` elect this node.
    fn can_win(&self, running: &[&Standing]) -> bool {
        let grants = |voter: &&NodeId| {
            running.iter().any(|other| other.node == **voter && other.last_log <= self.last_log)
        };
        self.voters.iter().any(|set| set.contains_key(&self.node))
            && self.voters.iter().all(|set| set.keys().filter(grants).count() > set.len() / 2)
    }

    pub fn to_proto(&self) -> pb::Standing {
        let seat = |(node, info): (&NodeId, &VoterInfo)| pb::Seat {
            node: node.0,
            name: info.name.clone(),
            address: info.address.clone(),
        };
        let set = |set: &VoterSet| pb::Seats { seats: set.iter().map(seat).collect() };
        let id = |cluster: &ClusterId| cluster.to_bytes().to_vec().into();
        pb::Standing {
            me: Some(seat((&self.node, &self.info))),
            cluster_id: self.cluster.as_ref().map(id).unwrap_or_default(),
            former_cluster_ids: self.former.iter().map(id).collect(),
            has_leader: self.has_leader,
            last_log_term: self.last_log.0,
            last_log_index: self.last_log.1,
            voters: self.voters.iter().map(set).collect(),
            witnesses: self.witnesses.clone(),
        }
    }

    pub fn from_proto(standing: pb::Standing) -> Self {
        let seat = |pb::Seat { node, name, address }| (NodeId(node), VoterInfo { name, address });
        let set = |set: pb::Seats| set.seats.into_iter().map(seat).collect();
        let (node, info) = seat(standing.me.unwrap_or_default());
        let former = standing.former_cluster_ids.iter();
        Standing {
            node,
            info,
            cluster: ClusterId::from_bytes(&standing.cluster_id),
            former: former.filter_map(|id| ClusterId::from_bytes(id)).collect(),
            has_leader: standing.has_leader,
            last_log: (standing.last_log_term, standing.last_log_index),
            voters: standing.voters.into_iter().map(set).collect(),
            witnesses: standing.witnesses,
        }
    }
}

/// True if the log that `recovery` continued has everything that a node of the former cluster may have confirmed. That
/// node's log ends at `last_log`, and it knows the entries up to the index `committed` to be committed.
pub fn keeps_log(recovery: &Recovery, last_log: LogId, committed: LogIndex) -> bool {
    last_log <= recovery.last_log && committed <= recovery.last_log.1
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: ClusterId = ClusterId(1);

    fn info(seat: u64) -> VoterInfo {
        VoterInfo { name: format!("n{seat}"), address: format!("host:{seat}") }
    }

    fn set(ids: &[u64]) -> VoterSet {
        ids.iter().map(|id| (NodeId(*id), info(*id))).collect()
    }

    fn voter(id: u64, last_log: LogId) -> Standing {
        let (node, voters) = (NodeId(id), vec![set(&[1, 2, 3, 4, 5])]);
        Standing { node, info: info(id), cluster: Some(OLD), last_log, voters, ..empty(id) }
    }

    fn empty(seat: u64) -> Standing {
        Standing { node: NodeId(100 + seat), info: info(seat), ..Standing::default() }
    }

    #[test]
    fn the_latest_log_is_that_of_the_highest_term_then_index() {
        let all = [voter(1, (2, 90)), voter(2, (3, 10)), empty(3), empty(4), empty(5)];
        assert_eq!(diagnose(&all, &[]), Diagnosis::Force { survivor: NodeId(2) });
        let all = [voter(1, (3, 11)), voter(2, (3, 10)), empty(3), empty(4), empty(5)];
        assert_eq!(diagnose(&all, &[]), Diagnosis::Force { survivor: NodeId(1) });
    }

    #[test]
    fn a_silent_voter_is_waited_for_until_it_is_named() {
        let all = [voter(1, (2, 9)), empty(3), empty(4)];
        assert_eq!(diagnose(&all, &[]), Diagnosis::Waiting { silent: vec![info(2), info(5)] });
        assert_eq!(diagnose(&all, &["n5".into()]), Diagnosis::Waiting { silent: vec![info(2)] });
        let lost = ["n5".into(), "n2".into()];
        assert_eq!(diagnose(&all, &lost), Diagnosis::Force { survivor: NodeId(1) });
    }

    #[test]
    fn nothing_is_forced_while_a_majority_has_its_logs_or_somebody_leads() {
        let all = [voter(1, (2, 9)), voter(2, (1, 1)), voter(3, (2, 3))];
        let lost = ["n3".into(), "n4".into(), "n5".into()];
        assert_eq!(diagnose(&all, &lost), Diagnosis::Electing);
        let led = [Standing { has_leader: true, ..voter(1, (2, 9)) }];
        assert_eq!(diagnose(&led, &lost), Diagnosis::Led);
        assert_eq!(diagnose(&[empty(1), empty(2)], &[]), Diagnosis::Empty);
    }

    #[test]
    fn a_change_of_voters_needs_both_majorities() {
        let joint = |id| Standing { voters: vec![set(&[1, 2]), set(&[1, 6])], ..voter(id, (2, 9)) };
        assert_eq!(diagnose(&[joint(1), joint(2), joint(6)], &[]), Diagnosis::Electing);
        let all = [joint(1), joint(2), empty(6)];
        assert_eq!(diagnose(&all, &[]), Diagnosis::Force { survivor: NodeId(1) });
    }

    #[test]
    fn the_log_of_a_former_cluster_is_never_continued() {
        let (cluster, voters) = (Some(ClusterId(2)), vec![set(&[1, 2, 3])]);
        let new = Standing { cluster, voters, former: vec![OLD], ..voter(1, (3, 5)) };
        let all = [new.clone(), voter(2, (9, 99)), empty(3)];
        assert_eq!(diagnose(&all, &[]), Diagnosis::Force { survivor: NodeId(1) });
        let all = [Standing { former: Vec::new(), ..new.clone() }, voter(2, (9, 99))];
        assert_eq!(diagnose(&all, &[]), Diagnosis::Unrelated { clusters: vec![OLD, ClusterId(2)] });
        assert_eq!(Standing::from_proto(new.to_proto()), new);
    }

    #[test]
    fn a_log_is_kept_only_up_to_the_point_of_the_recovery() {
        let recovery = Recovery { former: OLD, last_log: (3, 10), wall_ms: 0 };
        assert!(keeps_log(&recovery, (3, 10), 10) && keeps_log(&recovery, (2, 50), 8));
        assert!(!keeps_log(&recovery, (3, 11), 8) && !keeps_log(&recovery, (4, 9), 8));
        assert!(!keeps_log(&recovery, (2, 50), 11));
    }
}
