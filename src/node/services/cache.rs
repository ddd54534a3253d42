//! Lists and clears the results of cached calls, and holds abandoned ones, on the leader.

use crate::driver::{DriverHandle, Request};
use crate::platform::background::aside;
use crate::proto as pb;
use crate::raft::{Replica, State};
use hustings_core::scheduler::LogClock;
use hustings_core::state::ClusterState;
use hustings_core::state::active::ActiveTask;
use hustings_core::state::cache::{CacheEntry, CacheTable};
use hustings_core::state::command::Command;
use hustings_core::task::{digest, digest_bytes};
use std::collections::BTreeMap;
use tonic::Status;

/// Entries in one answer.
const PER_ANSWER: usize = 2_000;
/// Bytes of the records in one answer.
const READS_BYTES: usize = 1 << 20;
/// Entries that one command removes, or tasks that it holds.
const PER_COMMAND: usize = 4_096;

pub fn list(
    cache: &CacheTable,
    clock: &LogClock,
    request: &pb::ListCacheRequest,
) -> Result<pb::ListCacheResponse, Status> {
    let after = digest("after", &request.after).map_err(Status::invalid_argument)?;
    let entries = cache.of(&request.function_name, after).filter(|(key, _)| *key != after);
    let row = |(key, entry): (u128, &CacheEntry)| pb::CacheEntry {
        key: digest_bytes(key),
        function_name: entry.function.to_string(),
        size: entry.size(),
        stored_ms: clock.on_the_wall(entry.stored_ms),
        used_ms: clock.on_the_wall(entry.used_ms),
        reads: match &entry.value.reads {
            Some(reads) if request.stored_since_ms > 0 => reads.encoded.clone(),
            _ => Default::default(),
        },
    };
    let entries = aside(|| {
        if request.stored_since_ms == 0 {
            return entries.take(PER_ANSWER).map(row).collect();
        }
        let is_later = |it: &CacheEntry| clock.on_the_wall(it.stored_ms) >= request.stored_since_ms;
        let (mut later, mut bytes) = (Vec::from_iter(entries.filter(|(_, it)| is_later(it))), 0);
        later.sort_unstable_by_key(|(_, entry)| entry.stored_ms);
        let fits = |row: &pb::CacheEntry| {
            bytes += row.reads.len();
            bytes <= READS_BYTES
        };
        later.into_iter().take(PER_ANSWER).map(row).take_while(fits).collect()
    });
    Ok(pb::ListCacheResponse { entries })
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
    let keys: Vec<u128> = aside(|| { cache }.of(&name, 0).map(|(key, _)| key).collect());
    for slice in keys.chunks(PER_COMMAND) {
        let command = Command::EvictCached(slice.to_vec());
        // Running tasks may store results again meanwhile.
        let is_cleared = |state: &State| {
            let mut left = slice.iter().filter_map(|key| state.cache().get(*key));
            left.all(|entry| entry.stored_ms > began_ms)
        };
        super::commit(state, driver, Request::Propose(command.into()), is_cleared).await?;
    }
    Ok(keys.len() as u64)
}

/// Returns the unfinished calls of each function, once the change is committed.
pub(super) async fn hold(
    state: &Replica,
    driver: &DriverHandle,
    request: &pb::HoldCallsRequest,
) -> Result<Vec<pb::UnfinishedCalls>, Status> {
    let pb::HoldCallsRequest { ref function_name, accepted, with_assigned, continues } = *request;
    let is_chosen = |live: &ActiveTask| match continues {
        true => live.is_held && ["", &live.spec.function.name].contains(&function_name.as_str()),
        false => {
            live.spec.function.name == *function_name && (with_assigned || live.holder.is_none())
        }
    };
    let copy = || ClusterState::clone(&state.lock());
    let tasks = aside(|| {
        let state = copy();
        let chosen = state.live().values().filter(|live| is_chosen(live));
        let tasks = Vec::from_iter(chosen.map(|live| live.spec.id));
        if continues { tasks } else { state.holdable(&tasks, accepted) }
    });
    for slice in tasks.chunks(PER_COMMAND) {
        let command = match continues {
            true => Command::EndHold { tasks: slice.to_vec() },
            false => Command::Hold { tasks: slice.to_vec(), accepted },
        };
        let is_done = |state: &State| match continues {
            true => slice.iter().filter_map(|task| state.live().get(task)).all(|it| !it.is_held),
            false => state.holdable(slice, accepted).is_empty(),
        };
        super::commit(state, driver, Request::Propose(command.into()), is_done).await?;
    }
    Ok(aside(|| count_unfinished(&copy())))
}

fn count_unfinished(state: &ClusterState) -> Vec<pb::UnfinishedCalls> {
    let mut counts = BTreeMap::<&str, (u64, u64)>::new();
    for live in state.live().values().filter(|live| !state.has_joined_equal(live)) {
        let (calls, held) = counts.entry(&live.spec.function.name).or_default();
        *calls += 1;
        *held += u64::from(live.is_held);
    }
    let row = |(name, (calls, held)): (&str, _)| pb::UnfinishedCalls {
        function_name: name.to_owned(),
        calls,
        held,
    };
    counts.into_iter().map(row).collect()
}
