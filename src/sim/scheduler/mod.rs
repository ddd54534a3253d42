//! A scenario for measuring the scheduler: one leader, many machines and many tasks in a [`TestCluster`].
//!
//! Unlike the rest of `sim`, there are no elections, no Raft and no task loop. An entry of the log is committed after a
//! random delay, and a new leader starts when the scenario says so. Thousands of machines and runs are therefore cheap.
//! Decisions take no virtual time; messages and entries do.

mod actions;
mod client;
mod figures;
pub(crate) mod ideal;
mod leaders;
mod machines;
mod meter;
mod overtaking;
mod spec;
mod starving;
mod usage;
pub mod workload;

pub use figures::{ClientFigures, Figures, Stays};
pub(crate) use meter::Unmeasured;
pub use meter::{Meter, Phase};
pub use overtaking::Bug;
pub use spec::{Churn, SchedulerSpec};

use crate::diary::{Diary, TaskRow};
use crate::driver::{Driver, id_of, machine_of};
use crate::loads::exponential;
use crate::total_queue::Verdict;
use crate::world::Row;
use actions::Action;
use client::Clients;
use figures::Tally;
use hustings_core::MonotonicTime;
use hustings_core::engine::EngineOptions;
use hustings_core::error::Result;
use hustings_core::ids::Term;
use hustings_core::messages::Event;
use hustings_core::record::{Record, RecordKind};
use hustings_core::rng::SeededRng;
use hustings_core::state::command::{Batch, Command, Report};
use hustings_core::state::levels::LATEST_LEVEL;
use hustings_core::testing::{Delivery, Notice, TestCluster};
use hustings_node::clock::START;
use machines::Machine;
use overtaking::Overtaking;
use starving::Starving;
use std::sync::Arc;
use std::time::Duration;
use usage::Usage;

/// The machines have joined by then, and the measurement starts.
const OPENING: Duration = Duration::from_secs(1);
/// When the other machines join, if all tasks go to one machine first.
const LATE: Duration = Duration::from_millis(100);
/// Time without a leader after a leader died.
const FAILOVER: Duration = Duration::from_millis(20);
/// How long the leader needs to notice that a process has ended: three refused connections.
const REFUSALS: Duration = Duration::from_millis(20);
/// More than the work that a machine holds in advance for each slot.
const WINDOW: Duration = Duration::from_millis(100);
/// Longest run: this many times the lower bound, but at least this duration.
const PATIENCE: (u32, Duration) = (100, Duration::from_mins(10));

/// The result of one run.
#[derive(Debug, Default)]
pub struct SchedulerRun {
    pub figures: Figures,
    /// The history that the leaders wrote.
    pub rows: Vec<Row>,
    /// What the client and the machines observed about tasks.
    pub task_rows: Vec<TaskRow>,
    /// The checker's result for `task_rows`.
    pub verdict: Verdict,
    /// The violation of the invariant in `overtaking.rs`, if there is one.
    pub unfairness: Option<String>,
    /// Start of the measurement, in the time of `rows`.
    pub began_us: u64,
}

pub(super) struct SchedulerSim<'a> {
    spec: &'a SchedulerSpec,
    cluster: Driver<Action>,
    /// Random delays of messages and entries.
    wires: SeededRng,
    /// Random deaths of machines.
    fates: SeededRng,
    /// The machine that leads or led last, and the number of its election.
    leader: usize,
    term: Term,
    /// When the last entry will be committed. Later ones do not overtake it.
    committed_until: MonotonicTime,
    machines: Vec<Machine>,
    client: Clients,
    overtaking: Overtaking,
    usage: Usage,
    starving: Starving,
    tally: Tally,
    diary: Diary,
    rows: Vec<Row>,
    meter: &'a mut dyn Meter,
}

/// Runs `spec` to its end. The same `spec` gives the same run.
pub fn run(spec: &SchedulerSpec) -> Result<SchedulerRun> {
    run_measured(spec, &mut Unmeasured)
}

