//! The task half of simulated nodes: the product's task loop with simulated runners, and joining the cluster.

use crate::external_store::{Access, CLUSTER};
use crate::network::{Sent, Wire};
use crate::runners::Runners;
use crate::tampering;
use crate::work::Work;
use crate::world::{Instance, World};
use bytes::Bytes;
use hustings_core::config::Config;
use hustings_core::error::Result;
use hustings_core::ids::NodeId;
use hustings_core::load::Load;
use hustings_core::messages::Event;
use hustings_core::record::RecordKind;
use hustings_core::state::command::Member;
use hustings_node::blobs::executor::BlobExecutor;
use hustings_node::blobs::local::{LocalCopies, Medium};
use hustings_node::blobs::{Values, ValuesOptions};
use hustings_node::clock::Clock;
use hustings_node::driver::committer::Committer;
use hustings_node::driver::leadership::LeaderTracker;
use hustings_node::driver::{DriverHandle, Host, Request, TaskLoop, TaskLoopOptions};
use hustings_node::external::ExternalStore;
use hustings_node::log::history::History;
use hustings_node::platform::spawn;
use hustings_node::raft::{Consensus, Replica};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::unbounded_channel;

/// Rows of history that a node keeps until they are copied.
const ROWS: u64 = 4_096;
/// First and longest wait between two attempts to join.
const ROUND: Duration = Duration::from_millis(25);
const SLOW_ROUND: Duration = Duration::from_millis(500);
/// Interval at which a member checks that it still is one.
const CONTENT: Duration = Duration::from_secs(1);
/// The idle CPU that a simulated node measures.
const IDLE: f64 = 0.9;
/// A node caches this fraction of the store.
const CACHE_SHARE: u64 = 8;

/// The task half of a node, for one instance of the node.
#[derive(Clone)]
pub struct Place {
    pub member: Member,
    pub(crate) instance: Arc<Instance>,
    pub clock: Clock,
    pub config: Arc<Config>,
    /// Only on voters.
    pub consensus: Option<Arc<Consensus>>,
    pub values: Arc<Values>,
    pub driver: DriverHandle,
    leader: Arc<LeaderTracker>,
}

pub struct Tenant {
    pub id: NodeId,
    pub name: Arc<str>,
    /// Counts the starts under this id.
    pub incarnation: u64,
    pub(crate) instance: Arc<Instance>,
    pub clock: Clock,
    /// Only on voters.
    pub consensus: Option<Arc<Consensus>>,
    pub(crate) medium: Medium,
}

