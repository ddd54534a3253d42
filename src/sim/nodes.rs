//! Starts, kills, pauses and restarts simulated nodes. The parts inside a node are those of the product.

use crate::bugs::Bug;
use crate::disk::{Down, SimulatedDisk};
use crate::invariants::{Fact, TaskFact};
use crate::loads::{Loads, ScoreFn, measure};
use crate::network::Wire;
use crate::places::{Place, Tenant};
use crate::work::{Work, content, word};
use crate::world::{Instance, SimVoter, World};
use crate::{Spec, founding, moves, timetable};
use hustings_core::config::Config;
use hustings_core::error::{Error, Result};
use hustings_core::ids::{ClusterId, LogIndex, NodeId, SessionId};
use hustings_core::messages::{Change, Event};
use hustings_core::record::{Cause, Record, RecordKind};
use hustings_core::state::command::{AssignCause, Member};
use hustings_node::blobs::local::Medium;
use hustings_node::disk_watch::DiskWatch;
use hustings_node::platform::random::random_u64;
use hustings_node::platform::{lock, spawn};
use hustings_node::raft::{Consensus, ConsensusOptions, Inconsistency};
use hustings_node::storage::alone::force_in_memory;
use hustings_node::storage::raft_types::{EncodedBatch, Voter};
use hustings_node::storage::{Storage, Stores};
use openraft::EntryPayload;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use xxhash_rust::xxh3::xxh3_64;

/// Interval at which a node without a voter's seat asks for one.
const JOIN_EVERY: Duration = Duration::from_millis(200);
/// First ids of voters that lost their old id, and of workers.
const NEWCOMERS: u64 = 1_000;
const WORKERS: u64 = 1_000_000_000;

/// Where a node keeps its persistent data.
enum Home {
    Memory(Stores, Medium),
    Disk(SimulatedDisk),
}

/// Creates and controls the nodes of one world.
#[derive(Clone)]
pub(crate) struct Nodes {
    pub(super) world: Arc<World>,
    pub(super) config: Arc<Config>,
    /// True if restarted nodes keep their log. Otherwise they return under a new id and take their old seat.
    disk: bool,
    /// True if log, vote and snapshots are on simulated disks, through the product's storage.
    storage: bool,
    /// What clients submit. `None`: a simulation without tasks.
    work: Option<Work>,
    loads: Arc<BTreeMap<Arc<str>, Arc<Mutex<Loads>>>>,
    score_fn: Option<ScoreFn>,
    instances: Arc<Mutex<u64>>,
}

impl Nodes {
    /// Takes the loads out of `spec`. They belong to the voters `names`, in that order.
    pub(crate) fn new(world: Arc<World>, names: &[Arc<str>], spec: &mut Spec) -> Self {
        let loads = spec.loads.drain(..).map(|loads| Arc::new(Mutex::new(loads)));
        Nodes {
            world,
            config: Arc::new(spec.config.clone()),
            disk: spec.disk,
            storage: spec.storage,
            work: spec.work.clone(),
            loads: Arc::new(names.iter().cloned().zip(loads).collect()),
            score_fn: spec.score_fn.clone(),
            instances: Arc::default(),
        }
    }

    /// Starts `names` as the first voters of one cluster, with the ids 1, 2, 3 and so on.
    pub(crate) async fn found(&self, names: &[Arc<str>]) -> Result<()> {
        let founders: Vec<_> = (1..).map(NodeId).zip(names.iter().cloned()).collect();
        self.start_founders(&founders).await?;
        self.let_found(&founders).await
    }

    /// New ids for all voters.
    pub(crate) fn new_founders(&self) -> Vec<(NodeId, Arc<str>)> {
        let names = self.world.voters().into_iter().map(|(name, _)| name);
        names.map(|name| (NodeId(NEWCOMERS + self.next_instance()), name)).collect()
    }

    /// Starts the dead voters empty, and lets them found a new cluster in the background.
    pub(crate) async fn found_again(&self, founders: Vec<(NodeId, Arc<str>)>) {
        // A founding that fails is detected later, because nobody leads.
        if self.start_founders(&founders).await.is_ok() {
            let this = self.clone();
            spawn(async move { this.let_found(&founders).await });
        }
    }

