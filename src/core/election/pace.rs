//! What this voter has measured of itself and of the others, and the time limits that follow from it.
//!
//! Each voter probes each other one. The answer takes a round trip, and says how slow that voter's disk and processor
//! are. A call that is overdue starts a probe at once, whose answer counts however late it is.
//!
//! A voter's *pace* is the result of these probes. A voter is *silent* if a call has failed since its last answer.

use super::{Elector, RaftRole};
use crate::MonotonicTime;
use crate::ids::NodeId;
use crate::round_trips::{Limit, Samples};
use std::time::Duration;

/// The delays that a voter measures of itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnDelays {
    /// The time of a small durable write.
    pub disk: Duration,
    /// How late its timers fire.
    pub processor: Duration,
}

/// What this voter knows of another one.
#[derive(Clone, Debug, Default)]
pub(super) struct Pace {
    pub(super) trips: Samples,
    pub(super) reported: OwnDelays,
    /// A call has failed since its last answer to a probe, so a quorum may have to do without it.
    pub(super) is_silent: bool,
    /// How long its last vote took, and until when that counts. It shows a slow disk before the reports do.
    vote: (Duration, MonotonicTime),
}

impl Elector {
    /// `node` answered a probe after `took`. Returns false if further probes may change its limits.
    pub fn on_probed(&mut self, node: NodeId, took: Duration, reported: OwnDelays) -> bool {
        let pace = self.paces.entry(node);
        pace.trips.take(took);
        (pace.reported, pace.is_silent) = (reported, false);
        pace.trips.is_steady()
    }

    /// A call to `node` has failed or is overdue.
    pub fn on_unanswered(&mut self, node: NodeId) {
        self.paces.entry(node).is_silent = true;
    }

    pub fn is_silent(&self, node: NodeId) -> bool {
        self.paces.get(&node).is_some_and(|pace| pace.is_silent)
    }

    /// `node` answered this node's request for a vote after `took`. An answer that the election did not need may be
    /// late for a single pause, so it counts like the last one that was needed.
    pub fn on_vote_answered(&mut self, now: MonotonicTime, node: NodeId, took: Duration) {
        if self.view.role == RaftRole::Candidate {
            self.needed_vote = took;
        }
        let took = took.min(self.needed_vote);
        self.paces.entry(node).vote = (took, now.after(Limit::LEASE.of(took)));
    }

    /// The state of this node's disk: the time of its last small write, if that is new, and whether a vote is being
    /// written.
    pub fn set_disk(&mut self, write: Option<Duration>, is_saving_vote: bool) {
        if let Some(write) = write {
            self.writes.take(write);
            self.disk = self.writes.median();
        }
        self.is_saving_vote = is_saving_vote;
    }

    pub fn own_delays(&self) -> OwnDelays {
        OwnDelays { disk: self.disk, processor: self.detector.lateness() }
    }

    /// `limit` for a write to this node's disk.
    pub fn disk_limit(&self, limit: Limit) -> Duration {
        limit.of(self.writes.usual())
    }

    /// `limit` for an exchange with `node`.
    pub fn limit(&self, limit: Limit, node: NodeId) -> Duration {
        limit.of(self.exchange(node, limit.writes))
    }

    /// `limit` for an exchange with a quorum.
    pub fn quorum_limit(&self, limit: Limit) -> Duration {
        limit.of(self.quorum_exchange(None, true, limit.writes))
    }

    /// Interval of heartbeats to `node` if this node leads.
    pub fn heartbeat(&self, node: NodeId) -> Duration {
        self.limit(self.heartbeat, node)
    }

    /// How old the last answer of a quorum may be while this leader dispatches tasks.
    pub fn lease(&self) -> Duration {
        self.quorum_limit(self.lease)
    }

    /// Adapts the limits of suspicion and campaign to the measurements.
    pub(super) fn follow_paces(&mut self, now: MonotonicTime) {
        self.observed = now;
        let (leader, is_orderly) = (self.detector.leader(), self.campaign.is_orderly());
        self.detector.set_trip(leader.map_or(Duration::ZERO, |it| self.exchange(it, false)));
        let [trip, vote] = [false, true].map(|w| self.quorum_exchange(leader, is_orderly, w));
        self.campaign.set_pace(trip, vote);
    }

    /// The usual time of an exchange with `node`. A voter that was not measured yet counts as quick.
    pub(super) fn exchange(&self, node: NodeId, writes: bool) -> Duration {
        let own_disk = if writes { self.disk } else { Duration::ZERO };
        let Some(pace) = self.paces.get(&node) else { return own_disk };
        let (trip, (vote, until)) = (pace.trips.usual(), pace.vote);
        if !writes {
            return trip;
        }
        let exchange = trip + pace.reported.disk.max(own_disk);
        if self.observed < until { exchange.max(vote) } else { exchange }
    }

    /// The time within which a majority answers. It counts this node but not `lost`. With `nearest`, the quickest
    /// voters that answer are enough. Otherwise, and if those are too few, the slowest voter decides.
    fn quorum_exchange(&self, lost: Option<NodeId>, nearest: bool, writes: bool) -> Duration {
        let others = self.view.voters.iter().filter(|v| **v != self.me && Some(**v) != lost);
        let mut times: Vec<_> =
            others.map(|voter| (self.is_silent(*voter), self.exchange(*voter, writes))).collect();
        times.sort_unstable();
        match times.get(self.quorum().saturating_sub(2)) {
            Some((false, time)) if nearest => *time,
            _ => {
                times.iter().map(|(_, time)| *time).max().unwrap_or(self.exchange(self.me, writes))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::election::RaftView;

    const NOW: MonotonicTime = MonotonicTime(1_000_000);

    fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    /// Voter 1 of three. Voter 2 is near, and voter 3 is 400 ms away and needs 600 ms for a write.
    fn voter() -> Elector {
        let mut voter = Elector::new(NodeId(1), &Config::default(), 1);
        let voters = (1..=3).map(NodeId).collect();
        voter.on_raft_changed(NOW, RaftView { voters, ..RaftView::default() });
        voter.on_probed(NodeId(2), ms(1), OwnDelays::default());
        voter.on_probed(NodeId(3), ms(400), OwnDelays { disk: ms(600), ..OwnDelays::default() });
        voter
    }

    #[test]
    fn a_quorum_takes_as_long_as_the_quickest_voters_that_still_answer() {
        let mut voter = voter();
        assert_eq!(voter.lease(), ms(600));
        voter.on_unanswered(NodeId(2));
        assert_eq!((voter.lease(), voter.quorum_limit(Limit::LEADERSHIP)), (ms(5_000), ms(2_000)));
        voter.on_probed(NodeId(2), ms(20_000), OwnDelays::default());
        assert_eq!(voter.lease(), ms(600), "one pause is no slowness");
    }

    #[test]
    fn a_slow_vote_lengthens_the_lease_until_the_reports_can_show_the_disk() {
        let mut voter = voter();
        voter.view.role = RaftRole::Candidate;
        voter.on_vote_answered(NOW, NodeId(2), ms(900));
        voter.view.role = RaftRole::Follower;
        voter.on_vote_answered(NOW, NodeId(3), ms(20_000));
        assert_eq!(voter.limit(Limit::LEASE, NodeId(3)), ms(5_000), "nobody waited for that one");
        assert_eq!((voter.lease(), voter.limit(Limit::TABLE, NodeId(2))), (ms(4_500), ms(200)));
        voter.tick(NOW.after(ms(4_500)));
        assert_eq!(voter.lease(), ms(600));
    }
}
