//! Keeps the last records of one node, numbered and with their times, for snapshots and Watch streams.
//!
//! Writers never wait for readers: the lock is held only for one push, or to copy at most [`MAX_READ`] pointers. A
//! reader that is too slow misses the oldest records and sees a gap in `seq`.

use super::names;
use crate::clock::Clock;
use hustings_core::ids::NodeId;
use hustings_core::record::{Record, RecordKind};
use std::collections::VecDeque;
use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// Maximum number of records in one read.
pub(crate) const MAX_READ: usize = 4_096;
/// Maximum length of `detail` in bytes.
pub(crate) const MAX_DETAIL: usize = 1_024;

/// A record with its number, time and node.
#[derive(Clone, Debug, PartialEq)]
pub struct Stamped {
    /// Number in this node's history, starting at 1.
    pub seq: u64,
    /// Microseconds since 1970 by this node's clock. Never decreases within a history.
    pub at_us: u64,
    pub node: NodeId,
    pub node_name: Arc<str>,
    pub record: Record,
}

/// The history of one node, with a limited length; clones share it.
#[derive(Clone)]
pub struct History {
    shared: Arc<Shared>,
}

struct Shared {
    node: NodeId,
    node_name: Arc<str>,
    limit: usize,
    /// True if each record is also logged.
    aloud: bool,
    wall_us: Box<dyn Fn() -> u64 + Send + Sync>,
    grown: Notify,
    kept: Mutex<Kept>,
}

#[derive(Clone, Default)]
struct Kept {
    records: VecDeque<Arc<Stamped>>,
    last_seq: u64,
    last_at_us: u64,
    dropped: u64,
    /// The last `seq` from before the node's restart within its process.
    inherited: u64,
}

impl History {
    /// The history of `node` with at most `limit` records (`limits.events`).
    pub fn new(node: NodeId, node_name: &str, limit: u64) -> Self {
        names::learn(node, node_name);
        History::build(node, node_name, limit, true, Box::new(Clock::wall_us))
    }

    /// The history of a simulated node. `wall_us` is its clock, in microseconds since 1970. Records are not logged.
    pub fn with_clock(
        node: NodeId,
        node_name: &str,
        limit: u64,
        wall_us: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        History::build(node, node_name, limit, false, Box::new(wall_us))
    }

    fn build(
        node: NodeId,
        node_name: &str,
        limit: u64,
        aloud: bool,
        wall_us: Box<dyn Fn() -> u64 + Send + Sync>,
    ) -> Self {
        let shared = Shared {
            node,
            node_name: node_name.into(),
            limit: usize::try_from(limit).unwrap_or(usize::MAX).max(1),
            aloud,
            wall_us,
            grown: Notify::new(),
            kept: Mutex::default(),
        };
        History { shared: Arc::new(shared) }
    }

    /// Begins with the records of `earlier`, which this node had before its restart within its process.
    pub(crate) fn inherit(&self, earlier: &History) {
        let kept = earlier.kept().clone();
        *self.kept() = Kept { inherited: kept.last_seq, ..kept };
    }

    /// The `seq` of the last record that was inherited.
    pub(crate) fn inherited(&self) -> u64 {
        self.kept().inherited
    }

    /// Lets log lines call this node by its name.
    pub(crate) fn learn_name(&self, node: NodeId, name: &str) {
        if self.shared.aloud {
            names::learn(node, name);
        }
    }

