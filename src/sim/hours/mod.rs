//! Thousands of virtual hours of schedules, of workflows and of tasks that wait for others, in minutes.
//!
//! The log of its [`Driver`] is encoded and restored as on real nodes. An entry is committed while a majority
//! of voters is together. A leader that loses them goes on for a while; a part of what it had proposed may still enter
//! the log under the next leader, and neither knows. Time jumps from event to event, and statuses are rare, so an hour
//! takes some milliseconds.
//!
//! ```text
//!   workload (schedules, task graphs) ────▶ leaders ──▶ log ──▶ invariants
//!                                            │  ▲        ▲
//!   faults (kills, freezes, partitions) ───▶ machines    └── snapshots, entries ──▶ next leader
//! ```

mod actions;
mod attempts;
mod clients;
mod deploys;
mod electors;
mod faults;
mod given_ids;
mod joins;
mod leaders;
mod limits;
mod log;
mod machines;
mod pace;
mod resumes;
mod retries;
mod rounds;
mod services;
mod sizes;
mod strict_workflows;
mod sweeps;
mod time_left;
mod workflows;
mod workload;
pub mod year;

pub use crate::invariants::Broken;

use crate::bugs::Bug;
use crate::driver::Driver;
use crate::invariants::g17_schedules::{Runs, Schedules};
use crate::invariants::g18_inputs::Inputs;
use crate::invariants::g20_journals::Journals;
use actions::Action;
use hustings_core::MonotonicTime;
use hustings_core::config::Config;
use hustings_core::engine::{EngineOptions, Intervals};
use hustings_core::error::{Error, Result};
use hustings_core::rng::SeededRng;
use hustings_node::clock::START;
use limits::Limits;
use log::Log;
use machines::Machine;
use pace::Pace;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use sweeps::Sweeps;
use time_left::TimeLeft;
use workload::Workload;

/// Virtual hours of one run.
pub(crate) const MAX_HOURS: f64 = 10_000.0;
const HOUR: Duration = Duration::from_hours(1);
/// After the last hour everything is repaired, and all tasks must end within this time.
const DRAINING: Duration = Duration::from_hours(6);
/// Findings that one run keeps.
const MAX_FINDINGS: usize = 100;
/// 1 January 2026, when the wall clocks start.
const EPOCH_MS: u64 = 1_767_225_600_000;

/// Parameters of a run.
#[derive(Clone, Debug)]
pub struct HoursSpec {
    pub hours: f64,
    pub seed: u64,
    /// A bug that is planted on purpose.
    pub bug: Option<Bug>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    pub kind: Broken,
    /// Virtual time.
    pub at: Duration,
    pub problem: String,
}

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HoursRun {
    pub hours: f64,
    pub runs: Runs,
    /// Tasks in the log, runs of schedules included.
    pub tasks: u64,
    /// Those of them that waited for others.
    pub waiting: u64,
    /// Attempts that began.
    pub attempts: u64,
    /// Those of them that ended in order to wait.
    pub suspensions: u64,
    /// Calls that got the result of an equal one.
    pub cache_hits: u64,
    /// The most cached calls that were held at once.
    pub most_held: usize,
    /// Attempts that have finished a workflow after its handlers had run.
    pub forced_resumes: u64,
    /// The most calls that shared the slots of one node.
    pub most_sharing: usize,
    /// Attempts whose arguments the code of their machine did not take.
    pub refusals: u64,
    /// Failed children that ran again with their step.
    pub children_again: u64,
    /// Signals that were taken in the last round of a workflow, amid repetitions of earlier ones.
    pub last_rounds: u64,
    /// Rounds of the endless chains in a [`year`].
    pub rounds: u64,
    pub leaders: u64,
    pub entries: u64,
    /// Faults, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Hash of the log. The same seed gives the same value.
    pub trace: u64,
    pub findings: Vec<Finding>,
}

pub(super) struct HoursSim {
    bug: Option<Bug>,
    pace: Pace,
    cluster: Driver<Action>,
    end: MonotonicTime,
    rng: SeededRng,
    machines: Vec<Machine>,
    /// The first so many machines vote.
    voters: usize,
    /// The first so many machines stay. Later ones are workers that come and go.
    permanent: usize,
    electing: bool,
    /// Since when the leader has had its majority.
    steady_since: MonotonicTime,
    /// Until when the leader may dispatch without a majority.
    lease_until: MonotonicTime,
    log: Log,
    workload: Workload,
    schedules: Schedules,
    inputs: Inputs,
    limits: Limits,
    time_left: TimeLeft,
    retries: retries::Retries,
    journals: Journals,
    sweeps: Sweeps,
    given_ids: given_ids::GivenIds,
    services: services::Services,
    deploys: deploys::Deploys,
    rounds: rounds::Rounds,
    run: HoursRun,
}

/// Runs `spec` to its end. The same `spec` gives the same run.
pub fn run(spec: &HoursSpec) -> Result<HoursRun> {
    if !(spec.hours > 0.0 && spec.hours <= MAX_HOURS) {
        let problem = format!("{} is out of bounds; it must lie in (0, {MAX_HOURS}]", spec.hours);
        return Err(Error::config("hours", problem));
    }
    let mut sim = HoursSim::open(spec, Pace::DENSE, Config::default());
    sim.pass_until(sim.end);
    Ok(sim.close())
}

