//! Keeps recently used values in memory, so that the tasks of a node fetch or read each value once.

use crate::platform::lock;
use bytes::Bytes;
use hustings_core::MonotonicTime;
use hustings_core::ids::{BlobId, BlobRef};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::OnceCell;

/// How long a value stays after its last use.
const KEPT: Duration = Duration::from_secs(30);
const MAX_VALUES: usize = 8_192;

/// A value; empty until its content has arrived.
pub(super) type Cell = Arc<OnceCell<Bytes>>;

pub(super) struct Cache {
    limit: u64,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    cells: BTreeMap<BlobId, (MonotonicTime, u64, Cell)>,
    by_use: BTreeSet<(MonotonicTime, BlobId)>,
    bytes: u64,
}

impl Cache {
    /// Holds `limit` bytes, or the one value that was used last.
    pub(super) fn new(limit: u64) -> Self {
        Cache { limit, inner: Mutex::default() }
    }

    /// The cell of a value, which counts as used now.
    pub(super) fn cell(&self, now: MonotonicTime, blob: BlobRef) -> Cell {
        let mut inner = lock(&self.inner);
        let cell = inner.remove(blob.id).unwrap_or_default();
        while (inner.bytes + blob.size > self.limit || inner.cells.len() >= MAX_VALUES)
            && let Some(&(_, oldest)) = inner.by_use.first()
        {
            inner.remove(oldest);
        }
        inner.cells.insert(blob.id, (now, blob.size, cell.clone()));
        inner.by_use.insert((now, blob.id));
        inner.bytes += blob.size;
        cell
    }

    pub(super) fn insert(&self, now: MonotonicTime, blob: BlobRef, content: Bytes) {
        // An error means that the content is there already, or on its way.
        let _ = self.cell(now, blob).set(content);
    }

    pub(super) fn get(&self, blob: BlobRef) -> Option<Bytes> {
        let content = lock(&self.inner).cells.get(&blob.id)?.2.get().cloned();
        content.filter(|content| content.len() as u64 == blob.size)
    }

    pub(super) fn remove(&self, id: BlobId) {
        lock(&self.inner).remove(id);
    }

    /// Drops the values that were not used for a while.
    pub(super) fn expire(&self, now: MonotonicTime) {
        let mut inner = lock(&self.inner);
        while let Some(&(_, id)) = inner.by_use.first().filter(|(used, _)| now.since(*used) >= KEPT)
        {
            inner.remove(id);
        }
    }

    pub(super) fn clear(&self) {
        *lock(&self.inner) = Inner::default();
    }
}

impl Inner {
    fn remove(&mut self, id: BlobId) -> Option<Cell> {
        let (used, size, cell) = self.cells.remove(&id)?;
        self.by_use.remove(&(used, id));
        self.bytes -= size;
        Some(cell)
    }
}
