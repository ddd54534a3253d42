//! Brings a node into a cluster. Founders create one (see [`crate::membership::founding`]), and later nodes join.
//! A node that restarts with its data keeps its voter's seat; without its data it gets another one.

pub mod admission;
mod contacts;
pub(crate) mod envelope;
pub mod founding;
mod handles;
mod joining;
mod lifecycle;
pub(crate) mod relocation;
pub(crate) mod removal;
pub(crate) mod renewal;
pub(crate) mod seats;
mod view;

pub(crate) use handles::Handles;
pub use joining::Entry;
pub(crate) use joining::Joiner;
pub(crate) use lifecycle::{Lifecycle, Reason, Restart};
pub(crate) use view::ClusterView;
