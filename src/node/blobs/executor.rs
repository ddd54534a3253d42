//! Runs attempts whose arguments or functions are blobs: fetches the blobs first, and uploads results that are too
//! large for the log before they are reported.

use super::Values;
use super::bodies::Bodies;
use super::cache::InUse;
use crate::net::value_transport::TransferError;
use crate::platform::{lock, spawn};
use crate::runner::executor::TaskExecutor;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use hustings_core::ids::{BlobRef, FencingToken, TaskId};
use hustings_core::messages::{Assignment, Ended, Event, Progress};
use hustings_core::state::command::{Failure, Function, Payload, Report};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::AbortHandle;

/// Pause before a transfer is tried again.
pub(super) const RETRY: Duration = Duration::from_millis(100);
/// An attempt whose values cannot be fetched for this long is handed back, so that it does not hold its slot.
const FETCH_PATIENCE: Duration = Duration::from_secs(10);
/// Time between checks of an attempt that waits for memory.
const ROOM_CHECK: Duration = Duration::from_millis(10);
/// Values of one attempt that are fetched at once.
const FETCHED_AT_ONCE: usize = 4;

/// The runners, and the attempts whose blobs are being transferred.
#[derive(Clone)]
pub struct BlobExecutor {
    values: Arc<Values>,
    runners: Arc<dyn TaskExecutor>,
    transfers: Arc<Mutex<BTreeMap<FencingToken, Transfer>>>,
    bodies: Arc<Bodies>,
    in_use: Arc<Mutex<BTreeMap<FencingToken, InUse>>>,
    /// Attempts wait for memory in the order of this lock.
    turn: Arc<tokio::sync::Mutex<()>>,
}

struct Transfer {
    task: TaskId,
    abort: AbortHandle,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Fetching,
    Uploading,
    /// The result of this size waits for room.
    Waiting(u64),
}

impl BlobExecutor {
    /// Creates the executor. It reports the `ends` of the attempts in `runners` to the task loop.
    pub fn start(
        values: Arc<Values>,
        runners: Arc<dyn TaskExecutor>,
        mut ends: UnboundedReceiver<Vec<Ended>>,
    ) -> Arc<Self> {
        let (transfers, bodies, in_use, turn) = Default::default();
        let executor = BlobExecutor { values, runners, transfers, bodies, in_use, turn };
        let reporter = executor.clone();
        spawn(async move {
            loop {
                let ended = tokio::select! {
                    biased;
                    ended = ends.recv() => ended,
                    () = reporter.values.driver.closed() => None,
                };
                let Some(ended) = ended else { return };
                ended.into_iter().for_each(|end| reporter.report(end));
            }
        });
        Arc::new(executor)
    }

    /// Runs `transfer`, then `next` with its result, unless the attempt is killed or handed back meanwhile.
    fn spawn<T: Send>(
        &self,
        (task, token): (TaskId, FencingToken),
        stage: Stage,
        transfer: impl Future<Output = T> + Send + 'static,
        next: impl FnOnce(&BlobExecutor, T) + Send + 'static,
    ) {
        let this = self.clone();
        self.values.held_up.begin(task, self.values.clock.now());
        let mut transfers = lock(&self.transfers);
        let spawned = spawn(async move {
            let result = transfer.await;
            this.values.held_up.end(task);
            // Locked until the runners have the attempt, so that a kill finds it in one place or the other.
            let mut transfers = lock(&this.transfers);
            if transfers.remove(&token).is_some() {
                next(&this, result);
            }
        });
        transfers.insert(token, Transfer { task, abort: spawned.abort_handle(), stage });
    }

    fn fetch_and_run(&self, assignment: Assignment, function: Arc<Function>) {
        let (this, (task, token)) = (self.clone(), (assignment.spec.id, assignment.token));
        let cached = assignment.spec.blobs().filter(|blob| self.values.local.peek(*blob).is_none());
        let cached = Vec::from_iter(BTreeSet::from_iter(cached));
        let has_room = self.turn.try_lock().is_ok() && self.reserve(token, &cached);
        let fetch = async move {
            if !has_room {
                this.await_room(token, &cached).await?;
            }
            let (this, bundle) = (&this, &Vec::from_iter(assignment.spec.bundle_blobs()));
            let fetch = |blob| async move {
                match bundle.contains(&blob).then(|| this.runners.bundle(blob)).flatten() {
                    Some(content) => Ok(content),
                    None => this.fetch(task, blob).await,
                }
            };
            let function = this.bodies.load(&function, fetch).await?;
            let mut spec = (*assignment.spec).clone();
            let blobs = stream::iter(spec.blobs().collect::<Vec<_>>());
            let contents: Vec<Bytes> =
                blobs.map(fetch).buffered(FETCHED_AT_ONCE).try_collect().await?;
            spec.blobs_mut().zip(contents).for_each(|((_, field), content)| *field = content);
            Ok((Assignment { spec: Arc::new(spec), ..assignment }, function))
        };
        self.spawn((task, token), Stage::Fetching, fetch, move |this, fetched| match fetched {
            Ok(attempt) => this.runners.run(vec![attempt]),
            Err(report) => this.tell(Ended::without_start(task, token, report)),
        });
    }

