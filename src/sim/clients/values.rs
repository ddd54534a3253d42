//! Uploads and downloads of simulated clients.

use super::serves;
use crate::invariants::{Fact, ValueFact};
use crate::places::Place;
use crate::work::is_intact;
use crate::world::World;
use bytes::Bytes;
use hustings_core::error::{Error, Result};
use hustings_core::ids::{BlobRef, TaskId};
use hustings_core::values::Lease;
use hustings_core::values::uploads::{Denial, Purpose};
use hustings_node::client::Upload;
use hustings_node::net::value_transport::{Put, Transfer, TransferError};
use std::time::Duration;

/// Pause between two attempts of a transfer.
const RETRY: Duration = Duration::from_millis(100);
/// One in this many arguments is also cached, as after `put`, and for this long.
const CACHED: u64 = 3;
const CACHE_MS: u64 = 20_000;

/// Lets `place` serve a request of a client.
async fn call<T>(
    world: &World,
    place: &Place,
    request: impl Future<Output = Transfer<T>>,
) -> Transfer<T> {
    let broken = || Err(TransferError::Unavailable("no answer".to_owned()));
    world.clock.sleep(world.draw_latency()).await;
    if !place.instance.awake().await {
        return broken();
    }
    let Some(answer) = place.instance.clone().run(request).await else { return broken() };
    world.clock.sleep(world.draw_latency()).await;
    answer
}

/// Uploads the values of a new task. A failed upload is left for later, when the cluster asks for the value.
pub(super) async fn upload_first(world: &World, values: &[Upload]) {
    for value in values {
        upload(world, value).await;
    }
}

/// Uploads the values of a task that was refused for lack of one, however long that takes.
pub(super) async fn upload_again(world: &World, values: &[Upload]) {
    for value in values {
        while !upload(world, value).await {
            world.clock.sleep(RETRY).await;
        }
    }
}

/// Uploads a value to the leader. Returns false if that fails.
async fn upload(world: &World, value: &Upload) -> bool {
    let Some(place) = &world.places().into_iter().find(serves) else { return false };
    let blob = value.blob;
    let cache_ms = if blob.size.is_multiple_of(CACHED) { CACHE_MS } else { 0 };
    let put = Put::Upload(Purpose::Argument, Lease { cache_ms, ..Lease::ONCE });
    let content = std::future::ready(Ok(Some(value.content.clone())));
    let answer = call(world, place, place.values.put(blob, (put, true), content)).await;
    if let Err(TransferError::Denied(Denial::Full(_))) = answer {
        world.count_values(|figures| figures.refused += 1);
    }
    answer.is_ok()
}

/// Downloads the result of `task` from any voter, however long there is none.
pub(super) async fn download(
    world: &World,
    task: TaskId,
    blob: BlobRef,
    was_read: bool,
) -> Result<Bytes> {
    let lost = || Err(Error::ValueLost { task: task.to_string() });
    loop {
        let voters = world.places().into_iter().filter(|place| place.consensus.is_some());
        for place in voters.filter(|place| !place.instance.is_frozen()) {
            let (fact, content) = match call(world, &place, place.values.get(blob)).await {
                Ok(content) => (
                    ValueFact::Received { task, is_intact: is_intact(blob, &content) },
                    Ok(content),
                ),
                Err(TransferError::Unlisted) if was_read => return lost(),
                Err(TransferError::Lost | TransferError::Unlisted) => {
                    (ValueFact::Gone { task }, lost())
                }
                Err(_) => continue,
            };
            world.count_values(|figures| figures.downloaded += 1);
            world.note(Fact::Value(fact));
            return content;
        }
        world.clock.sleep(RETRY).await;
    }
}
