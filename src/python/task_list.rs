//! Tasks with their histories, which are converted only if a script looks at them.

use super::records::{Dict, Json, explanation_dict};
use hustings_node::client::json;
use hustings_node::client::messages::{ListTasksResponse, TaskInfo};
use pyo3::prelude::*;

/// The latest tasks of a cluster at one moment.
#[pyclass(frozen, module = "hustings._core")]
pub(super) struct TaskList(pub ListTasksResponse);

type Row<'py> = (Json, Option<Dict<'py>>);

#[pymethods]
impl TaskList {
    /// The number of all tasks that the cluster held.
    #[getter]
    fn total(&self) -> u64 {
        self.0.total
    }

    /// Each task with its explanation, oldest first.
    fn rows<'py>(&self, py: Python<'py>) -> PyResult<Vec<Row<'py>>> {
        let row = |task: &TaskInfo| {
            let explanation = task.explanation.as_ref().map(|told| explanation_dict(py, told));
            Ok((Json(json::task(task)), explanation.transpose()?))
        };
        self.0.tasks.iter().map(row).collect()
    }
}
