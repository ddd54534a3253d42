//! The election loop: wakes the core's elector in time and performs its decisions.

use super::Consensus;
use crate::net::raft_transport::{Dialled, Heartbeat, PeerError, Target};
use crate::platform::lock;
use crate::platform::spawn;
use crate::storage::raft_types::TypeConfig;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hustings_core::MonotonicTime;
use hustings_core::election::RaftRole;
use hustings_core::election::boundary::{ElectionEffect, PreVoteRequest};
use hustings_core::election::handover::HandoverReason;
use hustings_core::election::lease::Told;
use hustings_core::election::ranking::RankEntry;
use hustings_core::ids::{NodeId, Term};
use hustings_core::round_trips::Limit;
use openraft::errors::Fatal;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

/// First and longest pause before a broken tether is opened again; it doubles each time.
const RETIE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(500));
/// The longest pause while this voter hears no leader. Founders that come back empty must be called before they found.
const RETIE_LEADERLESS: Duration = Duration::from_millis(100);
/// A dying process may still accept connections for a moment, so its port is dialled more than once.
const DIALS: u32 = 5;
const DIAL_EVERY: Duration = Duration::from_millis(1);
/// How often a new leader checks whether it may dispatch.
const UNREADY_TICK: Duration = Duration::from_millis(5);

/// Background tasks of the election: at most one heartbeat, one tether, one measurement and one check for a broken
/// stream for each peer.
/// Sets of ids are valid even after a panic.
#[derive(Default)]
pub(super) struct InFlight {
    heartbeats: Mutex<BTreeSet<NodeId>>,
    tethers: Mutex<BTreeMap<Target, JoinHandle<()>>>,
    doubted: Mutex<BTreeSet<NodeId>>,
    /// Voters at whose addresses another node has refused a tether.
    refusing: Mutex<BTreeSet<Target>>,
    refused: Notify,
    /// Voters whose tethers have ended.
    disconnected: Mutex<BTreeSet<Target>>,
    ended: Notify,
}

impl InFlight {
    pub(super) fn abort_tethers(&self) {
        for (_, tether) in std::mem::take(&mut *lock(&self.tethers)) {
            tether.abort();
        }
    }
}

