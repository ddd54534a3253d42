//! Founds or joins a cluster, and asks again whenever this node is no member or lacks its voter's seat.

use super::Handles;
use super::admission::{AdmissionCalls, Refused};
use super::contacts::Contacts;
use super::envelope;
use super::lifecycle::{Lifecycle, Reason};
use crate::driver::Request;
use crate::membership::founding::{Founded, Founder, ROUND, SLOW_ROUND};
use crate::net::address::relayed_node;
use crate::net::callbacks::Listening;
use crate::platform::{lock, spawn};
use crate::raft::Consensus;
use hustings_core::MonotonicTime;
use hustings_core::error::Error;
use hustings_core::messages::Event;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;

/// Time between checks of a node that lacks its seat, and of a node that has it.
const CONTENT: Duration = Duration::from_millis(100);
const SEATED: Duration = Duration::from_secs(1);
/// After this many checks without a voter's seat, the node asks for it again.
const SEAT_ROUNDS: u32 = 10;

/// How soon a node that is not a member logs the reason, and the time between checks for another reason.
const TELL_EVERY: Duration = Duration::from_secs(3);
/// Maximum number of logged reasons to remember. Beyond it, they are logged again.
const MAX_TOLD: usize = 32;

/// How long the next leader may take to open its stream before the node asks for it.
const NEXT_LEADER: Duration = Duration::from_millis(100);

/// A founder at a fixed address listens this long before it founds, so that the voters of an earlier cluster can call
/// it first. A later call makes it yield, or is reported: see `seats.rs`.
const LISTEN_FIRST: Duration = Duration::from_millis(300);

const NO_CONTACT: &str =
    "it knows the address of no other node; to found a cluster, start it with --voters";
const IF_NEW: &str = "; if the cluster is new, start each founder with --voters and the addresses of \
     all founders in --join";

/// How a node enters a cluster.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    /// The addresses of all founding voters, including this node. The list is the same on each of them.
    pub founders: Vec<String>,
    /// Addresses of members, for a node that joins later.
    pub join: Vec<String>,
    /// Become a voter after joining.
    pub voter: bool,
}

/// Brings this node into its cluster, and keeps it there.
pub(crate) struct Joiner {
    pub node: Arc<Handles>,
    pub admission: Arc<AdmissionCalls>,
    pub(crate) listening: Arc<Listening>,
    /// Its port was given, so another log may list its address.
    pub(crate) has_fixed_address: bool,
    /// Addresses of voters that the owner of the node has learned since the start.
    pub(crate) contacts: Mutex<Vec<String>>,
}

impl Joiner {
    /// Founds, joins or resumes, then keeps this node a member until it stops.
    pub(crate) async fn enter(self: Arc<Self>, entry: Entry) {
        let was_admitted = Arc::<AtomicBool>::default();
        let is_alone = entry.join.is_empty() && entry.founders.len() <= 1;
        self.node.view.founds_alone.store(is_alone, Ordering::Release);
        spawn(self.clone().tell_trouble(was_admitted.clone()));
        let given: BTreeSet<String> = entry.join.iter().chain(&entry.founders).cloned().collect();
        if !self.node.view.member().voter {
            // A worker may reach only these nodes, and the others through them.
            self.node.dialler.routes().give(&entry.join);
        }
        let founded = self.node.consensus.clone().filter(|consensus| consensus.is_founded());
        if let Some(consensus) = founded {
            if !self.resume(&consensus, entry.founders, given.clone()).await {
                return;
            }
        } else {
            if let Some(consensus) = &self.node.consensus {
                consensus.rouse();
            }
            let founders =
                if is_alone { vec![self.node.me.address.clone()] } else { entry.founders };
            if !founders.is_empty() {
                self.admission.founding.lock().begin(founders, &self.node.me);
                if self.has_fixed_address {
                    sleep(LISTEN_FIRST).await;
                }
                if !self.found().await {
                    return;
                }
                spawn(self.clone().keep_founding());
            }
        }
        self.stay_joined(&given, &was_admitted).await;
    }

    /// Tells the other voters that this node stops in order.
    pub(crate) async fn announce_stop(&self) {
        let members = self.node.driver.ask(Request::Members).await.unwrap_or_default();
        let voters = members.iter().filter(|it| it.voter && it.id != self.node.me.id);
        futures::future::join_all(voters.map(|it| self.admission.call_leave(&it.address))).await;
    }

