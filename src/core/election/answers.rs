//! The leader's record of the answers to its appends. The *quorum time* is the latest time at which a majority is known
//! to have followed the leader; the lease counts from there.

use crate::MonotonicTime;
use crate::ids::{LogIndex, NodeId, Term};
use std::collections::BTreeMap;

/// The answers to appends in the latest term that this node has led.
#[derive(Clone, Debug, Default)]
pub struct Answers {
    term: Term,
    voters: BTreeMap<NodeId, Answered>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Answered {
    /// When the latest request was sent that the voter has answered.
    sent: MonotonicTime,
    /// The last entry that it has confirmed.
    matching: Option<LogIndex>,
}

impl Answers {
    /// `voter` answered the request that was `sent` in `term`, and did not know a later term. `matching` is the entry
    /// up to which it confirmed the log.
    pub fn on_answer(
        &mut self,
        voter: NodeId,
        (term, sent): (Term, MonotonicTime),
        matching: Option<LogIndex>,
    ) {
        if term > self.term {
            *self = Answers { term, voters: BTreeMap::new() };
        }
        if term == self.term {
            let known = self.voters.entry(voter).or_default();
            *known =
                Answered { sent: known.sent.max(sent), matching: known.matching.max(matching) };
        }
    }

    /// True if `voter` has confirmed the entry at `index` in `term`.
    pub fn has_confirmed(&self, voter: NodeId, term: Term, index: LogIndex) -> bool {
        let known = self.voters.get(&voter).filter(|_| term == self.term);
        known.is_some_and(|known| known.matching >= Some(index))
    }

    /// The latest time at which a majority of each of `sets` still followed `me` in `term`.
    pub fn quorum_time(
        &self,
        (me, now): (NodeId, MonotonicTime),
        term: Term,
        sets: &[Vec<NodeId>],
    ) -> Option<MonotonicTime> {
        let known = |voter| self.voters.get(&voter).filter(|_| term == self.term);
        majority_time(sets, (me, now), |voter| known(voter).map(|known| known.sent))
    }
}

/// The latest time that a majority of each set has reached. This node, `me`, has reached `now`.
pub(crate) fn majority_time(
    sets: &[Vec<NodeId>],
    (me, now): (NodeId, MonotonicTime),
    time_of: impl Fn(NodeId) -> Option<MonotonicTime>,
) -> Option<MonotonicTime> {
    let time_of = |voter| if voter == me { Some(now) } else { time_of(voter) };
    let of_set = |set: &Vec<NodeId>| {
        let mut times: Vec<_> = set.iter().map(|voter| time_of(*voter)).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        times.get(set.len() / 2).copied().flatten()
    };
    sets.iter().map(of_set).min().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: (NodeId, MonotonicTime) = (NodeId(1), MonotonicTime(100));

    #[test]
    fn a_quorum_counts_from_the_sending_of_requests_of_the_present_term() {
        let (mut answers, five) = (Answers::default(), [(1..=5).map(NodeId).collect()]);
        answers.on_answer(NodeId(2), (7, MonotonicTime(50)), Some(9));
        assert_eq!(answers.quorum_time(ME, 7, &five), None);
        answers.on_answer(NodeId(3), (7, MonotonicTime(40)), None);
        answers.on_answer(NodeId(4), (6, MonotonicTime(90)), None);
        assert_eq!(answers.quorum_time(ME, 7, &five), Some(MonotonicTime(40)));
        assert_eq!(answers.quorum_time(ME, 8, &five), None);
        let joint = [five[0].clone(), vec![NodeId(1), NodeId(6)]];
        assert_eq!(answers.quorum_time(ME, 7, &joint), None);
    }

    #[test]
    fn a_confirmed_entry_is_remembered_for_one_term() {
        let mut answers = Answers::default();
        answers.on_answer(NodeId(2), (7, MonotonicTime(50)), Some(9));
        answers.on_answer(NodeId(2), (7, MonotonicTime(60)), None);
        assert!(answers.has_confirmed(NodeId(2), 7, 9) && !answers.has_confirmed(NodeId(2), 7, 10));
        answers.on_answer(NodeId(3), (8, MonotonicTime(70)), None);
        assert!(!answers.has_confirmed(NodeId(2), 8, 9));
    }
}
