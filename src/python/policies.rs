//! Calls the Python functions that replace placement and stealing in a simulation of tasks.

use hustings_core::ids::NodeId;
use hustings_core::scheduler::custom::{
    CustomPlacement, CustomSteal, TaskView, WorkerLoad, WorkerView,
};
use hustings_node::platform::lock;
use hustings_sim::interrupt::Interrupt;
use pyo3::prelude::*;
use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock};

/// The first exception of a run. It ends the run.
#[derive(Debug, Default)]
pub(super) struct Failure {
    pub interrupt: Interrupt,
    error: OnceLock<PyErr>,
}

impl Failure {
    /// Calls Python, unless an earlier call has failed.
    fn call<T>(&self, call: impl FnOnce(Python<'_>) -> PyResult<T>) -> Option<T> {
        self.interrupt.check().ok()?;
        let fail = |error| {
            self.error.get_or_init(|| error);
            self.interrupt.set();
        };
        Python::attach(call).map_err(fail).ok()
    }

    pub(super) fn check(&self, py: Python<'_>) -> PyResult<()> {
        self.error.get().map_or(Ok(()), |error| Err(error.clone_ref(py)))
    }
}

/// The adapter in `hustings.simulation.policies`, which calls the user's functions and checks their answers.
#[derive(Debug)]
pub(super) struct Policies {
    adapter: Py<PyAny>,
    pub failure: Failure,
    /// The last object made for each node. Most nodes do not change between two calls.
    made: Mutex<BTreeMap<NodeId, (WorkerLoad, Py<PyAny>)>>,
}

impl Policies {
    pub(super) fn new(adapter: Py<PyAny>) -> Self {
        Policies { adapter, failure: Failure::default(), made: Mutex::default() }
    }

    /// Lets Python end the run: by a signal, or because its sweep has ended.
    pub(super) fn check_stop(&self) {
        self.failure.call(|py| {
            py.check_signals()?;
            self.adapter.call_method0(py, "check_stop").map(drop)
        });
    }

    fn worker<'py>(&self, py: Python<'py>, view: &WorkerView<'_>) -> PyResult<Bound<'py, PyAny>> {
        let made = || lock(&self.made);
        if let Some((_, same)) = made().get(&view.member.id).filter(|(load, _)| *load == view.load)
        {
            return Ok(same.bind(py).clone());
        }
        let WorkerLoad { tasks, waiting, backlog_us, speed } = view.load;
        let (member, backlog_s) = (view.member, backlog_us as f64 / 1e6);
        let position = (member.position.x, member.position.y);
        let fields = (&member.name, member.slots, tasks, waiting, backlog_s, speed, position);
        let new = self.adapter.bind(py).call_method1(pyo3::intern!(py, "worker"), (fields,))?;
        made().insert(member.id, (view.load, new.clone().unbind()));
        Ok(new)
    }

    fn workers<'py>(
        &self,
        py: Python<'py>,
        views: &[WorkerView<'_>],
    ) -> PyResult<Vec<Bound<'py, PyAny>>> {
        views.iter().map(|view| self.worker(py, view)).collect()
    }
}

impl CustomPlacement for Policies {
    fn choose(&self, task: &TaskView, nodes: &[WorkerView<'_>]) -> Option<usize> {
        self.failure.call(|py| {
            let fields = (task.id.0, task.slots, task.expected_us as f64 / 1e6);
            let arguments = (fields, self.workers(py, nodes)?, task.may_wait);
            self.adapter.call_method1(py, "place", arguments)?.extract::<Option<usize>>(py)
        })?
    }
}

impl CustomSteal for Policies {
    fn choose(
        &self,
        thief: &WorkerView<'_>,
        victims: &[WorkerView<'_>],
        refusals: u32,
    ) -> Option<(usize, usize)> {
        self.failure.call(|py| {
            let arguments = (self.worker(py, thief)?, self.workers(py, victims)?, refusals);
            self.adapter.call_method1(py, "steal", arguments)?.extract::<Option<(usize, usize)>>(py)
        })?
    }
}
