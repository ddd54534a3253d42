//! Attempts that wait for tasks which they submitted. They give back their slot but keep their process. When they want
//! to continue, they get a slot before new attempts start, unless the slot is a wide task's.

use super::{PoolState, RunnerId, Timer};
use crate::runner::Act;
use crate::runner::slot::{Job, KillReason, Slot};
use hustings_core::MonotonicTime;
use hustings_core::ids::FencingToken;
use std::collections::VecDeque;
use std::time::Duration;

/// Paused attempts can leave more idle processes than slots. Those that are unused for this long are ended.
const TRIM_AFTER: Duration = Duration::from_secs(10);

/// Tells an attempt that it has a slot again.
pub(in crate::runner) type Resume = Box<dyn FnOnce() + Send>;

/// The paused attempts.
pub(super) struct Pauses {
    /// Number of waiting attempts.
    pub(super) count: usize,
    pub(super) most: usize,
    /// Attempts that want a slot again, in order.
    resuming: VecDeque<(RunnerId, u64, Resume)>,
    /// Those with a priority below this one must wait.
    held_below: u8,
    /// The lowest number of idle processes since the last trim; `None` if there are not too many.
    least_idle: Option<usize>,
}

impl Pauses {
    pub(super) fn new(most: usize) -> Self {
        Pauses { count: 0, most, resuming: VecDeque::new(), held_below: 0, least_idle: None }
    }
}

impl Slot {
    /// True if the attempt waits for other tasks.
    pub(super) fn is_paused(&self) -> bool {
        self.busy.as_ref().is_some_and(|busy| busy.paused)
    }
}

impl PoolState {
    pub(in crate::runner) fn waiting_parents(&self) -> usize {
        self.pauses.count
    }

    /// The runner with this process id.
    pub(in crate::runner) fn runner_of(&self, process: u32) -> Option<RunnerId> {
        self.runners.iter().find(|(_, slot)| slot.process() == Some(process)).map(|(id, _)| *id)
    }

    /// The attempt in a runner starts to wait. The error is the maximum number of waiting attempts.
    pub(in crate::runner) fn pause(
        &mut self,
        now: MonotonicTime,
        id: RunnerId,
    ) -> Result<(), usize> {
        self.end_batch(now, id);
        let busy = self.runners.get_mut(&id).and_then(|slot| slot.busy.as_mut());
        let Some(busy) = busy.filter(|busy| !busy.paused) else { return Ok(()) };
        if self.pauses.count >= self.pauses.most {
            return Err(self.pauses.most);
        }
        busy.paused = true;
        self.acts.push(busy.job.pause(true));
        let in_thread = busy.job.in_thread;
        self.pauses.count += 1;
        self.busy -= 1;
        self.threads.busy -= usize::from(in_thread);
        self.dispatch(now);
        Ok(())
    }

    /// The attempt wants to continue. `resume` is called once there is a slot.
    pub(in crate::runner) fn resume(&mut self, id: RunnerId, resume: Resume) {
        let busy = self.runners.get(&id).and_then(|slot| slot.busy.as_ref());
        self.pauses.resuming.push_back((id, busy.map_or(0, |busy| busy.seq), resume));
        self.let_resume();
    }

    pub(in crate::runner) fn hold_parents(&mut self, below: u8) {
        self.pauses.held_below = below;
        self.let_resume();
    }

    pub(in crate::runner) fn paused(&self) -> Vec<FencingToken> {
        let attempts = self.runners.values().filter_map(|slot| slot.busy.as_ref());
        attempts.filter(|busy| busy.paused).map(|busy| busy.job.assignment.token).collect()
    }

    /// The slots that wide attempts take besides the one for which `busy` counts each.
    fn further_slots(&self) -> usize {
        let attempts = self.runners.values().filter_map(|slot| slot.busy.as_ref());
        let running = attempts.filter(|busy| !busy.paused).map(|busy| busy.job.slots() - 1);
        running.chain(self.waiting.iter().map(Job::slots).filter(|slots| *slots > 1)).sum()
    }

    /// Gives free slots to attempts that want to continue.
    pub(super) fn let_resume(&mut self) {
        let mut held = 0;
        while let Some((id, seq, _)) = self.pauses.resuming.get(held) {
            let is_full = self.busy >= self.slots || self.busy + self.further_slots() >= self.slots;
            let busy = self.runners.get_mut(id).and_then(|slot| slot.busy.as_mut());
            // An attempt that has ended meanwhile needs no slot.
            let busy = busy.filter(|busy| busy.seq == *seq && busy.paused);
            if let Some(busy) = busy {
                if is_full {
                    return;
                }
                if busy.job.assignment.spec.priority < self.pauses.held_below {
                    held += 1;
                    continue;
                }
                busy.paused = false;
                self.acts.push(busy.job.pause(false));
                self.pauses.count -= 1;
                self.busy += 1;
                self.threads.busy += usize::from(busy.job.in_thread);
            }
            self.acts
                .extend(self.pauses.resuming.remove(held).map(|(.., resume)| Act::Resume(resume)));
        }
    }

    /// Notes how many idle processes are unused.
    pub(super) fn watch_idle(&mut self, now: MonotonicTime) {
        let idle = self.idle.len();
        if let Some(least) = &mut self.pauses.least_idle {
            *least = idle.min(*least);
        } else if idle > self.slots + 1 {
            self.pauses.least_idle = Some(idle);
            self.set_timer(now.after(TRIM_AFTER), Timer::Trim);
        }
    }

    /// Ends idle processes that were unused lately, but keeps one for each slot and a spare.
    pub(super) fn trim(&mut self, now: MonotonicTime) {
        let unused = self.pauses.least_idle.take().unwrap_or_default();
        let excess = self.idle.len().saturating_sub(self.slots + 1).min(unused);
        // The most recently used ones are at the end.
        for id in self.idle.drain(..excess) {
            let Some(slot) = self.runners.get_mut(&id) else { continue };
            slot.doom = Some(KillReason::Closed);
            self.acts.extend(slot.host.clone().map(Act::Close));
        }
        self.watch_idle(now);
    }
}
