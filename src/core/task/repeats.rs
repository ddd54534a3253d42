//! Encodes and decodes the options of consecutive tasks only once. Calls of one function mostly differ in nothing but
//! their id and their arguments, and a `TaskSpec` has over fifty other fields. The bytes are the same as without this.

use super::TaskSpec;
use crate::Keep;
use crate::ids::TaskId;
use crate::proto::{
    Message, decode_length_delimiter, encode_length_delimiter, encode_varint, length_delimiter_len,
};
use bytes::Bytes;
use std::sync::Arc;

// The keys of the first fields of `TaskSpec` in `peer.proto`: their numbers, and their wire types.
const ID: u8 = key_of(1);
const NAME: u8 = key_of(2);
const HASH: u8 = key_of(3);
const CODEC: u8 = 4 << 3;
const PAYLOAD: u8 = key_of(5);
/// The key of the task in a `Submit` and in an `Assignment`.
pub(crate) const TASK: u8 = key_of(1);

/// The key of a length-delimited field whose number is below 16.
pub(crate) const fn key_of(number: u8) -> u8 {
    number << 3 | 2
}

/// Takes a length-delimited field off `bytes`, if they begin with it.
pub(crate) fn take_field<'a>(bytes: &mut &'a [u8], key: u8) -> Option<&'a [u8]> {
    let mut rest = bytes.strip_prefix(&[key])?;
    let length = decode_length_delimiter(&mut rest).ok()?;
    let (field, rest) = rest.split_at_checked(length)?;
    *bytes = rest;
    Some(field)
}

/// Appends a length-delimited field. Its length is filled in afterwards, since computing it first would visit all
/// fields of its message once more.
pub(crate) fn encode_field(key: u8, out: &mut Vec<u8>, content: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(&[key, 0]);
    let start = out.len();
    content(out);
    let (length, end) = (out.len() - start, out.len());
    let more = length_delimiter_len(length) - 1;
    if more > 0 {
        out.resize(end + more, 0);
        out.copy_within(start..end, start + more);
    }
    // There is room for it.
    let _ = encode_length_delimiter(length, &mut &mut out[start - 1..]);
}

fn encode_bytes(key: u8, bytes: &[u8], out: &mut Vec<u8>) {
    out.push(key);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// An encoded task, in the order of its bytes.
struct Parts<'a> {
    id: &'a [u8],
    head: &'a [u8],
    payload: &'a [u8],
    tail: &'a [u8],
}

impl<'a> Parts<'a> {
    fn of(mut task: &'a [u8]) -> Option<Self> {
        let id = take_field(&mut task, ID)?;
        let after_id = task;
        take_field(&mut task, NAME);
        take_field(&mut task, HASH);
        if let [CODEC, 0..0x80, rest @ ..] = task {
            task = rest;
        }
        let head = &after_id[..after_id.len() - task.len()];
        let payload = take_field(&mut task, PAYLOAD).unwrap_or_default();
        Some(Parts { id, head, payload, tail: task })
    }
}

/// Remembers the last task that was encoded or decoded, without its arguments.
#[derive(Default)]
pub struct LastTask {
    spec: Option<TaskSpec>,
    head: Vec<u8>,
    tail: Vec<u8>,
}

impl LastTask {
    /// `encoded` are the bytes of `spec`.
    pub(crate) fn remember(&mut self, spec: &TaskSpec, encoded: &[u8]) {
        // The next task has other values in these fields, and they may be large.
        let is_single = spec.blob.is_some()
            || spec.cache.as_ref().is_some_and(|call| call.digest != 0)
            || spec.given_id.is_some()
            || spec.parent.is_some()
            || !(spec.inputs.is_empty() && spec.shared.is_empty());
        if !is_single && let Some(Parts { head, tail, .. }) = Parts::of(encoded) {
            self.spec = Some(TaskSpec { payload: Bytes::new(), ..spec.clone() });
            head.clone_into(&mut self.head);
            tail.clone_into(&mut self.tail);
        }
    }

    /// Decodes a task that differs from the last one only in its id and its arguments.
    pub(crate) fn decode(&self, encoded: &[u8], keep: Keep<'_>) -> Option<TaskSpec> {
        let (last, parts) = (self.spec.as_ref()?, Parts::of(encoded)?);
        let id = TaskId::from_bytes(parts.id).filter(|id| id.0 != 0)?;
        (parts.head == self.head && parts.tail == self.tail).then(|| TaskSpec {
            id,
            payload: keep(parts.payload),
            ..last.clone()
        })
    }

    fn is_like(&mut self, spec: &TaskSpec) -> bool {
        let bundle = |spec: &TaskSpec| spec.bundle.as_ref().map(Arc::as_ptr);
        // Two bundles would be compared by their content.
        let Some(last) = self.spec.as_mut().filter(|last| bundle(last) == bundle(spec)) else {
            return false;
        };
        (last.id, last.payload) = (spec.id, spec.payload.clone());
        let is_like = last == spec;
        last.payload = Bytes::new();
        is_like
    }

    /// Appends `spec` with `payload` as its arguments, if it differs from the last task only in these and its id.
    fn encode_alike(&mut self, spec: &TaskSpec, payload: &[u8], out: &mut Vec<u8>) -> bool {
        if !self.is_like(spec) {
            return false;
        }
        encode_bytes(ID, &spec.id.to_bytes(), out);
        out.extend_from_slice(&self.head);
        if !payload.is_empty() {
            encode_bytes(PAYLOAD, payload, out);
        }
        out.extend_from_slice(&self.tail);
        true
    }

