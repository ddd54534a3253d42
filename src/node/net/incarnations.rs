//! Rejects messages from earlier starts of a node, which may not know what the node has promised since, such as votes.
//! An incarnation is the number of starts with the data directory, plus a random number for each process.

use hustings_core::error::{Error, Result};
use hustings_core::ids::NodeId;
use std::collections::BTreeMap;

/// Maximum number of nodes whose incarnation is remembered.
const MAX_LIVES: usize = 4_096;

/// Identifies one start of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Incarnation {
    /// Number of starts with this data directory. 0 without a data directory, since the node then has a new id at each
    /// start.
    pub incarnation: u64,
    /// Random number of the process; 0 if unknown.
    pub number: u64,
}

impl Incarnation {
    /// True if this process must stop because of `other`: a different process of the same node that did not start
    /// earlier.
    pub(crate) fn is_outlived_by(self, other: Incarnation) -> bool {
        let known = other.number != 0 && self.incarnation != 0;
        known && other.number != self.number && other.incarnation >= self.incarnation
    }
}

/// The latest known incarnation of each node.
#[derive(Debug, Default)]
pub struct Incarnations(BTreeMap<NodeId, Incarnation>);

impl Incarnations {
    /// The latest known incarnation of `node`; zeros if there is none.
    pub fn of(&self, node: NodeId) -> Incarnation {
        self.0.get(&node).copied().unwrap_or_default()
    }

    /// Stores the number of starts that the log has for `node`.
    pub(crate) fn remember(&mut self, node: NodeId, incarnation: u64) {
        if incarnation > self.of(node).incarnation {
            self.note(node, Incarnation { incarnation, number: 0 });
        }
    }

    /// Stores the incarnation of a message from `node`. Returns an error if a later one is known.
    pub fn check(&mut self, node: NodeId, life: Incarnation) -> Result<()> {
        if life.incarnation == 0 {
            return Ok(());
        }
        let known = self.of(node);
        if life.is_outlived_by(known) || life.incarnation < known.incarnation {
            return Err(Error::incarnation_mismatch(node, known.incarnation, life.incarnation));
        }
        self.note(node, life);
        Ok(())
    }

    fn note(&mut self, node: NodeId, life: Incarnation) {
        if self.0.len() < MAX_LIVES || self.0.contains_key(&node) {
            self.0.insert(node, life);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1);

    fn life(incarnation: u64, number: u64) -> Incarnation {
        Incarnation { incarnation, number }
    }

    #[test]
    fn a_later_life_replaces_an_earlier_one_and_never_the_reverse() {
        let mut lives = Incarnations::default();
        for (incarnation, number, welcome) in [
            (0, 5, true), // no data directory: nothing to compare
            (2, 7, true),
            (2, 7, true),
            (2, 8, false), // a copy with the same number of starts
            (1, 9, false), // an old copy
            (3, 9, true),
            (2, 7, false), // the replaced process wakes up
            (0, 5, true),
        ] {
            let checked = lives.check(NODE, life(incarnation, number));
            assert_eq!(checked.is_ok(), welcome, "{incarnation} {number}: {checked:?}");
        }
        assert!(lives.check(NodeId(2), life(1, 1)).is_ok());
    }

    #[test]
    fn what_the_log_knows_bounds_what_may_speak() {
        let mut lives = Incarnations::default();
        lives.remember(NODE, 4);
        lives.remember(NODE, 3);
        assert!(lives.check(NODE, life(3, 1)).is_err());
        // The same start; only its random number is new.
        assert!(lives.check(NODE, life(4, 1)).is_ok());
        assert!(lives.check(NODE, life(4, 2)).is_err());
    }

    #[test]
    fn a_process_ends_when_it_hears_of_its_successor_and_not_of_its_predecessor() {
        let me = life(2, 7);
        for (other, outlived) in [
            (life(2, 7), false),
            (life(2, 8), true),
            (life(3, 9), true),
            (life(1, 6), false), // the sender does not know of this start yet
            (life(0, 0), false),
        ] {
            assert_eq!(me.is_outlived_by(other), outlived, "{other:?}");
        }
        assert!(!life(0, 7).is_outlived_by(life(3, 9)));
    }
}
