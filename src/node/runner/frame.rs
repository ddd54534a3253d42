//! The frames between a node and its runners. Both ends use this codec.
//!
//! ```text
//!   u32 length of the rest (little endian) | a `Frame` in the format of postcard
//!
//!   runner ── Ready ──▶ node            once, after its interpreter has started
//!   runner ── CanBatch ──▶ node         once; Run and Done may then also lie in shared memory, see `batch.rs`
//!   node ── Load, Run ──▶ runner        Load only if the runner does not have the function yet
//!   runner ── Want ──▶ node             for each large value of the run
//!   node ── Place, or Pieces ──▶ runner the answer: where the value is in shared memory, or its content
//!   runner ── Loading ──▶ node          before and after it loads a function, if the run has a timeout
//!   runner ── Started ──▶ node          when it calls the function, if the run has a rate limit
//!   runner ── Done ──▶ node             exactly one for each Run
//!   runner ── Placed ──▶ node           instead of Done: the value is in shared memory
//!   node ── Fetched ──▶ runner          the answer; if the node could not read it there, Pieces follow
//!
//!   runner ── Waiting, Item ──▶ node    from a generator: it waits for its reader; it yielded an item
//!   node ── Taken ──▶ runner            whenever the reader has received more items
//!
//!   runner ── Beat, Paused ──▶ node     from a shared runner, which gets further Runs while others go on
//!   node ── Interrupt ──▶ runner        ends one of them
//!   runner ── Spent ──▶ node            an attempt that is over goes on, so the runner must end
//! ```

use hustings_core::ids::{BlobRef, FunctionHash};
use hustings_core::proto::{self as pb, Message};
use hustings_core::state::command::{Codec, FunctionSource};
use hustings_core::task::{Assignment, LastTask, Marks, Retry};
use serde::{Deserialize, Serialize, Serializer};
use std::io;

/// The protocol version. A runner with another version is refused.
pub const PROTOCOL: u16 = 19;
/// Maximum number and bytes of functions in a runner's cache. At either limit, node and runner both clear the whole
/// cache.
pub(crate) const CACHED_FUNCTIONS: usize = 1024;
const CACHED_BYTES: usize = 256 << 20;
/// Maximum size of a frame without its payload: fixed fields, names, an exception's message and traceback.
pub const SLACK: usize = 128 << 10;
/// The longest payload in a frame from a runner: the highest `limits.stream_bytes`.
const MAX_ITEM: usize = 16 << 20;
/// Maximum size of a pickled function in the log.
pub(crate) const MAX_FUNCTION: usize = 2 << 20;

/// The size of a runner's function cache, counted by both ends.
#[derive(Debug, Default)]
pub struct Kept {
    functions: usize,
    bytes: usize,
}

