//! Counts elections as this node saw them, from its own history, which is read regularly.
//!
//! ```text
//!   suspected ──▶ polled ──▶ campaigned ──▶ became_leader          the time without a leader lasts from the first
//!        └────────────────────────────▶ followed, false_suspicion  of these records to the last
//! ```

use crate::histogram::{Histogram, SECONDS};
use crate::log::history::{History, MAX_READ, Stamped};
use hustings_core::ids::NodeId;
use hustings_core::record::RecordKind;
use std::sync::Arc;

/// How an election that this node started can end: it leads, another node leads, or no majority agreed in the poll.
pub(crate) const OUTCOMES: [&str; 3] = ["won", "lost", "called_off"];

/// Counters since this node's start.
#[derive(Clone, Debug)]
pub(crate) struct ElectionTally {
    read_up_to: u64,
    /// Ended elections by [`OUTCOMES`].
    pub ended: [u64; OUTCOMES.len()],
    /// Number of times that the leader changed to another node.
    pub(crate) leader_changes: u64,
    /// Seconds from the first sign of a failed leader to the next leader.
    pub(crate) durations: Histogram,
    leader: Option<NodeId>,
    campaigns: bool,
    suspected_us: Option<u64>,
    /// Time at which the leader was lost, if there is none now.
    leaderless_us: Option<u64>,
    leaderless_before_us: u64,
}

impl ElectionTally {
    /// Counters for a node that started at `now_us` (microseconds since 1970) and knows no leader yet.
    pub(crate) fn new(now_us: u64) -> Self {
        ElectionTally {
            read_up_to: 0,
            ended: [0; OUTCOMES.len()],
            leader_changes: 0,
            durations: Histogram::new(SECONDS),
            leader: None,
            campaigns: false,
            suspected_us: None,
            leaderless_us: Some(now_us),
            leaderless_before_us: 0,
        }
    }

    /// Reads the new records of the node's history.
    pub(crate) fn read_on(&mut self, history: &History) {
        loop {
            let (rows, next) = history.after(self.read_up_to, MAX_READ);
            self.read_up_to = next;
            if rows.is_empty() {
                return;
            }
            rows.iter().for_each(|row: &Arc<Stamped>| self.see(row));
        }
    }

    /// Total time without a leader until `now_us`, in seconds.
    pub(crate) fn leaderless_s(&self, now_us: u64) -> f64 {
        let now = self.leaderless_us.map_or(0, |since| now_us.saturating_sub(since));
        (self.leaderless_before_us + now) as f64 / 1e6
    }

    fn see(&mut self, row: &Stamped) {
        match row.record.kind {
            RecordKind::Suspected => {
                self.suspected_us = Some(row.at_us);
                self.leaderless_us.get_or_insert(row.at_us);
            }
            RecordKind::FalseSuspicion => {
                self.suspected_us = None;
                self.end_leaderless(row.at_us);
            }
            RecordKind::Campaigned => {
                self.end_campaign(1);
                self.campaigns = true;
            }
            RecordKind::PollLost => self.ended[2] += 1,
            RecordKind::BecameLeader => {
                self.end_campaign(0);
                self.on_leader(row);
            }
            RecordKind::Followed => {
                self.end_campaign(1);
                self.on_leader(row);
            }
            RecordKind::SteppedDown => {
                self.leaderless_us.get_or_insert(row.at_us);
            }
            _ => {}
        }
    }

    fn end_campaign(&mut self, outcome: usize) {
        if std::mem::take(&mut self.campaigns) {
            self.ended[outcome] += 1;
        }
    }

    fn on_leader(&mut self, row: &Stamped) {
        let leader = row.record.subject;
        if self.leader.replace(leader).is_some_and(|before| before != leader) {
            self.leader_changes += 1;
        }
        if let Some(since) = self.suspected_us.take() {
            self.durations.observe(row.at_us.saturating_sub(since) as f64 / 1e6);
        }
        self.end_leaderless(row.at_us);
    }

