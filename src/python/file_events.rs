//! The events of watched folders, for `_runner/recording/watches.py`.

use hustings_node::platform::file_events::{self, Event, Kind};
use hustings_node::platform::lock;
use pyo3::prelude::*;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Mutex;

#[pyclass(frozen, module = "hustings._core")]
pub(super) struct FileEvents {
    queue: file_events::FileEvents,
    /// The number of events that `take` has returned, and those that were read since.
    read: Mutex<(usize, Vec<Event>)>,
}

#[pymethods]
impl FileEvents {
    #[new]
    fn new() -> PyResult<Self> {
        Ok(FileEvents { queue: file_events::FileEvents::new()?, read: Mutex::default() })
    }

    fn watch(&self, py: Python<'_>, path: PathBuf) -> PyResult<i32> {
        Ok(py.detach(move || self.queue.watch(&path))?)
    }

    fn unwatch(&self, watch: i32) {
        self.queue.unwatch(watch);
    }

    /// The number of all events until now, taken or not.
    fn count(&self) -> usize {
        let (taken, waiting) = &mut *lock(&self.read);
        waiting.append(&mut self.queue.take());
        *taken + waiting.len()
    }

    /// Returns the new events, and the number of all until now.
    fn take(&self) -> (Vec<(i32, &'static str, OsString)>, usize) {
        let word = |kind| match kind {
            Kind::Opened => "opened",
            Kind::Written => "written",
            Kind::Added => "added",
            Kind::Gone => "gone",
            Kind::Overflow => "overflow",
        };
        let (taken, waiting) = &mut *lock(&self.read);
        let events = std::mem::take(waiting).into_iter().chain(self.queue.take());
        let events: Vec<_> = events.map(|(watch, kind, name)| (watch, word(kind), name)).collect();
        *taken += events.len();
        (events, *taken)
    }
}
