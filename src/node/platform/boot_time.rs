//! A clock that also runs while the machine is suspended. That of the standard library stops then, except on Windows.

use std::time::Duration;

/// The time since some moment in the past.
#[cfg(unix)]
pub(crate) fn now() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    #[cfg(target_os = "linux")]
    let clock = ClockId::Boottime;
    // On macOS this one includes sleep; the standard library reads another.
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::Monotonic;
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}

/// The time since some moment in the past.
#[cfg(windows)]
#[allow(clippy::disallowed_methods, reason = "the clock of this system")]
pub(crate) fn now() -> Duration {
    use std::time::Instant;
    static START: std::sync::LazyLock<Instant> = std::sync::LazyLock::new(Instant::now);
    START.elapsed()
}

/// At least how long the machine was suspended since the first call.
#[allow(clippy::disallowed_methods, reason = "it compares the clocks of this system")]
pub(crate) fn suspended() -> Duration {
    use std::time::Instant;
    static FIRST: std::sync::LazyLock<(Instant, Duration)> =
        std::sync::LazyLock::new(|| (Instant::now(), now()));
    // In this order of the readings, a pause between two of them is not taken for a suspend.
    let (awake_since, first) = *FIRST;
    now().saturating_sub(first).saturating_sub(awake_since.elapsed())
}
