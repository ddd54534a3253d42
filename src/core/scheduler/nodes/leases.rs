//! Decides when a node is given up: its lease has expired, its process is gone, or an operator removed it.

use super::holdings::Held;
use super::workers::WorkerState;
use crate::MonotonicTime;
use crate::ids::{NodeId, TaskId};
use crate::messages::{Effect, NodeStatus};
use crate::outbox::Outbox;
use crate::record::{Cause, Record, RecordKind};
use crate::round_trips::Limit;
use crate::scheduler::{Scheduler, Step};
use crate::state::command::{Command, ReleaseCause};
use crate::state::notes::Recovery;
use std::collections::BTreeSet;
use std::time::Duration;

/// A leader that is late by more than 1/10 of the lease was paused.
const PAUSE_SHARE: u32 = 10;

/// When to check each node next. Messages from a node do not change its entry, so they cost nothing; the check then
/// finds that the node was heard.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leases {
    order: BTreeSet<(MonotonicTime, NodeId)>,
    watched: BTreeSet<NodeId>,
    /// A node that holds attempts, and may have to be given up.
    awaited: Option<NodeId>,
}

impl Leases {
    /// Checks `node` at `due`, unless a check is already planned.
    pub(crate) fn watch(&mut self, node: NodeId, due: MonotonicTime) {
        if self.watched.insert(node) {
            self.order.insert((due, node));
        }
    }

    pub(crate) fn next(&self) -> Option<MonotonicTime> {
        self.order.first().map(|(due, _)| *due)
    }

    fn pop(&mut self, now: MonotonicTime) -> Option<NodeId> {
        let &(due, node) = self.order.first().filter(|(due, _)| *due <= now)?;
        self.order.remove(&(due, node));
        self.watched.remove(&node);
        Some(node)
    }
}

impl Scheduler {
    pub(crate) fn check_leases(&mut self, step: &mut Step) {
        self.excuse_own_pause(step.now);
        let lease = Limit::SESSION.at_least(self.options.config.limits.worker_lease);
        while let Some(node) = self.leases.pop(step.now) {
            let Some(worker) = self.workers.get(&node).filter(|worker| !worker.lost) else {
                continue;
            };
            let due = worker.heard.after(lease.of(worker.exchange));
            if due > step.now {
                self.leases.watch(node, due);
            } else {
                self.on_silence(step, node);
            }
        }
    }

    /// The wait for a silent node begins anew with each leader, so frequent handovers would keep its tasks for ever.
    pub(crate) fn stay_for_silent_nodes(&mut self, step: &mut Step) {
        let (before, half) = (self.leases.awaited, self.options.config.limits.worker_lease / 2);
        let is_awaited = |worker: &&WorkerState| {
            let is_quiet = !worker.open || step.now.since(worker.heard) > half;
            is_quiet && !worker.lost && worker.holds.iter().next().is_some()
        };
        let still = before.and_then(|node| self.workers.get(&node)).filter(is_awaited);
        // All nodes are looked at only now and then.
        if still.is_none() && (before.is_some() || self.next_load_record <= step.now) {
            self.leases.awaited = self.workers.values().find(is_awaited).map(|it| it.member.id);
            if self.leases.awaited.is_some() != before.is_some() {
                step.out.push(Effect::KeepLeading { term: self.term, is_kept: before.is_none() });
            }
        }
    }

    pub(crate) fn on_session_measured(&mut self, node: NodeId, exchange: Duration) {
        if let Some(worker) = self.workers.get_mut(&node) {
            worker.exchange = exchange;
        }
    }

    /// A leader whose timer fires late did not run meanwhile, and so could hear nobody.
    fn excuse_own_pause(&mut self, now: MonotonicTime) {
        let pause = now.since(self.next_load_record);
        if pause > self.options.config.limits.worker_lease / PAUSE_SHARE {
            for node in self.workers.keys().collect::<Vec<_>>() {
                if let Some(worker) = self.workers.get_mut(&node) {
                    worker.heard = worker.heard.after(pause).min(now);
                }
            }
        }
    }

