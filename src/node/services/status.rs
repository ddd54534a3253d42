//! Answers questions about a node, its cluster and its history.

use super::fault_service::FaultService;
use super::unavailable;
use crate::clock::START;
use crate::driver::Request;
use crate::log::history::Stamped;
use crate::membership::admission::AdmissionCalls;
use crate::membership::envelope::Refusals;
use crate::membership::{Handles, Restart};
use crate::net::succession::LeaderHint;
use crate::net::wire;
use crate::platform::{lock, spawn};
use crate::proto as pb;
use crate::raft::{Consensus, Voter};
use hustings_core::election::RaftRole;
use hustings_core::election::membership::VoterInfo;
use hustings_core::election::ranking::RankEntry;
use hustings_core::election::recovery::Standing;
use hustings_core::election::slowness::Delay;
use hustings_core::error::Error;
use hustings_core::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tonic::Status;

/// Time for an answer to leave before the node restarts.
const ANSWER_FIRST: Duration = Duration::from_millis(100);

/// Assembles the status of this node.
pub struct StatusService {
    pub(crate) node: Arc<Handles>,
    pub(crate) admission: Arc<AdmissionCalls>,
    pub faults: Arc<FaultService>,
    pub refusals: Arc<Refusals>,
    pub(crate) callback_error: Mutex<String>,
}

impl StatusService {
    /// The status for callers over the network. A leader first confirms its leadership with a quorum.
    pub async fn confirmed(&self) -> Result<pb::StatusResponse, Status> {
        if self.node.leader.leads()
            && let Some(consensus) = &self.node.consensus
            && consensus.confirm().await.is_err()
        {
            return self.assemble(false).await;
        }
        self.current().await
    }

    /// The status as this node sees it. A leader relies on its lease here.
    pub async fn current(&self) -> Result<pb::StatusResponse, Status> {
        self.assemble(self.node.leader.leads()).await
    }

