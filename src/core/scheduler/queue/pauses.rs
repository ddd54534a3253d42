//! Keeps the tasks of a paused function from starting.

use crate::scheduler::Scheduler;
use crate::state::ClusterState;
use crate::task::mapped_function;

impl Scheduler {
    /// Takes the function's tasks out of the queue, and asks the nodes for those that have not started.
    pub(crate) fn on_paused(&mut self, state: &ClusterState, function: &str) {
        self.pending.pause(function);
        self.scan.restart();
        for live in state.assigned() {
            let name = live.spec.function.name.as_str();
            if [name, mapped_function(name)].contains(&function) && live.copy.is_none() {
                self.to_workers.ask_back(&mut self.workers, state, live.spec.id);
            }
        }
    }

    pub(crate) fn on_resumed(&mut self, function: &str) {
        self.pending.resume(function);
        self.scan.restart();
    }
}
