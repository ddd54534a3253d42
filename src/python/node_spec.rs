//! Reads the arguments of a node from a `NodeSpec` of `_local/node_spec.py`.

use super::arguments::parse_resources;
use super::config::config_from;
use super::errors::{self, raise};
use super::threads::NodeThreads;
use hustings_core::error::Error;
use hustings_core::load::{Load, Position};
use hustings_node::dashboard::{Endpoint, Endpoints};
use hustings_node::load::LoadSource;
use hustings_node::platform::runners;
use hustings_node::storage::disk::Disk;
use hustings_node::storage::folder::Folder;
use hustings_node::{ClientListener, Enrolment, NodeOptions};
use pyo3::prelude::*;
use pyo3::types::PyMapping;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Not JSON, which has neither infinite settings nor paths that are not UTF-8.
#[derive(FromPyObject)]
pub(super) struct NodeSpec<'py> {
    name: String,
    listen: String,
    advertise: Option<String>,
    clients: Option<(String, Option<String>)>,
    position: (f64, f64),
    slots: i64,
    labels: Option<BTreeMap<String, String>>,
    resources: Option<BTreeMap<String, f64>>,
    allow_pickle: bool,
    allow_threads: bool,
    allow_faults: bool,
    load: Option<Bound<'py, PyMapping>>,
    config: Option<Bound<'py, PyAny>>,
    may_vote: bool,
    data_dir: Option<PathBuf>,
    runner_argv: Vec<OsString>,
    runner_env: Option<BTreeMap<String, OsString>>,
    metrics: Option<(String, bool)>,
    http: Option<(String, bool)>,
    http_tls: Option<PathBuf>,
    http_failures: bool,
    http_values: bool,
    http_start: Option<String>,
    tls: Option<PathBuf>,
    enrolment: Option<(String, PathBuf)>,
    otlp: Option<String>,
    own_score: bool,
}

impl NodeSpec<'_> {
    pub(super) fn into_options(self) -> PyResult<NodeOptions> {
        let config = config_from(self.config.as_ref())?;
        let allow_threads = self.allow_threads || !runners::are_available();
        let threads =
            allow_threads.then(|| NodeThreads::shared(&self.name, &config, self.allow_pickle));
        let folder =
            self.data_dir.map(|path| Folder::new(&path).shared(config.limits.shared_data_dir));
        Ok(NodeOptions {
            name: self.name,
            listen: self.listen,
            advertise: self.advertise,
            clients: self.clients.map(|(listen, advertise)| ClientListener { listen, advertise }),
            tls: self.tls,
            enrolment: self.enrolment.map(|(listen, authority)| Enrolment { listen, authority }),
            position: Position { x: self.position.0, y: self.position.1 },
            slots: parse_slots(self.slots)?,
            labels: self.labels.unwrap_or_default(),
            resources: parse_resources(self.resources.unwrap_or_default())?,
            allow_pickle: self.allow_pickle,
            threads,
            allow_faults: self.allow_faults,
            load: self.load.as_ref().map(load_source).transpose()?,
            own_score: self.own_score.then(Arc::default),
            config,
            may_vote: self.may_vote,
            disk: folder.map(|folder| Arc::new(folder) as Arc<dyn Disk>),
            runner_argv: self.runner_argv,
            runner_env: self.runner_env.unwrap_or_default().into_iter().collect(),
            endpoints: Endpoints {
                metrics: self.metrics.map(|(listen, open)| Endpoint { listen, open }),
                page: self.http.map(|(listen, open)| Endpoint { listen, open }),
                page_tls: self.http_tls,
                page_failures: self.http_failures,
                page_values: self.http_values,
                page_start: self.http_start,
            },
            otlp: self.otlp,
            earlier_history: None,
        })
    }
}

/// Reads the option `load=`: `{"kind": "measured", "own_process": ...}`, `{"kind": "constant", ...}` or `{"kind":
/// "trace", "times": [...], "values": [...]}`. A trace has one CPU availability for each time, and optionally one of
/// memory (`"memories"`).
pub(super) fn load_source(load: &Bound<'_, PyMapping>) -> PyResult<LoadSource> {
    let kind: String = load.get_item("kind")?.extract()?;
    let source = match kind.as_str() {
        "measured" => {
            let own_process = load.get_item("own_process")?.extract()?;
            Ok(LoadSource::measured(Duration::ZERO, own_process))
        }
        "constant" => LoadSource::constant(one_load(load)?),
        "trace" => {
            let times_s: Vec<f64> = load.get_item("times")?.extract()?;
            let values: Vec<f64> = load.get_item("values")?.extract()?;
            let at_rest = one_load(load)?;
            let memories: Vec<f64> = match load.contains("memories")? {
                true => load.get_item("memories")?.extract()?,
                false => vec![at_rest.memory_available; values.len()],
            };
            if memories.len() != values.len() {
                let problem = format!("{} entries for {} values", memories.len(), values.len());
                return Err(errors::config("load.memories", problem));
            }
            let points = values.into_iter().zip(memories);
            let loads = points.map(|(cpu_available, memory_available)| Load {
                cpu_available,
                memory_available,
                cpu_percent: 100.0 * (1.0 - cpu_available),
                ..at_rest
            });
            LoadSource::trace(times_s, loads.collect(), true)
        }
        other => {
            let kinds = "\"measured\", \"constant\" or \"trace\"";
            Err(Error::config("load.kind", format!("{other:?} is not {kinds}")))
        }
    };
    source.map_err(raise)
}

fn one_load(load: &Bound<'_, PyMapping>) -> PyResult<Load> {
    let number = |name: &str, default: f64| -> PyResult<f64> {
        let given = if load.contains(name)? { load.get_item(name)?.extract()? } else { None };
        Ok(given.unwrap_or(default))
    };
    let cpu_available = number("cpu", 1.0)?;
    Ok(Load {
        cpu_available,
        memory_available: number("memory", 1.0)?,
        uptime_s: number("uptime_s", 0.0)?,
        cpu_percent: number("cpu_percent", 100.0 * (1.0 - cpu_available))?,
        available_mb: number("available_mb", 0.0)?,
        synthetic: true,
        tasks_cpu: 0.0,
    })
}

fn parse_slots(slots: i64) -> PyResult<u32> {
    u32::try_from(slots).map_err(|_| {
        let problem = format!("{slots} is out of bounds; it must lie in [0, 4096]");
        errors::config("slots", problem)
    })
}