    /// Resumes with this node's log; nothing is founded. Returns false if another process uses this node's id.
    async fn resume(
        self: &Arc<Self>,
        consensus: &Arc<Consensus>,
        founders: Vec<String>,
        mut contacts: BTreeSet<String>,
    ) -> bool {
        let level = consensus.state().lock().level();
        if self.node.me.knows() < level {
            self.note_refusal(Error::below_level(&self.node.me.name, self.node.me.knows(), level));
            return false;
        }
        self.remember_starts(consensus);
        let voters = consensus.voters();
        contacts.extend(voters.values().map(|voter| voter.address.clone()));
        // The voter of a restored backup has no address yet.
        contacts.remove("");
        let known = voters.iter().map(|(id, voter)| (*id, voter.address.clone()));
        let known = known.chain([(self.node.me.id, self.node.me.address.clone())]);
        self.admission.founding.lock().resume(founders, known);
        if let Some(seat) = voters.get(&self.node.me.id) {
            // The others would refuse each call of this voter, since it has another certificate.
            let is_renamed = !seat.name.is_empty() && seat.name != self.node.me.name;
            if is_renamed && voters.len() > 1 && self.node.dialler.tls().is_some() {
                let problem = format!(
                    "with TLS a voter keeps its name, and this data directory is that of {0:?}; start it with \
                     --name {0}",
                    seat.name
                );
                self.give_up(Error::config("name", problem));
                return false;
            }
            self.node.view.set_voting(true);
            // A process at this node's earlier address may use the same id.
            if ![&self.node.me.address, ""].contains(&seat.address.as_str())
                && let Some(error) = self.rival(&seat.address).await
            {
                self.note_refusal(error);
                return false;
            }
        }
        consensus.rouse();
        for place in contacts.iter().filter(|place| **place != self.node.me.address) {
            let is_logged = voters.values().any(|voter| voter.address == *place);
            spawn(self.clone().tell_address(place.clone(), is_logged));
            if !is_logged {
                spawn(self.clone().look_for_second_cluster(place.clone()));
            }
        }
        true
    }

    /// Calls `place`, which the user gave, while this node is the only voter: it must not serve a second cluster beside
    /// the one there. If this cluster was restored or forced, only a node that continues the same one counts.
    async fn look_for_second_cluster(self: Arc<Self>, place: String) {
        let (mut wait, view) = (ROUND, &self.node.view);
        while view.voters().len() == 1 {
            // Only a leader has applied all recoveries of its log.
            let is_original = self.node.leader.leads() && view.recoveries().is_empty();
            // A refusal that names a recovery has its effect in the call.
            match (self.admission.call_meet(&place).await, &view.storage) {
                (Ok(other), _) if is_original && other.cluster.is_some() => return,
                (Err(Refused::Stranger(_)), Some(storage)) if is_original => {
                    let problem = format!(
                        "the node at {place} belongs to another cluster than the data directory {}, whose only \
                         voter is this node. To join, move that directory away or give another --data-dir; to \
                         continue its cluster, leave out --join",
                        storage.path()
                    );
                    return self.give_up(Error::config("join", problem));
                }
                _ => {}
            }
            sleep(wait).await;
            wait = (wait * 2).min(SEATED);
        }
    }

    /// Reads the other members' incarnations from the log, so that older copies of them are rejected.
    fn remember_starts(&self, consensus: &Consensus) {
        let state = consensus.state();
        let state = state.lock();
        let mut lives = self.node.view.peers.lives();
        for member in state.members().values().filter(|member| member.id != self.node.me.id) {
            lives.remember(member.id, member.incarnation);
        }
    }

    /// Returns an error if another process at `address` uses this node's id. The address may be another name for this
    /// node's own, so only the incarnation tells.
    async fn rival(&self, address: &str) -> Option<Error> {
        match self.admission.call_meet(address).await {
            Err(Refused::ForGood(error @ Error::IncarnationMismatch { .. })) => Some(error),
            _ => None,
        }
    }

    /// Exchanges addresses with the node at `place` until there is a leader, since any voter may have moved. Refusals
    /// count only at addresses that the user gave: anybody may be at one that `is_logged` for a voter.
    async fn tell_address(self: Arc<Self>, place: String, is_logged: bool) {
        let mut wait = ROUND;
        while !self.node.leader.is_connected()
            && !self.node.lifecycle.removed.load(Ordering::Acquire)
        {
            match self.admission.call_meet(&place).await {
                Err(Refused::ForGood(error) | Refused::Stranger(error)) if !is_logged => {
                    self.note_refusal(error);
                }
                _ => {}
            }
            sleep(wait).await;
            wait = (wait * 2).min(SLOW_ROUND);
        }
    }

