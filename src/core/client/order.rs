//! Keeps the calls under one limit, and those with `in_order`, in the order of their submission until the cluster has
//! accepted them.
//!
//! A call may be refused and sent again, for example for lack of a large value. So it is sent only after the answer to
//! the call before it, or in one message with that call if the cluster will treat both alike.

use crate::ids::TaskId;
use crate::proto::TaskSpec;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Order {
    /// For each [`lane_of`], the calls without an answer by their positions.
    lanes: BTreeMap<String, BTreeMap<u64, TaskId>>,
    /// Calls whose predecessor has gone.
    pub released: Vec<TaskId>,
}

impl Order {
    pub(super) fn add(&mut self, task: &TaskSpec, position: u64, id: TaskId) {
        if let Some(key) = lane_of(task) {
            self.lanes.entry(key.to_owned()).or_default().insert(position, id);
        }
    }

    pub(super) fn remove(&mut self, task: &TaskSpec, position: u64) {
        let Some(key) = lane_of(task) else { return };
        let Some(lane) = self.lanes.get_mut(key) else { return };
        lane.remove(&position);
        match lane.values().next() {
            Some(first) => self.released.push(*first),
            None => drop(self.lanes.remove(key)),
        }
    }

    /// The calls without an answer before and after this one.
    pub(super) fn around(&self, task: &TaskSpec, position: u64) -> [Option<TaskId>; 2] {
        let Some(lane) = lane_of(task).and_then(|key| self.lanes.get(key)) else {
            return [None; 2];
        };
        [lane.range(..position).next_back(), lane.range(position + 1..).next()]
            .map(|call| call.map(|(_, id)| *id))
    }
}

/// The key of a call's limit. Other calls that keep their order share the empty key, which no limit has.
fn lane_of(task: &TaskSpec) -> Option<&str> {
    task.limit.as_ref().map(|limit| limit.key.as_str()).or(task.in_order.then_some(""))
}

/// True if `later` needs all values that `earlier` could be sent back for. Its function is in the same message.
pub(super) fn can_follow(later: &TaskSpec, earlier: &TaskSpec) -> bool {
    (earlier.blob.is_none() && earlier.inputs.is_empty() && later.inputs.is_empty())
        && (earlier.shared == later.shared && earlier.bundle == later.bundle)
}
