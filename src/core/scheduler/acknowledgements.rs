//! Keeps repeated acknowledgements and receipts out of the log. A client sends its last 8,192 of each again to every
//! new leader, so each election would add up to 256 KiB for each client.

use crate::ids::{SessionId, TaskId};
use crate::state::ClusterState;
use crate::state::retention::Done;

/// A shorter list is logged as it is.
const MIN_CHECKED: usize = 8;

/// Removes the tasks whose outcomes `session` has acknowledged before.
pub(super) fn keep_unread(tasks: &mut Vec<TaskId>, state: &ClusterState, session: SessionId) {
    keep_new(tasks, state, |done| {
        done.is_unread() || (done.session == session && !done.is_acknowledged())
    });
}

/// Removes the tasks whose outcomes are not kept for `session` any more.
pub(super) fn keep_unreceived(tasks: &mut Vec<TaskId>, state: &ClusterState, session: SessionId) {
    keep_new(tasks, state, |done| done.session == session && done.awaits_receipt());
}

fn keep_new(tasks: &mut Vec<TaskId>, state: &ClusterState, is_changed: impl Fn(&Done) -> bool) {
    let is_new = |task: &TaskId| {
        state.done(*task).map_or_else(|| state.live().get(task).is_some(), &is_changed)
    };
    // Repeated tasks are adjacent. So a list with a new task in its middle is mostly new, and costs one look-up.
    if tasks.len() >= MIN_CHECKED && !is_new(&tasks[tasks.len() / 2]) {
        tasks.retain(is_new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::cluster_state::tests::{Log, spec, value};
    use crate::state::command::{Command, Released};
    use crate::task::TaskSpec;
    use std::sync::Arc;

    #[test]
    fn only_what_changes_the_state_is_logged_again() {
        let (mut log, session) = (Log::latest(|_| {}), SessionId(9));
        let ids = |first: u128, last: u128| Vec::from_iter((first..=last).map(TaskId));
        for id in 1..=21 {
            log.submit(
                &Arc::new(TaskSpec { reserves_outcome: true, ..(*spec(id, 0)).clone() }),
                None,
            );
        }
        (1..=20).for_each(|id| log.compute(id, value("4")));
        log.say(Command::Acknowledge { session, tasks: ids(1, 18) });
        let released = Box::new(Released { received: ids(1, 19), ..Released::default() });
        log.say(Command::ReleaseOutcomes { session, released });
        // Task 21 is unfinished, and 22 is forgotten.
        let (mut read, mut received) = (ids(1, 22), ids(1, 22));
        keep_unread(&mut read, &log.state, session);
        keep_unreceived(&mut received, &log.state, session);
        assert_eq!((read, received), (ids(19, 21), ids(20, 21)));
    }
}