/// Like [`run`], and tells `meter` when the leader starts and ends its work.
pub fn run_measured(spec: &SchedulerSpec, meter: &mut dyn Meter) -> Result<SchedulerRun> {
    spec.check()?;
    let mut sim = SchedulerSim::open(spec, meter);
    sim.work_off();
    spec.interrupt.check()?;
    Ok(sim.close())
}

impl<'a> SchedulerSim<'a> {
    fn open(spec: &'a SchedulerSpec, meter: &'a mut dyn Meter) -> Self {
        let places = spec.places();
        let seeded = |salt: u64| SeededRng::seeded(spec.seed ^ (salt << 48));
        let options = EngineOptions::new(Arc::new(spec.config.clone()));
        let mut sim = SchedulerSim {
            cluster: Driver::new(EngineOptions { policies: spec.policies.clone(), ..options }),
            wires: seeded(1),
            fates: seeded(2),
            leader: spec.first_leader(),
            term: 0,
            committed_until: START,
            machines: (0..spec.machines).map(|i| Machine::new(i, spec, places[i])).collect(),
            client: Clients::new(spec),
            overtaking: Overtaking::new(spec.clients(), spec.config.fair_shares),
            usage: Usage::new(spec.clients()),
            starving: Starving::new(&places, spec.config.steal.reach),
            tally: Tally::default(),
            diary: Diary::default(),
            rows: Vec::new(),
            spec,
            meter,
        };
        // The run is of a cluster that serves already, so no seed spends a draw on the entry that raises its level.
        let commands = vec![Command::Raise { level: LATEST_LEVEL }];
        sim.cluster.state_mut().apply(1, &Batch { at_ms: 0, commands });
        sim.cluster.plan_at(START, Action::Elected);
        let late = START.after(OPENING + LATE);
        for machine in 0..spec.machines {
            let waits = spec.workloads().any(|it| it.pile_up) && machine != spec.first_leader();
            sim.start(machine, if waits { late } else { START.after(Duration::from_millis(1)) });
        }
        sim.submit_first();
        for at in &spec.elections {
            sim.cluster.plan(OPENING + *at, Action::LeaderDies);
        }
        if let Some(churn) = &spec.churn {
            for machine in 0..spec.machines {
                let uptime = exponential(&mut sim.fates, churn.mtbf);
                sim.cluster.plan(OPENING + uptime, Action::Die { machine });
            }
        }
        sim
    }

    fn work_off(&mut self) {
        // A custom policy may use only one machine.
        let machines = self.spec.policies.placement.as_ref().map_or(1, |_| self.spec.machines);
        let bound = self.client.bound(self.spec) * machines as u32;
        let last = self.client.last_arrival();
        let limit = START.after(OPENING + last + (bound * PATIENCE.0).max(PATIENCE.1));
        while !self.client.is_done() && self.spec.interrupt.check().is_ok() {
            let Some(action) = self.cluster.next_before(limit) else { return };
            self.happen(action);
        }
    }

    fn happen(&mut self, what: Action) {
        match what {
            Action::Deliver(delivery, count) => self.deliver(delivery, count),
            Action::Committed { term } => self.commit(term),
            Action::Ended(machine, attempt, report) => self.end_attempt(machine, attempt, report),
            Action::Wake { machine } => self.wake(machine),
            Action::FromClient(client, message) => {
                self.tell_leader(Event::FromClient { session: self.session_of(client), message });
            }
            Action::Submit(range) => self.submit(range),
            Action::Acknowledge => self.acknowledge(),
            Action::Join { machine } => self.ask_to_join(machine),
            Action::Die { machine } => self.die(machine),
            Action::Return { machine } => self.come_back(machine),
            Action::LeaderDies => self.depose(),
            Action::Elected => self.elect(),
        }
    }

    fn deliver(&mut self, delivery: Delivery, count: usize) {
        let machine = machine_of(delivery.receiver());
        let phase = match delivery {
            Delivery::WorkRequest { .. } => Some(Phase::Call),
            Delivery::ToLeader(_) if count == 1 && self.cluster.is_routine(delivery) => {
                Some(Phase::Listen)
            }
            Delivery::ToLeader(_) | Delivery::EndToLeader(_) => Some(Phase::Decide),
            Delivery::ToWorker(_) => None,
            Delivery::EndToWorker(_) => {
                self.rejoin(machine);
                None
            }
        };
        match phase {
            Some(phase) => self.measure(phase, |cluster| cluster.deliver(delivery, count)),
            None => self.cluster.deliver(delivery, count),
        }
        self.react(machine);
    }

