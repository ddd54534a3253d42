//! Goes through all unfinished tasks, one slice in each step, and puts each where it waits now. A scan follows an
//! election, and the pause or resumption of a function.
//!
//! It takes the tasks in the order in which they should start, so the leader assigns from the first slice on.

use super::order::Turn;
use super::pending_tasks::Place;
use crate::scheduler::{Scheduler, Step};
use crate::state::active::ActiveTask;
use crate::state::index::StartOrder;

#[derive(Debug, Default)]
pub(crate) struct Scan {
    /// The first task that is still to come; `None`: no scan runs.
    next: Option<StartOrder>,
    /// The number of the last task whose acceptance the leader has seen. The state may be ahead of its changes.
    pub(crate) accepted: u64,
}

impl Scan {
    pub(crate) fn restart(&mut self) {
        self.next = Some(StartOrder::default());
    }

    pub(crate) fn is_running(&self) -> bool {
        self.next.is_some()
    }

    /// True if the task is left to the scan, since it might pass one of a higher priority or of its limit.
    pub(crate) fn holds_back(&self, live: &ActiveTask) -> bool {
        self.next.is_some_and(|next| {
            let own = StartOrder::of(live);
            own >= next && (live.spec.limit.is_some() || own.priority() < next.priority())
        })
    }
}

impl Scheduler {
    pub(crate) fn scan_slice(&mut self, step: &Step) {
        let Some(first) = self.scan.next else { return };
        let mut rest = step.state.in_start_order(first);
        let slice: Vec<StartOrder> = rest.by_ref().take(self.options.slice).collect();
        self.scan.next = rest.next();
        for live in slice.iter().filter_map(|order| step.state.live().get(&order.task())) {
            if live.holder.is_none() && live.number <= self.scan.accepted {
                self.find_place(step, live);
            }
        }
    }

    fn find_place(&mut self, step: &Step, live: &ActiveTask) {
        let task = live.spec.id;
        let is_paused = self.pending.paused(&live.spec.function.name).is_some();
        match self.pending.place(task) {
            None => {
                self.deadlines.track(step.now, &self.log_clock, live);
                if live.spec.has_large_inputs() {
                    self.prefer_inputs_of(step.state, task);
                }
            }
            Some(Place::Paused) => self.pending.remove(task),
            Some(Place::Queued(_) | Place::Limited(_)) if is_paused => self.pending.remove(task),
            Some(_) => return,
        }
        self.enqueue_when_ready(step.now, live, Turn::First);
    }
}
