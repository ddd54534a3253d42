//! Moves a member to another position: the leader proposes it, and it counts once it is committed.

use crate::driver::DriverHandle;
use crate::raft::{Consensus, State};
use hustings_core::error::{Error, Result};
use hustings_core::ids::NodeId;
use hustings_core::load::Position;
use hustings_core::messages::Event;
use std::time::Duration;

/// Longest wait until the change is committed.
const WRITTEN: Duration = Duration::from_secs(5);

/// Sets the position of `node`, on the leader. Returns once that is committed.
pub(crate) async fn relocate(
    consensus: &Consensus,
    driver: &DriverHandle,
    node: NodeId,
    position: Position,
) -> Result<()> {
    let state = consensus.state();
    let place = |state: &State| state.members().get(&node).map(|member| member.position);
    let find = || {
        let found = place(&state.lock());
        found.ok_or_else(|| Error::config("node", format!("{node} is no member of this cluster")))
    };
    find()?;
    driver.handle(Event::MoveAsked { node, position });
    let is_over = |state: &State| place(state).is_none_or(|now| now == position);
    if !state.wait(WRITTEN, is_over).await {
        let what = format!("the move of {node} to be committed");
        return Err(Error::WaitTimeout { what, waited: WRITTEN });
    }
    // It may have been removed meanwhile.
    find().map(drop)
}
