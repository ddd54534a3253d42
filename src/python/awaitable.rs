//! Makes calls to the cluster awaitable in `asyncio`, with pyo3-async-runtimes on this process's own runtime, which
//! stops before the interpreter exits. Outcomes of tasks use the resolver instead, which is a hundred times faster.

use super::errors::raise;
use super::runtime::Process;
use hustings_core::error::Error;
use pyo3::prelude::*;
use pyo3_async_runtimes::TaskLocals;
use pyo3_async_runtimes::generic::{self, ContextExt, Runtime};
use std::pin::Pin;
use tokio::task::{JoinError, JoinHandle};

/// Converts a value to a Python object.
type Convert<T> = fn(Python<'_>, T) -> PyResult<Py<PyAny>>;

/// Uses the runtime of the calling context. The runtime of pyo3-async-runtimes cannot be stopped, so its threads would
/// still call Python while the interpreter exits.
struct Here;

impl Runtime for Here {
    type JoinError = JoinError;
    type JoinHandle = JoinHandle<()>;

    fn spawn<F: Future<Output = ()> + Send + 'static>(future: F) -> JoinHandle<()> {
        hustings_node::platform::spawn(future)
    }

    fn spawn_blocking<F: FnOnce() + Send + 'static>(f: F) -> JoinHandle<()> {
        tokio::task::spawn_blocking(f)
    }
}

/// No task locals: the awaited futures never call Python, so nothing would read them.
impl ContextExt for Here {
    fn scope<F, R>(_: TaskLocals, future: F) -> Pin<Box<dyn Future<Output = R> + Send>>
    where
        F: Future<Output = R> + Send + 'static,
    {
        Box::pin(future)
    }

    fn get_task_locals() -> Option<TaskLocals> {
        None
    }
}

/// The result of a future. It is converted on a thread that holds the GIL; the runtime's threads do not.
struct Answer<T> {
    result: Result<T, Error>,
    convert: Convert<T>,
}

impl<'py, T> IntoPyObject<'py> for Answer<T> {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let value = self.result.map_err(raise)?;
        (self.convert)(py, value).map(|object| object.into_bound(py))
    }
}

impl Process {
    /// Runs `future` on the runtime and returns an `asyncio` future of the running loop. Cancelling the `asyncio`
    /// future stops `future`.
    pub(crate) fn awaitable<'py, T: Send + 'static>(
        &self,
        py: Python<'py>,
        future: impl Future<Output = Result<T, Error>> + Send + 'static,
        convert: Convert<T>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let _inside = self.handle.enter();
        generic::future_into_py::<Here, _, _>(py, async move {
            Ok(Answer { result: future.await, convert })
        })
    }
}
