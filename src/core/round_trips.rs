//! Measures round-trip times between nodes, and derives all time limits from them.
//!
//! Round-trip times are smoothed as in TCP (RFC 6298): the mean plus four times the deviation. The values of the
//! profile are lower bounds of the limits, and apply where nodes are near each other.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::time::Duration;

/// Peers that are measured. Others count as not measured.
const MAX_PEERS: usize = 1_024;
/// Assumed round trip to an unmeasured peer, used where a long wait does no harm.
const STRANGER: Duration = Duration::from_millis(200);
/// Longest sample. A node that was paused for a minute is not a minute away.
const LONGEST_SAMPLE: Duration = Duration::from_secs(1);

/// A time limit: a number of round trips, with a lower and an upper bound. The lower bound wins if it is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Limit {
    trips: f64,
    floor: Duration,
    ceiling: Duration,
}

const fn limit(trips: f64, floor_ms: u64, ceiling_ms: u64) -> Limit {
    let ms = Duration::from_millis;
    Limit { trips, floor: ms(floor_ms), ceiling: ms(ceiling_ms) }
}

impl Limit {
    /// Interval of heartbeats to a voter. The lower bound is the heartbeat of the profile. A quarter of a round trip is
    /// often enough, because an election takes several round trips anyway.
    pub(crate) const HEARTBEAT: Limit = limit(0.25, 0, 250);
    /// Shortest silence that makes a leader suspect. The lower bound comes from the profile. One lost message or a
    /// short pause of a link is no reason for an election, which costs more.
    pub(crate) const SUSPICION: Limit = limit(3.0, 0, 3_000);
    /// Silence that always makes a leader suspect, even after irregular heartbeats. The lower bound comes from the
    /// profile.
    pub(crate) const LONGEST_SILENCE: Limit = limit(10.0, 0, 10_000);
    /// Longest gap between heartbeats that is measured. TCP repeats a lost segment after a round trip and 200 ms.
    pub(crate) const GAP: Limit = limit(4.0, 200, 4_000);
    /// Silence that is tolerated before enough heartbeats were measured.
    pub(crate) const WARM_UP: Limit = limit(4.0, 500, 4_000);
    /// How long each rank waits for the one before. The lower bound comes from the profile.
    pub(crate) const RANK_DELAY: Limit = limit(1.0, 0, 1_000);
    /// How long a voter may wait for a better candidate. The lower bound comes from the profile.
    pub const PATIENCE: Limit = limit(5.0, 0, 5_000);
    /// A poll, or an election from the vote to the new leader's first message: two round trips, and the time for disks.
    pub(crate) const ELECTION: Limit = limit(4.0, 60, 4_000);
    /// The answer to a leader's table.
    pub const TABLE: Limit = limit(3.0, 200, 3_000);
    /// Time for a port to refuse a connection.
    pub const KNOCK: Limit = limit(2.0, 20, 2_000);
    /// How old the last answer of a quorum may be while a leader dispatches tasks. The lower bound is the lease of the
    /// profile. Answers are one round trip old when they arrive, and up to two when the next ones do.
    pub const LEASE: Limit = limit(5.0, 0, 5_000);
    /// The confirmation of a quorum that this node leads.
    pub const CONFIRMATION: Limit = limit(4.0, 400, 4_000);
    /// A voter that was silent for longer does not count as reachable.
    pub(crate) const REACHABLE: Limit = limit(5.0, 1_000, 5_000);
    /// A handover by request, with the repair if it fails.
    pub const HANDOVER: Limit = limit(10.0, 1_000, 10_000);
    /// From opening a connection to the first message on it. TLS takes two round trips.
    pub const FIRST_WORD: Limit = limit(6.0, 500, 5_000);
    /// Extra time for a call on a new connection: connecting, the TLS handshake and the request.
    pub const CALL: Limit = limit(5.0, 0, 5_000);

    /// The same limit with a lower bound of at least `least`.
    pub fn at_least(self, least: Duration) -> Limit {
        Limit { floor: self.floor.max(least), ..self }
    }

