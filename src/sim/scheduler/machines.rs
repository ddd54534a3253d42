//! The machines of the scenario: their attempts in virtual time, their joins, and their deaths.

use super::actions::Action;
use super::meter::Phase;
use super::spec::SchedulerSpec;
use super::workload::{Job, STRAGGLER};
use super::{SchedulerSim, id_of};
use crate::driver::{AttemptId, member};
use crate::loads::{exponential, unit};
use crate::total_queue::Kind;
use crate::work::value;
use hustings_core::MonotonicTime;
use hustings_core::load::{Load, Position};
use hustings_core::messages::{Assignment, Event};
use hustings_core::rng::SeededRng;
use hustings_core::state::command::{Member, Report};
use hustings_core::testing::TestCluster;
use std::sync::Arc;
use std::time::Duration;

/// When a machine repeats its request to join.
const ASK_AGAIN: Duration = Duration::from_millis(100);

pub(super) struct Machine {
    pub(super) member: Member,
    pub(super) name: Arc<str>,
    /// True while a request to join is planned.
    joins: bool,
    /// Its last recorded load was 0.
    pub(super) was_idle: bool,
}

impl Machine {
    pub(super) fn new(machine: usize, spec: &SchedulerSpec, position: Position) -> Self {
        let member = Member { position, ..member(machine, 'w', spec.slots) };
        Machine { name: member.name.as_str().into(), member, joins: false, was_idle: false }
    }
}

impl SchedulerSim<'_> {
    /// Starts the process of a machine, which asks to join at `joins`.
    pub(super) fn start(&mut self, machine: usize, joins: MonotonicTime) {
        let (now, cpu_available) = (self.cluster.now, self.spec.cpu_available);
        let member = self.machines[machine].member.clone();
        let wall_ms = self.cluster.elapsed().as_millis() as u64 + 1;
        // Released simulations seed the scheduler with `seed ^ term`, and the first term is 1.
        let process = self.cluster.start_machine(member, self.spec.seed ^ 1);
        process.round_trip = self.spec.latency.0 + self.spec.latency.1;
        process.set_wall_ms(now, wall_ms);
        let load = Load { cpu_available, memory_available: 1.0, ..Load::default() };
        self.cluster.step(id_of(machine), Event::Measured { load, score: cpu_available });
        self.plan_join(machine, joins);
    }

    pub(super) fn begin_attempt(&mut self, machine: usize, assignment: &Assignment) {
        let (task, token) = (assignment.spec.id, assignment.token);
        let Job { takes, client, .. } = self.client.job(task);
        let workload = self.spec.workload_of(client);
        // Decides by task and number of the attempt whether it takes longer. The result is the same on any machine and
        // with any configuration.
        let draw = self.spec.seed ^ (task.0 as u64).rotate_left(20) ^ u64::from(assignment.attempt);
        let straggles = unit(&mut SeededRng::seeded(draw)) < workload.straggling;
        // A machine can also be slow for a second. This affects all attempts that start then.
        let second = self.cluster.elapsed().as_secs();
        let draw = self.spec.seed ^ (machine as u64 + 1).rotate_left(40) ^ second.rotate_left(8);
        let slow = unit(&mut SeededRng::seeded(draw)) < workload.slow_spells;
        let takes = takes * if straggles || slow { STRAGGLER } else { 1 };
        let takes = takes.div_f64(self.spec.speed(machine));
        self.overtaking.see_attempt(takes);
        let report = Report::Value(value(token));
        self.cluster.plan(takes, Action::Ended(machine, (task, token), report));
        self.see_attempt(Kind::Started, machine, (task, token));
    }

    pub(super) fn end_attempt(&mut self, machine: usize, attempt: AttemptId, report: Report) {
        if let Some(took) = self.cluster.end_attempt(id_of(machine), attempt, report) {
            let (Job { client, slots, .. }, now) = (self.client.job(attempt.0), self.cluster.now);
            self.tally.figures.busy += took * slots;
            let began = MonotonicTime(now.0 - took.as_micros() as u64);
            self.usage.add(client, (began, took, slots));
            self.see_attempt(Kind::Ended, machine, attempt);
            self.react(machine);
        }
    }

    fn see_attempt(&mut self, kind: Kind, machine: usize, (task, token): AttemptId) {
        if self.spec.detail {
            let (at, name) = (self.cluster.elapsed(), &self.machines[machine].name);
            self.diary.node_saw(at, kind, task, name, Some(token));
        }
    }

    /// Updates the data about idle machines.
    pub(super) fn look_at(&mut self, machine: usize) {
        if !self.spec.detail {
            return;
        }
        let node = self.cluster.machine(machine);
        let (is_up, queued) = (node.is_up(), node.engine.worker().queued());
        let busy: u32 = node.attempts().map(|(task, _)| self.client.job(task).slots).sum();
        let free = is_up && queued == 0 && busy < node.member.slots;
        self.starving.see_machine(self.cluster.now, machine, is_up && queued > 0, free);
    }

    pub(super) fn wake(&mut self, machine: usize) {
        if self.cluster.take_timer(machine) {
            let fire = |cluster: &mut TestCluster| cluster.step(id_of(machine), Event::TimerFired);
            if machine == self.leader {
                self.measure(Phase::Listen, fire)
            } else {
                fire(&mut self.cluster)
            }
            self.react(machine);
        }
    }

    /// A machine has lost its leader.
    pub(super) fn rejoin(&mut self, machine: usize) {
        self.plan_join(machine, self.cluster.now.after(ASK_AGAIN));
    }

    fn plan_join(&mut self, machine: usize, at: MonotonicTime) {
        if !std::mem::replace(&mut self.machines[machine].joins, true) {
            self.cluster.plan_at(at, Action::Join { machine });
        }
    }

    pub(super) fn ask_to_join(&mut self, machine: usize) {
        self.machines[machine].joins = false;
        let node = self.cluster.machine(machine);
        if node.is_up() && !self.cluster.has_joined(machine) {
            self.tell_leader(Event::JoinAsked { member: node.member.clone() });
            self.rejoin(machine);
        }
    }

    /// A machine dies with all its tasks, unless it leads.
    pub(super) fn die(&mut self, machine: usize) {
        let Some(churn) = &self.spec.churn else { return };
        let next = exponential(&mut self.fates, churn.mtbf);
        if machine == self.leader || !self.cluster.machine(machine).is_up() {
            return self.cluster.plan(next, Action::Die { machine });
        }
        let back = self.cluster.now.after(exponential(&mut self.fates, churn.mttr));
        self.cluster.plan_at(back, Action::Return { machine });
        self.cluster.plan_at(back.after(next), Action::Die { machine });
        self.cluster.kill(id_of(machine));
        self.tally.figures.deaths += 1;
        self.overtaking.see_death(self.cluster.now);
        self.react(machine);
    }

    pub(super) fn come_back(&mut self, machine: usize) {
        self.machines[machine].member.incarnation += 1;
        self.start(machine, self.cluster.now);
        self.react(machine);
    }
}
