//! The bounds of a task, which are checked at its submission.

use super::shares::MAX_CONCURRENCY;
use super::{Bundle, Codec, RetryRules, TaskSpec};
use crate::config::Limits;
use crate::ids::TaskId;
use crate::proto as pb;
use crate::state::needs::check_word;

const MAX_RETRIES: u32 = 1_000_000;
/// Tasks that one task may wait for.
const MAX_INPUTS: usize = 10_000;
/// Longest duration that an option or a wait may have: 366 days.
pub const MAX_TIME_MS: u64 = 366 * 24 * 3600 * 1000;
/// The names of a function's parameters, together.
const MAX_PARAMETER_BYTES: usize = 16_384;
/// Shared buffers of one task.
const MAX_PARTS: usize = 16_384;
/// How far in the future the time in a task id may be: one day.
const MAX_AHEAD_MS: u64 = 24 * 3600 * 1000;

impl TaskSpec {
    /// Checks a submission against the general bounds and this node's limits.
    pub fn check(&self, limits: &Limits, allow_pickle: bool, now_ms: u64) -> Result<(), Invalid> {
        let invalid = |text: String| (pb::Refusal::Invalid, text);
        check_age(self.id, now_ms).map_err(|text| (pb::Refusal::InvalidId, text))?;
        check_word("function_name", &self.function.name).map_err(invalid)?;
        if self.function.parameters.len() > MAX_PARAMETER_BYTES {
            return Err(invalid(format!("parameters: at most {MAX_PARAMETER_BYTES} bytes")));
        }
        if self.codec == Codec::Pickle && !allow_pickle {
            return Err((pb::Refusal::Codec, PICKLE_REMEDY.to_owned()));
        }
        let blob = self.blobs().map(|blob| blob.size).max().unwrap_or(0);
        let inputs = self.inputs.iter().filter_map(|input| input.value.as_ref());
        let inline = inputs.map(|value| value.body.len()).fold(self.payload.len(), usize::max);
        let sizes = [
            (inline as u64, limits.payload_bytes, "limits.payload_bytes"),
            (blob, limits.blob_bytes, "limits.blob_bytes"),
        ];
        if let Some((size, limit, setting)) =
            sizes.into_iter().find(|(size, limit, _)| size > limit)
        {
            let text = format!("arguments are {size} bytes, the limit is {limit} ({setting})");
            return Err((pb::Refusal::PayloadTooLarge, text));
        }
        if let Some((name, ms)) = self.time_over(MAX_TIME_MS) {
            return Err(invalid(format!("{name}: {ms} exceeds {MAX_TIME_MS}, a year")));
        }
        self.retry_rules.as_deref().map_or(Ok(()), RetryRules::check).map_err(invalid)?;
        if self.inputs.len() > MAX_INPUTS {
            let most = format!("at most {MAX_INPUTS}; have some tasks gather the others first");
            return Err(invalid(format!("it waits for {} tasks, {most}", self.inputs.len())));
        }
        if self.bundle_data().len() > Bundle::MAX_DATA {
            return Err(invalid(format!("bundle_data: at most {} blobs", Bundle::MAX_DATA)));
        }
        if self.retries > MAX_RETRIES {
            let bounds = format!("out of bounds; it must lie in [0, {MAX_RETRIES}]");
            return Err(invalid(format!("retries: {} is {bounds}", self.retries)));
        }
        if self.concurrency.max(self.reduced_concurrency) > MAX_CONCURRENCY {
            return Err(invalid(format!(
                "concurrency: {} exceeds {MAX_CONCURRENCY}",
                self.group_size()
            )));
        }
        if self.shared.len() > MAX_PARTS {
            let text = format!("shared: {} parts, the limit is {MAX_PARTS}", self.shared.len());
            return Err(invalid(text));
        }
        if let Some(dedup_key) = &self.dedup_key {
            check_word("key", &dedup_key.key).map_err(invalid)?;
        }
        if let Some(client) = &self.client {
            check_word("client", client.name()).map_err(invalid)?;
        }
        self.limit.as_ref().map_or(Ok(()), |limit| limit.check()).map_err(invalid)?;
        self.needs.as_ref().map_or(Ok(()), |needs| needs.check()).map_err(invalid)
    }
}

/// Why a submission is refused before the leader sees it: the kind and a text.
pub type Invalid = (pb::Refusal, String);

/// Advice in the error message when pickle is refused.
pub const PICKLE_REMEDY: &str = "codec pickle is refused by this node: pickle is code; start the nodes with \
    allow_pickle=True (--allow-pickle) and connect with allow_pickle=True, \
    or send data as CODEC_SAFE or CODEC_JSON";

/// Refuses ids from the future: they would be remembered for too long, and they show that a clock is wrong.
fn check_age(id: TaskId, now_ms: u64) -> Result<(), String> {
    let ahead_ms = id.time_ms().unwrap_or(0).saturating_sub(now_ms);
    if ahead_ms <= MAX_AHEAD_MS {
        return Ok(());
    }
    Err(format!(
        "task_id: {id} says it was made {:.1} days from now, at most 1 is accepted; is the clock right?",
        ahead_ms as f64 / 86_400_000.0
    ))
}
