//! The frames between a node and its runners. Both ends use this codec.
//!
//! ```text
//!   u32 length of the rest | u8 kind | fixed fields | variable fields, each u32 length + bytes      (little endian)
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

use hustings_core::ids::{BlobId, BlobRef, FunctionHash};
use hustings_core::proto::{self as pb, Message};
use hustings_core::state::command::{Codec, FunctionSource};
use hustings_core::task::Marks;
use hustings_core::task::{Assignment, Retry};
use std::io;

/// The protocol version. A runner with another version is refused.
pub const PROTOCOL: u16 = 16;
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

const READY: u8 = 1;
const LOAD: u8 = 2;
const RUN: u8 = 3;
const DONE_VALUE: u8 = 4;
const DONE_FAILURE: u8 = 5;
const WAITING: u8 = 6;
const ITEM: u8 = 7;
const TAKEN: u8 = 8;
const DONE_NOT_LOADED: u8 = 9;
const LOADING: u8 = 10;
const PLACED: u8 = 11;
const FETCHED: u8 = 12;
const CAN_BATCH: u8 = 14;
const WANT: u8 = 15;
const PLACE: u8 = 16;
const PIECE: u8 = 17;
const MARKED: u8 = 18;
const BEAT: u8 = 19;
const PAUSED: u8 = 20;
const INTERRUPT: u8 = 21;
const SPENT: u8 = 22;
const STARTED: u8 = 23;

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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// The runner has started.
    Ready {
        /// The runner's [`PROTOCOL`].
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
        body: &'a [u8],
    },
    /// The runner loads the function first. Loading does not count towards the timeout.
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
        /// False if the value must be sent.
        is_whole: bool,
    },
    /// The result of this run, which follows, has these marks.
    Marked {
        seq: u64,
        marks: Marks,
    },
    /// The event loop of a shared runner is not blocked.
    Beat,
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load<'a> {
    /// Runs refer to the function by this hash.
    pub hash: FunctionHash,
    /// The registered name.
    pub name: &'a str,
    pub source: Source<'a>,
}

/// A borrowed [`FunctionSource`] with its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source<'a> {
    /// `module:qualname`.
    Reference(&'a str),
    /// A cloudpickled callable.
    Pickled(&'a [u8]),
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run<'a> {
    /// The number of the run, unique in this runner.
    pub seq: u64,
    /// The function, which was loaded before.
    pub hash: FunctionHash,
    /// The attempt and its task without the arguments, as an `Assignment` of `proto/`.
    pub assignment: &'a [u8],
    /// The arguments, unless they are a blob.
    pub payload: &'a [u8],
    /// The GPUs of the attempt, separated by commas.
    pub gpus: &'a str,
}

impl Run<'_> {
    /// Decodes the attempt, without its arguments.
    pub fn assignment(&self) -> Result<Assignment, FrameError> {
        let told = pb::Assignment::decode(self.assignment).map_err(|error| error.to_string());
        let told = told.and_then(Assignment::from_proto);
        told.map_err(|_| FrameError::Invalid { field: "assignment" })
    }
}

