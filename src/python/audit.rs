//! An audit hook that passes on only some events. Python calls each hook for every `id()` and every import, and a hook
//! cannot be removed. So one in Python would slow all later tasks of its process.

use pyo3::prelude::*;
use pyo3::types::PyFrozenSet;

#[pyclass(frozen, module = "hustings._core")]
pub(super) struct AuditFilter {
    events: Py<PyFrozenSet>,
    hook: Py<PyAny>,
}

#[pymethods]
impl AuditFilter {
    #[new]
    fn new(events: Py<PyFrozenSet>, hook: Py<PyAny>) -> Self {
        AuditFilter { events, hook }
    }

    #[pyo3(signature = (event, arguments, /))]
    fn __call__(&self, event: &Bound<'_, PyAny>, arguments: &Bound<'_, PyAny>) -> PyResult<()> {
        if self.events.bind(event.py()).contains(event)? {
            self.hook.call1(event.py(), (event, arguments))?;
        }
        Ok(())
    }
}
