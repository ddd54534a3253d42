//! Runs simulations of the scheduler for Python.

use super::config::config_from;
use super::errors::raise;
use super::policies::Policies;
use super::records::{Dict, dict};
use super::runtime::SLICE;
use super::simulation::{add_rows, seconds};
use super::task_history::verdict_dict;
use hustings_core::MonotonicTime;
use hustings_core::load::Position;
use hustings_core::names::choose;
use hustings_core::scheduler::custom::CustomPolicies;
use hustings_node::clock::Clock;
use hustings_sim::scheduler::workload::{Knowledge, Sizes, Workload};
use hustings_sim::scheduler::{
    Churn, ClientFigures, Figures, Meter, Phase, SchedulerSpec, Stays, run_measured,
};
use pyo3::prelude::*;
use pyo3::types::PyMapping;
use std::sync::Arc;
use std::time::Duration;
use strum::VariantArray;

/// Steps of the leader between two readings of the clock.
const STEPS_PER_LOOK: u32 = 256;

/// Lets Python handle its signals during a run.
struct Signals<'a> {
    python: &'a Policies,
    steps: u32,
    clock: Clock,
    checked: MonotonicTime,
}

impl Meter for Signals<'_> {
    fn begin(&mut self, _: Phase) {
        self.steps = (self.steps + 1) % STEPS_PER_LOOK;
        if self.steps == 0 && self.clock.now().since(self.checked) >= SLICE {
            self.python.check_stop();
            self.checked = self.clock.now();
        }
    }
}

/// Runs one simulation of the scheduler, without the GIL. It stays on the caller's thread, so that Ctrl-C and debuggers
/// reach a policy. `spec` is created by `hustings.TaskSimulation`.
#[pyfunction]
pub(super) fn run_shop<'py>(py: Python<'py>, spec: &Bound<'py, PyMapping>) -> PyResult<Dict<'py>> {
    let wanted: bool = spec.get_item("rows")?.extract()?;
    let adapter = spec.get_item("policies")?;
    let has = |name: &str| Ok::<_, PyErr>(!adapter.getattr(name)?.is_none());
    let python = Arc::new(Policies::new(adapter.clone().unbind()));
    let policies = CustomPolicies {
        placement: has("placement_fn")?.then(|| python.clone() as _),
        steal: has("steal_fn")?.then(|| python.clone() as _),
    };
    let failure = &python.failure;
    let spec = SchedulerSpec { policies, interrupt: failure.interrupt.clone(), ..spec_from(spec)? };
    let clock = Clock::start();
    let mut signals = Signals { python: &python, steps: 0, checked: clock.now(), clock };
    let ran = py.detach(|| run_measured(&spec, &mut signals));
    failure.check(py)?;
    let ran = ran.map_err(raise)?;
    let dict = figures_dict(py, &ran.figures)?;
    dict.set_item("began_us", ran.began_us)?;
    dict.set_item("checked", verdict_dict(py, &ran.verdict)?)?;
    dict.set_item("unfairness", ran.unfairness)?;
    if wanted {
        add_rows(&dict, &ran.rows, &ran.task_rows)?
    } else {
        add_rows(&dict, &[], &[])?
    }
    Ok(dict)
}

fn stays_tuple(stays: &Stays) -> (f64, f64, f64, f64) {
    let Stays { mean, p50, p99, max } = stays;
    (mean.as_secs_f64(), p50.as_secs_f64(), p99.as_secs_f64(), max.as_secs_f64())
}

