//! The leader's part of the election: it builds and sends the table of scores, hands over leadership, and repairs a
//! failed handover. The *successor* is the voter that takes over.

use super::formulas::{Formula, Formulas};
use super::handover::{Failed, HandoverReason, PastHandovers, plan_handover};
use super::ranking::{RankEntry, Ranking};
use super::suspicion::TICK;
use super::{Elector, RaftRole};
use crate::MonotonicTime;
use crate::election::boundary::ElectionEffect;
use crate::ids::{LogId, NodeId, Term};
use crate::record::{Cause, Record, RecordKind};
use crate::round_trips::Limit;
use std::collections::BTreeSet;

impl Elector {
    /// `node` answered a heartbeat with its score and the end of its log. Returns true if that changes the table.
    pub fn on_peer_score(
        &mut self,
        now: MonotonicTime,
        node: NodeId,
        score: f64,
        last_log: LogId,
    ) -> bool {
        let is_comparable = !self.formulas.is_outvoted(node);
        let score = if is_comparable { self.take_claim(node, score) } else { 0.0 };
        // A score ages only from the time at which the next one can arrive.
        let fresh_until = now.after(self.exchange(node, false));
        let row = self.peers.note(fresh_until, node, score, last_log, self.view.last_log);
        let is_news = row.is_some_and(|row| self.broadcast.is_news(&row));
        if is_news {
            self.broadcast.on_news();
        }
        is_news
    }

    /// The rest of the same answer.
    pub fn on_peer_handovers(&mut self, node: NodeId, handovers: PastHandovers) {
        self.peers.note_handovers(node, handovers);
    }

    /// The rest of the same answer.
    pub fn on_peer_formula(&mut self, node: NodeId, formula: Formula) {
        if self.view.role == RaftRole::Leader && self.view.voters.contains(&node) {
            self.formulas.set(node, formula);
        }
    }

    /// The rest of the same answer.
    pub fn set_measured(&mut self, node: NodeId, is_measured: bool) {
        match is_measured {
            true => self.unmeasured.remove(&node),
            false => self.view.voters.contains(&node) && self.unmeasured.insert(node),
        };
    }

    /// Empty unless this node leads.
    pub fn formulas(&self) -> &Formulas {
        &self.formulas
    }

    pub fn own_handovers(&self, now: MonotonicTime) -> PastHandovers {
        PastHandovers { recent: self.stabiliser.recent(now) as u32, resigned_in: self.resigned_in }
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
        self.told_score = Some(self.own_score());
        self.broadcast.on_told(now, &rows, self.view.last_log);
        Some((term, rows))
    }

    /// Builds the table; `None` if this node does not lead.
    pub fn build_table(&mut self, now: MonotonicTime) -> Option<(Term, Vec<RankEntry>)> {
        if self.view.role != RaftRole::Leader {
            return None;
        }
        let (term, own) = (self.view.term, (self.me, self.own_score()));
        let mut rows = self.peers.rows(now, &self.view.voters, own);
        for row in rows.iter_mut().filter(|row| self.formulas.is_outvoted(row.node)) {
            row.score = 0.0;
        }
        self.ranking = Ranking::order(term, rows, self.ties);
        self.set_measured(self.me, self.is_measured());
        for record in self.scored.rows(now, &self.ranking) {
            if !self.unmeasured.contains(&record.subject) {
                self.record(record);
            }
        }
        if self.plain {
            return Some((term, self.ranking.rows().to_vec()));
        }
        let mut able = self.answering(now);
        let recent = able.iter().map(|node| self.peers.handovers(*node).recent as usize);
        self.stabiliser.others_yielded = recent.sum();
        able.retain(|node| !self.transfer.is_muted(now, *node));
        let able = |node| able.contains(&node) && self.kept_term != Some(term);
        if let Some(to) = self.stabiliser.consider(now, &self.ranking, self.me, able) {
            match self.has_script {
                true => self.push(ElectionEffect::PlanHandover),
                false => self.start_handover(now, to, HandoverReason::BetterVoter),
            }
        }
        Some((term, self.ranking.rows().to_vec()))
    }

    pub fn keep_leading(&mut self, term: Term, is_kept: bool) {
        self.kept_term = is_kept.then_some(term);
    }

    /// From now on, a handover for the score lets a script's callbacks return first.
    pub fn on_leadership_wanted(&mut self) {
        self.has_script = true;
    }

    /// The voter that would take over now: the best live, caught-up one that did not recently fail to do so.
    pub fn plan_handover(&self, now: MonotonicTime) -> Option<NodeId> {
        plan_handover(&self.ranking, self.me, |node| self.can_take_over(now, node))
    }

