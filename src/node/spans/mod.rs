//! Traces tasks whose callers are traced. The leader creates the spans, and OTLP sends them to a collector.
//!
//! ```text
//!   leader's task loop ─▶ collector ─Span─▶ SpanQueue (bounded) ─▶ otlp ══gRPC══▶ an OpenTelemetry collector
//!   (changes, reports)                      (if full: dropped and counted)
//!
//!   the caller's span
//!   └─ hustings.task        from the task's creation to its outcome
//!      ├─ hustings.submit   until a majority has stored it
//!      ├─ hustings.assign   for each attempt: until a node was chosen
//!      └─ hustings.run      for each attempt: its run on the node
//! ```
//!
//! The id of a span is computed from its task and attempt. So a new leader continues the same tree, and if two leaders
//! report one attempt, it is still one span.

pub(crate) mod collector;
#[cfg(feature = "otel")]
mod otlp;

use hustings_core::error::Result;
use hustings_core::ids::{FencingToken, TaskId};
use hustings_core::messages::Assignment;
use hustings_core::state::command::TaskSpec;
use hustings_core::trace::TraceContext;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::mpsc;
use xxhash_rust::xxh3::Xxh3;

/// Maximum number of spans that wait for the collector. Further ones are dropped.
pub(crate) const MAX_QUEUED: usize = 2_048;

/// The part of a task's life that a span covers. As a string, the name of the span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", prefix = "hustings.")]
pub enum SpanKind {
    /// The task, from its creation to its outcome.
    Task,
    /// Until the task is committed to the log.
    Submit,
    /// The wait for a node.
    Assign,
    /// One attempt.
    Run,
}

/// A finished span.
#[derive(Clone, Debug, PartialEq)]
pub struct Span {
    pub kind: SpanKind,
    /// The trace, the span's own id, and the trace's flags.
    pub at: TraceContext,
    /// The id of the parent span.
    pub parent: u64,
    /// Microseconds since 1970.
    pub(crate) start_us: u64,
    /// Microseconds since 1970.
    pub(crate) end_us: u64,
    pub attributes: Vec<(&'static str, Value)>,
    /// The error, if there was one.
    pub error: Option<String>,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Text(String),
    /// A count or a size.
    Number(u64),
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Value::Text(text)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Value::Text(text.to_owned())
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Value::Number(number)
    }
}

/// The trace context for the span of `kind` that belongs to `task`. `token` identifies the attempt; `FencingToken(0)`
/// if the span belongs to none.
pub(crate) fn place_of(
    trace: &TraceContext,
    task: TaskId,
    kind: SpanKind,
    token: FencingToken,
) -> TraceContext {
    let mut hasher = Xxh3::new();
    hasher.update(&trace.trace.to_le_bytes());
    hasher.update(&task.to_bytes());
    hasher.update(&[kind as u8]);
    hasher.update(&token.0.to_le_bytes());
    TraceContext { span: hasher.digest().max(1), ..*trace }
}

/// Changes the trace context of an attempt on a node that exports spans. Spans that the task itself creates then become
/// children of the attempt's span.
pub(crate) fn within_run(assignment: Assignment) -> Assignment {
    let Assignment { spec, token, .. } = &assignment;
    let Some(trace) = spec.trace.as_deref().filter(|trace| trace.is_sampled()) else {
        return assignment;
    };
    let run = place_of(trace, spec.id, SpanKind::Run, *token);
    let spec = TaskSpec { trace: Some(Box::new(run)), ..(**spec).clone() };
    Assignment { spec: Arc::new(spec), ..assignment }
}

/// The spans that wait to be sent, with counters.
#[derive(Debug)]
pub struct SpanQueue {
    spans: mpsc::Sender<Span>,
    /// Number of spans that are queued and neither sent nor given up.
    waiting: AtomicU64,
    sent: AtomicU64,
    dropped: AtomicU64,
    failed: AtomicU64,
    is_full: AtomicBool,
}

/// Numbers of spans since the node's start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpanCounts {
    /// Accepted by a collector.
    pub sent: u64,
    /// Dropped because the queue was full.
    pub dropped: u64,
    /// Not accepted by any collector.
    pub failed: u64,
}

impl SpanQueue {
    /// A queue for at most `room` spans.
    pub fn new(room: usize) -> (Arc<Self>, mpsc::Receiver<Span>) {
        let (spans, queued) = mpsc::channel(room);
        let (waiting, sent, dropped, failed) = Default::default();
        let is_full = AtomicBool::new(false);
        (Arc::new(SpanQueue { spans, waiting, sent, dropped, failed, is_full }), queued)
    }

