//! Ends an attempt on request, so that its task starts again without cost. On the leader.

use crate::driver::{DriverHandle, Request};
use crate::net::wire;
use crate::proto as pb;
use crate::raft::{Replica, State};
use hustings_core::state::history::StepKind;
use tonic::Status;

/// Returns once the end of the attempt is committed.
pub(super) async fn requeue(
    state: &Replica,
    driver: &DriverHandle,
    request: pb::RequeueRequest,
) -> Result<pb::RequeueResponse, Status> {
    let (asked, attempt) = (wire::task_id(&request.task_id)?, request.attempt);
    let task = state.lock().joined_task(asked);
    let is_over = |state: &State| {
        state.live().get(&task).is_none_or(|live| live.attempt != attempt || live.holder.is_none())
    };
    super::commit(state, driver, Request::Requeue { task, attempt }, is_over).await?;
    let state = state.lock();
    let story = state
        .live()
        .get(&task)
        .map(|live| &live.story)
        .or(state.done(task).map(|done| &done.story));
    let mut since =
        story.into_iter().flat_map(|story| &story.steps).skip_while(|step| step.attempt < attempt);
    Ok(pb::RequeueResponse { requeued: since.any(|step| step.kind == StepKind::Requeued) })
}
