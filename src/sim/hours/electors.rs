//! The electors of three voters, through many elections and replacements of voters. The hours have no Raft, so these
//! run beside them, on their own clock: calls arrive at once, and whoever campaigns wins.

use hustings_core::MonotonicTime;
use hustings_core::config::Config;
use hustings_core::election::boundary::ElectionEffect;
use hustings_core::election::{Elector, RaftRole, RaftView};
use hustings_core::ids::{NodeId, Term};
use hustings_node::clock::START;
use std::collections::BTreeMap;
use std::time::Duration;

/// The voter that is never replaced.
const FIRST: NodeId = NodeId(1);
const TICK: Duration = Duration::from_millis(100);
/// Heartbeats of each term.
const HEARTBEATS: usize = 3;
/// Ticks within which a silent leader must be replaced.
const MAX_TICKS: usize = 1_000;
const ROUND_TRIP: Duration = Duration::from_millis(1);
/// Every so many terms, a voter is replaced.
const TERMS_PER_VOTER: Term = 3;

pub(super) struct Electors {
    all: BTreeMap<NodeId, Elector>,
    now: MonotonicTime,
    pub term: Term,
    leader: NodeId,
}

impl Electors {
    pub(super) fn new() -> Self {
        let mut electors = Electors { all: BTreeMap::new(), now: START, term: 0, leader: FIRST };
        (1..=3).for_each(|id| electors.start(NodeId(id)));
        electors.begin_term(FIRST);
        electors
    }

    pub(super) fn first(&self) -> &Elector {
        &self.all[&FIRST]
    }

    fn start(&mut self, id: NodeId) {
        let mut elector = Elector::new(id, &Config::default(), id.0);
        elector.set_score(0.5);
        self.all.insert(id, elector);
    }

    /// The leader falls silent until another one is elected. Returns false if nobody campaigns.
    pub(super) fn elect(&mut self) -> bool {
        let Some(winner) = (0..MAX_TICKS).find_map(|_| self.tick()) else { return false };
        if self.term.is_multiple_of(TERMS_PER_VOTER) {
            let new = NodeId(self.all.keys().map(|id| id.0 + 1).max().unwrap_or(0));
            let old = self.all.keys().copied().find(|id| ![FIRST, winner].contains(id));
            self.all.retain(|id, _| Some(*id) != old);
            self.start(new);
        }
        self.begin_term(winner);
        true
    }

    /// Ticks the followers and answers their polls. Returns the one that campaigns.
    fn tick(&mut self) -> Option<NodeId> {
        self.now = self.now.after(TICK);
        let (now, leader) = (self.now, self.leader);
        for id in Vec::from_iter(self.all.keys().copied().filter(|id| *id != leader)) {
            for effect in self.all.get_mut(&id)?.tick(now) {
                if let ElectionEffect::Poll(question, _) = effect {
                    let others =
                        self.all.iter_mut().filter(|(other, _)| ![id, leader].contains(other));
                    let answers = Vec::from_iter(
                        others.map(|(other, it)| (*other, it.on_poll(now, &question))),
                    );
                    self.all.get_mut(&id)?.on_poll_closed(now, &answers);
                } else if effect == ElectionEffect::Campaign {
                    return Some(id);
                }
            }
        }
        None
    }

    fn begin_term(&mut self, leader: NodeId) {
        (self.term, self.leader) = (self.term + 1, leader);
        let (term, voters) = (self.term, Vec::from_iter(self.all.keys().copied()));
        let last_log = (term, term);
        for (id, elector) in &mut self.all {
            let role = if *id == leader { RaftRole::Leader } else { RaftRole::Follower };
            let view =
                RaftView { term, role, leader: Some(leader), voters: voters[..].into(), last_log };
            elector.on_raft_changed(self.now, view);
            for other in voters.iter().filter(|other| *other != id) {
                elector.set_synthetic(*other, true);
                elector.on_probed(*other, ROUND_TRIP, Default::default());
            }
        }
        let Some(mut leading) = self.all.remove(&leader) else { return };
        for _ in 0..HEARTBEATS {
            self.now = self.now.after(TICK);
            for (id, follower) in &mut self.all {
                follower.on_append(self.now, leader, term, true);
                leading.on_peer_score(self.now, *id, follower.tell_score(), last_log);
                if let Some((term, rows)) = leading.build_table(self.now) {
                    follower.on_table(term, rows);
                }
                follower.tick(self.now);
            }
            leading.tick(self.now);
        }
        self.all.insert(leader, leading);
    }
}
