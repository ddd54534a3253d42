//! An encoded value: arguments or a result.

use crate::ids::BlobRef;
use crate::proto as pb;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Codec {
    Json,
    /// Pickle protocol 5. It can run code, so both sides must allow it.
    Pickle,
    /// msgpack with extension types that preserve Python's types. Data only.
    Safe,
}

impl Codec {
    pub fn from_proto(number: i32) -> Result<Self, String> {
        match pb::Codec::try_from(number) {
            Ok(pb::Codec::Json) => Ok(Codec::Json),
            Ok(pb::Codec::Pickle) => Ok(Codec::Pickle),
            Ok(pb::Codec::Safe) => Ok(Codec::Safe),
            Ok(pb::Codec::Unspecified) | Err(_) => {
                let choices = "use CODEC_JSON, CODEC_SAFE or CODEC_PICKLE";
                Err(format!("codec: {number} is unknown; {choices}"))
            }
        }
    }

    pub fn to_proto(self) -> i32 {
        let codec = match self {
            Codec::Json => pb::Codec::Json,
            Codec::Pickle => pb::Codec::Pickle,
            Codec::Safe => pb::Codec::Safe,
        };
        codec as i32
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

impl Payload {
    pub fn inline(codec: Codec, body: Bytes) -> Self {
        Payload { codec, body, blob: None, marks: Marks::NONE }
    }

    pub fn large(codec: Codec, body: Bytes, blob: BlobRef) -> Self {
        Payload { codec, body, blob: Some(blob), marks: Marks::NONE }
    }

    pub fn from_proto(payload: pb::Payload) -> Result<Self, String> {
        let blob = payload.blob.as_ref().map(BlobRef::from_proto).transpose()?;
        let (codec, marks) = (Codec::from_proto(payload.codec)?, Marks(payload.marks as u8));
        Ok(Payload { codec, body: payload.body, blob, marks })
    }

    /// The bytes are shared, not copied.
    pub fn to_proto(&self) -> pb::Payload {
        let (codec, body) = (self.codec.to_proto(), self.body.clone());
        pb::Payload {
            codec,
            body,
            blob: self.blob.map(BlobRef::to_proto),
            marks: self.marks.0.into(),
        }
    }
}
