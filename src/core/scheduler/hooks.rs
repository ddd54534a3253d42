//! The one interface through which assignment calls the extensions. Stealing needs none.
//!
//! For a plain task every hook has the answer that its comment gives last, so the base can be read with these answers
//! in mind. `tests/rust/tidy` checks that `assign/` and `steal/` know the extensions in no other way.

use super::Step;
use super::assign::{Candidates, Preference};
use crate::ids::NodeId;
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::command::{Command, TaskSpec};

pub(crate) trait Hooks {
    /// True if a new submission must pass through the queue even if a node is free. Plain: false.
    fn must_queue(&self, spec: &TaskSpec) -> bool;

    /// Updates which queued tasks may have their turn. Plain: they always may.
    fn refresh_queue(&mut self, step: &Step);

    /// True if a task must get no node now, although it is its turn. Plain: false.
    fn must_wait(&self, spec: &TaskSpec) -> bool;

    /// True if the tasks behind this one must not pass it. It then waits at the leader under every policy, since it
    /// would delay them in the queue of a node. Plain: false.
    fn keeps_order(&self, spec: &TaskSpec) -> bool;

    /// Bound on the expected bytes of the results of all tasks that nodes hold in advance. Plain results count as 0.
    fn window_bytes(&self) -> u64;

    /// The task's preference among its candidates. Plain: none.
    fn prefer<'a>(
        &'a self,
        state: &'a ClusterState,
        spec: &'a TaskSpec,
        from: &Candidates<'_>,
    ) -> Preference<'a>;

    /// The command that assigns a queued task. Plain: [`Command::Assign`].
    fn assignment(&self, live: &ActiveTask, to: NodeId) -> Command;
}