    /// A founder that found a cluster to join founds again if that cluster's last log is lost before it has a copy.
    async fn keep_founding(self: Arc<Self>) {
        while !self.node.view.has_log() {
            sleep(SLOW_ROUND).await;
            if !self.node.leader.is_connected() && !self.found().await {
                return;
            }
        }
    }

    /// Founds the cluster with the other founders. Returns false if this start of the node can never do that.
    async fn found(self: &Arc<Self>) -> bool {
        let Some(consensus) = &self.node.consensus else { return false };
        let founder = Founder {
            me: self.node.view.member(),
            state: &self.admission.founding,
            consensus,
            clock: &self.node.clock,
            config: &self.node.config,
            transport: &*self.admission,
        };
        match founder.found().await {
            Ok(Founded::Join) => return true,
            Ok(Founded::StartOver) => self.node.lifecycle.rejoin(Reason::ClusterGone),
            Err(error) => self.give_up(error),
        }
        false
    }

    /// Until a leader has admitted this node, logs each reason once.
    async fn tell_trouble(self: Arc<Self>, was_admitted: Arc<AtomicBool>) {
        let mut told = BTreeSet::new();
        loop {
            sleep(TELL_EVERY).await;
            let Lifecycle { stopping, removed, .. } = &*self.node.lifecycle;
            let is_over = stopping.initialized() || removed.load(Ordering::Acquire);
            if is_over || self.node.leader.is_connected() || was_admitted.load(Ordering::Acquire) {
                return;
            }
            let view = &self.node.view;
            let why = view.refusal().map_or_else(|| view.trouble(), |e| e.to_string());
            if told.len() >= MAX_TOLD {
                told.clear();
            }
            if !why.is_empty() && told.insert(why.clone()) {
                let name = &self.node.me.name;
                match view.has_log() {
                    true => {
                        tracing::warn!("node {name} is a member, and waits for a leader: {why}")
                    }
                    false => tracing::warn!("node {name} is no member of a cluster yet: {why}"),
                }
            }
        }
    }

    /// Asks to be admitted whenever no leader has a stream open to this node. Asks at least once, so that the cluster
    /// learns the new data of a restarted node. `given`: the contacts that the user gave. The others come from this
    /// node's log or from members.
    async fn stay_joined(self: &Arc<Self>, given: &BTreeSet<String>, was_admitted: &AtomicBool) {
        let mut wait = ROUND;
        let mut turn = 0;
        let mut unseated = 0;
        let mut in_use_since = None;
        // The leader that a contact named last.
        let mut named = None;
        let mut refusals = Refusals::default();
        // Whether a leader has reached this node since its last admission.
        let mut was_reached = false;
        loop {
            if self.node.lifecycle.removed.load(Ordering::Acquire) {
                return;
            }
            self.listen_at_voters().await;
            let introduced = was_admitted.load(Ordering::Acquire);
            let content = introduced && unseated < SEAT_ROUNDS;
            if content && self.node.leader.is_connected() {
                (wait, was_reached, refusals) = (ROUND, true, Refusals::default());
                (turn, named) = (0, None);
                if self.node.view.lacks_seat() {
                    unseated += 1;
                    sleep(CONTENT).await;
                    continue;
                }
                unseated = 0;
                tokio::select! {
                    biased;
                    () = self.node.leader.parted.notified() => sleep(NEXT_LEADER).await,
                    () = sleep(SEATED) => {}
                }
                continue;
            }
            unseated = 0;
            let contacts = self.known_contacts(given.iter().chain(&named).cloned().collect()).await;
            let address = self.next_contact(&contacts, turn);
            turn += 1;
            if let Some(address) = address {
                let probe = !was_reached && !self.node.view.member().voter;
                let asked =
                    self.ask_to_join((&address, probe), given, &mut named, &mut in_use_since);
                let asked = tokio::select! {
                    biased;
                    asked = asked => asked,
                    () = self.new_leader() => {
                        turn = 0;
                        continue;
                    }
                };
                let asked = match asked {
                    Asked::Stranger(error) => {
                        refusals.strangers.insert(address.clone());
                        match self.are_voters_replaced(&refusals.strangers).await {
                            true => Asked::Refused(error),
                            false => Asked::NoAnswer,
                        }
                    }
                    asked => asked,
                };
                match asked {
                    Asked::Removed => return self.accept_removal().await,
                    Asked::Admitted => {
                        was_admitted.store(true, Ordering::Release);
                        was_reached = false;
                    }
                    Asked::NotYet => refusals = Refusals::default(),
                    Asked::NoAnswer | Asked::Stranger(_) => {}
                    Asked::Replaced => {
                        refusals.since.get_or_insert(self.node.clock.now());
                        if refusals.are_final(self, &contacts) {
                            return self.node.lifecycle.rejoin(Reason::ClusterGone);
                        }
                    }
                    Asked::Refused(error) => {
                        refusals.since.get_or_insert(self.node.clock.now());
                        refusals.by.insert(address);
                        if !(introduced && self.node.view.has_log())
                            && refusals.are_final(self, &contacts)
                        {
                            return drop(self.node.lifecycle.fatal.set(error));
                        }
                    }
                }
            } else {
                self.node.view.set_trouble(NO_CONTACT.to_owned());
            }
            tokio::select! {
                biased;
                () = self.node.leader.moved.notified() => wait = ROUND,
                () = sleep(wait) => wait = (wait * 2).min(SLOW_ROUND),
            }
        }
    }

