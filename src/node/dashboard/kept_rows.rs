//! The rows of a history for views that open later.

use std::collections::VecDeque;

/// Number of records to keep for new viewers.
const KEPT_ROWS: usize = 2_000;
/// Number of older records to keep beyond these, of the kinds that tell who led: thousands of steals must not push out
/// the terms of a whole lesson.
const KEPT_TERM_ROWS: usize = 4_000;
const OF_TERMS: [&str; 8] = [
    "became_leader",
    "followed",
    "suspected",
    "false_suspicion",
    "handover_started",
    "stepped_down",
    "campaigned",
    "fault",
];

/// Recent rows plus older leadership rows, which a burst of steals must not evict.
#[derive(Default)]
pub struct KeptRows<T> {
    /// With true for a record of a term.
    rows: VecDeque<(T, bool)>,
    /// The position after the last record.
    pub end: u64,
    /// Records of terms that came before `rows`.
    pub old: VecDeque<T>,
}

impl<T> KeptRows<T> {
    pub fn add(&mut self, kind: &str, row: T) {
        if self.rows.len() >= KEPT_ROWS
            && let Some((oldest, true)) = self.rows.pop_front()
        {
            if self.old.len() >= KEPT_TERM_ROWS {
                self.old.pop_front();
            }
            self.old.push_back(oldest);
        }
        self.rows.push_back((row, OF_TERMS.contains(&kind)));
        self.end += 1;
    }

    pub(super) fn begin(&self) -> u64 {
        self.end - self.rows.len() as u64
    }

    /// The recent rows from this position on.
    pub fn after(&self, position: u64) -> impl ExactSizeIterator<Item = &T> {
        self.rows.iter().skip(position.saturating_sub(self.begin()) as usize).map(|(row, _)| row)
    }

    pub(super) fn clear(&mut self) {
        (self.rows, self.old) = Default::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_terms_outlast_those_of_tasks() {
        let mut kept = KeptRows::default();
        for n in 0..KEPT_ROWS * 3 {
            kept.add(if n % KEPT_ROWS == 7 { "followed" } else { "stolen" }, n.to_string());
        }
        assert_eq!((kept.rows.len(), kept.end), (KEPT_ROWS, 3 * KEPT_ROWS as u64));
        let old: Vec<&str> = kept.old.iter().map(|row| &**row).collect();
        assert_eq!(old, ["7", (KEPT_ROWS + 7).to_string().as_str()]);
        for _ in 0..KEPT_TERM_ROWS + KEPT_ROWS {
            kept.add("followed", "x".into());
        }
        assert_eq!(kept.old.len(), KEPT_TERM_ROWS);
    }
}
