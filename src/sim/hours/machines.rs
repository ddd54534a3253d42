//! Machines: their processes, which may be frozen, and the inputs that reach them.

use super::actions::{Action, Input};
use super::time_left::MAX_CLOCK_ERROR_MS;
use super::{EPOCH_MS, HoursSim};
use crate::driver::{id_of, machine_of, member};
use hustings_core::load::Load;
use hustings_core::messages::Event;
use hustings_core::state::command::{Member, Report};
use hustings_core::testing::{Delivery, Notice, StreamId, TestNode};
use hustings_node::clock::START;
use std::time::Duration;

/// How long a machine waits before it asks again to join, at first and at most.
const JOIN_AGAIN: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(20));
pub(super) const SLOTS: u32 = 4;
/// The last permanent machine plans to stop this long after each of its starts.
const LIFETIME_MS: u64 = 30 * 60_000;
/// How many workers that come and go there are at once, and the time after which the oldest is replaced.
const TEMPORARY_WORKERS: usize = 2;
const REPLACEMENT: Duration = Duration::from_secs(90 * 60);

#[derive(Default)]
pub(crate) struct Machine {
    pub frozen: bool,
    /// Counts the starts of its process.
    pub(crate) instance: u64,
    /// What came while it was frozen.
    pub held: Vec<Input>,
}

impl HoursSim {
    /// Starts the process of a machine. It has its data, but remembers no task.
    pub(super) fn start(&mut self, at: usize) {
        let offset_ms = if self.once_in(20) { MAX_CLOCK_ERROR_MS as usize } else { 2_000 };
        let wall_ms = EPOCH_MS + self.rng.below(2 * offset_ms) as u64 - offset_ms as u64;
        let instance = self.machines[at].instance + 1;
        self.machines[at] = Machine { instance, ..Machine::default() };
        let mut ends_ms = 0;
        if at + 1 == self.permanent {
            ends_ms = wall_ms + self.cluster.elapsed().as_millis() as u64 + LIFETIME_MS;
            self.time_left.expect(id_of(at), ends_ms);
        }
        let member = Member {
            ends_ms,
            voter: at < self.voters,
            incarnation: instance,
            level: self.cluster.options.config.limits.feature_level,
            ..member(at, 'n', SLOTS)
        };
        let process = self.cluster.start_machine(member, self.rng.draw());
        process.set_wall_ms(START, wall_ms);
        process.registry = Some(self.deploys.registry(at));
        let load = Load { cpu_available: 0.9, ..Load::default() };
        self.tell(at, Duration::ZERO, Input::Asked(Event::Measured { load, score: 0.9 }));
        self.tell(at, JOIN_AGAIN.0, Input::Join { again: 0 });
    }

    pub(super) fn node(&self, at: usize) -> &TestNode {
        self.cluster.machine(at)
    }

    pub(super) fn is_able(&self, at: usize) -> bool {
        self.node(at).is_up() && !self.machines[at].frozen
    }

    pub(super) fn are_linked(&self, a: usize, b: usize) -> bool {
        self.cluster.are_linked(id_of(a), id_of(b))
    }

    /// Something reaches the process after this time, if it still lives.
    pub(super) fn tell(&mut self, machine: usize, after: Duration, input: Input) {
        let (instance, input) = (self.machines[machine].instance, Box::new(input));
        self.cluster.plan(after, Action::To { machine, instance, input });
    }

    /// Something reaches the process as a message.
    pub(super) fn send(&mut self, machine: usize, input: Input) {
        let latency = self.latency();
        self.tell(machine, latency, input);
    }

    pub(super) fn reach(&mut self, machine: usize, instance: u64, input: Input) {
        if !self.node(machine).is_up() || self.machines[machine].instance != instance {
            return;
        }
        match self.machines[machine].frozen {
            true => self.machines[machine].held.push(input),
            false => self.take(machine, input),
        }
    }

