//! Estimates how long tasks take and how large their results are, by function name and size of the arguments; how fast
//! nodes are; and how long an entry of the log takes.
//!
//! The estimates only affect where and in which order tasks run, never whether they run.
//!
//! A *straggler* runs much longer than others of its kind. The *deposit* is the time that a client's account is charged
//! in advance for a slot.

use crate::MonotonicTime;
use crate::ids::TaskId;
use crate::state::command::TaskSpec;
use std::collections::BTreeMap;
use std::time::Duration;

/// Estimate for a kind of which no task has ended yet.
pub(super) const UNKNOWN_US: u64 = 500_000;
/// Kinds that are measured separately. All others share one.
pub(super) const MAX_KINDS: usize = 4_096;
/// Bytes of arguments up to which all tasks have the same size. Each doubling beyond is another size.
const SMALL: usize = 64;
/// Weight of the newest task, once many tasks of its kind have ended.
const WEIGHT: f64 = 0.05;
/// The share of tasks that are not stragglers, and the step by which their bound moves with each task.
const USUAL: (f64, f64) = (0.95, 0.1);
/// A task is a straggler after this many times that bound.
const STRAGGLES: f64 = 2.0;
/// Tasks of a kind that must have ended before one can be called a straggler.
const ENOUGH: u32 = 3;
/// Bounds of the speed of a node, so that a node with wrong reports has limited effect.
const SPEEDS: (f64, f64) = (0.125, 8.0);
/// Weight that the older tasks of a node keep when another one ends.
const FADING: f64 = 0.99;
/// A new node starts as if this many tasks had taken their usual time on it.
const PRIOR: f64 = 10.0;

/// The bound of a deposit is at least this, which is more than the work that a node holds in advance for a slot.
const MIN_DEPOSIT_US: u64 = 50_000;

/// Weight of the newest entry in the average time that entries take.
const ENTRY_WEIGHT: f64 = 0.2;
/// Upper bound of that time, so that a slow disk does not fill the queues of nodes.
const MAX_ENTRY_US: f64 = 50_000.0;
/// An assignment that is not committed after this time is not waited for any more.
const ENTRY_LOST: Duration = Duration::from_secs(1);

/// A number for all tasks with the same function name and size of arguments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind(u32);

/// The estimates for each kind. A new leader starts without them.
#[derive(Debug)]
pub(crate) struct Durations {
    names: BTreeMap<String, BTreeMap<u32, Kind>>,
    known: Vec<Known>,
    /// The tasks of all kinds together.
    all: Known,
    entry_us: f64,
    /// An assignment that is proposed, and since when.
    awaited: Option<(TaskId, MonotonicTime)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Known {
    mean_us: f64,
    /// About 95 % of the tasks take no longer.
    usual_us: f64,
    /// Mean of the bytes that a result takes in the store of large values.
    result_bytes: f64,
    ended: u32,
}

impl Known {
    /// Weight of the task that has ended last.
    fn weight(&self) -> f64 {
        WEIGHT.max(1.0 / f64::from(self.ended.max(1)))
    }

    fn add(&mut self, took_us: f64) {
        self.ended = self.ended.saturating_add(1);
        self.mean_us += self.weight() * (took_us - self.mean_us);
    }
}

impl Default for Durations {
    fn default() -> Self {
        // The first kind is shared by all tasks for which there is no room.
        Durations {
            names: BTreeMap::new(),
            known: vec![Known::default()],
            all: Known { mean_us: UNKNOWN_US as f64, ..Known::default() },
            entry_us: 0.0,
            awaited: None,
        }
    }
}

impl Durations {
    /// An assignment was proposed. Only one at a time is measured.
    pub(crate) fn note_proposed(&mut self, now: MonotonicTime, task: TaskId) {
        if self.awaited.is_none_or(|(_, since)| now.since(since) > ENTRY_LOST) {
            self.awaited = Some((task, now));
        }
    }

    /// An assignment was committed.
    pub(crate) fn note_committed(&mut self, now: MonotonicTime, task: TaskId) {
        if let Some((_, since)) = self.awaited.filter(|(awaited, _)| *awaited == task) {
            self.awaited = None;
            let took_us = (now.since(since).as_micros() as f64).min(MAX_ENTRY_US);
            self.entry_us += ENTRY_WEIGHT * (took_us - self.entry_us);
        }
    }

    /// How long it usually takes until an assignment is committed.
    pub(super) fn entry_us(&self) -> u64 {
        self.entry_us as u64
    }

    /// The kind of a task; the shared kind if no task like it was seen before.
    pub(crate) fn known_kind(&self, spec: &TaskSpec) -> Kind {
        self.find(spec).unwrap_or_default()
    }