    /// The voter that takes over for this reason; `None` while the leader should wait for one. After a resignation it
    /// is the one that has resigned least recently, so the leader first hears all voters that answer.
    pub fn choose_successor(&self, now: MonotonicTime, why: HandoverReason) -> Option<NodeId> {
        if why != HandoverReason::Resigned {
            return self.plan_handover(now);
        }
        let others = || self.ranking.rows().iter().filter(|row| row.node != self.me);
        if others().any(|row| !self.peers.has_answered(row.node) && !self.is_silent(row.node)) {
            return None;
        }
        let able = others().filter(|row| self.can_take_over(now, row.node));
        let next = able.min_by_key(|row| self.peers.handovers(row.node).resigned_in)?;
        next.caught_up.then_some(next.node)
    }

    /// This node's disk has started or stopped to hang. Meanwhile it cannot learn of a new term, so it takes handovers
    /// for failed that have succeeded; and when it starts, any successor is better than none.
    pub fn forget_failed_handovers(&mut self) {
        self.transfer.unmute_all();
    }

    /// Starts a handover at the next tick.
    pub fn start_handover(&mut self, now: MonotonicTime, to: NodeId, why: HandoverReason) {
        if why == HandoverReason::Resigned {
            self.resigned_in = self.view.term;
        }
        let patience = self.campaign.election().max(self.limit(self.takeover, to));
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
        self.record(record.score(self.own_score()).cause(cause).detail(detail));
        self.push(ElectionEffect::TransferLeader { to });
    }

    /// Repairs a failed handover. The leader cannot simply continue: once a transfer has started, the Raft library
    /// sends neither entries nor heartbeats until a leader is elected.
    pub(super) fn repair_transfer(&mut self, now: MonotonicTime) {
        if self.is_saving_vote {
            // This leader has heard of a later term, and Raft shows that once it is on disk.
            self.transfer.extend(now.after(TICK));
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::election::RaftView;
    use std::time::Duration;

    const NOW: MonotonicTime = MonotonicTime(1_000_000);
    const LOG: LogId = (9, 1);

    /// Voter 1 of three, which has just been elected and is busy.
    fn leader() -> Elector {
        let mut leader = Elector::new(NodeId(1), &Config::default(), 1);
        leader.set_score(0.1);
        let voters = (1..=3).map(NodeId).collect();
        let (role, elected) = (RaftRole::Leader, Some(NodeId(1)));
        leader.on_raft_changed(
            NOW,
            RaftView { term: 9, role, leader: elected, voters, last_log: LOG },
        );
        leader
    }

    /// Voter 2 has the better score.
    fn answer(leader: &mut Elector, now: MonotonicTime, voter: u64, handovers: PastHandovers) {
        leader.on_peer_score(now, NodeId(voter), 1.0 - voter as f64 / 10.0, LOG);
        leader.on_peer_handovers(NodeId(voter), handovers);
        leader.take_table(now);
    }

    #[test]
    fn the_voter_that_has_resigned_least_recently_follows_a_resignation() {
        for (resigned_in, expected) in [([0, 0], 2), ([8, 0], 3), ([8, 7], 3), ([7, 8], 2)] {
            let (mut leader, mut now) = (leader(), NOW);
            for (voter, resigned_in) in (2..).zip(resigned_in) {
                now = now.after(Duration::from_millis(110));
                answer(&mut leader, now, voter, PastHandovers { recent: 0, resigned_in });
            }
            assert_eq!(
                leader.choose_successor(now, HandoverReason::Resigned),
                Some(NodeId(expected))
            );
            assert_eq!(leader.choose_successor(now, HandoverReason::Drain), Some(NodeId(2)));
        }
    }

    #[test]
    fn the_handovers_of_other_voters_double_the_cooldown() {
        // The seconds until the leader hands over, if each other voter has made so many handovers.
        let rest = |recent| {
            let mut leader = leader();
            leader.stabiliser.on_leading(NOW);
            let hands_over = |tenths: &u64| {
                let now = NOW.after(Duration::from_millis(tenths * 100));
                for voter in [2, 3] {
                    answer(&mut leader, now, voter, PastHandovers { recent, resigned_in: 0 });
                }
                leader.transfer.due().is_some()
            };
            (1..10_000).find(hands_over).map(|tenths| tenths / 10)
        };
        assert_eq!([rest(0), rest(1)], [Some(60), Some(240)]);
    }
}
