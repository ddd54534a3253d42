//! Collects the scores that the voters report to the leader, and builds the table from them. An old score *fades*: it
//! decays towards 0.

use super::handover::PastHandovers;
use super::ranking::{MAX_RANKED, RankEntry, Ranking};
use crate::MonotonicTime;
use crate::ids::{LogId, NodeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// A voter that is at most this many entries behind counts as caught up: these entries are on their way.
pub(crate) const CAUGHT_UP_WITHIN: u64 = 64;
/// Older scores start to fade.
const FRESH_FOR: Duration = Duration::from_secs(1);
/// Older scores rank last. A target of a handover must also have answered within this time.
const STALE_AFTER: Duration = Duration::from_secs(5);
/// Time constant of the fading.
const FADE_S: f64 = 5.0;

#[derive(Clone, Copy, Debug)]
struct Heard {
    at: MonotonicTime,
    /// True if the node itself reported the score to this leader; false if the score is from the last leader's table.
    itself: bool,
    score: f64,
    caught_up: bool,
    handovers: PastHandovers,
}

/// The last report of each other voter.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerScores {
    heard: BTreeMap<NodeId, Heard>,
}

impl PeerScores {
    /// Notes the score of `node` and the end of its log; `mine` is the end of the leader's log. Returns the new row,
    /// unless there are too many.
    pub(crate) fn note(
        &mut self,
        now: MonotonicTime,
        node: NodeId,
        score: f64,
        log: LogId,
        mine: LogId,
    ) -> Option<RankEntry> {
        if self.heard.len() >= MAX_RANKED && !self.heard.contains_key(&node) {
            return None;
        }
        let score = if score.is_finite() { score } else { 0.0 };
        let caught_up = log.0 == mine.0 && log.1.saturating_add(CAUGHT_UP_WITHIN) >= mine.1;
        let handovers = self.handovers(node);
        self.heard.insert(node, Heard { at: now, itself: true, score, caught_up, handovers });
        debug_assert!(self.heard.len() <= MAX_RANKED);
        Some(RankEntry { node, score, caught_up })
    }

    pub(crate) fn note_handovers(&mut self, node: NodeId, handovers: PastHandovers) {
        self.heard.entry(node).and_modify(|heard| heard.handovers = handovers);
    }

    pub(crate) fn handovers(&self, node: NodeId) -> PastHandovers {
        self.heard.get(&node).map(|heard| heard.handovers).unwrap_or_default()
    }

    /// True if `node` has answered this leader.
    pub(crate) fn has_answered(&self, node: NodeId) -> bool {
        self.heard.get(&node).is_some_and(|heard| heard.itself)
    }

    /// A new leader starts with the last table, without the `lost` leader. No voter counts as live before it has
    /// answered.
    pub(crate) fn inherit(&mut self, now: MonotonicTime, table: &Ranking, lost: Option<NodeId>) {
        let rows = table.rows().iter().filter(|row| Some(row.node) != lost);
        let heard = |row: &RankEntry| Heard {
            at: now.before(FRESH_FOR),
            itself: false,
            score: row.score,
            caught_up: row.caught_up,
            handovers: PastHandovers::default(),
        };
        self.heard = rows.map(|row| (row.node, heard(row))).collect();
    }

    /// True if `node` answered within the last `fresh`.
    pub(crate) fn is_live(&self, now: MonotonicTime, node: NodeId, fresh: Duration) -> bool {
        self.heard.get(&node).is_some_and(|heard| heard.itself && now.since(heard.at) <= fresh)
    }

    pub(crate) fn forget(&mut self, node: NodeId) {
        self.heard.remove(&node);
    }

    /// The rows of `voters`, not ordered yet. `own` is the score of `me`.
    pub(crate) fn rows(
        &self,
        now: MonotonicTime,
        voters: &[NodeId],
        (me, own): (NodeId, f64),
    ) -> Vec<RankEntry> {
        let row = |node: NodeId| {
            if node == me {
                return RankEntry { node, score: own, caught_up: true };
            }
            let Some(heard) = self.heard.get(&node) else {
                return RankEntry { node, score: 0.0, caught_up: false };
            };
            let age = now.since(heard.at);
            let stale = age.saturating_sub(FRESH_FOR).as_secs_f64();
            let score =
                if stale > 0.0 { heard.score * (-stale / FADE_S).exp() } else { heard.score };
            RankEntry { node, score, caught_up: heard.caught_up && age <= STALE_AFTER }
        };
        voters.iter().take(MAX_RANKED).copied().map(row).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::election::score::TieBreak;

    const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    /// Node 2 reported 0.8 with its log at `log`. Checks its row in the table of node 1, whose log ends at (2, 1000),
    /// `age_s` seconds later.
    fn check(log: LogId, age_s: u64, expected: (f64, bool)) {
        let mut scores = PeerScores::default();
        scores.note(MonotonicTime(0), NodeId(2), 0.8, log, (2, 1000));
        let rows = scores.rows(MonotonicTime(age_s * 1_000_000), &VOTERS, (NodeId(1), 0.5));
        let table = Ranking::order(2, rows, TieBreak::DEFAULT);
        let row = table.row(NodeId(2)).unwrap();
        assert!((row.score - expected.0).abs() < 1e-3, "{row:?}");
        assert_eq!(row.caught_up, expected.1);
        assert_eq!(table.rows().len(), 3, "nobody is left out");
    }

    #[test]
    fn a_voter_is_caught_up_within_a_few_entries_of_the_same_term() {
        check((2, 1000), 0, (0.8, true));
        check((2, 936), 1, (0.8, true));
        check((2, 935), 0, (0.8, false));
        check((1, 1000), 0, (0.8, false));
    }

    #[test]
    fn old_scores_fade_and_then_rank_last() {
        check((2, 1000), 3, (0.8 * (-0.4f64).exp(), true));
        check((2, 1000), 6, (0.8 * (-1.0f64).exp(), false));
    }

    #[test]
    fn a_reign_begins_with_what_the_last_leader_knew() {
        let row = |n, score| RankEntry { node: NodeId(n), score, caught_up: true };
        let old = Ranking::adopt(2, vec![row(1, 0.9), row(2, 0.8), row(3, 0.7)]);
        let mut scores = PeerScores::default();
        scores.inherit(MonotonicTime(9_000_000), &old, Some(NodeId(1)));
        assert!(!scores.is_live(MonotonicTime(9_000_000), NodeId(3), FRESH_FOR));
        let rows = scores.rows(MonotonicTime(9_000_000), &VOTERS, (NodeId(2), 0.8));
        let table = Ranking::order(3, rows, TieBreak::DEFAULT);
        let order: Vec<u64> = table.rows().iter().map(|row| row.node.0).collect();
        assert_eq!(order, [2, 3, 1]);
    }

    #[test]
    fn live_means_heard_within_the_time_given() {
        let mut scores = PeerScores::default();
        scores.note(MonotonicTime(0), NodeId(2), f64::NAN, (2, 1), (2, 1));
        assert!(scores.is_live(MonotonicTime(1_000_000), NodeId(2), FRESH_FOR));
        assert!(!scores.is_live(MonotonicTime(1_000_001), NodeId(2), FRESH_FOR));
        assert!(!scores.is_live(MonotonicTime(0), NodeId(3), FRESH_FOR));
    }
}