    fn find(&self, spec: &TaskSpec) -> Option<Kind> {
        self.names.get(&spec.function.name)?.get(&size_of(spec)).copied()
    }

    /// The kind of a task. Creates it if there is room.
    pub(crate) fn kind_of(&mut self, spec: &TaskSpec) -> Kind {
        if let Some(kind) = self.find(spec) {
            return kind;
        }
        if self.known.len() >= MAX_KINDS {
            return Kind::default();
        }
        let kind = Kind(self.known.len() as u32);
        self.known.push(Known::default());
        self.names.entry(spec.function.name.clone()).or_default().insert(size_of(spec), kind);
        kind
    }

    /// Mean duration on a node of usual speed; `None` if no task of this kind has ended yet.
    pub(crate) fn known_us(&self, kind: Kind) -> Option<u64> {
        let known = self.known.get(kind.0 as usize).filter(|known| known.ended > 0)?;
        Some(known.mean_us as u64)
    }

    /// Mean duration on a node of usual speed, or [`UNKNOWN_US`].
    pub(crate) fn expected_us(&self, kind: Kind) -> u64 {
        self.known_us(kind).unwrap_or(UNKNOWN_US)
    }

    /// A task of this kind that runs longer is a straggler. `None` if too few have ended.
    pub(crate) fn straggles(&self, kind: Kind) -> Option<Duration> {
        let known = self.known.get(kind.0 as usize).filter(|known| known.ended >= ENOUGH)?;
        Some(Duration::from_micros((known.usual_us * STRAGGLES) as u64))
    }

    /// The expected duration as a power of two, to sort kinds.
    pub(crate) fn length(&self, kind: Kind) -> u32 {
        u64::BITS - self.expected_us(kind).leading_zeros()
    }

    /// The deposit for a slot until its task ends: the expected duration, but at most the usual time until any
    /// task ends. So a client with long tasks gets its part of the slots as fast as they become free.
    pub(crate) fn deposit_us(&self, kind: Kind) -> u64 {
        let most = (self.all.mean_us as u64).max(MIN_DEPOSIT_US);
        self.known_us(kind).map_or(most, |expected| expected.clamp(1, most))
    }

    /// Notes the duration of a task.
    pub(crate) fn learn(&mut self, kind: Kind, took: Duration) {
        let took_us = took.as_micros() as f64;
        self.all.add(took_us);
        if let Some(known) = self.known.get_mut(kind.0 as usize) {
            known.add(took_us);
            known.usual_us = match (known.ended, took_us > known.usual_us) {
                (1, _) => took_us,
                (_, true) => known.usual_us * (1.0 + USUAL.1 * USUAL.0),
                (_, false) => known.usual_us * (1.0 - USUAL.1 * (1.0 - USUAL.0)),
            };
        }
    }

    /// Notes the bytes that the result of the last task of this kind takes in the store of large values.
    pub(crate) fn learn_result(&mut self, kind: Kind, bytes: u64) {
        if let Some(known) = self.known.get_mut(kind.0 as usize) {
            known.result_bytes += known.weight() * (bytes as f64 - known.result_bytes);
        }
    }

    pub(crate) fn result_bytes(&self, kind: Kind) -> u64 {
        self.known.get(kind.0 as usize).map_or(0, |known| known.result_bytes as u64)
    }
}

/// Number of doublings from [`SMALL`] to the size of the arguments.
fn size_of(spec: &TaskSpec) -> u32 {
    let bytes = spec.argument_bytes();
    u64::BITS - (bytes / SMALL as u64).leading_zeros()
}

/// Speed of a node relative to all others: usual durations divided by the durations on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Speed {
    usual_us: f64,
    spent_us: f64,
}

impl Speed {
    /// 1 means usual speed; 2 means twice as fast.
    pub fn ratio(&self) -> f64 {
        if self.spent_us <= 0.0 {
            return 1.0;
        }
        (self.usual_us / self.spent_us).clamp(SPEEDS.0, SPEEDS.1)
    }

    /// Notes that a task which usually takes `usual_us` took `took` on this node.
    pub fn learn(&mut self, usual_us: u64, took: Duration) {
        let usual = usual_us as f64;
        if self.spent_us <= 0.0 {
            *self = Speed { usual_us: PRIOR * usual, spent_us: PRIOR * usual };
        }
        self.usual_us = self.usual_us * FADING + usual;
        self.spent_us = self.spent_us * FADING + took.as_micros() as f64;
    }
}

