//! The parameters of a simulation: machines, tasks, configuration and faults.

use super::overtaking::Bug;
use super::workload::{MAX_TASKS, Workload};
use crate::interrupt::Interrupt;
use hustings_core::config::{Config, Placement};
use hustings_core::error::{Error, Result, within};
use hustings_core::load::Position;
use hustings_core::scheduler::custom::CustomPolicies;
use std::time::Duration;

pub(crate) const MAX_MACHINES: usize = 20_000;
const MAX_CLIENTS: usize = 10_000;
/// Leaders that die in one run.
const MAX_ELECTIONS: usize = 1_000;

/// Machines that die and return. The leader's machine never does.
#[derive(Clone, Debug, PartialEq)]
pub struct Churn {
    /// Mean time until a machine dies, exponentially distributed.
    pub mtbf: Duration,
    /// Mean time until it returns, exponentially distributed.
    pub mttr: Duration,
}

/// All parameters of a run.
#[derive(Clone, Debug)]
pub struct SchedulerSpec {
    /// Number of machines, 1 to [`MAX_MACHINES`], including the leader's.
    pub machines: usize,
    pub slots: u32,
    /// Speeds, assigned to the machines in turn.
    pub speeds: Vec<f64>,
    /// One position for each machine; or empty, and all are at the same place.
    pub positions: Vec<Position>,
    /// The tasks of the first client.
    pub workload: Workload,
    /// The tasks of each further client.
    pub others: Vec<Workload>,
    /// The configuration of all nodes.
    pub config: Config,
    pub policies: CustomPolicies,
    /// Seed of all random numbers. The tasks depend only on it, not on the configuration.
    pub seed: u64,
    /// Shortest and longest delay of a message in one direction.
    pub latency: (Duration, Duration),
    /// Shortest and longest time until an entry is committed.
    pub commit: (Duration, Duration),
    /// Idle CPU that every machine reports, not counting its own tasks.
    pub cpu_available: f64,
    pub churn: Option<Churn>,
    /// When leaders die, after the start of the measurement.
    pub elections: Vec<Duration>,
    /// Keep rows for plots, and observe idle machines. Both take time.
    pub detail: bool,
    pub bug: Option<Bug>,
    pub interrupt: Interrupt,
}

impl Default for SchedulerSpec {
    fn default() -> Self {
        let us = Duration::from_micros;
        SchedulerSpec {
            interrupt: Interrupt::default(),
            machines: 16,
            slots: 1,
            speeds: vec![1.0],
            positions: Vec::new(),
            workload: Workload::default(),
            others: Vec::new(),
            bug: None,
            config: Config::default(),
            policies: CustomPolicies::default(),
            seed: 0,
            latency: (us(200), us(600)),
            commit: (us(500), us(1_500)),
            cpu_available: 1.0,
            churn: None,
            elections: Vec::new(),
            detail: true,
        }
    }
}

impl SchedulerSpec {
    pub fn check(&self) -> Result<()> {
        self.config.validate()?;
        self.workloads().try_for_each(Workload::check)?;
        within("workload: clients", self.clients(), 1..=MAX_CLIENTS)?;
        within("workload.tasks", self.workloads().map(|it| it.tasks).sum(), 1..=MAX_TASKS)?;
        let bound = |field: &str, problem: String| Err(Error::config(field, problem));
        within("workers", self.machines, 1..=MAX_MACHINES)?;
        within("slots", self.slots, 1..=1_024)?;
        if self.speeds.is_empty() || !self.speeds.iter().all(|s| (0.01..=100.0).contains(s)) {
            let problem = format!("{:?}: give at least one, each in [0.01, 100]", self.speeds);
            return bound("speeds", problem);
        }
        if !self.positions.is_empty() && self.positions.len() != self.machines {
            let (given, wanted) = (self.positions.len(), self.machines);
            return bound("positions", format!("{given} for {wanted} workers; give one each"));
        }
        if !self.positions.iter().all(|p| p.x.is_finite() && p.y.is_finite()) {
            return bound("positions", "coordinates must be finite".to_owned());
        }
        for (field, (least, most)) in [("latency_s", self.latency), ("commit_s", self.commit)] {
            if least > most || most > Duration::from_secs(10) {
                let problem = format!("{:?}: least and greatest, at most 10 s", (least, most));
                return bound(field, problem);
            }
        }
        if !(0.0..=1.0).contains(&self.cpu_available) {
            let problem = format!("{} is out of bounds; it lies in [0, 1]", self.cpu_available);
            return bound("cpu_available", problem);
        }
        let never = Duration::from_millis(1);
        if self.churn.as_ref().is_some_and(|c| c.mtbf < never || c.mttr < never) {
            return bound("churn", "mtbf and mttr must be at least a millisecond".to_owned());
        }
        if self.elections.len() > MAX_ELECTIONS {
            let problem = format!("{}; at most {MAX_ELECTIONS}", self.elections.len());
            return bound("leader_dies_at_s", problem);
        }
        Ok(())
    }

    pub(crate) fn clients(&self) -> usize {
        1 + self.others.len()
    }

    pub(crate) fn workloads(&self) -> impl Iterator<Item = &Workload> {
        std::iter::once(&self.workload).chain(&self.others)
    }

    pub(crate) fn workload_of(&self, client: usize) -> &Workload {
        client.checked_sub(1).map_or(&self.workload, |other| &self.others[other])
    }

    /// True if tasks wait at the leader, which can then keep their order.
    pub(crate) fn assigns_late(&self) -> bool {
        match self.config.placement {
            _ if self.policies.placement.is_some() => false,
            Placement::Auto => self.config.assign_reach.is_infinite(),
            placement => matches!(placement, Placement::Window | Placement::Lpt),
        }
    }

    pub(crate) fn speed(&self, machine: usize) -> f64 {
        self.speeds[machine % self.speeds.len()]
    }

    pub(crate) fn all_speeds(&self) -> Vec<f64> {
        (0..self.machines).map(|machine| self.speed(machine)).collect()
    }

    pub fn places(&self) -> Vec<Position> {
        match self.positions.is_empty() {
            true => vec![Position::default(); self.machines],
            false => self.positions.clone(),
        }
    }

    /// The machine closest to the centre leads first.
    pub(crate) fn first_leader(&self) -> usize {
        let count = self.positions.len().max(1) as f64;
        let middle = self.positions.iter().fold(Position::default(), |sum, p| Position {
            x: sum.x + p.x / count,
            y: sum.y + p.y / count,
        });
        let far = |i: &usize| self.positions[*i].distance(&middle);
        (0..self.positions.len()).min_by(|a, b| far(a).total_cmp(&far(b))).unwrap_or(0)
    }
}