    /// Starts the dead `voter` as the only voter of a cluster that continues its log.
    pub(crate) async fn continue_alone(&self, name: &Arc<str>, voter: &SimVoter) -> Result<()> {
        let seat = Voter { address: self.world.address_of(name), name: name.to_string() };
        let (former, wall_ms) =
            (ClusterId(self.next_instance().into()), self.world.clock.today_us() / 1_000);
        force_in_memory(&voter.stores, former, (voter.id, seat), wall_ms)?;
        self.start(name, voter.id, Home::Memory(voter.stores.clone(), voter.medium.clone())).await
    }

    async fn start_founders(&self, founders: &[(NodeId, Arc<str>)]) -> Result<()> {
        for (place, (id, name)) in founders.iter().enumerate() {
            let home = self.new_home();
            if let Home::Disk(disk) = &home {
                disk.change_defects(|it| it.slow = self.world.slowness.syncs.get(place).copied());
            }
            self.start(name, *id, home).await?;
        }
        Ok(())
    }

    async fn let_found(&self, founders: &[(NodeId, Arc<str>)]) -> Result<()> {
        let members = founders.iter().map(|(id, name)| member(&self.world, *id, name));
        let members: Vec<Member> = members.collect();
        let mut addresses: Vec<String> = members.iter().map(|m| m.address.clone()).collect();
        addresses.sort();
        let founding = members.into_iter().filter_map(|me| {
            let (world, config, voter) =
                (self.world.clone(), self.config.clone(), self.world.voter(&me.name)?);
            Some(founding::found(world, config, me, voter, addresses.clone()))
        });
        futures::future::try_join_all(founding).await.map(drop)
    }

    /// Empty storage for a new node.
    fn new_home(&self) -> Home {
        match self.storage {
            true => Home::Disk(SimulatedDisk::new(self.world.bug == Some(Bug::SyncForgets))),
            false => Home::Memory(Stores::default(), Medium::default()),
        }
    }

    async fn start(&self, name: &Arc<str>, id: NodeId, home: Home) -> Result<()> {
        let world = self.world.clone();
        let (stores, medium, disk) = match home {
            Home::Memory(stores, medium) => (stores, medium, None),
            Home::Disk(disk) => {
                let (storage, stores) = Storage::open(Arc::new(disk.clone()))?;
                (stores, Medium::Disk(storage.clone()), Some((disk, storage)))
            }
        };
        let instance = Arc::new(Instance::default());
        let clock = world.clock.twin();
        let (applied, changes) = unbounded_channel();
        let (told, writer_name, writer) = (world.clone(), name.clone(), instance.clone());
        let consensus = Consensus::start(ConsensusOptions {
            me: id,
            address: world.address_of(name),
            config: self.config.clone(),
            clock: clock.clone(),
            peers: Arc::new(Wire::new(world.clone(), id, instance.clone())),
            stores: stores.clone(),
            records: Arc::new(move |record| {
                // Nobody reads what a process writes while it dies.
                if !writer.has_ended() {
                    told.record(id, &writer_name, record);
                }
            }),
            applied,
        })
        .await?;
        let number = self.next_instance();
        let (founding, started) = (Arc::default(), world.elapsed());
        let voter = SimVoter {
            id,
            instance: instance.clone(),
            consensus,
            clock,
            founding,
            stores,
            disk,
            medium,
            started,
        };
        spawn(self.clone().end_with_disk(name.clone(), voter.clone()));
        self.watch_log(name.clone(), voter.clone());
        let is_restarted = world.voter(name).is_some();
        world.insert_voter(name, voter.clone());
        world.note(Fact::Disturbed);
        world.record(id, name, Record::new(RecordKind::NodeStarted));
        let place = self.work.as_ref().map(|work| {
            let (name, clock) = (name.clone(), voter.clock.clone());
            let (consensus, medium) = (Some(voter.consensus.clone()), voter.medium.clone());
            let tenant =
                Tenant { id, name, incarnation: number, instance, clock, consensus, medium };
            Place::open(&world, &self.config, work, tenant)
        });
        let Ok(place) = place.transpose() else {
            // The disk has failed already, as it would for a real node at this point.
            self.kill(name).await;
            return Ok(());
        };
        self.watch_disk(name, &voter, place.as_ref());
        spawn(watch_applied(world, name.clone(), voter.clone(), place, number, changes));
        self.measure(name, voter, is_restarted);
        Ok(())
    }

