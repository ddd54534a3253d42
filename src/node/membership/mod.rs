//! Brings a node into a cluster. Founders create one (see [`crate::membership::founding`]), and later nodes join.
//! A node that restarts with its data keeps its voter's seat; without its data it gets another one.

pub mod admission;
pub mod envelope;
pub mod founding;
pub mod relocation;
pub mod removal;

use crate::membership::admission::{Admission, Refused, call_join, call_meet};
use crate::membership::founding::{Founder, FounderTransport, ROUND, SLOW_ROUND};
use crate::net::raft_transport::Target;
use crate::raft::{Consensus, Voter};
use crate::shared::Shared;
use hustings_core::MonotonicTime;
use hustings_core::election::founding::Introduction;
use hustings_core::election::membership::MAX_VOTERS;
use hustings_core::error::Error;
use hustings_core::ids::ClusterId;
use hustings_core::state::command::Member;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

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

/// Founds, joins or resumes, then keeps this node a member until it stops.
pub async fn enter(shared: Arc<Shared>, entry: Entry) {
    tokio::spawn(tell_trouble(shared.clone()));
    let mut contacts: BTreeSet<String> = entry.join.iter().cloned().collect();
    contacts.extend(entry.founders.iter().cloned());
    let given = contacts.clone();
    let founded = shared.consensus.clone().filter(|consensus| consensus.is_founded());
    if let Some(consensus) = founded {
        if !resume(&shared, &consensus, entry.founders, &mut contacts).await {
            return;
        }
    } else {
        if let Some(consensus) = &shared.consensus {
            consensus.rouse();
        }
        if !entry.founders.is_empty() {
            if !found(&shared, entry.founders).await {
                return;
            }
        } else if entry.join.is_empty() && !found(&shared, vec![shared.me.address.clone()]).await {
            return;
        }
    }
    contacts.remove(&shared.me.address);
    stay_joined(&shared, contacts, &given).await;
}

/// Resumes with this node's log; nothing is founded. Returns false if another process uses this node's id.
async fn resume(
    shared: &Arc<Shared>,
    consensus: &Arc<Consensus>,
    founders: Vec<String>,
    contacts: &mut BTreeSet<String>,
) -> bool {
    let level = consensus.state().lock().level();
    if shared.me.knows() < level {
        note_refusal(shared, Error::below_level(&shared.me.name, shared.me.knows(), level));
        return false;
    }
    remember_starts(shared, consensus);
    let voters = consensus.voters();
    let given = contacts.clone();
    contacts.extend(voters.values().map(|voter| voter.address.clone()));
    let known = voters.iter().map(|(id, voter)| (*id, voter.address.clone()));
    let known = known.chain([(shared.me.id, shared.me.address.clone())]);
    shared.founding.lock().resume(founders, known);
    if let Some(seat) = voters.get(&shared.me.id) {
        shared.seated.store(true, Ordering::Release);
        // A process at this node's earlier address may use the same id.
        if seat.address != shared.me.address
            && let Some(error) = rival(shared, &seat.address).await
        {
            note_refusal(shared, error);
            return false;
        }
    }
    consensus.rouse();
    tokio::spawn(find_moved(shared.clone(), consensus.clone(), given));
    true
}

/// Reads the other members' incarnations from the log, so that older copies of them are rejected.
fn remember_starts(shared: &Shared, consensus: &Consensus) {
    let state = consensus.state();
    let state = state.lock();
    let mut lives = shared.peers.lives();
    for member in state.members().values().filter(|member| member.id != shared.me.id) {
        lives.remember(member.id, member.incarnation);
    }
}

/// Returns an error if the process at `address` uses this node's id.
async fn rival(shared: &Shared, address: &str) -> Option<Error> {
    match call_meet(shared, address).await {
        Ok(them) if them.member.id == shared.me.id => {
            Some(Error::node_id_in_use(shared.me.id, address))
        }
        Err(Refused::ForGood(error @ Error::IncarnationMismatch { .. })) => Some(error),
        _ => None,
    }
}

/// Helps voters find each other if all of them have new addresses: calls the addresses that the user gave.
async fn find_moved(shared: Arc<Shared>, consensus: Arc<Consensus>, places: BTreeSet<String>) {
    let mut wait = ROUND;
    while !shared.connected.load(Ordering::Acquire) {
        let voters = consensus.voters();
        let known = |place: &&String| voters.values().any(|voter| voter.address == **place);
        let strange = places.iter().filter(|place| !known(place) && **place != shared.me.address);
        for place in strange {
            let them = match call_meet(&shared, place).await {
                Ok(them) => them.member,
                Err(Refused::ForGood(error) | Refused::Stranger(error)) => {
                    note_refusal(&shared, error);
                    continue;
                }
                Err(Refused::InUse(_) | Refused::ForNow(_)) => continue,
            };
            if let Some(voter) = voters.get(&them.id) {
                let target = Target { node: them.id, address: voter.address.clone() };
                shared.peers.redirect(target, them.address);
            }
        }
        tokio::time::sleep(wait).await;
        wait = (wait * 2).min(SLOW_ROUND);
    }
}

