//! Computes a node's score from its load. Higher is better. *Jitter* is a small random term that separates nodes with
//! equal scores.

use crate::MonotonicTime;
use crate::config::ScoreWeights;
use crate::ids::{NodeId, Term};
use crate::load::Load;
use std::time::Duration;

/// Uptime at which its part of the score reaches 1 - 1/e. A long uptime shows only that a node is stable.
const UPTIME_SCALE_S: f64 = 300.0;

/// The score for this `load`: in [0, 1], or the classic formula with this `draw` if the weights ask for it.
///
/// A measurement that is NaN counts as 0, which means nothing available.
pub fn score(load: &Load, weights: &ScoreWeights, draw: f64) -> f64 {
    if weights.classic {
        return classic_score(load, weights, draw);
    }
    let (c, m, u) = (weight(weights.cpu), weight(weights.memory), weight(weights.uptime));
    let sum = c + m + u;
    if sum <= 0.0 {
        return 0.0;
    }
    let uptime = 1.0 - (-amount(load.uptime_s) / UPTIME_SCALE_S).exp();
    let total = c * ratio(load.cpu_available) + m * ratio(load.memory_available) + u * uptime;
    ratio(total / sum)
}

/// The classic formula, unbounded: the weighted sum of idle percent, thousands of MiB, minutes, and `draw` in [-1, 1].
fn classic_score(load: &Load, weights: &ScoreWeights, draw: f64) -> f64 {
    let idle = 100.0 - amount(load.cpu_percent).min(100.0);
    weight(weights.cpu) * idle
        + weight(weights.memory) * amount(load.available_mb) / 1000.0
        + weight(weights.uptime) * amount(load.uptime_s) / 60.0
        + weight(weights.jitter) * if draw.is_finite() { draw } else { 0.0 }
}

/// Computes the score from each sample and smooths it, by an exponentially weighted moving average for samples at
/// irregular times.
#[derive(Clone, Debug)]
pub struct Scorer {
    weights: ScoreWeights,
    tau: Duration,
    smoothed: Option<(MonotonicTime, f64)>,
}

impl Scorer {
    /// `tau` is the time constant of the smoothing; with zero the average follows every sample.
    pub fn new(weights: &ScoreWeights, tau: Duration) -> Self {
        Scorer { weights: weights.clone(), tau, smoothed: None }
    }

    /// Returns the smoothed score. Only the classic formula uses `jitter`, which is in [-1, 1].
    pub fn update(&mut self, now: MonotonicTime, load: &Load, jitter: f64) -> f64 {
        self.smooth(now, score(load, &self.weights, jitter))
    }

    /// Adds a score that was computed elsewhere, and returns the smoothed one. NaN and infinite samples are ignored.
    pub fn smooth(&mut self, now: MonotonicTime, sample: f64) -> f64 {
        let Some((at, value)) = self.smoothed else {
            let first = if sample.is_finite() { sample } else { 0.0 };
            self.smoothed = Some((now, first));
            return first;
        };
        if !sample.is_finite() {
            return value;
        }
        let tau = self.tau.as_secs_f64();
        let keep = if tau > 0.0 { (-now.since(at).as_secs_f64() / tau).exp() } else { 0.0 };
        let next = keep * value + (1.0 - keep) * sample;
        self.smoothed = Some((now, next));
        next
    }
}

/// Orders nodes with close scores by a draw that depends on term and node.
#[derive(Clone, Copy, Debug)]
pub struct TieBreak {
    size: f64,
    seed: u64,
}

impl TieBreak {
    #[cfg(test)]
    pub(crate) const DEFAULT: TieBreak = TieBreak { size: 0.01, seed: 0 };

    /// The classic score contains its jitter already, so there the draw orders only equal scores.
    pub fn of(weights: &ScoreWeights) -> Self {
        let size = if weights.classic { 0.0 } else { ratio(weights.jitter) };
        TieBreak { size, seed: weights.seed }
    }

