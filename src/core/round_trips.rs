//! The one rule for time limits that guard progress: a limit is a multiple of the measured time of a real exchange.
//!
//! An exchange is a call that the peer's process answers, so its time includes proxies and both waits for a processor.
//! Limits on calls that write add the time of the disk. The usual time is the second longest of the last eight. So two
//! late answers raise it, seven quick ones lower it, and a single pause or partition changes nothing.
//!
//! The values of the profile are lower bounds of the limits, and apply where exchanges are quick.

use std::borrow::Borrow;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The ceiling: no answer is awaited for longer, and no limit grows beyond its multiple of this.
pub const LONGEST_EXCHANGE: Duration = Duration::from_secs(30);
/// Peers that are measured. A further one replaces the peer that has not answered for longest.
const MAX_PEERS: usize = 1_024;
/// Assumed round trip to an unmeasured peer, used where a long wait does no harm.
const STRANGER: Duration = Duration::from_millis(200);
/// Measurements that are kept of one exchange.
pub const SAMPLES: usize = 8;
/// Shorter times hardly raise a limit, so their variation does not matter.
const NEGLIGIBLE: Duration = Duration::from_millis(20);

/// A time limit: a number of exchanges, with a lower bound.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Limit {
    trips: f64,
    floor: Duration,
    /// The answer may wait for a disk.
    pub(crate) writes: bool,
}

const fn reading(trips: f64, floor_ms: u64) -> Limit {
    Limit { trips, floor: Duration::from_millis(floor_ms), writes: false }
}

const fn writing(trips: f64, floor_ms: u64) -> Limit {
    Limit { writes: true, ..reading(trips, floor_ms) }
}

impl Limit {
    /// Interval of heartbeats to a voter. The lower bound is the heartbeat of the profile. A quarter of a round trip is
    /// often enough, because an election takes several round trips anyway.
    pub(crate) const HEARTBEAT: Limit = reading(0.25, 0);
    /// Shortest silence that makes a leader suspect. The lower bound comes from the profile. One lost message or a
    /// short pause of a link is no reason for an election, which costs more.
    pub(crate) const SUSPICION: Limit = reading(3.0, 0);
    /// Silence that always makes a leader suspect, even after irregular heartbeats. The lower bound comes from the
    /// profile.
    pub(crate) const LONGEST_SILENCE: Limit = reading(10.0, 0);
    /// Longest gap between heartbeats that is measured. TCP repeats a lost segment after a round trip and 200 ms.
    pub(crate) const GAP: Limit = reading(4.0, 200);
    /// Silence that is tolerated before enough heartbeats were measured.
    pub(crate) const WARM_UP: Limit = reading(4.0, 500);
    /// How long each rank waits for the one before. The lower bound comes from the profile.
    pub(crate) const RANK_DELAY: Limit = reading(1.0, 0);
    /// How long a voter may wait for a better candidate. The lower bound comes from the profile.
    pub const PATIENCE: Limit = reading(5.0, 0);
    /// The answers to a poll.
    pub(crate) const POLL: Limit = reading(4.0, 60);
    /// An election, from a vote on disk to the new leader's first message.
    pub(crate) const ELECTION: Limit = writing(4.0, 60);
    /// Polls that a majority answers without a result, until a voter campaigns regardless.
    pub(crate) const WATCHDOG: Limit = writing(20.0, 5_000);
    /// The answer to a leader's table.
    pub const TABLE: Limit = reading(3.0, 200);
    /// Time for a port to refuse a connection.
    pub const KNOCK: Limit = reading(2.0, 20);
    /// The answer to a heartbeat, or any other sign of life of a member that gets the log.
    pub const ANSWER: Limit = writing(4.0, 2_000);
    /// How old the last answer of a quorum may be while a leader dispatches tasks. The lower bound is the lease of the
    /// profile. Answers are one round trip old when they arrive, and up to two when the next ones do.
    pub const LEASE: Limit = writing(5.0, 0);
    /// The length of a script's leadership. The lower bound comes from the profile. No disk takes part in a renewal.
    pub const LEADERSHIP: Limit = reading(5.0, 0);
    /// A time without calls or entries while heartbeats pass. The lower bound is twice the longest silence.
    pub(crate) const STALL: Limit = writing(20.0, 0);
    /// The confirmation of a quorum that this node leads.
    pub const CONFIRMATION: Limit = writing(4.0, 400);
    /// The commit of a claim or of a change of the voters, with the entries before it.
    pub const COMMIT: Limit = writing(10.0, 5_000);
    /// A voter that was silent for longer does not count as reachable.
    pub(crate) const REACHABLE: Limit = reading(5.0, 1_000);
    /// A handover by request, with the repair if it fails.
    pub const HANDOVER: Limit = writing(10.0, 1_000);
    /// The silence of a member, which includes the opening of its session. The lower bound is its lease.
    pub(crate) const SESSION: Limit = reading(8.0, 0);
    /// One operation of a disk, until it counts as hung. The lower bound is `limits.disk_timeout_s`.
    pub const HUNG_DISK: Limit = writing(3.0, 0);
    /// Extra time for a call on a new connection: connecting, the TLS handshake and the request.
    pub const CALL: Limit = reading(5.0, 0);

    /// The same limit with a lower bound of at least `least`.
    pub fn at_least(self, least: Duration) -> Limit {
        Limit { floor: self.floor.max(least), ..self }
    }

