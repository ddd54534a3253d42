//! Replaces runners: after a number of tasks, when their memory is too large, on request, and when their environment
//! has other GPUs than a task needs.

use super::{KILL_AFTER, PoolState, RunnerId, Timer};
use crate::runner::slot::{KillReason, Slot};
use crate::runner::{Act, EXIT_LIMIT, PoolOptions};
use hustings_core::MonotonicTime;
use hustings_core::state::command::{Failure, Report};
use std::time::Duration;

/// A warning is logged when this many runners in a row hold too much memory from their first attempt on.
const HEAVY_RUNNERS: u32 = 3;
/// Time between checks of the runners' memory, if it is limited.
const WEIGH_EVERY: Duration = Duration::from_millis(100);

/// Limits after which a runner is replaced.
pub(super) struct Rules {
    /// Maximum number of tasks; 0: no limit.
    tasks: u64,
    /// Maximum memory in bytes; 0: no limit.
    pub(super) memory: u64,
    is_weighing: bool,
    /// Runners in a row that held too much memory from their first attempt on.
    heavy: u32,
}

impl Rules {
    pub(super) fn new(options: &PoolOptions) -> Self {
        let (tasks, memory) = (options.limits.max_tasks_per_runner, options.limits.runner_memory);
        Rules { tasks, memory, is_weighing: false, heavy: 0 }
    }

    /// Notes that a runner is replaced because of its memory.
    fn note_heavy(&mut self, was_light: bool, bytes: u64, limit: u64) {
        self.heavy = if was_light { 0 } else { self.heavy.saturating_add(1) };
        if self.heavy == HEAVY_RUNNERS {
            tracing::warn!(
                "runners are replaced after their first tasks, and each loads its modules and models again: they \
                 hold {} MiB, more than three quarters of memory= ({} MiB); raise it",
                bytes >> 20,
                limit >> 20
            );
        }
    }

    pub(super) fn is_spent(&self, begun: u64) -> bool {
        self.tasks > 0 && begun >= self.tasks
    }
}

/// The result of an attempt that took too much memory.
pub(super) fn too_large(bytes: u64, limit: u64) -> Report {
    let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    Report::Failure(Failure::out_of_memory(format!(
        "the task's process had {:.0} MiB of memory, it may have {:.0}; give it less at once, or raise memory=",
        mib(bytes),
        mib(limit)
    )))
}

impl PoolState {
    /// Lets an idle runner exit; another one replaces it.
    pub(super) fn retire(&mut self, now: MonotonicTime, id: RunnerId) {
        let Some(slot) = self.runners.get_mut(&id).filter(|slot| slot.doom.is_none()) else {
            return;
        };
        slot.doom = Some(KillReason::Retired);
        self.acts.extend(slot.host.clone().map(Act::Close));
        self.idle.retain(|other| *other != id);
        // If runners are replaced regularly, a spare one is kept ready.
        self.spare |= self.renewal.tasks > 0;
        self.set_timer(now.after(EXIT_LIMIT), Timer::Doomed(id));
    }

    /// An attempt that is over goes on in the runner. With `must_die`, it is killed before that attempt is reported.
    pub(in crate::runner) fn on_spent(&mut self, now: MonotonicTime, id: RunnerId, must_die: bool) {
        let Some(slot) = self.runners.get_mut(&id) else { return };
        slot.is_old = true;
        if must_die && slot.doom.is_none() {
            slot.doom = Some(KillReason::Broken(
                "a call in it did not end after its timeout, failure or cancellation".into(),
            ));
            self.set_timer(now.after(KILL_AFTER), Timer::Doomed(id));
        }
    }

    /// Replaces all present runners, each after its attempt. Returns how many there are.
    pub(in crate::runner) fn renew(&mut self, now: MonotonicTime) -> usize {
        self.close_batches(now);
        let mut count = 0;
        for slot in self.runners.values_mut() {
            if slot.doom.is_none() && !slot.is_thread() {
                slot.is_old = true;
                count += 1;
            }
        }
        for id in self.idle.clone() {
            self.retire(now, id);
        }
        self.dispatch(now);
        count
    }

    /// If a waiting attempt needs GPUs that no idle runner's environment has, replaces one of the runners.
    pub(super) fn make_way(&mut self, now: MonotonicTime) {
        let Some(&id) = self.idle.first().filter(|_| self.busy < self.slots) else { return };
        let waits = self.waiting.iter().any(|job| {
            let wanted = job.wanted_gpus();
            wanted > 0 && !job.in_thread && self.gpus.find(wanted).is_some()
        });
        if waits && !self.runners.values().any(Slot::is_starting) {
            self.retire(now, id);
        }
    }

    /// Starts the memory checks when an attempt with a memory limit begins.
    pub(super) fn weigh_soon(&mut self, now: MonotonicTime) {
        if !std::mem::replace(&mut self.renewal.is_weighing, true) {
            self.set_timer(now.after(WEIGH_EVERY), Timer::Weigh);
        }
    }

    /// Requests the memory of all runners.
    pub(super) fn weigh(&mut self) {
        self.renewal.is_weighing = false;
        let live = self.runners.iter().filter(|(_, slot)| slot.doom.is_none());
        let processes = live.filter_map(|(id, slot)| Some((*id, slot.process()?)));
        self.acts.push(Act::Weigh(processes.collect()));
    }

    /// Handles the measured memory of runners, in bytes.
    pub(in crate::runner) fn on_weighed(
        &mut self,
        now: MonotonicTime,
        weights: &[(RunnerId, u64)],
    ) {
        let mut goes_on = false;
        for (id, bytes) in weights {
            let Some(slot) = self.runners.get_mut(id) else { continue };
            let busy = slot.busy.as_ref().map(|busy| &busy.job).or(self.sharing.any_job(*id));
            let limit =
                busy.map_or(self.renewal.memory, |job| job.most_memory(self.renewal.memory));
            goes_on |= busy.is_some() && limit > 0;
            if limit == 0 {
                continue;
            }
            // Replace the runner early, so that memory left by one task does not count against the next.
            let is_heavy = *bytes > limit / 4 * 3;
            if is_heavy && !slot.is_old {
                self.renewal.note_heavy(slot.was_light, *bytes, limit);
            }
            slot.is_old |= is_heavy;
            slot.was_light |= !is_heavy && slot.served;
            let (is_busy, is_old) = (busy.is_some(), slot.is_old);
            if is_busy && *bytes > limit {
                self.doom(*id, KillReason::TooLarge { bytes: *bytes, limit });
            } else if is_old && self.idle.contains(id) {
                self.retire(now, *id);
            }
        }
        if goes_on {
            self.weigh_soon(now);
        }
        self.dispatch(now);
    }
}