    /// The limit for the round-trip time `trip`.
    pub fn of(self, trip: Duration) -> Duration {
        trip.mul_f64(self.trips).min(self.ceiling).max(self.floor)
    }

    /// The limit for a peer that was not measured.
    pub fn of_stranger(self) -> Duration {
        self.of(STRANGER)
    }
}

/// The smoothed round-trip time to one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RoundTrip {
    mean: Duration,
    deviation: Duration,
}

impl RoundTrip {
    pub(crate) fn new(sample: Duration) -> Self {
        let mean = sample.min(LONGEST_SAMPLE);
        RoundTrip { mean, deviation: mean / 4 }
    }

    pub(crate) fn take(&mut self, sample: Duration) {
        let sample = sample.min(LONGEST_SAMPLE);
        self.deviation = (self.deviation * 3 + sample.abs_diff(self.mean)) / 4;
        self.mean = (self.mean * 7 + sample) / 8;
    }

    /// The time within which an answer usually arrives. All limits are multiples of it.
    pub(crate) fn usual(&self) -> Duration {
        self.mean + self.deviation * 4
    }
}

/// The round-trip times to all peers, by id or by address.
#[derive(Clone, Debug)]
pub struct RoundTrips<K>(BTreeMap<K, RoundTrip>);

impl<K> Default for RoundTrips<K> {
    fn default() -> Self {
        RoundTrips(BTreeMap::new())
    }
}

impl<K: Ord> RoundTrips<K> {
    pub fn take(&mut self, peer: K, sample: Duration) {
        let has_room = self.0.len() < MAX_PEERS;
        match self.0.get_mut(&peer) {
            Some(trip) => trip.take(sample),
            None if has_room => {
                self.0.insert(peer, RoundTrip::new(sample));
            }
            None => {}
        }
    }

    /// The time within which `peer` usually answers; `None` if it was not measured.
    pub fn to<Q: Ord + ?Sized>(&self, peer: &Q) -> Option<Duration>
    where
        K: Borrow<Q>,
    {
        self.0.get(peer).map(RoundTrip::usual)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    fn measured(samples: impl IntoIterator<Item = u64>) -> Duration {
        let mut trips = RoundTrips::default();
        samples.into_iter().for_each(|sample| trips.take("far", ms(sample)));
        trips.to("far").unwrap()
    }

    #[test]
    fn a_steady_trip_is_what_it_is_and_an_unsteady_one_what_it_may_take() {
        assert!((ms(80)..ms(82)).contains(&measured([80; 20])));
        let unsteady = measured([80, 120].repeat(50));
        assert!((ms(150)..ms(200)).contains(&unsteady), "{unsteady:?}");
        assert_eq!(measured([80]), ms(160), "one sample may be a lucky one");
    }

    #[test]
    fn a_longer_way_is_believed_at_once_and_a_shorter_one_soon() {
        let detour = measured([vec![2; 50], vec![200]].concat());
        assert!(detour >= ms(200), "{detour:?}");
        let back = measured([vec![200; 50], vec![2; 40]].concat());
        assert!(back < ms(20), "{back:?}");
    }

    #[test]
    fn a_node_that_stood_still_is_not_far_away() {
        assert!(measured([vec![1; 50], vec![3_600_000]].concat()) <= ms(1_200));
    }

    #[test]
    fn limits_keep_their_floors_nearby_and_never_pass_their_ceilings() {
        let suspicion = Limit::SUSPICION.at_least(ms(120));
        assert_eq!(suspicion.of(ms(1)), ms(120));
        assert_eq!(suspicion.of(ms(80)), ms(240));
        assert_eq!(suspicion.of(ms(5_000)), ms(3_000));
        assert_eq!(suspicion.at_least(ms(9_000)).of(ms(80)), ms(9_000), "what a person set counts");
        assert_eq!(Limit::CALL.of_stranger(), ms(1_000));
    }

    #[test]
    fn peers_are_bounded_and_strangers_unknown() {
        let mut trips = RoundTrips::default();
        (0..5_000).for_each(|peer| trips.take(peer, ms(1)));
        assert_eq!(trips.0.len(), MAX_PEERS);
        assert_eq!(trips.to(&4_999), None);
    }
}
