//! Decides which nodes may join, and updates the leader when the log admits, moves or removes a member.

use super::workers::WorkerState;
use crate::MonotonicTime;
use crate::error::Error;
use crate::ids::NodeId;
use crate::load::Position;
use crate::messages::Effect;
use crate::outbox::Outbox;
use crate::record::{Cause, Record, RecordKind};
use crate::scheduler::{Scheduler, Step};
use crate::state::ClusterState;
use crate::state::command::{Command, Member};
use crate::state::levels::OLDEST_LEVEL;

impl Scheduler {
    /// Checks whether `newcomer` may join. It is refused if it was removed, if it does not support the feature level,
    /// if it is an earlier incarnation of a member, if its name or id belongs to a living member elsewhere, or if there
    /// is no room.
    pub fn refuse_newcomer(&self, state: &ClusterState, newcomer: &Member) -> Option<Error> {
        if state.is_expelled(newcomer.id) {
            return Some(Error::Removed { node: newcomer.name.clone() });
        }
        let level = state.level().max(OLDEST_LEVEL);
        if newcomer.knows() < level {
            return Some(Error::below_level(&newcomer.name, newcomer.knows(), level));
        }
        if let Some(worker) = self.workers.get(&newcomer.id) {
            let (known, given) = (worker.member.incarnation, newcomer.incarnation);
            if known > given {
                return Some(Error::incarnation_mismatch(newcomer.id, known, given));
            }
            // Without a session the address is only what the log remembers: the node may have moved since.
            if worker.answers() && worker.member.address != newcomer.address {
                return Some(Error::node_id_in_use(newcomer.id, &worker.member.address));
            }
        }
        let living = |worker: &&WorkerState| !worker.lost && !worker.is_silent;
        let rival = self.workers.values().filter(living).find(|worker| {
            worker.member.name == newcomer.name
                && worker.member.id != newcomer.id
                && worker.member.address != newcomer.address
        });
        if let Some(rival) = rival {
            let (name, address) = (newcomer.name.clone(), rival.member.address.clone());
            return Some(Error::NodeNameInUse { name, address });
        }
        let max = self.options.config.limits.members;
        let full = self.workers.len() as u64 >= max && !self.workers.contains_key(&newcomer.id);
        full.then(|| Error::InvalidPeers {
            problem: format!("the cluster has {max} members, its limit (limits.members)"),
        })
    }

    pub(crate) fn on_join(&mut self, step: &mut Step, member: Member) {
        // If the member was moved while running, its position at the start is outdated.
        let member = match step.state.members().get(&member.id) {
            Some(known)
                if (known.incarnation, &known.address) == (member.incarnation, &member.address) =>
            {
                Member { position: known.position, ..member }
            }
            _ => member,
        };
        // The node that used this address before is gone, because two processes cannot share a port. A silent node
        // also yields its name.
        let is_silent = |node| self.workers.get(&node).is_some_and(|worker| worker.is_silent);
        let previous: Vec<NodeId> = step
            .state
            .members()
            .values()
            .filter(|m| m.address == member.address || (m.name == member.name && is_silent(m.id)))
            .filter(|m| m.id != member.id)
            .map(|m| m.id)
            .collect();
        // The records of these nodes report no silence.
        let no_time = MonotonicTime(0);
        for node in previous {
            self.give_up(
                no_time,
                node,
                (Cause::ADDRESS_TAKEN, "its address was taken over"),
                step.out,
            );
        }
        // After a restart the node has forgotten its assignments.
        let known = step.state.members().get(&member.id);
        if known.is_some_and(|known| known.incarnation < member.incarnation) {
            self.give_up(
                no_time,
                member.id,
                (Cause::STARTED_AGAIN, "it was started again"),
                step.out,
            );
        }
        if step.state.members().get(&member.id) == Some(&member) {
            // The node is a member already, but its session may have been given up.
            if self.workers.get(&member.id).is_some_and(|worker| !worker.open && !worker.lost) {
                step.out.open_session(member);
            }
        } else {
            step.out.propose([Command::Admit(member)]);
        }
    }

    /// An operator sets the position of a member.
    pub(crate) fn on_move_asked(&mut self, step: &mut Step, node: NodeId, position: Position) {
        if let Some(member) = step.state.members().get(&node) {
            let member = Member { position, ..member.clone() };
            step.out.propose([Command::Admit(member)]);
        }
    }

