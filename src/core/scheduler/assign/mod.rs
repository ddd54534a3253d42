//! Assignment: which node gets a queued task.
//!
//! `placing.rs` takes the three steps: `candidates.rs` filters, `preference.rs` prefers, and `placement.rs` has the
//! policies. They read the order of the nodes from `pools.rs`, distances from `reach.rs`, and estimates from
//! `durations.rs`. `reservations.rs` keeps room for wide tasks, by what `nodes/forecast.rs` expects, and
//! `parents.rs` keeps that room from parents that resume.
//!
//! - *worker*: a node as the scheduler sees it. It is *eligible* if it answers and does not drain.
//! - *cost*: the slots and resources that a task takes. *Needs* are what the task requires beyond one slot.
//! - *offer*: the slots, labels, resources and functions of a node. A *pool* is a sorted set of nodes with one offer.
//! - *candidate*: an eligible node in reach whose offer meets the needs. The task *fits* if these are free now.
//! - *room*: the node's queue is below `limits.node_queue`.
//! - *window*: the work that a node holds in advance. The node has a *place* while its window is not full.
//! - *kind*: the tasks with one function and a similar size of arguments. They share one estimate of their duration.
//! - *reach*: the greatest distance over which a task may be assigned or stolen.
//! - *urgency*: 9 minus the priority.
//! - *step*: one event of the scheduler, with all work that follows from it.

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
