//! The last resort: if polls fail for long although a majority answers, a voter campaigns without one.
//!
//! This does not apply to a voter that reaches no majority, or that is told of a leader or an election. Its campaigns
//! would only raise its term, and so depose a healthy leader once the two meet again.
//!
//! A voter is *hopeful* while a majority answers its polls, and no answer mentions a leader or an election.

use crate::MonotonicTime;
use crate::election::boundary::{PollRefusal, PreVoteResponse};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::time::Duration;

/// Measures how long polls have failed although they should succeed.
#[derive(Clone, Debug)]
pub(crate) struct Watchdog {
    hopeful: bool,
    /// When the wait began, and its random factor, which keeps the voters apart.
    wait: Option<(MonotonicTime, f64)>,
    random: SmallRng,
}

impl Watchdog {
    pub(crate) fn new(seed: u64) -> Self {
        Watchdog { hopeful: false, wait: None, random: SmallRng::seed_from_u64(seed) }
    }

    /// A poll has ended; `quorum` voters decide.
    pub(crate) fn on_poll(&mut self, quorum: usize, answers: &[PreVoteResponse]) {
        use PollRefusal::{ILead, JustVoted, LeaderAlive};
        let led = |answer: &PreVoteResponse| {
            matches!(
                answer,
                PreVoteResponse::Refuse { reason: LeaderAlive | ILead | JustVoted, .. }
            )
        };
        self.hopeful = answers.len() + 1 >= quorum && !answers.iter().any(led);
    }

    /// `content`: there is a leader or an election, or this node has no vote. Returns true if this node must campaign:
    /// after one to two times `patience`.
    pub(crate) fn tick(&mut self, now: MonotonicTime, content: bool, patience: Duration) -> bool {
        self.hopeful &= !content;
        if !self.hopeful {
            self.wait = None;
            return false;
        }
        let draw = || (now, self.random.random_range(1.0..2.0));
        let (since, factor) = *self.wait.get_or_insert_with(draw);
        self.wait.take_if(|_| now.since(since) >= patience.mul_f64(factor)).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refuse(reason: PollRefusal) -> PreVoteResponse {
        PreVoteResponse::Refuse { reason, retry_after: Duration::from_millis(4) }
    }

    /// The seconds of a minute at which a voter of five campaigns, if every poll gets these answers.
    fn campaigns(answers: &[PreVoteResponse], is_content: fn(u64) -> bool) -> Vec<u64> {
        let mut watchdog = Watchdog::new(1);
        let at = |s: &u64| {
            watchdog.on_poll(3, answers);
            watchdog.tick(MonotonicTime(s * 1_000_000), is_content(*s), Duration::from_secs(5))
        };
        (0..60).filter(at).collect()
    }

    #[test]
    fn it_helps_where_a_majority_answers_and_nobody_hears_a_leader() {
        let stuck = [PreVoteResponse::Agree, refuse(PollRefusal::BetterCandidate)];
        let times = campaigns(&stuck, |_| false);
        assert!((5..=10).contains(&times[0]), "{times:?}");
        assert!(times.len() > 4 && times.windows(2).all(|two| two[1] - two[0] > 5), "{times:?}");
        assert!(campaigns(&stuck, |s| s % 5 == 0).is_empty(), "a leader ends the wait");
    }

    #[test]
    fn it_stays_quiet_where_an_election_could_only_do_harm() {
        let agree = PreVoteResponse::Agree;
        let [led, voting] =
            [PollRefusal::LeaderAlive, PollRefusal::JustVoted].map(|it| [agree, agree, refuse(it)]);
        for answers in [&[][..], &[agree], &led, &voting] {
            assert!(campaigns(answers, |_| false).is_empty(), "{answers:?}");
        }
    }
}
