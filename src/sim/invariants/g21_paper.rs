//! G21: plain Raft follows the rules for elections in figure 2 of the Raft paper. G1 and G2 check those that safety
//! needs: one vote in a term, none for an older log, and a majority for each leader.

use super::{Fact, Promise};
use hustings_core::config::ElectionConfig;
use hustings_core::ids::{NodeId, Term};
use hustings_core::proto as pb;
use hustings_core::record::{Cause, Record, RecordKind};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Time that a voter may take to act on a message, with a write to its disk.
const REACTION: Duration = Duration::from_millis(20);

/// An event of an election, as seen on the links or in the history.
#[derive(Clone, Copy, Debug)]
pub enum PaperFact {
    /// The timer of `node` has expired.
    Campaigns {
        node: NodeId,
        term: Term,
    },
    /// One request for a vote is sent. `others` voters should get one.
    Asks {
        candidate: NodeId,
        term: Term,
        others: usize,
    },
    VoteAnswered {
        voter: NodeId,
        request: pb::VoteRequest,
        answer: pb::VoteResponse,
    },
    /// The answer has reached the candidate of `term`.
    VoteHeard {
        candidate: NodeId,
        term: Term,
        answer: pb::VoteResponse,
    },
    /// Entries or a heartbeat of the leader of `term` arrive.
    Appends {
        voter: NodeId,
        term: Term,
    },
    /// `refused_in`: the term with which the voter refuses them.
    AppendAnswered {
        voter: NodeId,
        term: Term,
        refused_in: Option<Term>,
    },
    /// A fault, a handover or a script has interfered with the timer or the memory of `node`.
    Interrupted {
        node: NodeId,
    },
    /// The clock or the disk of `node` is not as usual, so its reactions cannot be timed any more.
    Untimed {
        node: NodeId,
    },
}

impl PaperFact {
    pub(crate) fn of_record(node: NodeId, record: &Record) -> Option<Self> {
        let cause = &record.fields.cause;
        Some(match record.kind {
            RecordKind::Campaigned => PaperFact::Campaigns { node, term: record.term },
            RecordKind::NodeStarted => PaperFact::Interrupted { node },
            RecordKind::HandoverStarted => PaperFact::Interrupted { node: record.subject },
            RecordKind::Fault if [Cause::CLOCK, Cause::SLOW_DISK].contains(cause) => {
                PaperFact::Untimed { node }
            }
            RecordKind::Fault if [Cause::FROZEN, Cause::RESUMED].contains(cause) => {
                PaperFact::Interrupted { node }
            }
            _ => return None,
        })
    }
}

/// The state of a voter by the rules of the paper.
#[derive(Default)]
struct Voter {
    /// The highest term that it has seen, and since when.
    term: (Term, Duration),
    /// When its timer was started; `None` if that is not known.
    timer: Option<Duration>,
    candidacy: Option<Candidacy>,
}

#[derive(Default)]
struct Candidacy {
    term: Term,
    others: usize,
    asked: usize,
    granted: usize,
    won_at: Option<Duration>,
}

impl Voter {
    fn see(&mut self, at: Duration, term: Term) {
        if term > self.term.0 {
            self.term = (term, at);
        }
    }

    /// The term that it must have taken over by now.
    fn known_term(&self, at: Duration) -> Term {
        if at > self.term.1 + REACTION { self.term.0 } else { 0 }
    }
}

pub(crate) struct Paper {
    timeouts: (Duration, Duration),
    voters: BTreeMap<NodeId, Voter>,
    untimed: BTreeSet<NodeId>,
    votes: BTreeSet<(NodeId, Term, NodeId)>,
}

impl Paper {
    pub(crate) fn new(election: &ElectionConfig) -> Self {
        let (voters, untimed, votes) = Default::default();
        Paper { timeouts: (election.suspicion_min, election.suspicion_max), voters, untimed, votes }
    }

    fn voter(&mut self, node: NodeId) -> &mut Voter {
        if self.untimed.contains(&node) {
            self.voters.remove(&node);
        }
        self.voters.entry(node).or_default()
    }

    fn on_campaign(&mut self, at: Duration, node: NodeId, term: Term) -> Option<String> {
        let (least, most) = self.timeouts;
        let voter = self.voter(node);
        let waited = voter.timer.replace(at).map(|since| at - since);
        // A message may have started the timer in the moment in which it expired.
        let is_untimely = |waited: &Duration| {
            !waited.is_zero()
                && (*waited + REACTION.min(least / 4) < least || *waited > most + REACTION)
        };
        if let Some(waited) = waited.filter(is_untimely) {
            return Some(format!("{node} campaigns after {waited:?}, not {least:?} to {most:?}"));
        }
        if term <= voter.known_term(at) {
            return Some(format!("{node} campaigns in term {term}; it saw {}", voter.term.0));
        }
        let last = voter.candidacy.take().filter(|last| last.term == voter.term.0)?;
        if last.asked < last.others {
            return Some(format!("{node} asked {} of {} voters", last.asked, last.others));
        }
        let has_won = last.won_at.is_some_and(|won| at > won + REACTION);
        has_won.then(|| format!("{node} had a majority in term {} and did not lead", last.term))
    }

