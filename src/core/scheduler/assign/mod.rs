//! Assignment: which node gets a queued task.
//!
//! `placing.rs` takes the three steps: `candidates.rs` filters, `preference.rs` prefers, and `placement.rs` has the
//! policies. They read the order of the nodes from `pools.rs`, distances from `reach.rs`, and estimates from
//! `durations.rs`. `reservations.rs` keeps room for wide tasks, by what `nodes/forecast.rs` expects, and
//! `parents.rs` keeps that room from parents that resume.

mod candidates;
pub(super) mod durations;
mod parents;
mod placement;
mod placing;
mod pools;
mod preference;
mod reach;
mod reservations;
mod size_classes;

pub(super) use candidates::Candidates;
pub(super) use durations::{Durations, Kind, Speed, remaining_us};
pub(super) use parents::HeldParents;
pub(super) use pools::Pools;
pub(super) use preference::Preference;
pub(super) use reach::{Cell, Reach};
pub(super) use reservations::Reservations;
pub(super) use size_classes::SizeClass;