/// The result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunResult<'a> {
    /// The function returned.
    Value {
        /// The encoding of `body`.
        codec: Codec,
        body: &'a [u8],
    },
    /// The function raised an exception.
    Failure {
        /// `module.QualName` of the exception's class.
        type_name: &'a str,
        message: &'a str,
        traceback: &'a str,
        /// The pickled exception, or empty.
        pickled: &'a [u8],
        /// False if the function could not be loaded, so nothing of it ran.
        loaded: bool,
        /// Whether the task is tried again.
        retry: Retry,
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
    let mut w = Writer(out);
    match frame {
        Frame::Ready { protocol } => {
            w.u8(READY);
            w.raw(&protocol.to_le_bytes());
        }
        Frame::Want { seq, index, in_pieces } => {
            w.head(WANT, [*seq, *index]);
            w.u64(u64::from(*in_pieces));
        }
        Frame::Place { place } => {
            w.u8(PLACE);
            w.var(place.as_bytes());
        }
        Frame::Piece { body } => {
            w.u8(PIECE);
            w.var(body);
        }
        Frame::CanBatch { descriptor } => {
            w.u8(CAN_BATCH);
            w.u64(*descriptor);
        }
        Frame::Load(load) => {
            w.u8(LOAD);
            w.raw(&load.hash.0.to_le_bytes());
            w.var(load.name.as_bytes());
            let (kind, body) = match load.source {
                Source::Reference(text) => (1, text.as_bytes()),
                Source::Pickled(blob) => (2, blob),
            };
            w.u8(kind);
            w.var(body);
        }
        Frame::Run(run) => {
            w.u8(RUN);
            w.u64(run.seq);
            w.raw(&run.hash.0.to_le_bytes());
            w.var(run.assignment);
            w.var(run.payload);
            w.var(run.gpus.as_bytes());
        }
        Frame::Loading { seq, is_over } => w.head(LOADING, [*seq, u64::from(*is_over)]),
        Frame::Done { seq, result } => w.done(*seq, result),
        Frame::Placed { seq, codec, blob, place } => {
            w.head(PLACED, [*seq, blob.size]);
            w.raw(&blob.id.0);
            w.u8(codec_number(*codec));
            w.var(place.as_bytes());
        }
        Frame::Fetched { seq, is_whole } => w.head(FETCHED, [*seq, u64::from(*is_whole)]),
        Frame::Marked { seq, marks } => {
            w.head(MARKED, [*seq, u64::from(marks.0)]);
        }
        Frame::Beat => w.u8(BEAT),
        Frame::Started { token } => {
            w.u8(STARTED);
            w.u64(*token)
        }
        Frame::Paused { seq, paused } => w.head(PAUSED, [*seq, u64::from(*paused)]),
        Frame::Interrupt { seq, may_not_wait } => {
            w.head(INTERRUPT, [*seq, u64::from(*may_not_wait)])
        }
        Frame::Spent { must_die } => {
            w.u8(SPENT);
            w.u64(u64::from(*must_die));
        }
        Frame::Waiting { seq, next } => {
            w.head(WAITING, [*seq, *next]);
        }
        Frame::Item { seq, index, body } => {
            w.head(ITEM, [*seq, *index]);
            w.var(body);
        }
        Frame::Taken { seq, next, chain } => {
            w.head(TAKEN, [*seq, *next]);
            w.raw(&chain.to_le_bytes());
        }
    }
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
    let mut r = Reader(body);
    let frame = match r.u8("kind")? {
        READY => Frame::Ready { protocol: u16::from_le_bytes(r.array("protocol")?) },
        WANT => Frame::Want {
            seq: r.u64("seq")?,
            index: r.u64("index")?,
            in_pieces: r.flag("kind of transfer")?,
        },
        PLACE => Frame::Place { place: r.text("place")? },
        PIECE => Frame::Piece { body: r.var("piece")? },
        CAN_BATCH => Frame::CanBatch { descriptor: r.u64("descriptor")? },
        LOAD => Frame::Load(Load {
            hash: r.hash()?,
            name: r.text("name")?,
            source: match r.u8("source")? {
                1 => Source::Reference(r.text("reference")?),
                2 => Source::Pickled(r.var("pickled function")?),
                _ => return Err(FrameError::Invalid { field: "source" }),
            },
        }),
        RUN => Frame::Run(Run {
            seq: r.u64("seq")?,
            hash: r.hash()?,
            assignment: r.var("assignment")?,
            payload: r.var("payload")?,
            gpus: r.text("gpus")?,
        }),
        DONE_VALUE => Frame::Done {
            seq: r.u64("seq")?,
            result: RunResult::Value { codec: r.codec()?, body: r.var("result")? },
        },
        kind @ (DONE_FAILURE | DONE_NOT_LOADED) => Frame::Done {
            seq: r.u64("seq")?,
            result: RunResult::Failure {
                type_name: r.text("type name")?,
                message: r.text("message")?,
                traceback: r.text("traceback")?,
                pickled: r.var("pickled exception")?,
                loaded: kind == DONE_FAILURE,
                retry: match r.u64("retry")? {
                    0 => Retry::AfterBackoff,
                    1 => Retry::Never,
                    2 => Retry::Suspended,
                    more => Retry::In(more - 3),
                },
            },
        },
        LOADING => Frame::Loading { seq: r.u64("seq")?, is_over: r.flag("end of loading")? },
        PLACED => {
            let (seq, size) = (r.u64("seq")?, r.u64("size")?);
            let blob = BlobRef { id: BlobId(r.array("blob")?), size };
            Frame::Placed { seq, codec: r.codec()?, blob, place: r.text("place")? }
        }
        FETCHED => Frame::Fetched { seq: r.u64("seq")?, is_whole: r.flag("success")? },
        MARKED => {
            let (seq, marks) = (r.u64("seq")?, r.u64("marks")?);
            let marks = marks.try_into().map_err(|_| FrameError::Invalid { field: "marks" })?;
            Frame::Marked { seq, marks: Marks(marks) }
        }
        BEAT => Frame::Beat,
        STARTED => Frame::Started { token: r.u64("token")? },
        PAUSED => Frame::Paused { seq: r.u64("seq")?, paused: r.flag("pause")? },
        INTERRUPT => Frame::Interrupt { seq: r.u64("seq")?, may_not_wait: r.flag("reason")? },
        SPENT => Frame::Spent { must_die: r.flag("urgency")? },
        WAITING => Frame::Waiting { seq: r.u64("seq")?, next: r.u64("next")? },
        ITEM => Frame::Item { seq: r.u64("seq")?, index: r.u64("index")?, body: r.var("item")? },
        TAKEN => Frame::Taken {
            seq: r.u64("seq")?,
            next: r.u64("next")?,
            chain: u128::from_le_bytes(r.array("chain")?),
        },
        _ => return Err(FrameError::Invalid { field: "kind" }),
    };
    match r.0.len() {
        0 => Ok(frame),
        count => Err(FrameError::Trailing { count }),
    }
}