    fn on_vote(
        &mut self,
        at: Duration,
        node: NodeId,
        request: &pb::VoteRequest,
        answer: &pb::VoteResponse,
    ) -> Option<String> {
        let (asked, own) = (request.vote.unwrap_or_default(), answer.vote.unwrap_or_default());
        let has_voted =
            own.node == node.0 || self.votes.contains(&(node, own.term, NodeId(own.node)));
        let voter = self.voter(node);
        let known = voter.known_term(at);
        voter.see(at, asked.term);
        if answer.granted {
            voter.timer = Some(at);
            return (asked.term < known)
                .then(|| format!("{node} votes in the old term {}", asked.term));
        }
        if own.term < asked.term {
            return Some(format!("{node} stays in term {}; it saw {}", own.term, asked.term));
        }
        let end = |log: Option<pb::LogId>| log.map(|id| (id.term, id.index));
        // A vote in a term that has its leader changes nothing.
        let has_reason = own.term > asked.term
            || end(request.last_log) < end(answer.last_log)
            || has_voted
            || own.granted;
        (!has_reason).then(|| format!("{node} has a vote in term {} and refuses it", own.term))
    }

    fn on_fact(&mut self, at: Duration, fact: PaperFact) -> Option<String> {
        match fact {
            PaperFact::Campaigns { node, term } => return self.on_campaign(at, node, term),
            PaperFact::VoteAnswered { voter, request, answer } => {
                return self.on_vote(at, voter, &request, &answer);
            }
            PaperFact::Asks { candidate, term, others } => {
                let voter = self.voter(candidate);
                voter.see(at, term);
                voter.candidacy.take_if(|last| last.term != term);
                let new = || Candidacy { term, others, ..Candidacy::default() };
                voter.candidacy.get_or_insert_with(new).asked += 1;
            }
            PaperFact::VoteHeard { candidate, term, answer } => {
                let voter = self.voter(candidate);
                voter.see(at, answer.vote.map_or(0, |vote| vote.term));
                if let Some(now) = voter.candidacy.as_mut().filter(|now| now.term == term) {
                    now.granted += usize::from(answer.granted);
                    if 2 * (now.granted + 1) > now.others + 1 {
                        now.won_at.get_or_insert(at);
                    }
                }
            }
            PaperFact::Appends { voter, term } => {
                let voter = self.voter(voter);
                // A term that it has only just seen may or may not count yet.
                if term >= voter.known_term(at) {
                    voter.timer = (term >= voter.term.0).then_some(at);
                }
                voter.see(at, term);
            }
            PaperFact::AppendAnswered { voter: node, term, refused_in: None } => {
                let known = self.voter(node).known_term(at);
                return (term < known)
                    .then(|| format!("{node} follows term {term} in term {known}"));
            }
            PaperFact::AppendAnswered { voter: node, term, refused_in: Some(own) } => {
                let voter = self.voter(node);
                voter.timer.take_if(|_| voter.term.0 < own);
                voter.see(at, own);
                return (own <= term)
                    .then(|| format!("{node} refuses the leader of its term {term}"));
            }
            PaperFact::Interrupted { node } => _ = self.voters.remove(&node),
            PaperFact::Untimed { node } => _ = self.untimed.insert(node),
        }
        None
    }
}

impl Promise for Paper {
    fn look(&mut self, at: Duration, fact: &Fact) -> Option<String> {
        match *fact {
            Fact::Paper(fact) => return self.on_fact(at, fact),
            Fact::Voted { voter, term, candidate, .. } => {
                self.votes.insert((voter, term, candidate));
            }
            Fact::Led { node, .. } => {
                let voter = self.voter(node);
                (voter.timer, voter.candidacy) = (None, None);
            }
            // A voter without a seat has no timer, and a candidate may count other voters than before.
            Fact::Grouped { .. } => {
                for voter in self.voters.values_mut() {
                    (voter.timer, voter.candidacy) = (None, None);
                }
            }
            Fact::Dispatched { node, term } => {
                let known = self.voter(node).known_term(at);
                return (term < known).then(|| format!("{node} leads term {term}; it saw {known}"));
            }
            _ => {}
        }
        None
    }
}
