//! Simulated disks. They lose unsynced data in a power cut, tear the last writes, flip bits while their node is down,
//! fill up, fail a sync, and can be slow. All this depends only on a seed and on what was written where, never on the
//! order of flushes.

mod inspection;
mod unsynced;

pub use inspection::{Crash, Fault};

use crate::world::STRETCH;
use hustings_core::error::{Error, Result};
use hustings_core::rng::SeededRng;
use hustings_node::platform::lock;
use hustings_node::storage::disk::{Disk, DiskFile, Open, Pace};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use unsynced::{Content, Pending};

/// Time of a durable write on a healthy disk.
const QUICK: Duration = Duration::from_micros(300);
/// Time after which a write to a hung disk is tried again.
const STALL: Duration = Duration::from_millis(50);
/// EIO, the same on every Unix.
const EIO: i32 = 5;

/// The kind of shutdown, which decides whether unsynced data survives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Down {
    /// Only the process ends. The operating system still writes everything.
    Process,
    /// Power is lost: unsynced data may be there, missing or partly written, as drawn from this seed.
    Power(u64),
}

/// The faults that can be repaired. A sound disk has the default.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Defects {
    pub full: bool,
    /// The next sync fails. Later ones report success.
    pub sync_fails: bool,
    /// The time of a durable write; `None`: the normal time.
    pub slow: Option<Duration>,
    /// While a disk hangs, no durable write returns.
    pub hung: bool,
}

#[derive(Clone, Debug, Default)]
struct Inner {
    /// Copies of a disk share what neither of them has changed.
    files: BTreeMap<u64, Arc<Content>>,
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    next: u64,
    defects: Defects,
    /// Planted bug: syncs are reported but do not happen.
    forgets: bool,
    operations: u64,
    syncs: u64,
    fault: Option<Fault>,
    failed: bool,
    /// Number of writes after the first failure.
    written_after_failure: u64,
    /// Ranges that were read, if they are recorded: file, offset and length.
    reads: Option<BTreeSet<(u64, u64, u64)>>,
}

/// The disk of one node. Clones share its contents.
#[derive(Clone, Debug, Default)]
pub struct SimulatedDisk {
    inner: Arc<Mutex<Inner>>,
    locked: Arc<AtomicBool>,
}

impl SimulatedDisk {
    /// An empty disk. `forgets`: syncs are reported but do not happen.
    pub fn new(forgets: bool) -> Self {
        SimulatedDisk::of(Inner { forgets, ..Inner::default() })
    }

    fn of(inner: Inner) -> Self {
        SimulatedDisk { inner: Arc::new(Mutex::new(inner)), locked: Arc::default() }
    }

    /// The disk as the node finds it at its next start.
    pub(crate) fn reopened(&self, down: Down) -> SimulatedDisk {
        let mut left = self.lock_inner().clone();
        left.defects.hung = false;
        if let Down::Power(seed) = down {
            left.lose_power(seed);
        }
        let named: BTreeSet<u64> =
            left.names.values().chain(left.durable_names.values()).copied().collect();
        left.files.retain(|file, _| named.contains(file));
        SimulatedDisk::of(left)
    }

    /// Flips one bit in one file.
    pub fn rot(&self, seed: u64) {
        let mut chance = SeededRng::seeded(seed);
        let mut inner = self.lock_inner();
        let files: Vec<u64> = inner.names.values().copied().collect();
        let Some(file) = files.get(chance.below(files.len())) else { return };
        let Some(content) = inner.files.get_mut(file).map(Arc::make_mut) else { return };
        let (at, bit) = (chance.below(content.live.len()), 1 << chance.below(8));
        for bytes in [&mut content.live, &mut content.durable] {
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= bit;
            }
        }
    }

    pub(crate) fn defects(&self) -> Defects {
        self.lock_inner().defects
    }

    pub(crate) fn change_defects(&self, change: impl FnOnce(&mut Defects)) {
        change(&mut self.lock_inner().defects);
    }

    // Every change is complete before anything can panic, so a poisoned lock is harmless.
    fn lock_inner(&self) -> MutexGuard<'_, Inner> {
        lock(&self.inner)
    }
}

impl Inner {
    fn lose_power(&mut self, seed: u64) {
        let certain = self.durable_names.clone();
        let mut names = BTreeMap::new();
        for (n, (name, file)) in certain.iter().chain(&self.names).enumerate() {
            let same = certain.get(name) == self.names.get(name);
            if same || SeededRng::seeded(seed ^ n as u64).below(2) == 0 {
                names.insert(name.clone(), *file);
            }
        }
        (self.names, self.durable_names) = (names.clone(), names);
        for (id, content) in &mut self.files {
            let content = Arc::make_mut(content);
            for pending in std::mem::take(&mut content.pending) {
                let drawn = seed ^ id.rotate_left(40) ^ pending.mark();
                let torn = pending.torn(&mut SeededRng::seeded(drawn));
                torn.iter().for_each(|part| part.apply(&mut content.durable));
            }
            content.live = content.durable.clone();
        }
    }

    fn named(&mut self, name: &str) -> u64 {
        let next = self.next;
        let file = *self.names.entry(name.to_owned()).or_insert(next);
        if file == next {
            self.next += 1;
        }
        file
    }

    fn check_room(&self) -> io::Result<()> {
        if self.defects.full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn sync(&mut self, file: u64) -> io::Result<()> {
        if std::mem::take(&mut self.defects.sync_fails) {
            return Err(io::Error::from_raw_os_error(EIO));
        }
        self.operate(true, Inner::total)?;
        self.syncs += 1;
        let content = self.files.get_mut(&file).filter(|content| !content.pending.is_empty());
        if let Some(content) = content.filter(|_| !self.forgets) {
            Arc::make_mut(content).sync();
        }
        Ok(())
    }
}

#[derive(Debug)]
struct Locked(Arc<AtomicBool>);

impl Drop for Locked {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

impl Disk for SimulatedDisk {
    fn path(&self, name: &str) -> String {
        format!("simulated/{name}")
    }

