//! The messages generated from `proto/hustings/v1`: the plain data that nodes exchange and store.

#![allow(clippy::all, clippy::unwrap_used, unreachable_pub)]

include!(concat!(env!("OUT_DIR"), "/hustings.v1.rs"));

/// Encodes and decodes any of them.
pub use prost::{Message, encode_length_delimiter, length_delimiter_len};

/// All of `proto/` as a `FileDescriptorSet`, for reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/hustings.v1.descriptors"));
