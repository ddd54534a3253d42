//! The hours for a year, with a sparse workload, and with all that comes and goes in that time: rounds, clients,
//! workers, versions and voters. Each collection of the core must end at about the size that it had after three months.

use super::actions::Action;
use super::electors::Electors;
use super::pace::Pace;
use super::sizes::{Sizes, measure};
use super::{Broken, HOUR, HoursRun, HoursSim, HoursSpec};
use crate::bugs::Bug;
use crate::driver::id_of;
use hustings_core::config::Config;
use hustings_node::clock::START;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use super::pace::Leaders;

/// The months whose sizes are compared.
const MONTHS: [u32; 2] = [3, 12];
/// A size may change by this share or by this many entries, whichever is more.
const TOLERANCE: (f64, u64) = (0.1, 100);
/// A size is the median of so many samples from its month, so that a burst of tasks or failures does not count.
const SAMPLES: u32 = 15;
/// Elections of the [`Electors`] in a month, whatever its length.
const ELECTIONS: u32 = 100;
/// The cache keeps results until it is full, which it must be within three months.
const CACHE_BYTES: u64 = 16 << 10;

#[derive(Clone, Debug)]
pub struct YearSpec {
    /// The length of a month. If it is short, so are the times for which failures and ids are kept.
    pub month: Duration,
    pub leaders: Leaders,
    pub seed: u64,
    pub bug: Option<Bug>,
}

#[derive(Clone, Debug)]
pub struct YearRun {
    pub hours: HoursRun,
    /// The entries of each collection after three months, and after twelve.
    pub sizes: BTreeMap<String, [u64; 2]>,
}

impl YearRun {
    /// The collections whose sizes differ by more than the tolerance.
    pub fn unsteady(&self) -> Vec<(&str, [u64; 2])> {
        let all = self.sizes.iter().map(|(path, sizes)| (path.as_str(), *sizes));
        let most = |early: u64| TOLERANCE.1.max((early as f64 * TOLERANCE.0) as u64);
        all.filter(|(_, [early, late])| early.abs_diff(*late) > most(*early)).collect()
    }
}

pub fn run(spec: &YearSpec) -> YearRun {
    let YearSpec { month, leaders, seed, bug } = *spec;
    let mut config = Config::default();
    config.limits.cache_bytes = CACHE_BYTES;
    config.limits.failure_ttl = config.limits.failure_ttl.min(month);
    config.limits.id_memory = config.limits.id_memory.min(month / 2);
    // Ids without a time stay until there are too many. This limit is reached within two months.
    config.limits.remembered_ids = 100 + 4 * month.div_duration_f64(HOUR) as u64;
    let hours = (month * MONTHS[1]).div_duration_f64(HOUR);
    let mut sim = HoursSim::open(&HoursSpec { hours, seed, bug }, Pace::sparse(leaders), config);
    sim.cluster.plan_at(START, Action::ReplaceWorker);
    sim.cluster.plan_at(START.after(HOUR), Action::Visit);
    sim.pass_until(START.after(HOUR));
    sim.begin_chains();
    let mut electors = Electors::new();
    let [early, late] = MONTHS.map(|months| {
        Vec::from_iter((0..SAMPLES).rev().map(|left| {
            let time = month * months - month * left / SAMPLES;
            sim.pass_until(START.after(time));
            sim.elect_until(&mut electors, (time * ELECTIONS).div_duration_f64(month) as u64);
            sim.sizes(&electors)
        }))
    });
    let paths = BTreeSet::from_iter(early.iter().chain(&late).flat_map(Sizes::keys));
    let sizes =
        paths.into_iter().map(|path| (path.clone(), [median(&early, path), median(&late, path)]));
    YearRun { sizes: sizes.collect(), hours: sim.close() }
}

fn median(samples: &[Sizes], path: &str) -> u64 {
    let mut sizes = Vec::from_iter(samples.iter().map(|it| it.get(path).copied().unwrap_or(0)));
    sizes.sort_unstable();
    sizes[sizes.len() / 2]
}