    /// Adds a record and returns its `seq`. Never waits. Drops the oldest record if the history is full.
    pub fn push(&self, mut record: Record) -> u64 {
        cut(&mut record.detail);
        cut(&mut record.fields.name);
        if record.kind == RecordKind::MemberJoined {
            self.learn_name(record.subject, &record.fields.name);
        }
        if self.shared.aloud {
            log(&self.shared.node_name, &record);
        }
        let now = (self.shared.wall_us)();
        let mut kept = self.kept();
        kept.last_seq += 1;
        kept.last_at_us = kept.last_at_us.max(now);
        let seq = kept.last_seq;
        let stamped = Stamped {
            seq,
            at_us: kept.last_at_us,
            node: self.shared.node,
            node_name: Arc::clone(&self.shared.node_name),
            record,
        };
        if kept.records.len() >= self.shared.limit {
            kept.records.pop_front();
            kept.dropped += 1;
        }
        kept.records.push_back(Arc::new(stamped));
        drop(kept);
        self.shared.grown.notify_waiters();
        seq
    }

    /// The oldest records with a `seq` above `after`, at most `limit` and [`MAX_READ`], and the `after` for the next
    /// read.
    pub fn after(&self, after: u64, limit: usize) -> (Vec<Arc<Stamped>>, u64) {
        let kept = self.kept();
        let first = kept.last_seq + 1 - kept.records.len() as u64;
        let skip =
            usize::try_from(after.saturating_add(1).saturating_sub(first)).unwrap_or(usize::MAX);
        let records: Vec<_> =
            kept.records.iter().skip(skip).take(limit.min(MAX_READ)).map(Arc::clone).collect();
        let next = records.last().map_or(after, |last| last.seq);
        (records, next)
    }

    /// Waits for a record with a `seq` above `after`.
    pub async fn grown(&self, after: u64) {
        loop {
            // Registered before the check, so that no notification is missed.
            let mut grown = pin!(self.shared.grown.notified());
            grown.as_mut().enable();
            if self.last_seq() > after {
                return;
            }
            grown.await;
        }
    }

    /// The `seq` of the newest record; 0 if there is none.
    pub(crate) fn last_seq(&self) -> u64 {
        self.kept().last_seq
    }

    /// Number of records that were dropped because of the limit.
    pub fn dropped(&self) -> u64 {
        self.kept().dropped
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        // No code panics while it holds the lock, and the records would be valid anyway.
        self.shared.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kept = self.kept();
        f.debug_struct("History")
            .field("node", &self.shared.node_name)
            .field("last_seq", &kept.last_seq)
            .field("kept", &kept.records.len())
            .field("dropped", &kept.dropped)
            .finish()
    }
}

/// Logs a record. Kinds that come in thousands have the level DEBUG.
fn log(node: &str, record: &Record) {
    use RecordKind as K;
    const TARGET: &str = "hustings::events";
    const TASKS: &str = super::subscriber::TASKS;
    let Record { kind, term, subject, task, detail, .. } = record;
    let task = task.map(tracing::field::display);
    let node = if *kind == K::Fault && subject.0 == 0 { "network" } else { node };
    let (kind, name) = (kind.as_str(), || (subject.0 != 0).then(|| names::name_of(*subject)));
    match record.kind {
        K::Scored | K::Loaded | K::Stolen | K::Retried | K::Reassigned | K::LateCompletion => {
            tracing::debug!(target: TARGET, term, subject = name(), task, detail, "{node} {kind}");
        }
        K::TaskFailed => tracing::info!(target: TASKS, task, "{node} {kind} {detail}"),
        K::StorageFailed => tracing::error!(target: TARGET, detail, "{node} {kind}"),
        K::DiskChanged | K::Recovered | K::Rejoined | K::SecondHistory => {
            tracing::warn!(target: TARGET, "{node} {kind}: {detail}");
        }
        _ => tracing::info!(target: TARGET, term, subject = name(), detail, "{node} {kind}"),
    }
}