impl HoursSim {
    fn open(spec: &HoursSpec, pace: Pace, mut config: Config) -> Self {
        config.limits.worker_lease = pace.worker_lease;
        config.limits.unread_ttl = sweeps::UNREAD_TTL;
        // Idle nodes ask for work now and then, not every two seconds.
        config.steal.cooldown = pace.worker_lease;
        let intervals = Intervals { heartbeat: HOUR, ..Intervals::all(pace.worker_lease / 3) };
        let options = EngineOptions { intervals, slice: 4, ..EngineOptions::new(Arc::new(config)) };
        let voters = if spec.seed.is_multiple_of(2) { 3 } else { 5 };
        let mut sim = HoursSim {
            bug: spec.bug,
            pace,
            cluster: Driver::new(options),
            end: START.after(HOUR.mul_f64(spec.hours)),
            rng: SeededRng::seeded(spec.seed),
            machines: (0..voters + 2).map(|_| Machine::default()).collect(),
            voters,
            permanent: voters + 2,
            electing: false,
            steady_since: START,
            lease_until: START,
            log: Log::default(),
            workload: Workload::default(),
            schedules: Schedules::default(),
            inputs: Inputs::default(),
            limits: Limits::default(),
            time_left: TimeLeft::default(),
            retries: Default::default(),
            journals: Journals::default(),
            sweeps: Sweeps::default(),
            given_ids: Default::default(),
            services: Default::default(),
            deploys: Default::default(),
            rounds: Default::default(),
            run: HoursRun { hours: spec.hours, ..HoursRun::default() },
        };
        sim.reconsider();
        for machine in 0..sim.machines.len() {
            sim.start(machine);
            sim.plan_in_about(pace.calm, Action::Fault { machine });
        }
        sim.plan_in_about(faults::BLACKOUTS, Action::Blackout);
        sim.cluster.plan_at(START, Action::Order);
        sim.cluster.plan_at(START, Action::Operate);
        sim.cluster.plan_at(START, Action::Deploy { machine: 0 });
        sim
    }

    /// Ends all faults, and lets the tasks end.
    fn close(mut self) -> HoursRun {
        self.repair_all();
        self.drain();
        HoursRun {
            runs: self.schedules.runs,
            trace: self.log.trace(),
            cache_hits: self.sweeps.hits,
            most_held: self.sweeps.most_held,
            ..self.run
        }
    }

    fn pass_until(&mut self, end: MonotonicTime) {
        while let Some(action) = self.cluster.next_before(end) {
            self.happen(action);
        }
        self.cluster.now = end;
    }

    fn happen(&mut self, what: Action) {
        match what {
            Action::To { machine, instance, input } => self.reach(machine, instance, *input),
            Action::Elect => self.elect(),
            Action::Fault { machine } => self.fail(machine),
            Action::Strike { machine } => self.inject_fault(machine),
            Action::Repair { machine } => self.repair(machine),
            Action::Blackout => self.black_out(),
            Action::Deploy { machine } => self.deploy(machine),
            Action::Order => self.order(),
            Action::Resend => self.resend(),
            Action::Cancel { task } => self.cancel(task),
            Action::Signal { task, names } => self.signal(task, names),
            Action::RepeatSignals { task } => self.repeat_signals(task),
            Action::Resume { task } => self.resume(task),
            Action::Rerun => self.rerun(),
            Action::Operate => self.operate(),
            Action::ReplaceWorker => self.replace_worker(),
            Action::Visit => self.visit(),
        }
    }

    /// No more schedules and orders: all tasks must end, since nothing fails any more.
    fn drain(&mut self) {
        // The runs that were missed are made up for first.
        self.pass_until(self.cluster.now.after(Duration::from_mins(10)));
        self.workload.close();
        let limit = self.cluster.now.after(DRAINING);
        while self.cluster.now < limit && !self.is_drained() {
            self.restart_if_over();
            self.pass_until(self.cluster.now.after(Duration::from_mins(1)));
        }
        if !self.is_drained() {
            let left = self.left();
            self.find(Broken::Lost, format!("not over {DRAINING:?} after the last fault: {left}"));
        }
    }

    fn find(&mut self, kind: Broken, problem: String) {
        if self.run.findings.len() < MAX_FINDINGS {
            self.run.findings.push(Finding { kind, at: self.cluster.elapsed(), problem });
        }
    }

    /// A random duration with this mean, exponentially distributed.
    fn about(&mut self, mean: Duration) -> Duration {
        crate::loads::exponential(&mut self.rng, mean)
    }

    /// Plans an action after a random time with this mean.
    fn plan_in_about(&mut self, mean: Duration, action: Action) {
        self.cluster.plan(crate::loads::exponential(&mut self.rng, mean), action);
    }

    /// True once in `times`, at random.
    fn once_in(&mut self, times: usize) -> bool {
        self.rng.below(times) == 0
    }

    /// How long a message takes; now and then very long.
    fn latency(&mut self) -> Duration {
        let most_us = if self.once_in(100) { 2_000_000 } else { 600 };
        Duration::from_micros(200 + self.rng.below(most_us) as u64)
    }
}
