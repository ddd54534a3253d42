//! Keeps tasks with a timeout away from nodes that will stop before it is over.
//!
//! A node announces its end by its wall clock, and the leader compares that with its own. Clocks that differ can make
//! an attempt run again elsewhere, but lose none.

use crate::MonotonicTime;
use crate::config::Limits;
use crate::ids::NodeId;
use crate::messages::Refusal;
use crate::scheduler::queue::LOOK_AGAIN;
use crate::scheduler::{Scheduler, Step};
use crate::state::command::TaskSpec;
use std::time::Duration;

/// Refuses a task that no node will ever have enough time for.
pub(crate) fn check_timeout(limits: &Limits, spec: &TaskSpec) -> Result<(), Refusal> {
    let limit_ms = limits.longest_timeout.as_millis() as u64;
    match limit_ms > 0 && spec.timeout_ms > limit_ms {
        true => Err(Refusal::TimeoutTooLong { timeout_ms: spec.timeout_ms, limit_ms }),
        false => Ok(()),
    }
}

impl Scheduler {
    /// Until when a node must last for an attempt that starts now; 0 for a task without a timeout.
    pub(crate) fn needed_until(&self, now: MonotonicTime, spec: &TaskSpec) -> u64 {
        match spec.timeout_ms {
            0 => 0,
            timeout_ms => self.log_clock.wall_ms(now).saturating_add(timeout_ms),
        }
    }

    /// Plans a check for the last moment at which the task may start on `node`. It may have to wait there.
    pub(crate) fn watch_last_start(&mut self, now: MonotonicTime, spec: &TaskSpec, node: NodeId) {
        if spec.timeout_ms == 0 {
            return;
        }
        let ends_ms = self.workers.get(&node).map_or(0, |worker| worker.member.ends_ms);
        if ends_ms > 0 {
            let left_ms = (ends_ms + 1).saturating_sub(self.needed_until(now, spec));
            self.last_starts.watch(spec.id, now.after(Duration::from_millis(left_ms)));
        }
    }

    /// Asks for the tasks back that have waited on their nodes until too little time is left.
    pub(crate) fn check_last_starts(&mut self, step: &Step) {
        let (now, state) = (step.now, step.state);
        while let Some(task) = self.last_starts.pop(now) {
            let Some(live) = state.live().get(&task) else { continue };
            let Some(worker) = live.holder.and_then(|holder| self.workers.get(&holder.node)) else {
                continue;
            };
            let has_time = worker.member.lasts_until(self.needed_until(now, &live.spec));
            if !has_time && !worker.status.running.contains(&task) {
                self.to_workers.ask_back(&mut self.workers, state, task);
                self.last_starts.watch(task, now.after(LOOK_AGAIN));
            }
        }
    }
}
