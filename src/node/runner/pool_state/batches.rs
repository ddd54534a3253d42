//! Gives runners batches of short attempts; see [`crate::runner::batch`].
//!
//! While a batch is open, the roster does not know which of its attempts runs. So whatever concerns a single attempt
//! closes the batch first. Afterwards the runner has one attempt, as always, and the unstarted ones wait again.

use super::{PoolState, RunnerId};
use crate::runner::batch::{CAPACITY, NodeEnd};
use crate::runner::slot::{Job, Slot};
use bytes::Bytes;
use hustings_core::MonotonicTime;
use hustings_core::ids::{FencingToken, TaskId};
use hustings_core::task::LastTask;
use std::time::Duration;

/// How long a batch should take. Attempts that take more than half of this are sent one by one.
const BATCH_TIME: Duration = Duration::from_millis(2);
/// Maximum number of attempts that follow the first one of a batch.
const MAX_FOLLOWING: usize = 127;

impl PoolState {
    pub(in crate::runner) fn on_can_batch(&mut self, id: RunnerId, memory: Option<NodeEnd>) {
        if let Some(slot) = self.runners.get_mut(&id) {
            slot.batch_memory = memory;
        }
    }

    /// Lets waiting attempts follow the one that the runner is about to receive. Returns true if there are any; the
    /// caller must then close the batch soon.
    pub(in crate::runner) fn open_batch(&mut self, id: RunnerId) -> bool {
        let Some(slot) = self.runners.get_mut(&id) else { return false };
        let (Some(memory), Some(busy)) = (&slot.batch_memory, &slot.busy) else { return false };
        let bundle = slot.bundle.as_ref().map(|bundle| bundle.archive.blob);
        let is_plain = |job: &Job| {
            let spec = &job.assignment.spec;
            slot.loaded.contains(&job.function.hash)
                && !job.in_thread
                && bundle == spec.bundle_blob()
                && (spec.needs.is_none() && !spec.has_large_arguments())
                && job.most_memory(self.renewal.memory) == 0
        };
        if slot.doom.is_some() || !is_plain(&busy.job) {
            return false;
        }
        let in_time = (BATCH_TIME.as_micros() / slot.took.as_micros().max(1)) as usize;
        // The other slots keep their share.
        let most =
            (self.waiting.len() / self.slots).min(in_time.saturating_sub(1)).min(MAX_FOLLOWING);
        let (mut runs, mut last) = (Vec::new(), LastTask::default());
        while slot.following.len() < most
            && !self.renewal.is_spent(slot.begun + slot.following.len() as u64)
            && let Some(job) = self.waiting.front().filter(|job| is_plain(job))
        {
            let (seq, before) = (self.last_number + 1, runs.len());
            if job.encode(seq, CAPACITY, &mut last, &mut runs).is_err() || runs.len() > CAPACITY {
                runs.truncate(before);
                break;
            }
            self.last_number = seq;
            slot.following.extend(self.waiting.pop_front().map(|job| (seq, job)));
        }
        if !runs.is_empty() {
            memory.open(busy.seq, &runs);
        }
        !runs.is_empty()
    }

    /// Closes the batch of a runner, if it has one, and passes the unstarted attempts to free runners.
    pub(in crate::runner) fn end_batch(&mut self, now: MonotonicTime, id: RunnerId) {
        if self.close_batch(now, id) {
            self.dispatch(now);
        }
    }

    /// Closes the batch that has this attempt, if there is one. The caller must dispatch then.
    pub(super) fn close_batch_of(
        &mut self,
        now: MonotonicTime,
        (task, token): (TaskId, FencingToken),
    ) -> bool {
        let has_it = |slot: &Slot| {
            let following = slot.following.iter().map(|(_, job)| job);
            slot.busy.iter().map(|busy| &busy.job).chain(following).any(|job| job.is(task, token))
        };
        let found = self.runners.iter().find(|(_, slot)| has_it(slot)).map(|(id, _)| *id);
        found.is_some_and(|id| self.close_batch(now, id))
    }

    pub(super) fn close_batches(&mut self, now: MonotonicTime) {
        for id in self.runners.keys().copied().collect::<Vec<_>>() {
            self.close_batch(now, id);
        }
    }

    /// Reports the attempts that have ended, and lets the unstarted ones wait again. Returns false without a batch.
    pub(super) fn close_batch(&mut self, now: MonotonicTime, id: RunnerId) -> bool {
        let slot = self.runners.get_mut(&id).filter(|slot| !slot.following.is_empty());
        let Some(Slot { batch_memory: Some(memory), busy: Some(busy), following, begun, .. }) =
            slot
        else {
            return false;
        };
        let present = memory.close();
        let ended = following.iter().position(|(seq, _)| *seq == present).map_or(0, |at| at + 1);
        // The runner reads no clock, so the attempts share the time evenly.
        let took = now.since(busy.started) / (ended as u32 + 1);
        let (mut offset, mut body) = (0, Vec::new());
        for _ in 0..ended {
            let Some(report) = memory.result(busy.seq, &mut offset, &mut body) else { break };
            let Some(next) = following.pop_front() else { break };
            self.timeline.add(id, &busy.job, &report, (busy.started, now));
            self.acts.push(busy.job.end(report, Bytes::new(), took, Default::default()));
            (busy.seq, busy.job) = next;
            busy.started = now.before(took);
            *begun += 1;
        }
        for (_, job) in following.drain(..).rev() {
            self.waiting.push_front(job);
        }
        let (seq, started) = (busy.seq, busy.started);
        if seq != present {
            self.on_broken(id, "runner damaged the memory that it shares with its node".into());
        } else if ended > 0 {
            self.time(started, (id, seq));
        }
        true
    }
}

#[cfg(test)]
#[path = "random_order_tests.rs"]
mod random_order_tests;
#[cfg(test)]
#[path = "batches_tests.rs"]
mod tests;
