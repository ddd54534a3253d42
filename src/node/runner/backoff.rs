//! The backoff after failed starts of runners, and the decision when to give up.

use std::time::Duration;

/// After this many failed rounds in a row, waiting attempts are given up if no runner lives.
pub(super) const TRIES: u32 = 3;
/// The pause after the first failed round; it doubles up to [`LONGEST`].
const FIRST: Duration = Duration::from_millis(50);
const LONGEST: Duration = Duration::from_secs(5);

/// Counts failed starts in a row.
#[derive(Default)]
pub(super) struct Backoff {
    rounds: u32,
    cooling: bool,
}

impl Backoff {
    /// Notes a failed start and returns the pause before the next one. Returns `None` during a pause: starts that fail
    /// together count once.
    pub(super) fn fail(&mut self) -> Option<Duration> {
        if self.cooling {
            return None;
        }
        self.cooling = true;
        self.rounds = self.rounds.saturating_add(1);
        Some((FIRST * (1 << (self.rounds - 1).min(16))).min(LONGEST))
    }

    /// Ends the pause.
    pub(super) fn cool(&mut self) {
        self.cooling = false;
    }

    /// A runner has worked, so the count starts again.
    pub(super) fn reset(&mut self) {
        self.rounds = 0;
    }

    /// True if a runner may be started now.
    pub(super) fn allows(&self) -> bool {
        !self.cooling
    }

    /// True if the last start worked.
    pub(super) fn is_clear(&self) -> bool {
        self.rounds == 0
    }

    /// True if it is time to give up.
    pub(super) fn is_exhausted(&self) -> bool {
        self.rounds >= TRIES
    }
}