    /// The limit if one exchange takes `trip`.
    pub fn of(self, trip: Duration) -> Duration {
        // Each step of an election asks several times, and `Duration::mul_f64` is slow.
        let trip_ns = trip.min(LONGEST_EXCHANGE).as_nanos() as u64;
        Duration::from_nanos((trip_ns as f64 * self.trips) as u64).max(self.floor)
    }

    /// The limit for a peer that was not measured.
    pub fn of_stranger(self) -> Duration {
        self.of(STRANGER)
    }
}

/// The last times of one exchange or operation. They must not overlap, or one pause would count several times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Samples {
    in_order: VecDeque<Duration>,
    /// Limits are read far more often than a sample is taken.
    sorted: Vec<Duration>,
}

impl Samples {
    pub fn take(&mut self, sample: Duration) {
        if self.in_order.len() == SAMPLES
            && let Some(oldest) = self.in_order.pop_front()
        {
            self.sorted.remove(self.sorted.partition_point(|it| *it < oldest));
        }
        let sample = sample.min(LONGEST_EXCHANGE);
        self.in_order.push_back(sample);
        self.sorted.insert(self.sorted.partition_point(|it| *it < sample), sample);
    }

    /// No pause lengthens this, however old the samples are.
    pub fn shortest(&self) -> Duration {
        self.nth_shortest(0)
    }

    /// The time within which an answer usually arrives; zero without samples.
    pub fn usual(&self) -> Duration {
        self.nth_shortest(self.sorted.len().saturating_sub(2))
    }

    pub fn median(&self) -> Duration {
        self.nth_shortest(self.sorted.len().saturating_sub(1) / 2)
    }

    /// False while the samples disagree, so that further ones may change the result.
    pub(crate) fn is_steady(&self) -> bool {
        let longest = self.sorted.last().copied().unwrap_or_default();
        longest <= (self.shortest() * 2).max(NEGLIGIBLE)
    }

    fn nth_shortest(&self, n: usize) -> Duration {
        self.sorted.get(n).copied().unwrap_or_default()
    }
}

/// Measurements by peer, for a bounded number of peers.
#[derive(Clone, Debug, Default)]
pub struct ByPeer<K, T = Samples> {
    /// Each entry has the number of its last change.
    peers: BTreeMap<K, (u64, T)>,
    changes: u64,
}

impl<K: Ord, T: Default> ByPeer<K, T> {
    pub fn entry(&mut self, peer: K) -> &mut T {
        if self.peers.len() >= MAX_PEERS && !self.peers.contains_key(&peer) {
            let oldest = self.peers.values().map(|(change, _)| *change).min();
            self.peers.retain(|_, (change, _)| Some(*change) != oldest);
        }
        self.changes += 1;
        let (change, value) = self.peers.entry(peer).or_default();
        *change = self.changes;
        value
    }

    pub(crate) fn remove(&mut self, peer: &K) {
        self.peers.remove(peer);
    }

    pub fn get<Q: Ord + ?Sized>(&self, peer: &Q) -> Option<&T>
    where
        K: Borrow<Q>,
    {
        self.peers.get(peer).map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    fn measured(parts: &[&[u64]]) -> Samples {
        let mut samples = Samples::default();
        parts.concat().into_iter().for_each(|sample| samples.take(ms(sample)));
        samples
    }

    #[test]
    fn two_late_answers_raise_the_usual_time_and_seven_quick_ones_lower_it() {
        assert_eq!(measured(&[&[2; 20], &[200, 2, 300]]).usual(), ms(200));
        assert_eq!(measured(&[&[200; 20], &[2; 6]]).usual(), ms(200));
        assert_eq!(measured(&[&[200; 20], &[2; 7]]).usual(), ms(2));
        assert_eq!((measured(&[]).usual(), measured(&[&[80]]).usual()), (ms(0), ms(80)));
    }

    #[test]
    fn a_single_pause_changes_nothing_but_asks_for_more_samples() {
        let paused = measured(&[&[1; 20], &[9_000]]);
        assert_eq!((paused.usual(), paused.median(), paused.is_steady()), (ms(1), ms(1), false));
        assert!(measured(&[&[9_000], &[1, 15, 1, 1, 1, 1, 1, 1]]).is_steady());
        assert!(measured(&[&[400, 700]]).is_steady());
    }

    #[test]
    fn limits_keep_their_floors_nearby_and_never_pass_the_ceiling() {
        let suspicion = Limit::SUSPICION.at_least(ms(120));
        assert_eq!(suspicion.of(ms(1)), ms(120));
        assert_eq!(suspicion.of(ms(80)), ms(240));
        assert_eq!(suspicion.of(ms(3_600_000)), LONGEST_EXCHANGE * 3);
        assert_eq!(suspicion.at_least(ms(9_000)).of(ms(80)), ms(9_000), "what a person set counts");
        assert_eq!(Limit::CALL.of_stranger(), ms(1_000));
    }

    #[test]
    fn a_new_peer_replaces_the_one_that_has_not_answered_for_longest() {
        let mut peers = ByPeer::<_, Samples>::default();
        for peer in 0..2_000 {
            peers.entry(peer).take(ms(1));
            peers.entry(0).take(ms(1));
        }
        assert_eq!(peers.peers.len(), MAX_PEERS);
        assert_eq!([0, 1, 1_999].map(|peer| peers.get(&peer).is_some()), [true, false, true]);
    }
}
