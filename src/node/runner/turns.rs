//! Limits how many runners start at once in this process. Starting an interpreter takes a core for a tenth of a second.
//! If all nodes of a process started theirs together, heartbeats would be late and leaders would be suspected.

use crate::platform::lock;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

/// Longest wait for a permit, so that a start that hangs does not block all others.
const PATIENCE: Duration = Duration::from_secs(1);

static STARTING: Mutex<usize> = Mutex::new(0);
static CHANGED: Condvar = Condvar::new();

/// A permit to start one runner; held until the runner is ready.
pub(super) struct Turn(());

impl Turn {
    /// A permit for a runner without a process, which needs no core.
    #[cfg(test)]
    pub(super) fn at_once() -> Turn {
        *lock(&STARTING) += 1;
        Turn(())
    }

    /// Blocks while as many runners are starting in this process as it has cores.
    pub(super) fn take() -> Turn {
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
        let waited =
            CHANGED.wait_timeout_while(lock(&STARTING), PATIENCE, |starting| *starting >= cores);
        let (mut starting, _) = waited.unwrap_or_else(PoisonError::into_inner);
        *starting += 1;
        Turn(())
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        *lock(&STARTING) -= 1;
        CHANGED.notify_one();
    }
}
