//! Decides when a node is given up: its lease has expired, its process is gone, or an operator removed it.

use super::Scheduler;
use crate::MonotonicTime;
use crate::ids::NodeId;
use crate::messages::Effect;
use crate::outbox::Outbox;
use crate::record::Cause;
use crate::record::{Record, RecordKind};
use crate::state::command::{Command, ReleaseCause};
use std::collections::BTreeSet;

/// When to check each node next. Messages from a node do not change its entry, so they cost nothing; the check then
/// finds that the node was heard.
#[derive(Clone, Debug, Default)]
pub(super) struct Leases {
    order: BTreeSet<(MonotonicTime, NodeId)>,
    watched: BTreeSet<NodeId>,
}

impl Leases {
    /// Checks `node` at `due`, unless a check is already planned.
    pub(super) fn watch(&mut self, node: NodeId, due: MonotonicTime) {
        if self.watched.insert(node) {
            self.order.insert((due, node));
        }
    }

    fn next(&self) -> Option<MonotonicTime> {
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
    pub(super) fn next_lease(&self) -> Option<MonotonicTime> {
        self.leases.next()
    }

    pub(super) fn check_leases(&mut self, now: MonotonicTime, out: &mut Outbox) {
        let lease = self.config.limits.worker_lease;
        while let Some(node) = self.leases.pop(now) {
            let Some(worker) = self.workers.get(&node).filter(|worker| !worker.lost) else {
                continue;
            };
            let due = worker.heard.after(lease);
            if due > now {
                self.leases.watch(node, due);
            } else {
                self.give_up(
                    now,
                    Command::Remove { node },
                    node,
                    (Cause::LEASE_EXPIRED, "its lease ran out"),
                    out,
                );
            }
        }
    }

    pub(crate) fn on_broken(
        &mut self,
        now: MonotonicTime,
        node: NodeId,
        refused: bool,
        out: &mut Outbox,
    ) {
        let Some(worker) = self.workers.get_mut(&node) else { return };
        worker.open = false;
        self.steals.forget_revocations(worker);
        self.moved |= self.reach.relays();
        if refused {
            self.give_up(
                now,
                Command::Remove { node },
                node,
                (Cause::REFUSED, "its port answers no more"),
                out,
            );
        }
    }

    /// An operator removes the node, whether it is reachable or not.
    pub(crate) fn on_removal_asked(&mut self, now: MonotonicTime, node: NodeId, out: &mut Outbox) {
        let expel = Command::Expel { node };
        if self.workers.get(&node).is_none_or(|worker| worker.lost) {
            out.propose([expel]);
        } else {
            self.give_up(now, expel, node, (Cause::REMOVED, "removed"), out);
        }
    }

    /// Gives up a node and queues its tasks again. `last` is the command that removes the node from the log.
    pub(super) fn give_up(
        &mut self,
        now: MonotonicTime,
        last: Command,
        node: NodeId,
        (cause, why): (Cause, &str),
        out: &mut Outbox,
    ) {
        let on_purpose = matches!(last, Command::Expel { .. });
        let Some(worker) = self.workers.get_mut(&node).filter(|worker| !worker.lost) else {
            return;
        };
        worker.lost = true;
        worker.open = false;
        self.moved |= self.reach.relays();
        let silence = now.since(worker.heard).as_secs_f64();
        let record = Record::new(RecordKind::MemberLost)
            .subject(node)
            .value(silence)
            .cause(cause)
            .name(&worker.member.name)
            .detail(format!("{}: {why}", worker.member.name));
        out.push(Effect::Record(record));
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
        commands.push(last);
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