    /// Returns when Raft tells this voter of a new leader, so that it does not wait at an address that was left.
    async fn new_leader(&self) {
        if !self.node.view.has_log() || self.node.leader.leads() {
            return std::future::pending().await;
        }
        let term = self.node.leader.hint().map_or(0, |leader| leader.term);
        self.node.leader.wait_newer_leader(term, Duration::MAX).await;
    }

    /// Asks at `address`, and then at the leader that the answer names. `given`: the contacts that the user gave.
    async fn ask_to_join(
        self: &Arc<Self>,
        (address, probe): (&str, bool),
        given: &BTreeSet<String>,
        named: &mut Option<String>,
        in_use_since: &mut Option<MonotonicTime>,
    ) -> Asked {
        let mut answer = self.admission.call_join(address, probe).await;
        let elsewhere = match &answer {
            Ok(it) if !it.admitted && !it.removed && !it.leader_address.is_empty() => {
                Some(it.leader_address.clone())
            }
            _ => None,
        };
        let asked = elsewhere.as_deref().unwrap_or(address);
        if let Some(leader) = &elsewhere {
            *named = Some(leader.clone());
            answer = self.admission.call_join(leader, probe).await;
        }
        match answer {
            Ok(answer) if answer.removed => return Asked::Removed,
            Ok(answer) if answer.unreachable => {
                let address = &self.node.me.address;
                tracing::info!(
                    "the leader cannot reach this node at {address}; it connects to the voters instead"
                );
                self.node.view.is_relayed.store(true, Ordering::Release);
                self.listen_at(asked);
                return Asked::NotYet;
            }
            Ok(answer) => {
                *in_use_since = None;
                if answer.admitted {
                    self.listen_at(asked);
                    return Asked::Admitted;
                }
                let advice = if self.node.view.has_log() { "" } else { IF_NEW };
                self.node.view.set_trouble(format!("{address} knows no leader yet{advice}"));
                return Asked::NotYet;
            }
            // Another cluster uses an earlier address of a member now.
            Err(Refused::Stranger(error)) if !given.contains(asked) => {
                self.node.view.set_trouble(error.to_string());
                return Asked::Stranger(error);
            }
            Err(Refused::Stranger(error))
                if self.node.view.storage.is_none() && !self.node.view.has_log() =>
            {
                self.node.view.set_trouble(error.to_string());
                return Asked::Replaced;
            }
            Err(Refused::ForGood(error) | Refused::Stranger(error)) => {
                self.note_refusal(error.clone());
                return Asked::Refused(error);
            }
            Err(Refused::InUse(error)) => {
                // The earlier process with this id may be dead without the leader knowing yet.
                let now = self.node.clock.now();
                let lease = self.node.config.limits.worker_lease;
                if now.since(*in_use_since.get_or_insert(now)) > lease * 2 {
                    self.note_refusal(error);
                }
            }
            Err(Refused::ForNow(trouble)) => self.node.view.set_trouble(trouble),
        }
        Asked::NoAnswer
    }

    /// Every second time the leader, if it is known; otherwise each contact in turn.
    fn next_contact(&self, contacts: &Contacts, turn: usize) -> Option<String> {
        if self.node.leader.leads() {
            return Some(self.node.me.address.clone());
        }
        let leader = self.node.leader.other();
        match leader {
            Some(leader) if turn.is_multiple_of(2) => {
                Some(self.node.view.address_of(leader.node).unwrap_or(leader.address))
            }
            Some(_) => contacts.at(turn / 2).cloned(),
            None => contacts.at(turn).cloned(),
        }
    }

