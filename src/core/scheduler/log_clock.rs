//! The clock of the log, which all times of tasks follow.
//!
//! It continues when the leader changes. Each leader advances it by its own monotonic clock, which includes time spent
//! suspended. Wall clocks may be stepped, so they only give the start value and the time for which all voters were
//! down. For the latter, the log has the offset between both clocks.

use crate::MonotonicTime;
use crate::state::ClusterState;
use std::time::Duration;

/// The wall clock may move this far against the clock of the log before that is noted, in milliseconds.
const WALL_TOLERANCE_MS: u64 = 250;

/// Converts between this node's monotonic clock, the clock of the log and the wall clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogClock {
    /// The time and the offset that this node last saw in the log.
    logged: (u64, i64),
    /// The clock of the log showed at least this time at this moment.
    estimate: (u64, MonotonicTime),
    /// While this node leads: the clock of the log showed `log_ms` at this moment.
    since: MonotonicTime,
    log_ms: u64,
    /// The wall clock minus the clock of the log: as this leader measured it, and as the log has it or soon will.
    offset_ms: i64,
    noted_ms: i64,
}

impl LogClock {
    /// Notes the time of the log. A follower does so too, since it may lead next.
    pub(super) fn see(&mut self, now: MonotonicTime, state: &ClusterState) {
        self.see_entry(now, (state.clock_ms(), state.wall_offset_ms()));
    }

    fn see_entry(&mut self, now: MonotonicTime, logged: (u64, i64)) {
        if logged == self.logged {
            return;
        }
        // An entry may be seen long after it was written, for example after a suspend, and the earlier estimate is
        // better then. Its lead is given up as later entries advance the log, so that a fast clock gains nothing for
        // long, and at once if the offset shows that the leader counts time differently.
        let progress = logged.0.saturating_sub(self.logged.0);
        let given_up = progress.min(self.estimate.0 - self.logged.0);
        let is_comparable = self.logged.0 > 0 && logged.1 == self.logged.1;
        let earlier = if is_comparable { self.estimated(now) - given_up } else { 0 };
        (self.logged, self.estimate) = (logged, (logged.0.max(earlier), now));
    }

    fn estimated(&self, now: MonotonicTime) -> u64 {
        self.estimate.0.saturating_add(now.since(self.estimate.1).as_millis() as u64)
    }

    /// This node starts to lead. `followed`: it has seen an entry that was written after its start, so it knows how
    /// much time has passed.
    pub(super) fn begin(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        wall_ms: u64,
        followed: bool,
    ) {
        self.see(now, state);
        self.noted_ms = state.wall_offset_ms();
        self.log_ms = match followed && state.clock_ms() > 0 {
            true => self.estimated(now),
            false => state.clock_ms().max(wall_ms.saturating_add_signed(-self.noted_ms)),
        };
        (self.since, self.offset_ms) = (now, wall_ms as i64 - self.log_ms as i64);
    }

    /// The leader reads the wall clock. Returns the offset if the log must get a new one.
    pub(super) fn see_wall(&mut self, now: MonotonicTime, wall_ms: u64) -> Option<i64> {
        let offset_ms = wall_ms as i64 - self.log_ms(now) as i64;
        if offset_ms.abs_diff(self.noted_ms) <= WALL_TOLERANCE_MS {
            return None;
        }
        (self.offset_ms, self.noted_ms) = (offset_ms, offset_ms);
        Some(offset_ms)
    }

    pub fn log_ms(&self, now: MonotonicTime) -> u64 {
        self.log_ms.saturating_add(now.since(self.since).as_millis() as u64)
    }

    pub(super) fn wall_ms(&self, now: MonotonicTime) -> u64 {
        self.on_the_wall(self.log_ms(now))
    }

    /// When the clock of the log reaches `at_ms`; `now` if it already has.
    pub(super) fn moment(&self, now: MonotonicTime, at_ms: u64) -> MonotonicTime {
        now.after(Duration::from_millis(at_ms.saturating_sub(self.log_ms(now))))
    }

    /// Converts a time of the log to the wall clock, for people and user code.
    pub fn on_the_wall(&self, at_ms: u64) -> u64 {
        at_ms.saturating_add_signed(self.offset_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> MonotonicTime {
        MonotonicTime(ms * 1_000)
    }

    #[test]
    fn a_suspend_counts_whole_although_an_entry_was_under_way() {
        let mut clock = LogClock::default();
        clock.see_entry(at(1_000), (1_000, 0));
        // Written after an idle minute, and applied after a suspend of ten seconds.
        clock.see_entry(at(71_000), (61_000, 0));
        assert_eq!(clock.estimated(at(71_000)), 71_000);
    }

    #[test]
    fn the_lead_of_a_fast_clock_does_not_add_up() {
        let mut clock = LogClock::default();
        (1..=100).for_each(|entry| clock.see_entry(at(entry * 150), (entry * 100, 0)));
        assert_eq!(clock.estimated(at(15_000)), 10_050);
    }
}
