//! A simulation for measuring the scheduler: one leader, many machines and many tasks. Leader and workers are the real
//! ones of the core.
//!
//! ```text
//!   client ──tasks──▶ head: core's Leader + ClusterState ──assign, revoke──▶ machines: core's Worker, attempts
//!          ◀─outcomes─      │ ▲ an entry is committed after a delay         ◀──reports, releases, requests for work──
//!                           └─┘
//! ```
//!
//! Unlike the rest of `sim`, there are no elections, no Raft and no task loop. An entry of the log is committed after a
//! random delay, and a new leader starts when the scenario says so. Thousands of machines and runs are therefore cheap.
//! Decisions take no virtual time; messages and entries do.

mod agenda;
mod client;
mod figures;
mod head;
pub mod ideal;
mod machines;
mod spec;
mod starving;
pub mod workload;

pub use figures::{Figures, Stays};
pub use head::{Meter, Phase, Unmeasured};
pub use spec::{Churn, SchedulerSpec};

use crate::diary::{Diary, TaskRow};
use crate::loads::exponential;
use crate::total_queue::Verdict;
use crate::world::Row;
use agenda::{Agenda, Happening};
use client::Client;
use figures::Tally;
use head::Head;
use hustings_core::MonotonicTime;
use hustings_core::config::Config;
use hustings_core::error::Result;
use hustings_core::ids::NodeId;
use hustings_core::rng::SeededRng;
use hustings_node::clock::START;
use machines::Machine;
use starving::Starving;
use std::sync::Arc;
use std::time::Duration;

/// The machines have joined by then, and the measurement starts.
const OPENING: Duration = Duration::from_secs(1);
/// When the other machines join, if all tasks go to one machine first.
const LATE: Duration = Duration::from_millis(100);
/// Time without a leader after a leader died.
const FAILOVER: Duration = Duration::from_millis(20);
/// Longest run: this many times the lower bound, but at least this duration.
const PATIENCE: (u32, Duration) = (100, Duration::from_secs(600));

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
    /// Start of the measurement, in the time of `rows`.
    pub began_us: u64,
}

pub(super) struct SchedulerSim<'a> {
    spec: &'a SchedulerSpec,
    config: Arc<Config>,
    now: MonotonicTime,
    agenda: Agenda,
    /// Random delays of messages and entries.
    wires: SeededRng,
    /// Random deaths of machines.
    fates: SeededRng,
    head: Head,
    machines: Vec<Machine>,
    client: Client,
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
    let mut shop = SchedulerSim::open(spec, meter);
    shop.work_off();
    Ok(shop.close())
}

pub(super) fn id_of(machine: usize) -> NodeId {
    NodeId(machine as u64 + 1)
}

pub(super) fn machine_of(node: NodeId) -> usize {
    (node.0 as usize).wrapping_sub(1)
}

impl<'a> SchedulerSim<'a> {
    fn open(spec: &'a SchedulerSpec, meter: &'a mut dyn Meter) -> Self {
        let config = Arc::new(spec.config.clone());
        let places = spec.places();
        let seeded = |salt: u64| SeededRng::seeded(spec.seed ^ (salt << 48));
        let machines = (0..spec.machines).map(|i| Machine::new(i, spec, places[i])).collect();
        let mut shop = SchedulerSim {
            now: START,
            agenda: Agenda::default(),
            wires: seeded(1),
            fates: seeded(2),
            head: Head::new(id_of(spec.first_leader()), config.clone(), spec.seed),
            client: Client::new(spec),
            starving: Starving::new(&places, spec.config.steal.reach),
            tally: Tally::default(),
            diary: Diary::default(),
            rows: Vec::new(),
            machines,
            config,
            spec,
            meter,
        };
        shop.agenda.add(START, Happening::Elected);
        let late = START.after(OPENING + LATE);
        for machine in 0..spec.machines {
            let waits = spec.workload.pile_up && machine != spec.first_leader();
            let at = if waits { late } else { START.after(Duration::from_millis(1)) };
            shop.agenda.add(at, Happening::Join { machine, life: 0 });
        }
        shop.submit_first();
        for at in &spec.elections {
            shop.agenda.add(START.after(OPENING + *at), Happening::LeaderDies);
        }
        if let Some(churn) = &spec.churn {
            for machine in 0..spec.machines {
                let at = START.after(OPENING + exponential(&mut shop.fates, churn.mtbf));
                shop.agenda.add(at, Happening::Die { machine });
            }
        }
        shop
    }

    fn work_off(&mut self) {
        let bound = self.client.bound(self.spec);
        let last = self.client.last_arrival();
        let limit = START.after(OPENING + last + (bound * PATIENCE.0).max(PATIENCE.1));
        while !self.client.is_done() {
            let Some((at, what)) = self.agenda.next().filter(|(at, _)| *at <= limit) else {
                return;
            };
            self.now = at;
            self.happen(what);
        }
    }

    fn happen(&mut self, what: Happening) {
        match what {
            Happening::ToLeader { machine, stream, events } => {
                if self.head.hears(machine, stream) {
                    self.lead(events);
                }
            }
            Happening::Call { machine, life, event } => {
                if self.machines[machine].life == life && self.head.leads() {
                    self.lead(vec![event]);
                }
            }
            Happening::ToMachine { machine, stream, events } => {
                if self.machines[machine].hears(stream) {
                    self.work(machine, events);
                }
            }
            Happening::Hello { machine, stream, term } => self.greet(machine, stream, term),
            Happening::Broken { machine, stream } => self.miss(machine, stream),
            Happening::Committed { reign, batch } => self.commit(reign, &batch),
            Happening::Ended { machine, life, task, token, report } => {
                if self.machines[machine].life == life {
                    self.end_attempt(machine, task, token, report);
                }
            }
            Happening::LeaderWakes => self.wake_leader(),
            Happening::MachineWakes { machine } => self.wake_machine(machine),
            Happening::FromClient(event) => {
                if self.head.leads() {
                    self.lead(vec![event]);
                }
            }
            Happening::Submit(range) => self.submit(range),
            Happening::Acknowledge => self.acknowledge(),
            Happening::Join { machine, life } => self.ask_to_join(machine, life),
            Happening::Die { machine } => self.die(machine),
            Happening::Return { machine } => self.come_back(machine),
            Happening::LeaderDies => self.depose(),
            Happening::Elected => self.elect(),
        }
    }

    /// A random delay of a message.
    fn latency(&mut self) -> Duration {
        draw(&mut self.wires, self.spec.latency)
    }

    fn close(mut self) -> SchedulerRun {
        let verdict = self.diary.judge(self.client.is_done());
        let spells = std::mem::take(&mut self.starving).end(self.now);
        let figures = figures::of(&self, &spells);
        SchedulerRun {
            figures,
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
mod tests;
