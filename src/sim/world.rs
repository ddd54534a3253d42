//! The simulated world: its nodes, time, links and observations.

use crate::bugs::Bug;
use crate::chronicle::Chronicle;
use crate::clients::Crowd;
use crate::diary::Diary;
use crate::disk::SimulatedDisk;
use crate::external_store::Bucket;
use crate::invariants::{Fact, LogEntry, Observer, PaperFact, TaskFact};
use crate::messages::Recorder;
use crate::network::{KEEP_ALIVE, RETRANSMISSION};
use crate::places::Place;
use crate::recovery::Cut;
use crate::slowness::Slowness;
use crate::states::Sampler;
use crate::total_queue::Kind;
use crate::value_audit::ValueFigures;
use crate::workload::Ledger;
use crate::{Run, Spec};
use hustings_core::election::stalls::Failure;
use hustings_core::ids::{FencingToken, NodeId, TaskId};
use hustings_core::load::Position;
use hustings_core::messages::Change;
use hustings_core::record::{Record, RecordKind};
use hustings_core::state::command::Batch;
use hustings_node::blobs::local::Medium;
use hustings_node::clock::{Clock, START};
use hustings_node::membership::founding::FoundingState;
use hustings_node::net::faults::{FaultTable, LinkFault};
use hustings_node::platform::lock;
use hustings_node::platform::random::random_range;
use hustings_node::raft::Consensus;
use hustings_node::storage::raft_types::Entry;
use hustings_node::storage::{Storage, Stores};
use openraft::EntryPayload;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Tokio's timers have a resolution of 1 ms. Stretching virtual time by this factor gives 0.1 ms.
pub(crate) const STRETCH: u32 = 10;
/// Rows that one run keeps. Further ones are only counted.
pub const MAX_ROWS: usize = 4_000_000;

/// Delays and losses of messages.
#[derive(Clone, Debug, Default)]
pub struct NetworkModel {
    /// Shortest and longest delay in one direction.
    pub usual: (Duration, Duration),
    /// The same between two nodes, by name. Applies in both directions, unless the other one is given too.
    pub between: BTreeMap<(String, String), (Duration, Duration)>,
    /// Share of lost messages. On streams they arrive late, because TCP repeats them.
    pub loss: f64,
}

impl NetworkModel {
    fn between(&self, from: &str, to: &str) -> (Duration, Duration) {
        let way = |a: &str, b: &str| self.between.get(&(a.to_owned(), b.to_owned()));
        way(from, to).or_else(|| way(to, from)).copied().unwrap_or(self.usual)
    }

    /// The longest round trip without a loss.
    pub(crate) fn longest_trip(&self) -> Duration {
        let most = self.between.values().map(|way| way.1).max().unwrap_or_default();
        most.max(self.usual.1) * 2
    }
}

/// One instance of a node: its process, from the start to the end.
#[derive(Debug, Default)]
pub(crate) struct Instance {
    ended: AtomicBool,
    frozen: AtomicBool,
    changed: Notify,
}

impl Instance {
    /// True if the node was killed.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended.load(SeqCst)
    }

    /// True if the node is paused.
    pub(crate) fn is_frozen(&self) -> bool {
        self.frozen.load(SeqCst)
    }

    /// True if the node is neither killed nor paused.
    pub(crate) fn is_running(&self) -> bool {
        !self.has_ended() && !self.is_frozen()
    }

    pub(super) fn end(&self) {
        self.ended.store(true, SeqCst);
        self.changed.notify_waiters();
    }

    pub(super) fn set_frozen(&self, frozen: bool) {
        self.frozen.store(frozen, SeqCst);
        self.changed.notify_waiters();
    }

    /// Waits while the node is paused. Returns false if it ends first.
    pub(crate) async fn awake(&self) -> bool {
        // A simulation has one thread, so nothing changes between the check and the wait.
        while self.is_frozen() && !self.has_ended() {
            self.changed.notified().await;
        }
        !self.has_ended()
    }

    pub(crate) async fn over(&self) {
        while !self.has_ended() {
            self.changed.notified().await;
        }
    }

    /// Runs `work` to its end, or returns `None` when the node dies.
    pub(crate) async fn run<T>(self: Arc<Self>, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.over() => None,
            done = work => Some(done),
        }
    }
}