    /// Keeps these values in memory for the attempt, unless they do not fit beside those of the others.
    fn reserve(&self, token: FencingToken, blobs: &[BlobRef]) -> bool {
        let (Values { cache, input_bytes, .. }, mut in_use) = (&*self.values, lock(&self.in_use));
        let fits = cache.used_bytes_with(blobs) <= *input_bytes;
        if fits {
            in_use.insert(token, cache.reserve(blobs.iter().copied()));
        }
        fits
    }

    /// Waits until other attempts have ended. Those that are paused may be waiting for this one.
    #[allow(clippy::result_large_err, reason = "moved once for an attempt that fails")]
    async fn await_room(&self, token: FencingToken, blobs: &[BlobRef]) -> Result<(), Report> {
        let (own, most) =
            (blobs.iter().map(|blob| blob.size).sum::<u64>(), self.values.input_bytes);
        let refusal = |beside: &str| {
            let (own, most, node) = (own >> 20, most >> 20, &self.values.local.node);
            out_of_memory(format!(
                "the task's large values have {own} MiB, and node {node} can hold {most} MiB{beside}; give the task \
                 less at once, or a node more memory"
            ))
        };
        if own > most {
            return Err(refusal(""));
        }
        let _turn = self.turn.lock().await;
        loop {
            let paused = self.runners.paused();
            let is_last_try = lock(&self.in_use).keys().all(|other| paused.contains(other));
            // An attempt that was killed meanwhile would never release its values.
            let is_reserved = {
                let transfers = lock(&self.transfers);
                !transfers.contains_key(&token) || self.reserve(token, blobs)
            };
            match (is_reserved, is_last_try) {
                (true, _) => return Ok(()),
                (false, true) => return Err(refusal(", of which waiting parents keep a part")),
                (false, false) => self.values.clock.sleep(ROOM_CHECK).await,
            }
        }
    }

    /// Returns true if the attempt needs no transfer, and adds the content of its bundle then.
    fn complete(&self, assignment: &mut Assignment) -> bool {
        if assignment.spec.has_large_arguments() {
            return false;
        }
        let Some(mut bundle) = assignment.spec.bundle.as_deref().cloned() else { return true };
        for part in bundle.parts_mut() {
            let found = self.runners.bundle(part.blob).or_else(|| self.values.peek(part.blob));
            let Some(content) = found else { return false };
            part.content = content;
        }
        Arc::make_mut(&mut assignment.spec).bundle = Some(Arc::new(bundle));
        true
    }

    /// The content of a value, or the report for an attempt that cannot have it.
    #[allow(clippy::result_large_err, reason = "moved once for each transfer of a large value")]
    async fn fetch(&self, task: TaskId, blob: BlobRef) -> Result<Bytes, Report> {
        let (values, clock) = (&self.values, &self.values.clock);
        let end = clock.now().after(FETCH_PATIENCE);
        loop {
            let (fetched, is_late) = (values.fetch(blob).await, clock.now() >= end);
            match fetched {
                Ok(content) => return Ok(content),
                Err(TransferError::Lost) => return Err(lost(blob)),
                // The task need not wait until the leader has declared the value lost.
                Err(TransferError::NotHere) if is_late => return Err(lost(blob)),
                Err(TransferError::NoMemory(problem)) => return Err(out_of_memory(problem)),
                // The task has ended meanwhile.
                Err(TransferError::Unlisted) => return Err(Report::Stopped),
                // No voter reaches the store either, so another attempt would gain nothing.
                Err(TransferError::StoreDown(cause)) if !values.is_stopped() => {
                    values.held_up.note(task, clock.now(), cause);
                    clock.sleep(RETRY).await
                }
                Err(_) if is_late || values.is_stopped() => return Err(Report::Stopped),
                Err(_) => clock.sleep(RETRY).await,
            }
        }
    }

