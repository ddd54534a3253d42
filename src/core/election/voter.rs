//! How a voter answers a poll, and why it refused a vote. Raft's rules come first, then the preference for a better
//! candidate, which lasts only milliseconds. *Patience* is that limit, counted from the start of the suspicion.

use super::{Elector, RaftRole};
use crate::MonotonicTime;
use crate::election::boundary::{PollRefusal, PreVoteRequest, PreVoteResponse};
use crate::ids::{LogId, NodeId, Term};
use crate::record::{Cause, Record, RecordKind};
use std::time::Duration;

/// A candidate that is better by this much is worth a short wait. Smaller differences do not matter.
pub(crate) const CLEARLY_BETTER: f64 = 0.10;
/// Tolerance for scores that differ by exactly [`CLEARLY_BETTER`].
const ROUNDING: f64 = 1e-9;
/// When to ask a voter again that knows no better candidate.
const ASK_AGAIN: Duration = Duration::from_millis(4);

impl Elector {
    /// Answers whether this voter also suspects the leader and could vote for the candidate.
    pub fn on_poll(&mut self, now: MonotonicTime, question: &PreVoteRequest) -> PreVoteResponse {
        let refuse = |reason, retry_after| PreVoteResponse::Refuse { reason, retry_after };
        if self.view.role == RaftRole::Leader {
            self.on_polled_as_leader(now, question.candidate);
            return self.on_poll_as_leader(question);
        }
        let Some((since, _)) = self.suspicion(now) else {
            let due = self.detector.deadline(now).map_or(ASK_AGAIN, |due| due.since(now));
            return refuse(PollRefusal::LeaderAlive, due.min(ASK_AGAIN));
        };
        if question.last_log < self.view.last_log {
            return refuse(PollRefusal::StaleLog, ASK_AGAIN);
        }
        if self.campaign.resting(now).is_some() || self.awaits_disk(now) {
            return refuse(PollRefusal::JustVoted, ASK_AGAIN);
        }
        if let Some(wait) = self.preference(now, since, question) {
            return refuse(PollRefusal::BetterCandidate, wait);
        }
        self.campaign.on_agreed(now, (question.rank, question.candidate));
        PreVoteResponse::Agree
    }

    /// A leader refuses, except after a failed handover. Then any candidate with an up-to-date log may replace it.
    fn on_poll_as_leader(&self, question: &PreVoteRequest) -> PreVoteResponse {
        let reason = match self.transfer.has_failed() {
            true if question.last_log >= self.view.last_log => return PreVoteResponse::Agree,
            true => PollRefusal::StaleLog,
            false => PollRefusal::ILead,
        };
        PreVoteResponse::Refuse { reason, retry_after: ASK_AGAIN }
    }

    /// How long the candidate should wait for a better one. Limited by the patience of this suspicion.
    fn preference(
        &self,
        now: MonotonicTime,
        since: MonotonicTime,
        question: &PreVoteRequest,
    ) -> Option<Duration> {
        let delay = self.campaign.rank_delay();
        let void = since.after(self.campaign.patience());
        if question.insistent || now >= void {
            return None;
        }
        if self.campaign.prefers(now, question.rank) {
            return Some(ASK_AGAIN.min(void.since(now)));
        }
        // A candidate of rank r has already waited for r delays, so a better one would have polled by now. Half a delay
        // is added, because not all voters notice the loss at the same moment. Rank 0 never waits.
        let rank = question.rank.min(64);
        let slack = if rank > 0 { delay / 2 } else { Duration::ZERO };
        let until = since.after(delay * rank + slack).min(void);
        (now < until && self.knows_better(question)).then(|| until.since(now))
    }

    /// True if a live, caught-up voter, possibly this one, is clearly better than the candidate.
    fn knows_better(&self, question: &PreVoteRequest) -> bool {
        let enough = question.score + CLEARLY_BETTER - ROUNDING;
        let dead = self.detector.leader();
        self.ranking.rows().iter().any(|row| {
            let other = row.node != question.candidate && Some(row.node) != dead;
            // For this node itself, the log is more accurate than the table.
            let is_own_fresh = self.view.last_log >= question.last_log;
            let fresh = if row.node == self.me { is_own_fresh } else { row.caught_up };
            other && fresh && row.score >= enough
        })
    }
}

/// The term of a candidate or voter, and the end of its log.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    pub term: Term,
    pub last_log: LogId,
}

/// The record of a vote that Raft has refused. Its value is the voter's term afterwards. `follows`: the voter knows the
/// leader of that term.
pub fn refusal(candidate: NodeId, its: Position, own: Position, follows: bool) -> Record {
    let (cause, detail) = if its.term < own.term {
        (Cause::STALE_TERM, "the candidate's term is older")
    } else if its.last_log < own.last_log {
        (Cause::STALE_LOG, "the candidate's log is older")
    } else if its.term == own.term && !follows {
        (Cause::ALREADY_VOTED, "already voted in this term")
    } else {
        (Cause::LEADER_HEARD, "follows a leader")
    };
    let record = Record::new(RecordKind::VoteRefused).term(its.term).subject(candidate);
    record.value(own.term as f64).cause(cause).detail(detail)
}

