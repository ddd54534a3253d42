//! The external store of large values, for Python.

use super::arguments::Timeout;
use super::runtime::process;
use hustings_core::ids::ClusterId;
use hustings_node::external::erase;
use pyo3::prelude::*;

/// Deletes the objects of a cluster whose log is gone.
#[pyfunction]
pub(super) fn erase_values(
    py: Python<'_>,
    url: String,
    cluster: u128,
    as_node: bool,
    limit: Option<Timeout>,
) -> PyResult<()> {
    process(py)?.block_on(py, erase(url, ClusterId(cluster), as_node, limit.map(|limit| limit.0)))
}
