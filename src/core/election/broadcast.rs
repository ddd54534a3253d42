//! When the leader sends its table of scores: soon after a change, and seldom while nothing changes, so that an idle
//! cluster stays idle. *News* is a change that is large enough to be sent at once.

use super::ranking::{RankEntry, have_same_order};
use crate::MonotonicTime;
use crate::ids::LogId;
use std::time::Duration;

/// A new leader sends its first tables quickly, so that all voters soon agree on the ranks.
const FIRST_TABLES: u32 = 5;
/// Shortest time between two tables.
const LEAST: Duration = Duration::from_millis(20);
/// Interval while the log grows, because a voter may fall behind.
const CHANGING: Duration = Duration::from_millis(100);
/// Interval while nothing changes. The answers show which voters live, and carry small changes of scores.
const UNCHANGED: Duration = Duration::from_millis(250);
/// A change of a score by this much is sent at once. A smaller one cannot make a node clearly better.
const NEWS: f64 = 0.01;

/// True if `now` differs enough from the last sent score `told` to be sent at once.
pub(crate) fn is_news(told: f64, now: f64) -> bool {
    (told - now).abs() >= NEWS
}

/// The leader's timer for its tables.
#[derive(Clone, Debug, Default)]
pub(crate) struct Broadcast {
    sent: u32,
    last: Option<MonotonicTime>,
    next: Option<MonotonicTime>,
    told: Vec<RankEntry>,
    log: LogId,
}

impl Broadcast {
    /// When the next table is due; `None`: now.
    pub(crate) fn due(&self) -> Option<MonotonicTime> {
        self.next
    }

    /// A score changed, or a voter says that its own did: the next table goes out as soon as [`LEAST`] allows.
    pub(crate) fn on_news(&mut self) {
        self.next = self.last.map(|last| last.after(LEAST));
    }

    /// A table was sent. `log` is the end of the leader's log.
    pub(crate) fn on_told(&mut self, now: MonotonicTime, rows: &[RankEntry], log: LogId) {
        self.sent = self.sent.saturating_add(1);
        let wait = if self.sent <= FIRST_TABLES {
            LEAST
        } else if log != self.log || !have_same_order(rows, &self.told) {
            CHANGING
        } else {
            UNCHANGED
        };
        (self.last, self.next) = (Some(now), Some(now.after(wait)));
        (self.told, self.log) = (rows.to_vec(), log);
    }

    /// True if `row` changed enough since the last table.
    pub(crate) fn is_news(&self, row: &RankEntry) -> bool {
        let told = self.told.iter().find(|told| told.node == row.node);
        told.is_none_or(|told| told.caught_up != row.caught_up || is_news(told.score, row.score))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::NodeId;

    fn rows(scores: &[f64]) -> Vec<RankEntry> {
        let row = |(i, score): (usize, &f64)| RankEntry {
            node: NodeId(i as u64 + 1),
            score: *score,
            caught_up: true,
        };
        scores.iter().enumerate().map(row).collect()
    }

    fn at(ms: u64) -> MonotonicTime {
        MonotonicTime(1_000_000 + ms * 1_000)
    }

    /// Times in ms at which tables are sent before `until`. `log` gives the end of the log at each time.
    fn told(broadcast: &mut Broadcast, until: u64, log: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut times = Vec::new();
        for ms in 0..until {
            if broadcast.due().is_none_or(|due| at(ms) >= due) {
                times.push(ms);
                broadcast.on_told(at(ms), &rows(&[0.5, 0.6]), (1, log(ms)));
            }
        }
        times
    }

    #[test]
    fn first_fast_then_seldom_while_nothing_changes() {
        let times = told(&mut Broadcast::default(), 1_000, |_| 7);
        assert_eq!(times, [0, 20, 40, 60, 80, 100, 350, 600, 850]);
    }

    #[test]
    fn a_growing_log_keeps_it_at_ten_a_second() {
        let times = told(&mut Broadcast::default(), 600, |ms| ms);
        assert_eq!(times, [0, 20, 40, 60, 80, 100, 200, 300, 400, 500]);
    }

    #[test]
    fn news_is_told_at_once_but_never_in_a_flood() {
        let mut b = Broadcast::default();
        told(&mut b, 120, |_| 7);
        assert_eq!(b.due(), Some(at(350)));
        let mut changed = rows(&[0.5, 0.6, 0.7]);
        assert!(b.is_news(&changed[2]), "a voter nobody was told of");
        changed[1].score = 0.605;
        assert!(!b.is_news(&changed[0]) && !b.is_news(&changed[1]));
        changed[1].score = 0.62;
        assert!(b.is_news(&changed[1]));
        b.on_news();
        assert_eq!(b.due(), Some(at(120)));
    }
}
