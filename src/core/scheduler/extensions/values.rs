//! The leader's part in large values: it admits uploads, tracks downloads, and keeps a full store from stalling tasks.

use super::Extensions;
use super::full_store::FullStore;
use crate::MonotonicTime;
use crate::ids::{BlobRef, SessionId, TaskId};
use crate::messages::{Finished, ToClient};
use crate::outbox::Outbox;
use crate::scheduler::nodes::Workers;
use crate::scheduler::queue::PendingTasks;
use crate::scheduler::{Scheduler, Step, View};
use crate::state::ClusterState;
use crate::state::command::{Command, FunctionRef, Outcome, TaskSpec};
use crate::state::values::distinct_bytes;
use crate::values::uploads::{Denial, HEADROOM, Purpose, StoreView, Uploads};
use crate::values::{Stamp, ValueCommand};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Time between checks for results that are delivered.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// So many delivered bytes cause a check at once, so that the next results can reuse the memory of dropped ones.
const CHECK_AFTER_BYTES: u64 = 8 << 20;
/// Time between sweeps, and between checks for a deadlock.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// A result whose download no client will confirm is protected from eviction for this long. Its client may be
/// reconnecting, or may not confirm downloads at all.
const UNCONFIRMED: Duration = Duration::from_secs(5);
/// Tasks in one command.
const DELIVERED_PER_COMMAND: usize = 4_096;

/// The leader's state about values that is not in the log.
#[derive(Debug, Default)]
pub(crate) struct ValueTracker {
    uploads: Uploads,
    /// Connected clients that confirm their downloads, with the sizes of the results that they have not confirmed yet.
    downloads: BTreeMap<SessionId, BTreeMap<TaskId, u64>>,
    /// Those of these results whose downloads are deferred.
    deferred: BTreeMap<SessionId, BTreeSet<TaskId>>,
    /// Bytes that they have confirmed since the last check.
    delivered_bytes: u64,
    /// Undelivered results, with the time from which they count as delivered unless a client downloads them.
    releases: BTreeMap<TaskId, MonotonicTime>,
    /// Functions whose tasks are not started, because too many of their results wait for room.
    throttled: BTreeSet<Arc<FunctionRef>>,
    full_store: FullStore,
    /// An upload was refused since the last check.
    was_full: bool,
    next_check: MonotonicTime,
    next_sweep: MonotonicTime,
}

impl ValueTracker {
    /// An outcome is about to be sent to a client.
    pub(crate) fn on_delivery(&mut self, step: &mut Step, session: SessionId, finished: &Finished) {
        if let Outcome::Value(value) = &finished.outcome
            && let Some(blob) = value.blob
            && let Some(tasks) = self.downloads.get_mut(&session)
        {
            tasks.insert(finished.task, blob.size);
            if !step.state.done(finished.task).is_some_and(|done| done.may_wait_for(session)) {
                step.out.tell_client(session, ToClient::Recall(vec![finished.task]));
            }
        }
    }

    /// A client that confirms its downloads has finished those of `tasks`.
    pub(crate) fn on_downloaded(
        &mut self,
        now: MonotonicTime,
        session: SessionId,
        tasks: &[TaskId],
    ) {
        if let Some(deferred) = self.deferred.get_mut(&session) {
            for task in tasks {
                deferred.remove(task);
            }
        }
        let open = self.downloads.entry(session).or_default();
        for (task, size) in tasks.iter().filter_map(|task| open.remove_entry(task)) {
            self.releases.insert(task, now);
            self.delivered_bytes += size;
        }
        if self.delivered_bytes >= CHECK_AFTER_BYTES {
            self.next_check = now;
        }
    }

    /// A result that is not protected for this client is recalled at once.
    pub(crate) fn on_deferred(&mut self, session: SessionId, tasks: Vec<TaskId>, out: &mut Outbox) {
        let open = self.downloads.get(&session);
        let (protected, others): (Vec<_>, Vec<_>) =
            tasks.into_iter().partition(|task| open.is_some_and(|open| open.contains_key(task)));
        if !protected.is_empty() {
            self.deferred.entry(session).or_default().extend(protected);
        }
        if !others.is_empty() {
            out.tell_client(session, ToClient::Recall(others));
        }
    }

