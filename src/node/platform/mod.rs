//! The process that a node runs in: memory, threads, locks, random numbers and time zones.

pub(crate) mod allocator;
pub(crate) mod async_runtime;
pub(crate) mod background;
pub(crate) mod freeze;
pub mod random;
pub mod time_zones;
pub(crate) mod watch;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex even after a panic. Every change is a single step, so the value is valid.
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
