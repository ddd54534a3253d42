//! G10: no queue exceeds its limit, whatever fails.

use super::{Fact, Promise, TaskFact};
use hustings_core::config::Limits;
use std::time::Duration;

/// The limits in the configuration of the nodes.
pub(crate) struct Bounds(pub Limits);

impl Promise for Bounds {
    fn look(&mut self, _: Duration, fact: &Fact) -> Option<String> {
        let Fact::Task(TaskFact::Waiting { node, live, bytes, queued, outcomes }) = fact else {
            return None;
        };
        let limits = &self.0;
        let held = [
            ("limits.queued_tasks", *live, limits.queued_tasks),
            ("limits.queued_bytes", *bytes, limits.queued_bytes),
            ("limits.node_queue", *queued, limits.node_queue),
            ("limits.outcomes", *outcomes, limits.outcomes),
        ];
        let over = held.into_iter().find(|(_, held, bound)| held > bound);
        over.map(|(name, held, bound)| format!("{node} holds {held}, {name} is {bound}"))
    }
}