    fn watch_disk(&self, name: &Arc<str>, voter: &SimVoter, place: Option<&Place>) {
        let is_watched = self.world.bug != Some(Bug::HungDiskIgnored);
        let Some((_, storage)) = voter.disk.clone().filter(|_| is_watched) else { return };
        let (world, id, name) = (self.world.clone(), voter.id, name.clone());
        let watch = DiskWatch {
            storage,
            consensus: Some(voter.consensus.clone()),
            driver: place.map(|place| place.driver.clone()),
            clock: voter.clock.clone(),
            timeout: self.config.limits.disk_timeout,
            records: Box::new(move |record| world.record(id, &name, record)),
        };
        spawn(voter.instance.clone().run(watch.run()));
    }

    /// Lets a voter that has lost confirmed entries rejoin under a new id, as a real node does. Without a rollback of
    /// its disk, no voter may find that, or that a leader contradicts it.
    fn watch_log(&self, name: Arc<str>, voter: SimVoter) {
        let this = self.clone();
        let watch = async move {
            let found = voter.instance.clone().run(voter.consensus.inconsistency());
            let Some(found) = found.await else { return };
            let is_explained = matches!(found, Inconsistency::RolledBack { .. })
                && lock(&this.world.rolled_back).contains(&voter.id);
            if !is_explained {
                this.world.broken("G5", format!("{name} has lost what it confirmed: {found:?}"));
            }
            if this.world.bug != Some(Bug::RollbackIgnored) && this.kill(&name).await {
                let id = NodeId(NEWCOMERS + this.next_instance());
                this.world.record(id, &name, Record::new(RecordKind::Rejoined));
                if this.start(&name, id, this.new_home()).await.is_ok() {
                    spawn(take_seat(this.world.clone(), name, id));
                }
            }
        };
        spawn(watch);
    }

    /// Gives the dead voter `name` an earlier copy of its disk.
    pub(crate) fn replace_disk(&self, name: &Arc<str>, disk: SimulatedDisk) {
        let Some(mut voter) = self.world.voter(name) else { return };
        voter.disk = voter.disk.map(|(_, storage)| (disk, storage));
        lock(&self.world.rolled_back).insert(voter.id);
        self.world.insert_voter(name, voter);
    }

    /// Starts a node that does not vote, with an id of its own.
    pub(crate) fn start_worker(&self, name: &Arc<str>) {
        let Some(work) = &self.work else { return };
        let incarnation = self.next_instance();
        let (id, clock) = (NodeId(WORKERS + incarnation), self.world.clock.twin());
        let (instance, name) = (Arc::default(), name.clone());
        let (consensus, medium) = Default::default();
        let tenant =
            Tenant { id, name: name.clone(), incarnation, instance, clock, consensus, medium };
        if Place::open(&self.world, &self.config, work, tenant).is_ok() {
            self.world.record(id, &name, Record::new(RecordKind::NodeStarted));
        }
    }

    fn next_instance(&self) -> u64 {
        let mut instances = lock(&self.instances);
        *instances += 1;
        *instances
    }

    fn measure(&self, name: &Arc<str>, voter: SimVoter, is_restarted: bool) {
        let (loads, score_fn) = (self.loads.get(name).cloned(), self.score_fn.clone());
        let config = self.config.clone();
        spawn(async move {
            match loads {
                Some(loads) => measure(loads, score_fn, config, voter, is_restarted).await,
                // All nodes measure the same.
                None => voter.founding.on_score(voter.consensus.own_score()),
            }
        });
    }

    /// Ends a node without a shutdown.
    pub(crate) async fn kill(&self, name: &str) -> bool {
        let Some((id, instance, _)) =
            self.world.process_of(name).filter(|(_, instance, _)| !instance.has_ended())
        else {
            return false;
        };
        instance.end();
        self.world.record_fault(id, id, Record::fault(Cause::KILLED), 0.0);
        if let Some(voter) = self.world.voter(name) {
            if let Some((disk, storage)) = &voter.disk {
                disk.change_defects(|it| it.hung = false);
                storage.halt();
            }
            voter.consensus.shutdown().await;
        }
        true
    }

