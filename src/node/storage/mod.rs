//! The data directory of a node: its identity, its log and vote, its last snapshot. Confirmed data is synced. After a
//! restart, the node finds exactly what it confirmed, or refuses to start.
//!
//! ```text
//!   log_store ─────────────▶ journal ──▶ engine (redb) ─┐
//!   snapshots ─────────────▶ snapshot_store ────────────┼──▶ Disk ──▶ folder, or a simulated disk
//!   startup ───────────────▶ identity, lock ────────────┘
//! ```
//!
//! | file | holds | replaced |
//! |---|---|---|
//! | `lock` | the owner's process id; locked while it lives | |
//! | `identity` | node id, cluster id, how often it was started, format | as a whole |
//! | `raft.redb` | entries, vote, purge point | by transactions |
//! | `raft.seal` | the number of the last confirmed transaction | in place |
//! | `state-<term>-<index>` | a snapshot: the state up to there | by the next one |
//! | `blob-<id>` | a large value | never |
//! | `reserve.new` | nothing; it keeps room for a restart | at each start |
//! | `reset`, `diverged` | see `marks.rs` | |
//!
//! The files contain messages of `proto/hustings/v1`, so fields can be added without a new format.

pub mod alone;
pub mod backup;
mod blobs;
pub mod disk;
mod engine;
pub mod folder;
mod format5;
mod health;
mod identity;
mod journal;
pub(crate) mod leader_id;
pub mod log_store;
pub mod marks;
pub(crate) mod raft_messages;
pub mod raft_types;
mod record;
mod seal;
mod snapshot_store;
pub mod snapshots;
mod space;
pub(crate) mod spill;
mod watched;

pub(crate) use blobs::BlobRead;
pub(crate) use engine::Recovered;
pub(crate) use health::Health;
pub use identity::Identity;
pub(crate) use journal::Journal;
pub use snapshot_store::PIECE;
pub(crate) use snapshot_store::{Draft, SnapshotFile, SnapshotStore};
pub use space::Space;

use crate::platform::lock;
use crate::storage::log_store::LogStore;
use crate::storage::raft_types::{LogId, position};
use crate::storage::snapshots::Snapshots;
use disk::{Disk, Open, Pace, UNFINISHED};
use engine::{Change, Engine, LOG};
use hustings_core::error::{Error, Result};
use hustings_core::ids::ClusterId;
use identity::{FORMAT, IDENTITY};
use snapshot_store::SNAPSHOT;
use spill::Spill;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use watched::Watched;

/// How long closing waits for blobs and snapshots that are being synced, and the pause between looks.
const LAST_WRITES: Duration = Duration::from_secs(2);
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// Allows writing to the directory. The lock is released when the last reference is dropped.
#[derive(Debug)]
struct Owner {
    disk: Arc<dyn Disk>,
    store: u128,
    _lock: Box<dyn Debug + Send + Sync>,
}

/// The persistent state of Raft; clones share it. By default it is in memory and lives as long as the process.
#[derive(Clone, Debug, Default)]
pub struct Stores {
    /// Entries, vote, and the last committed and purged entries.
    pub log: LogStore,
    pub snapshots: Snapshots,
}

impl Stores {
    /// The last entry of the log or the snapshot, whichever is later.
    pub fn last_log(&self) -> Option<LogId> {
        self.log.last().max(self.snapshots.last().and_then(|(meta, _)| meta.last_log_id))
    }
}

/// An open data directory.
#[derive(Debug)]
pub struct Storage {
    path: String,
    /// The value is always replaced as a whole, so it is valid even after a panic.
    identity: Mutex<Identity>,
    /// Number of starts before this one.
    started_before: u64,
    health: Arc<Health>,
    journal: Journal,
    pub(crate) spill: Spill,
    space: Mutex<Option<Space>>,
    owner: Mutex<Option<Arc<Owner>>>,
}

