//! The options of a task that decide when it may start: times, keys and limits.

use crate::state::needs::{THOUSANDTHS, check_word};
use std::fmt;
use std::sync::Arc;

/// Bounds of a [`Limit`]. Rates are counted in thousandths.
const MAX_CONCURRENT: u32 = 1_000_000;
const MAX_PER_SECOND: u64 = 10_000 * THOUSANDTHS;

/// When a task may run. All durations count from the acceptance of the task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timing {
    /// The task does not start earlier.
    pub delay_ms: u64,
    /// How long the task may wait for its first start, after `delay_ms`; 0: no limit.
    pub queue_timeout_ms: u64,
    /// The task must have its outcome by then; 0: no deadline.
    pub deadline_ms: u64,
}

/// A key that at most one unfinished task holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DedupKey {
    pub key: String,
    pub on_duplicate: OnDuplicate,
}

/// What happens to a submission whose key is held by another task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnDuplicate {
    /// Like `Join` for an equal call, and like `Reject` for any other. With stored rules it is `Join`.
    #[default]
    JoinEqual,
    /// The new task does not run. Its submitter receives the outcome of the other task.
    Join,
    Reject,
    /// The other task is cancelled.
    Replace,
}

/// A bound for all tasks with the same key together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Limit {
    pub key: Arc<str>,
    /// Attempts that are live at once; 0: no bound.
    pub concurrent: u32,
    /// Starts in a second, in thousandths; 0: no bound.
    pub per_second: u64,
}

// Does not check bounds; see `Limit::check`.
record! { Limit = pb::Limit { key, concurrent, per_second_thousandths as per_second } }

impl Limit {
    pub fn check(&self) -> Result<(), String> {
        check_word("limit.key", &self.key)?;
        let Limit { key, concurrent, per_second } = self;
        if *concurrent == 0 && *per_second == 0 {
            return Err(format!("limit {key:?}: give concurrent, per_second or both"));
        }
        if *concurrent > MAX_CONCURRENT {
            let bounds = format!("give 1 to {MAX_CONCURRENT}, or leave it out");
            return Err(format!("limit {key:?}: concurrent is {concurrent}; {bounds}"));
        }
        if *per_second > MAX_PER_SECOND {
            let most = MAX_PER_SECOND / THOUSANDTHS;
            let given = *per_second as f64 / THOUSANDTHS as f64;
            let bounds = format!("give 0.001 to {most}, or leave it out");
            return Err(format!("limit {key:?}: per_second is {given}; {bounds}"));
        }
        Ok(())
    }
}

/// For people: `5 at once, 10 a second`.
impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let per_second = self.per_second as f64 / THOUSANDTHS as f64;
        match (self.concurrent, self.per_second) {
            (concurrent, 0) => write!(f, "{concurrent} at once"),
            (0, _) => write!(f, "{per_second} a second"),
            (concurrent, _) => write!(f, "{concurrent} at once, {per_second} a second"),
        }
    }
}
