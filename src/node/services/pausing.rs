//! Pauses and resumes a function, on the leader.

use crate::driver::{DriverHandle, Request};
use crate::platform::background::aside;
use crate::proto as pb;
use crate::raft::{Replica, State};
use hustings_core::client::check_name;
use hustings_core::config::did_you_mean;
use hustings_core::state::command::Command;
use tonic::Status;

/// Maximum number of paused functions.
const MAX_PAUSED: usize = 1_000;

/// Returns once the change is committed.
pub(super) async fn change(
    state: &Replica,
    driver: &DriverHandle,
    request: pb::PauseFunctionRequest,
) -> Result<(), Status> {
    let pb::PauseFunctionRequest { function_name: name, paused } = request;
    check_name(&name).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let (is_known, live) = {
        let state = state.lock();
        (state.meaning(&name).is_some(), state.live().clone())
    };
    let has_tasks = || live.values().any(|live| live.spec.function.name == name);
    let is_known = is_known || aside(has_tasks);
    drop(live);
    check(&state.lock(), (&name, is_known), paused).map_err(Status::failed_precondition)?;
    let command = Command::PauseFunction { name: name.clone(), paused };
    let is_written = |state: &State| state.paused().contains(&name) == paused;
    super::commit(state, driver, Request::Propose(command.into()), is_written).await
}

fn check(state: &State, (name, is_known): (&str, bool), paused: bool) -> Result<(), String> {
    if state.paused().contains(name) {
        return Ok(());
    }
    if !is_known {
        let hint = did_you_mean(name, state.function_names());
        return Err(format!("the cluster knows no function {name:?}{hint}"));
    }
    match paused && state.paused().len() >= MAX_PAUSED {
        true => Err(format!("{MAX_PAUSED} functions are paused, the limit")),
        false => Ok(()),
    }
}