    /// Tells clients to download the deferred results that the cluster would evict.
    fn recall(&mut self, view: View<'_>, expires_by_time: bool, out: &mut Outbox) {
        let (state, now_ms) = (view.state, view.log_clock.log_ms(view.now));
        let Some(rules) = state.rules() else { return };
        let all = self.deferred.values().flatten().copied();
        let recalls = state.retention().recalls(all, now_ms, rules, expires_by_time, state.blobs());
        self.uploads.deferred_bytes = recalls.deferred_bytes;
        self.deferred.retain(|session, deferred| {
            let tasks = Vec::from_iter(deferred.extract_if(.., |it| recalls.tasks.contains(it)));
            if !tasks.is_empty() {
                out.tell_client(*session, ToClient::Recall(tasks));
            }
            !deferred.is_empty()
        });
    }

    pub(crate) fn on_session_closed(&mut self, now: MonotonicTime, session: SessionId) {
        self.deferred.remove(&session);
        let open = self.downloads.remove(&session).unwrap_or_default();
        self.releases.extend(open.into_keys().map(|task| (task, now.after(UNCONFIRMED))));
    }

    /// True if the task must stay queued until waiting results have found room. A task with large inputs may start,
    /// since its end frees them.
    pub(crate) fn holds_back(&self, spec: &TaskSpec) -> bool {
        self.throttled.contains(&spec.function) && !spec.has_large_inputs()
    }

    /// The undelivered results that no client needs protected any more.
    fn take_delivered(&mut self, now: MonotonicTime, state: &ClusterState) -> Vec<TaskId> {
        let undelivered = state.retention().undelivered();
        self.releases.retain(|task, _| undelivered.contains(task));
        let downloading: BTreeSet<&TaskId> =
            self.downloads.values().flat_map(BTreeMap::keys).collect();
        let is_due = |task: &&TaskId| {
            let at = self.releases.entry(**task).or_insert(now.after(UNCONFIRMED));
            let is_due = *at <= now && !downloading.contains(task);
            if is_due {
                // The command is proposed again if it does not enter the log.
                *at = now.after(UNCONFIRMED);
            }
            is_due
        };
        undelivered.iter().filter(is_due).copied().collect()
    }

    /// True once after an upload was refused for lack of room.
    pub(crate) fn take_was_full(&mut self) -> bool {
        std::mem::take(&mut self.was_full)
    }

    /// Fails the task with the most values if no waiting result can ever get room, because the tasks that hold the
    /// store cannot end before those results.
    fn break_deadlock(
        &mut self,
        view: View<'_>,
        pending: &PendingTasks,
        limit: u64,
    ) -> Option<ValueCommand> {
        let (state, mut full_store) = (view.state, std::mem::take(&mut self.full_store));
        let found = full_store.deadlock(view, pending, |spec| self.holds_back(spec), limit);
        self.full_store = full_store;
        let (task, bytes) = found?;
        let live = state.live().get(&task)?;
        let own = distinct_bytes(state.blobs_of(live));
        let reason = format!(
            "the store of large values is full: tasks that cannot end before a waiting result has room \
             hold {bytes} bytes, this one {own} of them, and the limit is {limit} \
             (limits.blobs_bytes); raise it, keep fewer results waiting, or \
             give data_dir=, with which its default follows the disk instead of the memory"
        );
        Some(ValueCommand::Abandon { task, reason })
    }
}

/// Results that wait on their nodes for room, with their sizes.
pub(super) fn waiting_results(workers: &Workers) -> impl Iterator<Item = (TaskId, u64)> {
    let living = workers.values().filter(|worker| !worker.lost);
    living.flat_map(|worker| worker.status.values.waiting.iter().copied())
}

