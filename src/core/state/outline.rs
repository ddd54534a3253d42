//! Tells two histories of one cluster apart.
//!
//! Raft takes entries with the same term and index to be equal, since a term has one leader. Voters whose disks were
//! rolled back can elect a second leader for a term. So a voter also compares where each term begins in its own log and
//! in the leader's, and a digest of the term's first batch, which contains the time of its writing.
//!
//! These beginnings are the *outline* of a log. A *fork* is the first entry of a term that had two leaders.

use crate::ids::{LogId, LogIndex, Term};
use crate::proto as pb;
use xxhash_rust::xxh3::xxh3_64;

/// Number of the latest terms with entries that are remembered.
const MAX_TERMS: usize = 128;

/// The beginnings of the latest terms in a log, including its purged part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogOutline {
    /// Oldest first. A snapshot of an earlier release has none.
    starts: Vec<pb::TermStart>,
    last: LogId,
}

impl LogOutline {
    /// The outline of a snapshot whose last entry is `last`.
    pub fn ending_at(self, last: LogId) -> Self {
        LogOutline { last, ..self }
    }

    pub fn next_index(&self) -> LogIndex {
        self.last.1 + 1
    }

    /// Adds the next entry, with its encoded batch if it has one. Any other entry is ignored.
    pub fn push(&mut self, (term, index): LogId, batch: Option<&[u8]>) {
        if index != self.next_index() || term < self.last.0 {
            return;
        }
        if term > self.last.0 {
            self.starts.push(pb::TermStart { term, index, digest: None });
            self.starts.drain(..self.starts.len().saturating_sub(MAX_TERMS));
        }
        if let Some(start) = self.starts.last_mut().filter(|start| start.digest.is_none()) {
            start.digest = batch.map(xxh3_64);
        }
        self.last = (term, index);
    }

    /// True if further entries of `term` tell a follower nothing new.
    pub fn is_complete_for(&self, term: Term) -> bool {
        self.start_of(term).is_some_and(|start| start.digest.is_some())
    }

    /// The first entry of a term that had different leaders in the two logs.
    pub fn fork_from(&self, other: &LogOutline) -> Option<LogId> {
        let differs = |own: &&pb::TermStart| {
            other.start_of(own.term).is_some_and(|its| {
                its.index != own.index || its.digest.zip(own.digest).is_some_and(|(a, b)| a != b)
            })
        };
        self.starts.iter().find(differs).map(|start| (start.term, start.index))
    }

    /// True if this log neither has the entry (term, index), nor can get it by growing.
    pub fn excludes(&self, entry: LogId) -> bool {
        let index = entry.1.min(self.last.1);
        let start = self.starts.iter().rfind(|start| start.index <= index);
        start.is_some_and(|start| contradicts((start.term, index), entry))
    }

    fn start_of(&self, term: Term) -> Option<&pb::TermStart> {
        self.starts.get(self.starts.binary_search_by_key(&term, |start| start.term).ok()?)
    }

    /// `None` if no term is known.
    pub fn to_proto(&self) -> Option<pb::LogOutline> {
        let last = Some(pb::LogId { term: self.last.0, index: self.last.1 });
        (!self.starts.is_empty()).then(|| pb::LogOutline { starts: self.starts.clone(), last })
    }

    pub fn from_proto(outline: pb::LogOutline) -> Self {
        let last = outline.last.unwrap_or_default();
        LogOutline { starts: outline.starts, last: (last.term, last.index) }
    }
}

/// True if no log has both entries, each given as (term, index): terms never decrease within a log. A leader whose
/// entry contradicts a committed one was elected by voters that had lost what they confirmed.
pub fn contradicts(entry: LogId, committed: LogId) -> bool {
    (entry.1 <= committed.1 && entry.0 > committed.0)
        || (entry.1 >= committed.1 && entry.0 < committed.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Continues `outline` with entries given as (term, batch); an empty batch stands for a blank entry.
    fn grown(mut outline: LogOutline, entries: &[(Term, &str)]) -> LogOutline {
        for (term, batch) in entries {
            let batch = Some(batch.as_bytes()).filter(|batch| !batch.is_empty());
            outline.push((*term, outline.next_index()), batch);
        }
        outline
    }

    fn of(entries: &[(Term, &str)]) -> LogOutline {
        grown(LogOutline::default(), entries)
    }

    const LOG: [(Term, &str); 7] =
        [(1, ""), (1, "a"), (1, "b"), (3, ""), (4, ""), (4, "c"), (4, "d")];

    #[test]
    fn no_part_of_a_log_differs_from_another_part() {
        let parts = (0..=LOG.len()).flat_map(|end| (0..=end).map(move |begin| (begin, end)));
        // Each part follows a snapshot without an outline.
        let part = |(begin, end)| {
            grown(LogOutline::default().ending_at(of(&LOG[..begin]).last), &LOG[begin..end])
        };
        let parts: Vec<_> = parts.map(part).collect();
        for (one, other) in parts.iter().flat_map(|one| parts.iter().map(move |it| (one, it))) {
            assert_eq!(one.fork_from(other), None, "{one:?} {other:?}");
            assert!(!one.excludes(other.last), "{one:?} {other:?}");
        }
    }

    #[test]
    fn a_term_with_two_leaders_is_found() {
        let other_batch = grown(of(&LOG[..5]), &[(4, "x"), (4, "d"), (5, "")]);
        assert_eq!(of(&LOG).fork_from(&other_batch), Some((4, 5)));
        assert_eq!(of(&LOG).fork_from(&grown(of(&LOG[..2]), &[(3, "")])), Some((3, 4)));
    }

    #[test]
    fn entries_that_a_later_leader_replaced_are_excluded_but_no_fork() {
        let replaced = grown(of(&LOG[..3]), &[(1, "x"), (2, ""), (2, "y"), (2, "z"), (2, "z")]);
        assert_eq!(replaced.fork_from(&of(&LOG)), None);
        for entry in [(1, 4), (2, 5), (2, 8)] {
            assert!(of(&LOG).excludes(entry), "{entry:?}");
        }
    }

    #[test]
    fn only_the_latest_terms_are_kept_and_a_gap_adds_nothing() {
        let terms: Vec<_> = (1..=MAX_TERMS as Term + 1).map(|term| (term, "a")).collect();
        let mut long = of(&terms);
        assert!(!long.is_complete_for(1) && long.is_complete_for(2));
        assert!(!long.excludes((7, 1)) && long.excludes((7, 2)));
        let sent = long.to_proto().unwrap();
        long.push((999, long.next_index() + 1), None);
        assert_eq!(long, LogOutline::from_proto(sent));
    }

    #[test]
    fn entries_contradict_each_other_if_a_term_would_decrease() {
        for entry in [(3, 10), (3, 4), (2, 9), (3, 11), (4, 11)] {
            assert!(!contradicts(entry, (3, 10)), "{entry:?}");
        }
        for entry in [(4, 10), (4, 9), (2, 10), (2, 11)] {
            assert!(contradicts(entry, (3, 10)), "{entry:?}");
        }
    }
}
