//! The loads that simulated nodes measure: given values, or random ones that change with time.

use crate::world::SimVoter;
use hustings_core::config::Config;
use hustings_core::election::score::Scorer;
use hustings_core::error::{Error, Result, within};
use hustings_core::load::Load;
use hustings_core::rng::SeededRng;
use hustings_node::clock::START;
use hustings_node::load::LoadSource;
use hustings_node::platform::lock;
use hustings_node::platform::random::random_jitter;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// Available memory and uptime in random loads.
const MEMORY: f64 = 0.9;
const UPTIME_S: f64 = 600.0;
/// Length of a drawn trace, and the step between the starts of two seeds. They have no common divisor.
const DRAWN_S: u64 = 3_600;
const DRAWN_STEP_S: u64 = 1_009;

type Scoring = dyn Fn(&Load) -> Option<f64> + Send + Sync;

/// The user's own score. If it returns `None`, the run ends at once.
#[derive(Clone)]
pub struct ScoreFn {
    call: Arc<Scoring>,
    pub(crate) failed: Arc<Notify>,
}

impl ScoreFn {
    pub fn new(call: impl Fn(&Load) -> Option<f64> + Send + Sync + 'static) -> Self {
        ScoreFn { call: Arc::new(call), failed: Arc::default() }
    }

    fn score(&self, load: &Load) -> f64 {
        (self.call)(load).unwrap_or_else(|| {
            self.failed.notify_one();
            0.0
        })
    }
}

impl fmt::Debug for ScoreFn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ScoreFn")
    }
}

/// The source of a simulated node's load.
#[derive(Debug)]
pub enum Loads {
    /// A constant or a recorded trace.
    Given(LoadSource),
    /// A repeating trace of random values. Each seed of the simulation starts at another place in it.
    Drawn(LoadSource),
    Noise(Noise),
    /// A mean-reverting random walk (Ornstein-Uhlenbeck) with random bursts of work.
    Wandering(Wandering),
    /// The node reports this score whatever it measures, like a liar or a broken sensor.
    Claims(f64),
}

/// Independent normal values around a mean.
#[derive(Clone, Debug)]
pub struct Noise {
    mean: f64,
    deviation: f64,
    chance: SeededRng,
}

#[derive(Clone, Debug)]
pub struct Wandering {
    level: f64,
    deviation: f64,
    pull: Duration,
    spikes: Spikes,
    value: f64,
    spike_until: Duration,
    at: Option<Duration>,
    chance: SeededRng,
}

/// Short bursts of work.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Spikes {
    /// Mean number in a minute.
    pub per_minute: f64,
    /// Mean duration.
    pub mean: Duration,
    /// Share of the CPU that each uses, in [0, 1].
    pub depth: f64,
}

fn ratio(field: &str, value: f64) -> Result<f64> {
    within(field, value, 0.0..=1.0)
}

impl Loads {
    /// Mean and standard deviation refer to the available CPU.
    pub fn noise(mean: f64, deviation: f64, seed: u64) -> Result<Self> {
        let (mean, deviation) = (ratio("load.mean", mean)?, ratio("load.deviation", deviation)?);
        Ok(Loads::Noise(Noise { mean, deviation, chance: SeededRng::seeded(seed) }))
    }

    /// A walk around `level` with the standard deviation `deviation`. `pull` is the time constant of its return.
    pub fn wandering(
        level: f64,
        deviation: f64,
        pull: Duration,
        spikes: Spikes,
        seed: u64,
    ) -> Result<Self> {
        let (level, deviation) = (ratio("load.level", level)?, ratio("load.deviation", deviation)?);
        ratio("load.spikes.depth", spikes.depth)?;
        if pull.is_zero() || !(0.0..=600.0).contains(&spikes.per_minute) {
            let problem = "pull must be positive and spikes come 0 to 600 times a minute";
            return Err(Error::config("load", problem));
        }
        let chance = SeededRng::seeded(seed);
        let (value, spike_until, at) = (level, Duration::ZERO, None);
        let walk = Wandering { level, deviation, pull, spikes, value, spike_until, at, chance };
        Ok(Loads::Wandering(walk))
    }

    fn sample(&mut self, now: Duration) -> Load {
        let cpu = match self {
            Loads::Given(source) | Loads::Drawn(source) => return source.sample(now),
            Loads::Claims(_) => 0.5,
            Loads::Noise(noise) => noise.mean + noise.deviation * gauss(&mut noise.chance),
            Loads::Wandering(walk) => walk.step(now),
        };
        let cpu_available = cpu.clamp(0.0, 1.0);
        Load {
            cpu_available,
            memory_available: MEMORY,
            uptime_s: UPTIME_S + now.as_secs_f64(),
            cpu_percent: 100.0 * (1.0 - cpu_available),
            available_mb: 8_192.0 * MEMORY,
            synthetic: true,
            tasks_cpu: 0.0,
        }
    }
}