/// Founds the cluster with the other founders. Returns false if that can never succeed.
async fn found(shared: &Arc<Shared>, founders: Vec<String>) -> bool {
    let Some(consensus) = &shared.consensus else { return false };
    shared.founding.lock().begin(founders, &shared.me);
    let founder = Founder {
        me: shared.member(),
        state: &shared.founding,
        consensus,
        clock: &shared.clock,
        config: &shared.config,
        transport: &**shared,
    };
    let founded = founder.found().await;
    if let Err(error) = &founded {
        shared.standing().fatal = Some(error.clone());
        shared.hopeless.set(error.clone());
    }
    founded.is_ok()
}

impl FounderTransport for &Shared {
    fn call(&self, address: &str) -> impl Future<Output = Result<Introduction, Refused>> + Send {
        call_meet(self, address)
    }

    fn belong(&self, cluster: ClusterId) {
        Shared::belong(self, cluster);
    }

    fn note(&self, trouble: String) {
        self.standing().trouble = trouble;
    }
}

/// While this node is not a member, logs each reason once.
async fn tell_trouble(shared: Arc<Shared>) {
    let mut told = BTreeSet::new();
    loop {
        tokio::time::sleep(TELL_EVERY).await;
        let is_over = [&shared.connected, &shared.stopping, &shared.removed];
        if is_over.iter().any(|reason| reason.load(Ordering::Acquire)) {
            return;
        }
        let why = {
            let standing = shared.standing();
            let fatal = standing.fatal.as_ref().map(ToString::to_string);
            fatal.unwrap_or_else(|| standing.trouble.clone())
        };
        if told.len() >= MAX_TOLD {
            told.clear();
        }
        if !why.is_empty() && told.insert(why.clone()) {
            let name = &shared.me.name;
            tracing::warn!("node {name} is no member of a cluster yet: {why}");
        }
    }
}

/// The members that refused this node permanently, since the last other answer.
#[derive(Default)]
struct Refusals {
    since: Option<MonotonicTime>,
    by: BTreeSet<String>,
}

impl Refusals {
    /// True if asking again is useless. At first it is not: a member with the same name or address may be dead without
    /// the leader knowing yet. A former member gives up only if all contacts refuse it.
    fn are_final(&self, shared: &Shared, contacts: &BTreeSet<String>) -> bool {
        let patience = shared.config.limits.worker_lease * 2;
        let was_member = shared.consensus.as_ref().is_some_and(|c| c.is_founded());
        self.since.is_some_and(|since| shared.clock.now().since(since) > patience)
            && (!was_member || contacts.iter().all(|contact| self.by.contains(contact)))
    }
}

