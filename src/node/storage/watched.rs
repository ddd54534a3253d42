//! Wraps a disk, so that [`Health`] knows of each operation that has not returned.

use super::disk::{Disk, DiskFile, Open, Pace};
use super::health::Health;
use hustings_core::error::Result;
use std::fmt::Debug;
use std::io;
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Watched<T: ?Sized> {
    pub inner: Arc<T>,
    pub health: Arc<Health>,
}

impl<T: ?Sized> Watched<T> {
    fn run<R>(&self, operation: impl FnOnce(&T) -> R) -> R {
        let _operation = self.health.begin();
        operation(&self.inner)
    }
}

impl Disk for Watched<dyn Disk> {
    fn path(&self, name: &str) -> String {
        self.inner.path(name)
    }

    fn prepare(&self) -> Result<()> {
        self.inner.prepare()
    }

    fn lock(&self) -> Result<Box<dyn Debug + Send + Sync>> {
        self.inner.lock()
    }

    fn names(&self) -> io::Result<Vec<String>> {
        self.run(Disk::names)
    }

    fn open(&self, name: &str, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        let inner = self.run(|disk| disk.open(name, how))?;
        Ok(Arc::new(Watched { inner, health: self.health.clone() }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.run(|disk| disk.rename(from, to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.run(|disk| disk.remove(name))
    }

    fn pace(&self) -> Pace {
        self.inner.pace()
    }

    fn scratch(&self) -> Option<std::fs::File> {
        self.inner.scratch()
    }

    fn capacity(&self) -> Option<u64> {
        self.inner.capacity()
    }

    fn stall(&self) -> Option<std::time::Duration> {
        self.inner.stall()
    }

    fn free_space(&self) -> Option<u64> {
        self.run(Disk::free_space)
    }

    fn reserve(&self, name: &str, bytes: u64) {
        self.inner.reserve(name, bytes);
    }
}

impl DiskFile for Watched<dyn DiskFile> {
    fn len(&self) -> io::Result<u64> {
        self.run(DiskFile::len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.run(|file| file.read(offset, out))
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.run(|file| file.write(offset, data))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.run(|file| file.set_len(len))
    }

    fn sync(&self) -> io::Result<()> {
        self.run(DiskFile::sync)
    }
}
