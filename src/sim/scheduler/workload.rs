//! The tasks of a simulation: their durations, their arrival, and what the leader can know about them.

use crate::loads::{exponential, unit};
use hustings_core::error::{Error, Result, within};
use hustings_core::rng::SeededRng;
use std::time::Duration;
use strum::VariantArray;

/// Tasks in one run.
pub(crate) const MAX_TASKS: usize = 2_000_000;
/// Longest duration of a Pareto task, in means. Without a bound, runs would not be comparable.
const PARETO_CAP: f64 = 30.0;
/// Shape of the Pareto distribution.
const PARETO_SHAPE: f64 = 1.5;
/// In the bimodal distribution: how much longer a long task takes, and the share of long tasks.
const LONG: (f64, f64) = (20.0, 0.1);

/// Distribution of the durations. All have the same mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Sizes {
    Constant,
    /// From half to one and a half of the mean.
    Uniform,
    Exponential,
    /// Shape 1.5, cut at 30 means.
    Pareto,
    /// One task in ten takes twenty times as long as the others.
    Bimodal,
}

impl Sizes {
    fn draw(self, chance: &mut SeededRng, mean: Duration) -> Duration {
        let factor = match self {
            Sizes::Constant => 1.0,
            Sizes::Uniform => 0.5 + unit(chance),
            Sizes::Exponential => return exponential(chance, mean),
            Sizes::Pareto => {
                let least = (PARETO_SHAPE - 1.0) / PARETO_SHAPE;
                (least * (1.0 - unit(chance)).powf(-1.0 / PARETO_SHAPE)).min(PARETO_CAP)
            }
            Sizes::Bimodal => {
                let short = 1.0 / (LONG.0 * LONG.1 + 1.0 - LONG.1);
                if unit(chance) < LONG.1 { LONG.0 * short } else { short }
            }
        };
        mean.mul_f64(factor)
    }
}

/// What a function name says about the duration of its tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum Knowledge {
    /// Nothing: there is only one function.
    Nothing,
    /// The durations of one function differ by at most a factor of two.
    Names,
    /// As `Names`, and a few tasks of each function have run before.
    Lessons,
}

/// Parameters of the tasks.
#[derive(Clone, Debug, PartialEq)]
pub struct Workload {
    pub tasks: usize,
    pub sizes: Sizes,
    /// Mean duration on a machine of speed 1.
    pub mean: Duration,
    /// Share of attempts that take ten times as long on any machine.
    pub straggling: f64,
    /// Share of seconds in which a machine is slow: attempts that start then take ten times as long.
    pub slow_spells: f64,
    /// What the leader can know about durations.
    pub knowledge: Knowledge,
    /// Tasks may run twice at the same time.
    pub idempotent: bool,
    /// All tasks go to one machine before the others join.
    pub pile_up: bool,
    /// `Some`: tasks arrive one by one (Poisson) and use this share of all slots; `None`: all arrive at once.
    pub rho: Option<f64>,
    /// Share of tasks that need all slots of a machine.
    pub wide: f64,
    /// When the first task arrives, after the start of the measurement.
    pub start: Duration,
    /// The duration of each task, instead of `sizes` and `mean`; or empty.
    pub durations: Vec<Duration>,
    /// The arrival of each task after `start`, instead of `rho`; or empty.
    pub arrivals: Vec<Duration>,
    /// The first so many tasks do not count in the times from submission to outcome.
    pub warm_up: usize,
}

