//! The leader's part of the election: it builds and sends the table of scores, hands over leadership, and repairs a
//! failed handover.

use super::handover::HandoverReason;
use super::handover::{Failed, plan_handover};
use super::ranking::RankEntry;
use super::{Elector, RaftRole};
use crate::MonotonicTime;
use crate::election::boundary::ElectionEffect;
use crate::ids::{LogIndex, NodeId, Term};
use crate::record::Cause;
use crate::record::{Record, RecordKind};
use crate::round_trips::Limit;
use std::collections::BTreeSet;

impl Elector {
    /// `node` answered a heartbeat with its score and the end of its log. Returns true if that changes the table.
    pub fn on_peer_score(
        &mut self,
        now: MonotonicTime,
        node: NodeId,
        score: f64,
        last_log: (Term, LogIndex),
    ) -> bool {
        let score = self.take_claim(node, score);
        let row = self.peers.note(now, node, score, last_log, self.view.last_log);
        let is_news = row.is_some_and(|row| self.broadcast.is_news(&row));
        if is_news {
            self.broadcast.on_news();
        }
        is_news
    }

    pub fn on_news(&mut self) {
        self.broadcast.on_news();
    }

    /// The table, if it is due to be sent.
    pub fn take_table(&mut self, now: MonotonicTime) -> Option<(Term, Vec<RankEntry>)> {
        if self.broadcast.due().is_some_and(|due| now < due) {
            return None;
        }
        let (term, rows) = self.build_table(now)?;
        self.told_score = Some(self.own_score);
        self.broadcast.on_told(now, &rows, self.view.last_log);
        Some((term, rows))
    }

    /// Builds the table; `None` if this node does not lead.
    pub fn build_table(&mut self, now: MonotonicTime) -> Option<(Term, Vec<RankEntry>)> {
        if self.view.role != RaftRole::Leader {
            return None;
        }
        let (term, own) = (self.view.term, (self.me, self.own_score));
        self.ranking = self.peers.table(now, term, &self.view.voters, own, self.ties);
        for record in self.scored.rows(now, &self.ranking) {
            self.record(record);
        }
        if self.plain {
            return Some((term, self.ranking.rows().to_vec()));
        }
        let (peers, transfer) = (&self.peers, &self.transfer);
        let trips = &self.trips;
        let able = |node| {
            let trip = trips.to(&node).unwrap_or_default();
            peers.is_live(now, node, Limit::REACHABLE.of(trip)) && !transfer.is_muted(now, node)
        };
        if let Some(to) = self.stabiliser.consider(now, &self.ranking, self.me, able) {
            match self.has_script {
                true => self.push(ElectionEffect::PlanHandover),
                false => self.start_handover(now, to, HandoverReason::BetterVoter),
            }
        }
        Some((term, self.ranking.rows().to_vec()))
    }

    /// From now on, a handover for the score lets a script's callbacks return first.
    pub fn on_leadership_wanted(&mut self) {
        self.has_script = true;
    }

    /// The voter that would take over now: the best live, caught-up one that did not recently fail to do so.
    pub fn plan_handover(&self, now: MonotonicTime) -> Option<NodeId> {
        plan_handover(&self.ranking, self.me, |node| self.can_take_over(now, node))
    }

    /// This node's disk has started or stopped to hang. Meanwhile it cannot learn of a new term, so it takes handovers
    /// for failed that have succeeded; and when it starts, any successor is better than none.
    pub fn forget_failed_handovers(&mut self) {
        self.transfer.unmute_all();
    }

    /// Starts a handover at the next tick.
    pub fn start_handover(&mut self, now: MonotonicTime, to: NodeId, why: HandoverReason) {
        let patience = self.campaign.round().max(self.limit(Limit::ELECTION, to));
        self.transfer.on_started(now, to, patience);
        let record = Record::new(RecordKind::HandoverStarted).term(self.view.term).subject(to);
        let (cause, detail) = match why {
            HandoverReason::Requested => (Cause::REQUESTED, "asked for"),
            HandoverReason::Resigned => (Cause::RESIGNED, "resigned"),
            HandoverReason::Drain => (Cause::DRAIN, "drain"),
            HandoverReason::Removal => (Cause::REMOVAL, "removal"),
            HandoverReason::BetterVoter => (Cause::BETTER_VOTER, "a better voter leads"),
            HandoverReason::SickDisk => (Cause::SICK_DISK, "its disk hangs or is full"),
            HandoverReason::StuckLoop => (Cause::STUCK_LOOP, "its task loop is stuck"),
            HandoverReason::NoTakeover => {
                (Cause::NO_TAKEOVER, "the first choice did not take over")
            }
        };
        self.record(record.score(self.own_score).cause(cause).detail(detail));
        self.push(ElectionEffect::TransferLeader { to });
    }

    /// Repairs a failed handover. The leader cannot simply continue: once a transfer has started, the Raft library
    /// sends neither entries nor heartbeats until a leader is elected.
    pub(super) fn repair_transfer(&mut self, now: MonotonicTime) {
        let Some(Failed { first, .. }) = self.transfer.take_overdue(now) else { return };
        self.stabiliser.on_failed(now);
        if !first {
            // Two voters have failed. The others miss the heartbeats by now and elect a leader.
            return;
        }
        match self.plan_handover(now) {
            Some(next) => self.start_handover(now, next, HandoverReason::NoTakeover),
            None => self.push(ElectionEffect::Reclaim),
        }
    }

    /// When this leader must be called again, at the latest.
    pub(super) fn next_duty(&self, now: MonotonicTime) -> MonotonicTime {
        let table = self.broadcast.due().unwrap_or(now);
        self.transfer.due().map_or(table, |due| due.min(table))
    }

    fn can_take_over(&self, now: MonotonicTime, node: NodeId) -> bool {
        self.is_live(now, node) && !self.transfer.is_muted(now, node)
    }

    fn is_live(&self, now: MonotonicTime, node: NodeId) -> bool {
        self.peers.is_live(now, node, self.limit(Limit::REACHABLE, node))
    }

    /// How many voters are reachable, including this node. A leader counts those that answered within the last second.
    /// A follower uses its leader's count. Without a leader, the answers to this node's polls count. 0 if this node is
    /// no voter.
    pub fn live_voters(&self, now: MonotonicTime) -> usize {
        if !self.is_voter() {
            return 0;
        }
        if self.view.role != RaftRole::Leader {
            let heard = self.heard_leader(now).map(|_| self.view.term);
            let fresh = self.campaign.longest_pause();
            return self.contacts.reachable(now, self.me, heard, &self.view.voters, fresh);
        }
        self.answering(now).len()
    }

    /// Voters that answered this leader within the last second, including itself.
    pub fn answering(&self, now: MonotonicTime) -> BTreeSet<NodeId> {
        let live = |node: &NodeId| *node == self.me || self.is_live(now, *node);
        self.view.voters.iter().copied().filter(live).collect()
    }
}
