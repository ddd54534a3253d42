//! The phases in which a node leaves its cluster, stops, or restarts within its process.

use hustings_core::error::Error;
use hustings_core::ids::LogIndex;
use hustings_core::state::notes::Recovery;
use hustings_core::state::outline::LogOutline;
use std::sync::atomic::AtomicBool;
use tokio::sync::Notify;
use tokio::sync::SetOnce;

#[derive(Debug, Default)]
pub(crate) struct Lifecycle {
    /// The node is leaving the cluster; its score is 0.
    pub(crate) draining: AtomicBool,
    /// Set when the node begins to stop; new clients are refused then.
    pub stopping: SetOnce<()>,
    /// Submissions are refused, on open streams too.
    pub(crate) refusing: AtomicBool,
    /// This node was removed from its cluster.
    pub(crate) removed: AtomicBool,
    /// Notified when the grace period of a stop must end now.
    pub hurry: Notify,
    /// Set if this node can never become a member; it then stops.
    pub(crate) fatal: SetOnce<Error>,
    /// Set if this node cannot go on in its present cluster, or under its present id.
    pub(crate) restart: SetOnce<Restart>,
}

impl Lifecycle {
    pub(super) fn rejoin(&self, reason: Reason) {
        let _ = self.restart.set(Restart::Rejoin(reason));
    }
}

/// How a node goes on after a restart within its process.
#[derive(Clone, Debug)]
pub(crate) enum Restart {
    /// As the only voter of a new cluster that continues its log.
    Alone,
    /// Under a new id and with an empty log, unless accepted work would be lost by that.
    Rejoin(Reason),
}

/// Why a node gives up its id and its log.
#[derive(Clone, Debug)]
pub(crate) enum Reason {
    /// Its cluster was continued by another one, which has a voter at `address` whose log has this `outline`.
    Recovered { recovery: Recovery, outline: LogOutline, address: String },
    /// It founded a cluster alone, and the voter at `address` of another cluster lists it.
    ListedElsewhere { name: String, address: String },
    /// It lacks an entry that it has confirmed.
    RolledBack { index: LogIndex },
    /// It has no log, and its cluster exists no more.
    ClusterGone,
}
