//! Connects the sampler of stacks to this interpreter; `_runner/stacks.py` reads the frames.

use hustings_core::proto::{RunnerStack, StackFrame, ThreadStack};
use hustings_node::platform::stacks::Dumper;
use hustings_node::runner::stack::{self, Sampler};
use pyo3::prelude::*;
use std::sync::OnceLock;

type Frames = Vec<(String, u32, String, String)>;

/// With the function that reads the frames. It is imported in advance, since a task may hang inside of an import.
static SAMPLER: OnceLock<(Sampler, Py<PyAny>)> = OnceLock::new();

pub(super) fn prepare(py: Python<'_>) -> PyResult<()> {
    let (read, handler) =
        (py.import("hustings._runner.stacks")?.getattr("read")?, py.import("faulthandler")?);
    let register = |signal, file| handler.call_method1("register", (signal, file)).is_ok();
    SAMPLER.get_or_init(|| (Sampler::new(Dumper::new(register)), read.unbind()));
    Ok(())
}

/// In a runner, on its main thread.
pub(super) fn serve(py: Python<'_>) -> PyResult<()> {
    prepare(py)?;
    let thread = py.import("_thread")?.call_method0("get_ident")?.extract()?;
    Ok(stack::serve(move |seq, is_sample| take(thread, Some(seq), is_sample))?)
}

/// `seq` is the number of a run in a runner; `None` in a node's process.
pub(super) fn take(thread: u64, seq: Option<u64>, is_sample: bool) -> Option<RunnerStack> {
    let (sampler, read) = SAMPLER.get()?;
    sampler.take(thread, move || {
        let call = |py: Python<'_>| {
            read.call1(py, (thread, seq, is_sample)).ok()?.extract::<Vec<(String, Frames)>>(py).ok()
        };
        let threads =
            if seq.is_some() { Python::try_attach(call) } else { super::runtime::visit(call) }??;
        let frame = |(file, line, function, source)| StackFrame { file, line, function, source };
        let threads = threads.into_iter().map(|(name, frames)| ThreadStack {
            name,
            frames: frames.into_iter().map(frame).collect(),
        });
        Some(threads.collect())
    })
}
