//! The native part of `as_completed`: returns futures in the order in which they finish.

use super::backend::Backend;
use super::errors::raise;
use super::future::Future;
use super::pauses::is_in_task;
use super::runtime::{check_fork, generation, parse_timeout, wait_sliced};
use hustings_core::error::Error;
use hustings_node::client;
use hustings_node::platform::lock;
use pyo3::prelude::*;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

/// Returns futures as they finish.
#[pyclass(frozen, module = "hustings._core")]
#[derive(Default)]
pub(super) struct CompletionQueue {
    queue: client::CompletionQueue,
    futures: Mutex<BTreeMap<usize, Py<Future>>>,
    added: AtomicUsize,
    remaining: AtomicUsize,
    generation: u32,
    /// The clock of a cluster of `hustings.testing` advances only while a caller waits.
    backend: OnceLock<Arc<dyn Backend>>,
}

#[pymethods]
impl CompletionQueue {
    #[new]
    fn new(futures: &Bound<'_, PyAny>) -> PyResult<Self> {
        let made = CompletionQueue { generation: generation(), ..Default::default() };
        futures.try_iter()?.try_for_each(|future| made.add(future?.extract()?))?;
        Ok(made)
    }

    /// Adds a future, also while another thread waits.
    fn add(&self, future: Py<Future>) -> PyResult<()> {
        let added = future.get();
        added.check()?;
        self.backend.get_or_init(|| added.home.backend.clone());
        let index = self.added.fetch_add(1, Ordering::AcqRel);
        let mut futures = lock(&self.futures);
        self.queue.add(&added.handle, index).map_err(raise)?;
        futures.insert(index, future);
        self.remaining.fetch_add(1, Ordering::AcqRel);
        Ok(())
    }

    /// The next finished future; `None` after the last one.
    #[pyo3(signature = (timeout=None))]
    fn next(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Option<Py<Future>>> {
        check_fork(self.generation, "client and its futures")?;
        let timeout = parse_timeout("timeout", timeout)?;
        // Advances the clock until one of the futures is done.
        let is_over = || {
            let futures = lock(&self.futures);
            futures.is_empty() || futures.values().any(|it| it.get().handle.settled().is_some())
        };
        self.backend.get().map(|backend| backend.advance(timeout, &is_over)).transpose()?;
        let next = wait_sliced(py, timeout, |at_most| {
            if self.remaining.load(Ordering::Acquire) == 0 {
                return Some(None);
            }
            self.queue.next(at_most).map(Some)
        })?;
        match next {
            Some(Some(index)) => {
                let future = lock(&self.futures).remove(&index);
                self.remaining.fetch_sub(1, Ordering::AcqRel);
                Ok(future)
            }
            Some(None) => Ok(None),
            None => {
                // A loop of waits without time is polling.
                let polled = is_in_task()
                    .then(|| lock(&self.futures).values().next().map(|f| f.clone_ref(py)));
                if let Some(future) = polled.flatten() {
                    Future::note_unseen_wait(future.bind(py), true)?;
                }
                let what = format!("the next of {} unfinished futures", self.remaining());
                let waited = timeout.unwrap_or_default();
                Err(raise(Error::WaitTimeout { what, waited }))
            }
        }
    }

    fn remaining(&self) -> usize {
        self.remaining.load(Ordering::Acquire)
    }
}
