//! The events of watched folders, for `_runner/recording/watches.py`.

use hustings_node::platform::file_events::{self, Kind};
use pyo3::prelude::*;
use std::ffi::OsString;
use std::path::PathBuf;

#[pyclass(frozen, module = "hustings._core")]
pub(super) struct FileEvents(file_events::FileEvents);

#[pymethods]
impl FileEvents {
    #[new]
    fn new() -> PyResult<Self> {
        Ok(FileEvents(file_events::FileEvents::new()?))
    }

    fn watch(&self, py: Python<'_>, path: PathBuf) -> PyResult<i32> {
        Ok(py.detach(move || self.0.watch(&path))?)
    }

    fn unwatch(&self, watch: i32) {
        self.0.unwatch(watch);
    }

    fn take(&self) -> Vec<(i32, &'static str, OsString)> {
        let word = |kind| match kind {
            Kind::Opened => "opened",
            Kind::Written => "written",
            Kind::Added => "added",
            Kind::Gone => "gone",
            Kind::Overflow => "overflow",
        };
        self.0.take().into_iter().map(|(watch, kind, name)| (watch, word(kind), name)).collect()
    }
}
