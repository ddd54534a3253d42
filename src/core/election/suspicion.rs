//! Detects a lost leader by its silence or by a refused connection. A false alarm interrupts all tasks, so the detector
//! adapts to the network.
//!
//! It follows the phi-accrual and Lifeguard failure detectors. The bound of the silence adapts to the measured
//! heartbeats, their variance and the longest recent gap. It doubles for a while after a false alarm. A node whose own
//! loop is late first reads the waiting messages.
//!
//! ```text
//!   contact ── quiet: no wake-up ──▶ half of the bound ── a tick every 5 ms ──▶ bound: suspected
//!      └── each wake-up has a promised time: if it is late, this node itself is slow ──▶ grace period
//! ```
//!
//! The *bound* is the longest silence that is not suspicious, and a *gap* is the time between two heartbeats. A refused
//! connection is *evidence* that the leader's process has ended. During a *grace period*, silence causes no suspicion.

use crate::MonotonicTime;
use crate::config::ElectionConfig;
use crate::ids::{NodeId, Term};
use crate::round_trips::{Limit, Samples};
use std::time::Duration;

/// Heartbeats that must be measured before the bound adapts to them.
const WARM_SAMPLES: u32 = 10;
/// Factor by which the longest gap shrinks with each heartbeat. After a minute of the `lan` profile a third is left.
const PEAK_KEPT: f64 = 1.0 - 1.0 / 3_000.0;
/// The bound is at least this many times the longest recent gap.
const PEAK_FACTOR: f64 = 2.0;
const DOUBLED_FOR: Duration = Duration::from_mins(1);
/// Interval of ticks of a follower whose leader has been silent for a while.
pub(crate) const TICK: Duration = Duration::from_millis(5);
/// Length of the grace period, in heartbeats. A node that was late suspects nobody before it has read the waiting
/// messages.
const GRACE: u32 = 2;
/// Grace periods in one silence. A throttled node is late at every tick, and must still notice a lost leader.
const GRACE_PERIODS: u32 = 3;

/// Why the leader is suspected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The leader was silent for longer than the bound.
    Silence,
    /// The leader's port refuses connections: its process is gone.
    Refused,
}

/// Watches one leader at a time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Detector {
    heartbeat: Duration,
    /// Round-trip time to the leader.
    trip: Duration,
    least: Limit,
    most: Limit,
    leader: Option<NodeId>,
    term: Term,
    contact: Option<MonotonicTime>,
    last_heartbeat: Option<MonotonicTime>,
    gaps: Gaps,
    evidence: Option<MonotonicTime>,
    announced: bool,
    doubled_until: MonotonicTime,
    grace_until: MonotonicTime,
    /// Grace periods since the leader was heard; all of them once it is suspected.
    graces: u32,
    armed: Option<MonotonicTime>,
    lateness: Samples,
}

#[derive(Clone, Debug, Default)]
struct Gaps {
    count: u32,
    mean_us: f64,
    variance: f64,
    /// The longest recent gap. Mean and variance forget a gap that happens only once in many seconds.
    peak_us: f64,
}

impl Gaps {
    /// Adds the time between two heartbeats. It is limited to `most`, so that one outlier does not distort the bound.
    fn take(&mut self, gap: Duration, most: Duration) {
        let x = gap.min(most).as_micros() as f64;
        let weight = if self.count < 20 { 1.0 / f64::from(self.count + 1) } else { 0.05 };
        let difference = x - self.mean_us;
        self.mean_us += weight * difference;
        self.variance = (1.0 - weight) * (self.variance + weight * difference * difference);
        self.peak_us = x.max(self.peak_us * PEAK_KEPT).min(most.as_micros() as f64);
        self.count = self.count.saturating_add(1);
    }
}

