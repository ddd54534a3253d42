//! The configuration of a node. Python, TOML files and environment variables set each setting by its name.

mod choices;
mod declaration;
mod distances;
mod settings;

use crate::error::{Error, Result, within};
use std::time::Duration;

pub(crate) use choices::OutOfReach;
pub use choices::{CHOICES, Placement};
pub use declaration::{Kind, Setting};
pub(crate) use distances::Distances;
pub use settings::{Config, ElectionConfig, Limits, SETTINGS, ScoreWeights, StealPolicy};

impl ElectionConfig {
    /// How long a leader without a quorum still dispatches tasks. The paper has no such setting, so in plain Raft it
    /// grows with the timeouts.
    pub fn dispatch_lease(&self) -> Duration {
        if self.plain { self.lease.max(self.suspicion_max) } else { self.lease }
    }
}

impl Limits {
    /// True if the user has chosen `outcome_ttl`. Then it holds for each outcome that has reached its client.
    pub fn expires_by_time(&self) -> bool {
        self.fixed_ttl || self.outcome_ttl != Limits::default().outcome_ttl
    }
}

impl Config {
    /// The names of the profiles.
    pub(crate) const PROFILES: &'static [&'static str] =
        &["lan", "lan_fast", "wan", "ci", "raft", "classic"];

    /// Returns a profile: `lan` (default), `lan_fast`, `wan`, `ci` (busy shared machines), `raft` (Raft as in its
    /// paper) or `classic` (leadership follows the highest score).
    pub fn profile(name: &str) -> Result<Self> {
        let mut config = Config::default();
        let ms = Duration::from_millis;
        match name {
            "lan" => {}
            "lan_fast" => config.election.suspicion_min = ms(80),
            "wan" => {
                config.election.heartbeat = ms(70);
                config.election.suspicion_min = ms(350);
                config.election.suspicion_max = ms(3_000);
                config.election.rank_delay = ms(90);
                config.election.poll_patience = ms(450);
                config.election.lease = ms(2_000);
                config.election.leadership_lease = ms(3_000);
            }
            "ci" => {
                config.election.heartbeat = ms(40);
                config.election.suspicion_min = ms(400);
                config.election.suspicion_max = ms(3_000);
                config.election.rank_delay = ms(25);
                config.election.poll_patience = ms(125);
                config.election.lease = ms(2_000);
                config.election.leadership_lease = ms(3_000);
            }
            "raft" => {
                config.election.plain = true;
                config.election.heartbeat = ms(50);
                config.election.suspicion_min = ms(150);
                config.election.suspicion_max = ms(300);
                config.election.lease = ms(300);
            }
            "classic" => {
                (config.score.classic, config.score.jitter) = (true, 1.0);
                config.election.score_tau = Duration::ZERO;
                // The voter with the highest score leads. This is checked every 3 s.
                config.election.handover_margin = 0.0;
                config.election.handover_floor = f64::INFINITY;
                config.election.handover_dwell = Duration::ZERO;
                config.election.handover_cooldown = Duration::from_secs(3);
                config.election.handover_doublings = 0;
                config.placement = Placement::Random;
                config.steal.cooldown = Duration::from_secs(5);
                config.steal.cpu_floor = 0.70;
                config.steal.batch = 1;
                config.steal.profit = 0.0;
                config.steal.random_victim = true;
                config.speculate = false;
            }
            other => {
                return Err(Error::config(
                    "profile",
                    format!(
                        "{other:?} is not a profile; choose one of {}",
                        Config::PROFILES.join(", ")
                    ),
                ));
            }
        }
        Ok(config)
    }

    /// Sets a numeric setting.
    pub fn set(&mut self, name: &str, value: f64) -> Result<()> {
        let Some(setting) = SETTINGS.iter().find(|k| k.name == name) else {
            let known = SETTINGS.iter().map(|k| k.name).chain(CHOICES.iter().map(|c| c.name));
            return Err(Error::config(
                name,
                format!("unknown setting{}", did_you_mean(name, known)),
            ));
        };
        (setting.set)(self, within(name, value, setting.min..=setting.max)?);
        Ok(())
    }

    /// Sets a setting from text, for example from an environment variable.
    pub fn set_text(&mut self, name: &str, text: &str) -> Result<()> {
        if let Some(choice) = CHOICES.iter().find(|choice| choice.name == name) {
            return (choice.set)(self, text);
        }
        let value = match text {
            "true" => 1.0,
            "false" => 0.0,
            number => number
                .parse::<f64>()
                .map_err(|_| Error::config(name, format!("{text:?} is not a number")))?,
        };
        self.set(name, value)
    }

    /// Checks conditions between several settings.
    pub fn validate(&self) -> Result<()> {
        let e = &self.election;
        let less = |a: &str, x: Duration, b: &str, y: Duration| {
            if x < y {
                return Ok(());
            }
            Err(Error::config(
                format!("election.{a}_s"),
                format!(
                    "{} must be less than election.{b}_s = {}",
                    x.as_secs_f64(),
                    y.as_secs_f64()
                ),
            ))
        };
        if e.plain {
            less("heartbeat", e.heartbeat, "suspicion_min", e.suspicion_min)?;
        } else if e.heartbeat * 2 >= e.suspicion_min {
            let (heartbeat, least) = (e.heartbeat.as_secs_f64(), e.suspicion_min.as_secs_f64());
            let problem =
                format!("{heartbeat} must be less than half of election.suspicion_min_s = {least}");
            return Err(Error::config("election.heartbeat_s", problem));
        }
        if e.suspicion_min > e.suspicion_max {
            return less("suspicion_min", e.suspicion_min, "suspicion_max", e.suspicion_max);
        }
        if !e.plain {
            less("suspicion_min", e.suspicion_min, "lease", e.lease)?;
        }
        if !self.score.classic && self.score.cpu + self.score.memory + self.score.uptime <= 0.0 {
            return Err(Error::config(
                "score",
                "cpu, memory and uptime are all 0; at least one must be positive",
            ));
        }
        if !self.score.classic && self.score.jitter > 1.0 {
            let problem = format!("{} is above 1, as only the classic score is", self.score.jitter);
            return Err(Error::config("score.jitter", problem));
        }
        let l = &self.limits;
        if l.payload_bytes * 2 > l.message_bytes {
            return Err(Error::config(
                "limits.message_bytes",
                format!("{} must be at least twice limits.payload_bytes", l.message_bytes),
            ));
        }
        Ok(())
    }
}

