//! Planted bugs that affect tasks. They change the commands between a node's task loop and its log.

use crate::bugs::{Bug, distort};
use crate::world::World;
use futures::future::BoxFuture;
use hustings_core::ids::{TaskId, Term};
use hustings_core::messages::{Assignment, Event, ToWorker};
use hustings_core::state::command::{AssignCause, Batch, Command};
use hustings_core::values::ValueCommand;
use hustings_node::driver::committer::Commit;
use hustings_node::raft::Consensus;
use std::sync::Arc;

/// Returns the node's access to the log, changed by the planted bug if there is one.
pub(super) fn between(
    world: &Arc<World>,
    commit: Arc<dyn Commit>,
    consensus: Arc<Consensus>,
) -> Arc<dyn Commit> {
    use Bug as B;
    match world.bug {
        Some(
            bug @ (B::TokenIgnored
            | B::DedupeById
            | B::StealWithoutLog
            | B::OutcomeForgotten
            | B::RunTwice
            | B::MissedRunForgotten
            | B::InputsIgnored
            | B::FailedInputIgnored
            | B::CopyLeaked
            | B::StoreUnbounded
            | B::DroppedUnread
            | B::BundleDropped
            | B::HitUnchecked
            | B::CacheFillsStore
            | B::FullStoreIgnored),
        ) => Arc::new(Tampering { bug, world: world.clone(), commit, consensus }),
        _ => commit,
    }
}

struct Tampering {
    bug: Bug,
    world: Arc<World>,
    commit: Arc<dyn Commit>,
    consensus: Arc<Consensus>,
}

impl Commit for Tampering {
    fn commit(&self, term: Term, batch: Arc<Batch>) -> BoxFuture<'static, bool> {
        let Batch { at_ms, commands } = Arc::unwrap_or_clone(batch);
        let changed = commands.into_iter().filter_map(|command| self.change(term, command));
        let state = self.consensus.state();
        let commands = changed.flat_map(|command| distort(self.bug, &state.lock(), at_ms, command));
        self.commit.commit(term, Arc::new(Batch { at_ms, commands: commands.collect() }))
    }

    fn confirm(&self) -> BoxFuture<'static, bool> {
        self.commit.confirm()
    }

    fn may_dispatch(&self) -> bool {
        self.commit.may_dispatch()
    }

    fn keep_leading(&self, term: Term, is_kept: bool) {
        self.commit.keep_leading(term, is_kept);
    }
}

impl Tampering {
    fn change(&self, term: Term, mut command: Command) -> Option<Command> {
        match (self.bug, &mut command) {
            (Bug::TokenIgnored, Command::Complete { task, token, .. }) => {
                *token = self.live(*task).map_or(*token, |live| live.token);
            }
            (Bug::DedupeById, Command::Submit { spec, .. }) => {
                let first = self.world.diary(|diary| diary.first(spec));
                Arc::make_mut(spec).payload = first.payload.clone();
            }
            (
                Bug::StealWithoutLog,
                Command::Assign { task, to, cause: AssignCause::Stolen, replaces },
            ) => {
                let assignments = vec![self.live(*task).filter(|live| live.token == *replaces)?];
                let assigned = Event::FromLeader { term, message: ToWorker::Assign(assignments) };
                self.world.place_of(*to)?.driver.handle(assigned);
                return None;
            }
            (Bug::OutcomeForgotten, Command::Adopt(rules)) => {
                (rules.outcomes, rules.outcome_ttl_ms) = (0, 0);
            }
            (Bug::CopyLeaked, Command::Value(ValueCommand::Sweep { floor })) => *floor = 0,
            (Bug::StoreUnbounded, Command::Adopt(rules)) => rules.blobs_bytes *= 1_000,
            (Bug::BundleDropped, Command::Submit { spec, .. }) => Arc::make_mut(spec).bundle = None,
            (Bug::FullStoreIgnored, Command::Value(ValueCommand::Abandon { .. })) => return None,
            _ => {}
        }
        Some(command)
    }

    /// The live attempt of a task.
    fn live(&self, task: TaskId) -> Option<Assignment> {
        let state = self.consensus.state();
        let state = state.lock();
        let live = state.live().get(&task)?;
        let (spec, holder) = (live.spec.clone(), live.holder?);
        Some(Assignment { spec, token: holder.token, attempt: holder.attempt, end_by_ms: 0 })
    }
}
