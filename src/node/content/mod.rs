//! The bytes of large values in memory: their hashes, shared regions, and assembly from pieces.

pub mod collector;
pub mod naming;
pub mod region;
