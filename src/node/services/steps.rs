//! Stores the results of steps for attempts, and tells later attempts what is stored. Runs on the leader.

use super::schedules::await_level;
use super::unavailable;
use crate::driver::{DriverHandle, Request};
use crate::net::wire;
use crate::proto as pb;
use crate::raft::Consensus;
use hustings_core::config::Limits;
use hustings_core::ids::{FencingToken, TaskId};
use hustings_core::state::ClusterState;
use hustings_core::state::command::{Batch, Command};
use hustings_core::state::needs::check_word;
use hustings_core::state::steps::{MAX_STEPS, StepResult};
use std::sync::Arc;
use tonic::Status;

/// The feature level of steps.
const LEVEL: u32 = 2;

/// Clients of feature level 2 send results up to this size in the log, whatever `limits.payload_bytes` is.
const LEGACY_INLINE: u64 = 64 << 10;

/// The question of an attempt.
pub struct Asked {
    task: TaskId,
    token: FencingToken,
    /// The step to store; `None`: the attempt only reads.
    store: Option<StepResult>,
    from: u32,
}

impl Asked {
    /// Reads and checks a request.
    pub fn new(request: pb::StepsRequest) -> Result<Self, Status> {
        let store = request.store.map(StepResult::from_proto).transpose();
        let store = store.map_err(Status::invalid_argument)?;
        if let Some(step) = &store {
            check_word("name", &step.name).map_err(Status::invalid_argument)?;
            if step.number >= MAX_STEPS {
                let text = format!("a task has at most {MAX_STEPS} steps; do more in each step");
                return Err(Status::invalid_argument(text));
            }
        }
        let (task, token) = (wire::task_id(&request.task_id)?, FencingToken(request.token));
        Ok(Asked { task, token, store, from: request.from })
    }

    /// The command that stores the step, if there is one.
    pub fn command(&self) -> Option<Command> {
        let (task, token, step) = (self.task, self.token, self.store.clone()?);
        Some(Command::StoreStep { task, token, step })
    }

    /// The answer after the command was applied, with about `room` bytes at most.
    pub fn answer(&self, state: &ClusterState, room: usize) -> pb::StepsResponse {
        let live = state.live().get(&self.task);
        let Some(live) = live.filter(|live| live.attempt_of(self.token).is_some()) else {
            return pb::StepsResponse { replaced: true, ..Default::default() };
        };
        if let Some(step) = &self.store {
            let Some(counts) =
                live.steps_from(step.number).next().filter(|s| s.number == step.number)
            else {
                return pb::StepsResponse { missing_blob: true, ..Default::default() };
            };
            let counts = Some(counts).filter(|counts| *counts != step);
            let steps = counts.map(StepResult::to_proto).into_iter().collect();
            return pb::StepsResponse { steps, ..Default::default() };
        }
        let (mut steps, mut bytes) = (Vec::new(), 0);
        for step in live.steps_from(self.from) {
            bytes += step.size();
            if bytes > room && !steps.is_empty() {
                return pb::StepsResponse { steps, more: true, ..Default::default() };
            }
            steps.push(step.to_proto());
        }
        pb::StepsResponse { steps, ..Default::default() }
    }
}

/// Serves a request on this node, which leads. Returns once a majority has stored the step.
pub async fn serve(
    consensus: &Arc<Consensus>,
    driver: &DriverHandle,
    limits: &Limits,
    request: pb::StepsRequest,
) -> Result<pb::StepsResponse, Status> {
    let asked = Asked::new(request)?;
    let state = consensus.state();
    if let Some(step) = &asked.store {
        if !await_level(&state, LEVEL).await {
            let text = "steps need feature level 2: all nodes must run this release";
            return Err(Status::invalid_argument(text));
        }
        let (taken, most) = {
            let state = state.lock();
            (
                state.live_bytes(),
                state.rules().map_or(limits.queued_bytes, |rules| rules.queued_bytes),
            )
        };
        check_room(step, limits.payload_bytes.max(LEGACY_INLINE), taken, most)?;
    }
    match asked.command() {
        Some(command) => {
            // The time is left out, as the clock of the log need not advance for a step.
            let batch = Batch { at_ms: 0, commands: vec![command] };
            let (term, _) = driver.ask(Request::LogClock).await.map_err(unavailable)?;
            let proposal = consensus.propose(term, batch).await;
            proposal.await.map_err(|error| Status::unavailable(error.to_string()))?;
        }
        None => {
            let confirmed = consensus.confirm().await;
            confirmed.map_err(unavailable)?;
        }
    }
    let answer = asked.answer(&state.lock(), limits.message_bytes as usize / 2);
    Ok(answer)
}

fn check_room(step: &StepResult, inline: u64, taken: u64, most: u64) -> Result<(), Status> {
    if step.value.body.len() as u64 > inline {
        let text = format!("a result of more than {inline} bytes must be sent as a blob");
        return Err(Status::invalid_argument(text));
    }
    if taken + step.size() as u64 > most {
        return Err(Status::resource_exhausted(format!(
            "no room for the result of step {:?}: unfinished tasks and their steps take {taken} bytes, \
             the limit is {most} (limits.queued_bytes); raise it, or return less from steps",
            step.name
        )));
    }
    Ok(())
}
