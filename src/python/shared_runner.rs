//! What the event loop of a runner sends to its node. Only the main thread may use it.

use super::answer::Answer;
use super::outlet::Line;
use hustings_core::task::TaskSpec;
use hustings_node::platform::process_tree;
use hustings_node::runner::frame::Frame;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

/// The connection of this process, if it is a runner.
pub(super) static LINE: OnceLock<Arc<Line>> = OnceLock::new();
/// Called instead of waiting for the next frame.
pub(super) static WHILE_IDLE: OnceLock<Py<PyAny>> = OnceLock::new();

/// The connection of a runner to its node.
#[pyclass(frozen, module = "hustings._core")]
pub(super) struct NodeLine(Arc<Line>);

#[pymethods]
impl NodeLine {
    #[new]
    fn new() -> PyResult<Self> {
        LINE.get()
            .cloned()
            .map(NodeLine)
            .ok_or_else(|| PyRuntimeError::new_err("this process is no runner"))
    }

    /// From now on `wait(descriptor)` is called between frames. It returns when the descriptor is readable.
    #[staticmethod]
    fn while_idle(wait: Py<PyAny>) {
        WHILE_IDLE.get_or_init(|| wait);
    }

    /// Sends the answers so far. Returns True if frames wait that the descriptor will not signal.
    fn flush(&self, py: Python<'_>) -> PyResult<bool> {
        self.0.end_copy();
        self.0.flush(py).map(|()| self.0.has_frames())
    }

    /// Reports that the function of the attempt with this fencing token is called.
    fn started(&self, py: Python<'_>, fencing_token: u64) -> PyResult<()> {
        self.0.end_copy();
        self.0.send(py, &Frame::Started { token: fencing_token })
    }

    fn beat(&self, py: Python<'_>) -> PyResult<()> {
        self.0.end_copy();
        self.0.send(py, &Frame::Beat)
    }

    fn spend(&self, py: Python<'_>, must_die: bool) -> PyResult<()> {
        self.0.end_copy();
        self.0.is_spent.store(true, Ordering::Relaxed);
        self.0.send(py, &Frame::Spent { must_die })
    }
}

/// One call in a shared runner. Its frames leave with the next `flush`.
#[pyclass(frozen, module = "hustings._core")]
pub(super) struct SharedRun {
    pub line: Arc<Line>,
    #[pyo3(get)]
    pub seq: u64,
    pub spec: Arc<TaskSpec>,
}

#[pymethods]
impl SharedRun {
    fn pause(&self, paused: bool) -> PyResult<()> {
        self.line.queue(&Frame::Paused { seq: self.seq, paused })
    }

    fn end(&self, answer: Answer<'_>) -> PyResult<()> {
        self.line.end_copy();
        answer.send(&self.line, (self.seq, &self.spec), true, |_, _| false)
    }
}

/// Kills the programs that a process has started, with all their descendants.
#[pyfunction]
pub(super) fn end_descendants(py: Python<'_>, process: u32) {
    py.detach(|| process_tree::end(process, &[], 0));
}
