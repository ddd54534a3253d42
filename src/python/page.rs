//! The server for the dashboard of a script's own cluster.

use super::runtime::{Resident, parse_seconds, process};
use hustings_node::dashboard;
use hustings_node::dashboard::kept_rows;
use hustings_node::dashboard::{Question, ScriptServer};
use hustings_node::platform::lock;
use pyo3::exceptions::PyValueError;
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
        let (server, timeout) = (self.server()?, parse_seconds("timeout", timeout)?);
        let next = process(py)?.block(py, async move { server.next(timeout).await })?;
        Ok(next.map(|Question { what, parameters, reply }| PageRequest {
            what,
            parameters,
            reply: Mutex::new(Some(reply)),
        }))
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        let server = self.server()?;
        process(py)?.block(py, async move { server.close().await })
    }
}

impl PageServer {
    fn server(&self) -> PyResult<Arc<ScriptServer>> {
        self.0.check("page").map(|()| Arc::clone(&self.0))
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

type Row = Option<Py<PyAny>>;

#[pyclass(module = "hustings._core")]
pub(super) struct KeptRows(kept_rows::KeptRows<Row>);

#[pymethods]
impl KeptRows {
    #[new]
    fn new() -> Self {
        KeptRows(Default::default())
    }

    fn add(&mut self, rows: Vec<Bound<'_, PyAny>>) -> PyResult<()> {
        for row in rows {
            self.0.add(&row.get_item("kind")?.extract::<String>()?, Some(row.unbind()));
        }
        Ok(())
    }

    fn after(&self, position: Option<u64>) -> (u64, Vec<&Row>) {
        let old = self.0.old.iter().filter(|_| position.is_none());
        (self.0.end, old.chain(self.0.after(position.unwrap_or(0))).collect())
    }
}

/// Finds what is wrong with a cluster. All texts are JSON.
#[pyclass(module = "hustings._core")]
pub(super) struct Problems(dashboard::Problems);

fn invalid(error: serde_json::Error) -> PyErr {
    PyValueError::new_err(error.to_string())
}

#[pymethods]
impl Problems {
    #[classattr]
    const KINDS: [&'static str; 10] = dashboard::Problems::KINDS;

    #[new]
    fn new(has_tls: bool) -> Self {
        Problems(dashboard::Problems::new(has_tls))
    }

    fn add_rows(&mut self, rows: &str) -> PyResult<()> {
        serde_json::from_str::<Vec<_>>(rows).map(|rows| self.0.add_rows(rows)).map_err(invalid)
    }

    fn note_tasks(&mut self, trouble: &str) -> PyResult<()> {
        serde_json::from_str(trouble).map(|trouble| self.0.note_tasks(trouble)).map_err(invalid)
    }

    fn verdict(&mut self, status: &str, apart: Vec<String>) -> PyResult<String> {
        Ok(self.0.verdict(&serde_json::from_str(status).map_err(invalid)?, &apart).to_string())
    }
}