impl Kept {
    /// Adds a function of `bytes` bytes. Returns true if all earlier functions must be dropped first.
    pub fn add(&mut self, bytes: usize) -> bool {
        let forget = self.functions >= CACHED_FUNCTIONS
            || (self.functions > 0 && self.bytes.saturating_add(bytes) > CACHED_BYTES);
        if forget {
            *self = Kept::default();
        }
        self.functions += 1;
        self.bytes = self.bytes.saturating_add(bytes);
        forget
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Frame<'a> {
    /// The event loop of a shared runner is not blocked.
    Beat,
    /// The runner has started.
    Ready {
        /// The runner's [`PROTOCOL`].
        /// The bytes of this frame never change, so that a node can name the version of any runner.
        #[serde(with = "postcard::fixint::le")]
        protocol: u16,
    },
    /// The runner has memory for batches. Sent after `Ready`, which versions with other protocols must understand.
    CanBatch {
        /// Its file descriptor in the runner.
        descriptor: u64,
    },
    /// A function that the next runs refer to.
    Load(Load<'a>),
    Run(Run<'a>),
    /// The runner needs a large value of its run.
    Want {
        /// The number of the run.
        seq: u64,
        /// The position among the blobs of the task.
        index: u64,
        /// The runner cannot map the value.
        in_pieces: bool,
    },
    /// Where the wanted value can be mapped until the runner's next frame; empty: nowhere.
    Place {
        place: &'a str,
    },
    /// The next bytes of a value that cannot be shared.
    Piece {
        #[serde(serialize_with = "at_once")]
        body: &'a [u8],
    },
    /// The runner loads the function first. Loading does not count towards the timeout or the duration. Without a
    /// timeout, only its end is reported.
    Loading {
        /// The number of the run.
        seq: u64,
        /// The function is loaded; the time of the run starts now.
        is_over: bool,
    },
    /// The runner calls the function of the attempt with this fencing token.
    Started {
        token: u64,
    },
    /// A run ended.
    Done {
        /// The number of the run.
        seq: u64,
        result: RunResult<'a>,
    },
    /// The function returned a large value.
    Placed {
        /// The number of the run.
        seq: u64,
        codec: Codec,
        blob: BlobRef,
        /// Where the node can open the [`Region`](crate::content::region::Region) until it has answered.
        place: &'a str,
    },
    /// The node needs that memory no more.
    Fetched {
        /// The number of the run.
        seq: u64,
        /// True if the value must be sent.
        wants_pieces: bool,
    },
    /// The result of this run, which follows, has these marks, and was computed from these files and variables.
    Marked {
        seq: u64,
        marks: Marks,
        #[serde(serialize_with = "at_once")]
        reads: &'a [u8],
    },
    /// A call in a shared runner waits for other tasks, or goes on.
    Paused {
        seq: u64,
        paused: bool,
    },
    /// Ends a call in a shared runner.
    Interrupt {
        seq: u64,
        /// It may not wait, since `limits.waiting_parents` is reached. Otherwise it is cancelled.
        may_not_wait: bool,
    },
    /// The runner takes no more runs.
    Spent {
        /// The results that follow count only once the runner is dead.
        must_die: bool,
    },
    /// A generator waits for its reader to take items, or to connect.
    Waiting {
        /// The number of the run.
        seq: u64,
        /// The last `next` that the runner received.
        next: u64,
    },
    /// An item that a run yielded.
    Item {
        /// The number of the run.
        seq: u64,
        /// Counted from 0.
        index: u64,
        /// Encoded like the arguments of the run.
        #[serde(serialize_with = "at_once")]
        body: &'a [u8],
    },
    /// The reader has received all items before `next`.
    Taken {
        /// The number of the run.
        seq: u64,
        /// The index of the first item that the reader lacks.
        next: u64,
        /// The [`crate::content::naming::link`] of all earlier items.
        chain: u128,
    },
}

/// A function, by reference or by value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load<'a> {
    /// Runs refer to the function by this hash.
    pub hash: FunctionHash,
    /// The registered name.
    pub name: &'a str,
    pub source: Source<'a>,
}

/// A borrowed [`FunctionSource`] with its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source<'a> {
    /// `module:qualname`.
    Reference(&'a str),
    /// A cloudpickled callable.
    Pickled(#[serde(serialize_with = "at_once")] &'a [u8]),
}

impl Source<'_> {
    /// Size in bytes.
    pub fn size(&self) -> usize {
        match self {
            Source::Reference(text) => text.len(),
            Source::Pickled(body) => body.len(),
        }
    }
}

impl<'a> From<&'a FunctionSource> for Source<'a> {
    fn from(source: &'a FunctionSource) -> Self {
        match source {
            FunctionSource::Reference(text) => Source::Reference(text),
            FunctionSource::Pickled(blob) => Source::Pickled(blob),
            // Stored functions are fetched before. If the content is missing, the runner reports that.
            FunctionSource::Stored(_) => Source::Pickled(&[]),
        }
    }
}

/// One attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run<'a> {
    /// The number of the run, unique in this runner.
    pub seq: u64,
    /// The function, which was loaded before.
    pub hash: FunctionHash,
    /// The attempt and its task without the arguments, as an `Assignment` of `proto/`.
    #[serde(serialize_with = "at_once")]
    pub assignment: &'a [u8],
    /// The arguments, unless they are a blob.
    #[serde(serialize_with = "at_once")]
    pub payload: &'a [u8],
    /// The GPUs of the attempt, separated by commas.
    pub gpus: &'a str,
}

