//! Keeps the last records of one node, numbered and with their times, for snapshots and Watch streams.
//!
//! Writers never wait for readers: the lock is held only for one push, or to copy at most [`MAX_READ`] pointers.
//! `retention.rs` decides which records are kept.

use super::names;
use super::retention::{Outline, Retention, Row};
use crate::clock::Clock;
use crate::platform::lock;
use crate::platform::random::random_u64;
use hustings_core::ids::NodeId;
use hustings_core::proto as pb;
use hustings_core::record::{Cause, Fields, Record, RecordKind};
use std::sync::{Arc, Mutex, MutexGuard};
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
    /// Microseconds since 1970 by this node's clock. Never decreases, except for adopted records.
    pub at_us: u64,
    pub node: NodeId,
    pub node_name: Arc<str>,
    pub record: Record,
}

/// The history of one node, with a limited length.
pub struct History {
    node: NodeId,
    node_name: Arc<str>,
    /// True if each record is also logged.
    /// False in a simulation, which logs nothing.
    pub(crate) aloud: bool,
    wall_us: Box<dyn Fn() -> u64 + Send + Sync>,
    grown: Notify,
    /// No code panics while it holds the lock, and the records would be valid anyway.
    kept: Mutex<Kept>,
}

#[derive(Clone)]
struct Kept {
    id: u64,
    records: Retention<Arc<Stamped>>,
    last_at_us: u64,
    /// The last `seq` from before the node's restart within its process.
    inherited: u64,
}

impl History {
    /// The history of `node` within `limit` (`limits.events`).
    pub fn new(node: NodeId, node_name: &str, limit: u64) -> Self {
        names::learn(node, node_name);
        let history = History::with_clock(node, node_name, limit, Clock::wall_us);
        lock(&history.kept).id = random_u64().max(1);
        History { aloud: true, ..history }
    }

    /// The history of a simulated node. `wall_us` is its clock, in microseconds since 1970. Records are not logged.
    pub fn with_clock(
        node: NodeId,
        node_name: &str,
        limit: u64,
        wall_us: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        History {
            node,
            node_name: node_name.into(),
            aloud: false,
            wall_us: Box::new(wall_us),
            grown: Notify::new(),
            kept: Mutex::new(Kept {
                // A simulation must draw no random number for this.
                id: node.0,
                records: Retention::new(usize::try_from(limit).unwrap_or(usize::MAX)),
                last_at_us: 0,
                inherited: 0,
            }),
        }
    }

    /// Begins with the records of `earlier`, which this node had before its restart within its process.
    pub(crate) fn inherit(&self, earlier: &History) {
        let kept = lock(&earlier.kept).clone();
        *lock(&self.kept) = Kept { inherited: kept.records.end(), ..kept };
    }

    /// The `seq` of the last record that was inherited.
    pub(crate) fn inherited(&self) -> u64 {
        lock(&self.kept).inherited
    }

    /// Lets log lines call this node by its name.
    pub(crate) fn learn_name(&self, node: NodeId, name: &str) {
        if self.aloud {
            names::learn(node, name);
        }
    }

    /// Adds a record and returns its `seq`. Never waits.
    pub fn push(&self, mut record: Record) -> u64 {
        cut(&mut record.detail);
        cut(&mut record.fields.name);
        if record.kind == RecordKind::MemberJoined {
            self.learn_name(record.subject, &record.fields.name);
        }
        if self.aloud {
            log(&self.node_name, &record);
        }
        let now = (self.wall_us)();
        let mut kept = lock(&self.kept);
        kept.last_at_us = kept.last_at_us.max(now);
        let (node, node_name) = (self.node, self.node_name.clone());
        let at_us = kept.last_at_us;
        self.append(kept, Stamped { seq: 0, at_us, node, node_name, record })
    }

    /// Adds a script's row about a node that it has broken, repaired or stopped. The row keeps its node and its time.
    pub(crate) fn adopt(&self, mut row: pb::Record) {
        cut(&mut row.detail);
        cut(&mut row.node_name);
        let is_stop = row.kind == RecordKind::NodeStopped.into_str();
        let kind = if is_stop { RecordKind::NodeStopped } else { RecordKind::Fault };
        let (node, fields) = (NodeId(row.node), Fields::of(&row));
        let record = Record { fields, ..Record::new(kind).subject(node).detail(row.detail) };
        let (at_us, node_name) = (row.at_us, row.node_name.into());
        self.append(lock(&self.kept), Stamped { seq: 0, at_us, node, node_name, record });
    }

    fn append(&self, mut kept: MutexGuard<'_, Kept>, row: Stamped) -> u64 {
        let seq = kept.records.end() + 1;
        kept.records.push(Arc::new(Stamped { seq, ..row }));
        drop(kept);
        self.grown.notify_waiters();
        seq
    }

