//! Forgets functions of clients that no task uses any more, after a while or if there are many. A client that needs one
//! again sends it again.

use super::Scheduler;
use crate::MonotonicTime;
use crate::ids::FunctionHash;
use crate::outbox::Outbox;
use crate::state::ClusterState;
use crate::state::command::{Command, FunctionSource};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long an unused function is kept.
const KEPT: Duration = Duration::from_secs(600);
/// Interval of checks. It grows with the number of functions, by one interval for each `LOOKS`.
const LOOK: Duration = Duration::from_secs(15);
const LOOKS: usize = 10_000;
/// Functions in one command.
const FORGOTTEN: usize = 1_024;

/// Functions that no task uses.
#[derive(Debug, Default)]
pub(super) struct Idle {
    since: BTreeMap<FunctionHash, MonotonicTime>,
    /// Functions that are being removed from the log. Tasks that need them must bring them again.
    pub(super) forgetting: BTreeSet<FunctionHash>,
    next: MonotonicTime,
}

impl Scheduler {
    /// Proposes to forget unused functions.
    pub(super) fn forget_functions(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        out: &mut Outbox,
    ) {
        let needs_room = std::mem::take(&mut self.values.was_full) && state.lists_uploads();
        if now < self.idle.next && !needs_room {
            return;
        }
        let all = state.functions().len();
        self.idle.next = now.after(LOOK * (1 + all / LOOKS) as u32);
        let before = std::mem::take(&mut self.idle.since);
        let leaves = |hash: &FunctionHash| self.idle.forgetting.contains(hash);
        let unused =
            state.functions().keys().filter(|hash| !state.is_used(**hash) && !leaves(hash));
        let since = |hash: &FunctionHash| before.get(hash).copied().unwrap_or(now);
        let idle: BTreeMap<FunctionHash, MonotonicTime> =
            unused.map(|hash| (*hash, since(hash))).collect();
        let mut by_age: Vec<(MonotonicTime, FunctionHash)> =
            idle.iter().map(|(h, at)| (*at, *h)).collect();
        by_age.sort_unstable();
        let excess = by_age.len().saturating_sub(self.config.limits.functions as usize);
        // Older clients rely on functions stored as blobs to stay for `KEPT`, so these go earlier only if the store is
        // full.
        let is_stored = |hash| {
            let function = state.functions().get(hash);
            function.is_some_and(|f| matches!(f.source, FunctionSource::Stored(_)))
        };
        let goes = |place: usize, at: MonotonicTime, hash| {
            now.since(at) >= KEPT || if is_stored(hash) { needs_room } else { place < excess }
        };
        let by_age = by_age.iter().enumerate();
        let gone: Vec<FunctionHash> = by_age
            .filter(|(place, (at, hash))| goes(*place, *at, hash))
            .map(|(_, (_, hash))| *hash)
            .collect();
        self.idle.since = idle;
        self.idle.forgetting.extend(&gone);
        let commands = gone.chunks(FORGOTTEN).map(|some| Command::Forget(some.to_vec()));
        if !gone.is_empty() {
            out.propose(commands);
        }
    }
}