/// The Raft half of a voter: a role with a fixed name, whose id may change.
#[derive(Clone)]
pub(crate) struct SimVoter {
    pub id: NodeId,
    pub(crate) instance: Arc<Instance>,
    pub consensus: Arc<Consensus>,
    pub clock: Clock,
    /// State of the founding protocol on this node.
    pub(crate) founding: Arc<FoundingState>,
    /// Log, vote and snapshots, which survive the node.
    pub stores: Stores,
    /// The simulated disk and the storage on it; `None`: memory that never fails.
    pub disk: Option<(SimulatedDisk, Arc<Storage>)>,
    /// Its copies of large values, which survive the node like its log.
    pub(crate) medium: Medium,
    /// Virtual time of its start.
    pub started: Duration,
}

/// One row of the history.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// Microseconds of virtual time since the start.
    pub at_us: u64,
    pub node: NodeId,
    pub name: Arc<str>,
    pub record: Record,
}

/// What all nodes of a simulation share. Real nodes share nothing.
/// Maps and vectors of plain values are consistent even after a panic, which ends the run anyway.
pub struct World {
    /// The true time, used for faults and results.
    pub clock: Clock,
    /// The current faults of the links.
    pub table: FaultTable,
    /// The planted bug, if any.
    pub bug: Option<Bug>,
    /// The messages of chosen times.
    pub(crate) recorder: Recorder,
    /// The states of the nodes at chosen times.
    pub(crate) sampler: Mutex<Sampler>,
    /// True if the voters run plain Raft, so that the rules of the paper are checked.
    pub(crate) is_plain: bool,
    pub(crate) slowness: Slowness,
    /// Where nodes stand, by name.
    pub(crate) positions: BTreeMap<String, Position>,
    /// True once all faults have ended for good.
    pub(crate) is_repaired: AtomicBool,
    /// Voters whose disks were rolled back.
    pub(crate) rolled_back: Mutex<BTreeSet<NodeId>>,
    /// Leaders and the voters that their entries do not reach.
    lags: Mutex<BTreeSet<(NodeId, NodeId)>>,
    /// Nodes behind a firewall, and nodes that lose their large packets.
    pub(crate) obstructed: Mutex<Vec<(NodeId, Failure)>>,
    /// The contents of the external store.
    pub(crate) bucket: Mutex<Bucket>,
    /// The addresses of the nodes that have moved.
    pub(crate) moves: Mutex<BTreeMap<Arc<str>, String>>,
    pub(crate) ledger: Ledger,
    pub(crate) crowd: Crowd,
    ways: NetworkModel,
    voters: Mutex<BTreeMap<Arc<str>, SimVoter>>,
    places: Mutex<BTreeMap<Arc<str>, Place>>,
    diary: Mutex<Diary>,
    numbers: AtomicU64,
    /// The last entry that the invariants have read.
    read: AtomicU64,
    faults: AtomicU64,
    results: Mutex<Run>,
    observer: Mutex<Observer>,
    chronicle: Mutex<Chronicle>,
}

fn draw((least, most): (Duration, Duration)) -> Duration {
    Duration::from_micros(random_range(least.as_micros() as u64..=most.as_micros() as u64))
}

impl World {
    /// The world of a simulation, with its first voters.
    pub(crate) fn new(spec: &Spec) -> Self {
        World {
            clock: Clock::imagined(STRETCH),
            table: FaultTable::default(),
            bug: spec.bug,
            recorder: Recorder::new(spec.recorded.clone()),
            sampler: Mutex::new(Sampler::new(spec.sampled.clone())),
            is_plain: spec.config.election.plain,
            slowness: spec.slowness.clone().unwrap_or_default(),
            positions: spec.positions.clone(),
            is_repaired: AtomicBool::new(false),
            rolled_back: Mutex::default(),
            lags: Mutex::default(),
            obstructed: Mutex::default(),
            bucket: Mutex::new(Bucket::new(spec)),
            ledger: Ledger::default(),
            crowd: Crowd::default(),
            ways: spec.ways.clone(),
            voters: Mutex::default(),
            places: Mutex::default(),
            moves: Mutex::default(),
            diary: Mutex::default(),
            numbers: AtomicU64::new(0),
            read: AtomicU64::new(0),
            faults: AtomicU64::new(0),
            results: Mutex::default(),
            observer: Mutex::new(Observer::new(spec)),
            chronicle: Mutex::default(),
        }
    }