    pub(crate) fn encode(&mut self, spec: &TaskSpec, out: &mut Vec<u8>) {
        if !self.encode_alike(spec, &spec.payload, out) {
            self.encode_other(spec, &spec.to_proto(), out);
        }
    }

    /// Like [`LastTask::encode`], without the arguments, the contents of large inputs, and the key of a cached call.
    pub(super) fn encode_bare(&mut self, spec: &TaskSpec, out: &mut Vec<u8>) {
        let without_key = (spec.cache.as_ref())
            .map(|call| TaskSpec { cache: Some(call.without_key().into()), ..spec.clone() });
        let spec = without_key.as_ref().unwrap_or(spec);
        if !self.encode_alike(spec, &[], out) {
            let mut message = spec.to_proto();
            message.payload = Bytes::new();
            let values = message.inputs.iter_mut().filter_map(|input| input.value.as_mut());
            values.filter(|value| value.blob.is_some()).for_each(|it| it.body = Bytes::new());
            self.encode_other(spec, &message, out);
        }
    }

    fn encode_other(&mut self, spec: &TaskSpec, message: &impl Message, out: &mut Vec<u8>) {
        let start = out.len();
        message.encode_raw(out);
        self.remember(spec, &out[start..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::Convert;
    use crate::ids::{FencingToken, FunctionHash, NodeId, SessionId};
    use crate::proto as pb;
    use crate::rng::SeededRng;
    use crate::state::command::{Batch, Command};
    use crate::task::{Assignment, CachedCall, Codec, FunctionRef, Input};

    /// Runs of similar tasks. Between them a field changes: before the arguments, after them, or one that is single.
    fn tasks(seed: u64) -> Vec<Arc<TaskSpec>> {
        let mut rng = SeededRng::seeded(seed);
        let function = FunctionRef::new("app.f".into(), FunctionHash(1));
        let mut spec = TaskSpec::new(TaskId(1), SessionId(9), function);
        let next = |id| {
            match rng.below(24) {
                0 => Arc::make_mut(&mut spec.function).name = "f".repeat(rng.below(200)),
                1 => Arc::make_mut(&mut spec.function).hash = FunctionHash(rng.below(2) as u128),
                2 => spec.codec = [Codec::Json, Codec::Pickle, Codec::Safe][rng.below(3)],
                3 => spec.retries = rng.below(3) as u32,
                4 => spec.session = SessionId(1 + rng.below(2) as u128),
                5 => spec.in_order = !spec.in_order,
                6 => {
                    let (modules, files) =
                        (vec![rng.below(2) as u8].into(), "x".repeat(rng.below(2)));
                    spec.cache = Some(CachedCall { modules, files, ..Default::default() }.into());
                }
                7 => spec.cache = None,
                _ => {}
            }
            if let Some(call) = &mut spec.cache {
                (call.digest, call.code) = (id, 3);
            }
            let inputs = (rng.below(10) == 0).then(|| Input::of(TaskId(7))).into_iter().collect();
            let payload = vec![id as u8; [0, 1, 60, 127, 128, 20_000][rng.below(6)]].into();
            Arc::new(TaskSpec { id: TaskId(id), payload, inputs, ..spec.clone() })
        };
        (1..=200).map(next).collect()
    }

    #[test]
    fn an_entry_has_the_bytes_that_protobuf_gives_it_and_is_read_back() {
        for seed in 0..10 {
            let submit = |spec: Arc<TaskSpec>| {
                let to = spec.id.0.is_multiple_of(3).then_some(NodeId(5));
                Command::Submit { spec, to }
            };
            let batch = Batch { at_ms: 1, commands: tasks(seed).into_iter().map(submit).collect() };
            let commands = batch.commands.iter().map(|it| pb::Command { command: it.write() });
            let expected = pb::Batch { at_ms: 1, commands: commands.collect() }.encode_to_vec();
            assert!(batch.encode() == expected, "seed {seed}");
            assert!(Batch::decode(expected.into()).unwrap() == batch, "seed {seed}");
        }
    }

    #[test]
    fn an_assignment_is_read_back_whichever_ones_were_read_before() {
        for seed in 0..10 {
            let (mut sent, mut received, mut written, mut read) = Default::default();
            for spec in tasks(seed) {
                let (token, end_by_ms) = (FencingToken(spec.id.0 as u64), seed);
                let mut assignment = Assignment { spec, token, attempt: 2, end_by_ms };
                let message = assignment.to_proto(&mut sent);
                assert!(message.task == assignment.spec.to_proto().encode_to_vec());
                assert!(Assignment::from_proto(message, &mut received).unwrap() == assignment);
                let mut encoded = Vec::new();
                assignment.encode_bare(&mut written, &mut encoded);
                let bare = Arc::make_mut(&mut assignment.spec);
                bare.payload = Bytes::new();
                if let Some(call) = &mut bare.cache {
                    (call.digest, call.code) = (0, 0);
                }
                let message = pb::Assignment::decode(&encoded[..]).unwrap();
                assert_eq!(message, assignment.to_proto(&mut LastTask::default()));
                if token.0 % 5 > 0 {
                    assert_eq!(Assignment::from_proto(message, &mut read), Ok(assignment));
                }
            }
        }
    }
}
