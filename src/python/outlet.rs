//! The connection of a runner to its node, and the items that a generator sends over it.

use hustings_node::content::naming::link;
use hustings_node::platform::runners::{self, Channel};
use hustings_node::platform::{lock, own_process};
use hustings_node::runner::frame::{self, Frame, FrameError};
use hustings_node::runner::stream::FrameReader;
use hustings_node::runner::streams::StreamLimits;
use pyo3::exceptions::{PyConnectionError, PyRuntimeError};
use pyo3::prelude::*;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Frames up to this size in bytes are sent without releasing the GIL: the node reads at once, so sending does not
/// block.
const SHORT_FRAME: usize = 16 << 10;
/// Used if the node gives no limits.
const DEFAULT_LIMITS: StreamLimits =
    StreamLimits { items: 64, bytes: 1 << 20, idle: Duration::from_secs(30) };

/// Both directions of the socket. Only the runner's main thread uses it.
pub(super) struct Line {
    socket: Channel,
    pub(super) frames: Mutex<FrameReader<Channel>>,
    /// Frames for other calls that came while one waited for an answer.
    pub(super) backlog: Mutex<VecDeque<Vec<u8>>>,
    /// Frames that are not sent yet.
    out: Mutex<Vec<u8>>,
    pub(super) payload_limit: usize,
    limits: StreamLimits,
    /// A forked child has another. Unlike the process id, it takes no system call.
    generation: u32,
    pub(super) is_spent: AtomicBool,
}

impl Line {
    pub(super) fn new(socket: Channel, payload_limit: usize) -> io::Result<Self> {
        let heard = socket.try_clone()?;
        let told = std::env::var("HUSTINGS_STREAM_LIMITS").ok();
        Ok(Line {
            socket,
            frames: Mutex::new(FrameReader::new(heard, frame::TO_RUNNER_LIMIT)),
            out: Mutex::default(),
            backlog: Mutex::default(),
            payload_limit,
            limits: told.and_then(|text| StreamLimits::from_text(&text)).unwrap_or(DEFAULT_LIMITS),
            generation: super::runtime::generation(),
            is_spent: AtomicBool::new(false),
        })
    }

    pub(super) fn send(&self, py: Python<'_>, frame: &Frame<'_>) -> PyResult<()> {
        self.queue(frame)?;
        self.flush(py)
    }

    /// Keeps a frame until the next one is sent.
    pub(super) fn queue(&self, frame: &Frame<'_>) -> PyResult<()> {
        let limit = frame::to_node_limit(self.payload_limit);
        frame::encode(frame, limit, &mut lock(&self.out))
            .map_err(|error: FrameError| PyRuntimeError::new_err(error.to_string()))
    }

    pub(super) fn flush(&self, py: Python<'_>) -> PyResult<()> {
        let mut out = lock(&self.out);
        let (mut socket, bytes) = (&self.socket, &out[..]);
        if bytes.len() <= SHORT_FRAME {
            socket.write_all(bytes)?;
            out.clear();
        } else {
            py.detach(|| socket.write_all(bytes))?;
            out.clear();
            out.shrink_to(SHORT_FRAME);
        }
        Ok(())
    }

    /// True if frames were read from the socket, but not handled.
    pub(super) fn has_frames(&self) -> bool {
        !lock(&self.backlog).is_empty() || lock(&self.frames).has_frame()
    }

    pub(super) fn is_readable(&self) -> bool {
        self.has_frames() || runners::wait_readable(&self.socket, Duration::ZERO)
    }

    pub(super) fn descriptor(&self) -> i32 {
        runners::descriptor(&self.socket)
    }

    /// Ends this process if it is a forked child of the runner. Only the runner itself may send.
    pub(super) fn end_copy(&self) {
        if super::runtime::generation() != self.generation {
            own_process::exit_at_once();
        }
    }
}

/// The position of the reader, and the items on their way to it.
#[derive(Default)]
struct Sent {
    /// Items before this index are not sent, since the reader has them from an earlier attempt.
    start: Option<u64>,
    /// The hash of those items.
    wanted: u128,
    /// The hash of the items so far; only computed before `start`.
    chain: u128,
    /// Number of yielded items.
    count: u64,
    /// The reader has all items before this index.
    taken: u64,
    /// Sizes of the items that the reader lacks, in bytes.
    sizes: VecDeque<usize>,
    bytes: usize,
}

/// Sends the start of one attempt, and the items that it yields. Only the thread that runs the attempt uses it.
#[pyclass(frozen, module = "hustings._core")]
pub(super) struct Outlet {
    line: Arc<Line>,
    seq: u64,
    sent: Mutex<Sent>,
}

