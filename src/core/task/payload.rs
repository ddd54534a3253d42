//! An encoded value: arguments or a result.

use crate::convert::Convert;
use crate::ids::BlobRef;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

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
    /// Only the results of cached calls have it.
    pub reads: Option<Arc<Reads>>,
}

/// The files and variables that a result was computed from; see `_serialization/caching/record.py`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reads {
    pub encoded: Bytes,
}

record! { Reads = pb::Reads { encoded } }

impl Reads {
    /// `None` for an empty record.
    pub fn copy_of(encoded: &[u8]) -> Option<Arc<Self>> {
        (!encoded.is_empty()).then(|| Arc::new(Reads { encoded: Bytes::copy_from_slice(encoded) }))
    }
}

/// Facts about a result. All but [`Marks::FITTED`] are reasons to doubt it: its reader is warned, and it is not cached.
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

    /// The result of a workflow's child fitted the return annotation of its function.
    pub const FITTED: Marks = Marks(16);

    pub fn has_doubts(self) -> bool {
        self.0 & !Marks::FITTED.0 != 0
    }

    pub fn has(self, mark: Marks) -> bool {
        self.0 & mark.0 != 0
    }
}

record! { Payload = pb::Payload { codec, body, blob, marks, reads } }
convert!(Marks = u32, |it| it.0.into(), |it, _| Ok(Marks(it as u8)));

impl Payload {
    pub fn inline(codec: Codec, body: Bytes) -> Self {
        Payload { codec, body, blob: None, marks: Marks::NONE, reads: None }
    }

    pub fn large(codec: Codec, body: Bytes, blob: BlobRef) -> Self {
        Payload { codec, body, blob: Some(blob), marks: Marks::NONE, reads: None }
    }

    /// Bytes in the log.
    pub fn size(&self) -> usize {
        self.body.len() + self.reads.as_ref().map_or(0, |reads| reads.encoded.len())
    }

    /// A result as the argument of another task.
    pub(crate) fn as_input(&self) -> Self {
        Payload { body: self.body.clone(), reads: None, ..*self }
    }
}