impl Default for Workload {
    fn default() -> Self {
        Workload {
            tasks: 1_000,
            sizes: Sizes::Uniform,
            mean: Duration::from_millis(100),
            straggling: 0.0,
            slow_spells: 0.0,
            knowledge: Knowledge::Nothing,
            idempotent: false,
            pile_up: false,
            rho: None,
            wide: 0.0,
            start: Duration::ZERO,
            durations: Vec::new(),
            arrivals: Vec::new(),
            warm_up: 0,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Job {
    /// Duration on a machine of speed 1, if the attempt is not slow.
    pub takes: Duration,
    /// Arrival after the start of the measurement.
    pub(crate) comes: Duration,
    /// Number of the function: the duration as a power of two in microseconds, or 0.
    pub class: u32,
    /// The position of its workload.
    pub(crate) client: usize,
    pub(crate) slots: u32,
    pub(crate) is_warm_up: bool,
}

impl Job {
    /// Seconds of slots of speed 1.
    pub(crate) fn work(&self) -> f64 {
        self.takes.as_secs_f64() * f64::from(self.slots)
    }
}

/// Training tasks of each function before the measurement.
const LESSONS: usize = 3;
/// How much longer a slow attempt takes.
pub(crate) const STRAGGLER: u32 = 10;

impl Workload {
    pub fn check(&self) -> Result<()> {
        let bound = |field: &str, problem: String| Err(Error::config(field, problem));
        within("workload.tasks", self.tasks, 1..=MAX_TASKS)?;
        let (least, most) = (Duration::from_micros(10), Duration::from_hours(1));
        if self.mean < least || self.mean > most {
            let problem = format!("{:?} is out of bounds; it must lie in [10 us, 1 h]", self.mean);
            return bound("workload.mean_s", problem);
        }
        for (name, share) in [
            ("straggling", self.straggling),
            ("slow_spells", self.slow_spells),
            ("wide", self.wide),
        ] {
            if !(0.0..=1.0).contains(&share) {
                let problem = format!("{share} is out of bounds; shares lie in [0, 1]");
                return bound(&format!("workload.{name}"), problem);
            }
        }
        if self.rho.is_some_and(|rho| !(0.01..=2.0).contains(&rho)) {
            let problem = format!("{:?} is out of bounds; it must lie in [0.01, 2]", self.rho);
            return bound("workload.rho", problem);
        }
        for (name, given) in [("durations_s", &self.durations), ("arrivals_s", &self.arrivals)] {
            if !given.is_empty() && given.len() != self.tasks {
                let problem = format!("{} values for {} tasks", given.len(), self.tasks);
                return bound(&format!("workload.{name}"), problem);
            }
        }
        within("workload.warm_up_tasks", self.warm_up, 0..=self.tasks - 1)?;
        Ok(())
    }

    pub(crate) fn comes_one_by_one(&self) -> bool {
        self.rho.is_some() || !self.arrivals.is_empty()
    }

    /// Draws the tasks from `seed`, for machines with so many `slots` each, and the total speed `capacity`. The
    /// training tasks come first; also returns their number.
    pub(crate) fn draw(
        &self,
        seed: u64,
        client: usize,
        (slots, capacity): (u32, f64),
    ) -> (Vec<Job>, usize) {
        let seed = seed ^ (client as u64).rotate_left(44);
        let mut chance = SeededRng::seeded(seed ^ 0x0073_697a_6573);
        let named = self.knowledge != Knowledge::Nothing;
        let job = |takes: Duration| {
            let takes = takes.max(Duration::from_micros(1));
            let class = if named { takes.as_micros().ilog2() } else { 0 };
            Job { takes, comes: self.start, class, client, slots: 1, is_warm_up: false }
        };
        let measured = |at: usize| {
            let given = self.durations.get(at).copied();
            let takes = given.unwrap_or_else(|| self.sizes.draw(&mut chance, self.mean));
            let comes = self.start + self.arrivals.get(at).copied().unwrap_or_default();
            Job { comes, is_warm_up: at < self.warm_up, ..job(takes) }
        };
        let mut jobs: Vec<Job> = (0..self.tasks).map(measured).collect();
        if self.wide > 0.0 {
            let wide = jobs.iter_mut().filter(|_| unit(&mut chance) < self.wide);
            wide.for_each(|job| job.slots = slots);
        }
        if let Some(rho) = self.rho {
            let work: f64 = jobs.iter().map(Job::work).sum();
            let every = work / jobs.len() as f64 / (rho * capacity);
            let mut at = self.start;
            for job in &mut jobs {
                job.comes = at;
                at += exponential(&mut chance, Duration::from_secs_f64(every));
            }
        }
        let mut lessons = Vec::new();
        if self.knowledge == Knowledge::Lessons {
            let mut classes: Vec<u32> = jobs.iter().map(|job| job.class).collect();
            classes.sort_unstable();
            classes.dedup();
            for class in classes {
                let typical = Duration::from_micros(3 << class) / 2;
                lessons.extend(std::iter::repeat_n(job(typical), LESSONS));
            }
        }
        let taught = lessons.len();
        lessons.extend(jobs);
        (lessons, taught)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_distribution_has_the_mean_it_was_asked_for() {
        for sizes in Sizes::VARIANTS {
            let name = sizes.into_str();
            let workload = Workload { tasks: 200_000, sizes: *sizes, ..Workload::default() };
            let (jobs, taught) = workload.draw(7, 0, (1, 4.0));
            let mean = jobs.iter().map(|j| j.takes.as_secs_f64()).sum::<f64>() / jobs.len() as f64;
            // About a tenth of the work of the Pareto distribution is beyond its bound.
            let least = if *sizes == Sizes::Pareto { 0.085 } else { 0.098 };
            assert!(mean > least && mean < 0.102 && taught == 0, "{name}: {mean}");
        }
    }

    #[test]
    fn tasks_that_come_one_by_one_keep_the_asked_share_busy() {
        let workload = Workload { tasks: 50_000, rho: Some(0.8), ..Workload::default() };
        let (jobs, _) = workload.draw(3, 0, (1, 10.0));
        let work: f64 = jobs.iter().map(|job| job.takes.as_secs_f64()).sum();
        let rho = work / 10.0 / jobs.last().unwrap().comes.as_secs_f64();
        assert!((rho - 0.8).abs() < 0.02, "{rho}");
    }

    #[test]
    fn lessons_show_every_name_before_and_names_bound_times_to_a_factor_of_two() {
        let workload =
            Workload { sizes: Sizes::Pareto, knowledge: Knowledge::Lessons, ..Workload::default() };
        let (jobs, taught) = workload.draw(5, 0, (1, 4.0));
        let (lessons, jobs) = jobs.split_at(taught);
        assert_eq!(jobs.len(), workload.tasks);
        for job in jobs {
            let lesson = lessons.iter().find(|lesson| lesson.class == job.class).unwrap();
            let ratio = job.takes.as_secs_f64() / lesson.takes.as_secs_f64();
            assert!((0.6..=1.4).contains(&ratio), "{ratio}");
        }
    }

    #[test]
    fn impossible_work_is_refused_by_name() {
        let refused = |workload: Workload| workload.check().unwrap_err().to_string();
        let ok = Workload::default;
        assert!(refused(Workload { tasks: 0, ..ok() }).starts_with("workload.tasks: 0"));
        let mean = Duration::ZERO;
        assert!(refused(Workload { mean, ..ok() }).starts_with("workload.mean_s"));
        let slow_spells = 1.5;
        assert!(refused(Workload { slow_spells, ..ok() }).starts_with("workload.slow_spells: 1.5"));
        let straggling = f64::NAN;
        assert!(refused(Workload { straggling, ..ok() }).starts_with("workload.straggling: NaN"));
        assert!(refused(Workload { rho: Some(3.0), ..ok() }).starts_with("workload.rho"));
    }
}
