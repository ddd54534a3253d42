//! Uploads and downloads of simulated clients.

use crate::invariants::{Fact, ValueFact};
use crate::places::Place;
use crate::work::{argument, is_intact};
use crate::world::World;
use hustings_core::ids::{BlobRef, TaskId};
use hustings_core::values::Lease;
use hustings_core::values::uploads::{Denial, Purpose};
use hustings_node::net::value_transport::{Put, Transfer, TransferError};
use std::time::Duration;

/// Pause between two attempts to download.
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
    if !place.life.awake().await {
        return broken();
    }
    let answer = tokio::select! {
        biased;
        () = place.life.over() => return broken(),
        answer = request => answer,
    };
    world.clock.sleep(world.draw_latency()).await;
    answer
}

/// Uploads the argument `blob`. Returns false if the client must try again.
pub(super) async fn upload(world: &World, place: &Place, blob: BlobRef) -> bool {
    let cache_ms = if blob.size.is_multiple_of(CACHED) { CACHE_MS } else { 0 };
    let put = Put::Upload(Purpose::Argument, Lease { cache_ms, ..Lease::ONCE });
    let content = std::future::ready(Ok(Some(argument(blob.size))));
    let answer = call(world, place, place.values.put(blob, (put, true), content)).await;
    if let Err(TransferError::Denied(Denial::Full(_))) = answer {
        world.count_values(|figures| figures.refused += 1);
    }
    answer.is_ok()
}

/// Downloads the result of `task` from any voter, however long there is none.
pub(super) async fn download(world: &World, task: TaskId, blob: BlobRef) {
    loop {
        let voters = world.places().into_iter().filter(|place| place.consensus.is_some());
        for place in voters.filter(|place| !place.life.is_frozen()) {
            let fact = match call(world, &place, place.values.get(blob)).await {
                Ok(content) => ValueFact::Received { task, is_intact: is_intact(blob, &content) },
                Err(TransferError::Lost | TransferError::Unlisted) => ValueFact::Gone { task },
                Err(_) => continue,
            };
            world.count_values(|figures| figures.downloaded += 1);
            return world.note(Fact::Value(fact));
        }
        world.clock.sleep(RETRY).await;
    }
}
