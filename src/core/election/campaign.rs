//! When a candidate polls and campaigns: in the order of the ranks at first, and at random times once that has failed.
//!
//! ```text
//!   suspected ──rank x d──▶ poll ──quorum suspects──▶ campaign ──a round──▶ (nobody won) poll again
//!                            └──otherwise──▶ wait as the voters say; random from the 4th try; insist after giving way 9 times
//! ```
//! The *rank delay* `d` is how long each rank waits for the one before. A *round* is the time for the answers to one
//! poll: 60 ms between near voters. Both grow when voters answer slowly. A *try* is one poll, and a *deferral* is a try
//! that was lost to another candidate. An *insistent* candidate asks the voters to ignore preference.

use crate::MonotonicTime;
use crate::config::ElectionConfig;
use crate::election::boundary::{PollRefusal, PreVoteRequest, PreVoteResponse};
use crate::ids::{NodeId, Term};
use crate::round_trips::Limit;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::time::Duration;

/// Shortest round, in rank delays of the profile.
const ROUND_DELAYS: u32 = 7;
/// After this many lost rounds a candidate no longer polls in the order of the ranks.
const ORDERLY_TRIES: u32 = 3;
/// After this many rounds that were lost to another candidate, voters must ignore preference.
const PATIENT_TRIES: u32 = 8;
/// After as many rounds of any kind, only one round in this many is recorded, so that a long partition does not fill
/// the history.
const RECORDED_EVERY: u32 = 16;
/// The backoff grows with every lost round, up to this many rank delays of the profile,
const MAX_BACKOFF: u32 = 25;
/// ... or up to this many rounds if that is longer. This keeps candidates apart.
const BACKOFF_ROUNDS: u32 = 2;
/// Elections without a winner that run at the usual pace. Each later one gets twice the time of the one before, in case
/// the voters are slower than was measured,
const QUICK_ELECTIONS: u32 = 4;
/// ... up to this time, or twice the measured one if that is longer.
const LONGEST_ELECTION: Duration = Duration::from_secs(5);
/// Without a table, the score spreads candidates over this many rank delays.
const UNRANKED_SPREAD: f64 = 5.0;

/// The rank of a candidate, and its id, which orders candidates of equal rank.
type Standing = (u32, NodeId);

/// Timers of one candidacy. Reset whenever the leader is heard.
#[derive(Clone, Debug)]
pub(crate) struct Campaign {
    delays: Limit,
    rounds: Limit,
    elections_limit: Limit,
    patience: Limit,
    /// Time within which enough voters for an election answer a poll, and a request for their votes.
    trip: Duration,
    vote_trip: Duration,
    rank_delay: Duration,
    /// Length of a round.
    round: Duration,
    due: Option<MonotonicTime>,
    tries: u32,
    /// The tries that were lost to another candidate.
    deferrals: u32,
    /// Elections in which this node voted since it last heard a leader.
    elections: u32,
    /// Time and term of this node's last vote, including votes for itself.
    granted: Option<(MonotonicTime, Term)>,
    /// When this node last agreed to a poll, and to which candidate.
    agreed: Option<(MonotonicTime, Standing)>,
    poll: Option<Poll>,
    random: SmallRng,
}

#[derive(Clone, Debug)]
struct Poll {
    question: PreVoteRequest,
    opened: MonotonicTime,
}

impl Campaign {
    /// `seed` makes the random waits repeatable.
    pub(crate) fn new(config: &ElectionConfig, seed: u64) -> Self {
        let delays = Limit::RANK_DELAY.at_least(config.rank_delay);
        let rounds = Limit::POLL.at_least(config.rank_delay * ROUND_DELAYS);
        Campaign {
            delays,
            rounds,
            elections_limit: Limit::ELECTION.at_least(config.rank_delay * ROUND_DELAYS),
            patience: Limit::PATIENCE.at_least(config.poll_patience),
            trip: Duration::ZERO,
            vote_trip: Duration::ZERO,
            rank_delay: delays.of(Duration::ZERO),
            round: rounds.of(Duration::ZERO),
            due: None,
            tries: 0,
            deferrals: 0,
            elections: 0,
            granted: None,
            agreed: None,
            poll: None,
            random: SmallRng::seed_from_u64(seed),
        }
    }

    /// Sets the time within which enough voters for an election answer a poll, and a request for their votes.
    pub(crate) fn set_pace(&mut self, trip: Duration, vote_trip: Duration) {
        (self.trip, self.vote_trip) = (trip, vote_trip);
        (self.rank_delay, self.round) = (self.delays.of(trip), self.rounds.of(trip));
    }

    /// How long a voter may wait for a better candidate.
    pub(crate) fn patience(&self) -> Duration {
        self.patience.of(self.trip)
    }

