//! Read access to the roster: counts, timers, and the present attempts of runners.

use super::{Phase, PoolState, RunnerId};
use crate::runner::output::AtWork;
use crate::runner::slot::Running;
use crate::runner::slot::{Host, Slot};
use hustings_core::MonotonicTime;
use hustings_core::ids::{FencingToken, TaskId};
use hustings_core::messages::{Assignment, Progress};
use hustings_core::state::command::Codec;
use hustings_core::task::TaskSpec;
use std::sync::Arc;

impl PoolState {
    pub(in crate::runner) fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    pub(in crate::runner) fn has_runners(&self) -> bool {
        !self.runners.is_empty()
    }

    pub(in crate::runner) fn has_work(&self) -> bool {
        self.busy + self.pauses.count + self.waiting.len() > 0 || self.sharing.runners() != (0, 0)
    }

    pub(in crate::runner) fn idle_slots(&self) -> usize {
        self.slots.saturating_sub(self.busy + self.waiting.len())
    }

    pub(in crate::runner) fn running(&self) -> Vec<TaskId> {
        let shared = self.sharing.jobs().map(|job| job.assignment.spec.id);
        self.begun().into_iter().map(|(task, _)| task).chain(shared).collect()
    }

    /// The attempts that have a runner for themselves. Of an open batch, that is the first one.
    pub(in crate::runner) fn begun(&self) -> Vec<(TaskId, FencingToken)> {
        let busy = self.runners.values().filter_map(|slot| slot.busy.as_ref());
        busy.map(|busy| (busy.job.assignment.spec.id, busy.job.assignment.token)).collect()
    }

    /// Each runner with its attempts, oldest first. One that still imports has an attempt that waits for a runner.
    pub(in crate::runner) fn hosts(
        &self,
    ) -> impl Iterator<Item = (RunnerId, &Host, Vec<Running<'_>>)> {
        let mut waiting = self.waiting.iter();
        self.runners.iter().filter_map(move |(&id, slot)| {
            if !slot.ready {
                let next = waiting.next().map(|job| Running {
                    seq: u64::MAX,
                    job,
                    started: slot.created,
                    output: None,
                });
                return Some((id, slot.host.as_ref()?, Vec::from_iter(next)));
            }
            let alone = slot.busy.iter().map(|busy| Running {
                seq: busy.seq,
                job: &busy.job,
                started: busy.started,
                output: None,
            });
            Some((id, slot.host.as_ref()?, alone.chain(self.sharing.calls_in(id)).collect()))
        })
    }

    /// Stores the progress of an attempt.
    pub(in crate::runner) fn on_progress(&mut self, id: RunnerId, progress: Progress) {
        if let Some(busy) = self.runners.get_mut(&id).and_then(|slot| slot.busy.as_mut()) {
            busy.progress.set(progress);
        }
    }

    /// Returns the progress reported since the last call.
    pub(in crate::runner) fn take_progress(&mut self) -> Vec<(TaskId, FencingToken, Progress)> {
        let busy = self.runners.values_mut().filter_map(|slot| slot.busy.as_mut());
        let told = busy.filter_map(|busy| {
            let Assignment { spec, token, .. } = &busy.job.assignment;
            Some((spec.id, *token, busy.progress.take_new()?))
        });
        told.chain(self.sharing.take_progress()).collect()
    }

    /// The present attempt of a runner.
    pub(in crate::runner) fn at_work(&self, id: RunnerId) -> Option<AtWork> {
        Some(self.runners.get(&id)?.busy.as_ref()?.job.at_work())
    }

    /// The attempt in a runner if its run has this number, and the encoding of its results.
    pub(in crate::runner) fn spec_in(&self, id: RunnerId, seq: u64) -> Option<Arc<TaskSpec>> {
        if let Some(job) = self.sharing.job(id, seq) {
            return Some(job.assignment.spec.clone());
        }
        let busy = self.runners.get(&id)?.busy.as_ref().filter(|busy| busy.seq == seq)?;
        Some(busy.job.assignment.spec.clone())
    }

    /// The attempt that is the run `seq` of a runner.
    pub(in crate::runner) fn attempt_in(
        &self,
        id: RunnerId,
        seq: u64,
    ) -> Option<(TaskId, FencingToken, Codec)> {
        let busy = self.runners.get(&id)?.busy.as_ref().filter(|busy| busy.seq == seq)?;
        let Assignment { spec, token, .. } = &busy.job.assignment;
        Some((spec.id, *token, spec.codec))
    }

    pub(in crate::runner) fn loading(&self) -> Vec<TaskId> {
        let busy = self.runners.values().filter_map(|slot| slot.busy.as_ref());
        let loading = busy.filter(|busy| busy.is_loading).map(|busy| &busy.job);
        // A new runner imports the registered modules before it is ready.
        let unready = self.runners.values().filter(|slot| !slot.ready).count();
        let specs =
            loading.chain(self.waiting.iter().take(unready)).map(|job| &job.assignment.spec);
        specs.filter(|spec| spec.timeout_ms > 0).map(|spec| spec.id).collect()
    }

    /// Number of started runners, busy or idle.
    pub(in crate::runner) fn started(&self) -> usize {
        let live = |slot: &&Slot| slot.ready && slot.doom.is_none() && !slot.is_thread();
        self.runners.values().filter(live).count()
    }

    /// True if an attempt waits for a runner.
    pub(in crate::runner) fn is_waited_for(&self) -> bool {
        self.of_processes().1 + self.sharing.runners().1 > 0
    }

    /// True if runners are being started or will be.
    pub(in crate::runner) fn is_starting(&self) -> bool {
        self.phase == Phase::Open && self.runners.values().any(Slot::is_starting)
    }

    pub(in crate::runner) fn processes(&self) -> Vec<u32> {
        self.runners.values().filter_map(Slot::process).collect()
    }

    pub(in crate::runner) fn threads(&self) -> Vec<u32> {
        let hosts = self.runners.values().filter_map(|slot| slot.host.as_ref());
        let thread = |host: &Host| match host {
            Host::Process(_) => None,
            Host::Thread(seat) => Some(seat.control().native).filter(|native| *native > 0),
        };
        hosts.filter_map(thread).collect()
    }

    /// When [`PoolState::expire`] must be called next.
    pub(in crate::runner) fn next_timer(&self) -> Option<MonotonicTime> {
        self.timers.keys().next().map(|(at, _)| *at)
    }
}