impl Scheduler {
    /// Admits an upload and returns its stamp. `nonce` is a random number.
    pub(crate) fn begin_upload(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        upload: (BlobRef, Purpose),
        nonce: u64,
    ) -> Result<Stamp, Denial> {
        let Scheduler { voters, limits, workers, extensions: Extensions { values, .. }, .. } = self;
        if !state.lists_uploads() {
            // The first rules of a new cluster are on their way.
            return Err(Denial::Busy);
        }
        if voters.is_majority_full(workers) && !state.uses_store() {
            let text = "the disks of a majority of the voters are full; see `hustings status`";
            return Err(Denial::Full(text.to_owned()));
        }
        let stamp = Stamp { index: state.applied(), nonce };
        let frees = match upload.1 {
            Purpose::Result(Some(task)) => state.freed_by(task),
            Purpose::Result(None) | Purpose::Argument => 0,
        };
        let store = StoreView { table: state.blobs(), evicts: !limits.is_overfull(), frees };
        let begun = values.uploads.begin(store, limits.get(), upload, stamp);
        if begun.is_err() {
            values.next_check = now;
            values.was_full |= matches!(begun, Err(Denial::Full(_)));
        }
        begun.map(|()| stamp)
    }

    pub(crate) fn uploads(&mut self) -> &mut Uploads {
        &mut self.extensions.values.uploads
    }

    /// Proposes what has become due. Nothing here is urgent, so it needs no timer of its own.
    pub(crate) fn check_values(&mut self, step: &mut Step) {
        let (now, state) = (step.now, step.state);
        if now < self.extensions.values.next_check {
            return;
        }
        self.throttle(state);
        let Scheduler { workers, log_clock, limits, pending, extensions, .. } = self;
        let (values, limit) = (&mut extensions.values, limits.get().blobs_bytes);
        let view = View { now, state, workers, log_clock };
        (values.next_check, values.delivered_bytes) = (now.after(CHECK_EVERY), 0);
        values.recall(view, limits.get().expires_by_time(), step.out);
        let delivered = values.take_delivered(now, state);
        let delivered = delivered.chunks(DELIVERED_PER_COMMAND).map(<[TaskId]>::to_vec);
        let mut commands: Vec<ValueCommand> = delivered.map(ValueCommand::Delivered).collect();
        if now >= values.next_sweep {
            values.next_sweep = now.after(SWEEP_EVERY);
            if limits.is_overfull() {
                limits.outdate();
            }
            let is_asked = workers.values().any(|worker| worker.status.values.needs_sweep);
            if is_asked || state.is_overdue(log_clock.log_ms(now)) {
                let floor = values.uploads.floor(state.applied());
                commands.push(ValueCommand::Sweep { floor });
            }
            if !state.uses_store() {
                // This leader cannot look for objects.
                let tasks = state.awaited_objects().map(|(task, _)| task);
                let tasks = Vec::from_iter(tasks.take(DELIVERED_PER_COMMAND));
                commands.extend((!tasks.is_empty()).then_some(ValueCommand::Checked(tasks)));
            }
            commands.extend(values.break_deadlock(view, pending, limit));
        }
        step.out.propose(commands.into_iter().map(Command::Value));
    }

    /// A waiting result takes no slot. So that they do not fill the memory of the nodes, their functions are not
    /// started again while too many wait.
    pub(crate) fn throttle(&mut self, state: &ClusterState) {
        let bytes: u64 = waiting_results(&self.workers).map(|(_, size)| size).sum();
        let is_many = bytes > self.limits.for_waiting_results() / HEADROOM;
        let tasks = waiting_results(&self.workers).filter(|_| is_many);
        let live = tasks.filter_map(|(task, _)| state.live().get(&task));
        let throttled: BTreeSet<_> = live.map(|live| live.spec.function.clone()).collect();
        if throttled != self.extensions.values.throttled {
            self.extensions.values.throttled = throttled;
            self.pending.unpark(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_downloads_are_released_without_waiting_for_the_next_check() {
        let (now, session) = (MonotonicTime::default(), SessionId(1));
        let sizes = [(TaskId(1), CHECK_AFTER_BYTES - 1), (TaskId(2), 1)];
        let (downloads, next_check) = ([(session, sizes.into())].into(), now.after(CHECK_EVERY));
        let mut tracker = ValueTracker { downloads, next_check, ..ValueTracker::default() };
        tracker.on_downloaded(now, session, &[TaskId(1), TaskId(1), TaskId(3)]);
        assert_eq!(tracker.next_check, next_check);
        tracker.on_downloaded(now, session, &[TaskId(2)]);
        assert_eq!(tracker.next_check, now);
    }
}