fn figures_dict<'py>(py: Python<'py>, figures: &Figures) -> PyResult<Dict<'py>> {
    let of_client =
        |it: &ClientFigures| (it.makespan.as_secs_f64(), stays_tuple(&it.stays), it.share);
    Ok(dict!(py, figures => {
        clients: Vec::from_iter(figures.clients.iter().map(of_client)),
        wide_waits: stays_tuple(&figures.wide_waits),
        tasks, finished, failed,
        makespan_s: figures.makespan.map(|d| d.as_secs_f64()),
        bound_s: figures.bound.as_secs_f64(),
        stays: stays_tuple(&figures.stays),
        ideal: stays_tuple(&figures.ideal),
        steals, copies, calls, refused, spells,
        spell: stays_tuple(&figures.spell),
        idle_s: figures.idle.as_secs_f64(),
        busy_s: figures.busy.as_secs_f64(),
        entries, late, deaths,
    }))
}

fn named<T: Copy + Into<&'static str>>(field: &str, name: &str, known: &[T]) -> PyResult<T> {
    choose(known, field, name, "is none of").map_err(raise)
}

fn workload_from(spec: &Bound<'_, PyMapping>) -> PyResult<Workload> {
    let text = |name: &str| spec.get_item(name)?.extract::<String>();
    let times = |name: &str| -> PyResult<Vec<Duration>> {
        let given: Vec<f64> = spec.get_item(name)?.extract()?;
        Ok(given.into_iter().map(Duration::from_secs_f64).collect())
    };
    Ok(Workload {
        durations: times("durations_s")?,
        arrivals: times("arrivals_s")?,
        warm_up: spec.get_item("warm_up_tasks")?.extract()?,
        tasks: spec.get_item("tasks")?.extract()?,
        sizes: named("workload.sizes", &text("sizes")?, Sizes::VARIANTS)?,
        mean: seconds(spec, "mean_s")?,
        straggling: spec.get_item("straggling")?.extract()?,
        slow_spells: spec.get_item("slow_spells")?.extract()?,
        knowledge: named("workload.knowledge", &text("knowledge")?, Knowledge::VARIANTS)?,
        idempotent: spec.get_item("idempotent")?.extract()?,
        pile_up: spec.get_item("pile_up")?.extract()?,
        rho: spec.get_item("rho")?.extract()?,
        wide: spec.get_item("wide")?.extract()?,
        start: seconds(spec, "start_s")?,
    })
}

fn spec_from(spec: &Bound<'_, PyMapping>) -> PyResult<SchedulerSpec> {
    let positions: Vec<(f64, f64)> = spec.get_item("positions")?.extract()?;
    let churn: Option<(f64, f64)> = spec.get_item("churn")?.extract()?;
    let pair = |name: &str| -> PyResult<(Duration, Duration)> {
        let (least, most): (f64, f64) = spec.get_item(name)?.extract()?;
        Ok((Duration::from_secs_f64(least), Duration::from_secs_f64(most)))
    };
    let deaths: Vec<f64> = spec.get_item("leader_dies_at_s")?.extract()?;
    let others: Vec<Bound<'_, PyMapping>> = spec.get_item("others")?.extract()?;
    Ok(SchedulerSpec {
        others: others.iter().map(workload_from).collect::<PyResult<_>>()?,
        bug: None,
        interrupt: Default::default(),
        policies: Default::default(),
        machines: spec.get_item("workers")?.extract()?,
        slots: spec.get_item("slots")?.extract()?,
        speeds: spec.get_item("speeds")?.extract()?,
        positions: positions.into_iter().map(|(x, y)| Position { x, y }).collect(),
        workload: workload_from(spec.get_item("workload")?.cast::<PyMapping>()?)?,
        config: config_from(Some(&spec.get_item("config")?))?,
        seed: spec.get_item("seed")?.extract()?,
        latency: pair("latency_s")?,
        commit: pair("commit_s")?,
        cpu_available: spec.get_item("cpu_available")?.extract()?,
        churn: churn.map(|(mtbf, mttr)| Churn {
            mtbf: Duration::from_secs_f64(mtbf),
            mttr: Duration::from_secs_f64(mttr),
        }),
        elections: deaths.into_iter().map(Duration::from_secs_f64).collect(),
        detail: true,
    })
}