    async fn assemble(&self, leads: bool) -> Result<pb::StatusResponse, Status> {
        let seen = self.node.driver.ask(Request::Status).await.map_err(unavailable)?;
        let mut response = pb::StatusResponse {
            me: Some(wire::member_for_clients(&self.node.view.member())),
            cluster_id: self.node.view.cluster_bytes(),
            role: pb::Role::Worker as i32,
            leader_ready: leads,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            draining: seen.draining || self.node.lifecycle.stopping.initialized(),
            uptime_ms: self.node.clock.now().since(START).as_millis() as u64,
            allow_pickle: self.node.functions.allows_pickle(),
            allow_faults: self.faults.is_allowed,
            faults: self.faults.links_out(),
            clock_rate: self.node.clock.rate(),
            removed: self.node.lifecycle.removed.load(Ordering::Acquire),
            problem: self.node.view.refusal().as_ref().map(Error::to_string).unwrap_or_default(),
            refusals: Some(refusals(&self.refusals)),
            external_store: self.node.config.external_store.clone(),
            payload_bytes: self.node.config.limits.payload_bytes,
            wants_receipts: self.node.config.limits.expires_by_time(),
            feature_level: self.node.consensus.as_ref().map_or(0, |c| c.state().lock().level()),
            history_id: self.node.history.id(),
            last_seq: self.node.history.last_seq(),
            assign_reach: Some(self.node.config.assign_reach).filter(|it| it.is_finite()),
            steal_reach: Some(self.node.config.steal.reach).filter(|it| it.is_finite()),
            callback_error: lock(&self.callback_error).clone(),
            ..seen.response
        };
        // The node's position comes from the cluster once it is known there.
        let mut known = response.members.iter().filter_map(|m| m.member.as_ref());
        let standing = known.find(|m| m.id == self.node.me.id.0).map(|m| (m.x, m.y));
        if let (Some(me), Some((x, y))) = (response.me.as_mut(), standing) {
            (me.x, me.y) = (x, y);
        }
        let mut leader = seen.leader;
        if let Some(consensus) = self.node.consensus.as_ref().filter(|_| !response.removed) {
            let view = consensus.view();
            response.role = role_out(view.role, leads) as i32;
            if let Some(missing) =
                self.admission.founding.missing().filter(|_| view.voters.is_empty())
            {
                (response.role, response.missing_founders) = (pb::Role::Founding as i32, missing);
            }
            response.slow = self.slow_parts(consensus);
            response.term = view.term;
            response.last_log_index = view.last_log.1;
            response.voters = view.voters.len() as u32;
            response.voters_reachable = consensus.reachable_voters() as u32;
            response.is_seated = view.voters.contains_key(&self.node.me.id)
                && !consensus.is_being_seated(self.node.me.id)
                && self.node.values.local.with(|copies, _| copies.has_caught_up());
            let ranked = |row: RankEntry| pb::RankedVoter {
                node: row.node.0,
                score: row.score,
                caught_up: row.caught_up,
            };
            response.ranking = consensus.table().into_iter().map(ranked).collect();
            let voters: BTreeSet<u64> = view.voters.keys().map(|voter| voter.0).collect();
            let has_leader = leads || consensus.heard_leader().is_some();
            for member in response.members.iter_mut().filter_map(|m| m.member.as_mut()) {
                // Scripts wait for this before they stop the next voter. Without a leader, the commit may be outdated.
                let is_early = has_leader && consensus.is_being_seated(NodeId(member.id));
                let votes = voters.contains(&member.id) && !is_early;
                member.voter = votes || (voters.is_empty() && member.voter);
            }
            // A follower knows the scores of the voters from the leader's table.
            for status in response.members.iter_mut().filter(|status| status.load.is_none()) {
                let id = status.member.as_ref().map_or(0, |member| member.id);
                let row = response.ranking.iter().find(|row| row.node == id);
                status.score = row.map_or(0.0, |row| row.score);
                status.synthetic = consensus.is_synthetic(NodeId(id));
            }
            let gone = self.gone_voters(&view.voters, &response);
            response.members.extend(gone);
            // A voter names the leader that it hears from, or none.
            if view.voters.contains_key(&self.node.me.id) {
                let heard = consensus.heard_leader().filter(|_| view.role != RaftRole::Leader);
                leader = heard.map(|node| LeaderHint {
                    term: view.term,
                    node,
                    address: view.leader_address,
                });
            }
        }
        if leads {
            leader = Some(LeaderHint {
                term: response.term,
                node: self.node.me.id,
                address: self.node.me.address.clone(),
            });
        }
        if let Some(LeaderHint { term, node, address }) = leader {
            response.leader_node = node.0;
            response.leader_address = self.address_told(&response, node).unwrap_or(address);
            response.term = response.term.max(term);
        }
        response.standing = Some(self.standing(response.leader_node != 0).to_proto());
        Ok(response)
    }

    fn slow_parts(&self, consensus: &Consensus) -> Vec<pb::SlowPart> {
        let named = consensus.delays().into_iter();
        let part = |(name, delay): (String, Delay)| pb::SlowPart {
            node: delay.node.0,
            part: delay.part.into_str().to_owned(),
            seconds: delay.time.as_secs_f64(),
            text: delay.describe(&name, &self.node.me.name),
            name,
        };
        named.filter(|(_, delay)| delay.is_slow).map(part).collect()
    }

    fn standing(&self, has_leader: bool) -> Standing {
        let me = &self.node.me;
        let is_removed = self.node.lifecycle.removed.load(Ordering::Acquire);
        let consensus = self.node.consensus.as_ref().filter(|_| !is_removed);
        let of_raft = consensus.map(|consensus| consensus.standing()).unwrap_or_default();
        Standing {
            node: me.id,
            info: VoterInfo { name: me.name.clone(), address: me.address.clone() },
            cluster: self.node.view.cluster(),
            has_leader: has_leader || of_raft.has_leader,
            witnesses: self.admission.founding.lock().witnesses().iter().cloned().collect(),
            ..of_raft
        }
    }