    /// Ends a node by a power cut. Unsynced data may be lost or partly written, as drawn from `seed`.
    pub(crate) async fn cut_power(&self, name: &str, seed: u64) -> bool {
        if !self.kill(name).await {
            return false;
        }
        if let Some(mut voter) = self.world.voter(name)
            && let Some((disk, storage)) = voter.disk
        {
            voter.disk = Some((disk.reopened(Down::Power(seed)), storage));
            self.world.insert_voter(&Arc::from(name), voter);
        }
        true
    }

    /// The simulated disk of a voter, if it has one.
    pub(crate) fn disk(&self, name: &str) -> Option<(NodeId, SimulatedDisk)> {
        let voter = self.world.voter(name)?;
        voter.disk.map(|(disk, _)| (voter.id, disk))
    }

    /// Ends a node whose disk fails, as a real node does. Unsynced data may be lost.
    async fn end_with_disk(self, name: Arc<str>, voter: SimVoter) {
        let Some((_, storage)) = &voter.disk else { return };
        if voter.instance.clone().run(storage.health().wait()).await.is_some() {
            self.world.record_fault(voter.id, voter.id, Record::fault(Cause::DISK_FAILED), 0.0);
            self.cut_power(&name, random_u64()).await;
        }
    }

    /// Restarts a dead node.
    pub(crate) async fn restart(&self, name: &str) -> Result<bool> {
        if self.world.process_of(name).is_none_or(|(_, instance, _)| !instance.has_ended()) {
            return Ok(false);
        }
        let name: Arc<str> = Arc::from(name);
        let Some(voter) = self.world.voter(&name) else {
            self.start_worker(&name);
            return Ok(true);
        };
        let kept = match (crate::bugs::surviving(self.world.bug, &voter), &voter.disk) {
            (Some((id, stores)), _) => Some((id, Home::Memory(stores, Medium::default()))),
            (None, Some((disk, _))) => Some((voter.id, Home::Disk(disk.reopened(Down::Process)))),
            (None, None) => self
                .disk
                .then(|| (voter.id, Home::Memory(voter.stores.clone(), voter.medium.clone()))),
        };
        let newcomer = || (NodeId(NEWCOMERS + self.next_instance()), self.new_home());
        let (mut id, home) = kept.unwrap_or_else(newcomer);
        self.world.record_fault(id, id, Record::fault(Cause::RESTARTED), 0.0);
        let full = voter.disk.as_ref().is_some_and(|(disk, _)| disk.defects().full);
        match self.start(&name, id, home).await {
            // A node does not start with damaged data. Its operator gives it an empty disk and a new id.
            Err(Error::CorruptLog { .. } | Error::Storage { .. }) if !full => {
                self.world.record_fault(id, id, Record::fault(Cause::REFUSED_TO_START), 0.0);
                let (new, home) = newcomer();
                id = new;
                self.start(&name, id, home).await?;
            }
            other => other?,
        }
        if lock(&self.world.moves).contains_key(&name) {
            spawn(moves::announce(self.world.clone(), name.clone()));
        }
        if id != voter.id {
            spawn(take_seat(self.world.clone(), name, id));
        }
        Ok(true)
    }

    /// Asks the leader to make `name` a voter, or to remove its seat.
    pub(crate) fn change_seat(&self, name: &str, seated: bool) {
        let Some(voter) = self.world.voter(name) else { return };
        for leader in self.world.leaders() {
            let (id, member) = (voter.id, member(&self.world, voter.id, name));
            spawn(async move {
                // The answer does not matter here: the invariants check the group afterwards.
                let _ = match seated {
                    true => leader.consensus.seat(member).await.map(drop),
                    false => leader.consensus.unseat(id).await.map(drop),
                };
            });
        }
    }

    /// Pauses a node. Messages to it are delayed, not lost.
    pub(crate) fn freeze(&self, name: &str) -> bool {
        let Some((id, instance, clock)) = self.world.process_of(name) else { return false };
        if instance.has_ended() || instance.is_frozen() {
            return false;
        }
        instance.set_frozen(true);
        clock.freeze();
        self.world.record_fault(id, id, Record::fault(Cause::FROZEN), 0.0);
        true
    }

    /// Resumes a paused node.
    pub(crate) fn resume(&self, name: &str) -> bool {
        let Some((id, instance, clock)) =
            self.world.process_of(name).filter(|(_, instance, _)| instance.is_frozen())
        else {
            return false;
        };
        clock.resume();
        instance.set_frozen(false);
        self.nudge(name);
        self.world.record_fault(id, id, Record::fault(Cause::RESUMED), 0.0);
        true
    }