impl Storage {
    /// Locks and checks `disk` and starts the journal. An empty disk gets a new identity. Blocks while it reads. For a
    /// simulated disk, call it inside a tokio runtime.
    pub fn open(disk: Arc<dyn Disk>) -> Result<(Arc<Self>, Stores)> {
        let health = Arc::new(Health::default());
        let disk: Arc<dyn Disk> = Arc::new(Watched { inner: disk, health: health.clone() });
        disk.prepare()?;
        check_names(disk.as_ref())?;
        let lock = disk.lock()?;
        clear(disk.as_ref(), |name| name.ends_with(UNFINISHED))?;
        let is_reset = marks::obey(disk.as_ref())?;
        let (mut identity, format) = match Identity::read(disk.as_ref())? {
            Some(found) => found,
            None => (settle(disk.as_ref())?, FORMAT),
        };
        if is_reset {
            marks::end_reset(disk.as_ref())?;
        }
        if format == format5::FORMAT {
            format5::convert(disk.as_ref(), &identity)?;
        }
        let spill = Spill::new(disk.scratch());
        let (mut engine, mut recovered) =
            Engine::open(disk.as_ref(), identity.store, &health, &spill)?;
        let snapshot = snapshot_store::newest(disk.as_ref(), identity.store)?;
        let covered = snapshot.as_ref().and_then(|(meta, _)| meta.last_log_id);
        check_joint(disk.as_ref(), &recovered, covered)?;
        drop_superseded_log(&mut engine, &mut recovered, covered)?;
        let started_before = identity.incarnation;
        identity.incarnation += 1;
        // From here on, a converted directory has the present format.
        identity.write(disk.as_ref()).map_err(|error| failed(disk.as_ref(), IDENTITY, &error))?;
        clear(disk.as_ref(), format5::is_old)?;
        let owner = Arc::new(Owner { disk: disk.clone(), store: identity.store, _lock: lock });
        let file_bytes = engine.opened_bytes;
        let journal = Journal::start(engine, owner.clone(), health.clone())?;
        let stores = Stores {
            log: LogStore::recovered(recovered, file_bytes, journal.clone(), spill.clone()),
            snapshots: Snapshots::on(
                SnapshotStore::new(&owner, health.clone()),
                snapshot,
                spill.clone(),
            ),
        };
        let storage = Storage {
            path: disk.path(""),
            identity: Mutex::new(identity),
            started_before,
            health,
            journal,
            spill,
            space: Mutex::new(Space::open(disk.as_ref())),
            owner: Mutex::new(Some(owner)),
        };
        Ok((Arc::new(storage), stores))
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    /// The space as of the last survey, if it is known.
    pub fn space(&self) -> Option<Space> {
        *lock(&self.space)
    }

    pub fn is_full(&self) -> bool {
        self.space().is_some_and(Space::is_full)
    }

    /// Measures the space in the background, and fails the storage if its files are gone. A node would go on with
    /// files that it has open, and lose everything at its next start.
    pub(crate) fn survey(self: &Arc<Self>) -> Option<JoinHandle<()>> {
        let owner = self.take_owner().ok().filter(|owner| owner.disk.pace() == Pace::Blocking)?;
        // Without the lock of the directory, so that a start need not wait for this.
        let (this, disk, store) = (self.clone(), owner.disk.clone(), owner.store);
        Some(tokio::task::spawn_blocking(move || {
            let is_gone = |error: std::io::Error| error.kind() == std::io::ErrorKind::NotFound;
            let is_another = |found: Option<(Identity, u32)>| {
                found.is_none_or(|(identity, _)| identity.store != store)
            };
            if disk.open(LOG, Open::Existing).is_err_and(is_gone)
                || Identity::read(disk.as_ref()).is_ok_and(is_another)
            {
                let problem = "the data directory was deleted or replaced while its node ran";
                this.health.fail(refuse(disk.as_ref(), problem));
            }
            let space = this.space().map(|space| space.measured(disk.as_ref()));
            *lock(&this.space) = space;
        }))
    }

    pub fn identity(&self) -> Identity {
        *lock(&self.identity)
    }

    /// Sets the node's cluster; durable when this returns. An error is final, like all disk errors.
    pub fn belong(&self, cluster: ClusterId) -> Result<()> {
        let mut identity = lock(&self.identity);
        if identity.cluster == Some(cluster) {
            return Ok(());
        }
        let Ok(owner) = self.take_owner() else { return Ok(()) };
        let joined = Identity { cluster: Some(cluster), ..*identity };
        joined.write(owner.disk.as_ref()).map_err(|error| {
            let error = failed(owner.disk.as_ref(), IDENTITY, &error);
            self.health.fail(error.clone());
            error
        })?;
        *identity = joined;
        Ok(())
    }

    /// Does not count this start, because the cluster refused it. Otherwise an old copy could be started until its
    /// number is high enough to pass as the latest incarnation.
    pub(crate) fn take_back_start(&self) {
        let mut identity = lock(&self.identity);
        let Ok(owner) = self.take_owner() else { return };
        let before = Identity { incarnation: self.started_before, ..*identity };
        // If the disk fails here too, nothing more can be done; the node stops anyway.
        if before.write(owner.disk.as_ref()).is_ok() {
            *identity = before;
        }
    }

    pub fn health(&self) -> &Health {
        &self.health
    }

    /// Writes all waiting changes, removes unfinished files and releases the directory.
    pub async fn close(&self) {
        // The callers of the failed changes have received the error already.
        let _ = self.journal.close().await;
        let owner = lock(&self.owner).take();
        self.halt();
        if let Some(owner) = owner
            && let Ok(owner) = tokio::time::timeout(LAST_WRITES, when_alone(owner)).await
            && self.health.failure().is_none()
        {
            // What is left here, the next start removes.
            let _ = clear(owner.disk.as_ref(), |name| name.ends_with(UNFINISHED));
        }
    }

    /// Releases the directory at once, like a crash; waiting changes are lost. Blocks for one sync or compaction
    /// at most.
    pub fn halt(&self) {
        self.journal.halt();
        lock(&self.owner).take();
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        self.halt();
    }
}

/// Waits until nobody else uses the directory. From then on, nobody can begin or rename a file in it.
async fn when_alone(mut owner: Arc<Owner>) -> Owner {
    loop {
        match Arc::try_unwrap(owner) {
            Ok(alone) => return alone,
            Err(shared) => owner = shared,
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

fn failed(disk: &dyn Disk, name: &str, error: &std::io::Error) -> Error {
    Error::Storage { path: disk.path(name), problem: error.to_string() }
}

fn refuse(disk: &dyn Disk, problem: impl Into<String>) -> Error {
    Error::Storage { path: disk.path(""), problem: problem.into() }
}

fn file_names(disk: &dyn Disk) -> Result<Vec<String>> {
    disk.names().map_err(|error| failed(disk, "", &error))
}

fn is_ours(name: &str) -> bool {
    name == IDENTITY
        || name == LOG
        || name == seal::SEAL
        || name == marks::RESET
        || format5::is_old(name)
        || name.starts_with(SNAPSHOT)
        || name.starts_with(blobs::BLOB)
        || name.ends_with(UNFINISHED)
}

/// Refuses a folder with other files in it, which was probably given by mistake. Nothing in it is changed.
fn check_names(disk: &dyn Disk) -> Result<()> {
    let names = file_names(disk)?;
    if names.iter().any(|name| name == IDENTITY || name == marks::RESET) {
        return Ok(());
    }
    let Some(stranger) = names.iter().find(|name| !is_ours(name)) else { return Ok(()) };
    let problem = format!(
        "it holds {stranger:?} and is no data directory; give an empty or a new folder as data_dir"
    );
    Err(refuse(disk, problem))
}

/// Removes the files that `useless` selects.
fn clear(disk: &dyn Disk, useless: impl Fn(&str) -> bool) -> Result<()> {
    for name in file_names(disk)?.iter().filter(|name| useless(name)) {
        disk.remove(name).map_err(|error| failed(disk, name, &error))?;
    }
    Ok(())
}

/// Creates the files of a new directory. The identity comes last: without it, nothing was ever confirmed.
fn settle(disk: &dyn Disk) -> Result<Identity> {
    let names = file_names(disk)?;
    let used = names.iter().any(|name| name.starts_with(SNAPSHOT) || format5::is_old(name))
        || (names.iter().any(|name| name == LOG) && !Engine::is_blank(disk));
    if used {
        return Err(Error::CorruptLog {
            file: disk.path(IDENTITY),
            place: "all of it".into(),
            problem: "the file is missing".into(),
        });
    }
    let identity = Identity::fresh();
    Engine::create(disk, identity.store, &Recovered::default())?;
    identity.write(disk).map_err(|error| failed(disk, IDENTITY, &error))?;
    Ok(identity)
}

/// Checks that log and snapshot fit together: the snapshot must cover purged entries, and committed entries must be in
/// one of the two.
fn check_joint(disk: &dyn Disk, log: &Recovered, covered: Option<LogId>) -> Result<()> {
    let shown = |id: &LogId| format!("entry {}", position(Some(id)).1);
    if let Some(purged) = log.purged.as_ref().filter(|purged| Some(**purged) > covered) {
        return Err(Error::CorruptLog {
            file: disk.path(SNAPSHOT),
            place: shown(purged),
            problem: "the log ends there, and no snapshot covers it".into(),
        });
    }
    let last = log.entries.last().map(|entry| entry.log_id).or(log.purged);
    if let Some(committed) = log.committed.as_ref().filter(|c| Some(**c) > last.max(covered)) {
        return Err(Error::CorruptLog {
            file: disk.path(LOG),
            place: shown(committed),
            problem: "it was committed, and it is missing".into(),
        });
    }
    Ok(())
}

/// Completes the installation of a snapshot that ends at `covered`, if a crash has come before the purge. openraft does
/// that too, but not for a log that is shorter and ends in a later term.
fn drop_superseded_log(
    engine: &mut Engine,
    log: &mut Recovered,
    covered: Option<LogId>,
) -> Result<()> {
    let (Some(covered), Some(last)) = (covered, log.entries.last()) else { return Ok(()) };
    if last.log_id.index() < covered.index() {
        engine.commit([&Change::Purge(covered)])?;
        (log.entries, log.purged) = (Vec::new(), Some(covered));
    }
    Ok(())
}