impl HoursSim {
    fn elect_until(&mut self, electors: &mut Electors, term: u64) {
        while electors.term < term {
            if !electors.elect() {
                return self
                    .find(Broken::Lost, format!("nobody campaigns in term {}", electors.term));
            }
        }
    }

    fn sizes(&self, electors: &Electors) -> Sizes {
        let mut sizes = Sizes::new();
        measure("state", self.cluster.state(), &mut sizes);
        measure("elector", electors.first(), &mut sizes);
        measure("worker", self.cluster.node(id_of(0)).engine.worker(), &mut sizes);
        if let Some(leader) = self.leader() {
            measure("leader", &self.node(leader).engine, &mut sizes);
        }
        sizes
    }
}

#[cfg(test)]
mod tests {
    use super::super::rounds::PERIOD;
    use super::*;

    const SHORT_MONTH: Duration = Duration::from_hours(12);

    fn check(month: Duration, leaders: Leaders, seed: u64) -> YearRun {
        let year = run(&YearSpec { month, leaders, seed, bug: None });
        let HoursRun { findings, rounds, leaders: terms, faults, .. } = &year.hours;
        assert_eq!((&findings[..], year.unsteady()), (&[][..], vec![]), "{leaders:?}, seed {seed}");
        assert!(*rounds as f64 > 4.0 * (month * 12).div_duration_f64(PERIOD), "{rounds}");
        assert_eq!(*terms == 1, leaders == Leaders::One);
        assert!(faults.contains_key("deploys"), "{faults:?}");
        for part in ["state", "leader", "worker", "elector"] {
            assert!(year.sizes.keys().any(|path| path.starts_with(part)), "{part}");
        }
        year
    }

    #[test]
    fn nothing_grows_in_twelve_short_months() {
        check(SHORT_MONTH, Leaders::One, 0);
        check(SHORT_MONTH, Leaders::Changing, 1);
    }

    #[test]
    fn a_planted_leak_is_found() {
        let bug = Some(Bug::IdsLeaked);
        let year = run(&YearSpec { month: SHORT_MONTH, leaders: Leaders::One, seed: 0, bug });
        assert!(year.unsteady().iter().any(|(path, _)| *path == "state.retention.dated"));
    }

    #[test]
    fn an_id_that_expires_is_found() {
        let bug = Some(Bug::GivenIdsExpire);
        let year = run(&YearSpec { month: HOUR * 2, leaders: Leaders::One, seed: 0, bug });
        assert!(year.hours.findings.iter().any(|it| it.problem.contains("could run again")));
    }

    #[test]
    fn a_call_that_joins_another_is_found() {
        let bug = Some(Bug::OtherCallJoined);
        let year = run(&YearSpec { month: HOUR * 2, leaders: Leaders::One, seed: 0, bug });
        assert!(year.hours.findings.iter().any(|it| it.problem.contains("joined another call")));
    }

    #[test]
    fn a_depth_that_is_too_high_or_too_low_is_found() {
        for bug in [Bug::EndedAncestorsCount, Bug::AncestorsNotCounted] {
            let year =
                run(&YearSpec { month: HOUR * 2, leaders: Leaders::One, seed: 0, bug: Some(bug) });
            assert!(
                year.hours.findings.iter().any(|it| it.problem.contains("has the depth")),
                "{bug:?}"
            );
        }
    }

    #[test]
    #[ignore = "the suite sim-year runs it"]
    fn nothing_grows_in_a_year() {
        let seed = std::env::var("SEED").map_or(0, |seed| seed.parse().unwrap());
        for leaders in [Leaders::One, Leaders::Changing] {
            let YearRun { hours, sizes } = check(HOUR * 730, leaders, seed);
            let HoursRun { tasks, rounds, leaders: terms, faults, .. } = hours;
            println!(
                "{tasks} tasks, {rounds} rounds, {terms} terms, {faults:?}, {} collections",
                sizes.len()
            );
            for (path, [early, late]) in sizes.iter().filter(|(_, [_, late])| *late >= 20) {
                println!("{early:>8} {late:>8}  {path}");
            }
        }
    }
}
