//! Makes a stopped node the only voter of its cluster, after a majority of the voters was lost permanently.
//!
//! The log gets one more entry: a configuration with only this node, in a new term. That commits all earlier entries in
//! this log, even those that never had a majority. Entries that this log lacks are lost, even if they were confirmed.
//! Therefore the cluster also gets a new id. If an old voter or a copy returns, it is refused because of its old id,
//! and cannot outvote this node.

use super::disk::Disk;
use super::engine::{Change, Engine, Recovered};
use super::health::Health;
use super::identity::IDENTITY;
use super::{Identity, check_joint, failed, format5, snapshot_store};
use crate::storage::raft_types::{Entry, LogId, SnapshotMeta, Vote, Voter, position};
use hustings_core::error::{Error, Result};
use hustings_core::ids::{ClusterId, LogIndex, NodeId, Term};
use openraft::entry::RaftEntry;
use openraft::{EntryPayload, Membership};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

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
        return read(disk, &identity).map(|(stopped, _)| stopped.survivor);
    }
    let (log, snapshot) = format5::read(disk, identity.store)?;
    let meta = snapshot.map(|(meta, ..)| meta);
    Stopped::of(disk, &identity, &log, meta.as_ref()).map(|stopped| stopped.survivor)
}

/// Makes the node of `disk` the only voter. `named` must be the cluster's id, as a protection against the wrong
/// directory. Returns the new content.
pub fn force(disk: &Arc<dyn Disk>, named: ClusterId) -> Result<Survivor> {
    let disk = disk.as_ref();
    let (identity, format, lock) = take(disk)?;
    if format == format5::FORMAT {
        format5::convert(disk, &identity)?;
    }
    let (Stopped { survivor, vote, last, covered }, mut engine) = read(disk, &identity)?;
    if named != survivor.cluster {
        let (path, known) = (disk.path(""), survivor.cluster);
        let problem = format!("{named} is not the cluster of {path}, which is {known}");
        return Err(Error::config("cluster", problem));
    }
    let me = survivor.node;
    let term = position(last.as_ref()).0.max(vote.map_or(0, |vote| vote.leader_id().term)) + 1;
    // Write the id first. After a crash, a directory with the new id and the old voters only waits for a majority, and
    // this function can run again.
    let identity = Identity { cluster: Some(next_id(survivor.cluster, me, term)), ..identity };
    identity.write(disk).map_err(|error| failed(disk, IDENTITY, &error))?;
    format5::clear(disk, format5::is_old)?;
    let mine: BTreeMap<u64, Voter> = survivor
        .voters
        .iter()
        .filter(|(id, _)| **id == me)
        .map(|(id, v)| (id.0, v.clone()))
        .collect();
    let alone = Membership::new(vec![BTreeSet::from([me.0])], mine)
        .map_err(|error| Error::Consensus { problem: error.to_string() })?;
    let at = LogId::new_term_index(term, position(last.as_ref()).1 + 1);
    // After a crash, an installed snapshot may cover more than the log has. The log then continues after the snapshot.
    let gap = covered.map(Change::Purge);
    let entry = Change::Append(vec![Entry::new_membership(at, alone)]);
    engine.commit(gap.iter().chain([&Change::Vote(Vote::new(term, me.0)), &entry]))?;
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

fn refuse(disk: &dyn Disk, problem: &str) -> Error {
    Error::Storage { path: disk.path(""), problem: problem.into() }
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
    /// The last entry of the log or the snapshot, whichever is later.
    last: Option<LogId>,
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
        check_joint(disk, log, snapshot)?;
        let told = log.entries.iter().rev().find_map(|entry| match &entry.payload {
            EntryPayload::Membership(membership) => Some(membership),
            _ => None,
        });
        let kept = snapshot.map(|meta| meta.last_membership.membership());
        let voters = told.or(kept).map(voters_of).unwrap_or_default();
        if !voters.contains_key(&identity.node) {
            return Err(refuse(disk, "its node is no voter; give the data_dir of a voter"));
        }
        let end = log.entries.last().map(|entry| entry.log_id).or(log.purged);
        let covered = snapshot.and_then(|meta| meta.last_log_id).filter(|id| Some(*id) > end);
        let last = end.max(covered);
        let (term, index) = position(last.as_ref());
        let survivor = Survivor { cluster, node: identity.node, term, last: index, voters };
        Ok(Stopped { survivor, vote: log.vote, last, covered })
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
