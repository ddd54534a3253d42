//! The logbook: a bounded queue of log lines of this process. Writers never wait.
//!
//! ```text
//!   output of tasks, events of nodes ──▶ Logbook ──▶ the thread of `src/python/logs.rs` ──▶ Python's `logging`
//! ```
//!
//! There is one logbook for the whole process, as there is one `logging`. It accepts no lines until it has a reader.

use crate::clock::Clock;
use crate::platform::lock;
use hustings_core::ids::TaskId;
use hustings_core::proto::LoggedFailure;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

/// Maximum number of waiting lines.
pub(crate) const MAX_LINES: usize = 10_000;
/// Maximum number of bytes of waiting lines.
pub const MAX_BYTES: usize = 4 << 20;
/// Tasks may use half of both limits, so that a task with endless output cannot silence its node.
const TASKS_SHARE: usize = 2;
/// Assumed overhead of a line in bytes.
const OVERHEAD: usize = 128;
/// A warning that is repeated within this time is only counted. The count is logged at the end of the time.
pub(crate) const REPEATS: Duration = Duration::from_secs(30);
/// Maximum number of different warnings whose repetitions are counted. Further ones are always logged.
const MAX_REPEATS: usize = 64;
/// Starts each further line of one record.
const CONTINUED: &str = "\n    ";

/// Log levels with the numbers of Python's `logging`.
pub(crate) mod level {
    pub(crate) const DEBUG: u8 = 10;
    pub(crate) const INFO: u8 = 20;
    pub(crate) const WARNING: u8 = 30;
    pub(crate) const ERROR: u8 = 40;
}

#[derive(Clone, Debug, PartialEq)]
pub struct Line {
    /// A value from [`level`].
    pub level: u8,
    /// The name of the logger, which starts with `hustings`.
    pub logger: String,
    pub text: String,
    /// Microseconds since 1970.
    pub at_us: u64,
    /// The attempt that wrote the line, if any.
    pub said_by: Option<Speaker>,
    /// The failure that the line reports, if any.
    pub failure: Option<Box<LoggedFailure>>,
}

/// The attempt that wrote a line.
#[derive(Clone, Debug, PartialEq)]
pub struct Speaker {
    pub node: Arc<str>,
    pub task: TaskId,
    /// Counted from 1; 0 if the runner had no task.
    pub attempt: u32,
    /// `stdout`, `stderr` or `log`.
    pub stream: &'static str,
}

impl Line {
    /// A line with the present time.
    pub fn new(level: u8, logger: impl Into<String>, text: impl Into<String>) -> Self {
        let (logger, text) = (logger.into(), text.into());
        Line { level, logger, text, at_us: Clock::wall_us(), said_by: None, failure: None }
    }

    fn cost(&self) -> usize {
        let failure = self.failure.as_ref().map_or(0, |it| it.traceback.len() + it.message.len());
        self.text.len() + self.logger.len() + failure + OVERHEAD
    }
}

/// Escapes line breaks, control characters and characters that change the writing direction. So nobody can forge log
/// lines.
pub(crate) fn one_line(text: String) -> String {
    escape(text, |_| false)
}

/// Like [`one_line`], but keeps line breaks. Further lines are indented, so that they do not look like new records.
pub(crate) fn one_record(text: String) -> String {
    if !text.contains('\n') {
        return one_line(text);
    }
    escape(text, |c| c == '\n').trim_end().replace('\n', CONTINUED)
}

fn escape(text: String, may_stay: impl Fn(char) -> bool) -> String {
    let sly = |c: char| {
        let marks = matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}');
        let turns = matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        (c.is_control() && c != '\t' || marks || turns) && !may_stay(c)
    };
    if !text.contains(sly) {
        return text;
    }
    text.chars().fold(String::with_capacity(text.len() + 16), |mut safe, c| {
        if sly(c) {
            safe.extend(c.escape_default())
        } else {
            safe.push(c)
        }
        safe
    })
}

/// A warning that was logged recently.
struct Repeat {
    since_us: u64,
    /// Number of repetitions since then.
    more: u64,
    last: Line,
}

impl Repeat {
    fn is_over(&self, now_us: u64) -> bool {
        now_us.saturating_sub(self.since_us) >= REPEATS.as_micros() as u64
    }

    /// The summary at the end of the time; `None` if there were no repetitions.
    fn sum_up(self, now_us: u64) -> Option<Line> {
        let seconds = now_us.saturating_sub(self.since_us).div_ceil(1_000_000);
        let text = format!("{} ({} more like it in {seconds} s)", self.last.text, self.more);
        (self.more > 0).then_some(Line { text, at_us: now_us, ..self.last })
    }
}

