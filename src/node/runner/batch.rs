//! Memory that a runner shares with its node, for batches of short attempts. The runner goes from one attempt to the
//! next without a message, so neither process wakes the other.
//!
//! ```text
//!   present   the number of the run that the runner works on; 0: the batch is closed
//!   runs      Run frames that follow the run which came over the socket       written by the node
//!   results   Marked and Done frames of all runs before the present one       written by the runner
//! ```
//!
//! The runner stores its result and then moves `present` on. The node may close the batch at any time. Both are one
//! atomic step, so the node knows exactly which runs have ended, which one goes on, and which will never start, also if
//! the runner is frozen or dead. The result of the run that goes on comes over the socket, as without a batch.

use super::frame::{self, Frame, RunResult};
use super::reader::report;
use crate::platform::runners::has_unread;
use crate::platform::shared_memory;
use hustings_core::task::{Reads, Report};
use memmap2::{MmapOptions, MmapRaw};
use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

/// Maximum number of bytes of the runs in a batch, and of their results.
pub(super) const CAPACITY: usize = 128 << 10;
/// Bytes of the length that precedes each frame. The length 0 follows the last run.
const LENGTH: usize = 4;
// Where the parts begin, and where the last one ends.
const RUNS: usize = size_of::<AtomicU64>();
const RESULTS: usize = RUNS + CAPACITY + LENGTH;
const SIZE: usize = RESULTS + CAPACITY;
const CLOSED: u64 = 0;
const LABEL: &str = "hustings-batch";

/// The node's end of the memory.
pub(super) struct NodeEnd(Memory);

impl NodeEnd {
    /// Maps the memory that the runner `process` has open. `None`: the system does not allow it, or it is something
    /// else.
    pub(super) fn map(process: u32, descriptor: u64) -> Option<Self> {
        let file = shared_memory::open_writable(process, descriptor, LABEL, SIZE as u64)?;
        Memory::map(&file).ok().map(NodeEnd)
    }

    /// Lets `runs`, at most [`CAPACITY`] bytes, follow the run `first`, which the runner must not have received yet.
    pub(super) fn open(&self, first: u64, runs: &[u8]) {
        self.0.write(RUNS, runs);
        self.0.write(RUNS + runs.len(), &[0; LENGTH]);
        self.0.present().store(first, Ordering::Release);
    }

    /// Lets the runner start no further run. Returns the number of the last one that it started.
    pub(super) fn close(&self) -> u64 {
        self.0.present().swap(CLOSED, Ordering::AcqRel)
    }

    /// Reads the result of the run `seq`, which begins at `offset`, and moves `offset` behind it.
    pub(super) fn result(
        &self,
        seq: u64,
        offset: &mut usize,
        body: &mut Vec<u8>,
    ) -> Option<Report> {
        let mut marked = None;
        loop {
            *offset += self.0.read_frame(RESULTS + *offset, body)?;
            match (frame::decode(body).ok()?, marked) {
                (Frame::Marked { marks, reads, .. }, None) => {
                    marked = Some((marks, Reads::copy_of(reads)));
                }
                (Frame::Done { seq: of, result }, marked) if of == seq => {
                    let (marks, reads) = marked.unwrap_or_default();
                    return Some(report(&result).marked(marks).with_reads(reads));
                }
                _ => return None,
            }
        }
    }
}

/// The runner's end of the memory.
pub struct RunnerEnd {
    memory: Memory,
    /// Stays open for the node to find it.
    _file: File,
    descriptor: u64,
    /// The pipes to the node. A task may point descriptors 1 and 2 elsewhere.
    output: [File; 2],
    /// The last run that was taken from the memory, and the bytes of runs and of results up to it.
    position: (u64, usize, usize),
    result: Vec<u8>,
}

impl RunnerEnd {
    /// Creates the memory for a runner that prints to `output`. The node learns of it by [`RunnerEnd::announcement`].
    pub fn new(output: [File; 2]) -> io::Result<Self> {
        let (file, descriptor) = shared_memory::create_writable(LABEL, SIZE as u64)?;
        let (memory, (position, result)) = (Memory::map(&file)?, Default::default());
        Ok(RunnerEnd { memory, _file: file, descriptor, output, position, result })
    }

    pub fn announcement(&self) -> Frame<'static> {
        Frame::CanBatch { descriptor: self.descriptor }
    }

    /// Stores the result of the run `seq` and takes the next run: the body of its frame. `None`: there is no next run,
    /// and the result must be sent over the socket.
    pub fn advance(
        &mut self,
        seq: u64,
        marked: Option<&Frame<'_>>,
        result: RunResult<'_>,
    ) -> Option<Vec<u8>> {
        let present = self.memory.present();
        if present.load(Ordering::Acquire) != seq {
            return None;
        }
        let (_, runs, results) = if self.position.0 == seq { self.position } else { (seq, 0, 0) };
        let mut body = Vec::new();
        let length = self.memory.read_frame(RUNS + runs, &mut body)?;
        let Ok(Frame::Run(next)) = frame::decode(&body) else { return None };
        // Output belongs to the present run. The node closes the batch before it reads any, so either the output is
        // seen here or `present` cannot be moved.
        if self.output.iter().any(has_unread) {
            return None;
        }
        self.result.clear();
        for part in marked.into_iter().chain([&Frame::Done { seq, result }]) {
            let room = (CAPACITY - results).checked_sub(self.result.len() + LENGTH)?;
            if frame::encode(part, room, &mut self.result).is_err() {
                self.result = Vec::new();
                return None;
            }
        }
        self.memory.write(RESULTS + results, &self.result);
        present.compare_exchange(seq, next.seq, Ordering::AcqRel, Ordering::Acquire).ok()?;
        self.position = (next.seq, runs + length, results + self.result.len());
        Some(body)
    }
}

/// A mapping of [`SIZE`] bytes. The other process can write to it, so bytes are copied before they are looked at.
struct Memory(MmapRaw);

impl Memory {
    fn map(file: &File) -> io::Result<Self> {
        MmapOptions::new().len(SIZE).map_raw(file).map(Memory)
    }

    fn present(&self) -> &AtomicU64 {
        // SAFETY: a mapping is aligned to a page, and both processes use these bytes only atomically.
        unsafe { AtomicU64::from_ptr(self.0.as_mut_ptr().cast()) }
    }

    fn write(&self, at: usize, bytes: &[u8]) {
        assert!(at + bytes.len() <= SIZE);
        // SAFETY: the range lies within the mapping, to which no slice refers.
        unsafe {
            self.0.as_mut_ptr().add(at).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len())
        };
    }

    fn read(&self, at: usize, into: &mut [u8]) -> Option<()> {
        // SAFETY: as in `write`.
        (at + into.len() <= SIZE).then(|| unsafe {
            self.0.as_mut_ptr().add(at).copy_to_nonoverlapping(into.as_mut_ptr(), into.len())
        })
    }

    /// Copies the body of the frame at `at`. Returns the bytes of the whole frame.
    fn read_frame(&self, at: usize, body: &mut Vec<u8>) -> Option<usize> {
        let mut length = [0; LENGTH];
        self.read(at, &mut length)?;
        let length =
            Some(u32::from_le_bytes(length) as usize).filter(|length| *length <= CAPACITY)?;
        body.resize(length, 0);
        self.read(at + LENGTH, body).map(|()| LENGTH + length)
    }
}
