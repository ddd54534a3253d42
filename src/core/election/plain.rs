//! Elections as in the Raft paper, to compare ours with: one random timer, no ranks, no poll, no lease of voters.

use super::boundary::ElectionEffect;
use super::{Elector, RaftRole};
use crate::MonotonicTime;
use crate::config::ElectionConfig;
use crate::ids::Term;
use crate::record::{Cause, Record, RecordKind};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::time::Duration;

/// The paper's election timeout.
#[derive(Clone, Debug)]
pub(super) struct ElectionTimer {
    range: (Duration, Duration),
    /// When it was started and when it expires; `None` on a node that leads or does not vote.
    running: Option<(MonotonicTime, MonotonicTime)>,
    random: SmallRng,
}

impl ElectionTimer {
    pub(super) fn new(config: &ElectionConfig, seed: u64) -> Self {
        let range = (config.suspicion_min, config.suspicion_max.max(config.suspicion_min));
        ElectionTimer { range, running: None, random: SmallRng::seed_from_u64(seed) }
    }

    /// Draws a new timeout: when the leader is heard, a vote is granted, or a candidacy begins.
    pub(super) fn restart(&mut self, now: MonotonicTime) -> (MonotonicTime, MonotonicTime) {
        let (least, most) = (self.range.0.as_micros() as u64, self.range.1.as_micros() as u64);
        let timeout = Duration::from_micros(self.random.random_range(least..=most));
        *self.running.insert((now, now.after(timeout)))
    }

    pub(super) fn stop(&mut self) {
        self.running = None;
    }

    pub(super) fn deadline(&self) -> Option<MonotonicTime> {
        self.running.map(|(_, due)| due)
    }
}

impl Elector {
    /// An answer came from a voter of `term`. Returns true if the next tick has to act on it.
    pub fn on_term_heard(&mut self, term: Term) -> bool {
        let is_news = self.plain && term > self.view.term;
        if is_news {
            self.push(ElectionEffect::AdoptTerm(term));
        }
        is_news
    }

    /// Campaigns without a poll, unless this node leads or has no vote.
    pub fn campaign_now(&mut self, now: MonotonicTime) {
        if self.view.role == RaftRole::Leader || !self.is_voter() {
            return;
        }
        let rank = self.ranking.rank_of(self.me, self.detector.leader());
        self.start_campaign(now, self.agreed_score(), rank);
        self.campaign.on_vote_granted(now, self.stood_in);
        self.timer.restart(now);
    }

    /// Campaigns if the timer has expired. Returns the time of the next tick.
    pub(super) fn tick_plain(&mut self, now: MonotonicTime) -> MonotonicTime {
        let (since, mut due) = self.timer.running.unwrap_or_else(|| self.timer.restart(now));
        if now >= due {
            if let Some(leader) = self.view.leader.filter(|leader| *leader != self.me) {
                let record = Record::new(RecordKind::Suspected).term(self.view.term);
                let record = record.subject(leader).value(now.since(since).as_secs_f64());
                self.record(record.cause(Cause::SILENCE).detail("silence"));
            }
            self.campaign_now(now);
            due = self.timer.deadline().unwrap_or(due);
        }
        // A heartbeat may draw an earlier deadline, and does not wake the loop.
        due.min(now.after(self.timer.range.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::election::RaftView;
    use crate::ids::NodeId;

    /// Milliseconds from the last heartbeat to each of the first two candidacies, with ticks only when asked for.
    fn candidacies(seed: u64) -> Vec<u64> {
        let mut voter = Elector::new(NodeId(2), &Config::profile("raft").unwrap(), seed);
        let (leader, voters) = (Some(NodeId(1)), (1..=3).map(NodeId).collect());
        let (mut now, last) = (MonotonicTime(0), MonotonicTime(50_000));
        voter.on_raft_changed(now, RaftView { term: 1, leader, voters, ..RaftView::default() });
        voter.tick(now);
        voter.on_append(last, NodeId(1), 1, true);
        let mut found = Vec::new();
        while found.len() < 2 {
            now = voter.next_tick().unwrap();
            let effects = voter.tick(now);
            assert!(!effects.iter().any(|effect| matches!(effect, ElectionEffect::Poll(..))));
            if effects.contains(&ElectionEffect::Campaign) {
                found.push(now.since(last).as_millis() as u64);
            }
        }
        found
    }

    #[test]
    fn timeouts_are_spread_evenly_between_150_and_300_ms() {
        let runs: Vec<Vec<u64>> = (0..1_000).map(candidacies).collect();
        let timeouts = runs.iter().flat_map(|run| [run[0], run[1] - run[0]]);
        assert!(timeouts.clone().all(|ms| (150..=300).contains(&ms)));
        assert!((900..1_100).contains(&timeouts.filter(|ms| *ms < 225).count()));
    }
}