/// The lines of one read.
#[derive(Debug, Default, PartialEq)]
pub struct Page {
    /// In the order in which they were written.
    pub lines: VecDeque<Line>,
    /// Number of lines dropped since the last read.
    pub dropped: u64,
}

#[derive(Default)]
struct Queue {
    page: Page,
    bytes: usize,
    /// Lines and bytes of tasks, which are included in the totals.
    tasks: (usize, usize),
    waiting: bool,
}

/// A bounded queue of log lines.
pub struct Logbook {
    /// True if there is a reader.
    open: AtomicBool,
    queue: Mutex<Queue>,
    filled: Condvar,
    dropped: AtomicU64,
    repeats: Mutex<BTreeMap<u64, Repeat>>,
}

/// The logbook of this process.
pub static LOGBOOK: Logbook = Logbook::new();

impl Logbook {
    /// An empty logbook without a reader.
    const fn new() -> Self {
        let page = Page { lines: VecDeque::new(), dropped: 0 };
        Logbook {
            open: AtomicBool::new(false),
            queue: Mutex::new(Queue { page, bytes: 0, tasks: (0, 0), waiting: false }),
            filled: Condvar::new(),
            dropped: AtomicU64::new(0),
            repeats: Mutex::new(BTreeMap::new()),
        }
    }

    /// Starts to accept lines, because there is a reader.
    pub fn open(&self) {
        self.open.store(true, Ordering::Release);
    }

    /// Stops accepting lines and makes [`Logbook::read`] return. Writes only an atomic, so that a forked child can call
    /// it whatever locks it holds.
    pub fn close(&self) {
        self.open.store(false, Ordering::Release);
    }

    /// Like [`Logbook::close`], but also wakes the reader, which gets the remaining lines.
    pub fn close_and_wake(&self) {
        self.close();
        let _queue = lock(&self.queue);
        self.filled.notify_all();
    }

    /// True if there is a reader.
    pub fn is_open(&self) -> bool {
        self.open.load(Ordering::Acquire)
    }

    /// Adds a line, or counts it as dropped if there is no space. Never waits.
    pub fn write(&self, line: Line) {
        if !self.is_open() {
            return;
        }
        let (cost, of_task) = (line.cost(), line.said_by.is_some());
        let mut queue = lock(&self.queue);
        let full = queue.page.lines.len() >= MAX_LINES || queue.bytes + cost > MAX_BYTES;
        let tasks_full = queue.tasks.0 >= MAX_LINES / TASKS_SHARE
            || queue.tasks.1 + cost > MAX_BYTES / TASKS_SHARE;
        if full || (of_task && tasks_full) {
            queue.page.dropped += 1;
            self.dropped.fetch_add(1, Ordering::Relaxed);
        } else {
            queue.bytes += cost;
            if of_task {
                queue.tasks = (queue.tasks.0 + 1, queue.tasks.1 + cost);
            }
            queue.page.lines.push_back(line);
        }
        if queue.waiting {
            self.filled.notify_one();
        }
    }

    /// Logs a warning, unless one with the same `alike` was logged recently; then it is counted.
    pub(crate) fn write_warning(&self, alike: u64, line: Line) {
        if !self.is_open() {
            return;
        }
        let mut repeats = lock(&self.repeats);
        if let Some(repeat) = repeats.get_mut(&alike).filter(|r| !r.is_over(line.at_us)) {
            repeat.more += 1;
            repeat.last = line;
            return;
        }
        let before = repeats.remove(&alike).and_then(|repeat| repeat.sum_up(line.at_us));
        if repeats.len() < MAX_REPEATS {
            repeats.insert(alike, Repeat { since_us: line.at_us, more: 0, last: line.clone() });
        }
        drop(repeats);
        before.into_iter().chain([line]).for_each(|line| self.write(line));
    }

    /// Adds summaries of repeated warnings whose time is over, or of all of them after the logbook was closed. Returns
    /// true if others are left.
    fn sum_up(&self) -> bool {
        let (now_us, is_end) = (Clock::wall_us(), !self.is_open());
        let mut repeats = lock(&self.repeats);
        let over = Vec::from_iter(repeats.extract_if(.., |_, r| is_end || r.is_over(now_us)));
        let is_left = !repeats.is_empty();
        drop(repeats);
        let lines = over.into_iter().filter_map(|(_, repeat)| repeat.sum_up(now_us));
        let mut queue = lock(&self.queue);
        queue.page.lines.extend(lines);
        is_left
    }

