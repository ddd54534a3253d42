//! Features that a cluster of plain tasks does not need.
//!
//! They may use all of the base. Assignment calls them only through [`Hooks`], which this file implements.

pub mod calendar;
mod full_store;
mod limited;
mod locality;
mod replacements;
mod schedule_changes;
pub mod schedules;
mod shared_machine;
mod shares;
mod speculation;
mod starts;
mod successors;
mod values;

pub(super) use limited::{Limited, Lot};
pub(super) use shared_machine::fit_to_nodes;
pub(super) use shares::node_for_share;

use crate::config::Placement;
use crate::ids::{FencingToken, NodeId, TaskId};
use crate::scheduler::assign::{Candidates, Preference};
use crate::scheduler::hooks::Hooks;
use crate::scheduler::{Scheduler, Step};
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::command::{AssignCause, Command, OnDuplicate, TaskSpec};
use crate::values::uploads::HEADROOM;
use replacements::Replacements;
use schedules::Schedules;
use speculation::Copies;
use std::collections::BTreeSet;
use values::ValueTracker;

/// The state of the extensions. That of the limits is part of the queue.
#[derive(Debug, Default)]
pub(crate) struct Extensions {
    pub schedules: Schedules,
    pub values: ValueTracker,
    pub copies: Copies,
    pub replacements: Replacements,
    /// Tasks whose results are on their way into the log; see [`successors`].
    succeeding: BTreeSet<TaskId>,
}

impl Hooks for Scheduler {
    fn must_queue(&self, spec: &TaskSpec) -> bool {
        spec.limit.is_some()
            || spec.dedup_key.as_ref().is_some_and(|key| key.on_duplicate == OnDuplicate::Replace)
            || spec.given_id.as_ref().is_some_and(|given| given.renews.is_some())
            || self.must_wait(spec)
            || self.pending.paused(&spec.function.name).is_some()
    }

    fn refresh_queue(&mut self, step: &Step) {
        self.pending.limited.follow(step.now, &self.log_clock, step.state);
    }

    fn must_wait(&self, spec: &TaskSpec) -> bool {
        self.extensions.values.holds_back(spec)
    }

    fn keeps_order(&self, spec: &TaskSpec) -> bool {
        spec.limit.is_some()
    }

    fn window_bytes(&self) -> u64 {
        self.limits.get().blobs_bytes / HEADROOM
    }

    fn prefer<'a>(
        &'a self,
        state: &'a ClusterState,
        spec: &'a TaskSpec,
        from: &Candidates<'_>,
    ) -> Preference<'a> {
        if state.is_paused_workflow(spec) {
            // Another node may have the code that fits its journal.
            Preference::AnyIdle
        } else if let Some(share) = from.cost.share {
            Preference::Only(node_for_share(from, share, self.pending.has_passed()))
        } else if spec.has_large_arguments() && self.options.config.placement != Placement::Random {
            self.prefer_local_values(state, spec)
        } else {
            Preference::None
        }
    }

    fn assignment(&self, live: &ActiveTask, to: NodeId) -> Command {
        let (task, limit) = (live.spec.id, live.spec.limit.as_ref());
        let after = limit.map_or(&[][..], |limit| self.pending.limited.ending(&limit.key));
        if live.is_blocked() || !after.is_empty() {
            return Command::AssignAfter { task, to, after: after.to_vec() };
        }
        Command::Assign { task, to, cause: AssignCause::Placed, replaces: FencingToken(0) }
    }
}