    pub(crate) fn on_admitted(&mut self, step: &mut Step, member: Member) {
        self.limits.outdate();
        let known = self.workers.get(&member.id).filter(|worker| worker.open);
        if let Some(known) = known
            && known.member == (Member { position: known.member.position, ..member.clone() })
        {
            return self.on_moved(member, step.out);
        }
        let record = Record::new(RecordKind::MemberJoined)
            .subject(member.id)
            .name(&member.name)
            .detail(&member.name);
        step.out.record(record);
        let mut worker = WorkerState::new(member.clone(), step.now);
        if let Some(mut known) = self.workers.remove(&member.id) {
            self.steals.forget_revocations(&mut known);
            (worker.holds, worker.speed) = (known.holds, known.speed);
        }
        self.add_worker(worker);
        step.out.open_session(member);
    }

    /// Updates the position of a member, if it has changed. Everything else about it is the same.
    fn on_moved(&mut self, member: Member, out: &mut Outbox) {
        let Some(worker) = self.workers.get_mut(&member.id) else { return };
        if worker.member.position == member.position {
            return;
        }
        let (node, position) = (member.id, member.position);
        worker.member = member;
        let record = Record::new(RecordKind::MemberMoved)
            .subject(node)
            .detail(format!("({}, {})", position.x, position.y));
        out.record(record);
        self.reach.on_moved();
    }

    pub(crate) fn on_removed(&mut self, step: &mut Step, member: Member) {
        let (node, out) = (member.id, &mut *step.out);
        self.limits.outdate();
        // Take back assignments that entered the log after the node was given up and before it was removed.
        if let Some(mut worker) = self.workers.remove(&node) {
            self.steals.forget_revocations(&mut worker);
            self.idle_workers.forget(node);
            self.failing_nodes.forget_node(node);
            let held = worker.holds.tokens();
            out.propose(held.map(|(task, token)| Command::release_lost(task, token)));
            worker.holds.clear();
            for (account, charge) in worker.holds.take_charges() {
                self.pending.accounts.charge(step.now, account, charge);
            }
        }
        self.workers.remember(member);
        self.reach.on_session_changed();
        out.push(Effect::CloseSession { node });
    }

    /// Adds or replaces a member in the leader's view.
    pub(crate) fn add_worker(&mut self, mut worker: WorkerState) {
        let node = worker.member.id;
        let me = self.workers.get(&self.me).map(|worker| &worker.member);
        match me.filter(|_| node != self.me && !self.reach.relays()) {
            Some(me) => worker.hops = self.reach.may_assign(me, &worker.member).then_some(1),
            None => self.reach.on_moved(),
        }
        if node != self.me {
            let due = worker.heard.after(self.options.config.limits.worker_lease);
            self.leases.watch(node, due);
        }
        self.workers.insert(worker);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::engine::EngineOptions;
    use crate::scheduler::nodes::workers::WorkerState;
    use std::sync::Arc;

    fn member(id: u64, name: &str, address: &str) -> Member {
        let (name, address) = (name.to_owned(), address.to_owned());
        Member { id: NodeId(id), name, address, level: OLDEST_LEVEL, ..Member::default() }
    }

    fn check(newcomer: &Member, lost: bool, max: f64, expected: Option<&str>) {
        let mut config = Config::default();
        config.set("limits.members", max).unwrap();
        let mut leader = Scheduler::new(NodeId(1), EngineOptions::new(Arc::new(config)), 0);
        let mut worker = WorkerState::new(member(1, "a", "h:1"), MonotonicTime(0));
        (worker.lost, worker.open) = (lost, !lost);
        leader.workers.insert(worker);
        let state = ClusterState::default();
        let refused = leader.refuse_newcomer(&state, newcomer).map(|e| e.to_string());
        match (refused, expected) {
            (None, None) => {}
            (Some(text), Some(part)) => assert!(text.contains(part), "{text}"),
            other => panic!("{newcomer:?}: {other:?}"),
        }
    }

    #[test]
    fn a_newcomer_is_refused_for_a_taken_name_or_id_and_for_lack_of_room() {
        check(&member(2, "b", "h:2"), false, 2.0, None);
        check(&member(2, "a", "h:2"), false, 2.0, Some("in use"));
        check(&member(1, "b", "h:2"), false, 2.0, Some("is alive at h:1"));
        check(&member(1, "a", "h:2"), false, 2.0, Some("is alive at h:1"));
        check(&member(2, "b", "h:2"), false, 1.0, Some("limits.members"));
        let outdated = Member { level: OLDEST_LEVEL - 1, ..member(2, "b", "h:2") };
        check(&outdated, false, 2.0, Some("knows features up to level 18"));
        // The same node again, a new node at the same address, and the name of a node that is gone.
        check(&member(1, "a", "h:1"), false, 1.0, None);
        check(&member(2, "a", "h:1"), false, 2.0, None);
        check(&member(2, "a", "h:2"), true, 2.0, None);
    }
}
