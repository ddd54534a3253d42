//! Whether and when a failed attempt is tried again.

use super::TaskSpec;
use crate::state::needs::check_word;
use serde::{Deserialize, Serialize};

/// Upper bound of the doubling backoff, unless the task sets one.
pub(super) const DEFAULT_MAX_BACKOFF_MS: u64 = 30_000;
/// Exception classes in each list of [`RetryRules`].
const MAX_RETRY_CLASSES: usize = 64;
/// The exception class of a timeout and its base classes. Retry rules may name any of them.
const TIMEOUT_CLASSES: [&str; 7] = [
    "hustings.errors.TaskTimeoutError",
    "hustings.errors.TaskError",
    "hustings.errors.HustingsError",
    "builtins.TimeoutError",
    "builtins.OSError",
    "builtins.Exception",
    "builtins.BaseException",
];
/// The exception class of arguments or a result that are too large, and its base classes.
pub const TOO_LARGE_CLASSES: [&str; 5] = [
    "hustings.errors.PayloadTooLargeError",
    "hustings.errors.HustingsError",
    "builtins.ValueError",
    "builtins.Exception",
    "builtins.BaseException",
];

impl TaskSpec {
    /// Decides about a retry. `classes` starts with the class of the exception; its base classes follow.
    pub fn retry_after(&self, classes: &[impl AsRef<str>]) -> Retry {
        let is_in = |names: &[String]| {
            names.iter().any(|name| classes.iter().any(|class| class.as_ref() == name))
        };
        match &self.retry_rules {
            Some(rules) if is_in(&rules.no_retry_on) => Retry::Never,
            Some(rules) if !rules.retry_on.is_empty() && !is_in(&rules.retry_on) => Retry::Never,
            _ => Retry::AfterBackoff,
        }
    }

    /// Decides about a retry after an attempt was killed at its timeout.
    pub(crate) fn retry_after_timeout(&self) -> Retry {
        self.retry_after(&TIMEOUT_CLASSES)
    }

    /// Backoff before the next attempt after `failures` failures. It doubles up to a bound.
    pub(crate) fn retry_backoff_ms(&self, failures: u32) -> u64 {
        let given = self.retry_rules.as_ref().map_or(0, |rules| rules.max_backoff_ms);
        let most = if given > 0 { given } else { self.backoff_ms.max(DEFAULT_MAX_BACKOFF_MS) };
        let doublings = failures.saturating_sub(1).min(32);
        self.backoff_ms.saturating_mul(1 << doublings).min(most)
    }
}

/// Which failures are retried, and the bound of the backoff.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetryRules {
    /// Names of exception classes, `module.Class`. Only these and their subclasses are retried; empty: all.
    pub retry_on: Vec<String>,
    /// Exception classes that are never retried, even if `retry_on` includes them.
    pub(crate) no_retry_on: Vec<String>,
    /// Upper bound of the doubling backoff; 0: the default.
    pub max_backoff_ms: u64,
}

pub(super) static NO_RULES: RetryRules =
    RetryRules { retry_on: Vec::new(), no_retry_on: Vec::new(), max_backoff_ms: 0 };

impl RetryRules {
    pub fn boxed(self) -> Option<Box<Self>> {
        (self != NO_RULES).then(|| Box::new(self))
    }

    pub fn check(&self) -> Result<(), String> {
        for (field, names) in [("retry_on", &self.retry_on), ("no_retry_on", &self.no_retry_on)] {
            if names.len() > MAX_RETRY_CLASSES {
                let most = format!("at most {MAX_RETRY_CLASSES}; name a class they derive from");
                return Err(format!("{field}: {} classes, {most}", names.len()));
            }
            names.iter().try_for_each(|name| check_word(field, name))?;
        }
        Ok(())
    }

    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        self.retry_on.iter().chain(&self.no_retry_on).map(|name| name.len() + 24).sum::<usize>()
            + 56
    }
}

/// The decision after a failed attempt, if the task has retries left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retry {
    #[default]
    AfterBackoff,
    /// Another attempt after this many milliseconds.
    In(u64),
    Never,
    /// The attempt did not fail: the task waits for an open entry of its journal.
    Suspended,
}
