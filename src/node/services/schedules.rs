//! Handles clients' calls about schedules on the leader. A change is answered once it is committed.

use super::unavailable;
use crate::driver::{DriverHandle, Request, intake};
use crate::net::wire;
use crate::proto as pb;
use crate::proto::change_schedule_request::Change;
use crate::raft::Replica;
use hustings_core::scheduler::extensions::schedules::{ScheduleChange, ScheduleRow};
use hustings_core::state::ClusterState;
use hustings_core::state::schedules::Schedule;
use hustings_core::task::id_bytes;
use std::time::Duration;
use tonic::Status;

/// Longest wait until a change is committed. Then the client sends it again, perhaps to the next leader.
const WRITTEN: Duration = Duration::from_secs(2);

/// Reads a client's change from its message.
pub fn change_in(
    request: pb::ChangeScheduleRequest,
    limits: &hustings_core::config::Limits,
    allow_pickle: bool,
) -> Result<ScheduleChange, Status> {
    let functions = request.functions.into_iter();
    let functions = functions.map(|function| intake::function_in(function, limits, allow_pickle));
    let functions = functions.collect::<Result<_, _>>()?;
    Ok(match request.change.ok_or_else(|| Status::invalid_argument("change: missing"))? {
        Change::Put(schedule) => {
            let schedule = Schedule::from_proto(schedule).map_err(Status::invalid_argument)?;
            schedule.check().map_err(Status::invalid_argument)?;
            let checked = schedule.task.check(limits, allow_pickle, u64::MAX);
            checked.map_err(|(_, text)| Status::invalid_argument(text))?;
            ScheduleChange::Put(Schedule { declared_ms: 0, ..schedule }, functions)
        }
        Change::Remove(name) => ScheduleChange::Remove(name),
        Change::Pause(name) => ScheduleChange::Pause(name, true),
        Change::Resume(name) => ScheduleChange::Pause(name, false),
        Change::Run(run) => ScheduleChange::Run(run.name, wire::task_id(&run.task_id)?),
    })
}

/// Applies a change on this node, which leads. Returns once the change is committed.
pub async fn change(
    state: &Replica,
    driver: &DriverHandle,
    change: ScheduleChange,
) -> Result<(), Status> {
    let asked = driver.ask(|answer| Request::ChangeSchedule(change.clone(), answer)).await;
    asked.map_err(unavailable)?.map_err(Status::invalid_argument)?;
    match state.wait(WRITTEN, |state| is_written(state, &change)).await {
        true => Ok(()),
        false => Err(Status::unavailable("the change of the schedule is not committed yet")),
    }
}

/// True once the state contains the change.
fn is_written(state: &ClusterState, change: &ScheduleChange) -> bool {
    let schedules = state.schedules();
    match change {
        // The hash is not compared, since the leader may choose another version of the function.
        ScheduleChange::Put(wanted, _) => schedules.get(&wanted.name).is_some_and(|known| {
            let known = &known.schedule;
            // The leader removes the bundle of a registered function.
            let kept =
                if known.task.bundle.is_some() { usize::MAX } else { wanted.task.argument_blobs() };
            known.pace == wanted.pace
                && (known.catch_up, known.overlap) == (wanted.catch_up, wanted.overlap)
                && known.task.payload == wanted.task.payload
                && known.task.blobs().eq(wanted.task.blobs().take(kept))
                && known.task.function.name == wanted.task.function.name
        }),
        ScheduleChange::Remove(name) => !schedules.contains_key(name),
        ScheduleChange::Pause(name, paused) => {
            schedules.get(name).is_none_or(|s| s.paused == *paused)
        }
        ScheduleChange::Run(_, task) => state.knows(*task),
    }
}

/// Converts schedules for the answer to a client.
pub fn rows_out(rows: Vec<ScheduleRow>) -> pb::ListSchedulesResponse {
    let row = |row: ScheduleRow| {
        let ScheduleRow { scheduled, next_ms, undeclared, is_ahead, last_ms } = row;
        let mut schedule = scheduled.schedule.to_proto();
        if let Some(task) = &mut schedule.task {
            task.payload.clear();
        }
        pb::ScheduleInfo {
            schedule: Some(schedule),
            next_ms,
            paused: scheduled.paused,
            last_run: scheduled.last_run.map(|task| id_bytes(task.to_bytes())).unwrap_or_default(),
            last_ms,
            runs: scheduled.runs,
            skipped: scheduled.skipped,
            undeclared,
            is_ahead,
        }
    };
    pb::ListSchedulesResponse { schedules: rows.into_iter().map(row).collect() }
}