    /// The oldest records with a `seq` above `after`, at most `limit` and [`MAX_READ`], and the `after` for the next
    /// read.
    pub fn after(&self, after: u64, limit: usize) -> (Vec<Arc<Stamped>>, u64) {
        lock(&self.kept).records.after(after, limit.min(MAX_READ))
    }

    /// Waits for a record with a `seq` above `after`.
    pub async fn grown(&self, after: u64) {
        loop {
            // Registered before the check, so that no notification is missed.
            let grown = self.grown.notified();
            if self.last_seq() > after {
                return;
            }
            grown.await;
        }
    }

    /// The `seq` of the newest record; 0 if there is none.
    pub(crate) fn last_seq(&self) -> u64 {
        lock(&self.kept).records.end()
    }

    /// Tells this history from that of another process, whose numbers start again.
    pub(crate) fn id(&self) -> u64 {
        lock(&self.kept).id
    }
}

impl Row for Arc<Stamped> {
    fn outline(&self) -> Outline<'_> {
        let Record { kind, term, subject, rank, value, .. } = self.record;
        let (kind, node, subject) = (kind.into_str(), self.node.0, subject.0);
        Outline { kind, at_us: self.at_us, node, term, subject, rank, value }
    }

    fn as_dropped(&self, cause: Cause) -> Self {
        Arc::new(Stamped {
            record: Record::dropped(cause),
            node_name: self.node_name.clone(),
            ..**self
        })
    }
}

/// Logs a record. Kinds that come in thousands have the level DEBUG.
fn log(node: &str, record: &Record) {
    use RecordKind as K;
    use tracing::debug;
    const TARGET: &str = "hustings::events";

    let Record { kind, term, subject, task, detail, .. } = record;
    let task = task.map(tracing::field::display);
    let detail = Some(detail).filter(|detail| !detail.is_empty());
    let has_score = matches!(kind, K::Scored | K::Polled | K::Campaigned);
    let score = has_score.then(|| (record.score * 1e3).round() / 1e3);
    let node = if *kind == K::Fault && subject.0 == 0 { "network" } else { node };
    let (kind, name) = (kind.into_str(), || (subject.0 != 0).then(|| names::name_of(*subject)));
    match record.kind {
        K::RunnerReady
        | K::Scored
        | K::Loaded
        | K::Stolen
        | K::Retried
        | K::TaskFailed
        | K::Reassigned
        | K::LateCompletion => {
            debug!(target: TARGET, term, subject = name(), score, task, detail, "{node} {kind}");
        }

        K::StorageFailed => tracing::error!(target: TARGET, detail, "{node} {kind}"),
        K::DiskChanged | K::Recovered | K::Rejoined | K::SecondHistory => {
            tracing::warn!(target: TARGET, "{node} {kind}: {}", record.detail);
        }
        _ => tracing::info!(target: TARGET, term, subject = name(), score, detail, "{node} {kind}"),
    }
}

/// Cuts `text` to at most [`MAX_DETAIL`] bytes, between two characters.
fn cut(text: &mut String) {
    text.truncate(text.floor_char_boundary(MAX_DETAIL));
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
        Record::new(RecordKind::Stolen).value(value)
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
    fn the_oldest_events_of_tasks_give_way_to_a_row_that_says_so() {
        let history = history(5);
        history.push(Record::new(RecordKind::BecameLeader));
        for n in 0..9 {
            history.push(row(n as f64));
        }
        let read = history.after(0, 10);
        assert_eq!((seqs(&read), read.1), (vec![1, 6, 7, 8, 9, 10], 10));
        assert_eq!(read.0[1].record, Record::dropped(Cause::TASKS));
        assert_eq!(seqs(&history.after(8, 10)), vec![9, 10]);
    }

    #[test]
    fn samples_are_thinned_with_age_in_whole_rounds_and_evict_nothing_else() {
        let history = history(10_000);
        history.push(Record::new(RecordKind::BecameLeader));
        for round in 0..20_000 {
            let tasks = if (5_000..5_100).contains(&round) { 9.0 } else { 0.0 };
            for node in 1..=3 {
                history.push(Record::new(RecordKind::Loaded).subject(NodeId(node)).value(tasks));
            }
        }
        let (rows, end) = history.after(0, MAX_READ);
        assert_eq!((rows[0].record.kind, rows[1].seq, end), (RecordKind::BecameLeader, 2, 60_001));
        assert!(rows.len() <= 2_001);
        assert!(
            rows[1..].chunks(3).all(|it| it[0].record.subject.0 == 1 && it[2].seq == it[0].seq + 2)
        );
        assert!(rows.windows(2).all(|it| it[1].seq - it[0].seq <= 1 + (end - it[0].seq) / 8));
        assert!(rows.iter().any(|row| row.record.value == 9.0), "a short peak is lost");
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
        let history =
            History::with_clock(NodeId(1), "n1", 10, move || lock(&times).pop().unwrap_or(0));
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
        let history = Arc::new(history(10));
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
