//! Drives a [`TestCluster`] in virtual time, for the scenarios `hours` and `scheduler`.
//!
//! The driver owns the clock, the agenda and the timers of the machines. A scenario defines its actions, and decides
//! how long messages, entries and attempts take, and who leads.

use crate::agenda::Agenda;
use hustings_core::MonotonicTime;
use hustings_core::engine::EngineOptions;
use hustings_core::ids::{FencingToken, NodeId, TaskId};
use hustings_core::state::command::Member;
use hustings_core::state::levels::LATEST_LEVEL;
use hustings_core::testing::{Process, TestCluster, TestNode};
use hustings_node::clock::START;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

pub(crate) type AttemptId = (TaskId, FencingToken);

/// A cluster with an agenda of actions `A`.
pub(crate) struct Driver<A> {
    cluster: TestCluster,
    agenda: Agenda<A>,
    /// When the timer of each machine fires next. Actions that were planned for a later time are void.
    timers: Vec<Option<MonotonicTime>>,
}

impl<A> Driver<A> {
    pub(crate) fn new(options: EngineOptions) -> Self {
        Driver { cluster: TestCluster::new(START, options), agenda: Agenda::new(), timers: vec![] }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.now.since(START)
    }

    pub(crate) fn plan(&mut self, after: Duration, action: A) {
        self.plan_at(self.now.after(after), action);
    }

    pub(crate) fn plan_at(&mut self, at: MonotonicTime, action: A) {
        self.agenda.add(at, action);
    }

    /// Advances the time to the next action, if that is not after `end`.
    pub(crate) fn next_before(&mut self, end: MonotonicTime) -> Option<A> {
        let (at, action) = self.agenda.next_before(end)?;
        self.now = at;
        Some(action)
    }

    pub(crate) fn machine(&self, machine: usize) -> &TestNode {
        self.node(id_of(machine))
    }

    /// Starts the process of a machine, without a timer.
    pub(crate) fn start_machine(&mut self, member: Member, seed: u64) -> &mut Process {
        let machine = machine_of(member.id);
        self.timers.resize(self.timers.len().max(machine + 1), None);
        self.timers[machine] = None;
        &mut self.cluster.start(member, seed).process
    }

    /// A node asks to join until the log has its present instance, also if a leader speaks to it already.
    pub(crate) fn has_joined(&self, machine: usize) -> bool {
        let node = self.machine(machine);
        let known = self.state().members().get(&node.member.id);
        node.is_connected() && known.is_some_and(|it| it.incarnation == node.member.incarnation)
    }

    /// Moves the timer of a machine forward to the deadline of its engine, but not below `least` from now. If the
    /// timer has moved, returns the time after which the scenario must call [`Driver::take_timer`].
    pub(crate) fn arm_timer(&mut self, machine: usize, least: Duration) -> Option<Duration> {
        let at = self.next_deadline(id_of(machine)).max(self.now.after(least));
        if self.timers[machine].is_some_and(|timer| timer <= at) || !self.machine(machine).is_up() {
            return None;
        }
        self.timers[machine] = Some(at);
        Some(at.since(self.now))
    }

    pub(crate) fn expire_timer(&mut self, machine: usize) {
        self.timers[machine] = Some(self.now);
    }

    /// Clears the timer of a machine if it is due, and returns true then.
    pub(crate) fn take_timer(&mut self, machine: usize) -> bool {
        self.timers[machine].take_if(|timer| *timer <= self.cluster.now).is_some()
    }
}

impl<A> Deref for Driver<A> {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.cluster
    }
}

impl<A> DerefMut for Driver<A> {
    fn deref_mut(&mut self) -> &mut TestCluster {
        &mut self.cluster
    }
}

/// Actions number their machines from 0.
pub(crate) fn id_of(machine: usize) -> NodeId {
    NodeId(machine as u64 + 1)
}

pub(crate) fn machine_of(node: NodeId) -> usize {
    (node.0 as usize).wrapping_sub(1)
}

/// A machine as a member, named by `prefix` and its id.
pub(crate) fn member(machine: usize, prefix: char, slots: u32) -> Member {
    let name = format!("{prefix}{}", machine + 1);
    let (id, address) = (id_of(machine), format!("{name}:1"));
    Member { id, address, name, slots, level: LATEST_LEVEL, ..Member::default() }
}
