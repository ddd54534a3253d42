//! Runs simulations for Python: a single run with its records, or many runs on all cores with their summaries.

use super::config::config_from;
use super::errors::{self, raise};
use super::interruption::{run_all, run_one};
use super::node_spec::load_source;
use super::records::{Dict, dict};
use super::records::{load_dict, row_dict};
use super::task_history::{task_row_dict, verdict_dict};
use hustings_core::error::Error;
use hustings_core::load::Position;
use hustings_core::names::choose;
use hustings_node::net::faults::LinkFault;
use hustings_sim::bugs::Bug;
use hustings_sim::chronicle::LeadershipPeriod;
use hustings_sim::diary::TaskRow;
use hustings_sim::failures::{FailureKind, Failures};
use hustings_sim::hours::{self, Broken, HoursSpec};
use hustings_sim::interrupt::Interrupt;
use hustings_sim::loads::{Loads, ScoreFn, Spikes};
use hustings_sim::messages::{LogTail, MAX_MESSAGES, Message, Wait};
use hustings_sim::script::{Action, Step, Who};
use hustings_sim::states::NodeState;
use hustings_sim::work::Work;
use hustings_sim::world::{NetworkModel, Row};
use hustings_sim::{Run, Spec, simulate};
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyMapping};
use std::collections::BTreeMap;
use std::time::Duration;
use strum::VariantArray;

/// Maximum number of runs in one sweep.
const MAX_RUNS: usize = 1_000_000;
/// Maximum number of threads of one sweep.
const MAX_THREADS: usize = 256;

/// Runs one simulation. Releases the GIL. `spec` is created by `hustings.simulation`.
#[pyfunction]
pub(super) fn run_simulation<'py>(
    py: Python<'py>,
    spec: &Bound<'py, PyMapping>,
) -> PyResult<Dict<'py>> {
    let spec = spec.clone().unbind();
    let run = run_one(py, |interrupt| {
        let spec = Python::attach(|py| spec_from(spec.bind(py)))?;
        simulate(Spec { interrupt: interrupt.clone(), ..spec }).map_err(raise)
    })?;
    let dict = summary_dict(py, &run)?;
    add_rows(&dict, &run.rows, &run.task_rows)?;
    let recorded: Vec<_> = run.recorded.iter().map(message_tuple).collect();
    dict.set_item("is_truncated", recorded.len() >= MAX_MESSAGES)?;
    dict.set_item("recorded", recorded)?;
    let waits = run.waits.iter().map(wait_tuple).collect::<Vec<_>>();
    dict.set_item("waits", waits)?;
    dict.set_item("logs", run.logs.iter().map(log_tuple).collect::<Vec<_>>())?;
    let states = run.states.iter().map(|nodes| nodes.iter().map(state_tuple).collect::<Vec<_>>());
    dict.set_item("states", states.collect::<Vec<_>>())?;
    Ok(dict)
}

/// Adds the records of a run and the history of its tasks to its summary.
pub(super) fn add_rows(summary: &Dict<'_>, rows: &[Row], task_rows: &[TaskRow]) -> PyResult<()> {
    let py = summary.py();
    let rows = rows.iter().zip(1..).map(|(row, seq)| {
        py.check_signals()?;
        row_dict(py, seq, row)
    });
    summary.set_item("rows", rows.collect::<PyResult<Vec<_>>>()?)?;
    let task_rows = task_rows.iter().map(|row| task_row_dict(py, row));
    summary.set_item("task_rows", task_rows.collect::<PyResult<Vec<_>>>()?)
}

/// Runs `spec` once for every seed on `threads` threads. Releases the GIL.
#[pyfunction]
pub(super) fn run_sweep<'py>(
    py: Python<'py>,
    spec: &Bound<'py, PyMapping>,
    seeds: Vec<u64>,
    threads: usize,
) -> PyResult<Vec<Dict<'py>>> {
    check_count("seeds", seeds.len(), MAX_RUNS)?;
    check_count("threads", threads, MAX_THREADS)?;
    spec_from(spec)?;
    let spec = spec.clone().unbind();
    let finished = run_all(py, (seeds.len(), threads), |turn, interrupt| {
        let mut spec = Python::attach(|py| spec_from(spec.bind(py)))?;
        (spec.seed, spec.interrupt) = (seeds[turn], interrupt.clone());
        if let Some(failures) = &mut spec.failures {
            failures.seed = spec.seed;
        }
        Ok(Run { rows: Vec::new(), task_rows: Vec::new(), ..simulate(spec).map_err(raise)? })
    })?;
    finished.iter().map(|run| summary_dict(py, run)).collect()
}