/// Summary of the answers to a lost poll, for the history.
pub(super) fn describe(answers: &[PreVoteResponse]) -> String {
    let word = |answer: &PreVoteResponse| match answer {
        PreVoteResponse::Agree => "agrees",
        PreVoteResponse::Refuse { reason: PollRefusal::LeaderAlive, .. } => "hears the leader",
        PreVoteResponse::Refuse { reason: PollRefusal::StaleLog, .. } => "has a newer log",
        PreVoteResponse::Refuse { reason: PollRefusal::BetterCandidate, .. } => {
            "knows a better one"
        }
        PreVoteResponse::Refuse { reason: PollRefusal::ILead, .. } => "leads",
        PreVoteResponse::Refuse { reason: PollRefusal::JustVoted, .. } => "has just voted",
    };
    if answers.is_empty() {
        return "nobody answered".into();
    }
    answers.iter().map(word).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::election::RaftView;
    use crate::election::boundary::ElectionEffect;
    use crate::election::ranking::RankEntry;

    const T0: MonotonicTime = MonotonicTime(1_000_000);

    fn at(ms: u64) -> MonotonicTime {
        T0.after(Duration::from_millis(ms))
    }

    /// Voter 2 of 1 to 5. It followed node 1 in term 3, has its log at (3, 100), and last heard node 1 at 400 ms.
    fn voter(scores: &[(u64, f64)]) -> Elector {
        voter_of("lan", scores)
    }

    fn voter_of(profile: &str, scores: &[(u64, f64)]) -> Elector {
        let mut elector = Elector::new(NodeId(2), &Config::profile(profile).unwrap(), 1);
        elector.on_raft_changed(
            T0,
            RaftView {
                term: 3,
                role: RaftRole::Follower,
                leader: Some(NodeId(1)),
                voters: (1..=5).map(NodeId).collect(),
                last_log: (3, 100),
            },
        );
        let row = |&(n, score): &(u64, f64)| RankEntry { node: NodeId(n), score, caught_up: true };
        elector.on_table(3, scores.iter().map(row).collect());
        for ms in 0..=400 {
            if ms % 20 == 0 {
                elector.on_append(at(ms), NodeId(1), 3, true);
            }
            elector.tick(at(ms));
        }
        elector
    }

    fn run(elector: &mut Elector, until: u64) {
        for ms in 401..=until {
            elector.tick(at(ms));
        }
    }

    fn question(candidate: u64, log: (u64, u64), score: f64, rank: u32) -> PreVoteRequest {
        PreVoteRequest {
            candidate: NodeId(candidate),
            suspect: NodeId(1),
            term: 3,
            last_log: log,
            score,
            rank,
            insistent: false,
        }
    }

    fn check(elector: &mut Elector, ms: u64, q: PreVoteRequest, expected: Option<PollRefusal>) {
        let got = match elector.on_poll(at(ms), &q) {
            PreVoteResponse::Agree => None,
            PreVoteResponse::Refuse { reason, .. } => Some(reason),
        };
        assert_eq!(got, expected, "at {ms} ms: {q:?}");
    }

    #[test]
    fn a_voter_that_hears_the_leader_refuses() {
        let mut v = voter(&[]);
        check(&mut v, 401, question(3, (3, 100), 0.9, 0), Some(PollRefusal::LeaderAlive));
        run(&mut v, 520);
        check(&mut v, 520, question(3, (3, 100), 0.9, 0), None);
    }

    #[test]
    fn a_plain_voter_takes_no_part_in_polls_and_has_no_lease() {
        let mut v = voter_of("raft", &[]);
        run(&mut v, 5_000);
        check(&mut v, 5_000, question(3, (3, 100), 0.9, 0), Some(PollRefusal::LeaderAlive));
        v.on_connection_evidence(at(5_000), NodeId(1));
        assert!(!v.suspects(at(5_000)) && v.watched().is_none());
        assert!(v.ignores_lease(at(5_000)) && !voter(&[]).ignores_lease(at(400)));
        assert!(voter(&[]).watched().is_some());
    }

    #[test]
    fn a_refused_vote_has_its_reason() {
        let own = Position { term: 3, last_log: (2, 10) };
        for (term, last_log, follows, cause) in [
            (2, (2, 10), false, Cause::STALE_TERM),
            (4, (1, 99), true, Cause::STALE_LOG),
            (3, (2, 10), false, Cause::ALREADY_VOTED),
            (3, (2, 10), true, Cause::LEADER_HEARD),
            (4, (2, 11), true, Cause::LEADER_HEARD),
        ] {
            let record = refusal(NodeId(1), Position { term, last_log }, own, follows);
            assert_eq!(record.fields.cause, cause);
        }
    }

    #[test]
    fn a_log_older_than_mine_is_refused_however_good_the_score() {
        let mut v = voter(&[]);
        run(&mut v, 520);
        check(&mut v, 520, question(3, (3, 99), 1.0, 0), Some(PollRefusal::StaleLog));
        check(&mut v, 520, question(3, (2, 500), 1.0, 0), Some(PollRefusal::StaleLog));
        check(&mut v, 520, question(3, (3, 101), 0.1, 0), None);
    }

    #[test]
    fn a_voter_that_has_just_voted_rests() {
        let mut v = voter(&[]);
        run(&mut v, 520);
        let record = v.on_vote_granted(at(520), 4, NodeId(4));
        assert_eq!((record.term, record.subject), (4, NodeId(4)));
        run(&mut v, 579);
        check(&mut v, 579, question(3, (3, 100), 1.0, 0), Some(PollRefusal::JustVoted));
        run(&mut v, 580);
        check(&mut v, 580, question(3, (3, 100), 1.0, 0), None);
    }

    #[test]
    fn a_voter_neither_agrees_nor_polls_while_its_vote_is_on_its_way_to_the_disk() {
        let mut v = voter(&[]);
        v.set_disk(None, true);
        let polls = |v: &mut Elector, ms| {
            v.tick(at(ms)).iter().any(|effect| matches!(effect, ElectionEffect::Poll(..)))
        };
        assert!(!(401..9_000).any(|ms| polls(&mut v, ms)));
        check(&mut v, 9_000, question(3, (3, 100), 1.0, 0), Some(PollRefusal::JustVoted));
        v.set_disk(None, false);
        assert!(polls(&mut v, 9_000));
        let agreed = [3, 4].map(|voter| (NodeId(voter), PreVoteResponse::Agree));
        v.on_poll_closed(at(9_001), &agreed);
        assert!(v.tick(at(9_001)).contains(&ElectionEffect::Campaign));
        assert!(!(9_002..20_000).any(|ms| polls(&mut v, ms)), "Raft still shows the old term");
    }

    #[test]
    fn preference_is_bounded_and_insisting_ends_it() {
        let mut v = voter(&[(4, 0.9), (2, 0.5), (3, 0.5)]);
        run(&mut v, 520);
        let late_rank = question(3, (3, 100), 0.5, 2);
        check(&mut v, 520, late_rank.clone(), Some(PollRefusal::BetterCandidate));
        check(&mut v, 520, PreVoteRequest { insistent: true, ..late_rank.clone() }, None);
        run(&mut v, 540);
        check(&mut v, 539, late_rank.clone(), Some(PollRefusal::BetterCandidate));
        check(&mut v, 540, late_rank, None);
        let far = question(3, (3, 100), 0.5, 60);
        check(&mut v, 559, far.clone(), Some(PollRefusal::BetterCandidate));
        check(&mut v, 560, far, None);
    }

    #[test]
    fn a_voter_that_agreed_to_a_better_one_puts_the_worse_off_for_a_while() {
        let mut v = voter(&[]);
        run(&mut v, 530);
        check(&mut v, 521, question(4, (3, 100), 0.9, 0), None);
        check(&mut v, 522, question(3, (3, 100), 0.9, 1), Some(PollRefusal::BetterCandidate));
        check(&mut v, 522, question(5, (3, 100), 0.9, 0), None);
        run(&mut v, 552);
        check(&mut v, 552, question(3, (3, 100), 0.9, 1), None);
    }

    #[test]
    fn preference_ends_even_if_the_better_one_keeps_asking() {
        let mut v = voter(&[]);
        for ms in 520..560 {
            run(&mut v, ms);
            check(&mut v, ms, question(4, (3, 100), 0.9, 0), None);
        }
        run(&mut v, 560);
        check(&mut v, 560, question(3, (3, 100), 0.9, 1), None);
    }

    #[test]
    fn only_a_clear_live_difference_counts() {
        for (rows, expected) in [
            (vec![(4, 0.59)], None),
            (vec![(4, 0.60)], Some(PollRefusal::BetterCandidate)),
            (vec![(1, 0.99)], None),
            (vec![(2, 0.99)], Some(PollRefusal::BetterCandidate)),
        ] {
            let mut v = voter(&rows);
            run(&mut v, 520);
            check(&mut v, 521, question(3, (3, 100), 0.5, 2), expected);
        }
    }

    #[test]
    fn a_better_voter_with_an_older_log_does_not_hold_others_up() {
        let mut v = voter(&[(2, 0.99)]);
        run(&mut v, 520);
        check(&mut v, 520, question(3, (3, 101), 0.5, 2), None);
    }
}