impl Outlet {
    pub(super) fn new(line: Arc<Line>, seq: u64) -> Self {
        Outlet { line, seq, sent: Mutex::default() }
    }

    fn note(&self, next: u64, chain: u128) {
        let mut sent = lock(&self.sent);
        if sent.start.is_none() {
            (sent.start, sent.wanted, sent.taken) = (Some(next), chain, next);
        }
        while sent.taken < next {
            sent.taken += 1;
            let size = sent.sizes.pop_front().unwrap_or(0);
            sent.bytes -= size;
        }
    }
}

#[pymethods]
impl Outlet {
    /// Reports that the function and its arguments are loaded, so that the timeout begins.
    fn loaded(&self, py: Python<'_>) -> PyResult<()> {
        self.line.end_copy();
        self.line.send(py, &Frame::Loading { seq: self.seq, is_over: true })
    }

    /// Maximum size of one item in bytes.
    #[getter]
    fn item_limit(&self) -> usize {
        self.line.limits.bytes
    }

    /// How long to wait for a sign of the reader, in seconds.
    #[getter]
    fn idle_s(&self) -> f64 {
        self.line.limits.idle.as_secs_f64()
    }

    /// Number of yielded items.
    #[getter]
    fn count(&self) -> u64 {
        lock(&self.sent).count
    }

    /// True if there is a reader.
    #[getter]
    fn has_reader(&self) -> bool {
        lock(&self.sent).start.is_some()
    }

    /// True if the reader has received all items.
    #[getter]
    fn is_drained(&self) -> bool {
        let sent = lock(&self.sent);
        sent.start.is_some() && sent.taken >= sent.count
    }

    /// The number of items that the reader has from an earlier attempt.
    #[getter]
    fn start(&self) -> u64 {
        lock(&self.sent).start.unwrap_or(0)
    }

    /// True if an item of this size can be sent now.
    fn has_room(&self, size: usize) -> bool {
        let sent = lock(&self.sent);
        match sent.start {
            None => false,
            Some(start) if sent.count < start => true,
            Some(_) => {
                let limits = self.line.limits;
                sent.sizes.len() < limits.items && sent.bytes + size <= limits.bytes
            }
        }
    }

    /// Sends the next item; there must be space for it. Returns False if the items so far differ from those that the
    /// reader has from an earlier attempt.
    fn put(&self, py: Python<'_>, body: &[u8]) -> PyResult<bool> {
        self.line.end_copy();
        let mut sent = lock(&self.sent);
        let index = sent.count;
        let Some(start) = sent.start else {
            return Err(PyRuntimeError::new_err("nobody reads yet"));
        };
        sent.count += 1;
        if index < start {
            sent.chain = link(sent.chain, body);
            return Ok(sent.count < start || sent.chain == sent.wanted);
        }
        sent.sizes.push_back(body.len());
        sent.bytes += body.len();
        drop(sent);
        self.line.send(py, &Frame::Item { seq: self.seq, index, body })?;
        Ok(true)
    }

    /// Tells the node that the generator waits for its reader.
    fn announce(&self, py: Python<'_>) -> PyResult<()> {
        self.line.end_copy();
        let next = lock(&self.sent).taken;
        self.line.send(py, &Frame::Waiting { seq: self.seq, next })
    }

    /// Waits for a sign of the reader. Returns False after `seconds` or a signal.
    fn wait(&self, py: Python<'_>, seconds: f64) -> PyResult<bool> {
        let at_most = Duration::from_secs_f64(seconds.clamp(0.0, 60.0));
        let mut frames = lock(&self.line.frames);
        let frames = &mut *frames;
        if !frames.has_frame() && !py.detach(|| runners::wait_readable(&self.line.socket, at_most))
        {
            py.check_signals()?;
            return Ok(false);
        }
        let mut came = false;
        loop {
            let Some(body) = py.detach(|| frames.read_body())? else {
                return Err(PyConnectionError::new_err("the node has gone"));
            };
            match frame::decode(body).map_err(io::Error::from)? {
                Frame::Taken { seq, next, chain } if seq == self.seq => {
                    self.note(next, chain);
                    came = true;
                }
                // Meant for an earlier run.
                Frame::Taken { .. } | Frame::Interrupt { .. } => {}
                _ => return Err(PyRuntimeError::new_err("the node sent more while a task runs")),
            }
            // Also process buffered frames, since the descriptor does not signal them again.
            if !frames.has_frame() {
                return Ok(came);
            }
        }
    }

    /// The file descriptor that signals data from the reader.
    fn fileno(&self) -> i32 {
        self.line.descriptor()
    }
}