    /// How long polls may fail although a majority answers.
    pub(crate) fn watchdog(&self) -> Duration {
        Limit::WATCHDOG.of(self.vote_trip)
    }

    /// How long a candidate waits for the answers to a poll.
    pub(crate) fn round(&self) -> Duration {
        self.round
    }

    /// How long each rank waits for the one before.
    pub(crate) fn rank_delay(&self) -> Duration {
        self.rank_delay
    }

    /// Called when the leader is heard, or when this node leads.
    pub(crate) fn reset(&mut self) {
        (self.due, self.tries, self.deferrals, self.elections, self.poll) = (None, 0, 0, 0, None);
    }

    pub(crate) fn on_vote_granted(&mut self, now: MonotonicTime, term: Term) {
        if self.granted.is_none_or(|(_, granted)| granted != term) {
            self.elections += 1;
        }
        self.granted = Some((now, term));
    }

    /// How long the current election may take. A voter that has granted a vote waits this long before it agrees to
    /// another candidate, so that it does not depose the new leader.
    pub(crate) fn election(&self) -> Duration {
        let usual = self.elections_limit.of(self.vote_trip);
        let doublings = self.elections.saturating_sub(QUICK_ELECTIONS).min(16);
        (usual * (1 << doublings)).min(LONGEST_ELECTION.max(usual * 2))
    }

    /// The leader of `term` was heard. Elections up to that term are over, so votes in them no longer block new ones.
    pub(crate) fn on_leader_heard(&mut self, term: Term) {
        if self.granted.is_some_and(|(_, granted)| granted <= term) {
            (self.granted, self.agreed) = (None, None);
        }
    }

    /// This node agreed to the poll of this candidate.
    pub(crate) fn on_agreed(&mut self, now: MonotonicTime, candidate: Standing) {
        if self.favourite(now).is_none_or(|other| other >= candidate) {
            self.agreed = Some((now, candidate));
        }
    }

    /// The best candidate that this node recently agreed to.
    fn favourite(&self, now: MonotonicTime) -> Option<Standing> {
        self.agreed.filter(|(at, _)| now < at.after(self.round / 2)).map(|(_, other)| other)
    }

    /// True if this node recently agreed to a candidate of better rank. Agreeing to two would split the votes.
    pub(crate) fn prefers(&self, now: MonotonicTime, rank: u32) -> bool {
        self.favourite(now).is_some_and(|(other, _)| other < rank)
    }

    /// True if a better candidate appeared after the poll was opened, or one that already has votes.
    pub(crate) fn must_yield(&self, now: MonotonicTime, own: Standing) -> bool {
        let is_outranked = self.favourite(now).is_some_and(|other| other < own);
        self.resting(now).is_some() || (!self.is_insistent() && is_outranked)
    }

    /// How long this node must still wait after it granted a vote.
    pub(crate) fn resting(&self, now: MonotonicTime) -> Option<Duration> {
        let until = self.granted?.0.after(self.election());
        (now < until).then(|| until.since(now))
    }

    /// True if voters must ignore preference.
    pub(crate) fn is_insistent(&self) -> bool {
        self.deferrals > PATIENT_TRIES
    }

    /// True in the first tries: the answers of the nearest voters are enough, and the suspect is not asked. Later all
    /// voters count, including the suspect. It may be back with an older log, so that it cannot lead, but its vote may
    /// be needed.
    pub(crate) fn is_orderly(&self) -> bool {
        self.tries <= ORDERLY_TRIES
    }

    /// True if this round is recorded in the history.
    pub(crate) fn is_notable(&self) -> bool {
        self.tries <= PATIENT_TRIES || self.tries.is_multiple_of(RECORDED_EVERY)
    }

    /// True while a poll waits for answers. A poll that was never closed expires after two rounds.
    pub(crate) fn is_polling(&self, now: MonotonicTime) -> bool {
        self.poll.as_ref().is_some_and(|poll| now < poll.opened.after(self.round * 2))
    }

    /// When to poll: one rank delay after `since` for each rank. Without a table, the score replaces the rank.
    pub(crate) fn due(
        &mut self,
        since: MonotonicTime,
        rank: Option<u32>,
        score: f64,
    ) -> MonotonicTime {
        let base = self.due.unwrap_or_else(|| {
            let wait = match rank {
                Some(rank) => self.rank_delay * rank.min(64),
                None => self.rank_delay.mul_f64(UNRANKED_SPREAD * (1.0 - score.clamp(0.0, 1.0))),
            };
            since.after(wait + self.jitter(self.rank_delay / 8))
        });
        self.due = Some(base);
        // All voters become free to vote at the same time, so the rank delays start again from there.
        let order = self.rank_delay * rank.unwrap_or(0).min(64);
        let rested = self.granted.map(|(at, _)| at.after(self.election() + order));
        let better = self.agreed.filter(|(_, (other, _))| *other < rank.unwrap_or(0));
        // A better candidate that hears no answers polls for ever.
        let last = since.after(self.patience());
        let deferred = better.map(|(at, _)| at.min(last).after(self.round / 2));
        base.max(rested.unwrap_or(base)).max(deferred.unwrap_or(base))
    }

