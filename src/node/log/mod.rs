//! What a node tells about itself: its history of events, and the lines of its log.

pub mod filter;
pub mod history;
pub mod lines;
pub mod subscriber;
