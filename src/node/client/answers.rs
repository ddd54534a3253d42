//! Converts a node's answers to core types, for simulated clients.

use super::wire;
use crate::proto::{OutcomesResponse, Refusal, SubmitResponse};
use hustings_core::ids::TaskId;
use hustings_core::state::command::Outcome;

/// One answer about a task.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// A majority has stored the task.
    Accepted(TaskId),
    /// The task is refused permanently; nothing was stored.
    Refused {
        task: TaskId,
        /// The id exists already, with different content.
        conflict: bool,
    },
    /// It is unknown whether the task was accepted. The client may send it again with the same id.
    Open(TaskId),
    /// The client must upload the values of the task again, and then send it again.
    MissingValue(TaskId),
    /// The final outcome.
    Outcome(TaskId, Outcome),
    /// The cluster does not know the task.
    Unknown(TaskId),
}

/// Reads an answer on a Submit stream.
pub fn of_submit(answer: SubmitResponse) -> Vec<Answer> {
    let accepted = wire::parse_ids(&answer.accepted).into_iter().map(Answer::Accepted);
    let rejected = answer.rejected.into_iter().filter_map(|rejection| {
        let task = TaskId::from_bytes(&rejection.task_id)?;
        let refusal = rejection.refusal();
        Some(match wire::is_open(refusal) {
            true => Answer::Open(task),
            false if refusal == Refusal::MissingBlob => Answer::MissingValue(task),
            false => Answer::Refused { task, conflict: refusal == Refusal::IdConflict },
        })
    });
    accepted.chain(rejected).collect()
}

/// Reads a message on an Outcomes stream.
pub fn of_outcomes(message: OutcomesResponse) -> Vec<Answer> {
    let outcomes = message.outcomes.into_iter().filter_map(|outcome| {
        let task = TaskId::from_bytes(&outcome.task_id)?;
        Some(Answer::Outcome(task, Outcome::from_proto(outcome.result).ok()?))
    });
    let unknown = wire::parse_ids(&message.unknown).into_iter().map(Answer::Unknown);
    outcomes.chain(unknown).collect()
}
