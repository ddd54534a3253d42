//! Describes a failed task for the log; see [`crate::log::failures`].

use crate::runner::stack;
use hustings_core::proto::LoggedFailure;
use hustings_core::record::Record;
use hustings_core::state::command::Outcome;
use hustings_core::state::{ClusterState, output};
use hustings_core::task::id_bytes;

/// `record` is of the kind `TaskFailed`.
pub(super) fn describe(state: &ClusterState, record: &Record) -> Option<Box<LoggedFailure>> {
    let task = record.task?;
    let finished = &state.done(task).or_else(|| Some(&state.failures().get(task)?.done))?.finished;
    let (type_name, message, traceback) = match &finished.outcome {
        Outcome::Failure(it) => (it.type_name.clone(), it.message.clone(), it.traceback.clone()),
        outcome => {
            let error = outcome.error()?;
            let (class, message) = error.split_once(": ")?;
            let stack = stack::in_output(output::last(&finished.output));
            (format!("hustings.errors.{class}"), message.to_owned(), stack + &error)
        }
    };
    let node = state.members().get(&finished.node);
    Some(Box::new(LoggedFailure {
        task_id: id_bytes(task.to_bytes()),
        function_name: record.fields.name.clone(),
        node_name: node.map(|member| member.name.clone()).unwrap_or_default(),
        attempt: finished.attempts,
        text: record.detail.clone(),
        type_name,
        message,
        traceback,
    }))
}
