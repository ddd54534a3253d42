//! Lists and clears the results of cached calls, on the leader.

use crate::driver::{DriverHandle, Input, Request};
use crate::platform::background::aside;
use crate::proto as pb;
use crate::raft::{Replica, State};
use hustings_core::scheduler::LogClock;
use hustings_core::state::ClusterState;
use hustings_core::task::{digest, digest_bytes};
use std::time::Duration;
use tonic::Status;

/// Entries in one answer.
const PER_ANSWER: usize = 2_000;
/// Longest wait until the change is committed.
const WRITTEN: Duration = Duration::from_secs(5);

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
    let (cache, began_ms) = {
        let state = state.lock();
        (state.cache().clone(), state.clock_ms())
    };
    let count = aside(|| { cache }.of(&name, 0).count() as u64);
    if count > 0 {
        driver.tell(Input::Request(Request::ClearCache { name: name.clone() }));
        // Running tasks may store further results meanwhile.
        let is_cleared = |state: &State| {
            aside(|| state.cache().of(&name, 0).all(|(_, entry)| entry.stored_ms > began_ms))
        };
        if !state.wait(WRITTEN, is_cleared).await {
            return Err(Status::unavailable("no majority has stored the change yet"));
        }
    }
    Ok(count)
}