impl Detector {
    pub(crate) fn new(config: &ElectionConfig) -> Self {
        Detector {
            heartbeat: config.heartbeat,
            least: Limit::SUSPICION.at_least(config.suspicion_min),
            most: Limit::LONGEST_SILENCE.at_least(config.suspicion_max.max(config.suspicion_min)),
            ..Detector::default()
        }
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// When the leader was last heard, or when this node started to listen.
    pub(crate) fn contact(&self) -> Option<MonotonicTime> {
        self.contact
    }

    pub(crate) fn set_trip(&mut self, trip: Duration) {
        self.trip = trip;
    }

    /// How late this node's ticks usually come.
    pub(crate) fn lateness(&self) -> Duration {
        self.lateness.usual()
    }

    /// The longest silence that is not suspicious now.
    pub(crate) fn bound(&self, now: MonotonicTime) -> Duration {
        let (min, max) = (self.least.of(self.trip), self.most.of(self.trip));
        let bound = if self.gaps.count < WARM_SAMPLES {
            Limit::WARM_UP.of(self.trip)
        } else {
            let spread = self.gaps.mean_us + 6.0 * self.gaps.variance.sqrt();
            let longest = spread.max(self.gaps.peak_us * PEAK_FACTOR);
            Duration::from_micros(longest as u64).max(self.heartbeat * 4)
        };
        let bound = bound.clamp(min, max);
        if now < self.doubled_until { bound * 2 } else { bound }
    }

    /// The leader of `term` sent entries or a heartbeat. If it had been suspected, returns how long it was silent.
    ///
    /// Only regular heartbeats (`is_heartbeat`) are measured. Other appends come as often as the load, and would make
    /// the bound too short for idle times.
    pub(crate) fn on_append(
        &mut self,
        now: MonotonicTime,
        leader: NodeId,
        term: Term,
        is_heartbeat: bool,
    ) -> Option<Duration> {
        if term < self.term {
            return None;
        }
        let late = self.is_late(now);
        if self.leader != Some(leader) || self.term != term {
            (self.leader, self.term, self.last_heartbeat) = (Some(leader), term, None);
            (self.announced, self.evidence) = (false, None);
        } else if self.evidence.is_some_and(|at| now.since(at) < self.heartbeat.max(self.trip)) {
            // Messages that a dead process had already sent may still arrive. They do not show that it lives.
            return None;
        }
        // No bound would have outlasted a partition or a long pause, so they are no reason for more patience.
        let is_tolerable = |silence: &Duration| *silence <= self.most.of(self.trip);
        let silence = self.contact.map(|contact| now.since(contact));
        let false_alarm = silence.filter(|_| std::mem::take(&mut self.announced));
        if false_alarm.as_ref().is_some_and(is_tolerable) {
            self.doubled_until = now.after(DOUBLED_FOR);
        }
        if is_heartbeat {
            if let Some(gap) = self.last_heartbeat.map(|last| now.since(last)).filter(is_tolerable)
                && !late
                && now >= self.grace_until
            {
                self.gaps.take(gap, Limit::GAP.of(self.trip));
            }
            self.last_heartbeat = Some(now);
        }
        (self.evidence, self.graces) = (None, 0);
        self.contact = self.contact.max(Some(now));
        false_alarm
    }

    /// While this node leads, it suspects nobody.
    pub(crate) fn on_leading(&mut self, now: MonotonicTime, me: NodeId, term: Term) {
        (self.leader, self.term, self.contact) = (Some(me), term, Some(now));
        (self.last_heartbeat, self.evidence, self.announced, self.graces) = (None, None, false, 0);
    }

    /// This node lost its leadership. The new leader must be heard soon.
    pub(crate) fn on_stepped_down(&mut self, now: MonotonicTime) {
        (self.leader, self.contact) = (None, Some(now));
    }

    pub(crate) fn on_refused(&mut self, now: MonotonicTime, leader: NodeId) {
        if self.leader == Some(leader) && self.evidence.is_none() {
            self.evidence = Some(now);
        }
    }

    /// Starts a grace period if this tick comes later than promised, because then this node itself was slow.
    pub(crate) fn tick(&mut self, now: MonotonicTime) {
        if let Some(promised) = self.armed.filter(|at| now >= *at) {
            self.lateness.take(now.since(promised));
        }
        if self.is_excused(now) {
            (self.grace_until, self.graces) = (now.after(self.heartbeat * GRACE), self.graces + 1);
        }
        debug_assert!(self.graces <= GRACE_PERIODS);
        self.contact = self.contact.or(Some(now));
        if self.suspected(now).is_some() {
            self.graces = GRACE_PERIODS;
        }
    }

    /// Notes when the next tick will come at the latest.
    pub(crate) fn promise(&mut self, at: MonotonicTime) {
        self.armed = Some(at);
    }

    pub(crate) fn promised(&self) -> Option<MonotonicTime> {
        self.armed
    }

    /// When a follower must check again: after a quiet time if it heard the leader recently, otherwise every [`TICK`].
    pub(crate) fn next_look(&self, now: MonotonicTime) -> MonotonicTime {
        let Some(due) = self.deadline(now).filter(|due| *due > now) else {
            return now.after(TICK);
        };
        let quiet_until = self.contact.map_or(now, |contact| contact.after(self.quiet(now)));
        quiet_until.max(now.after(TICK)).min(due)
    }

    /// The part of the bound that may pass without a tick. If this node freezes in that time without noticing, the rest
    /// of the bound is still longer than the grace period of a node that does notice.
    fn quiet(&self, now: MonotonicTime) -> Duration {
        let bound = self.bound(now);
        let watched = self.tolerance() + self.heartbeat * GRACE;
        (bound / 2).min(bound.saturating_sub(watched))
    }

    /// A tick that is later than this counts as late.
    fn tolerance(&self) -> Duration {
        TICK + self.heartbeat
    }

    /// Since when and why the leader is suspected.
    pub(crate) fn suspected(&self, now: MonotonicTime) -> Option<(MonotonicTime, Cause)> {
        if let Some(at) = self.evidence {
            return Some((at, Cause::Refused));
        }
        if self.is_excused(now) {
            return None;
        }
        let due = self.deadline(now)?;
        (now >= due).then_some((due, Cause::Silence))
    }

    /// When the silence becomes suspicious.
    pub(crate) fn deadline(&self, now: MonotonicTime) -> Option<MonotonicTime> {
        let contact = self.contact?;
        let bound = match (self.leader, self.term) {
            // A cluster that never had a leader need not wait.
            (None, 0) => Duration::ZERO,
            (None, _) => self.least.of(self.trip),
            (Some(_), _) => self.bound(now),
        };
        Some(contact.after(bound).max(self.grace_until))
    }

    /// True the first time in each suspicion, so that it is recorded once.
    pub(crate) fn announce(&mut self) -> bool {
        !std::mem::replace(&mut self.announced, true)
    }

    /// Raft already knows `term`, so the cluster is not new.
    pub(crate) fn on_term(&mut self, term: Term) {
        if self.leader.is_none() {
            self.term = self.term.max(term);
        }
    }

    fn is_excused(&self, now: MonotonicTime) -> bool {
        self.is_late(now) && self.graces < GRACE_PERIODS
    }

    fn is_late(&self, now: MonotonicTime) -> bool {
        self.armed.is_some_and(|at| now.since(at) > self.tolerance())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    const L: NodeId = NodeId(1);

    struct Bench {
        detector: Detector,
        now: u64,
    }

    impl Bench {
        fn new() -> Self {
            Bench { detector: Detector::new(&Config::default().election), now: 1_000_000 }
        }
        fn ms(&self) -> MonotonicTime {
            MonotonicTime(self.now)
        }
        /// Time passes in ticks of 1 ms. If `beat` is given, the leader sends a heartbeat every `beat` ms.
        fn run(&mut self, ms: u64, beat: Option<u64>) {
            for step in 1..=ms {
                self.now += 1_000;
                if beat.is_some_and(|b| step % b == 0) {
                    self.detector.on_append(self.ms(), L, 1, true);
                }
                self.tick();
            }
        }
        fn tick(&mut self) {
            self.detector.tick(self.ms());
            let next = self.detector.next_look(self.ms());
            self.detector.promise(next);
        }
        fn suspects(&self) -> bool {
            self.detector.suspected(self.ms()).is_some()
        }
    }

    #[test]
    fn regular_heartbeats_lead_to_the_least_bound() {
        let mut b = Bench::new();
        b.run(1_000, Some(20));
        assert_eq!(b.detector.bound(b.ms()), Duration::from_millis(120));
        b.run(119, None);
        assert!(!b.suspects());
        b.run(1, None);
        assert!(b.suspects());
    }

    #[test]
    fn irregular_heartbeats_make_it_patient_but_never_past_the_greatest_bound() {
        let mut b = Bench::new();
        for gap in [20, 100, 20, 160, 30, 120].repeat(10) {
            b.run(gap, Some(gap));
        }
        let bound = b.detector.bound(b.ms());
        assert!(bound > Duration::from_millis(250) && bound <= Duration::from_secs(1), "{bound:?}");
    }

    #[test]
    fn a_long_gap_once_in_a_while_makes_it_patient_for_a_minute() {
        let mut b = Bench::new();
        b.run(1_000, Some(20));
        b.run(100, Some(100));
        b.run(5_000, Some(20));
        let bound = b.detector.bound(b.ms());
        assert!(
            bound > Duration::from_millis(180) && bound <= Duration::from_millis(200),
            "{bound:?}"
        );
        b.run(60_000, Some(20));
        assert_eq!(b.detector.bound(b.ms()), Duration::from_millis(120));
    }

    #[test]
    fn the_least_bound_follows_the_distance_between_the_profiles_figure_and_a_ceiling() {
        let mut b = Bench::new();
        b.run(1_000, Some(20));
        for (trip, bound) in [(0, 120), (40, 120), (80, 240), (300, 900), (50_000, 90_000)] {
            b.detector.set_trip(Duration::from_millis(trip));
            assert_eq!(b.detector.bound(b.ms()), Duration::from_millis(bound), "{trip} ms away");
        }
    }

    #[test]
    fn a_word_that_was_lost_far_away_and_sent_again_teaches_patience() {
        let mut b = Bench::new();
        b.detector.set_trip(Duration::from_millis(300));
        b.run(3_000, Some(75));
        b.run(575, Some(575));
        let bound = b.detector.bound(b.ms());
        assert!(bound > Duration::from_millis(1_100), "twice the gap: {bound:?}");
    }

    #[test]
    fn appends_that_carry_only_a_commit_index_are_no_samples() {
        let mut b = Bench::new();
        b.run(1_000, Some(20));
        for _ in 0..1_000 {
            b.now += 100;
            b.detector.on_append(b.ms(), L, 1, false);
            b.tick();
        }
        assert!((b.detector.gaps.mean_us - 20_000.0).abs() < 1.0, "{}", b.detector.gaps.mean_us);
    }

    #[test]
    fn a_false_alarm_doubles_the_bound_for_a_minute() {
        let mut b = Bench::new();
        b.run(1_000, Some(20));
        b.run(130, None);
        assert!(b.suspects() && b.detector.announce() && !b.detector.announce());
        let gap = b.detector.on_append(b.ms(), L, 1, true).unwrap();
        assert!(gap >= Duration::from_millis(120) && !b.suspects());
        let doubled = b.detector.bound(b.ms());
        assert!(doubled >= Duration::from_millis(240), "{doubled:?}");
        b.run(60_001, Some(20));
        assert_eq!(b.detector.bound(b.ms()), Duration::from_millis(120));
    }

    #[test]
    fn a_partition_does_not_make_it_more_patient() {
        let mut b = Bench::new();
        b.run(1_000, Some(20));
        b.run(5_000, None);
        assert!(b.suspects() && b.detector.announce());
        assert!(b.detector.on_append(b.ms(), L, 1, true).is_some());
        assert_eq!(b.detector.bound(b.ms()), Duration::from_millis(120));
    }

    #[test]
    fn a_node_that_was_frozen_itself_does_not_accuse() {
        let mut b = Bench::new();
        b.run(1_000, Some(20));
        b.now += 5_000_000;
        assert!(!b.suspects(), "asked before it noticed");
        b.tick();
        assert!(!b.suspects(), "asked in its grace");
        b.run(41, None);
        assert!(b.suspects(), "the leader is silent still");
    }

    #[test]
    fn a_node_that_runs_a_tenth_of_the_time_still_notices_a_silent_leader() {
        let mut b = Bench::new();
        b.run(1_000, Some(20));
        for period in 1..=10 {
            b.now += 90_000;
            assert_eq!(b.suspects(), period > GRACE_PERIODS, "on waking in period {period}");
            b.run(10, None);
        }
    }

    /// A follower whose loop wakes exactly on time and whose leader always sends heartbeats is frozen. The messages
    /// that waited are read `lag` ms after the loop wakes. Panics if the leader is ever suspected.
    fn check_freeze(profile: &str, phase: u64, frozen: u64, lag: u64) {
        let config = Config::profile(profile).unwrap().election;
        let beat = config.heartbeat.as_millis() as u64;
        let mut b = Bench { detector: Detector::new(&config), now: 1_000_000 };
        b.detector.on_append(b.ms(), L, 1, true);
        let from = 50 * beat + phase;
        let (thaw, read) = (from + frozen, from + frozen + lag);
        for ms in 1..read + 20 * beat {
            b.now += 1_000;
            let runs = ms < from || ms >= thaw;
            if runs && b.detector.promised().is_none_or(|at| b.ms() >= at) {
                b.tick();
            }
            let heard = if ms < from || ms > read { ms.is_multiple_of(beat) } else { ms == read };
            if heard {
                b.detector.on_append(b.ms(), L, 1, true);
            }
            let case = format!("{profile}: frozen for {frozen} ms from {phase} ms, at {ms}");
            assert!(!runs || !b.suspects(), "{case}");
        }
        let bound = b.detector.bound(b.ms());
        assert!(bound < config.suspicion_min * 2, "the freeze taught it patience: {bound:?}");
    }

    #[test]
    fn a_freeze_at_any_phase_of_the_silence_accuses_nobody() {
        for phase in (0..20).step_by(3) {
            for frozen in (1..150).chain([200, 500, 2_000]) {
                check_freeze("lan", phase, frozen, 38);
            }
        }
        for phase in (0..40).step_by(3) {
            for frozen in (10..500).step_by(5) {
                check_freeze("ci", phase, frozen, 30);
                check_freeze("lan_fast", phase / 2, frozen, 15);
            }
        }
    }

    #[test]
    fn a_follower_that_hears_its_leader_seldom_wakes_and_one_that_does_not_wakes_often() {
        let mut b = Bench::new();
        b.run(1_000, Some(20));
        let mut ticks = Vec::new();
        for ms in 1..=1_120 {
            b.now += 1_000;
            if ms <= 1_000 && ms % 20 == 0 {
                b.detector.on_append(b.ms(), L, 1, true);
            }
            if b.detector.promised().is_none_or(|at| b.ms() >= at) {
                ticks.push(ms);
                b.tick();
            }
        }
        let (quiet, silent): (Vec<u64>, Vec<u64>) = ticks.iter().partition(|at| **at <= 1_000);
        assert!(quiet.len() <= 25, "{} wake-ups a second", quiet.len());
        assert!(silent.len() >= 13 && silent.last() == Some(&1_120), "{silent:?}");
        assert!(b.suspects());
    }

    #[test]
    fn a_gap_measured_while_late_is_no_sample() {
        let mut b = Bench::new();
        b.run(1_000, Some(20));
        b.now += 3_000_000;
        b.detector.on_append(b.ms(), L, 1, true);
        b.tick();
        assert_eq!(b.detector.bound(b.ms()), Duration::from_millis(120));
    }

    #[test]
    fn a_refused_connection_is_evidence_at_once_but_only_against_the_leader() {
        let mut b = Bench::new();
        b.run(1_000, Some(20));
        b.detector.on_refused(b.ms(), NodeId(7));
        assert!(!b.suspects());
        b.detector.on_refused(b.ms(), L);
        assert_eq!(b.detector.suspected(b.ms()), Some((b.ms(), Cause::Refused)));
        b.run(2, Some(1));
        assert!(b.suspects(), "what was in flight is no sign of life");
        b.run(40, Some(20));
        assert!(!b.suspects(), "it beats on: it lives");
    }

    #[test]
    fn a_newer_leader_ends_the_suspicion_and_an_older_one_does_not() {
        let mut b = Bench::new();
        b.run(1_000, Some(20));
        b.run(200, None);
        assert!(b.suspects() && b.detector.announce());
        assert_eq!(b.detector.on_append(b.ms(), NodeId(2), 0, true), None);
        assert!(b.suspects());
        assert_eq!(b.detector.on_append(b.ms(), NodeId(2), 2, true), None);
        assert!(!b.suspects());
    }

    #[test]
    fn a_deposed_leader_does_not_take_itself_for_a_live_one() {
        let mut b = Bench::new();
        b.detector.on_leading(b.ms(), L, 3);
        b.run(1, None);
        b.detector.on_stepped_down(b.ms());
        b.run(119, None);
        assert!(!b.suspects());
        b.run(1, None);
        assert!(b.suspects());
    }

    #[test]
    fn a_newborn_cluster_needs_no_silence_but_a_restarted_voter_does() {
        let mut b = Bench::new();
        b.run(1, None);
        assert!(b.suspects());
        let mut b = Bench::new();
        b.detector.on_term(4);
        b.run(120, None);
        assert!(!b.suspects());
        b.run(1, None);
        assert!(b.suspects());
    }
}
