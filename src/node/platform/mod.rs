//! The machine and the process that a node runs in. All that differs between operating systems is in this module.
//!
//! Linux has its own implementation of several parts. macOS uses portable ones, and Windows those that need no Unix.
//! [`System`] chooses between them at run time, so that all can be tested under Linux.

pub mod allocator;
pub(crate) mod async_runtime;
mod async_tasks;
pub(crate) mod background;
pub(crate) mod boot_time;
pub mod file_events;
pub(crate) mod files;
pub(crate) mod forks;
pub(crate) mod freeze;
pub(crate) mod limits;
pub mod measurements;
pub mod own_process;
pub mod process_tree;
pub mod random;
pub(crate) mod refusals;
pub mod runners;
pub mod shared_memory;
pub(crate) mod socket_owners;
pub mod sockets;
pub mod stacks;
mod system;
pub mod time_zones;
pub mod users;
pub(crate) mod watch;

pub use async_tasks::{spawn, spawn_on};
pub use system::System;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Number of threads for a node, and for the clients of a process. With few cores, a second one only adds wake-ups.
pub fn runtime_threads() -> usize {
    const MAX_THREADS: usize = 2;
    std::thread::available_parallelism().map_or(1, |cores| cores.get() / 2).clamp(1, MAX_THREADS)
}

/// Locks a mutex even after a panic. Every change is a single step, so the value is valid.
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
