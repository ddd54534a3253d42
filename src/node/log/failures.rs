//! Logs the tasks that have failed for good. Only the leader knows that an attempt was the last, but the node that ran
//! it has the application's handlers, so the leader sends the failure there.

use super::lines::{LOGBOOK, Line, level, one_line};
use hustings_core::ids::TaskId;
use hustings_core::proto::LoggedFailure;

/// Failures of one function, class and place count as repetitions, whatever their messages are.
pub(crate) fn log(mut failure: Box<LoggedFailure>) {
    if !tracing::event_enabled!(target: "hustings::tasks", tracing::Level::ERROR) {
        return;
    }
    let places: Vec<_> =
        failure.traceback.lines().filter(|line| line.contains("  File \"")).collect();
    let kind = [&failure.function_name, &failure.type_name, &places.concat()]
        .map(String::as_str)
        .join("\n");
    let task = TaskId::from_bytes(&failure.task_id).unwrap_or_default();
    let text = one_line(format!("task_failed {} task={task}", failure.text));
    failure.traceback = super::lines::one_record(failure.traceback);
    let line = Line { failure: Some(failure), ..Line::new(level::ERROR, "hustings.tasks", text) };
    LOGBOOK.write_warning(xxhash_rust::xxh3::xxh3_64(kind.as_bytes()), line);
}
