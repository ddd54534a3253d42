//! Takes back the tasks that wait on a node for longer than its window was meant to last.
//!
//! Only idle nodes steal. While a backlog keeps all nodes busy, a task behind a hung one would wait for ever, and a
//! higher priority would wait for hundreds of calls of a function that has become slow.
//!
//! A task is *overtaken* if another node has started one that was assigned much later. A *stalled* node gets new tasks
//! only for its free slots.

use crate::MonotonicTime;
use crate::ids::{NodeId, TaskId};
use crate::scheduler::assign::Candidates;
use crate::scheduler::nodes::Held;
use crate::scheduler::{Scheduler, Step};
use crate::state::active::ActiveTask;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a task waits on a node before it may be taken back, and the time between two checks of a node.
const LONG_WAIT: Duration = Duration::from_secs(2);

impl Scheduler {
    /// Checks the waiting tasks of a node that has just sent its status.
    pub(crate) fn check_stall(&mut self, step: &Step, node: NodeId) {
        let is_due = |checked| step.now.since(checked) >= LONG_WAIT;
        let Some(worker) = self.workers.get(&node).filter(|it| is_due(it.stall_checked)) else {
            return;
        };
        let running: BTreeSet<_> = worker.status.running.iter().collect();
        let waiting: Vec<(&ActiveTask, &Held)> = (worker.holds.iter())
            .filter(|(task, held)| is_due(held.since) && !held.leaving && !running.contains(task))
            .filter_map(|(task, held)| Some((step.task(task)?, held)))
            .collect();
        let may_stall = self.policy().assigns_late
            && worker.hops.is_some()
            && !self.pending.has_nothing_to_place();
        let oldest = waiting.iter().min_by_key(|(_, held)| held.token);
        let is_overtaken =
            may_stall && oldest.is_some_and(|(live, held)| self.is_overtaken(step.now, live, held));
        let whole = waiting.iter().filter(|(_, held)| held.cost.takes_whole_slots());
        let is_stalled = is_overtaken || (may_stall && whole.count() > 1);
        // On any other node, its wait for a slot would begin anew.
        let stays = oldest.filter(|_| worker.frees_slots_on_demand() && !is_overtaken);
        let is_taken = |(live, held): &&(&ActiveTask, &Held)| {
            (is_stalled && stays.is_none_or(|(_, it)| it.token != held.token))
                || self.avoids_in_vain(step.now, live, held)
        };
        let tasks: Vec<TaskId> =
            waiting.iter().filter(is_taken).map(|(live, _)| live.spec.id).collect();
        for task in tasks {
            self.to_workers.ask_back(&mut self.workers, step.state, task);
        }
        if let Some(worker) = self.workers.get_mut(&node) {
            worker.stall_checked = step.now;
            worker.is_stalled |= is_stalled;
        }
    }

    /// True if a node that could run the task has started one that was assigned much later.
    fn is_overtaken(&self, now: MonotonicTime, live: &ActiveTask, held: &Held) -> bool {
        let later = held.since.after(LONG_WAIT);
        self.ask_others(now, live, held, |others| {
            others.first().any(|worker| worker.holds.runs_one_assigned_after(later, &held.cost))
        })
    }

    /// True if the task need not avoid an idle node any more. That node may not steal it.
    fn avoids_in_vain(&self, now: MonotonicTime, live: &ActiveTask, held: &Held) -> bool {
        let mut bans = self.failing_nodes.bans_of(&live.spec.function);
        (live.failed_on().next().is_some() || bans.any(|(_, ban)| ban.is_sick))
            && self.ask_others(now, live, held, |others| others.idle().next().is_some())
    }

    /// Answers a question about the nodes that could get the task instead of its present one.
    fn ask_others(
        &self,
        now: MonotonicTime,
        live: &ActiveTask,
        held: &Held,
        question: impl FnOnce(&Candidates<'_>) -> bool,
    ) -> bool {
        let mut avoided = self.avoided(now, (&live.spec, Some(live)), &held.cost);
        avoided.extend(live.holder.map(|holder| holder.node));
        question(&self.filter(now, &live.spec, &held.cost, &avoided))
    }
}