/// Returns `"; did you mean 'x'?"` with the most similar name in `known`, or an empty string.
pub fn did_you_mean<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> String {
    let nearest = known.map(|name| (distance_of(word, name), name)).min();
    match nearest {
        Some((distance, name)) if distance <= 2.max(word.chars().count() / 3) => {
            format!("; did you mean {name:?}?")
        }
        _ => String::new(),
    }
}

/// People often omit the module of a function or the section of a setting. That counts as one mistake.
fn distance_of(word: &str, name: &str) -> usize {
    let whole = strsim::levenshtein(word, name);
    match name.rsplit_once('.') {
        Some((_, last)) => whole.min(1 + strsim::levenshtein(word, last)),
        None => whole,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_lies_within_its_bounds_and_round_trips() {
        let mut config = Config::default();
        for setting in SETTINGS {
            let value = (setting.get)(&config);
            config.set(setting.name, value).unwrap();
            assert_eq!((setting.get)(&config), value, "{}", setting.name);
        }
        assert_eq!(config, Config::default());
    }

    #[test]
    fn every_profile_is_valid() {
        for name in Config::PROFILES {
            Config::profile(name).unwrap().validate().unwrap();
        }
    }

    #[test]
    fn a_misspelt_setting_is_refused_with_the_nearest_name() {
        let error = Config::default().set("election.hartbeat_s", 0.1).unwrap_err().to_string();
        assert!(error.contains("did you mean \"election.heartbeat_s\""), "{error}");
    }

    #[test]
    fn a_name_is_found_without_what_stands_before_it() {
        let known = || ["app.count_words", "app.sum", "other.count"].into_iter();
        assert_eq!(did_you_mean("count_words", known()), "; did you mean \"app.count_words\"?");
        assert_eq!(did_you_mean("count_word", known()), "; did you mean \"app.count_words\"?");
        assert_eq!(did_you_mean("app.count_wrds", known()), "; did you mean \"app.count_words\"?");
        assert_eq!(did_you_mean("something_else", known()), "");
    }

    #[test]
    fn contradictions_name_both_sides() {
        let mut config = Config::default();
        config.set("election.heartbeat_s", 0.1).unwrap();
        let error = config.validate().unwrap_err().to_string();
        assert!(error.contains("heartbeat_s") && error.contains("suspicion_min_s"), "{error}");
        for bad in [f64::NAN, -1.0, f64::INFINITY] {
            assert!(Config::default().set("election.heartbeat_s", bad).is_err());
        }
    }
}