    /// A poll was sent.
    pub(crate) fn open_poll(&mut self, now: MonotonicTime, question: PreVoteRequest) {
        self.tries = self.tries.saturating_add(1);
        self.poll = Some(Poll { question, opened: now });
    }

    /// Ends the poll and returns its question.
    pub(crate) fn close_poll(&mut self) -> Option<PreVoteRequest> {
        self.poll.take().map(|poll| poll.question)
    }

    /// The poll found no quorum, or this node `yields`. Schedules the next one: at first when the voters said, later at
    /// a random time, so that equal candidates do not collide for ever.
    pub(crate) fn on_poll_lost(
        &mut self,
        now: MonotonicTime,
        answers: &[PreVoteResponse],
        yields: bool,
    ) {
        let knows_better = |answer: &PreVoteResponse| {
            matches!(answer, PreVoteResponse::Refuse { reason: PollRefusal::BetterCandidate, .. })
        };
        let has_deferred = yields || answers.iter().any(knows_better);
        self.deferrals = self.deferrals.saturating_add(has_deferred.into());
        debug_assert!(self.deferrals <= self.tries);
        let wait = if self.is_orderly() {
            let told = answers.iter().filter_map(|answer| match answer {
                PreVoteResponse::Agree => None,
                PreVoteResponse::Refuse { retry_after, .. } => Some(*retry_after),
            });
            // Nobody answered: the network may need a moment.
            let least = told.min().unwrap_or(Duration::from_millis(20));
            least.clamp(Duration::from_millis(1), self.round)
        } else {
            self.rank_delay / 2 + self.backoff()
        };
        self.due = Some(now.after(wait));
    }

    /// RequestVote was sent. Schedules the next poll in case nobody wins.
    pub(crate) fn on_campaigned(&mut self, now: MonotonicTime, term: Term, rank: u32) {
        self.on_vote_granted(now, term);
        let order = if self.is_insistent() { 0 } else { rank.min(64) };
        let wait = self.election() + self.rank_delay * order + self.backoff();
        self.due = Some(now.after(wait));
    }

    /// When the next step is due.
    pub(crate) fn deadline(&self) -> Option<MonotonicTime> {
        match &self.poll {
            Some(poll) => Some(poll.opened.after(self.round * 2)),
            None => self.due,
        }
    }

    /// The longest time between the answers to one poll and those to the next.
    pub(crate) fn longest_pause(&self) -> Duration {
        self.longest_backoff() + self.rank_delay + self.round * 2
    }

    fn backoff(&mut self) -> Duration {
        let most = self.rank_delay * self.tries.clamp(1, MAX_BACKOFF);
        self.jitter(most.min(self.longest_backoff()))
    }

    fn longest_backoff(&self) -> Duration {
        let profile = self.delays.of(Duration::ZERO) * MAX_BACKOFF;
        profile.max(self.round * BACKOFF_ROUNDS)
    }

