//! An encoded value: arguments or a result.

use crate::convert::Convert;
use crate::ids::BlobRef;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Codec {
    #[default]
    Json,
    /// Pickle protocol 5. It can run code, so both sides must allow it.
    Pickle,
    /// msgpack with extension types that preserve Python's types. Data only.
    Safe,
}

choice! { Codec = pb::Codec { Json, Pickle, Safe } }

impl Codec {
    pub fn from_proto(number: i32) -> Result<Self, String> {
        let choices = "use CODEC_JSON, CODEC_SAFE or CODEC_PICKLE";
        Codec::read(number, None).map_err(|_| format!("codec: {number} is unknown; {choices}"))
    }

    pub fn to_proto(self) -> i32 {
        self.write()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Payload {
    pub codec: Codec,
    pub body: Bytes,
    /// Reference to the bytes if they are too large for the log. `body` is then empty, except for a result on its way
    /// from its runner to the voters.
    pub blob: Option<BlobRef>,
    pub marks: Marks,
}

/// Reasons to doubt a result. Its reader is warned, and it is not cached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marks(pub u8);

impl Marks {
    pub const NONE: Marks = Marks(0);
    /// The task caught its own timeout.
    pub const TIMED_OUT: Marks = Marks(1);
    /// The runner had other modules than those in the key of the cached call.
    pub const OTHER_CODE: Marks = Marks(2);
    /// A step of a task got the result that was stored at its position, for other arguments.
    pub const BY_POSITION: Marks = Marks(4);
    /// A step of a workflow changed one of its arguments, which a replay does not do.
    pub const CHANGED_ARGUMENT: Marks = Marks(8);

    pub fn has(self, mark: Marks) -> bool {
        self.0 & mark.0 != 0
    }
}

record! { Payload = pb::Payload { codec, body, blob, marks } }
convert!(Marks = u32, |it| it.0.into(), |it, _| Ok(Marks(it as u8)));

impl Payload {
    pub fn inline(codec: Codec, body: Bytes) -> Self {
        Payload { codec, body, blob: None, marks: Marks::NONE }
    }

    pub fn large(codec: Codec, body: Bytes, blob: BlobRef) -> Self {
        Payload { codec, body, blob: Some(blob), marks: Marks::NONE }
    }
}
