//! Simulated clients of the log: they write, read, observe which node dispatches, and note the answers.

use crate::bugs::Bug;
use crate::invariants::Fact;
use crate::nodes::digest;
use crate::world::{SimVoter, World};
use hustings_core::config::ElectionConfig;
use hustings_core::election::RaftRole;
use hustings_core::ids::{LogIndex, NodeId, TaskId};
use hustings_core::state::command::{Batch, Command};
use hustings_node::platform::random::random_range;
use hustings_node::platform::spawn;
use hustings_node::raft::View;
use hustings_node::storage::raft_types::{EncodedBatch, Entry};
use openraft::EntryPayload;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

/// How long a client waits for one answer.
const PATIENCE: Duration = Duration::from_secs(2);
/// Acknowledged writes that one run remembers.
pub(crate) const MAX_TOLD: usize = 1_000_000;
/// Interval at which leaders dispatch, if they may.
const DISPATCH_EVERY: Duration = Duration::from_millis(25);
/// How often and how far the bug `AckBeforeCommit` searches for its entry.
const EARLY_LOOKS: u32 = 20;
const EARLY_LOOK: Duration = Duration::from_micros(100);
const EARLY_ENTRIES: u64 = 20;
/// For the bug `LeaseOnWallClock`: the step of the wall clock, and the mean number of readings between two steps.
const WALL_STEP: Duration = Duration::from_hours(1);
const WALL_STEP_ONE_IN: u64 = 80;

/// State that all clients share.
#[derive(Default)]
pub(crate) struct Ledger {
    known: AtomicU64,
    last_term: AtomicU64,
}

impl Ledger {
    /// The highest acknowledged index.
    pub(crate) fn known(&self) -> LogIndex {
        self.known.load(SeqCst)
    }

    /// A recovery took the entries after `common` from the log.
    pub(crate) fn rewind(&self, common: LogIndex) {
        self.known.fetch_min(common, SeqCst);
        self.last_term.store(0, SeqCst);
    }
}

fn acknowledge(world: &World, index: LogIndex, content: u64, term: u64) {
    world.ledger.known.fetch_max(index, SeqCst);
    let mut results = world.results();
    results.writes.1 += 1;
    if results.acknowledged.len() < MAX_TOLD {
        results.acknowledged.push((world.elapsed(), index));
    }
    drop(results);
    if world.ledger.last_term.fetch_max(term, SeqCst) < term {
        world.chronicle().on_accepted(world.elapsed(), term);
    }
    world.note(Fact::Acknowledged { index, content });
}

/// Writes `rate` times a second, each time through every node that considers itself a ready leader.
pub(super) async fn write(world: Arc<World>, rate: f64) {
    if rate <= 0.0 {
        return;
    }
    let every = Duration::from_secs_f64(1.0 / rate);
    loop {
        world.clock.sleep(every).await;
        for voter in world.leaders().filter(|voter| !voter.instance.is_frozen()) {
            spawn(write_once(world.clone(), voter));
        }
    }
}

fn patience(world: &World) -> Duration {
    world.clock.stretch(PATIENCE.max(world.slowest_exchange() * 10))
}

/// Sends one write. Returns true if it was acknowledged.
pub(super) async fn write_once(world: Arc<World>, voter: SimVoter) -> bool {
    world.results().writes.0 += 1;
    let (number, _) = world.results().writes;
    let command = Command::Cancel { task: TaskId(number.into()) };
    let batch = Batch { at_ms: world.elapsed().as_millis() as u64, commands: vec![command] };
    let content = digest(&EncodedBatch::from(&batch));
    let term = voter.consensus.view().term;
    let proposal = voter.consensus.propose(term, batch).await;
    if world.bug == Some(Bug::AckBeforeCommit) {
        return acknowledge_early(&world, &voter, content, term).await;
    }
    let patience = patience(&world);
    match tokio::time::timeout(patience, proposal).await {
        Ok(Ok(index)) if voter.instance.awake().await => {
            acknowledge(&world, index, content, term);
            true
        }
        // Unknown: the write may still be in the log.
        _ => false,
    }
}

/// Planted bug: acknowledges a write that only the leader has stored.
async fn acknowledge_early(world: &World, voter: &SimVoter, content: u64, term: u64) -> bool {
    for _ in 0..EARLY_LOOKS {
        let (_, last) = voter.consensus.view().last_log;
        for index in last.saturating_sub(EARLY_ENTRIES)..=last {
            let entry = voter.stores.log.entry(index);
            let mine = |entry: Entry| match entry.payload {
                EntryPayload::Normal(batch) => digest(&batch) == content,
                _ => false,
            };
            if entry.is_some_and(mine) && !voter.instance.has_ended() {
                acknowledge(world, index, content, term);
                return true;
            }
        }
        world.clock.sleep(EARLY_LOOK).await;
    }
    false
}

