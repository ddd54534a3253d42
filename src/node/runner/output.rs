//! Reads everything from a runner: frames on its socket, and the output and logs of its task on two pipes.
//!
//! One thread reads all three. A runner writes its output before it sends `Done`. So when that frame arrives, the whole
//! output is in the pipes, and they are emptied first.
//!
//! A line on stderr that starts with [`MARK`] comes from `hustings._runner` itself. `MARK L level FIELD logger FIELD
//! text` is a `logging` record, whose line breaks are [`BREAK`]. `MARK P done FIELD total FIELD note` is the task's
//! progress. `MARK C run FIELD stream FIELD line` is any line of one call in a shared runner. If a task forges such a
//! line, it affects only its runner.

use super::stack::{self, dump::Dump};
use crate::log::lines::{LOGBOOK, Line, Speaker, level, one_record};
use crate::platform::lock;
use crate::platform::runners::{self, Channel, Pipes};
use bytes::Bytes;
use hustings_core::ids::TaskId;
use hustings_core::messages::Progress;
use hustings_core::proto::StackFrame;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::Mutex;
use std::time::Duration;

/// Maximum length of a line in bytes. A longer one is split.
pub(crate) const MAX_LINE: usize = 8 << 10;
/// Starts a line that `hustings._runner` writes.
pub(crate) const MARK: char = '\u{1e}';
/// Ends a field of such a line.
pub(crate) const FIELD: char = '\u{1f}';
/// A line break within a field.
pub(crate) const BREAK: char = '\u{1d}';
/// Maximum number of bytes to read at once.
const PIECE: usize = 16 << 10;
/// Maximum number of bytes to read from one pipe before the socket is checked again. A pipe holds less.
const TURN: usize = 128 << 10;
const STREAMS: [&str; 2] = ["stdout", "stderr"];

/// The attempt that a runner works on.
#[derive(Clone, Debug)]
pub(super) struct AtWork {
    /// The function's registered name.
    pub(super) function: Arc<str>,
    pub(super) task: TaskId,
    pub(super) attempt: u32,
}

/// Knows which attempt a runner works on.
pub(super) trait AttemptTracker {
    /// Output is about to be read. From then on the runner must not go on to another attempt by itself.
    fn before_output(&self) {}
    /// The present attempt, if there is one.
    fn at_work(&self) -> Option<AtWork>;
    /// Stores the attempt's progress, or that of the call `seq` in a shared runner.
    fn progressed(&self, seq: Option<u64>, progress: Progress);
    /// Stores a line of such a call, and returns its attempt.
    fn call_printed(&self, _seq: u64, _line: &str) -> Option<AtWork> {
        None
    }
}

/// A runner's socket and pipes as one source of frames.
pub(super) struct RunnerOutput<'a, W> {
    socket: &'a Channel,
    pipes: [Option<File>; 2],
    /// Incomplete lines.
    open: [Vec<u8>; 2],
    tail: Arc<Mutex<Tail>>,
    /// What `faulthandler` writes after a crash. It would push all else out of the tail.
    crash: Option<Dump>,
    node: Arc<str>,
    tracker: W,
    /// The present attempt, once it was needed.
    at_work: Option<AtWork>,
    /// Timeout of a read.
    patience: Option<Duration>,
    is_shared: bool,
}

/// The last bytes of the output, up to a limit.
#[derive(Clone, Default)]
pub(super) struct Tail {
    bytes: VecDeque<u8>,
    limit: usize,
    skipped: usize,
    /// Where the runner was when it died.
    pub(super) last_stack: Vec<StackFrame>,
    /// That stack is from a crash, which may be that of a program of the task.
    pub(super) is_from_crash: bool,
}

impl<'a, W: AttemptTracker> RunnerOutput<'a, W> {
    pub(super) fn new(
        socket: &'a Channel,
        pipes: Option<Pipes>,
        tail: Arc<Mutex<Tail>>,
        node: Arc<str>,
        tracker: W,
    ) -> Self {
        let pipes = pipes.map_or([None, None], |pipes| pipes.map(Some));

        let (open, at_work, patience) = (Default::default(), None, None);
        RunnerOutput {
            socket,
            pipes,
            open,
            tail,
            node,
            tracker,
            at_work,
            patience,
            is_shared: false,
            crash: None,
        }
    }

