//! Converts native errors to the exceptions of `hustings.errors`.

use hustings_core::error::Error;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

/// The Python exception for `error`.
pub(super) fn raise(error: Error) -> PyErr {
    Python::attach(|py| match build(py, &error) {
        Ok(exception) => PyErr::from_value(exception),
        // Only if `hustings.errors` itself cannot be imported.
        Err(cause) => {
            let plain = PyRuntimeError::new_err(error.to_string());
            plain.set_cause(py, Some(cause));
            plain
        }
    })
}

/// The `ConfigError` for an invalid argument.
pub(super) fn config(field: impl Into<String>, problem: impl Into<String>) -> PyErr {
    raise(Error::config(field, problem))
}

fn build<'py>(py: Python<'py>, error: &Error) -> PyResult<Bound<'py, PyAny>> {
    let class = py.import("hustings.errors")?.getattr(class_name(error))?;
    let exception = class.call1((error.to_string(),))?;
    set_attributes(&exception, error)?;
    Ok(exception)
}

fn class_name(error: &Error) -> String {
    match error {
        Error::ValueLost { .. } => "TaskLostError".into(),
        Error::NoMemory { .. } => "TaskMemoryError".into(),
        Error::BelowLevel { .. } => "VersionMismatchError".into(),
        Error::NotStarted { .. } | Error::NotDownloaded { .. } => "StoppedError".into(),
        Error::Forked { .. } => "ForkedProcessError".into(),
        same => format!("{}Error", <&str>::from(same)),
    }
}

/// Attributes that a program can use instead of parsing the text.
fn set_attributes(exception: &Bound<'_, PyAny>, error: &Error) -> PyResult<()> {
    match error {
        Error::Config { field, .. } => exception.setattr("field", field)?,
        Error::QueueFull { retry_after, .. } => {
            exception.setattr("retry_after_s", retry_after.as_secs_f64())?;
        }
        Error::PayloadTooLarge { size, limit, .. } => {
            exception.setattr("size", size)?;
            exception.setattr("limit", limit)?;
        }
        Error::TaskIdConflict { task }
        | Error::TaskIdExpired { task, .. }
        | Error::TaskForgotten { task }
        | Error::TaskNotFound { task } => exception.setattr("task_id", task)?,
        Error::Unaccepted { tasks, .. } => exception.setattr("task_ids", tasks)?,
        Error::DuplicateTask { existing, .. } => exception.setattr("task_id", existing)?,
        Error::Storage { path, .. } => exception.setattr("path", path)?,
        Error::CorruptLog { file, place, .. } => {
            exception.setattr("path", file)?;
            exception.setattr("place", place)?;
        }
        Error::DataDirLocked { path, pid } => {
            exception.setattr("path", path)?;
            exception.setattr("pid", pid)?;
        }
        _ => {}
    }
    Ok(())
}

/// Gives a `HustingsWarning` at the caller's line.
pub(super) fn warn(py: Python<'_>, text: &str) -> PyResult<()> {
    py.import("hustings._base.warning")?.call_method1("warn", (text,)).map(drop)
}
