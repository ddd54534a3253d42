//! Scores can be compared only if one formula has made them. A voter whose *formula*, the settings of its score,
//! differs from that of most voters gets the score 0.

use crate::config::ScoreWeights;
use crate::ids::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Longest text of a formula that another node sends.
const MAX_BYTES: usize = 128;

/// The settings of a score, as text for people. Empty if unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Formula(Arc<str>);

impl Formula {
    pub fn of(weights: &ScoreWeights) -> Self {
        let ScoreWeights { cpu, memory, uptime, classic, .. } = *weights;
        let sum = if classic { 1.0 } else { (cpu + memory + uptime).max(f64::MIN_POSITIVE) };
        let [cpu, memory, uptime] =
            [cpu, memory, uptime].map(|weight| (weight / sum * 1e3).round() / 1e3);
        let kind = if classic { "classic, " } else { "" };
        Formula(format!("{kind}cpu {cpu}, memory {memory}, uptime {uptime}").into())
    }

    pub fn from_text(text: &str) -> Self {
        Formula(text[..text.floor_char_boundary(MAX_BYTES)].into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The known formulas of the voters.
#[derive(Clone, Debug, Default)]
pub struct Formulas(BTreeMap<NodeId, Formula>);

impl Formulas {
    pub(super) fn set(&mut self, node: NodeId, formula: Formula) {
        if formula.0.is_empty() {
            self.0.remove(&node)
        } else {
            self.0.insert(node, formula)
        };
    }

    /// The formula of more than half of the voters whose formulas are known.
    pub fn usual(&self) -> Option<&Formula> {
        let count = |formula| self.0.values().filter(|other| *other == formula).count();
        self.0.values().find(|formula| count(*formula) * 2 > self.0.len())
    }

    /// The voters that lack the usual formula; all, if none is usual.
    pub fn unusual(&self) -> impl Iterator<Item = (NodeId, &Formula)> {
        let usual = self.usual();
        self.0.iter().map(|(node, its)| (*node, its)).filter(move |(_, its)| Some(*its) != usual)
    }

    /// True if the score of `node` cannot be compared with those of most voters.
    pub(super) fn is_outvoted(&self, node: NodeId) -> bool {
        self.usual().zip(self.0.get(&node)).is_some_and(|(usual, its)| usual != its)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MonotonicTime;
    use crate::config::Config;
    use crate::election::{Elector, RaftRole, RaftView};

    fn formula(profile: &str) -> Formula {
        Formula::of(&Config::profile(profile).unwrap().score)
    }

    #[test]
    fn only_settings_that_change_the_score_count() {
        let usual = ScoreWeights::default();
        let scaled = ScoreWeights { cpu: 5.0, memory: 3.0, uptime: 2.0, seed: 7, ..usual.clone() };
        assert_eq!(Formula::of(&scaled).as_str(), "cpu 0.5, memory 0.3, uptime 0.2");
        assert_eq!([formula("wan"), Formula::of(&scaled)], [formula("lan"), formula("lan")]);
        assert_ne!(Formula::of(&ScoreWeights { cpu: 0.6, ..usual }), formula("lan"));
        assert_ne!(formula("classic"), formula("lan"));
    }

    #[test]
    fn a_voter_with_another_formula_than_most_ranks_last_also_if_it_leads() {
        for (profiles, expected) in [
            (["lan", "classic", "lan"], [3, 1, 2]),
            (["classic", "lan", "lan"], [3, 2, 1]),
            (["classic", "classic", "classic"], [1, 2, 3]),
        ] {
            let score = |n: usize| match profiles[n] {
                "classic" => 50.0 - n as f64,
                _ => 0.5 + 0.1 * n as f64,
            };
            let (now, last_log) = (MonotonicTime(1_000_000), (1, 1));
            let mut leader = Elector::new(NodeId(1), &Config::profile(profiles[0]).unwrap(), 1);
            leader.set_score(score(0));
            let (role, voters) = (RaftRole::Leader, (1..=3).map(NodeId).collect());
            let view = RaftView { term: 1, role, leader: Some(NodeId(1)), voters, last_log };
            leader.on_raft_changed(now, view);
            for n in [1, 2] {
                leader.on_peer_formula(NodeId(n as u64 + 1), formula(profiles[n]));
                leader.on_peer_score(now, NodeId(n as u64 + 1), score(n), last_log);
            }
            let (_, rows) = leader.build_table(now).unwrap();
            assert_eq!(Vec::from_iter(rows.iter().map(|row| row.node.0)), expected);
        }
    }
}