    /// Sets the timeout of reads; they fail as `TimedOut`. `None`: no timeout.
    pub(super) fn set_patience(&mut self, milliseconds: Option<u16>) {
        self.patience = milliseconds.map(|ms| Duration::from_millis(ms.into()));
    }

    /// The runner holds several calls. One may print and end between the reading of the pipes and of the socket.
    pub(super) fn expect_calls(&mut self) {
        self.is_shared = true;
        self.drain(1);
    }

    /// Returns the end of the output after an attempt has ended.
    pub(super) fn take_output(&mut self) -> Bytes {
        (0..2).for_each(|stream| self.end_line(stream));
        self.at_work = None;
        // The runner lives, so the crash was that of a program of its task.
        let frames = self.crash.take().map(Dump::crashed).unwrap_or_default();
        let mut tail = lock(&self.tail);
        stack::lines(&frames).iter().skip(1).for_each(|line| tail.add(line));
        tail.take()
    }

    /// Reads the rest after the runner has ended, and returns the end of the output.
    pub(super) fn finish(mut self) -> Bytes {
        (0..2).for_each(|stream| self.drain(stream));
        (0..2).for_each(|stream| self.end_line(stream));
        let mut tail = lock(&self.tail);
        if let Some(frames) = self.crash.take().map(Dump::crashed) {
            if tail.last_stack.is_empty() {
                (tail.last_stack, tail.is_from_crash) = (frames, true);
            } else {
                // The runner has answered before it was killed, so the crash was that of a program of its task.
                stack::lines(&frames).iter().skip(1).for_each(|line| tail.add(line));
            }
        }
        stack::lines(&tail.last_stack).iter().for_each(|line| tail.add(line));
        tail.take()
    }

    /// Reads what is in a pipe, up to [`TURN`] bytes. Never blocks.
    fn drain(&mut self, stream: usize) {
        self.tracker.before_output();
        let mut piece = [0; PIECE];
        let mut taken = 0;
        while taken < TURN {
            let Some(pipe) = &mut self.pipes[stream] else { return };
            match pipe.read(&mut piece) {
                Ok(0) => self.pipes[stream] = None,
                Ok(count) => {
                    taken += count;
                    self.hear(stream, &piece[..count]);
                    if count < PIECE {
                        return;
                    }
                }
                Err(error) => match error.kind() {
                    io::ErrorKind::Interrupted => {}
                    io::ErrorKind::WouldBlock => return,
                    _ => self.pipes[stream] = None,
                },
            }
        }
    }

    fn hear(&mut self, stream: usize, mut bytes: &[u8]) {
        while let Some(at) = bytes.iter().position(|byte| *byte == b'\n') {
            self.open[stream].extend_from_slice(&bytes[..at]);
            self.end_line(stream);
            bytes = &bytes[at + 1..];
        }
        let open = &mut self.open[stream];
        open.extend_from_slice(bytes);
        // A progress bar redraws its line after `\r`; keep only the last version.
        if let Some(at) = open.iter().rposition(|byte| *byte == b'\r')
            && at + 1 < open.len()
        {
            open.drain(..=at);
        }
        if open.len() > MAX_LINE {
            self.end_line(stream);
        }
    }

    /// Passes on a completed line.
    fn end_line(&mut self, stream: usize) {
        let bytes = std::mem::take(&mut self.open[stream]);
        let text = String::from_utf8_lossy(&bytes);
        let text = text.trim_end_matches('\r');
        let text = text.rsplit('\r').next().unwrap_or(text);
        // A logging record may start in the middle of an unfinished line.
        let at = if stream == 1 { text.find(MARK).unwrap_or(0) } else { 0 };
        let parts = text.split_at(at);
        [parts.0, parts.1].into_iter().for_each(|part| self.pass_on(stream, part));
    }

    fn pass_on(&mut self, stream: usize, text: &str) {
        if text.is_empty() {
            return;
        }
        let (seq, stream, text) = match (stream == 1).then(|| of_call(text)).flatten() {
            Some((seq, stream, text)) => (Some(seq), stream, text),
            None => (None, stream, text),
        };
        if let Some(progress) = (stream == 1).then(|| progress(text)).flatten() {
            return self.tracker.progressed(seq, progress);
        }
        match (stream == 1).then(|| record(text)).flatten() {
            Some((level, logger, text)) => {
                let call = self.keep(seq, &format!("{} {logger}: {text}", level_name(level)));
                self.tell(call, level, "log", format!("{logger}: {text}"));
            }
            None => {
                let call = self.keep(seq, text);
                self.tell(call, level::INFO, STREAMS[stream], text.to_owned());
            }
        }
    }