fn codec_number(codec: Codec) -> u8 {
    match codec {
        Codec::Json => 1,
        Codec::Pickle => 2,
        Codec::Safe => 3,
    }
}

struct Writer<'a>(&'a mut Vec<u8>);

impl Writer<'_> {
    fn raw(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn u8(&mut self, value: u8) {
        self.0.push(value);
    }

    fn u64(&mut self, value: u64) {
        self.raw(&value.to_le_bytes());
    }

    fn head(&mut self, kind: u8, numbers: [u64; 2]) {
        self.u8(kind);
        numbers.into_iter().for_each(|number| self.u64(number));
    }

    /// A length that does not fit into 32 bits makes the whole frame too long, which `encode` refuses.
    fn var(&mut self, bytes: &[u8]) {
        self.raw(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
        self.raw(bytes);
    }

    fn done(&mut self, seq: u64, result: &RunResult<'_>) {
        match result {
            RunResult::Value { codec, body } => {
                self.u8(DONE_VALUE);
                self.u64(seq);
                self.u8(codec_number(*codec));
                self.var(body);
            }
            RunResult::Failure { type_name, message, traceback, pickled, loaded, retry } => {
                self.u8(if *loaded { DONE_FAILURE } else { DONE_NOT_LOADED });
                self.u64(seq);
                self.var(type_name.as_bytes());
                self.var(message.as_bytes());
                self.var(traceback.as_bytes());
                self.var(pickled);
                self.u64(match retry {
                    Retry::AfterBackoff => 0,
                    Retry::Never => 1,
                    Retry::Suspended => 2,
                    Retry::In(ms) => ms.saturating_add(3),
                });
            }
        }
    }
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize, field: &'static str) -> Result<&'a [u8], FrameError> {
        let (head, tail) = self.0.split_at_checked(count).ok_or(FrameError::Truncated { field })?;
        self.0 = tail;
        Ok(head)
    }

    fn array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], FrameError> {
        let (head, tail) = self.0.split_first_chunk().ok_or(FrameError::Truncated { field })?;
        self.0 = tail;
        Ok(*head)
    }

    fn u8(&mut self, field: &'static str) -> Result<u8, FrameError> {
        self.array::<1>(field).map(|[byte]| byte)
    }

    /// A flag, which is sent as a number of 64 bits.
    fn flag(&mut self, field: &'static str) -> Result<bool, FrameError> {
        match self.u64(field)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(FrameError::Invalid { field }),
        }
    }

    fn u64(&mut self, field: &'static str) -> Result<u64, FrameError> {
        self.array(field).map(u64::from_le_bytes)
    }

    fn hash(&mut self) -> Result<FunctionHash, FrameError> {
        self.array("hash").map(|bytes| FunctionHash(u128::from_le_bytes(bytes)))
    }

    fn codec(&mut self) -> Result<Codec, FrameError> {
        match self.u8("codec")? {
            1 => Ok(Codec::Json),
            2 => Ok(Codec::Pickle),
            3 => Ok(Codec::Safe),
            _ => Err(FrameError::Invalid { field: "codec" }),
        }
    }

    fn var(&mut self, field: &'static str) -> Result<&'a [u8], FrameError> {
        let length = u32::from_le_bytes(self.array(field)?) as usize;
        self.take(length, field)
    }

    fn text(&mut self, field: &'static str) -> Result<&'a str, FrameError> {
        std::str::from_utf8(self.var(field)?).map_err(|_| FrameError::Invalid { field })
    }
}

#[cfg(test)]
#[path = "frame_tests.rs"]
mod tests;