    fn prepare(&self) -> Result<()> {
        Ok(())
    }

    fn lock(&self) -> Result<Box<dyn Debug + Send + Sync>> {
        if self.locked.swap(true, Ordering::AcqRel) {
            return Err(Error::DataDirLocked { path: self.path(""), pid: 1 });
        }
        Ok(Box::new(Locked(self.locked.clone())))
    }

    fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.lock_inner().names.keys().cloned().collect())
    }

    fn open(&self, name: &str, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        let mut inner = self.lock_inner();
        if how == Open::Existing && !inner.names.contains_key(name) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let file = inner.named(name);
        let content = inner.files.entry(file).or_default();
        if how == Open::Fresh {
            Arc::make_mut(content).change(Pending::Length(0));
        }
        Ok(Arc::new(SimulatedFile { disk: self.clone(), file }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut inner = self.lock_inner();
        inner.operate(true, Inner::total)?;
        let file = inner.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        inner.names.insert(to.to_owned(), file);
        if !inner.forgets {
            inner.durable_names = inner.names.clone();
        }
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut inner = self.lock_inner();
        inner.operate(false, Inner::total)?;
        inner.names.remove(name).map(|_| ()).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn pace(&self) -> Pace {
        Pace::Virtual(self.defects().slow.unwrap_or(QUICK) * STRETCH)
    }

    fn stall(&self) -> Option<Duration> {
        self.defects().hung.then_some(STALL * STRETCH)
    }
}

#[derive(Debug)]
struct SimulatedFile {
    disk: SimulatedDisk,
    file: u64,
}

impl SimulatedFile {
    fn change(&self, pending: Pending) -> io::Result<()> {
        let mut inner = self.disk.lock_inner();
        inner.check_room()?;
        inner.operate(false, |inner| {
            let before = inner.files.get(&self.file).map_or(0, |content| content.live.len() as u64);
            let after = match &pending {
                Pending::Write(offset, data) => offset + data.len() as u64,
                Pending::Length(length) => *length,
            };
            inner.total() + after.saturating_sub(before)
        })?;
        Arc::make_mut(inner.files.entry(self.file).or_default()).change(pending);
        Ok(())
    }
}

impl DiskFile for SimulatedFile {
    fn len(&self) -> io::Result<u64> {
        let inner = self.disk.lock_inner();
        Ok(inner.files.get(&self.file).map_or(0, |content| content.live.len() as u64))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let mut inner = self.disk.lock_inner();
        if let Some(reads) = &mut inner.reads {
            reads.insert((self.file, offset, out.len() as u64));
        }
        let range = offset as usize..offset as usize + out.len();
        let content = inner.files.get(&self.file).ok_or(io::ErrorKind::NotFound)?;
        out.copy_from_slice(content.live.get(range).ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.change(Pending::Write(offset, data.to_vec()))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.change(Pending::Length(len))
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.lock_inner().sync(self.file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(disk: &SimulatedDisk, data: &[u8]) -> Arc<dyn DiskFile> {
        let file = disk.open("a.new", Open::Fresh).unwrap();
        file.write(0, data).unwrap();
        file.sync().unwrap();
        disk.rename("a.new", "a").unwrap();
        file
    }

    fn content(disk: &SimulatedDisk) -> Vec<u8> {
        hustings_node::storage::disk::read_all(disk, "a", 1 << 20).unwrap().unwrap()
    }

    #[test]
    fn what_was_synced_stays_and_what_was_not_may_go_unless_only_the_process_ended() {
        let disk = SimulatedDisk::new(false);
        let file = written(&disk, &[1; 1_000]);
        file.write(500, &[2; 2_000]).unwrap();
        assert_eq!(content(&disk.reopened(Down::Process)).len(), 2_500);
        let mut lengths = std::collections::BTreeSet::new();
        for seed in 0..100 {
            let left = content(&disk.reopened(Down::Power(seed)));
            assert_eq!(left, content(&disk.reopened(Down::Power(seed))), "drawn from the seed");
            assert_eq!(left[..500], [1; 500]);
            lengths.insert(left.len());
        }
        assert!(lengths.contains(&1_000) && lengths.contains(&2_500) && lengths.len() > 5);
    }

    #[test]
    fn a_disk_that_forgets_has_nothing_after_a_power_cut_that_it_claimed_to_have() {
        let disk = SimulatedDisk::new(true);
        written(&disk, &[1; 10]);
        let left: Vec<_> = (0..20).map(|seed| disk.reopened(Down::Power(seed)).names()).collect();
        assert!(left.into_iter().any(|names| names.unwrap().is_empty()));
    }

    #[test]
    fn it_fills_up_fails_one_sync_slows_down_and_rots() {
        let disk = SimulatedDisk::new(false);
        let file = written(&disk, &[0; 100]);
        disk.change_defects(|it| it.full = true);
        assert_eq!(file.write(0, &[1]).unwrap_err().kind(), io::ErrorKind::StorageFull);
        disk.change_defects(|it| it.sync_fails = true);
        assert!(file.sync().is_err() && file.sync().is_ok());
        disk.change_defects(|it| it.slow = Some(Duration::from_secs(1)));
        assert_eq!(disk.pace(), Pace::Virtual(Duration::from_secs(1) * STRETCH));
        disk.change_defects(|it| *it = Defects::default());
        assert!(file.write(0, &[0]).is_ok());
        disk.rot(7);
        assert_eq!(content(&disk).iter().map(|byte| byte.count_ones()).sum::<u32>(), 1);
    }
}
