//! Founds the Raft group, adds and removes voters, and transfers leadership. The core decides which changes are safe.

use super::{Consensus, Voter, stopped};
use crate::net::raft_transport::Target;
use crate::storage::raft_types::TypeConfig;
use hustings_core::election::RaftRole;
use hustings_core::election::handover::HandoverReason;
use hustings_core::election::membership::{Group, Plan, Refusal, VoterInfo};
use hustings_core::error::{Error, Result};
use hustings_core::ids::NodeId;
use hustings_core::round_trips::Limit;
use hustings_core::state::command::Member;
use openraft::errors::{ChangeMembershipError, ClientWriteError, InitializeError, RaftError};
use openraft::{ChangeMembers, Instant};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A new voter that answers is given up after this time without progress.
const STALLED: Duration = Duration::from_mins(1);
/// Checks within one time limit.
const LOOKS: u32 = 10;
/// Least time limit for the commit of a new configuration. Afterwards it is unknown whether it will be committed.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Least time limit for a voter that can take over to appear, and the time between checks.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(2);
const SUCCESSOR_CHECK: Duration = Duration::from_millis(5);

/// A node that is no voter any more. It asks for its seat again, so no voter is added until this is dropped.
pub struct Unseated<'a> {
    pub warning: Option<String>,
    _change: tokio::sync::MutexGuard<'a, ()>,
}

