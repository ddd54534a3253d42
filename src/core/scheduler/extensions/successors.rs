//! Assigns a task in the entry that frees it, which saves one commit for each link of a chain.
//!
//! When a node reports a result, the leader queues the tasks that wait only for such results, and counts the task's
//! place in its limit as free. The log may decide otherwise, so [`Command::AssignAfter`] checks both. A successor that
//! is left out here is queued after the commit.

use crate::MonotonicTime;
use crate::ids::{FencingToken, TaskId};
use crate::scheduler::queue::Turn;
use crate::scheduler::{Scheduler, Step};
use crate::state::active::ActiveTask;
use crate::state::command::{Command, Payload};

/// Successors of one task, and inputs of each, that a report looks at. In a wider graph one commit serves many tasks.
const MAX_LINKS: usize = 32;

impl Scheduler {
    /// The result of an attempt is about to be proposed.
    pub(crate) fn expect_success(
        &mut self,
        step: &Step,
        (task, token): (TaskId, FencingToken),
        result: &Payload,
    ) {
        let is_usable = !self.scan.is_running();
        let live = step.task(task).filter(|live| is_usable && live.token() == token);
        let Some(live) = live else { return };
        let successors: Vec<TaskId> = step.state.dependents(task).take(MAX_LINKS + 1).collect();
        // The consumer of a large result is placed by the location of that result, which the state does not know yet.
        let most = if result.blob.is_some() { 0 } else { MAX_LINKS };
        if successors.len() > most || (successors.is_empty() && live.spec.limit.is_none()) {
            return;
        }
        self.extensions.succeeding.insert(task);
        let key_of = |live: &ActiveTask| live.spec.limit.as_ref().map(|limit| limit.key.clone());
        // A task that this end wakes may be the first in the order of the limit.
        let competes = |other: &ActiveTask| key_of(other) == key_of(live);
        let parent = live.spec.parent.as_ref().and_then(|parent| step.task(parent.task));
        let mut keeps_place = parent.is_some_and(competes);
        for successor in successors.iter().filter_map(|task| step.state.live().get(task)) {
            if self.is_about_to_be_ready(step.now, successor) {
                self.enqueue(successor, Turn::Last);
            } else {
                keeps_place |= competes(successor);
            }
        }
        if !keeps_place {
            self.pending.limited.expect_end(task, true);
        }
    }

    fn is_about_to_be_ready(&self, now: MonotonicTime, live: &ActiveTask) -> bool {
        live.spec.inputs.len() <= MAX_LINKS
            && live.number <= self.scan.accepted
            && live.replaced.is_none()
            && live.ready_ms <= self.log_clock.log_ms(now)
            && self.pending.place(live.spec.id).is_none()
            && live.waits_for().all(|input| self.extensions.succeeding.contains(&input))
    }

    /// These commands have entered the log or have failed, so the state knows better.
    pub(crate) fn end_expectations(&mut self, commands: &[Command]) {
        if self.extensions.succeeding.is_empty() {
            return;
        }
        for command in commands {
            if let Command::Complete { task, .. } = command
                && self.extensions.succeeding.remove(task)
            {
                self.pending.limited.expect_end(*task, false);
            }
        }
    }
}
