//! Recoveries and backups for the command line and for local clusters.

use super::errors::raise;
use super::records::{Dict, dict};
use hustings_core::election::recovery::Diagnosis;
use hustings_core::error::{Error, Result};
use hustings_core::ids::ClusterId;
use hustings_node::client::Survey;
use hustings_node::clock::Clock;
use hustings_node::storage::alone::{self, Survivor};
use hustings_node::storage::backup::{self, Summary};
use hustings_node::storage::disk::Disk;
use hustings_node::storage::folder::Folder;
use pyo3::prelude::*;
use std::path::PathBuf;
use std::sync::Arc;

/// Cluster, node, term and index of the last entry, and the voters (name, address), this node first.
type Told = (String, String, u64, u64, Vec<(String, String)>);

/// Makes a stopped node the only voter of its cluster. Without the cluster's id, only reports the content of its
/// directory.
#[pyfunction]
#[pyo3(signature = (data_dir, cluster=None, is_shared=false))]
pub(super) fn force_new_cluster(
    py: Python<'_>,
    data_dir: PathBuf,
    cluster: Option<&str>,
    is_shared: bool,
) -> PyResult<Told> {
    let disk = Arc::new(Folder::new(&data_dir).shared(is_shared)) as Arc<dyn Disk>;
    let done = py.detach(|| match cluster {
        Some(text) => alone::force(&disk, parse(text)?),
        None => alone::examine(&disk),
    });
    let Survivor { cluster, node, term, last, voters } = done.map_err(raise)?;
    let mut voters: Vec<_> = voters.into_iter().collect();
    voters.sort_by_key(|(id, voter)| (*id != node, voter.name.clone()));
    let voters = voters.into_iter().map(|(_, voter)| (voter.name, voter.address)).collect();
    Ok((cluster.to_string(), node.to_string(), term, last, voters))
}

/// Makes the empty folder `data_dir` the data directory of the only voter of a cluster that continues a backup.
#[pyfunction]
pub(super) fn restore(
    py: Python<'_>,
    file: PathBuf,
    data_dir: PathBuf,
    is_shared: bool,
) -> PyResult<Dict<'_>> {
    let now_ms = Clock::wall_us() / 1_000;
    let restored =
        py.detach(|| backup::restore(&file, &Folder::new(&data_dir).shared(is_shared), now_ms));
    summary_dict(py, restored.map_err(raise)?)
}

pub(super) fn summary_dict(py: Python<'_>, summary: Summary) -> PyResult<Dict<'_>> {
    let Summary { head, counts } = summary;
    Ok(dict!(py, counts => {
        cluster_id: head.former.to_string(),
        last_index: head.last_log.1,
        taken_at: head.wall_ms as f64 / 1_000.0,
        unfinished_tasks, outcomes, schedules, values,
    }))
}

pub(super) fn survey_dict(py: Python<'_>, survey: Survey) -> PyResult<Dict<'_>> {
    let (mut silent, mut chosen) = (Vec::new(), None);
    let word = match survey.diagnosis {
        Diagnosis::Led => "led",
        Diagnosis::Electing => "electing",
        Diagnosis::Empty => "empty",
        Diagnosis::Unrelated { .. } => "unrelated",
        Diagnosis::Waiting { silent: voters } => {
            silent.extend(voters.into_iter().map(|voter| (voter.name, voter.address)));
            "waiting"
        }
        Diagnosis::Force { survivor } => {
            chosen = Some(survivor);
            "force"
        }
    };
    let seats = survey.standings.values().flat_map(|standing| &standing.voters).flatten();
    let seats: Vec<&str> = seats.map(|(_, voter)| voter.name.as_str()).collect();
    let nodes = survey.standings.iter().map(|(address, standing)| {
        Ok(dict!(py, standing => {
            id: standing.node.to_string(),
            name: &standing.info.name,
            address: address,
            cluster_id: standing.cluster.map(|id| id.to_string()),
            has_seat: seats.contains(&standing.info.name.as_str()),
            has_leader,
            last_log: (!standing.voters.is_empty()).then_some(standing.last_log),
            is_survivor: Some(standing.node) == chosen,
        }))
    });
    let nodes = nodes.collect::<PyResult<Vec<_>>>()?;
    Ok(dict!(py, survey => { diagnosis: word, silent: silent, nodes: nodes, }))
}

fn parse(text: &str) -> Result<ClusterId> {
    let id = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32);
    id.map(ClusterId).ok_or_else(|| {
        let problem = format!("{text:?} is no id of a cluster; give its 32 hexadecimal digits");
        Error::config("cluster", problem)
    })
}
