//! Brings a node into a cluster. Founders create one (see [`crate::membership::founding`]), and later nodes join.
//! A node that restarts with its data keeps its voter's seat; without its data it gets another one.

pub mod admission;
pub mod envelope;
pub mod founding;
mod joining;
mod lifecycle;
pub mod relocation;
pub mod removal;
pub mod seating;
mod view;

pub use joining::{Entry, Joiner};
pub use lifecycle::Lifecycle;
pub use view::ClusterView;