/// Runs the simulation of many hours. Releases the GIL.
#[pyfunction]
#[pyo3(signature = (hours, seed, bug=None))]
pub(super) fn run_hours<'py>(
    py: Python<'py>,
    hours: f64,
    seed: u64,
    bug: Option<&str>,
) -> PyResult<Dict<'py>> {
    let bug = bug.map(Bug::parse).transpose().map_err(raise)?;
    let spec = HoursSpec { hours, seed, bug };
    let run = py.detach(|| hours::run(&spec)).map_err(raise)?;
    let dict = dict!(py, run => {
        hours,
        due: run.runs.due,
        created: run.runs.created,
        left_out: run.runs.left_out,
        tasks, waiting, attempts, leaders, entries, faults,
        trace: format!("{:016x}", run.trace),
    });
    let count = |kind| run.findings.iter().filter(|finding| finding.kind == kind).count();
    let broken = PyDict::new(py);
    for &kind in Broken::VARIANTS {
        broken.set_item(kind.into_str(), count(kind))?;
    }
    dict.set_item("broken", broken)?;
    let told = |found: &hours::Finding| {
        (found.kind.into_str(), found.at.as_secs_f64() / 3_600.0, found.problem.clone())
    };
    dict.set_item("findings", run.findings.iter().map(told).collect::<Vec<_>>())?;
    Ok(dict)
}

fn check_count(field: &str, count: usize, most: usize) -> PyResult<()> {
    if (1..=most).contains(&count) {
        return Ok(());
    }
    Err(errors::config(field, format!("{count} is out of bounds; it must lie in [1, {most}]")))
}

/// Kind, answer, term, sender, receiver, microseconds when it was sent and ended, and its fate.
type MessageTuple<'a> = (&'a str, &'a str, u64, &'a str, &'a str, u64, u64, &'a str);

fn message_tuple(message: &Message) -> MessageTuple<'_> {
    let Message { content, from, to, sent, ended, fate } = message;
    let us = |at: &Duration| at.as_micros() as u64;
    (content.kind, content.answer, content.term, from, to, us(sent), us(ended), fate.into_str())
}

/// Microseconds at which a voter began to wait, its name, and for how many it waits.
fn wait_tuple(wait: &Wait) -> (u64, &str, u64) {
    (wait.at.as_micros() as u64, &wait.node, wait.patience.as_micros() as u64)
}

/// Microseconds, the name of a voter, the last entries of its log, and its commit index.
fn log_tuple(log: &LogTail) -> (u64, &str, &[(u64, u64)], u64) {
    (log.at.as_micros() as u64, &log.node, &log.entries, log.commit)
}

/// Role, term, score, term and index of the last entry, and commit index.
type VoterTuple<'a> = (&'a str, u64, f64, (u64, u64), u64);

/// The name of a node, its status, and its state as a voter.
fn state_tuple(state: &NodeState) -> (&str, &str, Option<VoterTuple<'_>>) {
    let voter = state.voter.as_ref().map(|it| (it.role, it.term, it.score, it.last_log, it.commit));
    (&state.node, state.status, voter)
}

fn summary_dict<'py>(py: Python<'py>, run: &Run) -> PyResult<Dict<'py>> {
    let reigns: Vec<_> =
        run.reigns.iter().map(|reign| reign_dict(py, run, reign)).collect::<PyResult<_>>()?;
    let unfinished = run.unfinished.map(|(cause, since)| (cause.into_str(), since.as_secs_f64()));
    let violations: Vec<_> =
        run.violations.iter().map(|v| (v.promise, v.at.as_secs_f64(), v.problem.clone())).collect();
    Ok(dict!(py, run => {
        reigns: reigns,
        unfinished: unfinished,
        violations: violations,
        trace: format!("{:016x}", run.trace),
        facts, messages, dropped,
        skipped_s: run.skipped.iter().map(|at| at.as_secs_f64()).collect::<Vec<_>>(),
        faults, writes,
        duration_s: run.duration.as_secs_f64(),
        healed_s: run.healed.map(|d| d.as_secs_f64()),
        drained_s: run.drained.map(|d| d.as_secs_f64()),
        tasks: verdict_dict(py, &run.verdict)?,
    }))
}

fn reign_dict<'py>(py: Python<'py>, run: &Run, reign: &LeadershipPeriod) -> PyResult<Dict<'py>> {
    let best = reign.best.and_then(|best| run.names.get(&best));
    let since = |end: Duration| reign.lost.map(|lost| end.saturating_sub(lost).as_secs_f64());
    Ok(dict!(py, reign => {
        term,
        leader: &*reign.name,
        cause: reign.cause.into_str(),
        at_s: reign.began.as_secs_f64(),
        duration_s: since(reign.began),
        accepted_s: reign.accepted.and_then(since),
        best: best.map(|name| &**name),
        terms,
    }))
}

