//! Sends the leader's heartbeats. openraft makes one now and then, and this module repeats it in between.
//!
//! Raft allows repeated messages, and a repetition costs a fraction of openraft's loop. openraft would also wait for
//! each answer before the next heartbeat, which is too rare for distant voters.
//!
//! A follower answers a repetition by itself only while its vote and its log are unchanged. A refusal goes to the
//! leader's openraft at once.

use super::Consensus;
use super::network::Network;
use crate::net::beats::{Answer, Beats};
use crate::net::raft_transport::{Lane, PeerError, Target};
use crate::platform::lock;
use crate::storage::raft_messages::ToProto;
use crate::storage::raft_types::LogId;
use hustings_core::election::lease::may_speak;
use hustings_core::ids::{NodeId, Term};
use hustings_core::proto as pb;
use hustings_core::round_trips::Limit;
use openraft::ServerState;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// openraft makes or sees a heartbeat about this often, which is enough for its own leases.
pub(super) const RENEWAL: Duration = Duration::from_millis(500);

/// The senders of one node.
#[derive(Default)]
pub(crate) struct Heartbeats {
    /// openraft's links own them.
    senders: Mutex<BTreeMap<NodeId, Weak<HeartbeatSender>>>,
    /// The last term in which a voter has refused a repetition, and its answer. openraft gets it as the next answer.
    refusal: Mutex<Option<(Term, pb::AppendResult)>>,
    refused: Notify,
    /// Nothing is repeated up to this term.
    ended: AtomicU64,
    /// This node leads without a quorum, and sends no heartbeats so that the others can elect.
    is_silent: AtomicBool,
}

impl Heartbeats {
    /// Leaves all further heartbeats of `term` to openraft.
    pub(super) fn end_repetitions(&self, term: Term) {
        self.ended.fetch_max(term, SeqCst);
    }
}

/// Sends heartbeats to one member.
pub(super) struct HeartbeatSender {
    network: Arc<Network>,
    target: Target,
    state: Mutex<SenderState>,
}

struct SenderState {
    stream: Beats,
    /// The last heartbeat of openraft.
    original: Option<pb::AppendEntries>,
    /// openraft waits for its answer, and makes no other meanwhile.
    is_awaited: bool,
    /// The sum of the intervals since the original, and since the last heartbeat of any kind.
    age: Duration,
    pause: Duration,
}

fn term_of(heartbeat: &pb::AppendEntries) -> Term {
    heartbeat.vote.map_or(0, |vote| vote.term)
}

/// Replaces an id by a later one of the leader's own `term`. Only those are in its log whatever has happened since.
fn advance(id: &mut Option<pb::LogId>, to: Option<LogId>, term: Term) {
    let is_later = |to: &pb::LogId| to.term == term && id.is_none_or(|id| id.index < to.index);
    *id = to.map(|to| to.to_proto()).filter(is_later).or(*id);
}

impl HeartbeatSender {
    pub(super) fn new(network: Arc<Network>, target: Target) -> Arc<Self> {
        let stream = Beats::new(network.clock.stretch(Limit::ANSWER.of(Duration::ZERO)));
        let (age, pause) = Default::default();
        let state =
            Mutex::new(SenderState { stream, original: None, is_awaited: false, age, pause });
        let sender = Arc::new(HeartbeatSender { network, target, state });
        let mut senders = lock(&sender.network.heartbeats.senders);
        senders.retain(|_, other| other.strong_count() > 0);
        senders.insert(sender.target.node, Arc::downgrade(&sender));
        drop(senders);
        sender
    }

    /// Sends a heartbeat of openraft, and waits for the answer.
    pub(super) async fn ask(&self, heartbeat: pb::AppendEntries) -> Answer {
        if let Some((term, refusal)) = *lock(&self.network.heartbeats.refusal)
            && term == term_of(&heartbeat)
        {
            return Ok(refusal);
        }
        let (sender, answer) = oneshot::channel();
        {
            let state = &mut *lock(&self.state);
            (state.original, state.is_awaited, state.age) =
                (Some(heartbeat.clone()), true, Duration::ZERO);
            self.send(state, heartbeat, |answer| drop(sender.send(answer)));
        }
        let answer = tokio::time::timeout(self.network.clock.stretch(self.ttl()), answer).await;
        let mut state = lock(&self.state);
        state.is_awaited = false;
        let reason = match answer {
            Ok(Ok(answer)) => return answer,
            Ok(Err(_)) => "the stream of heartbeats broke",
            Err(_) => {
                state.stream.close();
                "no answer in time"
            }
        };
        Err(PeerError::Unreachable { address: self.target.address.clone(), reason: reason.into() })
    }