impl Consensus {
    pub(super) async fn run_elector(self: Arc<Self>) {
        let mut server = self.raft.server_metrics();
        let mut tied = Arc::default();
        loop {
            let now = self.clock.now();
            self.observe_raft();
            let table = self.elector().take_table(now);
            if let Some((term, table)) = table {
                self.broadcast_table(term, &table);
            }
            let effects = self.elector().tick(now);
            for effect in effects {
                self.perform(effect).await;
            }
            self.publish_view();
            let voters = self.voters();
            if !Arc::ptr_eq(&voters, &tied) {
                self.tie_tethers();
                tied = voters;
            }
            let due = self.next_tick(now);
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                alive = server.wait() => if !alive {
                    self.stopping.store(true, SeqCst);
                    self.publish_view();
                    return;
                },
                () = self.progress.new_term.notified() => {}
                () = self.network.news.notified() => self.elector().on_news(),
                () = tokio::time::sleep_until(self.clock.instant(due)) => {}
            }
        }
    }

    /// The time at which the election loop must run again at the latest.
    fn next_tick(&self, now: MonotonicTime) -> MonotonicTime {
        let due = self.elector().next_tick().unwrap_or(now);
        let leads = self.raft_view().role == RaftRole::Leader;
        if !leads {
            return due;
        }
        let ready = self.views.value().ready;
        let look = match ready {
            true => self.lease_end().filter(|end| *end > now),
            false => Some(now.after(UNREADY_TICK)),
        };
        look.map_or(due, |look| due.min(look))
    }

    async fn perform(self: &Arc<Self>, effect: ElectionEffect) {
        // An error means that openraft has stopped; then the loop ends with its metrics.
        let _ = match effect {
            ElectionEffect::Poll(question, spared) => {
                let poll = spawn(self.clone().poll_voters(question, spared));
                self.keep(poll);
                Ok(())
            }
            ElectionEffect::Campaign => self.raft.trigger().elect(false).await,
            ElectionEffect::TransferLeader { to } => {
                self.release_leadership().await;
                // openraft is silent during a transfer, so that the voters notice if it fails.
                self.network.heartbeats.end_repetitions(self.raft_view().term);
                self.raft.trigger().transfer_leader(to.0).await
            }
            ElectionEffect::PlanHandover => {
                self.hand_over_later(HandoverReason::BetterVoter);
                Ok(())
            }
            ElectionEffect::Reclaim => self.reclaim().await,
            ElectionEffect::AdoptTerm(term) => {
                let _ = self.adopt_term(term).await;
                Ok(())
            }
            ElectionEffect::Record(record) => {
                (self.records)(record);
                Ok(())
            }
        };
    }

    /// Becomes leader again after a failed transfer. openraft ends its old leadership only for a newer term, so this
    /// costs one extra term.
    async fn reclaim(&self) -> Result<(), Fatal<TypeConfig>> {
        match self.adopt_term(self.raft_view().term + 1).await {
            Ok(_) => self.raft.trigger().elect(false).await,
            // Raft has stopped.
            Err(_) => Ok(()),
        }
    }

    /// Campaigns at once, as if this voter's time were up.
    pub fn campaign(&self) {
        self.observe_raft();
        let now = self.clock.now();
        self.elector().campaign_now(now);
        self.wake.notify_one();
    }

    pub(crate) fn others(&self) -> Vec<Target> {
        let target = |(node, voter): (&NodeId, &super::Voter)| Target {
            node: *node,
            name: voter.name.clone(),
            address: self.address_of(*node).unwrap_or_else(|| voter.address.clone()),
        };
        self.voters().iter().filter(|(node, _)| **node != self.me).map(target).collect()
    }

    /// Asks all voters except `spared` at the same time, and closes the poll once it is decided.
    async fn poll_voters(self: Arc<Self>, question: PreVoteRequest, spared: Option<NodeId>) {
        let (begun, ttl) = (self.clock.now(), self.elector().poll_ttl());
        let mut asked = FuturesUnordered::new();
        for target in self.others().into_iter().filter(|t| Some(t.node) != spared) {
            let answer = self.network.peers.poll(&target, question.clone(), ttl);
            asked.push(async move { (target.node, answer.await) });
        }
        let mut answers = Vec::new();
        while let Some((node, answer)) = asked.next().await {
            self.note_call(node, (begun, ttl), answer.is_ok());
            if let Ok((_, answer)) = answer {
                answers.push((node, answer));
            }
            if self.elector().is_poll_decided(&answers) {
                break;
            }
        }
        self.observe_raft();
        let now = self.clock.now();
        self.elector().on_poll_closed(now, &answers);
        self.wake.notify_one();
    }

    fn broadcast_table(self: &Arc<Self>, term: Term, table: &[RankEntry]) {
        let reachable = self.reachable_voters() as u32;
        let told = Told { term, leased: self.may_dispatch(), reachable };
        let ranked = table.iter().map(|row| row.node);
        let synthetic: Vec<NodeId> = ranked.filter(|node| self.is_synthetic(*node)).collect();
        let wants_trials = self.elector().wants_trials(self.clock.now());
        for target in self.others() {
            if !lock(&self.in_flight.heartbeats).insert(target.node) {
                continue;
            }
            let (table, synthetic) = (table.to_vec(), synthetic.clone());
            let heartbeat = Heartbeat { term, table, told, synthetic, wants_trials };
            let (begun, sent) = (self.clock.now(), self.clock.lease_time());
            let ttl = self.elector().limit(Limit::TABLE, target.node);
            let answer = self.network.peers.heartbeat(&target, heartbeat, ttl);
            let this = self.clone();
            let asking = spawn(async move {
                let answer = answer.await;
                lock(&this.in_flight.heartbeats).remove(&target.node);
                this.note_call(target.node, (begun, ttl), answer.is_ok());
                if let Ok(reply) = answer {
                    this.note_answer(target.node, term, sent, reply.term);
                    this.note_round_trip(begun);
                    this.observe_raft();
                    let now = this.clock.now();
                    let (score, log) = (reply.score, reply.last_log);
                    let mut elector = this.elector();
                    elector.set_synthetic(target.node, reply.load.synthetic);
                    elector.set_measured(target.node, !reply.is_unmeasured);
                    elector.on_peer_formula(target.node, reply.formula);
                    let is_news = elector.on_peer_score(now, target.node, score, log);
                    elector.on_peer_handovers(target.node, reply.handovers);
                    elector.on_stall_report(target.node, reply.stalls, log);
                    if is_news {
                        this.wake.notify_one();
                    }
                }
            });
            self.keep(asking);
        }
    }

    /// Keeps one tether to every other voter: an idle stream that ends when the voter's process dies.
    fn tie_tethers(self: &Arc<Self>) {
        let wanted = self.others();
        let mut tethers = lock(&self.in_flight.tethers);
        for (_, tether) in tethers.extract_if(.., |target, _| !wanted.contains(target)) {
            tether.abort();
        }
        for target in wanted {
            let (this, other) = (self.clone(), target.clone());
            let tether = async move {
                tokio::join!(this.hold_tether(&other), this.measure(&other));
            };
            tethers.entry(target).or_insert_with(|| spawn(tether));
        }
    }

    async fn hold_tether(&self, target: &Target) {
        let mut wait = RETIE.0;
        loop {
            let ended = self.network.peers.tether(target).await;
            if matches!(ended, Err(PeerError::Refused { .. })) {
                lock(&self.in_flight.refusing).insert(target.clone());
                self.in_flight.refused.notify_one();
            }
            let held = ended.is_ok();
            if held {
                lock(&self.in_flight.disconnected).insert(target.clone());
                self.in_flight.ended.notify_one();
            }
            self.doubt(target).await;
            let has_leader = self.may_dispatch() || self.heard_leader().is_some();
            let longest = if has_leader { RETIE.1 } else { RETIE_LEADERLESS };
            wait = if held { RETIE.0 } else { (wait * 2).min(longest) };
            self.clock.sleep(wait).await;
        }
    }

    /// Waits until another node answers at the address of a voter. Returns all such voters since the last call.
    pub(crate) async fn refusing_voters(&self) -> BTreeSet<Target> {
        self.in_flight.refused.notified().await;
        std::mem::take(&mut *lock(&self.in_flight.refusing))
    }

    /// Waits until the tether to a voter ends. Returns all such voters since the last call.
    pub(crate) async fn disconnected_voters(&self) -> BTreeSet<Target> {
        self.in_flight.ended.notified().await;
        std::mem::take(&mut *lock(&self.in_flight.disconnected))
    }

    /// Checks in the background why a stream from `node` broke.
    pub(super) fn doubt_later(self: Arc<Self>, node: NodeId) {
        let Some(target) = self.others().into_iter().find(|t| t.node == node) else { return };
        let this = self.clone();
        let doubting = spawn(async move { this.doubt(&target).await });
        self.keep(doubting);
    }

    /// Checks whether the leader's process is gone after a stream to it broke: its port then refuses connections.
    async fn doubt(&self, target: &Target) {
        if self.elector().watched() != Some(target.node)
            || !lock(&self.in_flight.doubted).insert(target.node)
        {
            return;
        }
        let ttl = self.elector().limit(Limit::KNOCK, target.node);
        for _ in 0..DIALS {
            if self.network.peers.dial(target, ttl).await == Dialled::Refused {
                let now = self.clock.now();
                self.elector().on_connection_evidence(now, target.node);
                self.wake.notify_one();
                break;
            }
            self.clock.sleep(DIAL_EVERY).await;
        }
        lock(&self.in_flight.doubted).remove(&target.node);
    }
}