impl Run<'_> {
    /// Decodes the attempt, without its arguments.
    pub fn assignment(&self, last: &mut LastTask) -> Result<Assignment, FrameError> {
        let told = pb::Assignment::decode(self.assignment).map_err(|error| error.to_string());
        let told = told.and_then(|told| Assignment::from_proto(told, last));
        told.map_err(|_| FrameError::Invalid { field: "assignment" })
    }
}

/// The result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunResult<'a> {
    /// The function returned.
    Value {
        /// The encoding of `body`.
        codec: Codec,
        #[serde(serialize_with = "at_once")]
        body: &'a [u8],
    },
    /// The function raised an exception.
    Failure {
        /// `module.QualName` of the exception's class.
        type_name: &'a str,
        message: &'a str,
        traceback: &'a str,
        /// The pickled exception, or empty.
        #[serde(serialize_with = "at_once")]
        pickled: &'a [u8],
        /// False if the function could not be loaded, so nothing of it ran.
        loaded: bool,
        /// Whether the task is tried again.
        retry: Retry,
        /// The arguments could not be bound or built.
        is_refusal: bool,
    },
}

/// Why bytes are not a valid frame, or a frame cannot be sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// Longer than the receiver accepts.
    #[error("a frame of {length} bytes is over the limit of {limit}")]
    TooLong {
        length: usize,
        /// The receiver's maximum.
        limit: usize,
    },
    /// Ends inside a field.
    #[error("a frame ends inside its {field}")]
    Truncated { field: &'static str },
    /// Has bytes after the last field.
    #[error("a frame has {count} bytes too many")]
    Trailing { count: usize },
    /// Has a field with an invalid value.
    #[error("a frame's {field} is invalid")]
    Invalid { field: &'static str },
}

impl From<FrameError> for io::Error {
    fn from(error: FrameError) -> Self {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Maximum length of a frame to a runner. The cluster's limits have bounded the function and the inputs already.
pub const TO_RUNNER_LIMIT: usize = u32::MAX as usize;

/// Maximum length of a frame from a runner, for payloads of at most `payload_limit` bytes.
pub fn to_node_limit(payload_limit: usize) -> usize {
    payload_limit.min(MAX_ITEM) + SLACK
}

/// Appends `frame` to `out`. After an error, `out` is unchanged.
pub fn encode(frame: &Frame<'_>, limit: usize, out: &mut Vec<u8>) -> Result<(), FrameError> {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    postcard::to_extend(frame, out).map_err(|_| FrameError::Invalid { field: "body" })?;
    let length = out.len() - start - 4;
    match u32::try_from(length) {
        Ok(n) if length <= limit => {
            out[start..start + 4].copy_from_slice(&n.to_le_bytes());
            Ok(())
        }
        _ => {
            out.truncate(start);
            Err(FrameError::TooLong { length, limit })
        }
    }
}

/// Decodes a frame; `body` is the part after the length.
pub fn decode(body: &[u8]) -> Result<Frame<'_>, FrameError> {
    let invalid = FrameError::Invalid { field: "body" };
    match postcard::take_from_bytes(body) {
        // postcard also reads numbers in a longer form than it writes, which only damage produces.
        Ok((frame, [])) if postcard::serialized_size(&frame).ok() == Some(body.len()) => Ok(frame),
        Ok((_, [])) | Err(_) => Err(invalid),
        Ok((_, rest)) => Err(FrameError::Trailing { count: rest.len() }),
    }
}

/// By default serde writes a slice byte by byte.
fn at_once<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

#[cfg(test)]
#[path = "frame_tests.rs"]
mod tests;
