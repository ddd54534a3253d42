//! Decides when waiting items are sent: at once if few are unanswered, otherwise when the waiting ones are a fair share
//! of the unanswered ones. Items that wait together share one message and one log entry.

use crate::MonotonicTime;
use std::time::Duration;

/// Waiting items are sent when they are this fraction (1/4) of the unanswered ones. Measured: with 1/16, throughput was
/// a fifth lower and latency under low load no better.
const PART: usize = 4;
/// This many waiting items are always enough.
const FULL: usize = 128;
/// Longest time from the start of an attempt until which its report waits for others.
const HELD: Duration = Duration::from_millis(10);
/// Reports wait only while more than this many attempts are queued for each, so that new ones come in time.
const RESERVE: usize = 2;

/// True if `waiting` items may be sent while `outstanding` ones are unanswered. After a false, the caller asks again at
/// each answer, so no item waits forever.
pub fn is_enough(waiting: usize, outstanding: usize) -> bool {
    waiting >= (outstanding / PART).min(FULL)
}

/// The unsent reports of a node. Those of short attempts wait for each other while the node has plenty to do, because
/// a message and its log entry cost about as much as an attempt of a millisecond.
#[derive(Debug, Default)]
pub struct HeldReports {
    count: usize,
    due: Option<MonotonicTime>,
}

impl HeldReports {
    /// An attempt has ended after `took`.
    pub fn add(&mut self, now: MonotonicTime, took: Duration) {
        let due = now.after(HELD.saturating_sub(took));
        self.due = Some(self.due.map_or(due, |earlier| earlier.min(due)));
        self.count += 1;
    }

    /// Until when the reports wait while the node has `queued` attempts that have not started; `None`: they need not.
    pub fn until(&self, now: MonotonicTime, queued: usize) -> Option<MonotonicTime> {
        self.due.filter(|due| now < *due && self.count < FULL && self.count * RESERVE < queued)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_alone_leaves_at_once_and_many_leave_together() {
        assert!(is_enough(1, 0) && is_enough(1, 7));
        assert!(!is_enough(1, 8) && is_enough(2, 8));
        assert!(!is_enough(127, 100_000) && is_enough(128, 100_000));
    }

    #[test]
    fn reports_wait_only_briefly_for_short_attempts_and_with_work_in_reserve() {
        let (mut held, ms) = (HeldReports::default(), Duration::from_millis);
        assert_eq!(held.until(MonotonicTime(0), 100), None);
        held.add(MonotonicTime(1_000), ms(1));
        held.add(MonotonicTime(2_000), ms(1));
        assert_eq!(held.until(MonotonicTime(2_000), 5), Some(MonotonicTime(10_000)));
        assert_eq!(held.until(MonotonicTime(2_000), 4), None, "work runs out");
        assert_eq!(held.until(MonotonicTime(10_000), 100), None, "the first one is due");
        held.add(MonotonicTime(3_000), ms(10));
        assert_eq!(held.until(MonotonicTime(3_000), 100), None, "a long attempt");
    }
}
