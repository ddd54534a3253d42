//! The only source of time: a monotonic clock for decisions, the wall clock for timestamps.

use crate::platform::boot_time;
use crate::platform::lock;
use hustings_core::MonotonicTime;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

/// The first moment of every clock. It is not 0, so that subtracting a duration does not underflow.
pub const START: MonotonicTime = MonotonicTime(1_000_000);
/// Stands for "never" in sleeps.
const NEVER: Duration = Duration::from_hours(365 * 24);
/// Start of the wall clock in a simulation: 1 January 2026.
const IMAGINED_EPOCH_US: u64 = 1_767_225_600_000_000;
/// A smaller difference between the machine's clocks is not taken for a suspend.
const SHORTEST_SUSPEND: Duration = Duration::from_millis(100);
/// Bounds for the rate of a clock.
pub(crate) const RATES: (f64, f64) = (0.01, 100.0);

/// A node's clock; clones share it. It follows tokio's time, so a simulation can control it. Tests can make it run too
/// fast, too slow, or stop it.
#[derive(Clone, Debug)]
pub struct Clock {
    /// Changes are plain assignments, so the value is valid even after a panic.
    pace: Arc<Mutex<Pace>>,
    stretch: u32,
    /// Start of the simulation; `None`: the wall clock is the machine's.
    epoch: Option<Instant>,
}

/// At tokio instant `at`, the clock showed `moment`; since then it runs at `rate`.
#[derive(Clone, Copy, Debug)]
struct Pace {
    at: Instant,
    moment: MonotonicTime,
    rate: f64,
    frozen: bool,
    /// The machine's time in suspend so far, as far as this clock includes it.
    counted: Duration,
}

impl Default for Clock {
    fn default() -> Self {
        Clock::start()
    }
}

impl Clock {
    /// A clock that starts now.
    pub fn start() -> Self {
        Clock::starting(1, None)
    }

    /// A clock that needs `stretch` microseconds of tokio's time for one of its own. Tokio's timers have a resolution
    /// of one millisecond; with stretched time, a simulation gets a finer one.
    /// Its wall clock also depends only on the seed.
    #[allow(clippy::disallowed_methods, reason = "the one home of time")]
    pub fn imagined(stretch: u32) -> Self {
        Clock::starting(stretch, Some(Instant::now()))
    }

    /// A new clock that starts now, with the same stretch and the same wall clock.
    pub fn twin(&self) -> Self {
        Clock::starting(self.stretch, self.epoch)
    }

    #[allow(clippy::disallowed_methods, reason = "the one home of time")]
    fn starting(stretch: u32, epoch: Option<Instant>) -> Self {
        let counted = if epoch.is_some() { Duration::ZERO } else { boot_time::suspended() };
        let pace = Pace { at: Instant::now(), moment: START, rate: 1.0, frozen: false, counted };
        Clock { pace: Arc::new(Mutex::new(pace)), stretch: stretch.max(1), epoch }
    }

    pub fn now(&self) -> MonotonicTime {
        let pace = lock(&self.pace);
        if pace.frozen { pace.moment } else { self.moment_of(&pace) }
    }

    /// The time for leaderships. It runs on while this clock is frozen or the machine is suspended, and cannot be
    /// compared with [`Clock::now`]. Only in a simulation does it follow [`Clock::set_rate`].
    pub fn lease_time(&self) -> MonotonicTime {
        match self.epoch {
            Some(_) => self.moment_of(&lock(&self.pace)),
            None => START.after(boot_time::now()),
        }
    }

    /// The tokio instant at which this clock reaches `moment`, for sleeping.
    pub(crate) fn instant(&self, moment: MonotonicTime) -> Instant {
        let pace = lock(&self.pace);
        if pace.frozen {
            return pace.at + NEVER;
        }
        let left = moment.since(pace.moment) * self.stretch;
        pace.at + if pace.rate == 1.0 { left } else { left.div_f64(pace.rate).min(NEVER) }
    }

    /// Converts a duration of this clock to tokio's time. Ignores the clock's rate.
    pub fn stretch(&self, d: Duration) -> Duration {
        d * self.stretch
    }

    /// The inverse of [`Clock::stretch`].
    pub(crate) fn unstretch(&self, d: Duration) -> Duration {
        d / self.stretch
    }

    pub async fn sleep(&self, d: Duration) {
        tokio::time::sleep(self.stretch(d)).await;
    }