    /// Wakes all timers of a node, because its clock has changed.
    pub(crate) fn nudge(&self, name: &str) {
        if let Some(voter) = self.world.voter(name) {
            voter.consensus.nudge();
        }
        if let Some(place) = self.world.place(name) {
            place.driver.handle(Event::TimerFired);
        }
    }
}

pub(super) fn member(world: &World, id: NodeId, name: &str) -> Member {
    let (name, address) = (name.to_owned(), world.address_of(name));
    Member { id, name, address, voter: true, ..Member::default() }
}

/// Gives a node that returned without data its old seat back: asks the leader until it has the seat. If the node dies
/// first and returns with the same new id, it still needs the seat.
async fn take_seat(world: Arc<World>, name: Arc<str>, new: NodeId) {
    loop {
        world.clock.sleep(JOIN_EVERY).await;
        let Some(voter) = world.voter(&name).filter(|voter| voter.id == new) else { return };
        if voter.instance.has_ended() {
            continue;
        }
        let Some(leader) = world.leaders().next() else { continue };
        if leader.consensus.voters().contains_key(&new) {
            return;
        }
        // If the request is refused or lost, it is repeated in the next round.
        let _ = leader.consensus.seat(member(&world, new, &name)).await;
    }
}

pub(super) fn digest(batch: &EncodedBatch) -> u64 {
    xxh3_64(&batch.bytes)
}

/// Passes the changes of an entry to the diary and the invariants.
fn note_changes(
    world: &World,
    at: Duration,
    name: &Arc<str>,
    node: NodeId,
    index: LogIndex,
    changes: &[Change],
) {
    let news = world.diary(|diary| diary.begin_entry(name, index));
    for change in changes {
        let fact = match change {
            Change::Submitted { spec } => {
                if spec.session == SessionId::default() {
                    timetable::note_run(world, spec);
                }
                TaskFact::Entered { node, index, task: spec.id, content: content(spec) }
            }
            Change::Assigned { spec, token, cause, .. } => {
                let copy = *cause == AssignCause::Copied;
                TaskFact::Assigned { index, task: spec.id, token: *token, copy }
            }
            Change::Narrowed { spec, token, .. } => {
                TaskFact::Narrowed { index, task: spec.id, token: *token }
            }
            Change::Finished { finished, .. } => {
                let (task, outcome) = (finished.task, Arc::from(word(&finished.outcome)));
                if news {
                    world.diary(|diary| diary.outcome(at, task, name, false, &outcome));
                }
                TaskFact::Finished { node, index, task, outcome }
            }
            _ => continue,
        };
        world.note_at(at, Fact::Task(fact));
    }
}

/// Passes the entries that one instance of a node applies to the invariants.
async fn watch_applied(
    world: Arc<World>,
    name: Arc<str>,
    voter: SimVoter,
    place: Option<Place>,
    number: u64,
    mut changes: UnboundedReceiver<(LogIndex, Vec<Change>)>,
) {
    while let Some((index, changes)) = changes.recv().await {
        if voter.instance.has_ended() {
            return;
        }
        world.note_logs();
        let (at, entry) = (world.elapsed(), voter.stores.log.entry(index));
        if let Some(place) = &place {
            if let Some(entry) = &entry {
                world.read(at, &voter, entry, &changes);
            }
            note_changes(&world, at, &name, voter.id, index, &changes);
            place.driver.handle(Event::Applied { index, changes });
        }
        // Entries that came in a snapshot or were already purged are not checked.
        let Some(entry) = entry else { continue };
        let term = entry.log_id.committed_leader_id().term;
        let content = match &entry.payload {
            EntryPayload::Normal(batch) => digest(batch),
            other => xxh3_64(format!("{other:?}").as_bytes()),
        };
        if let EntryPayload::Membership(membership) = &entry.payload {
            let voters: Vec<BTreeSet<NodeId>> = membership
                .get_joint_config()
                .iter()
                .map(|set| set.iter().copied().map(NodeId).collect())
                .collect();
            world.note(Fact::Grouped { node: voter.id, index, voters });
        }
        let entry = (term, content);
        world.note_at(at, Fact::Applied { node: voter.id, instance: number, index, entry });
    }
}
