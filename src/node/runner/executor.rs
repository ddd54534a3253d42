//! The interface with which the driver runs attempts, and its implementation by the pool of runners.

use super::Pool;
use bytes::Bytes;
use hustings_core::ids::{BlobRef, FencingToken, TaskId};
use hustings_core::messages::{Assignment, Progress};
use hustings_core::state::command::Function;
use std::sync::Arc;

/// How many attempts may wait in the pool, so that a runner with short tasks need not wait for the task loop.
const STAGE: usize = 192;

/// Runs attempts; implemented by the pool of runners.
pub trait TaskExecutor: Send + Sync {
    /// Starts attempts. The end of each arrives as `Event::AttemptEnded`. The attempts of one step are passed
    /// together, which saves wake-ups.
    fn run(&self, attempts: Vec<(Assignment, Arc<Function>)>);
    /// Kills an attempt.
    fn kill(&self, task: TaskId, token: FencingToken);
    /// Takes back an attempt that waits for a runner. Returns false if the attempt has begun or is unknown.
    fn take_back(&self, _task: TaskId, _token: FencingToken) -> bool {
        false
    }
    /// Lets paused attempts resume only if their priority is not below this one.
    fn hold_parents(&self, _below: u8) {}
    /// The attempts that wait for their children.
    fn paused(&self) -> Vec<FencingToken> {
        Vec::new()
    }
    /// The content of a bundle that a runner uses.
    fn bundle(&self, _blob: BlobRef) -> Option<Bytes> {
        None
    }
    /// The attempts that runners work on, if that may differ from the order in which they were passed.
    fn begun(&self) -> Vec<(TaskId, FencingToken)> {
        Vec::new()
    }
    /// The tasks with a timeout whose runners load their code.
    fn loading(&self) -> Vec<TaskId> {
        Vec::new()
    }
    /// Kills all attempts because the node stops; each ends as `Report::Stopped`.
    fn hand_back(&self) {}
    /// Number of started runners, busy or idle.
    fn runners(&self) -> usize {
        0
    }
    /// How many attempts may wait here for a runner.
    fn stage(&self) -> usize {
        0
    }
    /// The attempts whose results wait for room in the store of large values, with their sizes.
    fn waiting_results(&self) -> Vec<(TaskId, u64)> {
        Vec::new()
    }
    /// Progress that attempts reported since the last call.
    fn take_progress(&self) -> Vec<(TaskId, FencingToken, Progress)> {
        Vec::new()
    }
}

impl TaskExecutor for Pool {
    /// Runs attempts, each as soon as a slot and a runner are free. Never blocks.
    fn run(&self, attempts: Vec<(Assignment, Arc<Function>)>) {
        self.inner.update(|roster, now| roster.accept(now, attempts));
    }

    /// Asks a runner to end an attempt, and kills the runner one second later. The attempt ends as
    /// `Crashed("cancelled")`, or with its own result if that comes first. Unknown attempts are ignored.
    fn kill(&self, task: TaskId, token: FencingToken) {
        self.inner.update(|roster, now| roster.kill(now, task, token));
    }

    /// Takes back an attempt that waits for a runner; it causes no message. Returns false if the attempt has begun.
    fn take_back(&self, task: TaskId, token: FencingToken) -> bool {
        self.inner.update(|roster, now| roster.take_back(now, task, token))
    }

    fn hold_parents(&self, below: u8) {
        self.inner.update(|roster, _| roster.hold_parents(below));
    }

    fn paused(&self) -> Vec<FencingToken> {
        self.inner.lock().paused()
    }

    fn bundle(&self, blob: BlobRef) -> Option<Bytes> {
        self.inner.lock().bundle(blob)
    }

    /// Like [`Pool::running`], with the tokens.
    fn begun(&self) -> Vec<(TaskId, FencingToken)> {
        self.inner.lock().begun()
    }

    fn loading(&self) -> Vec<TaskId> {
        self.inner.lock().loading()
    }

    /// Kills all attempts, which end as [`hustings_core::task::Report::Stopped`], and accepts no more.
    fn hand_back(&self) {
        self.inner.update(|roster, now| roster.hand_back(now));
    }

    fn runners(&self) -> usize {
        self.started()
    }

    fn stage(&self) -> usize {
        STAGE
    }

    fn take_progress(&self) -> Vec<(TaskId, FencingToken, Progress)> {
        self.inner.lock().take_progress()
    }
}
