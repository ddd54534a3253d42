//! Makes a stopped node the only voter of its cluster, after a majority of the voters was lost permanently.
//!
//! The log gets two more entries in a new term: a configuration with only this node, and a note of the recovery. That
//! commits all earlier entries in this log, even those that never had a majority. Entries that this log lacks are lost,
//! even if they were confirmed. Therefore the cluster also gets a new id. If an old voter or a copy returns, it is
//! refused because of its old id, and cannot outvote this node.

use super::disk::Disk;
use super::engine::{Change, Engine, Recovered};
use super::health::Health;
use super::identity::IDENTITY;
use super::{Identity, Stores, check_joint, clear, failed, format5, marks, refuse, snapshot_store};
use crate::clock::Clock;
use crate::storage::raft_types::{EncodedBatch, Entry, LogId, SnapshotMeta, Vote, Voter, position};
use hustings_core::error::{Error, Result};
use hustings_core::ids::{ClusterId, LogIndex, NodeId, Term};
use hustings_core::state::command::{Batch, Command};
use hustings_core::state::notes::{Note, Recovery};
use openraft::entry::RaftEntry;
use openraft::{EntryPayload, Membership};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

const NO_VOTER: &str = "its node is no voter; give the data_dir of a voter";

/// What the data directory of a stopped voter contains about its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survivor {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// The term of the last log entry.
    pub term: Term,
    /// The index of the last log entry.
    pub last: LogIndex,
    /// All voters according to the log, including this node.
    pub voters: BTreeMap<NodeId, Voter>,
}

/// Reads `disk` without changing it.
pub fn examine(disk: &Arc<dyn Disk>) -> Result<Survivor> {
    let disk = disk.as_ref();
    let (identity, format, _lock) = take(disk)?;
    if format != format5::FORMAT {
        return read(disk, &identity)?.0.into_voter(disk);
    }
    let (log, snapshot) = format5::read(disk, identity.store)?;
    let meta = snapshot.map(|(meta, _)| meta);
    Stopped::of(disk, &identity, &log, meta.as_ref())?.into_voter(disk)
}

/// What makes a node the only voter of a new cluster.
pub(super) struct Continuation {
    pub cluster: ClusterId,
    pub vote: Vote,
    pub membership: Membership<u64, Voter>,
    pub entries: Vec<Entry>,
}

impl Continuation {
    /// Continues the log of `me`, which ends where `recovery` says. `vote` is its last vote.
    pub(super) fn of(
        (me, voter): (NodeId, Voter),
        recovery: Recovery,
        vote: Option<Vote>,
    ) -> Result<Self> {
        let (last_term, last) = recovery.last_log;
        let term = last_term.max(vote.map_or(0, |vote| vote.leader_id().term)) + 1;
        let membership =
            Membership::new(vec![BTreeSet::from([me.0])], BTreeMap::from([(me.0, voter)]))
                .map_err(|error| Error::Consensus { problem: error.to_string() })?;
        // With the time 0, the entry does not move the clock of the log.
        let note = Batch { at_ms: 0, commands: vec![Command::Note(Note::Recovered(recovery))] };
        let entries = vec![
            Entry::new_membership(LogId::new_term_index(term, last + 1), membership.clone()),
            Entry::new_normal(LogId::new_term_index(term, last + 2), EncodedBatch::from(&note)),
        ];
        let (cluster, vote) = (next_id(recovery.former, me, term), Vote::new(term, me.0));
        Ok(Continuation { cluster, vote, membership, entries })
    }
}

/// Makes the halted node `me`, whose `stores` are in memory, the only voter. Returns the id of the new cluster.
pub fn force_in_memory(
    stores: &Stores,
    former: ClusterId,
    me: (NodeId, Voter),
    wall_ms: u64,
) -> Result<ClusterId> {
    let last = stores.last_log();
    let recovery = Recovery { former, last_log: position(last.as_ref()), wall_ms };
    let new = Continuation::of(me, recovery, stores.log.vote())?;
    stores.log.continue_with(last, new.vote, new.entries);
    Ok(new.cluster)
}

/// Makes the node of `disk` the only voter. `named` must be the cluster's id, as a protection against the wrong
/// directory. Returns the new content.
pub fn force(disk: &Arc<dyn Disk>, named: ClusterId) -> Result<Survivor> {
    force_as(disk, named, None, Clock::wall_us() / 1_000)
}

