//! The handles that the services and the background tasks of a node share.

use super::{ClusterView, Lifecycle};
use crate::blobs::Values;
use crate::clock::Clock;
use crate::driver::leadership::LeaderTracker;
use crate::driver::{DriverHandle, Request};
use crate::log::history::History;
use crate::net::dialling::Dialler;
use crate::net::fault_injector::FaultInjector;
use crate::raft::{Consensus, Replica};
use crate::registry::OwnFunctions;
use crate::tls::Tls;
use hustings_core::config::Config;
use hustings_core::state::command::Member;
use std::sync::Arc;

/// The pool is not among them, so that dropping the node ends its runners.
pub(crate) struct Handles {
    pub me: Member,
    pub config: Arc<Config>,
    pub clock: Clock,
    pub view: Arc<ClusterView>,
    /// Raft; `None` on nodes that may not vote.
    pub consensus: Option<Arc<Consensus>>,
    /// The replicated state; empty on non-voters.
    pub state: Replica,
    pub driver: DriverHandle,
    pub leader: Arc<LeaderTracker>,
    pub lifecycle: Arc<Lifecycle>,
    pub history: Arc<History>,
    pub functions: Arc<OwnFunctions>,
    pub values: Arc<Values>,
    pub dialler: Dialler,
    pub injector: FaultInjector,
    pub tls: Option<Arc<Tls>>,
}

impl Handles {
    /// The member that has this address, for nodes or for clients.
    pub(crate) async fn member_at(&self, address: &str) -> Option<Member> {
        let is_meant = |m: &&Member| m.address == address || m.address_for_clients() == address;
        let known = self.state.lock().members().values().find(is_meant).cloned();
        if known.is_some() {
            return known;
        }
        self.driver.ask(Request::Members).await.ok()?.iter().find(is_meant).cloned()
    }
}
