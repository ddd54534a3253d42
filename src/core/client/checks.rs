//! The checks of a submission that do not need the cluster.

use super::hash_of;
use crate::error::{Error, Result};
use crate::ids::TaskId;
use crate::proto::TaskSpec;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// Maximum size of arguments or a function: the upper bound of `limits.payload_bytes` and `limits.function_bytes`.
pub const MAX_BODY: usize = 2 << 20;
/// Maximum length of a function's name in bytes.
const MAX_NAME: usize = 1_024;
/// Maximum length of a key in bytes.
pub const MAX_KEY: usize = 256;

pub(super) fn check_task(id: TaskId, task: &TaskSpec) -> Result<()> {
    check_name(&task.function_name)?;
    if let Some(priority) = task.priority.filter(|priority| *priority > 9) {
        return Err(Error::config("priority", format!("{priority} is outside 0 to 9")));
    }
    if task.key.len() > MAX_KEY {
        let problem = format!("{} bytes; give 1 to {MAX_KEY}", task.key.len());
        return Err(Error::config("key", problem));
    }
    if id == TaskId(0) {
        return Err(Error::InvalidTaskId { problem: "0 is not an id".into() });
    }
    check_payload(task, MAX_BODY)
}

pub(super) fn check_payload(task: &TaskSpec, limit: usize) -> Result<()> {
    let size = task.payload.len();
    if size > limit {
        let (what, setting) =
            (format!("arguments of {:?}", task.function_name), "limits.payload_bytes");
        return Err(Error::PayloadTooLarge { what, size, limit, setting });
    }
    Ok(())
}

/// Checks the length of a function's name.
pub fn check_name(name: &str) -> Result<()> {
    if name.is_empty() || name.len() > MAX_NAME {
        return Err(Error::config(
            "name",
            format!("a function's name has 1 to {MAX_NAME} bytes, this one has {}", name.len()),
        ));
    }
    Ok(())
}

/// A hash of function and arguments, which distinguishes submissions with the same id.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Digest(u128);

impl Digest {
    pub(super) fn of(task: &TaskSpec) -> Self {
        let digests = [&task.stable_digest, &task.value_digest, &task.call_digest];
        let Some(call) = digests.into_iter().find(|digest| !digest.is_empty()) else {
            return Digest(payload_digest(task));
        };
        Digest(xxh3_128_with_seed(call, xxh3_64(task.function_name.as_bytes())))
    }

    pub(super) fn matches(self, task: &TaskSpec) -> bool {
        // A task with a generated id has no digest of the call, only one of its arguments.
        self == Digest::of(task) || self.0 == payload_digest(task)
    }
}

fn payload_digest(task: &TaskSpec) -> u128 {
    let function = match hash_of(task) {
        Some(hash) => (hash.0 >> 64) as u64 ^ hash.0 as u64,
        None => xxh3_64(task.function_name.as_bytes()),
    };
    let content = task.blob.as_ref().map_or(&task.payload, |blob| &blob.id);
    let whole = xxh3_128_with_seed(content, function.wrapping_add(task.codec as u64));
    let parts = task.shared.iter().filter_map(|part| part.blob.as_ref());
    parts.fold(whole, |all, part| xxh3_128_with_seed(&part.id, all as u64 ^ (all >> 64) as u64))
}