    pub(super) fn take(&mut self, machine: usize, input: Input) {
        let id = id_of(machine);
        self.renew_lease(machine);
        match input {
            Input::Deliver(delivery, count) => {
                let was_connected = self.node(machine).is_connected();
                self.cluster.deliver(delivery, count);
                if was_connected && !self.node(machine).is_connected() {
                    self.tell(machine, JOIN_AGAIN.0, Input::Join { again: 0 });
                }
            }
            Input::Committed { term, count } => self.commit(machine, term, count),
            Input::Failed => self.cluster.fail_proposals(id),
            Input::Deposed { term } => self.depose(machine, term),
            Input::Asked(event) => self.answer(machine, event),
            Input::AttemptEnded(attempt, report) => {
                self.cluster.end_attempt(id, attempt, report);
            }
            Input::RunnerDies(attempt) => self.kill_runner(machine, attempt),
            Input::Continue(attempt, program) => self.continue_attempt(machine, attempt, program),
            Input::Write(command) => self.on_write(machine, command),
            Input::Wake => {
                if self.cluster.take_timer(machine) {
                    self.cluster.step(id, Event::TimerFired);
                }
            }
            Input::Join { again } => self.join(machine, again),
        }
        self.react(machine);
    }

    /// Plans what follows from a step of `machine`.
    pub(super) fn react(&mut self, machine: usize) {
        let mut proposed = 0;
        while let Some(notice) = self.cluster.poll_notice() {
            match notice {
                Notice::Sent { delivery, count } => {
                    self.send(machine_of(delivery.receiver()), Input::Deliver(delivery, count));
                }
                Notice::Broken(stream) => self.on_broken(stream),
                Notice::Proposed { .. } => proposed += 1,
                Notice::Started { node, assignment } => self.begin(machine_of(node), &assignment),
                Notice::Killed { node, task, token } => {
                    self.check_kill(task, token);
                    let report = Report::Crashed("killed".to_owned());
                    self.end_in(machine_of(node), Duration::from_millis(5), (task, token), report);
                }
                Notice::ToClient { session, message } => self.on_answer(machine, session, message),
                // The checks read the log, and no worker is played.
                Notice::CancelAnswered { .. }
                | Notice::Record { .. }
                | Notice::ToPlayedWorker(_) => {}
            }
        }
        if proposed > 0 {
            self.on_proposed(machine, proposed);
        }
        if !self.machines[machine].frozen
            && let Some(after) = self.cluster.arm_timer(machine, Duration::from_millis(1))
        {
            self.tell(machine, after, Input::Wake);
        }
    }

    /// Both ends notice a broken stream later: soon if a process is gone, late if nothing comes any more.
    fn on_broken(&mut self, stream: StreamId) {
        let (leader, worker) = (machine_of(stream.leader), machine_of(stream.worker));
        let late = match self.are_linked(leader, worker) || !self.node(worker).is_up() {
            true => Duration::from_millis(20),
            false => Duration::from_millis(1_000 + self.rng.below(4_000) as u64),
        };
        self.tell(leader, late, Input::Deliver(Delivery::EndToLeader(stream), 1));
        self.tell(worker, late, Input::Deliver(Delivery::EndToWorker(stream), 1));
    }

    fn join(&mut self, machine: usize, again: u32) {
        if self.cluster.has_joined(machine) {
            return;
        }
        if let Some(leader) = self.leader().filter(|leader| self.are_linked(*leader, machine)) {
            let member = self.node(machine).member.clone();
            self.send(leader, Input::Asked(Event::JoinAsked { member }));
        }
        let wait = (JOIN_AGAIN.0 * 2u32.pow(again.min(6))).min(JOIN_AGAIN.1);
        self.tell(machine, wait, Input::Join { again: again + 1 });
    }

    /// Restarts the last machine after its planned end, for the time without faults. A task with a timeout that other
    /// code has refused would else wait for ever for a node that neither takes it nor leaves.
    pub(super) fn restart_if_over(&mut self) {
        let last = self.permanent - 1;
        if self.node(last).process.wall_ms(self.cluster.now) > self.node(last).member.ends_ms {
            self.kill(last);
            self.repair(last);
        }
    }

    /// Starts a worker with a new id. The oldest one is removed by an operator, or now and then just disappears.
    pub(super) fn replace_worker(&mut self) {
        let new = self.machines.len();
        self.machines.push(Machine::default());
        self.deploys.install(new);
        self.start(new);
        if new >= self.permanent + TEMPORARY_WORKERS {
            let old = new - TEMPORARY_WORKERS;
            self.kill(old);
            if !self.once_in(10) {
                self.ask(Event::RemovalAsked { node: id_of(old) });
            }
        }
        self.cluster.plan(REPLACEMENT, Action::ReplaceWorker);
    }

    /// The process ends without a word.
    pub(super) fn kill(&mut self, at: usize) {
        self.cluster.kill(id_of(at));
        self.react(at);
    }
}