/// Asks to be admitted whenever no leader has a stream open to this node. Asks at least once, so that the cluster
/// learns the new data of a restarted node. `given`: the contacts that the user gave. The others come from this node's
/// log or from members.
async fn stay_joined(
    shared: &Arc<Shared>,
    mut contacts: BTreeSet<String>,
    given: &BTreeSet<String>,
) {
    let mut wait = ROUND;
    let mut turn = 0;
    let mut unseated = 0;
    let mut introduced = false;
    let mut in_use_since = None;
    let mut refusals = Refusals::default();
    loop {
        if shared.removed.load(Ordering::Acquire) {
            return;
        }
        let content = introduced && unseated < SEAT_ROUNDS;
        if content && shared.connected.load(Ordering::Acquire) {
            wait = ROUND;
            if lacks_seat(shared) {
                unseated += 1;
                tokio::time::sleep(CONTENT).await;
                continue;
            }
            unseated = 0;
            tokio::select! {
                biased;
                () = shared.parted.notified() => tokio::time::sleep(NEXT_LEADER).await,
                () = tokio::time::sleep(SEATED) => {}
            }
            continue;
        }
        unseated = 0;
        contacts.extend(known_addresses(shared).await);
        contacts.remove(&shared.me.address);
        let address = next_contact(shared, &contacts, turn);
        turn += 1;
        if address.is_none() {
            shared.standing().trouble =
                "it knows the address of no other node; to found a cluster, start it with --voters"
                    .into();
        }
        if let Some(address) = address {
            match ask_to_join(shared, &address, given, &mut contacts, &mut in_use_since).await {
                Asked::Removed => return removal::accept(shared).await,
                Asked::Admitted => introduced = true,
                Asked::NotYet => refusals = Refusals::default(),
                Asked::NoAnswer => {}
                Asked::Refused(error) => {
                    refusals.since.get_or_insert(shared.clock.now());
                    refusals.by.insert(address);
                    if !introduced && refusals.are_final(shared, &contacts) {
                        return shared.hopeless.set(error);
                    }
                }
            }
        }
        tokio::select! {
            biased;
            () = shared.moved.notified() => wait = ROUND,
            () = tokio::time::sleep(wait) => wait = (wait * 2).min(SLOW_ROUND),
        }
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
    /// This node was removed and must not ask again.
    Removed,
}

/// Asks at `address`, and then at the leader that the answer names. `given`: the contacts that the user gave.
async fn ask_to_join(
    shared: &Arc<Shared>,
    address: &str,
    given: &BTreeSet<String>,
    contacts: &mut BTreeSet<String>,
    in_use_since: &mut Option<MonotonicTime>,
) -> Asked {
    let mut answer = call_join(shared, address).await;
    let elsewhere = match &answer {
        Ok(Admission { admitted: false, removed: false, leader_address }) => leader_address.clone(),
        _ => None,
    };
    let asked = elsewhere.as_deref().unwrap_or(address);
    if let Some(leader) = &elsewhere {
        contacts.insert(leader.clone());
        answer = call_join(shared, leader).await;
    }
    match answer {
        Ok(answer) if answer.removed => return Asked::Removed,
        Ok(answer) => {
            *in_use_since = None;
            if answer.admitted {
                return Asked::Admitted;
            }
            shared.standing().trouble = format!(
                "{address} knows no leader yet; if the cluster is new, start each founder with --voters and the \
                 addresses of all founders in --join"
            );
            return Asked::NotYet;
        }
        // Another cluster uses an earlier address of a member now.
        Err(Refused::Stranger(error)) if !given.contains(asked) => {
            shared.standing().trouble = error.to_string();
        }
        Err(Refused::ForGood(error) | Refused::Stranger(error)) => {
            note_refusal(shared, error.clone());
            return Asked::Refused(error);
        }
        Err(Refused::InUse(error)) => {
            // The earlier process with this id may be dead without the leader knowing yet.
            let now = shared.clock.now();
            let lease = shared.config.limits.worker_lease;
            if now.since(*in_use_since.get_or_insert(now)) > lease * 2 {
                note_refusal(shared, error);
            }
        }
        Err(Refused::ForNow(trouble)) => shared.standing().trouble = trouble,
    }
    Asked::NoAnswer
}

/// True if this node will vote once it has a seat: there is room for it.
pub fn awaits_seat(shared: &Shared) -> bool {
    let has_room = |consensus: &Arc<Consensus>| consensus.voters().len() < MAX_VOTERS;
    lacks_seat(shared) && shared.consensus.as_ref().is_some_and(has_room)
}

/// True if this node wants to vote but has no seat, or its seat has another address. The leader may have failed to
/// change that, so the node asks again.
fn lacks_seat(shared: &Shared) -> bool {
    let here = |voter: &Voter| voter.address == shared.me.address;
    let seated =
        |consensus: &Arc<Consensus>| consensus.voters().get(&shared.me.id).is_some_and(here);
    shared.seated.load(Ordering::Acquire) && !shared.consensus.as_ref().is_some_and(seated)
}

/// Every second time the leader, if it is known; otherwise each contact in turn.
fn next_contact(shared: &Shared, contacts: &BTreeSet<String>, turn: usize) -> Option<String> {
    if shared.leads() {
        return Some(shared.me.address.clone());
    }
    let leader = shared.leader().filter(|leader| leader.node != shared.me.id);
    match leader {
        Some(leader) if turn.is_multiple_of(2) => Some(leader.address),
        _ => contacts.iter().nth(turn / 2 % contacts.len().max(1)).cloned(),
    }
}

async fn known_addresses(shared: &Shared) -> Vec<String> {
    let told = |task_loop: &mut crate::driver::TaskLoop| {
        task_loop.told_members.iter().map(|m| m.address.clone()).collect::<Vec<_>>()
    };
    shared.ask(told).await.unwrap_or_default()
}

/// Stores a permanent refusal for `wait_ready`. If another process uses this node's id, or the node is too old for its
/// cluster, it stops, since it must not vote.
fn note_refusal(shared: &Shared, error: Error) {
    let must_end = matches!(
        error,
        Error::NodeIdInUse { .. } | Error::IncarnationMismatch { .. } | Error::BelowLevel { .. }
    );
    if must_end {
        return shared.give_way(error);
    }
    let mut standing = shared.standing();
    // A node that led when it stopped takes itself for the leader until another one answers.
    let led = standing.leader.as_ref().is_some_and(|leader| leader.node != shared.me.id);
    if !led && standing.fatal.is_none() {
        standing.fatal = Some(error);
    }
}

/// On the leader: makes a node a voter if it asked for that, or if it is a founder with a new id. A voter that
/// restarted with its id keeps its seat, and its address is updated.
pub fn seat_voter(shared: Arc<Shared>, member: Member) {
    let Some(consensus) = shared.consensus.clone() else { return };
    let seat = consensus.voters().get(&member.id).map(|voter| voter.address.clone());
    if seat.as_ref() == Some(&member.address) {
        return;
    }
    tokio::spawn(async move {
        // One change at a time. After a failure, the node's next Join asks for the change again.
        let _ = match seat {
            None => consensus.seat(member).await.map(drop),
            Some(seat) => {
                // openraft keeps its connection to the old address, so it is redirected.
                let target = Target { node: member.id, address: seat };
                shared.peers.redirect(target, member.address.clone());
                consensus.move_voter(member).await
            }
        };
    });
}
