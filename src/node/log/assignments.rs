//! Logs what the leader has decided about each task. These lines are too many for the history.

use super::names::name_of;
use hustings_core::messages::Change;
use hustings_core::state::command::AssignCause;
use tracing::{Level, debug};

const TARGET: &str = "hustings::assignments";

pub(crate) fn log(changes: &[Change]) {
    if !tracing::event_enabled!(target: TARGET, Level::DEBUG) {
        return;
    }
    for change in changes {
        match change {
            Change::Assigned { spec, to, from, cause, .. } => {
                let (task, function, to) = (spec.id, &spec.function.name, name_of(*to));
                let how = match (cause, from) {
                    (AssignCause::Stolen, Some(from)) => {
                        format!("stolen by {to} from {}", name_of(*from))
                    }
                    (AssignCause::Copied, _) => format!("copied to {to}"),
                    _ => format!("assigned to {to}"),
                };
                debug!(target: TARGET, "task {task} ({function}) {how}");
            }
            Change::Joined { existing, .. } => {
                debug!(target: TARGET, "duplicate ignored: task {existing} was accepted before");
            }
            Change::Repeated { task, node } | Change::LateCompletion { task, node, .. } => {
                let report = format!("{} reported task {task} too late or twice", name_of(*node));
                debug!(target: TARGET, "duplicate ignored: {report}");
            }
            _ => {}
        }
    }
}