impl Place {
    /// Starts the task loop of a node.
    pub fn open(
        world: &Arc<World>,
        config: &Arc<Config>,
        work: &Work,
        tenant: Tenant,
    ) -> Result<Place> {
        let Tenant { id, name, incarnation, instance, clock, consensus, medium } = tenant;
        let (driver, inputs) = DriverHandle::new(&name);
        let member = Member {
            id,
            name: name.to_string(),
            address: world.address_of(&name),
            slots: work.slots,
            position: world.positions.get(&*name).copied().unwrap_or_default(),
            voter: consensus.is_some(),
            incarnation,
            level: config.limits.feature_level,
            ..Member::default()
        };
        let state = consensus.as_ref().map_or_else(Replica::default, |c| c.state());
        let wire = Arc::new(Wire::new(world.clone(), id, instance.clone()));
        let values = Values::start(ValuesOptions {
            me: id,
            config: config.clone(),
            clock: clock.clone(),
            consensus: consensus.clone(),
            driver: Arc::new(driver.clone()),
            transport: wire.clone(),
            local: LocalCopies::open(&name, clock.clone(), state.clone(), medium)?,
            cache_bytes: config.limits.blobs_bytes / CACHE_SHARE,
            input_bytes: u64::MAX,
            store: Some(&config.external_store).filter(|url| !url.is_empty()).map(|url| {
                ExternalStore::new(url, Arc::new(Access(world.clone(), id)), clock.clone())
            }),
            cluster: Arc::new(Bytes::from_owner(CLUSTER.to_bytes()).into()),
        });
        let place = Place {
            values: values.clone(),
            member: member.clone(),
            instance: instance.clone(),
            clock: clock.clone(),
            config: config.clone(),
            consensus: consensus.clone(),
            driver: driver.clone(),
            leader: LeaderTracker::new(&member, consensus.clone()),
        };
        let wall = clock.clone();
        let history = Arc::new(History::with_clock(id, &name, ROWS, move || wall.today_us()));
        let (ends, ended) = unbounded_channel();
        let runners =
            Runners::new(world.clone(), (id, name.clone()), instance.clone(), work.clone(), ends);
        let commit = consensus.clone().map(|consensus| {
            let committer = Arc::new(Committer::start(consensus.clone()));
            tampering::between(world, committer, consensus)
        });
        let task_loop = TaskLoop::new(TaskLoopOptions {
            me: member,
            config: config.clone(),
            host: Host {
                clock,
                state,
                commit,
                executor: BlobExecutor::start(values.clone(), Arc::new(runners), ended),
                values,
                functions: crate::work::registered(),
                conditions: Vec::new(),
                tls: None,
            },
            history: history.clone(),
            driver: driver.clone(),
            leader: place.leader.clone(),
            worker_transport: wire,
            cluster_id: Arc::default(),
            observers: Vec::new(),
        });
        spawn(instance.clone().run(task_loop.run(inputs)));
        let load = Load { cpu_available: IDLE, ..Load::default() };
        driver.handle(Event::Measured { load, score: IDLE });
        spawn(copy_rows(world.clone(), place.clone(), name.clone(), history));
        spawn(instance.run(place.leader.clone().follow(driver)));
        spawn(place.clone().stay_joined(world.clone()));
        world.insert_place(&name, place.clone());
        Ok(place)
    }

    /// True if this voter has the large values that it needs to be ready.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.values.local.with(|copies, _| copies.has_caught_up())
    }

    /// True if the task loop leads and has the lease of its quorum.
    pub fn leads(&self) -> bool {
        self.leader.leads() && !self.instance.has_ended()
    }

    /// Asks the leader to admit this node, at least once, and again whenever no leader's stream is open.
    async fn stay_joined(self, world: Arc<World>) {
        let (mut wait, mut introduced) = (ROUND, false);
        let wire = Wire::new(world.clone(), self.member.id, self.instance.clone());
        loop {
            world.clock.sleep(wait).await;
            if !self.instance.awake().await {
                return;
            }
            if introduced && self.leader.is_connected() {
                wait = CONTENT;
                continue;
            }
            wait = (wait * 2).clamp(ROUND, SLOW_ROUND);
            for leader in world.places().into_iter().filter(Place::leads) {
                introduced |= self.join(&wire, &leader).await;
            }
        }
    }

    async fn join(&self, wire: &Wire, leader: &Place) -> bool {
        let (me, them) = (self.member.id, leader.member.id);
        if !matches!(wire.carry(&leader.instance, me, them).await, Sent::Arrived) || !leader.leads()
        {
            return false;
        }
        let check = |answer| Request::CheckNewcomer(self.member.clone(), answer);
        if !matches!(leader.driver.ask(check).await, Ok(None)) {
            return false;
        }
        leader.driver.handle(Event::JoinAsked { member: self.member.clone() });
        matches!(wire.carry(&leader.instance, them, me).await, Sent::Arrived)
    }
}

/// Copies the history of the task loop to the world, without the loads that have not changed.
async fn copy_rows(world: Arc<World>, place: Place, name: Arc<str>, history: Arc<History>) {
    let (mut after, mut loads) = (0, BTreeMap::new());
    while place.instance.clone().run(history.grown(after)).await.is_some() {
        let (rows, next) = history.after(after, ROWS as usize);
        after = next;
        for record in rows.iter().map(|row| &row.record) {
            let load = (record.term, record.value);
            if record.kind != RecordKind::Loaded || loads.insert(record.subject, load) != Some(load)
            {
                world.record(place.member.id, &name, record.clone());
            }
        }
    }
}
