//! The table of ranked voters. The leader sends it while it lives, so that the voters need not talk about ranks once it
//! is gone.

use super::score::TieBreak;
use crate::ids::{NodeId, Term};

/// Most rows of a table. A Raft group has fewer voters.
pub const MAX_RANKED: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RankEntry {
    pub node: NodeId,
    /// The last score that the leader received.
    pub score: f64,
    /// True if the voter was heard recently and its log was close to the leader's.
    pub caught_up: bool,
}

/// A table, best voter first. Empty until a leader has sent one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Ranking {
    term: Term,
    rows: Vec<RankEntry>,
}

impl Ranking {
    /// Sorts `rows`: caught-up voters first, then by score. `ties` orders those with close scores.
    pub fn order(term: Term, mut rows: Vec<RankEntry>, ties: TieBreak) -> Self {
        rows.truncate(MAX_RANKED);
        let key = |row: &RankEntry| {
            let score = if row.score.is_finite() { row.score } else { f64::MIN };
            ties.key(term, row.node, score)
        };
        rows.sort_by(|a, b| {
            let (x, y) = (key(a), key(b));
            b.caught_up.cmp(&a.caught_up).then(y.0.total_cmp(&x.0)).then(y.1.total_cmp(&x.1))
        });
        Ranking { term, rows }
    }

    /// Keeps the order of the leader of `term`. That all voters agree is more important than fresh scores.
    pub(crate) fn adopt(term: Term, rows: Vec<RankEntry>) -> Self {
        let mut adopted: Vec<RankEntry> = Vec::with_capacity(rows.len().min(MAX_RANKED));
        for row in rows.into_iter().take(MAX_RANKED) {
            if row.score.is_finite() && !adopted.iter().any(|r| r.node == row.node) {
                adopted.push(row);
            }
        }
        Ranking { term, rows: adopted }
    }

    /// The term of the leader that sent the table.
    pub fn term(&self) -> Term {
        self.term
    }

    pub fn rows(&self) -> &[RankEntry] {
        &self.rows
    }

    pub fn row(&self, node: NodeId) -> Option<&RankEntry> {
        self.rows.iter().find(|r| r.node == node)
    }

    /// The rank of `node` without counting `dead`; 0 is the best. An unlisted node ranks last.
    pub(crate) fn rank_of(&self, node: NodeId, dead: Option<NodeId>) -> u32 {
        self.rows.iter().filter(|r| Some(r.node) != dead).take_while(|r| r.node != node).count()
            as u32
    }
}

/// True if both tables have the same nodes in the same order, and the same ones are caught up.
pub(super) fn have_same_order(one: &[RankEntry], other: &[RankEntry]) -> bool {
    let place = |row: &RankEntry| (row.node, row.caught_up);
    one.iter().map(place).eq(other.iter().map(place))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(of: &[(u64, f64, bool)]) -> Vec<RankEntry> {
        of.iter()
            .map(|&(n, score, caught_up)| RankEntry { node: NodeId(n), score, caught_up })
            .collect()
    }

    fn check(of: &[(u64, f64, bool)], expected: &[u64]) {
        for term in 0..50 {
            let ranking = Ranking::order(term, rows(of), TieBreak::DEFAULT);
            let got: Vec<u64> = ranking.rows().iter().map(|r| r.node.0).collect();
            assert_eq!(got, expected, "term {term}");
        }
    }

    #[test]
    fn better_scores_come_first_whatever_the_jitter() {
        check(&[(1, 0.5, true), (2, 0.6, true), (3, 0.55, true)], &[2, 3, 1]);
        check(&[(1, 0.51, true), (2, 0.50, true)], &[1, 2]);
    }

    #[test]
    fn laggards_come_last_and_are_never_dropped() {
        check(&[(1, 0.9, false), (2, 0.1, true), (3, f64::NAN, true)], &[2, 3, 1]);
    }

    #[test]
    fn equal_scores_are_ordered_by_chance_that_all_share() {
        let first =
            |term| Ranking::order(term, rows(&[(1, 0.5, true), (2, 0.5, true)]), TieBreak::DEFAULT);
        assert_eq!(first(7), first(7));
        let winners: std::collections::BTreeSet<u64> =
            (0..50).map(|term| first(term).rows()[0].node.0).collect();
        assert_eq!(winners.len(), 2, "both win in some terms");
    }

    #[test]
    fn the_order_is_places_and_who_is_caught_up() {
        let table = |of: &[(u64, f64, bool)]| Ranking::adopt(1, rows(of));
        let one = table(&[(1, 0.9, true), (2, 0.5, true)]);
        assert!(have_same_order(one.rows(), table(&[(1, 0.8, true), (2, 0.7, true)]).rows()));
        assert!(!have_same_order(one.rows(), table(&[(2, 0.9, true), (1, 0.5, true)]).rows()));
        assert!(!have_same_order(one.rows(), table(&[(1, 0.9, true), (2, 0.5, false)]).rows()));
        assert!(!have_same_order(one.rows(), table(&[(1, 0.9, true)]).rows()));
    }

    #[test]
    fn ranks_close_up_over_the_dead() {
        let ranking = Ranking::order(1, rows(&[(1, 0.9, true), (2, 0.5, true)]), TieBreak::DEFAULT);
        assert_eq!(ranking.rank_of(NodeId(2), None), 1);
        assert_eq!(ranking.rank_of(NodeId(2), Some(NodeId(1))), 0);
        assert_eq!(ranking.rank_of(NodeId(9), None), 2);
        assert_eq!(Ranking::default().rank_of(NodeId(9), None), 0);
    }

    #[test]
    fn a_table_from_outside_is_bounded_and_has_each_node_once() {
        let many = (0..1000).map(|n| (n, 0.5, true)).collect::<Vec<_>>();
        assert_eq!(Ranking::adopt(1, rows(&many)).rows().len(), MAX_RANKED);
        let twice = rows(&[(1, 0.5, true), (1, 0.7, true), (2, f64::NAN, true)]);
        assert_eq!(Ranking::adopt(1, twice).rows(), rows(&[(1, 0.5, true)]).as_slice());
    }
}
