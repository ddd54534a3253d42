//! Machines: their processes, which may be frozen, their timers, and their attempts.

use super::actions::{Action, Input};
use super::strict_workflows;
use super::time_left::MAX_CLOCK_ERROR_MS;
use super::workflows::{self, Replay};
use super::{Broken, EPOCH_MS, HoursSim, workload};
use crate::machines::{has_joined, id_of, machine_of, member};
use crate::work::{raised, value};
use hustings_core::MonotonicTime;
use hustings_core::load::Load;
use hustings_core::messages::{Assignment, Event};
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
    pub(crate) life: u64,
    pub(crate) wakes: Option<MonotonicTime>,
    /// What came while it was frozen.
    pub held: Vec<Input>,
}

impl HoursSim {
    /// Starts the process of a machine. It has its data, but remembers no task.
    pub(super) fn start(&mut self, at: usize) {
        let offset_ms = if self.once_in(20) { MAX_CLOCK_ERROR_MS as usize } else { 2_000 };
        let wall_ms = EPOCH_MS + self.rng.below(2 * offset_ms) as u64 - offset_ms as u64;
        let life = self.machines[at].life + 1;
        self.machines[at] = Machine { life, ..Machine::default() };
        let mut ends_ms = 0;
        if at + 1 == self.permanent {
            ends_ms = wall_ms + self.cluster.now.since(START).as_millis() as u64 + LIFETIME_MS;
            self.time_left.expect(id_of(at), ends_ms);
        }
        let member = Member {
            ends_ms,
            voter: at < self.voters,
            incarnation: life,
            level: self.cluster.options.config.limits.feature_level,
            ..member(at, 'n', SLOTS)
        };
        let process = &mut self.cluster.start(member, self.rng.draw()).process;
        process.set_wall_ms(START, wall_ms);
        process.registry = Some(self.deploys.registry(at));
        let load = Load { cpu_available: 0.9, ..Load::default() };
        self.tell(at, Duration::ZERO, Input::Asked(Event::Measured { load, score: 0.9 }));
        self.tell(at, JOIN_AGAIN.0, Input::Join { again: 0 });
    }

    pub(super) fn node(&self, at: usize) -> &TestNode {
        self.cluster.node(id_of(at))
    }

    pub(super) fn is_able(&self, at: usize) -> bool {
        self.node(at).is_up() && !self.machines[at].frozen
    }

    pub(super) fn are_linked(&self, a: usize, b: usize) -> bool {
        self.cluster.are_linked(id_of(a), id_of(b))
    }

    /// Something reaches the process after this time, if it still lives.
    pub(super) fn tell(&mut self, machine: usize, after: Duration, input: Input) {
        let (life, input) = (self.machines[machine].life, Box::new(input));
        self.agenda.add(self.cluster.now.after(after), Action::To { machine, life, input });
    }

    /// Something reaches the process as a message.
    pub(super) fn send(&mut self, machine: usize, input: Input) {
        let latency = self.latency();
        self.tell(machine, latency, input);
    }

    pub(super) fn reach(&mut self, machine: usize, life: u64, input: Input) {
        if !self.node(machine).is_up() || self.machines[machine].life != life {
            return;
        }
        match self.machines[machine].frozen {
            true => self.machines[machine].held.push(input),
            false => self.take(machine, input),
        }
    }

    pub(super) fn take(&mut self, machine: usize, input: Input) {
        let (id, now) = (id_of(machine), self.cluster.now);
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
            Input::Replay(replay) => self.replay(machine, replay),
            Input::Alerting(task, token) => self.continue_alerting(machine, task, token),
            Input::Workflow(attempt) => self.continue_workflow(machine, attempt),
            Input::Round(task, token) => self.continue_round(machine, task, token),
            Input::Write(command) => self.on_write(machine, command),
            Input::Wake => {
                if self.machines[machine].wakes.take_if(|wakes| *wakes <= now).is_some() {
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
                    let ended =
                        Input::AttemptEnded((task, token), Report::Crashed("killed".to_owned()));
                    self.tell(machine_of(node), Duration::from_millis(5), ended);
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
        let now = self.cluster.now;
        let next =
            self.cluster.next_deadline(id_of(machine)).max(now.after(Duration::from_millis(1)));
        if self.is_able(machine) && self.machines[machine].wakes.is_none_or(|wakes| next < wakes) {
            self.machines[machine].wakes = Some(next);
            self.tell(machine, next.since(now), Input::Wake);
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
        if has_joined(&self.cluster, machine) {
            return;
        }
        if let Some(leader) = self.leader().filter(|leader| self.are_linked(*leader, machine)) {
            let member = self.node(machine).member.clone();
            self.send(leader, Input::Asked(Event::JoinAsked { member }));
        }
        let wait = (JOIN_AGAIN.0 * 2u32.pow(again.min(6))).min(JOIN_AGAIN.1);
        self.tell(machine, wait, Input::Join { again: again + 1 });
    }

    /// An attempt begins. It takes virtual time, then returns, raises, or its runner dies.
    fn begin(&mut self, machine: usize, assignment: &Assignment) {
        let (task, token) = (assignment.spec.id, assignment.token);
        self.run.attempts += 1;
        if let Some(problem) = self.inputs.start(task) {
            self.find(Broken::BeforeInputs, problem);
        }
        if assignment.spec.payload == workflows::PAYLOAD && !assignment.spec.is_cleanup() {
            return self.tell(machine, Duration::ZERO, Input::Replay(Replay::new(task, token)));
        }
        if assignment.spec.payload.starts_with(strict_workflows::PAYLOAD)
            && !assignment.spec.is_cleanup()
        {
            return self.begin_workflow(machine, task, token);
        }
        if assignment.spec.payload == super::resumes::PAYLOAD {
            return self.tell(machine, Duration::ZERO, Input::Alerting(task, token));
        }
        if assignment.spec.payload.starts_with(super::rounds::PAYLOAD) {
            return self.begin_round(machine, task, token);
        }
        if self.begin_for_deploys(machine, assignment) || self.begin_request(machine, assignment) {
            return;
        }
        let took = self.about(workload::mean_of(&assignment.spec.payload));
        let report = match self.rng.below(100) {
            0..6 => raised(token),
            6..9 => Report::Crashed("simulated".to_owned()),
            _ => Report::Value(value(token)),
        };
        self.tell(machine, took, Input::AttemptEnded((task, token), report));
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
        self.agenda.add(self.cluster.now.after(REPLACEMENT), Action::ReplaceWorker);
    }

    /// The process ends without a word.
    pub(super) fn kill(&mut self, at: usize) {
        self.cluster.kill(id_of(at));
        self.react(at);
    }
}