    /// Restarts this node as the only voter, if it is still as the caller found it.
    pub(crate) async fn force_new_cluster(&self, expected: Standing) -> Result<(), Status> {
        let now = Standing::from_proto(self.current().await?.standing.unwrap_or_default());
        let log = |standing: &Standing| (standing.node, standing.cluster, standing.last_log);
        if now.has_leader || now.voters.is_empty() || log(&now) != log(&expected) {
            let text = "the cluster has changed meanwhile; see `hustings status`";
            return Err(Status::failed_precondition(text));
        }
        let lifecycle = self.node.lifecycle.clone();
        spawn(async move {
            tokio::time::sleep(ANSWER_FIRST).await;
            let _ = lifecycle.restart.set(Restart::Alone);
        });
        Ok(())
    }

    /// Voters that are not members at present. A node that disconnects for long is no longer a member, but stays a
    /// voter until it returns, is replaced or is removed. Before there are any members, the result is empty.
    fn gone_voters(
        &self,
        voters: &BTreeMap<NodeId, Voter>,
        pb::StatusResponse { members, departed, .. }: &pb::StatusResponse,
    ) -> Vec<pb::MemberStatus> {
        let known: BTreeSet<u64> =
            members.iter().filter_map(|m| m.member.as_ref()).map(|member| member.id).collect();
        let gone = voters.iter().filter(|(id, _)| !known.is_empty() && !known.contains(&id.0));
        // The voter of a restored backup has no address in its first entries.
        let told = gone.filter(|(_, voter)| !voter.address.is_empty()).map(|(id, voter)| {
            // If clients have separate listeners, this address is not for them.
            let address = if self.node.me.client_address.is_empty() {
                voter.address.clone()
            } else {
                String::new()
            };
            let member = pb::Member {
                id: id.0,
                name: voter.name.clone(),
                address,
                voter: true,
                ..departed.iter().find(|it| it.id == id.0).cloned().unwrap_or_default()
            };
            pb::MemberStatus { member: Some(member), alive: false, ..Default::default() }
        });
        told.collect()
    }

    /// The address of `node` for clients. Empty if clients have separate listeners and the address is unknown.
    fn address_told(&self, response: &pb::StatusResponse, node: NodeId) -> Option<String> {
        let mut known =
            response.members.iter().filter_map(|m| m.member.as_ref()).chain(&response.me);
        let told = known.find(|member| member.id == node.0).map(|member| member.address.clone());
        told.or_else(|| (!self.node.me.client_address.is_empty()).then(String::new))
    }
}

/// A leader that may not dispatch is shown as a candidate.
fn role_out(role: RaftRole, leads: bool) -> pb::Role {
    match role {
        RaftRole::Leader if leads => pb::Role::Leader,
        RaftRole::Leader | RaftRole::Candidate => pb::Role::Candidate,
        RaftRole::Follower => pb::Role::Follower,
        RaftRole::Learner => pb::Role::Worker,
    }
}

/// Converts the error of a membership change. The status code tells the client whether waiting helps.
pub(crate) fn of_change(error: Error) -> Status {
    let text = error.to_string();
    match error {
        Error::UnsafeMembershipChange { .. } => Status::failed_precondition(text),
        Error::MembershipChangeInProgress { .. } => Status::aborted(text),
        Error::Config { .. } => Status::not_found(text),
        Error::WaitTimeout { .. } => Status::deadline_exceeded(text),
        _ => Status::unavailable(text),
    }
}

fn refusals(refusals: &Refusals) -> pb::Refusals {
    pb::Refusals {
        wrong_cluster: refusals.wrong_cluster.load(Ordering::Relaxed),
        wrong_node: refusals.wrong_node.load(Ordering::Relaxed),
        strangers: refusals.strangers.load(Ordering::Relaxed),
    }
}

pub(crate) fn record_out(row: &Stamped) -> pb::Record {
    let record = &row.record;
    pb::Record {
        seq: row.seq,
        at_us: row.at_us,
        node: row.node.0,
        node_name: row.node_name.to_string(),
        kind: record.kind.into_str().to_owned(),
        term: record.term,
        subject: record.subject.0,
        score: record.score,
        rank: record.rank,
        task_id: record.task.map_or_else(Default::default, |task| wire::id_bytes(task.to_bytes())),
        attempt: record.attempt,
        value: record.value,
        detail: record.detail.clone(),
        fields: Some(record.fields.to_proto()),
    }
}
