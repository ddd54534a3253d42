//! The items of a generator task for Python: iterated by threads and coroutines.

use super::client::Home;
use super::errors::raise;
use super::future::Future;
use super::outcome;
use super::runtime::{Resident, parse_timeout, process, wait_sliced};
use hustings_core::error::Error;
use hustings_node::client::{Item, Reader};
use pyo3::prelude::*;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Reads the items of a task. Thread-safe.
#[pyclass(frozen, module = "hustings._core")]
pub(super) struct ItemReader {
    reader: Resident<Reader>,
    home: Arc<Home>,
    attempt: AtomicU32,
}

impl ItemReader {
    fn check(&self) -> PyResult<()> {
        self.reader.check("client and its streams")
    }
}

#[pymethods]
impl ItemReader {
    #[new]
    fn new(py: Python<'_>, future: &Future) -> PyResult<Self> {
        future.check()?;
        let (home, handle) = (future.home.clone(), future.handle.clone());
        let process = process(py)?;
        let _inside = process.handle.enter();
        let reader = home.client.read(handle).map_err(raise)?;
        Ok(ItemReader { reader: Resident::new(reader), home, attempt: AtomicU32::new(0) })
    }

    /// The next item, in a tuple; `None` after the last one.
    #[pyo3(signature = (timeout=None))]
    fn next(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Option<(Py<PyAny>,)>> {
        self.check()?;
        let timeout = parse_timeout("timeout", timeout)?;
        let Some(taken) = wait_sliced(py, timeout, |at_most| self.reader.take(at_most))? else {
            let what = format!("the next item of task {}", self.reader.handle().task());
            let waited = timeout.unwrap_or_default();
            return Err(raise(Error::WaitTimeout { what, waited }));
        };
        let Some(Item { value, attempt }) = taken.map_err(raise)? else {
            return Ok(None);
        };
        self.attempt.store(attempt, Ordering::Relaxed);
        Ok(Some((outcome::decode_value(py, &value, self.home.allow_pickle)?,)))
    }

    /// For coroutines: an awaitable that is done when `next` would not block.
    fn ready<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        self.check()?;
        let ready = self.reader.ready();
        let wait = async move {
            ready.await;
            Ok(())
        };
        process(py)?.awaitable(py, wait, |py, ()| Ok(py.None()))
    }

    /// Stops reading. If the task has no outcome yet, cancels and kills it, without waiting for that.
    fn close(&self, py: Python<'_>) -> PyResult<()> {
        self.check()?;
        self.reader.close();
        let handle = self.reader.handle();
        // After `shutdown`, there is no connection to the cluster.
        if process(py).is_ok() && handle.settled().is_none() {
            self.home.backend.cancel_future(handle, true, false)?;
        }
        Ok(())
    }

    /// The attempt that yielded the last returned item, counted from 1; 0 before the first one.
    #[getter]
    fn attempt(&self) -> u32 {
        self.attempt.load(Ordering::Relaxed)
    }
}
