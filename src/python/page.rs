//! The server for the dashboard of a script's own cluster.

use super::runtime::{Resident, parse_seconds, process};
use hustings_node::dashboard::{Question, ScriptServer};
use hustings_node::platform::lock;
use pyo3::prelude::*;
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;

#[pyclass(frozen, module = "hustings._core")]
pub(super) struct PageServer(Resident<Arc<ScriptServer>>);

#[pymethods]
impl PageServer {
    #[new]
    fn new(py: Python<'_>, port: u16, key: Option<String>) -> PyResult<Self> {
        let server = process(py)?.block_on(py, ScriptServer::start(port, key))?;
        Ok(PageServer(Resident::new(Arc::new(server))))
    }

    #[getter]
    fn address(&self) -> &str {
        &self.0.address
    }

    fn next_request(&self, py: Python<'_>, timeout: f64) -> PyResult<Option<PageRequest>> {
        let (server, timeout) = (self.server(py)?, parse_seconds(py, "timeout", timeout)?);
        let next = process(py)?.block(py, async move { server.next(timeout).await })?;
        Ok(next.map(|Question { what, parameters, reply }| PageRequest {
            what,
            parameters,
            reply: Mutex::new(Some(reply)),
        }))
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        let server = self.server(py)?;
        process(py)?.block(py, async move { server.close().await })
    }
}

impl PageServer {
    fn server(&self, py: Python<'_>) -> PyResult<Arc<ScriptServer>> {
        self.0.check(py, "page").map(|()| Arc::clone(&self.0))
    }
}

#[pyclass(frozen, module = "hustings._core")]
pub(super) struct PageRequest {
    #[pyo3(get)]
    what: String,
    #[pyo3(get)]
    parameters: String,
    reply: Mutex<Option<oneshot::Sender<Result<String, String>>>>,
}

#[pymethods]
impl PageRequest {
    #[pyo3(signature = (text, *, is_error = false))]
    fn reply(&self, text: String, is_error: bool) {
        if let Some(reply) = lock(&self.reply).take() {
            // The browser may have left.
            let _ = reply.send(if is_error { Err(text) } else { Ok(text) });
        }
    }
}
