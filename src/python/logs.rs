//! The thread that passes lines of the logbook to Python's `logging`. Writers of log lines never wait for it or for the
//! GIL.

use super::records::dict;
use hustings_node::client::words::task_text;
use hustings_node::log::lines::{LOGBOOK, Line, Page};
use hustings_node::platform::lock;
use pyo3::intern;
use pyo3::prelude::*;
use std::sync::Mutex;
use std::thread::JoinHandle;

#[derive(Default)]
pub(super) struct LogThread {
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl LogThread {
    /// Starts the thread. If that fails, the process runs without logs.
    pub(crate) fn start(&self) {
        let mut thread = lock(&self.thread);
        if thread.is_none() {
            LOGBOOK.open();
            let builder = std::thread::Builder::new().name("hustings._base.logs".into());
            *thread = builder.spawn(run).ok();
            if thread.is_none() {
                LOGBOOK.close();
            }
        }
    }

    /// Lets the thread write the remaining lines and waits for its end. Call it without the GIL.
    pub(crate) fn stop(&self) {
        LOGBOOK.close_and_wake();
        if let Some(thread) = lock(&self.thread).take()
            // A handler of `logging` may call `shutdown` on this very thread, which cannot wait for itself.
            && thread.thread().id() != std::thread::current().id()
        {
            let _ = thread.join();
        }
    }
}

fn run() {
    let _ = Python::try_attach(|py| {
        while let Some(page) = py.detach(|| LOGBOOK.read()) {
            if let Err(error) = hand_over(py, page) {
                error.write_unraisable(py, None);
            }
        }
    });
}

fn hand_over(py: Python<'_>, page: Page) -> PyResult<()> {
    let lines = page.lines.into_iter().map(|line| row(py, line)).collect::<PyResult<Vec<_>>>()?;
    let deliver = py.import(intern!(py, "hustings._base.logs"))?.getattr(intern!(py, "deliver"))?;
    deliver.call1((lines, page.dropped)).map(drop)
}

/// `(level, logger, text, seconds since 1970, data about the attempt that wrote the line)`.
fn row<'py>(py: Python<'py>, line: Line) -> PyResult<Bound<'py, PyAny>> {
    let said_by = match (line.said_by, line.failure) {
        (None, None) => None,
        (_, Some(failure)) => Some(dict!(py, failure => {
            node: &failure.node_name,
            task_id: task_text(&failure.task_id),
            function: &failure.function_name,
            attempt,
            exception: (&failure.type_name, &failure.message, &failure.traceback),
        })),
        (Some(speaker), None) => Some(dict!(py, speaker => {
            node: &*speaker.node,
            task_id: speaker.task.to_string(),
            attempt, stream,
        })),
    };
    let at_s = line.at_us as f64 / 1e6;
    Ok((line.level, line.logger, line.text, at_s, said_by).into_pyobject(py)?.into_any())
}