    /// Repeats the original after an `interval`, with the entries that the member has confirmed and that are committed
    /// by now. `is_renewed`: openraft was asked for a new one.
    fn repeat(&self, interval: Duration, matching: Option<LogId>, is_renewed: bool) {
        let (network, node) = (self.network.clone(), self.target.node);
        let state = &mut *lock(&self.state);
        (state.age, state.pause) = (state.age + interval, state.pause + interval);
        let Some(mut heartbeat) = state.original.clone() else { return };
        let (term, sent) = (term_of(&heartbeat), network.clock.now());
        // A leader whose openraft hangs must fall silent.
        let is_recent = state.age <= RENEWAL * 2 || state.age <= RENEWAL + self.ttl();
        let is_current = network.log.vote().is_some_and(|vote| vote.leader_id().term == term)
            && term > network.heartbeats.ended.load(SeqCst)
            && is_recent;
        // A distant member gets a few for each round trip.
        let is_early = state.stream.unanswered() > Some(0)
            && state.pause + interval <= lock(&network.elector).heartbeat(node);
        if !is_current || is_early || (is_renewed && !state.is_awaited) {
            return;
        }
        advance(&mut heartbeat.previous, matching, term);
        advance(&mut heartbeat.committed, network.log.committed(), term);
        self.send(state, heartbeat, move |answer| {
            let Ok(answer) = answer else { return };
            if answer.has_news {
                network.news.notify_one();
            }
            if answer.higher_vote.is_some() {
                network.heartbeats.end_repetitions(term);
                *lock(&network.heartbeats.refusal) = Some((term, answer));
                network.heartbeats.refused.notify_one();
            } else if answer.conflict.is_none() {
                lock(&network.answers).on_answer(node, (term, sent), None);
            }
        });
    }

    fn ttl(&self) -> Duration {
        lock(&self.network.elector).limit(Limit::ANSWER, self.target.node)
    }

    fn send(
        &self,
        state: &mut SenderState,
        heartbeat: pb::AppendEntries,
        on_answer: impl FnOnce(Answer) + Send + 'static,
    ) {
        let network = &self.network;
        let open = |requests| {
            network.peers.append(&network.locate(&self.target), Lane::Heartbeat, requests)
        };
        state.stream.send(heartbeat, open, Box::new(on_answer));
        state.pause = Duration::ZERO;
    }
}

impl Consensus {
    /// Waits while this node must be silent. Followers take any request of their leader for a sign of life, so frequent
    /// reads would keep a leader without a quorum in place.
    pub(super) async fn wait_while_silent(&self) {
        while self.network.heartbeats.is_silent.load(SeqCst) {
            self.clock.sleep(self.config.election.heartbeat).await;
        }
    }

    /// Sends heartbeats while this node leads. They have their own loop, so that election decisions do not delay them.
    pub(super) async fn run_heartbeats(self: Arc<Self>) {
        let (mut server, interval) = (self.raft.server_metrics(), self.config.election.heartbeat);
        let (mut led_since, mut unrenewed) = (None, RENEWAL);
        loop {
            if server.value().state != ServerState::Leader {
                (led_since, unrenewed) = (None, RENEWAL);
                self.network.heartbeats.is_silent.store(false, SeqCst);
                if !server.wait().await {
                    return;
                }
                continue;
            }
            let now = self.clock.now();
            let since = *led_since.get_or_insert(now);
            let acked = self.last_quorum_ack().map_or(since, |at| at.max(since));
            let alone = || server.value().membership_config.membership().voter_ids().count() == 1;
            let lease = self.elector().lease();
            let has_quorum = now.since(acked) < lease || alone();
            let has_ended =
                server.value().vote.leader_id().term <= self.network.heartbeats.ended.load(SeqCst);
            let speaks = has_quorum || self.config.election.plain || may_speak(now, acked, lease);
            self.network.heartbeats.is_silent.store(!speaks, SeqCst);
            if speaks && self.repeat_heartbeats(unrenewed >= RENEWAL || has_ended || !has_quorum) {
                unrenewed = Duration::ZERO;
                // An error means that openraft has stopped; then the loop ends with its metrics.
                let _ = self.raft.trigger().heartbeat().await;
            }
            unrenewed += interval;
            tokio::select! { biased;
                () = self.clock.sleep(interval) => {}
                () = self.pass_refusals() => {}
            }
        }
    }

    /// Returns true if openraft must make new heartbeats: because that `is_due`, or a member has none to repeat.
    fn repeat_heartbeats(&self, is_due: bool) -> bool {
        let senders: Vec<_> =
            lock(&self.network.heartbeats.senders).values().filter_map(Weak::upgrade).collect();
        let is_renewed =
            is_due || senders.iter().any(|sender| lock(&sender.state).original.is_none());
        let metrics = self.raft.data_metrics();
        for sender in senders {
            let matching = metrics
                .value()
                .replication
                .as_ref()
                .and_then(|all| *all.get(&sender.target.node.0)?);
            sender.repeat(self.config.election.heartbeat, matching, is_renewed);
        }
        is_renewed
    }

    /// Has openraft ask at once when a repetition was refused, so that it learns of the later term. Never returns.
    async fn pass_refusals(&self) {
        loop {
            self.network.heartbeats.refused.notified().await;
            let _ = self.raft.trigger().heartbeat().await;
        }
    }
}

#[cfg(test)]
#[path = "heartbeats_tests.rs"]
mod tests;
