//! The last resort: if elections of this crate fail although a majority answers, the Raft library runs its own.
//!
//! This does not apply to a voter that reaches no majority, or that is told that the leader lives. Its elections would
//! only raise its term, and so depose a healthy leader once the two meet again.

use crate::MonotonicTime;
use crate::election::boundary::{PollRefusal, PreVoteResponse};
use std::time::Duration;

/// After this time without a leader, although a majority answers, the Raft library's own elections start.
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);

/// Measures how long elections have failed although they should succeed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Watchdog {
    hopeful: bool,
    since: Option<MonotonicTime>,
    on: bool,
}

impl Watchdog {
    /// A poll has ended; `quorum` voters decide.
    pub(crate) fn on_poll(&mut self, quorum: usize, answers: &[PreVoteResponse]) {
        let led = |answer: &PreVoteResponse| {
            let PreVoteResponse::Refuse { reason, .. } = answer else { return false };
            matches!(reason, PollRefusal::LeaderAlive | PollRefusal::ILead)
        };
        self.hopeful = answers.len() + 1 >= quorum && !answers.iter().any(led);
    }

    /// `content`: there is a leader, or this node has no vote. Returns true to start the Raft library's elections,
    /// false to stop them, and `None` if nothing changes.
    pub(crate) fn tick(&mut self, now: MonotonicTime, content: bool) -> Option<bool> {
        if content {
            self.hopeful = false;
        }
        if !self.hopeful {
            self.since = None;
        }
        let needed = self.hopeful && now.since(*self.since.get_or_insert(now)) >= PATIENCE;
        let changed = needed != self.on;
        self.on = needed;
        changed.then_some(needed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refuse(reason: PollRefusal) -> PreVoteResponse {
        PreVoteResponse::Refuse { reason, retry_after: Duration::from_millis(4) }
    }

    /// What `tick` returns at the given seconds if every poll gets these answers.
    fn told(answers: &[PreVoteResponse], seconds: &[u64]) -> Vec<Option<bool>> {
        let mut watchdog = Watchdog::default();
        let at = |s: &u64| {
            watchdog.on_poll(3, answers);
            watchdog.tick(MonotonicTime(s * 1_000_000), false)
        };
        seconds.iter().map(at).collect()
    }

    #[test]
    fn it_helps_where_a_majority_answers_and_nobody_hears_a_leader() {
        let stuck = [PreVoteResponse::Agree, refuse(PollRefusal::JustVoted)];
        assert_eq!(told(&stuck, &[1, 3, 5, 6, 7]), [None, None, None, Some(true), None]);
    }

    #[test]
    fn it_stays_quiet_where_an_election_could_only_do_harm() {
        assert_eq!(told(&[], &[1, 10, 100]), [None; 3]);
        assert_eq!(told(&[PreVoteResponse::Agree], &[1, 10, 100]), [None; 3]);
        let led =
            [PreVoteResponse::Agree, PreVoteResponse::Agree, refuse(PollRefusal::LeaderAlive)];
        assert_eq!(told(&led, &[1, 10, 100]), [None; 3]);
    }

    #[test]
    fn it_stops_as_soon_as_there_is_a_leader() {
        let mut watchdog = Watchdog::default();
        let mut tick = |s: u64, content| {
            watchdog.on_poll(2, &[PreVoteResponse::Agree]);
            watchdog.tick(MonotonicTime(s * 1_000_000), content)
        };
        assert_eq!([tick(1, false), tick(6, false)], [None, Some(true)]);
        assert_eq!([tick(7, true), tick(8, false), tick(12, false)], [Some(false), None, None]);
    }
}
