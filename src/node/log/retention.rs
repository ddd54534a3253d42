//! Bounds a history, on nodes and in clients.
//!
//! Samples, events of tasks and all other events have separate bounds, so that none evicts another. Samples are thinned
//! with age. Of the others the oldest are dropped, and a row of the kind `events_dropped` takes the place of the last.

use hustings_core::record::Cause;
use std::collections::{BTreeMap, VecDeque};

/// Samples may be 1/5 of the limit. Every client reads them, and a plot cannot show more.
const SAMPLE_SHARE: usize = 5;
/// The first thinning keeps samples that are 1/4096 of their age apart.
const FINEST: u64 = 4_096;
/// Samples that differ from those before are kept this many times as densely.
const CHANGED: u64 = 16;

const SAMPLES: usize = 0;
const TASKS: usize = 1;
const OTHERS: usize = 2;

/// The fields of a row that decide whether it is kept.
pub(crate) struct Outline<'a> {
    pub kind: &'a str,
    pub at_us: u64,
    pub node: u64,
    pub term: u64,
    pub subject: u64,
    pub rank: u32,
    pub value: f64,
}

pub(crate) trait Row: Clone {
    fn outline(&self) -> Outline<'_>;
    /// The row that says that this one and earlier ones were dropped.
    fn as_dropped(&self, cause: Cause) -> Self;
}

/// Rows with their positions, which count from 1.
#[derive(Clone)]
pub(crate) struct Retention<T> {
    limit: usize,
    end: u64,
    classes: [VecDeque<(u64, T)>; 3],
}

impl<T: Row> Retention<T> {
    pub(crate) fn new(limit: usize) -> Self {
        Retention { limit: limit.max(SAMPLE_SHARE), end: 0, classes: Default::default() }
    }

    /// The position of the newest row.
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    pub(crate) fn push(&mut self, row: T) {
        let class = class_of(row.outline().kind);
        let rows = &mut self.classes[class];
        if class == SAMPLES && rows.len() >= self.limit / SAMPLE_SHARE {
            thin(rows, rows.len() * 3 / 4);
        } else if rows.len() >= self.limit {
            rows.pop_front();
            if let Some((_, oldest)) = rows.front_mut() {
                *oldest =
                    oldest.as_dropped(if class == TASKS { Cause::TASKS } else { Cause::ELECTIONS });
            }
        }
        self.end += 1;
        rows.push_back((self.end, row));
    }

    /// At most `limit` rows behind position `after`, and the `after` for the next read.
    pub(crate) fn after(&self, after: u64, limit: usize) -> (Vec<T>, u64) {
        let later = self.classes.iter().flat_map(|rows| {
            rows.range(rows.partition_point(|(position, _)| *position <= after)..).take(limit)
        });
        let mut later: Vec<_> = later.collect();
        later.sort_by_key(|(position, _)| *position);
        later.truncate(limit);
        let next = later.last().map_or(after, |(position, _)| *position);
        (later.into_iter().map(|(_, row)| row.clone()).collect(), next)
    }
}

fn class_of(kind: &str) -> usize {
    match kind {
        "scored" | "loaded" => SAMPLES,
        "stolen" | "copied" | "retried" | "reassigned" | "task_failed" | "late_completion"
        | "limit_changed" | "schedule_changed" | "schedule_skipped" | "runner_ready" => TASKS,
        _ => OTHERS,
    }
}

/// The samples that a leader wrote at one time, one for each member. They are kept or dropped together.
#[derive(Default)]
struct Round {
    at_us: u64,
    indices: Vec<usize>,
    values: Vec<(u64, f64)>,
}

/// Leaves at most `most` samples. The first and the last round of each term go last, since they explain elections.
fn thin<T: Row>(rows: &mut VecDeque<(u64, T)>, most: usize) {
    let series = rounds_of(rows);
    let now_us = series.iter().flatten().map(|round| round.at_us).max().unwrap_or(0);
    let mut kept: Vec<usize> = Vec::new();
    for density in std::iter::successors(Some(FINEST), |it| (*it > 0).then_some(it / 2)) {
        kept.clear();
        for rounds in &series {
            let mut last: Option<&Round> = None;
            for (at, round) in rounds.iter().enumerate() {
                let is_apart = |last: &Round| {
                    let density = density * if last.values == round.values { 1 } else { CHANGED };
                    round.at_us.saturating_sub(last.at_us).saturating_mul(density)
                        > now_us - round.at_us
                };
                if last.is_none_or(is_apart) || at + 1 == rounds.len() {
                    kept.extend(&round.indices);
                    last = Some(round);
                }
            }
        }
        if kept.len() <= most {
            break;
        }
    }
    kept.sort_unstable();
    let mut kept = kept[kept.len().saturating_sub(most)..].iter().peekable();
    let mut indices = 0..;
    rows.retain(|_| indices.next().is_some_and(|index| kept.next_if_eq(&&index).is_some()));
}

/// The rounds of each leader, term and kind. Scores are written in the order of ranks, and loads in that of ids.
fn rounds_of<T: Row>(rows: &VecDeque<(u64, T)>) -> Vec<Vec<Round>> {
    let mut series: BTreeMap<_, (_, Vec<Round>)> = BTreeMap::new();
    for (index, (_, row)) in rows.iter().enumerate() {
        let Outline { kind, at_us, node, term, subject, rank, value } = row.outline();
        let (before, rounds) = series.entry((node, term, kind)).or_insert((None, Vec::new()));
        if before.replace((rank, subject)).is_none_or(|before| before >= (rank, subject)) {
            rounds.push(Round { at_us, ..Round::default() });
        }
        if let Some(round) = rounds.last_mut() {
            round.indices.push(index);
            round.values.push((subject, value));
        }
    }
    series.into_values().map(|(_, rounds)| rounds).collect()
}
