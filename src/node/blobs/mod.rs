//! Moves the bytes of large values (blobs) as [`hustings_core::values`] decides. The simulation runs this code too,
//! with its own [`transport`].
//!
//! ```text
//!   client, worker ──Put──▶ leader ──Put──▶ voters      once a majority has it, the leader lists it in the log
//!   worker, client, voter ──Get──▶ a voter that has it  the receiver checks the content against its id
//! ```
//!
//! With an external store, clients and workers ask the leader for the name of an object, and use the store themselves.
//! Whenever that fails they take the way above, on which the node that they ask uses the store.

mod bodies;
mod cache;
pub mod executor;
mod fetching;
mod held_up;
pub mod local;
mod repair;
mod results;
mod store_hits;
mod store_upkeep;
mod store_uploads;
pub(crate) mod uploading;
mod voters;
#[cfg(test)]
mod worker_tests;

use crate::clock::Clock;
use crate::external::ExternalStore;
use crate::net::value_transport::ValueTransport;
use crate::platform::{lock, spawn};
use crate::raft::Consensus;
use bytes::Bytes;
use cache::Cache;
use futures::future::BoxFuture;
use held_up::HeldUp;
use hustings_core::MonotonicTime;
use hustings_core::config::Config;
use hustings_core::ids::{BlobRef, ClusterId, LogIndex, NodeId};
use hustings_core::messages::{Change, Event};
use hustings_core::state::command::Member;
use hustings_core::values::external::Object;
use hustings_core::values::{Stamp, ValueChange, ValueStatus};
use local::LocalCopies;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use store_uploads::Writing;
use tokio::sync::Notify;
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
    input_bytes: u64,
    voters: Voters,
    store: Option<ExternalStore>,
    cluster: Arc<OnceLock<Bytes>>,
    writing: Mutex<BTreeMap<Stamp, Writing>>,
    /// The names of the objects that the leader may have to delete. Locked after the state.
    to_review: Mutex<BTreeSet<String>>,
    /// When the leader may evict values again for a store that stays full.
    next_eviction: Mutex<MonotonicTime>,
    check_wanted: Notify,
    held_up: HeldUp,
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
    /// Bytes that the values of this node's attempts may have together.
    pub input_bytes: u64,
    pub store: Option<ExternalStore>,
    /// The id of the cluster, once it is known.
    pub cluster: Arc<OnceLock<Bytes>>,
}

impl Values {
    /// Starts the background work, which ends with the task loop.
    pub fn start(options: ValuesOptions) -> Arc<Self> {
        let values = Arc::new(Values {
            me: options.me,
            config: options.config,
            clock: options.clock,
            consensus: options.consensus,
            driver: options.driver,
            transport: options.transport,
            local: options.local,
            cache: Cache::new(options.cache_bytes),
            input_bytes: options.input_bytes,
            voters: Voters::default(),
            store: options.store,
            cluster: options.cluster,
            writing: Mutex::default(),
            to_review: Mutex::default(),
            next_eviction: Mutex::default(),
            check_wanted: Notify::new(),
            held_up: HeldUp::default(),
        });
        if values.store.is_some() {
            spawn(values.clone().maintain_store());
        }
        spawn(values.clone().maintain());
        spawn(values.clone().verify_inherited());
        values
    }

    /// Follows an applied entry.
    pub(crate) fn on_applied(&self, index: LogIndex, changes: &[Change]) {
        self.local.on_applied(index, changes);
        for change in changes.iter().rev().take_while(|change| matches!(change, Change::Value(_))) {
            if let &Change::Value(ValueChange::Released(id, object)) = change {
                self.cache.remove(id);
                if self.store.is_some() {
                    self.review_later(id, object);
                }
            } else if let Change::Value(ValueChange::CheckWanted) = change {
                self.check_wanted.notify_one();
            }
        }
    }

    pub(crate) fn status(&self) -> ValueStatus {
        let mut status = self.local.status();
        if let Some(store) = &self.store {
            (status.has_store, status.store_problem) = (true, store.problem());
            self.note_inherited(&mut status.store_problem);
            status.needs_sweep |= self.leads() && !lock(&self.to_review).is_empty();
        }
        (status.held_up, status.held_up_by) =
            self.held_up.report(self.clock.now(), &status.store_problem);
        status
    }

    pub(crate) fn object_of(&self, blob: BlobRef) -> Option<Object> {
        self.local.with(|_, state| state.blobs().object_of(blob))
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
        self.voters.set_leader(leader, address, self.clock.now());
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

    fn cluster(&self) -> Option<ClusterId> {
        ClusterId::from_bytes(self.cluster.get()?)
    }

    fn leads(&self) -> bool {
        self.consensus.as_ref().is_some_and(|consensus| consensus.view().ready)
    }

    fn is_stopped(&self) -> bool {
        self.driver.is_closed()
    }
}
