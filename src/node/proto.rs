//! The services generated from `proto/hustings/v1`, with their messages.

#![allow(clippy::all, clippy::unwrap_used, unreachable_pub)]

pub use hustings_core::proto::*;

include!(concat!(env!("OUT_DIR"), "/hustings.v1.rs"));