    /// The lease of `node` has ended. Each attempt that may be running there is waited for as long as it had been there
    /// when the node fell silent, but not beyond its timeout. The others are queued again, and with the last one the
    /// node is given up.
    fn on_silence(&mut self, step: &mut Step, node: NodeId) {
        let (limits, now_ms) = (&self.options.config.limits, self.log_clock.log_ms(step.now));
        let Some(worker) = self.workers.get_mut(&node) else { return };
        let silence = step.now.since(worker.heard);
        // A new leader does not know what runs on a node that it has never heard.
        let is_unheard = worker.status == NodeStatus::default();
        let left = |task: TaskId, held: &Held| {
            let may_run = is_unheard || held.started.is_some();
            let live = step.task(task).filter(|_| may_run)?;
            let assigned_ms = live.story.steps.iter().rfind(|step| step.node == node)?.at_ms;
            let age = Duration::from_millis(now_ms.saturating_sub(assigned_ms));
            // If its loss would quarantine the task, all of the task is at stake.
            let is_last = live.mishaps().1 + 1 >= limits.crash_budget;
            let at_stake = if is_last { Duration::MAX } else { age.saturating_sub(silence) };
            let timeout = Duration::from_millis(live.spec.timeout_ms);
            let ran = held.started.map_or(Duration::ZERO, |started| worker.heard.since(started));
            let is_timed = !timeout.is_zero() && !is_last;
            let allowed = if is_timed { timeout.saturating_sub(ran) } else { Duration::MAX };
            let patience = at_stake.min(allowed).min(limits.worker_patience);
            patience.checked_sub(silence).filter(|left| !left.is_zero())
        };
        let held = worker.holds.iter().filter(|(_, held)| !held.leaving);
        let held: Vec<_> = held.map(|(task, held)| (task, held.token, left(task, held))).collect();
        let Some(next) = held.iter().filter_map(|(.., left)| *left).min() else {
            let why = (Cause::LEASE_EXPIRED, "its lease ran out");
            return self.give_up(step.now, node, why, step.out);
        };
        self.leases.watch(node, step.now.after(next.min(limits.worker_lease)));
        for (task, replaces, _) in held.into_iter().filter(|(.., left)| left.is_none()) {
            let cause = ReleaseCause::NodeLost { started: worker.status.running.contains(&task) };
            worker.holds.leave(task);
            step.out.propose([Command::Release { task, replaces, cause }]);
        }
        if !std::mem::replace(&mut worker.is_silent, true) {
            let record = Record::new(RecordKind::MemberSilent)
                .subject(node)
                .value(silence.as_secs_f64())
                .name(&worker.member.name)
                .detail(format!("{}: its long attempts are waited for", worker.member.name));
            step.out.record(record);
            // A new session begins with an inventory, which shows the attempts that were given up meanwhile.
            step.out.open_session(worker.member.clone());
            self.on_broken(step, node, false);
        }
    }

    /// The members in the log belong to the cluster before `recovery`. Those that still run join again.
    pub(crate) fn give_up_former_members(&mut self, step: &mut Step, recovery: &Recovery) {
        let Recovery { former, last_log: (_, index), .. } = *recovery;
        let record = Record::new(RecordKind::Recovered).term(self.term).value(index as f64);
        step.out.push(Effect::Record(record.detail(format!(
            "cluster {former} continues from its entry {index}; work that it accepted later may be lost"
        ))));
        for node in self.workers.keys().collect::<Vec<_>>() {
            let why = (Cause::RECOVERED, "the cluster was recovered");
            self.give_up(step.now, node, why, step.out);
        }
    }

    pub(crate) fn on_broken(&mut self, step: &mut Step, node: NodeId, refused: bool) {
        let Some(worker) = self.workers.get_mut(&node) else { return };
        worker.open = false;
        self.steals.forget_revocations(worker);
        self.reach.on_session_changed();
        if refused {
            self.give_up(step.now, node, (Cause::REFUSED, "its port answers no more"), step.out);
        }
    }

    /// An operator removes the node, whether it is reachable or not.
    pub(crate) fn on_removal_asked(&mut self, step: &mut Step, node: NodeId) {
        if self.workers.get(&node).is_none_or(|worker| worker.lost) {
            step.out.propose([Command::Expel { node }]);
        } else {
            self.give_up(step.now, node, (Cause::REMOVED, "removed"), step.out);
        }
    }

    /// Gives up a node and queues its tasks again.
    pub(super) fn give_up(
        &mut self,
        now: MonotonicTime,
        node: NodeId,
        (cause, why): (Cause, &str),
        out: &mut Outbox,
    ) {
        let on_purpose = cause == Cause::REMOVED;
        let Some(worker) = self.workers.get_mut(&node).filter(|worker| !worker.lost) else {
            return;
        };
        worker.lost = true;
        worker.open = false;
        self.reach.on_session_changed();
        let silence = now.since(worker.heard).as_secs_f64();
        let record = Record::new(RecordKind::MemberLost)
            .subject(node)
            .value(silence)
            .cause(cause)
            .name(&worker.member.name)
            .detail(format!("{}: {why}", worker.member.name));
        out.record(record);
        let mut commands: Vec<Command> = worker
            .holds
            .tokens()
            .map(|(task, token)| {
                let started = worker.status.running.contains(&task);
                let cause = match on_purpose {
                    true => ReleaseCause::HandedBack,
                    false => ReleaseCause::NodeLost { started },
                };
                Command::Release { task, replaces: token, cause }
            })
            .collect();
        commands.push(if on_purpose { Command::Expel { node } } else { Command::Remove { node } });
        out.push(Effect::CloseSession { node });
        out.propose(commands);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_is_looked_at_when_it_is_due_and_watched_once() {
        let mut leases = Leases::default();
        for (node, due) in [(1, 30), (2, 10), (2, 5), (3, 20)] {
            leases.watch(NodeId(node), MonotonicTime(due));
        }
        assert_eq!(leases.next(), Some(MonotonicTime(10)));
        let mut order = Vec::new();
        while let Some(node) = leases.pop(MonotonicTime(20)) {
            order.push(node.0);
        }
        assert_eq!(order, [2, 3]);
        leases.watch(NodeId(2), MonotonicTime(40));
        assert_eq!((leases.pop(MonotonicTime(29)), leases.next()), (None, Some(MonotonicTime(30))));
    }
}