pub(super) fn seconds(spec: &Bound<'_, PyMapping>, name: &str) -> PyResult<Duration> {
    let value: f64 = spec.get_item(name)?.extract()?;
    duration(name, value)
}

fn duration(name: &str, value: f64) -> PyResult<Duration> {
    Duration::try_from_secs_f64(value)
        .map_err(|e| errors::config(name, format!("{value} is out of bounds: {e}")))
}

fn spec_from(spec: &Bound<'_, PyMapping>) -> PyResult<Spec> {
    let loads = spec.get_item("loads")?.try_iter()?;
    let loads = loads.map(|load| loads_from(load?.cast::<PyMapping>()?));
    let script = spec.get_item("script")?.try_iter()?.map(|step| step_from(&step?));
    let seed: u64 = spec.get_item("seed")?.extract()?;
    let failures: Option<Bound<'_, PyMapping>> = spec.get_item("failures")?.extract()?;
    let failures = failures.map(|failures| failures_from(&failures, seed)).transpose()?;
    let recorded: Vec<(f64, f64)> = spec.get_item("recorded_s")?.extract()?;
    let recorded = recorded
        .into_iter()
        .map(|(from, until)| Ok((duration("recorded_s", from)?, duration("recorded_s", until)?)));
    let sampled: Vec<f64> = spec.get_item("sampled_s")?.extract()?;
    let sampled = sampled.into_iter().map(|at| duration("sampled_s", at));
    let positions: BTreeMap<String, (f64, f64)> = spec.get_item("positions")?.extract()?;
    let bug: Option<String> = spec.get_item("bug")?.extract()?;
    let bug = bug.map(|name| Bug::parse(&name)).transpose().map_err(raise)?;
    Ok(Spec {
        slowness: None,
        job_step: std::time::Duration::ZERO,
        nodes: spec.get_item("nodes")?.extract()?,
        seed,
        duration: seconds(spec, "seconds")?,
        config: config_from(Some(&spec.get_item("config")?))?,
        loads: loads.collect::<PyResult<_>>()?,
        score_fn: spec.get_item("score_fn")?.extract::<Option<Py<PyAny>>>()?.map(score_fn),
        ways: ways_from(spec)?,
        writes: spec.get_item("writes_per_s")?.extract()?,
        reads: spec.get_item("reads_per_s")?.extract()?,
        script: script.collect::<PyResult<_>>()?,
        failures,
        workers: spec.get_item("workers")?.extract()?,
        work: work_from(spec)?,
        disk: spec.get_item("disk")?.extract()?,
        storage: spec.get_item("storage")?.extract()?,
        random_phase: true,
        heal: spec.get_item("heal")?.extract()?,
        bug,
        stop_at_violation: spec.get_item("stop_at_violation")?.extract()?,
        recorded: recorded.collect::<PyResult<_>>()?,
        sampled: sampled.collect::<PyResult<_>>()?,
        positions: positions.into_iter().map(|(name, (x, y))| (name, Position { x, y })).collect(),
        leaderships: false,
        interrupt: Interrupt::default(),
        store_bytes: None,
        store_expiry: None,
    })
}

/// `function` takes the dict of a load. It returns `None` after an error, which it keeps for the caller.
fn score_fn(function: Py<PyAny>) -> ScoreFn {
    ScoreFn::new(move |load| {
        Python::attach(|py| {
            let score = function.call1(py, (load_dict(py, load).ok()?,)).ok()?;
            score.extract(py).ok()
        })
    })
}

fn ways_from(spec: &Bound<'_, PyMapping>) -> PyResult<NetworkModel> {
    let way = |(least, most): (f64, f64)| {
        let bound = |value| duration("latency_s", value);
        Ok::<_, PyErr>((bound(least)?, bound(most)?))
    };
    let between: Vec<(String, String, (f64, f64))> = spec.get_item("ways_s")?.extract()?;
    let between = between.into_iter().map(|(from, to, takes)| Ok(((from, to), way(takes)?)));
    Ok(NetworkModel {
        usual: way(spec.get_item("latency_s")?.extract()?)?,
        between: between.collect::<PyResult<_>>()?,
        loss: spec.get_item("loss")?.extract()?,
    })
}

/// The simulated clients' load, if there is any.
fn work_from(spec: &Bound<'_, PyMapping>) -> PyResult<Option<Work>> {
    let per_s: f64 = spec.get_item("tasks_per_s")?.extract()?;
    let workers: usize = spec.get_item("workers")?.extract()?;
    let work = Work { per_s, mean: seconds(spec, "task_s")?, ..Work::default() };
    Ok((per_s > 0.0 || workers > 0).then_some(work))
}

