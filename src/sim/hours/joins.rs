//! Checks G37: a call gets the outcome of one with other arguments only if it asks for that.

use super::Broken;
use hustings_core::messages::Change;
use hustings_core::state::ClusterState;
use hustings_core::state::command::{Batch, Command};
use hustings_core::task::{CALLS_LEVEL, OnDuplicate};

/// Reads an entry, its changes, and the state after it.
pub(super) fn check(
    batch: &Batch,
    changes: &[Change],
    state: &ClusterState,
) -> Option<(Broken, String)> {
    changes.iter().filter(|_| state.level() >= CALLS_LEVEL).find_map(|change| {
        let Change::Joined { task, existing, .. } = change else { return None };
        let call = batch.commands.iter().find_map(|command| match command {
            Command::Submit { spec, .. } if spec.id == *task => Some(spec),
            _ => None,
        })?;
        let is_other = call.dedup_key.as_ref()?.on_duplicate == OnDuplicate::JoinEqual
            && call.payload != state.live().get(existing)?.spec.payload;
        is_other.then(|| (Broken::AgainstRule, format!("{task} has joined another call")))
    })
}
