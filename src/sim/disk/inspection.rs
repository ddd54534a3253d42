//! Lets tests of the storage place a fault at an exact operation, and look into the disk.

use super::unsynced::Content;
use super::{EIO, Inner, SimulatedDisk};
use hustings_core::rng::SeededRng;
use std::io;
use std::sync::Arc;

/// A fault of the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Power is lost at operation `n`. All later operations fail.
    PowerCut(u64),
    /// The first sync after operation `n` fails. Later ones report success.
    FailedSync(u64),
    /// The first write after operation `n` fails. Later ones succeed.
    FailedWrite(u64),
    /// Capacity of the disk in bytes.
    Full(u64),
}

/// The part of the unsynced data that survives a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// All of it is lost.
    Nothing,
    /// All of it is kept.
    Everything,
    /// Some changes are kept, in any order, and some of these only in part.
    Some,
}

impl SimulatedDisk {
    /// A disk with the same contents and its own lock, like a copy of the folder.
    pub fn copy(&self) -> SimulatedDisk {
        SimulatedDisk::of(self.lock_inner().clone())
    }

    /// A disk without faults that has the contents after a crash at this moment.
    pub fn crash(&self, how: Crash, rng: &mut SeededRng) -> SimulatedDisk {
        let Inner { files, names, durable_names, next, .. } = self.lock_inner().clone();
        let mut left = Inner { files, names, durable_names, next, ..Inner::default() };
        let contents = left.files.values_mut().map(Arc::make_mut);
        match how {
            Crash::Nothing => {
                contents.for_each(|content| content.pending.clear());
                left.names = left.durable_names.clone();
            }
            Crash::Everything => {
                contents.for_each(Content::sync);
                left.durable_names = left.names.clone();
            }
            Crash::Some => {}
        }
        left.lose_power(rng.draw());
        SimulatedDisk::of(left)
    }

    pub fn set_fault(&self, fault: Option<Fault>) {
        self.lock_inner().fault = fault;
    }

    pub fn operations(&self) -> u64 {
        self.lock_inner().operations
    }

    pub fn syncs(&self) -> u64 {
        self.lock_inner().syncs
    }

    pub fn written_after_failure(&self) -> u64 {
        self.lock_inner().written_after_failure
    }

    pub fn bytes(&self) -> u64 {
        self.lock_inner().total()
    }

    pub fn file_names(&self) -> Vec<String> {
        self.lock_inner().names.keys().cloned().collect()
    }

    pub fn file(&self, name: &str) -> Vec<u8> {
        let inner = self.lock_inner();
        inner.files[&inner.names[name]].live.clone()
    }

    pub fn set_file(&self, name: &str, content: Vec<u8>) {
        let mut inner = self.lock_inner();
        let file = inner.named(name);
        inner.files.insert(file, Arc::new(Content::of(content)));
        inner.durable_names = inner.names.clone();
    }

    pub fn remove_file(&self, name: &str) {
        let mut inner = self.lock_inner();
        inner.names.remove(name);
        inner.durable_names.remove(name);
    }

    /// The number of the file that has this name now.
    pub fn number(&self, name: &str) -> u64 {
        self.lock_inner().names[name]
    }

    /// Remembers from now on which ranges are read.
    pub fn record_reads(&self) {
        self.lock_inner().reads.get_or_insert_default();
    }

    /// All ranges of a file that were read, as offset and length.
    pub fn reads(&self, number: u64) -> Vec<(u64, u64)> {
        let inner = self.lock_inner();
        let reads = inner.reads.iter().flatten().filter(|(file, ..)| *file == number);
        reads.map(|(_, at, length)| (*at, *length)).collect()
    }
}

impl Inner {
    pub(super) fn total(&self) -> u64 {
        self.names.values().map(|file| self.files[file].live.len() as u64).sum()
    }

    /// Counts an operation that changes data, and fails it if the fault is due.
    pub(super) fn operate(
        &mut self,
        sync: bool,
        grows_to: impl FnOnce(&Inner) -> u64,
    ) -> io::Result<()> {
        self.operations += 1;
        let n = self.operations;
        let strikes = match self.fault {
            Some(Fault::PowerCut(at)) if n >= at => {
                return Err(io::Error::other("the power is gone"));
            }
            Some(Fault::FailedSync(at)) => sync && n >= at,
            Some(Fault::FailedWrite(at)) => !sync && n >= at,
            Some(Fault::Full(limit)) if grows_to(self) > limit => {
                self.failed = true;
                return Err(io::ErrorKind::StorageFull.into());
            }
            _ => false,
        };
        if strikes {
            (self.fault, self.failed) = (None, true);
            return Err(io::Error::from_raw_os_error(EIO));
        }
        self.written_after_failure += u64::from(self.failed);
        Ok(())
    }
}
