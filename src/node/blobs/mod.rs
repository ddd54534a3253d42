//! Moves the bytes of large values (blobs) as [`hustings_core::values`] decides. The simulation runs this code too,
//! with its own [`transport`].
//!
//! ```text
//!   client, worker ──Put──▶ leader ──Put──▶ voters      once a majority has it, the leader lists it in the log
//!   worker, client, voter ──Get──▶ a voter that has it  the receiver checks the content against its id
//! ```

mod bodies;
mod cache;
pub mod executor;
mod fetching;
pub mod local;
mod repair;
pub(crate) mod uploading;
mod voters;

use crate::clock::Clock;
use crate::net::value_transport::ValueTransport;
use crate::platform::spawn;
use crate::raft::Consensus;
use cache::Cache;
use futures::future::BoxFuture;
use hustings_core::config::Config;
use hustings_core::ids::NodeId;
use hustings_core::messages::Event;
use hustings_core::state::command::Member;
use local::LocalCopies;
use std::sync::Arc;
use uploading::ValueRequest;
use voters::{Voter, Voters};

/// The task loop, as far as large values need it.
pub trait DriverPort: Send + Sync {
    /// Returns false if the loop has ended.
    fn request(&self, request: ValueRequest) -> bool;
    /// Reports the pause or the end of an attempt.
    fn report(&self, event: Event);
    fn is_closed(&self) -> bool;
    /// Resolves when the loop has ended.
    fn closed(&self) -> BoxFuture<'_, ()>;
}

/// The large values of one node.
pub struct Values {
    me: NodeId,
    config: Arc<Config>,
    clock: Clock,
    /// `None` on nodes that may not vote.
    consensus: Option<Arc<Consensus>>,
    driver: Arc<dyn DriverPort>,
    transport: Arc<dyn ValueTransport>,
    /// The copies that this node keeps as a voter.
    pub local: LocalCopies,
    cache: Cache,
    voters: Voters,
}

/// The parts that [`Values`] needs.
pub struct ValuesOptions {
    pub me: NodeId,
    pub config: Arc<Config>,
    pub clock: Clock,
    pub consensus: Option<Arc<Consensus>>,
    pub driver: Arc<dyn DriverPort>,
    pub transport: Arc<dyn ValueTransport>,
    pub local: LocalCopies,
    /// Bytes of recently used values that the nodes of this machine keep in memory.
    pub cache_bytes: u64,
}

impl Values {
    /// Starts the background work, which ends with the task loop.
    pub fn start(options: ValuesOptions) -> Arc<Self> {
        let ValuesOptions { me, config, clock, consensus, driver, transport, local, cache_bytes } =
            options;
        let (cache, voters) = (Cache::new(cache_bytes), Voters::default());
        let values =
            Values { me, config, clock, consensus, driver, transport, local, cache, voters };
        let values = Arc::new(values);
        spawn(values.clone().maintain());
        spawn(values.clone().verify_inherited());
        values
    }

    /// Notes the members that the leader sent. A node without the log knows the voters only from them.
    pub(crate) fn see_members(&self, members: &[Member]) {
        let voters = members.iter().filter(|member| member.voter);
        let voters = voters.map(|member| (member.id, member.address.clone())).collect();
        // In a large cluster this node may not be among those that are told.
        let rank = members.iter().filter(|member| !member.voter).position(|it| it.id == self.me);
        self.voters.set_told(voters, rank.unwrap_or(usize::from(self.me.0 as u16)));
        let host = members.iter().find(|member| member.id == self.me).map(Member::host);
        self.cache.share_machine(members.iter().filter(|it| Some(it.host()) == host).count());
    }

    /// Notes the leader that has connected to this node.
    pub(crate) fn see_leader(&self, leader: NodeId, address: &str) {
        self.voters.set_leader(leader, address);
    }

    /// Frees all memory, because the node has stopped.
    pub fn clear(&self) {
        self.cache.clear();
        self.local.clear();
    }

    /// The other voters, in the order in which to ask them.
    fn other_voters(&self) -> Vec<Arc<Voter>> {
        let group = self.consensus.as_ref().map(|consensus| consensus.voters());
        let group = group.filter(|group| group.contains_key(&self.me));
        let group =
            group.map(|group| group.iter().map(|(id, v)| (*id, v.address.clone())).collect());
        self.voters.others(self.me, group)
    }

    fn leads(&self) -> bool {
        self.consensus.as_ref().is_some_and(|consensus| consensus.view().ready)
    }

    fn is_stopped(&self) -> bool {
        self.driver.is_closed()
    }
}