    fn end_leaderless(&mut self, at_us: u64) {
        if let Some(since) = self.leaderless_us.take() {
            self.leaderless_before_us += at_us.saturating_sub(since);
        }
    }
}

/// The same counters for a non-voter. It takes part in no election and only learns who leads.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NonVoterMetrics {
    leader: Option<NodeId>,
    /// Number of times that the leader changed to another node.
    pub(crate) leader_changes: u64,
    /// Total time without a stream of a leader, in seconds.
    pub(crate) leaderless_s: f64,
}

impl NonVoterMetrics {
    /// Notes the present state, `since_s` seconds after the last call.
    pub(crate) fn note(&mut self, leader: Option<NodeId>, connected: bool, since_s: f64) {
        if !connected {
            self.leaderless_s += since_s;
        }
        let Some(leader) = leader else { return };
        if self.leader.replace(leader).is_some_and(|before| before != leader) {
            self.leader_changes += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hustings_core::record::Record;
    use std::sync::atomic::{AtomicU64, Ordering};

    /// A history in which each row is 100 ms later than the previous one.
    fn history(kinds: &[(RecordKind, u64)]) -> History {
        let ticks = AtomicU64::new(0);
        let clock = move || 100_000 * (1 + ticks.fetch_add(1, Ordering::Relaxed));
        let history = History::with_clock(NodeId(1), "n1", 1_000, clock);
        for (kind, subject) in kinds {
            history.push(Record::new(*kind).subject(NodeId(*subject)));
        }
        history
    }

    fn tally(kinds: &[(RecordKind, u64)]) -> ElectionTally {
        let mut tally = ElectionTally::new(0);
        tally.read_on(&history(kinds));
        tally
    }

    #[test]
    fn a_failover_that_this_node_wins() {
        use RecordKind as K;
        let seen =
            tally(&[(K::Followed, 2), (K::Suspected, 2), (K::Polled, 2), (K::Campaigned, 1)]);
        assert_eq!((seen.ended, seen.leader_changes), ([0, 0, 0], 0));
        assert!((seen.leaderless_s(500_000) - 0.4).abs() < 1e-9, "0.1 s at first, 0.3 s now");
        let seen = tally(&[
            (K::Followed, 2),
            (K::Suspected, 2),
            (K::Polled, 2),
            (K::Campaigned, 1),
            (K::BecameLeader, 1),
        ]);
        assert_eq!((seen.ended, seen.leader_changes), ([1, 0, 0], 1));
        assert_eq!((seen.durations.count(), seen.durations.sum()), (1, 0.3));
        assert!((seen.leaderless_s(99_000_000) - 0.4).abs() < 1e-9);
    }

    #[test]
    fn campaigns_that_come_to_nothing_are_lost_and_polls_called_off() {
        use RecordKind as K;
        let seen = tally(&[
            (K::Suspected, 2),
            (K::PollLost, 0),
            (K::Campaigned, 1),
            (K::Campaigned, 1),
            (K::Followed, 3),
        ]);
        assert_eq!((seen.ended, seen.leader_changes), ([0, 2, 1], 0));
    }

    #[test]
    fn a_wrong_suspicion_is_time_without_a_leader_and_no_change() {
        use RecordKind as K;
        let seen = tally(&[(K::Followed, 2), (K::Suspected, 2), (K::FalseSuspicion, 2)]);
        assert_eq!((seen.durations.count(), seen.leader_changes), (0, 0));
        assert!((seen.leaderless_s(99_000_000) - 0.2).abs() < 1e-9);
    }

    #[test]
    fn a_worker_counts_what_it_hears() {
        let mut heard = NonVoterMetrics::default();
        heard.note(None, false, 1.0);
        heard.note(Some(NodeId(1)), true, 1.0);
        heard.note(Some(NodeId(2)), true, 1.0);
        assert_eq!((heard.leader_changes, heard.leaderless_s), (1, 1.0));
    }
}
