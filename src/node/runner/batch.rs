//! Memory that a runner shares with its node, for batches of short attempts. The runner goes from one attempt to the
//! next without a message, so neither process wakes the other.
//!
//! ```text
//!   present   the number of the run that the runner works on; 0: the batch is closed
//!   runs      Run frames that follow the run which came over the socket       written by the node
//!   results   Done frames of all runs before the present one                  written by the runner
//! ```
//!
//! The runner stores its result and then moves `present` on. The node may close the batch at any time. Both are one
//! atomic step, so the node knows exactly which runs have ended, which one goes on, and which will never start, also if
//! the runner is frozen or dead. The result of the run that goes on comes over the socket, as without a batch.

use super::frame::{self, Frame, RunResult};
use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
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
const NAME: &CStr = c"hustings-batch";

/// The node's end of the memory.
pub(super) struct NodeEnd(Memory);

impl NodeEnd {
    /// Maps the memory that the runner `process` has open. `None`: the system does not allow it, or it is something
    /// else.
    pub(super) fn map(process: u32, descriptor: u64) -> Option<Self> {
        let place = format!("/proc/{process}/fd/{descriptor}");
        let expected = format!("/memfd:{} (deleted)", NAME.to_str().ok()?);
        std::fs::read_link(&place).ok().filter(|link| link.as_os_str() == expected.as_str())?;
        let file = File::options().read(true).write(true).open(place).ok()?;
        // SAFETY: a plain system call on an owned descriptor.
        let seals = unsafe { libc::fcntl(file.as_raw_fd(), libc::F_GET_SEALS) };
        let stays = seals > 0 && seals & libc::F_SEAL_SHRINK != 0;
        let is_whole = stays && file.metadata().ok()?.len() == SIZE as u64;
        is_whole.then(|| Memory::map(&file).ok().map(NodeEnd)).flatten()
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

    /// Reads the result that begins at `offset`, and moves `offset` behind it.
    pub(super) fn result<'b>(
        &self,
        offset: &mut usize,
        body: &'b mut Vec<u8>,
    ) -> Option<Frame<'b>> {
        *offset += self.0.read_frame(RESULTS + *offset, body)?;
        frame::decode(body).ok()
    }
}

/// The runner's end of the memory.
pub struct RunnerEnd {
    memory: Memory,
    file: File,
    /// The pipes to the node. A task may point descriptors 1 and 2 elsewhere.
    output: [OwnedFd; 2],
    /// The last run that was taken from the memory, and the bytes of runs and of results up to it.
    position: (u64, usize, usize),
    result: Vec<u8>,
}

impl RunnerEnd {
    /// Creates the memory for a runner that prints to `output`. The node learns of it by [`RunnerEnd::announcement`].
    pub fn new(output: [&dyn AsFd; 2]) -> io::Result<Self> {
        let flags = libc::MFD_CLOEXEC | libc::MFD_ALLOW_SEALING;
        // SAFETY: a plain system call; only `file` owns the new descriptor.
        let file = unsafe {
            match libc::memfd_create(NAME.as_ptr(), flags) {
                -1 => return Err(io::Error::last_os_error()),
                descriptor => File::from_raw_fd(descriptor),
            }
        };
        file.set_len(SIZE as u64)?;
        // SAFETY: a plain system call on an owned descriptor. If it fails, the node refuses the memory.
        unsafe { libc::fcntl(file.as_raw_fd(), libc::F_ADD_SEALS, libc::F_SEAL_SHRINK) };
        let [printed, erred] = output.map(|pipe| pipe.as_fd().try_clone_to_owned());
        let output = [printed?, erred?];
        let (position, result) = Default::default();
        Ok(RunnerEnd { memory: Memory::map(&file)?, file, output, position, result })
    }

    pub fn announcement(&self) -> Frame<'static> {
        Frame::CanBatch { descriptor: self.file.as_raw_fd().unsigned_abs().into() }
    }

    /// Stores the result of the run `seq` and takes the next run: the body of its frame. `None`: there is no next run,
    /// and the result must be sent over the socket.
    pub fn advance(&mut self, seq: u64, result: RunResult<'_>) -> Option<Vec<u8>> {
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
        let room = (CAPACITY - results).checked_sub(LENGTH)?;
        if frame::encode(&Frame::Done { seq, result }, room, &mut self.result).is_err() {
            self.result = Vec::new();
            return None;
        }
        self.memory.write(RESULTS + results, &self.result);
        present.compare_exchange(seq, next.seq, Ordering::AcqRel, Ordering::Acquire).ok()?;
        self.position = (next.seq, runs + length, results + self.result.len());
        Some(body)
    }
}

/// True if a pipe holds bytes. Other files, such as `/dev/null`, have no reader that could confuse them.
fn has_unread(pipe: &OwnedFd) -> bool {
    let mut count: libc::c_int = 0;
    // SAFETY: a plain system call that writes only into `count`.
    unsafe { libc::ioctl(pipe.as_raw_fd(), libc::FIONREAD, &raw mut count) };
    count > 0
}

/// A mapping of [`SIZE`] bytes. The other process can write to it, so bytes are copied before they are looked at.
struct Memory(*mut u8);

// SAFETY: the mapping belongs to the process, not to a thread.
unsafe impl Send for Memory {}

impl Memory {
    fn map(file: &File) -> io::Result<Self> {
        let (protection, descriptor) = (libc::PROT_READ | libc::PROT_WRITE, file.as_raw_fd());
        // SAFETY: a new mapping of a file that cannot shrink; it lives as long as this value.
        match unsafe {
            libc::mmap(std::ptr::null_mut(), SIZE, protection, libc::MAP_SHARED, descriptor, 0)
        } {
            libc::MAP_FAILED => Err(io::Error::last_os_error()),
            start => Ok(Memory(start.cast())),
        }
    }

    fn present(&self) -> &AtomicU64 {
        // SAFETY: a mapping is aligned to a page, and both processes use these bytes only atomically.
        unsafe { AtomicU64::from_ptr(self.0.cast()) }
    }

    fn write(&self, at: usize, bytes: &[u8]) {
        assert!(at + bytes.len() <= SIZE);
        // SAFETY: the range lies within the mapping, to which no slice refers.
        unsafe { self.0.add(at).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
    }

    fn read(&self, at: usize, into: &mut [u8]) -> Option<()> {
        // SAFETY: as in `write`.
        (at + into.len() <= SIZE).then(|| unsafe {
            self.0.add(at).copy_to_nonoverlapping(into.as_mut_ptr(), into.len())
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

impl Drop for Memory {
    fn drop(&mut self) {
        // SAFETY: it was mapped with this size, and there are no references left.
        unsafe { libc::munmap(self.0.cast(), SIZE) };
    }
}