    fn jitter(&mut self, most: Duration) -> Duration {
        Duration::from_micros(self.random.random_range(0..=most.as_micros() as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    const SINCE: MonotonicTime = MonotonicTime(2_000_000);
    const ROUND: Duration = Duration::from_millis(60);

    fn campaign(seed: u64) -> Campaign {
        Campaign::new(&Config::default().election, seed)
    }

    fn refuse(ms: u64) -> PreVoteResponse {
        let retry_after = Duration::from_millis(ms);
        PreVoteResponse::Refuse { reason: PollRefusal::BetterCandidate, retry_after }
    }

    fn ask(campaign: &mut Campaign, now: MonotonicTime) {
        let question = PreVoteRequest {
            candidate: Default::default(),
            suspect: Default::default(),
            term: 1,
            last_log: (0, 0),
            score: 0.5,
            rank: 0,
            insistent: campaign.is_insistent(),
        };
        campaign.open_poll(now, question);
    }

    #[test]
    fn every_rank_waits_one_delay_longer_whatever_the_seed() {
        for seed in 0..100 {
            let due = |rank| campaign(seed).due(SINCE, Some(rank), 0.5).since(SINCE);
            assert!(due(0) < Duration::from_millis(2));
            assert!(due(1) >= Duration::from_millis(8) && due(1) < Duration::from_millis(10));
            assert!(due(2) >= Duration::from_millis(16));
        }
    }

    #[test]
    fn without_a_table_the_better_score_asks_first() {
        let due = |score| campaign(3).due(SINCE, None, score).since(SINCE);
        assert!(due(0.9) < due(0.8) && due(0.8) < due(0.1));
        assert!(due(0.0) <= Duration::from_millis(41));
    }

    #[test]
    fn a_granted_vote_rests_and_an_agreed_poll_defers_the_worse() {
        let mut c = campaign(1);
        let [first, me, last] = [1, 2, 3].map(NodeId);
        c.on_agreed(SINCE, (0, me));
        assert!(c.due(SINCE, Some(0), 0.5).since(SINCE) < Duration::from_millis(2));
        assert_eq!(c.due(SINCE, Some(1), 0.5), SINCE.after(ROUND / 2));
        assert!(c.must_yield(SINCE, (1, first)) && !c.must_yield(SINCE, (0, first)));
        assert!(c.must_yield(SINCE, (0, last)), "of two equals, one gives way");
        assert!(!c.must_yield(SINCE.after(ROUND / 2), (1, first)));
        c.on_vote_granted(SINCE, 2);
        assert!(c.must_yield(SINCE, (0, first)));
        assert_eq!(c.due(SINCE, Some(0), 0.5), SINCE.after(ROUND));
        assert_eq!(c.resting(SINCE), Some(ROUND));
        assert_eq!(c.due(SINCE, Some(2), 0.5), SINCE.after(ROUND + Duration::from_millis(16)));
        assert_eq!(c.resting(SINCE.after(ROUND)), None);
        c.on_leader_heard(1);
        assert!(c.resting(SINCE).is_some(), "an older leader ends no election");
        c.on_leader_heard(2);
        assert!(c.resting(SINCE).is_none());
    }

    #[test]
    fn lost_polls_come_back_as_told_then_by_chance_then_insist() {
        let mut c = campaign(5);
        let mut now = SINCE;
        for lost in 1..=12 {
            assert_eq!(c.is_insistent(), lost > 9, "after {} lost rounds", lost - 1);
            ask(&mut c, now);
            assert_eq!(c.is_orderly(), lost <= 3, "in round {lost}");
            assert!(c.is_polling(now) && c.close_poll().is_some());
            c.on_poll_lost(now, &[refuse(4), refuse(3)], false);
            let wait = c.deadline().unwrap().since(now);
            match lost {
                1..=3 => assert_eq!(wait, Duration::from_millis(3)),
                _ => {
                    assert!(
                        (Duration::from_millis(4)..=Duration::from_millis(104)).contains(&wait),
                        "{wait:?}"
                    )
                }
            }
            now = c.deadline().unwrap();
        }
        c.reset();
        assert!(!c.is_insistent() && c.deadline().is_none());
    }

    #[test]
    fn polls_without_answers_are_no_reason_to_insist() {
        let mut c = campaign(5);
        for _ in 0..100 {
            ask(&mut c, SINCE);
            c.on_poll_lost(SINCE, &[], false);
        }
        assert!(!c.is_insistent());
    }

    #[test]
    fn a_better_candidate_that_polls_for_ever_defers_this_one_only_for_its_patience() {
        let (mut c, later) = (campaign(5), SINCE.after(Duration::from_secs(1)));
        c.on_agreed(later, (0, NodeId(1)));
        assert_eq!(c.due(SINCE, Some(1), 0.5), SINCE.after(c.patience() + ROUND / 2));
    }

    #[test]
    fn a_poll_that_nobody_closes_does_not_block_for_ever() {
        let mut c = campaign(5);
        ask(&mut c, SINCE);
        assert!(c.is_polling(SINCE.after(ROUND)));
        assert!(!c.is_polling(SINCE.after(ROUND * 2)));
    }

    #[test]
    fn patient_profiles_and_far_voters_get_longer_rounds() {
        for (profile, ms) in [("lan", 60), ("ci", 175), ("wan", 630)] {
            let config = Config::profile(profile).unwrap().election;
            assert_eq!(Campaign::new(&config, 1).round(), Duration::from_millis(ms), "{profile}");
        }
        let mut c = campaign(1);
        for (trip, round, delay) in [(1, 60, 8), (15, 60, 15), (80, 320, 80), (300, 1_200, 300)] {
            c.set_pace(Duration::from_millis(trip), Duration::from_secs(1));
            assert_eq!(c.election(), Duration::from_secs(4), "only a vote waits for disks");
            let told = (c.round().as_millis(), c.rank_delay().as_millis());
            assert_eq!(told, (round, delay), "{trip} ms apart");
        }
    }
}