    /// Makes this clock run `rate` times as fast as the others, as a fault for tests. Rates outside [`RATES`] are
    /// clamped. Timers inside tokio and openraft, such as openraft's heartbeats, are not affected.
    pub fn set_rate(&self, rate: f64) {
        let mut pace = lock(&self.pace);
        (pace.moment, pace.at) = (self.moment_of(&pace), self.read());
        pace.rate = if rate.is_nan() { 1.0 } else { rate.clamp(RATES.0, RATES.1) };
    }

    /// The rate that tests set; 1 by default.
    pub fn rate(&self) -> f64 {
        lock(&self.pace).rate
    }

    /// True if the rate is not 1.
    pub fn is_wrong(&self) -> bool {
        lock(&self.pace).rate != 1.0
    }

    /// Stops the clock. After [`Clock::resume`], it shows the time as if it had never stopped.
    pub fn freeze(&self) {
        let mut pace = lock(&self.pace);
        if !pace.frozen {
            (pace.moment, pace.at) = (self.moment_of(&pace), self.read());
            pace.frozen = true;
        }
    }

    /// Continues after [`Clock::freeze`] and includes the time in between.
    pub fn resume(&self) {
        lock(&self.pace).frozen = false;
    }

    /// Continues after [`Clock::freeze`] without the time in between. Only for simulations that test for this bug.
    pub fn resume_unaware(&self) {
        let mut pace = lock(&self.pace);
        (pace.frozen, pace.at) = (false, self.read());
    }

    /// Adds the time for which the machine was suspended since the last call. Tokio's clock stands still then.
    pub(crate) fn notice_suspend(&self) {
        if self.epoch.is_some() {
            return;
        }
        let (suspended, mut pace) = (boot_time::suspended(), lock(&self.pace));
        let more = suspended.saturating_sub(pace.counted);
        if more > SHORTEST_SUSPEND {
            (pace.moment, pace.counted) = (pace.moment.after(more), suspended);
        }
    }

    /// Wall-clock time in microseconds since 1970; simulated in a simulation.
    pub fn today_us(&self) -> u64 {
        let Some(epoch) = self.epoch else { return Clock::wall_us() };
        let passed = self.read().saturating_duration_since(epoch) / self.stretch;
        IMAGINED_EPOCH_US + passed.as_micros() as u64
    }

    /// This machine's wall-clock time in microseconds since 1970.
    #[allow(clippy::disallowed_methods, reason = "the one home of time")]
    pub fn wall_us() -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_micros() as u64)
    }

    #[allow(clippy::disallowed_methods, reason = "the one home of time")]
    fn read(&self) -> Instant {
        Instant::now()
    }

    fn moment_of(&self, pace: &Pace) -> MonotonicTime {
        let passed = self.read().saturating_duration_since(pace.at);
        if pace.rate != 1.0 {
            return pace.moment.after((passed / self.stretch).mul_f64(pace.rate));
        }
        // Each step reads the clock several times, and integers are cheaper than `Duration`.
        let passed_us = passed.as_secs() * 1_000_000 + u64::from(passed.subsec_micros());
        MonotonicTime(pace.moment.0 + passed_us / u64::from(self.stretch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_follows_tokio_and_may_run_wrong() {
        let clock = Clock::start();
        tokio::time::advance(ms(10)).await;
        assert_eq!(clock.now(), START.after(ms(10)));
        clock.set_rate(2.0);
        tokio::time::advance(ms(10)).await;
        assert_eq!(clock.now(), START.after(ms(30)));
        clock.sleep(ms(1)).await;
        tokio::time::sleep_until(clock.instant(START.after(ms(50)))).await;
        assert_eq!(clock.now(), START.after(ms(50)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_frozen_clock_stands_and_then_jumps() {
        let (clock, same) = (Clock::start(), Clock::start());
        clock.freeze();
        tokio::time::advance(ms(500)).await;
        assert_eq!(clock.now(), START);
        assert!(clock.instant(START.after(ms(1))) > same.instant(START.after(ms(86_400_000))));
        clock.resume();
        assert_eq!(clock.now(), same.now());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stretched_clock_sees_fractions_of_a_millisecond() {
        let clock = Clock::starting(10, None);
        clock.sleep(Duration::from_micros(300)).await;
        assert_eq!(clock.now(), START.after(Duration::from_micros(300)));
        tokio::time::sleep_until(clock.instant(START.after(ms(2)))).await;
        assert_eq!(clock.now(), START.after(ms(2)));
    }
}
