//! G16, first part: without a fault nobody campaigns. The second part, that a repaired cluster finds a leader, is
//! checked at the end of a run.

use super::{Fact, Promise};
use hustings_core::ids::Term;
use std::time::Duration;

/// How long after the last fault, start or change of leader no further election may happen.
const SETTLED: Duration = Duration::from_secs(10);

/// The time of the last event that excuses an election, and the highest term.
#[derive(Default)]
pub(crate) struct Calm {
    excused: Duration,
    highest: Term,
}

impl Promise for Calm {
    fn look(&mut self, at: Duration, fact: &Fact) -> Option<String> {
        match *fact {
            Fact::Disturbed => self.excused = at,
            Fact::Led { term, .. } => {
                self.highest = self.highest.max(term);
                self.excused = at;
            }
            Fact::Voted { voter, term, candidate, .. } if voter == candidate => {
                let needless =
                    self.highest > 0 && term > self.highest && at > self.excused + SETTLED;
                let since = at.saturating_sub(self.excused);
                return needless.then(|| {
                    format!(
                        "{candidate} campaigns for term {term}, nothing was wrong for {since:?}"
                    )
                });
            }
            _ => {}
        }
        None
    }
}