impl Wandering {
    fn step(&mut self, now: Duration) -> f64 {
        let passed = now.saturating_sub(self.at.replace(now).unwrap_or(now));
        let keep = (-passed.as_secs_f64() / self.pull.as_secs_f64()).exp();
        let stray = self.deviation * (1.0 - keep * keep).sqrt() * gauss(&mut self.chance);
        self.value = self.level + keep * (self.value - self.level) + stray;
        let due = self.spikes.per_minute * passed.as_secs_f64() / 60.0;
        if now >= self.spike_until && unit(&mut self.chance) < due {
            self.spike_until = now + exponential(&mut self.chance, self.spikes.mean);
        }
        self.value - if now < self.spike_until { self.spikes.depth } else { 0.0 }
    }
}

/// A random number in [0, 1).
pub(super) fn unit(chance: &mut SeededRng) -> f64 {
    (chance.draw() >> 11) as f64 / (1u64 << 53) as f64
}

/// An exponentially distributed time with this mean.
pub(super) fn exponential(chance: &mut SeededRng, mean: Duration) -> Duration {
    mean.mul_f64(-(1.0 - unit(chance)).ln())
}

/// A normally distributed number with mean 0 and deviation 1 (Box and Muller).
fn gauss(chance: &mut SeededRng) -> f64 {
    let radius = (-2.0 * (1.0 - unit(chance)).ln()).sqrt();
    radius * (std::f64::consts::TAU * unit(chance)).cos()
}

/// Measures for one instance of a node. The uptime that `loads` gives at the start counts only for the first.
pub(super) async fn measure(
    loads: Arc<Mutex<Loads>>,
    score_fn: Option<ScoreFn>,
    config: Arc<Config>,
    voter: SimVoter,
    is_restarted: bool,
) {
    let SimVoter { clock, consensus, founding, instance, .. } = voter;
    let lock = || lock(&loads);
    let skipped = match *lock() {
        Loads::Drawn(_) => {
            Duration::from_secs(config.score.seed % DRAWN_S * DRAWN_STEP_S % DRAWN_S)
        }
        _ => Duration::ZERO,
    };
    let started = clock.now();
    let before_start = skipped + started.since(START);
    let mut scorer = Scorer::new(&config.score, config.election.score_tau);
    while !instance.has_ended() {
        let now = clock.now();
        let mut load = lock().sample(skipped + now.since(START));
        load.uptime_s = match is_restarted {
            true => now.since(started).as_secs_f64(),
            false => (load.uptime_s - before_start.as_secs_f64()).max(0.0),
        };
        let measured = match &score_fn {
            Some(own) => scorer.smooth(now, own.score(&load)),
            None => scorer.update(now, &load, random_jitter()),
        };
        let score = if let Loads::Claims(claimed) = *lock() { claimed } else { measured };
        consensus.set_score(score, load);
        founding.on_score(score);
        clock.sleep(config.election.score_period).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mean_and_spread(loads: &mut Loads) -> (f64, f64) {
        // Over a day, the mean of a walk with a time constant of 30 s is accurate to a few thousandths.
        let draws: Vec<f64> = (0..345_600)
            .map(|n| loads.sample(Duration::from_millis(250 * n)).cpu_available)
            .collect();
        let mean = draws.iter().sum::<f64>() / draws.len() as f64;
        let variance = draws.iter().map(|x| (x - mean).powi(2)).sum::<f64>() / draws.len() as f64;
        (mean, variance.sqrt())
    }

    #[test]
    fn drawn_loads_have_the_mean_and_spread_they_were_asked_for() {
        let calm = Spikes::default();
        let pull = Duration::from_secs(30);
        let noise = mean_and_spread(&mut Loads::noise(0.5, 0.1, 7).unwrap());
        let walk = mean_and_spread(&mut Loads::wandering(0.5, 0.1, pull, calm, 7).unwrap());
        for (mean, spread) in [noise, walk] {
            assert!((mean - 0.5).abs() < 0.02 && (spread - 0.1).abs() < 0.02, "{mean} {spread}");
        }
    }

    #[test]
    fn spikes_take_their_share_of_time() {
        let spikes = Spikes { per_minute: 6.0, mean: Duration::from_secs(2), depth: 0.4 };
        let mut loads = Loads::wandering(0.8, 0.0, Duration::from_secs(30), spikes, 3).unwrap();
        let low = (0..40_000)
            .filter(|n| loads.sample(Duration::from_millis(250 * n)).cpu_available < 0.5)
            .count() as f64;
        // In a minute there are six bursts of two seconds on average, and 54 seconds between them: a sixth of the time.
        assert!((low / 40_000.0 - 1.0 / 6.0).abs() < 0.03, "{low}");
    }

    #[test]
    fn impossible_loads_are_refused() {
        assert!(Loads::noise(1.1, 0.1, 1).unwrap_err().to_string().starts_with("load.mean: 1.1"));
        assert!(Loads::noise(0.5, f64::NAN, 1).is_err());
    }
}