/// Reads `rate` times a second from a random node.
pub(super) async fn read(world: Arc<World>, rate: f64) {
    if rate <= 0.0 {
        return;
    }
    let every = Duration::from_secs_f64(1.0 / rate);
    loop {
        world.clock.sleep(every).await;
        let voters = world.living();
        let last = voters.len().saturating_sub(1) as u64;
        let drawn = voters.into_iter().nth(random_range(0..=last) as usize);
        if let Some((_, voter)) = drawn {
            spawn(read_once(world.clone(), voter));
        }
    }
}

async fn read_once(world: Arc<World>, voter: SimVoter) {
    let known = world.ledger.known();
    let node = voter.id;
    if world.bug == Some(Bug::StaleRead) {
        world.note(Fact::Read { node, known, seen: voter.consensus.applied().1 });
        return;
    }
    let patience = patience(&world);
    let confirmed = tokio::time::timeout(patience, voter.consensus.confirm()).await;
    let seen = voter.consensus.applied().1;
    if let Ok(Ok(())) = confirmed
        && voter.instance.awake().await
    {
        world.note(Fact::Read { node, known, seen });
    }
}

/// True if some leader that may dispatch has working links to a majority, and none of these nodes has a fault.
fn is_sound(world: &World, awake: &[(Arc<str>, SimVoter)], leaders: &[(&SimVoter, View)]) -> bool {
    leaders.iter().filter(|(voter, view)| view.ready && !voter.clock.is_wrong()).any(
        |(leader, view)| {
            let near = |voter: &SimVoter| {
                voter.id == leader.id || world.is_link_sound(leader.id, voter.id)
            };
            let company = awake.iter().filter(|(_, voter)| {
                view.voters.contains_key(&voter.id) && !voter.clock.is_wrong() && near(voter)
            });
            company.count() > view.voters.len() / 2
        },
    )
}

/// Planted bug: a lease by a wall clock that is sometimes changed by an hour.
#[derive(Default)]
struct WallLease {
    set_back: bool,
    answered_at: Duration,
}

impl WallLease {
    /// The time on this wall clock.
    fn now(&mut self, world: &World) -> Duration {
        if random_range(0..=WALL_STEP_ONE_IN) == 0 {
            self.set_back = !self.set_back;
        }
        world.elapsed() + if self.set_back { Duration::ZERO } else { WALL_STEP }
    }

    /// True if the lease is valid by this clock. `answered`: it is valid by the right clock.
    fn lasts(&mut self, world: &World, lease: Duration, answered: bool) -> bool {
        let now = self.now(world);
        if answered {
            self.answered_at = now;
        }
        now.saturating_sub(self.answered_at) < lease
    }
}

/// Notes which nodes dispatch, and excuses elections while there is a fault.
pub(super) async fn dispatch(world: Arc<World>, election: ElectionConfig) {
    // With slow heartbeats, leaders change too slowly for the shortest interval to see more.
    let (every, lease) = (DISPATCH_EVERY.max(election.heartbeat / 4), election.dispatch_lease());
    let mut wall_leases: BTreeMap<NodeId, WallLease> = BTreeMap::new();
    let mut groups = BTreeMap::new();
    loop {
        world.clock.sleep(every).await;
        let voters = world.running();
        let views = voters.iter().map(|(_, voter)| (voter, voter.consensus.view()));
        let leaders: Vec<_> = views.filter(|(_, view)| view.role == RaftRole::Leader).collect();
        // Without polls, any voter that misses the leader campaigns.
        let may_miss = election.plain && !world.table.faults().is_empty();
        if may_miss || !is_sound(&world, &voters, &leaders) {
            world.note(Fact::Disturbed);
        }
        for (voter, view) in leaders {
            let may = match world.bug {
                Some(Bug::DispatchOnServerState) => true,
                Some(Bug::LeaseOnWallClock) => {
                    let wall = wall_leases.entry(voter.id).or_default();
                    wall.lasts(&world, lease, view.ready)
                }
                _ => view.ready,
            };
            // The lease is measured by the node's own clock, so it is only valid if that clock is right.
            if may && !voter.clock.is_wrong() {
                let known = groups.insert(voter.id, view.voters.clone());
                if known.is_none_or(|known| !Arc::ptr_eq(&known, &view.voters)) {
                    world.note_group(voter);
                }
                if voter.disk.is_some() {
                    let took = voter.consensus.on_probe().disk;
                    world.note(Fact::Exchanged {
                        node: voter.id,
                        peer: voter.id,
                        is_vote: false,
                        took,
                    });
                }
                world.note(Fact::Dispatched { node: voter.id, term: view.term });
            }
        }
    }
}
