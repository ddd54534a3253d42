//! Takes stacks inside of a process that runs tasks.

use super::dump::Dump;
use crate::platform::lock;
use crate::platform::stacks::Dumper;
use hustings_core::proto::{RunnerStack, StackFrame, ThreadStack};
use std::io::{BufRead, BufReader};
use std::sync::Mutex;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::Builder;
use std::time::Duration;

/// Python code releases the interpreter's lock within 5 ms.
const LOCK_WAIT: Duration = Duration::from_millis(200);
const MAX_THREADS: usize = 32;
/// Bytes of a line of source.
const MAX_SOURCE: usize = 300;

pub struct Sampler {
    dumper: Option<Dumper>,
    /// The answer of a thread that did not get the interpreter's lock in time.
    late: Mutex<Option<Receiver<Option<Vec<ThreadStack>>>>>,
}

impl Sampler {
    pub fn new(dumper: Option<Dumper>) -> Self {
        Sampler { dumper, late: Mutex::default() }
    }

    /// `ask` takes the interpreter's lock. `thread` is the interpreter's id of the thread that runs the task.
    pub fn take(
        &self,
        thread: u64,
        ask: impl FnOnce() -> Option<Vec<ThreadStack>> + Send + 'static,
    ) -> Option<RunnerStack> {
        let mut late = lock(&self.late);
        let mut answer = None;
        if late
            .as_ref()
            .is_none_or(|it| it.recv_timeout(LOCK_WAIT) != Err(RecvTimeoutError::Timeout))
        {
            let (sender, receiver) = mpsc::channel();
            Builder::new().spawn(move || drop(sender.send(ask()))).ok()?;
            answer = receiver.recv_timeout(LOCK_WAIT).ok();
            *late = answer.is_none().then_some(receiver);
        }
        let is_locked = answer.is_none();
        let mut threads = answer.unwrap_or_else(|| self.dump(thread))?;
        threads.truncate(MAX_THREADS);
        for thread in &mut threads {
            super::trim(&mut thread.frames);
            for frame in &mut thread.frames {
                if is_locked {
                    frame.source = read_source(frame).unwrap_or_default();
                }
                frame.source.truncate(frame.source.floor_char_boundary(MAX_SOURCE));
            }
        }
        Some(RunnerStack { threads, is_locked })
    }

    fn dump(&self, thread: u64) -> Option<Vec<ThreadStack>> {
        let mut dump = Dump::default();
        for line in self.dumper.as_ref()?.dump().lines() {
            dump.add(line);
        }
        dump.threads.retain(|(_, frames)| frames.iter().any(|it| !it.file.contains("/hustings/_")));
        dump.threads.sort_by_key(|(id, _)| *id != thread);
        dump.threads.first().filter(|(id, _)| *id == thread)?;
        let named = |(id, frames)| ThreadStack { name: format!("thread {id:#x}"), frames };
        Some(dump.threads.into_iter().map(named).collect())
    }
}

fn read_source(frame: &StackFrame) -> Option<String> {
    std::fs::metadata(&frame.file).ok().filter(|it| it.is_file())?;
    let mut lines = BufReader::new(std::fs::File::open(&frame.file).ok()?).lines();
    Some(lines.nth(frame.line.checked_sub(1)? as usize)?.ok()?.trim().to_owned())
}