    /// Plans what follows from a step of `machine`.
    fn react(&mut self, machine: usize) {
        while let Some(notice) = self.cluster.poll_notice() {
            match notice {
                Notice::Sent { delivery, count } => {
                    self.send(Action::Deliver(delivery, count));
                }
                Notice::Broken(stream) => {
                    let latency = self.latency();
                    self.cluster.plan(latency, Action::Deliver(Delivery::EndToWorker(stream), 1));
                    let end = Action::Deliver(Delivery::EndToLeader(stream), 1);
                    self.cluster.plan(latency + REFUSALS, end);
                }
                Notice::Proposed { .. } => self.on_proposed(),
                Notice::Started { node, assignment } => {
                    self.begin_attempt(machine_of(node), &assignment)
                }
                Notice::Killed { node, task, token } => {
                    let report = Report::Crashed("killed".to_owned());
                    let ended = Action::Ended(machine_of(node), (task, token), report);
                    self.cluster.plan(Duration::ZERO, ended);
                }
                Notice::ToClient { message, .. } => self.on_answer(message),
                Notice::Record { record, .. } if self.is_still_idle(&record) => {}
                Notice::Record { node, record } if self.spec.detail => {
                    if record.kind == RecordKind::Loaded {
                        self.machines[machine_of(record.subject)].was_idle = record.value == 0.0;
                    }
                    let at_us = self.cluster.elapsed().as_micros() as u64;
                    let name = self.machines[machine_of(node)].name.clone();
                    self.rows.push(Row { at_us, node, name, record });
                }
                // This scenario cancels nothing and plays no worker.
                Notice::Record { .. }
                | Notice::CancelAnswered { .. }
                | Notice::ToPlayedWorker(_) => {}
            }
        }
        self.look_at(machine);
        if let Some(after) = self.cluster.arm_timer(machine, Duration::ZERO) {
            self.cluster.plan(after, Action::Wake { machine });
        }
    }

    /// True for the load of a machine that has not had a task since its last sample. A trace may be idle for days.
    fn is_still_idle(&self, record: &Record) -> bool {
        record.kind == RecordKind::Loaded
            && record.value == 0.0
            && self.machines[machine_of(record.subject)].was_idle
    }

    /// Runs work of the leader.
    fn measure<T>(&mut self, phase: Phase, work: impl FnOnce(&mut TestCluster) -> T) -> T {
        self.meter.begin(phase);
        let result = work(&mut self.cluster);
        self.meter.end(phase);
        result
    }

    /// Plans an action for the arrival of a message that is sent now.
    fn send(&mut self, action: Action) {
        self.cluster.plan(draw(&mut self.wires, self.spec.latency), action);
    }

    /// A random delay of a message.
    fn latency(&mut self) -> Duration {
        draw(&mut self.wires, self.spec.latency)
    }

    fn close(mut self) -> SchedulerRun {
        let verdict = self.diary.judge(self.client.is_done());
        let spells = std::mem::take(&mut self.starving).end(self.cluster.now);
        let figures = figures::of(&self, &spells);
        let delay = 2 * (self.spec.latency.1 + self.spec.commit.1) + WINDOW;
        SchedulerRun {
            figures,
            unfairness: self.overtaking.judge(delay).filter(|_| self.spec.assigns_late()),
            rows: self.rows,
            task_rows: self.diary.take_rows(),
            verdict,
            began_us: self.client.began().since(START).as_micros() as u64,
        }
    }
}

/// A random duration between the two.
fn draw(chance: &mut SeededRng, (least, most): (Duration, Duration)) -> Duration {
    let span = most.saturating_sub(least).as_micros() as usize;
    least + Duration::from_micros(chance.below(span + 1) as u64)
}

#[cfg(test)]
mod custom_tests;
#[cfg(test)]
mod fairness_tests;
#[cfg(test)]
mod tests;
