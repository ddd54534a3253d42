//! Lists and clears the results of cached calls, on the leader.

use crate::driver::{DriverHandle, Request};
use crate::platform::background::aside;
use crate::proto as pb;
use crate::raft::{Replica, State};
use hustings_core::feature::Feature;
use hustings_core::scheduler::LogClock;
use hustings_core::state::ClusterState;
use hustings_core::state::command::Command;
use hustings_core::task::{digest, digest_bytes};
use tonic::Status;

/// Entries in one answer.
const PER_ANSWER: usize = 2_000;
/// Entries that one command removes.
const PER_COMMAND: usize = 4_096;

pub fn list(
    state: &ClusterState,
    clock: &LogClock,
    request: &pb::ListCacheRequest,
) -> Result<pb::ListCacheResponse, Status> {
    let after = digest("after", &request.after).map_err(Status::invalid_argument)?;
    let entries = state.cache().of(&request.function_name, after).filter(|(key, _)| *key != after);
    let entries = entries.take(PER_ANSWER).map(|(key, entry)| pb::CacheEntry {
        key: digest_bytes(key),
        function_name: entry.function.to_string(),
        size: entry.size(),
        stored_ms: clock.on_the_wall(entry.stored_ms),
        used_ms: clock.on_the_wall(entry.used_ms),
    });
    Ok(pb::ListCacheResponse { entries: aside(|| entries.collect()) })
}

/// Returns the number of removed entries, once that is committed.
pub(super) async fn clear(
    state: &Replica,
    driver: &DriverHandle,
    name: String,
) -> Result<u64, Status> {
    let (cache, began_ms, has_slices) = {
        let state = state.lock();
        (state.cache().clone(), state.clock_ms(), state.supports(Feature::CacheSlices))
    };
    let keys: Vec<u128> = aside(|| { cache }.of(&name, 0).map(|(key, _)| key).collect());
    for slice in keys.chunks(if has_slices { PER_COMMAND } else { usize::MAX }) {
        let command = match has_slices {
            true => Command::EvictCached(slice.to_vec()),
            false => Command::ClearCache { name: name.clone() },
        };
        // Running tasks may store results again meanwhile.
        let is_cleared = |state: &State| {
            let mut left = slice.iter().filter_map(|key| state.cache().get(*key));
            left.all(|entry| entry.stored_ms > began_ms)
        };
        super::commit(state, driver, Request::Propose(command.into()), is_cleared).await?;
    }
    Ok(keys.len() as u64)
}