    /// Virtual time since the start.
    pub fn elapsed(&self) -> Duration {
        self.clock.now().since(START)
    }

    pub(crate) fn voter(&self, name: &str) -> Option<SimVoter> {
        lock(&self.voters).get(name).cloned()
    }

    pub(crate) fn voters(&self) -> Vec<(Arc<str>, SimVoter)> {
        lock(&self.voters).iter().map(|(name, voter)| (name.clone(), voter.clone())).collect()
    }

    /// The voters that are alive, including paused ones.
    pub(crate) fn living(&self) -> Vec<(Arc<str>, SimVoter)> {
        self.voters().into_iter().filter(|(_, voter)| !voter.instance.has_ended()).collect()
    }

    /// The voters that are neither dead nor paused.
    pub(crate) fn running(&self) -> Vec<(Arc<str>, SimVoter)> {
        self.voters().into_iter().filter(|(_, voter)| voter.instance.is_running()).collect()
    }

    /// The living voters that consider themselves ready leaders.
    pub(crate) fn leaders(&self) -> impl Iterator<Item = SimVoter> + use<> {
        self.living()
            .into_iter()
            .map(|(_, voter)| voter)
            .filter(|voter| voter.consensus.view().ready)
    }

    /// Id, instance and clock of a node, whether it is a voter or not.
    pub(crate) fn process_of(&self, name: &str) -> Option<(NodeId, Arc<Instance>, Clock)> {
        if let Some(voter) = self.voter(name) {
            return Some((voter.id, voter.instance, voter.clock));
        }
        self.place(name).map(|place| (place.member.id, place.instance, place.clock))
    }

    /// The names of all nodes, voters first.
    pub fn names(&self) -> Vec<Arc<str>> {
        let (voters, places) = (lock(&self.voters), lock(&self.places));
        voters
            .keys()
            .chain(places.keys().filter(|name| !voters.contains_key(*name)))
            .cloned()
            .collect()
    }

    /// The task half of the node `name`.
    pub fn place(&self, name: &str) -> Option<Place> {
        lock(&self.places).get(name).cloned()
    }

    /// The task half of the node that has `id` now.
    pub(crate) fn place_of(&self, id: NodeId) -> Option<Place> {
        lock(&self.places).values().find(|place| place.member.id == id).cloned()
    }

    /// The task halves of all nodes, by name.
    pub fn places(&self) -> Vec<Place> {
        lock(&self.places).values().cloned().collect()
    }

    pub(super) fn insert_place(&self, name: &Arc<str>, place: Place) {
        lock(&self.places).insert(name.clone(), place);
    }

