//! Runs simulations of the scheduler for Python.

use super::config::config_from;
use super::errors::raise;
use super::interruption::run_one;
use super::records::{Dict, dict};
use super::simulation::{add_rows, seconds};
use super::task_history::verdict_dict;
use hustings_core::load::Position;
use hustings_core::names::choose;
use hustings_sim::scheduler::workload::{Knowledge, Sizes, Workload};
use hustings_sim::scheduler::{Churn, ClientFigures, Figures, SchedulerSpec, Stays, run};
use pyo3::prelude::*;
use pyo3::types::PyMapping;
use std::time::Duration;
use strum::VariantArray;

/// Runs one simulation of the scheduler. Releases the GIL. `spec` is created by `hustings.task_simulation`.
#[pyfunction]
pub(super) fn run_shop<'py>(py: Python<'py>, spec: &Bound<'py, PyMapping>) -> PyResult<Dict<'py>> {
    let wanted: bool = spec.get_item("rows")?.extract()?;
    let spec = spec_from(spec)?;
    let ran = run_one(py, |interrupt| {
        run(&SchedulerSpec { interrupt: interrupt.clone(), ..spec.clone() }).map_err(raise)
    })?;
    let dict = figures_dict(py, &ran.figures)?;
    dict.set_item("began_us", ran.began_us)?;
    dict.set_item("checked", verdict_dict(py, &ran.verdict)?)?;
    dict.set_item("unfairness", ran.unfairness)?;
    match wanted {
        true => add_rows(&dict, &ran.rows, &ran.task_rows)?,
        false => add_rows(&dict, &[], &[])?,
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
    Ok(Workload {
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
