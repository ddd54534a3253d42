//! The leader's commands that are on their way into the log, and those that failed to enter it.

use crate::MonotonicTime;
use crate::ids::SessionId;
use crate::outbox::Outbox;
use crate::state::ClusterState;
use crate::state::command::Command;
use std::time::Duration;

/// How long the leader waits before it repeats a failed proposal.
const RETRY_PROPOSAL: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(super) struct Proposals {
    /// Submissions that are not committed yet.
    in_flight: u64,
    in_flight_bytes: u64,
    /// Commands that did not enter the log and must. They are proposed again while this node leads.
    retry: Vec<Command>,
    retry_at: Option<MonotonicTime>,
    /// Set after a failed assignment. No other is proposed before this time.
    place_at: Option<MonotonicTime>,
}

impl Proposals {
    pub(super) fn add_submission(&mut self, bytes: u64) {
        self.in_flight += 1;
        self.in_flight_bytes += bytes;
    }

    /// A submission is no longer in flight: it is in the log, or will never be. Runs of schedules are not counted.
    pub(super) fn end_submission(&mut self, session: SessionId, bytes: u64) {
        if session == SessionId::default() {
            return;
        }
        self.in_flight = self.in_flight.saturating_sub(1);
        self.in_flight_bytes = self.in_flight_bytes.saturating_sub(bytes);
    }

    /// The number and the bytes of unfinished tasks, with those in flight.
    pub(super) fn unfinished(&self, state: &ClusterState) -> (u64, u64) {
        (state.live().len() as u64 + self.in_flight, state.live_bytes() + self.in_flight_bytes)
    }

    pub(super) fn may_assign(&self) -> bool {
        self.place_at.is_none()
    }

    /// Pauses assignments, since an immediate retry would fail again and keep the CPU busy.
    pub(super) fn on_assignment_failed(&mut self, now: MonotonicTime) {
        self.place_at = Some(now.after(RETRY_PROPOSAL));
    }

    pub(super) fn retry(&mut self, now: MonotonicTime, command: Command) {
        self.retry.push(command);
        self.retry_at.get_or_insert(now.after(RETRY_PROPOSAL));
    }

    pub(super) fn next(&self) -> Option<MonotonicTime> {
        self.retry_at.into_iter().chain(self.place_at).min()
    }

    pub(super) fn check(&mut self, now: MonotonicTime, out: &mut Outbox) {
        self.place_at.take_if(|at| *at <= now);
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            out.propose(std::mem::take(&mut self.retry));
        }
    }
}
