//! The options of a node.

use crate::dashboard;
use crate::load::{LoadSource, OwnScore};
use crate::log::history::History;
use crate::runner::thread_slot::Threads;
use crate::services::enrolment::Enrolment;
use crate::storage::disk::Disk;
use hustings_core::config::Config;
use hustings_core::load::Position;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Clone)]
pub struct NodeOptions {
    /// Unique in the cluster.
    pub name: String,
    /// `host:port`; port 0 takes a free port.
    pub listen: String,
    /// The `host:port` for other nodes, if it differs from `listen`.
    pub advertise: Option<String>,
    /// A separate listener for clients; `None`: clients use the same listener as nodes.
    pub clients: Option<ClientListener>,
    /// The folder with the node's certificate; all connections use TLS. `None`: no encryption, loopback only.
    pub tls: Option<PathBuf>,
    /// Where new nodes with a token can get a certificate.
    pub enrolment: Option<Enrolment>,
    /// Distances between positions only affect the assignment of tasks.
    pub position: Position,
    /// Number of tasks that run at once; 0: the node runs none.
    pub slots: u32,
    /// Labels that tasks can require.
    pub labels: BTreeMap<String, String>,
    /// Resources besides slots, in thousandths.
    pub resources: BTreeMap<String, u64>,
    /// True if pickled functions and arguments may run here.
    pub allow_pickle: bool,
    /// Runs thread tasks inside this process; `None`: they run in runner processes like all others.
    pub threads: Option<Arc<dyn Threads>>,
    /// True if clients may set faults. For tests only.
    pub allow_faults: bool,
    /// Fixed or simulated load; `None`: the node measures its load.
    pub load: Option<LoadSource>,
    /// Replaces the formula of the score.
    pub own_score: Option<Arc<OwnScore>>,
    pub config: Config,
    /// True if the node may become a voter. Otherwise it needs no log.
    pub may_vote: bool,
    /// Storage of log, vote and snapshots; `None`: in memory, lost when the node stops.
    pub disk: Option<Arc<dyn Disk>>,
    pub runner_argv: Vec<OsString>,
    /// Environment variables of runners, added to those of this process.
    pub runner_env: Vec<(String, OsString)>,
    /// HTTP endpoints for the dashboard and metrics.
    pub endpoints: dashboard::Endpoints,
    /// The OTLP collector for spans of traced tasks; `None`: the one that the environment names, if any.
    pub otlp: Option<String>,
    /// The history of the node that this one replaces in its process.
    pub earlier_history: Option<Arc<History>>,
}

/// A listener for clients only.
#[derive(Clone, Debug)]
pub struct ClientListener {
    /// `host:port`; port 0 takes a free port.
    pub listen: String,
    /// The `host:port` for clients, if it differs from `listen`.
    pub advertise: Option<String>,
}
