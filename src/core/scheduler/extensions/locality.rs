//! Orders and places tasks by their large values, so that few of these wait in the store or cross the network.

use crate::ids::{NodeId, TaskId};
use crate::scheduler::Scheduler;
use crate::scheduler::assign::Preference;
use crate::scheduler::queue::{Place, Turn};
use crate::state::ClusterState;
use crate::state::command::TaskSpec;
use std::cell::LazyCell;
use std::collections::BTreeMap;

impl Scheduler {
    /// A task holds large inputs while it waits for others. The tasks that compute those go first, one input after the
    /// other, so that few results wait in the store.
    pub(crate) fn prefer_inputs_of(&mut self, state: &ClusterState, consumer: TaskId) {
        let mut stack = vec![consumer];
        while let Some(task) = stack.pop() {
            let is_new = |_: &_| self.pending.prefer(task);
            let Some(live) = state.live().get(&task).filter(is_new) else { continue };
            let missing = live.spec.inputs.iter().rev().filter(|input| !input.has_come);
            stack.extend(missing.map(|input| input.task));
            if let Some(Place::Queued(_) | Place::Limited(_)) = self.pending.place(task) {
                self.pending.remove(task);
                self.enqueue(live, Turn::Last);
            }
        }
    }

    /// A node that has more of the task's values on its machine saves their transfer.
    pub(super) fn prefer_local_values<'a>(
        &'a self,
        state: &'a ClusterState,
        spec: &'a TaskSpec,
    ) -> Preference<'a> {
        // A task with many inputs may find no node in many steps.
        let bytes = LazyCell::new(move || self.bytes_by_host(state, spec));
        Preference::ByWeight {
            weight: Box::new(move |worker| bytes.get(worker.member.host()).copied().unwrap_or(0)),
            // Without a store, waiting would queue all tasks with large values on the voters.
            may_wait: state.uses_store() && spec.limit.is_none(),
        }
    }

    /// How many bytes of the task's values each machine has. A node that computed a result has that one. Without an
    /// external store, voters have all.
    fn bytes_by_host(&self, state: &ClusterState, spec: &TaskSpec) -> BTreeMap<&str, u64> {
        let host_of = |node: &NodeId| self.workers.get(node).map(|worker| worker.member.host());
        let mut bytes = BTreeMap::new();
        for input in &spec.inputs {
            let size = input.value.as_ref().and_then(|value| value.blob).map(|blob| blob.size);
            let host = state.outcome(input.task).and_then(|finished| host_of(&finished.node));
            if let (Some(size), Some(host)) = (size, host) {
                *bytes.entry(host).or_default() += size;
            }
        }
        if !state.uses_store() {
            let all = spec.blobs().map(|blob| blob.size).sum();
            bytes.extend(self.voters.ids().iter().filter_map(host_of).map(|host| (host, all)));
        }
        bytes
    }
}
