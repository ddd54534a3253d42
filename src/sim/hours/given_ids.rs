//! Checks G36: while a cluster has room for ids, it remembers each id that contains no time.

use super::Broken;
use hustings_core::ids::TaskId;
use hustings_core::messages::Change;
use hustings_core::state::ClusterState;

#[derive(Default)]
pub(super) struct GivenIds {
    /// The first such task that has finished. Its id would be forgotten first.
    first: Option<TaskId>,
    was_crowded: bool,
}

impl GivenIds {
    /// Reads the changes of an entry, and the state after it.
    pub(super) fn read(
        &mut self,
        changes: &[Change],
        state: &ClusterState,
    ) -> Option<(Broken, String)> {
        self.was_crowded |= state.retention().remembered() as u64 >= state.rules()?.remembered_ids;
        let undated = |change: &Change| match change {
            Change::Finished { finished, .. } if finished.task.time_ms().is_none() => {
                Some(finished.task)
            }
            _ => None,
        };
        self.first = self.first.or_else(|| changes.iter().find_map(undated));
        let task = self.first.take_if(|task| !self.was_crowded && !state.knows(*task))?;
        Some((Broken::CreatedTwice, format!("the id {task} is forgotten, so it could run again")))
    }
}
