//! Cancels tasks: here if they were never sent, otherwise in the cluster.

use super::control::PAUSE;
use super::control::rpc;
use super::{Client, Handle, wire};
use crate::clock::Clock;
use crate::platform::lock;
use crate::proto;
use hustings_core::client::{Event, Settled};
use hustings_core::error::{Error, Result};
use hustings_core::ids::TaskId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

/// Maximum number of ids in one call of `cancel`.
const MAX_CANCELLED: usize = 100_000;
/// Maximum number of ids in one Cancel message.
const BATCH: usize = 4_096;

impl Client {
    /// Cancels tasks, with `kill` also running ones. Returns the ids that were cancelled; their handles are settled by
    /// then. Fails if the cluster knows none of the ids.
    pub async fn cancel(
        &self,
        ids: &[TaskId],
        kill: bool,
        timeout: Duration,
    ) -> Result<Vec<TaskId>> {
        if ids.len() > MAX_CANCELLED {
            let problem = format!("{} given, at most {MAX_CANCELLED} at once", ids.len());
            return Err(Error::config("task_ids", problem));
        }
        let clock = Clock::start();
        let end = clock.now().after(timeout);
        let (mut done, mut open) = (Vec::new(), ids.to_vec());
        loop {
            let handles = self.handles(&open);
            // The request may overtake these tasks on their way to the leader, so it is repeated for them.
            let mut sending: Vec<_> = handles.iter().filter(|h| !h.is_answered()).collect();
            let (unsent, sent) = {
                let mut state = lock(&self.shared.state);
                let ids = state.session.cancel(&open);
                self.shared.perform(state);
                ids
            };
            done.extend(unsent);
            let (cancelled, unknown) = self.ask_cancel(sent, kill, end.since(clock.now())).await?;
            self.settle_cancelled(&cancelled, &handles);
            done.extend(cancelled);
            if sending.is_empty()
                && unknown.len() == ids.len()
                && let Some(first) = ids.first()
            {
                return Err(Error::TaskNotFound { task: first.to_string() });
            }
            sending.retain(|handle| !handle.has_outcome());
            if sending.iter().any(|handle| !handle.is_answered()) {
                tokio::time::sleep(PAUSE).await;
            }
            if sending.is_empty() || clock.now() >= end {
                return Ok(done);
            }
            open = sending.iter().map(|handle| handle.id()).collect();
        }
    }

    fn handles(&self, ids: &[TaskId]) -> Vec<Arc<Handle>> {
        let state = lock(&self.shared.state);
        ids.iter().filter_map(|id| state.session.future(*id)).cloned().collect()
    }

    fn settle_cancelled(&self, cancelled: &[TaskId], handles: &[Arc<Handle>]) {
        self.shared.handle(Event::Cancelled(cancelled.to_vec()));
        // Another thread may have received the outcomes and taken the handles from the table, but not settled them yet.
        let cancelled: BTreeSet<&TaskId> = cancelled.iter().collect();
        for handle in handles.iter().filter(|handle| cancelled.contains(&handle.task())) {
            handle.settle(Settled::cancelled());
        }
    }

    /// Returns the cancelled and the unknown ids.
    async fn ask_cancel(
        &self,
        mut ids: Vec<TaskId>,
        kill: bool,
        left: Duration,
    ) -> Result<(Vec<TaskId>, Vec<TaskId>)> {
        let (mut cancelled, mut unknown) = (Vec::new(), Vec::new());
        // Ids grow with time. The newest tasks go first, because they would take the places of older ones.
        ids.sort_unstable();
        for batch in ids.rchunks(BATCH) {
            let (task_ids, calls) = (wire::ids_bytes(batch), AtomicU32::new(0));
            let request = proto::CancelRequest { task_ids, kill };
            let response = self.ask(left, "the cancellation", rpc!(cancel, request, calls)).await?;
            cancelled.extend(wire::parse_ids(&response.cancelled));
            if calls.into_inner() > 1 {
                // The leader that was asked first may have cancelled them before it died.
                cancelled.extend(wire::parse_ids(&response.cancelled_before));
            }
            unknown.extend(wire::parse_ids(&response.unknown));
        }
        Ok((cancelled, unknown))
    }
}
