//! No task goes to a node that will stop before the task's timeout is over. The end of a node is what its machine
//! planned, not what the log says.

use crate::invariants::LogEntry;
use hustings_core::ids::NodeId;
use hustings_core::messages::Change;
use std::collections::BTreeMap;

/// How far the wall clock of a machine may be off.
pub(super) const MAX_CLOCK_ERROR_MS: u64 = 180_000;

#[derive(Default)]
pub(super) struct TimeLeft {
    /// The latest end that each node has planned, in milliseconds since 1970.
    ends: BTreeMap<NodeId, u64>,
}

impl TimeLeft {
    pub(super) fn expect(&mut self, node: NodeId, ends_ms: u64) {
        let known = self.ends.entry(node).or_default();
        *known = ends_ms.max(*known);
    }

    /// Reads the next entry of the log. An assignment may be decided long before it is committed, but not before its
    /// task was made.
    pub(super) fn read(&self, entry: &LogEntry<'_>) -> Vec<String> {
        let flaw = |change: &Change| {
            let Change::Assigned { spec, to, .. } = change else { return None };
            let needed_ms = spec.id.time_ms()? + spec.timeout_ms - MAX_CLOCK_ERROR_MS;
            let is_late = spec.timeout_ms > 0 && needed_ms > *self.ends.get(to)?;
            is_late.then(|| format!("{} goes to {to}, which stops before its timeout", spec.id))
        };
        entry.changes.iter().filter_map(flaw).collect()
    }
}
