//! The leader's commands that are on their way into the log, and those that failed to enter it.

use super::{Scheduler, Step};
use crate::MonotonicTime;
use crate::ids::SessionId;
use crate::messages::{Refusal, ToClient};
use crate::outbox::Outbox;
use crate::state::ClusterState;
use crate::state::active::spec_bytes;
use crate::state::command::{AssignCause, Command};
use std::time::Duration;

/// How long the leader waits before it repeats a failed proposal.
const RETRY_PROPOSAL: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(super) struct Proposals {
    /// Submissions that are not committed yet.
    in_flight: u64,
    in_flight_bytes: u64,
    /// The oldest of them, up to the last one that has found no node.
    unplaced: u64,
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
        self.unplaced = self.unplaced.saturating_sub(1);
        self.in_flight_bytes = self.in_flight_bytes.saturating_sub(bytes);
    }

    /// The last submission will be queued for lack of a place.
    pub(super) fn note_unplaced(&mut self) {
        self.unplaced = self.in_flight;
    }

    /// True if such a submission is still on its way to the queue.
    pub(super) fn has_unplaced(&self) -> bool {
        self.unplaced > 0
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

impl Scheduler {
    pub(crate) fn on_committed(&mut self, commands: &[Command]) {
        self.deadlines.on_committed(commands);
        self.end_expectations(commands);
    }

    pub(crate) fn on_proposal_failed(&mut self, step: &mut Step, commands: Vec<Command>) {
        self.end_expectations(&commands);
        for command in commands {
            match command {
                Command::Submit { spec, to } => {
                    self.proposals.end_submission(spec.session, spec_bytes(&spec));
                    if to.is_some() {
                        self.withdraw(spec.id);
                    }
                    let (session, task) = (spec.session, spec.id);
                    step.out.tell_client(
                        session,
                        ToClient::Rejected { task, refusal: Refusal::Unknown },
                    );
                }
                Command::Assign { task, to, cause: AssignCause::Placed, .. }
                | Command::AssignAfter { task, to, .. } => {
                    self.release_reservation(step, task, to);
                    self.proposals.on_assignment_failed(step.now);
                }
                Command::Assign { task, to, cause: AssignCause::Copied, .. } => {
                    self.release_reservation(step, task, to);
                    self.watch_attempt(step, task);
                }
                // An upload is repeated with a new stamp, and the other commands are proposed again if still due.
                Command::Value(_) => {}
                // Its sender repeats it.
                Command::Journal { .. }
                | Command::ClearCache { .. }
                | Command::EvictCached(_)
                | Command::Hold { .. }
                | Command::EndHold { .. } => {}
                other => self.proposals.retry(step.now, other),
            }
        }
    }
}