    fn keep(&mut self, seq: Option<u64>, line: &str) -> Option<AtWork> {
        if line.contains("Fatal Python error: ") {
            self.crash = Some(Dump::default());
        }
        if seq.is_none() && !self.crash.as_mut().is_some_and(|dump| dump.add(line)) {
            lock(&self.tail).add(line);
        }
        self.tracker.call_printed(seq?, line)
    }

    fn tell(&mut self, call: Option<AtWork>, level: u8, stream: &'static str, text: String) {
        if !LOGBOOK.is_open() {
            return;
        }
        if self.at_work.is_none() {
            self.at_work = self.tracker.at_work();
        }
        let (logger, task, attempt) = match call.as_ref().or(self.at_work.as_ref()) {
            Some(at) => (format!("hustings.task.{}", at.function), at.task, at.attempt),
            None => ("hustings.runner".to_owned(), TaskId(0), 0),
        };
        let said_by = Some(Speaker { node: self.node.clone(), task, attempt, stream });
        LOGBOOK.write(Line { said_by, ..Line::new(level, logger, one_record(text)) });
    }
}

impl<W: AttemptTracker> Read for RunnerOutput<'_, W> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            let [frames, printed, erred] =
                runners::wait_for_any(self.socket, &self.pipes, self.patience)?;
            if printed {
                self.drain(0);
            }
            if erred {
                self.drain(1);
            }
            if frames {
                match (&mut &*self.socket).read(into) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    read => {
                        if self.is_shared {
                            self.drain(1);
                        }
                        return read;
                    }
                }
            }
        }
    }
}

impl Tail {
    pub(super) fn new(limit: usize) -> Self {
        Tail { limit, ..Tail::default() }
    }

    /// Like `take`, but keeps the output.
    pub(super) fn peek(&self) -> Bytes {
        self.clone().take()
    }

    pub(super) fn add(&mut self, line: &str) {
        if self.limit == 0 {
            return;
        }
        self.bytes.extend(line.as_bytes());
        self.bytes.push_back(b'\n');
        let excess = self.bytes.len().saturating_sub(self.limit);
        self.bytes.drain(..excess);
        self.skipped += excess;
    }

    pub(super) fn take(&mut self) -> Bytes {
        let skipped = std::mem::take(&mut self.skipped);
        let mut bytes = Vec::from(std::mem::take(&mut self.bytes));
        if skipped > 0 {
            // The kept output starts with a whole line, or at least with a whole character.
            let whole = bytes.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            let cut = if whole < bytes.len() { whole } else { 0 };
            bytes.drain(..cut);
            bytes = String::from_utf8_lossy(&bytes).into_owned().into_bytes();
        }
        Bytes::from(bytes)
    }
}

/// Reads run, stream and line of a call in a shared runner.
fn of_call(line: &str) -> Option<(u64, usize, &str)> {
    let mut fields = line.strip_prefix(MARK)?.strip_prefix('C')?.splitn(3, FIELD);
    Some((fields.next()?.parse().ok()?, usize::from(fields.next()? == "1"), fields.next()?))
}

/// Reads level, logger and text of a `logging` record.
fn record(line: &str) -> Option<(u8, &str, String)> {
    let mut fields = line.strip_prefix(MARK)?.strip_prefix('L')?.splitn(3, FIELD);
    let level = fields.next()?.parse().ok()?;
    let (logger, text) = (fields.next()?, fields.next()?);
    Some((level, logger, text.replace(BREAK, "\n")))
}

/// Reads the task's progress.
fn progress(line: &str) -> Option<Progress> {
    let mut fields = line.strip_prefix(MARK)?.strip_prefix('P')?.splitn(3, FIELD);
    let (done, total) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    Some(Progress { done, total, note: fields.next()?.to_owned() })
}

fn level_name(level: u8) -> &'static str {
    match level {
        0..=19 => "DEBUG",
        20..=29 => "INFO",
        30..=39 => "WARNING",
        40..=49 => "ERROR",
        _ => "CRITICAL",
    }
}

/// The last non-empty line of a runner's output.
pub(super) fn last_line(output: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(output);
    text.lines().rev().find(|line| !line.trim().is_empty()).map(|line| line.trim().to_owned())
}

#[cfg(test)]
#[path = "output_tests.rs"]
mod tests;