/// Cuts `text` to at most [`MAX_DETAIL`] bytes, between two characters.
fn cut(text: &mut String) {
    if text.len() > MAX_DETAIL {
        let end = (0..=MAX_DETAIL).rev().find(|&i| text.is_char_boundary(i)).unwrap_or(0);
        text.truncate(end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::spawn;
    use std::sync::atomic::{AtomicU64, Ordering};

    fn history(limit: u64) -> History {
        let ticks = AtomicU64::new(0);
        History::with_clock(NodeId(7), "n7", limit, move || ticks.fetch_add(10, Ordering::Relaxed))
    }

    fn row(value: f64) -> Record {
        Record::new(RecordKind::Scored).value(value)
    }

    fn seqs(read: &(Vec<Arc<Stamped>>, u64)) -> Vec<u64> {
        read.0.iter().map(|stamped| stamped.seq).collect()
    }

    #[test]
    fn records_are_stamped_in_order() {
        let history = history(10);
        assert_eq!((history.push(row(1.0)), history.push(row(2.0))), (1, 2));
        let (records, next) = history.after(0, 10);
        assert_eq!(next, 2);
        let expected = Stamped {
            seq: 2,
            at_us: 10,
            node: NodeId(7),
            node_name: "n7".into(),
            record: row(2.0),
        };
        assert_eq!(*records[1], expected);
    }

    #[test]
    fn reading_goes_on_where_it_ended() {
        let history = history(10);
        for n in 0..5 {
            history.push(row(n as f64));
        }
        let read = history.after(0, 2);
        assert_eq!((seqs(&read), read.1), (vec![1, 2], 2));
        let read = history.after(2, 2);
        assert_eq!((seqs(&read), read.1), (vec![3, 4], 4));
        let read = history.after(4, 2);
        assert_eq!((seqs(&read), read.1), (vec![5], 5));
        for after in [5, 99, u64::MAX] {
            assert_eq!(history.after(after, 2), (vec![], after));
        }
        assert_eq!(history.after(0, 0), (vec![], 0));
    }

    #[test]
    fn the_oldest_are_dropped_and_counted() {
        let history = history(3);
        for n in 0..10 {
            history.push(row(n as f64));
        }
        assert_eq!(history.dropped(), 7);
        let read = history.after(0, 10);
        assert_eq!((seqs(&read), read.1), (vec![8, 9, 10], 10));
        let read = history.after(8, 10);
        assert_eq!(seqs(&read), vec![9, 10]);
    }

    #[test]
    fn one_read_is_bounded() {
        let history = history(100_000);
        for n in 0..MAX_READ + 1 {
            history.push(row(n as f64));
        }
        assert_eq!(history.after(0, usize::MAX).0.len(), MAX_READ);
    }

    #[test]
    fn a_clock_set_back_does_not_reorder() {
        let times = Mutex::new(vec![5, 3, 9]);
        let history = History::with_clock(NodeId(1), "n1", 10, move || {
            times.lock().unwrap_or_else(PoisonError::into_inner).pop().unwrap_or(0)
        });
        let at: Vec<u64> = (0..3)
            .map(|_| history.push(row(0.0)))
            .map(|seq| history.after(seq - 1, 1).0[0].at_us)
            .collect();
        assert_eq!(at, [9, 9, 9]);
    }

    #[test]
    fn long_details_are_cut_at_a_character() {
        let history = history(10);
        history.push(row(0.0).detail("é".repeat(MAX_DETAIL)));
        history.push(row(0.0).detail(format!("x{}", "é".repeat(MAX_DETAIL))));
        let (records, _) = history.after(0, 2);
        assert_eq!(records[0].record.detail.len(), MAX_DETAIL);
        assert_eq!(records[1].record.detail.len(), MAX_DETAIL - 1);
    }

    #[tokio::test]
    async fn a_watcher_wakes_for_what_it_has_not_seen() {
        let history = history(10);
        history.push(row(0.0));
        history.grown(0).await;
        let watcher = spawn({
            let history = history.clone();
            async move {
                let mut seen = 1;
                while seen < 100 {
                    history.grown(seen).await;
                    seen = history.after(seen, 10).1;
                }
                seen
            }
        });
        for n in 1..100 {
            history.push(row(n as f64));
            tokio::task::yield_now().await;
        }
        assert_eq!(watcher.await.ok(), Some(100));
    }
}