    /// Queues a span, or drops it if the queue is full. Never waits.
    pub fn push(&self, span: Span) {
        // Count first, since the span may be sent before this function returns.
        self.waiting.fetch_add(1, Ordering::AcqRel);
        match self.spans.try_send(span) {
            Ok(()) => self.is_full.store(false, Ordering::Relaxed),
            Err(_) => {
                self.waiting.fetch_sub(1, Ordering::AcqRel);
                self.drop_one();
            }
        }
    }

    /// Counts a dropped span and logs a warning the first time.
    pub(crate) fn drop_one(&self) {
        self.dropped.fetch_add(1, Ordering::Relaxed);
        if !self.is_full.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                most = MAX_QUEUED,
                "spans are dropped: their collector takes them too slowly, or not at all"
            );
        }
    }

    /// True if all queued spans were sent or given up.
    pub fn is_empty(&self) -> bool {
        self.waiting.load(Ordering::Acquire) == 0
    }

    pub fn counts(&self) -> SpanCounts {
        SpanCounts {
            sent: self.sent.load(Ordering::Relaxed),
            dropped: self.dropped.load(Ordering::Relaxed),
            failed: self.failed.load(Ordering::Relaxed),
        }
    }
}

/// Opens the connection to the collector at `otlp`, or to the one that the environment names. `None`: no spans are
/// wanted.
#[cfg(feature = "otel")]
pub(crate) fn open(otlp: Option<&str>, node: &str) -> Result<Option<Arc<SpanQueue>>> {
    otlp::open(otlp, node)
}

/// This build has no exporter, so a given collector is an error. The environment variables are ignored, since they may
/// be meant for other programs.
#[cfg(not(feature = "otel"))]
pub(crate) fn open(otlp: Option<&str>, _node: &str) -> Result<Option<Arc<SpanQueue>>> {
    let Some(endpoint) = otlp else { return Ok(None) };
    let problem = format!(
        "\"{}\" cannot be served: this build lacks the cargo feature otel; build it with `maturin build --release \
         --features python,otel`, or leave otlp out",
        endpoint.escape_default().take(64).collect::<String>()
    );
    Err(hustings_core::error::Error::config("otlp", problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span() -> Span {
        let at = TraceContext { trace: 1, span: 2, flags: 1 };
        let (attributes, error) = (Vec::new(), None);
        Span { kind: SpanKind::Task, at, parent: 3, start_us: 1, end_us: 2, attributes, error }
    }

    #[test]
    fn what_finds_no_room_is_dropped_and_counted() {
        let (queue, mut queued) = SpanQueue::new(2);
        assert!(queue.is_empty());
        (0..5).for_each(|_| queue.push(span()));
        assert_eq!(queue.counts(), SpanCounts { dropped: 3, ..SpanCounts::default() });
        assert!(!queue.is_empty());
        assert!(queued.try_recv().is_ok());
        queue.push(span());
        drop(queued);
        queue.push(span());
        assert_eq!(queue.counts().dropped, 4);
    }

    #[test]
    fn each_place_in_a_trace_has_an_id_of_its_own_that_everybody_finds() {
        let caller = TraceContext { trace: 7, span: 9, flags: 1 };
        let kinds = [SpanKind::Task, SpanKind::Submit, SpanKind::Assign, SpanKind::Run];
        let mut ids = std::collections::BTreeSet::new();
        for task in [TaskId(1), TaskId(2)] {
            for kind in kinds {
                for token in [FencingToken(1), FencingToken(2)] {
                    let place = place_of(&caller, task, kind, token);
                    assert_eq!((place.trace, place.flags), (7, 1));
                    assert!(place.span != 0 && ids.insert(place.span));
                    // The same span from another place in the trace.
                    let again = TraceContext { span: 1, ..caller };
                    assert_eq!(place_of(&again, task, kind, token), place);
                }
            }
        }
    }

    #[cfg(not(feature = "otel"))]
    #[test]
    fn without_the_feature_nobody_gets_spans_unknowingly() {
        assert!(open(None, "n1").unwrap().is_none());
        let refused = open(Some("http://127.0.0.1:4317"), "n1").unwrap_err().to_string();
        assert!(refused.starts_with("otlp: \"http://127.0.0.1:4317\""), "{refused}");
        assert!(refused.contains("--features python,otel"), "{refused}");
    }
}
