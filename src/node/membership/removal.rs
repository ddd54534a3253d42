//! Removes a member: first transfers leadership if necessary, then removes it from the voters, then from the members.

use crate::blobs::Values;
use crate::driver::DriverHandle;
use crate::raft::planned::REQUEST_TIMEOUT;
use crate::raft::{Consensus, State};
use hustings_core::election::handover::HandoverReason;
use hustings_core::error::{Error, Result};
use hustings_core::ids::NodeId;
use hustings_core::messages::Event;
use std::sync::Arc;
use std::time::Duration;

/// Longest wait until the removal is committed.
const FORGOTTEN: Duration = Duration::from_secs(5);

/// Longest wait for missing copies of large values. The caller asks again until its own timeout.
const COPIES: Duration = Duration::from_secs(2);

/// Checks whether the leader would remove `node`. Returns a warning about the remaining group, if there is one.
pub(crate) async fn check(consensus: &Arc<Consensus>, node: NodeId) -> Result<Option<String>> {
    consensus.confirm().await?;
    find(consensus, node)?;
    Ok(consensus.plan_unseat(node).await?.and_then(|plan| plan.warning))
}

/// True if `node` is a member, false if it was removed before. An unknown id is an error.
fn find(consensus: &Consensus, node: NodeId) -> Result<bool> {
    let state = consensus.state();
    let state = state.lock();
    if consensus.voters().contains_key(&node) || state.members().contains_key(&node) {
        return Ok(true);
    }
    if state.is_expelled(node) {
        return Ok(false);
    }
    Err(Error::config("node", format!("{node} is no member of this cluster")))
}

/// Removes `node`, on the leader. Returns once that is committed, with a warning about the remaining group. A leader
/// that is to be removed itself transfers leadership and returns `NoQuorum`; the caller must ask the new leader.
pub(crate) async fn remove(
    consensus: &Arc<Consensus>,
    (driver, values): (&DriverHandle, &Arc<Values>),
    node: NodeId,
) -> Result<Option<String>> {
    // Without this check, a leader that was cut off could refuse a removal as unsafe although it no longer decides.
    consensus.confirm().await?;
    if !find(consensus, node)? {
        return Ok(None); // Removed by an earlier request.
    }
    if let Some(plan) = consensus.plan_unseat(node).await?
        && plan.hand_over
    {
        let to = consensus.hand_over(None, HandoverReason::Removal, REQUEST_TIMEOUT).await?;
        let detail = format!("leadership went to {to} first; ask again");
        return Err(Error::NoQuorum { detail });
    }
    if tokio::time::timeout(COPIES, values.await_spare(node)).await.is_err() {
        let detail =
            "the other voters are still fetching large values from it; see `hustings status`";
        return Err(Error::NoQuorum { detail: detail.to_owned() });
    }
    let unseated = consensus.unseat(node).await?;
    driver.handle(Event::RemovalAsked { node });
    let is_gone = |state: &State| state.is_expelled(node) && !state.members().contains_key(&node);
    if !consensus.state().wait(FORGOTTEN, is_gone).await {
        let what = format!("the removal of {node} to be committed");
        return Err(Error::WaitTimeout { what, waited: FORGOTTEN });
    }
    Ok(unseated.and_then(|unseated| unseated.warning))
}
