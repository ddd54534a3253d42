//! The native part of `as_completed`: returns futures in the order in which they finish.

use super::errors;
use super::future::Future;
use super::inline::Inline;
use super::runtime::{check_fork, generation, parse_timeout, wait_sliced};
use hustings_core::error::Error;
use hustings_node::client;
use hustings_node::platform::lock;
use pyo3::prelude::*;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Returns futures as they finish.
#[pyclass(frozen, module = "hustings._core")]
pub(super) struct CompletionQueue {
    queue: client::CompletionQueue,
    futures: Mutex<Vec<Option<Py<Future>>>>,
    remaining: AtomicUsize,
    generation: u32,
    /// Set if the futures belong to a cluster of `hustings.testing`. Its clock advances only while a caller waits.
    inline: Option<Arc<Inline>>,
}

#[pymethods]
impl CompletionQueue {
    #[new]
    fn new(py: Python<'_>, futures: &Bound<'_, PyAny>) -> PyResult<Self> {
        let list: Vec<Py<Future>> =
            futures.try_iter()?.map(|item| Ok(item?.extract()?)).collect::<PyResult<_>>()?;
        if let Some(first) = list.first() {
            first.get().check(py)?;
        }
        let queue = client::CompletionQueue::new(list.iter().map(|future| future.get().handle()))
            .map_err(|error| errors::raise(py, error))?;
        let inline = list.first().and_then(|future| future.get().home().inline.clone());
        Ok(CompletionQueue {
            queue,
            remaining: AtomicUsize::new(list.len()),
            futures: Mutex::new(list.into_iter().map(Some).collect()),
            generation: generation(),
            inline,
        })
    }

    /// The next finished future; `None` after the last one.
    #[pyo3(signature = (timeout=None))]
    fn next(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Option<Py<Future>>> {
        check_fork(py, self.generation, "client and its futures")?;
        let timeout = parse_timeout(py, "timeout", timeout)?;
        if let Some(inline) = &self.inline {
            self.move_clock(py, inline, timeout)?;
        }
        let next = wait_sliced(py, timeout, |at_most| {
            if self.remaining.load(Ordering::Acquire) == 0 {
                return Some(None);
            }
            self.queue.next(at_most).map(Some)
        })?;
        match next {
            Some(Some(index)) => {
                self.remaining.fetch_sub(1, Ordering::AcqRel);
                Ok(lock(&self.futures).get_mut(index).and_then(Option::take))
            }
            Some(None) => Ok(None),
            None => {
                let what = format!("the next of {} unfinished futures", self.remaining());
                let waited = timeout.unwrap_or_default();
                Err(errors::raise(py, Error::WaitTimeout { what, waited }))
            }
        }
    }

    fn remaining(&self) -> usize {
        self.remaining.load(Ordering::Acquire)
    }
}

impl CompletionQueue {
    /// Advances the clock until one of the futures is done.
    fn move_clock(
        &self,
        py: Python<'_>,
        inline: &Inline,
        timeout: Option<Duration>,
    ) -> PyResult<()> {
        let futures: Vec<Py<Future>> =
            lock(&self.futures).iter().flatten().map(|future| future.clone_ref(py)).collect();
        let is_done = |future: &Py<Future>| future.get().handle().settled().is_some();
        let is_over = || futures.is_empty() || futures.iter().any(is_done);
        inline.wait(py, timeout, is_over).map(drop)
    }
}