    fn report(&self, end: Ended) {
        let inline = self.values.config.limits.payload_bytes as usize;
        match &end.report {
            Report::Value(value) if value.body.len() > inline => {
                let (this, attempt, value) = (self.clone(), (end.task, end.token), value.clone());
                let upload = async move {
                    let on_wait = |size| this.free_slot(attempt, size);
                    this.values.upload_result(attempt.0, value, on_wait).await
                };
                let next = move |this: &Self, report| this.tell(Ended { report, ..end });
                self.spawn(attempt, Stage::Uploading, upload, next);
            }
            Report::Value(value @ Payload { body, blob: Some(_), .. }) => {
                let value =
                    Payload { body: Bytes::copy_from_slice(body), blob: None, ..value.clone() };
                self.tell(Ended { report: Report::Value(value), ..end });
            }
            _ => self.tell(end),
        }
    }

    /// Lets other tasks use the slot of an attempt whose result waits for room.
    fn free_slot(&self, (task, token): (TaskId, FencingToken), size: u64) {
        let mut transfers = lock(&self.transfers);
        if let Some(transfer) = transfers.get_mut(&token).filter(|t| t.stage == Stage::Uploading) {
            transfer.stage = Stage::Waiting(size);
            let paused = Event::AttemptPaused { task, token, paused: true };
            self.values.driver.report(paused);
        }
    }

    fn tell(&self, end: Ended) {
        lock(&self.in_use).remove(&end.token);
        self.values.driver.report(Event::AttemptEnded(end));
    }
}

fn lost(blob: BlobRef) -> Report {
    let text = format!(
        "a value of {} bytes that the task needs was lost together with all voters that had it, or in the external \
         store; submit the task again",
        blob.size
    );
    Report::Failure(Failure::final_error("TaskLostError", text))
}

fn out_of_memory(message: String) -> Report {
    Report::Failure(Failure::out_of_memory(message))
}

impl TaskExecutor for BlobExecutor {
    fn run(&self, attempts: Vec<(Assignment, Arc<Function>)>) {
        let mut whole = Vec::with_capacity(attempts.len());
        for (mut assignment, function) in attempts {
            match self.bodies.find(&function).filter(|_| self.complete(&mut assignment)) {
                Some(function) => whole.push((assignment, function)),
                None => self.fetch_and_run(assignment, function),
            }
        }
        self.runners.run(whole);
    }

    fn hold_parents(&self, below: u8) {
        self.runners.hold_parents(below);
    }

    fn take_progress(&self) -> Vec<(TaskId, FencingToken, Progress)> {
        self.runners.take_progress()
    }

    fn take_back(&self, task: TaskId, token: FencingToken) -> bool {
        let mut transfers = lock(&self.transfers);
        let is_fetching = transfers.get(&token).is_some_and(|it| it.stage == Stage::Fetching);
        if is_fetching {
            transfers.remove(&token).inspect(|transfer| transfer.abort.abort());
            self.values.held_up.end(task);
        }
        drop(transfers);
        let is_taken = is_fetching || self.runners.take_back(task, token);
        if is_taken {
            lock(&self.in_use).remove(&token);
        }
        is_taken
    }

    fn begun(&self) -> Vec<(TaskId, FencingToken)> {
        let mut begun = self.runners.begun();
        begun.extend(lock(&self.transfers).iter().map(|(token, transfer)| (transfer.task, *token)));
        begun
    }

    fn runners(&self) -> usize {
        self.runners.runners()
    }

    fn stage(&self) -> usize {
        self.runners.stage()
    }

    fn loading(&self) -> Vec<TaskId> {
        self.runners.loading()
    }

    fn waiting_results(&self) -> Vec<(TaskId, u64)> {
        let waiting = |transfer: &Transfer| match transfer.stage {
            Stage::Waiting(size) => Some((transfer.task, size)),
            Stage::Fetching | Stage::Uploading => None,
        };
        lock(&self.transfers).values().filter_map(waiting).collect()
    }

    fn hand_back(&self) {
        lock(&self.transfers).retain(|token, transfer| {
            // An upload that has room may still end in time.
            let stays = transfer.stage == Stage::Uploading;
            if !stays {
                transfer.abort.abort();
                self.tell(Ended::without_start(transfer.task, *token, Report::Stopped));
            }
            stays
        });
        self.runners.hand_back();
    }

    fn kill(&self, task: TaskId, token: FencingToken) {
        let transfer = lock(&self.transfers).remove(&token);
        let Some(transfer) = transfer else { return self.runners.kill(task, token) };
        transfer.abort.abort();
        self.values.held_up.end(task);
        self.tell(Ended::without_start(task, token, Report::Crashed("cancelled".into())));
    }
}
