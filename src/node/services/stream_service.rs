//! Serves the items of a generator task to its reader.

use crate::net::wire::task_id;
use crate::proto as pb;
use crate::runner::Pool;
use crate::runner::streams::{Pull, PullRefused, Pulled, Streams};
use hustings_core::config::Limits;
use hustings_core::ids::FencingToken;
use hustings_core::task::Codec;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;

/// Longest wait for an item in one call.
const MAX_WAIT: Duration = Duration::from_mins(1);

/// Returns the available items; waits for the first one if there is none.
pub(crate) async fn pull(
    streams: &Arc<Streams>,
    limits: &Limits,
    request: pb::PullRequest,
) -> Result<pb::PullResponse, Status> {
    let patience = Duration::from_millis(request.wait_ms.into()).min(MAX_WAIT);
    let pull = Pull {
        task: task_id(&request.task_id)?,
        token: FencingToken(request.token),
        reader: number("reader", &request.reader)?,
        next: request.next,
        chain: number("chain", &request.chain)?,
        items: request.max_items as usize,
        // The other half leaves room for the overhead of each item.
        bytes: u64::from(request.max_bytes).min(limits.message_bytes / 2) as usize,
    };
    let pulled = streams.pull(pull, patience).await;
    let Pulled { open, codec, items } = pulled.map_err(refused)?;
    let codec = codec.map_or(0, Codec::to_proto);
    Ok(pb::PullResponse { open, codec, items })
}

/// Lets the generator go on without a slot.
pub(crate) fn free_slot(streams: &Streams, pool: &Pool, request: &pb::PullRequest) {
    if let Some(process) = streams.process_of(FencingToken(request.token))
        && let Err(most) = pool.pause(process)
    {
        tracing::warn!(
            most,
            "a generator keeps its slot: too many tasks wait (limits.waiting_parents)"
        );
    }
}

fn number(field: &str, bytes: &[u8]) -> Result<u128, Status> {
    let bytes = bytes.try_into().map_err(|_| {
        Status::invalid_argument(format!("{field}: {} bytes; give 16", bytes.len()))
    })?;
    Ok(u128::from_le_bytes(bytes))
}

fn refused(why: PullRefused) -> Status {
    match why {
        PullRefused::OtherReader => Status::failed_precondition(why.to_string()),
        PullRefused::Gone { .. } => Status::out_of_range(why.to_string()),
    }
}