/// The expected remaining time of a running task. A task that exceeds its usual duration is expected to take as long
/// again as it has run.
pub(crate) fn remaining_us(expected_us: u64, age: Duration) -> u64 {
    let age_us = age.as_micros() as u64;
    if age_us < expected_us { expected_us - age_us } else { age_us }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::ids::{FunctionHash, SessionId, TaskId};
    use crate::state::command::FunctionRef;

    /// A task of the function `name` with arguments of this size.
    pub(crate) fn spec(name: &str, bytes: usize) -> TaskSpec {
        TaskSpec {
            payload: vec![0; bytes].into(),
            ..TaskSpec::new(
                TaskId(1),
                SessionId(1),
                FunctionRef::new(name.to_owned(), FunctionHash(1)),
            )
        }
    }

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn kinds_differ_by_name_and_by_doublings_of_size() {
        let mut durations = Durations::default();
        let mut kind = |name: &str, bytes: usize| durations.kind_of(&spec(name, bytes));
        assert_eq!(kind("f", 0), kind("f", 63));
        assert_eq!(kind("f", 128), kind("f", 255));
        assert_ne!(kind("f", 0), kind("f", 64));
        assert_ne!(kind("f", 0), kind("g", 0));
        for i in 0..MAX_KINDS {
            kind(&i.to_string(), 0);
        }
        assert_eq!(kind("one too many", 0), Kind::default());
        assert_ne!(kind("f", 0), Kind::default(), "known ones stay known");
    }

    #[test]
    fn a_kind_nobody_saw_end_is_guessed_until_one_does() {
        let mut durations = Durations::default();
        let kind = durations.kind_of(&spec("f", 0));
        assert_eq!((durations.known_us(kind), durations.expected_us(kind)), (None, UNKNOWN_US));
        durations.learn(kind, MS);
        assert_eq!(durations.length(kind), 10);
        assert_eq!(durations.known_us(kind), Some(1_000));
        for _ in 0..200 {
            durations.learn(kind, 4 * MS);
        }
        assert!((3_900..=4_000).contains(&durations.expected_us(kind)));
    }

    #[test]
    fn the_time_of_an_entry_is_that_of_assignments_and_bounded() {
        let mut durations = Durations::default();
        let mut at = MonotonicTime(0);
        let mut commit = |took: Duration, durations: &mut Durations| {
            for id in 0..100 {
                durations.note_proposed(at, TaskId(id));
                durations.note_proposed(at, TaskId(id + 1_000));
                at = at.after(took);
                durations.note_committed(at, TaskId(id + 1_000));
                durations.note_committed(at, TaskId(id));
            }
        };
        commit(8 * MS, &mut durations);
        assert!((7_900..=8_000).contains(&durations.entry_us()), "{}", durations.entry_us());
        commit(900 * MS, &mut durations);
        assert!(durations.entry_us() <= MAX_ENTRY_US as u64);
        // One that never comes is forgotten.
        durations.note_proposed(at, TaskId(1));
        at = at.after(2 * ENTRY_LOST);
        durations.note_proposed(at, TaskId(2));
        durations.note_committed(at, TaskId(2));
        assert!(durations.entry_us() < MAX_ENTRY_US as u64);
    }

    #[test]
    fn a_straggler_takes_twice_as_long_as_nineteen_in_twenty() {
        let mut durations = Durations::default();
        let kind = durations.kind_of(&spec("f", 0));
        for _ in 0..ENOUGH {
            assert_eq!(durations.straggles(kind), None);
            durations.learn(kind, 100 * MS);
        }
        let mut rng = crate::rng::SeededRng::seeded(3);
        for round in 0..2_000 {
            // One in a hundred takes ten times as long. These must not raise the bound.
            let took = if round % 100 == 0 { 1_000 } else { 50 + rng.below(100) as u32 };
            durations.learn(kind, took * MS);
        }
        let bound = durations.straggles(kind).unwrap();
        assert!(bound > 250 * MS && bound < 350 * MS, "{bound:?}");
    }

    #[test]
    fn speed_is_relative_and_a_liar_is_believed_up_to_a_bound() {
        let check = |took: Duration, expected: f64| {
            let mut speed = Speed::default();
            for _ in 0..2_000 {
                speed.learn(1_000, took);
            }
            assert!((speed.ratio() - expected).abs() < 0.01, "{took:?}: {}", speed.ratio());
        };
        assert_eq!(Speed::default().ratio(), 1.0);
        check(MS, 1.0);
        check(2 * MS, 0.5);
        check(MS / 2, 2.0);
        check(Duration::ZERO, SPEEDS.1);
        check(3_600_000 * MS, SPEEDS.0);
    }

    #[test]
    fn a_task_past_its_time_is_expected_to_take_as_long_again() {
        let check = |age: Duration, expected: u64| {
            assert_eq!(remaining_us(10_000, age), expected, "{age:?}");
        };
        check(Duration::ZERO, 10_000);
        check(4 * MS, 6_000);
        check(10 * MS, 10_000);
        check(70 * MS, 70_000);
    }
}
