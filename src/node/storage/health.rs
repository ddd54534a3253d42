//! The health of a data directory: its first error, and its operations that have not returned.
//!
//! An error is final: after a failed sync the disk's content is unknown, so nothing is tried again.

use super::disk::Disk;
use crate::platform::lock;
use hustings_core::error::Error;
use std::collections::BTreeSet;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::SetOnce;

/// Shared by all writers to one data directory.
#[derive(Debug, Default)]
pub struct Health {
    failure: SetOnce<Error>,
    /// Number of operations so far, and the numbers of those that have not returned.
    begun: AtomicU64,
    open: Mutex<BTreeSet<u64>>,
    is_hung: AtomicBool,
}

/// An operation of the disk; it ends when this is dropped.
pub(super) struct Operation<'a>(&'a Health, u64);

impl Health {
    /// Stores an error; only the first one is kept.
    pub fn fail(&self, error: Error) {
        let _ = self.failure.set(error);
    }

    pub fn failure(&self) -> Option<&Error> {
        self.failure.get()
    }

    /// Returns an error if there was a failure.
    pub fn check(&self) -> io::Result<()> {
        self.failure.get().map_or(Ok(()), |error| Err(io::Error::other(error.clone())))
    }

    pub async fn wait(&self) -> Error {
        self.failure.wait().await.clone()
    }

    pub(super) fn begin(&self) -> Operation<'_> {
        let number = self.begun.fetch_add(1, Ordering::Relaxed);
        lock(&self.open).insert(number);
        Operation(self, number)
    }

    /// Waits for as long as an operation of a simulated disk takes.
    pub(super) async fn simulate(&self, disk: &dyn Disk, latency: Duration) {
        let _operation = self.begin();
        tokio::time::sleep(latency).await;
        while let Some(pause) = disk.stall() {
            tokio::time::sleep(pause).await;
        }
    }

    /// The number of the oldest operation that has not returned.
    pub fn oldest_operation(&self) -> Option<u64> {
        lock(&self.open).first().copied()
    }

    /// True while an operation has taken longer than `limits.disk_timeout_s`.
    pub fn is_hung(&self) -> bool {
        self.is_hung.load(Ordering::Relaxed)
    }

    pub(crate) fn set_hung(&self, is_hung: bool) {
        self.is_hung.store(is_hung, Ordering::Relaxed);
    }
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        lock(&self.0.open).remove(&self.1);
    }
}