fn loads_from(load: &Bound<'_, PyMapping>) -> PyResult<Loads> {
    let number = |name: &str| load.get_item(name)?.extract::<f64>();
    let kind: String = load.get_item("kind")?.extract()?;
    let loads = match kind.as_str() {
        "noise" => {
            Loads::noise(number("mean")?, number("deviation")?, load.get_item("seed")?.extract()?)
        }
        "wandering" => {
            let spikes = Spikes {
                per_minute: number("spikes_per_minute")?,
                mean: seconds(load, "spike_s")?,
                depth: number("spike_depth")?,
            };
            let pull = seconds(load, "pull_s")?;
            let seed = load.get_item("seed")?.extract()?;
            Loads::wandering(number("level")?, number("deviation")?, pull, spikes, seed)
        }
        "claims" => Ok(Loads::Claims(number("score")?)),
        _ if load.contains("drawn")? => return load_source(load).map(Loads::Drawn),
        _ => return load_source(load).map(Loads::Given),
    };
    loads.map_err(raise)
}

/// `seed` is that of the simulation. It counts if the failures have none.
fn failures_from(failures: &Bound<'_, PyMapping>, seed: u64) -> PyResult<Failures> {
    let kinds: Vec<String> = failures.get_item("kinds")?.extract()?;
    let kind =
        |name| choose(FailureKind::VARIANTS, "failures.kinds", name, "cannot fail; choose from");
    let kinds: Result<Vec<_>, Error> = kinds.iter().map(|name| kind(name)).collect();
    Ok(Failures {
        mtbf: seconds(failures, "mtbf_s")?,
        mttr: seconds(failures, "mttr_s")?,
        kinds: kinds.map_err(raise)?,
        spare_majority: failures.get_item("spare_majority")?.extract()?,
        seed: failures.get_item("seed")?.extract::<Option<u64>>()?.unwrap_or(seed),
    })
}

fn who(name: String) -> Who {
    match name.as_str() {
        "leader" => Who::Leader,
        "best" => Who::Best,
        "follower" => Who::Follower,
        _ => Who::Named(name.into()),
    }
}

/// Reads `(seconds, action, arguments)`; `hustings.simulation` has checked it.
fn step_from(step: &Bound<'_, PyAny>) -> PyResult<Step> {
    let (at, name, arguments): (f64, String, Bound<'_, PyAny>) = step.extract()?;
    let one = || arguments.get_item(0)?.extract::<String>().map(who);
    let maybe =
        |n: usize| Ok::<_, PyErr>(arguments.get_item(n)?.extract::<Option<String>>()?.map(who));
    let number = |n: usize| arguments.get_item(n)?.extract::<f64>();
    let none = LinkFault::default();
    let action = match name.as_str() {
        "kill" => Action::Kill(one()?),
        "restart" => Action::Restart(one()?),
        "freeze" => Action::Freeze(one()?),
        "resume" => Action::Resume(one()?),
        "isolate" => Action::Isolate(one()?),
        "reconnect" => Action::Reconnect(one()?),
        "campaign" => Action::Campaign(one()?),
        "lag" => Action::Lag(one()?),
        "firewall" => Action::Firewall(one()?),
        "narrow" => Action::Narrow(one()?),
        "partition" => {
            let groups: Vec<Vec<String>> = arguments.extract()?;
            let groups = groups.into_iter().map(|group| group.into_iter().map(who).collect());
            Action::Partition(groups.collect())
        }
        "cut" => Action::Link(maybe(0)?, maybe(1)?, LinkFault { cut: true, ..none }),
        "delay" => {
            let delay = duration("delay", number(2)?)?;
            let jitter = duration("jitter", number(3)?)?;
            Action::Link(maybe(0)?, maybe(1)?, LinkFault { delay, jitter, ..none })
        }
        "drop" => Action::Link(maybe(0)?, maybe(1)?, LinkFault { drop_ratio: number(2)?, ..none }),
        "clock_rate" => Action::ClockRate(one()?, number(1)?),
        "handover" => Action::Handover(maybe(0)?),
        "unseat" => Action::Unseat(one()?),
        "seat" => Action::Seat(one()?),
        "power_cut" => Action::PowerCut(maybe(0)?),
        "rot" => Action::Rot(one()?),
        "full" => Action::Full(one()?),
        "sync_error" => Action::SyncError(one()?),
        "slow_disk" => Action::SlowDisk(one()?, duration("slow_disk", number(1)?)?),
        "hung_disk" => Action::HungDisk(one()?),
        "rollback" => Action::Rollback(one()?, duration("rollback", number(1)?)?),
        "suspend" => Action::Suspend(duration("suspend", number(0)?)?),
        "heal" => Action::Heal,
        other => return Err(errors::config("script", format!("{other:?} is no action"))),
    };
    Ok(Step { at: duration("script", at)?, action })
}