    /// Returns the key by which a node is ranked: its score with the jitter, and the draw in [0, 1).
    pub(crate) fn key(self, term: Term, node: NodeId, score: f64) -> (f64, f64) {
        let mut key = [0; 16];
        key[..8].copy_from_slice(&term.to_le_bytes());
        key[8..].copy_from_slice(&node.0.to_le_bytes());
        let hash = xxhash_rust::xxh3::xxh3_64_with_seed(&key, self.seed);
        let draw = (hash >> 11) as f64 / (1u64 << 53) as f64;
        (score + draw * self.size, draw)
    }
}

fn ratio(x: f64) -> f64 {
    if x.is_nan() { 0.0 } else { x.clamp(0.0, 1.0) }
}

/// Bounded, so that a wrong sensor cannot make a sum infinite.
fn amount(x: f64) -> f64 {
    if x.is_nan() { 0.0 } else { x.clamp(0.0, 1e9) }
}

fn weight(x: f64) -> f64 {
    if x.is_nan() { 0.0 } else { x.clamp(0.0, 1e6) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    fn check(load: Load, expected: f64) {
        let got = score(&load, &Config::default().score, 0.0);
        assert!((got - expected).abs() < 1e-9, "{load:?}: {got}, expected {expected}");
    }

    #[test]
    fn the_parts_add_up_by_their_weights() {
        let idle = Load { cpu_available: 1.0, memory_available: 1.0, ..Load::default() };
        check(idle, 0.8);
        check(Load { uptime_s: 1e9, ..idle }, 1.0);
        check(Load { cpu_available: 0.5, ..Load::default() }, 0.25);
        check(Load::default(), 0.0);
    }

    #[test]
    fn nonsense_is_clamped_and_never_panics() {
        for bad in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -1.0, 1e300] {
            let load = Load {
                cpu_available: bad,
                memory_available: bad,
                uptime_s: bad,
                cpu_percent: bad,
                available_mb: bad,
                synthetic: false,
                tasks_cpu: 0.0,
            };
            let mut weights = Config::default().score;
            let got = score(&load, &weights, 0.0);
            assert!((0.0..=1.0).contains(&got), "{bad}: {got}");
            assert!(classic_score(&load, &weights, bad).is_finite());
            weights.cpu = bad;
            assert!((0.0..=1.0).contains(&score(&load, &weights, 0.0)));
        }
    }

    #[test]
    fn the_classic_formula_is_the_courseworks() {
        let load =
            Load { cpu_percent: 20.0, available_mb: 8000.0, uptime_s: 600.0, ..Load::default() };
        let weights = Config::profile("classic").unwrap().score;
        assert!((classic_score(&load, &weights, 0.5) - (40.0 + 2.4 + 2.0 + 0.5)).abs() < 1e-9);
        assert!((score(&load, &weights, 0.0) - 44.4).abs() < 1e-9);
        let own = ScoreWeights { cpu: 0.1, memory: 2.0, uptime: 3.0, jitter: 10.0, ..weights };
        assert!((classic_score(&load, &own, -0.5) - (8.0 + 16.0 + 30.0 - 5.0)).abs() < 1e-9);
    }

    #[test]
    fn the_jitter_is_small_and_shared_but_differs_by_term_node_and_seed() {
        let jitter = |term, node, seed| {
            TieBreak { seed, ..TieBreak::DEFAULT }.key(term, NodeId(node), 0.0).0
        };
        let a = jitter(3, 1, 0);
        assert_eq!(a, jitter(3, 1, 0));
        assert!((0.0..0.01).contains(&a));
        assert!(![jitter(4, 1, 0), jitter(3, 2, 0), jitter(3, 1, 1)].contains(&a));
    }

    #[test]
    fn the_average_forgets_with_its_time_constant() {
        let mut ewma = Scorer::new(&ScoreWeights::default(), Duration::from_secs(8));
        assert_eq!(ewma.smooth(MonotonicTime(0), 1.0), 1.0);
        let after_tau = ewma.smooth(MonotonicTime(8_000_000), 0.0);
        assert!((after_tau - (-1.0f64).exp()).abs() < 1e-9);
        assert_eq!(ewma.smooth(MonotonicTime(9_000_000), f64::NAN), after_tau);
        let mut raw = Scorer::new(&ScoreWeights::default(), Duration::ZERO);
        raw.smooth(MonotonicTime(0), 0.2);
        assert_eq!(raw.smooth(MonotonicTime(1), 0.9), 0.9);
    }
}
