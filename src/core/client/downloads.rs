//! The large results that a client is downloading, and the futures that wait for them.

use super::{Effect, Settled};
use crate::error::Result;
use crate::ids::TaskId;
use crate::task::Outcome;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DownloadId {
    pub task: TaskId,
    /// A task that is followed again meanwhile has a second download.
    number: u64,
}

pub(super) struct Downloads<F> {
    /// The outcomes lack their content.
    open: BTreeMap<DownloadId, (Settled, Vec<Arc<F>>)>,
    started: u64,
    futures: usize,
    /// Tasks whose results the cluster need not protect any more, and has not been told of.
    pub ended: Vec<TaskId>,
}

impl<F> Downloads<F> {
    pub(super) fn new() -> Self {
        Downloads { open: BTreeMap::new(), started: 0, futures: 0, ended: Vec::new() }
    }

    /// Number of futures that wait.
    pub(super) fn futures(&self) -> usize {
        self.futures
    }

    pub(super) fn tasks(&self) -> BTreeSet<TaskId> {
        self.open.keys().map(|id| id.task).collect()
    }

    /// Returns `None` if no future needs the result.
    pub(super) fn start(
        &mut self,
        task: TaskId,
        settled: Settled,
        futures: Vec<Arc<F>>,
    ) -> Option<DownloadId> {
        if futures.is_empty() {
            self.release(task);
            return None;
        }
        let id = DownloadId { task, number: self.started };
        self.started += 1;
        self.futures += futures.len();
        self.open.insert(id, (settled, futures));
        Some(id)
    }

    pub(super) fn finish(&mut self, id: DownloadId, content: Result<Bytes>) -> Vec<Effect<F>> {
        let Some((mut settled, futures)) = self.open.remove(&id) else { return Vec::new() };
        self.futures -= futures.len();
        self.release(id.task);
        if let Settled::Outcome { outcome: Outcome::Value(value), .. } = &mut settled {
            match content {
                Ok(body) => value.body = body,
                Err(error) => settled = Settled::Failed(error),
            }
        }
        futures.into_iter().map(|future| Effect::Settle(future, settled.clone())).collect()
    }

    /// True while the result of this task is being downloaded.
    pub(super) fn has(&self, task: TaskId) -> bool {
        let next = self.open.range(DownloadId { task, number: 0 }..).next();
        next.is_some_and(|(id, _)| id.task == task)
    }

    fn release(&mut self, task: TaskId) {
        if !self.has(task) {
            self.ended.push(task);
        }
    }
}