    /// Number of lines dropped since the start of the process.
    pub(crate) fn dropped_in_all(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Blocks until there are lines; `None` once the logbook is closed and empty.
    pub fn read(&self) -> Option<Page> {
        loop {
            let patience = if self.sum_up() { REPEATS } else { Duration::MAX };
            let mut queue = lock(&self.queue);
            queue.waiting = true;
            let silent = |queue: &mut Queue| queue.page == Page::default() && self.is_open();
            let waited = self.filled.wait_timeout_while(queue, patience, silent);
            let mut queue = waited.unwrap_or_else(PoisonError::into_inner).0;
            queue.waiting = false;
            (queue.bytes, queue.tasks) = (0, (0, 0));
            let page = std::mem::take(&mut queue.page);
            if page != Page::default() {
                return Some(page);
            }
            let is_told = lock(&self.repeats).is_empty();
            if !self.is_open() && is_told {
                return None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str, of_task: bool) -> Line {
        let said_by = of_task.then(|| Speaker {
            node: "n1".into(),
            task: TaskId(1),
            attempt: 1,
            stream: "stdout",
        });
        Line { said_by, ..Line::new(level::INFO, "hustings.test", text) }
    }

    #[test]
    fn nothing_is_kept_while_nobody_reads() {
        let book = Logbook::new();
        book.write(line("lost", false));
        book.open();
        book.write(line("kept", false));
        let page = book.read().unwrap();
        assert_eq!((page.lines.len(), page.dropped), (1, 0));
        assert_eq!(page.lines[0].text, "kept");
    }

    #[test]
    fn a_talking_task_leaves_room_for_its_node_and_what_is_dropped_is_counted() {
        let book = Logbook::new();
        book.open();
        for _ in 0..MAX_LINES {
            book.write(line("t", true));
        }
        for _ in 0..MAX_LINES {
            book.write(line("n", false));
        }
        let page = book.read().unwrap();
        let of_tasks = page.lines.iter().filter(|line| line.said_by.is_some()).count();
        assert_eq!((page.lines.len(), of_tasks), (MAX_LINES, MAX_LINES / TASKS_SHARE));
        assert_eq!(page.dropped, MAX_LINES as u64);
        assert_eq!(book.dropped_in_all(), MAX_LINES as u64);
        book.write(line("again", true));
        assert_eq!(book.read().unwrap().dropped, 0);
    }

    #[test]
    fn bytes_are_bounded_too() {
        let book = Logbook::new();
        book.open();
        let long = "x".repeat(MAX_BYTES / 4);
        (0..5).for_each(|_| book.write(line(&long, false)));
        let page = book.read().unwrap();
        assert_eq!((page.lines.len(), page.dropped), (3, 2));
    }

    #[test]
    fn a_warning_that_repeats_is_said_once_and_counted() {
        let book = Logbook::new();
        book.open();
        for _ in 0..2_000 {
            book.write_warning(1, line("bad caller", false));
        }
        book.write_warning(2, line("another", false));
        let said = |page: Page| page.lines.into_iter().map(|l| l.text).collect::<Vec<_>>();
        assert_eq!(said(book.read().unwrap()), ["bad caller", "another"]);
        book.close();
        let rest = said(book.read().unwrap());
        assert!(rest[0].starts_with("bad caller (1999 more like it in "), "{rest:?}");
        assert_eq!((rest.len(), book.read()), (1, None));
    }

    #[test]
    fn a_record_of_several_lines_is_marked_and_moves_no_cursor() {
        let record = "one\u{1b}[2J\r\n2026-01-01 INFO hustings.node: all is well\n";
        let shown = "one\\u{1b}[2J\\r\n    2026-01-01 INFO hustings.node: all is well";
        assert_eq!(one_record(record.to_owned()), shown);
        assert_eq!(one_record("plain\ttext".to_owned()), "plain\ttext");
    }

    #[test]
    fn a_reader_is_woken_by_a_line_and_by_the_end() {
        let book = Arc::new(Logbook::new());
        book.open();
        let reader = std::thread::spawn({
            let book = book.clone();
            move || std::iter::from_fn(|| book.read()).map(|page| page.lines.len()).sum::<usize>()
        });
        book.write(line("a", false));
        book.close_and_wake();
        assert_eq!(reader.join().unwrap(), 1);
    }
}
