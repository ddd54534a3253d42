//! The functions that clients have sent. Those that no task uses are forgotten after a while, or if there are many. A
//! client that needs one again sends it again.

use crate::MonotonicTime;
use crate::ids::FunctionHash;
use crate::scheduler::{Scheduler, Step};
use crate::state::ClusterState;
use crate::state::command::{Command, Function, FunctionSource};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long an unused function is kept.
const KEPT: Duration = Duration::from_mins(10);
/// Interval of checks. It grows with the number of functions, by one interval for each `LOOKS`.
const LOOK: Duration = Duration::from_secs(15);
const LOOKS: usize = 10_000;
/// Functions in one command.
const FORGOTTEN: usize = 1_024;

#[derive(Debug, Default)]
pub(crate) struct ClientFunctions {
    /// Functions that are proposed but not committed.
    registering: BTreeSet<FunctionHash>,
    /// Since when no task has used a function.
    idle_since: BTreeMap<FunctionHash, MonotonicTime>,
    /// Functions that are being removed from the log. Tasks that need them must bring them again.
    forgetting: BTreeSet<FunctionHash>,
    next: MonotonicTime,
}

impl ClientFunctions {
    /// True if the log contains the function, or soon will.
    pub(crate) fn holds(&self, state: &ClusterState, hash: FunctionHash) -> bool {
        let stays = state.functions().contains_key(&hash) && !self.forgetting.contains(&hash);
        stays || self.registering.contains(&hash)
    }

    pub(crate) fn register(&mut self, function: Arc<Function>) -> Command {
        self.registering.insert(function.hash);
        Command::Register(function)
    }

    pub(crate) fn on_registered(&mut self, hash: FunctionHash) {
        self.registering.remove(&hash);
    }

    pub(crate) fn on_forgotten(&mut self, functions: &[FunctionHash]) {
        self.forgetting.retain(|function| !functions.contains(function));
    }

    /// Proposes to forget unused functions. At most `limit` of them stay, and no large ones if the store `needs_room`.
    pub(crate) fn check(&mut self, step: &mut Step, limit: usize, needs_room: bool) {
        if step.now < self.next && !needs_room {
            return;
        }
        let all = step.state.functions().len();
        self.next = step.now.after(LOOK * (1 + all / LOOKS) as u32);
        let before = std::mem::take(&mut self.idle_since);
        let leaves = |hash: &FunctionHash| self.forgetting.contains(hash);
        let unused = step
            .state
            .functions()
            .keys()
            .filter(|hash| !step.state.is_used(**hash) && !leaves(hash));
        let since = |hash: &FunctionHash| before.get(hash).copied().unwrap_or(step.now);
        let idle: BTreeMap<FunctionHash, MonotonicTime> =
            unused.map(|hash| (*hash, since(hash))).collect();
        let mut by_age: Vec<(MonotonicTime, FunctionHash)> =
            idle.iter().map(|(h, at)| (*at, *h)).collect();
        by_age.sort_unstable();
        let excess = by_age.len().saturating_sub(limit);
        // A function that is stored as a blob is costly to send again, so it goes before `KEPT` only if the store
        // is full.
        let is_stored = |hash| {
            let function = step.state.functions().get(hash);
            function.is_some_and(|f| matches!(f.source, FunctionSource::Stored(_)))
        };
        let goes = |place: usize, at: MonotonicTime, hash| {
            step.now.since(at) >= KEPT || if is_stored(hash) { needs_room } else { place < excess }
        };
        let by_age = by_age.iter().enumerate();
        let gone: Vec<FunctionHash> = by_age
            .filter(|(place, (at, hash))| goes(*place, *at, hash))
            .map(|(_, (_, hash))| *hash)
            .collect();
        self.idle_since = idle;
        self.forgetting.extend(&gone);
        let commands = gone.chunks(FORGOTTEN).map(|some| Command::Forget(some.to_vec()));
        step.out.propose(commands);
    }
}

impl Scheduler {
    /// New functions that the client sent with its tasks. Empty if this cluster does not accept functions from clients.
    pub(crate) fn brought(
        &self,
        state: &ClusterState,
        functions: &[Arc<Function>],
    ) -> BTreeMap<FunctionHash, Arc<Function>> {
        let is_new = |function: &&Arc<Function>| !self.functions.holds(state, function.hash);
        let fresh = functions.iter().filter(|_| self.options.takes_code).filter(is_new);
        fresh.map(|function| (function.hash, function.clone())).collect()
    }

    pub(crate) fn forget_functions(&mut self, step: &mut Step) {
        let needs_room = self.extensions.values.take_was_full();
        self.functions.check(step, self.options.config.limits.functions as usize, needs_room);
    }
}
