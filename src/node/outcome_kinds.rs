//! The names under which metrics and spans report outcomes.

use hustings_core::state::command::Outcome;

/// How a task can end.
pub(crate) const OUTCOMES: [&str; 6] =
    ["succeeded", "failed", "timed_out", "cancelled", "expired", "lost"];

/// The index of the outcome in [`OUTCOMES`].
pub(crate) fn ended(outcome: &Outcome) -> usize {
    match outcome {
        Outcome::Value(_) => 0,
        Outcome::Failure(_) => 1,
        Outcome::TimedOut(_) => 2,
        Outcome::Cancelled => 3,
        Outcome::NeverStarted(_) | Outcome::PastDeadline(_) => 4,
        Outcome::Lost(_) => 5,
    }
}
