//! The messages generated from `proto/hustings/v1`: the plain data that nodes exchange and store.

#![allow(clippy::all, clippy::unwrap_used, unreachable_pub)]

include!(concat!(env!("OUT_DIR"), "/hustings.v1.rs"));

/// The message of `peer.proto`. Its task stays encoded, for [`crate::task::LastTask`].
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Assignment {
    #[prost(bytes = "bytes", tag = "1")]
    pub task: bytes::Bytes,
    #[prost(uint64, tag = "2")]
    pub token: u64,
    #[prost(uint32, tag = "3")]
    pub attempt: u32,
    #[prost(uint64, tag = "4")]
    pub end_by_ms: u64,
}

/// Encodes and decodes any of them.
pub use prost::{Message, encode_length_delimiter, length_delimiter_len};
pub(crate) use prost::{decode_length_delimiter, encoding::encode_varint};

/// All of `proto/` as a `FileDescriptorSet`, for reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/hustings.v1.descriptors"));