    pub(crate) fn lags(&self) -> MutexGuard<'_, BTreeSet<(NodeId, NodeId)>> {
        lock(&self.lags)
    }

    /// See [`Slowness::slowest_exchange`].
    pub(crate) fn slowest_exchange(&self) -> Duration {
        self.slowness.slowest_exchange(&self.ways)
    }

    /// True if the links between two nodes have no fault in either direction.
    pub(crate) fn is_link_sound(&self, a: NodeId, b: NodeId) -> bool {
        [self.table.fault(a, b), self.table.fault(b, a)] == [LinkFault::default(); 2]
    }

    /// Returns a new number each time.
    pub fn number(&self) -> u64 {
        self.numbers.fetch_add(1, SeqCst) + 1
    }

    /// Delay of the next message to or from a client.
    pub(crate) fn draw_latency(&self) -> Duration {
        draw(self.ways.usual)
    }

    /// Delay of the next message from `from` to `to`.
    pub(crate) fn draw_way(&self, from: NodeId, to: NodeId) -> Duration {
        let way = match self.ways.between.is_empty() {
            true => self.ways.usual,
            false => self.ways.between(&self.name_of(from), &self.name_of(to)),
        };
        let (mut takes, mut resent) = (draw(way), RETRANSMISSION + way.1 * 2);
        while resent < KEEP_ALIVE && self.loses() {
            takes += resent;
            resent *= 2;
        }
        takes
    }

    /// The longest round trip between two nodes without a loss.
    pub(crate) fn longest_trip(&self, from: NodeId, to: NodeId) -> Duration {
        self.ways.between(&self.name_of(from), &self.name_of(to)).1 * 2
    }

    fn loses(&self) -> bool {
        const MILLION: u64 = 1_000_000;
        let loss = self.ways.loss;
        loss > 0.0 && random_range(0..=MILLION - 1) < (loss * MILLION as f64) as u64
    }

    /// Notes what the node `who` observed about a task.
    pub fn tell(&self, kind: Kind, task: TaskId, who: &Arc<str>, token: Option<FencingToken>) {
        let at = self.elapsed();
        lock(&self.diary).node_saw(at, kind, task, who, token);
    }

    /// Gives access to the diary.
    pub fn diary<T>(&self, look: impl FnOnce(&mut Diary) -> T) -> T {
        look(&mut lock(&self.diary))
    }

    /// The voter that has `id` now.
    pub(crate) fn voter_of(&self, id: NodeId) -> Option<SimVoter> {
        lock(&self.voters).values().find(|voter| voter.id == id).cloned()
    }

    /// The name of the node `id`.
    pub(crate) fn name_of(&self, id: NodeId) -> Arc<str> {
        if let Some((name, _)) = lock(&self.voters).iter().find(|(_, voter)| voter.id == id) {
            return name.clone();
        }
        let places = lock(&self.places);
        let found = places.iter().find(|(_, place)| place.member.id == id);
        found.map_or_else(|| Arc::from(""), |(name, _)| name.clone())
    }

    pub(super) fn insert_voter(&self, name: &Arc<str>, voter: SimVoter) {
        lock(&self.voters).insert(name.clone(), voter);
    }

    /// Removes all nodes. They and the world refer to each other, so they would never be freed.
    pub(super) fn clear(&self) {
        lock(&self.voters).clear();
        lock(&self.places).clear();
    }

    /// Adds a row of history that `node` wrote.
    pub fn record(&self, node: NodeId, name: &Arc<str>, record: Record) {
        let at_us = self.elapsed().as_micros() as u64;
        if record.kind == RecordKind::BecameLeader {
            self.voter_of(node).iter().for_each(|voter| self.note_group(voter));
            self.note(Fact::Led { node, term: record.term });
        }
        if matches!(record.kind, RecordKind::HandoverStarted | RecordKind::Fault) {
            self.note(Fact::Disturbed);
        }
        if matches!(record.kind, RecordKind::NodeStarted | RecordKind::Fault) {
            self.note(Fact::Task(TaskFact::Faulted));
        }
        self.note_for_paper(PaperFact::of_record(node, &record));
        lock(&self.chronicle).on_record(self, node, &record);
        if matches!(record.kind, RecordKind::Suspected | RecordKind::PollLost | RecordKind::Voted) {
            self.waits(node);
        }
        self.faults.fetch_add(u64::from(record.kind == RecordKind::Fault), SeqCst);
        let mut seen = self.results();
        if seen.rows.len() < MAX_ROWS {
            seen.rows.push(Row { at_us, node, name: name.clone(), record });
        } else {
            seen.dropped += 1;
        }
    }

    /// Records that a fault began or ended.
    pub(crate) fn record_fault(&self, writer: NodeId, subject: NodeId, fault: Record, value: f64) {
        let record = fault.subject(subject).value(value);
        self.record(writer, &self.name_of(writer), record);
    }

    /// Number of faults that began or ended so far.
    pub(crate) fn faults(&self) -> u64 {
        self.faults.load(SeqCst)
    }

    /// Tells the invariants the voters in the log of `voter`. Raft uses them before they are committed.
    pub(crate) fn note_group(&self, voter: &SimVoter) {
        let sets = voter.consensus.voter_sets();
        self.note(Fact::Appended(sets.iter().map(|set| set.iter().copied().collect()).collect()));
    }

    /// A recovery has cut the history off.
    pub(crate) fn rewind(&self, cut: &Cut) {
        self.ledger.rewind(cut.common);
        self.read.store(cut.common, SeqCst);
        lock(&self.chronicle).on_new_cluster();
        let touched = lock(&self.observer).rewind(self.elapsed(), cut);
        self.diary(|diary| diary.rewind(cut.common, touched));
    }

    /// Adds a message to the trace. Two runs with the same seed have the same trace.
    pub fn trace(&self, kind: u8, from: NodeId, to: NodeId, bytes: &[u8]) {
        self.trace_at(self.elapsed(), kind, from, to, bytes);
    }

    /// [`World::trace`] for a caller that has read the clock already.
    pub(crate) fn trace_at(&self, at: Duration, kind: u8, from: NodeId, to: NodeId, bytes: &[u8]) {
        let at = at.as_micros() as u64;
        let mut seen = self.results();
        let mut head = [0; 25];
        head[0] = kind;
        head[1..9].copy_from_slice(&at.to_le_bytes());
        head[9..17].copy_from_slice(&from.to_bytes());
        head[17..25].copy_from_slice(&to.to_bytes());
        let with_head = xxh3_64_with_seed(&head, seen.trace);
        seen.trace = xxh3_64_with_seed(bytes, with_head);
        seen.messages += 1;
    }

    /// Gives access to the results that are collected during the run.
    pub(crate) fn results(&self) -> MutexGuard<'_, Run> {
        lock(&self.results)
    }

    /// Gives access to the counts about large values.
    pub(super) fn count_values<T>(&self, count: impl FnOnce(&mut ValueFigures) -> T) -> T {
        count(&mut self.results().values)
    }

    /// Passes a fact to the invariants.
    pub fn note(&self, fact: Fact) {
        self.note_at(self.elapsed(), fact);
    }

    /// [`World::note`] for a caller that has read the clock already.
    pub(crate) fn note_at(&self, at: Duration, fact: Fact) {
        lock(&self.observer).note(at, &fact);
    }

    /// Passes a fact to the invariants if the voters run plain Raft.
    pub(crate) fn note_for_paper(&self, fact: impl Into<Option<PaperFact>>) {
        if let Some(fact) = fact.into().filter(|_| self.is_plain) {
            self.note(Fact::Paper(fact));
        }
    }

    /// Gives access to the periods of leadership.
    pub(super) fn chronicle(&self) -> MutexGuard<'_, Chronicle> {
        lock(&self.chronicle)
    }

    /// Reports a violation that is found only at the end.
    pub(crate) fn broken(&self, promise: &'static str, problem: String) {
        let at = self.elapsed();
        lock(&self.observer).broken(promise, at, problem);
    }

    /// Passes an entry of the log to the invariants, if no node has applied it before.
    pub(super) fn read(&self, at: Duration, voter: &SimVoter, entry: &Entry, changes: &[Change]) {
        let index = entry.log_id.index();
        if self.read.fetch_max(index, SeqCst) >= index {
            return;
        }
        crate::value_audit::count_copies(self, voter, changes);
        let batch = match &entry.payload {
            EntryPayload::Normal(encoded) => encoded.decode().unwrap_or_default(),
            EntryPayload::Blank | EntryPayload::Membership(_) => Batch::default(),
        };
        let wall_ms = self.clock.today_us() / 1_000;
        let entry = LogEntry { index, wall_ms, batch: &batch, changes };
        lock(&self.observer).read(at, &entry);
    }

    /// Gives access to the results of the invariants.
    pub(crate) fn observed<T>(&self, look: impl FnOnce(&Observer) -> T) -> T {
        look(&lock(&self.observer))
    }

    /// Takes all observations, and the violations.
    pub(super) fn take_results(&self) -> Run {
        let (facts, reigns) = (self.observed(Observer::facts), self.chronicle().take_reigns());
        let violations = lock(&self.observer).take_violations();
        Run { facts, reigns, violations, ..std::mem::take(&mut *self.results()) }
    }
}