impl Consensus {
    /// Founds the group. Every founder may call this with the same `members`; an existing group does not change.
    pub async fn found(&self, members: BTreeMap<NodeId, Member>) -> Result<()> {
        let refuse = |problem: String| Err(Error::InvalidPeers { problem });
        let most = self.config.election.max_voters;
        if members.is_empty() || members.len() > most {
            let count = members.len();
            return refuse(format!("{count} founders; give between 1 and {most} voters"));
        }
        let Some(mine) = members.get(&self.me) else {
            return refuse(format!("this node ({}) is not among the founders", self.me));
        };
        if mine.address != self.address {
            return refuse(format!(
                "the founders know this node as {}, but it listens on {}",
                mine.address, self.address
            ));
        }
        let voter =
            |(id, Member { address, name, .. }): (NodeId, Member)| (id.0, Voter { address, name });
        let voters: BTreeMap<u64, Voter> = members.into_iter().map(voter).collect();
        match self.raft.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => return Err(stopped(error)),
        }
        self.wake.notify_one();
        Ok(())
    }

    /// Transfers leadership to `to`, or to the best live and caught-up voter. Returns once there is a new leader.
    /// `why` is for the history.
    pub async fn transfer_leader(&self, to: Option<NodeId>, why: HandoverReason) -> Result<NodeId> {
        let no = |detail: &str| Err(Error::NoQuorum { detail: detail.into() });
        let to = match to {
            None => self.wait_for_successor(why).await,
            given => given,
        };
        let mut news = self.subscribe();
        let view = self.view();
        if view.role != RaftRole::Leader {
            return no("this node does not lead, so it cannot hand over; ask the leader");
        }
        let now = self.clock.now();
        let target = {
            let mut elector = self.elector();
            let target = to.or_else(|| elector.plan_handover(now));
            let known = target.filter(|node| *node != self.me && view.voters.contains_key(node));
            if let Some(node) = known {
                elector.start_handover(now, node, why);
            }
            known
        };
        let Some(target) = target else {
            return no("no other live, caught-up voter can take over");
        };
        self.wake.notify_one();
        let moved = async {
            // A new term with any leader ends the transfer.
            while self.view().term == view.term || self.view().leader.is_none() {
                if !news.wait().await {
                    return;
                }
            }
        };
        let most = self.elector().limit(Limit::HANDOVER, target);
        if tokio::time::timeout(self.clock.stretch(most), moved).await.is_err() {
            let what = format!("{target} to take over");
            return Err(Error::WaitTimeout { what, waited: most });
        }
        match self.view().leader {
            Some(leader) if leader != self.me => Ok(leader),
            Some(_) => {
                no("nobody took over, so this node leads on; look whether the other voters live")
            }
            None => no("the new leader is not known yet"),
        }
    }

    /// Waits a while for the voter that should take over. The table of a new leader shows nobody as caught up, and that
    /// of a busy one may do so for a moment.
    async fn wait_for_successor(&self, why: HandoverReason) -> Option<NodeId> {
        let end =
            self.clock.now().after(self.quorum_limit(Limit::HANDOVER.at_least(SUCCESSOR_TIMEOUT)));
        loop {
            let (now, view) = (self.clock.now(), self.view());
            let may_come = view.role == RaftRole::Leader && view.voters.len() > 1 && now < end;
            let chosen = self.elector().choose_successor(now, why);
            if !may_come || chosen.is_some() {
                return chosen;
            }
            self.clock.sleep(SUCCESSOR_CHECK).await;
        }
    }

    /// Gives a node the seat that it asks for: a new one, or its own at a new address. Leader only; one change at a
    /// time.
    pub async fn seat_or_move(&self, member: Member) -> Result<()> {
        match self.seat_address(member.id) {
            None => self.seat(member).await.map(drop),
            Some(address) if address != member.address => self.move_voter(member).await,
            Some(_) => Ok(()),
        }
    }

    async fn move_voter(&self, moved: Member) -> Result<()> {
        let _guard = self.begin_change().await?;
        let voter = Voter { address: moved.address, name: moved.name };
        let change = ChangeMembers::SetNodes(BTreeMap::from([(moved.id.0, voter)]));
        self.commit_change(change, true, format!("the new address of {}", moved.id)).await
    }

    /// Makes `new` a voter; it replaces a voter with the same name or address. Leader only; one change at a time.
    /// Returns once the new configuration is committed, with a warning if there is one.
    pub async fn seat(&self, new: Member) -> Result<Option<String>> {
        let _guard = self.begin_change().await?;
        let seat = VoterInfo { name: new.name.clone(), address: new.address.clone() };
        let Some(plan) = self.plan(|group| group.plan_seat(new.id, &seat)).await? else {
            return Ok(None);
        };
        let check_removal = || match self.state().lock().is_expelled(new.id) {
            true => Err(Error::Removed { node: seat.name.clone() }),
            false => Ok(()),
        };
        check_removal()?;
        let target = Target { node: new.id, name: new.name.clone(), address: new.address.clone() };
        let voter = Voter { address: new.address, name: new.name };
        self.probe_later(&target);
        let catch_up = self.catch_up(new.id, voter);
        let caught_up = tokio::select! {
            biased;
            // A removal that was proposed earlier has been applied by then.
            added = catch_up => match added.and_then(|()| check_removal()) {
                Ok(()) => self.change(plan.voters).await,
                Err(error) => Err(error),
            },
            waited = self.stalls(new.id) => {
                Err(Error::WaitTimeout { what: format!("voter {} to catch up", new.id), waited })
            }
        };
        if caught_up.is_err() && !self.voters().contains_key(&new.id) {
            // Without a vote the node needs no log, so it is removed from the group and goes on as a worker.
            let leave = ChangeMembers::RemoveNodes(BTreeSet::from([new.id.0]));
            let _ = self.commit_change(leave, true, String::new()).await;
        }
        caught_up.map(|()| plan.warning)
    }

    /// Removes `node` from the voters, if it is one. Leader only. A leader must first transfer leadership before it is
    /// removed itself.
    pub async fn unseat(&self, node: NodeId) -> Result<Option<Unseated<'_>>> {
        let guard = self.begin_change().await?;
        let Some(plan) = self.plan_unseat(node).await? else { return Ok(None) };
        if plan.hand_over {
            let detail = "the leader must hand over before it goes".to_owned();
            return Err(Error::NoQuorum { detail });
        }
        self.change(plan.voters).await?;
        Ok(Some(Unseated { warning: plan.warning, _change: guard }))
    }

    /// The plan for removing `node`, without doing it.
    pub(crate) async fn plan_unseat(&self, node: NodeId) -> Result<Option<Plan>> {
        self.plan(|group| group.plan_unseat(node)).await
    }

    /// Calls `plan` with the present group. A new leader has not heard from its voters yet, so a missing majority is
    /// reported only after every live voter had time to answer.
    async fn plan(
        &self,
        plan: impl Fn(&Group) -> Result<Option<Plan>, Refusal>,
    ) -> Result<Option<Plan>> {
        let most = self.elector().quorum_limit(Limit::CONFIRMATION);
        let look = most / LOOKS;
        let mut waited = Duration::ZERO;
        loop {
            match plan(&self.group()) {
                Err(Refusal::NoMajorityAfter { .. } | Refusal::NoMajorityNow { .. })
                    if waited < most => {}
                planned => return planned.map_err(refused),
            }
            self.clock.sleep(look).await;
            waited += look;
        }
    }

    /// Returns an error if `new` cannot become a voter and waiting would not help.
    pub(crate) fn check_seat(&self, new: &Member) -> Result<()> {
        let seat = VoterInfo { name: new.name.clone(), address: new.address.clone() };
        let group = self.group();
        // The log learns of a move late. Until then a node at the old address would pass as the voter's replacement.
        for (id, voter) in group.voters.iter().filter(|(id, _)| **id != new.id) {
            let moved =
                self.address_of(*id).filter(|it| *it != voter.address && *it != new.address);
            let is_rival = voter.name == new.name && group.reachable.contains(id);
            if let Some(address) = moved.filter(|_| is_rival) {
                return Err(Error::NodeNameInUse { name: new.name.clone(), address });
            }
        }
        match group.plan_seat(new.id, &seat) {
            Err(refusal @ Refusal::TooMany { .. }) => Err(refused(refusal)),
            _ => Ok(()),
        }
    }

    /// Returns how long it waited once the new voter `node` falls silent or makes no progress. Waiting longer would
    /// block all other changes. A snapshot is progress while it runs, since it fails without any.
    async fn stalls(&self, node: NodeId) -> Duration {
        let (mut unheard, mut stalled) = (Duration::ZERO, Duration::ZERO);
        let (mut matched, mut snapshot) = (None, None);
        loop {
            let silence = self.elector().limit(Limit::ANSWER, node);
            if unheard >= silence || stalled >= STALLED {
                return unheard.max(stalled);
            }
            let look = silence / LOOKS;
            self.clock.sleep(look).await;
            let metrics = self.raft.data_metrics();
            let answered = metrics.value().heartbeat.as_ref().and_then(|all| *all.get(&node.0)?);
            let is_heard = answered.is_some_and(|at| at.elapsed() < self.clock.stretch(silence));
            let held = metrics.value().replication.as_ref().and_then(|all| *all.get(&node.0)?);
            let running = self.network.snapshots_sent.running_since(node);
            let is_sending = running.is_some() && running == snapshot;
            // For a silent voter, only the first attempt counts.
            if is_heard || snapshot.is_none() {
                snapshot = running;
            }
            let has_moved = std::mem::replace(&mut matched, held) != held || is_sending;
            unheard = if has_moved || is_heard { Duration::ZERO } else { unheard + look };
            stalled = if has_moved { Duration::ZERO } else { stalled + look };
        }
    }

    fn group(&self) -> Group {
        let now = self.clock.now();
        let seat = |Voter { name, address }: Voter| VoterInfo { name, address };
        Group {
            leader: self.me,
            voters: self.voters().iter().map(|(id, voter)| (*id, seat(voter.clone()))).collect(),
            reachable: self.elector().answering(now),
            max_voters: self.config.election.max_voters,
        }
    }

    /// Allows one change at a time, and only while a quorum answers: a leader that was cut off may plan for an outdated
    /// group.
    async fn begin_change(&self) -> Result<tokio::sync::MutexGuard<'_, ()>> {
        let Ok(guard) = self.changing.try_lock() else { return Err(in_progress()) };
        self.confirm().await?;
        Ok(guard)
    }

    /// Adds `new` as a learner and waits until it has the log entry that added it. openraft itself would count an
    /// unreachable node as caught up while the log is short.
    async fn catch_up(&self, new: NodeId, voter: Voter) -> Result<()> {
        let added = self.raft.add_learner(new.0, voter, false).await.map_err(changed)?;
        let mut news = self.raft.data_metrics();
        loop {
            let held = {
                let metrics = news.value();
                let Some(replication) = &metrics.replication else {
                    let detail = "this node does not lead (any more)".to_owned();
                    return Err(Error::NoQuorum { detail });
                };
                replication.get(&new.0).cloned().flatten()
            };
            if held.is_some_and(|held| held.index() >= added.log_id.index()) {
                return Ok(());
            }
            if !news.wait().await {
                return Err(Error::Stopped { what: "consensus".into() });
            }
        }
    }

    async fn change(&self, voters: BTreeSet<NodeId>) -> Result<()> {
        let voters = voters.into_iter().map(|voter| voter.0).collect();
        let what = "the new group of voters".to_owned();
        self.commit_change(ChangeMembers::ReplaceAllVoters(voters), false, what).await
    }

    /// With `retain`, a voter that loses its vote stays in the group.
    async fn commit_change(
        &self,
        change: ChangeMembers<u64, Voter>,
        retain: bool,
        what: String,
    ) -> Result<()> {
        let waited = self.quorum_limit(Limit::COMMIT.at_least(CHANGE_TIMEOUT));
        let change = self.raft.change_membership(change, retain);
        match tokio::time::timeout(self.clock.stretch(waited), change).await {
            Ok(done) => done.map_err(changed)?,
            Err(_) => {
                return Err(Error::WaitTimeout { what: format!("{what} to be committed"), waited });
            }
        };
        self.wake.notify_one();
        Ok(())
    }
}

fn in_progress() -> Error {
    let detail = "a voter is being seated or removed".to_owned();
    Error::MembershipChangeInProgress { detail }
}

/// Converts the core's refusal to an error that tells the caller what to do.
fn refused(refusal: Refusal) -> Error {
    let problem = refusal.to_string();
    match refusal {
        Refusal::LastVoter { .. } | Refusal::NoMajorityAfter { .. } => {
            Error::UnsafeMembershipChange { problem }
        }
        Refusal::NoMajorityNow { .. } => Error::NoQuorum { detail: problem },
        Refusal::TooMany { .. } => Error::config("voter", problem),
    }
}

/// Converts openraft's refusal to an error that tells the caller what to do.
fn changed(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Error {
    use ChangeMembershipError::InProgress;
    match error {
        RaftError::APIError(ClientWriteError::ChangeMembershipError(InProgress(_))) => {
            in_progress()
        }
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => {
            Error::NoQuorum { detail: "this node does not lead (any more)".into() }
        }
        other => stopped(other),
    }
}