/// Like [`force`]. With `own`, the node gets this name and address, and need not be a voter.
pub fn force_as(
    disk: &Arc<dyn Disk>,
    named: ClusterId,
    own: Option<Voter>,
    wall_ms: u64,
) -> Result<Survivor> {
    let disk = disk.as_ref();
    let (identity, format, lock) = take(disk)?;
    if format == format5::FORMAT {
        format5::convert(disk, &identity)?;
    }
    let (Stopped { survivor, vote, covered }, mut engine) = read(disk, &identity)?;
    if named != survivor.cluster {
        let (path, known) = (disk.path(""), survivor.cluster);
        let problem = format!("{named} is not the cluster of {path}, which is {known}");
        return Err(Error::config("cluster", problem));
    }
    let voter = own.or_else(|| survivor.voters.get(&survivor.node).cloned());
    let me = (survivor.node, voter.ok_or_else(|| refuse(disk, NO_VOTER))?);
    let recovery = Recovery { former: named, last_log: (survivor.term, survivor.last), wall_ms };
    let new = Continuation::of(me, recovery, vote)?;

    // Write the id first. After a crash, a directory with the new id and the old voters only waits for a majority, and
    // this function can run again.
    let identity = Identity { cluster: Some(new.cluster), ..identity };
    identity.write(disk).map_err(|error| failed(disk, IDENTITY, &error))?;
    clear(disk, |name| format5::is_old(name) || name == marks::DIVERGED)?;

    // After a crash, an installed snapshot may cover more than the log has. The log then continues after the snapshot.
    let gap = covered.map(Change::Purge);
    engine.commit(gap.iter().chain([&Change::Vote(new.vote), &Change::Append(new.entries)]))?;
    drop(engine);
    let now = read(disk, &identity).map(|(stopped, _)| stopped.survivor);
    drop(lock);
    now
}

/// Locks `disk` and returns its identity and format.
fn take(disk: &dyn Disk) -> Result<(Identity, u32, Box<dyn Debug + Send + Sync>)> {
    let found = || {
        let none = || refuse(disk, "it is no data directory; give the data_dir of a voter");
        Identity::read(disk)?.ok_or_else(none)
    };
    // Check before locking, since locking creates the folder; and again afterwards, since the last owner may have
    // changed it.
    found()?;
    let lock = disk.lock()?;
    let (identity, format) = found()?;
    Ok((identity, format, lock))
}

/// Reads a disk in the present format; also returns the open log.
fn read(disk: &dyn Disk, identity: &Identity) -> Result<(Stopped, Engine)> {
    let (engine, log) =
        Engine::open(disk, identity.store, &Arc::new(Health::default()), &Default::default())?;
    let snapshot = snapshot_store::newest(disk, identity.store)?.map(|(meta, _)| meta);
    Ok((Stopped::of(disk, identity, &log, snapshot.as_ref())?, engine))
}

/// The content of a stopped node's directory.
struct Stopped {
    survivor: Survivor,
    vote: Option<Vote>,
    /// The last entry that the snapshot covers, if the log ends before it.
    covered: Option<LogId>,
}

impl Stopped {
    fn of(
        disk: &dyn Disk,
        identity: &Identity,
        log: &Recovered,
        snapshot: Option<&SnapshotMeta>,
    ) -> Result<Stopped> {
        let Some(cluster) = identity.cluster else {
            let problem = "its node never belonged to a cluster; there is nothing to go on with";
            return Err(refuse(disk, problem));
        };
        check_joint(disk, log, snapshot.and_then(|meta| meta.last_log_id))?;
        let told = log.entries.iter().rev().find_map(|entry| match &entry.payload {
            EntryPayload::Membership(membership) => Some(membership),
            _ => None,
        });
        let kept = snapshot.map(|meta| meta.last_membership.membership());
        let voters = told.or(kept).map(voters_of).unwrap_or_default();
        let end = log.entries.last().map(|entry| entry.log_id).or(log.purged);
        let covered = snapshot.and_then(|meta| meta.last_log_id).filter(|id| Some(*id) > end);
        let last = end.max(covered);
        let (term, index) = position(last.as_ref());
        let survivor = Survivor { cluster, node: identity.node, term, last: index, voters };
        Ok(Stopped { survivor, vote: log.vote, covered })
    }

    fn into_voter(self, disk: &dyn Disk) -> Result<Survivor> {
        match self.survivor.voters.contains_key(&self.survivor.node) {
            true => Ok(self.survivor),
            false => Err(refuse(disk, NO_VOTER)),
        }
    }
}

fn voters_of(membership: &Membership<u64, Voter>) -> BTreeMap<NodeId, Voter> {
    let known = |id| Some((NodeId(id), membership.get_node(&id)?.clone()));
    membership.voter_ids().filter_map(known).collect()
}

/// A new cluster id. It differs from all earlier ids and from the id that another surviving voter would compute.
fn next_id(cluster: ClusterId, node: NodeId, term: Term) -> ClusterId {
    let mut hasher = xxhash_rust::xxh3::Xxh3::new();
    hasher.update(&cluster.to_bytes());
    hasher.update(&node.to_bytes());
    hasher.update(&term.to_be_bytes());
    ClusterId(hasher.digest128())
}
