//! The decisions of a node, as pure functions of `(now, event)`: no clock, socket, thread, file, process or Python.
#![forbid(unsafe_code)]

#[macro_use]
mod convert;

pub mod batching;
pub mod client;
pub mod conditions;
pub mod config;
pub mod election;
pub mod engine;
pub mod error;
pub mod ids;
pub mod leadership;
pub mod load;
pub mod messages;
pub mod names;
mod outbox;
pub mod proto;
pub mod record;
pub mod registry;
pub mod rng;
pub mod round_trips;
pub mod scheduler;
pub(crate) mod shared_map;
mod sorted;
pub mod state;
pub mod task;
pub mod testing;
pub mod trace;
pub mod values;
mod work;
pub mod worker;

pub use convert::{Convert, Keep};
// A dependency only for one of its features; see the workspace's manifest.
use num_traits as _;

/// Microseconds since this process started, monotonic. Never compared between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MonotonicTime(pub u64);

impl MonotonicTime {
    pub fn after(self, d: std::time::Duration) -> MonotonicTime {
        MonotonicTime(self.0.saturating_add(d.as_micros() as u64))
    }

    /// The moment `d` earlier, but never before the start.
    pub fn before(self, d: std::time::Duration) -> MonotonicTime {
        MonotonicTime(self.0.saturating_sub(d.as_micros() as u64))
    }

    /// Time since `earlier`; zero if `earlier` is in the future.
    pub fn since(self, earlier: MonotonicTime) -> std::time::Duration {
        std::time::Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

#[cfg(test)]
mod random_order_tests;