    /// The voters, the addresses that this node was `told`, and the other members.
    async fn known_contacts(&self, told: Vec<String>) -> Contacts {
        let mut members = self.node.driver.ask(Request::Members).await.unwrap_or_default();
        members.retain(|member| relayed_node(&member.address).is_none());
        let voters = members.iter().filter(|it| it.voter).map(|it| it.address.clone());
        let logged: Vec<_> =
            self.node.view.voters().values().map(|it| it.address.clone()).collect();
        let witnesses = self.admission.founding.lock().witnesses().clone();
        let first =
            voters.chain(logged).chain(lock(&self.contacts).clone()).chain(witnesses).chain(told);
        Contacts::new(first, members.iter().map(|it| it.address.clone()), &self.node.me.address)
    }

    /// True if this node has no log, and another cluster answers at the addresses of all voters that it knows.
    async fn are_voters_replaced(&self, strangers: &BTreeSet<String>) -> bool {
        let mut voters = self.node.driver.ask(Request::Members).await.unwrap_or_default();
        voters.retain(|member| member.voter);
        !self.node.view.has_log()
            && !voters.is_empty()
            && voters.iter().all(|voter| strangers.contains(&voter.address))
    }

    /// A worker without an inbound port listens at every voter, so that the next leader reaches it at once.
    async fn listen_at_voters(&self) {
        if self.node.view.is_relayed.load(Ordering::Acquire) {
            let members = self.node.driver.ask(Request::Members).await.unwrap_or_default();
            members.iter().filter(|m| m.voter).for_each(|voter| self.listen_at(&voter.address));
        }
    }

    fn listen_at(&self, voter: &str) {
        if self.node.view.is_relayed.load(Ordering::Acquire) {
            self.listening.listen_at(voter.to_owned(), envelope::address(&self.node.view));
        }
    }

    /// Stores a permanent refusal for `wait_ready`. If another process uses this node's id, or the node is too old for
    /// its cluster, it stops, since it must not vote.
    fn note_refusal(&self, error: Error) {
        let must_end = matches!(
            error,
            Error::NodeIdInUse { .. }
                | Error::IncarnationMismatch { .. }
                | Error::BelowLevel { .. }
        );
        if must_end {
            return self.node.view.give_way(error);
        }
        // A node that led when it stopped takes itself for the leader until another one answers.
        if self.node.leader.other().is_none() && self.node.view.refusal().is_none() {
            self.node.view.set_refusal(error);
        }
    }

    /// Stops this node, which can never be ready.
    fn give_up(&self, error: Error) {
        self.node.view.set_refusal(error.clone());
        let _ = self.node.lifecycle.fatal.set(error);
    }

    /// This node learns that it was removed. It takes no part in elections any more and does not join again. It may
    /// finish its running tasks.
    async fn accept_removal(self: &Arc<Self>) {
        let error = Error::Removed { node: self.node.me.name.clone() };
        tracing::warn!("{error}");
        self.node.view.set_refusal(error);
        self.node.lifecycle.removed.store(true, Ordering::Release);
        self.node.driver.handle(Event::DrainStarted);
        if let Some(consensus) = &self.node.consensus {
            consensus.shutdown().await;
        }
    }
}

/// The members that refused this node permanently, since the last other answer.
#[derive(Default)]
struct Refusals {
    since: Option<MonotonicTime>,
    by: BTreeSet<String>,
    /// Addresses that the user did not give, at which another cluster answers.
    strangers: BTreeSet<String>,
}

impl Refusals {
    /// True if asking again is useless. At first it is not: a member with the same name or address may be dead without
    /// the leader knowing yet. A node with a log gives up only if all contacts refuse it.
    fn are_final(&self, joiner: &Joiner, contacts: &Contacts) -> bool {
        let patience = joiner.node.config.limits.worker_lease * 2;
        self.since.is_some_and(|since| joiner.node.clock.now().since(since) > patience)
            && (!joiner.node.view.has_log()
                || contacts.iter().all(|contact| self.by.contains(contact)))
    }
}

/// The result of a join request.
enum Asked {
    /// A leader accepted the request.
    Admitted,
    /// The node knows no leader.
    NotYet,
    NoAnswer,
    /// The node is refused permanently.
    Refused(Error),
    /// Another cluster answers at an address that the user did not give.
    Stranger(Error),
    /// Another cluster answers at an address that the user gave, and this node has no data to lose by joining it.
    Replaced,
    /// This node was removed and must not ask again.
    Removed,
}
