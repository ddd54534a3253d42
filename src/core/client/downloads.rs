//! The large results that have not reached a client, and the futures that wait for them.
//!
//! A result is downloaded at once, unless its future was passed to another task and nobody reads it. Then the download
//! is *deferred*: the future settles without the content, and a second future stands for that. The leader protects the
//! result as during a download, and recalls it before it would be evicted. A suspended client answers no recall, so the
//! leader recalls a result that is not reserved for the client before it sends the outcome.

use super::{Effect, Future, Settled};
use crate::error::Result;
use crate::ids::{BlobRef, TaskId};
use crate::task::Outcome;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DownloadId {
    pub task: TaskId,
    /// A task that is followed again meanwhile has a second download.
    number: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It runs, and the futures of the task wait for it. In the other stages those of the content do.
    Direct,
    Deferred,
    Resumed,
    /// It runs because the cluster wants to evict the result.
    Recalled,
}

struct Download<F> {
    /// The outcome without its content.
    settled: Settled,
    blob: BlobRef,
    futures: Vec<Arc<F>>,
    stage: Stage,
    is_deferrable: bool,
}

type Output<F> = VecDeque<Effect<F>>;

pub(super) struct Downloads<F> {
    open: BTreeMap<DownloadId, Download<F>>,
    started: u64,
    futures: usize,
    /// Tasks whose results the cluster need not protect any more, and has not been told of.
    pub ended: Vec<TaskId>,
}

fn all_of(task: TaskId) -> RangeInclusive<DownloadId> {
    DownloadId { task, number: 0 }..=DownloadId { task, number: u64::MAX }
}

impl<F: Future> Download<F> {
    fn may_defer(&self) -> bool {
        self.is_deferrable
            && self.stage == Stage::Direct
            && self.futures.iter().all(|future| future.is_only_passed())
    }
}

impl<F: Future> Downloads<F> {
    pub(super) fn new() -> Self {
        Downloads { open: BTreeMap::new(), started: 0, futures: 0, ended: Vec::new() }
    }

    /// Number of futures of tasks that wait.
    pub(super) fn futures(&self) -> usize {
        self.futures
    }

    /// Number of downloads that were deferred, and run now.
    pub(super) fn resumed(&self) -> usize {
        self.open.values().filter(|it| matches!(it.stage, Stage::Resumed | Stage::Recalled)).count()
    }

    pub(super) fn tasks(&self) -> BTreeSet<TaskId> {
        self.open.keys().map(|id| id.task).collect()
    }

    /// Starts the download of a result, or defers it.
    pub(super) fn add(
        &mut self,
        task: TaskId,
        (settled, blob): (Settled, BlobRef),
        futures: Vec<Arc<F>>,
        is_deferrable: bool,
        output: &mut Output<F>,
    ) {
        if futures.is_empty() {
            return self.release(task);
        }
        self.futures += futures.len();
        let download = Download { settled, blob, futures, stage: Stage::Direct, is_deferrable };
        if download.may_defer() {
            return self.defer(task, download, output);
        }
        let id = self.insert(task, download);
        output.push_back(Effect::Download(id, blob));
    }

    /// Stops and defers the downloads of a task whose future was passed on just now. Returns true if there was one.
    pub(super) fn interrupt(&mut self, task: TaskId, output: &mut Output<F>) -> bool {
        let stopped = Vec::from_iter(self.open.extract_if(all_of(task), |_, it| it.may_defer()));
        let is_any = !stopped.is_empty();
        for (id, download) in stopped {
            output.push_back(Effect::StopDownload(id));
            self.defer(task, download, output);
        }
        is_any
    }

    fn defer(&mut self, task: TaskId, mut download: Download<F>, output: &mut Output<F>) {
        self.futures -= download.futures.len();
        let content = Arc::new(F::new(task, false));
        for future in std::mem::replace(&mut download.futures, vec![content.clone()]) {
            let (settled, content) = (download.settled.clone(), content.clone());
            output.push_back(Effect::Defer { future, settled, content });
        }
        self.insert(task, Download { stage: Stage::Deferred, ..download });
    }

    fn insert(&mut self, task: TaskId, download: Download<F>) -> DownloadId {
        let id = DownloadId { task, number: self.started };
        self.started += 1;
        self.open.insert(id, download);
        id
    }

    /// Starts the deferred downloads of a task.
    pub(super) fn resume(&mut self, task: TaskId, is_recalled: bool, output: &mut Output<F>) {
        for (id, download) in self.open.range_mut(all_of(task)) {
            if download.stage == Stage::Deferred {
                download.stage = if is_recalled { Stage::Recalled } else { Stage::Resumed };
                output.push_back(Effect::Download(*id, download.blob));
            }
        }
    }

    /// Forgets the deferred downloads of a task whose futures are gone. Returns true if that ended its last download.
    pub(super) fn abandon(&mut self, task: TaskId) -> bool {
        let is_unused = |_: &DownloadId, it: &mut Download<F>| {
            it.stage == Stage::Deferred && it.futures.iter().all(|it| Arc::strong_count(it) == 1)
        };
        let is_over = self.open.extract_if(all_of(task), is_unused).count() > 0 && !self.has(task);
        self.ended.extend(is_over.then_some(task));
        is_over
    }

    /// Returns true if the client now has a result that was recalled.
    pub(super) fn finish(
        &mut self,
        id: DownloadId,
        content: Result<Bytes>,
        output: &mut Output<F>,
    ) -> bool {
        let Some(Download { mut settled, futures, stage, .. }) = self.open.remove(&id) else {
            return false;
        };
        self.release(id.task);
        let has_recalled = stage == Stage::Recalled && content.is_ok();
        if let Settled::Outcome { outcome: Outcome::Value(value), .. } = &mut settled {
            match content {
                Ok(body) => value.body = body,
                Err(error) => settled = Settled::Failed(error),
            }
        }
        let effect = if stage == Stage::Direct { Effect::Settle } else { Effect::SettleContent };
        self.futures -= if stage == Stage::Direct { futures.len() } else { 0 };
        output.extend(futures.into_iter().map(|future| effect(future, settled.clone())));
        has_recalled
    }

    /// Removes the deferred downloads; the caller settles the futures of their content.
    pub(super) fn take_deferred(&mut self) -> impl Iterator<Item = (TaskId, Arc<F>)> {
        let deferred = self.open.extract_if(.., |_, it| it.stage == Stage::Deferred);
        deferred
            .flat_map(|(id, download)| download.futures.into_iter().map(move |it| (id.task, it)))
    }

    /// True while the result of this task is being downloaded, or its download is deferred.
    pub(super) fn has(&self, task: TaskId) -> bool {
        self.open.range(all_of(task)).next().is_some()
    }

    pub(super) fn is_open(&self, id: DownloadId) -> bool {
        self.open.contains_key(&id)
    }

    /// True if the download of this value is deferred.
    pub(super) fn is_deferred(&self, task: TaskId, blob: BlobRef) -> bool {
        self.open.range(all_of(task)).any(|(_, it)| it.stage == Stage::Deferred && it.blob == blob)
    }

    fn release(&mut self, task: TaskId) {
        if !self.has(task) {
            self.ended.push(task);
        }
    }
}
